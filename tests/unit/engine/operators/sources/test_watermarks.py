"""Tests that no split's watermark makes records of another split late, in any read order."""

from __future__ import annotations

import random
from array import array
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.time import NO_TIMESTAMP, Duration
from flowyarn.common.watermark_strategy import BatchTimestampExtractor, WatermarkStrategy
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn_engine.operators.sources.watermarks import SplitWatermarks


class Itself(BatchTimestampExtractor):
    """Uses each record as its own timestamp. A None record has no timestamp."""

    fields = frozenset({0})

    def of(self, batch: RecordBatch) -> array[int]:
        return array("q", [NO_TIMESTAMP if row is None else row for row in batch.rows()])


class Source:
    """Reads splits on demand and asserts that no record is late.

    Attributes:
        watermark: The last emitted watermark.
    """

    def __init__(self, splits: int, *, each_record: bool = False, idle_ms: int = 0) -> None:
        strategy = WatermarkStrategy.for_batch_times(Itself(), each_record=each_record)
        if idle_ms:
            strategy = strategy.with_idleness(Duration.of_millis(idle_ms))
        self.clock = ManualClock()
        self.splits = SplitWatermarks(strategy, self.clock, self, watermarks=True)  # type: ignore[arg-type]
        for number in range(splits):
            self.splits.added(f"{number}")
        self.watermark, self.is_idle = NO_TIMESTAMP, False

    def emit_watermark(self, timestamp_ms: int) -> None:
        self.watermark = timestamp_ms

    def emit_status(self, idle: bool) -> None:
        self.is_idle = idle

    def read(self, split: int, *records: int | None) -> None:
        batch = self.splits.stamp(f"{split}", RecordBatch.from_rows(list(records)))
        marks = dict(batch.watermarks)
        for index, time_ms in enumerate(records):
            self.watermark = marks.get(index, self.watermark)
            assert time_ms is None or time_ms > self.watermark, "the record is late"
        self.watermark = marks.get(len(records), self.watermark)
        self.splits.emit()

    def wait(self, by_ms: int = 200) -> None:
        self.clock.advance(by_ms)
        self.splits.periodic(0)


@given(
    gaps=st.lists(st.lists(st.integers(1, 9), min_size=1, max_size=8), min_size=1, max_size=4),
    each_record=st.booleans(),
    rng=st.randoms(use_true_random=False),
)
def test_records_ordered_within_split_are_never_late(
    gaps: list[list[int]], each_record: bool, rng: random.Random
) -> None:
    source = Source(len(gaps), each_record=each_record)
    splits = [list(accumulate(gap)) for gap in gaps]
    left = {number: list(times) for number, times in enumerate(splits)}
    while left:
        number = rng.choice(list(left))
        count = rng.randint(1, len(left[number]))
        source.read(number, *left[number][:count])
        left[number] = left[number][count:]
        if not left[number]:
            del left[number]
        if rng.random() < 0.3:
            source.wait()
    if not each_record:
        source.wait()
    assert source.watermark == min(times[-1] for times in splits), (
        "expected the slowest split's time"
    )


@pytest.mark.parametrize("each_record", [False, True])
def test_empty_and_inactive_splits_are_ignored_after_idle_timeout(each_record: bool) -> None:
    source = Source(3, each_record=each_record, idle_ms=1000)  # the third split is empty
    source.read(0, 100)
    source.read(1, 50, None)
    source.wait()
    assert source.watermark == NO_TIMESTAMP, "the third split is not idle yet"
    for time_ms in range(200, 1400, 100):
        source.read(0, time_ms)
        source.wait()
    assert source.watermark == 1300, "only the first split is still active"


@pytest.mark.parametrize("each_record", [False, True])
def test_idle_source_becomes_active_for_a_split_of_one_batch(each_record: bool) -> None:
    """Consumers ignore the watermarks of an idle source."""
    source = Source(0, each_record=each_record, idle_ms=500)
    for time_ms in (100, 200):
        for _ in range(6):
            source.wait()
        assert source.is_idle
        source.splits.stamp(f"file-{time_ms}", RecordBatch.from_rows([time_ms]))
        assert not source.is_idle, "the batch may contain watermarks"
        source.splits.finished(f"file-{time_ms}")
        source.wait()
        source.wait()
        assert not source.is_idle
        assert each_record or source.watermark == time_ms


@pytest.mark.parametrize("each_record", [False, True])
def test_batch_of_several_splits_advances_each_split_separately(each_record: bool) -> None:
    source = Source(3, each_record=each_record)
    source.read(2, 100)
    batch = source.splits.stamp_all([("0", 2), ("1", 1)], RecordBatch.from_rows([50, 60, 20]))
    assert (batch.rows(), batch.watermarks) == ([50, 60, 20], ())
    source.wait()
    assert source.watermark == 20
    source.read(1, 90)
    source.wait()
    assert source.watermark == 60
