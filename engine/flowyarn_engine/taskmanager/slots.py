"""The state machine that manages a TaskManager's slots and the tasks in them.

It turns events into commands and uses no clock or I/O. It provides these guarantees:

- A slot process is offered once, and not at all if its slot was freed in the meantime.
- A task's terminal state is reported at most once, regardless of its origin.
- Cancellation always completes. If user code hangs, its slot process is killed, unless the slot
  runs in the user's own process.
- A slot becomes free only when its process has exited.
- Only messages from the leader that this TaskManager registered with are accepted.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from msgspec import Struct, field

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.system.addresses import is_wildcard
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure
from flowyarn_engine.rpc.exit_hints import exit_hint
from flowyarn_engine.rpc.routes import JOB_MANAGER_HOST, DataHosts
from flowyarn_engine.rpc.slot_addresses import replace_host
from flowyarn_engine.taskmanager.diagnostics.watchdog import mark_blocked

#: The interval at which cancellation is resent to a task that is still running, because user code
#: may swallow `TaskCancelled`.
CANCEL_RESEND_INTERVAL_MS: Final = 250
#: The time that a canceled or failed task may take to finalize its output, such as open files,
#: before its process is killed. The time counts from the start of finalization and may extend
#: beyond the cancellation grace period. Finalizing a sink's file on HDFS can take half a second.
COMPLETION_MS_MAX: Final = 10_000
#: The minimum interval at which task metrics from the slots trigger a report to the JobManager, in
#: addition to heartbeats.
STATISTICS_INTERVAL_MS: Final = 1_000

_TERMINAL: Final = (pb.FINISHED, pb.CANCELED, pb.FAILED)

# ------------------------------------------------------------------------------------- events


class Connected(Struct, frozen=True):
    """An event indicating that this TaskManager connected to the leader of `epoch`."""

    epoch: str
    hosts: DataHosts = DataHosts()


class Received(Struct, frozen=True):
    """The JobManager sent a message."""

    message: pb.ToTaskManager
    at_ms: int


class ReleaseAll(Struct, frozen=True):
    """An event that releases all slots of this TaskManager.

    It occurs when the JobManager connection is lost or the TaskManager is stopping. Later
    JobManager messages are ignored.
    """

    reason: str


class ProcessMessage(Struct, frozen=True):
    """A slot's process sent a message."""

    allocation_id: str
    message: pb.FromSlot
    at_ms: int


class ProcessEnded(Struct, frozen=True):
    """A slot process exited or failed to start. All of its messages precede this event."""

    allocation_id: str
    exit_reason: str


class TimerFired(Struct, frozen=True):
    """A timer fired."""

    key: TimerKey
    at_ms: int


Event = Connected | Received | ReleaseAll | ProcessMessage | ProcessEnded | TimerFired

# ----------------------------------------------------------------------------------- commands


class Send(Struct, frozen=True):
    """A command to send a message to the JobManager.

    If the message is a heartbeat, `TaskExecutor` adds the memory usage before sending it.
    """

    message: pb.ToJobManager


class StartProcess(Struct, frozen=True):
    """Start a slot process. Later commands for the slot are queued until it has started."""

    allocation_id: str
    index: int
    slot_id: str
    job: pb.JobInformation


class ToProcess(Struct, frozen=True):
    """Send a message to a slot's process."""

    allocation_id: str
    message: pb.ToSlot


class KillProcess(Struct, frozen=True):
    """Kill a slot process immediately."""

    allocation_id: str


class AllReleased(Struct, frozen=True):
    """Signal that `ReleaseAll` has completed and no slots remain."""


Command = Send | StartProcess | ToProcess | KillProcess | StartTimer | StopTimer | AllReleased

# ------------------------------------------------------------------------------------ the core


class TaskSlotState(Enum):
    """The lifecycle state of a slot, named as in Flink."""

    ALLOCATED = "ALLOCATED"  # the slot's process is being started
    ACTIVE = "ACTIVE"  # the slot was offered to the JobManager and accepts tasks
    RELEASING = "RELEASING"  # the slot's process is shutting down


