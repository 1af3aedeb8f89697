"""Tests that a function's results are not delayed by its next call, however slow that call is.

Each slow call waits until all earlier results have reached the sink, so the tests do not depend on
timing. A result that was buffered until the call returned would cause a deadlock.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from deadline import DEADLINE_S

from flowyarn.common import Types
from flowyarn.datastream import (
    DataStream,
    KeyedProcessFunction,
    ProcessFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.functions import SinkFunction

pytestmark = pytest.mark.integration

#: The inputs whose calls are slow: an early one and a few shortly after it.
SLOW = {3, 10, 11, 15}
COUNT = 20


class Results(NamedTuple):
    """Marker files that record which results have reached the sink."""

    directory: Path

    def arrived(self, number: int) -> None:
        (self.directory / str(number)).touch()

    def wait_for(self, numbers: range) -> bool:
        """Wait until all `numbers` have arrived. Return false on timeout."""
        deadline = time.monotonic() + DEADLINE_S
        while not all((self.directory / str(number)).exists() for number in numbers):
            if time.monotonic() > deadline:
                return False
            time.sleep(0.001)
        return True


def mapped(numbers: DataStream, results: Results) -> DataStream:
    """Apply a map function that blocks before it returns its result."""
    return numbers.map(
        lambda number: (number, number not in SLOW or results.wait_for(range(number)))
    )


def _given(number: int, results: Results) -> Iterator[tuple[int, bool]]:
    """Yield two results, and block between them if `number` is in `SLOW`."""
    yield 2 * number, True
    yield 2 * number + 1, number not in SLOW or results.wait_for(range(2 * number + 1))


def flat_mapped(numbers: DataStream, results: Results) -> DataStream:
    return numbers.flat_map(lambda number: _given(number, results))


def processed(numbers: DataStream, results: Results) -> DataStream:
    class Give(ProcessFunction):
        def process_element(self, value: int, ctx: Any) -> Iterator[tuple[int, bool]]:
            yield from _given(value, results)

    return numbers.process(Give())


def processed_by_key(numbers: DataStream, results: Results) -> DataStream:
    class Give(KeyedProcessFunction):
        def process_element(self, value: int, ctx: Any) -> Iterator[tuple[int, bool]]:
            yield from _given(value, results)

    return numbers.key_by(lambda number: 0).process(Give())


def behind_many(numbers: DataStream, results: Results) -> DataStream:
    """Apply the slow map downstream of a `flat_map` that emits ten records at once."""
    tens = numbers.filter(lambda number: number % 10 == 0)
    return mapped(tens.flat_map(lambda ten: list(range(ten, ten + 10))), results)


GIVING = [mapped, flat_mapped, processed, processed_by_key, behind_many]
IN_TWO_SLOTS = [mapped, processed_by_key]


@pytest.mark.extended(except_for=["mapped-chained"])
@pytest.mark.parametrize(
    ("give", "parallelism"),
    [
        *[pytest.param(give, 0, id=f"{give.__name__}-chained") for give in GIVING],
        *[pytest.param(give, 1, id=f"{give.__name__}-exchanged") for give in GIVING],
        *[pytest.param(give, 2, id=f"{give.__name__}-2-slots") for give in IN_TWO_SLOTS],
    ],
)
def test_earlier_results_reach_the_sink_while_user_function_blocks_on_a_later_record(
    give: Callable[[DataStream, Results], DataStream], parallelism: int, tmp_path: Path
) -> None:
    """`parallelism` applies downstream of an exchange. With 0, all operators are chained."""
    results, late = Results(tmp_path), tmp_path / "late"

    class Arrive(SinkFunction):
        def invoke(self, value: tuple[int, bool], context: Any) -> None:
            results.arrived(value[0])
            if not value[1]:
                late.touch()

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    stream = give(env.from_collection(list(range(COUNT)), Types.INT()), results)
    if parallelism:
        env.set_parallelism(parallelism)
        stream = stream.key_by(lambda value: value[0]).map(lambda value: value)
    stream.add_sink(Arrive())
    env.execute()
    assert not late.exists()
    assert results.wait_for(range(COUNT))
