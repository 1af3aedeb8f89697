"""Interval joins, which match rows whose event or processing times differ by a bounded amount.

This is a symmetric hash join with expiry, like Flink's `TimeIntervalJoin`. An arriving row is
joined with the unexpired rows of the other input that have its key, and is then stored. A row
*expires* when the watermark reaches the last time that a match can have, which is the row's time
plus the *reach* of its input. An outer row that expires without a match is padded with NULLs.

In `l LEFT JOIN r ON l.k = r.k AND r.t BETWEEN l.t - 2 AND l.t + 5`, the reach is 5 for left rows
and 2 for right rows:

    input          matches times   expires at   output
    left, t=10     8 to 15         15
    left, t=20     18 to 25        25
    right, t=12    7 to 14         14           (10, 12)
    watermark 25                                (20, NULL), and all three rows are deleted

An inner join in event time (`_drops_late_rows`) follows the DataStream interval join. It drops the
rows whose time is less than the watermark, its reach is at least 0, and a pair's timestamp is the
later of its two times. An outer join matches late rows with the unexpired rows.

At the watermark 15, a right row at 15 is accepted, but the left row at 10 has already expired.
Flink's `TimeIntervalJoin` retains rows at least 1 ms longer, and emits that pair.

In processing time, a row's time is the time of its arrival, and the preceding millisecond replaces
the watermark. A row with NULL in its key is never stored.

**Mini-batches.** `_join` computes the same rows for a whole mini-batch with arrays:

1. Compute the time range that each new row can match (`_match_ranges`).
2. Read the stored rows in these ranges (`_Keys.read`), by binary search in long lists.
3. Sort the stored and the new rows together, and pair each new row with the rows in its range that
   arrived earlier (`_candidates`). Emit the pairs that satisfy the condition (`_pairs`).
4. Pad the unmatched new outer rows that cannot match later (`_padded`).
5. Tag the matched outer rows (`_tag_matches`), and store the new rows (`_insert`).

The base class then fires the timers. It calls `_release` for each due key, followed by `_emit`.
A row can thus remain stored after it has expired, and step 1 excludes such rows.

**State.** The value of a key is `(left rows, right rows, due_ms, last_ms, None)`. Joins do not use
the last field, `KeyState.group`. A row is a byte string of its time, a one-byte tag and its fields.
A *bound* is a byte string that sorts after the rows up to a time. An empty list may be `()`. A long
list is a `PagedList`, stored as a `Handle`.

**Invariants** between mini-batches:

- A stored key has at least one row. Both lists are sorted by time, and then by arrival.
- An outer row has the tag `_MATCHED` if it has been emitted in a pair, and otherwise the tag 0.
- The key has a timer at `due_ms`. In an outer join, that is the first expiry of a row. An inner
  join emits nothing on expiry, so it may wait until the first row's time plus the greater reach.
- No row expires after `last_ms`. An inner join then deletes the key without reading its rows.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain, compress, repeat
from operator import is_, itemgetter
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.plan.joins import Interval
from flowyarn.table.runtime.operators.join import LEFT, OUTER, RIGHT
from flowyarn.table.runtime.stateful.arrays import Flags, Ints, range_indices, slices
from flowyarn.table.runtime.stateful.collections import Entries, Handle, inline_max, opened
from flowyarn.table.runtime.stateful.function import BatchState, RowState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import Selection
from flowyarn.table.runtime.stateful.paged_lists import (
    VALUES_PER_SEARCH,
    AnyList,
    count_up_to,
    merge_sorted,
    saved_list,
)
from flowyarn.table.runtime.stateful.timed_function import NEVER, KeyState
from flowyarn.table.runtime.stateful.timed_join import Arrivals, TimedJoin
from flowyarn.table.runtime.stateful.timed_rows import (
    TAG,
    TIME_ORDER,
    bound_after,
    bounds_after,
    changes_in,
    event_times,
    limited_bound,
    picked,
    places,
    runs,
    time_of,
    times_and_tags,
)

#: The approximate size of the candidate pairs that are tested at once, unless one row has more.
_PAIRS_BYTES_MAX: Final = 8 * 2**20
#: The estimated size of a pair's indices, which counts toward that limit.
_PAIR_OVERHEAD_BYTES: Final = 64
#: Exceeds all SQL timestamps. The initial and the final watermark are clipped to avoid overflows.
_TIME_MAX_MS: Final = 2**52
#: The length up to which reading all of a list is faster than searching it.
_UNSEARCHED_ROWS_MAX: Final = 4
#: The tag of an outer row that has been matched.
_MATCHED: Final = b"\1"
#: The states of version 0.1.0 for an inner join in event time, and for all other joins.
_INNER_STATES: Final = ("_interval-join/left", "_interval-join/right")
_OTHER_STATES: Final = ("left", "right")


class _Ranges(NamedTuple):
    """Time ranges in the lists of `_Keys`. A range excludes `after_ms` and includes `until_ms`."""

    list_ids: Ints
    after_ms: Ints
    until_ms: Ints


class _Slices(NamedTuple):
    """Disjoint slices of the lists of `_Keys`. `rows` concatenates the rows of all slices."""

    rows: list[bytes]
    list_ids: Ints
    starts: Ints
    sizes: Ints


class _Rows(NamedTuple):
    """The stored rows that a mini-batch has read, followed by its new rows in arrival order.

    Attributes:
        is_matched: Whether each row has been emitted in a pair during this mini-batch.
        stored_tags: The tags of only the stored rows.
    """

    packed: list[bytes]
    times_ms: Ints
    list_ids: Ints
    sides: Ints
    is_matched: Flags
    stored_tags: npt.NDArray[np.int8]


class IntervalJoin(TimedJoin):
    """Emits a pair when its second row arrives, and pads an outer row once no match can arrive.

    A *side* is `LEFT` (0) or `RIGHT` (1). A *group* is the position of a key in a mini-batch.

    Args:
        kind: "INNER", "LEFT", "RIGHT" or "FULL".
    """

    row_states = (*_INNER_STATES, *_OTHER_STATES)

    def __init__(
        self,
        signature: Signature,
        kind: str,
        condition: Expression | None,
        zone: str,
        interval: Interval,
    ) -> None:
        super().__init__(signature, condition, zone)
        self.in_event_time = interval.in_event_time
        self._outer = OUTER.get(kind, (False, False))
        self._drops_late_rows = kind == "INNER" and interval.in_event_time
        self._expires_silently = kind == "INNER"
        self._times = interval.left, interval.right
        #: For each input, the least and the greatest time of a match, relative to a row's time.
        self._lower_ms = [interval.lower_ms, -interval.upper_ms]
        self._upper_ms = [interval.upper_ms, -interval.lower_ms]
        #: For each input, the time at which a row expires, relative to the row's time.
        self._reach_ms = [max(ms, 0) if self._drops_late_rows else ms for ms in self._upper_ms]
        #: The least delay from a new row's time to its timer. An inner join can delete rows late,
        #: so both rows of a typical pair share one timer.
        self._timer_delay_min_ms = (max if kind == "INNER" else min)(self._reach_ms)

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        #: The outer rows of each input that `_release` has deleted since the last `_emit`.
        self._expired: tuple[list[bytes], list[bytes]] = [], []
        #: The last argument of `_release`, and the bounds of the rows that it expires.
        self._bound, self._bounds = b"", [b"", b""]
        if self._drops_late_rows:
            self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    # ------------------------------------------------------------------------------------- new rows

    def _accepted(
        self, side: int, rows: Changelog, reached_ms: Ints
    ) -> tuple[Ints, Ints, npt.ArrayLike]:
        """Return the indices, the times and the tag of the rows that are not dropped as late."""
        if not self.in_event_time:
            return np.arange(rows.length), reached_ms + 1, 0  # the time of arrival
        times_ms = event_times(rows.columns[self._times[side]], "an interval join")
        if not self._drops_late_rows:
            return np.arange(rows.length), times_ms, 0
        indices = np.flatnonzero(times_ms >= reached_ms)
        self._late.inc(rows.length - len(indices))
        return indices, times_ms[indices], 0

    def _join(self, arrivals: Arrivals, keys: list[Any]) -> Iterator[RecordBatch]:
        """Process a mini-batch. `arrivals.reached_ms` is the watermark at each row's arrival."""
        states = self._open(keys)
        ranges = self._match_ranges(states, arrivals)
        stored = states.read(ranges)
        rows, first_new = _stored_and_new(states, stored, arrivals), len(stored.rows)
        for probes, others in _candidates(
            rows.packed, rows.list_ids, rows.times_ms, ranges, arrivals.has_key
        ):
            yield from self._pairs(rows, probes, others)

        sides, times_ms = arrivals.sides, arrivals.times_ms
        expiries_ms = times_ms + np.array(self._reach_ms)[sides]
        is_retained = arrivals.has_key & (expiries_ms > arrivals.reached_ms)
        for side in (LEFT, RIGHT):
            if self._outer[side]:
                is_unmatched = (sides == side) & ~rows.is_matched[first_new:]
                padded = np.flatnonzero(is_unmatched & ~is_retained)
                yield from self._padded(side, picked(arrivals.rows, padded), times_ms[padded])

        self._tag_matches(states, stored, rows)
        if self._drops_late_rows:  # nothing is padded, so omit the rows that have expired since
            is_retained &= expiries_ms > arrivals.reached_ms[-1]
        added = np.flatnonzero(is_retained)
        packed = picked(rows.packed, first_new + added)
        self._insert(states, packed, times_ms[added], sides[added], arrivals.groups[added])

    def _open(self, keys: list[Any]) -> _Keys:
        return _Keys(keys, self._values.get(keys), self._entries)

    def _match_ranges(self, states: _Keys, arrivals: Arrivals) -> _Ranges:
        """Return the range of each new row's matches in the other input's list of its key.

        In the module's example, the left row at 10 has the range (7, 15]. If it arrives at the
        watermark 11, the right rows up to 9 have expired, which leaves (9, 15].
        """
        sides, other_sides = arrivals.sides, 1 - arrivals.sides
        reached_ms = arrivals.reached_ms.clip(-_TIME_MAX_MS, _TIME_MAX_MS)
        expired_ms = reached_ms - np.array(self._reach_ms)[other_sides]
        earliest_ms = arrivals.times_ms + np.array(self._lower_ms)[sides]
        return _Ranges(
            list_ids=states.list_ids(other_sides, arrivals.groups),
            after_ms=np.maximum(earliest_ms - 1, expired_ms),
            until_ms=arrivals.times_ms + np.array(self._upper_ms)[sides],
        )

    def _pairs(self, rows: _Rows, probes: Ints, others: Ints) -> Iterator[RecordBatch]:
        """Emit the `_candidates` that satisfy the condition, and set `rows.is_matched` for them."""
        is_left = rows.sides[probes] == LEFT
        left, is_left_valid = self._selection(LEFT, rows, np.where(is_left, probes, others))
        right, is_right_valid = self._selection(RIGHT, rows, np.where(is_left, others, probes))
        chosen = np.flatnonzero(is_left_valid & is_right_valid)
        chosen = chosen[self._matcher.passes(_narrowed([left, right], chosen))]
        probes, others = probes[chosen], others[chosen]
        rows.is_matched[probes] = rows.is_matched[others] = True
        timestamps = rows.times_ms[probes]
        if self._drops_late_rows:
            timestamps = np.maximum(timestamps, rows.times_ms[others])
        return self._output(_narrowed([left, right], chosen), timestamps)

    def _selection(self, side: int, rows: _Rows, indices: Ints) -> tuple[Selection, Flags]:
        """Unpack the rows at `indices`, each only once, and return whether they are valid.

        A row for which an upstream filter has raised is stored with a deferred error. The row is
        invalid if the job was since restored without that filter, which the row has never passed.
        """
        distinct, positions = _distinct_indices(indices, len(rows.packed))
        columns, is_valid = self._unpacked(side, picked(rows.packed, distinct))
        return Selection(columns, positions), is_valid[positions]

    def _padded(self, side: int, rows: list[bytes], times_ms: Ints) -> Iterator[RecordBatch]:
        if not rows:
            return iter(())
        columns, is_valid = self._unpacked(side, rows)
        chosen, nulls = np.flatnonzero(is_valid), self._layouts[1 - side].unpack([])
        outer, padding = Selection(columns, chosen), Selection(nulls, np.full(len(chosen), -1))
        selections = [outer, padding] if side == LEFT else [padding, outer]
        return self._output(selections, times_ms[chosen])

    def _tag_matches(self, states: _Keys, stored: _Slices, rows: _Rows) -> None:
        """Tag the outer rows that have their first match, in `rows` and in the stored lists."""
        packed, first_new = rows.packed, len(stored.rows)
        needs_tag = rows.is_matched & np.array(self._outer)[rows.sides]
        needs_tag[:first_new] &= rows.stored_tags == 0
        indices = np.flatnonzero(needs_tag)
        for index in indices.tolist():
            packed[index] = packed[index][:TAG] + _MATCHED + packed[index][TAG + 1 :]
        states.write_back(stored, packed, indices[indices < first_new])

    def _insert(
        self, states: _Keys, rows: list[bytes], times_ms: Ints, sides: Ints, groups: Ints
    ) -> None:
        """Add rows, write the keys that have rows, and add timers for those now due earlier."""
        left, right = states.saved_with(rows, times_ms, states.list_ids(sides, groups))
        keys, due_ms, last_ms = states.keys, states.due_ms.copy(), states.last_ms
        expiries_ms = times_ms + np.array(self._reach_ms)[sides]
        np.maximum.at(last_ms, groups, expiries_ms)
        np.minimum.at(due_ms, groups, np.maximum(expiries_ms, times_ms + self._timer_delay_min_ms))
        due_times, has_rows = due_ms.tolist(), (due_ms < MAX_WATERMARK).tolist()
        values = zip(left, right, due_times, last_ms.tolist(), repeat(None))
        self._values.put(list(compress(keys, has_rows)), list(compress(values, has_rows)))
        is_earlier = (due_ms < states.due_ms).tolist()
        for time_ms, key in compress(zip(due_times, keys, strict=True), is_earlier):
            self._timers.add(time_ms, key)

    # --------------------------------------------------------------------------------------- expiry

    def _limited(self, state: KeyState, bound: bytes, bytes_max: int) -> bytes:
        """Lower the watermark's bound, so that about `bytes_max` of each list expire at once."""
        for rows, reach_ms in zip((state.first, state.second), self._reach_ms, strict=True):
            limit = limited_bound(rows, _shifted(bound, -reach_ms), bytes_max)
            bound = min(bound, _shifted(limit, reach_ms))
        return bound

    def _release(self, state: KeyState, bound: bytes) -> int:
        """Delete the rows that expire before `bound`, and estimate the bytes of the outer ones.

        `state.first` has the left rows, and `state.second` has the right rows.
        """
        if bound != self._bound:
            self._bound, self._bounds = bound, [_shifted(bound, -ms) for ms in self._reach_ms]
        due_ms, size = NEVER, 0
        for side in (LEFT, RIGHT):
            if rows := state.second if side else state.first:
                count = bisect_left(rows, self._bounds[side])
                if self._outer[side]:
                    self._expired[side].extend(rows[:count])
                    size += count * len(rows[0])
                del rows[:count]
                if rows:
                    due_ms = min(due_ms, time_of(rows[0]) + self._reach_ms[side])
        state.due_ms = due_ms
        return size

    def _emit(self, by_time: bool) -> Iterator[RecordBatch]:
        """Pad the unmatched outer rows that have expired, with their expiry as the timestamp.

        Each input's rows are sorted by time. Only timers release rows, so `by_time` is always true.
        """
        expired, self._expired = self._expired, ([], [])
        for side, rows in enumerate(expired):
            if rows:
                times_ms, tags = times_and_tags(rows)
                order = times_ms.argsort(kind="stable")
                order = order[tags[order] == 0]
                due_ms = times_ms[order] + self._reach_ms[side]
                yield from self._padded(side, picked(rows, order), due_ms)

    def end_input(self) -> Iterator[RecordBatch]:
        """Emit the remaining outer rows, because processing time does not reach its end."""
        return self.advance(MAX_WATERMARK) if any(self._outer) else iter(())

    # ---------------------------------------------------------------------------------------- state

    def _check_key(self, state: KeyState) -> None:
        """Assert the invariants of a key's times, as a part of `check_invariants`."""
        times_ms, expiries_ms = [], []
        for rows, reach_ms in zip((state.first, state.second), self._reach_ms, strict=True):
            times_ms += [time_of(row) for row in rows[:]]
            expiries_ms += [time_of(row) + reach_ms for row in rows[:]]
        deadline_ms = min(expiries_ms) if any(self._outer) else min(times_ms) + max(self._reach_ms)
        assert min(expiries_ms) <= state.due_ms <= deadline_ms, "a key is due at the wrong time"
        assert max(expiries_ms) <= state.last_ms, "a row outlives its key"

    def convert(self, old: RowState) -> None:
        """Insert the rows from a savepoint of version 0.1.0."""
        for side, source in enumerate(self.signature.inputs):
            for keys, values in old.chunks(_INNER_STATES[side]):
                records = [
                    (group, time_ms, 0, record)
                    for group, times_and_records in enumerate(values)
                    for time_ms, record in zip(*times_and_records, strict=True)
                ]
                self._restore(side, keys, *self._converted(side, records, len(source.keys)))
            for keys, maps in old.chunks(_OTHER_STATES[side]):
                records = [
                    (group, time_ms, is_matched, row)
                    for group, spans in enumerate(maps)
                    for entries in spans.values()
                    for time_ms, row, is_matched in entries
                ]
                self._restore(side, keys, *self._converted(side, records))

    def _restore(
        self, side: int, keys: list[object], rows: list[bytes], times_ms: Ints, groups: Ints
    ) -> None:
        self._insert(self._open(keys), rows, times_ms, np.full(len(rows), side), groups)


