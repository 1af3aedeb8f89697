"""SEMI and ANTI joins whose only condition is the equality of the keys.

A left row matches all right rows of its key, so it can enter or leave the result only when their
*total* is zero. Other right changes do not read the left rows. They accumulate in the key's
*offset*, which is missing from the stored numbers of matches of its left rows. A right change that
moves the total from or to zero is a *flip*. A batch with a flip rewrites all left rows of the key,
and resets the offset. A left change stores the total minus the offset. For a key with one left row:

    right change   total   stored matches   offset   left row
    insertion      1       1                0        is read, and gains its first match
    insertion      2       1                1
    retraction     1       1                0
    retraction     0       0                0        is read, and loses its last match

With a TTL, each match must restart the TTL of the matched rows, so the general join is used. Both
joins store their rows in `JoinRows`, so a job can switch between them on a restore. A left row may
therefore count matches that have expired in an earlier run. Flips update such a row, but emit
nothing for it. As in the general join, the output for a left change depends only on the stored
right rows. A SEMI join thus does not emit the retraction of a row whose matches have all expired.

**State.** The offsets are a value state. A total is not stored, but summed from the copies of the
key's right rows. A total is cached in memory once a scan reads more than `JoinRows.small_max`
distinct rows. It is evicted when the total, which includes copies, falls to that limit.

**Invariants** between batches:

- A left row's stored matches plus its key's offset equal the total plus the row's expired matches.
  `RegularJoin.check_invariants` checks this equation.
- An offset of 0 is not stored.
- A cached total is exact.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import compress, islice
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.table.runtime.operators.join import RIGHT
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, Prefixes, Totals
from flowyarn.table.runtime.stateful.function import Values
from flowyarn.table.runtime.stateful.join_rows import Changes, JoinRows, Stored
from flowyarn.table.runtime.stateful.matching import Matcher

#: The number of keys whose offsets are applied together.
_KEYS_MAX: Final = 8_192


def apply_offsets(offsets: Values, left: JoinRows) -> None:
    """Add all offsets to the left rows, because the join has gained a TTL or a condition."""
    items = offsets.items()
    while chunk := dict(islice(items, _KEYS_MAX)):
        keys, amounts = list(chunk), np.array(list(chunk.values()))
        for stored in left.scan(keys, np.ones(len(keys), np.bool_)):
            left.update(keys, stored._replace(matches=stored.matches + amounts[stored.keys]))
        offsets.put(keys, [None] * len(keys))


class Flipped(NamedTuple):
    """Left rows that gain their first or lose their last match, as indices into `columns`."""

    columns: list[pa.Array]
    rows: Ints
    has_match: Flags


class _Counts(NamedTuple):
    """The total and the offset of each key before a batch, and the batch's change to the total."""

    totals: Ints
    offsets: Ints
    net_steps: Ints

    def expired(self, left: Stored) -> Ints:
        """Return the number of expired matches of each left row, by the first invariant."""
        # The limit of 0 only affects a row that counts too few matches, which `updated` corrects.
        counts: Ints = np.maximum(left.matches + (self.offsets - self.totals)[left.keys], 0)
        return counts

    def updated(self, left: Stored) -> Stored:
        """Return left rows with their numbers of matches after the batch, for an offset of 0."""
        return left._replace(matches=(self.totals + self.net_steps)[left.keys] + self.expired(left))


def _flips(totals: Ints, groups: Ints, steps: Ints) -> Ints:
    """Return the indices of the steps that raise their key's total to 1 or lower it to 0.

    >>> _flips(totals=np.array([0]), groups=np.zeros(4, int), steps=np.array([1, 1, -1, -1]))
    array([0, 3])
    """
    totals_after = totals[groups] + Prefixes(groups).sums(steps)
    return np.flatnonzero((steps != 0) & (totals_after <= np.maximum(steps, 0)))


