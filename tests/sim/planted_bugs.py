"""Planted bugs that the simulation must detect. Each one patches a state machine.

These mutations test the simulation itself. Add any bug that was introduced, or nearly introduced,
in the real code.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Any

from msgspec.structs import replace

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.graph import channels
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.dispatcher import Accept, Dispatcher
from flowyarn_engine.jobmanager.control.lost_task_managers import CONNECTION_BROKE
from flowyarn_engine.jobmanager.jobmaster import job_slots, scheduler
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, Report
from flowyarn_engine.jobmanager.jobmaster.job_coordinators import JobCoordinators
from flowyarn_engine.jobmanager.jobmaster.job_failures import JobFailures
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    CoordinatorsEnded,
    FailureRecord,
    StartCoordinators,
)
from flowyarn_engine.jobmanager.jobmaster.operator_events import OperatorEvents
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import FixedDelay
from flowyarn_engine.jobmanager.jobmaster.slot_pool import (
    RenewSlots,
    SlotOffered,
    SlotPool,
    SlotsComplete,
    SlotsRequired,
    SlotState,
)
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.resourcemanager.resource_manager import (
    AllocationState,
    ResourceManager,
)
from flowyarn_engine.jobmanager.resourcemanager.workers import (
    ReleaseWorker,
    Worker,
    WorkerEnded,
    WorkerIdle,
    WorkerLost,
    Workers,
    WorkerUsed,
)
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer
from flowyarn_engine.rpc.heartbeat import HeartbeatMonitor, HeartbeatReceived
from flowyarn_engine.taskmanager import slots
from flowyarn_engine.taskmanager.slots import TaskSlot, TaskSlotState, TaskSlotTable

#: The patch for each bug name, as (owner, method name, faulty replacement).
PLANTED_BUGS: dict[str, tuple[Any, str, Callable[..., Any]]] = {}


def plant(
    owner: Any, method: str, bugs: dict[str, tuple[Any, str, Callable[..., Any]]] = PLANTED_BUGS
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Register a faulty method, which receives the original method as its first argument."""

    def decorate(bug: Callable[..., Any]) -> Callable[..., Any]:
        original = getattr(owner, method)

        def wrong(*args: Any, **kwargs: Any) -> Any:
            return bug(original, *args, **kwargs)

        bugs[bug.__name__] = (owner, method, wrong)
        return bug

    return decorate


def answer(name: str, owner: Any, method: str, result: Any) -> None:
    """Register a bug in which a method only returns a copy of `result`."""
    PLANTED_BUGS[name] = (owner, method, lambda *args, **kwargs: copy(result))


def deaf(name: str, owner: Any, kind: type) -> None:
    """Register a bug in which a state machine ignores events of type `kind`."""
    original = owner.handle
    PLANTED_BUGS[name] = (
        owner,
        "handle",
        lambda self, event: [] if isinstance(event, kind) else original(self, event),
    )


def without(name: str, owner: Any, method: str, kind: type) -> None:
    """Register a bug in which a method drops its commands of type `kind`."""
    original = getattr(owner, method)
    PLANTED_BUGS[name] = (
        owner,
        method,
        lambda *args: [command for command in original(*args) if not isinstance(command, kind)],
    )


# ---------------------------------------------------------------------------- execution graph


@plant(OperatorEvents, "_live")
def events_of_dead_attempts_are_forwarded(original: Any, self: OperatorEvents, event: Any) -> Any:
    return self._executions.of_operator(event.operator_id, event.subtask_index)


@plant(ExecutionGraph, "reset")
def reports_of_dead_attempts_are_accepted(
    original: Any, self: ExecutionGraph, subtasks: Any, *rest: Any
) -> None:
    old = [(s.current.attempt.id, s) for s in subtasks]
    original(self, subtasks, *rest)
    for attempt_id, subtask in old:
        self._by_attempt[attempt_id] = subtask


@plant(ExecutionGraph, "report")
def failure_during_cancellation_is_dropped(
    original: Any, self: ExecutionGraph, attempt_id: str, state: ExecutionState, *rest: Any
) -> Report | None:
    subtask = self.current(attempt_id)
    cancelling = subtask and subtask.current.state is ExecutionState.CANCELING
    if cancelling and state is ExecutionState.FAILED:
        return None
    return original(self, attempt_id, state, *rest)


