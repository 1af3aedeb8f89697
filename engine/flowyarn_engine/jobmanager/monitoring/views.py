"""Views: read-only snapshots of cluster and job status for the REST server.

Views consist of plain values. Times are in milliseconds since the epoch, and durations are in
milliseconds. A time or duration of -1 means that the event has not happened yet.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import asdict

from flowyarn.common.job_client import Restart
from flowyarn.common.job_status import JobStatus
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.history import CheckpointHistory, CheckpointRecord, Restored
from flowyarn_engine.checkpoint.retained import is_retained_on_termination
from flowyarn_engine.graph.job_file import APPLIED
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.jobmaster.diagnosis import Finding, dead_letters, excluded_hosts
from flowyarn_engine.jobmanager.jobmaster.execution_graph import (
    Execution,
    ExecutionJobVertex,
    ExecutionVertex,
)
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import Exclusion
from flowyarn_engine.jobmanager.jobmaster.job_failures import raised_at
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import FailureRecord
from flowyarn_engine.jobmanager.jobmaster.metric_history import Point
from flowyarn_engine.jobmanager.jobmaster.rescaling import RESCALING
from flowyarn_engine.jobmanager.jobmaster.staged_job_master import StagedJobMaster
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.rpc import control_pb2 as pb

#: The sort position of each execution state, to order transitions that have the same timestamp.
_ORDER = {state: position for position, state in enumerate(ExecutionState)}


class IoView(Struct, frozen=True):
    """The record, byte and time counters of a subtask, or their sums over several subtasks."""

    records_in: int = 0
    records_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    busy_ms: int = 0
    idle_ms: int = 0
    back_pressured_ms: int = 0


class AttemptView(Struct, frozen=True):
    """One execution attempt of a subtask.

    Attributes:
        timestamps: The time at which each state was entered, or 0 if it never was.
        status_durations: The time spent so far in each non-terminal state that was entered.
        start_ms: The time of deployment.
        end_ms: The time at which the attempt ended.
        input_watermark: The minimum watermark of all inputs. Each watermark field is None until
            there is a watermark.
        input_watermarks: The watermark of each input, for a task with several inputs.
        output_watermark: The last emitted watermark.
        counted: Whether the counters are known.
        complete: Whether the counters are final.
    """

    attempt_id: str
    subtask: int
    attempt: int
    status: ExecutionState
    host: str
    task_manager_id: str
    timestamps: dict[ExecutionState, int]
    status_durations: dict[ExecutionState, int]
    start_ms: int
    end_ms: int
    duration_ms: int
    io: IoView
    counted: bool
    complete: bool
    input_watermark: int | None
    metrics: dict[str, float]
    failure: pb.Failure | None
    input_watermarks: tuple[int | None, ...] = ()
    output_watermark: int | None = None


class SubtaskView(Struct, frozen=True):
    """A subtask with its current attempt and its prior attempts, oldest first."""

    index: int
    current: AttemptView
    prior: tuple[AttemptView, ...]


class VertexView(Struct, frozen=True):
    """A vertex of a job."""

    id: str
    name: str
    slot_sharing_group: str
    parallelism: int
    max_parallelism: int
    status: ExecutionState
    counts: dict[ExecutionState, int]
    start_ms: int
    end_ms: int
    duration_ms: int
    io: IoView
    complete: bool
    subtasks: tuple[SubtaskView, ...]
    operators: tuple[tuple[str, str], ...]


class StageView(Struct, frozen=True):
    """A stage of a batch job.

    Attributes:
        parallelism: The number of tasks, or None until it is derived from the stage's input.
        finished, running: The numbers of tasks.
        retries: The number of times that a task of the stage was repeated.
        bytes_in, bytes_out: The size of the shuffled records before compression. Only finished
            producers count.
    """

    vertex_ids: tuple[str, ...]
    parallelism: int | None
    finished: int
    running: int
    retries: int
    bytes_in: int
    bytes_out: int


class FailureView(Struct, frozen=True):
    """A job failure. `task` and the fields after it are empty or -1 if they do not apply."""

    failure: pb.Failure
    at_ms: int
    task: str
    task_manager_id: str
    host: str
    subtask: int
    attempt: int

    def one_line_summary(self) -> str:
        """Return a one-line summary, such as "KeyError: 7 in Map (2/4) on n1 (a.py, line 9)"."""
        lines = self.failure.message.strip().splitlines()
        text = f"{self.failure.error_class}: {lines[0]}" if lines else self.failure.error_class
        task_name = re.sub(r"#\d+$", "", self.task)
        text = f"{text} in {task_name}" if task_name else text
        if self.host and not re.search(rf" on {re.escape(self.host)}[ :]", text):
            text += f" on {self.host}"
        line = raised_at(self.failure)
        return f"{text} ({line})" if line else text

    def detail(self) -> str:
        """Return the lines that the summary and the traceback lack. They can quote records."""
        failure = self.failure
        rest = "" if failure.traceback else failure.message.strip().partition("\n")[2]
        parts = rest, failure.detail, failure.hint and f"Hint: {failure.hint}"
        return "\n".join(filter(None, parts))


class CheckpointsView(Struct, frozen=True):
    """The checkpoint history and checkpoint settings of a job.

    Attributes:
        history: The job's live history, not a copy. It may change when the JobMaster handles its
            next event.
        schedule: The checkpoint schedule. Without an interval, the job takes no periodic
            checkpoints, but may have been restored from a checkpoint.
        shared: Whether tasks write their state to `directory` instead of sending it to the
            JobManager.
        directory: The job's own checkpoint directory.
        removed: Whether the job has ended with a status for which `retention` deletes its
            checkpoints. A checkpoint with uncommitted results is retained even then.
    """

    history: CheckpointHistory
    schedule: CheckpointSettings
    exactly_once: bool
    retention: ExternalizedCheckpointRetention
    shared: bool
    directory: str
    removed: bool

    @property
    def resumable(self) -> bool:
        """Whether `directory` holds a completed checkpoint that a new job can be restored from."""
        return self.history.has_complete(self.directory) and not self.removed

    def path(self, record: CheckpointRecord) -> str:
        """Return a checkpoint's path for `flow run -s`. The checkpoint may no longer exist."""
        if record.savepoint is not None:
            return record.savepoint.directory
        return join(self.directory, f"chk-{record.checkpoint_id}")


