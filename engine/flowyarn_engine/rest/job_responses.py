"""Flink's JSON for what the JobManager knows: one function a shape, views in, plain JSON out.

Names, also those spelled twice (`backpressureLevel`, `backpressure-level`), are Flink's: dashboards
and tools depend on them. Times are milliseconds since the epoch; -1 for what has not happened.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn_engine.jobmanager.jobmaster.metric_history import SPAN_MS, VertexPoint
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.monitoring.views import (
    AttemptView,
    FailureView,
    IoView,
    JobSummary,
    JobView,
    SubtaskView,
    VertexView,
)
from flowyarn_engine.rest.metrics import attempt_metrics

Json = dict[str, Any]

#: Stands for the host and the TaskManager of a subtask that has no slot yet.
UNASSIGNED = "(unassigned)"

#: The states whose durations Flink's REST API reports.
_ON_THE_WAY = (
    ExecutionState.CREATED,
    ExecutionState.SCHEDULED,
    ExecutionState.DEPLOYING,
    ExecutionState.INITIALIZING,
    ExecutionState.RUNNING,
)

#: The shares of a second spent waiting for room from which Flink calls back-pressure low and high.
_LOW, _HIGH = 0.1, 0.5


# ------------------------------------------------------------------------------------------ jobs


def job_summary(job: JobSummary) -> Json:
    """One entry of GET /jobs/overview.

    Ours are `restarts`, how many there were, `rescaled`, why the job got another parallelism last,
    `checkpoint`, the last one that was completed, `diagnosis`, what is wrong with the job, and
    `applied`, the entry of a jobs.yaml that `flow apply` has started it for.
    """
    tasks = {state.value.lower(): count for state, count in job.counts.items()}
    last = job.checkpoints.history.last_completed if job.checkpoints else None
    return {
        "jid": job.id,
        "name": job.name,
        "start-time": job.start_ms,
        "end-time": job.end_ms,
        "duration": job.duration_ms,
        "state": job.status.value,
        "last-modification": job.last_modification_ms,
        "tasks": {"total": sum(job.counts.values()), **tasks},
        "restarts": job.restarts,
        "rescaled": job.rescaled,
        "checkpoint": {"id": last.checkpoint_id, "timestamp": last.ended_ms} if last else None,
        "diagnosis": _diagnosis(job),
        "applied": json.loads(job.applied) if job.applied else None,
    }


def _diagnosis(job: JobSummary) -> list[Json]:
    """What is wrong with a job: `rule`, `sentence`, `advice`, and `since`."""
    return [
        {"rule": f.rule, "sentence": f.sentence, "advice": f.advice, "since": f.since_ms}
        for f in job.findings
    ]


def job_details(job: JobView) -> Json:
    """GET /jobs/:jobid.

    Ours are `waiting`, what the job waits for, in one line, `restarts`, how many there were, and
    `diagnosis`, what is wrong with the job.
    """
    return {
        "jid": job.id,
        "name": job.name,
        "isStoppable": False,
        "state": job.status.value,
        "job-type": "BATCH" if job.batch else "STREAMING",
        "start-time": job.start_ms,
        "end-time": job.end_ms,
        "duration": job.duration_ms,
        "maxParallelism": int(job.configuration.get("pipeline.max-parallelism", -1)),
        "now": job.now_ms,
        "timestamps": {status.value: at_ms for status, at_ms in job.timestamps.items()},
        "vertices": [_vertex_summary(vertex) for vertex in job.vertices],
        "status-counts": {state.value: count for state, count in job.counts.items()},
        "plan": plan(job),
        "waiting": job.waiting,
        "restarts": job.restarts,
        "diagnosis": _diagnosis(job),
    }


def trends(job: JobView) -> Json:
    """GET /jobs/:jobid/trends, which is ours: the last hour of each vertex, for charts.

    A list has a value for each of `times`: `records` that came in a second, and shares of 1.
    """
    names = VertexPoint.__struct_fields__
    return {
        "span": SPAN_MS,
        "times": [point.at_ms for point in job.trend],
        "vertices": {
            vertex.id: {
                name: [round(getattr(point.vertices[vertex.id], name), 3) for point in job.trend]
                for name in names
            }
            for vertex in job.vertices
        },
    }


def plan(job: JobView) -> Json:
    """The job's plan, with its id and name as they are now."""
    found: Json = json.loads(job.plan_json) if job.plan_json else {"nodes": []}
    found.update({"jid": job.id, "name": job.name, "type": "BATCH" if job.batch else "STREAMING"})
    return found


