"""The contents of one aligned window in arrays: built-in aggregates over columns.

Records get into the window, and results out of it, without a Python object a key: see
`aggregates.arrays`. Windows of one `DenseKeys` share the numbers of keys. `tables` gives the same
contents as the dicts that `contents.Fields` works on.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.common.fields import column_indices
from flowyarn.records.arrow import hold_values
from flowyarn.records.batch import KeyIds, RecordBatch
from flowyarn_engine.keys.key_index import KeyIndex
from flowyarn_engine.operators.aggregates.arrays import (
    CAPACITY_MIN,
    AggregateArrays,
    Array,
    field_columns,
)
from flowyarn_engine.operators.aggregates.builtin import MinMaxBy
from flowyarn_engine.operators.aggregates.results import AggregateResults

_ALL: Final = slice(None)

#: Keys are numbered anew when there are this many times more of them than the largest live window
#: has.
_STALE_FACTOR: Final = 4


class DenseKeys:
    """The numbers of the keys of some windows.

    Args:
        schema: of the records' columns.
        columns: positions of the columns that make the key; none: all records have key 0.
    """

    def __init__(self, schema: pa.Schema, columns: Sequence[int]) -> None:
        self.schema = schema
        self.columns = columns
        self._index = KeyIndex()
        self._largest = CAPACITY_MIN

    @property
    def values(self) -> list[Any]:
        """The keys, by number."""
        return self._index.values if self.columns else [0]

    def number(self, records: pa.RecordBatch, given: KeyIds | None = None) -> Array | None:
        """The number of each record's key; None where the columns are not fit for it."""
        if records.schema != self.schema:
            return None
        if not self.columns:
            return np.zeros(records.num_rows, np.int64)
        return self._index.number([records.column(index) for index in self.columns], given)

    def stale(self, used: int) -> bool:
        """Whether most numbers belong to keys of the past; `used`: keys of a window that ended."""
        self._largest = max(used, self._largest // 2)
        return len(self.values) > _STALE_FACTOR * self._largest


class _BestRecords:
    """Each key's best record, in columns: of a min_by or max_by."""

    def __init__(self, aggregate: MinMaxBy) -> None:
        self._aggregate = aggregate
        #: The greatest or least records of some batches: numbers of keys, values, records. A key
        #: may be in several parts.
        self._parts: list[tuple[Array, Array, pa.RecordBatch]] = []

    def add(self, numbers: Array, values: Array, take: Callable[[Array], pa.RecordBatch]) -> None:
        """Add records, given their keys and values; `take` gives those at some positions."""
        best = self._best(numbers, values)
        self._parts.append((numbers[best], values[best], take(best)))
        held = [len(numbers) for numbers, _, _ in self._parts]
        if sum(held) > _STALE_FACTOR * held[0] + CAPACITY_MIN:
            self._merge()

    def _best(self, numbers: Array, values: Array) -> Array:
        """Where each key's best record is, in the order of the numbers."""
        least, position = self._aggregate.least, np.arange(len(numbers))
        by_position = position if least == self._aggregate.first else -position
        order = np.lexsort((by_position, values, numbers))[:: 1 if least else -1]
        grouped = numbers[order]
        best: Array = order[np.append(True, grouped[1:] != grouped[:-1])]
        return best if least else best[::-1]

    def _merge(self) -> None:
        numbers, values = (np.concatenate([part[i] for part in self._parts]) for i in (0, 1))
        records = pa.Table.from_batches([part[2] for part in self._parts]).combine_chunks()
        best = self._best(numbers, values)
        (record,) = records.to_batches()
        self._parts = [(numbers[best], values[best], record.take(pa.array(best)))]

    def of(self, numbers: Array) -> tuple[Array, pa.RecordBatch]:
        """The values and the records of keys."""
        if len(self._parts) > 1:
            self._merge()
        (known, values, records) = self._parts[0]
        at = np.searchsorted(known, numbers)
        return values.take(at), records.take(pa.array(at))

    def frozen(self) -> _BestRecords:
        """A copy that does not change any more."""
        one = copy.copy(self)
        one._parts = list(self._parts)
        return one


class DenseWindow:
    """The contents of one window.

    Args:
        keys: numbers its keys.
        fields: what is computed.
        values: the aggregated column of each aggregate (None for a count).
    """

    def __init__(
        self, keys: DenseKeys, fields: AggregateResults, values: Sequence[Array | None]
    ) -> None:
        self.keys = keys
        self._fields = fields
        self._arrays = AggregateArrays(fields.aggregates, values)
        self._best = {
            index: _BestRecords(aggregate)
            for index, aggregate in enumerate(fields.aggregates)
            if isinstance(aggregate, MinMaxBy)
        }
        #: Numbers of the window's keys in the order of their first records, and those records.
        self._order: list[Array] = []
        self._firsts: list[pa.RecordBatch] = []

    def __len__(self) -> int:
        return sum(map(len, self._order))

    def add(
        self,
        columns: pa.RecordBatch,
        positions: Array | None,
        numbers: Array,
        values: Sequence[Array | None],
    ) -> bool:
        """Add records, if they fit: see `AggregateArrays.fits`.

        Args:
            columns: of a batch.
            positions: of the records in it; None for all.
            numbers: of their keys.
            values: the aggregated column of each aggregate (None for a count).
        """
        self._arrays.make_room(len(self.keys.values))
        if not self._arrays.fits(numbers, values):
            return False

        def take(at: Array) -> pa.RecordBatch:
            return columns.take(pa.array(at if positions is None else positions[at]))

        counts = self._arrays.counts
        fresh = np.flatnonzero(counts[numbers] == 0)
        if len(fresh):
            # Numpy keeps the last of several values written to one place. In reverse order that is
            # the first record of a key.
            owners = numbers[fresh]
            first = np.empty(len(counts), np.int64)
            first[owners[::-1]] = fresh[::-1]
            fresh = fresh[first[owners] == fresh]
            self._order.append(numbers[fresh])
            self._firsts.append(take(fresh))
        for index, best in self._best.items():
            column = values[index]
            assert column is not None, "a column to compare"
            best.add(numbers, column, take)
        self._arrays.add(numbers, values)
        return True

    def frozen(self) -> DenseWindow:
        """A copy that does not change any more."""
        one = copy.copy(self)
        one._arrays = self._arrays.frozen()
        one._best = {index: best.frozen() for index, best in self._best.items()}
        one._order, one._firsts = list(self._order), list(self._firsts)
        return one

    # ---------------------------------------------------------------------------------- results

    def _first_records(self) -> pa.RecordBatch:
        """The first record of each key, in the order of these records."""
        if len(self._firsts) > 1:
            self._firsts = pa.Table.from_batches(self._firsts).combine_chunks().to_batches()
        return self._firsts[0]

    def _in_order(self) -> Array:
        """The numbers of the keys, in the order of their first records."""
        if len(self._order) > 1:
            self._order = [np.concatenate(self._order)]
        return self._order[0]

    def results(self) -> pa.RecordBatch:
        """What the window gives."""
        order = self._in_order()
        if self._best:
            return self._best[0].of(order)[1]
        firsts = self._first_records()
        keys = [firsts.column(index) for index in self.keys.columns]
        return self._fields.columns(keys, firsts, self._arrays.results(order))

    def tables(self, part: slice = _ALL) -> list[dict[Any, Any]]:
        """The contents as dicts from key: first records, then the states of each aggregate.

        Args:
            part: of which keys, in the order of their first records.
        """
        order, values = self._in_order()[part], self.keys.values
        firsts = self._first_records().slice(part.start or 0, len(order))
        keys = [values[number] for number in order.tolist()]
        states = self._arrays.states(order, keys)
        for index, best in self._best.items():
            extremes, records = best.of(order)
            states[index] = list(zip(extremes.tolist(), self._rows(records), strict=True))
        return [dict(zip(keys, of, strict=True)) for of in (self._rows(firsts), *states)]

    def _rows(self, records: pa.RecordBatch) -> list[Any]:
        return RecordBatch(None, records, type_info=self._fields.records).rows()


class DenseWindows:
    """Windows in arrays, while records come as columns that are fit for it.

    Args:
        fields: what is computed.
        key_fields: of what fields the key is made; none for windows of all records.

    Attributes:
        keys: numbers the keys of new windows; None until there is one.
    """

    def __init__(self, fields: AggregateResults, key_fields: tuple[int | str, ...]) -> None:
        self._fields = fields
        self._key_fields = key_fields
        self.keys: DenseKeys | None = None
        aggregates = fields.aggregates
        self._are_rows = len(aggregates) > 1 and any(
            aggregate.keeps_record for aggregate in aggregates
        )

    def values_of(self, batch: RecordBatch) -> Sequence[Array | None] | None:
        """The aggregated column of each aggregate; None for records that have to be rows."""
        if self._are_rows or batch.type_info is None:
            return None
        columns = batch.columns()
        if not hold_values(batch.type_info, column_indices(columns.schema, self._key_fields)):
            return None
        return field_columns(self._fields.aggregates, columns)

    def number(self, batch: RecordBatch) -> Array | None:
        """The number of each record's key; None where the columns are not fit for it."""
        columns = batch.columns()
        if self.keys is None:
            self.keys = DenseKeys(columns.schema, column_indices(columns.schema, self._key_fields))
        return self.keys.number(columns, batch.key_numbers)

    def new_window(self, values: Sequence[Array | None]) -> DenseWindow:
        """A window without records; see `DenseWindow`."""
        assert self.keys is not None, "keys are numbered"
        return DenseWindow(self.keys, self._fields, values)

    def add(
        self,
        window: object,
        columns: pa.RecordBatch,
        chosen: Any,
        numbers: Array,
        values: Sequence[Array | None],
    ) -> bool:
        """Add the records at `chosen` to a window; False for one that takes rows."""
        if not isinstance(window, DenseWindow) or window.keys is not self.keys:
            return False
        parts = [None if column is None else column[chosen] for column in values]
        positions = None if isinstance(chosen, slice) else chosen
        return window.add(columns, positions, numbers[chosen], parts)

    def forget(self, window: object) -> None:
        """A window is over: where most numbers are those of keys of the past, begin anew."""
        keys = self.keys
        if not isinstance(window, DenseWindow) or keys is None or window.keys is not keys:
            return
        if keys.stale(len(window)):
            # Windows in this form take rows from now on, and new windows begin with new numbers.
            self.keys = None
