"""Cluster metrics in the Prometheus text format, named as in Flink's PrometheusReporter.

A name consists of the scope and the metric name, as in `flink_taskmanager_job_task_numRecordsIn`.
Labels identify the component. As in Flink, every metric is a gauge, because the name of a
Prometheus counter must end in `_total`.

There are two differences from Flink. Label values are only escaped, whereas Flink replaces many
characters with `_`. There is also no attempt label, so a task that is restarted in place continues
its time series.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import JobNotFoundError
from flowyarn.metrics.catalog import DESCRIPTIONS
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import AttemptView, JobSummary, JobView, VertexView
from flowyarn_engine.metrics.registry import sanitize_metric_name
from flowyarn_engine.rest.metrics import attempt_metrics, job_metrics, task_manager_metrics

if TYPE_CHECKING:
    from prometheus_client import Metric

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

#: Job statuses exported as `<status>State` metrics with the value 1 or 0, as Flink does with
#: `metrics.job.status.enable`.
_STATES: Final = (JobStatus.RUNNING, JobStatus.RESTARTING, JobStatus.FAILED)

_INVALID_CHARACTER: Final = re.compile("[^a-zA-Z0-9_:]")
_TASK: Final = "taskmanager_job_task"
_OPERATOR: Final = f"{_TASK}_operator"


#: The labels of a time series, as pairs of name and value.
_Labels = tuple[tuple[str, str], ...]


class MetricsPage:
    """A collection of samples, grouped by metric family for output."""

    def __init__(self) -> None:
        self._families: dict[str, _Family] = {}

    def add(self, scope: str, labels: Mapping[str, str], values: Mapping[str, float]) -> None:
        """Add metrics that share the same labels. A later value replaces an earlier one."""
        series = tuple(labels.items())
        for name, value in values.items():
            full_name = _INVALID_CHARACTER.sub("_", f"flink_{scope}_{name}")
            if full_name not in self._families:
                description = DESCRIPTIONS.get(full_name, f"{name} (scope: {scope})")
                self._families[full_name] = _Family(full_name, description)
            self._families[full_name].values[series] = value

    async def text(self) -> AsyncIterator[str]:
        """Yield the page one metric family at a time."""
        from prometheus_client import generate_latest

        for family in self._families.values():
            # Formatting takes about 10 µs per sample, too long for the JobManager's event loop.
            yield (await asyncio.to_thread(generate_latest, family)).decode()


class _Family:
    """The time series of one metric, as a prometheus-client collector."""

    def __init__(self, name: str, description: str) -> None:
        self._name = name
        self._description = description
        self.values: dict[_Labels, float] = {}

    def collect(self) -> Iterator[Metric]:
        from prometheus_client import Metric

        metric = Metric(self._name, self._description, "gauge")
        for labels, value in self.values.items():
            metric.add_sample(self._name, dict(labels), value)
        yield metric


async def metrics_page(
    job_manager: JobManager, host: str, own_metrics: Mapping[str, float]
) -> MetricsPage:
    """Collect all metrics of the cluster, one job at a time.

    Args:
        job_manager: The JobManager whose event loop runs this function.
        host: The value of the JobManager's `host` label.
        own_metrics: The JobManager's metrics.
    """
    page = MetricsPage()
    page.add("jobmanager", {"host": host}, own_metrics)
    for task_manager in job_manager.task_managers():
        labels = {"host": task_manager.host, "tm_id": task_manager.id}
        page.add("taskmanager", labels, task_manager_metrics(task_manager))
    for job in job_manager.jobs():
        if not job.status.is_terminal_state():
            try:
                add_job(page, job_manager.job_details(job.id), host)
            except JobNotFoundError:  # the job ended and was evicted after it was listed
                continue
            await asyncio.sleep(0)
        elif job.status is JobStatus.FAILED:
            page.add("jobmanager_job", _labels_of(job, host), _states(job))
    return page


def add_job(page: MetricsPage, job: JobView, host: str) -> None:
    """Add the metrics of a job that has not ended, and the metrics of its running tasks."""
    page.add("jobmanager_job", _labels_of(job, host), job_metrics(job) | _states(job))
    for vertex in job.vertices:
        for subtask in vertex.subtasks:
            if subtask.current.counted and not subtask.current.complete:
                _add_task(page, job, vertex, subtask.current)


def _labels_of(job: JobSummary, host: str) -> dict[str, str]:
    return {"host": host, "job_id": job.id, "job_name": job.name}


def _states(job: JobSummary) -> dict[str, float]:
    return {f"{status.value.lower()}State": int(job.status is status) for status in _STATES}


def _add_task(page: MetricsPage, job: JobView, vertex: VertexView, task: AttemptView) -> None:
    labels = {
        "host": task.host,
        "tm_id": task.task_manager_id,
        "job_id": job.id,
        "job_name": job.name,
        "task_id": vertex.id,
        "task_name": vertex.name,
        "subtask_index": str(task.subtask),
    }
    values = attempt_metrics(task)
    page.add(_TASK, labels, {n: v for n, v in values.items() if "." not in n})
    by_operator: dict[str, dict[str, float]] = {}
    # Several metric names can map to the same Prometheus name, and the last value overwrites the
    # others. Sort so that the same metric is exported every time.
    for full, value in sorted(task.metrics.items()):
        operator, dot, name = full.partition(".")
        if dot:
            by_operator.setdefault(operator, {})[name] = value
    names = {sanitize_metric_name(name): name for _, name in vertex.operators}
    for operator, metrics in by_operator.items():
        labels["operator_name"] = names.get(operator, operator)
        keyed = {name: metrics.pop(name) for name in list(metrics) if ":" in name}
        page.add(_OPERATOR, labels, metrics)
        for full, value in keyed.items():
            name, keys = _without_keys(full, labels)
            page.add(_OPERATOR, labels | keys, {name: value})


def _without_keys(full: str, existing_labels: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Convert the `key:value` segments of a metric name to Prometheus labels.

    Return the name without the values, and the labels. For example, `region:eu.count` becomes the
    name `region.count` and the label `region="eu"`.

    A label that is already in use or is reserved by Prometheus gets the prefix `exported_`,
    following Prometheus's convention for label conflicts.
    """
    parts, labels = [], {}
    for part in full.split("."):
        key, colon, value = part.partition(":")
        parts.append(key)
        if colon:
            label = re.sub("^(?=[0-9])|[^a-zA-Z0-9_]", "_", key)
            conflicts = label in existing_labels or label.startswith("__")
            labels[f"exported_{label}" if conflicts else label] = value
    return ".".join(parts), labels
