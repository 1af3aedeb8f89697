"""Rows in an order: the first ones of each key, latest rows, and sorting."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from operator import itemgetter
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.table.functions.not_a_number import place_of
from flowyarn.table.plan.ordering import Order
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
)
from flowyarn.table.runtime.operators.windows import Timeline, to_ms


class _Reversed:
    """A value that is less where others are greater."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __lt__(self, other: _Reversed) -> bool:
        return bool(other.value < self.value)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Reversed) and bool(self.value == other.value)

    __hash__ = None  # type: ignore[assignment]


def sort_key(order: tuple[Order, ...]) -> Callable[[Record], tuple[Any, ...]]:
    """What rows are compared by."""

    def key(row: Record) -> tuple[Any, ...]:
        parts: list[Any] = []
        for one in order:
            value = row[one.column]
            if value is None:
                parts.append((0 if one.nulls_first else 4, None))
            elif value != value:  # SQL sorts NaN behind all other numbers
                parts.append((1 if one.descending else 3, None))
            else:
                parts.append((2, _Reversed(value) if one.descending else value))
        return tuple(parts)

    return key


def _float_of(column: int) -> Callable[[Record], tuple[bool, float]]:
    """What rows are compared by in a column that may have NaN, the greatest of all values."""

    def key(row: Record) -> tuple[bool, float]:
        value = row[column]
        return value != value, value

    return key


def in_order(rows: list[Record], order: tuple[Order, ...]) -> list[Record]:
    """Rows sorted; those that are equal in the order stay as they are."""
    for one in reversed(order):
        value = itemgetter(one.column)
        known = [row for row in rows if value(row) is not None]
        unknown = [row for row in rows if value(row) is None] if len(known) < len(rows) else []
        is_float = float in map(type, map(value, known))
        known.sort(key=_float_of(one.column) if is_float else value, reverse=one.descending)
        rows = unknown + known if one.nulls_first else known + unknown
    return rows


