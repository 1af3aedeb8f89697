"""Metrics in the format of Flink's REST API, which lists names and returns values on request.

Metrics that tools rely on keep Flink's names, even if the name refers to the JVM. For example,
`Status.JVM.Memory.Heap.Used` is the resident memory of a process tree.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

from flowyarn.common.job_status import JobStatus
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.checkpoint.history import CheckpointHistory
from flowyarn_engine.jobmanager.monitoring.views import (
    AttemptView,
    ClusterView,
    JobSummary,
    TaskManagerView,
    VertexView,
)

Json = dict[str, Any]


def metric_values(values: dict[str, float], names: Iterable[str] | None) -> list[Json]:
    """Return the name and value of each metric in `names`, skipping unknown names.

    If `names` is None, return the names of all metrics without values.
    """
    if names is None:
        return [{"id": name} for name in values]
    return [{"id": name, "value": _number(values[name])} for name in names if name in values]


def _number(value: float) -> str:
    """Format a metric value as a string.

    Integers are capped at `MAX_WATERMARK`, because storing that watermark as a float rounds it up.
    """
    return str(min(int(value), MAX_WATERMARK)) if float(value).is_integer() else str(value)


def attempt_metrics(attempt: AttemptView) -> dict[str, float]:
    """Return the metrics of an execution attempt by name.

    If the attempt has ended, its counters keep their final values and its per-second rates are 0.
    """
    io = attempt.io
    seconds = max(attempt.duration_ms, 1) / 1000
    values: dict[str, float] = {
        "numRecordsIn": io.records_in,
        "numRecordsOut": io.records_out,
        "numBytesIn": io.bytes_in,
        "numBytesOut": io.bytes_out,
        "numRecordsInPerSecond": io.records_in / seconds,
        "numRecordsOutPerSecond": io.records_out / seconds,
        "accumulateBusyTimeMs": io.busy_ms,
        "accumulateIdleTimeMs": io.idle_ms,
        "accumulateBackPressuredTimeMs": io.back_pressured_ms,
        "busyTimeMsPerSecond": io.busy_ms / seconds,
        "idleTimeMsPerSecond": io.idle_ms / seconds,
        "backPressuredTimeMsPerSecond": io.back_pressured_ms / seconds,
    }
    if attempt.input_watermark is not None:
        values["currentInputWatermark"] = attempt.input_watermark
    for number, watermark in enumerate(attempt.input_watermarks, 1):
        if watermark is not None:
            values[f"currentInput{number}Watermark"] = watermark
    if attempt.output_watermark is not None:
        values["currentOutputWatermark"] = attempt.output_watermark
    values.update({name.replace(":", "."): value for name, value in attempt.metrics.items()})
    if attempt.complete:
        values.update({name: 0.0 for name in values if name.endswith("PerSecond")})
    return values


def vertex_metrics(vertex: VertexView) -> dict[str, float]:
    """Return the metrics of a vertex, named `<subtask>.<name>`."""
    return {
        f"{subtask.index}.{name}": value
        for subtask in vertex.subtasks
        for name, value in attempt_metrics(subtask.current).items()
    }


def aggregated_metrics(
    parts: list[dict[str, float]], names: Iterable[str] | None, aggregations: list[str]
) -> list[Json]:
    """Aggregate each requested metric over several subtasks, jobs or TaskManagers.

    `parts` has one dict of metrics for each of them. If `names` is None, only the metric names are
    returned. NaN and infinite values are skipped, because JSON cannot represent them.
    """
    if names is None:
        return [{"id": name} for name in dict.fromkeys(name for part in parts for name in part)]
    responses = []
    for name in names:
        values = [part[name] for part in parts if name in part and math.isfinite(part[name])]
        if values:
            chosen = aggregations or list(AGGREGATIONS)
            combined = {
                aggregation: float(AGGREGATIONS[aggregation](values)) for aggregation in chosen
            }
            responses.append({"id": name, **combined})
    return responses


def _mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _skew(values: list[float]) -> float:
    """Return the skew in percent: half the mean absolute deviation, relative to the mean."""
    mean = _mean(values)
    return 50 * sum(abs(value - mean) for value in values) / len(values) / mean if mean else 0.0


#: Aggregation functions by name.
AGGREGATIONS: dict[str, Callable[[list[float]], float]] = {
    "min": min,
    "max": max,
    "avg": _mean,
    "sum": sum,
    "skew": _skew,
}


def job_metrics(job: JobSummary) -> dict[str, float]:
    """Return the job-level metrics of a job."""
    running = job.timestamps[JobStatus.RUNNING]
    is_terminal = job.status.is_terminal_state()
    restarting = job.status is JobStatus.RESTARTING
    return {
        "numRestarts": job.restarts,
        "fullRestarts": job.restarts,
        "uptime": job.now_ms - running if running and not (is_terminal or restarting) else 0,
        "runningTime": (job.end_ms if is_terminal else job.now_ms) - running if running else 0,
        "downtime": job.now_ms - job.timestamps[JobStatus.RESTARTING] if restarting else 0,
        **checkpoint_metrics(job.checkpoints.history if job.checkpoints else CheckpointHistory()),
    }


def checkpoint_metrics(history: CheckpointHistory) -> dict[str, float]:
    """Return a job's checkpoint metrics. The `last*` metrics are -1 if there is no value yet."""
    last, in_progress = history.last_completed, int(history.in_progress is not None)
    return {
        "numberOfCompletedCheckpoints": history.completed,
        "numberOfFailedCheckpoints": history.failed,
        "numberOfInProgressCheckpoints": in_progress,
        "totalNumberOfCheckpoints": history.completed + history.failed + in_progress,
        "lastCheckpointDuration": last.duration_ms if last else -1,
        "lastCheckpointSize": last.stored_bytes if last else -1,
        "lastCheckpointFullSize": last.state_bytes if last else -1,
        "lastCheckpointProcessedData": 0 if last else -1,
        "lastCheckpointPersistedData": 0 if last else -1,
        "lastCheckpointRestoreTimestamp": history.restores[-1].at_ms if history.restores else -1,
        "lastCompletedCheckpointId": last.checkpoint_id if last else -1,
    }


def task_manager_metrics(task_manager: TaskManagerView) -> dict[str, float]:
    """Return a TaskManager's metrics.

    Flink's JVM heap metrics report the memory of the TaskManager and its child processes.
    """
    return {
        "Status.JVM.Memory.Heap.Used": task_manager.resident_bytes,
        "Status.JVM.Memory.Heap.Committed": task_manager.resident_bytes,
        "Status.JVM.Memory.Heap.Max": task_manager.memory_bytes,
        "Status.Process.ResidentBytes": task_manager.resident_bytes,
        "Status.Slots.Total": task_manager.slots,
        "Status.Slots.Free": task_manager.free_slots,
    }


def job_manager_metrics(
    cluster: ClusterView, resident_bytes: int, memory_bytes: int
) -> dict[str, float]:
    """Return the JobManager's metrics: cluster counts, and its used and total memory."""
    return {
        "taskSlotsTotal": cluster.slots_total,
        "taskSlotsAvailable": cluster.slots_available,
        "numRegisteredTaskManagers": cluster.task_managers,
        "numRunningJobs": cluster.jobs_running,
        "Status.JVM.Memory.Heap.Used": resident_bytes,
        "Status.JVM.Memory.Heap.Committed": resident_bytes,
        "Status.JVM.Memory.Heap.Max": memory_bytes,
        "Status.Process.ResidentBytes": resident_bytes,
    }
