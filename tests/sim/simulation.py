"""Deterministic simulation of a cluster with virtual time and an unreliable network.

It runs the real JobManager and TaskManager state machines. One seeded random generator makes all
decisions, so the same seed reproduces the same run. `World` holds the actual state, which
`properties` compares with the JobManager's view.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster import job_slots
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import ExclusionSettings
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from flowyarn_engine.rpc.timers import Timers
from tests.sim.coordinators import Coordinators
from tests.sim.framework import Framework
from tests.sim.host_faults import HostFault
from tests.sim.storage import Storage
from tests.sim.task_manager import DEPOSED, EPOCH, Task, TaskManager
from tests.sim.workload import Job, random_jobs

#: Faults occur only before this time. The cluster must then settle by END_MS.
HEAL_MS = 30_000
END_MS = 110_000
#: The time at which a standalone cluster receives the slots that its jobs still lack.
RESUPPLY_MS = 70_000
SETTINGS = cp.Settings(
    heartbeat_interval_ms=1_000,
    heartbeat_timeout_ms=5_000,
    slot_request_timeout_ms=20_000,
)
#: The window is shorter than the time to notice a partition, which the JobManager must add.
EXCLUSIONS = ExclusionSettings(window_ms=4_000, timeout_ms=40_000, hosts_max=2)


class Connection:
    """A connection that is ordered and lossless while open, but may stall or break."""

    def __init__(self, world: World, number: int, manager: TaskManager) -> None:
        self.world = world
        self.number = number
        self.manager = manager
        self.epoch = world.plane.epoch
        self.open_below = True  # the TaskManager's view
        self.open_above = True  # the JobManager's view
        self.stalled_until = 0
        self._last = [0, 0]

    def _arrival(self, direction: int) -> int:
        world = self.world
        delay = world.rng.choice((0, 1, 1, 2, 5, 20, world.rng.randrange(200)))
        at = max(world.now + delay, self._last[direction], self.stalled_until)
        self._last[direction] = at
        return at

    def up(self, message: pb.ToJobManager, epoch: str = "") -> None:
        """Send a message from the TaskManager to the JobManager."""
        if not self.open_below:
            return
        message.epoch = epoch or self.epoch

        def arrive() -> None:
            if self.open_above:
                self.world.post(cp.Received(self.number, message, self.world.now))

        self.world.at(self._arrival(0), arrive)

    def down(self, message: pb.ToTaskManager, epoch: str = "") -> None:
        """Send a message from the JobManager to the TaskManager."""
        message.epoch = epoch or self.epoch

        def arrive() -> None:
            if self.open_below:
                self.manager.receive(self, message)

        self.world.at(self._arrival(1), arrive)

    def break_up(self, above_ms: int, below_ms: int) -> None:
        """Break the connection. Each side detects the break after its own delay."""
        self.world.later(above_ms, self.notice_above)
        self.world.later(below_ms, self.notice_below)

    def notice_above(self) -> None:
        if self.open_above:
            self.open_above = False
            self.world.post(cp.ConnectionEnded(self.number, "broken", self.world.now))

    def notice_below(self) -> None:
        if self.open_below:
            self.open_below = False
            self.manager.disconnected(self)

    def close_from_above(self) -> None:
        """Close the connection from the JobManager's side."""
        if self.open_above:
            self.open_above = False
            self.world.at(self._arrival(1), self.notice_below)
            self.world.post(cp.ConnectionEnded(self.number, "closed", self.world.now))


class Timer:
    """A scheduled action that can be canceled."""

    def __init__(self, action: Callable[[], None]) -> None:
        self.action = action

    def cancel(self) -> None:
        self.action = lambda: None


