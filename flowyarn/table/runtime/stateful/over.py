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

The base class `TimedFunction` owns the state and the timers, and drives phases 2 and 3:

- `_load` returns a mutable `KeyState` per key. `_store` writes the states and adds their timers.
- `_catch_up(states, time)` calls `_release` on each state until its due time is after `time`. One
  call can thus release a key's rows and then clear the key. The rows collect in `_released`.
- `_results` calls `_emit`, which runs phase 3 for these rows. That changes their states, so it must
  precede `_store`. `_catch_up` also calls `_results` whenever the rows use too much memory.
- `advance(time)` runs `_load`, `_catch_up`, `_results` and `_store` for all keys that are due.

A batch can span several watermarks, but the engine calls `advance` only after the batch. `process`
therefore catches up a key itself wherever that can affect the next rows (see `_epochs`).

The state "rows" has these fields of a `KeyState` per key. Joins share that class, hence the generic
names. Each row in the two lists is a `bytes` value that starts with its time, so `bisect` can
search for a time. In arrays such as `row_keys`, a key is an index into a list of states.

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

    def row_keys(self) -> Ints:
        """Return the index of each row's state."""
        return np.arange(len(self.states)).repeat(self.counts)


class OverAggregation(TimedFunction):
    """Emits each row with aggregates over the rows of its key up to it, in time order.

    A row is late if its time is at most the `last_ms` of its key. Another row that is behind the
    watermark waits for the next watermark. A cleanup or the TTL resets `last_ms`, so the key then
    accepts a row of any time. In processing time, rows do not wait, and a frame ends with its row.

    Args:
        time: The index of the event-time field, or None for processing time.
        unit: "ROWS" or "RANGE".
        limit: The number of preceding rows (ROWS) or milliseconds (RANGE) in the frame, or None for
            UNBOUNDED PRECEDING.
    """

    #: The states of version 0.1.0, which only `convert` reads: the frame with its accumulators,
    #: the waiting rows, `last_ms`, and the time of the last use for the TTL.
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
        #: The rows between phases 2 and 3. A `KeyState` is hashed by identity.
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
        keys, row_keys = self.keys(rows)
        states, epoch_starts = self._load(keys), self._epochs(times_ms, reached_ms)
        packed = self.inputs[0].pack(rows.columns, rows.length, prefix_column(times_ms))
        # A run has the rows of one key in one epoch, sorted by time. Earlier epochs are first.
        run_labels = epoch_starts * len(keys) + row_keys
        firsts, added_rows = runs(packed, times_ms, run_labels)
        for state, added, first_ms, watermark in zip(
            picked(states, row_keys[firsts]),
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
            if waiting := state.first:
                merge_sorted(waiting, added, TIME_ORDER)
                state.due_ms = min(state.due_ms, due_ms)
            else:  # this cancels any pending cleanup
                state.first, state.due_ms = added, due_ms
        yield from self._results(by_time=True)
        self._store(states)

    def _epochs(self, times_ms: Ints, reached_ms: Ints) -> Ints:
        """Return, for each row, the first row of its epoch.

        `reached_ms` has the watermark before each row, and a *segment* is a run of rows with the
        same watermark. An *epoch* is a run of segments whose rows `process` adds as if they had all
        arrived at the first watermark. A segment starts an epoch if that could change the outcome:

        1. The segment has a row *behind* (at or before) its watermark. Only such a row can be late,
           or sort before a row that should have been released.
        2. Its watermark can clear a bounded RANGE frame. Adding a row too early would cancel that
           cleanup. A cleanup time is a multiple of the interval, and later than the last row. So:
           a. either the watermark reaches a new multiple,
           b. or it releases a row that was behind in the previous segment, whose cleanup time may
              have passed already. The first segment is assumed to have such a row, because it may
              have begun in the previous batch.

            watermark       10  10  20  30  30  40  50  1000
            time            15  12  25  35  28  45  55  1005
            other frames     0   0   0   3   3   3   3     3
            bounded RANGE    0   0   2   3   3   5   5     7    with an interval of 1000
            rule                    2b   1      2b        2a
        """
        starts_segment, is_behind = changes_in(reached_ms), times_ms <= reached_ms
        if self._range_ms is None:
            return epochs(starts_segment, is_behind)
        reaches_multiple = changes_in(reached_ms // self._cleanup_interval_ms)
        segments = starts_segment.cumsum()  # numbered from 1
        follows_behind = np.isin(segments - 1, np.append(segments[is_behind], 1))
        return epochs(starts_segment, is_behind | reaches_multiple | follows_behind)

    def _process_now(self, rows: Changelog, times_ms: Ints) -> Iterator[RecordBatch]:
        """Emit the results of rows in processing time, in arrival order."""
        starts = [0]  # the batch is divided wherever a cleanup timer can fire
        if self._range_ms is not None:
            starts = np.flatnonzero(changes_in(times_ms // self._cleanup_interval_ms)).tolist()
        for start, end in zip(starts, [*starts[1:], rows.length], strict=True):
            yield from self.advance(int(times_ms[start]) - 1)
            yield from self._release_now(rows.select(np.arange(start, end)), times_ms[start:end])

    def _release_now(self, rows: Changelog, times_ms: Ints) -> Iterator[RecordBatch]:
        keys, row_keys = self.keys(rows)
        states, counts, by_key = (
            self._load(keys),
            np.bincount(row_keys),
            row_keys.argsort(kind="stable"),
        )
        # A frame must remain sorted if the clock is set back.
        lasts_ms = np.array([state.last_ms for state in states], np.int64)
        now_ms = np.maximum(np.maximum.accumulate(times_ms), lasts_ms[row_keys])[by_key]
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
            if state in released:
                # These rows still need the old frame, so they move to a shallow copy, which is not
                # stored. The fields must be rebound below, because the copy shares their values.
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
        """Emit the released rows in time order, which suits either value of `by_time`."""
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
        row_keys, frame_starts = released.row_keys(), np.arange(len(order))
        if self._has_peers:
            frame_starts = np.flatnonzero(changes_in(row_keys[order]) | changes_in(times_ms[order]))
        for part in np.split(order, frame_starts[_LARGE_RESULTS_MAX::_LARGE_RESULTS_MAX]):
            rows = np.sort(part)  # by state and time again
            used, counts = np.unique(row_keys[rows], return_counts=True)
            states, columns = picked(released.states, used), take(released.columns, rows)
            yield from self._aggregated(
                _Released(states, counts, columns, times_ms[rows], rows.searchsorted(part))
            )

    def _aggregated(self, released: _Released) -> Iterator[RecordBatch]:
        """Add rows to their frames, and emit them with their aggregates."""
        row_keys, order = released.row_keys(), released.order
        changes, causes = self._frame_changes(released, row_keys)
        result_ids = np.arange(len(row_keys))  # the index of each row's result, which peers share
        if self._has_peers:
            result_ids = (changes_in(row_keys) | changes_in(released.times_ms)).cumsum() - 1
        results = self._accumulate(released.states, changes, row_keys[causes], result_ids[causes])
        selections = [Selection(released.columns, order), Selection(results, result_ids[order])]
        for part, output in side_by_side(selections):
            yield self.emitted(Changelog(output, np.zeros(part.stop - part.start, np.int8)))

    def _frame_changes(self, released: _Released, row_keys: Ints) -> tuple[Changelog, Ints]:
        """Slide the frames. Return their changelog, and the row that causes each change.

        In the module's example, the insertions have the causes 0 1 2 3, and the evictions have the
        causes 2 3. A stable sort by cause places each eviction after the insertion of its cause.
        """
        length = len(row_keys)
        arguments = [released.columns[index] for index in self._fields]
        if self._limit is None:
            return Changelog(arguments, np.zeros(length, np.int8)), np.arange(length)
        evicted, evictors = self._slide(released, row_keys, arguments, self._limit)
        causes = np.concatenate([np.arange(length), evictors])
        by_cause = causes.argsort(kind="stable")
        pairs = zip(arguments, self._arguments.unpack(evicted), strict=True)
        columns = take(list(map(pa.concat_arrays, pairs)), by_cause)
        kinds = np.where(by_cause < length, np.int8(INSERT), np.int8(UPDATE_BEFORE))
        return Changelog(columns, kinds), causes[by_cause]

    def _accumulate(
        self, states: list[KeyState], changes: Changelog, row_keys: Ints, result_ids: Ints
    ) -> list[pa.Array]:
        """Apply each change to its key's accumulators, and return one row per result ID."""
        aggregation, values = self._aggregation, [state.group for state in states]
        stored = aggregation.unpack(list(filter(None, values)))
        stored_keys = np.flatnonzero(np.fromiter(map(bool, values), np.bool_, len(values)))
        ends_frame = np.roll(changes_in(result_ids), -1)  # the next change starts another frame
        merged, _, results = aggregation.merge_each(
            stored, stored_keys, len(states), (changes, row_keys), is_needed=ends_frame
        )
        values = aggregation.pack(merged, (state.key for state in states))
        for state, value in zip(states, values, strict=True):
            state.group = value
        return results

    def _slide(
        self, released: _Released, row_keys: Ints, arguments: list[pa.Array], limit: int
    ) -> tuple[list[bytes], Ints]:
        """Append rows to bounded frames. Return the evicted rows, and the row that evicts each."""
        times_ms, ends = released.times_ms, released.counts.cumsum()
        packed = self._arguments.pack(arguments, len(row_keys), prefix_column(times_ms))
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
        return evicted, _evictors_by_time(counts, evicted_ms + limit, row_keys, times_ms)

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
            # An old group is a list of the row count and then each aggregate's state. The queue of
            # a sliding MIN or MAX did not exist in that version, and is built from the frame.
            for index, call in enumerate(self._aggregates, start=1):
                kernel = frame_kernel(call, types, self._limit is not None, self._entries)
                read = argument_reader(call)
                for group, frame in values if isinstance(kernel, SlidingExtreme) else ():
                    added = [value for _, record in frame if (value := read(record)) is not None]
                    group[index] = reduce(kernel.add, added, None)
            accumulators = self._aggregation.from_row_states([group for group, _ in values])
            frames = [[(time_ms, arguments(row)) for time_ms, row in frame] for _, frame in values]
            states, packed = self._load(keys), self._aggregation.pack(accumulators, keys)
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


def _evictors_by_time(counts: Ints, valid_until_ms: Ints, row_keys: Ints, times_ms: Ints) -> Ints:
    """Return, for each row that leaves a RANGE frame, the first new row whose frame excludes it.

    Two frames each receive two rows, and lose one row that is valid until 20:

    >>> row_keys, times_ms = np.array([0, 0, 1, 1]), np.array([20, 21, 25, 30])
    >>> _evictors_by_time(np.array([1, 1]), np.array([20, 20]), row_keys, times_ms).tolist()
    [1, 2]
    """
    evicted_keys = np.arange(len(counts)).repeat(counts)
    # `places` combines a key and a time into one value that sorts by key and then by time.
    return places(row_keys, times_ms).searchsorted(places(evicted_keys, valid_until_ms), "right")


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
