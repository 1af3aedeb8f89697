"""The regular join of two changelogs.

This is a symmetric hash join, like Flink's `StreamingJoinOperator`. Each change, called a *probe*,
is joined with the stored rows of the *other* input that have its key, and is then stored. The rows
of an outer input and the left rows of a SEMI or ANTI join are *counted*, which means that they
store their number of matches. Their output *flips* when that number leaves or reaches zero. In a
LEFT join:

    change     matches of a   output
    left +a    0              +(a, NULL)
    right +x   1              -(a, NULL), +(a, x)
    right -x   0              -(a, x), +(a, NULL)

**Batches.** A batch has the changes of one input, so the other rows do not change meanwhile. Only
their numbers of matches change, and these are running sums. `_match` therefore computes the output
with arrays, in the order in which row-by-row processing would emit it.

The other rows are read in *chunks* of limited size. If a batch needs several chunks, the order is
kept only within each key. `_join_large` handles a *large* key, which alone exceeds a chunk. An
insert-only inner equi-join then keeps only the order of each row's matches.

**TTL.** Rows expire without output, and remain in the numbers of matches of the other rows. A
retraction is *unknown* if its row is not stored. As in Flink, it still retracts its joined rows.
A currently padded other row has none. The retraction decrements a number of matches only if that
number includes an expired row. A row with 5 matches, of which 3 are
stored, has 2 *expired matches*.

**Cache.** Counting a row's expired matches scans its key in the opposite input. `_expired_cache`
retains the results of long scans in memory. A cached number is exact until the first scanned row
expires, and is a lower bound afterward. Any entry can be evicted.

1. `_expired_matches` uses an entry if it is exact, or suffices for all unknown retractions.
2. Otherwise, `_count_expired` scans the key, and reserves an entry.
3. `_steps` uses up expired matches, and `_cache_remaining` writes the remainder to the entry.
4. `_join` evicts the entry when the row itself changes, because its matches are then recounted.

**State.** "left" and "right" map each key to its distinct rows, each with its numbers of copies and
matches (`JoinRows`). `KeyFilter` runs a SEMI or ANTI join that has no condition and no TTL. Its
state "offsets" has a number per key that must be added to the matches of the key's left rows.

**Invariants** between batches:

- A stored row has at least one copy.
- The number of matches of a counted row, including any offset, is the total of the copies of the
  stored rows that match it, plus its expired matches. It is never less than that total.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import compress
from math import inf
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import RecordBatch
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.changelog import DELETE, INSERT
from flowyarn.table.runtime.operators.join import LEFT, OUTER, RIGHT
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, Prefixes, non_null
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.join_rows import Changes, JoinRows, Stored
from flowyarn.table.runtime.stateful.key_filter import KeyFilter, apply_offsets
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import (
    Matcher,
    Selection,
    called_functions,
    side_by_side,
)

#: The number of rows of each input whose expired matches are cached.
_CACHED_ROWS_MAX: Final = 16_384
#: The index that selects a row of NULLs.
_NULLS: Final = -1


class _Pairs(NamedTuple):
    """The matching pairs of a probe and an other row, as indices, ordered by probe.

    Attributes:
        steps: The change to the other row's number of matches, which is 1, -1 or 0.
        before: That number before the step. It is meaningful only for a counted row.
    """

    probes: Ints
    others: Ints
    steps: Ints
    before: Ints

    def flips(self) -> Flags:
        """Return whether each pair adds the other row's first match or removes its last."""
        flips: Flags = (self.before == 0) != (self.before + self.steps == 0)
        return flips


class _Joined(NamedTuple):
    """Output changes, as the indices of their two rows or `_NULLS`.

    Attributes:
        adds: Whether each change is an insertion rather than a deletion.
    """

    probes: Ints
    others: Ints
    adds: Flags


