"""Lists of one key that are read and changed in slices. See `collections.py` for their storage.

A small list is a `list`, and a large one is a `PagedList`, which has the same operations.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

from flowyarn.table.runtime.stateful import collections
from flowyarn.table.runtime.stateful.collections import Entries, inline_max
from flowyarn.table.runtime.stateful.trees import Inner, Tree

#: Reading this many further values of a list takes about as long as searching for one.
VALUES_PER_SEARCH: Final = 32


class PagedList(Tree):
    """A list of immutable values, which are the keys of the tree. They need not be sorted."""

    kind = "paged list"

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, int):
            position = index if 0 <= index < self._size else range(self._size)[index]
            _, leaf, offset = self._locate(position)
            return leaf.keys[offset]
        start, stop, _ = index.indices(self._size)
        if (length := stop - start) <= 0:
            return []
        path, leaf, offset = self._locate(start)
        if len(values := leaf.keys[offset : offset + length]) < length:
            leaves = self._leaves_after(path)
            while len(values) < length:
                values += next(leaves).keys
            del values[length:]
        return values

    def __setitem__(self, index: slice, values: Iterable[Any]) -> None:
        (start, stop, _), added = index.indices(self._size), list(values)
        # Limit the size of the merged leaf.
        while (length := max(stop - start, 0)) > collections.BUFFERED_MAX:
            del self[stop - collections.BUFFERED_MAX : stop]
            stop -= collections.BUFFERED_MAX
        if length or added:
            path, leaf, offset = self._locate(start, overwritten=length)
            leaf.keys[offset : offset + length] = added
            self._changed(path, leaf, len(added) - length)

    def __delitem__(self, index: slice) -> None:
        self[index] = ()

    def extend(self, values: Iterable[Any]) -> None:
        """Append values."""
        self[self._size :] = values

    def count_up_to(self, bound: Any, key: Callable[[Any], Any] | None) -> int:
        """Like `bisect_right`, with one descent. The list must be sorted."""
        self._limit_memory()
        node, count = self._root, 0
        while type(node) is Inner:
            child = bisect_right(node.keys, bound, 1, key=key) - 1
            count += sum(node.sizes[:child])
            node = self._page(node.pages[child])
        return count + bisect_right(node.keys, bound, key=key)


AnyList: TypeAlias = list[Any] | PagedList


def saved_list(entries: Entries, key: Any, values: AnyList) -> Any:
    """Return the form in which a list is part of its key's value in `owning_values`."""
    if isinstance(values, PagedList):
        return values.save(key) if 2 * len(values) > inline_max(entries) else values[:]
    if len(values) <= inline_max(entries):
        return values
    paged = PagedList(entries)
    paged.extend(values)
    return paged.save(key)


def count_up_to(values: AnyList, bound: Any, key: Callable[[Any], Any] | None = None) -> int:
    """Like `bisect_right`, which would read a page of a `PagedList` for each comparison."""
    if isinstance(values, list):
        return bisect_right(values, bound, key=key)
    return values.count_up_to(bound, key)


def merge_sorted(values: AnyList, added: list[Any], key: Callable[[Any], Any]) -> None:
    """Insert at least one sorted value into a sorted list, after those with equal sort keys."""
    if not values or key(values[-1]) <= key(added[0]):
        values.extend(added)
        return
    start = count_up_to(values, key(added[0]), key)
    stop = start if len(added) == 1 else count_up_to(values, key(added[-1]), key)
    if stop - start <= VALUES_PER_SEARCH * len(added):
        values[start:stop] = sorted(values[start:stop] + added, key=key)
    else:
        merge_sorted(values, added[: len(added) // 2], key)
        merge_sorted(values, added[len(added) // 2 :], key)
