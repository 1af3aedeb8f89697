"""A source that mimics an unbounded one: splits are discovered gradually and read slowly."""

from __future__ import annotations

import argparse
import time
from collections import deque
from dataclasses import dataclass
from typing import Any, Final

from records import DISORDER_MS, Record, record

from flowyarn.common import Duration, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream.connectors.base import (
    Source,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.datastream.connectors.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.records.batch import RecordBatch

SPLIT_RECORDS: Final = 400
_BLOCK_RECORDS: Final = 20
#: The split discovery interval. Splits appear at least as fast as all readers can consume them.
_DISCOVERY_MS: Final = 100


@dataclass(frozen=True)
class Numbers(PositionedSplit):
    """A split of the records from `first` to `end` (exclusive). `position` is the next to read."""

    first: int = 0
    end: int = 0


class PacedSource(Source):
    """A rate-limited source of numbered records.

    Args:
        count: The total number of records.
        per_second: The number of records per second for each reader.
    """

    def __init__(self, count: int, per_second: int) -> None:
        self.count = count
        self.per_second = per_second

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[Numbers]:
        return _Discovery(context, self.count, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReaderBase[Numbers]:
        return _Reader(context, self.per_second)


class _Discovery(SplitEnumerator[Numbers]):
    """A split enumerator whose state is the start of the next split and the unassigned splits."""

    def __init__(self, context: SplitEnumeratorContext, count: int, restored: Any) -> None:
        self._context = context
        self._count = count
        self._next, self._unassigned = restored or (0, deque())
        self._asking: deque[int] = deque()

    def start(self) -> None:
        self._context.call_async(
            lambda: None, lambda _, error: self._discover(), period_ms=_DISCOVERY_MS
        )

    def _discover(self) -> None:
        if self._next < self._count:
            end = min(self._next + SPLIT_RECORDS, self._count)
            self._unassigned.append(Numbers(f"{self._next}", first=self._next, end=end))
            self._next = end
        self._answer()

    def handle_split_request(self, subtask_index: int) -> None:
        self._asking.append(subtask_index)
        self._answer()

    def _answer(self) -> None:
        while self._asking and self._unassigned:
            self._context.assign_split(self._unassigned.popleft(), self._asking.popleft())
        if self._next >= self._count:
            while self._asking:
                self._context.signal_no_more_splits(self._asking.popleft())

    def snapshot_state(self, checkpoint_id: int) -> Any:
        return self._next, deque(self._unassigned)


class _Reader(SourceReaderBase[Numbers]):
    def __init__(self, context: SourceReaderContext, per_second: int) -> None:
        super().__init__(context)
        self._pause_s = _BLOCK_RECORDS / per_second

    def create_split_reader(self, split: Numbers) -> SplitReader[Numbers]:
        return _SplitReader(split, self._pause_s)


class _SplitReader(SplitReader[Numbers]):
    blocking = True

    def __init__(self, split: Numbers, pause_s: float) -> None:
        self._next = split.first if split.position is None else split.position
        self._end = split.end
        self._pause_s = pause_s

    def fetch(self) -> Block:
        time.sleep(self._pause_s)
        first, self._next = self._next, min(self._next + _BLOCK_RECORDS, self._end)
        rows = [record(number) for number in range(first, self._next)]
        return Block(RecordBatch.from_rows(rows), self._next, self._next >= self._end)


class _RecordTime(TimestampAssigner):
    def extract_timestamp(self, value: Record, record_timestamp: int) -> int:
        return value.time


#: With this strategy, only `tardy` records can be late.
IN_TIME: Final = WatermarkStrategy.for_bounded_out_of_orderness(
    Duration.of_millis(DISORDER_MS)
).with_timestamp_assigner(_RecordTime())


def arguments() -> tuple[str, PacedSource]:
    """Parse a job's command line and return the output directory and the source."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--out", required=True)
    parser.add_argument("--records", type=int, required=True)
    parser.add_argument(
        "--per-second", type=int, required=True, help="records per second for each reader"
    )
    options = parser.parse_args()
    return options.out, PacedSource(options.records, options.per_second)
