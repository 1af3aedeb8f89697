"""The JobMaster: the state machine that manages one job from start to termination.

It combines the smaller state machines of this package. It receives events and returns commands, and
uses no clock or I/O. Its contract is:

- The caller must execute the commands from `handle` in order, before handling the next event.
- A job terminates exactly once, as FINISHED, FAILED, CANCELED or SUSPENDED, with `JobEnded` last.
- A job fails with the original error, not with a resulting lost connection (job_failures.py).
- Messages from terminated attempts are ignored.

A recoverable failure restarts the job if the restart strategy (restart_strategy.py) allows it and
the client would not receive duplicate results. The operator coordinators are stopped immediately
and the tasks are canceled. After a delay, new coordinators start, followed by all tasks.

If a job has several failover regions (`region_of`), only the affected regions restart where
possible. The other regions and the coordinators keep running. The whole job restarts if, for
example, a coordinator does not support this (`_region_to_restart`).

A job with checkpoints loads its state from the checkpoint storage at every start and restart. It
then starts its coordinators and deploys tasks only after they are ready (job_checkpoints.py). A job
without a checkpoint interval does the same once a checkpoint or savepoint has been requested.

staged_job_master.py extends this state machine for batch jobs that run in stages.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.messages import (
    CheckpointRequested,
    EndJob,
    FailJob,
    Savepoint,
    SavepointEnded,
    TimerFired,
)
from flowyarn_engine.checkpoint.retained import is_retained_on_termination, resume_hint
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.diagnosis import Finding
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.failover_regions import region_of
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import ExclusionDue
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints, Outcome
from flowyarn_engine.jobmanager.jobmaster.job_coordinators import JobCoordinators, LastCommits
from flowyarn_engine.jobmanager.jobmaster.job_failures import (
    JobFailures,
    checkpoint_failure,
    record_of,
)
from flowyarn_engine.jobmanager.jobmaster.job_hosts import (
    LAST_RESTART_POLL_MS,
    HostPolicy,
    JobHosts,
)
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    Cancel,
    CheckpointDue,
    Collected,
    CoordinatorEvent,
    CoordinatorNotification,
    CoordinatorsEnded,
    DeploymentDue,
    Fail,
    FailureRecord,
    JobCommand,
    JobEnded,
    JobEvent,
    Recovered,
    RestartDue,
    SavepointAnswered,
    SavepointRequested,
    SlotArrived,
    SlotMessageReceived,
    SlotsLost,
    SlotsTimedOut,
    Start,
    StatusChanged,
    StorageResult,
    Suspend,
    TaskReported,
    ToTaskManager,
)
from flowyarn_engine.jobmanager.jobmaster.job_slots import JobSlots
from flowyarn_engine.jobmanager.jobmaster.metric_history import Trend
from flowyarn_engine.jobmanager.jobmaster.operator_events import OperatorEvents
from flowyarn_engine.jobmanager.jobmaster.rescaling import RESCALING, Rescaling, rescaled
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import (
    RepeatedFailureDetector,
    RestartLimitReached,
    RestartStrategy,
    TaskFailed,
)
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState, move
from flowyarn_engine.jobmanager.jobmaster.storage_messages import StorageOpened, StorageRejected
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey, failure

#: The key prefix of the timer that triggers the next batch of task deployments.
DEPLOYMENT_TIMER = "deployment"
#: The key prefix of the restart delay timer.
RESTART_TIMER = "restart"
#: The error hint for a job that is not restarted because its client is already fetching results.
NO_RESTART_HINT = (
    "the job was not restarted because its client has begun to fetch its results and would "
    "receive duplicates; write the results to a sink instead"
)
#: The hint for a failure that recurred after every restart.
REPEATED_FAILURE_HINT: Final = "the failure recurred after each restart, so the job has ended"
#: The error message and hint for a job that cannot resume because results for its client were lost.
LOST_RESULTS: Final = "results in transit to the client were lost with the JobManager"
LOST_RESULTS_HINT: Final = "resubmit the job, or write its results to a sink"
#: The statuses of a job that is being failed, canceled or suspended. In these statuses, its tasks
#: terminate and its last results are committed.
_ENDING: Final = (JobStatus.FAILING, JobStatus.CANCELLING)


class JobMaster:
    """The state machine that manages one job.

    Args:
        graph: The job graph.
        epoch: The leader epoch.
        strategy: The restart strategy.
        at_ms: The current time.
        checkpoints: The checkpoint settings, or None if the job neither takes nor restores
            checkpoints.
        prior_attempts_max, failures_max: The numbers of previous attempts per subtask and of job
            failures to retain for display.
        recovered: The recovery information, if the job was taken over from a previous JobManager.
        restarts_regions: Whether to restart only the failover region of a failed task.
        host_policy: The settings for excluding bad hosts. None disables exclusions.

    Attributes:
        failures: The job's exception history and root cause.
        restarts: The number of restarts, including a pending restart.
        has_run: Whether the job's tasks were ever deployed, by any JobManager.
        checkpoints: The job's checkpoints, or None if it does not use any.
        recovered: The recovery information from when this JobManager took over the job.
        findings: The problems found by the latest run of `JobHealthMonitor`.
        dead_letter: The number of records that were dead-lettered because functions failed on them.
        trend: The job's metric history for the last hour.
    """

    def __init__(
        self,
        graph: graph_pb.JobGraph,
        epoch: str,
        strategy: RestartStrategy,
        at_ms: int,
        *,
        checkpoints: JobCheckpointSettings | None = None,
        prior_attempts_max: int = 16,
        failures_max: int = 16,
        recovered: Recovered | None = None,
        restarts_regions: bool = True,
        host_policy: HostPolicy | None = None,
    ) -> None:
        self.job_id = graph.job_id
        self.graph = graph
        self.status = JobStatus.INITIALIZING
        self.timestamps = {JobStatus.INITIALIZING: at_ms}
        self.failures = JobFailures(failures_max)
        self.restarts = 0
        self.has_run = recovered is not None and recovered.has_run
        self.findings: tuple[Finding, ...] = ()
        self.dead_letter = 0
        self.trend = Trend()
        self.recovered = recovered
        if recovered is not None:
            self._recover(recovered, at_ms)
        self.executions = ExecutionGraph(graph, epoch, at_ms, prior_attempts_max, self.restarts)
        if recovered is not None and recovered.end is not None:
            end = recovered.end
            self.executions.mark_terminated(end.status is JobStatus.FINISHED, end.ended_ms)
        self.checkpoints = (
            None
            if checkpoints is None
            else JobCheckpoints(self.executions, checkpoints, recovered is not None)
        )
        self._epoch = epoch
        self._strategy = strategy
        self._host_policy = host_policy
        self._repetition = RepeatedFailureDetector()
        self._restart_due = False
        #: Whether the job is RESTARTING only because it lacks slots.
        self._lacks_slots = False
        self._fails_without_checkpoint: pb.Failure | None = None
        #: The final status of a job that is terminating.
        self._ends_as = JobStatus.FAILED
        self._restarts_regions = restarts_regions
        #: The subtasks that restart while the job is RESTARTING; None if all of them do.
        self._region: list[ExecutionVertex] | None = None
        #: Whether the client has been sent results that a restart would send again.
        self._collected = False
        self._bind_executions(self.executions)
        self._rescaling = Rescaling(graph)
        #: Whether the job's state is loaded and its operator coordinators are ready. Tasks are then
        #: deployed as soon as all slots are available.
        self._ready = False
        self._commands: list[JobCommand] = []

    def _bind_executions(self, executions: ExecutionGraph) -> None:
        self.executions = executions
        self._slots = self._create_slots(executions)
        self.hosts = JobHosts(executions, self._slots, self.checkpoints, self._host_policy)
        self._operator_events = OperatorEvents(executions)
        self._coordinators = JobCoordinators(executions)
        self._last_commits = LastCommits(self.job_id, self.checkpoints, self._coordinators)

    def _create_slots(self, executions: ExecutionGraph) -> JobSlots:
        return JobSlots(executions, self._epoch, self.checkpoints)

    def release_executions(self) -> None:
        """Release the execution graph of a terminated job after its task results are archived."""
        assert self.status.is_terminal_state()
        self.checkpoints = None
        self._bind_executions(ExecutionGraph(graph_pb.JobGraph(job_id=self.job_id), self._epoch, 0))

    def handle(self, event: JobEvent) -> list[JobCommand]:
        """Handle an event and return the resulting commands. A terminated job ignores events."""
        if self.status.is_terminal_state():
            return []
        match event:
            case Start():
                self._start(event.at_ms)
            case Cancel():
                if event.retain_checkpoint and self.checkpoints is not None:
                    self.checkpoints.retain_on_cancellation()
                self._cancel(event.at_ms)
            case Suspend():
                self._suspend(record_of(event.reason, event.at_ms, None))
            case Fail():
                self._fail(record_of(event.reason, event.at_ms, None))
            case SlotArrived():
                self._slot_arrived(event)
            case SlotsTimedOut():
                self._slots_timed_out(event)
            case SlotsLost():
                self._slots_lost(event)
            case TaskReported():
                self._task_reported(event)
            case SlotMessageReceived() if event.message.HasField("process_paused"):
                self._resume_slot(event.resource_id, event.message.process_paused.allocation_id)
            case SlotMessageReceived() if event.message.HasField("operator_event"):
                self._operator_event(event)
            case SlotMessageReceived() if self.checkpoints is not None:
                self._checkpoint(
                    self.checkpoints.handle_message(event.message, event.at_ms), event.at_ms
                )
            case CoordinatorNotification():
                self._on_coordinator_notification(event)
            case StorageResult():
                self._on_storage_result(event)
            case SavepointRequested():
                self._on_savepoint_request(event)
            case CheckpointDue() if self.status in _ENDING:
                self._commands += self._last_commits.give_up()
                self._settle(event.at_ms)
            case CheckpointDue() if self.checkpoints is not None:
                due = self.checkpoints.handle(TimerFired(event.at_ms))
                self._checkpoint(due, event.at_ms)
            case CoordinatorEvent():
                self._commands += self._operator_events.to_task(event.event)
            case CoordinatorsEnded():
                self._coordinators_ended(event)
            case DeploymentDue():
                self._deploy_when_ready(event.at_ms)
            case ExclusionDue():
                self._commands += self.hosts.timer_fired(event)
            case RestartDue():
                self._restart_due = True
                self._settle(event.at_ms)
        return self._take_commands()

    def _take_commands(self) -> list[JobCommand]:
        commands, self._commands = self._commands, []
        return commands

    def job_information(self) -> pb.JobInformation:
        """Return the job information that is sent to each of the job's slots."""
        graph = self.graph
        return pb.JobInformation(
            job_id=graph.job_id,
            name=graph.name,
            configuration=graph.configuration,
            environment=graph.environment,
            cached_files=graph.cached_files,
            batch=graph.batch,
            blobs=graph.blobs,
            is_staged=bool(graph.shuffle_directory),
        )

    # ----------------------------------------------------------------------- start and termination

    def _recover(self, recovered: Recovered, at_ms: int) -> None:
        """Take over the job from a previous JobManager. The client sees this as a restart."""
        end = recovered.end
        self.restarts = recovered.restarts
        if end is None:
            past = recovered.past
            self.timestamps[JobStatus.INITIALIZING] = past.started_ms or at_ms
            self.failures.history = list(past.failures)
            self.failures.restart_causes = list(past.restart_causes)
            where = f"the JobManager on {recovered.host} was lost; " if recovered.host else ""
            reason = failure("JobManagerLost", f"{where}another JobManager has taken over the job")
            if recovered.cause is not None:
                reason.CopyFrom(recovered.cause)
                self.failures.add(record_of(reason, at_ms, None), self.status)
            self.failures.restarts_for(FailureRecord(reason, at_ms))
            return
        if end.failure is not None:
            record = record_of(end.failure, end.ended_ms, None)
            self.failures.add(record, self.status)
        self.status = end.status
        self.timestamps = {JobStatus.INITIALIZING: end.started_ms, end.status: end.ended_ms}

    def _enter(self, status: JobStatus, at_ms: int) -> None:
        """Transition to `status`. The status of an active job changes only in this method."""
        self.status = move(self.status, status)
        self.timestamps[status] = at_ms
        self._commands.append(StatusChanged(self.job_id, status))

    def _start(self, at_ms: int) -> None:
        if self.status is not JobStatus.INITIALIZING:
            return
        if self.recovered is not None and self._operator_events.collects:
            lost = failure("JobManagerLost", LOST_RESULTS, hint=LOST_RESULTS_HINT)
            self._fail(record_of(lost, at_ms, None))
            return
        reason = self._recovery_failure()
        if self.checkpoints is not None and self.checkpoints.settings.at_end:
            # Defer the failure until the checkpoint storage has been read. If this batch job
            # already completed its final checkpoint, it only has to commit it and need not be
            # rerun.
            self._fails_without_checkpoint = reason
        elif reason is not None:
            self._fail(record_of(reason, at_ms, None))
            return
        self._enter(JobStatus.CREATED, at_ms)
        self._enter(JobStatus.RUNNING, at_ms)
        self._run(at_ms)

    def _recovery_failure(self) -> pb.Failure | None:
        """Check whether the restart strategy allows rerunning a job after a JobManager failover.

        Return the failure that ends the job, or None if the job may run. The strategy is consulted
        only for jobs without periodic checkpoints.
        """
        has_interval = self.checkpoints and self.checkpoints.settings.schedule.interval_ms > 0
        if self.recovered is None or not self.recovered.is_failure or has_interval:
            return None
        # This JobManager's restart strategy has not seen the job's earlier failures, so replay
        # them. The last failure is the loss of the previous JobManager.
        causes = [c for c in self.failures.restart_causes if c.failure.error_class != RESCALING]
        decision = [self._strategy.handle(TaskFailed(cause.at_ms)) for cause in causes][-1]
        if not isinstance(decision, RestartLimitReached):
            return None
        return failure(
            "JobManagerLost",
            "the JobManager failed, and the job has no checkpoints to resume from",
            location=self.recovered.host,
            detail=f"the job was not restarted: {decision.reason}",
            hint="enable checkpointing, or set restart-strategy.type to start over",
        )

    def _run(self, at_ms: int, region: list[ExecutionVertex] | None = None) -> None:
        """Start or restart the job: load its state, start coordinators and schedule tasks.

        Args:
            at_ms: The current time.
            region: The subtasks to start, or None for the whole job.
        """
        self._ready = False
        if self.checkpoints is not None and self.checkpoints.has_storage:
            self._commands.append(self.checkpoints.open())
        elif region is not None:
            self._ready = True
        else:
            specs = self._operator_events.coordinators()
            start = pb.StartCoordinators(coordinators=specs)
            self._commands += self._coordinators.start(start)
            self._ready = True
            if self.checkpoints is not None:
                self.checkpoints.begin_without_state(at_ms)
        self._schedule_tasks(at_ms, region)

    def _schedule_tasks(self, at_ms: int, region: list[ExecutionVertex] | None) -> None:
        for subtask in self.executions.subtasks() if region is None else region:
            subtask.current.enter(ExecutionState.SCHEDULED, at_ms)
        self._commands += self._slots.require(region)

    def _deploy_when_ready(self, at_ms: int, ready: bool = False) -> None:
        self._ready |= ready
        if self._ready and self._slots.complete:
            self.has_run |= self.status is JobStatus.RUNNING
            self._commands += self._slots.deploy(at_ms)
            if self._slots.deploying:
                self._commands.append(StartTimer((DEPLOYMENT_TIMER, self.job_id), 0))

    def _cancel(self, at_ms: int, ends_as: JobStatus = JobStatus.CANCELED) -> None:
        if self.status in _ENDING:
            return
        if self.status is JobStatus.INITIALIZING:
            self._enter(JobStatus.CREATED, at_ms)
        self._stop_tasks(ends_as, at_ms)

    def _suspend(self, record: FailureRecord) -> None:
        if self.status not in _ENDING:
            self.failures.add(record, self.status)
            self._cancel(record.at_ms, JobStatus.SUSPENDED)

    def _fail(self, record: FailureRecord) -> None:
        is_rescaling = self._rescaling.former is not None and self.status is JobStatus.RUNNING
        if is_rescaling and self._collected:  # a rollback would send duplicate results
            record.failure.hint = record.failure.hint or NO_RESTART_HINT
        self.failures.add(record, self.status)
        if is_rescaling and not self._collected:
            self._revert_rescaling(record)
            return
        if self.status in _ENDING:
            self.failures.explain(record, self.status)
            return
        if self.status is JobStatus.INITIALIZING:
            self._enter(JobStatus.CREATED, record.at_ms)
        self._stop_tasks(JobStatus.FAILED, record.at_ms)

    def _stop_tasks(self, ends_as: JobStatus, at_ms: int) -> None:
        if self.status is JobStatus.RESTARTING:
            self._commands.append(StopTimer(self._restart_timer()))
        self._ends_as = ends_as
        if self.checkpoints is not None:
            retention = self.checkpoints.settings.retention
            self._coordinators.keeps_checkpoints = is_retained_on_termination(ends_as, retention)
        fails = ends_as is JobStatus.FAILED
        self._enter(JobStatus.FAILING if fails else JobStatus.CANCELLING, at_ms)
        self._stop_checkpoints("the job is terminating", at_ms)
        self._commands += self._slots.cancel_tasks(at_ms)
        self._settle(at_ms)

    def _settle(self, at_ms: int) -> None:
        """Complete a pending termination or restart once the affected tasks have ended."""
        status = self.status
        if status is JobStatus.RUNNING and self.executions.all_in(ExecutionState.FINISHED):
            if self._coordinators.alive:
                self._commands += self._coordinators.drain()
            else:
                self._end(JobStatus.FINISHED, at_ms)
        elif status in _ENDING and self.executions.all_terminal():
            self._commands += self._last_commits.begin(self.restarts > 0 or self._ready)
            if self._last_commits.done:
                self._end(self._ends_as, at_ms)
        elif status is JobStatus.RESTARTING and self._region_terminated():
            self._commands += self.hosts.tasks_ended(self.failures.restart_causes[-1], at_ms)
            if self._restart_due and self.hosts.delays_restart(self._region, at_ms):
                self._restart_due = False
                self._commands.append(StartTimer(self._restart_timer(), LAST_RESTART_POLL_MS))
            elif self._restart_due:
                self._restart(at_ms)

    def _end(self, status: JobStatus, at_ms: int) -> None:
        self._respond_to_rescaling("the job has ended")
        self._commands += self._coordinators.end()
        self._enter(status, at_ms)
        self._commands += self._slots.release() + self.hosts.end()
        if self.checkpoints is not None:
            keep = is_retained_on_termination(status, self.checkpoints.settings.retention)
            directory = self.checkpoints.settings.directory
            if keep and self.checkpoints.history.has_complete(directory):
                self.failures.advise_resuming(resume_hint(directory))
            unfinished = self._coordinators.unfinished
            self._commands.append(self.checkpoints.close(status, keep, unfinished))
        self._commands.append(JobEnded(self.job_id))

    # ------------------------------------------------------------------ tasks

    def _slot_arrived(self, event: SlotArrived) -> None:
        self._commands += self._slots.arrived(event)
        self._deploy_when_ready(event.at_ms)
        if self.status is JobStatus.RESTARTING and self._lacks_slots and self._slots.complete:
            # The cause of the restart is gone, so the rest of the delay would only stall the job.
            self._commands.append(StopTimer(self._restart_timer()))
            self._restart_due = True
            self._settle(event.at_ms)

    def _slots_timed_out(self, event: SlotsTimedOut) -> None:
        """Apply the restart strategy to a streaming job that has run, and fail any other job."""
        if not self.waits_for_slots:
            return  # a restart begins a new timeout
        record = record_of(event.reason, event.at_ms, None)
        if reason := self.graph.pipelined_reason:
            record.failure.detail += f"; the job needs all its slots at once, because {reason}"
        if self.graph.batch or not self.has_run or self._rescaling.former is not None:
            self._fail(record)  # rolls back a rescaling
            return
        self._respond_to_rescaling(event.reason.message)
        subtasks = self.executions.subtasks()
        self._failed(record, [s for s in subtasks if s.current.state is ExecutionState.SCHEDULED])
        if self.status is JobStatus.RESTARTING:
            self._lacks_slots = True
            if event.blocks_others and self._region is None and self.executions.all_terminal():
                self._commands += self._slots.release()

    def _slots_lost(self, event: SlotsLost) -> None:
        failed: list[ExecutionVertex] = []
        for allocation_id in event.allocation_ids:
            if not self._slots.owns(allocation_id):
                continue
            in_slot = self.executions.in_slot(allocation_id)
            if in_slot:
                record = record_of(event.reason, event.at_ms, in_slot[0])
                self.failures.explain(record, self.status)
            for subtask in in_slot:
                self._commands += self._operator_events.notify_failed(subtask)
            failed += self._slots.lost(allocation_id, event.reason, event.at_ms)
        if failed:
            self._failed(record_of(event.reason, event.at_ms, failed[0]), failed)
        self._settle(event.at_ms)

    def _task_reported(self, event: TaskReported) -> None:
        subtask = self.executions.current(event.state.attempt.id)
        if subtask is None or subtask.current.resource_id != event.resource_id:
            return
        state = ExecutionState[pb.ExecutionState.Name(event.state.state)]
        failure = event.state.failure
        if state is ExecutionState.FAILED and subtask.current.state is ExecutionState.CANCELING:
            self.failures.explain(record_of(failure, event.at_ms, subtask), self.status)
        report = self.executions.report(event.state.attempt.id, state, failure, event.at_ms)
        if event.state.HasField("metrics"):
            subtask.current.metrics = event.state.metrics
        if report is None:
            return
        if report.state is ExecutionState.RUNNING:
            self._commands += self._operator_events.notify_ready(subtask)
            if self.checkpoints and self.executions.all_in(ExecutionState.RUNNING):
                self._respond_to_rescaling()
                self._checkpoint(self.checkpoints.started(event.at_ms), event.at_ms)
        elif report.state is ExecutionState.FINISHED:
            self._slots.finished(subtask, event.state, event.at_ms)
        elif report.state in (ExecutionState.FAILED, ExecutionState.CANCELED):
            self._commands += self._operator_events.notify_failed(subtask)
        if report.state is ExecutionState.FAILED:
            self._failed(record_of(failure, event.at_ms, subtask), [subtask])
        elif report.state is not ExecutionState.CANCELED:
            pass
        elif ExecutionState.CANCELING not in subtask.current.timestamps:
            reason = pb.Failure(
                error_class="TaskCancelled",
                message=f"{subtask.task_name} was canceled unexpectedly",
            )
            self._failed(record_of(reason, event.at_ms, subtask), [subtask])
        elif failure.traceback:
            self.failures.interrupted(subtask, failure)
        self._settle(event.at_ms)

    def _resume_slot(self, resource_id: str, allocation_id: str) -> None:
        """Confirm to a slot whose process was paused for too long that it may continue.

        The slot asks for this confirmation because the job may have declared it lost during the
        pause. A lost slot receives no reply, and its TaskManager terminates it.
        """
        if self._slots.owns(allocation_id):
            resume_process = pb.ForSlot(
                allocation_id=allocation_id, message=pb.ToSlot(resume_process=pb.ResumeProcess())
            )
            response = pb.ToTaskManager(for_slot=resume_process)
            self._commands.append(ToTaskManager(resource_id, response, if_leader=True))

    def _operator_event(self, received: SlotMessageReceived) -> None:
        event = received.message.operator_event
        if self.status is JobStatus.RESTARTING and self._region is None:
            return  # the whole job is restarting, so its new tasks will resend the event
        if self._operator_events.requests_checkpoint(event) and self.checkpoints is not None:
            self._checkpoint(
                self.checkpoints.handle(CheckpointRequested(received.at_ms)), received.at_ms
            )
            return
        forwarded = self._operator_events.from_task(received.resource_id, event)
        self._collected |= any(isinstance(command, Collected) for command in forwarded)
        self._commands += forwarded

    # ------------------------------------------------------------------ failures and restarts

    def _failed(self, record: FailureRecord, tasks: Iterable[ExecutionVertex] = ()) -> None:
        """Restart or fail the job after a failure that may be recoverable.

        `tasks` contains the failed subtasks, and is empty for a global failure.
        """
        rescaling = self._rescaling.former is not None
        runs = self.status is JobStatus.RUNNING or (
            self.status is JobStatus.RESTARTING and self._region is not None
        )
        if not runs or rescaling or record.failure.suppresses_restarts:
            self._fail(record)
            return
        completed = self.checkpoints.history.completed if self.checkpoints else 0
        if record.failure.persists and self._repetition.is_hopeless(record.at_ms, completed):
            record.failure.hint = "; ".join(
                filter(None, (record.failure.hint, REPEATED_FAILURE_HINT))
            )
            self._fail(record)
            return
        decision = self._strategy.handle(TaskFailed(record.at_ms))
        if isinstance(decision, RestartLimitReached):
            self._fail(record)
            return
        if self._collected:  # a restart would send duplicate results to the client
            record.failure.hint = record.failure.hint or NO_RESTART_HINT
            self._fail(record)
            return
        self.failures.add(record, self.status)
        is_last = self._strategy.is_exhausted
        self.hosts.restart_began(decision.delay_ms, record.at_ms, is_last=is_last)
        self._begin_restart(record, decision.delay_ms, self._region_to_restart(tasks))

    def _region_to_restart(self, tasks: Iterable[ExecutionVertex]) -> list[ExecutionVertex] | None:
        """Return the subtasks to restart after `tasks` failed, or None for the whole job."""
        coordinators, checkpoints = self._coordinators, self.checkpoints
        vertices = self.executions.vertices.values()
        finished = any(vertex.counts[ExecutionState.FINISHED] for vertex in vertices)
        if (
            not self._restarts_regions
            or self._operator_events.collects
            or (coordinators.alive and not coordinators.outlive)
            # With checkpointing, tasks finish only after the final checkpoint, all together. A
            # finished task means that the whole job was about to finish, so restart all of it.
            or (finished and checkpoints is not None and checkpoints.settings.enabled)
        ):
            return None
        restarting = [] if self.status is JobStatus.RUNNING else self._region or []
        return region_of(self.executions, [*restarting, *tasks]) if tasks else None

    def _begin_restart(
        self, record: FailureRecord, delay_ms: int, region: list[ExecutionVertex] | None = None
    ) -> None:
        self.restarts += 1
        self.failures.restarts_for(record)
        self._restart_due = self._lacks_slots = False
        self._region = region
        if self.status is not JobStatus.RESTARTING:
            self._enter(JobStatus.RESTARTING, record.at_ms)
        self._commands.append(StartTimer(self._restart_timer(), delay_ms))
        self._stop_checkpoints("the job is restarting", record.at_ms)
        if self.checkpoints is not None:
            self.checkpoints.discard(self.executions.subtasks() if region is None else region)
        if region is None:
            self._commands += self._coordinators.end()
        self._commands += self._slots.cancel_tasks(record.at_ms, region)

    def _region_terminated(self) -> bool:
        if self._region is None:
            return self.executions.all_terminal()
        return all(subtask.current.state.terminal for subtask in self._region)

    def _restart(self, at_ms: int) -> None:
        region = self._region
        # Report every restarting subtask to the operator coordinators as failed. This includes
        # finished subtasks, whose old attempts the coordinators still track.
        for subtask in region or ():
            self._commands += self._operator_events.notify_failed(subtask)
        restarting = self.executions.subtasks() if region is None else region
        self.executions.reset(restarting, self.restarts, at_ms)
        if self._rescaling.next is not None:
            self.executions.reshape(self._rescaling.next, at_ms)
            self._rescaling.next = None
        if region is None:
            self._operator_events = OperatorEvents(self.executions)
        self._enter(JobStatus.RUNNING, at_ms)
        self._commands += self.hosts.leave(region, at_ms)
        self._run(at_ms, region)

    def _restart_timer(self) -> TimerKey:
        return (RESTART_TIMER, self.job_id)

    def _on_coordinator_notification(self, event: CoordinatorNotification) -> None:
        if event.message.HasField("coordinators_ready"):
            self._coordinators.ready(event.message.coordinators_ready.outlive)
        if self.checkpoints is None:
            return
        if event.message.HasField("coordinators_ready"):
            self._deploy_when_ready(event.at_ms, ready=True)
        self._checkpoint(self.checkpoints.handle_message(event.message, event.at_ms), event.at_ms)

    def _coordinators_ended(self, event: CoordinatorsEnded) -> None:
        coordinators = self._coordinators
        if not coordinators.alive:
            return
        coordinators.ended(succeeded=event.reason is None)
        settings = self.checkpoints.settings if self.checkpoints is not None else None
        checkpointed = settings is not None and settings.enabled and not settings.on_demand
        if event.reason is not None and coordinators.draining and not checkpointed:
            # The coordinators failed after all tasks had finished. The job's results are already
            # visible, so fail the job instead of restarting it and duplicating them.
            self._fail(record_of(event.reason, event.at_ms, None))
        elif event.reason is not None:
            self._failed(record_of(event.reason, event.at_ms, None))
        elif not (coordinators.draining or coordinators.cancelled):
            reason = pb.Failure(
                error_class="CoordinatorError",
                message="the job's coordinator process ended before the job did",
            )
            self._failed(record_of(reason, event.at_ms, None))
        self._settle(event.at_ms)

    # ------------------------------------------------------------------ checkpoints

    def _on_storage_result(self, event: StorageResult) -> None:
        checkpoints, response = self.checkpoints, event.response
        assert checkpoints is not None, "a storage result requires a job with checkpoints"
        if not isinstance(response, StorageOpened | StorageRejected):
            self._checkpoint(checkpoints.handle(response), event.at_ms)
            if self.status in _ENDING:
                self._commands += self._last_commits.handle_storage_result(response)
                self._settle(event.at_ms)
        elif not checkpoints.is_current(response.run):
            return
        elif self.status in _ENDING:
            specs = self._operator_events.coordinators()
            self._commands += self._last_commits.opened(response, specs)
            self._settle(event.at_ms)
        elif self.status is not JobStatus.RUNNING:
            return
        elif isinstance(response, StorageRejected):
            self._fail(record_of(response.reason, event.at_ms, None))
        else:
            self._opened(checkpoints, response, event.at_ms)

    def _opened(self, checkpoints: JobCheckpoints, response: StorageOpened, at_ms: int) -> None:
        """Continue starting the job after the checkpoint storage has loaded its state."""
        try:
            checkpoints.opened(response, at_ms)
        except StateError as error:
            detail, hint = error.detail or "", error.hint or ""
            reason = failure("StateError", error.message, detail=detail, hint=hint)
            self._fail(record_of(reason, at_ms, None))
            return
        if self._fails_without_checkpoint is not None and not checkpoints.restored_id:
            self._fail(record_of(self._fails_without_checkpoint, at_ms, None))
            return
        # Only a region of the job restarts, so the coordinators are still running.
        if self._coordinators.alive:
            self._deploy_when_ready(at_ms, ready=True)
            return
        start = checkpoints.start_coordinators(self._operator_events.coordinators())
        self._commands += self._coordinators.start(start)
        self._deploy_when_ready(at_ms, ready=not start.coordinators)

    def _checkpoint(self, outcomes: list[Outcome], at_ms: int) -> None:
        """Apply the outcomes of a checkpoint event."""
        for outcome in outcomes:
            match outcome:
                case SavepointEnded(savepoint) if savepoint is self._rescaling.pending_request:
                    if outcome.failure:
                        self._respond_to_rescaling(outcome.failure)
                case SavepointEnded():
                    self._commands.append(SavepointAnswered(self.job_id, outcome))
                case EndJob(savepoint=savepoint) if (
                    savepoint and savepoint is self._rescaling.pending_request
                ):
                    self._collected = False  # the checkpoint covers all results sent so far
                    self._rescaling.change(savepoint.parallelism)
                    self._change_parallelism(savepoint, at_ms)
                case EndJob(savepoint=savepoint) if savepoint is not None and savepoint.cancel:
                    self._cancel(at_ms)
                case EndJob():
                    assert self.checkpoints is not None, "EndJob requires a job with checkpoints"
                    self._commands += self.checkpoints.close_tasks()
                case FailJob():
                    self.failures.late = frozenset(outcome.late)
                    reason = checkpoint_failure(outcome, self.executions)
                    culprit = self.hosts.culprit(outcome.late or (outcome.declined_by,))
                    self._failed(record_of(reason, at_ms, culprit))
                    self._settle(at_ms)
                case _:
                    self._commands.append(outcome)

    def _stop_checkpoints(self, reason: str, at_ms: int) -> None:
        if self.checkpoints is not None:
            self._checkpoint(self.checkpoints.stopped(reason, at_ms), at_ms)

    def _on_savepoint_request(self, event: SavepointRequested) -> None:
        savepoint = event.savepoint
        rejection = "" if self.checkpoints is not None else "the job does not use checkpoints"
        if savepoint.parallelism and not rejection:
            rejection = self._rescaling.request(savepoint, event.free_slots)
        if rejection:
            response = SavepointEnded(savepoint, rejection)
            self._commands.append(SavepointAnswered(self.job_id, response))
        elif savepoint.parallelism and self.waits_for_slots:
            self._rescaling.next = rescaled(self.graph, savepoint.parallelism)
            self._change_parallelism(savepoint, event.at_ms)
        elif self.checkpoints is not None:
            self._checkpoint(
                self.checkpoints.request_savepoint(savepoint, event.at_ms), event.at_ms
            )

    # ----------------------------------------------------------------------------------- rescaling

    @property
    def waits_for_slots(self) -> bool:
        """Whether the job is RUNNING but does not have all of its slots yet."""
        return self.status is JobStatus.RUNNING and not self._slots.complete

    def _change_parallelism(self, request: Savepoint, at_ms: int) -> None:
        """Restart the tasks with the parallelism from a rescaling request.

        Call this only if no task is running, or if all tasks are paused after a completed
        checkpoint.
        """
        message = request.reason or f"parallelism {request.parallelism} was requested"
        reason = failure(RESCALING, message)
        self._begin_restart(record_of(reason, at_ms, None), 0)
        self._settle(at_ms)

    def _revert_rescaling(self, record: FailureRecord) -> None:
        """Restart with the previous parallelism after the job failed to start with the new one."""
        self._rescaling.roll_back()
        self._respond_to_rescaling(
            f"{record.failure.message}; the job continues with its previous parallelism"
        )
        self._begin_restart(record, 0)
        self._settle(record.at_ms)

    def _respond_to_rescaling(self, failure_message: str = "") -> None:
        """Reply to the pending rescaling request, if any."""
        response = self._rescaling.ended(failure_message)
        if response is not None:
            self._commands.append(SavepointAnswered(self.job_id, response))