class RegularJoin(BatchFunction):
    """Joins two inputs, each of which may be updating. A key that contains NULL never matches.

    `side` is the input of the batch, `LEFT` (0) or `RIGHT` (1), and `1 - side` is the other input.
    `changes.groups` has the position of each change's key in `changes.keys`.

    Args:
        kind: The join type, as in `Join`.
        ttls_ms: The time-to-live of each input's rows after their last change or match, or 0.
    """

    def __init__(
        self,
        signature: Signature,
        kind: str,
        condition: Expression | None,
        zone: str,
        ttls_ms: tuple[int, int],
    ) -> None:
        super().__init__(signature)
        self._kind = kind
        self._condition = condition
        self._zone = zone
        self.functions = called_functions(condition)
        self._ttls_ms = ttls_ms
        self._outer = OUTER.get(kind, (False, False))
        self._is_filter = kind in ("SEMI", "ANTI")
        #: Whether the output for the rows of each input depends on their numbers of matches.
        self._counted = (self._outer[LEFT] or self._is_filter, self._outer[RIGHT])

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        inputs = self.signature.inputs
        self._matcher = Matcher(inputs, self._condition, self._zone)
        self._sides = [
            JoinRows(source, state.maps(name, ttl_ms), state.entries)
            for source, name, ttl_ms in zip(inputs, ("left", "right"), self._ttls_ms, strict=True)
        ]
        #: For each input, packed row -> (expired matches, the time until which that is exact).
        self._expired_cache: list[dict[bytes, tuple[int, float]]] = [{}, {}]
        self._key_filter: KeyFilter | None = None
        if self._is_filter:
            offsets = state.values("offsets")
            if self._condition is None and not any(self._ttls_ms):
                self._key_filter = KeyFilter(self._sides, offsets, self._matcher)
            else:
                apply_offsets(offsets, self._sides[LEFT])

    def shape(self, name: str) -> shapes.Shape:
        rows = self.signature.inputs[name == "right"].shape()
        return None if name == "offsets" else shapes.counted(rows)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        changes, is_semi = self._sides[side].changes(rows), self._kind == "SEMI"
        if self._key_filter is None:
            yield from self._join(side, changes)
            has_match = changes.matches > 0
        elif side == LEFT:
            has_match = self._key_filter.apply_left(changes)
        else:
            for columns, flipped, has_match in self._key_filter.apply_right(changes):
                yield from self._output({LEFT: Selection(columns, flipped)}, has_match == is_semi)
        if self._is_filter and side == LEFT:
            passes = np.flatnonzero(has_match == is_semi)
            yield from self._output({LEFT: Selection(rows.columns, passes)}, rows.signs[passes] > 0)

    def _join(self, side: int, changes: Changes) -> Iterator[RecordBatch]:
        """Join a batch chunk by chunk, and then store it."""
        is_due = ~changes.can_match  # the keys with a NULL are processed with the first chunk
        for others, covered, large in self._sides[1 - side].runs(changes.keys, changes.can_match):
            is_due[covered] = True
            yield from self._match(side, changes, np.flatnonzero(is_due[changes.groups]), others)
            is_due[:] = False
            for key in large:
                yield from self._join_large(side, changes, np.flatnonzero(changes.groups == key))
        self._sides[side].apply(changes, changes.matches * self._counted[side])
        if cache := self._expired_cache[side]:
            for row in changes.packed:
                cache.pop(row, None)

    def _join_large(self, side: int, changes: Changes, probes: Ints) -> Iterator[RecordBatch]:
        """Join the changes `probes` of one key whose other rows exceed a chunk.

        Joining chunk by chunk could emit the new half of an update before the old half. Unless that
        order is safe, the other rows that may have output are gathered into one chunk. If they do
        not fit, the changes are halved. A single change can always be joined chunk by chunk.
        """
        state, keys, key = self._sides[1 - side], changes.keys, int(changes.groups[probes[0]])
        by_chunk = self._can_join_by_chunk(side, probes)
        gathered = [] if by_chunk else self._rows_with_output(side, changes, probes)
        if gathered is None:
            for half in np.array_split(probes, 2):
                yield from self._join_large(side, changes, half)
            return
        if by_chunk or self._is_filter:
            # A SEMI or ANTI join must also count the matches of the rows that have no output.
            deferred = set(gathered)
            for part in state.parts(keys, key):
                if deferred:
                    part = part.select(np.array([row not in deferred for row in part.rows]))
                yield from self._match(side, changes, probes, part, is_last=False)
        # Even without gathered rows, this last call pads the probes that have found no match.
        yield from self._match(side, changes, probes, state.look_up(keys, key, gathered))

    def _can_join_by_chunk(self, side: int, probes: Ints) -> bool:
        """Return whether the output is in a valid order if all probes meet each chunk in turn."""
        if len(probes) == 1 or (self._is_filter and side == LEFT):
            return True
        is_insert_only = self._kind == "INNER" and not self.changes.output_has_row_kind
        # An upsert sink retains the last row per primary key. With a condition, probe 1 could match
        # only in chunk 2, and probe 2 only in chunk 1. The older probe would overwrite the newer.
        return is_insert_only and self._condition is None

    def _rows_with_output(self, side: int, changes: Changes, probes: Ints) -> list[bytes] | None:
        """Return the other rows of one key that may have output, or None if they exceed a chunk."""
        if self._condition is None:
            return None  # all rows match, and the key is large
        state, groups = self._sides[1 - side], changes.groups[probes]
        rows = changes.rows.select(probes)
        signs = rows.signs
        gathered: list[bytes] = []
        for part in state.parts(changes.keys, int(groups[0])):
            has_output, matches = np.zeros(len(part.rows), np.bool_), part.matches.copy()
            for _, probe, other in self._matcher.pairs(
                side, rows.columns, part.columns, part.starts[groups], part.sizes[groups]
            ):
                if self._is_filter:
                    # An insertion can flip a row with 0 matches, and a retraction a row with 1.
                    # Unlike steps, signs count all unknown retractions, so this is a lower bound.
                    before = _add_running(matches, other, signs[probe])
                    other = other[before <= np.where(signs[probe] < 0, 1, 0)]
                has_output[other] = True
            gathered += compress(part.rows, has_output.tolist())
            if not state.maps.fits_chunk(gathered):
                return None
        return gathered

    def _match(
        self, side: int, changes: Changes, probes: Ints, others: Stored, is_last: bool = True
    ) -> Iterator[RecordBatch]:
        """Join the changes `probes` with stored rows, and update the numbers of matches of both.

        `changes.matches` and `others.matches` change in place. Only `others` is written to state.

        Args:
            is_last: Whether these changes meet no further rows, so that they can be padded.
        """
        rows, groups = changes.rows.select(probes), changes.groups[probes]
        signs, is_unknown, matches = rows.signs, changes.is_unknown[probes], changes.matches[probes]
        counts_others = self._counted[1 - side]
        may_cancel = counts_others and self._ttls_ms[side] and is_unknown.any()
        expired = np.zeros(len(others.rows), np.int64)
        if may_cancel:
            expired = self._expired_matches(side, changes, probes, others)
        is_matched = np.zeros(len(others.rows), np.bool_)
        for part, probe, other in self._matcher.pairs(
            side, rows.columns, others.columns, others.starts[groups], others.sizes[groups]
        ):
            np.add.at(matches, probe, others.copies[other])
            steps = _steps(signs[probe], is_unknown[probe], other, expired)
            is_matched[other[steps != 0]] = True
            before = _add_running(others.matches, other, steps) if counts_others else steps
            pairs = _Pairs(probe, other, steps, before)
            if not self._is_filter:
                joined, causes = _joined(pairs, signs, others.copies, self._outer[1 - side])
                if self._outer[side] and is_last:
                    unmatched = part.start + np.flatnonzero(matches[part] == 0)
                    joined = _with_padded_probes(joined, causes, unmatched, signs)
                sides = {
                    side: Selection(rows.columns, joined.probes),
                    1 - side: Selection(others.columns, joined.others),
                }
                yield from self._output(sides, joined.adds)
            elif side == RIGHT:
                yield from self._flipped_left_rows(pairs, others)
        changes.matches[probes] = matches
        if counts_others or self._ttls_ms[1 - side]:  # a write also restarts the TTL
            self._sides[1 - side].update(changes.keys, others, is_matched)
        if may_cancel:
            self._cache_remaining(side, others, expired)

    def _cache_remaining(self, side: int, others: Stored, expired: Ints) -> None:
        """Update the existing cache entries. `expired` is negative after surplus retractions."""
        if cache := self._expired_cache[1 - side]:
            for row, count in zip(others.rows, expired.tolist(), strict=True):
                if row in cache:
                    _, exact_until_ms = cache[row]
                    cache[row] = max(count, 0), exact_until_ms

    def _flipped_left_rows(self, pairs: _Pairs, left: Stored) -> Iterator[RecordBatch]:
        """Emit the left rows that enter or leave the result of a SEMI or ANTI join."""
        repeats = left.copies[pairs.others] * pairs.flips()
        adds = (pairs.before == 0) == (self._kind == "SEMI")
        flipped = Selection(left.columns, pairs.others.repeat(repeats))
        return self._output({LEFT: flipped}, adds.repeat(repeats))

    def _expired_matches(self, side: int, changes: Changes, probes: Ints, others: Stored) -> Ints:
        """Return how many of the counted matches of each row in `others` have expired.

        Each unknown retraction uses up at most one. If `probes` has 3 for a key, any number from 3
        on results in the same steps, so such a lower bound is returned without a scan.
        """
        cache, now_ms = self._expired_cache[1 - side], self._sides[side].maps.now_ms()
        unknown = probes[changes.is_unknown[probes]]
        needed = np.bincount(changes.groups[unknown], minlength=len(changes.keys))[others.keys]
        cached = [cache.get(row, (0, -inf)) for row in others.rows]
        lower_bounds, exact_until_ms = np.array(cached).reshape(-1, 2).T
        expired: Ints = lower_bounds.astype(np.int64)
        is_stale = (expired < needed) & (exact_until_ms <= now_ms) & (others.matches > 0)
        if is_stale.any():
            expired[is_stale] = self._count_expired(side, changes, probes, others.select(is_stale))
        return expired

    def _count_expired(self, side: int, changes: Changes, probes: Ints, stale: Stored) -> Ints:
        """Return the numbers of matches of `stale`, minus the matching rows of the input `side`."""
        state, cache = self._sides[side], self._expired_cache[1 - side]
        counts = stale.matches.copy()
        sizes, exact_until_ms = np.zeros(len(changes.keys), np.int64), inf
        for part in state.scan(changes.keys, stale.sizes > 0):
            counts -= self._weights(side, part.columns, part.keys, part.copies, stale)
            sizes += part.sizes
            exact_until_ms = min(exact_until_ms, part.expires_ms)
        # If `_join_large` has halved a key's changes, the earlier ones are counted but not stored.
        # In all other calls, `probes` has all changes of its keys, so `earlier` is empty.
        is_earlier = (changes.groups == changes.groups[probes[0]]) & ~changes.is_unknown
        if len(earlier := np.flatnonzero(is_earlier[: probes[0]])):
            rows = changes.rows.select(earlier)
            counts -= self._weights(side, rows.columns, changes.groups[earlier], rows.signs, stale)
        for row in compress(stale.rows, (sizes[stale.keys] > state.small_max).tolist()):
            if len(cache) >= _CACHED_ROWS_MAX:
                cache.clear()
            cache[row] = 0, exact_until_ms  # `_cache_remaining` sets the number
        return counts

    def _weights(
        self, side: int, columns: list[pa.Array], keys: Ints, weights: Ints, others: Stored
    ) -> Ints:
        """Return the total weight of the rows of the input `side` that match each of `others`."""
        if self._condition is None:
            return np.bincount(keys, weights, len(others.sizes)).astype(np.int64)[others.keys]
        totals = np.zeros(len(others.rows), np.int64)
        for _, probe, other in self._matcher.pairs(
            side, columns, others.columns, others.starts[keys], others.sizes[keys]
        ):
            np.add.at(totals, other, weights[probe])
        return totals

    def _output(self, sides: dict[int, Selection], adds: Flags) -> Iterator[RecordBatch]:
        """Emit the selected rows of the inputs side by side, without their key fields."""
        if not len(adds):
            return
        kinds, widths = np.where(adds, np.int8(INSERT), np.int8(DELETE)), self._matcher.widths
        selections = [
            Selection(columns[: widths[side]], rows)
            for side, (columns, rows) in sorted(sides.items())
        ]
        for part, columns in side_by_side(selections):
            yield self.emitted(Changelog(columns, kinds[part]))

    def check_invariants(self, *, may_have_expired: bool = True) -> None:
        """Assert the invariants of the module docstring. Only tests call this method.

        Args:
            may_have_expired: Whether this or an earlier run of the job has had a TTL.
        """
        for side, state in enumerate(self._sides):
            state.check_invariants()
            for key in state.maps.keys() if self._counted[side] else ():
                for stored in state.parts([key], 0):
                    expired = self._unexplained_matches(side, key, stored)
                    assert (expired >= 0).all(), "a row counts too few matches"
                    assert may_have_expired or not expired.any(), "a row counts too many matches"
        if self._key_filter is not None:
            self._key_filter.check_invariants()

    def _unexplained_matches(self, side: int, key: Any, stored: Stored) -> Ints:
        """Return the numbers of matches of a key's rows, minus the stored rows that match them."""
        counts = stored.matches + (self._key_filter.offsets([key]) if self._key_filter else 0)
        if non_null(stored.columns[self._matcher.widths[side] :], len(stored.rows)).any():
            for part in self._sides[1 - side].parts([key], 0):
                counts -= self._weights(1 - side, part.columns, part.keys, part.copies, stored)
        return counts


