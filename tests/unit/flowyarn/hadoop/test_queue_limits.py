"""Tests of the bounds that decide whether an application can ever fit its YARN queue."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.hadoop.queue_limits import (
    MINIMUM_ALLOCATION,
    RETRY_INTERVAL,
    QueueLimits,
    queue_limits,
)

ID = "application_1_0001"
METRICS = {"totalMB": 40_960, "activeNodes": 4}


def capacity_scheduler(**leaf: Any) -> dict[str, Any]:
    queue = {"queueName": "etl", "queuePath": "root.etl", "userLimitFactor": 1.0, "users": {}}
    queue |= {"absoluteCapacity": 10.0, "absoluteMaxCapacity": 25.0, **leaf}
    return {"type": "capacityScheduler", "queueName": "root", "queues": {"queue": [queue]}}


def fair_scheduler(parent_mib: int, leaf_mib: int) -> dict[str, Any]:
    leaf = {"queueName": "root.etl", "maxResources": {"memory": leaf_mib}}
    root = {"queueName": "root", "maxResources": {"memory": parent_mib}}
    return {"type": "fairScheduler", "rootQueue": {**root, "childQueues": {"queue": [leaf]}}}


def limits_of(
    scheduler: dict[str, Any],
    changes: dict[str, Any] | None = None,
    step: str | None = "1024",
    retry_ms: str | None = None,
) -> QueueLimits | None:
    responses = {
        f"/apps/{ID}": {"app": {"queue": "root.etl", "startedTime": 90_000, "elapsedTime": 10_000}},
        "/info": {"clusterInfo": {"startedOn": 0}},
        "/get-node-labels": {},
        "/metrics": {"clusterMetrics": METRICS},
        "/scheduler": {"scheduler": {"schedulerInfo": scheduler}},
        **(changes or {}),
    }

    def get(path: str) -> Any:
        if isinstance(responses[path], Exception):
            raise responses[path]
        return responses[path]

    return queue_limits(get, {MINIMUM_ALLOCATION: step, RETRY_INTERVAL: retry_ms}.get, ID)


@pytest.mark.parametrize(
    ("scheduler", "expected"),
    [
        pytest.param(capacity_scheduler(), (10_240, 4096), id="both limits"),
        pytest.param(capacity_scheduler(userLimitFactor=-1), (10_240, None), id="no user limit"),
        pytest.param(capacity_scheduler(mode="weight"), (10_240, None), id="weights"),
        pytest.param(capacity_scheduler(isAutoCreatedLeafQueue=True), (10_240, None), id="dynamic"),
        pytest.param(capacity_scheduler(absoluteCapacity=0), (10_240, None), id="no guarantee"),
        pytest.param(
            capacity_scheduler(users={"user": [{"userWeight": 2.0}]}),
            (10_240, 10_240),
            id="user weight",
        ),
        pytest.param(
            capacity_scheduler(absoluteCapacity=100, absoluteMaxCapacity=100),
            (None, None),
            id="the whole cluster",
        ),
        pytest.param(fair_scheduler(40_960, 2048), (2048, None), id="fair"),
        pytest.param(fair_scheduler(1024, 2048), (1024, None), id="fair parent"),
        pytest.param(fair_scheduler(40_960, 40_960), (None, None), id="fair without a limit"),
    ],
)
def test_queue_limits_are_read_from_the_scheduler(
    scheduler: dict[str, Any], expected: tuple[int | None, int | None]
) -> None:
    limits = limits_of(scheduler)
    assert limits is not None and (limits.capacity_mib, limits.user_mib) == expected


def test_user_limit_is_ignored_if_its_rounding_is_unknown() -> None:
    assert limits_of(capacity_scheduler(), step=None) == QueueLimits("etl", 10_240)


@pytest.mark.parametrize(
    ("retry_ms", "active_ms", "is_known"),
    [("300", 10_000, False), ("300", 20_000, True), ("120000", 90_000, False)],
)
def test_limits_are_known_once_the_node_managers_have_had_time_to_retry(
    retry_ms: str, active_ms: int, is_known: bool
) -> None:
    info = {"/info": {"clusterInfo": {"startedOn": 100_000 - active_ms}}}
    assert (limits_of(capacity_scheduler(), info, retry_ms=retry_ms) is not None) == is_known


def test_absent_nodes_are_assumed_to_return() -> None:
    metrics = {"clusterMetrics": {**METRICS, "lostNodes": 1, "unhealthyNodes": 3}}
    limits = limits_of(capacity_scheduler(), {"/metrics": metrics})
    assert limits == QueueLimits("etl", 20_480, 8192, 1024)


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"/info": {"clusterInfo": {"startedOn": 50_000}}}, id="nodes registering"),
        pytest.param({"/get-node-labels": {"nodeLabelInfo": [{"name": "gpu"}]}}, id="labels"),
        pytest.param({"/scheduler": ConnectionRefusedError()}, id="unavailable"),
        pytest.param({"/metrics": {"clusterMetrics": {"totalMB": 0}}}, id="no nodes"),
        pytest.param(
            {"/metrics": {"clusterMetrics": {**METRICS, "decommissionedNodes": 1}}}, id="autoscaled"
        ),
        pytest.param(
            {"/scheduler": {"scheduler": {"schedulerInfo": {"type": "fifoScheduler"}}}}, id="fifo"
        ),
        pytest.param(
            {"/scheduler": {"scheduler": {"schedulerInfo": capacity_scheduler(queuePath="other")}}},
            id="unknown queue",
        ),
    ],
)
def test_nothing_is_concluded_from_uncertain_information(changes: dict[str, Any]) -> None:
    assert limits_of(capacity_scheduler(), changes) is None


@pytest.mark.parametrize(
    ("limits", "count", "phrase"),
    [
        (QueueLimits("etl", 5120), 3, "maximum capacity of 5120 MiB"),
        (QueueLimits("etl", 5120, step_mib=1024), 2, "2 TaskManagers (2048 MiB each)"),
        (QueueLimits("etl", 500), 0, "0 TaskManagers"),
        # YARN allocates one container beyond the user limit.
        (QueueLimits("etl", 20_480, 3072, 1024), 2, "user limit of 3072 MiB"),
    ],
)
def test_task_managers_share_the_queue_with_the_job_manager(
    limits: QueueLimits, count: int, phrase: str
) -> None:
    bound = limits.task_managers_max(1000, 1100)
    assert bound is not None and bound[0] == count and phrase in bound[1]


def test_job_manager_may_fill_the_queue_and_exceed_the_user_limit() -> None:
    limits = QueueLimits("etl", 2048, 1024)
    assert not limits.job_manager_reason(2048)
    assert "queue etl has a maximum capacity of 2048 MiB" in limits.job_manager_reason(2049)
    assert QueueLimits("etl", None).task_managers_max(1024, 1024) is None
