"""The events and commands of a JobMaster, and its failure and recovery records."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.checkpoint.messages import Savepoint, SavepointEnded
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import (
    ExclusionDue,
    ExclusionEnded,
    HostExcluded,
)
from flowyarn_engine.jobmanager.jobmaster.slot_pool import ReleaseSlots, RenewSlots, RequestSlots
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageAction, StorageResponse
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

# ------------------------------------------------------------------------------------- events


class Start(Struct, frozen=True):
    """Run the job."""

    at_ms: int


class Cancel(Struct, frozen=True):
    """A request to cancel the job, optionally retaining its last checkpoint."""

    at_ms: int
    retain_checkpoint: bool = False


class Suspend(Struct, frozen=True):
    """A request to suspend the job because its cluster, program or client is terminating.

    Unlike a cancellation, a suspension is not requested by the user.
    """

    reason: pb.Failure
    at_ms: int


class Fail(Struct, frozen=True):
    """Fail the job permanently for a reason outside its tasks."""

    reason: pb.Failure
    at_ms: int


class SlotsTimedOut(Struct, frozen=True):
    """The job has waited `slot.request.timeout` for slots. Its requests remain pending.

    Attributes:
        blocks_others: Whether the job holds slots with which another waiting job could run.
    """

    reason: pb.Failure
    at_ms: int
    blocks_others: bool = False


class SlotArrived(Struct, frozen=True):
    """The ResourceManager has offered a slot to the job."""

    resource_id: str
    host: str
    offer: pb.SlotOffer
    at_ms: int


class SlotsLost(Struct, frozen=True):
    """One or more slots were lost or rejected for the same reason, which names their host."""

    allocation_ids: tuple[str, ...]
    reason: pb.Failure
    at_ms: int


class TaskReported(Struct, frozen=True):
    """A TaskManager has reported the state of an execution attempt."""

    resource_id: str
    state: pb.TaskState
    at_ms: int


class SlotMessageReceived(Struct, frozen=True):
    """A slot has sent a message to the job, which its TaskManager forwarded as is."""

    resource_id: str
    message: pb.FromSlot
    at_ms: int


class CoordinatorNotification(Struct, frozen=True):
    """A message from the job's coordinators about their startup or a checkpoint."""

    message: pb.FromSlot
    at_ms: int


class StorageResult(Struct, frozen=True):
    """The result of an operation on the job's checkpoint storage."""

    response: StorageResponse
    at_ms: int


class SavepointRequested(Struct, frozen=True):
    """A request for a savepoint, an immediate checkpoint, or rescaling after a checkpoint.

    The request is answered by exactly one `SavepointAnswered`.

    Attributes:
        free_slots: The number of additional slots available to the job, or None if more slots can
            be allocated on demand.
    """

    savepoint: Savepoint
    at_ms: int
    free_slots: int | None = None


class CheckpointDue(Struct, frozen=True):
    """The job's checkpoint timer fired."""

    at_ms: int


class CoordinatorEvent(Struct, frozen=True):
    """An event for a subtask from a coordinator or from the client side of a collect sink."""

    event: pb.OperatorEvent


class CoordinatorsEnded(Struct, frozen=True):
    """The process that runs the job's operator coordinators has exited.

    `reason` is the failure that ended the process, or None if no failure was reported.
    """

    reason: pb.Failure | None
    at_ms: int


class DeploymentDue(Struct, frozen=True):
    """The deployment timer fired, so the next batch of tasks can be deployed.

    Tasks are deployed in batches so that the JobManager can handle other events in between.
    """

    at_ms: int


class RestartDue(Struct, frozen=True):
    """The restart timer fired."""

    at_ms: int


class StagesDue(Struct, frozen=True):
    """The timer of a job that runs in stages fired."""

    at_ms: int


class ContainerEnded(Struct, frozen=True):
    """YARN or Kubernetes has reported the exit of a TaskManager's container."""

    resource_id: str
    is_preempted: bool
    at_ms: int


class ShuffleDirectoryOpened(Struct, frozen=True):
    """The response to `OpenShuffleDirectory`. `reason` is the failure, or None after a success."""

    run: str
    reason: pb.Failure | None
    at_ms: int


JobEvent = (
    Start
    | Cancel
    | Suspend
    | Fail
    | SlotArrived
    | SlotsLost
    | SlotsTimedOut
    | TaskReported
    | SlotMessageReceived
    | CoordinatorNotification
    | StorageResult
    | SavepointRequested
    | CheckpointDue
    | CoordinatorEvent
    | CoordinatorsEnded
    | DeploymentDue
    | RestartDue
    | ExclusionDue
    | StagesDue
    | ContainerEnded
    | ShuffleDirectoryOpened
)

# ----------------------------------------------------------------------------------- commands


