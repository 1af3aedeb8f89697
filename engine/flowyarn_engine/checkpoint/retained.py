"""Which of a job's checkpoints are kept, which go, and which one is restored.

Pure, over what the store lists: nobody else keeps a list that could differ from it.

How a job ends, and what becomes of its last checkpoint:

    FINISHED    it has processed all its input                                             goes
    CANCELED    a person wanted it to end: `flow cancel`, the page, REST, Ctrl-C           goes (1)
    FAILED      no restart helps, or is allowed                                            stays (1)
    SUSPENDED   what it lived in has ended: its cluster (SIGTERM, a reboot, a service      stays (2)
                manager), its program (SIGTERM, SIGHUP, a parent's death), its client

(1) if no option says otherwise. (2) A cluster that remembers its jobs goes on with them when it is
there again. Sinks show first what is in that checkpoint, whatever becomes of it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn.errors import StateError


class StoredCheckpoint(Struct, frozen=True, order=True):
    """A checkpoint's directory.

    Attributes:
        complete: it was published. Else it is under way, or was given up.
        committed: all that it was to commit is committed.
    """

    checkpoint_id: int
    complete: bool
    committed: bool = False


def next_id(stored: Iterable[StoredCheckpoint]) -> int:
    """The first id that was never used.

    Directories are made before any task hears of their id, and the newest is never deleted while
    the job lives: so the highest id ever used is always there to be seen.
    """
    return max((one.checkpoint_id for one in stored), default=0) + 1


def superseded(
    stored: Collection[StoredCheckpoint], newest: int, retained: int = 1
) -> tuple[int, ...]:
    """What is superfluous now that a checkpoint is published, the oldest first.

    That is all complete ones but so many, and what is left of those that were given up.
    """
    complete = sorted(one.checkpoint_id for one in stored if one.complete)
    if newest not in complete:
        return ()
    kept = complete[-retained:]
    older = (one.checkpoint_id for one in stored if one.checkpoint_id < newest)
    return tuple(sorted(one for one in older if one not in kept))


def holds_results(stored: Iterable[StoredCheckpoint]) -> bool:
    """Whether the newest complete checkpoint may have results that nobody has committed."""
    newest = max((one for one in stored if one.complete), default=None)
    return newest is not None and not newest.committed


def to_restore(stored: Iterable[StoredCheckpoint], unreadable: Collection[int] = ()) -> int | None:
    """The checkpoint that a job goes on from; None if it has none and begins anew.

    Args:
        stored: what there is.
        unreadable: those of them that turned out to be damaged.

    Raises:
        StateError: going on without a damaged checkpoint would repeat what was committed, or lose
            all state; a person has to decide.
    """
    complete = sorted((one for one in stored if one.complete), reverse=True)
    for checkpoint in complete:
        if checkpoint.checkpoint_id not in unreadable:
            return checkpoint.checkpoint_id
        if checkpoint.committed:
            raise StateError(
                f"checkpoint {checkpoint.checkpoint_id} cannot be read",
                detail="its results are committed: an older checkpoint would produce them again",
                hint="start the job anew with `flow run -s` and the savepoint or checkpoint to use",
            )
    if complete:
        raise StateError(
            "none of the job's checkpoints can be read",
            detail=f"damaged are {', '.join(str(one.checkpoint_id) for one in complete)}",
            hint="start the job anew, with `flow run -s` from a savepoint if there is one",
        )
    return None


def kept_at_end(status: JobStatus, retention: ExternalizedCheckpointRetention) -> bool:
    """Whether the last checkpoint outlives a job that has ended so."""
    if status is JobStatus.CANCELED:
        return retention is ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
    if status is JobStatus.FAILED:
        return retention is not ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS
    return status is JobStatus.SUSPENDED


def goes_on_from(directory: str) -> str:
    """What a person is told whose job has ended, and whose last checkpoint stays."""
    return f"its last checkpoint stays: `flow run -s {directory} ...` goes on from it"
