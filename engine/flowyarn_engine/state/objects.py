"""State objects for user functions.

The list and map states here are specific to the hashmap backend. Each state object has a cursor, an
object whose `key` attribute holds the current key. The operator sets that attribute before it calls
user code.
"""

from __future__ import annotations

import operator
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from flowyarn.datastream.state import (
    AggregatingState,
    ListState,
    MapState,
    ReducingState,
    ValueState,
)
from flowyarn.records.values import IMMUTABLE_TYPES
from flowyarn_engine.state.values import Keep, check_elements, combining

if TYPE_CHECKING:
    from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
    from flowyarn_engine.state.table import MemoryTable, StateTable


class MergingListState(ListState[Any]):
    """Keyed list state whose namespaces can be merged."""

    @abstractmethod
    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge the key's lists from the `sources` namespaces into `target`."""


class MapView(Collection[Any]):
    """The entries, keys or values of a map that is too large to load.

    Args:
        read: Returns a new iterator over the same elements on each call.
    """

    def __init__(self, read: Callable[[], Iterator[Any]]) -> None:
        self._read = read

    def __iter__(self) -> Iterator[Any]:
        return self._read()

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __bool__(self) -> bool:
        return any(True for _ in self)

    def __contains__(self, value: object) -> bool:
        return value in iter(self)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle and copy as the list that a small map returns."""
        return list, (), None, iter(self)


def column_of(items: Iterable[tuple[Any, Any]], index: int) -> Collection[Any]:
    """Return the keys (index 0) or values (index 1) of map entries, lazily for a `MapView`."""
    if type(items) is MapView:
        return MapView(lambda: map(operator.itemgetter(index), items))
    return [item[index] for item in items]


class Cell:
    """Reads and writes the current key's single value in a state table.

    Used by reducing state, aggregating state and value state with TTL.
    """

    def __init__(self, table: StateTable, cursor: Cursor | KeyedStateBackend) -> None:
        self.table = table
        self.cursor = cursor

    def read(self) -> Any:
        """Return the value of the current key, or None."""
        return self.table.get(self.cursor.key)

    def write(self, value: Any) -> None:
        """Set the value of the current key, or delete it if `value` is None."""
        if value is None:
            self.table.delete(self.cursor.key)
        else:
            self.table.put(self.cursor.key, value)

    def delete(self) -> None:
        """Delete the value of the current key."""
        self.table.delete(self.cursor.key)

    def merge_namespaces(
        self, key: Any, target: Any, sources: Iterable[Any], merge: Callable[[Any, Any], Any]
    ) -> None:
        """Merge the key's values from the `sources` namespaces into `target`."""
        merge_entries(self.table, key, target, sources, merge)


def merge_entries(
    table: StateTable,
    key: Any,
    target: Any,
    sources: Iterable[Any],
    merge: Callable[[Any, Any], Any],
) -> None:
    """Merge the key's entries from the `sources` namespaces into `target`.

    `sources` may include `target`.
    """
    merged = table.get((key, target))
    for source in sources:
        value = None if source == target else table.get((key, source))
        if value is not None:
            table.delete((key, source))
            merged = value if merged is None else merge(merged, value)
    if merged is not None:
        table.put((key, target), merged)


class HashMapValueState(ValueState[Any]):
    """In-memory value state without TTL, optimized for a read on every record."""

    def __init__(self, table: MemoryTable, cursor: Cursor | KeyedStateBackend, keep: Keep) -> None:
        self.table = table
        self._cursor = cursor
        self._keep = keep

    def value(self) -> Any:
        """Return the value of the current key, or None."""
        table = self.table
        if table.cutting is None:
            return table.entries.get(self._cursor.key)
        return table.get(self._cursor.key)

    def update(self, value: Any) -> None:
        """Set the value of the current key, or delete it if `value` is None."""
        if value is None:
            self.table.delete(self._cursor.key)
        else:
            if type(value) not in IMMUTABLE_TYPES:
                value = self._keep(value)
            self.table.entries[self._cursor.key] = value

    def clear(self) -> None:
        self.table.delete(self._cursor.key)


class TableValueState(ValueState[Any]):
    """Value state without TTL, backed by any `StateTable`."""

    def __init__(self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep) -> None:
        self.table = table
        self._cursor = cursor
        self._keep = keep

    def value(self) -> Any:
        """Return the value of the current key, or None."""
        return self.table.get(self._cursor.key)

    def update(self, value: Any) -> None:
        """Set the value of the current key, or delete it if `value` is None."""
        if value is None:
            self.table.delete(self._cursor.key)
        else:
            self.table.put(self._cursor.key, self._keep(value))

    def clear(self) -> None:
        self.table.delete(self._cursor.key)


