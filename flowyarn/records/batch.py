"""The record batch, the unit in which records are passed between operators.

A batch has a *row* representation (a Python list) and a *columnar* representation (a
`pyarrow.RecordBatch`). It is created with one of them, and the other is computed on demand and
cached. The batch's `type_info` defines the conversion in both directions.

Columns never contain updates or deletions. A batch of Rows with such row kinds can instead have a
*changelog* representation: the columns followed by an int8 column of `RowKind` values. For such a
batch, `has_columns` is false, so code that is unaware of changelogs reads Rows with their kinds.

A batch also carries optional metadata that is aligned with its records:

* `timestamps`: Event times in epoch milliseconds, as an `array('q')`. NO_TIMESTAMP indicates a
  record without a timestamp. `None` means that no record has a timestamp.
* `keys`: The key of each record. The partitioner attaches keys that are not plain fields, so that
  the downstream keyed operator does not call the user's key selector again.
* `key_numbers`: The IDs that the partitioner assigned to the keys of a columnar batch, so that the
  downstream keyed operator does not look them up again.
* `watermarks`: Watermarks inside the batch, as `(offset, timestamp)` pairs. Each precedes the
  record at `offset`. They allow a punctuated generator to emit watermarks without splitting
  batches.

Always slice, filter, concatenate or replace records through this module, which keeps the metadata
aligned.

A batch is immutable, so a receiver may retain it. Its records may be mutated only if the batch is
`private`. Otherwise, the records or parts of them may be shared, and `own_records` returns copies.
This module does not depend on operators or networking, and imports pyarrow only when columns are
created.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, compress, count
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.native.compiled import kernel

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation


#: The watermark at the end of the input (Flink's Long.MAX_VALUE). No earlier record can follow it.
MAX_WATERMARK: Final = 2**63 - 1

#: Queries process smaller batches row by row, which is at least as fast for them. The limit is low,
#: because exchanges and stateful operators are slower for rows.
COLUMN_ROWS_MIN: Final = 16

Watermarks = tuple[tuple[int, int], ...]


class KeyIds(NamedTuple):
    """Integer IDs for the keys of a batch's records.

    Attributes:
        key_index: The index that assigned the IDs, compared by identity. Equal IDs from the same
            index denote equal keys.
        numbers: One zero-based ID per record.
    """

    key_index: object
    numbers: npt.NDArray[np.int32]

    def take(self, indices: Sequence[int] | npt.NDArray[np.intp]) -> KeyIds:
        """Return the key IDs of the records at `indices`."""
        if isinstance(indices, range):
            chosen = self.numbers[indices.start : indices.stop : indices.step]
        else:
            chosen = self.numbers.take(indices)
        return KeyIds(self.key_index, chosen)


class RecordBatch:
    """An ordered sequence of records, stored as rows, as columns, or as both.

    Create a batch with `from_rows`, `from_columns` or `from_changelog`. An operator that changes
    records creates a new batch.
    """

    __slots__ = (
        "_changelog",
        "_columns",
        "_length",
        "_rows",
        "key_numbers",
        "keys",
        "watermarks",
        "private",
        "timestamps",
        "type_info",
    )

    def __init__(
        self,
        rows: list[Any] | None,
        columns: pa.RecordBatch | None,
        timestamps: array[int] | None = None,
        keys: list[Any] | None = None,
        type_info: TypeInformation | None = None,
        watermarks: Watermarks = (),
        key_numbers: KeyIds | None = None,
        private: bool = False,
        changelog: pa.RecordBatch | None = None,
    ) -> None:
        self._rows = rows
        self._columns = columns
        self._changelog = changelog
        records: Any = rows if rows is not None else changelog if columns is None else columns
        self._length = len(records)
        self.timestamps = timestamps
        self.keys = keys
        self.key_numbers = key_numbers
        self.type_info = type_info
        self.watermarks = watermarks
        #: Whether the batch holds the only references to its records. Rows that are created from
        #: columns are always new objects.
        self.private = private or rows is None

    @classmethod
    def from_rows(
        cls,
        rows: list[Any],
        timestamps: array[int] | None = None,
        keys: list[Any] | None = None,
        type_info: TypeInformation | None = None,
        private: bool = False,
    ) -> RecordBatch:
        """Create a batch of Python objects. `type_info` is only needed to convert to columns."""
        return cls(rows, None, timestamps, keys, type_info, private=private)

    @classmethod
    def from_columns(
        cls,
        columns: pa.RecordBatch,
        type_info: TypeInformation,
        timestamps: array[int] | None = None,
    ) -> RecordBatch:
        """Create a batch of Arrow columns. `type_info` is the Python type of one record."""
        return cls(None, columns, timestamps, None, type_info)

    @classmethod
    def from_changelog(
        cls,
        changelog: pa.RecordBatch,
        type_info: TypeInformation,
        timestamps: array[int] | None = None,
    ) -> RecordBatch:
        """Create a batch of Rows from their columns, followed by an int8 column of row kinds.

        If all rows are inserts, the result is an ordinary columnar batch.
        """
        columns, changes = columns_or_changelog(changelog)
        return cls(None, columns, timestamps, None, type_info, changelog=changes)

    def __len__(self) -> int:
        return self._length

    @property
    def has_rows(self) -> bool:
        """Whether the rows already exist, so that `rows()` needs no conversion."""
        return self._rows is not None

    @property
    def has_columns(self) -> bool:
        """Whether the columns already exist, so that `columns()` needs no conversion."""
        return self._columns is not None

    @property
    def has_changelog(self) -> bool:
        """Whether the records exist only as Arrow columns with row kinds."""
        return self._changelog is not None and self._rows is None

    def rows(self) -> list[Any]:
        """Return the records as Python objects. The caller must not modify the list."""
        if self._rows is None:
            from flowyarn.records.arrow import rows_from_changelog, rows_from_columns

            assert self.type_info is not None, "a columnar batch must have a type"
            if self._columns is None:
                self._rows = rows_from_changelog(self._changelog, self.type_info)
            else:
                self._rows = rows_from_columns(self._columns, self.type_info)
        return self._rows

    def columns(self) -> pa.RecordBatch:
        """Return the records as Arrow columns.

        Raises:
            TypeMismatchError: If a record does not match the declared type, or is a Row whose kind
                is not INSERT.
        """
        if self._columns is None:
            from flowyarn.records.arrow import columns_from_rows

            assert self.type_info is not None, "columns require a type"
            self._columns = columns_from_rows(self.rows(), self.type_info)
        return self._columns

    def changelog(self) -> pa.RecordBatch:
        """Return a batch of Rows as Arrow columns, followed by an int8 column of row kinds.

        Raises:
            TypeMismatchError: If a record does not match the declared type.
        """
        if self.has_changelog:
            return self._changelog
        from flowyarn.records.arrow import changelog_from_rows, with_row_kinds

        if self._rows is None:
            return with_row_kinds(self._columns, bytes(self._length))
        assert self.type_info is not None, "columns require a type"
        return changelog_from_rows(self._rows, self.type_info)

    def slice(self, offset: int, length: int) -> RecordBatch:
        """Return up to `length` records from `offset` with their metadata.

        Columns are not copied. Consecutive slices contain each watermark exactly once. A watermark
        after the last record belongs to the last slice.
        """
        if offset == 0 and length >= self._length:
            return self
        end = offset + length
        part = self.with_watermarks().take(range(offset, min(end, self._length)))
        if not self.watermarks:
            return part
        last = end >= self._length
        return part.with_watermarks(
            tuple(
                (place - offset, timestamp_ms)
                for place, timestamp_ms in self.watermarks
                if offset <= place and (place < end or last)
            )
        )

    def split_at_watermarks(self) -> Iterator[RecordBatch | int]:
        """Yield the watermarks and the watermark-free slices between them, in order."""
        start, bare = 0, self.with_watermarks()
        for offset, timestamp_ms in self.watermarks:
            if offset > start:
                yield bare.slice(start, offset - start)
                start = offset
            yield timestamp_ms
        if start < self._length:
            yield bare.slice(start, self._length - start)

    def take(self, indices: Sequence[int] | npt.NDArray[np.intp]) -> RecordBatch:
        """Return the records at `indices` with their metadata and all watermarks.

        Args:
            indices: Distinct indices, which must be ascending if the batch has watermarks. A range
                is fastest.
        """
        rows, columns, changelog, numbers = self._rows, None, None, self.key_numbers
        if self.has_changelog:
            changelog = _columns_at(self._changelog, indices)
        elif rows is None:
            # If the batch has both rows and columns, only rows are selected. Columns are recomputed
            # on demand.
            assert self._columns is not None, "a batch must have rows or columns"
            columns = _columns_at(self._columns, indices)
        return RecordBatch(
            None if rows is None else _at(rows, indices),
            columns,
            None if self.timestamps is None else _times_at(self.timestamps, indices),
            None if self.keys is None else _at(self.keys, indices),
            self.type_info,
            tuple([(bisect_left(indices, place), time_ms) for place, time_ms in self.watermarks]),
            None if numbers is None else numbers.take(indices),
            self.private,
            changelog,
        )

    def filter(self, chosen: Sequence[Any] | npt.NDArray[np.bool_]) -> RecordBatch:
        """Return the records where `chosen` is true, with their metadata and all watermarks."""
        if self._rows is None:
            import numpy as np

            return self.take(np.flatnonzero(chosen))
        numbers = self.key_numbers
        return RecordBatch(
            list(compress(self._rows, chosen)),
            None,
            None if self.timestamps is None else _times_where(self.timestamps, chosen),
            None if self.keys is None else list(compress(self.keys, chosen)),
            self.type_info,
            _shift_watermarks(self.watermarks, map(bool, chosen)),
            None if numbers is None else numbers.take(list(compress(count(), chosen))),
            self.private,
        )

    def with_records(
        self,
        rows: list[Any] | None,
        columns: pa.RecordBatch | None = None,
        type_info: TypeInformation | None = None,
        *,
        private: bool | None = None,
        counts: npt.NDArray[Any] | None = None,
        changelog: pa.RecordBatch | None = None,
    ) -> RecordBatch:
        """Return a batch with new records and the metadata of this batch.

        Args:
            rows: The new records as rows, or None if `columns` or `changelog` is set.
            columns: The new records as columns.
            type_info: The type of the new records.
            private: Whether the new records are unshared. None keeps this batch's value.
            counts: The number of new records for each original record, or None for exactly one
                each. If set, keys and key IDs are dropped.
            changelog: The new records as columns with row kinds.
        """
        timestamps, keys, watermarks, numbers = (
            self.timestamps,
            self.keys,
            self.watermarks,
            self.key_numbers,
        )
        if counts is not None:
            import numpy as np

            keys = numbers = None
            watermarks = (
                _shift_watermarks(watermarks, counts.tolist()) if watermarks else watermarks
            )
            if timestamps is not None:
                repeated = np.repeat(np.frombuffer(timestamps, np.int64), counts)
                timestamps = array("q", repeated.tobytes())
        private = self.private if private is None else private
        return RecordBatch(
            rows, columns, timestamps, keys, type_info, watermarks, numbers, private, changelog
        )

    def own_records(self, on_columns: bool = False) -> RecordBatch:
        """Return a private batch of the same records, copying them if they may be shared.

        Args:
            on_columns: Whether to avoid creating rows, because they may never be needed.
        """
        if self.private:
            return self
        from flowyarn.records.values import defensive_copies

        if on_columns and self._rows is None:
            return self.with_records(
                None, self._columns, self.type_info, private=True, changelog=self._changelog
            )
        return self.with_records(defensive_copies(self.rows()), None, self.type_info, private=True)

    def with_timestamps(
        self, timestamps: array[int] | None, watermarks: Watermarks = ()
    ) -> RecordBatch:
        """Return a batch of the same records with the given timestamps and watermarks."""
        return RecordBatch(
            self._rows,
            self._columns,
            timestamps,
            self.keys,
            self.type_info,
            watermarks,
            self.key_numbers,
            self.private,
            self._changelog,
        )

    def with_watermarks(self, watermarks: Watermarks = ()) -> RecordBatch:
        """Return a batch of the same records with the given watermarks (none by default)."""
        return (
            self
            if watermarks == self.watermarks
            else self.with_timestamps(self.timestamps, watermarks)
        )

    def with_keys(self, keys: list[Any] | None, numbers: KeyIds | None = None) -> RecordBatch:
        """Return a batch of the same records with the given keys and key IDs, or without any."""
        if keys is self.keys and numbers is self.key_numbers:
            return self
        return RecordBatch(
            self._rows,
            self._columns,
            self.timestamps,
            keys,
            self.type_info,
            self.watermarks,
            numbers,
            self.private,
            self._changelog,
        )

    def __repr__(self) -> str:
        representations = "rows" if self._rows is not None else "columns"
        if self._rows is not None and self._columns is not None:
            representations = "rows+columns"
        elif self.has_changelog:
            representations = "changelog"
        return f"RecordBatch({self._length} records, {representations})"


def columns_or_changelog(
    changelog: pa.RecordBatch,
) -> tuple[pa.RecordBatch | None, pa.RecordBatch | None]:
    """Return `(columns, None)` if a changelog has only inserts, otherwise `(None, changelog)`."""
    last = changelog.num_columns - 1
    if changelog.column(last).to_numpy().any():
        return None, changelog
    return changelog.remove_column(last), None


def join(batches: Sequence[RecordBatch]) -> RecordBatch:
    """Concatenate batches into one batch.

    Args:
        batches: Batches with the same type and representation. Either all or none of them must have
            keys.
    """
    first = batches[0]
    if len(batches) == 1:
        return first
    rows, columns, changelog, keys = None, None, None, None
    if first.has_rows:
        rows = list(chain.from_iterable([batch.rows() for batch in batches]))
    elif any([batch.has_changelog for batch in batches]):
        changelog = _joined_columns([batch.changelog() for batch in batches])
    else:
        columns = _joined_columns([batch.columns() for batch in batches])
    if first.keys is not None:
        keys = list(chain.from_iterable([batch.keys or () for batch in batches]))
    return RecordBatch(
        rows,
        columns,
        joined_timestamps(batches),
        keys,
        first.type_info,
        joined_watermarks(batches),
        _joined_numbers(batches),
        all([batch.private for batch in batches]),
        changelog,
    )


def joined_watermarks(batches: Sequence[Any]) -> Watermarks:
    """Return the watermarks of batches, with their offsets in the concatenation of the batches."""
    watermarks: list[tuple[int, int]] = []
    if any([batch.watermarks for batch in batches]):
        offset = 0
        for batch in batches:
            watermarks += [(offset + place, time_ms) for place, time_ms in batch.watermarks]
            offset += len(batch)
    return tuple(watermarks)


def _joined_columns(parts: Sequence[pa.RecordBatch]) -> pa.RecordBatch:
    import pyarrow as pa

    return pa.concat_batches(parts)


def _joined_numbers(batches: Sequence[RecordBatch]) -> KeyIds | None:
    """Concatenate the key IDs, or return None unless all batches have IDs from one index."""
    key_ids = [batch.key_numbers for batch in batches if batch.key_numbers is not None]
    if len(key_ids) < len(batches) or any(
        ids.key_index is not key_ids[0].key_index for ids in key_ids
    ):
        return None
    import numpy as np

    return KeyIds(key_ids[0].key_index, np.concatenate([ids.numbers for ids in key_ids]))


def joined_timestamps(batches: Sequence[RecordBatch]) -> array[int] | None:
    """Concatenate the timestamps of batches, or return None if no batch has timestamps."""
    if all(batch.timestamps is None for batch in batches):
        return None
    joined = array("q")
    for batch in batches:
        if batch.timestamps is None:
            joined.extend(array("q", [NO_TIMESTAMP]) * len(batch))
        else:
            joined.extend(batch.timestamps)
    return joined


def _at(values: list[Any], indices: Sequence[int] | npt.NDArray[np.intp]) -> list[Any]:
    if isinstance(indices, range):
        return values[indices.start : indices.stop : indices.step]
    return [values[index] for index in indices]


def _times_at(times: array[int], indices: Sequence[int] | npt.NDArray[np.intp]) -> array[int]:
    if isinstance(indices, range):
        return times[indices.start : indices.stop : indices.step]
    if isinstance(indices, list):
        return array("q", [times[index] for index in indices])
    import numpy as np

    return array("q", np.frombuffer(times, np.int64)[indices].tobytes())


def _times_where(times: array[int], chosen: Iterable[Any]) -> array[int]:
    if kernel is None:
        return array("q", list(compress(times, chosen)))
    return array("q", kernel.compress_longs(times.tobytes(), chosen))


def _columns_at(
    columns: pa.RecordBatch, indices: Sequence[int] | npt.NDArray[np.intp]
) -> pa.RecordBatch:
    if isinstance(indices, range) and indices.step == 1:
        return columns.slice(indices.start, len(indices))
    import pyarrow as pa

    return columns.take(pa.array(indices, pa.int64()))


def _shift_watermarks(watermarks: Watermarks, counts: Iterable[int]) -> Watermarks:
    """Return the watermarks with offsets adjusted for record i becoming `counts[i]` records."""
    if not watermarks:
        return ()
    before = [0, *accumulate(counts)]
    return tuple([(before[place], time_ms) for place, time_ms in watermarks])
