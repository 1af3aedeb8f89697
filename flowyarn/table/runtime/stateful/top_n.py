r"""Top-N, deduplication and LIMIT, which correspond to Flink's rank functions.

Each key has a *ranking*, which is a list of its rows in rank order. Rank 1 is at index 0. A row is
packed into `bytes` that start with its *sort key*, whose byte order is the order of ORDER BY. Each
sort key ends with a zero byte and is not a prefix of another. `bisect` thus finds the *ties*,
which are the rows with one sort key, without decoding a row:

>>> ranked, key = [b"a\0ann", b"b\0zoe", b"b\0bob", b"c\0cy"], b"b\0"
>>> bisect_left(ranked, key), bisect_left(ranked, key[:-1] + _AFTER_TIES)
(1, 3)

`Ranking` inserts and removes rows. `TopN` processes a batch in these phases:

1. Load the rankings of the batch's keys, and drop the input rows that cannot matter.
2. Divide the changes into *steps*, whose net effect is emitted. A step is one change, or all
   changes of a key if the batch may be merged or the function is a sort (`at_end`).
3. Apply the steps. If the output has rank numbers or a single rank, compare the old and the new row
   of each rank (`_replace_ranks`). Otherwise, count the rows that enter and leave the rank range
   (`_exchange_rows`).
4. Store the rankings, and emit the updates. A sort emits its rows only at the end of the input.

The state "rankings" has a tuple of rows per key. A ranking that outgrows `inline_max` becomes the
handle of a `SortedList`, which is a B+ tree, until it has shrunk to half of that size. `FirstRows`
needs no order, and stores only the number of rows per key in the state "counts".

Invariants of a ranking that has been saved:

1. The ranking is not empty, and each row starts with its sort key.
2. The sort keys ascend. Ties are in arrival order, or in reverse with `latest_first`.
3. The ranking has at most as many rows as its limit (see `Ranking`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice, zip_longest
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.arrow import values_of
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.plan.ordering import Order
from flowyarn.table.runtime.stateful.arrays import (
    Ints,
    Prefixes,
    column_of,
    numbers,
    rows_by_group,
)
from flowyarn.table.runtime.stateful.collections import Entries, Handle, inline_max, opened
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog, Layout
from flowyarn.table.runtime.stateful.ordering import sort_keys
from flowyarn.table.runtime.stateful.trees import SortedList

#: A change to a ranking: the packed row with its sort key as the prefix, that key, and whether the
#: row is retracted. A named tuple would cost a Python call per row.
Change = tuple[bytes, bytes, bool]
#: The packed rows of a key in rank order.
Ranked = list[bytes] | SortedList
#: Rankings, each with the changes whose net effect is emitted.
Steps = Iterable[tuple[Ranked, Iterable[Change]]]

#: Replaces the last byte of a sort key to form a bound between its rows and all later rows.
_AFTER_TIES: Final = b"\1"
#: A bound after all sort keys, whose first byte is 0 or 1.
_AFTER_ALL: Final = b"\xff"
#: The number of rows beyond the last rank that are kept if updates only improve a row. They fill
#: the ranks between the two halves of an update.
_SPARE_ROWS: Final = 64
#: The number of rows of a large ranking that are unpacked together.
_ROWS_MAX: Final = 8_192


@dataclass(frozen=True)
class Ranks:
    """The order of the rows of a key, and the range of ranks to emit.

    Attributes:
        first, last: The inclusive range, starting at 1. If `last` is None, the range has no end.
        numbered: Whether the output rows end with their rank.
        latest_first: Whether the later row ranks first in a tie.
        only_improves: Whether each retracted row is replaced with one that sorts no later.
    """

    order: tuple[Order, ...]
    first: int = 1
    last: int | None = None
    numbered: bool = False
    latest_first: bool = False
    only_improves: bool = False


class _Updates(NamedTuple):
    """Parallel lists of old rows, new rows and any rank numbers. None stands for no row."""

    befores: list[bytes | None]
    afters: list[bytes | None]
    ranks: list[int] | None


class Ranking:
    """Maintains the rankings of a batch. The *group* of a row is the index of its ranking.

    The *limit* is the number of rows that a ranking retains when it is saved:

    - On insert-only input, the limit is the last rank to emit.
    - If updates only improve a row, a later row can enter the range only by its own update. The
      limit is then `_SPARE_ROWS` higher, provided that such a ranking needs no tree. Any number of
      spare rows yields a correct result once all updates are complete, because the rows that have
      displaced a row never sort after it. If more retractions than `_SPARE_ROWS` await their new
      rows at once, the last ranks can be vacant or wrong until these rows arrive.
    - Otherwise, there is no limit, because retractions can move any row into the range.
    """

    def __init__(self, ranks: Ranks, layout: Layout, entries: Entries) -> None:
        self._ranks = ranks
        self._layout = layout
        self._entries = entries
        self._inline_max = inline_max(entries, is_scanned=True)
        self._limit = None if layout.has_kinds else ranks.last
        if ranks.only_improves and ranks.last and ranks.last + _SPARE_ROWS <= self._inline_max:
            self._limit = ranks.last + _SPARE_ROWS
        self._may_need_tree = self._limit is None or self._limit > self._inline_max

    def opened(self, values: Sequence[Any], rows: Changelog, groups: Ints) -> list[Ranked]:
        """Return the ranking for each state value, in a form that suits the changes `rows`."""
        if not (self._may_need_tree or self._layout.has_kinds):
            return [list(value or ()) for value in values]
        rankings: list[Ranked] = [
            SortedList(self._entries, value) if type(value) is Handle else list(value or ())
            for value in values
        ]
        if not self._may_need_tree:
            # Restored state may have been saved without a limit.
            return [ranked[: self._limit] for ranked in rankings]
        # The size that the ranking of each row can have after that row.
        sizes = np.array(list(map(len, rankings)))[groups] + Prefixes(groups).sums(rows.signs)
        for group in set(groups[sizes > self._inline_max].tolist()):
            if isinstance(ranked := rankings[group], list):
                rankings[group] = self._as_tree(ranked)
        return rankings

    def _as_tree(self, rows: list[bytes]) -> SortedList:
        layout, ranked = self._layout, SortedList(self._entries)
        for start in range(0, len(rows), _ROWS_MAX):
            part = rows[start : start + _ROWS_MAX]
            keys = sort_keys(layout.unpack(part), layout.types, self._ranks.order, len(part))
            for row, key in zip(part, values_of(keys), strict=True):
                ranked.insert(row, key, removable=layout.has_kinds)
        return ranked

    def saved(self, ranked: Ranked, key: Any) -> Any:
        """Return the state value for the ranking of a key."""
        if isinstance(ranked, list):
            return tuple(ranked[: self._limit]) or None
        if len(ranked) <= self._inline_max // 2:
            return tuple(ranked) or None
        if self._limit is not None:
            ranked.truncate(self._limit)
        return ranked.save(key)

    def changes(
        self, rankings: list[Ranked], rows: Changelog, groups: Ints, prunes: bool
    ) -> tuple[list[Change], Ints]:
        """Return the changes for rows, and the group of each change.

        On updating input with a limit, the rows that sort after a full ranking are always omitted.

        Args:
            prunes: Whether to omit the insert-only rows that other rows of the batch displace.
        """
        keys = sort_keys(rows.columns, self._layout.types, self._ranks.order, rows.length)
        relevant = None
        if self._limit is not None and self._layout.has_kinds:
            relevant = _within_limit(keys, groups, rankings, self._limit)
        elif prunes and self._limit is not None and np.bincount(groups).max() > self._limit:
            relevant = _best_of_batch(keys, groups, self._limit, self._ranks.latest_first)
        if relevant is not None:
            rows, groups = rows.select(relevant), groups[relevant]
            keys = keys.take(column_of(relevant))
        packed = self._layout.pack(rows.columns, rows.length, keys)
        return list(zip(packed, values_of(keys), rows.is_retraction.tolist(), strict=True)), groups

    def apply(self, ranked: Ranked, change: Change) -> tuple[int, bytes] | None:
        """Insert or remove a row, and return its index and the row, or None if nothing changed."""
        if not isinstance(ranked, list):
            return self._apply_to_tree(ranked, change)
        row, key, retracts = change
        if not retracts:
            index = bisect_left(ranked, key if self._ranks.latest_first else key[:-1] + _AFTER_TIES)
            if self._limit is not None and index >= self._limit:
                return None
            ranked.insert(index, row)
            return index, row
        if self._limit is not None:
            # Insertions leave displaced rows beyond the limit until `saved`. These rows are not
            # needed (see the class docstring), and would lengthen the search among ties.
            del ranked[self._limit :]
        start, end = bisect_left(ranked, key), bisect_left(ranked, key[:-1] + _AFTER_TIES)
        offset = self._layout.find(row, ranked[start:end])
        # A missing row was never added, has expired or was beyond the limit.
        return None if offset < 0 else (start + offset, ranked.pop(start + offset))

    def _apply_to_tree(self, ranked: SortedList, change: Change) -> tuple[int, bytes] | None:
        (row, key, retracts), layout = change, self._layout
        if not retracts:
            if self._limit is not None and self.first_affected(ranked, [change]) >= self._limit:
                return None
            is_first = self._ranks.latest_first
            return ranked.insert(row, key, first=is_first, removable=layout.has_kinds), row
        if (removed := ranked.discard(row)) or not layout.has_variants(row):
            return removed
        # An equal row can have other bytes, such as -0.0 instead of 0.0.
        ties = ranked[ranked.position(key) : ranked.position(key[:-1] + _AFTER_TIES)]
        return None if (offset := layout.find(row, ties)) < 0 else ranked.discard(ties[offset])

    def first_affected(self, ranked: SortedList, changes: Iterable[Change]) -> int:
        """Return the number of leading rows that the changes cannot move."""
        keys = (
            key if retracts or self._ranks.latest_first else key[:-1] + _AFTER_TIES
            for _, key, retracts in changes
        )
        return ranked.position(min(keys))

    def results(self, values: Sequence[Any]) -> tuple[list[pa.Array], Ints]:
        """Return the rows in the rank range, and the index of the state value of each row."""
        first, last = self._ranks.first - 1, self._ranks.last
        chosen = [opened(self._entries, value)[first:last] for value in values]
        origins = np.arange(len(chosen)).repeat(list(map(len, chosen)))
        columns = self._layout.unpack(list(chain.from_iterable(chosen)))
        if self._ranks.numbered:
            columns.append(column_of(first + Prefixes(origins).sums(np.ones_like(origins))))
        return columns, origins

    def check_invariants(self, value: Any) -> None:
        """Assert the module's invariants, except the order of ties, as arrivals are not stored."""
        if isinstance(ranked := opened(self._entries, value), SortedList):
            ranked.check_invariants()
        rows, layout = list(ranked), self._layout
        assert rows, "an empty ranking is stored"
        keys = values_of(sort_keys(layout.unpack(rows), layout.types, self._ranks.order, len(rows)))
        assert all(map(bytes.startswith, rows, keys)), "a row lacks its sort key"
        assert keys == sorted(keys), "a ranking is unsorted"
        assert self._limit is None or len(rows) <= self._limit, "a ranking exceeds its limit"


