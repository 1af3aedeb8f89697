"""What is kept of keys in arrays, by the numbers of the keys, while records come as columns.

So records are aggregated without a Python object for each. A key's records must be added one after
the other, but keys do not care for each other: see `run`. The results have the same bits as those
of a loop over rows, in whatever batches the records come.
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

#: The arrays begin with room for this many keys, and double when they are full.
CAPACITY_MIN: Final = 1024

#: One round of `run` costs as much as this many separate calls for one key each.
_CALLS_PER_ROUND: Final = 6

#: The largest signed 64-bit integer.
LONG_MAX: Final = 2**63 - 1


# ------------------------------------------------------------------------------- a batch's records


class Groups(NamedTuple):
    """The records of a batch sorted by key, stably.

    Attributes:
        order: the records' positions, key by key.
        numbers: of each key.
        starts: where each key's records start in `order`.
        lengths: how many each key has.
    """

    order: Array
    numbers: Array
    starts: Array
    lengths: Array

    def of_records(self) -> Array:
        """For each record, in the order of the batch, which of the keys it has."""
        of = np.empty(len(self.order), np.int64)
        of[self.order] = np.repeat(np.arange(len(self.starts)), self.lengths)
        return of


def group(numbers: Array, distinct: int) -> Groups:
    """Sort records by their keys' numbers, which are below `distinct`."""
    order = stable_order(numbers, distinct)
    grouped = numbers.take(order)
    first = np.empty(len(grouped), bool)
    first[:1] = True
    np.not_equal(grouped[1:], grouped[:-1], out=first[1:])
    starts = np.flatnonzero(first)
    return Groups(order, grouped.take(starts), starts, np.diff(np.append(starts, len(grouped))))


def stable_order(codes: Array, distinct: int) -> Array:
    """How to sort numbers below `distinct`, stably: by radix, 16 bits at a time."""
    order = np.argsort(codes.astype(np.uint16), kind="stable")
    if distinct > 1 << 16:
        assert distinct <= 1 << 32, "numbers of 32 bits"
        high = (codes >> 16).astype(np.uint16)
        order = order[np.argsort(high[order], kind="stable")]
    return order


def run(
    groups: Groups,
    columns: Sequence[Array],
    combine: Callable[[list[Array], list[Array]], Sequence[Array]],
    rounds: Callable[[Array], int],
) -> Iterator[tuple[int, int]]:
    """Combine each key's first record with its second one, the result with the third one ...

    All second records go together, then the third ones, and so on: rounds, each of fewer keys.

    Args:
        groups: of the records.
        columns: the records in that order; the results take their place.
        combine: makes the next results of those before, and of records.
        rounds: says how many are worth it, given how many keys each one has, and 0 at the end.

    Returns:
        What is left to the caller, key by key: from a position to another.
    """
    longest = np.argsort(-groups.lengths, kind="stable")
    starts, lengths = groups.starts[longest], groups.lengths[longest]
    widths = np.searchsorted(-lengths, -np.arange(2, lengths[0] + 2), side="right")
    done = 1 + rounds(widths)
    for passed, width in enumerate(widths[: done - 1].tolist(), 1):
        at = starts[:width] + passed
        combined = combine([one.take(at - 1) for one in columns], [one.take(at) for one in columns])
        for column, results in zip(columns, combined, strict=True):
            column[at] = results
    left = widths[done - 1]
    ends = (starts + lengths)[:left].tolist()
    return zip((starts + done)[:left].tolist(), ends, strict=True)


# ---------------------------------------------------------------------------------- what is kept


class KeyArrays(ABC):
    """Arrays by the number of a key, which grow together.

    Args:
        fills: for each array what stands for no record; a scalar of numpy's, for its type.

    Attributes:
        counts: how many records a key had (or 1, where nobody asks for that); 0: it had none.
        values: the arrays.
    """

    def __init__(self, fills: Sequence[Any]) -> None:
        self._fills = fills
        self.counts: Array = np.zeros(0, np.int64)
        self.values: list[Array] = [np.zeros(0, fill.dtype) for fill in fills]

    def make_room(self, keys: int) -> None:
        """Let there be room for so many."""
        room = len(self.counts)
        if keys > room:
            added = max(keys, 2 * room, CAPACITY_MIN) - room
            self.counts = np.append(self.counts, np.zeros(added, np.int64))
            self.values = [
                np.append(value, np.full(added, fill))
                for value, fill in zip(self.values, self._fills, strict=True)
            ]

    def frozen(self) -> Self:
        """A copy that does not change any more."""
        one = copy.copy(self)
        one.counts, one.values = self.counts.copy(), [values.copy() for values in self.values]
        return one

    def put(self, numbers: Array, values: Sequence[Sequence[Any]], counts: Any = 1) -> bool:
        """Set what there is of some keys; False where Python's numbers do not fit the arrays."""
        columns = [
            exact(value, kept.dtype) for value, kept in zip(values, self.values, strict=True)
        ]
        if any(one is None for one in columns):
            return False
        for kept, column in zip(self.values, columns, strict=True):
            kept[numbers] = column
        self.counts[numbers] = counts
        return True

    @abstractmethod
    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        """Take over what each table has for some keys; False where it does not fit."""

    @abstractmethod
    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        """What each table is to have for some keys."""


