"""Array-based contents of tumbling and sliding windows, for vectorized aggregates.

Only built-in aggregates are supported. Each key has a key ID, an integer that indexes the arrays.
Windows that use the same `DenseKeys` share their key IDs. For keys that already have an ID, adding
records and emitting results creates no Python objects (see `aggregates.arrays`).
`DenseWindow.tables` converts the contents to the dicts that `contents.Fields` works on.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.common.fields import column_indices
from flowyarn.records.arrow import stores_plain_values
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

#: Key IDs (the array indexes of keys) are reassigned when they outnumber the keys of recently ended
#: windows by this factor. The factor also limits how far the list of candidate records for `min_by`
#: and `max_by` grows before it is reduced to one record per key.
_STALE_FACTOR: Final = 4


class DenseKeys:
    """Assigns each key a consecutive integer ID, which several windows use as an array index.

    Args:
        schema: The Arrow schema of the records.
        columns: The indexes of the key columns. If empty, all records have key 0.
    """

    def __init__(self, schema: pa.Schema, columns: Sequence[int]) -> None:
        self.schema = schema
        self.columns = columns
        self._index = KeyIndex()
        self._largest = CAPACITY_MIN

    @property
    def values(self) -> list[Any]:
        """The list of keys, in which each key's position is its integer ID."""
        return self._index.values if self.columns else [0]

    def number(self, records: pa.RecordBatch, key_ids: KeyIds | None = None) -> Array | None:
        """Return the integer ID of each record's key, or None for unsupported columns."""
        if records.schema != self.schema:
            return None
        if not self.columns:
            return np.zeros(records.num_rows, np.int64)
        return self._index.number([records.column(index) for index in self.columns], key_ids)

    def stale(self, used: int) -> bool:
        """Return whether most integer key IDs belong to keys that are no longer in use.

        Args:
            used: The number of keys in a window that has just ended.
        """
        self._largest = max(used, self._largest // 2)
        return len(self.values) > _STALE_FACTOR * self._largest


class _BestRecords:
    """The record that `min_by` or `max_by` selects for each key, in columnar form."""

    def __init__(self, aggregate: MinMaxBy) -> None:
        self._aggregate = aggregate
        #: The candidate records for `min_by` or `max_by`. Each list item covers one or more batches
        #: and holds (integer key IDs, compared values, records). A key may occur in several items.
        self._parts: list[tuple[Array, Array, pa.RecordBatch]] = []

    def add(self, numbers: Array, values: Array, take: Callable[[Array], pa.RecordBatch]) -> None:
        """Add candidate records for `min_by` or `max_by`.

        Args:
            numbers: The integer ID of each record's key.
            values: The value by which each record is compared.
            take: Returns the records at the given positions.
        """
        best = self._best(numbers, values)
        self._parts.append((numbers[best], values[best], take(best)))
        part_sizes = [len(numbers) for numbers, _, _ in self._parts]
        if sum(part_sizes) > _STALE_FACTOR * part_sizes[0] + CAPACITY_MIN:
            self._merge()

    def _best(self, numbers: Array, values: Array) -> Array:
        """Return the position of each key's minimum or maximum record.

        `numbers` holds the integer ID of each record's key. The result is ordered by that ID.
        """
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

    def lookup(self, numbers: Array) -> tuple[Array, pa.RecordBatch]:
        """Return the minimum or maximum value and its record for each key ID in `numbers`."""
        if len(self._parts) > 1:
            self._merge()
        (key_ids, values, records) = self._parts[0]
        positions = np.searchsorted(key_ids, numbers)
        return values.take(positions), records.take(pa.array(positions))

    def frozen(self) -> _BestRecords:
        """Return a copy that is unaffected by later updates."""
        clone = copy.copy(self)
        clone._parts = list(self._parts)
        return clone


class DenseWindow:
    """The contents of one window, stored in arrays with one element per key.

    Args:
        keys: The mapping from keys to their array indexes (key IDs).
        fields: The aggregates to compute.
        values: The input column of each aggregate, or None for a count.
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
        #: `_order` holds the integer IDs of the window's keys, in order of first occurrence.
        #: `_firsts` holds the first record that arrived for each of these keys.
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
        """Add records to the window's aggregates, and return whether they were added.

        Return False if the column types do not match the aggregate arrays, or if the integer total
        of an average could overflow (see `AggregateArrays.fits`).

        Args:
            columns: The columns of the batch.
            positions: The positions of the records in the batch, or None for all records.
            numbers: The integer ID of each record's key.
            values: The input column of each aggregate, or None for a count.
        """
        self._arrays.make_room(len(self.keys.values))
        if not self._arrays.fits(numbers, values):
            return False

        def take(at: Array) -> pa.RecordBatch:
            return columns.take(pa.array(at if positions is None else positions[at]))

        counts = self._arrays.counts
        fresh = np.flatnonzero(counts[numbers] == 0)
        if len(fresh):
            # NumPy keeps the last of several values assigned to one index, so assigning in reverse
            # order selects the first record of each key.
            owners = numbers[fresh]
            first = np.empty(len(counts), np.int64)
            first[owners[::-1]] = fresh[::-1]
            fresh = fresh[first[owners] == fresh]
            self._order.append(numbers[fresh])
            self._firsts.append(take(fresh))
        for index, best in self._best.items():
            column = values[index]
            assert column is not None, "min_by and max_by require an input column"
            best.add(numbers, column, take)
        self._arrays.add(numbers, values)
        return True

    def frozen(self) -> DenseWindow:
        """Return a copy that is unaffected by later updates."""
        clone = copy.copy(self)
        clone._arrays = self._arrays.frozen()
        clone._best = {index: best.frozen() for index, best in self._best.items()}
        clone._order, clone._firsts = list(self._order), list(self._firsts)
        return clone

    # ---------------------------------------------------------------------------------- results

    def _first_records(self) -> pa.RecordBatch:
        """Return the first record that the window received for each key, in arrival order."""
        if len(self._firsts) > 1:
            self._firsts = pa.Table.from_batches(self._firsts).combine_chunks().to_batches()
        return self._firsts[0]

    def _in_order(self) -> Array:
        """Return the integer IDs of the window's keys, in order of first occurrence."""
        if len(self._order) > 1:
            self._order = [np.concatenate(self._order)]
        return self._order[0]

    def results(self) -> pa.RecordBatch:
        """Return the window's results, one record per key."""
        order = self._in_order()
        if self._best:
            return self._best[0].lookup(order)[1]
        firsts = self._first_records()
        keys = [firsts.column(index) for index in self.keys.columns]
        return self._fields.columns(keys, firsts, self._arrays.results(order))

    def tables(self, part: slice = _ALL) -> list[dict[Any, Any]]:
        """Convert the window's arrays to dicts by key, one dict per state table.

        The first dict holds the first record that arrived for each key. Each further dict holds the
        states of one aggregate.

        Args:
            part: The slice of keys to include, in order of first occurrence.
        """
        order, values = self._in_order()[part], self.keys.values
        firsts = self._first_records().slice(part.start or 0, len(order))
        keys = [values[number] for number in order.tolist()]
        states = self._arrays.states(order, keys)
        for index, best in self._best.items():
            extremes, records = best.lookup(order)
            states[index] = list(zip(extremes.tolist(), self._rows(records), strict=True))
        return [dict(zip(keys, column, strict=True)) for column in (self._rows(firsts), *states)]

    def _rows(self, records: pa.RecordBatch) -> list[Any]:
        return RecordBatch(None, records, type_info=self._fields.records).rows()


class DenseWindows:
    """Creates and fills windows that store their aggregates in arrays.

    These windows are used as long as records arrive in columnar batches of supported types.

    Args:
        fields: The aggregates to compute.
        key_fields: The fields that form the key. Empty for non-keyed windows.

    Attributes:
        keys: The mapping from keys to array indexes that new windows use, or None until it is
            needed.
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
        """Return each aggregate's input column, or None if the batch must be processed as rows."""
        if self._are_rows or batch.type_info is None:
            return None
        columns = batch.columns()
        if not stores_plain_values(
            batch.type_info, column_indices(columns.schema, self._key_fields)
        ):
            return None
        return field_columns(self._fields.aggregates, columns)

    def number(self, batch: RecordBatch) -> Array | None:
        """Return the integer ID of each record's key, or None for unsupported columns."""
        columns = batch.columns()
        if self.keys is None:
            self.keys = DenseKeys(columns.schema, column_indices(columns.schema, self._key_fields))
        return self.keys.number(columns, batch.key_numbers)

    def new_window(self, values: Sequence[Array | None]) -> DenseWindow:
        """Create an empty `DenseWindow`."""
        assert self.keys is not None, "key IDs must be assigned first"
        return DenseWindow(self.keys, self._fields, values)

    def add(
        self,
        window: object,
        columns: pa.RecordBatch,
        chosen: Any,
        numbers: Array,
        values: Sequence[Array | None],
    ) -> bool:
        """Add the records at `chosen` to a window. Return False if they must be added as rows."""
        if not isinstance(window, DenseWindow) or window.keys is not self.keys:
            return False
        parts = [None if column is None else column[chosen] for column in values]
        positions = None if isinstance(chosen, slice) else chosen
        return window.add(columns, positions, numbers[chosen], parts)

    def discard(self, window: object) -> None:
        """Handle the end of a window by resetting the key-to-index mapping if it is stale.

        The mapping is stale if most of its keys did not occur in recently ended windows.
        """
        keys = self.keys
        if not isinstance(window, DenseWindow) or keys is None or window.keys is not keys:
            return
        if keys.stale(len(window)):
            # Discard the mapping from keys to array indexes. Existing array-based windows fall back
            # to row-based processing, and new windows use a new mapping.
            self.keys = None
