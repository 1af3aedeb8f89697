"""A simulated TaskManager with the real slot state machine and randomly behaving tasks.

The simulation holds the actual state of processes and tasks. The state machine decides which
changes are reported to the JobManager, and when.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.network.producers import ChannelKey, Producers
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from flowyarn_engine.rpc.timers import Timers
from flowyarn_engine.taskmanager import slots as core
from tests.sim.task_checkpoints import TaskCheckpoints
from tests.sim.workload import Job

if TYPE_CHECKING:
    from tests.sim.simulation import Connection, World

#: The epochs of the current leader and of a deposed leader.
EPOCH = "e2"
DEPOSED = "e1"
GRACE_MS = 500


@dataclass(eq=False)
class Task:
    """An execution attempt in a slot."""

    deployment: pb.TaskDeployment
    job: Job
    slot: Slot
    state: int = pb.DEPLOYING
    #: Whether the user function ignores cancellation.
    hangs: bool = False
    cancelled: bool = False
    completes: bool = False
    checkpoints: TaskCheckpoints | None = None

    def __post_init__(self) -> None:
        source = {edge.index: edge.source for edge in self.deployment.edges}
        #: The input channels, each with the ID of its producer's slot, and their producers.
        self.channels: list[tuple[str, ChannelKey]] = []
        self.producers: list[tuple[str, str, int]] = []
        for channel in self.slot.producers.channels(self.deployment):
            slot_id = self.slot.slot_id if channel.address is None else channel.address.slot_id
            self.channels.append((slot_id, channel.key))
            self.producers.append((slot_id, source[channel.key[1]], channel.key[0]))
        if self.deployment.HasField("checkpointing"):
            self.checkpoints = TaskCheckpoints(self)

    @property
    def world(self) -> World:
        return self.slot.manager.world

    @property
    def id(self) -> str:
        return self.deployment.attempt.id

    @property
    def subtask(self) -> tuple[str, str, int]:
        attempt = self.deployment.attempt
        return (self.job.id, attempt.vertex_id, attempt.subtask_index)

    @property
    def place(self) -> tuple[str, str, int]:
        """The key by which consumers identify this task. A slot's process runs a subtask once."""
        attempt = self.deployment.attempt
        return (self.slot.slot_id, attempt.vertex_id, attempt.subtask_index)

    @property
    def alive(self) -> bool:
        return self.state in (pb.DEPLOYING, pb.INITIALIZING, pb.RUNNING)

    @property
    def through(self) -> bool:
        """Whether the task has sent all its data to its consumers."""
        return self.state == pb.FINISHED or bool(self.checkpoints and self.checkpoints.data_ended)

    def enter(self, state: int, reason: pb.Failure | None = None) -> None:
        """Transition to a new state and report it."""
        if not self.alive:
            return
        world = self.slot.manager.world
        if state == pb.FINISHED and self.job.graph.shuffle_directory:
            self.send_operator_events()  # a sink sends its committables when it finishes
        self.state = state
        if reason is not None:
            world.cause(self.job.id, reason)
        self.say(state, reason)
        if state == pb.INITIALIZING:
            world.later(world.rng.randrange(1, 100), self.enter, pb.RUNNING)
        elif state == pb.RUNNING:
            self.begin()
        elif state == pb.FINISHED:
            world.data_ended(self)
        elif state == pb.FAILED:
            world.task_vanished(self)

    def say(self, state: int, reason: pb.Failure | None = None) -> None:
        update = pb.TaskState(attempt=self.deployment.attempt, state=state, failure=reason)
        if state == pb.FINISHED:
            update.results.extend(self.world.write_results(self.deployment))
        self.slot.say(pb.FromSlot(task_state=update))

    def begin(self) -> None:
        world = self.slot.manager.world
        rng = world.rng
        if world.faulty() and rng.random() < self.job.failure_rate:
            world.later(rng.randrange(1, 3_000), self.fail)
        world.host_fault.task_started(self)
        self.resume()
        world.later(rng.randrange(1, 2_000), self.send_events)

    def resume(self) -> None:
        """Start or resume processing until the data ends."""
        world = self.slot.manager.world
        if not self.deployment.vertex.is_source:
            world.finish_if_fed(self)
        elif not self.job.endless:
            world.later(world.rng.randrange(1, 5_000), self.end_data)

    def end_data(self) -> None:
        """Finish the task at the end of its data, or keep it alive for checkpoints."""
        if self.checkpoints is None:
            self.enter(pb.FINISHED)
        elif self.checkpoints.held_by is not None:
            return
        elif self.state == pb.RUNNING and not self.through:
            self.checkpoints.end_data()
            self.world.data_ended(self)

    def fail(self) -> None:
        if self.slot.manager.world.faulty():
            text = f"user error {self.id}"
            self.enter(pb.FAILED, pb.Failure(error_class="ValueError", message=text, traceback="T"))

    def lost_peer(self, peer: Task, problem: str = "is gone") -> None:
        """Fail because the data connection to `peer` has ended."""
        reason = pb.Failure(
            error_class="DataConnectionError",
            message=f"peer of {self.id} {problem}",
            peer=peer.slot.manager.name,
        )
        self.enter(pb.FAILED, reason)

    def cancel(self) -> None:
        if self.cancelled or self.hangs or not self.alive:
            return
        self.cancelled = True
        world = self.slot.manager.world
        ends = self.deployment.vertex.is_source and not (self.job.endless or self.checkpoints)
        if ends and self.state == pb.RUNNING and world.rng.random() < 0.3:
            self.enter(pb.FINISHED)  # The task was about to finish anyway.
        elif world.rng.random() < 0.1:  # The task must finalize its results first.
            self.completes = True
            self.say(pb.CANCELING)
            world.later(world.rng.randrange(1, 5_000), self.enter, pb.CANCELED)
        else:
            world.later(world.rng.randrange(1, GRACE_MS), self.enter, pb.CANCELED)

    def send_events(self) -> None:
        if self.alive:
            self.send_operator_events()
            self.world.later(self.world.rng.randrange(500, 4_000), self.send_events)

    def send_operator_events(self) -> None:
        attempt = self.deployment.attempt
        for operator in self.deployment.vertex.operators:
            collects = operator.kind == COLLECT_KIND and self.checkpoints is None
            if collects or operator.has_coordinator:
                event = pb.OperatorEvent(
                    job_id=self.job.id,
                    operator_id=operator.id,
                    subtask_index=attempt.subtask_index,
                    attempt_number=attempt.attempt_number,
                    payload=self.id.encode(),
                )
                self.slot.say(pb.FromSlot(operator_event=event))