class JobSummary(Struct, frozen=True):
    """A job's entry in the job list, which stays small regardless of the number of subtasks.

    Attributes:
        timestamps: The time at which each status was entered, or 0 if it never was.
        counts: The number of subtasks in each state.
        restarts: The number of restarts, including a pending restart.
        rescaled: The reason for the most recent rescaling, or an empty string.
        checkpoints: The checkpoint history and settings, or None if the job neither takes nor
            restores checkpoints.
        findings: The problems detected by the latest health check, which is a few seconds old.
            A terminated job reports only its dead letters.
        applied: JSON that identifies the job's entry in the jobs.yaml manifest and the version of
            that entry. It is empty if the job was not deployed from a manifest.
        waiting: A one-line description of the slots that the job waits for, or an empty string.
        waiting_since_ms: The time at which the job began to wait for them, or -1.
    """

    id: str
    name: str
    status: JobStatus
    timestamps: dict[JobStatus, int]
    now_ms: int
    start_ms: int
    end_ms: int
    duration_ms: int
    last_modification_ms: int
    counts: dict[ExecutionState, int]
    restarts: int
    rescaled: str
    checkpoints: CheckpointsView | None
    findings: tuple[Finding, ...]
    applied: str
    waiting: str
    waiting_since_ms: int


class JobView(JobSummary, frozen=True):
    """The full details of a job.

    Attributes:
        root_failure: The failure that caused the job to fail or to restart most recently.
        failures: The failure history, oldest first.
        last_restarts: The most recent restarts, oldest first.
        plan_json: The "plan" field of the REST response.
        trend: The metric samples of the last hour, oldest first.
        exclusions: The hosts that the job avoids.
        stages: The stages, producers before consumers. A pipelined job has none.
        pipelined_reason: The reason why a batch job cannot run in stages, or "".
    """

    batch: bool
    vertices: tuple[VertexView, ...]
    root_failure: FailureView | None
    failures: tuple[FailureView, ...]
    last_restarts: tuple[Restart, ...]
    plan_json: str
    configuration: dict[str, str]
    cancel_on_client_exit: bool
    trend: tuple[Point, ...]
    exclusions: tuple[Exclusion, ...] = ()
    stages: tuple[StageView, ...] = ()
    pipelined_reason: str = ""


