"""List and map views for aggregate accumulators, compatible with `pyflink.table.data_view`."""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from operator import itemgetter
from typing import Any, TypeVar

from flowyarn.errors import ProgramError

__all__ = ["DataView", "ListView", "MapView"]

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V")


class DataView:
    """The base class of `ListView` and `MapView`."""


class ListView(list[T], DataView):
    """A list for use in the accumulator of an aggregate function."""

    def get(self) -> Iterable[T]:
        """Return an iterable over the values in the list."""
        return self

    def add(self, value: T) -> None:
        """Append a value to the list.

        Args:
            value: The value to append.
        """
        self.append(value)

    def add_all(self, values: list[T]) -> None:
        """Append several values to the list.

        Args:
            values: The values to append, in order.
        """
        self.extend(values)


class MapView(dict[K, V], DataView):
    """A map for use in the accumulator of an aggregate function.

    The iterators of `keys()`, `values()` and `items()` have a `remove()` method that deletes the
    current entry.
    """

    def keys(self) -> Any:
        """Return a view of the keys. Its iterator supports `remove()`."""
        return _Keys(self)

    def values(self) -> Any:
        """Return a view of the values. Its iterator supports `remove()`."""
        return _Values(self)

    def items(self) -> Any:
        """Return a view of the key-value pairs. Its iterator supports `remove()`."""
        return _Items(self)

    def __reduce__(self) -> tuple[Any, ...]:
        # The default implementation iterates over `items`, which costs a Python call per entry.
        return type(self), (dict(self),)

    def put(self, key: K, value: V) -> None:
        """Set the value for a key, replacing any previous value.

        Args:
            key: The key to set.
            value: The value to store.
        """
        self[key] = value

    def put_all(self, dict_value: Mapping[K, V]) -> None:
        """Copy all entries of a mapping into this map, replacing the values of existing keys.

        Args:
            dict_value: The entries to copy.
        """
        self.update(dict_value)

    def remove(self, key: K) -> None:
        """Remove the entry for a key, if it exists.

        Args:
            key: The key to remove.
        """
        self.pop(key, None)

    def contains(self, key: K) -> bool:
        """Return whether the map contains a key.

        Args:
            key: The key to look up.
        """
        return key in self

    def is_empty(self) -> bool:
        """Return whether the map has no entries."""
        return not self


class _RemovableIterator(Iterator[Any]):
    """An iterator over a copy of a map's entries that supports removal from the map.

    Args:
        entries: The map.
        extract: A function that extracts the key, the value or both from an entry.
    """

    def __init__(self, entries: MapView[Any, Any], extract: Callable[[Any], Any]) -> None:
        self._entries = entries
        self._remaining = iter(list(dict.items(entries)))
        self._extract = extract
        self._last: tuple[Any, Any] | None = None

    def __next__(self) -> Any:
        self._last = next(self._remaining)
        return self._extract(self._last)

    def remove(self) -> None:
        """Remove the most recently returned entry from the map."""
        if self._last is None:
            raise ProgramError(
                "remove() was called before the iterator returned an entry",
                hint="call next(...) first",
            )
        self._entries.remove(self._last[0])


class _Keys(KeysView[Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _RemovableIterator:
        return _RemovableIterator(self._mapping, itemgetter(0))


class _Values(ValuesView[Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _RemovableIterator:
        return _RemovableIterator(self._mapping, itemgetter(1))


class _Items(ItemsView[Any, Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _RemovableIterator:
        return _RemovableIterator(self._mapping, tuple)
