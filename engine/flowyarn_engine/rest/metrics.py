"""Metrics as Flink's paths answer them: names first, then the values of those that are asked for.

What tools look for has Flink's name, also where a JVM stands in it (`Status.JVM.Memory.Heap.Used`
is the resident memory of a process tree).
"""

from __future__ import annotations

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


def metric_values(values: dict[str, float], wanted: Iterable[str] | None) -> list[Json]:
    """What a metrics path answers: names without `get`, else the values of those that exist."""
    if wanted is None:
        return [{"id": name} for name in values]
    return [{"id": name, "value": _number(values[name])} for name in wanted if name in values]


def _number(value: float) -> str:
    """A number as text. The last watermark is the greatest long, which no float is."""
    return str(min(int(value), MAX_WATERMARK)) if float(value).is_integer() else str(value)


def attempt_metrics(one: AttemptView) -> dict[str, float]:
    """A subtask's metrics by name; what has ended has totals, and rates of 0."""
    io = one.io
    seconds = max(one.duration_ms, 1) / 1000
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
    if one.input_watermark is not None:
        values["currentInputWatermark"] = one.input_watermark
    for number, watermark in enumerate(one.input_watermarks, 1):
        if watermark is not None:
            values[f"currentInput{number}Watermark"] = watermark
    if one.output_watermark is not None:
        values["currentOutputWatermark"] = one.output_watermark
    values.update({name.replace(":", "."): value for name, value in one.metrics.items()})
    if one.complete:
        values.update({name: 0.0 for name in values if name.endswith("PerSecond")})
    return values


def vertex_metrics(vertex: VertexView) -> dict[str, float]:
    """A vertex's metrics: `<subtask>.<name>`."""
    return {
        f"{subtask.index}.{name}": value
        for subtask in vertex.subtasks
        for name, value in attempt_metrics(subtask.current).items()
    }


def aggregated_metrics(
    parts: list[dict[str, float]], wanted: Iterable[str] | None, aggregations: list[str]
) -> list[Json]:
    """What a path of many parts (subtasks, jobs ...) answers: an entry a name, combined."""
    if wanted is None:
        return [{"id": name} for name in dict.fromkeys(name for part in parts for name in part)]
    answers = []
    for name in wanted:
        values = [part[name] for part in parts if name in part]
        if values:
            chosen = aggregations or list(AGGREGATIONS)
            combined = {
                aggregation: float(AGGREGATIONS[aggregation](values)) for aggregation in chosen
            }
            answers.append({"id": name, **combined})
    return answers


def _mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _skew(values: list[float]) -> float:
    """How unevenly it is spread, in percent: half the mean distance from the mean, of the mean."""
    mean = _mean(values)
    return 50 * sum(abs(value - mean) for value in values) / len(values) / mean if mean else 0.0


#: Name of an aggregation -> the function that makes one number of those of several subtasks.
AGGREGATIONS: dict[str, Callable[[list[float]], float]] = {
    "min": min,
    "max": max,
    "avg": _mean,
    "sum": sum,
    "skew": _skew,
}


def job_metrics(job: JobSummary) -> dict[str, float]:
    """A job's own metrics."""
    running = job.timestamps[JobStatus.RUNNING]
    over = job.status.is_terminal_state()
    restarting = job.status is JobStatus.RESTARTING
    return {
        "numRestarts": job.restarts,
        "fullRestarts": job.restarts,
        "uptime": job.now_ms - running if running and not (over or restarting) else 0,
        "runningTime": (job.end_ms if over else job.now_ms) - running if running else 0,
        "downtime": job.now_ms - job.timestamps[JobStatus.RESTARTING] if restarting else 0,
        **checkpoint_metrics(job.checkpoints.history if job.checkpoints else CheckpointHistory()),
    }


def checkpoint_metrics(history: CheckpointHistory) -> dict[str, float]:
    """Of a job's checkpoints; -1 where there was none."""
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


def task_manager_metrics(one: TaskManagerView) -> dict[str, float]:
    """A TaskManager's metrics; the memory of its process tree under the names that tools use."""
    return {
        "Status.JVM.Memory.Heap.Used": one.resident_bytes,
        "Status.JVM.Memory.Heap.Committed": one.resident_bytes,
        "Status.JVM.Memory.Heap.Max": one.memory_bytes,
        "Status.Process.ResidentBytes": one.resident_bytes,
        "Status.Slots.Total": one.slots,
        "Status.Slots.Free": one.free_slots,
    }


def job_manager_metrics(
    cluster: ClusterView, resident_bytes: int, memory_bytes: int
) -> dict[str, float]:
    """The JobManager's metrics: the cluster in numbers, and its process's memory of what it has."""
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
