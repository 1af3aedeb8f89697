"""The unit in which records travel: one batch, two faces.

A batch has a *row* face (a Python list) and a *column* face (a `pyarrow.RecordBatch`). It is made
with one of them; the other is made when somebody asks for it, and kept. What a row looks like when
it is made from columns, and which columns rows become, is said by the batch's `type_info`.

Beside the records travel, all optional and parallel to them:

* `timestamps`: event time in ms since the epoch, an `array('q')`; NO_TIMESTAMP watermarks a record
  that has none, and `None` says that no record of the batch has one;
* `keys`: the key of every record, computed once by the partitioner so that the keyed operator
  behind the exchange need not call the user's key selector again;
* `key_numbers`: what numbers the partitioner gave to the keys of a batch of columns, so that the
  keyed operator behind the exchange need not look them up again;
* `watermarks`: watermarks inside the batch, `(offset, timestamp)`: the watermark stands before the
  record at `offset`. They let a punctuated generator emit without cutting batches.

Whoever cuts, chooses, joins or replaces records has a batch do it: it knows what travels with them.

A batch is immutable: whoever received one may keep it, nobody changes it. Its records may be
changed if the batch is `private`; else others may hold them too, or parts of them, and
`own_records` gives copies. This module knows nothing of operators or networks, and imports pyarrow
only when a column face is made.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, compress, count
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation


#: The watermark at the end of the input (Flink's Long.MAX_VALUE): no older record will ever come.
MAX_WATERMARK: Final = 2**63 - 1

Watermarks = tuple[tuple[int, int], ...]


class KeyIds(NamedTuple):
    """Numbers that stand for the keys of records.

    Attributes:
        given_by: an index, known by its identity: what it numbers alike are equal keys.
        numbers: from 0 on, one a record.
    """

    given_by: object
    numbers: npt.NDArray[np.int32]

    def take(self, indices: Sequence[int] | npt.NDArray[np.intp]) -> KeyIds:
        """Those of the records at `indices`."""
        if isinstance(indices, range):
            chosen = self.numbers[indices.start : indices.stop : indices.step]
        else:
            chosen = self.numbers.take(indices)
        return KeyIds(self.given_by, chosen)


class RecordBatch:
    """Some records, in order, in one or both of two faces.

    Make one with `from_rows` or `from_columns`; an operator that changes records makes a new one.
    """

    __slots__ = (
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
    ) -> None:
        self._rows = rows
        self._columns = columns
        self._length: int = len(rows) if rows is not None else columns.num_rows  # type: ignore[union-attr]
        self.timestamps = timestamps
        self.keys = keys
        self.key_numbers = key_numbers
        self.type_info = type_info
        self.watermarks = watermarks
        #: Whether nobody else refers to these records. (Rows that are made from columns are new.)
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
        """A batch of Python objects; `type_info` is needed only where columns will be asked for."""
        return cls(rows, None, timestamps, keys, type_info, private=private)

    @classmethod
    def from_columns(
        cls,
        columns: pa.RecordBatch,
        type_info: TypeInformation,
        timestamps: array[int] | None = None,
    ) -> RecordBatch:
        """A batch of Arrow columns; `type_info` says what one row of it is in Python."""
        return cls(None, columns, timestamps, None, type_info)

    def __len__(self) -> int:
        return self._length

    @property
    def has_rows(self) -> bool:
        """Whether the row face exists already (asking for it costs nothing)."""
        return self._rows is not None

    @property
    def has_columns(self) -> bool:
        """Whether the column face exists already (asking for it costs nothing)."""
        return self._columns is not None

    def rows(self) -> list[Any]:
        """The records as Python objects. The list belongs to the batch: do not change it."""
        if self._rows is None:
            from flowyarn.records.arrow import rows_from_columns

            assert self._columns is not None and self.type_info is not None
            self._rows = rows_from_columns(self._columns, self.type_info)
        return self._rows

    def columns(self) -> pa.RecordBatch:
        """The records as Arrow columns.

        Raises:
            TypeMismatchError: a record does not have the declared type.
        """
        if self._columns is None:
            from flowyarn.records.arrow import columns_from_rows

            assert self._rows is not None and self.type_info is not None, "no type, no columns"
            self._columns = columns_from_rows(self._rows, self.type_info)
        return self._columns

    def slice(self, offset: int, length: int) -> RecordBatch:
        """The records `offset` to `offset + length`, with what belongs to them; columns uncopied.

        Slices in a row have each mark once: one behind the last record belongs to the last slice.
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
        """The batch in pieces: records without watermarks, and between them the watermarks."""
        start, bare = 0, self.with_watermarks()
        for offset, timestamp_ms in self.watermarks:
            if offset > start:
                yield bare.slice(start, offset - start)
                start = offset
            yield timestamp_ms
        if start < self._length:
            yield bare.slice(start, self._length - start)

    def take(self, indices: Sequence[int] | npt.NDArray[np.intp]) -> RecordBatch:
        """The records at `indices`, each once, with what belongs to them, and with all watermarks.

        Args:
            indices: in any order; ascending if there are watermarks. A range costs least.
        """
        rows, columns, numbers = self._rows, None, self.key_numbers
        if rows is None:
            # If the batch has rows and columns, only rows are cut; columns are made again if they
            # are needed.
            assert self._columns is not None, "one of two faces"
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
        )

    def filter(self, chosen: Sequence[Any] | npt.NDArray[np.bool_]) -> RecordBatch:
        """The records for which `chosen` is true, with what belongs to them, and with all
        watermarks.
        """
        if self._rows is None:
            import numpy as np

            return self.take(np.flatnonzero(chosen))
        numbers = self.key_numbers
        return RecordBatch(
            list(compress(self._rows, chosen)),
            None,
            None if self.timestamps is None else array("q", compress(self.timestamps, chosen)),
            None if self.keys is None else list(compress(self.keys, chosen)),
            self.type_info,
            _moved(self.watermarks, map(bool, chosen)),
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
    ) -> RecordBatch:
        """Other records in the place of these, with what belonged to those.

        Args:
            rows: one face of the new records, or
            columns: the other.
            type_info: theirs.
            private: see there; None: as these.
            counts: how many records came of each of these; None: one.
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
            watermarks = _moved(watermarks, counts.tolist()) if watermarks else watermarks
            if timestamps is not None:
                repeated = np.repeat(np.frombuffer(timestamps, np.int64), counts)
                timestamps = array("q", repeated.tobytes())
        private = self.private if private is None else private
        return RecordBatch(rows, columns, timestamps, keys, type_info, watermarks, numbers, private)

    def own_records(self, on_columns: bool = False) -> RecordBatch:
        """The same records, but such as nobody else has or can change.

        Args:
            on_columns: rows may never be asked for: they are not made for this.
        """
        if self.private:
            return self
        from flowyarn.records.values import own_all

        if on_columns and self._rows is None:
            return self.with_records(None, self._columns, self.type_info, private=True)
        return self.with_records(own_all(self.rows()), None, self.type_info, private=True)

    def with_timestamps(
        self, timestamps: array[int] | None, watermarks: Watermarks = ()
    ) -> RecordBatch:
        """The same records with other timestamps (and watermarks)."""
        return RecordBatch(
            self._rows,
            self._columns,
            timestamps,
            self.keys,
            self.type_info,
            watermarks,
            self.key_numbers,
            self.private,
        )

    def with_watermarks(self, watermarks: Watermarks = ()) -> RecordBatch:
        """The same records with these watermarks, or with none."""
        return (
            self
            if watermarks == self.watermarks
            else self.with_timestamps(self.timestamps, watermarks)
        )

    def with_keys(self, keys: list[Any] | None, numbers: KeyIds | None = None) -> RecordBatch:
        """The same records with these keys and their numbers, or with none."""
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
        )

    def __repr__(self) -> str:
        faces = "rows" if self._rows is not None else "columns"
        if self._rows is not None and self._columns is not None:
            faces = "rows+columns"
        return f"RecordBatch({self._length} records, {faces})"


def join(batches: Sequence[RecordBatch]) -> RecordBatch:
    """The records of batches, one after the other, as one batch.

    Args:
        batches: of one type and face; all have keys, or none.
    """
    first = batches[0]
    if len(batches) == 1:
        return first
    rows, columns, keys = None, None, None
    if first.has_rows:
        rows = list(chain.from_iterable([batch.rows() for batch in batches]))
    else:
        import pyarrow as pa

        table = pa.Table.from_batches([batch.columns() for batch in batches])
        (columns,) = table.combine_chunks().to_batches()
    if first.keys is not None:
        keys = list(chain.from_iterable([batch.keys or () for batch in batches]))
    watermarks: list[tuple[int, int]] = []
    if any(batch.watermarks for batch in batches):
        offset = 0
        for batch in batches:
            watermarks.extend((offset + place, time_ms) for place, time_ms in batch.watermarks)
            offset += len(batch)
    return RecordBatch(
        rows,
        columns,
        _joined_timestamps(batches),
        keys,
        first.type_info,
        tuple(watermarks),
        _joined_numbers(batches),
        all([batch.private for batch in batches]),
    )


def _joined_numbers(batches: Sequence[RecordBatch]) -> KeyIds | None:
    """Their numbers, if all have some of the same index."""
    given = [batch.key_numbers for batch in batches if batch.key_numbers is not None]
    if len(given) < len(batches) or any(one.given_by is not given[0].given_by for one in given):
        return None
    import numpy as np

    return KeyIds(given[0].given_by, np.concatenate([one.numbers for one in given]))


def _joined_timestamps(batches: Sequence[RecordBatch]) -> array[int] | None:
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


def _columns_at(
    columns: pa.RecordBatch, indices: Sequence[int] | npt.NDArray[np.intp]
) -> pa.RecordBatch:
    if isinstance(indices, range) and indices.step == 1:
        return columns.slice(indices.start, len(indices))
    import pyarrow as pa

    return columns.take(pa.array(indices, pa.int64()))


def _moved(watermarks: Watermarks, counts: Iterable[int]) -> Watermarks:
    """Watermarks where every record became `counts` records."""
    if not watermarks:
        return ()
    before = [0, *accumulate(counts)]
    return tuple([(before[place], time_ms) for place, time_ms in watermarks])