def job_config(job: JobView, cluster: Configuration) -> Json:
    """GET /jobs/:jobid/config, by the job's options and those of its cluster."""
    own = Configuration(job.configuration).get(options.RESTART_STRATEGY)
    checkpoints = job.checkpoints is not None and job.checkpoints.schedule.interval_ms > 0
    default = "exponential-delay" if checkpoints else "none"
    return {
        "jid": job.id,
        "name": job.name,
        "execution-config": {
            "execution-mode": "PIPELINED",
            "restart-strategy": own or cluster.get(options.RESTART_STRATEGY) or default,
            "job-parallelism": int(job.configuration.get("parallelism.default", 1)),
            "object-reuse-mode": Configuration(job.configuration).get(options.OBJECT_REUSE),
            "user-config": {},
        },
    }


def execution_result(job: JobView) -> Json:
    """GET /jobs/:jobid/execution-result of a job that is over.

    Ours is the cause of a failure in parts, beside Flink's text.
    """
    ended = {"FINISHED": "SUCCEEDED"}.get(job.status.value, job.status.value)
    result: Json = {
        "id": job.id,
        "application-status": ended,
        "accumulator-results": {},
        "net-runtime": job.duration_ms,
    }
    if ended in ("FAILED", "SUSPENDED") and job.root_failure is not None:
        cause = job.root_failure.failure
        result["failure-cause"] = {
            "class": cause.error_class,
            "stack-trace": _stack_trace(job.root_failure),
            "message": cause.message,
            "traceback": cause.traceback,
            "task": job.root_failure.task,
            "detail": cause.detail,
            "hint": cause.hint,
        }
    return {"status": {"id": "COMPLETED"}, "job-execution-result": result}


def exceptions(job: JobView, entries_max: int) -> Json:
    """GET /jobs/:jobid/exceptions: the newest failures first.

    Ours is `restarts`: how many there were, and of the last why, and which checkpoint the job went
    on from (0: from the beginning, null: not known yet).
    """
    newest = list(reversed(job.failures))
    shown = newest[:entries_max]
    root = job.root_failure
    return {
        "root-exception": _stack_trace(root) if root else None,
        "timestamp": root.at_ms if root else None,
        "all-exceptions": [
            {
                "exception": _stack_trace(one),
                "task": one.task,
                "location": one.host,
                "endpoint": one.host,
                "timestamp": one.at_ms,
                "taskManagerId": one.task_manager_id,
            }
            for one in shown
            if one.task
        ],
        "truncated": len(newest) > len(shown),
        "exceptionHistory": {
            "entries": [_history_entry(one) for one in shown],
            "truncated": len(newest) > len(shown),
        },
        "restarts": {
            "count": job.restarts,
            "last": [
                {
                    "cause": restart.cause,
                    "timestamp": restart.at_ms,
                    "checkpoint": restart.checkpoint_id,
                    "traceback": restart.traceback,
                }
                for restart in job.last_restarts
            ],
        },
    }


def _history_entry(one: FailureView) -> Json:
    entry: Json = {
        "exceptionName": one.failure.error_class,
        "stacktrace": _stack_trace(one),
        "timestamp": one.at_ms,
        "failureLabels": {},
        "concurrentExceptions": [],
    }
    if one.task:
        entry.update(
            {
                "taskName": one.task,
                "location": one.host,
                "endpoint": one.host,
                "taskManagerId": one.task_manager_id,
            }
        )
    return entry


def _stack_trace(one: FailureView) -> str:
    """What there is to read about a failure: as in Java, what it is stands before the traceback.

    Dashboards and scripts show the first line alone.
    """
    cause = one.failure
    named = f"{cause.error_class}: {cause.message}" if cause.error_class else cause.message
    told = cause.traceback.rstrip()
    lines = [named.partition("\n")[0], told] if told else [named]
    lines += [part for part in (cause.detail, f"Hint: {cause.hint}" if cause.hint else "") if part]
    return "\n".join(lines)


# -------------------------------------------------------------------------- vertices and subtasks


