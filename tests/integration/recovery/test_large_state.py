"""State larger than memory on the RocksDB backend, with a value and a timer per key.

A manual run with 4 GB of state and a 500 MB memory limit never used more than 220 MB.
"""

from __future__ import annotations

import resource
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.integration, pytest.mark.extended]

MB = 1 << 20
MEMORY_BYTES = 300 * MB
VALUE_BYTES = 8_000
KEYS = 50_000

PROGRAM = f"""
import os
from flowyarn.common import Configuration, Types, WatermarkStrategy
from flowyarn.datastream import KeyedProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.state import ValueStateDescriptor

class Keep(KeyedProcessFunction):
    def open(self, runtime_context):
        descriptor = ValueStateDescriptor("kept", Types.PICKLED_BYTE_ARRAY())
        self.state = runtime_context.get_state(descriptor)

    def process_element(self, value, ctx):
        self.state.update((value, os.urandom({VALUE_BYTES})))
        ctx.timer_service().register_event_time_timer(value)

    def on_timer(self, timestamp, ctx):
        number, data = self.state.value()
        assert number == timestamp == ctx.get_current_key() and len(data) == {VALUE_BYTES}
        yield number

configuration = Configuration().set_string("state.backend.type", "rocksdb")
configuration.set_string("state.backend.rocksdb.memory.fixed-per-slot", "32 mb")
env = StreamExecutionEnvironment.get_execution_environment(configuration)
numbers = env.from_source(
    NumberSequenceSource(1, {KEYS}), WatermarkStrategy.no_watermarks(), "numbers", Types.LONG()
)
sizes = numbers.key_by(lambda number: number).process(Keep(), Types.LONG())
print(sum(sizes.execute_and_collect()))
"""


def test_job_completes_with_state_larger_than_its_memory_limit() -> None:
    assert KEYS * VALUE_BYTES > MEMORY_BYTES
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES)),
    )
    assert (done.returncode, done.stdout) == (0, f"{KEYS * (KEYS + 1) // 2}\n"), done.stderr
