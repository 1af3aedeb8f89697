"""Windows of queries: which there are, and aggregates by key and window.

Times are in ms. Where a column is a TIMESTAMP_LTZ, windows begin and end by local time.

A window that moves by less than its length is made of *slices*, which do not overlap: a record
counts in one slice, and a window's result is that of its slices together. (Li et al., "No pane, no
gain", SIGMOD Record 34(1), 2005; Flink calls them so, too.)
"""

from __future__ import annotations

import datetime
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.table.functions.temporal import EPOCH, MILLISECOND, from_local, to_local
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.runtime.operators.aggregation import Aggregator, Partial
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    key_fields,
)

if TYPE_CHECKING:
    import pyarrow as pa

_LAST: Final = datetime.timedelta(milliseconds=1)

#: The size of the cache of windows' columns. All keys have the same windows, so the columns are
#: made once.
_WINDOWS_KNOWN: Final = 4_096


def to_ms(time: datetime.datetime) -> int:
    """Milliseconds since 1970."""
    return (time - EPOCH) // MILLISECOND


def to_time(time_ms: int) -> datetime.datetime:
    """The time so many milliseconds after 1970."""
    return EPOCH + datetime.timedelta(milliseconds=time_ms)


class Timeline:
    """The times by which windows go.

    Args:
        zone: by whose clocks windows begin and end; None: the times are local ones already.
    """

    def __init__(self, zone: str | None) -> None:
        zone_info = None if zone is None else time_zone(zone)
        self._zone = None if zone_info is datetime.UTC else zone_info

    @property
    def is_utc(self) -> bool:
        """Whether clocks show the times as they are."""
        return self._zone is None

    def local_ms(self, time: datetime.datetime) -> int:
        """A column's time, as clocks show it."""
        return to_ms(time if self._zone is None else to_local(time, self._zone))

    def timer_ms(self, local_ms: int) -> int:
        """The point in time at which clocks show this."""
        if self._zone is None:
            return local_ms
        return to_ms(from_local(to_time(local_ms), self._zone))

    def shown_ms(self, time_ms: int) -> tuple[int, int]:
        """What clocks show at a point in time: the first and the last, for they may jump then."""
        if self._zone is None:
            return time_ms, time_ms
        before, after = [to_local(to_time(one), self._zone) for one in (time_ms - 1, time_ms)]
        return to_ms(before) + 1, to_ms(after)

    def columns(self, start_ms: int, end_ms: int) -> Record:
        """`window_start`, `window_end` and `window_time` of a window."""
        return _window_columns(self, start_ms, end_ms)


@lru_cache(_WINDOWS_KNOWN)
def _window_columns(timeline: Timeline, start_ms: int, end_ms: int) -> Record:
    return to_time(start_ms), to_time(end_ms), to_time(timeline.timer_ms(end_ms)) - _LAST


def _first_and_last_end(windows: Windows, slice_end_ms: Any) -> tuple[Any, Any]:
    """When the first and the last window end that a slice is in, or that many slices are in.

    The others are between them, a step from one to the next.
    """
    size, step, offset = windows.size_ms, windows.step_ms, windows.offset_ms
    if windows.kind == "HOP":
        slice_start = slice_end_ms - windows.slice_ms
        first = slice_end_ms + (offset + size - slice_end_ms) % step
        return first, slice_start - (slice_start - offset) % step + size
    return slice_end_ms, slice_end_ms - 1 - (slice_end_ms - 1 - offset) % size + size


def window_ends(windows: Windows, slice_end_ms: int) -> range:
    """The ends of all windows that a slice is in."""
    first, last = _first_and_last_end(windows, slice_end_ms)
    return range(first, last + 1, windows.step_ms)


def window_start(windows: Windows, end_ms: Any) -> Any:
    """The beginning of the window that ends then, or of many."""
    if windows.kind == "CUMULATE":
        return end_ms - 1 - (end_ms - 1 - windows.offset_ms) % windows.size_ms
    return end_ms - windows.size_ms


def slice_end(windows: Windows, time_ms: Any) -> Any:
    """The end of the slice that a time is in, or of many."""
    length = windows.slice_ms
    return time_ms - (time_ms - windows.offset_ms) % length + length