class _Keys:
    """The state of a mini-batch's keys as arrays, which is cheaper than a `KeyState` per key.

    One array has the lists of both inputs, so each phase runs once for all rows. A *list ID* is
    an index into that array. For the keys a, b and c:

        list ID   0        1        2        3         4         5
        list      left a   left b   left c   right a   right b   right c

    Args:
        values: The state value of each key, or None.

    Attributes:
        due_ms: The stored `due_ms` of each key, or `MAX_WATERMARK` for a key without rows.
        last_ms: The `last_ms` of each key.
    """

    def __init__(self, keys: list[Any], values: list[Any], entries: Entries) -> None:
        self.keys, self._entries, count = keys, entries, len(keys)
        self.due_ms, self.last_ms = np.full(count, MAX_WATERMARK), np.full(count, NO_TIMESTAMP)
        self._lists = lists = np.empty(2 * count, object)
        lists.fill(())  # avoids allocating the lists that stay empty
        self._left, self._right = lists[:count], lists[count:]  # views

        groups = np.fromiter(compress(range(count), values), np.int64)
        values = list(filter(None, values))
        for field, column in enumerate((self._left, self._right, self.due_ms, self.last_ms)):
            column[groups] = np.fromiter(map(itemgetter(field), values), column.dtype, len(groups))

        stored_ids = np.concatenate([self.list_ids(side, groups) for side in (LEFT, RIGHT)])
        is_paged = map(is_, map(type, lists[stored_ids]), repeat(Handle))
        self._paged_ids = list(map(int, compress(stored_ids, is_paged)))
        for list_id in self._paged_ids:
            lists[list_id] = opened(entries, lists[list_id])
        self._sizes = sizes = np.zeros(len(lists), np.int64)
        sizes[stored_ids] = np.fromiter(map(len, lists[stored_ids]), np.int64, len(stored_ids))

    def list_ids(self, sides: Ints | int, groups: Ints) -> Ints:
        return sides * len(self.keys) + groups

    def sides(self, list_ids: Ints) -> Ints:
        return list_ids // len(self.keys)

    def read(self, ranges: _Ranges) -> _Slices:
        """Read at least the rows in the ranges, each row once. Short lists are read entirely."""
        is_read = np.zeros(len(self._lists), np.bool_)
        is_read[ranges.list_ids] = True
        is_long = self._sizes > _UNSEARCHED_ROWS_MAX
        short_ids = np.flatnonzero(is_read & ~is_long & (self._sizes > 0))

        order = np.flatnonzero(is_long[ranges.list_ids] & (ranges.after_ms < ranges.until_ms))
        order = order[np.lexsort((ranges.until_ms[order], ranges.list_ids[order]))]
        searched = self._search(_Ranges(*[field[order] for field in ranges]))
        return _Slices(
            rows=[*chain.from_iterable(self._lists[short_ids]), *searched.rows],
            list_ids=np.concatenate([short_ids, searched.list_ids]),
            starts=np.concatenate([np.zeros_like(short_ids), searched.starts]),
            sizes=np.concatenate([self._sizes[short_ids], searched.sizes]),
        )

    def _search(self, ranges: _Ranges) -> _Slices:
        """Read ranges that are sorted by list, and then by `until_ms`.

        One slice spans all ranges of a list, unless a search per range is faster than reading it.
        """
        # The ranges from `begin` to `end` belong to one list.
        begins = np.flatnonzero(changes_in(ranges.list_ids))
        ends = np.append(begins, len(ranges.list_ids))[1:]
        rows: list[bytes] = []
        triples: list[int] = []
        for list_id, begin, end, low, high in zip(
            ranges.list_ids[begins].tolist(),
            begins.tolist(),
            ends.tolist(),
            bounds_after(np.minimum.reduceat(ranges.after_ms, begins)),
            bounds_after(ranges.until_ms[ends - 1]),
            strict=True,
        ):
            values = self._lists[list_id]
            start, stop = count_up_to(values, low), count_up_to(values, high)
            if stop - start > VALUES_PER_SEARCH * (end - begin):
                # Later ranges can start earlier if their rows arrived at an earlier watermark.
                # Widen the ranges until their starts ascend: 5, 9, 7 becomes 5, 7, 7.
                lows = bounds_after(np.minimum.accumulate(ranges.after_ms[begin:end][::-1])[::-1])
                highs = bounds_after(ranges.until_ms[begin:end])
                for part in _covering(values, lows, highs, start):
                    rows += values[part]
                    triples += list_id, part.start, part.stop - part.start
            elif start < stop:
                rows += values[start:stop]
                triples += list_id, start, stop - start
        list_ids, starts, sizes = np.array(triples, np.int64).reshape(-1, 3).T
        return _Slices(rows, list_ids, starts, sizes)

    def write_back(self, stored: _Slices, rows: list[bytes], changed_rows: Ints) -> None:
        """Replace the slices that have a changed row. `rows` is indexed like `stored.rows`.

        Slices of sizes 2, 3 and 1 end at 2, 5 and 6. Row 2 is thus in the second, `rows[2:5]`.
        """
        ends = stored.sizes.cumsum()
        changed = np.unique(ends.searchsorted(changed_rows, "right"))
        fields = stored.list_ids, stored.starts, stored.sizes, ends
        changed_fields = [field[changed].tolist() for field in fields]
        for list_id, start, size, end in zip(*changed_fields, strict=True):
            self._lists[list_id][start : start + size] = rows[end - size : end]

    def saved_with(
        self, rows: list[bytes], times_ms: Ints, list_ids: Ints
    ) -> tuple[npt.NDArray[Any], npt.NDArray[Any]]:
        """Add rows, and return the left and the right lists in their stored form.

        The lists cannot be read or changed afterward.
        """
        lists, keys, entries = self._lists, self.keys, self._entries
        firsts, rows_by_list = runs(rows, times_ms, list_ids)
        changed_ids, added = list_ids[firsts], np.fromiter(rows_by_list, object, len(firsts))
        is_new = self._sizes[changed_ids] == 0
        lists[changed_ids[is_new]] = added[is_new]
        for old_rows, new_rows in zip(lists[changed_ids[~is_new]], added[~is_new], strict=True):
            merge_sorted(old_rows, new_rows, TIME_ORDER)
        is_large = self._sizes + np.bincount(list_ids, minlength=len(lists)) > inline_max(entries)
        for list_id in {*self._paged_ids, *np.flatnonzero(is_large).tolist()}:
            lists[list_id] = saved_list(entries, keys[list_id % len(keys)], lists[list_id])
        return self._left, self._right


