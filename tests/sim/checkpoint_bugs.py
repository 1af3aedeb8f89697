"""Planted checkpointing bugs that the simulation must detect. See planted_bugs.py."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator
from flowyarn_engine.checkpoint.messages import Published, Savepoint
from flowyarn_engine.jobmanager.jobmaster import job_checkpoints, job_master
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import CoordinatorsEnded, FailureRecord
from flowyarn_engine.jobmanager.jobmaster.slot_pool import SlotPool
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.jobmaster.storage_messages import DiscardSavepoint
from tests.sim.planted_bugs import plant

CHECKPOINT_BUGS: dict[str, tuple[Any, str, Callable[..., Any]]] = {}


@plant(JobMaster, "_deploy_when_ready", CHECKPOINT_BUGS)
def tasks_are_deployed_before_storage_is_opened(
    original: Any, self: JobMaster, at_ms: int, ready: bool = False
) -> None:
    original(self, at_ms, True)


@plant(JobMaster, "_deploy_when_ready", CHECKPOINT_BUGS)
def tasks_are_deployed_before_coordinators_are_ready(
    original: Any, self: JobMaster, at_ms: int, ready: bool = False
) -> None:
    original(self, at_ms, ready or self._coordinators.alive)


@plant(JobCheckpoints, "is_current", CHECKPOINT_BUGS)
def response_for_previous_run_is_accepted(original: Any, self: JobCheckpoints, run: int) -> bool:
    return True


@plant(JobCheckpoints, "opened", CHECKPOINT_BUGS)
def restart_ignores_restored_state(
    original: Any, self: JobCheckpoints, event: Any, at_ms: int
) -> None:
    original(self, replace(event, state=None), at_ms)


@plant(JobCheckpoints, "opened", CHECKPOINT_BUGS)
def restart_reuses_previously_restored_checkpoint(
    original: Any, self: JobCheckpoints, event: Any, at_ms: int
) -> None:
    if self._core is None or self.restored is None:
        original(self, event, at_ms)


@plant(JobCheckpoints, "opened", CHECKPOINT_BUGS)
def checkpoint_ids_are_reused_after_restart(
    original: Any, self: JobCheckpoints, event: Any, at_ms: int
) -> None:
    self._core = None
    original(self, replace(event, next_id=1), at_ms)


@plant(JobCheckpoints, "start_coordinators", CHECKPOINT_BUGS)
def restored_results_are_not_committed(original: Any, self: JobCheckpoints, specs: Any) -> Any:
    start = original(self, specs)
    start.recover = False
    return start


@plant(JobCheckpoints, "handle", CHECKPOINT_BUGS)
def collected_results_are_lost_when_job_stops(
    original: Any, self: JobCheckpoints, event: Any
) -> Any:
    if isinstance(event, Published) and self._core is not None and self._core.pending is None:
        self._collected = []
    return original(self, event)


@plant(job_checkpoints, "collected", CHECKPOINT_BUGS)
def client_receives_duplicate_results(original: Any, executions: Any, metadata: Any, _: int) -> Any:
    return original(executions, metadata, 0)


@plant(CheckpointCoordinator, "_acknowledged", CHECKPOINT_BUGS)
def results_are_committed_before_they_are_published(
    original: Any, self: CheckpointCoordinator, pending: Any, event: Any
) -> None:
    original(self, pending, event)
    if pending.publishing:
        self._published(pending, event)


@plant(CheckpointCoordinator, "_published", CHECKPOINT_BUGS)
def pending_checkpoint_is_treated_as_final(
    original: Any, self: CheckpointCoordinator, pending: Any, event: Any
) -> None:
    pending.last = self._input_ended
    original(self, pending, event)


@plant(CheckpointCoordinator, "_timer_fired", CHECKPOINT_BUGS)
def checkpoint_starts_while_another_is_pending(
    original: Any, self: CheckpointCoordinator, at_ms: int
) -> None:
    self.pending = None
    original(self, at_ms)


@plant(JobCheckpoints, "_when_all_ended", CHECKPOINT_BUGS)
def job_ends_without_final_checkpoint(original: Any, self: JobCheckpoints, at_ms: int) -> Any:
    committing, self._committing, self._collects = self._committing, set(), False
    outcomes = original(self, at_ms)
    self._committing = committing
    return outcomes


@plant(JobCheckpoints, "_when_all_ended", CHECKPOINT_BUGS)
def job_ends_when_first_task_reaches_end_of_data(
    original: Any, self: JobCheckpoints, at_ms: int
) -> Any:
    if self._ended:
        self._ended.update(subtask.current.attempt.id for subtask in self._executions.subtasks())
    return original(self, at_ms)


@plant(job_checkpoints, "_to_tasks", CHECKPOINT_BUGS)
def dead_tasks_receive_checkpoint_messages(original: Any, subtasks: Any, make: Any) -> Any:
    subtasks = list(subtasks)
    dead = [
        subtask.current for subtask in subtasks if subtask.current.state is ExecutionState.FAILED
    ]
    for execution in dead:
        execution.state = ExecutionState.RUNNING
    messages = original(subtasks, make)
    for execution in dead:
        execution.state = ExecutionState.FAILED
    return messages


@plant(JobMaster, "_coordinators_ended", CHECKPOINT_BUGS)
def coordinator_failure_while_draining_loses_results(
    original: Any, self: JobMaster, event: CoordinatorsEnded
) -> None:
    if event.reason is not None and self._coordinators.draining:
        self._coordinators.alive = False
        self._fail(FailureRecord(event.reason, event.at_ms))
    original(self, event)


@plant(job_master, "is_retained_on_termination", CHECKPOINT_BUGS)
def checkpoints_of_finished_jobs_are_retained(original: Any, *args: Any) -> bool:
    return True


# ------------------------------------------------------------------------ savepoints and rescaling


@plant(CheckpointCoordinator, "_end", CHECKPOINT_BUGS)
def savepoint_request_is_unanswered_when_job_fails(
    original: Any, self: CheckpointCoordinator, reason: str
) -> None:
    self._savepoints.clear()
    original(self, reason)


@plant(JobMaster, "_change_parallelism", CHECKPOINT_BUGS)
def job_ends_instead_of_rescaling(
    original: Any, self: JobMaster, savepoint: Savepoint, at_ms: int
) -> None:
    assert self.checkpoints is not None
    self._commands += self.checkpoints.close_tasks()


@plant(SlotPool, "_release", CHECKPOINT_BUGS)
def surplus_slots_are_not_released_after_scale_down(
    original: Any, self: SlotPool, slots: Any
) -> Any:
    return original(self, slots) if not self._required else []


@plant(JobCheckpoints, "_use", CHECKPOINT_BUGS)
def failed_savepoint_is_not_removed(original: Any, self: JobCheckpoints, action: Any) -> Any:
    return original(self, DiscardSavepoint("") if isinstance(action, DiscardSavepoint) else action)


@plant(JobCheckpoints, "_content", CHECKPOINT_BUGS)
def savepoint_refers_to_files_of_its_checkpoint(
    original: Any, self: JobCheckpoints, command: Any, *, savepoint: bool = False
) -> Any:
    return original(self, command)
