"""A source of consecutive integers, read in parallel."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from flowyarn.io.base import Source, SourceReaderContext, SplitEnumeratorContext
from flowyarn.io.source_reader import (
    COLUMN_ROWS_MAX,
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.io.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

__all__ = ["NumberSequenceSource"]

#: The number of values per block, which equals the default of `task.batch.max-rows`.
BLOCK_ROWS: Final = 1_024


@dataclass(frozen=True)
class NumberSequenceSplit(PositionedSplit):
    """The numbers from `start` to `end`, inclusive. `position` is the next number to emit."""

    start: int = 0
    end: int = -1


class NumberSequenceSource(Source):
    """A source that emits the integers from `start` to `end`, inclusive, as `Types.LONG()`.

    Each reader emits a contiguous range in ascending order. There is no order across readers, so
    the whole sequence is ordered only with parallelism 1. The source is bounded, although `end` may
    be too large to ever be reached.

    Args:
        start: The first number.
        end: The last number. The sequence is empty if `end` is less than `start`.

    Example:
        >>> from flowyarn.common import WatermarkStrategy
        >>> from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
        >>> source = NumberSequenceSource(1, 3)
        >>> ds = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")
        >>> list(ds.execute_and_collect())
        [1, 2, 3]
    """

    side_effect_free = True
    may_block = False

    def __init__(self, start: int, end: int) -> None:
        self.start = start
        self.end = end

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> FixedSplitEnumerator:
        """Return an enumerator that divides the range into at most one split per reader.

        Args:
            context: The enumerator's interface to the engine.
            restored: The enumerator's checkpointed state, or None for a fresh start.
        """
        return FixedSplitEnumerator(context, lambda: self._splits(context.parallelism), restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReaderBase[NumberSequenceSplit]:
        return _NumberReader(context)

    def estimate_bytes(self) -> int:
        """Return the size of the numbers as 64-bit integers, in bytes."""
        return 8 * max(self.end - self.start + 1, 0)

    def get_produced_type(self) -> TypeInformation:
        from flowyarn.common.typeinfo import Types

        return Types.LONG()

    def _splits(self, parts: int) -> list[NumberSequenceSplit]:
        count = max(self.end - self.start + 1, 0)
        bounds = [self.start + count * i // parts for i in range(parts + 1)]
        return [
            NumberSequenceSplit(f"{i}", start=bounds[i], end=bounds[i + 1] - 1)
            for i in range(parts)
            if bounds[i] < bounds[i + 1]
        ]

    def __repr__(self) -> str:
        return f"NumberSequenceSource({self.start}, {self.end})"


class _NumberReader(SourceReaderBase[NumberSequenceSplit]):
    def create_split_reader(self, split: NumberSequenceSplit) -> SplitReader[NumberSequenceSplit]:
        return _NumberSplitReader(split, self.context)


class _NumberSplitReader(SplitReader[NumberSequenceSplit]):
    def __init__(self, split: NumberSequenceSplit, context: SourceReaderContext) -> None:
        self._next = split.start if split.position is None else split.position
        self._end = split.end + 1
        self._columns = context.prefers_columns
        self._type = context.output_type

    def fetch(self) -> Block:
        first = self._next
        rows = COLUMN_ROWS_MAX if self._columns else BLOCK_ROWS
        self._next = min(first + rows, self._end)
        return Block(self._batch(first, self._next), self._next, self._next >= self._end)

    def _batch(self, first: int, end: int) -> RecordBatch:
        if not self._columns or self._type is None:
            return RecordBatch.from_rows(
                list(range(first, end)), type_info=self._type, private=True
            )
        import numpy as np
        import pyarrow as pa

        numbers = pa.array(np.arange(first, end, dtype=np.int64))
        columns = pa.RecordBatch.from_arrays([numbers], names=["f0"])
        return RecordBatch.from_columns(columns, self._type)
