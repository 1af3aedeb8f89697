"""Invariants that must hold in every simulation run, regardless of faults.

They are checked during the run where possible, so that a violation is raised when it occurs.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.coordination.host import CANCEL_TIMEOUT_MS
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.scheduler import slot_of
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.workers import Workers, WorkerState
from flowyarn_engine.network.producers import ChannelKey
from flowyarn_engine.rpc import control_pb2 as pb

if TYPE_CHECKING:
    from tests.sim.simulation import World
    from tests.sim.task_manager import Slot, TaskManager

#: The maximum time for a canceled job to end. It covers lost TaskManagers (heartbeat timeout),
#: stalled connections, the grace period before a kill, network delay and, finally, the commit of
#: published results.
CANCEL_MS_MAX = 25_000 + CANCEL_TIMEOUT_MS


class Violation(AssertionError):
    """An invariant was violated."""


def require(holds: bool, text: str) -> None:
    """Raise `Violation` with the message `text` unless `holds` is true."""
    if not holds:
        raise Violation(text)


class Properties:
    """Checker of the job, task and slot invariants in one simulation."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.statuses: dict[str, list[JobStatus]] = {}
        self.ended: dict[str, int] = {}
        self.latest: dict[tuple[str, str, int], pb.ExecutionAttempt] = {}
        self.deployed: dict[str, tuple[int, pb.TaskDeployment]] = {}
        self.over: set[str] = set()
        self.ready: set[tuple[str, str, int, int]] = set()
        self.allocated: dict[str, str] = {}
        self.freed: Counter[tuple[int, str]] = Counter()
        self.restarts: Counter[str] = Counter()
        self.refusals: Counter[str] = Counter()
        #: The jobs that have already exposed results, which a restart would duplicate.
        self.exposed_jobs: set[str] = set()
        self.workers = WorkerProperties(world)

    # ----------------------------------------------------------------------- checks during the run

    def before(self, event: cp.Event) -> None:
        """Record a task's terminal state before the control plane handles the event."""
        if not isinstance(event, cp.Received) or event.message.epoch != self.world.plane.epoch:
            return
        if not self.world.connections[event.connection].open_above:
            return
        if event.message.HasField("task_state"):
            state = event.message.task_state.state
            if state.state in (pb.FINISHED, pb.CANCELED, pb.FAILED):
                self.over.add(state.attempt.id)

    def after(self, event: cp.Event) -> None:
        """Check the invariants after the control plane has handled an event."""
        for resource_id, manager in self.world.plane.resources.task_managers.items():
            require(
                len(manager.allocations) <= manager.info.slots,
                f"{resource_id} has more allocations than slots",
            )
        self.workers.all_workers_are_tracked()
        if isinstance(event, cp.ConnectionEnded):
            name = self.world.connections[event.connection].manager.name
            require(
                self.world.plane.connected(name) != event.connection,
                f"{name} is still registered on a broken connection",
            )
        if isinstance(event, cp.Received) and event.message.HasField("slot_lost"):
            self.slot_was_lost(event)

    def slot_was_lost(self, event: cp.Received) -> None:
        """Check that the attempts in a lost slot immediately reach a terminal state."""
        lost = event.message.slot_lost
        if event.message.epoch != self.world.plane.epoch:
            return
        for subtask, attempt in self.latest.items():
            if self.allocated.get(attempt.id) != lost.allocation_id or attempt.id in self.over:
                continue
            master = self.world.plane.dispatcher.job(subtask[0])
            current = master.executions.current(attempt.id) if master else None
            require(
                current is None or current.current.state.terminal,
                f"{subtask} has a non-terminal attempt in a lost slot",
            )

    def saw(self, command: cp.Command) -> None:
        """Check a command from the control plane."""
        match command:
            case jm.StatusChanged():
                self.status_changed(command)
            case jm.JobEnded():
                require(command.job_id not in self.ended, "a job ended twice")
                self.ended[command.job_id] = self.world.now
            case cp.Send() if command.message.HasField("deploy_tasks"):
                self.deploying(command)
            case cp.Send() if command.message.HasField("allocate_slot"):
                self.allocating(command.message.allocate_slot)
            case cp.Send() if command.message.HasField("free_slot"):
                allocation_id = command.message.free_slot.allocation_id
                self.freed[command.connection, allocation_id] += 1
            case jm.StopCoordinators(job_id, drain=True):
                if not self.world.takes_checkpoints(job_id):
                    self.exposed_jobs.add(job_id)
            case jm.StartCoordinators():
                self.coordinators_start(command.job_id)
            case jm.ToCoordinators():
                self.to_coordinators(command)
            case jm.Collected() if not self.world.takes_checkpoints(command.job_id):
                self.exposed_jobs.add(command.job_id)
                self.accepted(command.event)
            case cp.TaskManagerLost():
                self.manager_lost(command)
            case cp.LossExplained():
                self.loss_explained(command.reason)
            case working.RequestWorker():
                self.workers.requested(command)
            case working.ReleaseWorker():
                self.workers.released(command)
            case cp.Send() if command.message.HasField("registered"):
                self.workers.registered(self.world.connections[command.connection].manager)
            case cp.Disconnect():
                expected = any(
                    phrase in command.reason
                    for phrase in (
                        "silent",
                        "again",
                        "asked for",
                        "idle for",
                        "not needed on",
                        "exit code",
                        "refused",
                    )
                )
                require(
                    expected or not self.world.connections[command.connection].open_above,
                    f"open connection {command.connection} was closed without a valid reason",
                )

    def status_changed(self, command: jm.StatusChanged) -> None:
        job_id = command.job_id
        if command.status is JobStatus.RESTARTING:
            require(
                job_id not in self.exposed_jobs, f"job {job_id} restarted after exposing results"
            )
        history = self.statuses.setdefault(job_id, [])
        history.append(command.status)
        master = self.world.plane.dispatcher.job(job_id)
        assert master is not None
        if command.status is JobStatus.RESTARTING and master._rescaling.next is None:
            self.restarts[job_id] += 1
            limit = self.world.jobs[job_id].restarts_max
            require(
                limit is None or self.restarts[job_id] <= limit,
                f"job {job_id} restarted {self.restarts[job_id]} times, but the limit is {limit}",
            )
        if command.status is JobStatus.FINISHED:
            self.finished(job_id)

    def finished(self, job_id: str) -> None:
        """Check that the tasks and coordinators of a FINISHED job have actually finished."""
        job = self.world.jobs[job_id]
        for vertex in job.graph.vertices:
            for index in range(vertex.parallelism):
                attempt = self.latest.get((job_id, vertex.id, index))
                task = self.world.tasks.get(attempt.id) if attempt else None
                require(
                    task is not None and task.state == pb.FINISHED,
                    f"job {job_id} is FINISHED, but subtask {vertex.name} {index} is not",
                )
        coordinators = self.world.coordinators_state(job_id)
        require(
            coordinators in ("", "drained"),
            f"job {job_id} is FINISHED, but its coordinators are {coordinators}",
        )

    def deploying(self, command: cp.Send) -> None:
        """Check that a deployed subtask has no other live attempt on a connected TaskManager."""
        message = command.message.deploy_tasks
        connection = command.connection
        for deployment in message.tasks:
            attempt = deployment.attempt
            job = self.job_of(message.allocation_id)
            coordinators = self.world.coordinators_state(job)
            require(
                coordinators in ("", "running", "failed"),
                f"tasks of job {job} were deployed while its coordinators were {coordinators}",
            )
            subtask = (job, attempt.vertex_id, attempt.subtask_index)
            require(job not in self.ended, f"job {job} deployed {attempt.id} after it ended")
            require(attempt.id not in self.deployed, f"attempt {attempt.id} was deployed twice")
            before = self.latest.get(subtask)
            if before is not None:
                require(
                    attempt.attempt_number > before.attempt_number,
                    f"{subtask}: attempt {attempt.attempt_number} after {before.attempt_number}",
                )
            for task in self.world.tasks.values():
                if task.subtask == subtask and task.alive:
                    require(
                        task.slot.freeing or self.given_up(task.id),
                        f"{subtask} is still running on {task.slot.manager.name} while attempt "
                        f"{attempt.attempt_number} is deployed",
                    )
            self.latest[subtask] = attempt
            self.deployed[attempt.id] = (connection, deployment)
            self.allocated[attempt.id] = message.allocation_id

    def allocating(self, message: pb.AllocateSlot) -> None:
        """Check that a slot is allocated to a running job only if a subtask is waiting for it."""
        master = self.world.plane.dispatcher.job(message.job.job_id)
        if master is None or master.status is not JobStatus.RUNNING:
            return  # The job failed or was canceled at the same time.
        key = master._slots._pool.key(message.allocation_id)
        waits = any(
            slot_of(subtask) == key and subtask.current.state is ExecutionState.SCHEDULED
            for subtask in master.executions.subtasks()
        )
        require(waits, f"job {master.job_id} was allocated slot {key}, which it does not need")

    def given_up(self, attempt_id: str) -> bool:
        """Return whether an attempt was lost together with its TaskManager's connection."""
        connection, _ = self.deployed[attempt_id]
        return not self.world.connections[connection].open_above

    def job_of(self, allocation_id: str) -> str:
        masters = self.world.plane.dispatcher.jobs()
        owners = [master.job_id for master in masters if master._slots.owns(allocation_id)]
        require(len(owners) == 1, f"slot {allocation_id} must have one owner, got {owners}")
        return owners[0]

    def current(self, job_id: str) -> list[pb.ExecutionAttempt]:
        """Return the latest attempt of each of a job's current subtasks."""
        widths = {
            vertex.id: vertex.parallelism for vertex in self.world.jobs[job_id].graph.vertices
        }
        return [
            attempt
            for (job, vertex_id, index), attempt in self.latest.items()
            if job == job_id and index < widths[vertex_id]
        ]

    def complete_wiring(self, job_id: str) -> None:
        """Check that every channel of every partition of a deployed job has exactly one
        consumer.
        """
        ends: Counter[tuple[str, ChannelKey]] = Counter()
        begins: Counter[tuple[str, ChannelKey]] = Counter()
        for attempt in self.current(job_id):
            task = self.world.tasks[attempt.id]
            require(len(task.channels) >= len(task.deployment.gates), "a gate has no channels")
            ends.update(task.channels)
            for partition in task.deployment.partitions:
                for channel in range(partition.num_channels):
                    key = (attempt.subtask_index, partition.edge, channel)
                    begins[task.slot.slot_id, key] += 1
        require(ends == begins, f"job {job_id} has unconnected channels")

    def coordinators_start(self, job_id: str) -> None:
        """Check that a job's previous coordinators have ended, and discard their known attempts."""
        earlier = self.world.coordinators_state(job_id)
        require(
            earlier in ("", "stopped", "failed"),
            f"previous coordinators of job {job_id} are still {earlier}",
        )
        self.ready = {entry for entry in self.ready if entry[0] != job_id}

    def to_coordinators(self, command: jm.ToCoordinators) -> None:
        """Check that coordinators receive messages about only one attempt per subtask at a time."""
        message, job_id = command.message, command.job_id
        kind = message.WhichOneof("message")
        if kind == "operator_event":
            event = message.operator_event
            self.accepted(event)
            key = (job_id, event.operator_id, event.subtask_index, event.attempt_number)
            require(key in self.ready, f"{key} sent an event before subtask_ready")
            return
        if kind not in ("subtask_ready", "subtask_failed"):
            return
        news = message.subtask_ready if kind == "subtask_ready" else message.subtask_failed
        key = (job_id, news.operator_id, news.subtask_index, news.attempt_number)
        others = [entry for entry in self.ready if entry[:3] == key[:3]]
        if kind == "subtask_ready":
            require(not others, f"{key} was reported ready while {others} is still ready")
            self.ready.add(key)
        else:
            require(
                others == [key], f"{key} was reported failed, but the ready attempts are {others}"
            )
            self.ready.discard(key)

    def accepted(self, event: pb.OperatorEvent) -> None:
        """Check that an accepted operator event was sent by its subtask's live attempt."""
        attempt_id = event.payload.decode()
        task = self.world.tasks[attempt_id]
        require(
            self.latest[task.subtask].id == attempt_id and attempt_id not in self.over,
            f"an event from dead attempt {event.attempt_number} of {task.subtask} was accepted",
        )
        connection, _ = self.deployed[attempt_id]
        require(
            self.world.connections[connection].open_above,
            "an event from a disconnected TaskManager was accepted",
        )

    def event_for_task(self, slot: Slot, event: pb.OperatorEvent) -> None:
        """Check that a coordinator's event reached the slot in which its attempt was deployed."""
        expected = [
            (operator.id, task.deployment.attempt.attempt_number)
            for task in slot.tasks.values()
            if task.subtask[2] == event.subtask_index
            for operator in task.deployment.vertex.operators
        ]
        is_expected = (event.operator_id, event.attempt_number) in expected
        require(
            is_expected, f"{slot.slot_id} received an event for an attempt that it does not host"
        )

    def manager_lost(self, command: cp.TaskManagerLost) -> None:
        """Check that a TaskManager is declared lost for a valid reason."""
        name, reason = command.resource_id, command.reason.message
        require(name in reason, "the reason does not name the TaskManager")
        manager = next(m for m in reversed(self.world.managers) if m.name == name)
        if "silent" in reason and manager.alive:
            stalled = [c for c in self.world.connections.values() if c.manager is manager]
            require(
                any(c.stalled_until > 0 for c in stalled),
                f"{name} had a heartbeat timeout, but its connection never stalled",
            )
        for job_id in self.world.jobs:
            self.world.cause(job_id, command.reason)

    def loss_explained(self, reason: pb.Failure) -> None:
        """Accept a correction as a cause for the jobs that have the loss itself as a cause."""
        loss, _, _ = reason.message.partition(": ")
        for causes in self.world.causes.values():
            if any(cause.message.startswith(f"{loss}: ") for cause in causes):
                causes.append(reason)

    # ---------------------------------------------------------------- submission

    def refused(self, job_id: str) -> None:
        self.refusals[job_id] += 1

    def expect_rejection(self, job_id: str) -> None:
        self.refusals[job_id] = 0

    def check_rejected(self, job_id: str) -> None:
        require(self.refusals[job_id] == 1, f"job {job_id} was accepted twice")

    # -------------------------------------------------------------------------------- final checks

    def at_the_end(self) -> None:
        """Check that all jobs have ended and that no tasks, slots or workers have leaked."""
        for job_id in self.world.jobs:
            self.job_at_rest(job_id)
        self.no_leaks()
        self.workers.at_the_end()
        alive = Counter(task.subtask for task in self.world.tasks.values() if task.alive)
        require(not alive, f"tasks are still running after all jobs ended: {dict(alive)}")

    def job_at_rest(self, job_id: str) -> None:
        world = self.world
        master = world.plane.dispatcher.job(job_id)
        assert master is not None
        status = master.status
        require(status.is_terminal_state(), f"job {job_id} is stuck in {status.name}")
        require(job_id in self.ended, f"job {job_id} is {status.name}, but never emitted JobEnded")
        requested_at = world.cancel_asked.get(job_id)
        if status in (JobStatus.CANCELED, JobStatus.SUSPENDED):
            require(requested_at is not None, f"job {job_id} is {status.name} without a request")
        if requested_at is not None and self.ended[job_id] > requested_at:
            took = self.ended[job_id] - requested_at
            require(took <= CANCEL_MS_MAX, f"canceling job {job_id} took {took} ms")
        if status is JobStatus.FINISHED:
            self.complete_wiring(job_id)
        if status is JobStatus.FAILED:
            self.failed_for_a_reason(master)
        coordinators = world.coordinators_state(job_id)
        require(
            coordinators not in ("running", "draining"),
            f"job {job_id} has ended, but its coordinators are {coordinators}",
        )

    def failed_for_a_reason(self, master: JobMaster) -> None:
        job_id = master.job_id
        root = master.failures.root
        require(root is not None, f"job {job_id} is FAILED without a root cause")
        assert root is not None
        failure = root.failure
        if failure.error_class == "NoResourceError":
            require("free" in failure.message, "the failure omits the number of free slots")
            self.workers.slot_request_failed(job_id)
            has_run = any(subtask[0] == job_id for subtask in self.latest)
            unlimited = self.world.jobs[job_id].strategy_name == "exponential"
            require(
                master.graph.batch or job_id in self.exposed_jobs or not (has_run and unlimited),
                f"job {job_id} has run, but gave up for lack of slots",
            )
            return
        strategy = self.world.jobs[job_id].strategy_name
        refused = job_id in self.world.storages and self.world.storages[job_id].refused
        may_restart = strategy == "exponential" and job_id not in self.exposed_jobs and not refused
        require(not may_restart, f"job {job_id} is FAILED despite unlimited restarts")
        causes = self.world.causes.get(job_id, [])
        require(
            any(failure.message == cause.message for cause in causes)
            or failure.error_class == "CheckpointError",  # see checkpoint_properties
            f"job {job_id} failed with a cause that never occurred: {failure.message}",
        )
        if strategy == "none" and job_id not in self.world.disconnected_jobs:
            require(
                failure.error_class != "DataConnectionError",
                f"job {job_id} reports a lost peer instead of the root cause",
            )
            # (What made it go back to its former parallelism did not make it fail.)
            failures = [
                failure
                for failure in master.failures.history
                if failure not in master.failures.restart_causes
            ]
            history = [record.failure.message for record in failures]
            primary = [r for r in failures if r.failure.error_class != "DataConnectionError"]
            require(
                bool(primary) and primary[0].failure.message == failure.message,
                f"job {job_id}: {failure.message!r} is not the first of {history}",
            )

    def no_leaks(self) -> None:
        plane = self.world.plane
        require(not plane.resources._pending, "slot requests are pending after all jobs ended")
        for resource_id, manager in plane.resources.task_managers.items():
            states = [a.state.name for a in manager.allocations.values()]
            require(not states, f"slots of {resource_id} were not released: {states}")
        for manager in self.world.managers:
            if manager.alive:
                require(not manager.slots, f"slots of {manager.name} are still running")
                require(
                    manager.name in plane.resources.task_managers,
                    f"{manager.name} is alive but not registered",
                )
        twice = {allocation: count for allocation, count in self.freed.items() if count > 1}
        require(not twice, f"slots were freed more than once: {twice}")


