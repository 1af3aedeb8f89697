"""The row-by-row reference for GROUP BY without a window."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from sql.reference_operators.changes import update

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.aggregation import Aggregator
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    fields,
    key_fields,
)


class GroupAggregation(QueryFunction, KeyedProcessFunction):
    """A function that maintains one row per key, with the key fields and the aggregates.

    Args:
        keys: The indices of the key fields.
        aggregates: The aggregates, whose arguments are field indices of the records.
    """

    def __init__(
        self, keys: tuple[int, ...], aggregates: tuple[Aggregate, ...], changes: ChangelogSpec
    ) -> None:
        self._keys = keys
        self._aggregates = aggregates
        self._changes = changes
        self.only_reads = all(aggregate.function is None for aggregate in aggregates)

    def open(self, runtime_context: RuntimeContext) -> None:
        self._aggregator = Aggregator(self._aggregates, self._changes.input_has_row_kind)
        self._aggregator.open(runtime_context)
        self.groups = runtime_context.get_state(self._changes.value_state("group"))
        self._key = fields(self._keys)

    def close(self) -> None:
        self._aggregator.close()

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        changes, state = self._changes, self.groups.value()
        group, before = state or (None, None)
        group = self._apply_record(group, value)
        if changes.at_end:
            if state is None:
                at_end(ctx)
            self.groups.update((group, None))
            return None
        if group is None:
            self.groups.clear()
            return update(changes, before, None)
        row = self._key(value) + self._aggregator.results(group)
        self.groups.update((group, row))
        return update(changes, before, row)

    def _apply_record(
        self, previous: Sequence[Any] | None, record: Record
    ) -> tuple[Any, ...] | None:
        """Return the group after adding or retracting a record, or None if it is then empty."""
        aggregator, removes = self._aggregator, self._changes.is_retraction(record)
        if previous is None and removes:
            return None  # the row was never added, or the group has expired
        group = aggregator.start() if previous is None else list(previous)
        if removes:
            aggregator.retract(group, record)
        else:
            aggregator.add(group, record)
        return tuple(group) if group[0] else None

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        """Emit the key's final row in BATCH mode."""
        state = self.groups.value()
        assert state is not None, "a key with a timer must have state"
        group = state[0]
        return [
            key_fields(ctx.get_current_key(), len(self._keys)) + self._aggregator.results(group)
        ]
