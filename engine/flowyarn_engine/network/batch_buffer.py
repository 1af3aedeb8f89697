"""Buffers and merges a channel's small batches until they are large enough to send.

This module does not depend on channels, time or encodings.
"""

from __future__ import annotations

from itertools import chain
from sys import getsizeof
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, cast

from flowyarn.common.types import Row
from flowyarn.records.batch import RecordBatch, join
from flowyarn_engine.network.elements import Batch, PackedBatch, PackedRows
from flowyarn_engine.network.packed_rows import concatenate

if TYPE_CHECKING:
    import pyarrow as pa

#: A row batch is sent at about this many rows. At this size, the Python objects still fit in the
#: CPU cache, both during encoding and after the receiver decodes them.
ROWS_FULL: Final = 1024

#: A columnar batch (or a batch of very wide rows) is sent when it reaches this many bytes.
BYTES_FULL: Final = 1024 * 1024

#: The size of a batch is estimated from this many of its rows.
_SAMPLES: Final = 3

Buffered = TypeVar("Buffered", bound=RecordBatch | PackedRows)


def arrow_data(batch: RecordBatch) -> pa.RecordBatch:
    """Return the columns of a batch, including the row kinds if the batch is a changelog."""
    return batch.changelog() if batch.has_changelog else batch.columns()


def approximate_bytes(batch: Batch) -> int:
    """Estimate the size of a batch in bytes.

    For a columnar batch, this is the serialized size without Arrow dictionaries. For a row batch,
    it is extrapolated from a sample of the rows.
    """
    if not isinstance(batch, RecordBatch):
        return len(batch.payload)
    if not batch.has_rows:
        import pyarrow as pa

        # Arrow computes the serialized size five times as fast as `nbytes`.
        return int(pa.ipc.get_record_batch_size(arrow_data(batch)))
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


class BatchBuffer(Generic[Buffered]):
    """The record batches that wait to be sent together on one channel.

    A watermark that follows the last record is stored separately from the batches.
    """

    __slots__ = ("_batches", "_sizes", "_trailing_watermark", "bytes", "rows")

    def __init__(self) -> None:
        self._batches: list[Buffered] = []
        self._sizes: list[int] = []
        self._trailing_watermark: int | None = None
        #: The number of buffered records.
        self.rows = 0
        #: The approximate size of the buffered records.
        self.bytes = 0

    def __bool__(self) -> bool:
        return bool(self._batches) or self._trailing_watermark is not None

    def add(self, batch: Buffered, rows_max: float, size: int = 0) -> bool:
        """Append a batch, and return whether the buffer is now full and should be sent.

        The buffer also counts as full if another row batch of the same length would not fit. Of
        several watermarks without a record in between, only the last one is retained.

        Args:
            rows_max: The record count at which the buffer is full, for both row and columnar
                batches.
            size: The `approximate_bytes` of the batch, or 0 if they are not known.
        """
        count = len(batch)
        if batch.watermarks or self._trailing_watermark is not None:
            by_offset = {} if self._trailing_watermark is None else {0: self._trailing_watermark}
            by_offset.update(batch.watermarks)
            self._trailing_watermark = by_offset.pop(count, None)
            batch = cast(Buffered, batch.with_watermarks(tuple(by_offset.items())))
        self._batches.append(batch)
        size = size or approximate_bytes(batch)
        self._sizes.append(size)
        rows = self.rows = self.rows + count
        self.bytes += size
        if rows >= rows_max or self.bytes >= BYTES_FULL:
            return True
        return rows + count > ROWS_FULL and batch.has_rows

    def set_watermark(self, timestamp_ms: int) -> None:
        """Set the watermark that follows the buffered records and is sent with them."""
        self._trailing_watermark = timestamp_ms

    def take(self) -> tuple[list[Buffered], int | None]:
        """Remove and return the merged batches and the trailing watermark."""
        batches, sizes, watermark = self._batches, self._sizes, self._trailing_watermark
        self._batches, self._sizes = [], []
        self._trailing_watermark = None
        self.rows = self.bytes = 0
        return (batches if len(batches) < 2 else merge(batches, sizes)), watermark


def merge(batches: list[Buffered], sizes: list[int]) -> list[Buffered]:
    """Merge adjacent compatible batches, preserving record order.

    Large columnar batches are not merged, because the copy is not worthwhile.

    Args:
        sizes: The result of `approximate_bytes` for each batch.
    """
    runs: list[list[Any]] = []
    after_large = False
    for batch, size in zip(batches, sizes, strict=True):
        large = not batch.has_rows and 2 * size >= BYTES_FULL
        if not runs or large or after_large or not can_merge(runs[-1][0], batch):
            runs.append([])
        runs[-1].append(batch)
        after_large = large
    merged: list[Any] = [
        concatenate(run) if type(run[0]) is PackedRows else join(run) for run in runs
    ]
    return merged


def can_merge(first: Batch, second: Batch) -> bool:
    """Return whether two batches have the same form, so that they can be concatenated."""
    if isinstance(first, PackedRows):
        return isinstance(second, PackedRows) and first.has_form_of(second)
    if isinstance(first, PackedBatch):
        return isinstance(second, PackedBatch) and first.has_form_of(second)
    if not isinstance(second, RecordBatch):
        return False
    if first.has_rows != second.has_rows or (first.keys is None) != (second.keys is None):
        return False
    if first.type_info is not second.type_info and first.type_info != second.type_info:
        return False
    if first.has_rows:
        return True
    schemas = [arrow_data(first).schema, arrow_data(second).schema]
    if first.has_changelog != second.has_changelog:
        changelog = schemas[second.has_changelog]
        schemas[second.has_changelog] = changelog.remove(len(changelog) - 1)
    return bool(schemas[0].equals(schemas[1]))
