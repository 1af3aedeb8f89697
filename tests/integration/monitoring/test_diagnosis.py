"""Job diagnosis: the REST API and the CLI report findings for unhealthy jobs only.

The jobs run embedded so that the tests can lower the time thresholds of the diagnosis.
"""

from __future__ import annotations

import io
import json
import random
import re
import runpy
import socket
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from processes import await_condition
from prometheus_text import Samples

from flowyarn.cli.main import flow
from flowyarn.common import (
    Configuration,
    Duration,
    Row,
    Time,
    Types,
    WatermarkStrategy,
)
from flowyarn.common.serialization import SimpleStringSchema
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.kafka import KafkaOffsetsInitializer, KafkaSource
from flowyarn.datastream.functions import KeyedProcessFunction, SinkFunction, SourceFunction
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn_engine.jobmanager.jobmaster import diagnosis, metric_history
from flowyarn_engine.rest.listener import RestServer
from flowyarn_engine.rest.server import create_app

pytestmark = [pytest.mark.integration, pytest.mark.slow]

EXAMPLES = Path(__file__).parents[3] / "examples"
#: The lowered time threshold of the diagnosis. Tasks report twice a second.
LONG_MS = 2500


class Readings(SourceFunction):
    """Emits up to `count` (plant, current time) records, then idles until it is canceled."""

    def __init__(self, plant: str, count: float = float("inf")) -> None:
        self.plant, self.count, self.runs = plant, count, True

    def run(self, ctx: Any) -> None:
        emitted = 0
        while self.runs:
            if emitted < self.count:
                ctx.collect((self.plant, int(time.time() * 1000)))
                emitted += 1
            time.sleep(0.01)

    def cancel(self) -> None:
        self.runs = False


class Clicks(SourceFunction):
    """Emits (page, 1) records as fast as possible, nearly all for the same page."""

    def __init__(self) -> None:
        self.runs = True

    def run(self, ctx: Any) -> None:
        numbers = random.Random(1)
        while self.runs:
            ctx.collect(("/home" if numbers.random() < 0.97 else f"/{numbers.randrange(500)}", 1))

    def cancel(self) -> None:
        self.runs = False


class _At(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        return int(value[1])


IN_TIME = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(_At())


@dataclass(frozen=True)
class Job:
    """A running job and the port of its REST server."""

    id: str
    port: int

    def __call__(self) -> dict[str, Any]:
        """Return the job details."""
        return self._get(f"/jobs/{self.id}")

    def reports(self) -> tuple[str, ...]:
        """Return the job's diagnosis in the overview and the output of `flow list` and `flow
        info`.
        """
        [summary] = self._get("/jobs/overview")["jobs"]
        overview = [
            f"{finding['sentence']} {finding['advice']}" for finding in summary["diagnosis"]
        ]
        return " ".join(overview), self._flow("list"), self._flow("info", self.id)

    def _get(self, path: str) -> dict[str, Any]:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}{path}") as answer:
            return dict(json.load(answer))

    def _flow(self, *command: str) -> str:
        with redirect_stdout(io.StringIO()) as out:
            assert flow([*command, "-m", f"127.0.0.1:{self.port}"]) == 0
        return out.getvalue()


@pytest.fixture
def start(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[StreamExecutionEnvironment], Job]]:
    """A function that starts a job with a REST server and lowered diagnosis thresholds."""
    monkeypatch.setattr(diagnosis, "STALL_MS", LONG_MS)
    monkeypatch.setattr(diagnosis, "WAITS_MS", LONG_MS)
    ends: list[Callable[[], object]] = []

    def start(env: StreamExecutionEnvironment) -> Job:
        client: Any = env.execute_async("job")
        ends.append(lambda: client.cancel().result(DEADLINE_S))
        cluster = client._cluster
        listener = socket.create_server(("127.0.0.1", 0))
        server = RestServer(
            create_app(cluster.job_manager, Configuration(), token=None), [listener]
        )

        async def serve() -> None:
            server.start()

        cluster.call(serve())
        ends.append(lambda: cluster.call(server.close()))
        return Job(str(client.get_job_id()), listener.getsockname()[1])

    yield start
    for end in reversed(ends):
        end()


def environment(parallelism: int = 1) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.create_local_environment(parallelism)
    env.set_parallelism(parallelism)
    env.configure(Configuration().set_string("heartbeat.interval", "100 ms"))
    return env


def latest(readings: DataStream) -> DataStream:
    """Return a stream of each plant's last reading per window."""
    windows = readings.key_by(lambda reading: reading[0]).window(
        TumblingEventTimeWindows.of(Time.milliseconds(200))
    )
    return windows.reduce(lambda a, b: max(a, b))


