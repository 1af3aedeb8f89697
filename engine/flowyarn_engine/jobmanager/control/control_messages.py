"""What the control plane hears and says, and its settings.

`at_ms`, the time of an event, is in milliseconds since the epoch and never goes back.
"""

from __future__ import annotations

from msgspec import Struct

from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.jobmaster import job_messages as jobs
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageAnswer
from flowyarn_engine.jobmanager.resourcemanager import resource_manager as resources
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey

# ------------------------------------------------------------------------------------- events


class Begin(Struct, frozen=True):
    """The JobManager starts."""

    at_ms: int


class SubmitJob(Struct, frozen=True):
    """A client submits a job, whose blobs are there; or an earlier JobManager has left it."""

    graph: graph_pb.JobGraph
    at_ms: int
    recovered: jobs.Recovered | None = None


class CancelJob(Struct, frozen=True):
    """A client wants a job to end."""

    job_id: str
    at_ms: int


class SuspendJob(Struct, frozen=True):
    """What a job lives in is about to end; see `jobs.Suspend`."""

    job_id: str
    reason: pb.Failure
    at_ms: int


class WantSavepoint(Struct, frozen=True):
    """Somebody wants a savepoint of a job that runs, or a checkpoint now."""

    job_id: str
    savepoint: Savepoint
    at_ms: int


class ExpectSlots(Struct, frozen=True):
    """A job that runs is about to ask for so many slots more: they are to be there by then."""

    job_id: str
    slots: int
    at_ms: int


class ClientAlive(Struct, frozen=True):
    """The client of a job that is not to outlive it says that it lives."""

    job_id: str
    at_ms: int


class Received(Struct, frozen=True):
    """A TaskManager sent a message on a connection (the shell numbers them)."""

    connection: int
    message: pb.ToJobManager
    at_ms: int


class ConnectionEnded(Struct, frozen=True):
    """A connection is closed or broken."""

    connection: int
    reason: str
    at_ms: int


class TimerFired(Struct, frozen=True):
    """A timer that was started ran out."""

    key: TimerKey
    at_ms: int


class CoordinatorSent(Struct, frozen=True):
    """A coordinator of a job sends an event to a subtask."""

    event: pb.OperatorEvent


class ChunkFetched(Struct, frozen=True):
    """The client took a chunk of a collect sink: the subtask may send another one."""

    event: pb.OperatorEvent


class CoordinatorNotification(Struct, frozen=True):
    """A job's coordinators have something to say about starting, or about a checkpoint."""

    job_id: str
    message: pb.FromSlot
    at_ms: int


class StorageResult(Struct, frozen=True):
    """Something was done where a job's checkpoints are kept."""

    job_id: str
    answer: StorageAnswer
    at_ms: int


class CoordinatorsEnded(Struct, frozen=True):
    """A job's coordinator process is gone."""

    job_id: str
    reason: pb.Failure | None
    at_ms: int


Event = (
    Begin
    | SubmitJob
    | CancelJob
    | SuspendJob
    | WantSavepoint
    | ExpectSlots
    | ClientAlive
    | Received
    | ConnectionEnded
    | TimerFired
    | CoordinatorSent
    | ChunkFetched
    | CoordinatorNotification
    | CoordinatorsEnded
    | StorageResult
    | working.WorkerAllocated
    | working.WorkerEnded
    | working.WorkersWait
)

# ----------------------------------------------------------------------------------- commands


class Send(Struct, frozen=True):
    """Send a message on a connection; it may have ended meanwhile. `if_leader`: see `jobs`."""

    connection: int
    message: pb.ToTaskManager
    if_leader: bool = False


class Disconnect(Struct, frozen=True):
    """Close a connection after what was sent has left."""

    connection: int
    reason: str


class TaskManagerLost(Struct, frozen=True):
    """A TaskManager is not part of the cluster any more; perhaps it said so itself."""

    resource_id: str
    reason: pb.Failure
    expected: bool = False


class ClientLost(Struct, frozen=True):
    """A job is suspended because its client has not been heard of."""

    job_id: str


Command = (
    Send
    | Disconnect
    | ClientLost
    | StartTimer
    | StopTimer
    | TaskManagerLost
    | working.RequestWorker
    | working.ReleaseWorker
    | dispatching.Accept
    | dispatching.Refuse
    | dispatching.Forget
    | resources.TaskManagersWanted
    | jobs.StatusChanged
    | jobs.JobEnded
    | jobs.StartCoordinators
    | jobs.ToCoordinators
    | jobs.StopCoordinators
    | jobs.UseStorage
    | jobs.SavepointAnswered
    | jobs.Collected
)


class Settings(Struct, frozen=True):
    """What the configuration says about the control plane; Flink's defaults.

    Attributes:
        heartbeat_interval_ms, heartbeat_timeout_ms: heartbeat.interval, heartbeat.timeout.
        slot_request_timeout_ms: slot.request.timeout.
        slots_max: slotmanager.number-of-slots.max; None: no limit.
        ended_jobs_max: jobstore.max-capacity.
        ended_jobs_ms: jobstore.expiration-time.
        prior_attempts_max: jobmanager.execution.attempts-history-size.
        restarts_regions: jobmanager.execution.failover-strategy is region.
        failures_max: web.exception-history-size.
        client_timeout_ms: client.heartbeat.timeout, for jobs that say nothing else.
        workers: how TaskManagers are asked for, where a framework brings them.
    """

    heartbeat_interval_ms: int = 10_000
    heartbeat_timeout_ms: int = 50_000
    slot_request_timeout_ms: int = 300_000
    slots_max: int | None = None
    ended_jobs_max: int = 100
    ended_jobs_ms: int = 3_600_000
    prior_attempts_max: int = 16
    failures_max: int = 16
    client_timeout_ms: int = 180_000
    workers: WorkerSettings | None = None
    restarts_regions: bool = True
