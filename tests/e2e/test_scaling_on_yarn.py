"""Tests that an overloaded job on YARN scales up to another container without losing records."""

from __future__ import annotations

import re

import pytest
from hadoop import Hadoop, User

NUMBERS, KEYS = 100_000, 8

#: At parallelism 1, each number takes 2 ms (200 s in total). At parallelism 2, there is no delay.
PROGRAM = f"""
import sys, time
from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import ValueStateDescriptor


class Count(KeyedProcessFunction):
    def open(self, context):
        self.count = context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.pause_s = 0.002 if context.get_number_of_parallel_subtasks() == 1 else 0

    def process_element(self, value, ctx):
        if self.pause_s:
            time.sleep(self.pause_s)
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        if count == {NUMBERS // KEYS}:
            yield f"{{value % {KEYS}}} {{count}}"


env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
env.enable_checkpointing(500)
source = NumberSequenceSource(0, {NUMBERS} - 1)
numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
counts = numbers.key_by(lambda n: n % {KEYS}).process(Count(), output_type=Types.STRING())
counts.write_as_text(sys.argv[1])
env.execute("counts")
"""

OPTIONS = {
    "job.autoscaler.enabled": "true",
    "job.autoscaler.stabilization.interval": "1 s",
    "job.autoscaler.metrics.window": "3 s",
    "job.autoscaler.vertex.max-parallelism": "2",
    "heartbeat.interval": "500 ms",
}


@pytest.mark.extended
def test_autoscaler_adds_container_for_busy_job(hadoop: Hadoop, user: User) -> None:
    (user.work / "counts.py").write_text(PROGRAM)
    out = user.new_url()
    options = [f"-D{key}={value}" for key, value in OPTIONS.items()]
    sizes = ("-yjm", "768", "-ytm", "512", "-ys", "1")
    ran = user.flow("run", "-m", "yarn-cluster", *sizes, *options, "counts.py", out, timeout=400)
    assert ran.returncode == 0, ran.stderr
    application_id = re.findall(r"application_\d+_\d+", ran.stderr)[0]
    log = user.flow("logs", application_id, "--jobmanager").stdout
    assert re.search(r"parallelism 2 instead of 1: .* was busy ", log), log
    assert log.count("TaskManager container is running") == 2, log
    files = [path for path in hadoop.filesystem.find(out) if "/." not in path]
    lines = sorted(
        line for path in files for line in hadoop.filesystem.cat(path).decode().split("\n")
    )
    assert [line for line in lines if line] == [f"{key} {NUMBERS // KEYS}" for key in range(KEYS)]
