"""Tests for the Prometheus endpoint: unique series, Flink's metric names and escaping."""

from __future__ import annotations

import asyncio
import math
import re
from pathlib import Path

import httpx
from fake_cluster import FakeCluster, line_of
from prometheus_text import Samples

from flowyarn.common.configuration import Configuration
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import ClusterView, job_view, task_manager_views
from flowyarn_engine.metrics.registry import OperatorMetricGroup, sanitize_metric_name
from flowyarn_engine.rest.metrics import job_manager_metrics, task_manager_metrics
from flowyarn_engine.rest.prometheus import MetricsPage, add_job
from flowyarn_engine.rest.server import create_app
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.auth import view_token

CONF = Path(__file__).parents[4] / "conf"
TASK = "flink_taskmanager_job_task"
OPERATOR = f"{TASK}_operator"


def read(page: MetricsPage) -> Samples:
    async def text() -> str:
        return "".join([piece async for piece in page.text()])

    return Samples(asyncio.run(text()))


def page_of(group: OperatorMetricGroup, name: str = "job", operator: str = "Map: all") -> Samples:
    """Return the samples of a single-operator job. One of its two subtasks reports `group`."""
    cluster = FakeCluster(1, 2)
    graph = line_of(1, 2)
    graph.name, graph.vertices[0].operators[0].name = name, operator
    master = cluster.submit(graph)
    cluster.settle()
    attempt = next(master.executions.subtasks()).current.attempt.id
    io = pb.IoMetrics(records_in=7, input_watermark=1_700_000_000_000)
    values = {"numRecordsInPerSecond": 0.5, **dict(group.values(sanitize_metric_name(operator)))}
    master.executions.record_metrics(pb.TaskMetrics(attempt_id=attempt, io=io, values=values))
    page = MetricsPage()
    add_job(page, job_view(cluster.plane, master, 1_700_000_009_000), "master")
    return read(page)


def test_metric_names_and_labels_match_those_of_the_flink_reporter() -> None:
    group = OperatorMetricGroup()
    group.counter("numRecordsIn").inc(7)
    samples = page_of(group)
    of_job = {"host": "master", "job_id": "1" * 32, "job_name": "job"}
    of_task = of_job | {
        "host": "worker1.example.com",
        "tm_id": "container_e17_1700000000000_0001_01_000001",
        "task_id": f"{101:032x}",
        "task_name": "vertex 0",
        "subtask_index": "0",
    }
    of_operator = of_task | {"operator_name": "Map: all"}
    assert samples["flink_jobmanager_job_numRestarts"] == {tuple(sorted(of_job.items())): 0}
    assert samples[f"{TASK}_numRecordsIn"] == {tuple(sorted(of_task.items())): 7}
    assert samples[f"{TASK}_numRecordsInPerSecond"] == {tuple(sorted(of_task.items())): 0.5}
    assert samples[f"{OPERATOR}_numRecordsIn"] == {tuple(sorted(of_operator.items())): 7}
    assert samples.of("flink_jobmanager_job_runningState") == [1]
    assert samples.of("flink_jobmanager_job_failedState") == [0]
    assert set(samples.types.values()) == {"gauge"}


def test_user_metrics_are_exported() -> None:
    group = OperatorMetricGroup()
    group.counter("bad lines").inc(3)
    group.gauge("ratio", lambda: math.nan)  # type: ignore[arg-type, return-value]
    group.gauge("worst", lambda: -math.inf)  # type: ignore[arg-type, return-value]
    group.meter("orders")
    group.distribution("length").update(4)
    group.add_group("shop").counter("visits").inc()
    samples = page_of(group)
    assert samples.of(f"{OPERATOR}_bad_lines") == [3]
    assert math.isnan(*samples.of(f"{OPERATOR}_ratio"))
    assert samples.of(f"{OPERATOR}_worst") == [-math.inf]
    assert samples.of(f"{OPERATOR}_orders") == [0]
    spread = [
        samples.of(f"{OPERATOR}_length_{statistic}") for statistic in ("count", "sum", "min", "max")
    ]
    assert spread == [[1], [4], [4], [4]]
    assert samples.of(f"{OPERATOR}_shop_visits") == [1]


def test_key_value_metric_groups_are_exported_as_labels() -> None:
    group = OperatorMetricGroup()
    for partition in ("0", "1"):
        keyed = group.add_group("topic", "orders").add_group("partition", partition)
        keyed.gauge("lag", lambda number=int(partition): 10 + number)  # type: ignore[misc]
    group.add_group("host", "mine").add_group("__name__", "x").add_group("9 lives", "y").counter(
        "n"
    )
    samples = page_of(group)
    lag = f"{OPERATOR}_topic_partition_lag"
    assert samples.of(lag, topic="orders", partition="1") == [11]
    assert len(samples[lag]) == 2
    ((labels, _),) = samples[f"{OPERATOR}_host___name___9_lives_n"].items()
    assert dict(labels).items() >= {
        ("exported_host", "mine"),
        ("host", "worker1.example.com"),
        ("exported___name__", "x"),
        ("_9_lives", "y"),
    }


def test_special_characters_in_names_produce_parsable_output() -> None:
    group = OperatorMetricGroup()
    group.counter("a-b").inc()
    group.counter("a+b").inc(2)  # same Prometheus name; the name that sorts last wins
    group.counter('back\\slash "n"\nline').inc()
    name = 'a "b"\\\n{c="d"}, ü'
    samples = page_of(group, name, "x\ny.z")
    assert samples.of("flink_jobmanager_job_uptime", job_name=name) != []
    assert samples.of(f"{OPERATOR}_a_b", operator_name="x\ny.z") == [1]
    assert samples.of(f"{OPERATOR}_back_slash__n__line") == [1]


def test_alert_rules_and_grafana_dashboard_reference_existing_metrics() -> None:
    group = OperatorMetricGroup()
    for name in ("pendingRecords", LATE_RECORDS):
        group.counter(name)
    page = MetricsPage()
    page.add("jobmanager", {"host": "h"}, job_manager_metrics(ClusterView(*[0] * 7), 0, 0))
    cluster = FakeCluster(1, 1)
    page.add(
        "taskmanager", {"host": "h"}, task_manager_metrics(task_manager_views(cluster.plane)[0])
    )
    there = page_of(group).keys() | read(page).keys()
    for name in ("prometheus-rules.yml", "grafana-board.json"):
        used_metrics = set(re.findall(r"\bflink_\w+", (CONF / name).read_text()))
        assert len(used_metrics) > 5
        assert used_metrics <= there


def test_duplicate_series_keeps_last_value() -> None:
    page = MetricsPage()
    for value in (1, 2):
        page.add("jobmanager", {"host": "h"}, {"numRunningJobs": value})
    assert read(page) == {"flink_jobmanager_numRunningJobs": {(("host", "h"),): 2}}


def test_secured_metrics_endpoint_requires_a_token_with_read_access() -> None:
    async def run() -> list[httpx.Response]:
        configuration = Configuration({"jobmanager.rpc.address": "master"})
        manager = JobManager(configuration, SystemClock(), epoch="e")
        manager.start()
        app = create_app(manager, configuration, token="t", token_for_all=True)
        transport = httpx.ASGITransport(app)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            authorized = {"Authorization": f"Bearer {view_token('t')}"}
            answers = [
                await client.get("/metrics", headers=headers) for headers in ({}, authorized)
            ]
        await manager.close(grace_s=0.1)
        return answers

    refused, answered = asyncio.run(run())
    assert refused.status_code == 401
    assert answered.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert Samples(answered.text).of("flink_jobmanager_numRunningJobs", host="master") == [0]