@plant(ExecutionGraph, "report")
def finish_during_cancellation_is_dropped(
    original: Any, self: ExecutionGraph, attempt_id: str, state: ExecutionState, *rest: Any
) -> Report | None:
    subtask = self.current(attempt_id)
    cancelling = subtask and subtask.current.state is ExecutionState.CANCELING
    if cancelling and state is ExecutionState.FINISHED:
        return None
    return original(self, attempt_id, state, *rest)


@plant(ExecutionGraph, "in_slot")
def slot_loss_skips_canceling_tasks(original: Any, self: ExecutionGraph, allocation_id: str) -> Any:
    return [
        subtask
        for subtask in original(self, allocation_id)
        if subtask.current.state is not ExecutionState.CANCELING
    ]


@plant(ExecutionGraph, "cancel")
def tasks_waiting_for_slots_are_not_canceled(
    original: Any, self: ExecutionGraph, subtasks: Any, at_ms: int
) -> Any:
    return original(self, [s for s in subtasks if s.current.state.alive], at_ms)


@plant(ExecutionGraph, "_new_execution")
def attempt_number_is_not_incremented(
    original: Any, self: Any, vertex_id: str, index: int, number: int, *others: Any
) -> Any:
    execution = original(self, vertex_id, index, number, *others)
    execution.attempt.attempt_number = 0
    return execution


# ----------------------------------------------------------------------------------- scheduler


@plant(channels, "producers_of")
def rescale_connects_wrong_producers(
    original: Any, consumer: int, producers: int, consumers: int, pointwise: bool
) -> range:
    if pointwise and producers < consumers:
        return range(consumer % producers, consumer % producers + 1)
    return original(consumer, producers, consumers, pointwise)


@plant(job_slots.JobSlots, "cancel_tasks")
def region_restart_cancels_all_tasks(original: Any, self: Any, at_ms: int, part: Any = None) -> Any:
    return original(self, at_ms)


@plant(job_slots, "required_slots")
def slot_sharing_group_is_sized_by_first_vertex(original: Any, graph: Any, *_: Any) -> Any:
    first: dict[str, int] = {}
    for vertex in graph.vertices:
        first.setdefault(vertex.slot_sharing_group, vertex.parallelism)
    return [scheduler.SlotKey(g, i) for g, width in first.items() for i in range(width)]


# ------------------------------------------------------------------------------------ failover


@plant(FixedDelay, "handle")
def restart_attempts_are_not_counted(original: Any, self: FixedDelay, event: Any) -> Any:
    self._used = 0
    return original(self, event)


@plant(JobMaster, "_stop_tasks")
def job_terminates_without_stopping_restart_timer(
    original: Any, self: JobMaster, status: JobStatus, at_ms: int
) -> None:
    self._enter(status, at_ms)
    self._commands += self._slots.cancel_tasks(at_ms)


# ----------------------------------------------------------------------------------- slot pool


@plant(SlotPool, "_offered")
def first_offer_completes_slot_request(original: Any, self: SlotPool, event: SlotOffered) -> Any:
    if self.owns(event.allocation_id):
        self._awaited = {self.key(event.allocation_id)}
    return original(self, event)


answer("lost_slot_stays_in_pool", SlotPool, "_discard", None)
answer("slots_are_not_released", SlotPool, "_release", [])


@plant(SlotPool, "_release")
def only_active_slots_are_released(original: Any, self: SlotPool, slots: Any) -> Any:
    return original(self, [slot for slot in slots if slot.state is SlotState.ACTIVE])


@plant(SlotPool, "_require")
def restarted_job_reuses_processes(original: Any, self: SlotPool, event: SlotsRequired) -> Any:
    if not all(self.slot(key) for key in event.keys):
        return original(self, event)
    return [SlotsComplete()]


without("new_processes_are_not_requested", SlotPool, "_require", RenewSlots)


# ---------------------------------------------------------------------------- resource manager


@plant(ResourceManager, "_release")
def slot_is_freed_before_process_exits(
    original: Any, self: ResourceManager, allocation_ids: Any, reason: str
) -> Any:
    commands = original(self, allocation_ids, reason)
    for manager in self.task_managers.values():
        for allocation_id in set(allocation_ids) & set(manager.allocations):
            del manager.allocations[allocation_id]
    return commands


