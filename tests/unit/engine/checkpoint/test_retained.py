from __future__ import annotations

import pytest

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import (
    ExternalizedCheckpointRetention as Retention,
)
from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.retained import (
    StoredCheckpoint,
    is_retained_on_termination,
    next_id,
    superseded,
    to_restore,
)

COMMITTED = StoredCheckpoint(3, complete=True, committed=True)
GIVEN_UP = StoredCheckpoint(4, complete=False)
COMPLETE = StoredCheckpoint(5, complete=True)
UNDER_WAY = StoredCheckpoint(6, complete=False)
ALL = [COMMITTED, GIVEN_UP, COMPLETE, UNDER_WAY]


def test_aborted_checkpoint_ids_are_not_reused() -> None:
    assert next_id(ALL) == 7
    assert next_id([]) == 1


def test_completed_checkpoint_subsumes_older_checkpoints() -> None:
    assert superseded(ALL, newest=5) == (3, 4)
    assert superseded(ALL, newest=5, retained=2) == (4,)


def test_incomplete_checkpoint_does_not_subsume_older_checkpoints() -> None:
    assert superseded(ALL, newest=6) == ()


def test_newest_complete_checkpoint_is_restored() -> None:
    assert to_restore(ALL) == 5
    assert to_restore([GIVEN_UP]) is None


def test_damaged_checkpoint_is_skipped_only_if_uncommitted() -> None:
    assert to_restore(ALL, unreadable={5}) == 3
    with pytest.raises(StateError, match="checkpoint 3 cannot be read"):
        to_restore(ALL, unreadable={5, 3})


def test_restore_fails_if_all_checkpoints_are_damaged() -> None:
    with pytest.raises(StateError, match="none of the job's checkpoints can be read"):
        to_restore([COMPLETE], unreadable={5})


@pytest.mark.parametrize(
    ("retention", "retaining_statuses"),
    [
        (Retention.NO_EXTERNALIZED_CHECKPOINTS, set()),
        (Retention.DELETE_ON_CANCELLATION, {JobStatus.FAILED}),
        (Retention.RETAIN_ON_CANCELLATION, {JobStatus.FAILED, JobStatus.CANCELED}),
    ],
)
def test_checkpoint_retention_depends_on_final_job_status(
    retention: Retention, retaining_statuses: set[JobStatus]
) -> None:
    ends = {JobStatus.FINISHED, JobStatus.CANCELED, JobStatus.FAILED}
    assert {
        status for status in ends if is_retained_on_termination(status, retention)
    } == retaining_statuses
    assert is_retained_on_termination(JobStatus.SUSPENDED, retention), (
        "a suspended job must retain its checkpoints"
    )
