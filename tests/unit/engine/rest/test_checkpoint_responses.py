"""Tests for REST checkpoint responses. Flink's fields are compared with real Flink responses."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import NoRestart
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.rest import checkpoint_responses as shapes
from tests.unit.engine.checkpoint.watched import WatchedJob
from tests.unit.engine.jobmanager.graphs import graph, vertex_id

#: The checkpoint fields that Flink 1.20.1 returns, excluding status-specific fields.
FIELDS = {
    *("className", "id", "status", "is_savepoint", "savepointFormat", "checkpoint_type"),
    *("trigger_timestamp", "latest_ack_timestamp", "end_to_end_duration", "tasks"),
    *("checkpointed_size", "state_size", "alignment_buffered", "processed_data", "persisted_data"),
    *("num_subtasks", "num_acknowledged_subtasks"),
}


def view(watched: WatchedJob) -> views.JobView:
    """Return a view of a job with one source, two map subtasks and the checkpoints of `watched`."""
    plane = cp.ControlPlane(cp.Settings(), "e1", lambda graph: NoRestart())
    plane.handle(cp.SubmitJob(graph("source*1 -HASH-> map*2"), 0))
    master: Any = plane.dispatcher.job("1" * 32)
    master.checkpoints = watched.checkpoints()
    return views.job_view(plane, master, now_ms=9000)


@pytest.fixture
def job() -> views.JobView:
    """Return a job view: checkpoint 1 completed, 2 failed, and 3 waits for a map subtask."""
    watched = WatchedJob()
    watched.checkpoint(1, at_ms=1000)
    watched.begin(2, at_ms=2000)
    watched.hear(msg.Declined(2, "disk full", 2050))
    watched.begin(3, at_ms=3000)
    watched.acknowledge(3, "s", "m2", at_ms=3040)
    return view(watched)


def test_checkpoint_history_lists_newest_first(job: views.JobView) -> None:
    response = shapes.statistics(job.checkpoints)
    assert response["counts"] == dict(restored=0, total=3, in_progress=1, completed=1, failed=1)
    waiting, failed, completed = response["history"]
    assert response["latest"] == dict(
        completed=completed, failed=failed, savepoint=None, restored=None
    )
    assert waiting.keys() == FIELDS | {"waits_for"}
    assert (waiting["className"], waiting["waits_for"]) == ("in_progress", "Map (1/2)")
    assert (waiting["num_subtasks"], waiting["num_acknowledged_subtasks"]) == (3, 2)
    assert failed.keys() == FIELDS | {"failure_timestamp", "failure_message"}
    assert (failed["failure_timestamp"], failed["failure_message"]) == (2050, "disk full")
    assert completed.keys() == FIELDS | {"external_path", "discarded"}
    assert completed["external_path"] == "/checkpoints/job/chk-1"
    assert completed["latest_ack_timestamp"] == 1100
    assert (completed["end_to_end_duration"], completed["state_size"]) == (300, 30)


def test_checkpoint_duration_percentiles_match_flink() -> None:
    """The expected values are the output of Flink 1.20.1 for these durations."""
    spread = shapes._spread([10024, 5172, 5674, 5636, 1462])
    assert spread == dict(min=1462, max=10024, avg=5593, p50=5636.0, p90=10024.0) | dict.fromkeys(
        ("p95", "p99", "p999"), 10024.0
    )


def test_checkpoint_details_are_reported_per_vertex(job: views.JobView) -> None:
    assert job.checkpoints is not None
    record = job.checkpoints.history.checkpoints[-1]
    source, maps = shapes.details(job.checkpoints, record, job)["tasks"].values()
    assert (source["num_subtasks"], source["num_acknowledged_subtasks"]) == (1, 1)
    assert (maps["num_subtasks"], maps["num_acknowledged_subtasks"]) == (2, 1)
    assert (maps["state_size"], maps["end_to_end_duration"]) == (10, 40)


def test_checkpoint_details_are_reported_per_subtask(job: views.JobView) -> None:
    assert job.checkpoints is not None
    record = job.checkpoints.history.checkpoints[-1]
    [vertex] = [vertex for vertex in job.vertices if vertex.id == vertex_id("map")]
    response = shapes.subtasks(record, shapes.parts_of(record, job, vertex))
    pending, there = response["subtasks"]
    assert pending == {"className": "pending", "index": 0, "status": "pending_or_failed"}
    assert (there["index"], there["ack_timestamp"]) == (1, 3040)
    assert (there["checkpoint"], there["start_delay"]) == ({"sync": 2, "async": 3}, 4)
    assert there["alignment"]["duration"] == 1
    assert response["summary"]["checkpoint_duration"]["async"]["max"] == 3


def test_statistics_include_savepoints_and_restores() -> None:
    watched = WatchedJob()
    watched.hear(msg.SavepointRequested(msg.Savepoint("request", "/s", stop=True), 500))
    watched.history.restored(7, 100, "/old/chk-7", is_savepoint=False)
    response = shapes.statistics(view(watched).checkpoints)
    assert response["counts"]["restored"] == 1
    assert response["latest"]["restored"] == {
        "id": 7,
        "restore_timestamp": 100,
        "is_savepoint": False,
        "external_path": "/old/chk-7",
    }
    [savepoint] = response["history"]
    assert (savepoint["is_savepoint"], savepoint["savepointFormat"]) == (True, "CANONICAL")
    assert savepoint["checkpoint_type"] == "SYNC_SAVEPOINT"


def test_removed_checkpoints_are_reported_as_discarded(job: views.JobView) -> None:
    assert job.checkpoints is not None
    response = shapes.statistics(replace(job.checkpoints, removed=True))
    assert response["latest"]["completed"]["discarded"]
    assert not shapes.statistics(job.checkpoints)["latest"]["completed"]["discarded"]


def test_checkpoint_config_reflects_job_settings(job: views.JobView) -> None:
    response = shapes.config(job)
    assert (response["mode"], response["interval"], response["timeout"]) == (
        "exactly_once",
        1000,
        500,
    )
    assert response["externalization"] == {"enabled": True, "delete_on_cancellation": False}
    assert response["tolerable_failed_checkpoints"] == 100
    assert response["checkpoint_storage"] == "FileSystemCheckpointStorage"
