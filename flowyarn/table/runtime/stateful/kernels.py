"""Aggregate kernels whose state becomes a stored collection when it has grown.

A small state has the form that the kernel in `functions/aggregates.py` defines. A large state in
that form, which version 0.1.0 may have saved, is converted when it first changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from flowyarn.records.data_types import DataType, RowType
from flowyarn.table.functions.aggregates import (
    Count,
    Distinct,
    FirstOrLast,
    Kernel,
    Listed,
    RetractableExtreme,
    RetractableFirstOrLast,
)
from flowyarn.table.functions.canonical_values import canonical, is_nested
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.fragments.columns import is_opaque
from flowyarn.table.runtime.operators.aggregation import kernel_of
from flowyarn.table.runtime.stateful.collections import (
    Entries,
    StoredList,
    StoredMap,
    StoredSet,
    fits_in_memory,
    inline_max,
    opened,
)
from flowyarn.table.runtime.stateful.trees import SortedCounts, SortedList


class Growing(Kernel):
    """Base class for kernels that replace the state of another kernel with a collection."""

    mutates = True

    def __init__(self, kernel: Kernel, entries: Entries, collection: type[Any]) -> None:
        self.start = kernel.start
        self._kernel = kernel
        self._entries = entries
        self._collection = collection
        self._inline_max = inline_max(entries, issubclass(collection, SortedCounts | SortedList))

    def _converted(self, state: Any) -> Any:
        """Return a new collection with the contents of a state."""
        return self._kernel.merge(self._collection(self._entries), state)

    def _grown(self, state: Any) -> Any:
        if type(state) is self._collection or not state or len(state) <= self._inline_max:
            return state
        return self._converted(state)

    def add(self, state: Any, value: Any) -> Any:
        return self._grown(self._kernel.add(state, value))

    def retract(self, state: Any, value: Any) -> Any:
        return self._grown(self._kernel.retract(state, value))

    def merge(self, state: Any, other: Any) -> Any:
        return self._kernel.merge(state, other)

    def copy(self, state: Any) -> Any:
        return self.merge(self.start, state)

    def opened(self, value: Any) -> Any:
        return opened(self._entries, value)

    def saved(self, state: Any, key: Any) -> Any:
        state = self._grown(state)
        return state.save(key) if type(state) is self._collection else state


class _Extreme(Growing):
    """Kernel for MIN and MAX on updating input."""

    def __init__(self, kernel: Kernel, entries: Entries, name: str) -> None:
        super().__init__(kernel, entries, SortedCounts)
        self._extreme = SortedCounts.least if name == "MIN" else SortedCounts.greatest

    def result(self, state: Any) -> Any:
        return self._extreme(state) if type(state) is SortedCounts else self._kernel.result(state)


class _List(Growing):
    """Kernel for the aggregates that keep their values in arrival order."""

    def retract(self, state: Any, value: Any) -> Any:
        if type(state) is not SortedList:
            return super().retract(state, value)
        state.discard(value)
        return state

    def result(self, state: Any) -> Any:
        if type(state) is self._collection and not isinstance(self._kernel, RetractableFirstOrLast):
            state = state.to_list() if type(state) is StoredList else list(state)
        return self._kernel.result(state)


class CountDistinct(Growing):
    """Kernel for COUNT(DISTINCT) on insert-only values that are their own canonical form.

    A small set is a dict, which the garbage collector does not track, unlike a `set`.
    """

    def __init__(self, entries: Entries) -> None:
        super().__init__(Distinct(Count()), entries, StoredSet)

    def _converted(self, state: Any) -> StoredSet:
        values = StoredSet(self._entries)
        values.update(state or {})
        return values

    def add(self, state: Any, value: Any) -> Any:
        state = {} if state is None else state
        (state if type(state) is dict else state.added)[value] = None
        return state

    def add_all(self, states: list[Any], groups: list[int], values: list[Any]) -> None:
        """Add each value to the state of its group, without a call per value."""
        if len(states) == 1 and (state := states[0]) is not None:
            (state if type(state) is dict else state.added).update(dict.fromkeys(values))
            return
        for group, value in zip(groups, values, strict=True):
            if type(state := states[group]) is dict:
                state[value] = None
            elif state is None:
                states[group] = {value: None}
            else:
                state.added[value] = None

    def move_largest_first(self, states: list[Any], groups: list[int]) -> None:
        """Swap states within their groups, so that merging them copies the smaller sets."""
        firsts: dict[int, int] = {}
        for index, group in enumerate(groups if StoredSet in map(type, states) else ()):
            first = firsts.setdefault(group, index)
            if self.result(states[index]) > self.result(states[first]):
                states[first], states[index] = states[index], states[first]

    def retract(self, state: Any, value: Any) -> Any:
        raise AssertionError("retraction is not supported on insert-only input")

    def merge(self, state: Any, other: Any) -> Any:
        if other is None:
            return state
        if type(other) is StoredSet and type(state) is not StoredSet:
            state = self._converted(state)
        state = {} if state is None else state
        state.update(other)
        return state

    def result(self, state: Any) -> int:
        return len(state or ())

    def results(self, states: Sequence[Any]) -> list[int]:
        return [len(values) if values else 0 for values in states]

    def all_saved(self, states: list[Any], keys: Sequence[Any]) -> list[Any]:
        size_max = self._inline_max
        return [
            state
            if state is None or (type(state) is dict and len(state) <= size_max)
            else self.saved(state, key)
            for state, key in zip(states, keys, strict=True)
        ]


class _Distinct(Distinct):
    """Kernel for the other DISTINCT aggregates.

    The state is None, or a pair of the count of each canonical form and the inner kernel's state.
    The counts are in a dict, or in a `StoredMap` when they have grown.
    """

    def __init__(self, inner: Kernel, entries: Entries) -> None:
        super().__init__(inner)
        self._entries = entries
        self._inline_max = inline_max(entries)

    def _converted(self, counts: Any, key: Any) -> StoredMap:
        converted = StoredMap(self._entries)
        converted.load(key, counts.items())
        return converted

    def copy(self, state: Any) -> Any:
        if state is None or self._fits(state[0]):
            return state and (dict(self._counts_in_order(state)), self.inner.copy(state[1]))
        return self._converted(state[0], state[0].address[0]), self.inner.copy(state[1])

    def _fits(self, counts: Any) -> bool:
        return type(counts) is dict or fits_in_memory(self._entries, counts)

    def merge(self, state: Any, other: Any) -> Any:
        if state and other and type(state[0]) is dict and not self._fits(other[0]):
            state = self._converted(state[0], other[0].address[0]), state[1]
        return super().merge(state, other)

    def _counts_in_order(self, state: Any) -> Iterator[tuple[Any, int]]:
        counts, values = state
        if type(counts) is dict or not isinstance(self.inner, _List):
            yield from counts.items()
            return
        # A stored map has no order, but the list has each value with a positive count.
        yield from ((form, counts.get(form)) for form in map(canonical, values))
        if len(values) < len(counts):
            yield from (item for item in counts.items() if item[1] < 0)

    def opened(self, value: Any) -> Any:
        return value and (opened(self._entries, value[0]), self.inner.opened(value[1]))

    def saved(self, state: Any, key: Any) -> Any:
        if state is None:
            return None
        counts, inner = state
        if type(counts) is dict and len(counts) > self._inline_max:
            counts = self._converted(counts, key)
        return counts if type(counts) is dict else counts.save(key), self.inner.saved(inner, key)


def _has_key_encoding(data_type: DataType) -> bool:
    """Return whether a type contains no RAW values, which cannot identify an entry."""
    if not is_nested(data_type):
        return not is_opaque(data_type)
    parts = data_type.field_types() if isinstance(data_type, RowType) else data_type.parameters
    return all(map(_has_key_encoding, parts))


def stored_kernel(
    aggregate: Aggregate, types: Sequence[DataType], retracts: bool, entries: Entries
) -> Kernel:
    """Like `kernel_of`, for states that are read with `opened` and written with `saved`.

    Args:
        types: The types of the input columns.
    """

    def stored(kernel: Kernel) -> Kernel:
        # Only the dict of `Distinct` knows the order of the values of `FirstOrLast`.
        if isinstance(kernel, Distinct) and not isinstance(kernel.inner, FirstOrLast):
            return _Distinct(stored(kernel.inner), entries)
        if isinstance(kernel, RetractableExtreme):
            return _Extreme(kernel, entries, aggregate.name)
        if isinstance(kernel, Listed):
            return _List(kernel, entries, SortedList if retracts else StoredList)
        return kernel

    kernel = kernel_of(aggregate, retracts)
    is_supported = all(_has_key_encoding(types[index]) for index in aggregate.arguments)
    return stored(kernel) if is_supported else kernel
