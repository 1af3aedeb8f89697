"""What the checkpoint coordinator hears, and what it has done; see coordinator.py."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from flowyarn_engine.rpc.control_pb2 import CheckpointStatistics


class Savepoint(Struct, frozen=True):
    """A checkpoint that somebody asked for.

    Attributes:
        request_id: names the request in the answer.
        directory: where a copy of it is written that is his; "": he wants none.
        stop: the job ends with it: tasks hold still behind the cut.
        drain: the sources end first, and it waits until all input was processed.
        cancel: a job that ends with it is cancelled then.
        parallelism: the job does not end with it, but goes on with this one; 0: nobody said so.
        reason: why it is to have that.
    """

    request_id: str
    directory: str = ""
    stop: bool = False
    drain: bool = False
    cancel: bool = False
    parallelism: int = 0
    reason: str = ""


class TaskAcknowledgement(Struct, frozen=True):
    """What a task sends of its part: `Acknowledged.snapshot`, wherever tasks are real."""

    snapshot: TaskSnapshot
    statistics: CheckpointStatistics


# ------------------------------------------------------------------------------------- events


class Started(Struct, frozen=True):
    """All tasks of the job run, for the first time or again.

    Attributes:
        tasks: the names of the tasks, by attempt id, in the order of the graph.
        sources: the attempts without input, which are told to begin a checkpoint.
        coordinators: the names of the operators that have a coordinator with state, by operator id.
        parallelism: how many of the tasks each vertex has, in the order of the graph.
        restored_id: the checkpoint of this job that they began with; 0: none.
    """

    tasks: Mapping[str, str]
    sources: tuple[str, ...]
    coordinators: Mapping[str, str]
    at_ms: int
    parallelism: tuple[int, ...] = ()
    restored_id: int = 0


class Stopped(Struct, frozen=True):
    """Tasks of the job have failed, or are to end: no more checkpoints until it has `Started`."""

    reason: str
    at_ms: int


class TimerFired(Struct, frozen=True):
    """The timer ran out."""

    at_ms: int


class SavepointRequested(Struct, frozen=True):
    """Somebody wants a savepoint."""

    savepoint: Savepoint
    at_ms: int


class CheckpointRequested(Struct, frozen=True):
    """The job is held up until the next checkpoint is complete."""

    at_ms: int


class InputEnded(Struct, frozen=True):
    """All tasks have processed all input, and wait for the job's last checkpoint."""

    at_ms: int


class DirectoryCreated(Struct, frozen=True):
    """The store has the checkpoint's directory: the id is taken."""

    checkpoint_id: int


class CoordinatorSnapshot(Struct, frozen=True):
    """A coordinator gave its state, and stamps what it sends from now on."""

    checkpoint_id: int
    operator_id: str
    state: bytes


class Acknowledged(Struct, frozen=True):
    """A task's state is written; what it consists of is nothing to this core."""

    checkpoint_id: int
    attempt_id: str
    snapshot: Any
    at_ms: int


class Declined(Struct, frozen=True):
    """A task, a coordinator or the store cannot do its part; `reason` says who and why."""

    checkpoint_id: int
    reason: str
    at_ms: int


class Published(Struct, frozen=True):
    """The checkpoint is complete, in the savepoint's directory too, and stays so whatever
    happens.
    """

    checkpoint_id: int
    at_ms: int


class NotPublished(Struct, frozen=True):
    """It is certain that the checkpoint is not, and will not be, complete."""

    checkpoint_id: int
    reason: str
    at_ms: int


Event = (
    Started
    | Stopped
    | TimerFired
    | SavepointRequested
    | CheckpointRequested
    | InputEnded
    | DirectoryCreated
    | CoordinatorSnapshot
    | Acknowledged
    | Declined
    | Published
    | NotPublished
)

# ----------------------------------------------------------------------------------- commands


class MakeDirectory(Struct, frozen=True):
    """Make the checkpoint's directory, and the savepoint's; `DirectoryCreated` or `Declined`
    answers.
    """

    checkpoint_id: int
    savepoint: Savepoint | None


class EndSources(Struct, frozen=True):
    """Let the tasks without input end as if there were no more."""

    attempt_ids: tuple[str, ...]


class SnapshotCoordinators(Struct, frozen=True):
    """Ask coordinators for their state; `CoordinatorSnapshot` or `Declined` answers, for each."""

    checkpoint_id: int
    operator_ids: tuple[str, ...]


class Trigger(Struct, frozen=True):
    """Let the tasks without input cut, and send barriers.

    Attributes:
        base_id: the newest complete checkpoint: it stays until this one is over, so that tasks may
            refer to what it shares.
    """

    checkpoint_id: int
    timestamp_ms: int
    attempt_ids: tuple[str, ...]
    savepoint: Savepoint | None
    base_id: int = 0


class Publish(Struct, frozen=True):
    """Write the metadata and publish it; `Published` or `NotPublished` answers, however late."""

    checkpoint_id: int
    timestamp_ms: int
    coordinators: Mapping[str, bytes]
    snapshots: Mapping[str, Any]
    savepoint: Savepoint | None


class Notify(Struct, frozen=True):
    """Tell all tasks and coordinators that a checkpoint is complete, or was given up.

    Attributes:
        reason: why it was given up.
    """

    checkpoint_id: int
    completed: bool
    reason: str = ""


class Sweep(Struct, frozen=True):
    """Delete what this checkpoint has made superfluous, see `retained.superseded`."""

    checkpoint_id: int


class SavepointEnded(Struct, frozen=True):
    """Answer who asked for a savepoint. If it failed, discard its directory.

    Attributes:
        failure: "": it is complete.
        checkpoint_id: of a complete one.
    """

    savepoint: Savepoint
    failure: str = ""
    checkpoint_id: int = 0


class EndJob(Struct, frozen=True):
    """All that the job did is in this checkpoint: its tasks may be closed.

    Attributes:
        savepoint: who asked for that, if somebody did.
    """

    checkpoint_id: int
    savepoint: Savepoint | None = None


class FailJob(Struct, frozen=True):
    """More checkpoints failed than is tolerable.

    Attributes:
        late: the attempts that had not answered when the time of the last one was up.
    """

    reason: str
    late: tuple[str, ...] = ()


Command = (
    MakeDirectory
    | EndSources
    | SnapshotCoordinators
    | Trigger
    | Publish
    | Notify
    | Sweep
    | SavepointEnded
    | EndJob
    | FailJob
    | StartTimer
    | StopTimer
)
