"""Keyed state in NumPy arrays, for aggregating columnar batches.

Each key has a key number, a consecutive integer ID that is its index in the arrays. Arrays avoid
creating a Python object per record. The records of one key must be added in order, but different
keys are independent (see `run`). The results are bit-identical to the results of a row-by-row loop,
regardless of batch boundaries.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, Generic, NamedTuple, Self, TypeVar

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from flowyarn.common.fields import column_indices
from flowyarn.records.batch import KeyIds
from flowyarn_engine.keys.key_index import KeyIndex
from flowyarn_engine.operators.aggregates.builtin import Aggregate
from flowyarn_engine.state.table import PIECE_ENTRIES, StateTable

Array = npt.NDArray[Any]

#: The minimum capacity of the per-key state arrays, in keys. The capacity doubles when they are
#: full.
CAPACITY_MIN: Final = 1024

#: The cost of one round of `run` (a vectorized step that processes one record of every key),
#: measured in single-key NumPy calls. Used to decide when to process the remaining keys one at a
#: time.
_CALLS_PER_ROUND: Final = 6

#: The largest signed 64-bit integer.
LONG_MAX: Final = 2**63 - 1


# --------------------------------------------------------------------------------- grouping by key


class Groups(NamedTuple):
    """The records of a batch, stably sorted by key into one group per key.

    Attributes:
        order: The positions of the records in the batch, grouped by key.
        numbers: The integer ID of each group's key.
        starts: The start offset of each group in `order`.
        lengths: The number of records in each group.
    """

    order: Array
    numbers: Array
    starts: Array
    lengths: Array

    def group_indices(self) -> Array:
        """Return the group index of each record, in batch order."""
        group_indices = np.empty(len(self.order), np.int64)
        group_indices[self.order] = np.repeat(np.arange(len(self.starts)), self.lengths)
        return group_indices


def group(numbers: Array, distinct: int) -> Groups:
    """Group records by key.

    `numbers` contains the integer ID of each record's key. All IDs must be less than `distinct`.
    """
    order = stable_order(numbers, distinct)
    grouped = numbers.take(order)
    first = np.empty(len(grouped), bool)
    first[:1] = True
    np.not_equal(grouped[1:], grouped[:-1], out=first[1:])
    starts = np.flatnonzero(first)
    return Groups(order, grouped.take(starts), starts, np.diff(np.append(starts, len(grouped))))


def stable_order(codes: Array, distinct: int) -> Array:
    """Return the indices that stably sort `codes`, using a radix sort with 16-bit digits.

    All codes must be less than `distinct`.
    """
    order = np.argsort(codes.astype(np.uint16), kind="stable")
    if distinct > 1 << 16:
        assert distinct <= 1 << 32, "codes must fit in 32 bits"
        high = (codes >> 16).astype(np.uint16)
        order = order[np.argsort(high[order], kind="stable")]
    return order


def run(
    groups: Groups,
    columns: Sequence[Array],
    combine: Callable[[list[Array], list[Array]], Sequence[Array]],
    rounds: Callable[[Array], int],
) -> Iterator[tuple[int, int]]:
    """Compute a running reduction of each key's records in place, vectorized across keys.

    The first round combines the first and second records of all keys. The next round combines those
    results with the third records, and so on. Keys drop out as their records are exhausted.

    Args:
        groups: The grouping of the records by key.
        columns: The records in grouped order. They are overwritten with the results.
        combine: Computes the next results from the previous results and the next records.
        rounds: Returns how many rounds are worth running. Its argument is the number of keys in
            each round, followed by 0.

    Returns:
        One `(start, end)` range of positions for each key with unprocessed records. The caller must
        reduce these records.
    """
    longest = np.argsort(-groups.lengths, kind="stable")
    starts, lengths = groups.starts[longest], groups.lengths[longest]
    widths = np.searchsorted(-lengths, -np.arange(2, lengths[0] + 2), side="right")
    done = 1 + rounds(widths)
    for passed, width in enumerate(widths[: done - 1].tolist(), 1):
        at = starts[:width] + passed
        combined = combine(
            [array.take(at - 1) for array in columns], [array.take(at) for array in columns]
        )
        for column, results in zip(columns, combined, strict=True):
            column[at] = results
    left = widths[done - 1]
    ends = (starts + lengths)[:left].tolist()
    return zip((starts + done)[:left].tolist(), ends, strict=True)


# ------------------------------------------------------------------------------------ state arrays


class KeyArrays(ABC):
    """Per-key state in NumPy arrays that grow together.

    Each array is indexed by key number, a consecutive integer ID of the key.

    Args:
        fills: The value of each array for a key without records. Each is a NumPy scalar, which also
            determines the dtype.

    Attributes:
        counts: The number of records per key, or 0 for a key without records. May be 1 instead of
            the exact count if the count is not needed.
        values: The state arrays.
    """

    def __init__(self, fills: Sequence[Any]) -> None:
        self._fills = fills
        self.counts: Array = np.zeros(0, np.int64)
        self.values: list[Array] = [np.zeros(0, fill.dtype) for fill in fills]

    def make_room(self, keys: int) -> None:
        """Grow the arrays to a capacity of at least `keys`."""
        room = len(self.counts)
        if keys > room:
            added = max(keys, 2 * room, CAPACITY_MIN) - room
            self.counts = np.append(self.counts, np.zeros(added, np.int64))
            self.values = [
                np.append(value, np.full(added, fill))
                for value, fill in zip(self.values, self._fills, strict=True)
            ]

    def frozen(self) -> Self:
        """Return a copy that is unaffected by later updates."""
        clone = copy.copy(self)
        clone.counts, clone.values = self.counts.copy(), [values.copy() for values in self.values]
        return clone

    def put(self, numbers: Array, values: Sequence[Sequence[Any]], counts: Any = 1) -> bool:
        """Store state values for the keys whose integer IDs are in `numbers`.

        Returns:
            False, without storing anything, if a value does not match its array's dtype or
            overflows it.
        """
        columns = [
            exact(value, array.dtype) for value, array in zip(values, self.values, strict=True)
        ]
        if any(converted is None for converted in columns):
            return False
        for array, column in zip(self.values, columns, strict=True):
            array[numbers] = column
        self.counts[numbers] = counts
        return True

    @abstractmethod
    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        """Load existing state into the arrays, for the keys whose IDs are in `numbers`.

        `states` contains one list per state table (the per-key storage of one state), with one
        value per key.

        Returns:
            False if the values cannot be represented in the arrays' dtypes.
        """

    @abstractmethod
    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        """Return the state of the keys whose IDs are in `numbers`, as Python objects.

        The result contains one list per state table (the per-key storage of one state), with one
        value per key.
        """


def exact(numbers: Sequence[Any], dtype: Any) -> Array | None:
    """Convert Python numbers to an array; return None on a type mismatch or overflow."""
    if set(map(type, numbers)) != {int if dtype.kind == "i" else float}:
        return None
    try:
        array: Array = np.array(numbers, dtype)
    except OverflowError:
        return None
    return array


class AggregateArrays(KeyArrays):
    """The per-key accumulators of the built-in aggregates, stored in NumPy arrays.

    The records that `min_by` and `max_by` select are not stored here.

    Args:
        aggregates: The aggregates to compute.
        values: The input column of each aggregate (None for a count).
    """

    def __init__(self, aggregates: Sequence[Aggregate], values: Sequence[Array | None]) -> None:
        self._aggregates = aggregates
        self._types = [_wide(value) for value in values]
        super().__init__(
            [
                _identity_element(aggregate.ufunc, value_type)
                for aggregate, value_type in zip(aggregates, self._types, strict=True)
            ]
        )

    def fits(self, numbers: Array, values: Sequence[Array | None]) -> bool:
        """Return whether the records can be added to these arrays.

        The column types must match the arrays, and the integer total of an average must stay within
        64 bits. Sums may wrap around.
        """
        return [_wide(value) for value in values] == self._types and all(
            largest_of(accumulators.take(numbers)) + largest_of(column) * len(column) <= LONG_MAX
            for aggregate, accumulators, column in zip(
                self._aggregates, self.values, values, strict=True
            )
            if aggregate.kind == "avg" and column is not None and column.dtype.kind != "f"
        )

    def add(self, numbers: Array, values: Sequence[Array | None]) -> None:
        """Add records to the accumulators, in order.

        `numbers` contains the integer ID of each record's key, and `values` contains the input
        column of each aggregate.
        """
        for aggregate, accumulators, column in zip(
            self._aggregates, self.values, values, strict=True
        ):
            if aggregate.ufunc is not None:
                assert column is not None, "the aggregate requires an input column"
                getattr(np, aggregate.ufunc).at(
                    accumulators, numbers, column.astype(accumulators.dtype, copy=False)
                )
        np.add.at(self.counts, numbers, 1)

    def running(self, groups: Groups, values: Sequence[Array | None]) -> list[Array]:
        """Add records and return each aggregate's value after each record, in batch order."""
        order, numbers, starts, lengths = groups

        def counts() -> Array:
            before = self.counts.take(numbers) - starts
            counted: Array = np.arange(1, len(order) + 1) + np.repeat(before, lengths)
            return counted

        results_of_each = []
        for aggregate, accumulators, column in zip(
            self._aggregates, self.values, values, strict=True
        ):
            results = accumulators
            if aggregate.ufunc is not None:
                assert column is not None, "the aggregate requires an input column"
                ordered = column.take(order).astype(accumulators.dtype, copy=False)
                results = running(
                    getattr(np, aggregate.ufunc), accumulators.take(numbers), groups, ordered
                )
                accumulators[numbers] = results.take(starts + lengths - 1)
            results = aggregate.of_arrays(results, counts)
            results_of_each.append(np.empty_like(results))
            results_of_each[-1][order] = results
        self.counts[numbers] += lengths
        return results_of_each

    def results(self, numbers: Array) -> list[Array]:
        """Return the current value of each aggregate for the keys whose IDs are in `numbers`."""
        return [
            aggregate.of_arrays(accumulators.take(numbers), lambda: self.counts.take(numbers))
            for aggregate, accumulators in zip(self._aggregates, self.values, strict=True)
        ]

    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        pairs = [
            aggregate.from_states(table_states)
            for aggregate, table_states in zip(self._aggregates, states, strict=True)
        ]
        counts = next((counts for _, counts in pairs if counts is not None), 1)
        return self.put(numbers, [values for values, _ in pairs], counts)

    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        counts = self.counts.take(numbers).tolist()
        return [
            aggregate.to_states(accumulators.take(numbers).tolist(), counts)
            for aggregate, accumulators in zip(self._aggregates, self.values, strict=True)
        ]


