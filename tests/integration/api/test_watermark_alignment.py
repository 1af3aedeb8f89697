"""Watermark alignment in a real job: the faster of two sources pauses at the maximum drift."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common import Duration, Types
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import KeyedProcessFunction, StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import Source
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.datastream.connectors.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.datastream.connectors.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch

pytestmark = [pytest.mark.integration, pytest.mark.slow]

#: The fast source takes half a second to emit this many records, so the first alignment check
#: happens before it reaches the limit.
DRIFT_MS = 500_000
BATCH_MAX = 65_536


class SteadySource(Source):
    """A source that emits -1, and then -2 with the same event time once `file` exists."""

    def __init__(self, file: Path) -> None:
        self.file = file

    def create_enumerator(self, context: Any, restored: Any = None) -> FixedSplitEnumerator:
        return FixedSplitEnumerator(context, lambda: [PositionedSplit("0", position=-1)], restored)

    def create_reader(self, context: Any) -> SourceReaderBase[PositionedSplit]:
        source = self

        class Reader(SourceReaderBase[PositionedSplit]):
            def create_split_reader(self, split: PositionedSplit) -> SplitReader[PositionedSplit]:
                return _Steady(source.file)

        return Reader(context)


class _Steady(SplitReader[PositionedSplit]):
    blocking = True

    def __init__(self, file: Path) -> None:
        self.file = file
        self.first = True

    def fetch(self) -> Block | None:
        if self.first:
            self.first = False
            return Block(RecordBatch.from_rows([-1]), -2)
        if not self.file.exists():
            time.sleep(0.02)  # simulate waiting for an external system
            return None
        for _ in range(50):  # an unaligned fast source would overshoot within this second
            if not self.file.with_name("too far").exists():
                time.sleep(0.02)
        return Block(RecordBatch.from_rows([-2]), None, finished=True)


class Greatest(KeyedProcessFunction):
    """A function that releases the steady source when the fast source reaches the drift limit.

    It emits the largest value seen when the steady source's second record arrives.
    """

    def __init__(self, file: Path) -> None:
        self.file = file

    def open(self, runtime_context: Any) -> None:
        self.greatest = 0

    def process_element(self, value: int, ctx: Any) -> Any:
        if value == -2:
            yield self.greatest
        elif value > self.greatest:
            if self.greatest < DRIFT_MS - 1 <= value:
                self.file.touch()
            if self.greatest <= DRIFT_MS + BATCH_MAX < value:
                self.file.with_name("too far").touch()
            self.greatest = value


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_fast_source_is_paused_when_it_exceeds_the_maximum_watermark_drift(
    tmp_path: Path, parallelism: int
) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    strategy = (
        WatermarkStrategy.for_monotonous_timestamps()
        .with_timestamp_assigner(lambda value, _: max(value, 0))
        .with_watermark_alignment("g", Duration.of_millis(DRIFT_MS), Duration.of_millis(10))
    )
    numbers = NumberSequenceSource(0, 2 * DRIFT_MS)
    fast = env.from_source(numbers, strategy, "fast", Types.LONG()).set_parallelism(1)
    steady = env.from_source(SteadySource(tmp_path / "go"), strategy, "steady", Types.LONG())
    both = fast.union(steady.set_parallelism(1))
    results = both.key_by(lambda value: 0).process(Greatest(tmp_path / "go"), Types.LONG())
    [greatest] = results.execute_and_collect()
    assert DRIFT_MS - 1 <= greatest <= DRIFT_MS + BATCH_MAX
