"""The JobManager's logic without I/O: Dispatcher, ResourceManager, JobMasters and heartbeats.

All decisions are made in `handle`, which takes an event and returns commands in execution order. In
production, job_manager.py posts the events and executes the commands. The simulation in `tests/sim`
does the same in virtual time. Commands from one component to another are delivered internally, so
only commands with external effects are returned.

An event's `at_ms` is its Unix time in milliseconds. It never decreases from one event to the next.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn_engine.checkpoint.coordinator import CHECKPOINT_TIMER
from flowyarn_engine.checkpoint.messages import Declined, NotPublished
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import is_query
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.control.cluster_hosts import ResourceView
from flowyarn_engine.jobmanager.control.control_messages import (
    Begin,
    CancelJob,
    ChunkFetched,
    ClientAlive,
    ClientLost,
    Command,
    ConnectionEnded,
    CoordinatorNotification,
    CoordinatorsEnded,
    CoordinatorSent,
    Disconnect,
    Event,
    ExpectSlots,
    FirstDeployed,
    JobSettled,
    LossExplained,
    Received,
    RequestSavepoint,
    Send,
    Settings,
    ShuffleOpened,
    StorageResult,
    SubmitJob,
    SuspendJob,
    TaskManagerLost,
    TimerFired,
)
from flowyarn_engine.jobmanager.control.dispatcher import Dispatcher
from flowyarn_engine.jobmanager.control.lost_task_managers import (
    CONNECTION_BROKE,
    Loss,
    RecentLosses,
    is_preemption,
    is_same_process,
)
from flowyarn_engine.jobmanager.jobmaster import job_messages as jobs
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.health_monitor import JobHealthMonitor
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import (
    EXCLUSION_TIMER,
    ExclusionDue,
    ExclusionSettings,
)
from flowyarn_engine.jobmanager.jobmaster.job_hosts import HostPolicy
from flowyarn_engine.jobmanager.jobmaster.job_master import (
    DEPLOYMENT_TIMER,
    RESTART_TIMER,
    JobMaster,
)
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import RestartStrategy
from flowyarn_engine.jobmanager.jobmaster.slot_pool import ReleaseSlots, RenewSlots, RequestSlots
from flowyarn_engine.jobmanager.jobmaster.stage_settings import StageSettings
from flowyarn_engine.jobmanager.jobmaster.staged_job_master import STAGE_TIMER, StagedJobMaster
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageRejected
from flowyarn_engine.jobmanager.resourcemanager import resource_manager as resources
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.resource_manager import ResourceManager
from flowyarn_engine.jobmanager.resourcemanager.workers import Workers
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc import heartbeat
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure
from flowyarn_engine.rpc.heartbeat import HeartbeatMonitor

__all__ = [
    "Begin",
    "CancelJob",
    "ChunkFetched",
    "ClientAlive",
    "ClientLost",
    "Command",
    "ConnectionEnded",
    "ControlPlane",
    "CoordinatorSent",
    "CoordinatorsEnded",
    "CoordinatorNotification",
    "Disconnect",
    "Event",
    "ExpectSlots",
    "FirstDeployed",
    "HEARTBEAT_TIMER",
    "JobSettled",
    "LossExplained",
    "Received",
    "Send",
    "Settings",
    "ShuffleOpened",
    "StorageResult",
    "SubmitJob",
    "SuspendJob",
    "TaskManagerLost",
    "TimerFired",
    "RequestSavepoint",
]

#: The key of the heartbeat timer, which runs for the lifetime of the JobManager.
HEARTBEAT_TIMER: TimerKey = ("heartbeat", "")
#: The timer that detects the loss of a job's client has the key (CLIENT_TIMER, job ID).
CLIENT_TIMER = "client"


class ControlPlane:
    """The state machine that makes all control decisions for a cluster.

    Args:
        settings: The limits and intervals.
        epoch: The leader epoch, which is unique to this JobManager.
        strategies: Returns the restart strategy for a new job.
        checkpoints: Returns the checkpoint settings for a new job. None disables checkpointing.
        exclusions: Returns the settings for excluding bad hosts for a new job.
        stages: Returns the settings for a new job that runs in stages.
    """

    def __init__(
        self,
        settings: Settings,
        epoch: str,
        strategies: Callable[[graph_pb.JobGraph], RestartStrategy],
        checkpoints: Callable[[graph_pb.JobGraph], JobCheckpointSettings | None] | None = None,
        exclusions: Callable[[graph_pb.JobGraph], ExclusionSettings] | None = None,
        stages: Callable[[graph_pb.JobGraph], StageSettings] | None = None,
    ) -> None:
        self.epoch = epoch
        self.settings = settings
        self.dispatcher = Dispatcher(settings.ended_jobs_max, settings.ended_jobs_ms)
        self.resources = ResourceManager()
        self.workers = None if settings.workers is None else Workers(settings.workers)
        self.heartbeats: HeartbeatMonitor[str] = HeartbeatMonitor(settings.heartbeat_timeout_ms)
        self.statistics: dict[str, pb.TaskManagerHeartbeat] = {}
        self._health_monitor = JobHealthMonitor()
        self._strategies = strategies
        self._checkpoints = checkpoints or (lambda graph: None)
        self._exclusions = exclusions or (lambda graph: ExclusionSettings())
        self._stages = stages or (lambda graph: StageSettings())
        self._hosts = ResourceView(self.resources, self.workers, settings.heartbeat_timeout_ms)
        self._connection_of: dict[str, int] = {}
        self._resource_on: dict[int, str] = {}
        #: Job ID -> the start of the job's current or most recent wait for slots.
        self._requested_ms: dict[str, int] = {}
        self._registrations: dict[str, pb.Register] = {}
        self._losses = RecentLosses()
        self._at_ms = 0
        #: Whether the number of slots may have changed. If so, `Workers.settle` must be called to
        #: request missing TaskManagers or cancel surplus requests. Initially true, so that the
        #: configured minimum number of TaskManagers is requested.
        self._slots_changed = True
        self._out: list[Command] = []
        self._inner: deque[
            jobs.JobCommand
            | resources.ResourceCommand
            | dispatching.DispatcherCommand
            | working.WorkerCommand
        ] = deque()

    def free_slots(self) -> int | None:
        """Return the number of additional slots available to a job, or None if unlimited."""
        free = self.resources.free_slots()
        if self.workers is None:
            return free
        obtainable = self.workers.obtainable_slots()
        return None if obtainable is None else free + obtainable

    def handle(self, event: Event) -> list[Command]:
        """Process an event and return the commands that the caller must execute in order."""
        self._at_ms = getattr(event, "at_ms", self._at_ms)
        match event:
            case Begin():
                self._out.append(StartTimer(HEARTBEAT_TIMER, self.settings.heartbeat_interval_ms))
                if self.workers is not None:
                    self._inner += self.workers.begin()
            case SubmitJob():
                self._inner += self.dispatcher.handle(
                    dispatching.Submit(event.graph, event.recovered)
                )
            case CancelJob():
                self._to_job(event.job_id, jobs.Cancel(event.at_ms, event.retain_checkpoint))
            case SuspendJob():
                self._to_job(event.job_id, jobs.Suspend(event.reason, event.at_ms))
            case JobSettled():
                self._inner += self.dispatcher.handle(dispatching.Ended(event.job_id, event.at_ms))
            case RequestSavepoint():
                request = jobs.SavepointRequested(event.savepoint, event.at_ms, self.free_slots())
                self._to_job(event.job_id, request)
            case ExpectSlots():
                self._to_resources(resources.SlotsExpected(event.job_id, event.slots))
            case ClientAlive():
                self._await_client(event.job_id)
            case Received():
                self._received(event)
            case ConnectionEnded():
                resource_id = self._resource_on.get(event.connection)
                if resource_id is not None:
                    self._lost(resource_id, event.reason)
            case TimerFired():
                self._timer_fired(event)
            case CoordinatorSent() | ChunkFetched():
                self._to_job(event.event.job_id, jobs.CoordinatorEvent(event.event))
            case CoordinatorNotification():
                _locate_decline(event.message, self.settings.host)
                notification = jobs.CoordinatorNotification(event.message, event.at_ms)
                self._to_job(event.job_id, notification)
            case StorageResult():
                if isinstance(event.response, StorageRejected):
                    event.response.reason.location = self.settings.host
                elif isinstance(event.response, Declined | NotPublished) and event.response.cause:
                    event.response.cause.location = self.settings.host
                self._to_job(event.job_id, jobs.StorageResult(event.response, event.at_ms))
            case CoordinatorsEnded():
                if event.reason is not None:
                    event.reason.location = self.settings.host
                ended = jobs.CoordinatorsEnded(event.reason, event.at_ms)
                self._to_job(event.job_id, ended)
            case ShuffleOpened():
                opened = jobs.ShuffleDirectoryOpened(event.run, event.reason, event.at_ms)
                self._to_job(event.job_id, opened)
            case working.WorkerEnded():
                self._container_ended(event)
            case working.WorkerAllocated() | working.WorkersWait() | working.NodesCounted():
                self._to_workers(event)
            case working.WorkersLimited():
                self._fail_oversized_jobs(event)
        self._drain_commands()
        if self.workers is not None and self._slots_changed:
            self._slots_changed = False
            missing, relocation = self.resources.missing_slots(), self.resources.relocation()
            self._inner += self.workers.settle(missing, self._at_ms, relocation)
            self._drain_commands()
        out, self._out = self._out, []
        return out

    def _drain_commands(self) -> None:
        while self._inner:
            self._route(self._inner.popleft())

    def connected(self, resource_id: str) -> int | None:
        """Return the connection of a TaskManager, or None if it is not registered."""
        return self._connection_of.get(resource_id)

    def registered_on(self, connection: int) -> str | None:
        """Return the ID of the TaskManager registered on a connection, or None."""
        return self._resource_on.get(connection)

    def waiting_since_ms(self, job_id: str) -> int:
        """Return when a job began to wait for slots, or -1 if it is not waiting."""
        return self._requested_ms[job_id] if self.resources.is_waiting(job_id) else -1

    def waiting_reason(self, job_id: str) -> str:
        """Return a one-line reason why a job is waiting for slots, or "" if it is not waiting."""
        reason = self.resources.waiting_reason(job_id)
        if not reason:
            return ""
        hint = "to add slots, start another TaskManager: flow cluster taskmanager start"
        detail = hint if self.workers is None else self.workers.waiting_reason()
        return f"{reason}; {detail}" if detail else reason

    # ----------------------------------------------------------------------------- external events

    def _received(self, event: Received) -> None:
        message = event.message
        if message.epoch != self.epoch:
            return  # fencing: the message was meant for another JobManager
        resource_id = self._resource_on.get(event.connection)
        field = message.WhichOneof("message")
        if field == "register" and resource_id is None:
            self._register(event.connection, message.register)
            return
        if resource_id is None:
            return
        self.heartbeats.handle(heartbeat.HeartbeatReceived(resource_id, event.at_ms))
        match field:
            case "slot_allocated":
                offer = message.slot_allocated.offer
                self._to_resources(resources.SlotAllocated(resource_id, offer))
            case "slot_lost":
                lost = message.slot_lost
                ended = resources.SlotEnded(
                    resource_id, lost.allocation_id, lost.reason, lost.slot_id, lost.expected
                )
                self._to_resources(ended)
            case "task_state":
                update = message.task_state
                reported = jobs.TaskReported(resource_id, update.state, event.at_ms)
                self._to_job(update.job_id, reported)
            case "for_job":
                _locate_decline(message.for_job.message, self._registrations[resource_id].info.host)
                received = jobs.SlotMessageReceived(
                    resource_id, message.for_job.message, event.at_ms
                )
                self._to_job(message.for_job.job_id, received)
            case "heartbeat":
                self._statistics(resource_id, message.heartbeat)
            case "goodbye":
                reason = f"it shut down: {message.goodbye.reason}"
                self._lost(resource_id, reason, expected=True)

    def _register(self, connection: int, registration: pb.Register) -> None:
        info = registration.info
        self._correct(self._losses.registered(info))
        if info.resource_id in self._connection_of:
            if conflict := self._duplicate_id_reason(info):
                self._reject(connection, conflict)
                return
            survived = is_same_process(self._registrations[info.resource_id].info, info)
            # A process that has connected again keeps its container, because a new one could
            # wait long for the queue or for localization.
            cause = CONNECTION_BROKE if survived else "it was restarted"
            self._lost(info.resource_id, cause, keep_worker=survived)
        if self.workers is not None and not self.workers.knows(info.resource_id):
            self._reject(
                connection, "the TaskManager was never asked for or has already been released"
            )
            return
        slots = self.resources.total_slots() + info.slots
        if self.settings.slots_max is not None and slots > self.settings.slots_max:
            limit = f"the cluster is limited to {self.settings.slots_max} slots"
            reason = (
                f"{limit} (slotmanager.number-of-slots.max); this TaskManager would raise the "
                f"total to {slots}"
            )
            self._reject(connection, reason)
            return
        self._connection_of[info.resource_id] = connection
        self._resource_on[connection] = info.resource_id
        self._registrations[info.resource_id] = registration
        self.heartbeats.handle(heartbeat.Joined(info.resource_id, self._at_ms))
        registered = pb.Registered(
            heartbeat_interval_ms=self.settings.heartbeat_interval_ms,
            heartbeat_timeout_ms=self.settings.heartbeat_timeout_ms,
            source_address=registration.source_address,
        )
        self._out.append(Send(connection, pb.ToTaskManager(registered=registered)))
        self._to_workers(working.WorkerRegistered(info.resource_id, info.host))
        self._to_resources(resources.TaskManagerRegistered(info))

    def _reject(self, connection: int, reason: str) -> None:
        refused = pb.ToTaskManager(refused=pb.Refused(reason=reason))
        self._out.append(Send(connection, refused))
        self._out.append(Disconnect(connection, reason))

    def _duplicate_id_reason(self, info: pb.TaskManagerInfo) -> str:
        """Return the reason to reject a TaskManager whose ID another live process already uses.

        The result is "" if there is no conflict. Without this check, two TaskManagers with the same
        ID would replace each other's registration indefinitely.
        """
        registered = self.resources.task_managers[info.resource_id].info
        if is_same_process(registered, info):
            return ""
        heard_ms = self.heartbeats.last_heard_ms(info.resource_id)
        if heard_ms is None or self._at_ms - heard_ms > 2 * self.settings.heartbeat_interval_ms:
            return ""
        return (
            f"TaskManager {info.resource_id} is already registered (process {registered.pid} on "
            f"{registered.host}); set a unique taskmanager.resource-id for each TaskManager"
        )

    def _lost(
        self, resource_id: str, cause: str, *, expected: bool = False, keep_worker: bool = False
    ) -> None:
        """Remove a lost TaskManager and immediately fail its slots.

        With `keep_worker`, its process is known to be alive. Its container is then not released,
        and a later exit of that container does not explain this loss.
        """
        loss = Loss(self._registrations[resource_id], self.settings.host, cause, self._at_ms)
        if loss.is_verdict:
            self._correct_jobs(loss)
        connection = self._unregister(resource_id)
        reason = loss.failure()
        self._out.append(TaskManagerLost(resource_id, reason, expected))
        self._out.append(Disconnect(connection, cause))
        self._to_resources(resources.TaskManagerGone(resource_id, reason))
        if not keep_worker:
            self._losses.add(loss)
            self._to_workers(working.WorkerLost(resource_id))
        if loss.is_verdict:
            self._report_exit(resource_id, cause)

    def _container_ended(self, event: working.WorkerEnded) -> None:
        self._to_workers(event)
        if event.worker_id in self._connection_of:
            self._lost(event.worker_id, event.reason)
        else:
            self._correct(self._losses.container_ended(event.worker_id, event.reason))
        self._report_exit(event.worker_id, event.reason)

    def _report_exit(self, resource_id: str, cause: str) -> None:
        """Notify the jobs that run in stages, because a preemption does not count as a failure."""
        ended = jobs.ContainerEnded(resource_id, is_preemption(cause), self._at_ms)
        for master in self.dispatcher.jobs():
            if master.graph.shuffle_directory:
                self._to_job(master.job_id, ended)

    def _correct(self, loss: Loss | None) -> None:
        """Log and record the corrected cause of an earlier loss, if any."""
        if loss is not None:
            self._out.append(LossExplained(loss.failure()))
            self._correct_jobs(loss)

    def _correct_jobs(self, loss: Loss) -> None:
        resource_id, reason = loss.registration.info.resource_id, loss.failure()
        for master in self.dispatcher.jobs():
            master.failures.correct(resource_id, reason, loss.at_ms, ends_slots=loss.is_verdict)

    def _unregister(self, resource_id: str) -> int:
        """Unregister a TaskManager and return its connection."""
        connection = self._connection_of.pop(resource_id)
        del self._resource_on[connection], self._registrations[resource_id]
        self.statistics.pop(resource_id, None)
        self.heartbeats.handle(heartbeat.Left(resource_id))
        return connection

    def _send_home(self, resource_id: str, reason: str) -> None:
        """Ask an idle TaskManager that is no longer needed to shut down."""
        connection = self._unregister(resource_id)
        shutdown = pb.ToTaskManager(shutdown=pb.Shutdown(reason=reason))
        self._out.append(Send(connection, shutdown))
        self._out.append(Disconnect(connection, reason))
        cause = failure("TaskManagerReleased", f"TaskManager {resource_id} was released: {reason}")
        self._to_resources(resources.TaskManagerGone(resource_id, cause))

    def _statistics(self, resource_id: str, beat: pb.TaskManagerHeartbeat) -> None:
        self.statistics[resource_id] = beat
        allocations = self.resources.task_managers[resource_id].allocations.values()
        for job_id in {allocation.job_id for allocation in allocations}:
            master = self.dispatcher.job(job_id)
            if master is not None:
                for metrics in beat.tasks:
                    master.executions.record_metrics(metrics)

    def _timer_fired(self, event: TimerFired) -> None:
        purpose, subject = event.key
        if event.key == HEARTBEAT_TIMER:
            self._tick(event.at_ms)
        elif purpose == CLIENT_TIMER:
            self._out.append(ClientLost(subject))
            lost = failure("ClientLost", "the client's heartbeat timed out")
            master = self.dispatcher.job(subject)
            # A query (a job that only sends records to its client) is useless without that client,
            # so cancel it instead of suspending it.
            if master is not None and is_query(master.graph):
                self._to_job(subject, jobs.Cancel(event.at_ms))
            else:
                self._to_job(subject, jobs.Suspend(lost, event.at_ms))
        elif purpose == DEPLOYMENT_TIMER:
            self._to_job(subject, jobs.DeploymentDue(event.at_ms))
        elif purpose == RESTART_TIMER:
            self._to_job(subject, jobs.RestartDue(event.at_ms))
        elif purpose == STAGE_TIMER:
            self._to_job(subject, jobs.StagesDue(event.at_ms))
        elif purpose == EXCLUSION_TIMER:
            self._to_job(subject, ExclusionDue(event.at_ms))
        elif purpose == CHECKPOINT_TIMER:
            self._to_job(subject, jobs.CheckpointDue(event.at_ms))
        elif purpose == resources.SLOT_REQUEST_TIMER:
            reason = self.workers.waiting_reason() if self.workers is not None else ""
            waited_ms = self.slot_request_timeout_ms(subject)
            self._to_resources(resources.RequestTimedOut(subject, waited_ms, reason))
        else:
            self._to_workers(working.WorkerTimer(event.key, event.at_ms))

    def _tick(self, at_ms: int) -> None:
        self._out.append(StartTimer(HEARTBEAT_TIMER, self.settings.heartbeat_interval_ms))
        self._inner += self.dispatcher.handle(dispatching.Expire(at_ms))
        full_disks = {
            resource_id: beat.full_directories
            for resource_id, beat in self.statistics.items()
            if beat.full_directories
        }
        self._health_monitor.examine(self.dispatcher.jobs(), at_ms, full_disks)
        for command in self.heartbeats.handle(heartbeat.Tick(at_ms)):
            if isinstance(command, heartbeat.HeartbeatTimedOut):
                seconds = command.silent_ms / 1000
                cause = f"it was unreachable, silent for {seconds:.0f} s (heartbeat.timeout)"
                self._lost(command.peer, cause)
            else:
                request = pb.HeartbeatRequest(sequence=command.sequence)
                connection = self._connection_of[command.peer]
                self._out.append(Send(connection, pb.ToTaskManager(heartbeat=request)))

    def _fail_oversized_jobs(self, limit: working.WorkersLimited) -> None:
        """Fail the new jobs that wait for more slots than the cluster can ever have.

        A job that has run did fit before, so it waits for the limit to be raised again.
        """
        assert self.workers is not None, "only a driver reports a limit"
        slots_max = limit.workers_max * self.workers.settings.slots
        for master in list(self.dispatcher.jobs()):
            job_id = master.job_id
            if master.has_run or not (pending := self.resources.pending_slots(job_id)):
                continue
            needed = pending + self.resources.slots_of(job_id)
            needed = 1 if master.graph.shuffle_directory else needed
            if master.waits_for_slots and needed > max(slots_max, self.resources.total_slots()):
                reason = failure(
                    "NoResourceError",
                    f"not enough slots: the job can never fit its queue: {limit.reason}",
                    detail=self.waiting_reason(job_id),
                    hint="lower the parallelism or the memory, raise "
                    "taskmanager.numberOfTaskSlots, or use another queue; if the cluster adds "
                    f"nodes on demand, set {options.YARN_QUEUE_CHECK.key} to false",
                )
                self._to_job(job_id, jobs.Fail(reason, limit.at_ms))

    def _await_client(self, job_id: str) -> None:
        """Restart a job's client heartbeat timeout, if the job must stop when its client exits."""
        master = self.dispatcher.job(job_id)
        if master is None or master.status.is_terminal_state():
            return
        if master.graph.cancel_on_client_exit:
            timeout_ms = self.settings.client_timeout_ms
            self._out.append(StartTimer((CLIENT_TIMER, job_id), timeout_ms))

    # ------------------------------------------------------------------ routing between components

    def _to_job(self, job_id: str, event: jobs.JobEvent) -> None:
        master = self.dispatcher.job(job_id)
        if master is not None:
            had_run = master.has_run
            self._inner += master.handle(event)
            if master.has_run and not had_run:
                self._out.append(FirstDeployed(job_id))

    def _to_resources(self, event: resources.ResourceEvent) -> None:
        self._slots_changed = True
        self._inner += self.resources.handle(event)

    def _to_workers(self, event: working.WorkerEvent) -> None:
        self._slots_changed = True
        if self.workers is not None:
            self._inner += self.workers.handle(event)

    def _route(
        self,
        command: jobs.JobCommand
        | resources.ResourceCommand
        | dispatching.DispatcherCommand
        | working.WorkerCommand,
    ) -> None:
        """Deliver a command to the control plane component that handles it.

        Commands with external effects are queued and later returned by `handle`.
        """
        at_ms = self._at_ms
        match command:
            case dispatching.Accept():
                self._out.append(command)
                self._begin_job(command.graph, command.recovered)
            case jobs.JobEnded():
                self._requested_ms.pop(command.job_id, None)
                self._out += [command, StopTimer((CLIENT_TIMER, command.job_id))]
            case jobs.ToTaskManager():
                self._send(command.resource_id, command.message, command.if_leader)
            case RequestSlots():
                if not self.resources.is_waiting(command.job_id):
                    self._requested_ms[command.job_id] = at_ms
                timeout_ms = self.slot_request_timeout_ms(command.job_id)
                request = resources.SlotsRequested(
                    command.job_id,
                    command.allocation_ids,
                    timeout_ms,
                    command.preferred,
                    is_elastic=bool(self.dispatcher.master(command.job_id).graph.shuffle_directory),
                )
                self._to_resources(request)
            case RenewSlots():
                self._to_resources(resources.SlotsRenewed(command.allocation_ids))
            case ReleaseSlots():
                released = resources.SlotsReleased(command.allocation_ids, "its job released it")
                self._to_resources(released)
            case jobs.AvoidHosts():
                avoided = resources.HostsAvoided(command.job_id, command.hosts, command.slots)
                self._to_resources(avoided)
            case resources.Allocate():
                job = self.dispatcher.job(command.job_id)
                assert job is not None, "a job that requests slots must be registered"
                allocate = pb.AllocateSlot(
                    allocation_id=command.allocation_id, job=job.job_information()
                )
                self._send(command.resource_id, pb.ToTaskManager(allocate_slot=allocate))
            case resources.Free():
                free = pb.FreeSlot(allocation_id=command.allocation_id, reason=command.reason)
                self._send(command.resource_id, pb.ToTaskManager(free_slot=free))
            case resources.OfferSlot():
                arrived = jobs.SlotArrived(command.resource_id, command.host, command.offer, at_ms)
                self._to_job(command.job_id, arrived)
            case resources.SlotsGone():
                lost = jobs.SlotsLost(command.allocation_ids, command.reason, at_ms)
                self._to_job(command.job_id, lost)
            case resources.FailRequests():
                timed_out = jobs.SlotsTimedOut(command.reason, at_ms, command.blocks_others)
                self._to_job(command.job_id, timed_out)
            case jobs.StatusChanged(status=JobStatus.RUNNING):
                self._out.append(command)
                # Requests stay pending across a restart, so that they keep their place in YARN's
                # queue. Each run waits for them for a full timeout.
                if self.resources.pending_slots(command.job_id):
                    key = (resources.SLOT_REQUEST_TIMER, command.job_id)
                    self._out.append(StartTimer(key, self.slot_request_timeout_ms(command.job_id)))
            case resources.TaskManagerIdle():
                self._to_workers(working.WorkerIdle(command.resource_id))
            case resources.TaskManagerUsed():
                self._to_workers(working.WorkerUsed(command.resource_id))
            case working.ReleaseWorker() if command.worker_id in self._connection_of:
                self._send_home(command.worker_id, command.reason)
                self._out.append(command)
            case _:
                self._out.append(command)

    def _begin_job(self, graph: graph_pb.JobGraph, recovered: jobs.Recovered | None) -> None:
        """Create a job's JobMaster and start it unless the job has already ended."""
        end = recovered and recovered.end
        create: Callable[..., JobMaster] = JobMaster
        if graph.shuffle_directory and not end:
            has_containers = self.workers is not None
            settings = self._stages(graph)
            create = partial(StagedJobMaster, settings=settings, has_containers=has_containers)
        master = create(
            graph,
            self.epoch,
            self._strategies(graph),
            self._at_ms,
            checkpoints=None if end else self._checkpoints(graph),
            prior_attempts_max=self.settings.prior_attempts_max,
            failures_max=self.settings.failures_max,
            recovered=recovered,
            restarts_regions=self._restarts_regions(graph),
            host_policy=HostPolicy(self._exclusions(graph), self._hosts),
        )
        self.dispatcher.add(master)
        if end:
            self._inner += self.dispatcher.handle(dispatching.Ended(master.job_id, end.ended_ms))
            return
        self._to_job(master.job_id, jobs.Start(self._at_ms))
        self._await_client(master.job_id)

    def _restarts_regions(self, graph: graph_pb.JobGraph) -> bool:
        """Return whether the job, or else the cluster, selects the `region` failover strategy."""
        configured = graph.configuration.get(options.FAILOVER_STRATEGY.key)
        if not configured:
            return self.settings.restarts_regions
        return options.FAILOVER_STRATEGY.parse(configured) == "region"

    def slot_request_timeout_ms(self, job_id: str) -> int:
        """Return the job's slot request timeout, which defaults to the cluster's setting."""
        job = self.dispatcher.job(job_id)
        configured = job and job.graph.configuration.get(options.SLOT_REQUEST_TIMEOUT.key)
        if not configured:
            return self.settings.slot_request_timeout_ms
        return options.SLOT_REQUEST_TIMEOUT.parse(configured).to_millis()

    def _send(self, resource_id: str, message: pb.ToTaskManager, if_leader: bool = False) -> None:
        connection = self._connection_of.get(resource_id)
        if connection is not None:
            self._out.append(Send(connection, message, if_leader))


def _locate_decline(message: pb.FromSlot, host: str) -> None:
    """Add the sender's host to a message that declines a checkpoint."""
    if message.HasField("checkpoint_declined"):
        message.checkpoint_declined.reason.location = host
