"""A hash table, vectorized with numpy, that assigns IDs to pairs of 64-bit words.

Arrow's lookups cover only one batch, and dicts look up one value at a time. This table persists
across batches and looks up a whole batch in about 15 numpy passes. It uses linear probing and is at
most half full, so most lookups succeed on the first probe.

A bucket stores only an ID. The pairs are stored separately, in ID order. Frequent pairs tend to
occur early, so they end up close together in the CPU cache.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt

    Words = npt.NDArray[np.uint64]
    Numbers = npt.NDArray[np.int32]
    Places = npt.NDArray[np.int64]

#: A new table has 2**_BITS_MIN buckets.
_BITS_MIN: Final = 12

#: Marks an empty hash bucket. Used as an array index, -1 selects the last row of
#: `NumberTable._pairs`. That row is never filled, so an empty bucket matches no pair.
_FREE: Final = -1

# Odd hash multipliers with well-mixed bits, from the golden ratio and from splitmix64.
_MIX_HIGH: Final = 0x9E3779B97F4A7C15
_MIX: Final = 0xBF58476D1CE4E5B9


class NumberTable:
    """A hash table that assigns consecutive IDs to (low, high) pairs of 64-bit words.

    IDs start at 0 and are assigned roughly in arrival order. `high` must be nonzero, because 0
    marks an unused entry.
    """

    def __init__(self) -> None:
        import numpy as np

        self._count = 0
        self._pairs: Words = np.zeros((1, 2), np.uint64)
        self._allocate(_BITS_MIN)

    def __len__(self) -> int:
        return self._count

    def _allocate(self, bits: int) -> None:
        """Allocate 2**bits empty buckets and storage for half as many pairs."""
        import numpy as np

        self._bits = bits
        self._numbers: Numbers = np.full(1 << bits, _FREE, np.int32)
        pairs = np.zeros(((1 << bits - 1) + 1, 2), np.uint64)
        pairs[: self._count] = self._pairs[: self._count]
        self._pairs = pairs

    def number(self, low: Words, high: Words) -> tuple[Numbers, Places]:
        """Look up the ID of each (low, high) pair, assigning IDs to new pairs.

        Returns:
            Two arrays. The first contains the ID of each input pair. The second contains the input
            position at which each new pair first occurs, ordered by ID.
        """
        import numpy as np

        numbers = self._numbers.take(self._initial_buckets(low, high))
        matches = self._match_mask(numbers, low, high)
        if matches.all():
            return numbers, np.zeros(0, np.int64)
        before = self._count
        self._probe(low, high, numbers, np.flatnonzero(~matches))
        new = np.zeros(self._count - before, np.int64)
        if len(new):
            # A new ID can occur at several input positions, and the last write to an array element
            # wins. Write the positions in reverse order to keep the first position.
            fresh = np.flatnonzero(numbers >= before)[::-1]
            new[numbers[fresh] - before] = fresh
        return numbers, new

    def _match_mask(self, numbers: Numbers, low: Words, high: Words) -> npt.NDArray[np.bool_]:
        """Return a mask that is true where the pair stored for an ID equals (low, high)."""
        pairs = self._pairs.take(numbers, axis=0)
        matches: npt.NDArray[np.bool_] = pairs[:, 0] == low
        matches &= pairs[:, 1] == high
        return matches

    def _initial_buckets(self, low: Words, high: Words) -> Places:
        import numpy as np

        mixed = high * np.uint64(_MIX_HIGH)
        mixed ^= low
        mixed ^= mixed >> np.uint64(29)
        mixed *= np.uint64(_MIX)
        mixed >>= np.uint64(64 - self._bits)
        return mixed.view(np.int64)

    def _probe(self, low: Words, high: Words, numbers: Numbers, left: Places) -> None:
        """Find the IDs of unresolved pairs by linear probing, inserting new pairs.

        `left` contains the positions of these pairs in `low` and `high`. Their IDs are written to
        the same positions in `numbers`.
        """
        import numpy as np

        low, high = low[left], high[left]
        places = self._initial_buckets(low, high)
        while len(left):
            candidates = self._numbers[places]
            free = np.flatnonzero(candidates == _FREE)
            if len(free):
                claimed, first = np.unique(places[free], return_index=True)
                if 2 * (self._count + len(claimed)) > 1 << self._bits:
                    self._grow(self._count + len(claimed))
                    places = self._initial_buckets(low, high)
                    continue
                self._put(claimed, low, high, free[first])
                candidates = self._numbers[places]
            matches = self._match_mask(candidates, low, high)
            numbers[left[matches]] = candidates[matches]
            mismatches = ~matches
            left, low, high = left[mismatches], low[mismatches], high[mismatches]
            places = (places[mismatches] + 1) & ((1 << self._bits) - 1)

    def _put(self, places: Places, low: Words, high: Words, at: Places) -> None:
        """Insert new pairs, and assign the next IDs to them in input order.

        `at` contains the positions of the pairs in `low` and `high`. `places` contains the empty
        bucket for each pair.
        """
        import numpy as np

        order = np.argsort(at)
        at = at[order]
        end = self._count + len(at)
        self._pairs[self._count : end, 0] = low[at]
        self._pairs[self._count : end, 1] = high[at]
        self._numbers[places[order]] = np.arange(self._count, end)
        self._count = end

    def _grow(self, count: int) -> None:
        """Resize the table so that `count` pairs fill under a quarter of it, and rehash."""
        import numpy as np

        self._allocate((4 * count).bit_length())
        low, high = self._pairs[: self._count].T
        left = np.arange(self._count)
        places = self._initial_buckets(low, high)
        while len(left):
            free = np.flatnonzero(self._numbers[places] == _FREE)
            claimed, first = np.unique(places[free], return_index=True)
            self._numbers[claimed] = left[free[first]]
            rest = np.ones(len(left), bool)
            rest[free[first]] = False
            left = left[rest]
            places = (places[rest] + 1) & ((1 << self._bits) - 1)
