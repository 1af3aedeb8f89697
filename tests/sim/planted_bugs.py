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
        lambda *args: [one for one in original(*args) if not isinstance(one, kind)],
    )


# ---------------------------------------------------------------------------- execution graph


@plant(OperatorEvents, "_live")
def events_of_dead_attempts_are_passed_on(original: Any, self: OperatorEvents, event: Any) -> Any:
    return self._executions.of_operator(event.operator_id, event.subtask_index)


@plant(ExecutionGraph, "reset")
def reports_of_dead_attempts_count(
    original: Any, self: ExecutionGraph, subtasks: Any, *rest: Any
) -> None:
    old = [(s.current.attempt.id, s) for s in subtasks]
    original(self, subtasks, *rest)
    for attempt_id, subtask in old:
        self._by_attempt[attempt_id] = subtask


@plant(ExecutionGraph, "report")
def a_failure_while_cancelling_is_dropped(
    original: Any, self: ExecutionGraph, attempt_id: str, state: ExecutionState, *rest: Any
) -> Report | None:
    subtask = self.current(attempt_id)
    cancelling = subtask and subtask.current.state is ExecutionState.CANCELING
    if cancelling and state is ExecutionState.FAILED:
        return None
    return original(self, attempt_id, state, *rest)


@plant(ExecutionGraph, "report")
def a_finish_while_cancelling_is_dropped(
    original: Any, self: ExecutionGraph, attempt_id: str, state: ExecutionState, *rest: Any
) -> Report | None:
    subtask = self.current(attempt_id)
    cancelling = subtask and subtask.current.state is ExecutionState.CANCELING
    if cancelling and state is ExecutionState.FINISHED:
        return None
    return original(self, attempt_id, state, *rest)


@plant(ExecutionGraph, "in_slot")
def a_lost_slot_does_not_end_cancelled_tasks(
    original: Any, self: ExecutionGraph, allocation_id: str
) -> Any:
    return [
        subtask
        for subtask in original(self, allocation_id)
        if subtask.current.state is not ExecutionState.CANCELING
    ]


@plant(ExecutionGraph, "cancel")
def tasks_that_wait_for_slots_are_not_cancelled(
    original: Any, self: ExecutionGraph, subtasks: Any, at_ms: int
) -> Any:
    return original(self, [s for s in subtasks if s.current.state.alive], at_ms)


@plant(ExecutionGraph, "_new_execution")
def a_new_attempt_has_the_old_number(
    original: Any, self: Any, vertex_id: str, index: int, number: int, *others: Any
) -> Any:
    execution = original(self, vertex_id, index, number, *others)
    execution.attempt.attempt_number = 0
    return execution


# ----------------------------------------------------------------------------------- scheduler


@plant(channels, "producers_of")
def rescale_wires_neighbours_wrongly(
    original: Any, consumer: int, producers: int, consumers: int, pointwise: bool
) -> range:
    if pointwise and producers < consumers:
        return range(consumer % producers, consumer % producers + 1)
    return original(consumer, producers, consumers, pointwise)


@plant(job_slots.JobSlots, "cancel_tasks")
def a_line_that_restarts_takes_all_with_it(
    original: Any, self: Any, at_ms: int, part: Any = None
) -> Any:
    return original(self, at_ms)


@plant(job_slots, "required_slots")
def a_group_gets_as_many_slots_as_its_first_vertex_needs(original: Any, graph: Any, *_: Any) -> Any:
    first: dict[str, int] = {}
    for vertex in graph.vertices:
        first.setdefault(vertex.slot_sharing_group, vertex.parallelism)
    return [scheduler.SlotKey(g, i) for g, width in first.items() for i in range(width)]


# ------------------------------------------------------------------------------------ failover


@plant(FixedDelay, "handle")
def attempts_are_not_counted(original: Any, self: FixedDelay, event: Any) -> Any:
    self._used = 0
    return original(self, event)


@plant(JobMaster, "_stop_tasks")
def a_restart_does_not_wait_for_its_delay_to_be_stopped(
    original: Any, self: JobMaster, status: JobStatus, at_ms: int
) -> None:
    self._enter(status, at_ms)
    self._commands += self._slots.cancel_tasks(at_ms)


# ----------------------------------------------------------------------------------- slot pool


@plant(SlotPool, "_offered")
def one_slot_is_taken_for_all(original: Any, self: SlotPool, event: SlotOffered) -> Any:
    if self.owns(event.allocation_id):
        self._awaited = {self.key(event.allocation_id)}
    return original(self, event)


answer("a_lost_slot_stays_in_the_pool", SlotPool, "_forget", None)
answer("slots_are_not_given_back", SlotPool, "_release", [])