def _steps(signs: Ints, is_unknown: Flags, others: Ints, expired: Ints) -> Ints:
    """Convert the signs of pairs to their steps in place, and use up the `expired` matches.

    An unknown retraction must not cancel the match of a stored row. Here, the other row has one
    expired match, so only the first of two unknown retractions counts:

    >>> signs, is_unknown = np.array([1, -1, -1]), np.array([False, True, True])
    >>> _steps(signs, is_unknown, others=np.array([0, 0, 0]), expired=np.array([1])).tolist()
    [1, -1, 0]
    """
    if len(unknown := np.flatnonzero(is_unknown)):
        has_expired_match = _add_running(expired, others[unknown], signs[unknown]) > 0
        signs[unknown[~has_expired_match]] = 0
    return signs


def _joined(pairs: _Pairs, signs: Ints, copies: Ints, pads_others: bool) -> tuple[_Joined, Ints]:
    """Return the output for each pair and copy of its other row, and each change's causing probe.

    Args:
        signs: 1 for each probe that adds a row, and -1 for each retraction.
        copies: The number of copies of each other row.
        pads_others: Whether the other input is an outer input.
    """
    repeats = copies[pairs.others]
    if pads_others:
        # A row that is padded with NULLs has no joined row that could be retracted.
        repeats = repeats * ((pairs.steps != 0) | (pairs.before != 0))
    probes = pairs.probes.repeat(repeats)
    joined = _Joined(probes, pairs.others.repeat(repeats), signs[probes] > 0)
    if pads_others:
        return _with_padded_others(joined, pairs.flips().repeat(repeats))
    return joined, probes


