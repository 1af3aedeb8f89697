"""Streaming OVER aggregation, which corresponds to Flink's ROWS and RANGE OVER functions.

The *frame* of a row consists of the rows of its key over which its aggregates are computed. The
rows that enter and leave a key's frame form a changelog, whose running aggregates are the results.
For `SUM(x)` with `ROWS 1 PRECEDING`:

    row x     1    2    4        8
    changes  +1   +2   +4 -1    +8 -2
    result    1    3       6       12

In event time, a row passes through three phases. In processing time, only the last phase applies.

1. `process` drops the row if it is late, and otherwise adds it to the waiting rows of its key.
2. When the watermark reaches the key's due time, the base class calls `_release`, which removes the
   waiting rows up to the watermark. If no row is waiting, `_release` clears the key instead.
3. `_aggregated` handles the released rows of many keys together. It slides their frames, aggregates
   the changelog, and emits each row with the result after its last change. In an event-time RANGE
   frame, the rows of a key with the same time are *peers*, which share the result of the last peer.

The state "rows" has these fields of a `KeyState` per key. Each row in the two lists is a `bytes`
value that starts with its time, so `bisect` can search for a time.

- `first`: The waiting rows.
- `second`: The aggregates' arguments for the rows in the latest frame, if frames are bounded.
- `due_ms`: The time of the key's timer, for the next release or for the cleanup.
- `last_ms`: The time of the last released row. In processing time, only bounded RANGE uses it.
- `group`: The accumulators of the latest frame.

Invariants between calls:

1. The waiting rows are sorted by time, and later than `last_ms`. If a key has waiting rows, it has
   a due time, which is not before the first of them.
2. The accumulators of a bounded frame contain exactly the rows in `second`.
3. A bounded ROWS frame has at most `limit + 1` rows. A bounded RANGE frame is sorted, and its times
   are from `last_ms - limit` to `last_ms`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import replace
from functools import reduce
from itertools import accumulate, chain, islice
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import RecordBatch
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.aggregation import argument_reader
from flowyarn.table.runtime.operators.changelog import INSERT, UPDATE_BEFORE, Record, fields
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.accumulators import Aggregation
from flowyarn.table.runtime.stateful.arrays import Ints, take
from flowyarn.table.runtime.stateful.function import BatchState, RowState, Signature
from flowyarn.table.runtime.stateful.layout import Changelog, Layout, stored_type
from flowyarn.table.runtime.stateful.matching import Selection, side_by_side
from flowyarn.table.runtime.stateful.paged_lists import AnyList, merge_sorted
from flowyarn.table.runtime.stateful.sliding import SlidingExtreme, frame_kernel
from flowyarn.table.runtime.stateful.timed_function import NEVER, KeyState, TimedFunction
from flowyarn.table.runtime.stateful.timed_rows import (
    TIME_ORDER,
    bound_after,
    bounds_after,
    changes_in,
    epochs,
    event_times,
    picked,
    places,
    prefix_column,
    runs,
    time_of,
    times_and_tags,
)

#: The minimum time in ms between two cleanup times of a bounded RANGE frame.
_CLEANUP_INTERVAL_MS_MIN: Final = 1_000
#: The number of frames whose results are computed together if these have no fixed size.
_LARGE_RESULTS_MAX: Final = 1_024


class _Released(NamedTuple):
    """Rows whose results are due, sorted by state and then by time.

    Attributes:
        counts: The number of rows of each state.
        order: The positions of the rows in the order in which they are emitted.
    """

    states: list[KeyState]
    counts: Ints
    columns: list[pa.Array]
    times_ms: Ints
    order: Ints

    def groups(self) -> Ints:
        """Return the index of each row's state."""
        return np.arange(len(self.states)).repeat(self.counts)