def exact(numbers: Sequence[Any], dtype: Any) -> Array | None:
    """Python's numbers as an array; None where their type is another one, or has no limits."""
    if set(map(type, numbers)) != {int if dtype.kind == "i" else float}:
        return None
    try:
        array: Array = np.array(numbers, dtype)
    except OverflowError:
        return None
    return array


class AggregateArrays(KeyArrays):
    """What aggregates keep, but for the records of min_by and max_by.

    Args:
        aggregates: what is computed.
        values: the aggregated column of each aggregate (None for a count).
    """

    def __init__(self, aggregates: Sequence[Aggregate], values: Sequence[Array | None]) -> None:
        self._aggregates = aggregates
        self._types = [_wide(value) for value in values]
        super().__init__(
            [
                _nothing(aggregate.ufunc, value_type)
                for aggregate, value_type in zip(aggregates, self._types, strict=True)
            ]
        )

    def fits(self, numbers: Array, values: Sequence[Array | None]) -> bool:
        """Whether records can be added: their columns are of the types that this was made for, and
        totals of which an average is made stay within 64 bits (sums may wrap around)."""
        return [_wide(value) for value in values] == self._types and all(
            largest_of(kept.take(numbers)) + largest_of(column) * len(column) <= LONG_MAX
            for aggregate, kept, column in zip(self._aggregates, self.values, values, strict=True)
            if aggregate.kind == "avg" and column is not None and column.dtype.kind != "f"
        )

    def add(self, numbers: Array, values: Sequence[Array | None]) -> None:
        """Add records, given the numbers of their keys: one by one, in their order."""
        for aggregate, kept, column in zip(self._aggregates, self.values, values, strict=True):
            if aggregate.ufunc is not None:
                assert column is not None, "a column to aggregate"
                getattr(np, aggregate.ufunc).at(
                    kept, numbers, column.astype(kept.dtype, copy=False)
                )
        np.add.at(self.counts, numbers, 1)

    def running(self, groups: Groups, values: Sequence[Array | None]) -> list[Array]:
        """Add records. The value of each aggregate after each record, in the order of these."""
        order, numbers, starts, lengths = groups

        def counts() -> Array:
            before = self.counts.take(numbers) - starts
            counted: Array = np.arange(1, len(order) + 1) + np.repeat(before, lengths)
            return counted

        results_of_each = []
        for aggregate, kept, column in zip(self._aggregates, self.values, values, strict=True):
            results = kept
            if aggregate.ufunc is not None:
                assert column is not None, "a column to aggregate"
                ordered = column.take(order).astype(kept.dtype, copy=False)
                results = running(getattr(np, aggregate.ufunc), kept.take(numbers), groups, ordered)
                kept[numbers] = results.take(starts + lengths - 1)
            results = aggregate.of_arrays(results, counts)
            results_of_each.append(np.empty_like(results))
            results_of_each[-1][order] = results
        self.counts[numbers] += lengths
        return results_of_each

    def results(self, numbers: Array) -> list[Array]:
        """The value of each aggregate for some keys."""
        return [
            aggregate.of_arrays(kept.take(numbers), lambda: self.counts.take(numbers))
            for aggregate, kept in zip(self._aggregates, self.values, strict=True)
        ]

    def load(self, numbers: Array, states: Sequence[list[Any]]) -> bool:
        pairs = [
            aggregate.from_states(of)
            for aggregate, of in zip(self._aggregates, states, strict=True)
        ]
        counts = next((counts for _, counts in pairs if counts is not None), 1)
        return self.put(numbers, [values for values, _ in pairs], counts)

    def states(self, numbers: Array, keys: list[Any]) -> list[list[Any]]:
        counts = self.counts.take(numbers).tolist()
        return [
            aggregate.to_states(kept.take(numbers).tolist(), counts)
            for aggregate, kept in zip(self._aggregates, self.values, strict=True)
        ]


