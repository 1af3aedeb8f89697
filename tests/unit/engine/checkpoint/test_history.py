"""Tests of the checkpoint history that is reported to users."""

from __future__ import annotations

import pytest

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.history import CheckpointHistory, Restored
from tests.unit.engine.checkpoint.watched import TASKS, WatchedJob


def summaries(history: CheckpointHistory) -> list[tuple[int, str, str]]:
    return [
        (checkpoint.checkpoint_id, checkpoint.status.value, checkpoint.failure)
        for checkpoint in history.checkpoints
    ]


def test_pending_checkpoint_reports_current_wait_reason() -> None:
    job = WatchedJob()
    record = job.hear(msg.TimerFired(1000))
    assert record is not None
    assert record.waits_for() == "the coordinators of Files"
    job.hear(msg.CoordinatorSnapshot(1, "c", b""))
    assert record.waits_for() == "its directory"
    job.hear(msg.DirectoryCreated(1))
    assert record.waits_for() == "Source (1/1), Map (1/2), Map (2/2)"
    job.acknowledge(1, "s", "m2", "stranger", "s", at_ms=1100)
    assert record.waits_for() == "Map (1/2)"
    assert (record.state_bytes, record.duration_ms) == (20, -1)
    job.acknowledge(1, "m1", at_ms=1200)
    assert record.waits_for() == "its metadata to be written"
    assert job.hear(msg.Published(1, 1300)) is None


def test_completed_checkpoints_report_size_and_duration() -> None:
    job = WatchedJob()
    job.checkpoint(1, at_ms=1000)
    job.checkpoint(2, at_ms=2000)
    first, last = job.history.checkpoints
    assert (first.discarded, last.discarded) == (True, False)
    assert job.history.last_completed is last
    assert (last.started_ms, last.duration_ms, last.state_bytes) == (2000, 300, 30)
    assert last.parts["m1"].acknowledged_ms == 2100
    assert list(job.history.spread) == [(30, 30, 300), (30, 30, 300)]


def test_failed_checkpoints_report_reason() -> None:
    job = WatchedJob()
    job.hear(msg.TimerFired(1000), msg.Declined(1, "Map (1/2): disk full", 1200))
    job.hear(msg.TimerFired(2000), msg.TimerFired(2500))
    job.hear(msg.TimerFired(3000), msg.Stopped("ValueError in Map (2/2)", 3100))
    missing = "timed out after 500 ms waiting for the coordinators of Files"
    assert summaries(job.history) == [
        (1, "FAILED", "Map (1/2): disk full"),
        (2, "FAILED", missing),
        (3, "FAILED", "ValueError in Map (2/2)"),
    ]
    assert [checkpoint.duration_ms for checkpoint in job.history.checkpoints] == [200, 500, 100]
    assert job.history.last_failed is job.history.checkpoints[-1]
    assert (job.history.completed, job.history.failed) == (0, 3)


@pytest.mark.parametrize("restored", [True, False])
def test_failed_checkpoint_is_listed_as_completed_if_its_metadata_write_succeeded(
    restored: bool,
) -> None:
    """The job stops during the metadata write. A late reply or a restore reveals the success."""
    job = WatchedJob()
    job.begin(1, at_ms=1000)
    job.acknowledge(1, *TASKS, at_ms=1100)
    job.hear(msg.Stopped("Map (1/2) failed", 1200))
    assert summaries(job.history) == [(1, "FAILED", "Map (1/2) failed")]
    if restored:
        job.history.restored(1, 2000, "/c/chk-1", is_savepoint=False)
    else:
        job.hear(msg.Published(1, 1300))
    history = job.history
    assert summaries(history) == [(1, "COMPLETED", "")]
    assert (history.completed, history.failed, history.last_failed) == (1, 0, None)
    assert list(history.restores) == [Restored(1, 2000, "/c/chk-1", False)] * restored


def test_old_checkpoints_are_evicted_but_counted() -> None:
    job = WatchedJob(history_size=2, retained=2)
    for number in range(1, 5):
        job.checkpoint(number, at_ms=number * 1000)
    assert [checkpoint.checkpoint_id for checkpoint in job.history.checkpoints] == [3, 4]
    assert not any(checkpoint.discarded for checkpoint in job.history.checkpoints)
    assert job.history.completed == 4


def test_savepoint_is_not_discarded_by_newer_checkpoints() -> None:
    job = WatchedJob()
    job.hear(msg.SavepointRequested(msg.Savepoint("request", "/s"), 500), msg.DirectoryCreated(1))
    job.hear(msg.CoordinatorSnapshot(1, "c", b""))
    job.acknowledge(1, *TASKS, at_ms=600)
    job.hear(msg.Published(1, 700))
    job.checkpoint(2, at_ms=1500)
    savepoint, newest = job.history.checkpoints
    assert job.history.last_savepoint is savepoint
    assert job.history.last_completed is newest
    assert not savepoint.discarded
