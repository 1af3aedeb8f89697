"""Aggregation over row-count windows."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.row_windows import RowWindows
from flowyarn.table.runtime.operators.aggregation import Aggregator
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    key_fields,
)


class RowWindowAggregation(QueryFunction, KeyedProcessFunction):
    """Counts rows by key and emits a result for each full window.

    Args:
        keys: The indices of the key fields.
        aggregates: The aggregates over the fields of the records.
        time: The index of the field by which rows are sorted at the end of a key's input. Rows in
            which it is NULL are ignored. With None, rows are counted in arrival order.
    """

    def __init__(
        self,
        windows: RowWindows,
        keys: tuple[int, ...],
        aggregates: tuple[Aggregate, ...],
        time: int | None,
        changes: ChangelogSpec,
    ) -> None:
        self._windows = windows
        self._keys = keys
        self._aggregates = aggregates
        self._time = time
        self._changes = changes
        self.only_reads = all(aggregate.function is None for aggregate in aggregates)

    def open(self, runtime_context: RuntimeContext) -> None:
        self._aggregator = Aggregator(self._aggregates, self._changes.input_has_row_kind)
        self._aggregator.open(runtime_context)
        #: State: the number of rows since the last window began, and the accumulators of each
        #: window that is not full yet.
        self._open = runtime_context.get_state(self._changes.value_state("windows"))
        self._rows = runtime_context.get_list_state(self._changes.list_state("rows"))

    def close(self) -> None:
        self._aggregator.close()

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Iterator[Record]:
        """Add the row to its windows, or buffer it for sorting at the end of the input."""
        if self._time is None:
            yield from self._counted(ctx.get_current_key(), value)
        elif value[self._time] is not None:
            self._rows.add(value)
            at_end(ctx)

    def on_timer(
        self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext
    ) -> Iterator[Record]:
        time: Any = self._time
        for row in sorted(self._rows.get() or (), key=lambda record: record[time]):
            yield from self._counted(ctx.get_current_key(), row)
        self._rows.clear()

    def _counted(self, key: Any, row: Record) -> Iterator[Record]:
        """Add the row to the open windows, and yield the result of a window that it fills."""
        since, groups = self._open.value() or (0, [])
        if since == 0:
            groups = [*groups, self._aggregator.start()]
        for group in groups:
            self._aggregator.add(group, row)
        if groups and groups[0][0] == self._windows.size:
            full, *groups = groups
            yield (*key_fields(key, len(self._keys)), *self._aggregator.results(full))
        since = (since + 1) % self._windows.step
        if since or groups:
            self._open.update((since, groups))
        else:
            self._open.clear()