def _io(io: IoView, attempts: Iterable[AttemptView]) -> Json:
    """Counters of those attempts; "complete" is what is known of all of them, final or not."""
    complete = all(one.counted for one in attempts)
    return {
        "read-bytes": io.bytes_in,
        "read-bytes-complete": complete,
        "write-bytes": io.bytes_out,
        "write-bytes-complete": complete,
        "read-records": io.records_in,
        "read-records-complete": complete,
        "write-records": io.records_out,
        "write-records-complete": complete,
        "accumulated-backpressured-time": io.back_pressured_ms,
        "accumulated-idle-time": io.idle_ms,
        "accumulated-busy-time": float(io.busy_ms),
    }


def _vertex_summary(vertex: VertexView) -> Json:
    """One of a job's vertices.

    Ours are four figures of the last minute: `busy-max` and `back-pressured-max`, shares of 1 of
    its worst subtask, since a mean would hide the one that holds up all others; and `read-rate` and
    `write-rate`, records a second, which a source has also while it sends in bursts.
    """
    subtasks = [attempt_metrics(subtask.current) for subtask in vertex.subtasks]
    return {
        "id": vertex.id,
        "slotSharingGroupId": vertex.slot_sharing_group,
        "name": vertex.name,
        "maxParallelism": vertex.max_parallelism,
        "parallelism": vertex.parallelism,
        "status": vertex.status.value,
        "start-time": vertex.start_ms,
        "end-time": vertex.end_ms,
        "duration": vertex.duration_ms,
        "tasks": {state.value: count for state, count in vertex.counts.items()},
        "metrics": _io(vertex.io, [subtask.current for subtask in vertex.subtasks]),
        "busy-max": max(_share(metrics, "busy") for metrics in subtasks),
        "back-pressured-max": max(_share(metrics, "backPressured") for metrics in subtasks),
        "read-rate": sum(metrics["numRecordsInPerSecond"] for metrics in subtasks),
        "write-rate": sum(metrics["numRecordsOutPerSecond"] for metrics in subtasks),
    }


def _share(metrics: dict[str, float], what: str) -> float:
    return min(metrics[f"{what}TimeMsPerSecond"] / 1000, 1.0)


def vertex_details(vertex: VertexView, now_ms: int) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid."""
    current = [subtask.current for subtask in vertex.subtasks]
    return {
        "id": vertex.id,
        "name": vertex.name,
        "parallelism": vertex.parallelism,
        "maxParallelism": vertex.max_parallelism,
        "now": now_ms,
        "subtasks": [attempt(one) for one in current],
        "aggregated": _aggregated(current),
    }


def _place(one: AttemptView) -> Json:
    """Where an attempt runs. Its data port is its slot's own, so the endpoint has none."""
    host = one.host or UNASSIGNED
    return {"host": host, "endpoint": host}


def _durations(one: AttemptView) -> dict[str, int]:
    return {state.value: one.status_durations.get(state, -1) for state in _ON_THE_WAY}


def _aggregated(attempts: list[AttemptView]) -> Json:
    """How counters, and times in states, are spread over attempts."""
    counters = [_io(one.io, [one]) for one in attempts]
    names = [name for name in counters[0] if not name.endswith("-complete")]
    durations = [_durations(one) for one in attempts]
    return {
        "metrics": {name: _spread([int(counter[name]) for counter in counters]) for name in names},
        "status-duration": {
            state: _spread([one[state] for one in durations]) for state in durations[0]
        },
    }


def _spread(values: list[int]) -> Json:
    values = sorted(values)
    return {
        "min": values[0],
        "max": values[-1],
        "avg": sum(values) // len(values),
        "sum": sum(values),
        "median": percentile(values, 0.5),
        "p25": percentile(values, 0.25),
        "p75": percentile(values, 0.75),
        "p95": percentile(values, 0.95),
    }


def percentile(ordered: list[int], share: float) -> int:
    """Between the neighbours of place share * (n + 1), as Flink reckons it."""
    place = min(max(share * (len(ordered) + 1), 1), len(ordered))
    below, between = int(place), place - int(place)
    above = ordered[min(below, len(ordered) - 1)]
    return int(ordered[below - 1] + between * (above - ordered[below - 1]))


