import socket
from dataclasses import replace
from typing import Any

import pytest
from time_limits import TimeLimit

from flowyarn.deployment.yarn import virtual_memory
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import TIMEOUT_S, ResourceManager
from flowyarn.deployment.yarn.virtual_memory import VirtualMemoryCheck, find_check

RATIO = "yarn.nodemanager.vmem-pmem-ratio"
CHECK = VirtualMemoryCheck(ratio=2.1, source="node1", minimum_mib=128, step_mib=128)


def sizes(slots: int, task_manager_mib: int) -> ClusterSpecification:
    return ClusterSpecification(
        job_manager_mib=1024,
        job_manager_vcores=1,
        task_manager_mib=task_manager_mib,
        task_manager_vcores=slots,
        slots=slots,
    )


def serve(server: Any, settings: dict[str, str]) -> None:
    properties = [{"key": key, "value": value} for key, value in settings.items()]
    server.answers["/conf"] = {"properties": properties}


def add_node(yarn: Any, address: str, version: str = "3.1.4") -> None:
    node = {"nodeHostName": "node1", "state": "RUNNING", "nodeHTTPAddress": address}
    yarn.answers["/nodes"] = {"nodes": {"node": [node]}}
    yarn.answers["/info"] = {"clusterInfo": {"hadoopVersion": version}}


@pytest.mark.parametrize(
    ("slots", "task_manager_mib"), [(1, 512), (2, 1024), (1, 1728), (3, 1792), (32, 16640)]
)
def test_usual_sizes_are_not_padded(slots: int, task_manager_mib: int) -> None:
    requested = sizes(slots, task_manager_mib)
    assert CHECK.padded(requested, 10**5, runs_program=True) == (requested, [])


def test_padding_is_reported_and_leaves_the_requested_memory() -> None:
    padded, [note] = CHECK.padded(sizes(4, 1024), 8192, runs_program=False)
    assert (padded.task_manager_mib, padded.task_manager_padding_mib) == (1408, 384)
    assert note.startswith("note: requesting 1408 MiB instead of 1024 MiB for a TaskManager with 4")
    assert f"2.1 times the container's size ({RATIO} of node1)" in note


def test_small_job_manager_is_padded_to_fit_a_delta_sink() -> None:
    requested = replace(sizes(2, 1024), job_manager_mib=512)
    padded, _ = CHECK.padded(requested, 8192, runs_program=False)
    assert (padded.job_manager_mib, padded.job_manager_padding_mib) == (768, 256)


def test_padding_is_not_needed_if_yarn_rounds_the_container_up() -> None:
    check = replace(CHECK, minimum_mib=1024, step_mib=1024)
    assert check.padded(sizes(2, 512), 8192, runs_program=False) == (sizes(2, 512), [])


def test_padding_ends_at_the_largest_container_of_the_queue() -> None:
    padded, messages = replace(CHECK, ratio=1).padded(sizes(4, 1024), 2000, runs_program=False)
    assert (padded.job_manager_mib, padded.task_manager_mib) == (1792, 2000)
    assert messages[1].startswith("warning: YARN may kill a TaskManager with 4 slots")


@pytest.mark.parametrize(
    ("version", "settings", "is_enforced"),
    [
        ("2.10.2", {}, True),
        ("3.1.1.3.1.4.0-315", {"resource.memory.enforced": "true"}, True),
        ("3.1.4", {"vmem-check-enabled": "FALSE"}, False),
        ("3.1.4", {"container-monitor.enabled": "false"}, False),
        ("3.2.0", {}, False),
        ("3.10.0", {}, False),
        ("3.4.2", {"resource.memory.enforced": "false"}, True),
        ("3.4.2", {"elastic-memory-control.enabled": "true"}, True),
    ],
)
def test_enforcement_depends_on_version_and_settings(
    yarn: Any,
    hadoop: HadoopConfiguration,
    version: str,
    settings: dict[str, str],
    is_enforced: bool,
) -> None:
    add_node(yarn, yarn.address, version)
    serve(yarn, {RATIO: "2.1", **{f"yarn.nodemanager.{key}": settings[key] for key in settings}})
    assert (find_check(hadoop, ResourceManager(hadoop)) is not None) == is_enforced


def test_settings_are_those_of_a_node_or_the_resource_manager_or_the_client(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    hadoop = replace(hadoop, values={**hadoop.values, RATIO: "5"})

    def found_check() -> tuple[float, bool, int]:
        check = find_check(hadoop, ResourceManager(hadoop))
        assert check is not None
        return check.ratio, check.is_certain, check.step_mib

    node = type(yarn)()
    try:
        add_node(yarn, node.address)
        serve(node, {RATIO: "3"})
        serve(yarn, {RATIO: "4", "yarn.scheduler.minimum-allocation-mb": "256"})
        assert found_check() == (3, True, 256)
        node.answers["/conf"] = 403
        assert found_check() == (4, False, 256)
        yarn.answers["/conf"] = 401
        assert found_check() == (5, False, 1024)
    finally:
        node.close()


def test_silent_node_does_not_delay_the_deployment(
    yarn: Any, hadoop: HadoopConfiguration, monkeypatch: pytest.MonkeyPatch, time_limit: TimeLimit
) -> None:
    monkeypatch.setattr(virtual_memory, "NODE_TIMEOUT_S", 0.05)
    serve(yarn, {RATIO: "4"})
    with socket.create_server(("127.0.0.1", 0)) as silent:
        add_node(yarn, f"127.0.0.1:{silent.getsockname()[1]}")
        with time_limit.measure("lookup", TIMEOUT_S):
            check = find_check(hadoop, ResourceManager(hadoop))
    assert check is not None and check.source == "the ResourceManager"
