"""What a JobMaster hears and says: its events and commands, and what it remembers of failures."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.checkpoint.messages import Savepoint, SavepointEnded
from flowyarn_engine.jobmanager.jobmaster.slot_pool import ReleaseSlots, RenewSlots, RequestSlots
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageAction, StorageAnswer
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

# ------------------------------------------------------------------------------------- events


class Start(Struct, frozen=True):
    """Run the job."""

    at_ms: int


class Cancel(Struct, frozen=True):
    """Somebody wants the job to end."""

    at_ms: int


class Suspend(Struct, frozen=True):
    """What the job lives in ends: its cluster, its program or its client. Nobody wanted its end."""

    reason: pb.Failure
    at_ms: int


class Fail(Struct, frozen=True):
    """Something beside its tasks makes the job fail for good."""

    reason: pb.Failure
    at_ms: int


class SlotArrived(Struct, frozen=True):
    """The ResourceManager has a slot for the job."""

    resource_id: str
    host: str
    offer: pb.SlotOffer
    at_ms: int


class SlotsLost(Struct, frozen=True):
    """Slots are gone for one reason, or were refused."""

    allocation_ids: tuple[str, ...]
    reason: pb.Failure
    at_ms: int


class TaskReported(Struct, frozen=True):
    """A TaskManager says where an attempt stands."""

    resource_id: str
    state: pb.TaskState
    at_ms: int


class SlotMessageReceived(Struct, frozen=True):
    """A slot has a message for the job that its TaskManager does not open."""

    resource_id: str
    message: pb.FromSlot
    at_ms: int


class CoordinatorNotification(Struct, frozen=True):
    """The job's coordinators have something to say about starting, or about a checkpoint."""

    message: pb.FromSlot
    at_ms: int


class StorageResult(Struct, frozen=True):
    """Something was done where the job's checkpoints are kept."""

    answer: StorageAnswer
    at_ms: int


class SavepointWanted(Struct, frozen=True):
    """Somebody wants a savepoint, a checkpoint now, or another parallelism behind one.

    `SavepointAnswered` answers, once.

    Attributes:
        free_slots: how many slots the job could have beside its own; None: more would come.
    """

    savepoint: Savepoint
    at_ms: int
    free_slots: int | None = None


class CheckpointDue(Struct, frozen=True):
    """The timer of the job's checkpoints fired."""

    at_ms: int


class CoordinatorEvent(Struct, frozen=True):
    """A coordinator sends an event to a subtask; so does the client's side of a collect sink."""

    event: pb.OperatorEvent


class CoordinatorsEnded(Struct, frozen=True):
    """The coordinator process is gone: as it was told to, or with a failure."""

    reason: pb.Failure | None
    at_ms: int


class DeploymentDue(Struct, frozen=True):
    """Others were heard meanwhile: the next tasks may be deployed."""

    at_ms: int


class RestartDue(Struct, frozen=True):
    """The restart timer fired."""

    at_ms: int


JobEvent = (
    Start
    | Cancel
    | Suspend
    | Fail
    | SlotArrived
    | SlotsLost
    | TaskReported
    | SlotMessageReceived
    | CoordinatorNotification
    | StorageResult
    | SavepointWanted
    | CheckpointDue
    | CoordinatorEvent
    | CoordinatorsEnded
    | DeploymentDue
    | RestartDue
)

# ----------------------------------------------------------------------------------- commands


class ToTaskManager(Struct, frozen=True):
    """Send a message to a TaskManager.

    Attributes:
        if_leader: only when it is proved that no other JobManager has the job by now.
    """

    resource_id: str
    message: pb.ToTaskManager
    if_leader: bool = False


class StatusChanged(Struct, frozen=True):
    """The job has a new status."""

    job_id: str
    status: JobStatus


class JobEnded(Struct, frozen=True):
    """The job is over, and holds nothing any more."""

    job_id: str


class StartCoordinators(Struct, frozen=True):
    """Start the job's coordinator process; the message says with which coordinators."""

    job_id: str
    message: pb.StartCoordinators


class ToCoordinators(Struct, frozen=True):
    """Send a message to the job's coordinator process, in order, once it has started."""

    job_id: str
    message: pb.ToSlot


class StopCoordinators(Struct, frozen=True):
    """End the coordinator process: after its work where `drain`, at once otherwise.

    A drained one is answered by CoordinatorsEnded.

    Attributes:
        cancelled: the job does not finish: what is in complete checkpoints is committed, if that
            does not take long.
        keeps_checkpoints: somebody may go on from the last one, and needs what it refers to.
    """

    job_id: str
    drain: bool
    cancelled: bool = False
    keeps_checkpoints: bool = False


class UseStorage(Struct, frozen=True):
    """Have something done where the job's checkpoints are kept, after all before it."""

    job_id: str
    action: StorageAction


class SavepointAnswered(Struct, frozen=True):
    """What came of a wish for a savepoint."""

    job_id: str
    answer: SavepointEnded


class Collected(Struct, frozen=True):
    """A chunk of results for the client."""

    job_id: str
    event: pb.OperatorEvent


JobCommand = (
    RequestSlots
    | RenewSlots
    | ReleaseSlots
    | ToTaskManager
    | StatusChanged
    | JobEnded
    | StartCoordinators
    | ToCoordinators
    | StopCoordinators
    | UseStorage
    | SavepointAnswered
    | Collected
    | StartTimer
    | StopTimer
)


class JobEnd(Struct, frozen=True):
    """How a job ended.

    Attributes:
        status: FINISHED, FAILED, CANCELED or SUSPENDED.
        started_ms, ended_ms: milliseconds since the epoch.
        failure: why it failed, or was suspended.
        retained: its last checkpoints stay.
    """

    status: JobStatus
    started_ms: int
    ended_ms: int
    failure: pb.Failure | None = None
    retained: bool = False


class FailureRecord(Struct, frozen=True):
    """An entry of a job's exception history."""

    failure: pb.Failure
    at_ms: int
    task: str = ""
    resource_id: str = ""
    host: str = ""
    attempt: pb.ExecutionAttempt | None = None


class JobPast(Struct, frozen=True):
    """What people want to know of a job's time under earlier JobManagers.

    Attributes:
        started_ms: milliseconds since the epoch; 0: nobody has kept that.
        failures, restart_causes: see `JobFailures`.
    """

    started_ms: int = 0
    failures: tuple[FailureRecord, ...] = ()
    restart_causes: tuple[FailureRecord, ...] = ()


NO_PAST: Final = JobPast()


class Recovered(Struct, frozen=True):
    """What is known of a job that an earlier JobManager led.

    Attributes:
        restarts: how often it has been restarted; where it goes on, this time included.
        end: how it ended; None: it goes on.
        past: what it has behind it, where it goes on.
        is_failure: Whether the restart strategy of a job without periodic checkpoints decides.
            Otherwise the job always runs again.
    """

    restarts: int
    end: JobEnd | None = None
    past: JobPast = NO_PAST
    is_failure: bool = False