@plant(ResourceManager, "_remove_task_manager")
def jobs_are_not_notified_of_lost_task_manager(
    original: Any, self: ResourceManager, resource_id: str, reason: Any
) -> list[Any]:
    self.task_managers.pop(resource_id, None)
    return []


@plant(ResourceManager, "_allocated")
def freed_slot_is_offered_after_late_allocation(
    original: Any, self: ResourceManager, event: Any
) -> Any:
    manager = self.task_managers.get(event.resource_id)
    allocation = manager.allocations.get(event.offer.allocation_id) if manager else None
    if allocation is not None and allocation.state is AllocationState.FREEING:
        allocation.enter(AllocationState.ALLOCATED)
    return original(self, event)


@plant(ResourceManager, "_ended")
def slot_start_failure_is_ignored(original: Any, self: ResourceManager, event: Any) -> Any:
    manager = self.task_managers.get(event.resource_id)
    allocation = manager.allocations.get(event.allocation_id) if manager else None
    starting = allocation is not None and allocation.state is AllocationState.ALLOCATING
    return [] if starting else original(self, event)


@plant(ResourceManager, "_ended")
def exit_of_replaced_process_is_not_ignored(
    original: Any, self: ResourceManager, event: Any
) -> Any:
    return original(self, replace(event, slot_id=""))


answer("requests_never_time_out", ResourceManager, "_timed_out", [])


@plant(ResourceManager, "_serve")
def slots_are_allocated_partially(original: Any, self: ResourceManager) -> Any:
    """Allocate slots partially, so that two jobs can deadlock with half of their slots each."""
    for job_id, pending in list(self._pending.items()):
        free = self.free_slots()
        if 0 < free < len(pending):
            self._pending[job_id] = pending[:free]
            commands = original(self)
            self._pending[job_id] = pending[free:]
            return commands
    return original(self)


# ---------------------------------------------------------------------------------- job master


@plant(ExecutionGraph, "all_in")
def job_finishes_with_first_finished_task(
    original: Any, self: ExecutionGraph, *states: ExecutionState
) -> bool:
    return any(subtask.current.state in states for subtask in self.subtasks())


answer("lost_peer_is_reported_as_root_cause", JobFailures, "explain", None)


@plant(JobMaster, "_settle")
def job_finishes_before_coordinators(original: Any, self: JobMaster, at_ms: int) -> None:
    alive, self._coordinators.alive = self._coordinators.alive, False
    original(self, at_ms)
    self._coordinators.alive = alive


@plant(JobMaster, "_run")
def tasks_restart_without_coordinators(original: Any, self: JobMaster, *args: Any) -> None:
    original(self, *args)
    if self.restarts:
        self._commands = [
            command for command in self._commands if not isinstance(command, StartCoordinators)
        ]


@plant(JobMaster, "_coordinators_ended")
def coordinator_failure_is_not_recovered(
    original: Any, self: JobMaster, event: CoordinatorsEnded
) -> None:
    if event.reason is None or not self._coordinators.alive:
        original(self, event)
        return
    self._coordinators.alive = False
    self._fail(FailureRecord(event.reason, event.at_ms))


@plant(JobMaster, "_failed")
def restart_duplicates_collected_results(original: Any, self: JobMaster, *args: Any) -> None:
    self._collected = False
    original(self, *args)


answer("coordinators_of_previous_run_are_not_stopped", JobCoordinators, "end", [])
answer("attempt_sends_events_before_subtask_ready", OperatorEvents, "notify_ready", [])


@plant(ExecutionGraph, "cancel")
def only_running_tasks_receive_cancellation(
    original: Any, self: ExecutionGraph, subtasks: Any, at_ms: int
) -> Any:
    subtasks = list(subtasks)
    running = {s for s in subtasks if s.current.state is ExecutionState.RUNNING}
    return [s for s in original(self, subtasks, at_ms) if s in running]


# ------------------------------------------------------------------- dispatcher, control plane


@plant(Dispatcher, "judge")
def duplicate_job_is_accepted(
    original: Any, self: Dispatcher, graph: Any, recovered: Any = None
) -> Accept:
    return Accept(graph, recovered)