def running(ufunc: np.ufunc, before: Array, groups: Groups, ordered: Array) -> Array:
    """Return the running aggregate of each key after each of its records.

    Args:
        ufunc: The function that adds a value to the aggregate.
        before: The previous aggregate of each key. May be modified.
        groups: The grouping of the records by key.
        ordered: The values in grouped order. They are overwritten with the results.
    """
    starts = groups.starts
    if ufunc is np.add and ordered.dtype.kind == "i":
        # Compute the running sums of all keys with two cumulative sums. The first yields each key's
        # total for this batch. Each key's first value is then adjusted: add the key's previous sum
        # and subtract the final sum of the preceding key. The second cumulative sum thus restarts
        # at every key.
        ends = np.cumsum(ordered).take(starts + groups.lengths - 1)
        after = before + np.diff(ends, prepend=0)
        before[1:] -= after[:-1]
        ordered[starts] += before
        return np.cumsum(ordered, out=ordered)

    def rounds(widths: Array) -> int:
        return int(np.argmin(np.arange(len(widths)) * _CALLS_PER_ROUND + widths))

    ordered[starts] = ufunc(before, ordered[starts])
    for start, end in run(groups, [ordered], lambda old, new: [ufunc(*old, *new)], rounds):
        part = ordered[start - 1 : end]
        ufunc.accumulate(part, out=part)
    return ordered


