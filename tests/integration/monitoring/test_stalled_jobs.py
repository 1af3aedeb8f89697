"""Stalled jobs on a real cluster are diagnosed with their cause, at the default thresholds."""

from __future__ import annotations

import ctypes
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.client.connect import connect
from flowyarn.common import Time, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import DataStream
from flowyarn.datastream.functions import KeyedProcessFunction, MapFunction, SourceFunction
from flowyarn.datastream.window import TumblingEventTimeWindows

pytestmark = [pytest.mark.integration, pytest.mark.slow]

QUERY = """
from flowyarn.datastream import StreamExecutionEnvironment
env = StreamExecutionEnvironment.create_remote_environment("localhost", {port})
rows = env.from_sequence(1, 10**12).execute_and_collect("query")
next(rows)
import os; os._exit(0)
"""


class Ticks(SourceFunction):
    def run(self, ctx: Any) -> None:
        for number in range(10**9):
            ctx.collect(number)
            time.sleep(0.2)

    def cancel(self) -> None:
        pass


class Timestamps(TimestampAssigner):
    def __init__(self, convert: Callable[[int, int], int]) -> None:
        self._convert = convert

    def extract_timestamp(self, value: int, record_timestamp: int) -> int:
        return self._convert(value, int(time.time() * 1000))


class HangsInOpen(MapFunction):
    def open(self, runtime_context: Any) -> None:
        time.sleep(100_000)

    def map(self, value: int) -> int:
        return value


def receive(number: int) -> None:
    if number == 3:
        ours, _peer = socket.socketpair()
        ours.makefile("rb").read(1)


def hold_gil(number: int) -> None:
    if number == 3:
        ctypes.PyDLL(None).sleep(100_000)


def windows(convert: Callable[[int, int], int]) -> Callable[[DataStream], DataStream]:
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    return lambda numbers: (
        numbers.assign_timestamps_and_watermarks(
            strategy.with_timestamp_assigner(Timestamps(convert))
        )
        .key_by(lambda number: number % 2)
        .window(TumblingEventTimeWindows.of(Time.seconds(5)))
        .reduce(max)
    )


class SlowTimers(KeyedProcessFunction):
    """Fires a batch of timers that takes minutes, although each callback returns quickly."""

    def process_element(self, value: int, ctx: Any) -> None:
        for offset in range(5000 if value == 0 else 0):
            ctx.timer_service().register_processing_time_timer(offset)

    def on_timer(self, timestamp: int, ctx: Any) -> None:
        time.sleep(0.1)


def leak(numbers: DataStream) -> DataStream:
    cache = []
    return numbers.map(lambda _: cache.append(b"x" * 200_000))


def line(function: Callable[..., Any], offset: int) -> str:
    number = function.__code__.co_firstlineno + offset
    return f"in {function.__name__} (test_stalled_jobs.py:{number})"


#: Job name -> its operators, and a part of its finding.
JOBS: dict[str, tuple[Callable[[DataStream], DataStream], str | None]] = {
    "socket": (lambda ticks: ticks.map(receive), f"{line(receive, 3)}, which is in readinto"),
    "gil": (lambda ticks: ticks.map(hold_gil), f"{line(hold_gil, 2)}, in native code"),
    "open": (lambda ticks: ticks.map(HangsInOpen()), line(HangsInOpen.open, 1)),
    "seconds": (windows(lambda _, now_ms: now_ms // 1000), "look like seconds"),
    "future": (windows(lambda n, now_ms: now_ms * (2 if n == 3 else 1)), "far-future timestamp"),
    "storage": (lambda ticks: ticks, "Checkpoint storage has been failing"),
    "leak": (leak, "Memory is growing"),
    "timers": (lambda ticks: ticks.key_by(lambda _: 0).process(SlowTimers()), None),
    "healthy": (windows(lambda _, now_ms: now_ms), None),
}


@pytest.fixture
def cluster() -> Iterator[StandaloneCluster]:
    options = "taskmanager.memory.process.size: 6g\nclient.heartbeat.timeout: 40 s"
    cluster = StandaloneCluster(1, len(JOBS) + 1, options)
    yield cluster
    cluster.stop()


@pytest.mark.extended
def test_diagnosis_reports_cause_of_each_stalled_job(
    cluster: StandaloneCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLOW_CONF_DIR", str(cluster.directory / "conf"))
    secret = {"security.internal.secret-file": str(cluster.directory / "secret")}
    rest = connect(cluster.client_options | secret)

    def jobs() -> dict[str, Any]:
        return {job["name"]: job for job in rest.get("/jobs/overview")["jobs"]}

    for name, (operators, _) in JOBS.items():
        env = cluster.environment(1)
        if name in ("storage", "healthy"):
            env.enable_checkpointing(1000)
            env.get_checkpoint_config().set_checkpoint_storage_dir(f"file://{tmp_path}/{name}")
        operators(env.add_source(Ticks())).add_sink(lambda _: None)
        env.execute_async(name)
    query = QUERY.format(port=cluster.rest_port)
    subprocess.run([sys.executable, "-c", query], check=True, timeout=DEADLINE_S)
    await_condition(lambda: jobs()["storage"]["checkpoint"])
    (tmp_path / "storage").rename(tmp_path / "moved")
    (tmp_path / "storage").touch()

    missing = {name: text for name, (_, text) in JOBS.items() if text}
    deadline = time.monotonic() + 90 + DEADLINE_S
    while missing:
        findings = {name: [f["sentence"] for f in job["diagnosis"]] for name, job in jobs().items()}
        assert findings["healthy"] == findings["timers"] == [] and time.monotonic() < deadline, (
            findings
        )
        missing = {name: text for name, text in missing.items() if text not in str(findings[name])}
        time.sleep(1)

    job_id = jobs()["gil"]["jid"]
    vertex = rest.get(f"/jobs/{job_id}")["vertices"][0]["id"]
    path = f"/jobs/{job_id}/vertices/{vertex}/subtasks/0/metrics?get=busyTimeMsPerSecond"
    assert rest.get(path)[0]["value"] == "1000"
    await_condition(lambda: jobs()["query"]["state"] == "CANCELED")
