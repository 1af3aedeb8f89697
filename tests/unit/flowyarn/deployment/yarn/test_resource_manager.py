import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import FAILOVER_TIMEOUT_S, TIMEOUT_S, ResourceManager
from flowyarn.errors import ClusterError, ClusterUnreachableError
from flowyarn_engine.jobmanager.drivers import yarn_rest

APP = {
    "id": "application_1_0001",
    "name": "test",
    "user": "me",
    "queue": "root.default",
    "state": "RUNNING",
    "finalStatus": "UNDEFINED",
    "diagnostics": None,
    "amHostHttpAddress": "h:8042",
    "allocatedMB": 1024,
    "runningContainers": 2,
}
METRICS = {"clusterMetrics": {"totalMB": 10000, "availableMB": 3000}}
#: YARN's response to an exception that has no message.
EXCEPTION = json.dumps({"RemoteException": {"exception": "NullPointerException"}}).encode()


def test_application_reports_are_parsed(yarn: Any, hadoop: HadoopConfiguration) -> None:
    manager = ResourceManager(hadoop)
    assert manager.application("application_1_0001") is None
    yarn.answers["/apps/application_1_0001"] = {"app": APP}
    application = manager.application("application_1_0001")
    assert application is not None and not application.ended
    assert (application.queue, application.memory_mib, application.diagnostics) == (
        "default",
        1024,
        "",
    )
    yarn.answers["/apps"] = {"apps": {"app": [{**APP, "state": "KILLED", "allocatedMB": -1}]}}
    (killed,) = manager.applications(states=["KILLED"], user="me")
    assert killed.ended and killed.memory_mib == 0
    assert yarn.requests[-1][1].endswith("?states=KILLED&user=me")
    yarn.answers["/apps"] = {"apps": None}
    assert manager.applications() == []


def test_diagnostics_omit_process_tree_dump(yarn: Any, hadoop: HadoopConfiguration) -> None:
    diagnostics = (
        "Current usage: 1.3 GB of 1 GB physical memory used. Killing container.\n"
        "Dump of the process-tree for container_1_0001_01_000001 :\n"
        "\t|- PID PPID FULL_CMD_LINE\n\t|- 12 11 /bin/bash -c java\n\n"
        "Container killed on request."
    )
    yarn.answers["/apps/application_1_0001"] = {"app": {**APP, "diagnostics": diagnostics}}
    application = ResourceManager(hadoop).application("application_1_0001")
    assert application is not None
    first, *rest = application.diagnostics.splitlines()
    assert first.endswith("Killing container.")
    assert [line for line in rest if line] == ["Container killed on request."]


