"""Tests that a blocking function, such as a database call, does not stall unrelated operators.

Each function waits for an action of another part of the job, so the tests do not depend on timing.
"""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Callable
from decimal import Decimal, localcontext
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import (
    BroadcastProcessFunction,
    MapFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.state import MapStateDescriptor
from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

RULES = MapStateDescriptor("rules", Types.STRING(), Types.INT())


def environment(parallelism: int) -> StreamExecutionEnvironment:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    return env


def waits_for(directory: Path, names: list[str]) -> Callable[[Any], bool]:
    """Return a function that waits for all named files and returns false on timeout."""

    def call(value: Any) -> bool:
        deadline = time.monotonic() + DEADLINE_S
        while not all((directory / name).exists() for name in names):
            if time.monotonic() > deadline:
                return False
            time.sleep(0.005)
        return True

    return call


def touches(directory: Path, name: str) -> Callable[[Any], Any]:
    def touch(value: Any) -> Any:
        (directory / name).touch()
        return value

    return touch


@pytest.mark.slow(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_branch_progresses_while_another_branch_blocks(parallelism: int, tmp_path: Path) -> None:
    env = environment(parallelism)
    numbers = env.from_source(
        NumberSequenceSource(1, 50_000), WatermarkStrategy.no_watermarks(), "numbers"
    )
    counted = numbers.key_by(lambda n: n % 10).map(lambda n: n + 1)
    last = counted.filter(lambda n: n > 49_991)
    last.map(lambda n: touches(tmp_path, str(n))(n)).filter(lambda _: False).print()
    names = [str(n) for n in range(49_992, 50_002)]
    calls = env.from_collection(list(range(4)), type_info=Types.INT())
    results = calls.rebalance().map(waits_for(tmp_path, names), output_type=Types.BOOLEAN())
    assert list(results.execute_and_collect()) == [True] * 4


@pytest.mark.parametrize("parallelism", [1, 2])
def test_branch_progresses_while_branch_of_same_source_blocks(
    parallelism: int, tmp_path: Path
) -> None:
    env = environment(parallelism)
    numbers = env.from_collection(list(range(100)), type_info=Types.INT()).rebalance()
    numbers.key_by(lambda n: n).map(touches(tmp_path, "quick")).filter(lambda _: False).print()
    results = numbers.filter(lambda n: n == 0).map(waits_for(tmp_path, ["quick"]), Types.BOOLEAN())
    assert list(results.execute_and_collect()) == [True]


class Apply(BroadcastProcessFunction):
    """A function that creates a marker file per subtask when it receives a rule."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def open(self, runtime_context: Any) -> None:
        self.subtask = runtime_context.get_index_of_this_subtask()

    def process_element(self, value: Any, ctx: Any) -> Any:
        yield value, ctx.get_broadcast_state(RULES).get("limit")

    def process_broadcast_element(self, value: Any, ctx: Any) -> None:
        ctx.get_broadcast_state(RULES).put(value[0], value[1])
        (self.directory / f"rule{self.subtask}").touch()


@pytest.mark.slow(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_broadcast_input_is_processed_while_the_other_input_is_blocked(
    parallelism: int, tmp_path: Path
) -> None:
    env = environment(parallelism)
    rule_type = Types.TUPLE([Types.STRING(), Types.INT()])
    rules = env.from_collection([("limit", 10)], type_info=rule_type)
    names = [f"rule{subtask}" for subtask in range(parallelism)]
    events = env.from_collection([1, 2], type_info=Types.INT())
    results = events.map(waits_for(tmp_path, names), Types.BOOLEAN()).set_parallelism(1)
    applied = results.connect(rules.broadcast(RULES)).process(
        Apply(tmp_path), Types.TUPLE([Types.BOOLEAN(), Types.INT()])
    )
    assert list(applied.execute_and_collect()) == [(True, 10)] * 2


class FromDatabase(MapFunction):
    """A function with a sqlite3 connection, which only the creating thread can use."""

    def open(self, runtime_context: Any) -> None:
        self.connection = sqlite3.connect(":memory:")

    def map(self, value: int) -> int:
        return int(self.connection.execute("select 2 * ?", (value,)).fetchone()[0])

    def close(self) -> None:
        self.connection.close()


@pytest.mark.slow(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_open_method_runs_on_the_same_thread_as_record_processing(parallelism: int) -> None:
    env = environment(parallelism)
    streams = [
        env.from_collection([n], type_info=Types.INT()).rebalance().map(FromDatabase(), Types.INT())
        for n in range(3)
    ]
    together = streams[0].union(*streams[1:]).map(FromDatabase(), Types.INT())
    assert sorted(together.execute_and_collect()) == [0, 4, 8]


@pytest.mark.parametrize("parallelism", [1, 2])
def test_decimal_context_of_main_program_applies_to_all_task_threads(parallelism: int) -> None:
    env = environment(parallelism)
    with localcontext(prec=3):
        streams = [
            env.from_collection([n], type_info=Types.INT()).map(
                lambda n: str(Decimal(1) / 3), Types.STRING()
            )
            for n in range(3)
        ]
        together = streams[0].union(*streams[1:])
        assert list(together.execute_and_collect()) == ["0.333"] * 3


@pytest.mark.slow
def test_failure_ends_job_while_another_function_blocks(tmp_path: Path) -> None:
    """The job runs in the program's own process, so the blocked function cannot be killed."""
    env = environment(1)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    def block(value: int) -> str:
        (tmp_path / "blocks").touch()
        return pipe.read_text()

    def fail(value: int) -> None:
        assert waits_for(tmp_path, ["blocks"])(value)
        raise ValueError("as it should")

    env.from_collection([1], type_info=Types.INT()).map(fail, Types.INT()).print()
    env.from_collection([1], type_info=Types.INT()).map(block, Types.STRING()).print()
    with pytest.raises(JobFailedError, match="as it should"):
        env.execute()
    (left,) = [
        thread for thread in threading.enumerate() if thread.name.startswith("flowyarn-pipeline")
    ]
    pipe.write_text("")
    left.join(DEADLINE_S)
    assert not left.is_alive(), "the thread should exit when its function returns"