def _within_limit(keys: pa.Array, groups: Ints, rankings: list[Ranked], limit: int) -> Ints:
    """Return the positions of the sort keys, except those after the last row of a full ranking."""
    lasts = [ranked[-1] if len(ranked) >= limit else _AFTER_ALL for ranked in rankings]
    width = pc.max(pc.binary_length(keys)).as_py()  # the rest of a row cannot matter
    bounds = pa.array([last[:width] for last in lasts], pa.binary()).take(column_of(groups))
    return np.flatnonzero(numbers(pc.less_equal(keys, bounds)))


def _best_of_batch(keys: pa.Array, groups: Ints, limit: int, latest_first: bool) -> Ints:
    """Return the positions of the `limit` least sort keys of each group, in ascending order.

    >>> keys, groups = pa.array([b"b", b"z", b"a", b"b"]), np.array([0, 1, 0, 0])
    >>> _best_of_batch(keys, groups, limit=2, latest_first=True).tolist()
    [1, 2, 3]
    """
    tie_order = np.arange(len(keys))[:: -1 if latest_first else 1]
    order: Ints = tie_order[numbers(pc.array_sort_indices(keys.take(column_of(tie_order))))]
    ranks = Prefixes(groups[order]).sums(np.ones(len(keys), np.int64))
    return np.sort(order[ranks <= limit])


