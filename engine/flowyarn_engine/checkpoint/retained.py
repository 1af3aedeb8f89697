"""Checkpoint retention: rules for the checkpoints to retain, delete and restore.

The rules are pure functions of the checkpoint store's directory listing. There is no separate list
of checkpoints that could become inconsistent with the store.

A job's terminal status determines what happens to its last checkpoint:

    FINISHED    all input was processed                                        deleted
    CANCELED    canceled by a user (`flow cancel`, web UI, REST, Ctrl-C)       deleted (1)
    FAILED      a restart would not help or is not allowed                     retained (1)
    SUSPENDED   its cluster (SIGTERM, reboot, service manager), program        retained (2)
                (SIGTERM, SIGHUP, parent process exit) or client terminated

(1) Unless configured otherwise. (2) A cluster that persists its jobs resumes them after it
restarts.

Sinks first commit the results in the last checkpoint, whether or not it is retained.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn.errors import StateError


class StoredCheckpoint(Struct, frozen=True, order=True):
    """The status of a checkpoint directory.

    Attributes:
        complete: Whether the checkpoint's `_metadata` file exists. A checkpoint without that file
            is in progress or was aborted.
        committed: Whether the sinks have committed all results of the checkpoint.
    """

    checkpoint_id: int
    complete: bool
    committed: bool = False


def next_id(stored: Iterable[StoredCheckpoint]) -> int:
    """Return the next unused checkpoint ID.

    `stored` always contains the highest ID that was triggered on the tasks, for two reasons. A
    checkpoint's directory is created before the checkpoint is triggered. The newest directory is
    never deleted while the job runs.
    """
    return max((checkpoint.checkpoint_id for checkpoint in stored), default=0) + 1


def superseded(
    stored: Collection[StoredCheckpoint], newest: int, retained: int = 1
) -> tuple[int, ...]:
    """Return the IDs of the checkpoints to delete once `newest` completes, oldest first.

    The result contains the aborted checkpoints older than `newest`, and all completed checkpoints
    except the last `retained`.
    """
    complete = sorted(checkpoint.checkpoint_id for checkpoint in stored if checkpoint.complete)
    if newest not in complete:
        return ()
    retained_ids = complete[-retained:]
    older = (checkpoint.checkpoint_id for checkpoint in stored if checkpoint.checkpoint_id < newest)
    return tuple(sorted(checkpoint for checkpoint in older if checkpoint not in retained_ids))


def holds_results(stored: Iterable[StoredCheckpoint]) -> bool:
    """Return whether the latest completed checkpoint may hold uncommitted sink output."""
    newest = max((checkpoint for checkpoint in stored if checkpoint.complete), default=None)
    return newest is not None and not newest.committed


def to_restore(stored: Iterable[StoredCheckpoint], unreadable: Collection[int] = ()) -> int | None:
    """Return the ID of the checkpoint to restore, or None if the job starts without one.

    Args:
        stored: The checkpoints in the store.
        unreadable: The IDs of the checkpoints that are known to be damaged.

    Raises:
        StateError: If skipping a damaged checkpoint would duplicate committed results or lose all
            state. The user must decide how to proceed.
    """
    complete = sorted((entry for entry in stored if entry.complete), reverse=True)
    for checkpoint in complete:
        if checkpoint.checkpoint_id not in unreadable:
            return checkpoint.checkpoint_id
        if checkpoint.committed:
            raise StateError(
                f"checkpoint {checkpoint.checkpoint_id} cannot be read",
                detail="its results are committed, so restoring an older checkpoint would "
                "duplicate them",
                hint="resubmit the job with `flow run -s` and the savepoint or checkpoint to "
                "restore",
            )
    if complete:
        raise StateError(
            "none of the job's checkpoints can be read",
            detail="damaged checkpoints: "
            f"{', '.join(str(entry.checkpoint_id) for entry in complete)}",
            hint="resubmit the job, with `flow run -s` if you have a savepoint",
        )
    return None


def is_retained_on_termination(
    status: JobStatus, retention: ExternalizedCheckpointRetention
) -> bool:
    """Return whether the last checkpoint is retained when a job terminates with `status`."""
    if status is JobStatus.CANCELED:
        return retention is ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
    if status is JobStatus.FAILED:
        return retention is not ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS
    return status is JobStatus.SUSPENDED


def resume_hint(directory: str) -> str:
    """Return the hint for resuming a terminated job from its retained checkpoint."""
    return f"the last checkpoint is retained; resume from it with `flow run -s {directory} ...`"