def _wide(column: Array | None) -> Any:
    return np.dtype(np.float64 if column is not None and column.dtype.kind == "f" else np.int64)


def _identity_element(ufunc: str | None, dtype: Any) -> Any:
    """Return the identity element of `ufunc` for `dtype`."""
    if ufunc in ("minimum", "maximum"):
        limits = (np.inf, -np.inf)
        if dtype.kind == "i":
            limits = np.iinfo(dtype).max, np.iinfo(dtype).min
        return dtype.type(limits[ufunc == "maximum"])
    return dtype.type(-0.0)  # -0.0 is the neutral element: 0.0 + -0.0 would lose the sign


def largest_of(values: Array) -> int:
    """Return an upper bound for the absolute values in an integer array."""
    if values.dtype.itemsize < 8:  # sums of such small integers cannot overflow 64 bits
        return 1 << 8 * values.dtype.itemsize
    return max(int(values.max()), -int(values.min()))


def field_columns(
    aggregates: Sequence[Aggregate], columns: pa.RecordBatch
) -> list[Array | None] | None:
    """Return the input column of each aggregate (None for a count).

    Returns:
        The columns, or None if the batch cannot be aggregated in arrays. That is the case if a
        column is not numeric, contains nulls or NaN, or is uint64 and not summed, or if an
        aggregate applies to the whole record.
    """
    columns_of_fields: list[Array | None] = []
    for aggregate in aggregates:
        if aggregate.kind == "count":
            columns_of_fields.append(None)
            continue
        if aggregate.field is None:
            return None
        column = columns.column(column_indices(columns.schema, (aggregate.field,))[0])
        array = None if column.null_count else column.to_numpy(zero_copy_only=False)
        # Accept only numeric columns. A uint64 may not fit the int64 state, so it is accepted only
        # for a sum, which wraps around anyway.
        if array is None or array.dtype.kind not in "iuf":
            return None
        if array.dtype == np.uint64 and aggregate.kind != "sum":
            return None
        if array.dtype.kind == "f" and np.isnan(array).any():
            return None
        columns_of_fields.append(array)
    return columns_of_fields