def subtask_accumulators(vertex: VertexView) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid/subtasks/accumulators: none."""
    return {
        "id": vertex.id,
        "parallelism": vertex.parallelism,
        "subtasks": [
            {
                "subtask": subtask.index,
                "attempt": subtask.current.attempt,
                **_place(subtask.current),
                "user-accumulators": [],
            }
            for subtask in vertex.subtasks
        ],
    }


def attempt_accumulators(one: AttemptView) -> Json:
    """GET .../subtasks/:index/attempts/:attempt/accumulators: none."""
    return {
        "subtask": one.subtask,
        "attempt": one.attempt,
        "id": one.attempt_id,
        "user-accumulators": [],
    }


def attempt(one: AttemptView) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid/subtasks/:index (and .../attempts/:attempt)."""
    return {
        "subtask": one.subtask,
        "status": one.status.value,
        "attempt": one.attempt,
        **_place(one),
        "start-time": one.start_ms,
        "end-time": one.end_ms,
        "duration": one.duration_ms,
        "metrics": _io(one.io, [one]),
        "taskmanager-id": one.task_manager_id or UNASSIGNED,
        "status-duration": _durations(one),
        "start_time": one.start_ms,
    }


def subtask_times(vertex: VertexView, now_ms: int) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid/subtasktimes."""
    return {
        "id": vertex.id,
        "name": vertex.name,
        "now": now_ms,
        "subtasks": [
            {
                "subtask": subtask.index,
                **_place(subtask.current),
                "duration": subtask.current.duration_ms,
                "timestamps": {s.value: ms for s, ms in subtask.current.timestamps.items()},
            }
            for subtask in vertex.subtasks
        ],
    }


def vertex_task_managers(vertex: VertexView, now_ms: int) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid/taskmanagers: its subtasks by where they run."""
    by_manager: dict[str, list[AttemptView]] = {}
    for subtask in vertex.subtasks:
        by_manager.setdefault(subtask.current.task_manager_id, []).append(subtask.current)
    return {
        "id": vertex.id,
        "name": vertex.name,
        "now": now_ms,
        "taskmanagers": [
            _on_task_manager(manager, attempts, vertex, now_ms)
            for manager, attempts in by_manager.items()
        ],
    }


def _on_task_manager(
    manager: str, attempts: list[AttemptView], vertex: VertexView, now_ms: int
) -> Json:
    counts = dict.fromkeys(ExecutionState, 0)
    for one in attempts:
        counts[one.status] += 1
    start = min((one.start_ms for one in attempts if one.start_ms >= 0), default=-1)
    over = all(one.status.terminal for one in attempts)
    end = max(one.end_ms for one in attempts) if over else -1
    status = attempts[0].status if len({one.status for one in attempts}) == 1 else vertex.status
    names = IoView.__struct_fields__
    total = IoView(**{name: sum(getattr(one.io, name) for one in attempts) for name in names})
    return {
        **_place(attempts[0]),
        "status": status.value,
        "start-time": start,
        "end-time": end,
        "duration": (end if over else now_ms) - start if start >= 0 else -1,
        "metrics": _io(total, attempts),
        "status-counts": {state.value: count for state, count in counts.items()},
        "taskmanager-id": manager or UNASSIGNED,
        "aggregated": _aggregated(attempts),
    }


def back_pressure(vertex: VertexView, now_ms: int) -> Json:
    """GET /jobs/:jobid/vertices/:vertexid/backpressure: shares of the last minute.

    Of subtasks that have ended there are no news: "deprecated", as in Flink.
    """
    if vertex.complete:
        return {"status": "deprecated"}
    subtasks = [_pressure(subtask) for subtask in vertex.subtasks if not subtask.current.complete]
    worst = max((subtask["ratio"] for subtask in subtasks), default=0.0)
    return {
        "status": "ok",
        "backpressureLevel": _level(worst),
        "backpressure-level": _level(worst),
        "end-timestamp": now_ms,
        "subtasks": subtasks,
    }


def _pressure(subtask: SubtaskView) -> Json:
    times = attempt_metrics(subtask.current)
    share = {name: _share(times, name) for name in _SHARES}
    level = _level(share["backPressured"])
    return {
        "subtask": subtask.index,
        "backpressureLevel": level,
        "backpressure-level": level,
        "ratio": share["backPressured"],
        "idleRatio": share["idle"],
        "busyRatio": share["busy"],
    }


_SHARES = ("backPressured", "idle", "busy")


def _level(share: float) -> str:
    return "ok" if share <= _LOW else "low" if share <= _HIGH else "high"


def watermarks(vertex: VertexView) -> list[Json]:
    """GET /jobs/:jobid/vertices/:vertexid/watermarks."""
    return [
        {
            "id": f"{subtask.index}.currentInputWatermark",
            "value": str(subtask.current.input_watermark),
        }
        for subtask in vertex.subtasks
        if subtask.current.input_watermark is not None
    ]