def finding_everywhere(job: Job, pattern: str = "") -> dict[str, Any]:
    """Return the job's only finding once the REST API, the overview and the CLI report it.

    Args:
        pattern: A regular expression that the finding's sentence must match. The sentence can
            change while the job's metrics settle.
    """
    findings: list[dict[str, Any]] = []

    def is_reported() -> bool:
        findings[:] = job()["diagnosis"]
        if len(findings) != 1 or not re.match(pattern, findings[0]["sentence"]):
            return False
        # The numbers in the sentence change between requests.
        prefix, advice = re.split(r"\d", findings[0]["sentence"])[0], findings[0]["advice"]
        return all(prefix in report and advice in report for report in job.reports())

    await_condition(is_reported, pause_s=0.05)
    return findings[0]


def stay_healthy(*jobs: Job) -> None:
    """Run the jobs well beyond the diagnosis threshold and assert that they have no findings."""

    def works(job: Job) -> bool:
        return any(vertex["metrics"]["write-records"] for vertex in job()["vertices"])

    await_condition(lambda: all(map(works, jobs)))
    until_s = time.monotonic() + 3 * LONG_MS / 1000

    def have_run_long() -> bool:
        assert [job()["diagnosis"] for job in jobs] == [[] for _ in jobs]
        return time.monotonic() > until_s

    await_condition(have_run_long, pause_s=0.05)


def discard(stream: DataStream) -> None:
    stream.filter(lambda record: False).print()


@pytest.mark.extended
@pytest.mark.parametrize("count", [0, 50])
def test_diagnosis_reports_windows_waiting_for_idle_source(start: Any, count: int) -> None:
    env = environment()
    north = env.add_source(Readings("north"), "north")
    south = env.add_source(Readings("south", count), "south")
    both = [stream.assign_timestamps_and_watermarks(IN_TIME) for stream in (north, south)]
    discard(latest(both[0].union(both[1])))
    sentence = ".*waiting for Source: south.*, which emits no records$"
    assert finding_everywhere(start(env), sentence)["rule"] == "event-time"


@pytest.mark.extended
def test_diagnosis_reports_hot_key(start: Any) -> None:
    def score(click: Any) -> Any:
        # Only the hot key is slow, so that its subtask is the busiest on a loaded machine too.
        if click[0] == "/home":
            time.sleep(0.005)
        return click

    env = environment(3)
    clicks = env.add_source(Clicks(), "clicks").key_by(lambda click: click[0])
    discard(clicks.map(score).name("score"))
    skew = "score .*: subtask . is .* of the records: a few keys dominate$"
    assert finding_everywhere(start(env), skew)["rule"] == "bottleneck"


@pytest.mark.extended
def test_diagnosis_reports_slow_sink(start: Any) -> None:
    class Database(SinkFunction):
        def invoke(self, value: Any, context: Any) -> None:
            time.sleep(0.005)

    env = environment()
    invoices = env.add_source(Clicks(), "invoices").map(lambda invoice: invoice)
    invoices.rebalance().add_sink(Database()).name("to database")
    sentence = "Sink: to database has been causing .*: subtask 0 is .*% busy, mostly waiting"
    assert finding_everywhere(start(env), sentence)["rule"] == "bottleneck"


@pytest.mark.extended
@pytest.mark.parametrize("window", ["TUMBLE", "HOP", "SESSION"])
def test_diagnosis_reports_query_dropping_late_rows(
    start: Any, monkeypatch: pytest.MonkeyPatch, window: str
) -> None:
    def now_and_then_old(reading: Any) -> Row:
        return Row(reading[0], reading[1] - (60_000 if reading[1] % 3 == 0 else 0))

    monkeypatch.setattr(diagnosis, "LATE_MS", LONG_MS)
    env = environment()
    tables = StreamTableEnvironment.create(env)
    kind = Types.ROW_NAMED(["plant", "ms"], [Types.STRING(), Types.LONG()])
    rows = env.add_source(Readings("north"), "north").map(now_and_then_old, kind)
    schema = Schema.new_builder().column_by_expression("t", "TO_TIMESTAMP_LTZ(ms, 3)")
    tables.create_temporary_view("readings", rows, schema.watermark("t", "t").build())
    sizes = ", ".join(["INTERVAL '1' SECOND", "INTERVAL '2' SECOND"][: 1 + (window == "HOP")])
    counts = tables.sql_query(f"SELECT COUNT(*) FROM readings GROUP BY plant, {window}(t, {sizes})")
    discard(tables.to_data_stream(counts))
    finding = finding_everywhere(start(env))
    assert finding["rule"] == "late-records"
    assert " is dropping late records: " in finding["sentence"]


@pytest.mark.extended
def test_slot_with_memory_limit_reports_memory_usage(start_cluster: Any) -> None:
    options = "taskmanager.memory.process.size: 1 gb\nheartbeat.interval: 100 ms"
    cluster = start_cluster(task_managers=1, slots=2, options=options)
    env = cluster.environment(1)
    discard(env.add_source(Readings("north"), "north"))
    env.execute_async("readings")

    def metric_values(name: str) -> list[float]:
        with urllib.request.urlopen(f"http://localhost:{cluster.rest_port}/metrics") as answer:
            return Samples(answer.read().decode()).of(f"flink_taskmanager_job_task_{name}")

    await_condition(lambda: metric_values("slotMemoryUsed"), pause_s=0.05)
    assert (
        10 << 20
        < metric_values("slotMemoryUsed")[0]
        < metric_values("slotMemoryMax")[0]
        < 512 << 20
    )


