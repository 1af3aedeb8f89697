"""The message and the hint for each cause of a lost TaskManager, and their later correction."""

from __future__ import annotations

import pytest

from flowyarn.kubernetes import pods
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.lost_task_managers import Loss
from flowyarn_engine.jobmanager.drivers import yarn_rest
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerEnded
from flowyarn_engine.rpc import control_pb2 as pb
from tests.unit.engine.jobmanager.control.test_slot_shortage import Cluster

USAGE = "Current usage: 544 MB of 1 GB physical memory used; 2.2 GB of 2.1 GB virtual memory used."
HADOOP_2 = f"Container [pid=7,containerID=c] is running beyond virtual memory limits. {USAGE}"
HADOOP_3 = f"Container [pid=7] is running 9B beyond the 'PHYSICAL' memory limit. {USAGE}"
SKEIN = "Container killed by YARN for exceeding memory limits. 3 GB of 2 GB virtual memory used."
PREEMPTED = yarn_rest.scheduler_reason("Container preempted by scheduler", [], "node:8042")


def disrupted(reason: str) -> str:
    condition = {"type": "DisruptionTarget", "status": "True", "reason": reason}
    return pods.deletion_reason({"status": {"conditions": [condition]}})


def evicted(resource: str) -> str:
    status = {"reason": "Evicted", "message": f"The node was low on resource: {resource}."}
    return pods.end_reason({"status": status})


def out_of_memory() -> str:
    status = {"containerStatuses": [{"state": {"terminated": {"reason": "OOMKilled"}}}]}
    return pods.end_reason({"metadata": {}, "spec": {"containers": []}, "status": status})


@pytest.mark.parametrize(
    ("description", "hint"),
    [
        (yarn_rest.end_reason(143, HADOOP_2), "vmem-check-enabled"),
        (yarn_rest.scheduler_reason(SKEIN, [], ""), "vmem-check-enabled"),
        (yarn_rest.end_reason(143, HADOOP_3), "lower taskmanager.numberOfTaskSlots"),
        (out_of_memory(), "lower taskmanager.numberOfTaskSlots"),
        (PREEMPTED, "guaranteed capacity"),
        (disrupted("PreemptionByScheduler"), "priorityClassName"),
        (disrupted("EvictionByEvictionAPI"), "kubectl describe node worker"),
        (evicted("memory"), "kubectl describe node worker"),
        (evicted("ephemeral-storage"), "free space on worker"),
        (yarn_rest.scheduler_reason("released on a *lost* node", [], ""), "worker was shut down"),
        (yarn_rest.end_reason(-101, ""), "check the disks"),
        (yarn_rest.end_reason(137, ""), "probably killed"),
        ("it shut down: the TaskManager was stopped", "a user or a service manager"),
    ],
)
def test_each_cause_has_its_hint(description: str, hint: str) -> None:
    registration = pb.Register(info=pb.TaskManagerInfo(resource_id="tm", host="worker"))
    failure = Loss(registration, "master", description, 0).failure()
    assert failure.message == f"TaskManager tm on worker was lost: {description}"
    assert hint in failure.hint


@pytest.mark.parametrize("attempts", [0, 1], ids=["failed", "restarting"])
def test_loss_is_corrected_when_yarn_reports_the_reason(attempts: int) -> None:
    cluster = Cluster(1, 1, attempts=attempts)
    failures = cluster.run(2).failures
    cluster.lose(2)
    cluster.advance(4_000)
    cluster.post(WorkerEnded("tm2", PREEMPTED, cluster.now_ms))
    assert failures.root is not None and len(failures.restart_causes) == attempts
    for record in (failures.root, *failures.history, *failures.restart_causes):
        assert record.failure.message.endswith("tm2 was lost: preempted by YARN's scheduler")
        assert "queue" in record.failure.hint and record.host == "tm2"
    assert any(isinstance(command, cp.LossExplained) for command in cluster.plane.commands)


def test_exit_code_does_not_replace_the_cause_of_a_loss() -> None:
    cluster = Cluster(1, 1)
    failures = cluster.run(2).failures
    cluster.lose(2)
    cluster.post(WorkerEnded("tm2", "exit code 1", cluster.now_ms))
    assert [record.failure.message for record in failures.history] == [
        "TaskManager tm2 on tm2 was lost: killed"
    ]


def test_loss_is_attributed_to_the_network_if_the_process_returns() -> None:
    cluster = Cluster(1, 1)
    failures = cluster.run(2).failures
    cluster.lose(2)
    cluster.join(1, "tm2")
    assert "check the network between tm2 and" in failures.history[0].failure.hint
