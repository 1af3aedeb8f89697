"""Functions that collect rows by key and window, and emit a window's results when it closes.

Window bounds are in local time (see `Timeline`). The *horizon* is the local time up to which all
windows have closed: a window is open if it ends after the horizon. A batch can span
several watermarks, so each row has the horizon at its arrival, which decides whether it is late.

`process` adds rows to the state, and `advance` emits and deletes the windows that have closed. The
engine calls `advance` after a batch. On updating input, `AlignedWindows.process` also calls it.

A *group* is a key in a window or in a slice. `WindowContents` defines the state value of a group,
such as accumulators or rows. A large value refers to *collections* in a separate state, which are
deleted only after the value's last result has been emitted.

`AlignedWindows` and `SessionWindows` each describe their algorithm, state layout and invariants.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass
from itertools import chain, compress, islice, pairwise, repeat
from operator import attrgetter, is_not, itemgetter
from typing import Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.records.batch import RecordBatch
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.operators.windows import (
    Timeline,
    first_and_last_end,
    slice_end,
    to_time,
    window_start,
)
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import (
    Ints,
    column_of,
    group_ids,
    non_null,
    numbers,
    rows_by_group,
)
from flowyarn.table.runtime.stateful.collections import Handle, drop_collections, inline_max
from flowyarn.table.runtime.stateful.function import (
    BatchFunction,
    BatchState,
    Signature,
    WindowTable,
)
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.trees import SortedMap
from flowyarn.table.runtime.stateful.window_contents import Aggregates, Stored, WindowContents

#: The number of groups whose results are computed together.
_GROUPS_MAX: Final = 8_192
#: Bounds the horizon, so that arithmetic on it cannot overflow.
_HORIZON_MS_MAX: Final = 2**61
#: The name of the table of a slice for which no window has closed.
_SLICE: Final = "windows"

#: A key in a window that has closed: the window's start and end, and the key's state values.
#: If the rows contain their windows, the start is unused, and is set to the end.
Closed = tuple[int, int, Sequence[Any]]
#: A session's start, end and state value. Savepoints contain these plain tuples.
StoredSession = tuple[int, int, Any]
#: Returns the end of a `Closed` or a `StoredSession`.
_end_of: Final = itemgetter(1)
_session_end: Final = attrgetter("end")


class WindowFunction(BatchFunction):
    """Base class with the handling of time and the emission of results.

    Args:
        zone: The time zone of the window bounds. See `Timeline`.
        in_event_time: Whether windows close by the watermark rather than by the clock.
    """

    def __init__(
        self, signature: Signature, contents: WindowContents, zone: str | None, in_event_time: bool
    ) -> None:
        super().__init__(signature)
        self.contents = contents
        self.functions = contents.functions
        self.timeline = Timeline(zone)
        # In batch mode, all windows close at the end of the input.
        self.in_event_time = in_event_time or self.changes.at_end

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self.contents.start(self.signature.inputs, self.inputs, state.entries)
        self.state = state
        #: Deleted state values, or `StoredSession`s that contain them. After emitting their rows,
        #: `results` deletes the collections of all handles in these nested tuples.
        self.released: list[Any] = []
        self.late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def shape(self, name: str) -> shapes.Shape:
        contents = self.contents.shape(self.signature)
        sessions = shapes.each(shapes.fields(start=None, end=None, contents=contents))
        return sessions if name == "sessions" else contents

    def horizon(self, time_ms: int) -> int:
        """Return the horizon once time has reached `time_ms`."""
        return max(-_HORIZON_MS_MAX, min(self.timeline.closed_until(time_ms), _HORIZON_MS_MAX))

    def horizons(self, reached_ms: Ints) -> Ints:
        """Return the horizon for each of the times."""
        if self.timeline.is_utc:
            return np.clip(reached_ms, -_HORIZON_MS_MAX, _HORIZON_MS_MAX) + 1
        return _each_distinct(self.horizon, reached_ms)

    def local_times(self, column: pa.Array, reached_ms: Ints) -> Ints:
        """Return the local time by which each row is assigned to windows."""
        # The processing time in the row was read upstream, and its window may have closed since.
        # The operator's clock is used instead, which is one millisecond ahead of `reached_ms`.
        times_ms = numbers(column) // 1000 if self.in_event_time else reached_ms + 1
        if self.timeline.is_utc:
            return times_ms
        seconds, milliseconds = np.divmod(times_ms, 1000)
        local_ms = self.timeline.local_ms
        local_times_ms: Ints = (
            _each_distinct(lambda ms: local_ms(to_time(ms)), seconds * 1000) + milliseconds
        )
        return local_times_ms

    def results(self, closed: Iterable[Closed]) -> Iterator[RecordBatch]:
        """Emit the results of closed windows, with their last instant as the timestamp."""
        timeline, remaining = self.timeline, iter(closed)
        while chunk := list(islice(remaining, _GROUPS_MAX)):
            window_starts, window_ends, values = zip(*chunk, strict=True)
            starts, ends = np.array(window_starts, np.int64), np.array(window_ends, np.int64)
            times_ms = lasts_ms = ends - 1
            if not timeline.is_utc:
                times_ms = _each_distinct(timeline.window_time_ms, ends)
                lasts_ms = _each_distinct(timeline.last_ms, ends)
            bounds = [column_of(ms * 1000, pa.timestamp("us")) for ms in (starts, ends, times_ms)]
            owners = np.arange(len(values)).repeat(list(map(len, values)))
            results = self.contents.results(list(chain.from_iterable(values)), owners, bounds)
            for columns, groups in results:
                rows = Changelog(columns, np.zeros(len(groups), np.int8))
                if rows.length:
                    yield self.output.records(
                        rows, lasts_ms[groups] if self.in_event_time else None
                    )
        drop_collections(self.state.entries, self.released)
        self.released = []


def _each_distinct(function: Callable[[int], int], values: Ints) -> Ints:
    distinct, positions = np.unique(values, return_inverse=True)
    return np.array(list(map(function, distinct.tolist())), np.int64)[positions]


def _stored(values: list[Any], keys: list[Any]) -> Stored:
    """Return the state of groups that each have one value or None."""
    is_stored = list(map(is_not, values, repeat(None)))
    owners = np.frombuffer(bytes(is_stored), np.bool_).nonzero()[0]
    return Stored(list(compress(values, is_stored)), owners, keys)


@dataclass
class _Part:
    """Rows of a slice that belong to its windows from the one that ends at `next_end` on."""

    name: str
    slice_end: int
    next_end: int

    @property
    def table(self) -> WindowTable:
        return self.name, self.slice_end


def _first_open_ends(first_ends: Ints, horizons: Ints, step_ms: int) -> Ints:
    """Return the first of `first_end`, `first_end + step_ms` and so on after each horizon.

    >>> _first_open_ends(np.array([20, 20, 20]), np.array([5, 20, 39]), step_ms=10).tolist()
    [20, 30, 40]
    """
    closed_counts: Ints = np.maximum((horizons - first_ends) // step_ms + 1, 0)
    return first_ends + closed_counts * step_ms


def _groups_by_table(tables: Ints, row_keys: Ints, keys: list[Any]) -> tuple[Ints, list[list[Any]]]:
    """Number the rows' distinct pairs of a table and a key, table by table.

    Returns:
        The group of each row, and the keys of each table in the order of their groups.

    >>> _groups_by_table(np.array([0, 1, 0, 1]), np.array([0, 0, 1, 0]), ["a", "b"])
    (array([0, 2, 1, 2]), [['a', 'b'], ['a']])
    """
    groups, firsts = group_ids([column_of(tables), column_of(row_keys)], len(tables))
    order = tables[firsts].argsort(kind="stable")
    new_numbers, firsts = order.argsort(), firsts[order]
    by_table = np.split(row_keys[firsts], np.bincount(tables[firsts]).cumsum()[:-1])
    return new_numbers[groups], [list(map(keys.__getitem__, part.tolist())) for part in by_table]


class AlignedWindows(WindowFunction):
    """Windows that end at the same time for all keys, and therefore need no timers.

    Time is divided into *slices*, so that each window consists of whole slices (Li et al., "No
    pane, no gain", 2005). A row is added to one slice, and a closing window merges its slices.

    A row that arrives after some of its windows have closed counts only toward the others. A slice
    therefore consists of *parts*, each with the end of its next window. For hopping windows of size
    30 and step 10, a row with the time 12 is in the slice that ends at 20:

        horizon at arrival   ends of the row's windows   part
        below 20             20, 30, 40                  next_end = 20
        25                   30, 40                      next_end = 30
        40                   none                        none, because the row is late

    The next window to close consists of all parts with the least `next_end`. Each of these parts
    then advances by one step, or is deleted after its last window.

    As in Flink, the first slice of a cumulating window holds its running result. Each further slice
    is merged into it once, and rows that have missed a window are added to it.

    Each part is a state table from keys to values, which is identified by a name and the slice end.
    The name is "windows" if `next_end` is the slice's first window, and otherwise
    "windows/<serial number>/<next_end>". `start` restores the parts from these names, so no part is
    emitted twice for a window, even if the watermark is lost in a restore. It orders the parts of a
    slice by serial number, which is 0 for the plain name. That is their order of creation, unless a
    lost watermark has reopened the first window of a slice that already had other parts.

    Invariants between calls:

    1. Each state table is a part of its slice, and its name determines the part's `next_end`.
    2. A part's `next_end` is the end of a window that contains the slice.
    3. `_next_end` is the least `next_end` of all parts, or None if there is no part.

    Args:
        windows: The tumbling, hopping or cumulating windows to assign. If None, the rows have
            their windows already.
        times: The field of each input with the time, or with the window end if `windows` is None.
        arguments: See `WindowFunction`.
    """

    def __init__(self, windows: Windows | None, times: Sequence[int], *arguments: Any) -> None:
        super().__init__(*arguments)
        self._windows = windows
        self._times = times
        self._step_ms = 1 if windows is None else windows.step_ms
        self._cumulates = windows is not None and windows.kind == "CUMULATE"

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        #: The end of each slice -> its parts, oldest first.
        self._slices: dict[int, list[_Part]] = {}
        tables = sorted(
            (*self._parsed(name, end), name, end) for name, end in state.window_tables()
        )
        for _, next_end, name, end in tables:
            self._slices.setdefault(end, []).append(_Part(name, end, next_end))
        self._serial = max([serial for serial, *_ in tables], default=0)
        self._next_end = self._least_next_end()
        if self._cumulates:  # version 0.1.0 kept all slices, and subtasks may have been merged
            parts = self._parts(sorted(self._slices))
            emitted = [part for part in parts if part.slice_end < part.next_end]
            for end in {part.next_end for part in emitted}:
                self._cumulate([part for part in emitted if part.next_end == end])

    def _new_name(self, next_end: int) -> str:
        self._serial += 1
        return f"{_SLICE}/{self._serial}/{next_end}"

    def _parsed(self, name: str, end: int) -> tuple[int, int]:
        """Return the serial number and the `next_end` of a table."""
        if name == _SLICE:
            first_end, _ = self._window_ends(end)
            return 0, first_end
        _, serial, next_end = name.split("/")
        return int(serial), int(next_end)

    def _parts(self, slice_ends: Iterable[int]) -> list[_Part]:
        return [part for end in slice_ends for part in self._slices.get(end, ())]

    def _least_next_end(self) -> int | None:
        return min([part.next_end for part in self._parts(self._slices)], default=None)

    def _first_slice(self, ends: Any) -> Any:
        """Return the end of the first slice of the cumulating windows that end at `ends`."""
        assert self._windows is not None, "cumulating windows must be assigned"
        return window_start(self._windows, ends) + self._step_ms

    def _cumulate(self, parts: list[_Part]) -> None:
        """Merge the parts of one cumulating window into its first slice."""
        contents, next_end = self.contents, parts[0].next_end
        assert isinstance(contents, Aggregates), "only aggregations assign windows"
        if parts[0].slice_end != (end := self._first_slice(next_end)):
            parts = [_Part(self._new_name(next_end), end, next_end), *parts]
            self._slices.setdefault(end, []).insert(0, parts[0])
        running = self.state.window(parts[0].table)
        for part in parts[1:]:
            items = self.state.window(part.table).items()
            while chunk := dict(islice(items, _GROUPS_MAX)):
                keys = list(chunk)
                values, owners, _ = _stored(running.get(keys), keys)
                owners = np.append(owners, np.arange(len(keys)))
                running.put(keys, contents.merged(Stored([*values, *chunk.values()], owners, keys)))
            self._drop(part)

    def _release(self, table: WindowTable, key_count_max: int) -> None:
        """Add the values of a table that may have collections to `released`.

        Args:
            key_count_max: An upper bound of the table's size, to choose between a scan and lookups.
        """
        large_keys = self.state.entries.owners  # the state keys that have collections
        values = self.state.window(table)
        if len(large_keys) > key_count_max:
            self.released += [value for key, value in values.items() if key in large_keys]
        elif large_keys:
            self.released += filter(None, values.get(list(large_keys)))

    def _drop(self, part: _Part) -> None:
        self.state.drop_window(part.table)
        self._slices[part.slice_end].remove(part)
        if not self._slices[part.slice_end]:
            del self._slices[part.slice_end]

    def _window_ends(self, end: Any) -> tuple[Any, Any]:
        """Return the ends of the first and the last window of a slice, or of an array of slices."""
        return (end, end) if self._windows is None else first_and_last_end(self._windows, end)

    def slice_ends(self, rows: Changelog) -> pa.Array:
        """Return the slice of each row in event time, by which a local aggregation groups rows."""
        times = rows.columns[self._times[0]]
        if self._windows is None:
            return times
        valid = non_null([times], rows.length)
        # The arbitrary number in a NULL slot becomes 0. Event time needs no `reached_ms`.
        local_ms = self.local_times(column_of(numbers(times) * valid), np.zeros(0, np.int64))
        return column_of(slice_end(self._windows, local_ms), valid=valid)

    def open_slice_ends(self, watermarks: Ints) -> Ints:
        """Return values that are equal only for watermarks that close the same windows."""
        horizons = self.horizons(watermarks)
        ends: Ints = horizons if self._windows is None else slice_end(self._windows, horizons)
        return ends

    def _table(self, end: int, next_end: int) -> WindowTable:
        """Return the table for the rows of a slice whose first open window ends at `next_end`."""
        parts = self._slices.setdefault(end, [])
        first_end, _ = self._window_ends(end)
        is_first = next_end == first_end
        # Parts are merged oldest first, so only the newest part keeps rows in arrival order.
        # The table with the plain name is the exception, because a slice can have only one.
        for part in parts if is_first else parts[-1:]:
            if part.next_end == next_end:
                return part.table
        parts.append(_Part(_SLICE if is_first else self._new_name(next_end), end, next_end))
        self._next_end = next_end if self._next_end is None else min(self._next_end, next_end)
        return parts[-1].table

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        windows = self._windows
        if windows is None or not self.changes.input_has_row_kind:
            self._assign(side, rows, reached_ms)
            return
        # A late retraction finds its row only if the windows that it has missed were emitted.
        _, starts = np.unique(slice_end(windows, self.horizons(reached_ms)), return_index=True)
        for run in np.split(np.arange(rows.length), np.sort(starts)[1:]):
            yield from self.advance(int(reached_ms[run[0]]))
            self._assign(side, rows.select(run), reached_ms[run])

    def _assign(self, side: int, rows: Changelog, reached_ms: Ints) -> None:
        """Add rows to their slices, unless they are late for all windows."""
        time = self._times[side]
        timed = np.flatnonzero(non_null([rows.columns[time]], rows.length))
        rows, reached_ms = rows.select(timed), reached_ms[timed]
        if self._windows is None:
            ends = numbers(rows.columns[time]) // 1000
        else:
            ends = slice_end(self._windows, self.local_times(rows.columns[time], reached_ms))
        first, last = self._window_ends(ends)
        horizons = self.horizons(reached_ms)
        # Hopping windows with gaps leave slices without windows, whose last end precedes the first.
        is_open = np.maximum(horizons, first - 1) < last
        # After a local aggregation, a row represents `sizes` input rows.
        self.late.inc(int(rows.sizes[~is_open & (first <= last)].sum()))
        accepted = np.flatnonzero(is_open)
        if len(accepted):
            next_ends = _first_open_ends(first, horizons, self._step_ms)
            if self._cumulates:
                ends = np.where(next_ends > first, self._first_slice(ends), ends)
            self._add(side, rows.select(accepted), ends[accepted], next_ends[accepted])

    def _add(self, side: int, rows: Changelog, ends: Ints, next_ends: Ints) -> None:
        """Add rows to their parts, with one read and one write per table."""
        keys, row_keys = self.keys(rows, side)
        parts, firsts = group_ids([column_of(ends), column_of(next_ends)], rows.length)
        tables = list(map(self._table, ends[firsts].tolist(), next_ends[firsts].tolist()))
        groups, keys_by_table = row_keys, [keys]
        if len(tables) > 1:
            groups, keys_by_table = _groups_by_table(parts, row_keys, keys)
        accesses = list(zip(map(self.state.window, tables), keys_by_table, strict=True))
        values = list(chain.from_iterable([state.get(keys) for state, keys in accesses]))
        stored = _stored(values, list(chain.from_iterable(keys_by_table)))
        added = iter(self.contents.added(stored, side, rows, groups))
        for state, table_keys in accesses:
            state.put(table_keys, list(islice(added, len(table_keys))))

    def next_due_ms(self) -> int | None:
        return None if self._next_end is None else self.timeline.last_ms(self._next_end)

    def is_silent(self, advanced_ms: int, watermark_ms: int) -> bool:
        """Return whether no window can end between the times, so the engine may keep buffering."""
        if self._windows is None or not self.in_event_time:
            return False
        # Every window ends at the end of a slice.
        next_end: int = slice_end(self._windows, self.horizon(advanced_ms))
        return self.horizon(watermark_ms) < next_end

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        """Emit the closed windows in the order of their ends.

        `_closed` yields consecutive windows, so that they share output batches. The loop here
        repeats only if `_closed` has stopped for a cumulating merge. Both loops delete slices, and
        keep `slice_ends` equal to `sorted(self._slices)` without sorting all slices again.

        The invariants hold only once this generator is exhausted. The engine ensures that before
        any other call or snapshot, and `results` exhausts `_closed`.
        """
        horizon = self.horizon(time_ms)
        if self._next_end is None or self._next_end > horizon:
            return
        slice_ends = sorted(self._slices)
        advanced: dict[int, None] = {}
        while parts := self._next_window(slice_ends, horizon):
            if self._must_cumulate(parts):
                self._cumulate(parts)
                # The merge has removed slices up to the window's end, and may have added the first.
                count = bisect_right(slice_ends, end := parts[0].next_end)
                candidates = {*slice_ends[:count], self._first_slice(end)}
                slice_ends[:count] = sorted(candidates & self._slices.keys())
            yield from self.results(self._closed(slice_ends, horizon, advanced))
        self._rename(self._parts(advanced))
        self._next_end = self._least_next_end()

    def _next_window(self, slice_ends: list[int], horizon: int) -> list[_Part]:
        """Return the parts with the least `next_end`, unless their window is still open."""
        if not slice_ends:
            return []
        # No window ends before its slices, so the earliest slice limits the search.
        end_max = min(part.next_end for part in self._slices[slice_ends[0]])
        candidates = self._parts(slice_ends[: bisect_right(slice_ends, end_max)])
        end = min(part.next_end for part in candidates)
        return [part for part in candidates if part.next_end == end] if end <= horizon else []

    def _must_cumulate(self, parts: list[_Part]) -> bool:
        """Return whether a cumulating window has any part other than its running result."""
        return self._cumulates and (
            len(parts) > 1 or parts[0].slice_end != self._first_slice(parts[0].next_end)
        )

    def _closed(
        self, slice_ends: list[int], horizon: int, advanced: dict[int, None]
    ) -> Iterator[Closed]:
        """Yield the groups of the windows up to `horizon`, and advance or delete their parts.

        The iteration stops before a window that needs `_cumulate`. That merge mutates values that
        were yielded, so their results must be emitted first.

        Args:
            slice_ends: The sorted keys of `_slices`, from which deleted slices are removed.
            advanced: An ordered set that receives the slice end of each part.
        """
        while (parts := self._next_window(slice_ends, horizon)) and not self._must_cumulate(parts):
            end = parts[0].next_end
            start = end if self._windows is None else window_start(self._windows, end)
            key_count = 0
            for values in self.state.values_by_key([part.table for part in parts]):
                key_count += 1
                yield start, end, values
            for part in parts:
                part.next_end += self._step_ms
                advanced[part.slice_end] = None
                _, last_end = self._window_ends(part.slice_end)
                if part.next_end > last_end:
                    self._release(part.table, key_count)
                    self._drop(part)
                    if part.slice_end not in self._slices:
                        slice_ends.remove(part.slice_end)

    def _rename(self, parts: list[_Part]) -> None:
        """Record the `next_end` of parts in the names of their tables."""
        for part in parts:
            first_end, _ = self._window_ends(part.slice_end)
            if part.next_end != first_end:
                name = self._new_name(part.next_end)
                self.state.rename_window(part.table, name)
                part.name = name

    def check_invariants(self) -> None:
        """Assert the invariants of the class docstring. Only tests call this method."""
        parts = self._parts(self._slices)
        tables = sorted(part.table for part in parts)
        assert tables == sorted(self.state.window_tables()), "the parts do not match the tables"
        for part in parts:
            _, saved_end = self._parsed(part.name, part.slice_end)
            assert saved_end == part.next_end, "the name of a table is stale"
            first_end, last_end = self._window_ends(part.slice_end)
            window_ends = range(first_end, last_end + 1, self._step_ms)
            assert part.next_end in window_ends, "a part waits for a window without its slice"
        assert self._next_end == self._least_next_end(), "the end of the next window is stale"
        values = [value for table in tables for _, value in self.state.window(table).items()]
        self.contents.check_invariants(values)


@dataclass(slots=True)
class _Session:
    """A session while a batch is processed.

    Attributes:
        values: The state values of the stored sessions that were merged into this session.
        rows: The positions of the batch's rows that belong to this session.
    """

    start: int
    end: int
    values: list[Any]
    rows: list[int]

    def absorb(self, others: list[_Session]) -> None:
        for other in others:
            self.start, self.end = min(self.start, other.start), max(self.end, other.end)
            self.values += other.values
            self.rows += other.rows


class SessionWindows(WindowFunction):
    """Session windows, which close after a gap of inactivity of their key.

    As in Flink, a row has the window from its time to its time plus the gap. That window merges
    with all open sessions that it overlaps or touches. With a gap of 10, a row at 10 merges the
    sessions [0, 10) and [20, 30) into [0, 30). A row is late if it finds no open session and its
    own window has closed.

    The state "sessions" has a tuple of `StoredSession`s per key. A key with many sessions has the
    handle of a `SortedMap` from each end to its session instead. A batch reads only the sessions
    of that tree that its rows touch.

    Invariants after `advance`:

    1. The sessions of a key are sorted, and neither overlap nor touch. Each lasts at least the gap.
    2. A key has a timer, in local time, at or before its earliest end. Extending a session does not
       move the timer. Each timer that fires registers the next timer of its key.

    Args:
        time: The field with the time.
        arguments: See `WindowFunction`.
    """

    def __init__(self, gap_ms: int, time: int, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._gap_ms = gap_ms
        self._time = time

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._sessions = state.values("sessions")
        self._timers = state.timers()

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        timed = np.flatnonzero(non_null([rows.columns[self._time]], rows.length))
        rows, reached_ms = rows.select(timed), reached_ms[timed]
        keys, row_keys = self.keys(rows)
        times = self.local_times(rows.columns[self._time], reached_ms).tolist()
        horizons = self.horizons(reached_ms).tolist()
        stored = self._sessions.get(keys)
        sessions_by_key: list[list[_Session]] = []
        trees: dict[int, SortedMap] = {}
        for index, members in enumerate(rows_by_group(row_keys, len(keys))):
            if type(old := stored[index]) is Handle:
                trees[index] = tree = SortedMap(self.state.entries, old)
                arrivals = {(times[row], horizons[row]) for row in members}
                old = stored[index] = self._touched(tree, arrivals)
            sessions = [_Session(start, end, [value], []) for start, end, value in old or ()]
            self._assign(sessions, members, times, horizons)
            sessions_by_key.append(sessions)

        changed = [session for sessions in sessions_by_key for session in sessions if session.rows]
        if not changed:
            self.late.inc(rows.length)
            return iter(())
        key_indices = row_keys[[session.rows[0] for session in changed]].tolist()
        self._add(changed, [keys[index] for index in key_indices], side, rows)
        self._store(keys, stored, sessions_by_key, trees)
        return iter(())

    def _touched(self, tree: SortedMap, rows: Iterable[tuple[int, int]]) -> list[StoredSession]:
        """Return the sessions that rows with these times and horizons can join, by end."""
        touched = {}
        for time_ms, horizon in rows:
            for session in tree.values(tree.position(max(time_ms, horizon + 1))):
                start, end, _ = session
                if start > time_ms + self._gap_ms:
                    break
                touched[end] = session
        sessions = sorted(touched.values(), key=_end_of)
        # Adding rows mutates the values, to which a running snapshot may refer.
        return deepcopy(sessions) if self.state.entries.is_shared else sessions

    def _assign(
        self, sessions: list[_Session], rows: list[int], times: list[int], horizons: list[int]
    ) -> None:
        """Add the rows of a key to its sessions, which are ordered by end, unless they are late."""
        gap_ms = self._gap_ms
        for row in rows:
            start, horizon = times[row], horizons[row]
            end = start + gap_ms
            # Most rows extend the last session, which needs no search.
            if (
                sessions
                and (last := sessions[-1]).end > horizon
                and last.start <= start <= last.end
            ):
                last.rows.append(row)
                if end > last.end:
                    last.end = end
                continue
            # The row touches `sessions[first:stop]`. A session that had closed when the row arrived
            # is skipped, and is emitted after this batch.
            stop = first = bisect_right(sessions, max(start - 1, horizon), key=_session_end)
            while stop < len(sessions) and sessions[stop].start <= end:
                stop += 1
            window = _Session(start, end, [], [row])
            if first < stop:
                sessions[first].absorb([*sessions[first + 1 : stop], window])
                del sessions[first + 1 : stop]
            elif end > horizon:
                sessions.insert(first, window)

    def _add(self, sessions: list[_Session], keys: list[Any], side: int, rows: Changelog) -> None:
        """Combine each session's values and rows into one value. The other rows count as late."""
        session_ids = np.arange(len(sessions))
        members = [session.rows for session in sessions]
        groups = np.full(rows.length, -1, np.int64)
        groups[list(chain.from_iterable(members))] = session_ids.repeat(list(map(len, members)))
        accepted = np.flatnonzero(groups >= 0)
        self.late.inc(rows.length - len(accepted))  # sessions have no local aggregation
        values = [value for session in sessions for value in session.values]
        owners = session_ids.repeat([len(session.values) for session in sessions])
        stored = Stored(values, owners, keys)
        values = self.contents.added(stored, side, rows.select(accepted), groups[accepted])
        for session, value in zip(sessions, values, strict=True):
            session.values = [value]

    def _store(
        self,
        keys: list[Any],
        loaded: list[Any],
        sessions_by_key: list[list[_Session]],
        trees: dict[int, SortedMap],
    ) -> None:
        """Replace the `loaded` sessions of each key, and add a timer if the first ends earlier."""
        updated: list[Any] = [
            tuple([(session.start, session.end, session.values[0]) for session in sessions]) or None
            for sessions in sessions_by_key
        ]
        size_max = inline_max(self.state.entries, is_scanned=True)
        for index, (key, old, new) in enumerate(zip(keys, loaded, sessions_by_key, strict=True)):
            # For a tree, `old` and `new` have only the touched sessions, so an earlier timer may
            # exist. A redundant timer is harmless, because `_split` checks the ends.
            if new and (not old or new[0].end < _end_of(old[0])):
                self._timers.add(new[0].end, key)
            if index in trees or len(new) > size_max:
                tree = trees.get(index) or SortedMap(self.state.entries)
                for session in old if index in trees else ():
                    tree.pop(_end_of(session))
                for session in updated[index] or ():
                    tree.put(_end_of(session), session)
                updated[index] = tree.save(key)
        self._sessions.put(keys, updated)

    def next_due_ms(self) -> int | None:
        end = self._timers.next_ms()
        return None if end is None else self.timeline.last_ms(end)

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        return self.results(self._closed(self.horizon(time_ms)))

    def _closed(self, horizon: int) -> Iterator[Closed]:
        """Yield and remove the sessions up to `horizon`."""
        large_keys = self.state.entries.owners  # the state keys that have collections
        while timers := list(islice(self._timers.due(horizon), _GROUPS_MAX)):
            keys = list(dict.fromkeys([key for _, key, _ in timers]))
            closed: list[Closed] = []
            remaining = []
            for key, sessions in zip(keys, self._sessions.get(keys), strict=True):
                ended, rest = self._split(key, sessions or (), horizon)
                closed += [(start, end, (value,)) for start, end, value in ended]
                remaining.append(rest)
                if key in large_keys:
                    self.released += ended
            self._sessions.put(keys, remaining)
            yield from sorted(closed, key=_end_of)

    def _split(self, key: Any, sessions: Any, horizon: int) -> tuple[Sequence[Any], Any]:
        """Return closed sessions of a key and its remaining state, and register the next timer."""
        if type(sessions) is not Handle:
            if (count := bisect_right(sessions, horizon, key=_end_of)) < len(sessions):
                self._timers.add(_end_of(sessions[count]), key)
            return sessions[:count], sessions[count:] or None
        tree = SortedMap(self.state.entries, sessions)
        ended = list(islice(tree.values(), min(tree.position(horizon + 1), _GROUPS_MAX)))
        for session in ended:
            tree.pop(_end_of(session))
        if not tree:
            drop_collections(self.state.entries, [tree.save(key)])
            return ended, None
        next_end, _ = tree.item(0)
        self._timers.add(next_end, key)
        return ended, tree.save(key)

    def check_invariants(self) -> None:
        """Assert the invariants of the class docstring. Only the earliest timer is visible."""
        timer_ms = self._timers.next_ms()
        values, tree_addresses = [], []
        for _, sessions in list(self._sessions.items()):
            if type(sessions) is Handle:
                tree = SortedMap(self.state.entries, sessions)
                tree.check_invariants()
                if tree.address is not None:
                    tree_addresses.append(tree.address)
                sessions = list(tree.values())
            assert all(end - start >= self._gap_ms for start, end, _ in sessions), "short session"
            for (_, end, _), (next_start, _, _) in pairwise(sessions):
                assert end < next_start, "two sessions were not merged"
            assert timer_ms is not None and timer_ms <= _end_of(sessions[0]), "a timer is missing"
            values += [value for _, _, value in sessions]
        self.contents.check_invariants(values, tree_addresses)
