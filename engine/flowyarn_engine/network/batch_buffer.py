"""Collects the small batches of a channel until they are worth sending, and makes them one.

Knows nothing of channels, time or encodings.
"""

from __future__ import annotations

from itertools import chain
from sys import getsizeof
from typing import Any, Final

from flowyarn.common.types import Row
from flowyarn.records.batch import RecordBatch, join

#: A batch of rows is sent when it has about this many: as Python objects they still lie in the
#: processor's cache when they are encoded, and again when the receiver has decoded them.
ROWS_FULL: Final = 1024

#: A batch of columns (or of very wide rows) is sent when it has this many bytes.
BYTES_FULL: Final = 1024 * 1024

#: The size of a batch is estimated from this many of its rows.
_SAMPLES: Final = 3


def approximate_bytes(batch: RecordBatch) -> int:
    """About how large a batch is: columns as sent, without dictionaries; rows by samples."""
    if batch.has_columns and not batch.has_rows:
        import pyarrow as pa

        # The size that columns have when they are sent. Arrow tells it five times as fast as their
        # `nbytes`.
        return int(pa.ipc.get_record_batch_size(batch.columns()))
    rows = batch.rows()
    count = len(rows)
    samples = rows if count <= _SAMPLES else (rows[0], rows[count // 2], rows[-1])
    return sum(map(_size, samples)) * count // len(samples)


def _size(row: Any) -> int:
    size = getsizeof(row)
    if isinstance(row, (tuple, list, Row)):
        return size + sum(map(getsizeof, row))
    if isinstance(row, dict):
        return size + sum(map(getsizeof, chain.from_iterable(row.items())))
    if hasattr(row, "__dict__"):
        return size + sum(map(getsizeof, vars(row).values()))
    return size


class BatchBuffer:
    """Batches that wait to be sent together. Marks behind the last record are kept apart."""

    __slots__ = ("_batches", "_sizes", "_trailing_watermark", "bytes", "rows")

    def __init__(self) -> None:
        self._batches: list[RecordBatch] = []
        self._sizes: list[int] = []
        self._trailing_watermark: int | None = None
        #: The number of buffered records.
        self.rows = 0
        #: The size of the buffered records, about.
        self.bytes = 0

    def __bool__(self) -> bool:
        return bool(self._batches) or self._trailing_watermark is not None

    def add(self, batch: RecordBatch, rows_max: int) -> bool:
        """Put a batch behind the others; True when another like it would not fit.

        rows_max: how many records are enough, whatever they are.
        """
        if self._trailing_watermark is not None:
            marks = ((0, self._trailing_watermark), *batch.watermarks)
            batch = batch.with_watermarks(marks)
            self._trailing_watermark = None
        if batch.watermarks and batch.watermarks[-1][0] >= len(batch):
            self._trailing_watermark = batch.watermarks[-1][1]
            inner = tuple(mark for mark in batch.watermarks if mark[0] < len(batch))
            batch = batch.with_watermarks(inner)
        self._batches.append(batch)
        size = approximate_bytes(batch)
        self._sizes.append(size)
        count = len(batch)
        rows = self.rows = self.rows + count
        self.bytes += size
        if rows >= rows_max or self.bytes >= BYTES_FULL:
            return True
        return rows + count > ROWS_FULL and batch.has_rows

    def mark(self, timestamp_ms: int) -> None:
        """A watermark behind everything that waits; it leaves with it."""
        self._trailing_watermark = timestamp_ms

    def take(self) -> tuple[list[RecordBatch], int | None]:
        """Everything that waits, in as few batches as possible, and the mark behind it."""
        batches, sizes, mark = self._batches, self._sizes, self._trailing_watermark
        self._batches, self._sizes = [], []
        self._trailing_watermark = None
        self.rows = self.bytes = 0
        return (batches if len(batches) < 2 else merge(batches, sizes)), mark


def merge(batches: list[RecordBatch], sizes: list[int]) -> list[RecordBatch]:
    """The same records in the same order, neighbours of one kind made into one batch.

    `sizes` are what `approximate_bytes` says of each.

    Columns that are large by themselves are not worth the copy that would join them with others.
    """
    merged: list[RecordBatch] = []
    run: list[RecordBatch] = []
    after_large = False
    for batch, size in zip(batches, sizes, strict=True):
        large = not batch.has_rows and 2 * size >= BYTES_FULL
        if run and (large or after_large or not _alike(run[0], batch)):
            merged.append(join(run))
            run = []
        run.append(batch)
        after_large = large
    merged.append(join(run))
    return merged


def _alike(one: RecordBatch, other: RecordBatch) -> bool:
    if one.has_rows != other.has_rows or (one.keys is None) != (other.keys is None):
        return False
    if one.type_info is not other.type_info and one.type_info != other.type_info:
        return False
    return one.has_rows or one.columns().schema.equals(other.columns().schema)
