"""The `/metrics` endpoint of a cluster with a running job and a failed job."""

from __future__ import annotations

import urllib.request
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition
from prometheus_text import Samples

from flowyarn.datastream import MapFunction, RuntimeContext
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

OPERATOR = "flink_taskmanager_job_task_operator"


class Priced(MapFunction):
    """Counts its input records in a metric group for the currency."""

    def open(self, runtime_context: RuntimeContext) -> None:
        group = runtime_context.get_metrics_group()
        self.seen = group.add_group("currency", "EUR").counter("prices")
        self.length = group.distribution("length")

    def map(self, value: int) -> int:
        self.seen.inc()
        self.length.update(3)
        return value


@pytest.mark.slow
def test_metrics_endpoint_serves_the_metrics_of_all_cluster_processes(start_cluster: Any) -> None:
    cluster = start_cluster(task_managers=2, slots=1, options="heartbeat.interval: 100 ms")

    def page() -> Samples:
        with urllib.request.urlopen(f"http://localhost:{cluster.rest_port}/metrics") as answer:
            return Samples(answer.read().decode())

    env = cluster.environment(1)
    env.from_collection([1]).map(lambda number: number // 0).print()
    with pytest.raises(JobFailedError):
        env.execute("fails")

    env = cluster.environment(2)
    env.generate_sequence(0, 10**12).map(Priced()).name("price").print()
    client = env.execute_async("runs")
    prices = f"{OPERATOR}_currency_prices"

    def counted() -> list[float]:
        seen = page().of(prices, operator_name="price", currency="EUR")
        return [count for count in seen if count > 0]

    await_condition(lambda: len(counted()) == 2)
    samples = page()
    client.cancel().result(DEADLINE_S)

    assert min(samples.of(f"{OPERATOR}_length_sum")) > 0
    assert min(samples.of(f"{OPERATOR}_numRecordsIn", operator_name="price")) > 0
    managers = {dict(labels)["tm_id"] for labels in samples[prices]}
    assert managers == {
        dict(labels)["tm_id"] for labels in samples["flink_taskmanager_Status_Slots_Total"]
    }
    assert len(managers) == 2
    assert samples.of("flink_jobmanager_numRunningJobs") == [1]
    assert samples.of("flink_jobmanager_job_runningState", job_name="runs") == [1]
    assert samples.of("flink_jobmanager_job_failedState", job_name="fails") == [1]
    await_condition(lambda: not page().of(prices))