@dataclass(eq=False)
class Slot:
    """A slot's process."""

    manager: TaskManager
    allocation_id: str
    index: int
    slot_id: str
    job_id: str
    dead: bool = False
    tasks: dict[str, Task] = field(default_factory=dict)
    producers: Producers = field(default_factory=Producers)
    _heard_ms: int = 0

    @property
    def freeing(self) -> bool:
        """Whether the TaskManager is releasing this slot or has already released it."""
        allocation = self.manager.core.slots.get(self.allocation_id)
        return allocation is None or allocation.state is core.TaskSlotState.RELEASING

    def post_event(self, event: core.Event) -> None:
        """Deliver an event to the TaskManager, preserving order."""
        world = self.manager.world
        self._heard_ms = max(self._heard_ms, world.now + world.rng.choice((0, 0, 1, 20)))
        world.at(self._heard_ms, lambda: self.manager.post(event))

    def say(self, message: pb.FromSlot) -> None:
        if not self.dead:
            self.post_event(
                core.ProcessMessage(self.allocation_id, message, self.manager.world.now)
            )

    def receive(self, message: pb.ToSlot) -> None:
        if self.dead:
            return
        world = self.manager.world
        match message.WhichOneof("message"):
            case "slot_addresses":
                self.producers.locate(message.slot_addresses)
            case "deploy_tasks":
                world.slot_properties.deployed(self)
                for deployment in message.deploy_tasks.tasks:
                    task = Task(deployment, world.jobs[self.job_id], self)
                    task.hangs = world.rng.random() < 0.05
                    self.tasks[task.id] = world.tasks[task.id] = world.places[task.place] = task
                    world.later(world.rng.randrange(1, 100), task.enter, pb.INITIALIZING)
            case "cancel_tasks":
                for attempt_id in message.cancel_tasks.attempt_ids:
                    self.tasks[attempt_id].cancel()
            case "operator_event":
                world.properties.event_for_task(self, message.operator_event)
            case (
                "trigger_checkpoint" | "notify_checkpoint" | "end_sources" | "close_tasks"
            ) as kind:
                for attempt_id in getattr(message, kind).attempt_ids:
                    task = self.tasks[attempt_id]
                    assert task.checkpoints is not None, (
                        "the task does not participate in checkpoints"
                    )
                    task.checkpoints.handle(message)
            case "shutdown" if world.rng.random() < 0.9:  # Otherwise, the process hangs.
                world.later(world.rng.randrange(1, GRACE_MS), self.leave)

    def ready(self) -> None:
        address = pb.DataAddress(slot_id=self.slot_id, task_manager=self.manager.name)
        self.say(pb.FromSlot(ready=pb.SlotReady(address=address)))

    def cannot_start(self) -> None:
        reason = pb.Failure(error_class="ZygoteError", message=f"no environment {self.slot_id}")
        self.say(pb.FromSlot(failed=pb.SlotFailed(reason=reason)))
        self.end("failed to start")

    def leave(self) -> None:
        """Shut down gracefully on request."""
        for task in self.tasks.values():
            task.enter(pb.CANCELED)
        self.end("exit code 0")

    def end(self, reason: str) -> None:
        """Terminate the process and its tasks, and notify the TaskManager."""
        if not self.dead:
            self.die()
            self.post_event(
                core.ProcessEnded(self.allocation_id, f"{self.slot_id} ended: {reason}")
            )

    def die(self) -> None:
        self.dead = True
        for task in self.tasks.values():
            self.manager.world.task_vanished(task)