def _stored_and_new(states: _Keys, stored: _Slices, arrivals: Arrivals) -> _Rows:
    stored_ms, stored_tags = times_and_tags(stored.rows)
    new_ids = states.list_ids(arrivals.sides, arrivals.groups)
    list_ids = np.concatenate([stored.list_ids.repeat(stored.sizes), new_ids])
    return _Rows(
        packed=stored.rows + arrivals.rows,
        times_ms=np.concatenate([stored_ms, arrivals.times_ms]),
        list_ids=list_ids,
        sides=states.sides(list_ids),
        is_matched=np.zeros(len(list_ids), np.bool_),
        stored_tags=stored_tags,
    )


def _candidates(
    rows: list[bytes], list_ids: Ints, times_ms: Ints, ranges: _Ranges, has_key: Flags
) -> Iterator[tuple[Ints, Ints]]:
    """Pair each new row, the *probe*, with the rows in its range that precede it in `rows`.

    Two matching new rows are in each other's range, and only the later row creates the pair. In
    this example with the module's interval, rows 0 and 1 are stored:

        row   list      time   range              rows in the range   pairs
        0     0 left    10
        1     0 left    20
        2     1 right   12     (6, 14] of left    0, 3                (2, 0)
        3     0 left    13     (10, 18] of right  2                   (3, 2)

    >>> list_ids, times_ms = np.array([0, 0, 1, 0]), np.array([10, 20, 12, 13])
    >>> ranges = _Ranges(np.array([0, 1]), after_ms=np.array([6, 10]), until_ms=np.array([14, 18]))
    >>> list(_candidates([b""] * 4, list_ids, times_ms, ranges, np.array([True, True])))
    [(array([2, 3]), array([0, 2]))]

    Args:
        ranges: The range of each new row. The new rows are the last of `rows`.
        has_key: Whether the key of each new row is free of NULLs.

    Yields:
        The indices of the probes and of the other rows, in parts of about `_PAIRS_BYTES_MAX`.
    """
    # Sorted by list and time, the rows in a range are `order[start : start + size]`.
    order = np.lexsort((times_ms, list_ids))
    sort_keys = places(list_ids[order], times_ms[order])
    starts = sort_keys.searchsorted(places(ranges.list_ids, ranges.after_ms), "right")
    ends = sort_keys.searchsorted(places(ranges.list_ids, ranges.until_ms), "right")
    sizes = np.maximum(ends - starts, 0) * has_key

    row_bytes = _PAIR_OVERHEAD_BYTES + np.fromiter(map(len, rows), np.int64, len(rows))
    bytes_before = np.append(0, row_bytes[order].cumsum())
    range_bytes = bytes_before[starts + sizes] - bytes_before[starts]
    new_rows = np.arange(len(rows) - len(sizes), len(rows))
    for part in slices(range_bytes, _PAIRS_BYTES_MAX):
        probes = new_rows[part].repeat(sizes[part])
        others = order[range_indices(starts[part], sizes[part])]
        if len(pairs := np.flatnonzero(others < probes)):
            yield probes[pairs], others[pairs]