@plant(cp.ControlPlane, "_received")
def messages_for_another_leader_are_accepted(
    original: Any, self: cp.ControlPlane, event: cp.Received
) -> None:
    message = pb.ToJobManager()
    message.CopyFrom(event.message)
    message.epoch = self.epoch
    original(self, cp.Received(event.connection, message, event.at_ms))


@plant(cp.ControlPlane, "_lost")
def closing_old_connection_drops_new_connection(
    original: Any, self: cp.ControlPlane, resource_id: str, reason: str, **flags: bool
) -> None:
    connection = self._connection_of[resource_id]
    original(self, resource_id, reason, **flags)
    if reason in (CONNECTION_BROKE, "it was restarted"):
        self._resource_on[connection] = resource_id


deaf("broken_connection_is_ignored", cp.ControlPlane, cp.ConnectionEnded)


@plant(HeartbeatMonitor, "__init__")
def heartbeats_never_time_out(original: Any, self: Any, timeout_ms: int) -> None:
    original(self, 10**9)


deaf("heartbeats_are_ignored", HeartbeatMonitor, HeartbeatReceived)


# ------------------------------------------------------------------------- slots of TaskManagers


@plant(TaskSlotTable, "_offer")
def slot_is_offered_twice(
    original: Any, self: TaskSlotTable, slot: TaskSlot, ready: pb.SlotReady
) -> None:
    original(self, slot, ready)
    original(self, slot, ready)


@plant(TaskSlotTable, "_on_slot_message")
def messages_of_freed_slot_are_forwarded(
    original: Any, self: TaskSlotTable, slot: TaskSlot, message: pb.FromSlot, at_ms: int
) -> None:
    state, slot.state = slot.state, TaskSlotState.ACTIVE
    original(self, slot, message, at_ms)
    slot.state = state


@plant(TaskSlotTable, "_on_slot_message")
def results_are_not_completed(
    original: Any, self: TaskSlotTable, slot: TaskSlot, message: pb.FromSlot, at_ms: int
) -> None:
    if message.task_state.state != pb.CANCELING:
        original(self, slot, message, at_ms)


answer("terminal_task_state_is_reported_twice", TaskSlotTable, "_remove_attempt", None)


@plant(TaskSlotTable, "handle")
def messages_from_deposed_leader_are_accepted(
    original: Any, self: TaskSlotTable, event: slots.Event
) -> Any:
    if isinstance(event, slots.Received):
        event.message.epoch = self._epoch
    return original(self, event)


answer("hanging_task_is_not_force_canceled", TaskSlotTable, "_force_cancel", None)


@plant(TaskSlotTable, "_timer_fired")
def slot_release_never_times_out(
    original: Any, self: TaskSlotTable, slot: TaskSlot, at_ms: int
) -> None:
    if slot.state is not TaskSlotState.RELEASING:
        original(self, slot, at_ms)


@plant(TaskSlotTable, "handle")
def task_manager_reregisters_before_slots_exit(
    original: Any, self: TaskSlotTable, event: slots.Event
) -> Any:
    commands = original(self, event)
    early = isinstance(event, slots.ReleaseAll) and self.slots
    return [*commands, slots.AllReleased()] if early else commands


# ------------------------------------------------------------------------------------- workers


answer("pending_workers_are_not_counted", Workers, "_pending", [])
answer("slot_limit_is_ignored", Workers, "_remaining_capacity", 1 << 30)


@plant(Workers, "_idle_too_long")
def idle_workers_are_released_below_minimum(original: Any, self: Workers, worker: Worker) -> Any:
    return self._release(worker, "idle for too long")


deaf("busy_workers_are_released_as_idle", Workers, WorkerUsed)
deaf("idle_workers_are_never_released", Workers, WorkerIdle)
deaf("lost_worker_is_not_replaced", Workers, WorkerLost)
deaf("container_exit_before_registration_is_ignored", Workers, WorkerEnded)
without("worker_registration_never_times_out", Workers, "_allocated", StartTimer)
answer("unknown_workers_can_register", Workers, "knows", True)
answer("failed_starts_are_retried_without_delay", Workers, "_start_failed", [])
without("requests_never_resume_after_failed_starts", Workers, "_start_failed", StartTimer)
without("surplus_worker_requests_are_not_canceled", Workers, "settle", ReleaseWorker)
answer("released_worker_still_receives_allocations", cp.ControlPlane, "_send_home", None)