@plant(SlotPool, "_release")
def only_slots_that_are_there_are_given_back(original: Any, self: SlotPool, slots: Any) -> Any:
    return original(self, [slot for slot in slots if slot.state is SlotState.ACTIVE])


@plant(SlotPool, "_require")
def a_restarted_job_keeps_its_processes(original: Any, self: SlotPool, event: SlotsRequired) -> Any:
    if not all(self.slot(key) for key in event.keys):
        return original(self, event)
    return [SlotsComplete()]


without("new_processes_are_not_asked_for", SlotPool, "_require", RenewSlots)


# ---------------------------------------------------------------------------- resource manager


@plant(ResourceManager, "_release")
def a_slot_is_free_before_its_process_is_gone(
    original: Any, self: ResourceManager, allocation_ids: Any, reason: str
) -> Any:
    commands = original(self, allocation_ids, reason)
    for manager in self.task_managers.values():
        for allocation_id in set(allocation_ids) & set(manager.allocations):
            del manager.allocations[allocation_id]
    return commands


@plant(ResourceManager, "_gone")
def jobs_do_not_hear_of_a_lost_task_manager(
    original: Any, self: ResourceManager, resource_id: str, reason: Any
) -> list[Any]:
    self.task_managers.pop(resource_id, None)
    return []


@plant(ResourceManager, "_allocated")
def a_freed_slot_that_comes_late_is_offered(
    original: Any, self: ResourceManager, event: Any
) -> Any:
    manager = self.task_managers.get(event.resource_id)
    allocation = manager.allocations.get(event.offer.allocation_id) if manager else None
    if allocation is not None and allocation.state is AllocationState.FREEING:
        allocation.enter(AllocationState.ALLOCATED)
    return original(self, event)


@plant(ResourceManager, "_ended")
def a_slot_that_did_not_start_is_forgotten(original: Any, self: ResourceManager, event: Any) -> Any:
    manager = self.task_managers.get(event.resource_id)
    known = manager.allocations.get(event.allocation_id) if manager else None
    starting = known is not None and known.state is AllocationState.ALLOCATING
    return [] if starting else original(self, event)


@plant(ResourceManager, "_ended")
def the_end_of_a_replaced_process_counts(original: Any, self: ResourceManager, event: Any) -> Any:
    return original(self, replace(event, slot_id=""))


answer("requests_never_time_out", ResourceManager, "_timed_out", [])


@plant(ResourceManager, "_serve")
def a_job_gets_the_slots_it_can_have(original: Any, self: ResourceManager) -> Any:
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
def a_job_is_finished_when_one_task_is(
    original: Any, self: ExecutionGraph, *states: ExecutionState
) -> bool:
    return any(subtask.current.state in states for subtask in self.subtasks())


answer("a_lost_peer_is_reason_enough", JobFailures, "explain", None)


@plant(JobMaster, "_settle")
def a_job_finishes_before_its_coordinators(original: Any, self: JobMaster, at_ms: int) -> None:
    alive, self._coordinators.alive = self._coordinators.alive, False
    original(self, at_ms)
    self._coordinators.alive = alive


@plant(JobMaster, "_run")
def tasks_restart_without_coordinators(original: Any, self: JobMaster, *given: Any) -> None:
    original(self, *given)
    if self.restarts:
        self._commands = [one for one in self._commands if not isinstance(one, StartCoordinators)]


@plant(JobMaster, "_coordinators_ended")
def the_death_of_coordinators_is_not_survived(
    original: Any, self: JobMaster, event: CoordinatorsEnded
) -> None:
    if event.reason is None or not self._coordinators.alive:
        original(self, event)
        return
    self._coordinators.alive = False
    self._fail(FailureRecord(event.reason, event.at_ms))


@plant(JobMaster, "_failed")
def results_come_again_after_a_restart(original: Any, self: JobMaster, *given: Any) -> None:
    self._collected = False
    original(self, *given)


answer("coordinators_of_an_earlier_try_live_on", JobCoordinators, "end", [])
answer("an_attempt_sends_events_before_it_is_introduced", OperatorEvents, "introduce", [])


@plant(ExecutionGraph, "cancel")
def only_running_tasks_receive_cancellation(
    original: Any, self: ExecutionGraph, subtasks: Any, at_ms: int
) -> Any:
    subtasks = list(subtasks)
    running = {s for s in subtasks if s.current.state is ExecutionState.RUNNING}
    return [s for s in original(self, subtasks, at_ms) if s in running]


# ------------------------------------------------------------------- dispatcher, control plane