class OverAggregation(TimedFunction):
    """Emits each row with aggregates over the rows of its key up to it, in time order.

    A row is late if a row of its key with the same or a later time has been emitted. Another row
    that is behind the watermark waits for the next watermark. In processing time, rows do not wait,
    and a frame ends with its own row.

    Args:
        time: The index of the event-time field, or None for processing time.
        unit: "ROWS" or "RANGE".
        limit: The number of preceding rows (ROWS) or milliseconds (RANGE) in the frame, or None for
            UNBOUNDED PRECEDING.
    """

    row_states = ("frame", "waiting", "taken", "used")

    def __init__(
        self,
        signature: Signature,
        aggregates: Sequence[Aggregate],
        time: int | None,
        unit: str,
        limit: int | None,
    ) -> None:
        super().__init__(signature)
        self._aggregates = aggregates
        self.functions = [call.function for call in aggregates if call.function is not None]
        self._time = time
        self.in_event_time = time is not None
        self._has_peers = self.in_event_time and unit == "RANGE"
        self._limit = limit
        self._range_ms = limit if unit == "RANGE" else None
        self._cleanup_interval_ms = max((self._range_ms or 0) // 2, _CLEANUP_INTERVAL_MS_MIN)

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        used = [index for call in self._aggregates for index in (*call.arguments, call.condition)]
        self._fields = sorted({index for index in used if index is not None})
        self._arguments = Layout([self.inputs[0].types[index] for index in self._fields])
        calls = [
            replace(
                call,
                arguments=tuple(map(self._fields.index, call.arguments)),
                condition=None if call.condition is None else self._fields.index(call.condition),
            )
            for call in self._aggregates
        ]
        self._aggregation = Aggregation(
            self._arguments.types, (), calls, self._limit is not None, state.entries, frame_kernel
        )
        self._released: dict[KeyState, list[bytes]] = {}
        self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def shape(self, name: str) -> shapes.Shape:
        (source,) = self.signature.inputs
        arguments = [shapes.column(source.names[n], source.types[n]) for n in self._fields]
        rows = shapes.fields(waiting=source.shape(), frame=shapes.rows(arguments))
        return rows if name == "rows" else None

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        if self._time is None:
            yield from self._process_now(rows, reached_ms + 1)
            return
        times_ms = event_times(rows.columns[self._time], "an OVER aggregation")
        keys, groups = self.keys(rows)
        states, epoch_starts = self._load(keys), self._epochs(times_ms, reached_ms)
        packed = self.inputs[0].pack(rows.columns, rows.length, prefix_column(times_ms))
        # A run has the rows of one key in one epoch, sorted by time. Earlier epochs are first.
        run_labels = epoch_starts * len(keys) + groups
        firsts, added_rows = runs(packed, times_ms, run_labels)
        for state, added, first_ms, watermark in zip(
            picked(states, groups[firsts]),
            added_rows,
            times_ms[firsts].tolist(),
            reached_ms[epoch_starts[firsts]].tolist(),
            strict=True,
        ):
            if state.due_ms <= watermark:  # the timer would have fired before this run arrived
                yield from self._catch_up([state], watermark)
            due_ms = first_ms
            if first_ms <= state.last_ms:
                late = bisect_left(added, bound_after(state.last_ms))
                self._late.inc(late)
                del added[:late]
                if not added:
                    continue
                due_ms = time_of(added[0])
            due_ms = due_ms if due_ms > watermark else watermark + 1
            if state.first:
                merge_sorted(state.first, added, TIME_ORDER)
                state.due_ms = min(state.due_ms, due_ms)
            else:
                state.first, state.due_ms = added, due_ms
        yield from self._results(by_time=True)
        self._store(states)

    def _epochs(self, times_ms: Ints, reached_ms: Ints) -> Ints:
        """Return, for each row, the first row of its epoch.

        `reached_ms` has the watermark before each row, and a *segment* is a run of rows with the
        same watermark. An *epoch* is a run of segments between which no timer needs to fire. Only
        a row behind its watermark can be late, so its segment starts an epoch:

            watermark  10  10  20  30  30
            time       15  12  25  35  28
            result      0   0   0   3   3
        """
        is_first, is_behind = changes_in(reached_ms), times_ms <= reached_ms
        if self._range_ms is not None:
            # A frame is cleared only if no row is waiting. That can happen at a cleanup time, or at
            # the next watermark after a row that was behind, which may be in an earlier batch.
            segments = is_first.cumsum()  # numbered from 1
            # The first segment may continue a segment of the previous batch that has such a row.
            behind_segments = np.append(segments[is_behind], 1)
            is_behind |= np.isin(segments - 1, behind_segments)
            is_behind |= changes_in(reached_ms // self._cleanup_interval_ms)
        return epochs(is_first, is_behind)

    def _process_now(self, rows: Changelog, times_ms: Ints) -> Iterator[RecordBatch]:
        """Emit the results of rows in processing time, in arrival order."""
        starts = [0]  # the batch is divided wherever a cleanup timer can fire
        if self._range_ms is not None:
            starts = np.flatnonzero(changes_in(times_ms // self._cleanup_interval_ms)).tolist()
        for start, end in zip(starts, [*starts[1:], rows.length], strict=True):
            yield from self.advance(int(times_ms[start]) - 1)
            yield from self._release_now(rows.select(np.arange(start, end)), times_ms[start:end])

    def _release_now(self, rows: Changelog, times_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows)
        states, counts, by_key = (
            self._load(keys),
            np.bincount(groups),
            groups.argsort(kind="stable"),
        )
        # A frame must remain sorted if the clock is set back.
        lasts_ms = np.array([state.last_ms for state in states], np.int64)
        now_ms = np.maximum(np.maximum.accumulate(times_ms), lasts_ms[groups])[by_key]
        columns, by_arrival = take(rows.columns, by_key), by_key.argsort()
        yield from self._in_parts(_Released(states, counts, columns, now_ms, by_arrival))
        if self._range_ms is not None:
            last_rows = counts.cumsum() - 1
            for state, last_ms in zip(states, now_ms[last_rows].tolist(), strict=True):
                state.last_ms, state.due_ms = last_ms, self._cleanup_ms(last_ms)
        self._store(states)

    def _cleanup_ms(self, last_ms: int) -> int:
        """Return when to clear a frame whose last row has the time `last_ms`.

        As in Flink, a bounded RANGE frame is retained for at least 1.5 times its length. The time
        is rounded up so that rows share a timer. Other frames expire by TTL.
        """
        if self._range_ms is None:
            return NEVER
        due_ms, interval_ms = last_ms + self._range_ms * 3 // 2, self._cleanup_interval_ms
        rounded_ms = due_ms - due_ms % interval_ms + interval_ms
        # The time that has been reached is one millisecond behind the clock.
        return rounded_ms if self.in_event_time else rounded_ms - 1

    def _release(self, state: KeyState, bound: bytes) -> int:
        """Retain the waiting rows before `bound` for `_emit`, and return their approximate size."""
        waiting, released = state.first, self._released
        if not waiting:  # the cleanup time has been reached
            if state in released:  # these rows still need the frame
                released[copy(state)] = released.pop(state)
            state.second, state.group = [], None
            state.last_ms, state.due_ms = NO_TIMESTAMP, NEVER
            return 0
        count = bisect_left(waiting, bound)
        rows = waiting[:count]
        del waiting[:count]
        state.last_ms = time_of(rows[-1])
        state.due_ms = time_of(waiting[0]) if waiting else self._cleanup_ms(state.last_ms)
        if released.setdefault(state, rows) is not rows:
            released[state] += rows
        return count * len(rows[0])

    def _emit(self, by_time: bool) -> Iterator[RecordBatch]:
        released, self._released = self._released, {}
        if not released:
            return iter(())
        rows = list(chain.from_iterable(released.values()))
        counts = np.fromiter(map(len, released.values()), np.int64, len(released))
        times_ms, columns = times_and_tags(rows)[0], self.inputs[0].unpack(rows)
        order = times_ms.argsort(kind="stable")
        return self._in_parts(_Released(list(released), counts, columns, times_ms, order))

    def _in_parts(self, released: _Released) -> Iterator[RecordBatch]:
        """Call `_aggregated`, for few rows at a time if a result can be as large as its frame."""
        order, times_ms = released.order, released.times_ms
        if len(order) <= _LARGE_RESULTS_MAX or not any(map(_has_large_results, self._aggregates)):
            yield from self._aggregated(released)
            return
        groups, frame_starts = released.groups(), np.arange(len(order))
        if self._has_peers:
            frame_starts = np.flatnonzero(changes_in(groups[order]) | changes_in(times_ms[order]))
        for part in np.split(order, frame_starts[_LARGE_RESULTS_MAX::_LARGE_RESULTS_MAX]):
            rows = np.sort(part)  # by state and time again
            used, counts = np.unique(groups[rows], return_counts=True)
            states, columns = picked(released.states, used), take(released.columns, rows)
            yield from self._aggregated(
                _Released(states, counts, columns, times_ms[rows], rows.searchsorted(part))
            )

    def _aggregated(self, released: _Released) -> Iterator[RecordBatch]:
        """Add rows to their frames, and emit them with their aggregates."""
        groups, order = released.groups(), released.order
        changes, causes = self._frame_changes(released, groups)
        frames = np.arange(len(groups))  # the number of each row's frame, and so of its result
        if self._has_peers:
            frames = (changes_in(groups) | changes_in(released.times_ms)).cumsum() - 1
        results = self._accumulate(released.states, changes, groups[causes], frames[causes])
        selections = [Selection(released.columns, order), Selection(results, frames[order])]
        for part, output in side_by_side(selections):
            yield self.emitted(Changelog(output, np.zeros(part.stop - part.start, np.int8)))

    def _frame_changes(self, released: _Released, groups: Ints) -> tuple[Changelog, Ints]:
        """Slide the frames. Return their changelog, and the row that causes each change.

        In the module's example, the insertions have the causes 0 1 2 3, and the evictions have the
        causes 2 3. A stable sort by cause places each eviction after the insertion of its cause.
        """
        length = len(groups)
        arguments = [released.columns[index] for index in self._fields]
        if self._limit is None:
            return Changelog(arguments, np.zeros(length, np.int8)), np.arange(length)
        evicted, evictors = self._slide(released, groups, arguments, self._limit)
        causes = np.concatenate([np.arange(length), evictors])
        by_cause = causes.argsort(kind="stable")
        pairs = zip(arguments, self._arguments.unpack(evicted), strict=True)
        columns = take(list(map(pa.concat_arrays, pairs)), by_cause)
        kinds = np.where(by_cause < length, np.int8(INSERT), np.int8(UPDATE_BEFORE))
        return Changelog(columns, kinds), causes[by_cause]

    def _accumulate(
        self, states: list[KeyState], changes: Changelog, groups: Ints, frames: Ints
    ) -> list[pa.Array]:
        """Apply each change to the state of its group, and return the result of each frame."""
        aggregation, values = self._aggregation, [state.group for state in states]
        stored = aggregation.unpack(list(filter(None, values)))
        stored_groups = np.flatnonzero(np.fromiter(map(bool, values), np.bool_, len(values)))
        ends_frame = np.roll(changes_in(frames), -1)  # the next change starts another frame
        merged, _, results = aggregation.merge_each(
            stored, stored_groups, len(states), (changes, groups), is_needed=ends_frame
        )
        values = aggregation.pack(merged, (state.key for state in states))
        for state, value in zip(states, values, strict=True):
            state.group = value
        return results

    def _slide(
        self, released: _Released, groups: Ints, arguments: list[pa.Array], limit: int
    ) -> tuple[list[bytes], Ints]:
        """Append rows to bounded frames. Return the evicted rows, and the row that evicts each."""
        times_ms, ends = released.times_ms, released.counts.cumsum()
        packed = self._arguments.pack(arguments, len(groups), prefix_column(times_ms))
        frames = [state.second for state in released.states]
        start = 0
        for frame, end in zip(frames, ends.tolist(), strict=True):
            frame.extend(packed[start:end])
            start = end
        if self._range_ms is None:
            counts = np.maximum(np.fromiter(map(len, frames), np.int64) - (limit + 1), 0)
            return _evict(frames, counts), _evictors_by_count(counts, ends)
        frame_starts_ms = times_ms[ends - 1] - limit
        counts = np.fromiter(map(bisect_left, frames, bounds_after(frame_starts_ms - 1)), np.int64)
        evicted = _evict(frames, counts)
        evicted_ms, _ = times_and_tags(evicted)
        return evicted, _evictors_by_time(counts, evicted_ms + limit, groups, times_ms)

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        super().check_invariants()
        for state in self._load([key for key, _ in self._values.items()]):
            if waiting_ms := list(map(time_of, state.first[:])):
                assert waiting_ms == sorted(waiting_ms), "the waiting rows are unsorted"
                assert state.last_ms < waiting_ms[0], "a late row is waiting"
                assert waiting_ms[0] <= state.due_ms < NEVER, "the due time is wrong"
            frame_ms = list(map(time_of, state.second[:]))
            if self._limit is None or state.group is None:
                assert not frame_ms, "a frame is stored needlessly"
                continue
            (count,) = self._aggregation.unpack([state.group]).counts
            assert count == len(frame_ms), "the accumulators do not match the frame"
            if self._range_ms is None:
                assert count <= self._limit + 1, "a frame has too many rows"
            else:
                times_ms = [state.last_ms - self._range_ms, *frame_ms, state.last_ms]
                assert times_ms == sorted(times_ms), "a frame is unsorted or exceeds its range"

    def convert(self, old: RowState) -> None:
        """Convert the states in which version 0.1.0 stored Python records."""
        super().convert(old)
        self._convert_frames(old)
        for keys, times_ms in old.chunks("taken"):
            for state, time_ms in zip(states := self._load(keys), times_ms, strict=True):
                state.last_ms = time_ms
            self._store(states, is_use=False)
        for keys, maps in old.chunks("waiting"):
            records = [
                [(time_ms, record) for time_ms in sorted(times) for record in times[time_ms]]
                for times in maps
            ]
            states = self._load(keys)
            for state, rows in zip(states, _packed(self.inputs[0], records), strict=True):
                state.first, state.due_ms = rows, max(time_of(rows[0]), old.watermark + 1)
            self._store(states, is_use=False)

    def _convert_frames(self, old: RowState) -> None:
        """Convert pairs of an `Aggregator`'s group, and the times and records of a frame."""
        arguments, types = fields(self._fields), self.inputs[0].types
        for keys, values in old.chunks("frame", self.changes.ttl_ms):
            for index, call in enumerate(self._aggregates, start=1):
                kernel = frame_kernel(call, types, self._limit is not None, self._entries)
                read = argument_reader(call)
                for group, frame in values if isinstance(kernel, SlidingExtreme) else ():
                    added = [value for _, record in frame if (value := read(record)) is not None]
                    group[index] = reduce(kernel.add, added, None)
            groups = self._aggregation.from_row_states([group for group, _ in values])
            frames = [[(time_ms, arguments(row)) for time_ms, row in frame] for _, frame in values]
            states, packed = self._load(keys), self._aggregation.pack(groups, keys)
            for state, value, rows in zip(
                states, packed, _packed(self._arguments, frames), strict=True
            ):
                state.group, state.second = value, rows
                if rows:
                    state.last_ms = time_of(rows[-1])
                    state.due_ms = self._cleanup_ms(state.last_ms)
            self._store(states, is_use=False)


def _evict(frames: list[AnyList], counts: Ints) -> list[bytes]:
    """Remove and return the `counts` oldest rows of the frames."""
    evicted: list[bytes] = []
    for frame, count in zip(frames, counts.tolist(), strict=True):
        if count:
            evicted += frame[:count]
            del frame[:count]
    return evicted


def _evictors_by_count(counts: Ints, ends: Ints) -> Ints:
    """Return the last `counts` new rows of the ROWS frames, each of which evicts one row.

    One frame receives rows 0 to 2 and loses one row. Another receives rows 3 to 6 and loses two:

    >>> _evictors_by_count(counts=np.array([1, 2]), ends=np.array([3, 7])).tolist()
    [2, 5, 6]
    """
    shifts: Ints = (ends - counts.cumsum()).repeat(counts)
    return np.arange(len(shifts)) + shifts


def _evictors_by_time(counts: Ints, valid_until_ms: Ints, groups: Ints, times_ms: Ints) -> Ints:
    """Return, for each row that leaves a RANGE frame, the first new row whose frame excludes it.

    Two frames each receive two rows, and lose one row that is valid until 20:

    >>> groups, times_ms = np.array([0, 0, 1, 1]), np.array([20, 21, 25, 30])
    >>> _evictors_by_time(np.array([1, 1]), np.array([20, 20]), groups, times_ms).tolist()
    [1, 2]
    """
    evicted_groups = np.arange(len(counts)).repeat(counts)
    return places(groups, times_ms).searchsorted(places(evicted_groups, valid_until_ms), "right")


def _has_large_results(call: Aggregate) -> bool:
    selects = call.function is None and call.name in (
        "MIN",
        "MAX",
        "FIRST_VALUE",
        "LAST_VALUE",
        "LAG",
    )
    return not selects and stored_type(call.data_type) == pa.binary()


def _packed(layout: Layout, lists: list[list[tuple[int, Record]]]) -> list[list[bytes]]:
    """Convert lists of times and records to lists of timed rows."""
    records = [record for pairs in lists for _, record in pairs]
    if not records:
        return [[] for _ in lists]
    # Processing times decrease if the clock was set back.
    times = [accumulate([time_ms for time_ms, _ in pairs], max) for pairs in lists]
    times_ms = np.fromiter(chain.from_iterable(times), np.int64)
    columns = layout.changelog(RecordBatch.from_rows(records)).columns
    rows = iter(layout.pack(columns, len(records), prefix_column(times_ms)))
    return [list(islice(rows, len(pairs))) for pairs in lists]