class WindowAssignment:
    """Gives each row once for each window that it is in: a calculation as `Calculation` is one.

    Args:
        time: the column that windows go by; a row without it is in none.
        zone: see `Timeline`.
        width: how many columns a row has. Those of its window come behind them, and then its kind,
            if it has one.
        output_type: the type of the records that are made.
    """

    passes = None
    #: None, as for calculations that read all columns: every column is passed on.
    fields = None
    functions: Sequence[Any] = ()

    def __init__(
        self,
        windows: Windows,
        time: int,
        zone: str | None,
        width: int,
        output_type: TypeInformation,
    ) -> None:
        self._windows = windows
        self._time = time
        self._timeline = Timeline(zone)
        self._width = width
        self.output_type = output_type

    @property
    def knows_columns(self) -> bool:
        """Whether it can be carried out on columns: what clocks show only Python knows."""
        return self._timeline.is_utc

    def project(self, records: Sequence[Record]) -> list[Record]:
        """The records with their windows' columns."""
        windows, timeline, time, width = self._windows, self._timeline, self._time, self._width
        rows = []
        for record in records:
            if record[time] is None:
                continue
            for end in window_ends(windows, slice_end(windows, timeline.local_ms(record[time]))):
                window = timeline.columns(window_start(windows, end), end)
                rows.append((*record[:width], *window, *record[width:]))
        return rows

    def of_columns(self, batch: pa.RecordBatch) -> tuple[pa.RecordBatch, None]:
        """The same for a batch of columns."""
        import numpy as np
        import pyarrow as pa

        from flowyarn.records.arrow import arrow_schema

        if batch.column(self._time).null_count:
            batch = batch.filter(batch.column(self._time).is_valid())
        moments = batch.column(self._time).cast(pa.timestamp("us")).cast(pa.int64()).to_numpy()
        windows = self._windows
        first, last = _first_and_last_end(windows, slice_end(windows, moments // 1000))
        counts = (last - first) // windows.step_ms + 1
        ends = first
        if (counts != 1).any():
            rows = np.repeat(np.arange(len(counts)), counts)
            before = np.repeat(np.cumsum(counts) - counts, counts)
            ends = first[rows] + (np.arange(len(rows)) - before) * windows.step_ms
            batch = batch.take(pa.array(rows))
        columns = [
            pa.array(one * 1000).cast(pa.timestamp("us"))
            for one in (window_start(windows, ends), ends, ends - 1)
        ]
        given = batch.columns
        arrays = [*given[: self._width], *columns, *given[self._width :]]
        return pa.RecordBatch.from_arrays(arrays, schema=arrow_schema(self.output_type)), None


class WindowQueryFunction(QueryFunction, ABC):
    """What a query has of each event-time window, by key: for a `WindowTablesSpec`."""

    _timeline: Timeline

    def last_ms(self, end_ms: int) -> int:
        """The last moment of a window: when the watermark has come so far, it is over."""
        return self._timeline.timer_ms(end_ms) - 1

    @abstractmethod
    def ends(self, records: Sequence[Record], side: int) -> Sequence[int | None]:
        """The end of the window that each record of an input is in; None: it is in none."""

    @abstractmethod
    def add(self, held: dict[Any, Any], records: list[tuple[Any, Record]], side: int) -> None:
        """Add records of an input, each behind its key, to what keys have of a window."""

    @abstractmethod
    def results(self, end_ms: int, held: Iterable[tuple[Any, Any]]) -> Iterator[Record]:
        """The results of a window that is over, from what each key has of it."""


class _Aggregation(QueryFunction):
    """Base of aggregations by key and window.

    Args:
        keys: fields of the records, without those of the window.
        time: the field that windows go by.
        zone: see `Timeline`.
    """

    def __init__(
        self,
        keys: tuple[int, ...],
        aggregates: tuple[Aggregate, ...],
        time: int,
        zone: str | None,
        changes: ChangelogSpec,
    ) -> None:
        self._keys = keys
        self._aggregates = aggregates
        self._time = time
        self._timeline = Timeline(zone)
        self._changes = changes
        self.only_reads = all(aggregate.function is None for aggregate in aggregates)

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user's functions."""
        self._aggregator = Aggregator(self._aggregates, self._changes.input_has_row_kind)
        self._aggregator.open(runtime_context)

    def close(self) -> None:
        """Close the user's functions."""
        self._aggregator.close()

    def _results(
        self, start_ms: int, end_ms: int, held: Iterable[tuple[Any, Any]]
    ) -> Iterator[Record]:
        """What a window gives, from the group of each key; one without rows gives none."""
        window, count = self._timeline.columns(start_ms, end_ms), len(self._keys)
        for key, group in held:
            if group[0]:
                yield (*key_fields(key, count), *window, *self._aggregator.results(group))


class TumblingAggregation(_Aggregation, WindowQueryFunction):
    """Windows of event time that do not overlap; see `_Aggregation`."""

    def __init__(self, windows: Windows, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._windows = windows

    def ends(self, records: Sequence[Record], side: int) -> list[int | None]:
        windows, time, local_ms = self._windows, self._time, self._timeline.local_ms
        return [
            record.end_ms
            if type(record) is Partial
            else None
            if record[time] is None
            else slice_end(windows, local_ms(record[time]))
            for record in records
        ]

    def add(self, held: dict[Any, Any], records: list[tuple[Any, Record]], side: int) -> None:
        aggregator, takes_back = self._aggregator, self._changes.takes_back
        for key, record in records:
            group = held.get(key)
            if type(record) is Partial:
                held[key] = (
                    aggregator.merged([group, record.group]) if group else list(record.group)
                )
                continue
            if group is None:
                group = held[key] = aggregator.start()
            if takes_back(record):
                aggregator.retract(group, record)
            else:
                aggregator.add(group, record)

    def results(self, end_ms: int, held: Iterable[tuple[Any, Any]]) -> Iterator[Record]:
        return self._results(window_start(self._windows, end_ms), end_ms, held)


class _Windowed(_Aggregation, KeyedProcessFunction):
    """Base of aggregations whose windows have timers.

    Args:
        in_event_time: windows end by event time, or by the clock.
        arguments: see `_Aggregation`.
    """

    def __init__(self, in_event_time: bool, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._in_event_time = in_event_time

    def open(self, runtime_context: RuntimeContext) -> None:
        super().open(runtime_context)
        self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def _now(self, ctx: KeyedProcessFunction.Context) -> int:
        timers = ctx.timer_service()
        if self._in_event_time:
            return timers.current_watermark()
        return timers.current_processing_time()

    def _ask(self, ctx: KeyedProcessFunction.Context, end_ms: int) -> None:
        """Ask for `on_timer` when the window is over."""
        timers, due_ms = ctx.timer_service(), self._timeline.timer_ms(end_ms) - 1
        if self._in_event_time:
            timers.register_event_time_timer(due_ms)
        else:
            timers.register_processing_time_timer(due_ms)

    def _count(self, group: list[Any], value: Record) -> None:
        if self._changes.takes_back(value):
            self._aggregator.retract(group, value)
        else:
            self._aggregator.add(group, value)


class SlicedAggregation(_Windowed):
    """Tumbling, sliding and cumulative windows."""

    def __init__(self, windows: Windows, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._windows = windows

    def open(self, runtime_context: RuntimeContext) -> None:
        super().open(runtime_context)
        #: State: end of a slice -> the group of its rows.
        self._slices = runtime_context.get_map_state(self._changes.map_state("slices"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        if type(value) is Partial:
            end = value.end_ms
        elif value[self._time] is None:
            return
        else:
            end = slice_end(self._windows, self._timeline.local_ms(value[self._time]))
        group = self._slices.get(end)
        if group is None:
            if self._changes.at_end:
                at_end(ctx)
            else:
                now = self._now(ctx)
                ends = window_ends(self._windows, end)
                left = (one for one in ends if self._timeline.timer_ms(one) - 1 > now)
                open_end = next(left, None)
                if open_end is None:
                    self._late.inc()  # the row is late for all of its windows
                    return
                self._ask(ctx, open_end)
            group = self._aggregator.start()
        if type(value) is Partial:
            group = self._aggregator.merged([group, value.group])
        else:
            self._count(group, value)
        self._slices.put(end, group)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> list[Record]:
        """Give the result of a window that is over, in a batch those of all; forget old slices."""
        windows, key, slices = self._windows, ctx.get_current_key(), sorted(self._slices.keys())
        if self._changes.at_end:
            groups = {one: self._slices.get(one) for one in slices}
            self._slices.clear()
            all_ends = sorted({end for one in slices for end in window_ends(windows, one)})
            return [row for end in all_ends for row in self._result(key, end, groups)]
        first, last = self._timeline.shown_ms(timestamp + 1)
        groups = {one: self._slices.get(one) for one in slices if one <= last}
        left = [one for one in slices if window_ends(windows, one)[-1] > last]
        for one in slices[: len(slices) - len(left)]:
            self._slices.remove(one)
        if left:
            self._ask(
                ctx,
                next(
                    window_end for window_end in window_ends(windows, left[0]) if window_end > last
                ),
            )
        over = {last}
        if first < last:
            ends = {end for one in groups for end in window_ends(windows, one)}
            over = {end for end in ends if first <= end <= last}
        return [row for end in sorted(over) for row in self._result(key, end, groups)]

    def _result(self, key: Any, end: int, groups: dict[int, Any]) -> Iterable[Record]:
        """The result of the window that ends then, from its slices."""
        start = window_start(self._windows, end)
        inside = [group for one, group in groups.items() if start < one <= end]
        return self._results(start, end, [(key, self._aggregator.merged(inside))]) if inside else ()


class SessionAggregation(_Windowed):
    """Sessions: windows that end when nothing came for some time."""

    def __init__(self, gap_ms: int, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._gap_ms = gap_ms

    def open(self, runtime_context: RuntimeContext) -> None:
        super().open(runtime_context)
        #: State: the open sessions, each as (start, end, group).
        self._sessions = runtime_context.get_state(self._changes.value_state("sessions"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        """Count the record in its session, which may join others."""
        if value[self._time] is None:
            return
        start = self._timeline.local_ms(value[self._time])
        end = start + self._gap_ms
        sessions = self._sessions.value() or []
        joined = [session for session in sessions if session[0] <= end and start <= session[1]]
        if not joined and self._timeline.timer_ms(end) - 1 <= self._now(ctx):
            self._late.inc()  # the row is too late to begin a session
            return
        group = self._joined([one[2] for one in joined], value)
        start, end = (
            min([start, *[one[0] for one in joined]]),
            max([end, *[one[1] for one in joined]]),
        )
        sessions = [session for session in sessions if session not in joined]
        self._sessions.update([*sessions, (start, end, group)])
        self._ask(ctx, end)

    def _joined(self, groups: list[Any], value: Record) -> Any:
        """The groups of sessions that a record joins as one, with the record."""
        group = self._aggregator.merged(groups or [self._aggregator.start()])
        self._count(group, value)
        return group

    def on_timer(
        self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext
    ) -> Iterator[Record]:
        now = self._timeline.local_ms(to_time(timestamp + 1))
        sessions = self._sessions.value() or []
        ended = sorted(
            [session for session in sessions if session[1] <= now], key=lambda one: one[1]
        )
        left = [session for session in sessions if session[1] > now]
        if not ended:
            return
        if left:
            self._sessions.update(left)
        else:
            self._sessions.clear()
        for start, end, group in ended:
            yield from self._ended(ctx.get_current_key(), start, end, group)

    def _ended(self, key: Any, start: int, end: int, group: Any) -> Iterable[Record]:
        """The result of a session."""
        return self._results(start, end, [(key, group)])


class SessionRows(SessionAggregation):
    """Gives each record with its session, when that is over: nobody knows it before."""

    def open(self, runtime_context: RuntimeContext) -> None:
        super().open(runtime_context)
        #: State: time in ms -> the records that wait for the end of their session.
        self._rows = runtime_context.get_map_state(self._changes.map_state("rows"))

    def _joined(self, groups: list[Any], value: Record) -> None:
        time = self._timeline.local_ms(value[self._time])
        self._rows.put(time, [*(self._rows.get(time) or []), value])

    def _ended(self, key: Any, start: int, end: int, group: Any) -> Iterator[Record]:
        window = self._timeline.columns(start, end)
        for time in sorted([one for one in self._rows if start <= one < end]):
            for record in self._rows.get(time) or []:
                yield record + window
            self._rows.remove(time)


class WindowGroupAggregation(_Windowed):
    """Windows that rows have already: their end is in the field `time`, their start before it."""

    def open(self, runtime_context: RuntimeContext) -> None:
        super().open(runtime_context)
        #: State: end of windows -> (start -> group), since several sessions may end together.
        self._groups = runtime_context.get_map_state(self._changes.map_state("windows"))

    def _ending(self, end: int) -> dict[int, list[Any]]:
        """The groups of the windows that end then, by their start."""
        held = self._groups.get(end) or {}
        # Version 0.1.0 of flowyarn kept a single (start, group) pair.
        return dict([held]) if isinstance(held, tuple) else held

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        start, end = to_ms(value[self._time - 1]), to_ms(value[self._time])
        groups = self._ending(end)
        if not groups:
            if self._timeline.timer_ms(end) - 1 <= self._now(ctx):
                return
            self._ask(ctx, end)
        if start not in groups:
            groups[start] = self._aggregator.start()
        self._count(groups[start], value)
        self._groups.put(end, groups)

    def on_timer(
        self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext
    ) -> Iterator[Record]:
        """Windows are over: those of an end, or of several where clocks jump."""
        first, last = self._timeline.shown_ms(timestamp + 1)
        for end in sorted([one for one in self._groups if first <= one <= last]):
            groups = self._ending(end)
            self._groups.remove(end)
            for start, group in sorted(groups.items()):
                yield from self._results(start, end, [(ctx.get_current_key(), group)])


def aggregation(windows: Windows | None, *arguments: Any) -> KeyedProcessFunction:
    """What aggregates by windows; None: by those that rows have. For the others see `_Windowed`."""
    if windows is None:
        return WindowGroupAggregation(*arguments)
    if windows.kind == "SESSION":
        return SessionAggregation(windows.size_ms, *arguments)
    return SlicedAggregation(windows, *arguments)
