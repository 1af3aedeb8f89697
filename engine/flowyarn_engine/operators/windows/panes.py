"""Pane-based sliding windows, which add each record once regardless of window overlap.

A pane is a time slice that is one slide long. It stores an accumulator per key in a dict. A
window's contents are computed by merging its panes. Adjacent panes are merged pairwise into a
binary tree, whose cached nodes are called blocks. A window is assembled from the largest blocks
that fit within it. Most of these blocks were already computed for the previous window.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from flowyarn.records.values import all_immutable, defensive_copy

_ALL: Final = slice(None)

#: Maps each key to its accumulator, for one pane (a slide-long time slice) or a range of panes.
Accumulators = dict[Any, Any]


class Panes:
    """The panes of an operator: slide-long time slices that its sliding windows share.

    Args:
        size: The number of panes per window.
        merge: The user's merge function, which must not modify its arguments.
    """

    def __init__(self, size: int, merge: Callable[[Any, Any], Any]) -> None:
        self.size = size
        self._merge = merge
        #: A binary tree of partial aggregates, as (level, number) -> accumulators. Nodes of level 0
        #: are single panes. Node `n` of a higher level is the merge of nodes `2n` and `2n + 1` of
        #: the level below.
        self._blocks: dict[tuple[int, int], Accumulators] = {}
        self._frozen: Panes | None = None

    def writable(self, pane: int) -> Accumulators:
        """Return a pane's accumulators, which the caller must modify immediately.

        The cached merge results that include this pane are invalidated.
        """
        self._frozen = None
        for level in range(1, self.size.bit_length() + 1):
            self._blocks.pop((level, pane >> level), None)
        return self._blocks.setdefault((0, pane), {})

    def new_window(self, first: int) -> PanedWindow:
        """Create a window backed by the panes starting at `first`."""
        return PanedWindow(self, first)

    def window(self, first: int) -> Accumulators:
        """Return the accumulators of the window starting at pane `first`. Do not modify them."""
        merged: Accumulators = {}
        end = first + self.size
        while first < end:
            level = 0
            while first % (2 << level) == 0 and first + (2 << level) <= end:
                level += 1
            merged = self._merged(merged, self._block(level, first >> level))
            first += 1 << level
        return merged

    def _block(self, level: int, number: int) -> Accumulators:
        block = self._blocks.get((level, number))
        if block is None:
            if level == 0:
                return {}
            below = self._block(level - 1, 2 * number), self._block(level - 1, 2 * number + 1)
            block = self._blocks[level, number] = self._merged(*below)
        return block

    def _merged(self, older: Accumulators, newer: Accumulators) -> Accumulators:
        if not older or not newer:
            return older or newer
        merged, merge = older.copy(), self._merge
        get = older.get
        for key, accumulator in newer.items():
            before = get(key)
            merged[key] = accumulator if before is None else merge(before, accumulator)
        return merged

    def discard(self, pane: int) -> None:
        """Evict `pane` and all earlier panes, which no window needs anymore."""
        expired = [
            (level, number) for level, number in self._blocks if (number + 1 << level) <= pane + 1
        ]
        for block in expired:
            del self._blocks[block]

    def frozen(self) -> Panes:
        """Return a snapshot of the panes."""
        if self._frozen is None:
            self._frozen = Panes(self.size, self._merge)
            self._frozen._blocks = {
                block_id: entries.copy()
                for block_id, entries in self._blocks.items()
                if block_id[0] == 0
            }
        return self._frozen


class PanedWindow:
    """A sliding window whose contents are stored in panes (shared time slices).

    It offers the same snapshot and conversion methods as the array-based `DenseWindow`.
    """

    def __init__(self, panes: Panes, first: int) -> None:
        self._panes = panes
        self._first = first
        self._entries: Mapping[Any, Any] | None = None

    def __bool__(self) -> bool:
        return True  # a paned window is created only for a record, so it is never empty

    def __len__(self) -> int:
        return len(self._merged())

    def _merged(self) -> Mapping[Any, Any]:
        """Merge the window's panes and cache the result.

        Call this only once the panes no longer change, because the cache is never invalidated.
        """
        if self._entries is None:
            self._entries = self._panes.window(self._first)
        return self._entries

    def frozen(self) -> PanedWindow:
        """Return a copy that is unaffected by later updates."""
        return PanedWindow(self._panes.frozen(), self._first)

    def tables(self, part: slice = _ALL) -> Sequence[dict[Any, Any]]:
        """Return a one-element sequence with a dict that maps each key to its accumulator.

        `part` selects a slice of the keys, as in `DenseWindow.tables`.
        """
        entries = self._panes.window(self._first) if part is _ALL else self._merged()
        chosen = dict(islice(entries.items(), part.start, part.stop))
        if not all_immutable(chosen.values()):
            chosen = {key: defensive_copy(value) for key, value in chosen.items()}
        return (chosen,)
