"""Lists and maps for the accumulators of aggregate functions: `pyflink.table.data_view`."""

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
    """Base of both."""


class ListView(list[T], DataView):
    """A list."""

    def get(self) -> Iterable[T]:
        """The values."""
        return self

    def add(self, value: T) -> None:
        """Add a value at the end."""
        self.append(value)

    def add_all(self, values: list[T]) -> None:
        """Add values at the end."""
        self.extend(values)


class MapView(dict[K, V], DataView):
    """A map. Iterators of its `keys()`, `values()` and `items()` can `remove()` an entry."""

    def keys(self) -> Any:
        """The keys."""
        return _Keys(self)

    def values(self) -> Any:
        """The values."""
        return _Values(self)

    def items(self) -> Any:
        """The pairs of key and value."""
        return _Items(self)

    def __reduce__(self) -> tuple[Any, ...]:
        # The default would go through `items`, with a call of Python for each entry.
        return type(self), (dict(self),)

    def put(self, key: K, value: V) -> None:
        """Set a key's value."""
        self[key] = value

    def put_all(self, dict_value: Mapping[K, V]) -> None:
        """Set the values of keys."""
        self.update(dict_value)

    def remove(self, key: K) -> None:
        """Forget a key, if it is there."""
        self.pop(key, None)

    def contains(self, key: K) -> bool:
        """Whether a key is there."""
        return key in self

    def is_empty(self) -> bool:
        """Whether no key is there."""
        return not self


class _Removing(Iterator[Any]):
    """Goes through the entries that a map has now.

    Args:
        entries: the map.
        shown: gives a key, a value or both of an entry.
    """

    def __init__(self, entries: MapView[Any, Any], shown: Callable[[Any], Any]) -> None:
        self._entries = entries
        self._left = iter(list(dict.items(entries)))
        self._shown = shown
        self._last: tuple[Any, Any] | None = None

    def __next__(self) -> Any:
        self._last = next(self._left)
        return self._shown(self._last)

    def remove(self) -> None:
        """Remove the entry that came last from the map."""
        if self._last is None:
            raise ProgramError("remove() needs an entry", hint="call next(...) first")
        self._entries.remove(self._last[0])


class _Keys(KeysView[Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _Removing:
        return _Removing(self._mapping, itemgetter(0))


class _Values(ValuesView[Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _Removing:
        return _Removing(self._mapping, itemgetter(1))


class _Items(ItemsView[Any, Any]):
    _mapping: MapView[Any, Any]

    def __iter__(self) -> _Removing:
        return _Removing(self._mapping, tuple)
