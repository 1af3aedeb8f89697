"""Top-N, sorting and changelog normalization."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from operator import itemgetter
from typing import Any

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.metrics.names import LATE_RECORDS
from flowyarn.table.functions.canonical_values import index_of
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
    """A wrapper that reverses the sort order of a value."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __lt__(self, other: _Reversed) -> bool:
        return bool(other.value < self.value)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Reversed) and bool(self.value == other.value)

    __hash__ = None  # type: ignore[assignment]


def sort_key(order: tuple[Order, ...]) -> Callable[[Record], tuple[Any, ...]]:
    """Return a sort key function that orders rows by `order`."""

    def key(row: Record) -> tuple[Any, ...]:
        parts: list[Any] = []
        for sort_column in order:
            value = row[sort_column.column]
            if value is None:
                parts.append((0 if sort_column.nulls_first else 4, None))
            elif value != value:  # SQL sorts NaN after all other numbers
                parts.append((1 if sort_column.descending else 3, None))
            else:
                parts.append((2, _Reversed(value) if sort_column.descending else value))
        return tuple(parts)

    return key


def _float_of(column: int) -> Callable[[Record], tuple[bool, float]]:
    """Return a sort key function for a float column that treats NaN as the greatest value."""

    def key(row: Record) -> tuple[bool, float]:
        value = row[column]
        return value != value, value

    return key


def in_order(rows: list[Record], order: tuple[Order, ...]) -> list[Record]:
    """Return the rows sorted by `order`. The sort is stable."""
    for sort_column in reversed(order):
        value = itemgetter(sort_column.column)
        non_null = [row for row in rows if value(row) is not None]
        nulls = [row for row in rows if value(row) is None] if len(non_null) < len(rows) else []
        is_float = float in map(type, map(value, non_null))
        non_null.sort(
            key=_float_of(sort_column.column) if is_float else value, reverse=sort_column.descending
        )
        rows = nulls + non_null if sort_column.nulls_first else non_null + nulls
    return rows


class BatchSort(QueryFunction, KeyedProcessFunction):
    """Buffers the rows of a key until the end of the input, then emits them sorted.

    The parameters `first`, `last`, `numbered` and `latest_first` are the same as in `TopNFunction`.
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
        """Return the output for all rows of a key: sorted, sliced and optionally numbered."""
        rows = in_order(rows[::-1] if self._latest_first else rows, self._order)[self._places]
        if not self._numbered:
            return rows
        return [(*row, rank) for rank, row in enumerate(rows, start=self._places.start + 1)]


class TopNFunction(QueryFunction, KeyedProcessFunction):
    """Maintains the rows of a key whose rank is within a range.

    Args:
        first: The first rank to emit, starting at 1.
        last: The last rank to emit, or None for no upper bound.
        numbered: Whether to append the rank to each row.
        latest_first: Whether the later of two tied rows ranks first.
        window_end: The index of the window end field, or None if there is no window. With a window,
            rows are emitted only when it closes.
        zone: The time zone of the window bounds. See `Timeline`.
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
        """Insert or retract the row, and return the resulting changes to the ranking."""
        changes = self._changes
        row = changes.without_kind(value)
        rows = self._rows.value() or []
        if self._window_end is not None:
            due_ms = self._timeline.last_ms(to_ms(row[self._window_end]))
            if due_ms <= ctx.timer_service().current_watermark():
                return None
            ctx.timer_service().register_event_time_timer(due_ms)
        elif changes.at_end and not rows:
            at_end(ctx)
        before = len(rows)
        removes = changes.is_retraction(value)
        if removes:
            position = index_of(row, rows)
            if position < 0:
                return None  # the row was never added or has expired
            after = rows[:position] + rows[position + 1 :]
        else:
            bisect = bisect_left if self._latest_first else bisect_right
            position = bisect(rows, self._sort_key(row), key=self._sort_key)
            if position == self._last and not changes.input_has_row_kind:
                if changes.ttl_ms:
                    self._rows.update(rows)  # the key is active, so its ranking must not expire
                return None  # the row ranks after the end of the rank range
            after = [*rows[:position], row, *rows[position:]]
        retained = after if changes.input_has_row_kind else after[: self._last]
        if retained:
            self._rows.update(retained)
        else:
            self._rows.clear()
        if changes.at_end or self._window_end is not None:
            return None
        if not changes.output_has_row_kind:  # insert-only output: rows are never replaced
            return [row] if position >= self._first - 1 and len(after) > before else None
        if self._numbered:
            return self._moved(rows, after, position)
        return self._exchanged(rows, after)

    def _exchanged(self, before: list[Record], after: list[Record]) -> list[Record]:
        """Return the changes for the row that left the rank range and the row that entered."""
        first, last = self._first - 1, self._last
        old, new = before[first:last], after[first:last]
        start = 0
        while start < min(len(old), len(new)) and old[start] is new[start]:
            start += 1
        end = 0
        while end < min(len(old), len(new)) - start and old[-1 - end] is new[-1 - end]:
            end += 1
        removed, added = old[start : len(old) - end], new[start : len(new) - end]
        # If the lists differ in more than one row, the rows in between have only shifted by one
        # rank. Only the first and the last row have changed.
        if len(removed) > 1 or len(added) > 1:
            if removed[1:] == added[:-1]:
                removed, added = removed[:1], added[-1:]
            else:
                removed, added = removed[-1:], added[:1]
        if removed == added and not self._changes.ttl_ms:
            return []
        if last == self._first and removed and added:
            return self._changes.update(removed[0], added[0])
        return [(*row, DELETE) for row in removed] + [(*row, INSERT) for row in added]

    def _moved(self, before: list[Record], after: list[Record], place: int) -> list[Record]:
        """Return the changes for the ranks from index `place` on that have a different row."""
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
        """Emit the rows in the rank range at the end of the window or the input."""
        rows = (self._rows.value() or [])[self._first - 1 : self._last]
        self._rows.clear()
        if not self._numbered:
            return rows
        return [(*row, rank) for rank, row in enumerate(rows, start=self._first)]


class TimeSort(QueryFunction, KeyedProcessFunction):
    """Sorts rows primarily by event time, and emits them when the watermark reaches them."""

    def __init__(self, order: tuple[Order, ...], changes: ChangelogSpec) -> None:
        self._order = order
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = runtime_context.get_map_state(self._changes.map_state("rows"))
        #: State: the time of the last emitted rows. Rows at or before this time are late.
        self._last_emitted_ms = runtime_context.get_state(self._changes.value_state("given"))
        self._late = runtime_context.get_metrics_group().counter(LATE_RECORDS)

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> None:
        """Buffer the row until the watermark reaches its time, or drop it if it is late."""
        time_ms = to_ms(value[self._order[0].column])
        last_ms = self._last_emitted_ms.value()
        if time_ms <= (NO_TIMESTAMP if last_ms is None else last_ms):
            self._late.inc()
            return
        self._rows.put(time_ms, [*(self._rows.get(time_ms) or []), value])
        ctx.timer_service().register_event_time_timer(time_ms)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        rows = self._rows.get(timestamp) or []
        self._rows.remove(timestamp)
        self._last_emitted_ms.update(timestamp)
        return sorted(rows, key=sort_key(self._order))


class ChangelogNormalizeFunction(QueryFunction, KeyedProcessFunction):
    """Converts an upsert stream to a full changelog by storing the latest row of each key."""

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
        if before == row and not self._changes.ttl_ms:
            return None
        if before is None:
            return [(*row, INSERT)]
        return [(*before, UPDATE_BEFORE), (*row, UPDATE_AFTER)]