def _with_padded_others(joined: _Joined, flips: Flags) -> tuple[_Joined, Ints]:
    """Delete an other row's padded row before its first match, and insert it after its last.

    Each change that flips is doubled, and one of the two becomes the opposite change of the padded
    row. This is `+x` and `-x` from the module's example, where `a` is the other row 7:

    >>> joined = _Joined(np.array([0, 1]), np.array([7, 7]), adds=np.array([True, False]))
    >>> joined, causes = _with_padded_others(joined, flips=np.array([True, True]))
    >>> joined.probes.tolist(), joined.adds.tolist(), causes.tolist()
    ([-1, 0, 1, -1], [False, True, False, True], [0, 0, 1, 1])
    """
    repeats = flips + 1
    second = (repeats.cumsum() - 1)[flips]  # the second position of each doubled change
    # The padded row precedes an insertion, and follows a deletion.
    padded = np.where(joined.adds[flips], second - 1, second)
    causes, adds = joined.probes.repeat(repeats), joined.adds.repeat(repeats)
    probes = causes.copy()
    probes[padded], adds[padded] = _NULLS, ~adds[padded]
    return _Joined(probes, joined.others.repeat(repeats), adds), causes


def _with_padded_probes(joined: _Joined, causes: Ints, unmatched: Ints, signs: Ints) -> _Joined:
    """Insert a padded row for each unmatched probe, after the changes that earlier probes cause.

    >>> joined = _Joined(np.array([0, 2]), np.array([7, 8]), adds=np.array([True, True]))
    >>> joined = _with_padded_probes(joined, joined.probes, np.array([1]), np.array([1, -1, 1]))
    >>> joined.probes.tolist(), joined.others.tolist(), joined.adds.tolist()
    ([0, 1, 2], [7, -1, 8], [True, False, True])
    """
    positions = causes.searchsorted(unmatched)
    return _Joined(
        np.insert(joined.probes, positions, unmatched),
        np.insert(joined.others, positions, _NULLS),
        np.insert(joined.adds, positions, signs[unmatched] > 0),
    )


def _add_running(totals: Ints, indices: Ints, steps: Ints) -> Ints:
    """Add each step to the total at its index in place, and return the total before each step.

    >>> totals = np.array([0, 5])
    >>> _add_running(totals, indices=np.array([0, 1, 0]), steps=np.array([1, -1, 1])), totals
    (array([0, 5, 1]), array([2, 4]))
    """
    before: Ints = totals[indices] + Prefixes(indices).sums(steps) - steps
    np.add.at(totals, indices, steps)
    return before