class WorkerProperties:
    """Checker of the invariants for TaskManagers that a resource framework starts."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.released_workers: set[str] = set()
        self.worker_ids: set[str] = set()
        self.failed_ms: list[int] = []

    @property
    def core(self) -> Workers:
        workers = self.world.plane.workers
        assert workers is not None
        return workers

    def pending(self) -> int:
        """Return the number of workers that the JobManager expects to register."""
        return sum(w.state is not WorkerState.REGISTERED for w in self.core.workers.values())

    def requested(self, command: working.RequestWorker) -> None:
        """Check that a requested worker is needed, within the slot limit and not retried too
        soon.
        """
        world, settings = self.world, self.core.settings
        require(command.worker_id not in self.worker_ids, "a worker ID was used twice")
        self.worker_ids.add(command.worker_id)
        registered = len(world.plane.resources.task_managers)
        missing = -(-world.plane.resources.missing_slots() // settings.slots)
        needed = max(missing, settings.minimum - registered)
        if command.is_spare:
            require(bool(command.avoided), "a spare was requested, but no job avoids a host")
        else:
            pending = self.pending() - sum(
                worker.is_spare and worker.state is not WorkerState.REGISTERED
                for worker in self.core.workers.values()
            )
            require(
                pending <= needed, f"{pending} workers are pending, but only {needed} are needed"
            )
        total = len(self.core.workers) * settings.slots
        most = settings.slots_max
        require(
            most is None or total <= most, f"{total} slots were requested, but the limit is {most}"
        )
        lately = [at for at in self.failed_ms if at > world.now - working.FAILURE_WINDOW_MS]
        require(
            len(lately) < settings.failures_per_minute
            or world.now - lately[-1] >= settings.retry_interval_ms,
            f"{len(lately)} worker starts failed, but the next request was not delayed",
        )

    def released(self, command: working.ReleaseWorker) -> None:
        """Check that a released worker is not in use and that the minimum is maintained."""
        require(command.worker_id not in self.released_workers, "a worker was released twice")
        self.released_workers.add(command.worker_id)
        plane = self.world.plane
        require(
            command.worker_id not in plane.resources.task_managers,
            "a released worker is still registered with the ResourceManager",
        )
        if "idle" in command.reason:
            require(
                len(plane.resources.task_managers) >= self.core.settings.minimum,
                "releasing an idle worker left fewer workers than the minimum",
            )
            manager = next(m for m in reversed(self.world.managers) if m.name == command.worker_id)
            busy = [slot for slot in manager.slots.values() if manager.alive and not slot.freeing]
            require(not busy, f"{manager.name} was released as idle while in use")
        if "register" in command.reason:
            self.failed_ms.append(self.world.now)

    def all_workers_are_tracked(self) -> None:
        """Check that every requested worker is still tracked, or was released or has exited."""
        if self.world.framework is not None:
            untracked = self.worker_ids - self.released_workers - self.core.workers.keys()
            require(not untracked, f"requested workers are no longer tracked: {untracked}")

    def registered(self, manager: TaskManager) -> None:
        """Check that a registering TaskManager has not been released and has not exited."""
        if self.world.framework is not None:
            require(
                manager.name not in self.released_workers,
                f"{manager.name} registered after it was released or exited",
            )

    def ended(self, worker_id: str) -> None:
        """Record that a container exited without being released."""
        worker = self.core.workers.get(worker_id)
        if worker is not None and worker.state is not WorkerState.REGISTERED:
            self.failed_ms.append(self.world.now)
        self.released_workers.add(worker_id)

    def slot_request_failed(self, job_id: str) -> None:
        """Check that with a reliable framework, a job lacks slots only if a slot limit is set."""
        framework = self.world.framework
        if framework is not None and framework.calm:
            require(
                framework.settings.slots_max is not None,
                f"job {job_id} timed out waiting for slots, although no slot limit is set",
            )

    def at_the_end(self) -> None:
        """Check that exactly the minimum number of workers remains at the end."""
        framework = self.world.framework
        if framework is None:
            return
        settings = framework.settings
        room = settings.slots_max
        minimum = (
            settings.minimum if room is None else min(settings.minimum, room // settings.slots)
        )
        there = len(self.world.plane.resources.task_managers)
        require(there == minimum, f"{there} TaskManagers remain, but the minimum is {minimum}")
        require(self.pending() == 0, "workers are still pending")
        alive = {m.name for m in self.world.managers if m.alive}
        require(
            alive == set(self.core.workers),
            f"live workers differ from the tracked workers: {alive}",
        )