class TaskManagerView(Struct, frozen=True):
    """A registered TaskManager.

    Attributes:
        last_heartbeat_ms: The time of the last heartbeat.
        resident_bytes: The resident memory of its process tree, or 0 before the first heartbeat.
        log_file: The name of its log file in its log directory, or an empty string.
        jobs: The job ID of each allocated slot.
        slot_pids: The process ID of each allocated slot, or 0 while the process is starting.
    """

    id: str
    host: str
    data_port: int
    pid: int
    slots: int
    free_slots: int
    memory_bytes: int
    resident_bytes: int
    cpu_cores: int
    version: str
    python: str
    log_file: str
    last_heartbeat_ms: int
    jobs: tuple[str, ...]
    slot_pids: tuple[int, ...]


class ClusterView(Struct, frozen=True):
    """The TaskManager, slot and job counts of the cluster."""

    task_managers: int
    slots_total: int
    slots_available: int
    jobs_running: int
    jobs_finished: int
    jobs_cancelled: int
    jobs_failed: int
    #: See `Workers.failed_starts`.
    failed_starts: int = 0
    last_start_failure: str = ""


# ----------------------------------------------------------------------------------- view builders


def cluster_view(plane: ControlPlane) -> ClusterView:
    """Return the cluster's current TaskManager, slot and job counts."""
    statuses = [master.status for master in plane.dispatcher.jobs()]
    terminal_statuses = (
        JobStatus.FINISHED,
        JobStatus.CANCELED,
        JobStatus.SUSPENDED,
        JobStatus.FAILED,
    )
    finished, cancelled, suspended, failed = (
        statuses.count(status) for status in terminal_statuses
    )
    # Flink's overview has no count of suspended jobs, so they are counted as canceled.
    cancelled += suspended
    failed_starts, last_failure = plane.workers.failed_starts() if plane.workers else (0, "")
    return ClusterView(
        task_managers=len(plane.resources.task_managers),
        slots_total=plane.resources.total_slots(),
        slots_available=plane.resources.free_slots(),
        jobs_running=len(statuses) - finished - cancelled - failed,
        jobs_finished=finished,
        jobs_cancelled=cancelled,
        jobs_failed=failed,
        failed_starts=failed_starts,
        last_start_failure=last_failure,
    )


def task_manager_views(plane: ControlPlane) -> list[TaskManagerView]:
    """Return the current status of each registered TaskManager, in registration order."""
    views = []
    for resource_id, manager in plane.resources.task_managers.items():
        info, heartbeat = manager.info, plane.statistics.get(resource_id)
        used = list(manager.allocations.values())
        views.append(
            TaskManagerView(
                id=resource_id,
                host=info.host,
                data_port=info.data_port,
                pid=info.pid,
                slots=info.slots,
                free_slots=manager.free,
                memory_bytes=info.memory_bytes,
                resident_bytes=heartbeat.resident_bytes if heartbeat else 0,
                cpu_cores=info.cpu_cores,
                version=info.version,
                python=info.python,
                log_file=info.log_file,
                last_heartbeat_ms=plane.heartbeats.last_heard_ms(resource_id) or 0,
                jobs=tuple(allocation.job_id for allocation in used),
                slot_pids=tuple(allocation.pid for allocation in used),
            )
        )
    return views


