"""The events, commands and settings of the control plane (the JobManager's state machine).

An event's `at_ms` is its Unix time in milliseconds. It never decreases from one event to the next.
"""

from __future__ import annotations

from msgspec import Struct

from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.jobmaster import job_messages as jobs
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import (
    ExclusionEnded,
    HostExcluded,
)
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageResponse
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
    """A client submitted a job, or a job was recovered after a JobManager failover.

    Unless the job has already ended, its blobs are stored before this event is posted.
    """

    graph: graph_pb.JobGraph
    at_ms: int
    recovered: jobs.Recovered | None = None


class CancelJob(Struct, frozen=True):
    """A client requested the cancellation of a job."""

    job_id: str
    at_ms: int
    retain_checkpoint: bool = False


class SuspendJob(Struct, frozen=True):
    """A job's cluster is about to shut down. See `jobs.Suspend`."""

    job_id: str
    reason: pb.Failure
    at_ms: int


class JobSettled(Struct, frozen=True):
    """A job has ended, and no later JobManager would resume it. Only now may it be evicted."""

    job_id: str
    at_ms: int


class RequestSavepoint(Struct, frozen=True):
    """A savepoint or an immediate checkpoint was requested for a running job."""

    job_id: str
    savepoint: Savepoint
    at_ms: int


class ExpectSlots(Struct, frozen=True):
    """A running job is about to be rescaled and will request `slots` more slots.

    The control plane starts TaskManagers for these slots in advance. A value of 0 withdraws the
    announcement.
    """

    job_id: str
    slots: int
    at_ms: int


class ClientAlive(Struct, frozen=True):
    """A heartbeat arrived from a job's client. Applies to jobs that stop if the client exits."""

    job_id: str
    at_ms: int


class Received(Struct, frozen=True):
    """A TaskManager sent a message on the connection that the JobManager numbered `connection`."""

    connection: int
    message: pb.ToJobManager
    at_ms: int


class ConnectionEnded(Struct, frozen=True):
    """A connection was closed or lost."""

    connection: int
    reason: str
    at_ms: int


class TimerFired(Struct, frozen=True):
    """A timer expired."""

    key: TimerKey
    at_ms: int


class CoordinatorSent(Struct, frozen=True):
    """A coordinator of a job sends an event to a subtask."""

    event: pb.OperatorEvent


class ChunkFetched(Struct, frozen=True):
    """The client fetched a batch of results, so the collect sink's subtask may send the next."""

    event: pb.OperatorEvent


class CoordinatorNotification(Struct, frozen=True):
    """A job's operator coordinators sent a message about their startup or a checkpoint."""

    job_id: str
    message: pb.FromSlot
    at_ms: int


class StorageResult(Struct, frozen=True):
    """An operation on a job's checkpoint storage finished."""

    job_id: str
    response: StorageResponse
    at_ms: int


class CoordinatorsEnded(Struct, frozen=True):
    """A job's operator coordinators stopped (`reason` is None) or failed."""

    job_id: str
    reason: pb.Failure | None
    at_ms: int


class ShuffleOpened(Struct, frozen=True):
    """A job's shuffle directory was created, or `reason` is the failure."""

    job_id: str
    run: str
    reason: pb.Failure | None
    at_ms: int


Event = (
    Begin
    | SubmitJob
    | CancelJob
    | SuspendJob
    | JobSettled
    | RequestSavepoint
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
    | ShuffleOpened
    | working.WorkerAllocated
    | working.WorkerEnded
    | working.WorkersLimited
    | working.WorkersWait
    | working.NodesCounted
)

# ----------------------------------------------------------------------------------- commands


class Send(Struct, frozen=True):
    """Send a message on a connection, which may have closed in the meantime.

    Attributes:
        if_leader: Whether to send only after verifying that this JobManager is still the leader.
    """

    connection: int
    message: pb.ToTaskManager
    if_leader: bool = False


class Disconnect(Struct, frozen=True):
    """Close a connection after its pending messages have been sent."""

    connection: int
    reason: str


class TaskManagerLost(Struct, frozen=True):
    """A TaskManager has left the cluster. `expected` is true if it announced its shutdown."""

    resource_id: str
    reason: pb.Failure
    expected: bool = False


class LossExplained(Struct, frozen=True):
    """The cause of an earlier `TaskManagerLost` has become known."""

    reason: pb.Failure


class ClientLost(Struct, frozen=True):
    """A job is being suspended because its client's heartbeat timed out."""

    job_id: str


class FirstDeployed(Struct, frozen=True):
    """The first tasks of a job are being deployed."""

    job_id: str


Command = (
    Send
    | Disconnect
    | ClientLost
    | FirstDeployed
    | StartTimer
    | StopTimer
    | TaskManagerLost
    | LossExplained
    | working.RequestWorker
    | working.ReleaseWorker
    | dispatching.Accept
    | dispatching.RejectJob
    | dispatching.DiscardJob
    | resources.TaskManagersRequired
    | jobs.StatusChanged
    | jobs.JobEnded
    | jobs.StartCoordinators
    | jobs.ToCoordinators
    | jobs.StopCoordinators
    | jobs.UseStorage
    | jobs.SavepointAnswered
    | jobs.Collected
    | jobs.OpenShuffleDirectory
    | jobs.RemoveShuffleFiles
    | jobs.TasksFailed
    | HostExcluded
    | ExclusionEnded
)


class Settings(Struct, frozen=True):
    """The settings of the control plane.

    Attributes:
        heartbeat_interval_ms: `heartbeat.interval`.
        heartbeat_timeout_ms: `heartbeat.timeout`.
        slot_request_timeout_ms: `slot.request.timeout`, for jobs that do not override it.
        slots_max: `slotmanager.number-of-slots.max`, or None for no limit.
        ended_jobs_max: `jobstore.max-capacity`.
        ended_jobs_ms: `jobstore.expiration-time`.
        prior_attempts_max: `jobmanager.execution.attempts-history-size`.
        restarts_regions: Whether `jobmanager.execution.failover-strategy` is `region`, for jobs
            that do not override it.
        failures_max: `web.exception-history-size`.
        client_timeout_ms: `client.heartbeat.timeout`, which jobs cannot override.
        workers: The settings for requesting TaskManagers from a resource provider, if any.
        host: The name of the JobManager's machine, for messages.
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
    host: str = "localhost"
