"""All that REST tells of a job that is over, by path: what its archive is made of."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn_engine.jobmanager.monitoring.archive import OVERVIEW
from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.rest import checkpoint_responses, job_responses, metrics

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
        OVERVIEW: {"jobs": [job_responses.job_summary(job)]},
        path: {**job_responses.job_details(job), "logs": logs and dict(logs)},
        f"{path}/plan": {"plan": job_responses.plan(job)},
        f"{path}/trends": job_responses.trends(job),
        f"{path}/config": job_responses.job_config(job, configuration),
        f"{path}/exceptions": job_responses.exceptions(job, _ALL),
        f"{path}/metrics": _values(metrics.job_metrics(job)),
        f"{path}/checkpoints": checkpoint_responses.statistics(job.checkpoints),
        f"{path}/checkpoints/config": checkpoint_responses.config(job),
    }
    for vertex in job.vertices:
        below = f"{path}/vertices/{vertex.id}"
        parts = [metrics.attempt_metrics(subtask.current) for subtask in vertex.subtasks]
        names = dict.fromkeys(name for part in parts for name in part)
        told |= {
            below: job_responses.vertex_details(vertex, job.now_ms),
            f"{below}/subtasktimes": job_responses.subtask_times(vertex, job.now_ms),
            f"{below}/taskmanagers": job_responses.vertex_task_managers(vertex, job.now_ms),
            f"{below}/watermarks": job_responses.watermarks(vertex),
            f"{below}/metrics": _values(metrics.vertex_metrics(vertex)),
            f"{below}/subtasks/metrics": metrics.aggregated_metrics(parts, names, []),
        }
    for record in job.checkpoints.history.checkpoints if job.checkpoints else ():
        below = f"{path}/checkpoints/details/{record.checkpoint_id}"
        assert job.checkpoints is not None
        told[below] = checkpoint_responses.details(job.checkpoints, record, job)
    return told


def _values(values: dict[str, float]) -> list[dict[str, Any]]:
    return metrics.metric_values(values, values)