@plant(Dispatcher, "judge")
def the_same_job_runs_twice(
    original: Any, self: Dispatcher, graph: Any, recovered: Any = None
) -> Accept:
    return Accept(graph, recovered)


@plant(cp.ControlPlane, "_received")
def messages_for_another_leader_count(
    original: Any, self: cp.ControlPlane, event: cp.Received
) -> None:
    message = pb.ToJobManager()
    message.CopyFrom(event.message)
    message.epoch = self.epoch
    original(self, cp.Received(event.connection, message, event.at_ms))


@plant(cp.ControlPlane, "_lost")
def the_end_of_an_old_connection_ends_the_new_one(
    original: Any, self: cp.ControlPlane, resource_id: str, why: str
) -> None:
    connection = self._connection_of[resource_id]
    original(self, resource_id, why)
    if why == "it connected again":
        self._resource_on[connection] = resource_id


deaf("a_broken_connection_is_left_to_the_heartbeat", cp.ControlPlane, cp.ConnectionEnded)


@plant(HeartbeatMonitor, "__init__")
def silence_is_never_noticed(original: Any, self: Any, timeout_ms: int) -> None:
    original(self, 10**9)


deaf("signs_of_life_are_not_taken", HeartbeatMonitor, HeartbeatReceived)


# ------------------------------------------------------------------------- slots of TaskManagers


@plant(TaskSlotTable, "_offer")
def a_slot_is_offered_twice(
    original: Any, self: TaskSlotTable, slot: TaskSlot, ready: pb.SlotReady
) -> None:
    original(self, slot, ready)
    original(self, slot, ready)


@plant(TaskSlotTable, "_said")
def a_freed_slot_still_answers(
    original: Any, self: TaskSlotTable, slot: TaskSlot, message: pb.FromSlot, at_ms: int
) -> None:
    state, slot.state = slot.state, TaskSlotState.ACTIVE
    original(self, slot, message, at_ms)
    slot.state = state


@plant(TaskSlotTable, "_said")
def results_are_not_completed(
    original: Any, self: TaskSlotTable, slot: TaskSlot, message: pb.FromSlot, at_ms: int
) -> None:
    if message.task_state.state != pb.CANCELING:
        original(self, slot, message, at_ms)


answer("the_end_of_a_task_is_told_twice", TaskSlotTable, "_forget", None)


@plant(TaskSlotTable, "handle")
def a_deposed_leader_is_obeyed(original: Any, self: TaskSlotTable, event: slots.Event) -> Any:
    if isinstance(event, slots.Received):
        event.message.epoch = self._epoch
    return original(self, event)


answer("cancelled_user_code_that_hangs_is_waited_for", TaskSlotTable, "_force_cancel", None)


@plant(TaskSlotTable, "_timer_fired")
def a_slot_that_does_not_end_is_waited_for(
    original: Any, self: TaskSlotTable, slot: TaskSlot, at_ms: int
) -> None:
    if slot.state is not TaskSlotState.RELEASING:
        original(self, slot, at_ms)


@plant(TaskSlotTable, "handle")
def a_task_manager_comes_back_before_its_slots_are_gone(
    original: Any, self: TaskSlotTable, event: slots.Event
) -> Any:
    commands = original(self, event)
    early = isinstance(event, slots.ReleaseAll) and self.slots
    return [*commands, slots.AllReleased()] if early else commands


# ------------------------------------------------------------------------------------- workers


answer("workers_on_their_way_are_not_counted", Workers, "_pending", [])
answer("the_limit_of_slots_is_forgotten", Workers, "_room", 1 << 30)


@plant(Workers, "_idle_too_long")
def idle_workers_of_the_minimum_are_given_back(original: Any, self: Workers, worker: Worker) -> Any:
    return self._release(worker, "idle for too long")


deaf("used_workers_are_given_back_as_idle", Workers, WorkerUsed)
deaf("idle_workers_are_kept_for_ever", Workers, WorkerIdle)
deaf("a_lost_worker_is_not_replaced", Workers, WorkerLost)
deaf("a_container_that_died_young_is_waited_for", Workers, WorkerEnded)
without("a_worker_that_never_registers_is_waited_for", Workers, "_allocated", StartTimer)
answer("whoever_comes_late_is_taken_in", Workers, "knows", True)
answer("failed_starts_are_repeated_at_once", Workers, "_start_failed", [])
without(
    "after_too_many_failed_starts_nothing_is_asked_for_again", Workers, "_start_failed", StartTimer
)
without("requests_that_nobody_needs_are_not_taken_back", Workers, "settle", ReleaseWorker)
answer("a_released_worker_still_gets_slots", cp.ControlPlane, "_send_home", None)