class World:
    """The simulated cluster and its virtual clock."""

    def __init__(self, seed: int) -> None:
        from tests.sim.checkpoint_properties import CheckpointProperties
        from tests.sim.placement_properties import PlacementProperties
        from tests.sim.properties import Properties
        from tests.sim.slot_properties import SlotProperties

        self.rng = Random(seed)
        self.now, self.end_ms = 0, END_MS
        self._queue: list[tuple[int, int, Timer]] = []
        self._sequence = 0
        self._posted: deque[cp.Event] = deque()
        self._handling = False
        self._timers = Timers(lambda key: self.post(cp.TimerFired(key, self.now)), self.call_later)
        self.managers: list[TaskManager] = []
        self.connections: dict[int, Connection] = {}
        self.tasks: dict[str, Task] = {}
        self.places: dict[tuple[str, str, int], Task] = {}
        self.causes: dict[str, list[pb.Failure]] = {}
        self.cancel_asked: dict[str, int] = {}
        self.coordinators: dict[str, Coordinators] = {}
        self.jobs: dict[str, Job] = {job.id: job for job in random_jobs(self.rng, HEAL_MS)}
        self.storages = {
            job.id: Storage(self, job) for job in self.jobs.values() if job.checkpoints is not None
        }
        self.host_fault = HostFault(self)
        #: The jobs in which a data connection between two live tasks has broken.
        self.disconnected_jobs: set[str] = set()
        self.properties = Properties(self)
        self.placement_properties = PlacementProperties(self)
        self.slot_properties = SlotProperties(self)
        self.checkpoint_properties = CheckpointProperties(self)
        #: The framework that starts TaskManagers, or None for standalone TaskManagers.
        self.framework = Framework(self) if self.rng.random() < 0.4 else None
        self.plane = self.new_plane(EPOCH)

    def new_plane(self, epoch: str) -> cp.ControlPlane:
        """Create the control plane of a new JobManager."""
        settings = SETTINGS
        if self.framework is not None:
            workers = self.framework.settings
            settings = replace(SETTINGS, workers=workers, slots_max=workers.slots_max)
        return cp.ControlPlane(
            settings,
            epoch,
            lambda graph: self.jobs[graph.job_id].strategy(self.rng),
            lambda graph: self.jobs[graph.job_id].checkpoints,
            lambda graph: EXCLUSIONS,
        )

    # ---------------------------------------------------------------- time

    def at(self, at_ms: int, action: Callable[[], None]) -> Timer:
        self._sequence += 1
        timer = Timer(action)
        heapq.heappush(self._queue, (at_ms, self._sequence, timer))
        return timer

    def later(self, delay_ms: int, action: Callable[..., None], *args: Any) -> Timer:
        return self.at(self.now + delay_ms, lambda: action(*args))

    def call_later(self, delay_s: float, action: Callable[..., None], *args: Any) -> Any:
        """Schedule an action, like `call_later` of an asyncio event loop."""
        return self.later(round(delay_s * 1000), action, *args)

    def faulty(self) -> bool:
        """Return whether faults may still be injected."""
        return self.now < HEAL_MS

    def run(self) -> None:
        """Run the simulation to its end, raising `Violation` if an invariant does not hold."""
        self.post(cp.Begin(0))
        for _ in range(self.rng.randrange(1, 5)):
            self.later(self.rng.randrange(2_000), self.come_by_itself)
        for job in self.jobs.values():
            self.later(job.submit_ms, self.submit, job)
            if job.cancel_ms is not None:
                self.later(job.cancel_ms, self.ask_cancel, job)
            for at_ms, savepoint in job.desired_state:
                self.later(at_ms, self.request_savepoint, job, savepoint)
        self.later(self.rng.randrange(1, 3_000), self.misfortune)
        self.later(RESUPPLY_MS, self.resupply)
        # Simulated jobs are small, so half of the runs force the batched deployment that large jobs
        # use.
        at_once = self.rng.choice([1, job_slots.DEPLOYED_AT_ONCE])
        with patch.object(job_slots, "DEPLOYED_AT_ONCE", at_once):
            while self._queue and self._queue[0][0] <= self.end_ms:
                self.now, _, timer = heapq.heappop(self._queue)
                timer.action()
        self.now = self.end_ms
        self.properties.at_the_end()
        self.checkpoint_properties.at_the_end()

    # ------------------------------------------------------------------ external events and faults

    def come_by_itself(self) -> None:
        """Start a standalone TaskManager, unless the simulation has a resource framework."""
        slots = self.rng.randrange(1, 5)
        if self.framework is None:
            self.start_standalone(slots)

    def resupply(self) -> None:
        """Add a TaskManager for jobs that have run, which may otherwise wait indefinitely."""
        masters = [master for master in self.plane.dispatcher.jobs() if master.has_run]
        slots = sum(self.plane.resources.pending_slots(master.job_id) for master in masters)
        if slots and self.framework is None:
            self.start_standalone(slots)

    def start_standalone(self, slots: int, host: str = "") -> None:
        """Start a standalone TaskManager, by default on a host of its own."""
        name = f"tm{len(self.managers)}"
        self.managers.append(TaskManager(self, name, slots, host or f"host-{name}"))

    def start_worker(self, name: str, host: str) -> TaskManager:
        """Start a TaskManager on behalf of the resource framework."""
        assert self.framework is not None
        manager = TaskManager(self, name, self.framework.settings.slots, host)
        self.managers.append(manager)
        return manager

    def new_connection(self, manager: TaskManager) -> Connection:
        connection = Connection(self, len(self.connections) + 1, manager)
        self.connections[connection.number] = connection
        return connection

    def submit(self, job: Job) -> None:
        self.post(cp.SubmitJob(job.graph, self.now))
        if self.rng.random() < 0.2:  # A client that received no response resubmits the job.
            self.later(self.rng.randrange(1, 10_000), self.post_again, job)

    def post_again(self, job: Job) -> None:
        self.properties.expect_rejection(job.id)
        self.post(cp.SubmitJob(job.graph, self.now))
        self.properties.check_rejected(job.id)

    def ask_cancel(self, job: Job) -> None:
        self.cancel_asked.setdefault(job.id, self.now)
        if job.is_suspended:
            reason = pb.Failure(error_class="JobSuspended", message="the cluster is shutting down")
            self.post(cp.SuspendJob(job.id, reason, self.now))
        else:
            self.post(cp.CancelJob(job.id, self.now))

    def request_savepoint(self, job: Job, savepoint: Savepoint) -> None:
        """Request a savepoint, a stop with a savepoint, or rescaling."""
        master = self.plane.dispatcher.job(job.id)
        if master is None or master.status.is_terminal_state():
            return
        if not master.executions.all_in(ExecutionState.RUNNING) and self.rng.random() < 0.9:
            self.later(300, self.request_savepoint, job, savepoint)
        else:
            self.checkpoint_properties.pending_requests.add(savepoint.request_id)
            self.post(cp.RequestSavepoint(job.id, savepoint, self.now))

    def misfortune(self) -> None:
        """Inject a random fault and schedule the next one, until `HEAL_MS`."""
        if not self.faulty():
            return
        self.later(self.rng.randrange(1, 6_000), self.misfortune)
        alive = [manager for manager in self.managers if manager.alive]
        if not alive:
            return
        manager = self.rng.choice(alive)
        connection = manager.connection
        fate = self.rng.choice(("slot", "slot", "crash", "vanish", "break", "stall", "deposed"))
        slots = [slot for manager in alive for slot in manager.slots.values()]
        if fate == "slot" and slots:
            # A slot whose tasks have all finished is easily overlooked.
            done = [s for s in slots if s.tasks and not any(t.alive for t in s.tasks.values())]
            slot = self.rng.choice(done if done and self.rng.random() < 0.7 else slots)
            slot.end("killed by SIGKILL")
        elif fate in ("crash", "vanish") and connection is not None:
            # A killed process breaks its connection immediately, but a lost host does not.
            if fate == "crash":
                manager.crash_connected()
            else:
                manager.crash()
                connection.stalled_until = self.end_ms + 1
            self.later(self.rng.randrange(100, 3_000), self.come_by_itself)
        elif fate == "break" and connection is not None:
            connection.break_up(self.rng.randrange(3_000), self.rng.randrange(3_000))
        elif fate == "stall" and connection is not None:
            connection.stalled_until = self.now + self.rng.randrange(1, 12_000)
        elif fate == "deposed" and connection is not None:
            self.deposed_speaks(manager, connection)

    def strike(self, job_id: str) -> None:
        """Inject a fault just after a checkpoint is published, when faults are most harmful."""
        slots = [slot for manager in self.managers for slot in manager.slots.values()]
        own_slots = [slot for slot in slots if slot.job_id == job_id]
        # On a TaskManager without sources, the next barrier can arrive before this checkpoint's
        # completion notification.
        deaf = [
            slot.manager.connection for slot in own_slots if not slot.manager.has_sources(job_id)
        ]
        connection = self.rng.choice(deaf) if deaf else None
        if connection is not None and self.rng.random() < 0.7:
            until_ms = self.now + self.rng.randrange(1_000, 4_000)
            connection.stalled_until = max(connection.stalled_until, until_ms)
        elif own_slots:
            self.later(self.rng.randrange(100), self.rng.choice(own_slots).end, "killed by SIGKILL")
        if self.rng.random() < 0.2:
            self.later(self.rng.randrange(500), self.ask_cancel, self.jobs[job_id])

    def deposed_speaks(self, manager: TaskManager, connection: Connection) -> None:
        """Deliver stale messages to and from a deposed leader."""
        for allocation_id in manager.slots:
            free = pb.FreeSlot(allocation_id=allocation_id, reason="requested by a previous leader")
            connection.down(pb.ToTaskManager(free_slot=free), epoch=DEPOSED)
        tasks = [task for slot in manager.slots.values() for task in slot.tasks.values()]
        if tasks:
            task = self.rng.choice(tasks)
            reason = pb.Failure(error_class="Old", message="meant for another leader")
            attempt = task.deployment.attempt
            state = pb.TaskState(attempt=attempt, state=pb.FAILED, failure=reason)
            update = pb.TaskStateUpdate(job_id=task.job.id, state=state)
            connection.up(pb.ToJobManager(task_state=update), epoch=DEPOSED)

    # --------------------------------------------------------------------------- actual task state

    def cause(self, job_id: str, reason: pb.Failure) -> None:
        """Record a valid failure cause for a job."""
        self.causes.setdefault(job_id, []).append(reason)

    def write_results(self, deployment: pb.TaskDeployment) -> list[pb.ShuffleResult]:
        """Write the shuffle files of a finished task. Pipelined jobs have none."""
        return []

    def consumers(self, producer: Task) -> list[Task]:
        return [
            task
            for task in self.tasks.values()
            if task.job is producer.job and producer.place in task.producers
        ]

    def takes_checkpoints(self, job_id: str) -> bool:
        """Return whether a job restarts from its own checkpoints, without duplicating results."""
        settings = self.jobs[job_id].checkpoints
        return settings is not None and settings.enabled and not settings.on_demand

    def coordinators_state(self, job_id: str) -> str:
        """Return the state of a job's latest coordinators, or "" if it never had any."""
        coordinators = self.coordinators.get(job_id)
        return coordinators.state if coordinators else ""

    def producers_of(self, task: Task) -> list[Task]:
        """Return the producers of a task that have been deployed."""
        return [self.places[producer] for producer in task.producers if producer in self.places]

    def data_ended(self, task: Task) -> None:
        """Notify a task's consumers that its output has ended."""
        for consumer in self.consumers(task):
            self.finish_if_fed(consumer)

    def finish_if_fed(self, task: Task) -> None:
        if task.state != pb.RUNNING:
            return
        fed = [self.places.get(producer) for producer in task.producers]
        if all(producer is not None and producer.through for producer in fed):
            self.later(self.rng.randrange(1, 100), task.end_data)

    def task_vanished(self, task: Task) -> None:
        """Fail the peers of a task that ended before its output was complete."""
        if task.state == pb.FINISHED:
            return
        if task.alive:
            task.state = pb.FAILED
        for peer in self.consumers(task) + self.producers_of(task):
            if peer.alive:
                self.later(self.peer_delay_ms(), peer.lost_peer, task)

    def peer_delay_ms(self) -> int:
        """Return the time until a task notices that its peer has ended."""
        return self.rng.randrange(1, 200)

    def break_data_connection(self, task: Task, peer: Task) -> None:
        """Fail `task` because it has noticed that its connection to a live peer is broken."""
        if task.alive and peer.alive:
            self.disconnected_jobs.add(task.job.id)
            task.lost_peer(peer, "is unreachable")

    # ------------------------------------------------------------------ the JobManager's I/O layer

    def post(self, event: cp.Event) -> None:
        self._posted.append(event)
        if self._handling:
            return
        self._handling = True
        try:
            while self._posted:
                event = self._posted.popleft()
                self.properties.before(event)
                self.checkpoint_properties.before(event)
                commands = self.plane.handle(event)
                self.placement_properties.saw(event, commands)
                for command in commands:
                    self.execute(command)
                self.properties.after(event)
        finally:
            self._handling = False

    def see(self, command: cp.Command) -> None:
        self.properties.saw(command)
        self.checkpoint_properties.saw(command)

    def execute(self, command: cp.Command) -> None:
        self.see(command)
        match command:
            case cp.Send():
                connection = self.connections[command.connection]
                if connection.open_above:
                    connection.down(command.message)
            case cp.Disconnect():
                self.connections[command.connection].close_from_above()
            case StartTimer() | StopTimer():
                self._timers.execute(command)
            case jm.StartCoordinators():
                started = Coordinators(self, command.job_id, command.message)
                self.coordinators[command.job_id] = started
            case jm.StopCoordinators():
                self.coordinators[command.job_id].stop(command)
            case jm.ToCoordinators():
                self.coordinators[command.job_id].handle_message(command.message)
            case jm.UseStorage():
                self.storages[command.job_id].use(command.action)
            case jm.Collected():
                self.later(self.rng.randrange(300), self.post, cp.ChunkFetched(command.event))
            case dispatching.RejectJob():
                self.properties.refused(command.job_id)
            case working.RequestWorker():
                assert self.framework is not None
                self.framework.request(command)
            case working.ReleaseWorker():
                assert self.framework is not None
                self.framework.release(command)