class HashMapReducingState(ReducingState[Any]):
    """Reducing state, which combines added values into one value per key."""

    def __init__(self, cell: Cell, reduce: Any, keep: Keep) -> None:
        self._cell = cell
        self._reduce = combining(reduce, keep)
        self._keep = keep

    def get(self) -> Any:
        """Return the reduced value, or None if the state is empty."""
        return self._cell.read()

    def add(self, value: Any) -> None:
        before = self._cell.read()
        self._cell.write(self._keep(value) if before is None else self._reduce(before, value))

    def clear(self) -> None:
        self._cell.delete()

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge the key's values from the `sources` namespaces into `target`."""
        self._cell.merge_namespaces(key, target, sources, self._reduce)


class HashMapAggregatingState(AggregatingState[Any, Any]):
    """Aggregating state, which stores one accumulator per key."""

    def __init__(self, cell: Cell, function: Any, keep: Keep) -> None:
        self._cell = cell
        self._function = function
        self._merge = combining(function.merge, keep)
        self._keep = keep

    def get(self) -> Any:
        """Return the result of the accumulator, or None if the state is empty."""
        accumulator = self._cell.read()
        return None if accumulator is None else self._function.get_result(accumulator)

    def add(self, value: Any) -> None:
        accumulator = self._cell.read()
        if accumulator is None:
            accumulator = self._keep(self._function.create_accumulator())
        added = self._function.add(value, accumulator)
        self._cell.write(added if added is accumulator else self._keep(added))

    def clear(self) -> None:
        self._cell.delete()

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge the key's accumulators from the `sources` namespaces into `target`."""
        self._cell.merge_namespaces(key, target, sources, self._merge)


class HashMapListState(MergingListState):
    """List state that stores one Python list per key."""

    def __init__(self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def get(self) -> list[Any]:
        """Return the values of the current key in insertion order."""
        return list(self._table.get(self._cursor.key) or ())

    def add(self, value: Any) -> None:
        if value is None:
            check_elements((value,))
        value = self._keep(value)
        values = self._table.get(self._cursor.key)
        if values is None:
            self._table.put(self._cursor.key, [value])
        else:
            values.append(value)

    def add_all(self, values: Iterable[Any]) -> None:
        added = list(map(self._keep, values))
        check_elements(added)
        self._table.put(self._cursor.key, (self._table.get(self._cursor.key) or []) + added)

    def update(self, values: Iterable[Any]) -> None:
        """Replace the list, or clear the state if `values` is empty."""
        replaced = list(map(self._keep, values))
        check_elements(replaced)
        if replaced:
            self._table.put(self._cursor.key, replaced)
        else:
            self.clear()

    def clear(self) -> None:
        self._table.delete(self._cursor.key)

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        merge_entries(self._table, key, target, sources, operator.add)


class HashMapMapState(MapState[Any, Any]):
    """Map state that stores one Python dict per key."""

    def __init__(self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def _mapping(self) -> dict[Any, Any]:
        return self._table.get(self._cursor.key) or {}

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None."""
        mapping = self._table.get(self._cursor.key) or {}
        return mapping.get(key)

    def put(self, key: Any, value: Any) -> None:
        value = self._keep(value)
        mapping = self._table.get(self._cursor.key)
        if mapping is None:
            self._table.put(self._cursor.key, {key: value})
        else:
            mapping[key] = value

    def put_all(self, dict_value: dict[Any, Any]) -> None:
        added = {key: self._keep(value) for key, value in dict(dict_value).items()}
        mapping = self._table.get(self._cursor.key)
        if mapping is None:
            self._table.put(self._cursor.key, added)
        else:
            mapping.update(added)

    def remove(self, key: Any) -> None:
        mapping = self._table.get(self._cursor.key)
        if mapping is not None:
            mapping.pop(key, None)
            if not mapping:
                self.clear()

    def contains(self, key: Any) -> bool:
        return key in (self._table.get(self._cursor.key) or {})

    def items(self) -> list[tuple[Any, Any]]:
        return list(self._mapping().items())

    def keys(self) -> list[Any]:
        return list(self._mapping())

    def values(self) -> list[Any]:
        return list(self._mapping().values())

    def is_empty(self) -> bool:
        return not self._mapping()

    def clear(self) -> None:
        self._table.delete(self._cursor.key)
