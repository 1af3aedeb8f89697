"""The JobMaster of a batch job that runs in stages (see `stages.py`).

It differs from the JobMaster of a pipelined job in three ways:

- Tasks are deployed one by one, to the slots that the job gets (`stage_scheduler.py`).
- A failed task is repeated on its own while the job stays RUNNING (`task_retries.py`). The whole
  job starts over only if a coordinator, the JobManager or a shuffle file is lost, or if
  `_can_repeat` rejects the task.
- Tasks take no part in checkpoints. If the job has sinks to commit, it takes one checkpoint of the
  coordinators after all tasks have finished. A run that finds this checkpoint only commits it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import ShuffleDataLostError
from flowyarn_engine.checkpoint.messages import EndJob, SavepointEnded
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints, Outcome
from flowyarn_engine.jobmanager.jobmaster.job_failures import record_of
from flowyarn_engine.jobmanager.jobmaster.job_master import (
    NO_RESTART_HINT,
    REPEATED_FAILURE_HINT,
    JobMaster,
)
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    Collected,
    ContainerEnded,
    FailureRecord,
    JobCommand,
    JobEvent,
    OpenShuffleDirectory,
    RemoveShuffleFiles,
    SavepointAnswered,
    SavepointRequested,
    ShuffleDirectoryOpened,
    SlotsLost,
    StagesDue,
    TasksFailed,
)
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import (
    NoRestart,
    RestartLimitReached,
    RestartStrategy,
)
from flowyarn_engine.jobmanager.jobmaster.stage_scheduler import StageState, StageTask
from flowyarn_engine.jobmanager.jobmaster.stage_settings import StageSettings
from flowyarn_engine.jobmanager.jobmaster.staged_slots import StagedSlots
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageOpened
from flowyarn_engine.jobmanager.jobmaster.task_retries import LOSSES_MAX, Incident, TaskRetries
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

#: The key prefix of the timer for retries and idle slots.
STAGE_TIMER: Final = "stages"


class StagedJobMaster(JobMaster):
    """The state machine that manages a job with a `shuffle_directory`.

    Args:
        settings: The settings for scheduling and retries.
        has_containers: Whether YARN or Kubernetes reports why a TaskManager has ended.
        arguments: See `JobMaster`, also for the positional arguments.
    """

    _slots: StagedSlots

    def __init__(
        self,
        graph: graph_pb.JobGraph,
        epoch: str,
        strategy: RestartStrategy,
        at_ms: int,
        *,
        settings: StageSettings,
        has_containers: bool,
        **arguments: Any,
    ) -> None:
        self._settings = settings
        self._has_containers = has_containers
        super().__init__(graph, epoch, strategy, at_ms, **arguments)
        self._has_files = any(edge.blocking for edge in graph.edges)
        self._timer_ms: int | None = None
        #: The operator ID and index of each collect sink subtask that has sent records.
        self._collectors: set[tuple[str, int]] = set()
        self._begin_run()

    def _create_slots(self, executions: ExecutionGraph) -> StagedSlots:
        return StagedSlots(executions, self._epoch, self._settings)

    def _begin_run(self) -> None:
        strategy = self._strategy if self._settings.has_restart_strategy else None
        self._retries = TaskRetries(strategy, has_containers=self._has_containers)
        #: The run for which the shuffle directory was requested, until the directory exists.
        self._awaited_run = ""
        #: Whether the final checkpoint was started, and whether it is complete.
        self._is_checkpointing = self._is_checkpointed = False

    @property
    def stages(self) -> Sequence[StageState]:
        """The state of each stage in the current run."""
        return self._slots.scheduler.stages

    @property
    def running_tasks(self) -> Iterable[StageTask]:
        """The tasks that have a slot."""
        return self._slots.scheduler.running.values() if self.status is JobStatus.RUNNING else ()

    @property
    def waits_for_slots(self) -> bool:
        """Whether the job is RUNNING and has no slot."""
        return self.status is JobStatus.RUNNING and not self._slots.scheduler.has_slots

    def handle(self, event: JobEvent) -> list[JobCommand]:
        """Handle an event, schedule the tasks that can run, and return the resulting commands."""
        if self.status.is_terminal_state():
            return []
        match event:
            case ContainerEnded():
                self._retries.container_ended(event.resource_id, is_preempted=event.is_preempted)
            case ShuffleDirectoryOpened() if event.run == self._awaited_run:
                self._awaited_run = ""
                if event.reason is not None and self.status is JobStatus.RUNNING:
                    self._failed(record_of(event.reason, event.at_ms, None))
                    self._settle(event.at_ms)
            case StagesDue():
                self._timer_ms = None
        commands = self._take_commands() + super().handle(event)
        for command in commands:
            if isinstance(command, Collected):
                self._collectors.add((command.event.operator_id, command.event.subtask_index))
        at_ms = getattr(event, "at_ms", None)
        if at_ms is not None and self.status is JobStatus.RUNNING and not self._is_checkpointed:
            self._schedule(at_ms)
        return commands + self._take_commands()

    # ---------------------------------------------------------------------------------- scheduling

    def _schedule_tasks(self, at_ms: int, region: list[ExecutionVertex] | None) -> None:
        self._begin_run()
        self._commands += self._slots.require(region)
        if self._has_files:
            self._awaited_run = self.executions.run
            directory = self.graph.shuffle_directory
            self._commands.append(OpenShuffleDirectory(self.job_id, directory, self._awaited_run))

    def _deploy_when_ready(self, at_ms: int, ready: bool = False) -> None:
        self._ready |= ready

    def _schedule(self, at_ms: int) -> None:
        """Apply the pending retries, deploy tasks, and set the timer for the next decision."""
        retried = self._retries.settle(at_ms)
        if not isinstance(retried, list):
            self._fail_later(*retried, at_ms)
            return
        for task in retried:
            self._slots.retry(task, at_ms)
        coordinators, scheduler = self._coordinators, self._slots.scheduler
        may_deploy = self._ready and not self._awaited_run and not coordinators.is_starting
        self._commands += self._slots.settle(at_ms, may_deploy=may_deploy)
        self.has_run |= bool(scheduler.running)
        deadlines = (self._retries.deadline_ms, scheduler.idle_deadline_ms)
        due_ms = min((deadline for deadline in deadlines if deadline is not None), default=None)
        if due_ms is not None and (self._timer_ms is None or due_ms < self._timer_ms):
            self._timer_ms = due_ms
            self._commands.append(StartTimer((STAGE_TIMER, self.job_id), max(due_ms - at_ms, 0)))

    def _end(self, status: JobStatus, at_ms: int) -> None:
        self._commands.append(StopTimer((STAGE_TIMER, self.job_id)))
        if self._has_files:
            directory = self.graph.shuffle_directory
            self._commands.append(RemoveShuffleFiles(self.job_id, directory, is_last=True))
        super()._end(status, at_ms)

    def _on_savepoint_request(self, event: SavepointRequested) -> None:
        reason = "a batch job that runs in stages cannot take a savepoint or be rescaled"
        self._commands.append(
            SavepointAnswered(self.job_id, SavepointEnded(event.savepoint, reason))
        )

    # ------------------------------------------------------------------------------------ failures

    def _slots_lost(self, event: SlotsLost) -> None:
        cannot_start = self._slots.cannot_start(event)
        super()._slots_lost(event)
        if cannot_start and self.status is JobStatus.RUNNING:
            # The failure counts against the slot's host only if it names a subtask.
            subtasks = self.executions.subtasks()
            waiting = next(
                (s for s in subtasks if s.current.state is ExecutionState.SCHEDULED), None
            )
            self._failed(record_of(event.reason, event.at_ms, waiting))
            self._settle(event.at_ms)

    def _failed(self, record: FailureRecord, tasks: Iterable[ExecutionVertex] = ()) -> None:
        """Repeat the failed tasks if possible, and otherwise restart or fail the whole job."""
        incident = Incident(record, tuple(sorted(set(map(self._slots.task_of, tasks)))))
        subtasks = [s for task in incident.tasks for s in self._slots.subtasks_of(task)]
        if self.status is not JobStatus.RUNNING or not self._can_repeat(record, subtasks):
            super()._failed(record)
        elif hint := self._obstacle(incident, subtasks):
            _add_hint(record, hint)
            self._fail(record)
        elif limit := self._retries.add(incident):
            _add_hint(record, _limit_hint(incident, limit))
            self._fail(record)
        else:
            self._withdraw(incident, subtasks)

    def _can_repeat(self, record: FailureRecord, subtasks: Sequence[ExecutionVertex]) -> bool:
        """Return whether failed subtasks can run again while the rest of the job continues."""
        failure = record.failure
        if failure.suppresses_restarts or failure.error_class == ShuffleDataLostError.__name__:
            return False
        has_enumerator = any(
            vertex.is_source and vertex.operators[0].has_coordinator
            for vertex in (subtask.vertex.job_vertex for subtask in subtasks)
        )
        is_replayable = self._coordinators.outlive or not has_enumerator
        return bool(subtasks) and is_replayable and self._restarts_regions

    def _obstacle(self, incident: Incident, subtasks: Sequence[ExecutionVertex]) -> str:
        """Return the hint for a failure whose tasks must not be repeated, or ""."""
        record = incident.record
        finished = sum(stage.finished for stage in self.stages)
        if record.failure.persists and self._repetition.is_hopeless(record.at_ms, finished):
            return REPEATED_FAILURE_HINT
        for subtask in subtasks:
            for operator in subtask.vertex.job_vertex.operators:
                if (operator.id, subtask.subtask_index) in self._collectors:
                    return NO_RESTART_HINT if incident.is_loss or self._may_restart else ""
                if operator.writes_directly and incident.is_loss and not self._may_restart:
                    return (
                        f'the task was not repeated because "{operator.name}" would write its '
                        f"records again; set {options.RESTART_STRATEGY.key} to accept duplicates"
                    )
        return ""

    @property
    def _may_restart(self) -> bool:
        return not isinstance(self._strategy, NoRestart)

    def _withdraw(self, incident: Incident, subtasks: Iterable[ExecutionVertex]) -> None:
        """Record a failure, and take its tasks out of their slots until they are retried."""
        record, at_ms = incident.record, incident.record.at_ms
        self.restarts += 1
        self.failures.add(record, self.status)
        self.failures.restarts_for(record)
        delay_ms = incident.due_ms - at_ms if incident.is_decided else 0
        self.hosts.restart_began(delay_ms, at_ms, is_last=False)
        self._commands += self.hosts.tasks_ended(record, at_ms)
        self._commands.append(TasksFailed(self.job_id, record))
        for subtask in subtasks:
            self._commands += self._operator_events.notify_failed(subtask)
        excluded = {exclusion.host for exclusion in self.hosts.exclusions}
        for task in incident.tasks:
            self._commands += self._slots.withdraw(task, self.restarts, excluded, at_ms)

    def _fail_later(self, incident: Incident, limit: RestartLimitReached, at_ms: int) -> None:
        """Fail the job for an incident that had to wait for its container's exit status."""
        original = incident.record
        # The exit status may have corrected the recorded failure.
        corrected = (
            record
            for record in self.failures.history
            if (record.at_ms, record.attempt) == (original.at_ms, original.attempt)
        )
        root = self.failures.root = next(corrected, original)
        _add_hint(root, _limit_hint(incident, limit))
        self._stop_tasks(JobStatus.FAILED, at_ms)

    def _region_to_restart(self, tasks: Iterable[ExecutionVertex]) -> None:
        return None

    def _recovery_failure(self) -> pb.Failure | None:
        """By default, start over after the loss of the JobManager if that duplicates no output."""
        operators = (operator for vertex in self.graph.vertices for operator in vertex.operators)
        if self._settings.has_restart_strategy or any(op.writes_directly for op in operators):
            return super()._recovery_failure()
        causes = [cause.failure.error_class for cause in self.failures.restart_causes]
        return None if causes.count("JobManagerLost") <= LOSSES_MAX else super()._recovery_failure()

    # -------------------------------------------------------------------------------------- commit

    def _settle(self, at_ms: int) -> None:
        """Take the final checkpoint once all tasks have finished, and end the job afterward."""
        is_finished = self.executions.all_in(ExecutionState.FINISHED)
        checkpoints = None if self._is_checkpointed else self.checkpoints
        if checkpoints is None or self.status is not JobStatus.RUNNING or not is_finished:
            super()._settle(at_ms)
        elif not self._is_checkpointing:
            self._is_checkpointing = True
            self._commands += self._slots.settle(at_ms, may_deploy=False)
            self._checkpoint(checkpoints.stages_finished(at_ms), at_ms)

    def _checkpoint(self, outcomes: list[Outcome], at_ms: int) -> None:
        super()._checkpoint(outcomes, at_ms)
        if any(isinstance(outcome, EndJob) for outcome in outcomes):
            self._is_checkpointed = True
            self._settle(at_ms)

    def _opened(self, checkpoints: JobCheckpoints, response: StorageOpened, at_ms: int) -> None:
        """Start the job, or only commit if an earlier run has completed the final checkpoint."""
        if response.state is None:
            super()._opened(checkpoints, response, at_ms)
            return
        self._is_checkpointed = True
        checkpoints.opened(response, at_ms)
        self._commands += self._slots.release()
        self.executions.mark_terminated(True, at_ms)
        for stage in self.stages:
            stage.parallelism = self.executions.vertices[stage.stage.vertex_ids[0]].parallelism
            stage.is_started, stage.finished = True, stage.parallelism
        start = checkpoints.last_coordinators(response, self._operator_events.coordinators())
        self._commands += self._coordinators.start(start)
        self._settle(at_ms)


def _limit_hint(incident: Incident, limit: RestartLimitReached) -> str:
    return f"the task was not repeated: {limit.reason}" if incident.is_loss else ""


def _add_hint(record: FailureRecord, hint: str) -> None:
    record.failure.hint = "; ".join(filter(None, (record.failure.hint, hint)))