class ToTaskManager(Struct, frozen=True):
    """Send a message to a TaskManager.

    Attributes:
        if_leader: Whether to send only after confirming that this JobManager is still the job's
            leader.
    """

    resource_id: str
    message: pb.ToTaskManager
    if_leader: bool = False


class AvoidHosts(Struct, frozen=True):
    """Prefer other hosts to `hosts` for the job's slots, from now on.

    Attributes:
        slots: The total number of slots that the job needs on other hosts, or 0 to request no
            spare TaskManagers.
    """

    job_id: str
    hosts: frozenset[str] = frozenset()
    slots: int = 0


class StatusChanged(Struct, frozen=True):
    """The job has a new status."""

    job_id: str
    status: JobStatus


class JobEnded(Struct, frozen=True):
    """The job has terminated and released all of its resources."""

    job_id: str


class StartCoordinators(Struct, frozen=True):
    """Start the job's coordinator process with the coordinators listed in `message`."""

    job_id: str
    message: pb.StartCoordinators


class ToCoordinators(Struct, frozen=True):
    """Send a message to the job's coordinator process, in order, once it has started."""

    job_id: str
    message: pb.ToSlot


class StopCoordinators(Struct, frozen=True):
    """Stop the job's operator coordinator process.

    If `drain` is true, the process first completes its pending work, and `CoordinatorsEnded`
    reports its exit. Otherwise, it is stopped immediately.

    Attributes:
        cancelled: Whether the job is being canceled, failed or suspended. Completed checkpoints are
            still committed if that does not take long.
        keeps_checkpoints: Whether a job may later be restored from the last checkpoint. If true,
            the data that the checkpoint references must be retained.
    """

    job_id: str
    drain: bool
    cancelled: bool = False
    keeps_checkpoints: bool = False


class UseStorage(Struct, frozen=True):
    """Execute an action on the job's checkpoint storage, after all previous actions."""

    job_id: str
    action: StorageAction


class SavepointAnswered(Struct, frozen=True):
    """The result of a savepoint request."""

    job_id: str
    response: SavepointEnded


class Collected(Struct, frozen=True):
    """A serialized batch of records from a collect sink, for the client to fetch."""

    job_id: str
    event: pb.OperatorEvent


class OpenShuffleDirectory(Struct, frozen=True):
    """Create the job's shuffle directory for a run, without the files of earlier runs."""

    job_id: str
    directory: str
    run: str


class RemoveShuffleFiles(Struct, frozen=True):
    """Delete a directory with shuffle files. `is_last` means that the job has ended."""

    job_id: str
    directory: str
    is_last: bool = False


class TasksFailed(Struct, frozen=True):
    """Some tasks of a job that runs in stages have failed, and the other tasks continue."""

    job_id: str
    record: FailureRecord


JobCommand = (
    RequestSlots
    | RenewSlots
    | ReleaseSlots
    | AvoidHosts
    | HostExcluded
    | ExclusionEnded
    | ToTaskManager
    | StatusChanged
    | JobEnded
    | StartCoordinators
    | ToCoordinators
    | StopCoordinators
    | UseStorage
    | SavepointAnswered
    | Collected
    | OpenShuffleDirectory
    | RemoveShuffleFiles
    | TasksFailed
    | StartTimer
    | StopTimer
)


class JobEnd(Struct, frozen=True):
    """The final outcome of a job.

    Attributes:
        status: FINISHED, FAILED, CANCELED or SUSPENDED.
        started_ms, ended_ms: The start and end times, in milliseconds since the epoch.
        failure: The cause of the failure or suspension.
        retained: Whether the job's last checkpoints are retained.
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
    """The history of a job under previous JobManagers.

    Attributes:
        started_ms: The start time in milliseconds since the epoch, or 0 if it was not recorded.
        failures, restart_causes: See `JobFailures`.
    """

    started_ms: int = 0
    failures: tuple[FailureRecord, ...] = ()
    restart_causes: tuple[FailureRecord, ...] = ()


NO_PAST: Final = JobPast()


class Recovered(Struct, frozen=True):
    """The recovery information for a job that was taken over from a previous JobManager.

    Attributes:
        restarts: The number of restarts, including this recovery if the job resumes.
        end: The job's final outcome, or None if the job resumes.
        past: The job's history, if the job resumes.
        is_failure: Whether the loss of the JobManager counts as a job failure. If true, the restart
            strategy decides whether a job without periodic checkpoints is rerun. If false, the
            strategy is not consulted.
        has_run: Whether a previous JobManager deployed the job's tasks.
        cause: The failure of the previous JobManager, if known.
        host: The host of the previous JobManager, or "" if it is unknown.
    """

    restarts: int
    end: JobEnd | None = None
    past: JobPast = NO_PAST
    is_failure: bool = False
    has_run: bool = True
    cause: pb.Failure | None = None
    host: str = ""