@pytest.mark.extended
def test_diagnosis_reports_unbounded_state_growth(
    start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Remember(KeyedProcessFunction):
        def open(self, runtime_context: Any) -> None:
            self.last = runtime_context.get_state(ValueStateDescriptor("last", Types.STRING()))

        def process_element(self, value: Any, ctx: Any) -> None:
            self.last.update(str(value))

    for module in (diagnosis, metric_history):
        monkeypatch.setattr(module, "SIZES", 3)
        monkeypatch.setattr(module, "SIZE_EVERY_MS", 500)
    monkeypatch.setattr(diagnosis, "GROWN", 1)
    monkeypatch.setattr(diagnosis, "GROWN_BYTES", 1)
    env = environment()
    env.enable_checkpointing(100)
    readings = env.add_source(Readings("north"), "north")
    discard(readings.key_by(lambda reading: reading[1]).process(Remember()))
    finding = finding_everywhere(start(env))
    assert finding["rule"] == "state-grows"


def test_diagnosis_reports_lagging_kafka_source(
    start: Any, kafka: KafkaServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def score(click: str) -> str:
        time.sleep(0.005)
        return click

    monkeypatch.setattr(diagnosis, "LAG_MS", LONG_MS)
    monkeypatch.setattr(diagnosis, "LAG_S", 1)
    topic = kafka.new_topic()
    clicks = KafkaSource.builder().set_bootstrap_servers(kafka.address).set_topics(topic)
    clicks.set_starting_offsets(KafkaOffsetsInitializer.earliest())
    clicks.set_value_only_deserializer(SimpleStringSchema())
    env = environment()
    source = env.from_source(clicks.build(), WatermarkStrategy.no_watermarks(), "clicks")
    discard(source.map(score))
    job = start(env)

    def has_finding() -> bool:
        kafka.write(topic, ["/home"] * 500)  # two seconds of work, several times a second
        return bool(job()["diagnosis"])

    await_condition(has_finding)
    finding = finding_everywhere(job)
    assert finding["rule"] == "falls-behind"
    assert re.match(
        r"Source: clicks.* falling behind for .* records are pending", finding["sentence"]
    )


def test_diagnosis_reports_a_job_that_keeps_failing_on_the_same_record(start: Any) -> None:
    env = environment()
    env.configure(
        Configuration()
        .set_string("restart-strategy", "fixed-delay")
        .set_string("restart-strategy.fixed-delay.attempts", "1000")
        .set_string("restart-strategy.fixed-delay.delay", "200 ms")
    )
    env.from_collection(["7", "x"]).map(lambda text: int(text)).print()
    finding = finding_everywhere(start(env))
    assert finding["rule"] == "same-error"
    assert "for the same error: ValueError (test_diagnosis.py, line " in finding["sentence"]
    assert finding["sentence"].endswith(", with the same record each time")


@pytest.mark.extended
def test_diagnosis_reports_no_problems_for_a_healthy_job(start: Any) -> None:
    env = environment()
    idle = IN_TIME.with_idleness(Duration.of_millis(200))
    north = env.add_source(Readings("north"), "north").assign_timestamps_and_watermarks(IN_TIME)
    south = env.add_source(Readings("south", 50), "south").assign_timestamps_and_watermarks(idle)
    discard(latest(north.union(south)))
    # No operator in this branch depends on event time.
    east = env.add_source(Readings("east", 50), "east").assign_timestamps_and_watermarks(IN_TIME)
    discard(north.union(east).key_by(lambda reading: reading[0]).reduce(lambda a, b: max(a, b)))
    stay_healthy(start(env))


@pytest.mark.extended
def test_diagnosis_reports_no_problems_for_the_example_jobs(
    start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers the unbounded examples. One processes slowly, and the other has idle input."""
    jobs: list[Job] = []

    def execute(env: StreamExecutionEnvironment, name: str = "") -> None:
        env.configure(Configuration().set_string("heartbeat.interval", "100 ms"))
        jobs.append(start(env))

    monkeypatch.setattr(StreamExecutionEnvironment, "execute", execute)
    with socket.create_server(("127.0.0.1", 0)) as words:
        port = str(words.getsockname()[1])
        for example, *arguments in (
            ("state/survivor.py",),
            ("stream_word_count.py", "--host", "127.0.0.1", "--port", port),
        ):
            monkeypatch.setattr(sys, "argv", [example, *arguments])
            runpy.run_path(str(EXAMPLES / example), run_name="__main__")
        connection, _ = words.accept()
        with connection:
            connection.sendall(b"to be or not to be\n")
            stay_healthy(*jobs)