class TaskManager:
    """A TaskManager process that drives the state machine, like `taskmanager.task_executor`."""

    def __init__(self, world: World, name: str, slots: int, host: str) -> None:
        self.world = world
        self.host = host
        self.slot_count = slots
        self.name = name
        info = pb.TaskManagerInfo(resource_id=name, host=host, slots=slots)
        self.core = core.TaskSlotTable(info, GRACE_MS)
        self.timers = Timers(
            lambda key: self.post(core.TimerFired(key, world.now)), world.call_later
        )
        #: The slot processes whose exit the TaskManager has not yet observed.
        self.slots: dict[str, Slot] = {}
        self.alive = True
        self.connection: Connection | None = None
        self.connect()

    def has_sources(self, job_id: str) -> bool:
        """Return whether any source task of a job runs on this TaskManager."""
        tasks = [task for slot in self.slots.values() for task in slot.tasks.values()]
        return any(task.job.id == job_id and task.deployment.vertex.is_source for task in tasks)

    def connect(self) -> None:
        if self.alive:
            self.connection = self.world.new_connection(self)
            self.post(core.Connected(self.connection.epoch))

    def disconnected(self, connection: Connection) -> None:
        if connection is self.connection:
            self.post(core.ReleaseAll("the connection was lost"))

    def receive(self, connection: Connection, message: pb.ToTaskManager) -> None:
        if connection is not self.connection or not self.alive:
            return
        if message.WhichOneof("message") not in ("shutdown", "refused", "registered"):
            self.post(core.Received(message, self.world.now))
        elif not message.HasField("registered") and self.world.framework is not None:
            self.crash_connected()

    def post(self, event: core.Event) -> None:
        if not self.alive:
            return
        if isinstance(event, core.ProcessEnded):
            del self.slots[event.allocation_id]
        commands = self.core.handle(event)
        self.world.slot_properties.heard(self, event, commands)
        for command in commands:
            self.world.slot_properties.saw(self, command)
            self.execute(command)

    def execute(self, command: core.Command) -> None:
        world = self.world
        match command:
            case core.Send():
                assert self.connection is not None
                self.connection.up(command.message)
                of_tasks = command.message.WhichOneof("message") in ("task_state", "for_job")
                if of_tasks and world.faulty() and world.rng.random() < 0.1:
                    # duplicate message
                    delay = world.rng.choice((0, 10, world.rng.randrange(5_000)))
                    world.later(delay, self.connection.up, command.message)
            case core.StartProcess():
                slot = Slot(
                    self, command.allocation_id, command.index, command.slot_id, command.job.job_id
                )
                self.slots[slot.allocation_id] = slot
                fails = world.faulty() and world.rng.random() < 0.02
                fails |= world.host_fault.affects("slots", self.host)
                step = slot.cannot_start if fails else slot.ready
                world.later(world.rng.randrange(1, 200), step)
            case core.ToProcess():
                self.slots[command.allocation_id].receive(command.message)
            case core.KillProcess():
                world.later(0, self.slots[command.allocation_id].end, "killed by SIGKILL")
            case StartTimer() | StopTimer():
                self.timers.execute(command)
            case core.AllReleased():
                world.later(world.rng.randrange(1, 300), self.connect)

    def crash(self) -> None:
        """Kill the process and its slots."""
        self.alive = False
        for slot in self.slots.values():
            slot.die()
        self.slots.clear()

    def crash_connected(self) -> None:
        """Kill the process and break its connection."""
        if not self.alive:
            return
        self.crash()
        if self.connection is not None:
            self.connection.break_up(self.world.rng.randrange(50), 0)
        if self.world.framework is not None:
            self.world.framework.manager_ended(self, "exit code 137")