def running(ufunc: np.ufunc, before: Array, groups: Groups, ordered: Array) -> Array:
    """What each key has come to after each of its records, which are sorted by key.

    Args:
        ufunc: adds a value.
        before: what there was of each key.
        groups, ordered: the records; results take their place.
    """
    starts = groups.starts
    if ufunc is np.add and ordered.dtype.kind == "i":
        # One cumulative sum over all records gives the total of each key. A second one gives the
        # running results: the first record of each key is lowered by the final total of the key
        # before it.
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


def _nothing(ufunc: str | None, dtype: Any) -> Any:
    """What to begin with: to add a value to it gives the value."""
    if ufunc in ("minimum", "maximum"):
        limits = (np.inf, -np.inf)
        if dtype.kind == "i":
            limits = np.iinfo(dtype).max, np.iinfo(dtype).min
        return dtype.type(limits[ufunc == "maximum"])
    return dtype.type(-0.0)  # -0.0 is the neutral element: 0.0 + -0.0 would lose the sign


def largest_of(values: Array) -> int:
    """How far from 0 integers are at most."""
    if values.dtype.itemsize < 8:  # sums of such small integers cannot overflow 64 bits
        return 1 << 8 * values.dtype.itemsize
    return max(int(values.max()), -int(values.min()))


def field_columns(
    aggregates: Sequence[Aggregate], columns: pa.RecordBatch
) -> list[Array | None] | None:
    """The aggregated column of each aggregate (None for a count).

    Returns:
        None where some column is not one of numbers, has nulls or NaN, or is the record itself.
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
        # Unsigned 64-bit integers do not fit signed ones, and a sum of them wraps around anyway.
        if array is None or array.dtype.kind not in "iuf":
            return None
        if array.dtype == np.uint64 and aggregate.kind != "sum":
            return None
        if array.dtype.kind == "f" and np.isnan(array).any():
            return None
        columns_of_fields.append(array)
    return columns_of_fields


# ------------------------------------------------------------------------------- tables behind them

A = TypeVar("A", bound=KeyArrays)


class Borrowed(Generic[A]):
    """Entries of state tables, in arrays for as long as nobody else reads or writes the tables.

    An entry is either here or in its table: it is taken from there when its key comes.

    Args:
        tables: from key to state; a key is in all of them or in none.
        arrays: for the entries.

    Attributes:
        arrays: as above.
        keys: the keys, by number.
    """

    def __init__(self, tables: Sequence[StateTable], arrays: A) -> None:
        self._tables = tables
        self.arrays = arrays
        self._index = KeyIndex()
        #: Keys with smaller numbers than this were already looked up in the state tables.
        self._known = 0

    @property
    def keys(self) -> list[Any]:
        """See the class."""
        return self._index.values

    def number(self, columns: Sequence[pa.Array], given: KeyIds | None = None) -> Array | None:
        """The numbers of records' keys, of which the arrays have now all there is.

        Args:
            columns, given: see `KeyIndex.number`.

        Returns:
            None where keys or entries are not fit for it.
        """
        numbers = self._index.number(columns, given)
        if numbers is None or (len(self.keys) > self._known and not self._load()):
            return None
        return numbers

    def _load(self) -> bool:
        keys = self.keys[self._known :]
        self.arrays.make_room(len(self.keys))
        states = [list(map(table.writable(keys).get, keys)) for table in self._tables]
        positions = [index for index, state in enumerate(states[0]) if state is not None]
        if positions:
            numbers = np.array(positions) + self._known
            if not self.arrays.load(numbers, [[state[i] for i in positions] for state in states]):
                return False
            for table in self._tables:
                for index in positions:
                    table.delete(keys[index])
        self._known = len(self.keys)
        return True

    def flush(self) -> None:
        """Give all entries back."""
        for index, entries in self.snapshot():
            self._tables[index].put_all(entries)
        self.arrays.counts[:] = 0
        self._known = 0

    def snapshot(self) -> Iterator[tuple[int, dict[Any, Any]]]:
        """The entries as they are now, some at a time: which table's they are, and by key."""
        return self._pieces(self.arrays.frozen())

    def _pieces(self, arrays: A) -> Iterator[tuple[int, dict[Any, Any]]]:
        numbers = np.flatnonzero(arrays.counts)
        for first in range(0, len(numbers), PIECE_ENTRIES):
            part = numbers[first : first + PIECE_ENTRIES]
            keys = [self.keys[number] for number in part.tolist()]
            for index, states in enumerate(arrays.states(part, keys)):
                yield index, dict(zip(keys, states, strict=True))