class KeyFilter:
    """Maintains the numbers of matches of the left rows.

    `Changes.groups` and `Stored.keys` have the position of each row's key in `Changes.keys`.
    """

    def __init__(self, sides: list[JoinRows], offsets: Values, matcher: Matcher) -> None:
        self._left, self._right = sides
        self._offsets = offsets
        self._matcher = matcher
        self._cached_totals: dict[Any, int] = {}

    def apply_left(self, changes: Changes) -> Flags:
        """Store left changes, and return whether each row has a match."""
        totals = self._totals(changes)
        self._left.apply(changes, (totals - self.offsets(changes.keys))[changes.groups])
        return totals[changes.groups] > 0

    def apply_right(self, changes: Changes) -> Iterator[Flipped]:
        """Store right changes, and yield the left rows that they flip."""
        keys, groups = changes.keys, changes.groups
        # The retraction of a missing row, and a key with a NULL, do not change a total.
        steps = changes.rows.signs * ~changes.is_unknown * changes.can_match[groups]
        net_steps = Totals(groups, len(keys)).sums(steps)
        counts = _Counts(self._totals(changes), self.offsets(keys), net_steps)
        flips = _flips(counts.totals, groups, steps)
        is_read = np.zeros(len(keys), np.bool_)
        is_read[groups[flips]] = True
        # `runs` yields chunks with the rows of whole keys, and the keys that are too large for one.
        for left, _, large in self._left.runs(keys, is_read):
            yield from self._flipped(left, counts, groups[flips], steps[flips])
            self._left.update(keys, counts.updated(left))
            for position in large:
                # This key's left rows are read in parts. One scan per flip keeps the output order.
                for flip in flips[groups[flips] == position]:
                    for part in self._left.parts(keys, position):
                        yield from self._flipped(part, counts, groups[[flip]], steps[[flip]])
                for part in self._left.parts(keys, position):
                    self._left.update(keys, counts.updated(part))
        self._write_offsets(keys, counts, is_read)
        self._right.apply(changes, matches=0)  # only left rows count their matches
        if self._cached_totals:
            self._update_cached_totals(keys, counts.totals + net_steps)

    def offsets(self, keys: list[Any]) -> Ints:
        """Return the offset of each key."""
        return np.array([offset or 0 for offset in self._offsets.get(keys)], np.int64)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        assert all(offset for _, offset in self._offsets.items()), "an offset of 0 is stored"
        for key, total in self._cached_totals.items():
            copies = sum(part.copies.sum() for part in self._right.parts([key], 0))
            assert total == copies, "a cached total is wrong"

    def _flipped(
        self, left: Stored, counts: _Counts, groups: Ints, steps: Ints
    ) -> Iterator[Flipped]:
        """Yield each copy of a key's left rows once per flip, given the flips' keys and steps.

        Rows with expired matches are omitted, because their numbers of matches never reach zero.
        """
        copies = left.copies * (counts.expired(left) == 0)
        starts, sizes = left.starts[groups], left.sizes[groups]
        # Without a condition, the matcher needs no columns, and enumerates all pairs.
        for _, flips, rows in self._matcher.pairs(RIGHT, (), (), starts, sizes):
            repeats = copies[rows]
            yield Flipped(left.columns, rows.repeat(repeats), (steps[flips] > 0).repeat(repeats))

    def _write_offsets(self, keys: list[Any], counts: _Counts, is_reset: Flags) -> None:
        offsets = np.where(is_reset, 0, counts.offsets + counts.net_steps)
        is_changed = offsets != counts.offsets
        values = [offset or None for offset in offsets[is_changed].tolist()]
        self._offsets.put(list(compress(keys, is_changed.tolist())), values)

    def _update_cached_totals(self, keys: list[Any], totals: Ints) -> None:
        for key, total in zip(keys, totals, strict=True):
            if self._cached_totals.pop(key, 0) and total > self._right.small_max:
                self._cached_totals[key] = int(total)

    def _totals(self, changes: Changes) -> Ints:
        """Return the number of right rows that match each key."""
        keys = changes.keys
        totals, sizes = np.zeros(len(keys), np.int64), np.zeros(len(keys), np.int64)
        if self._cached_totals:
            totals[:] = [self._cached_totals.get(key, 0) for key in keys]
        for right in self._right.scan(keys, changes.can_match & (totals == 0)):
            np.add.at(totals, right.keys, right.copies)
            sizes += right.sizes
        for position in np.flatnonzero(sizes > self._right.small_max).tolist():
            self._cached_totals[keys[position]] = int(totals[position])
        return totals