def test_containers_are_listed_from_application_attempts(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    path = "/apps/a/appattempts"
    yarn.answers[path] = {"appAttempts": {"appAttempt": [{"appAttemptId": "x"}]}}
    yarn.answers[f"{path}/x/containers"] = {"container": [{"containerId": "c"}]}
    assert ResourceManager(hadoop).containers("a") == [{"containerId": "c"}]


def test_capacity_scheduler_queues_are_parsed(yarn: Any, hadoop: HadoopConfiguration) -> None:
    leaf = {
        "queueName": "small",
        "queuePath": "root.a.small",
        "state": "RUNNING",
        "absoluteCapacity": 10.0,
        "absoluteMaxCapacity": 20.0,
        "resourcesUsed": {"memory": 500, "vCores": 1},
        "maximumAllocation": {"memory": 4096, "vCores": 4},
    }
    tree = {"queueName": "a", "queues": {"queue": [leaf]}}
    info = {"type": "capacityScheduler", "queues": {"queue": [tree]}}
    yarn.answers |= {"/scheduler": {"scheduler": {"schedulerInfo": info}}, "/metrics": METRICS}
    manager = ResourceManager(hadoop)
    (queue,) = manager.queues()
    assert (queue.used_mib, queue.free_mib, queue.container_vcores_max) == (500, 1500, 4)
    for name in ("small", "root.a.small", "a.small"):
        assert manager.queue(name) == queue
    assert manager.queue("other") is None


def test_fair_scheduler_queues_are_parsed(yarn: Any, hadoop: HadoopConfiguration) -> None:
    leaf = {
        "queueName": "root.team",
        "usedResources": {"memory": 500, "vCores": 1},
        "maxResources": {"memory": 1000, "vCores": 9},
        "numActiveApps": 3,
    }
    root = {"queueName": "root", "childQueues": {"queue": [leaf]}}
    info = {"type": "fairScheduler", "rootQueue": root}
    yarn.answers |= {"/scheduler": {"scheduler": {"schedulerInfo": info}}, "/metrics": METRICS}
    (queue,) = ResourceManager(hadoop).queues()
    assert (queue.name, queue.free_mib, queue.applications) == ("team", 500, 3)


def test_client_fails_over_to_reachable_resource_manager(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    """An unreachable ResourceManager is skipped, and later requests try it last."""
    yarn.answers["/metrics"] = METRICS
    manager = ResourceManager(pair(hadoop, yarn.address))
    assert manager.metrics()["totalMB"] == 10000
    assert manager.url == f"http://{yarn.address}"


@pytest.mark.parametrize("meanwhile", ["standby", 307, b"no JSON"])
def test_client_waits_for_active_resource_manager(
    yarn: Any, hadoop: HadoopConfiguration, meanwhile: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    yarn.answers["/metrics"] = 503 if isinstance(meanwhile, bytes) else meanwhile
    yarn.bodies["/metrics"] = meanwhile if isinstance(meanwhile, bytes) else None
    pauses: list[float] = []

    def sleep(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 3:
            yarn.answers["/metrics"] = METRICS

    manager = ResourceManager(pair(hadoop, yarn.address), sleep=sleep)
    assert manager.metrics()["totalMB"] == 10000
    assert len(pauses) == 3
    assert capsys.readouterr().err.count("waiting for one") == 1


def test_listing_running_nodes_waits_until_a_node_manager_has_registered_again(
    yarn: Any, hadoop: HadoopConfiguration, capsys: pytest.CaptureFixture[str]
) -> None:
    """NodeManagers register again after a ResourceManager failover."""
    yarn.answers["/nodes"] = {"nodes": {"node": [{"nodeHostName": "h", "state": "LOST"}]}}

    def sleep(seconds: float) -> None:
        yarn.answers["/nodes"]["nodes"]["node"].append({"nodeHostName": "h", "state": "RUNNING"})

    (node,) = ResourceManager(hadoop, sleep=sleep).running_nodes()
    assert node.state == "RUNNING"
    assert capsys.readouterr().err.count("waiting for one") == 1
    yarn.answers["/nodes"] = {"nodes": None}
    with pytest.raises(ClusterError, match="no YARN NodeManager is running"):
        ResourceManager(hadoop, sleep=lambda _: None).running_nodes()


def test_wait_for_active_resource_manager_times_out(yarn: Any, hadoop: HadoopConfiguration) -> None:
    yarn.answers["/metrics"] = 307
    pauses: list[float] = []
    manager = ResourceManager(
        pair(hadoop, yarn.address), sleep=pauses.append, clock=lambda: sum(pauses)
    )
    with pytest.raises(ClusterUnreachableError, match="became active within 60 s") as raised:
        manager.metrics()
    assert sum(pauses) == FAILOVER_TIMEOUT_S
    assert "127.0.0.1:1: Connection refused" in str(raised.value)
    assert "HTTP status 307" in str(raised.value)


def test_wait_for_active_resource_manager_includes_the_time_of_requests(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    """A request to a silent host takes `TIMEOUT_S`, which is much longer than a pause."""
    yarn.answers["/metrics"] = 307
    manager = ResourceManager(
        pair(hadoop, yarn.address),
        sleep=lambda _: None,
        clock=lambda: len(yarn.requests) * TIMEOUT_S,
    )
    with pytest.raises(ClusterUnreachableError, match="became active within 60 s"):
        manager.metrics()
    assert len(yarn.requests) * TIMEOUT_S == FAILOVER_TIMEOUT_S


def pair(hadoop: HadoopConfiguration, address: str) -> HadoopConfiguration:
    """Return an HA configuration with one unreachable ResourceManager and one at `address`."""
    values = {
        "yarn.resourcemanager.ha.enabled": "true",
        "yarn.resourcemanager.ha.rm-ids": "a,b",
        "yarn.resourcemanager.webapp.address.a": "127.0.0.1:1",
        "yarn.resourcemanager.webapp.address.b": address,
    }
    return replace(hadoop, values=values)


def test_client_raises_if_the_only_resource_manager_is_on_standby_or_unreachable(
    yarn: Any, hadoop: HadoopConfiguration, tmp_path: Path
) -> None:
    yarn.answers["/metrics"] = "standby"
    with pytest.raises(ClusterUnreachableError) as raised:
        ResourceManager(hadoop).metrics()
    assert "not the active ResourceManager" in str(raised.value)
    values = {"yarn.resourcemanager.webapp.address": "127.0.0.1:1"}
    with pytest.raises(ClusterUnreachableError) as raised:
        ResourceManager(replace(hadoop, values=values)).metrics()
    assert "127.0.0.1:1" in str(raised.value) and str(tmp_path) in str(raised.value)


def test_http_error_raises_cluster_error(yarn: Any, hadoop: HadoopConfiguration) -> None:
    yarn.answers["/metrics"] = 500
    with pytest.raises(ClusterError, match="HTTP status 500"):
        ResourceManager(hadoop).metrics()


@pytest.mark.parametrize("status", [500, 503])
def test_get_request_is_retried_after_a_server_error(
    yarn: Any, hadoop: HadoopConfiguration, status: int
) -> None:
    yarn.answers["/metrics"] = METRICS
    yarn.failures = [(status, EXCEPTION)]
    assert ResourceManager(hadoop).metrics()["totalMB"] == 10000


def test_kill_is_retried_after_a_server_error(yarn: Any, hadoop: HadoopConfiguration) -> None:
    yarn.answers["/apps/a/state"] = {"state": "KILLED"}
    yarn.failures = [(503, EXCEPTION)]
    ResourceManager(hadoop).kill("a")
    assert [method for method, _, _ in yarn.requests] == ["PUT", "PUT"]


def test_job_manager_learns_that_an_application_runs_despite_a_server_error(yarn: Any) -> None:
    """Without an answer, it would count that application's jobs as lost."""
    yarn.answers["/apps/application_1_0001"] = {"app": APP}
    yarn.failures = [(503, EXCEPTION)]
    assert yarn_rest.has_ended([f"http://{yarn.address}"], "application_1_0001") is False


def test_attempt_diagnostics_survive_an_error_page(yarn: Any, hadoop: HadoopConfiguration) -> None:
    page = b"<th>Diagnostics Info:</th><td>no Java</td>"
    yarn.answers["/cluster/appattempt/appattempt_1_0001_000002"] = page
    yarn.failures = [(500, b"<html>error</html>")]
    assert ResourceManager(hadoop).attempt_diagnostics("application_1_0001", 2) == "no Java"


def test_persistent_exception_in_yarn_is_named(yarn: Any, hadoop: HadoopConfiguration) -> None:
    yarn.failures = [(503, EXCEPTION)] * 10
    with pytest.raises(ClusterError) as raised:
        ResourceManager(hadoop).metrics()
    assert "NullPointerException (HTTP status 503)" in str(raised.value)
    assert len(yarn.requests) == 3


def test_rejected_submission_is_not_repeated(yarn: Any, hadoop: HadoopConfiguration) -> None:
    yarn.answers["/apps"] = 503
    with pytest.raises(ClusterError, match="YARN rejected a request"):
        ResourceManager(hadoop).submit({})
    assert len(yarn.requests) == 1


def test_killing_an_application_sends_a_rest_request(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    yarn.answers["/apps/a/state"] = {"state": "KILLED"}
    ResourceManager(hadoop).kill("a")
    method, path, body = yarn.requests[-1]
    assert (method, json.loads(body)) == ("PUT", {"state": "KILLED"})
    assert path.endswith("/apps/a/state?user.name=me")


def test_killing_an_application_uses_the_yarn_command_if_the_rest_call_is_forbidden(
    yarn: Any, hadoop: HadoopConfiguration, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    yarn.answers["/apps/a/state"] = 403
    command = tmp_path / "yarn"
    command.write_text(f'#!/bin/sh\necho "$@" > {tmp_path}/said; [ "$3" = a ] || exit 1\n')
    command.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin:/usr/bin")
    ResourceManager(hadoop).kill("a")
    assert (tmp_path / "said").read_text() == "application -kill a\n"
    with pytest.raises(ClusterError, match="b cannot be killed"):
        ResourceManager(hadoop).kill("b")


def test_yarn_setting_is_read_from_the_conf_endpoint_of_the_resource_manager(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    manager = ResourceManager(hadoop)
    assert manager.setting("a.key") is None
    yarn.answers["/conf"] = {"property": {"key": "a.key", "value": "true", "isFinal": False}}
    assert manager.setting("a.key") == "true"
    assert yarn.requests[-1][1] == "/conf?format=json&name=a.key"