# ---------------------------------------------------------------------------- backing state tables

A = TypeVar("A", bound=KeyArrays)


class Borrowed(Generic[A]):
    """Keyed state that is temporarily moved from state tables into NumPy arrays.

    A state table is the per-key storage of one state. Nothing else may access the tables while the
    arrays are in use. A key's state is removed from the tables when the key is first seen, so it is
    either in the arrays or in the tables.

    Args:
        tables: The tables that map keys to states. A key is in all of them or in none.
        arrays: The arrays that receive the state.

    Attributes:
        arrays: The arrays that store the state.
    """

    def __init__(self, tables: Sequence[StateTable], arrays: A) -> None:
        self._tables = tables
        self.arrays = arrays
        self._index = KeyIndex()
        #: The number of keys whose existing state was already looked up for loading into the
        #: arrays. Keys have consecutive integer IDs, so these are the keys with an ID below this
        #: count.
        self._loaded_count = 0

    @property
    def keys(self) -> list[Any]:
        """The keys seen so far. A key's position is also its index in the state arrays."""
        return self._index.values

    def number(self, columns: Sequence[pa.Array], key_ids: KeyIds | None = None) -> Array | None:
        """Return the array index of each record's key, and load the state of new keys.

        Args:
            columns: The key columns.
            key_ids: The integer key IDs assigned by an upstream exchange, if any (see
                `KeyIndex.number`).

        Returns:
            The indices into the state arrays. None if the key columns cannot be indexed, or if a
            key's existing state cannot be represented in the arrays' dtypes.
        """
        numbers = self._index.number(columns, key_ids)
        if numbers is None or (len(self.keys) > self._loaded_count and not self._load()):
            return None
        return numbers

    def _load(self) -> bool:
        keys = self.keys[self._loaded_count :]
        self.arrays.make_room(len(self.keys))
        states = [list(map(table.writable(keys).get, keys)) for table in self._tables]
        positions = [index for index, state in enumerate(states[0]) if state is not None]
        if positions:
            numbers = np.array(positions) + self._loaded_count
            if not self.arrays.load(numbers, [[state[i] for i in positions] for state in states]):
                return False
            for table in self._tables:
                for index in positions:
                    table.delete(keys[index])
        self._loaded_count = len(self.keys)
        return True

    def flush(self) -> None:
        """Move the state of all keys from the NumPy arrays back to the state tables."""
        for index, entries in self.snapshot():
            self._tables[index].put_all(entries)
        self.arrays.counts[:] = 0
        self._loaded_count = 0

    def snapshot(self) -> Iterator[tuple[int, dict[Any, Any]]]:
        """Copy the state in the arrays, and return an iterator over the copy in chunks.

        Each chunk is a pair: the index of a state table, and a dict that maps keys to their state.
        """
        return self._pieces(self.arrays.frozen())

    def _pieces(self, arrays: A) -> Iterator[tuple[int, dict[Any, Any]]]:
        numbers = np.flatnonzero(arrays.counts)
        for first in range(0, len(numbers), PIECE_ENTRIES):
            part = numbers[first : first + PIECE_ENTRIES]
            keys = [self.keys[number] for number in part.tolist()]
            for index, states in enumerate(arrays.states(part, keys)):
                yield index, dict(zip(keys, states, strict=True))