def job_summary(master: JobMaster, now_ms: int, plane: ControlPlane | None = None) -> JobSummary:
    """Return the current summary of a job. Without `plane`, the job is not shown as waiting."""
    is_terminal = master.status.is_terminal_state()
    start = master.timestamps[JobStatus.INITIALIZING]
    end = master.timestamps[master.status] if is_terminal else -1
    current = [s.current for v in master.executions.vertices.values() for s in v.subtasks]
    states = [execution.state for execution in current]
    changes = [at_ms for execution in current for at_ms in execution.timestamps.values()]
    causes = [cause.failure for cause in master.failures.restart_causes]
    return JobSummary(
        id=master.job_id,
        name=master.graph.name,
        status=master.status,
        timestamps={status: master.timestamps.get(status, 0) for status in JobStatus},
        now_ms=now_ms,
        start_ms=start,
        end_ms=end,
        duration_ms=(end if is_terminal else now_ms) - start,
        last_modification_ms=max([*master.timestamps.values(), *changes]),
        counts={state: states.count(state) for state in ExecutionState},
        restarts=master.restarts,
        rescaled=next(
            (cause.message for cause in reversed(causes) if cause.error_class == RESCALING), ""
        ),
        checkpoints=_checkpoints(master),
        findings=tuple(dead_letters(master.dead_letter, end))
        if is_terminal
        else (*excluded_hosts(master.hosts.exclusions, now_ms), *master.findings),
        applied=master.graph.configuration.get(APPLIED, ""),
        waiting=plane.waiting_reason(master.job_id) if plane else "",
        waiting_since_ms=plane.waiting_since_ms(master.job_id) if plane else -1,
    )


def _checkpoints(master: JobMaster) -> CheckpointsView | None:
    checkpoints = master.checkpoints
    if checkpoints is None:
        return None
    settings = checkpoints.settings
    return CheckpointsView(
        history=checkpoints.history,
        schedule=settings.schedule,
        exactly_once=settings.exactly_once,
        retention=settings.retention,
        shared=settings.shared,
        directory=settings.directory,
        removed=master.status.is_terminal_state()
        and not is_retained_on_termination(master.status, settings.retention),
    )


def job_view(plane: ControlPlane, master: JobMaster, now_ms: int) -> JobView:
    """Return a snapshot of a job's full details for the REST server."""
    graph, root = master.graph, master.failures.root
    summary = job_summary(master, now_ms, plane)
    restores = summary.checkpoints.history.restores if summary.checkpoints else ()
    return JobView(
        **asdict(summary),
        batch=graph.batch,
        vertices=tuple(_vertex(v, now_ms) for v in master.executions.vertices.values()),
        root_failure=_failure(root) if root else None,
        failures=tuple(map(_failure, master.failures.history)),
        last_restarts=last_restarts(master, restores),
        plan_json=graph.plan_json,
        configuration=dict(graph.configuration),
        cancel_on_client_exit=graph.cancel_on_client_exit,
        trend=tuple(master.trend.points),
        exclusions=master.hosts.exclusions,
        stages=_stages(master) if isinstance(master, StagedJobMaster) else (),
        pipelined_reason=graph.pipelined_reason,
    )


def _stages(master: StagedJobMaster) -> tuple[StageView, ...]:
    running = Counter(task.stage for task in master.running_tasks)
    return tuple(
        StageView(
            state.stage.vertex_ids,
            state.parallelism,
            state.finished,
            running[number],
            state.retries,
            state.bytes_in,
            state.bytes_out,
        )
        for number, state in enumerate(master.stages)
    )


def last_restarts(master: JobMaster, restores: Iterable[Restored]) -> tuple[Restart, ...]:
    """Return a job's recent restarts, each with the checkpoint that it restored.

    The checkpoints are looked up in `restores` by the deployment time of the restarted attempts.
    Restart n creates attempt n of each restarted subtask, and the initial attempt is number 0.
    """
    attempts = {
        execution.attempt.attempt_number: execution
        for subtask in master.executions.subtasks()
        for execution in (*subtask.prior, subtask.current)
    }

    def restored_checkpoint_id(number: int) -> int | None:
        """Return the ID of the checkpoint that attempt `number` was restored from.

        This is the last checkpoint restored before the attempt was deployed. Return 0 if no
        checkpoint was restored, and None if the attempt is unknown or was not deployed.
        """
        attempt = attempts.get(number)
        if attempt is None or ExecutionState.DEPLOYING not in attempt.timestamps:
            return None
        deployed_ms = attempt.timestamps[ExecutionState.DEPLOYING]
        before = [restore.checkpoint_id for restore in restores if restore.at_ms <= deployed_ms]
        return before[-1] if before else 0

    causes = master.failures.restart_causes
    return tuple(
        Restart(
            _failure(cause).one_line_summary(),
            cause.at_ms,
            restored_checkpoint_id(number),
            cause.failure.traceback,
            _failure(cause).detail(),
        )
        for number, cause in enumerate(causes, master.restarts - len(causes) + 1)
    )


