"""All metrics of a cluster in Prometheus' text format, named as Flink's PrometheusReporter does.

A name is that of a scope and the metric's own, `flink_taskmanager_job_task_numRecordsIn`; labels
say whose it is. Two things differ from Flink: label values are the names as they are, escaped,
where Flink puts `_` for many characters; and no label tells the attempt, so that a task which is
restarted in its place goes on with its series.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from typing import Final

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import JobNotFoundError
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import AttemptView, JobSummary, JobView, VertexView
from flowyarn_engine.metrics.registry import plain
from flowyarn_engine.rest.metrics import attempt_metrics, job_metrics, task_manager_metrics

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

#: Metrics that only grow while a task or job runs, so that Prometheus's `rate()` makes sense. All
#: others are gauges, even the user's counters, since those may go down.
_COUNTERS: Final = frozenset(
    ("numRecordsIn", "numRecordsOut", "numBytesIn", "numBytesOut", "numRestarts", "fullRestarts")
    + ("accumulateBusyTimeMs", "accumulateIdleTimeMs", "accumulateBackPressuredTimeMs")
    + ("numberOfCompletedCheckpoints", "numberOfFailedCheckpoints", "totalNumberOfCheckpoints")
)
#: The states of a job that are metrics: each is `<status>State`, with 1 or 0, as Flink gives them
#: with `metrics.job.status.enable`.
_STATES: Final = (JobStatus.RUNNING, JobStatus.RESTARTING, JobStatus.FAILED)

_TASK: Final = "taskmanager_job_task"
_OPERATOR: Final = f"{_TASK}_operator"


class MetricsPage:
    """Samples as they come, by the name under which they are written together."""

    def __init__(self) -> None:
        #: Name of a metric -> its heading, and its values by their labels.
        self._families: dict[str, tuple[str, dict[str, float]]] = {}
        self._found: dict[tuple[str, str], dict[str, float]] = {}

    def add(self, scope: str, labels: str, values: Mapping[str, float]) -> None:
        """Take in metrics that have the same labels, as `label_text` gives them."""
        for name, value in values.items():
            samples = self._found.get((scope, name))
            if samples is None:
                samples = self._found[scope, name] = self._family(scope, name)
            samples[labels] = value

    def _family(self, scope: str, name: str) -> dict[str, float]:
        full = re.sub("[^a-zA-Z0-9_:]", "_", f"flink_{scope}_{name}")
        if full not in self._families:
            said = f"{name} (scope: {scope})".replace("\\", r"\\").replace("\n", r"\n")
            metric_type = "counter" if name in _COUNTERS else "gauge"
            self._families[full] = f"# HELP {full} {said}\n# TYPE {full} {metric_type}\n", {}
        return self._families[full][1]

    async def text(self) -> AsyncIterator[str]:
        """The page in pieces; others have their turn on the loop between them."""
        for full, (head, samples) in self._families.items():
            lines = [f"{full}{{{of}}} {_number(value)}\n" for of, value in samples.items()]
            yield head + "".join(lines)
            await asyncio.sleep(0)


def _number(value: float) -> str:
    text = repr(value)
    return _NO_NUMBERS.get(text, text)


_NO_NUMBERS: Final = {"nan": "NaN", "inf": "+Inf", "-inf": "-Inf"}


def label_text(labels: Mapping[str, str]) -> str:
    """Labels as they stand between the braces of a sample."""
    return ",".join(f'{name}="{value.translate(_ESCAPES)}"' for name, value in labels.items())


_ESCAPES: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


async def metrics_page(
    job_manager: JobManager, host: str, own_metrics: Mapping[str, float]
) -> MetricsPage:
    """Ask for the metrics of everything in the cluster, a job at a time.

    Args:
        job_manager: on whose loop this runs.
        host: the JobManager's, for its label.
        own_metrics: the JobManager's.
    """
    page = MetricsPage()
    page.add("jobmanager", label_text({"host": host}), own_metrics)
    for task_manager in job_manager.task_managers():
        labels = label_text({"host": task_manager.host, "tm_id": task_manager.id})
        page.add("taskmanager", labels, task_manager_metrics(task_manager))
    for job in job_manager.jobs():
        if not job.status.is_terminal_state():
            try:
                add_job(page, job_manager.job_details(job.id), host)
            except JobNotFoundError:  # the job has ended and was forgotten since the list was made
                continue
            await asyncio.sleep(0)
        elif job.status is JobStatus.FAILED:
            page.add("jobmanager_job", _labels_of(job, host), _states(job))
    return page


def add_job(page: MetricsPage, job: JobView, host: str) -> None:
    """Add the metrics of a job that is not over, and those of its tasks that run."""
    page.add("jobmanager_job", _labels_of(job, host), job_metrics(job) | _states(job))
    for vertex in job.vertices:
        for subtask in vertex.subtasks:
            if subtask.current.counted and not subtask.current.complete:
                _add_task(page, job, vertex, subtask.current)


def _labels_of(job: JobSummary, host: str) -> str:
    return label_text({"host": host, "job_id": job.id, "job_name": job.name})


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
    page.add(_TASK, label_text(labels), {n: v for n, v in values.items() if "." not in n})
    by_operator: dict[str, dict[str, float]] = {}
    # Sorted, since several names may become one for Prometheus: then it is always the same metric
    # that is shown.
    for full, value in sorted(task.metrics.items()):
        operator, dot, name = full.partition(".")
        if dot:
            by_operator.setdefault(operator, {})[name] = value
    names = {plain(name): name for _, name in vertex.operators}
    for operator, metrics in by_operator.items():
        labels["operator_name"] = names.get(operator, operator)
        keyed = {name: metrics.pop(name) for name in list(metrics) if ":" in name}
        page.add(_OPERATOR, label_text(labels), metrics)
        for full, value in keyed.items():
            name, keys = _without_keys(full, labels)
            page.add(_OPERATOR, label_text(labels | keys), {name: value})


def _without_keys(full: str, taken: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """The name of a metric in groups `key:value`, which keep their keys there, and the labels.

    A label that is there already, or that Prometheus has for itself, becomes `exported_...`, as it
    does where Prometheus adds its own.
    """
    parts, labels = [], {}
    for part in full.split("."):
        key, colon, value = part.partition(":")
        parts.append(key)
        if colon:
            label = re.sub("^(?=[0-9])|[^a-zA-Z0-9_]", "_", key)
            own = label in taken or label.startswith("__")
            labels[f"exported_{label}" if own else label] = value
    return ".".join(parts), labels