def _covering(rows: AnyList, lows: list[bytes], highs: list[bytes], start: int) -> list[slice]:
    """Return disjoint slices from `start` on that cover ascending ranges, without large gaps.

    The ranges are halved until a slice has few rows per range. With numbers as rows and bounds:

    >>> _covering(list(range(1000)), lows=[9, 899, 909], highs=[12, 902, 912], start=0)
    [slice(10, 13, None), slice(900, 913, None)]
    """
    start = max(count_up_to(rows, lows[0]), start)
    stop, half = max(count_up_to(rows, highs[-1]), start), len(lows) // 2
    if not half or stop - start <= VALUES_PER_SEARCH * len(lows):
        return [slice(start, stop)]
    parts = _covering(rows, lows[:half], highs[:half], start)
    return parts + _covering(rows, lows[half:], highs[half:], parts[-1].stop)


def _distinct_indices(indices: Ints, count: int) -> tuple[Ints, Ints]:
    """Like `np.unique` with `return_inverse`, without sorting. The indices are less than `count`.

    >>> _distinct_indices(np.array([7, 2, 7]), count=8)
    (array([2, 7]), array([1, 0, 1]))
    """
    is_used = np.zeros(count, np.bool_)
    is_used[indices] = True
    distinct, positions = np.flatnonzero(is_used), np.empty(count, np.int64)
    positions[distinct] = np.arange(len(distinct))
    return distinct, positions[indices]


def _shifted(bound: bytes, by_ms: int) -> bytes:
    return bound_after(min(max(time_of(bound) + by_ms, NO_TIMESTAMP), MAX_WATERMARK))


def _narrowed(selections: list[Selection], indices: Ints) -> list[Selection]:
    return [Selection(columns, rows[indices]) for columns, rows in selections]
