"""Compatibility with every released savepoint format, using the files in tests/savepoints.

To create a savepoint with the installed flowyarn version, run `python
tests/integration/recovery/test_old_savepoints.py NAME`.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common import Configuration, Time, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.functions import KeyedProcessFunction
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.errors import ClusterError
from flowyarn.state import SavepointReader

SAVEPOINTS = Path(__file__).parents[2] / "savepoints"
NUMBERS, KEYS, WINDOW = 400, 5, 50

pytestmark = pytest.mark.integration


class Seen(KeyedProcessFunction):
    """Updates value, list and map state per key, and emits a summary when the timer fires."""

    def open(self, runtime_context: Any) -> None:
        number = Types.LONG()
        self.count = runtime_context.get_state(ValueStateDescriptor("count", number))
        self.seen = runtime_context.get_list_state(ListStateDescriptor("seen", number))
        self.squares = runtime_context.get_map_state(MapStateDescriptor("squares", number, number))

    def process_element(self, value: int, ctx: Any) -> Iterator[str]:
        self.count.update((self.count.value() or 0) + 1)
        self.seen.add(value)
        self.squares.put(value, value * value)
        ctx.timer_service().register_event_time_timer(NUMBERS)
        yield from ()

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[str]:
        squares = sum(self.squares.values())
        yield f"{ctx.get_current_key()}: {self.count.value()} {sum(self.seen.get())} {squares}"


def build(env: StreamExecutionEnvironment, pause_s: float) -> Any:
    """Build the job that the stored savepoints were taken from. Do not change this job."""
    times = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda value, _: value
    )
    source = env.from_source(NumberSequenceSource(0, NUMBERS - 1), times, "Numbers").uid("numbers")
    numbers = source.map(lambda value: time.sleep(pause_s) or value, output_type=Types.LONG())
    by_key = numbers.key_by(lambda value: value % KEYS)
    seen = by_key.process(Seen(), output_type=Types.STRING()).uid("seen")
    windows = by_key.window(TumblingEventTimeWindows.of(Time.milliseconds(WINDOW)))
    sums = windows.reduce(lambda a, b: a + b).uid("sums")
    return seen.union(sums.map(lambda total: f"window {total}", output_type=Types.STRING()))


def right() -> tuple[set[str], set[str]]:
    """Return the expected output lines for the keys and for the windows."""
    keys = [range(key, NUMBERS, KEYS) for key in range(KEYS)]
    windows = [range(start, start + WINDOW) for start in range(0, NUMBERS, WINDOW)]
    return (
        {f"{group[0]}: {len(group)} {sum(group)} {sum(n * n for n in group)}" for group in keys},
        {
            f"window {sum(n for n in window if n % KEYS == k)}"
            for window in windows
            for k in range(KEYS)
        },
    )


@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@pytest.mark.parametrize("path", sorted(SAVEPOINTS.iterdir()), ids=lambda path: path.name)
def test_job_restores_from_old_savepoint(path: Path, backend: str) -> None:
    options = Configuration().set_string("execution.state-recovery.path", str(path))
    options.set_string("state.backend.type", backend)
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(3 if backend == "hashmap" else 1)
    with build(env, 0).execute_and_collect() as results:
        lines = list(results)
    of_keys, of_windows = right()
    assert {line for line in lines if "window" not in line} == of_keys
    windows = [line for line in lines if "window" in line]
    assert windows and set(windows) <= of_windows, (
        "windows that were open at the savepoint must be complete"
    )


@pytest.mark.parametrize("path", sorted(SAVEPOINTS.iterdir()), ids=lambda path: path.name)
def test_old_savepoint_state_is_readable_as_tables(path: Path) -> None:
    savepoint = SavepointReader.read(str(path))

    def of(operator: str, name: str) -> dict[int, Any]:
        rows = savepoint.state(operator, name).to_table().to_pylist()
        return {row["key"]: row["value"] for row in rows}

    counts, squares = of("seen", "count"), of("seen", "squares")
    assert set(counts) == set(range(KEYS))
    for key, seen in of("seen", "seen").items():
        assert counts[key] == len(seen) and {number % KEYS for number in seen} == {key}
        assert dict(squares[key]) == {number: number * number for number in seen}
    timers = savepoint.state("seen", "_timers/event-time").to_table()
    assert set(timers["timestamp"].to_pylist()) == {NUMBERS}
    splits = savepoint.state("numbers").to_table().to_pylist()
    read = sum(split["value"]["skip"] for split in splits)
    assert read == sum(counts.values()), (
        "the source position must match the number of records counted"
    )


def make(name: str) -> None:
    """Stop the job mid-run and store its savepoint under `name`."""
    options = Configuration().set_string("execution.checkpointing.data-inline-threshold", "0")
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(2)
    env.enable_checkpointing(100)
    build(env, 0.01).print()
    client = env.execute_async()
    with tempfile.TemporaryDirectory() as directory:
        while True:
            time.sleep(1)
            try:
                savepoint = client.stop_with_savepoint(False, directory).result(DEADLINE_S)
            except ClusterError as error:
                if "not all tasks are running" not in str(error):
                    raise
            else:
                break
        shutil.copytree(savepoint, SAVEPOINTS / name)


if __name__ == "__main__":
    make(sys.argv[1])
