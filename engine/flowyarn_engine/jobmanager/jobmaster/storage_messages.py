"""What a JobMaster has done where its checkpoints are kept, and what it hears of that.

The storage of a job does one thing after the other, however long each takes.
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

# ------------------------------------------------------------------------- what it is to do


class OpenStorage(Struct, frozen=True):
    """Find out what a run of the job begins with; `StorageOpened` or `StorageRefused` answers.

    Attributes:
        run: comes back in the answer.
        first: the job has not run yet: its directories are made.
    """

    run: int
    first: bool


class PublishMetadata(Struct, frozen=True):
    """Make a checkpoint complete; `Published` or `NotPublished` answers, however late.

    Attributes:
        savepoint: who asked for it: he may want a copy.
    """

    checkpoint_id: int
    metadata: CheckpointMetadata
    savepoint: Savepoint | None = None


class DiscardSavepoint(Struct, frozen=True):
    """Remove what there is of a savepoint that failed."""

    directory: str


class MarkCommitted(Struct, frozen=True):
    """Note that all that a checkpoint was to commit is committed."""

    checkpoint_id: int


class CloseStorage(Struct, frozen=True):
    """The job is over: remove its checkpoints, or `keep` those that are complete.

    Attributes:
        committed: nothing in them waits to be committed. Else one that is not marked so stays in
            any case: with it results would be lost.
        unfinished: sinks were kept from their last work, to show what they had open: it stays, too.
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

# --------------------------------------------------------------------------- what it answers


class RestoredState(Struct, frozen=True):
    """The checkpoint that a run begins with.

    Attributes:
        directory: where it is; its files are relative to that.
        committed: all that it was to commit is committed.
    """

    metadata: CheckpointMetadata
    directory: str
    committed: bool


class StorageOpened(Struct, frozen=True):
    """All is known that a run begins with.

    Attributes:
        state: None: the job begins anew.
        next_id: the first checkpoint id that is free.
    """

    run: int
    state: RestoredState | None
    next_id: int


class StorageRefused(Struct, frozen=True):
    """The job cannot begin, or go on."""

    run: int
    reason: pb.Failure


StorageAnswer = (
    StorageOpened | StorageRefused | DirectoryCreated | Declined | Published | NotPublished
)
