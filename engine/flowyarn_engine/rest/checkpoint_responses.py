"""Checkpoint responses in Flink's JSON format.

As in Flink, a job without checkpoints reports zeros.

The reported duration of a checkpoint differs from Flink's. In Flink it ends with the last
acknowledgment. Here it also includes writing the metadata, because a checkpoint is unusable until
then.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.externalized_checkpoint_retention import (
    ExternalizedCheckpointRetention as Retention,
)
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.checkpoint.history import (
    CheckpointHistory,
    CheckpointRecord,
    CheckpointStatus,
    Restored,
    TaskPart,
    stored_bytes,
)
from flowyarn_engine.jobmanager.monitoring.views import CheckpointsView, JobView, VertexView
from flowyarn_engine.rest.job_responses import percentile

Json = dict[str, Any]

#: The interval that Flink reports for a job without checkpoints.
NO_INTERVAL_MS: Final = 2**63 - 1

_QUANTILES: Final = {"p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "p999": 0.999}
#: In-flight data metrics. All are 0, because checkpoints never include in-flight data.
_IN_FLIGHT: Final = {"alignment_buffered": 0, "processed_data": 0, "persisted_data": 0}
_BACKENDS: Final = {
    "hashmap": "HashMapStateBackend",
    **dict.fromkeys(options.ROCKSDB_BACKENDS, "EmbeddedRocksDBStateBackend"),
}


def statistics(checkpoints: CheckpointsView | None) -> Json:
    """Return the response for GET /jobs/:jobid/checkpoints."""
    history = checkpoints.history if checkpoints else CheckpointHistory()

    def to_json(record: CheckpointRecord | None) -> Json | None:
        return checkpoint(checkpoints, record) if checkpoints and record else None

    in_progress = int(history.in_progress is not None)
    stored, state, duration = list(zip(*history.spread, strict=True)) or ((), (), ())
    return {
        "counts": {
            "restored": history.restored_count,
            "total": history.completed + history.failed + in_progress,
            "in_progress": in_progress,
            "completed": history.completed,
            "failed": history.failed,
        },
        "summary": {
            "checkpointed_size": _spread(stored),
            "state_size": _spread(state),
            "end_to_end_duration": _spread(duration),
            "alignment_buffered": _NOTHING_BUFFERED,
            "processed_data": _spread([0] * len(history.spread)),
            "persisted_data": _spread([0] * len(history.spread)),
        },
        "latest": {
            "completed": to_json(history.last_completed),
            "savepoint": to_json(history.last_savepoint),
            "failed": to_json(history.last_failed),
            "restored": _restored(history.restores[-1]) if history.restores else None,
        },
        "history": [to_json(record) for record in reversed(history.checkpoints)],
    }


def _spread(values: Collection[int], quantiles: bool = True) -> Json:
    """Return the minimum, maximum and average, with quantiles where Flink reports them."""
    ordered = sorted(values) or [0]
    return {
        "min": ordered[0],
        "max": ordered[-1],
        "avg": sum(ordered) // len(ordered),
        **{
            name: float(percentile(ordered, share)) if values and quantiles else "NaN"
            for name, share in _QUANTILES.items()
        },
    }


#: The summary of bytes buffered during alignment, which is always zero. Flink no longer tracks
#: quantiles for this metric and reports them as 0. For other metrics without quantiles, Flink
#: reports NaN.
_NOTHING_BUFFERED: Final = {"min": 0, "max": 0, "avg": 0, **dict.fromkeys(_QUANTILES, 0.0)}


def _restored(restored: Restored) -> Json:
    return {
        "id": restored.checkpoint_id,
        "restore_timestamp": restored.at_ms,
        "is_savepoint": restored.is_savepoint,
        "external_path": restored.path,
    }


# ------------------------------------------------------------------------------- one checkpoint


def checkpoint(
    checkpoints: CheckpointsView, record: CheckpointRecord, tasks: Json | None = None
) -> Json:
    """Return the JSON entry for one checkpoint.

    The `waits_for` field is a flowyarn extension. It describes in one line what an in-progress
    checkpoint is currently waiting for.
    """
    savepoint = record.savepoint
    checkpoint_type = "CHECKPOINT" if savepoint is None else "SAVEPOINT"
    response = {
        "className": record.status.value.lower(),
        "id": record.checkpoint_id,
        "status": record.status.value,
        "is_savepoint": savepoint is not None,
        "savepointFormat": savepoint and ("NATIVE" if savepoint.native else "CANONICAL"),
        "trigger_timestamp": record.started_ms,
        "latest_ack_timestamp": _last_ms(record.parts.values()),
        "checkpointed_size": record.stored_bytes,
        "state_size": record.state_bytes,
        "end_to_end_duration": record.duration_ms,
        **_IN_FLIGHT,
        "num_subtasks": len(record.job.tasks),
        "num_acknowledged_subtasks": len(record.parts),
        "checkpoint_type": "SYNC_SAVEPOINT" if savepoint and savepoint.stop else checkpoint_type,
        "tasks": tasks or {},
    }
    match record.status:
        case CheckpointStatus.COMPLETED:
            discarded = record.discarded or (checkpoints.removed and savepoint is None)
            return {**response, "external_path": checkpoints.path(record), "discarded": discarded}
        case CheckpointStatus.FAILED:
            at_ms, reason = record.ended_ms, record.failure
            return {**response, "failure_timestamp": at_ms, "failure_message": reason}
    return {**response, "waits_for": record.waits_for()}


def _last_ms(parts: Collection[TaskPart]) -> int:
    return max((part.acknowledged_ms for part in parts), default=-1)


def details(checkpoints: CheckpointsView, record: CheckpointRecord, job: JobView) -> Json:
    """Return the response for GET /jobs/:jobid/checkpoints/details/:checkpointid."""
    tasks = {vertex.id: _task(record, parts_of(record, job, vertex)) for vertex in job.vertices}
    return checkpoint(checkpoints, record, tasks)


def parts_of(
    record: CheckpointRecord, job: JobView, target_vertex: VertexView
) -> list[TaskPart | None]:
    """Return the checkpoint acknowledgments of a vertex's subtasks, by subtask index.

    The value is None for a subtask that has not acknowledged the checkpoint. The list is empty for
    a job that runs in stages, whose tasks take no part in its checkpoint.
    """
    if not record.job.tasks:
        return []
    attempts = iter(record.job.tasks)  # ordered by vertex, then by subtask index
    for vertex, parallelism in zip(job.vertices, record.job.parallelism, strict=True):
        parts = [record.parts.get(next(attempts)) for _ in range(parallelism)]
        if vertex is target_vertex:
            return parts
    raise AssertionError("the vertex must belong to the job")


def _task(record: CheckpointRecord, parts: list[TaskPart | None]) -> Json:
    acknowledged = [part for part in parts if part is not None]
    return {
        "id": record.checkpoint_id,
        "status": record.status.value,
        "latest_ack_timestamp": _last_ms(acknowledged),
        "checkpointed_size": sum(stored_bytes(part.statistics) for part in acknowledged),
        "state_size": sum(part.statistics.state_bytes for part in acknowledged),
        "end_to_end_duration": _last_ms(acknowledged) - record.started_ms if acknowledged else -1,
        **_IN_FLIGHT,
        "num_subtasks": len(parts),
        "num_acknowledged_subtasks": len(acknowledged),
    }


def subtasks(record: CheckpointRecord, parts: list[TaskPart | None]) -> Json:
    """Return the per-subtask statistics of a checkpoint for one vertex.

    This is the response for GET /jobs/:jobid/checkpoints/details/:checkpointid/subtasks/:vertexid.
    """
    all_stats = [part.statistics for part in parts if part is not None]
    zeros = _spread([0] * len(all_stats), quantiles=False)
    acknowledged = [part.acknowledged_ms - record.started_ms for part in parts if part is not None]
    return {
        **_task(record, parts),
        "summary": {
            "checkpointed_size": _spread(
                [stored_bytes(stats) for stats in all_stats], quantiles=False
            ),
            "state_size": _spread([stats.state_bytes for stats in all_stats], quantiles=False),
            "end_to_end_duration": _spread(acknowledged, quantiles=False),
            "checkpoint_duration": {
                "sync": _spread([stats.sync_ms for stats in all_stats], quantiles=False),
                "async": _spread([stats.async_ms for stats in all_stats], quantiles=False),
            },
            "alignment": {
                "buffered": _NOTHING_BUFFERED,
                "processed": zeros,
                "persisted": zeros,
                "duration": _spread([stats.alignment_ms for stats in all_stats], quantiles=False),
            },
            "start_delay": _spread([stats.start_delay_ms for stats in all_stats], quantiles=False),
        },
        "subtasks": [_subtask(record, index, part) for index, part in enumerate(parts)],
    }


def _subtask(record: CheckpointRecord, index: int, part: TaskPart | None) -> Json:
    if part is None:
        return {"className": "pending", "index": index, "status": "pending_or_failed"}
    stats = part.statistics
    return {
        "className": "completed",
        "index": index,
        "ack_timestamp": part.acknowledged_ms,
        "end_to_end_duration": part.acknowledged_ms - record.started_ms,
        "checkpointed_size": stored_bytes(stats),
        "state_size": stats.state_bytes,
        "checkpoint": {"sync": stats.sync_ms, "async": stats.async_ms},
        "alignment": {
            "buffered": 0,
            "processed": 0,
            "persisted": 0,
            "duration": stats.alignment_ms,
        },
        "start_delay": stats.start_delay_ms,
        "unaligned_checkpoint": False,
        "aborted": False,
        "status": "completed",
    }


# ------------------------------------------------------------------------------------- settings


def config(job: JobView) -> Json:
    """Return the response for GET /jobs/:jobid/checkpoints/config."""
    checkpoints = job.checkpoints
    schedule = checkpoints.schedule if checkpoints else CheckpointSettings()
    retention = checkpoints.retention if checkpoints else Retention.NO_EXTERNALIZED_CHECKPOINTS
    exactly_once = checkpoints is not None and checkpoints.exactly_once
    storage = "FileSystem" if checkpoints and checkpoints.shared else "JobManager"
    return {
        "mode": "exactly_once" if exactly_once else "at_least_once",
        "interval": schedule.interval_ms or NO_INTERVAL_MS,
        "timeout": schedule.timeout_ms,
        "min_pause": schedule.min_pause_ms,
        "max_concurrent": 1,
        "externalization": {
            "enabled": retention is not Retention.NO_EXTERNALIZED_CHECKPOINTS,
            "delete_on_cancellation": retention is not Retention.RETAIN_ON_CANCELLATION,
        },
        "state_backend": _BACKENDS[Configuration(job.configuration).get(options.STATE_BACKEND)],
        "checkpoint_storage": f"{storage}CheckpointStorage",
        "unaligned_checkpoints": False,
        "tolerable_failed_checkpoints": schedule.tolerable_failures,
        "aligned_checkpoint_timeout": 0,
        "checkpoints_after_tasks_finish": True,
        "state_changelog_enabled": False,
        "changelog_periodic_materialization_interval": 600_000,
        "changelog_storage": "memory",
    }
