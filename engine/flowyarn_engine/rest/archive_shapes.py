"""All that REST tells of a job that is over, by path: what its archive is made of."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn_engine.jobmanager.archive import OVERVIEW
from flowyarn_engine.jobmanager.views import JobView
from flowyarn_engine.rest import checkpoint_shapes, metrics, shapes

#: A limit of failures to show that is so high that all remembered ones are shown.
_ALL: Final = 1 << 30


def answers(
    job: JobView, configuration: Configuration, logs: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """What is told of a job, by path without `/v1`.

    Args:
        job: it is over.
        configuration: the cluster's options.
        logs: where its logs stay: `command` prints them, a browser finds them at `url`.
    """
    path = f"/jobs/{job.id}"
    told: dict[str, Any] = {
        OVERVIEW: {"jobs": [shapes.job_summary(job)]},
        path: {**shapes.job_details(job), "logs": logs and dict(logs)},
        f"{path}/plan": {"plan": shapes.plan(job)},
        f"{path}/trends": shapes.trends(job),
        f"{path}/config": shapes.job_config(job, configuration),
        f"{path}/exceptions": shapes.exceptions(job, _ALL),
        f"{path}/metrics": _values(metrics.job_metrics(job)),
        f"{path}/checkpoints": checkpoint_shapes.statistics(job.checkpoints),
        f"{path}/checkpoints/config": checkpoint_shapes.config(job),
    }
    for vertex in job.vertices:
        below = f"{path}/vertices/{vertex.id}"
        parts = [metrics.attempt_metrics(subtask.current) for subtask in vertex.subtasks]
        names = dict.fromkeys(name for part in parts for name in part)
        told |= {
            below: shapes.vertex_details(vertex, job.now_ms),
            f"{below}/subtasktimes": shapes.subtask_times(vertex, job.now_ms),
            f"{below}/taskmanagers": shapes.vertex_task_managers(vertex, job.now_ms),
            f"{below}/watermarks": shapes.watermarks(vertex),
            f"{below}/metrics": _values(metrics.vertex_metrics(vertex)),
            f"{below}/subtasks/metrics": metrics.aggregated_metrics(parts, names, []),
        }
    for record in job.checkpoints.history.checkpoints if job.checkpoints else ():
        below = f"{path}/checkpoints/details/{record.checkpoint_id}"
        assert job.checkpoints is not None
        told[below] = checkpoint_shapes.details(job.checkpoints, record, job)
    return told


def _values(values: dict[str, float]) -> list[dict[str, Any]]:
    return metrics.metric_values(values, values)
