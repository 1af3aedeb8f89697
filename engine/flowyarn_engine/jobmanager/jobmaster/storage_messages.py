"""Requests from a JobMaster to its checkpoint storage, and the responses.

A job's storage executes requests sequentially, no matter how long each takes.
"""

from __future__ import annotations

from msgspec import Struct

from flowyarn_engine.checkpoint.messages import (
    Declined,
    DirectoryCreated,
    MakeDirectory,
    NotPublished,
    Published,
    Savepoint,
    Sweep,
)
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.rpc import control_pb2 as pb

# ---------------------------------------------------------------------------------------- requests


class OpenStorage(Struct, frozen=True):
    """Look up the state to restore. The response is `StorageOpened` or `StorageRejected`.

    Attributes:
        run: Identifies the run of the job, and is echoed in the response.
        first: Whether this is the job's first run, in which case its directories are created.
    """

    run: int
    first: bool


class PublishMetadata(Struct, frozen=True):
    """Complete a checkpoint. The response, `Published` or `NotPublished`, may arrive late.

    Attributes:
        savepoint: The savepoint request that triggered the checkpoint, which may require a copy.
    """

    checkpoint_id: int
    metadata: CheckpointMetadata
    savepoint: Savepoint | None = None


class DiscardSavepoint(Struct, frozen=True):
    """Delete the files of a failed savepoint."""

    directory: str


class MarkCommitted(Struct, frozen=True):
    """Record that all committables of a checkpoint have been committed."""

    checkpoint_id: int


class CloseStorage(Struct, frozen=True):
    """Delete the checkpoints of a terminated job, or retain completed ones if `keep` is set.

    Attributes:
        committed: Whether all committables have been committed. If false, a checkpoint that is not
            marked as committed is always retained, because deleting it would lose results.
        unfinished: Whether sinks were prevented from committing their open output at the end. The
            checkpoint is retained in this case too.
    """

    keep: bool
    committed: bool
    unfinished: bool = False


StorageAction = (
    OpenStorage
    | MakeDirectory
    | PublishMetadata
    | DiscardSavepoint
    | MarkCommitted
    | Sweep
    | CloseStorage
)

# --------------------------------------------------------------------------------------- responses


class RestoredState(Struct, frozen=True):
    """The checkpoint that a run is restored from.

    Attributes:
        directory: The checkpoint's directory. Its file paths are relative to this directory.
        committed: Whether all of its committables have been committed.
    """

    metadata: CheckpointMetadata
    directory: str
    committed: bool


class StorageOpened(Struct, frozen=True):
    """The storage is open, and the initial state of the run is known.

    Attributes:
        state: The state to restore, or None if the job starts without state.
        next_id: The first unused checkpoint ID.
    """

    run: int
    state: RestoredState | None
    next_id: int


class StorageRejected(Struct, frozen=True):
    """The storage reports that the job cannot start or resume."""

    run: int
    reason: pb.Failure


StorageResponse = (
    StorageOpened | StorageRejected | DirectoryCreated | Declined | Published | NotPublished
)