class TaskSlot(Struct, eq=False):
    """An allocated slot.

    Attributes:
        index: The zero-based index of the slot in the TaskManager.
        slot_id: The ID of the slot process, unique in the cluster.
        attempts: The execution attempts that have not terminated, by ID.
        cancelling: The deadline in milliseconds of each attempt that is being canceled.
        completes_until_ms: The deadline for the slot's tasks to finalize their output.
        metrics: The latest metrics of each task.
        failure: The reason that the process is terminating, if it is known in advance.
        successor: The job for which to start a new process after the current process exits.
    """

    index: int
    allocation_id: str
    slot_id: str
    job_id: str
    state: TaskSlotState = TaskSlotState.ALLOCATED
    attempts: dict[str, pb.ExecutionAttempt] = field(default_factory=dict)
    cancelling: dict[str, int] = field(default_factory=dict)
    completes_until_ms: int = 0
    metrics: dict[str, pb.TaskMetrics] = field(default_factory=dict)
    failure: pb.Failure | None = None
    successor: pb.JobInformation | None = None

    @property
    def timer(self) -> TimerKey:
        """The key of the timer that resends cancellations or kills the slot process."""
        return ("slot", self.allocation_id)


class TaskSlotTable:
    """The state machine for the slots of a TaskManager.

    Args:
        info: The identity of this TaskManager.
        grace_ms: The time that functions may take to close (`task.cancellation.grace`).
        killable: Whether slots run in separate processes instead of the user's process.

    Attributes:
        slots: The allocated slots, by allocation ID.
    """

    def __init__(self, info: pb.TaskManagerInfo, grace_ms: int, killable: bool = True) -> None:
        self.slots: dict[str, TaskSlot] = {}
        self._info = info
        self._grace_ms = grace_ms
        self._killable = killable
        self._epoch = ""
        self._hosts = DataHosts()
        self._releasing = False
        self._processes = 0
        self._statistics_due_ms = 0
        self._commands: list[Command] = []

    def handle(self, event: Event) -> list[Command]:
        """Process an event and return the commands that the caller must execute in order."""
        match event:
            case Connected():
                self._epoch, self._hosts = event.epoch, event.hosts
                register = pb.Register(info=self._info, job_manager_address=event.hosts.control)
                self._send_to_job_manager(pb.ToJobManager(register=register))
            case Received():
                if event.message.epoch == self._epoch:
                    self._received(event.message, event.at_ms)
            case ReleaseAll():
                self._epoch = ""
                self._releasing = True
                for slot in self.slots.values():
                    self._release(slot, event.reason)
            case ProcessMessage():
                self._on_slot_message(self.slots[event.allocation_id], event.message, event.at_ms)
            case ProcessEnded():
                self._ended(self.slots.pop(event.allocation_id), event.exit_reason)
            case TimerFired():
                self._timer_fired(self.slots[event.key[1]], event.at_ms)
        if self._releasing and not self.slots:
            self._releasing = False
            self._commands.append(AllReleased())
        commands, self._commands = self._commands, []
        return commands

    def _send_to_job_manager(self, message: pb.ToJobManager) -> None:
        if self._epoch:
            self._commands.append(Send(message))

    # ------------------------------------------------------------------------- JobManager messages

    def _received(self, message: pb.ToTaskManager, at_ms: int) -> None:
        match message.WhichOneof("message"):
            case "allocate_slot":
                self._allocate(message.allocate_slot.allocation_id, message.allocate_slot.job)
            case "free_slot":
                if slot := self.slots.get(message.free_slot.allocation_id):
                    self._release(slot, message.free_slot.reason)
            case "deploy_tasks":
                if slot := self._active(message.deploy_tasks.allocation_id):
                    tasks = message.deploy_tasks.tasks
                    slot.attempts.update((task.attempt.id, task.attempt) for task in tasks)
                    self._to_process(slot, pb.ToSlot(deploy_tasks=message.deploy_tasks))
            case "cancel_tasks":
                if slot := self._active(message.cancel_tasks.allocation_id):
                    for attempt_id in message.cancel_tasks.attempt_ids:
                        if attempt_id in slot.attempts:
                            slot.cancelling.setdefault(attempt_id, at_ms + self._grace_ms)
                    self._enforce_cancellation(slot, at_ms)
            case "slot_addresses":
                located = replace_host(
                    message.slot_addresses, JOB_MANAGER_HOST, self._hosts.job_manager
                )
                addresses = pb.ToSlot(slot_addresses=located)
                for slot in map(self._active, self.slots):
                    if slot is not None and slot.job_id == message.slot_addresses.job_id:
                        self._to_process(slot, addresses)
            case "for_slot":
                if slot := self._active(message.for_slot.allocation_id):
                    self._to_process(slot, message.for_slot.message)
            case "heartbeat":
                self._report(message.heartbeat.sequence)

    def _active(self, allocation_id: str) -> TaskSlot | None:
        slot = self.slots.get(allocation_id)
        return slot if slot is not None and slot.state is TaskSlotState.ACTIVE else None

    def _allocate(self, allocation_id: str, job: pb.JobInformation) -> None:
        """Allocate a slot to a job and start the slot's process.

        If the allocation already exists, the job is restarting, and the slot's process is replaced.
        """
        if slot := self.slots.get(allocation_id):
            self._release(slot, "the job is restarting", successor=job)
            return
        used_indexes = {slot.index for slot in self.slots.values()}
        free = [index for index in range(self._info.slots) if index not in used_indexes]
        if free:
            self._start(free[0], allocation_id, job)
            return
        text = f"none of the {self._info.slots} slots of {self._info.resource_id} is free"
        reason = failure("NoResourceError", text, location=self._info.host)
        lost = pb.SlotLost(allocation_id=allocation_id, reason=reason)
        self._send_to_job_manager(pb.ToJobManager(slot_lost=lost))

    # ------------------------------------------------------------------ processes

    def _start(self, index: int, allocation_id: str, job: pb.JobInformation) -> None:
        self._processes += 1
        slot_id = f"{self._info.resource_id}-{index}-{allocation_id[:8]}-{self._processes}"
        self.slots[allocation_id] = TaskSlot(index, allocation_id, slot_id, job.job_id)
        self._commands.append(StartProcess(allocation_id, index, slot_id, job))

    def _release(
        self, slot: TaskSlot, reason: str, successor: pb.JobInformation | None = None
    ) -> None:
        """Shut down a slot process, and kill it if the grace period expires."""
        slot.successor = successor
        if slot.state is TaskSlotState.RELEASING:
            return
        starting = slot.state is TaskSlotState.ALLOCATED
        slot.state = TaskSlotState.RELEASING
        # Kill a slot that is still starting without a grace period, because it runs no user code
        # yet.
        if starting and self._killable:
            self._commands.append(KillProcess(slot.allocation_id))
            return
        self._to_process(slot, pb.ToSlot(shutdown=pb.Shutdown(reason=reason)))
        if self._killable:
            self._commands.append(StartTimer(slot.timer, self._grace_ms))

    def _timer_fired(self, slot: TaskSlot, at_ms: int) -> None:
        if slot.state is not TaskSlotState.RELEASING:
            self._enforce_cancellation(slot, at_ms)
        elif at_ms < slot.completes_until_ms:
            self._commands.append(StartTimer(slot.timer, slot.completes_until_ms - at_ms))
        else:
            self._commands.append(KillProcess(slot.allocation_id))

    def _ended(self, slot: TaskSlot, exit_reason: str) -> None:
        self._commands.append(StopTimer(slot.timer))
        if slot.successor is not None:
            self._start(slot.index, slot.allocation_id, slot.successor)
            return
        reason = slot.failure or failure("SlotLost", exit_reason, hint=exit_hint(exit_reason))
        reason.location = reason.location or self._info.host
        lost = pb.SlotLost(
            allocation_id=slot.allocation_id,
            slot_id=slot.slot_id,
            reason=reason,
            expected=slot.state is TaskSlotState.RELEASING,
        )
        self._send_to_job_manager(pb.ToJobManager(slot_lost=lost))

    def _to_process(self, slot: TaskSlot, message: pb.ToSlot) -> None:
        self._commands.append(ToProcess(slot.allocation_id, message))

    # ------------------------------------------------------------------------------- slot messages

    def _on_slot_message(self, slot: TaskSlot, message: pb.FromSlot, at_ms: int) -> None:
        content = message.WhichOneof("message")
        if content == "failed":
            slot.failure = message.failed.reason
        elif content == "task_state" and message.task_state.state == pb.CANCELING:
            slot.completes_until_ms = at_ms + COMPLETION_MS_MAX
        elif slot.state is TaskSlotState.RELEASING:
            pass  # ignore messages from a slot that is being released
        elif content == "ready":
            self._offer(slot, message.ready)
        elif content == "task_state":
            self._task_state(slot, message.task_state)
        elif content in ("metrics", "blocked"):
            slot.metrics.update((task.attempt_id, task) for task in message.metrics.tasks)
            if content == "blocked":
                self._blocked(slot, message.blocked)
            # Report statistics more often than heartbeats, for users who are monitoring a job.
            if at_ms >= self._statistics_due_ms:
                self._statistics_due_ms = at_ms + STATISTICS_INTERVAL_MS
                self._report(sequence=0)
        else:
            if content == "process_paused":
                message.process_paused.allocation_id = slot.allocation_id
            self._send_to_job_manager(
                pb.ToJobManager(for_job=pb.ForJob(job_id=slot.job_id, message=message))
            )

    def _blocked(self, slot: TaskSlot, blocked: pb.Blocked) -> None:
        for attempt_id in blocked.attempt_ids or slot.attempts:
            if attempt_id in slot.attempts:
                # Start from empty metrics, because a task that is blocked in `open` has not
                # reported any yet.
                metrics = pb.TaskMetrics(
                    attempt_id=attempt_id, io={"input_watermark": NO_TIMESTAMP}
                )
                metrics.CopyFrom(slot.metrics.get(attempt_id, metrics))
                mark_blocked(metrics, blocked.call)
                slot.metrics[attempt_id] = metrics

    def _offer(self, slot: TaskSlot, ready: pb.SlotReady) -> None:
        slot.state = TaskSlotState.ACTIVE
        if self._hosts.advertised:
            ready.address.host = self._hosts.advertised
        elif is_wildcard(ready.address.host):
            ready.address.host = self._info.host
        offer = pb.SlotOffer(
            allocation_id=slot.allocation_id,
            slot_id=slot.slot_id,
            job_id=slot.job_id,
            address=ready.address,
            pid=ready.pid,
        )
        self._send_to_job_manager(pb.ToJobManager(slot_allocated=pb.SlotAllocated(offer=offer)))

    def _report(self, sequence: int) -> None:
        """Send a heartbeat with the latest metrics of all tasks."""
        tasks = [task for slot in self.slots.values() for task in slot.metrics.values()]
        heartbeat = pb.TaskManagerHeartbeat(sequence=sequence, tasks=tasks)
        self._send_to_job_manager(pb.ToJobManager(heartbeat=heartbeat))

    # ------------------------------------------------------------------ tasks

    def _task_state(self, slot: TaskSlot, state: pb.TaskState) -> None:
        """Forward a task's state to the JobManager, unless a terminal state was already
        reported.
        """
        attempt_id = state.attempt.id
        if attempt_id not in slot.attempts:
            return
        if state.state in _TERMINAL:
            # Send the final operator metrics before they are removed. The task-level metrics are
            # included in the state update below.
            if attempt_id in slot.metrics:
                self._report(sequence=0)
            self._remove_attempt(slot, attempt_id)
        update = pb.TaskStateUpdate(job_id=slot.job_id, state=state)
        self._send_to_job_manager(pb.ToJobManager(task_state=update))

    def _remove_attempt(self, slot: TaskSlot, attempt_id: str) -> None:
        del slot.attempts[attempt_id]
        slot.cancelling.pop(attempt_id, None)
        slot.metrics.pop(attempt_id, None)

    def _enforce_cancellation(self, slot: TaskSlot, at_ms: int) -> None:
        """Send or resend cancellation requests, or kill the process if the grace period has
        expired.
        """
        if not slot.cancelling:
            return
        remaining_ms = max(min(slot.cancelling.values()), slot.completes_until_ms) - at_ms
        if remaining_ms <= 0:
            self._force_cancel(slot)
            return
        cancel = pb.CancelTasks(allocation_id=slot.allocation_id, attempt_ids=slot.cancelling)
        self._to_process(slot, pb.ToSlot(cancel_tasks=cancel))
        self._commands.append(StartTimer(slot.timer, min(CANCEL_RESEND_INTERVAL_MS, remaining_ms)))

    def _force_cancel(self, slot: TaskSlot) -> None:
        """Kill a slot process whose tasks did not stop within the cancellation grace period.

        The tasks that were being canceled are reported as canceled. Any other tasks in the process
        are lost. A slot that runs in the user's own process is never killed, so the threads of its
        canceled tasks are abandoned instead.
        """
        grace = f"task.cancellation.grace ({self._grace_ms} ms)"
        slot.failure = failure("SlotKilled", f"canceled tasks did not stop within {grace}")
        self._commands.append(KillProcess(slot.allocation_id))
        for attempt_id in sorted(slot.cancelling):
            attempt = slot.attempts[attempt_id]
            self._task_state(slot, pb.TaskState(attempt=attempt, state=pb.CANCELED))