class TopN(BatchFunction):
    """Maintains the rows of each key whose rank is within a range.

    With `signature.repeats_rows`, the consumer is an upsert sink, to which a failed attempt with
    other batches may have written intermediate rows. Changes that cancel out are then emitted too.
    `changes.input_has_row_kind` and the input layout's `has_kinds` both indicate updating input.

    Args:
        deduplicates: Whether the ranking keeps the latest insert-only row of each key. As in Flink,
            an older row then does not restart the TTL.
    """

    def __init__(self, signature: Signature, ranks: Ranks, deduplicates: bool = False) -> None:
        super().__init__(signature)
        self._deduplicates = deduplicates
        self._ranks = ranks

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._ranking = Ranking(self._ranks, self.inputs[0], state.entries)
        self._entries = state.entries
        self._state = state.owning_values("rankings", self.changes.ttl_ms)

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        ranking, merges_changes = self._ranking, self.merges_changes(rows)
        replaces_ranks = self._ranks.numbered or self._ranks.first == self._ranks.last
        # An upsert sink may need the changes that cancel out, which `_exchange_rows` would omit.
        if self.signature.repeats_rows and not replaces_ranks:
            merges_changes = False
        repeats = merges_changes and self.signature.repeats_rows

        keys, row_keys = self.keys(rows)
        stored = self._state.get(keys)
        rankings = ranking.opened(stored, rows, row_keys)
        changes, groups = ranking.changes(rankings, rows, row_keys, prunes=merges_changes)

        steps = _steps(rankings, changes, groups, by_key=merges_changes or self.changes.at_end)
        if replaces_ranks:
            updates = self._replace_ranks(steps, repeats and self.changes.input_has_row_kind)
        else:
            updates = self._exchange_rows(steps, self.changes.ttl_ms > 0 and not merges_changes)

        values = list(map(ranking.saved, rankings, keys))
        if self.changes.ttl_ms and (self.changes.input_has_row_kind or self._deduplicates):
            # A write restarts the TTL, so omit the keys that had only unknown retractions (updating
            # input) or only older duplicates (deduplication). Their rankings are unchanged.
            if self.changes.input_has_row_kind:
                added = set(row_keys[rows.signs > 0].tolist())
                # Any other key can only have lost rows. That also changes the handle of a tree,
                # which contains its size.
                used = [n for n, old in enumerate(stored) if n in added or values[n] != old]
            else:
                used = _groups_with_new_leader(stored, changes, groups)
            keys, values = [keys[n] for n in used], [values[n] for n in used]
        self._state.put(keys, values)
        if not self.changes.at_end:
            yield from self.updates(self.inputs[0], *updates, repeats=repeats)

    def _replace_ranks(self, steps: Steps, deletes_transient: bool) -> _Updates:
        """Apply the steps, and return the old and the new row of each rank that may differ.

        For the ranks 1 to 3, inserting b into `a c` changes the indices from 1 on. The updates are
        (c, b) for rank 2 and (None, c) for rank 3.

        Args:
            deletes_transient: Whether to delete the ranks that had a row only within a step. A
                failed attempt with other batches may have written such a row to an upsert sink.
        """
        apply, start, stop = self._ranking.apply, self._ranks.first - 1, self._ranks.last
        befores: list[bytes | None] = []
        afters: list[bytes | None] = []
        ranks: list[int] = []
        for ranked, changes in steps:
            old_start, old_size = start, len(ranked)
            if not isinstance(ranked, list):  # read only the part of a tree that can change
                changes = list(changes)
                old_start = max(start, self._ranking.first_affected(ranked, changes))
            old_rows = ranked[old_start:stop]
            first_changed = None
            occupants: list[bytes] = []  # the first row at each index from `old_size` on
            for change in changes:
                if applied := apply(ranked, change):
                    index, _ = applied
                    if first_changed is None or index < first_changed:
                        first_changed = index
                    if deletes_transient and old_size + len(occupants) < len(ranked):
                        occupants.append(ranked[-1])
            if first_changed is None:
                continue
            index = max(first_changed, start)
            for before, after in zip_longest(old_rows[index - old_start :], ranked[index:stop]):
                befores.append(before)
                afters.append(after)
                ranks.append(index + 1)
                index += 1
            if occupants:
                # If `a` grows to `a b c` and shrinks to `a b`, the occupants are b and c. Index 1
                # was handled above. Index 2 is vacant again, and yields (c, None) for rank 3.
                first_vacant = max(start, old_size, len(ranked))
                for index in range(old_size + len(occupants))[first_vacant:stop]:
                    befores.append(occupants[index - old_size])
                    afters.append(None)
                    ranks.append(index + 1)
        return _Updates(befores, afters, ranks if self._ranks.numbered else None)

    def _exchange_rows(self, steps: Steps, refreshes: bool) -> _Updates:
        """Apply the steps, and return each step's rows that leave and then that enter the range.

        A change shifts all later rows, so one row crosses each later bound of the range. For the
        ranks 2 and 3, the bounds are `start = 1` and `stop = 3`:

                      b | c d | e
            insert a  a | b c | d e    b, now at `start`, enters; d, now at `stop`, leaves
            remove a  b | c d | e      b, now at `start - 1`, leaves; d, now at `stop - 1`, enters

        If the changed row is within the range, that row enters or leaves instead of b.

        Args:
            refreshes: Whether to emit a row that replaces an equal row, to restart downstream TTLs.
        """
        apply, start, stop = self._ranking.apply, self._ranks.first - 1, self._ranks.last
        befores: list[bytes | None] = []
        afters: list[bytes | None] = []
        for ranked, changes in steps:
            counts: dict[bytes, int] = {}  # the copies of each row that the range has gained
            for change in changes:
                if (applied := apply(ranked, change)) is None:
                    continue
                index, row = applied
                if stop is not None and index >= stop:
                    continue
                _, _, retracts = change
                sign, offset = (-1, -1) if retracts else (1, 0)
                if index < start:
                    if start + offset >= len(ranked):
                        continue
                    row = ranked[start + offset]
                counts[row] = counts.get(row, 0) + sign
                if stop is not None and stop + offset < len(ranked):
                    row = ranked[stop + offset]
                    counts[row] = counts.get(row, 0) - sign
            removed = [row for row, count in counts.items() for _ in range(-count)]
            added = [row for row, count in counts.items() for _ in range(count)]
            if refreshes and list(counts.values()) == [0]:
                removed = added = list(counts)
            befores += [*removed, *[None] * len(added)]
            afters += [*[None] * len(removed), *added]
        return _Updates(befores, afters, None)

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        """Emit the final rows of a sort at the end of the input.

        The planner sets `at_end` only for a full sort, which has no rank range and no rank numbers.
        """
        if self.changes.at_end and time_ms == MAX_WATERMARK:
            for key, value in list(self._state.items()):
                rows = iter(opened(self._entries, value))
                while chunk := list(islice(rows, _ROWS_MAX)):
                    yield from self.updates(self.inputs[0], [None] * len(chunk), chunk)
                self._state.put([key], [None])

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        for value in self._state.get([key for key, _ in self._state.items()]):
            if value is not None:
                self._ranking.check_invariants(value)