class BatchSort(QueryFunction, KeyedProcessFunction):
    """Keeps the rows of a key until the input has ended, then gives them in order.

    Args:
        first, last, numbered, latest_first: as in `TopNFunction`.
    """

    def __init__(
        self,
        order: tuple[Order, ...],
        changes: ChangelogSpec,
        first: int = 1,
        last: int | None = None,
        numbered: bool = False,
        latest_first: bool = False,
    ) -> None:
        self._order = order
        self._changes = changes
        self._places = slice(first - 1, last)
        self._numbered = numbered
        self._latest_first = latest_first

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = runtime_context.get_list_state(self._changes.list_state("rows"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        self._rows.add(value)
        at_end(ctx)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        rows = list(self._rows)
        self._rows.clear()
        return self.results(rows)

    def results(self, rows: list[Record]) -> list[Record]:
        """What becomes of a key's rows."""
        rows = in_order(rows[::-1] if self._latest_first else rows, self._order)[self._places]
        if not self._numbered:
            return rows
        return [(*row, place) for place, row in enumerate(rows, start=self._places.start + 1)]


class TopNFunction(QueryFunction, KeyedProcessFunction):
    """Keeps the rows of a key from one place to another in an order.

    Args:
        first, last: places from 1 on; `last` None: all behind the first.
        numbered: rows are given with their place.
        latest_first: of equal rows the later one stands first.
        window_end: the field that says when the key's window ends: then its rows come, and not
            before. None: there is no window.
        zone: by whose clocks it does; see `Timeline`.
    """

    def __init__(
        self,
        order: tuple[Order, ...],
        first: int,
        last: int | None,
        numbered: bool,
        latest_first: bool,
        window_end: int | None,
        changes: ChangelogSpec,
        zone: str | None = None,
    ) -> None:
        self._order = order
        self._first = first
        self._last = last
        self._numbered = numbered
        self._latest_first = latest_first
        self._window_end = window_end
        self._timeline = Timeline(zone)
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._sort_key = sort_key(self._order)
        self._rows = runtime_context.get_state(self._changes.value_state("rows"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        """Put the row into its place, or take it out."""
        changes = self._changes
        row = changes.without_kind(value)
        rows = self._rows.value() or []
        if self._window_end is not None:
            due_ms = self._timeline.timer_ms(to_ms(row[self._window_end])) - 1
            if due_ms <= ctx.timer_service().current_watermark():
                return None
            ctx.timer_service().register_event_time_timer(due_ms)
        elif changes.at_end and not rows:
            at_end(ctx)
        before = len(rows)
        removes = changes.takes_back(value)
        if removes:
            place = place_of(row, rows)
            if place < 0:
                return None  # the row's state has expired, so its change is dropped
            after = rows[:place] + rows[place + 1 :]
        else:
            bisect = bisect_left if self._latest_first else bisect_right
            place = bisect(rows, self._sort_key(row), key=self._sort_key)
            if place == self._last and not changes.input_has_row_kind:
                return None  # the row is behind all places that count
            after = [*rows[:place], row, *rows[place:]]
        kept = after if changes.input_has_row_kind else after[: self._last]
        if kept:
            self._rows.update(kept)
        else:
            self._rows.clear()
        if changes.at_end or self._window_end is not None:
            return None
        if not changes.output_has_row_kind:  # without updates rows are only added, never replaced
            return [row] if place >= self._first - 1 and len(after) > before else None
        if self._numbered:
            return self._moved(rows, after, place)
        return self._exchanged(rows, after)

    def _exchanged(self, before: list[Record], after: list[Record]) -> list[Record]:
        """The row that is no longer among those that count, and the one that is now."""
        first, last = self._first - 1, self._last
        old, new = before[first:last], after[first:last]
        start = 0
        while start < min(len(old), len(new)) and old[start] is new[start]:
            start += 1
        end = 0
        while end < min(len(old), len(new)) - start and old[-1 - end] is new[-1 - end]:
            end += 1
        gone, come = old[start : len(old) - end], new[start : len(new) - end]
        # If the lists differ by more than one row, the rows between have moved by one place: only
        # the first and the last have changed.
        if len(gone) > 1 or len(come) > 1:
            if gone[1:] == come[:-1]:
                gone, come = gone[:1], come[-1:]
            else:
                gone, come = gone[-1:], come[:1]
        if gone == come:
            return []
        if last == self._first and gone and come:
            return self._changes.update(gone[0], come[0])
        return [(*row, DELETE) for row in gone] + [(*row, INSERT) for row in come]

    def _moved(self, before: list[Record], after: list[Record], place: int) -> list[Record]:
        """The rows whose place is another one now."""
        last = max(len(before), len(after)) if self._last is None else self._last
        changes: list[Record] = []
        for index in range(max(place, self._first - 1), last):
            old = before[index] if index < len(before) else None
            new = after[index] if index < len(after) else None
            if old is None and new is None:
                break
            changes += self._changes.update(
                None if old is None else (*old, index + 1),
                None if new is None else (*new, index + 1),
            )
        return changes

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        """The window is over, or the input: give the rows that count."""
        rows = (self._rows.value() or [])[self._first - 1 : self._last]
        self._rows.clear()
        if not self._numbered:
            return rows
        return [(*row, place) for place, row in enumerate(rows, start=self._first)]


class TimeSort(QueryFunction, KeyedProcessFunction):
    """Gives rows in an order that begins with event time, as soon as that has come so far."""

    def __init__(self, order: tuple[Order, ...], changes: ChangelogSpec) -> None:
        self._order = order
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = runtime_context.get_map_state(self._changes.map_state("rows"))
        #: State: the time of the last emitted rows; older ones are late.
        self._given_ms = runtime_context.get_state(self._changes.value_state("given"))
        self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        """Keep the row until its time."""
        time_ms = to_ms(value[self._order[0].column])
        if time_ms <= (self._given_ms.value() or NO_TIMESTAMP):
            self._late.inc()
            return
        self._rows.put(time_ms, [*(self._rows.get(time_ms) or []), value])
        ctx.timer_service().register_event_time_timer(time_ms)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        rows = self._rows.get(timestamp) or []
        self._rows.remove(timestamp)
        self._given_ms.update(timestamp)
        return sorted(rows, key=sort_key(self._order))


class ChangelogNormalizeFunction(QueryFunction, KeyedProcessFunction):
    """Completes the changes of a source that only tells the latest row of each key."""

    def __init__(self, changes: ChangelogSpec) -> None:
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._row = runtime_context.get_state(self._changes.value_state("row"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        before, row, change = self._row.value(), value[:-1], value[-1]
        if change == UPDATE_BEFORE:
            return None
        if change == DELETE:
            self._row.clear()
            return [] if before is None else [(*before, DELETE)]
        self._row.update(row)
        if before == row:
            return None
        if before is None:
            return [(*row, INSERT)]
        return [(*before, UPDATE_BEFORE), (*row, UPDATE_AFTER)]
