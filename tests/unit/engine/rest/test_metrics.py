"""Tests for metric aggregation and formatting in the REST API."""

from __future__ import annotations

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.jobmanager.monitoring.views import ClusterView
from flowyarn_engine.rest import metrics
from tests.unit.engine.checkpoint.watched import WatchedJob

PARTS = [{"a": 1.0, "b": 2.0}, {"a": 3.0}]


def test_metric_reported_by_several_subtasks_is_listed_once() -> None:
    assert metrics.aggregated_metrics(PARTS, None, []) == [{"id": "a"}, {"id": "b"}]


def test_aggregation_skips_subtasks_that_do_not_report_the_metric() -> None:
    assert metrics.aggregated_metrics(PARTS, ["a", "b", "c"], []) == [
        {"id": "a", "min": 1.0, "max": 3.0, "avg": 2.0, "sum": 4.0, "skew": 25.0},
        {"id": "b", "min": 2.0, "max": 2.0, "avg": 2.0, "sum": 2.0, "skew": 0.0},
    ]
    assert metrics.aggregated_metrics(PARTS, ["a"], ["max"]) == [{"id": "a", "max": 3.0}]


def test_aggregation_skips_values_that_json_cannot_represent() -> None:
    parts = [{"a": float("nan"), "b": float("inf")}, {"a": 2.0}]
    assert metrics.aggregated_metrics(parts, ["a", "b"], ["sum"]) == [{"id": "a", "sum": 2.0}]


def test_metric_values_are_strings_as_in_flink() -> None:
    values = {"whole": 3.0, "broken": 0.5}
    assert metrics.metric_values(values, ["broken", "whole", "none"]) == [
        {"id": "broken", "value": "0.5"},
        {"id": "whole", "value": "3"},
    ]


def test_job_manager_metrics_use_flink_names() -> None:
    cluster = ClusterView(2, 8, 3, 1, 0, 0, 0)
    values = metrics.job_manager_metrics(cluster, 1000, 4000)
    names = ("numRegisteredTaskManagers", "taskSlotsTotal", "taskSlotsAvailable", "numRunningJobs")
    assert [values[name] for name in names] == [2, 8, 3, 1]
    heap = [values[f"Status.JVM.Memory.Heap.{measure}"] for measure in ("Used", "Committed", "Max")]
    assert heap == [1000, 1000, 4000], "dashboards divide by Heap.Max"


def test_last_checkpoint_metrics_describe_last_completed_checkpoint() -> None:
    job = WatchedJob()
    job.checkpoint(1, at_ms=1000)
    job.hear(msg.TimerFired(2000), msg.Declined(2, "disk full", 2050), msg.TimerFired(3000))
    job.history.restored(1, 700, "/chk-1", is_savepoint=False)
    assert metrics.checkpoint_metrics(job.history) == {
        "numberOfCompletedCheckpoints": 1,
        "numberOfFailedCheckpoints": 1,
        "numberOfInProgressCheckpoints": 1,
        "totalNumberOfCheckpoints": 3,
        "lastCheckpointDuration": 300,
        "lastCheckpointSize": 30,
        "lastCheckpointFullSize": 30,
        "lastCheckpointProcessedData": 0,
        "lastCheckpointPersistedData": 0,
        "lastCheckpointRestoreTimestamp": 700,
        "lastCompletedCheckpointId": 1,
    }