def _steps(rankings: list[Ranked], changes: list[Change], groups: Ints, by_key: bool) -> Steps:
    """Return one step per ranking, or one step per change."""
    if by_key:
        parts = (map(changes.__getitem__, part) for part in rows_by_group(groups, len(rankings)))
        return zip(rankings, parts, strict=True)
    return zip(map(rankings.__getitem__, groups.tolist()), zip(changes), strict=True)


def _groups_with_new_leader(stored: list[Any], changes: list[Change], groups: Ints) -> list[int]:
    """Return the groups with a change that sorts no later than their first stored row."""
    # A stored row starts with its sort key, so a key that ties compares as less.
    pairs = zip(groups.tolist(), changes, strict=True)
    return sorted({n for n, (_, key, _) in pairs if not stored[n] or key <= stored[n][0]})


class FirstRows(BatchFunction):
    """Numbers the insert-only rows of each key as they arrive, and emits a range of them.

    Args:
        stores_zero: Whether a LIMIT has state before its first row, so that a restore rejects a
            changed range. A sort upstream may already lack the rows beyond that range.
    """

    def __init__(self, signature: Signature, ranks: Ranks, stores_zero: bool = False) -> None:
        super().__init__(signature)
        self._ranks = ranks
        self._stores_zero = stores_zero

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._state = state.values("counts", self.changes.ttl_ms)
        if self._stores_zero and self._state.get([0]) == [None]:
            self._state.put([0], [0])

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows)
        counts = np.array([count or 0 for count in self._state.get(keys)], np.int64)
        totals = counts + np.bincount(groups)
        if self._ranks.last is None:
            self._state.put(keys, totals.tolist())
        else:
            # As in Flink, a row after the last rank does not restart the TTL.
            changed = np.flatnonzero(counts < self._ranks.last)
            self._state.put([keys[key] for key in changed.tolist()], totals[changed].tolist())
        ranks = counts[groups] + Prefixes(groups).sums(np.ones_like(groups))
        is_emitted = ranks >= self._ranks.first
        if self._ranks.last is not None:
            is_emitted &= ranks <= self._ranks.last
        columns = [*rows.columns, *([column_of(ranks)] if self._ranks.numbered else [])]
        if is_emitted.any():
            yield self.emitted(Changelog(columns, rows.kinds).select(np.flatnonzero(is_emitted)))