def _failure(record: FailureRecord) -> FailureView:
    attempt = record.attempt
    return FailureView(
        failure=record.failure,
        at_ms=record.at_ms,
        task=record.task,
        task_manager_id=record.resource_id,
        host=record.host,
        subtask=attempt.subtask_index if attempt else -1,
        attempt=attempt.attempt_number if attempt else -1,
    )


def _vertex(vertex: ExecutionJobVertex, now_ms: int) -> VertexView:
    subtasks = tuple(_subtask(subtask, now_ms) for subtask in vertex.subtasks)
    currents = [subtask.current for subtask in subtasks]
    starts = [current.start_ms for current in currents if current.start_ms >= 0]
    is_terminal = all(current.status.terminal for current in currents)
    start = min(starts, default=-1)
    end = max(current.end_ms for current in currents) if is_terminal else -1
    return VertexView(
        id=vertex.id,
        name=vertex.name,
        slot_sharing_group=vertex.job_vertex.slot_sharing_group,
        parallelism=vertex.parallelism,
        max_parallelism=vertex.job_vertex.max_parallelism,
        status=vertex.state(),
        counts=vertex.counts.copy(),
        start_ms=start,
        end_ms=end,
        duration_ms=(end if is_terminal else now_ms) - start if start >= 0 else -1,
        io=_sum([current.io for current in currents]),
        complete=is_terminal,
        subtasks=subtasks,
        operators=tuple((op.id, op.name) for op in vertex.job_vertex.operators),
    )


def _sum(parts: list[IoView]) -> IoView:
    names = IoView.__struct_fields__
    return IoView(**{name: sum(getattr(part, name) for part in parts) for name in names})


def _subtask(subtask: ExecutionVertex, now_ms: int) -> SubtaskView:
    prior = tuple(_attempt(execution, now_ms) for execution in subtask.prior)
    return SubtaskView(subtask.subtask_index, _attempt(subtask.current, now_ms), prior)


def _attempt(execution: Execution, now_ms: int) -> AttemptView:
    state, entered = execution.state, execution.timestamps
    start = entered.get(ExecutionState.DEPLOYING, -1)
    end = entered[state] if state.terminal else -1
    io = execution.metrics
    return AttemptView(
        attempt_id=execution.attempt.id,
        subtask=execution.attempt.subtask_index,
        attempt=execution.attempt.attempt_number,
        status=state,
        host=execution.host,
        task_manager_id=execution.resource_id,
        timestamps={s: entered.get(s, 0) for s in ExecutionState},
        status_durations=_durations(execution, now_ms),
        start_ms=start,
        end_ms=end,
        duration_ms=(end if end >= 0 else now_ms) - start if start >= 0 else -1,
        io=IoView(
            io.records_in,
            io.records_out,
            io.bytes_in,
            io.bytes_out,
            io.busy_ms,
            io.idle_ms,
            io.back_pressured_ms,
        ),
        counted=state.terminal or io.ByteSize() > 0,
        complete=state.terminal,
        input_watermark=_watermark(io.input_watermark) if io.ByteSize() else None,
        input_watermarks=tuple(map(_watermark, io.input_watermarks)),
        output_watermark=io.output_watermark if io.HasField("output_watermark") else None,
        metrics=execution.values,
        failure=execution.failure,
    )


def _watermark(timestamp_ms: int) -> int | None:
    return None if timestamp_ms == NO_TIMESTAMP else timestamp_ms


def _durations(execution: Execution, now_ms: int) -> dict[ExecutionState, int]:
    """Return the time that the attempt spent in each non-terminal state."""
    moves = sorted(execution.timestamps.items(), key=lambda move: (move[1], _ORDER[move[0]]))
    durations = {}
    for (state, since), (_, until) in zip(moves, [*moves[1:], (None, now_ms)], strict=True):
        if not state.terminal:
            durations[state] = until - since
    return durations
