"""The catalog of built-in metrics has exactly the metrics that the code reports."""

from __future__ import annotations

import ast
import asyncio
import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
from fake_cluster import FakeCluster, line_of
from prometheus_text import Samples

from flowyarn.common.configuration import Configuration
from flowyarn.metrics import catalog, names
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import job_view, task_manager_views
from flowyarn_engine.rest.metrics import task_manager_metrics
from flowyarn_engine.rest.prometheus import MetricsPage, add_job
from flowyarn_engine.rest.server import create_app
from flowyarn_engine.taskmanager.task.task_metrics import TaskMetricsReporter
from tests.unit.engine.taskmanager.task.test_task_metrics import INFO, Counted

ROOT = Path(__file__).parents[4]

#: Code that adds a metric by name. The group is the first argument or the key.
REGISTRATION = re.compile(
    r"(?:\.(?:counter|gauge|meter|distribution|add_gauge)\(|\b(?:task|metrics)\.values\[(?=\"))"
    r"\s*(f?\"[^\"]*\"|[\w.]+)"
)
DOCTEST_LINE = re.compile(r"(?:>>>|\.\.\.) .*")


def registered_names() -> Iterator[str]:
    """Yield the names of the metrics that operators, connectors and other components register."""
    for package in ("flowyarn", "engine"):
        for path in (ROOT / package).rglob("*.py"):
            code = DOCTEST_LINE.sub("", path.read_text())
            for argument in REGISTRATION.findall(code):
                # A name must be a string literal or a constant in `flowyarn.metrics.names`.
                yield getattr(names, argument, None) or ast.literal_eval(argument)


async def exported_text() -> str:
    """Return the Prometheus text for a JobManager, a TaskManager, a job and a two-input task."""
    job_manager = JobManager(Configuration(), SystemClock(), epoch="e")
    transport = httpx.ASGITransport(create_app(job_manager, Configuration(), token=None))
    async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
        text = (await client.get("/metrics")).text

    cluster = FakeCluster(1, 1)
    master = cluster.submit(line_of(1, 1))
    cluster.settle()
    task: Any = Counted()
    task.gate, task.queued_records = SimpleNamespace(), 0
    report = TaskMetricsReporter(INFO).collect(task, 0)
    report.attempt_id = next(master.executions.subtasks()).current.attempt.id
    master.executions.record_metrics(report)
    page = MetricsPage()
    add_job(page, job_view(cluster.plane, master, 0), "host")
    task_manager = task_manager_views(cluster.plane)[0]
    page.add("taskmanager", {"host": "host"}, task_manager_metrics(task_manager))
    return text + "".join([family async for family in page.text()])


def test_catalog_matches_reported_metrics() -> None:
    exported = set(Samples(asyncio.run(exported_text())))
    assert exported - catalog.DESCRIPTIONS.keys() == set(), "missing from the catalog"

    # The scan of the source code finds a metric's own name, but not its scope or groups.
    own_names = {
        scope.prometheus_name(metric): metric.name.rpartition(".")[2]
        for scope in catalog.SCOPES
        for metric in scope.metrics
    }
    registered = set(registered_names())
    assert registered - {*own_names, *own_names.values()} == set(), "missing from the catalog"
    unreported = [name for name in own_names.keys() - exported if own_names[name] not in registered]
    assert unreported == []


def test_prometheus_help_is_the_catalog_description() -> None:
    name = "flink_jobmanager_job_uptime"
    assert f"# HELP {name} {catalog.DESCRIPTIONS[name]}\n" in asyncio.run(exported_text())


def test_prometheus_name_omits_values_of_key_value_groups() -> None:
    name = f"{catalog.OPERATOR.prefix}KafkaSourceReader_topic_partition_currentOffset"
    assert name in catalog.DESCRIPTIONS
