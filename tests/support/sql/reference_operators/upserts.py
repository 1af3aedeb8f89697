"""The row-by-row references for conversions between upsert streams and full changelogs."""

from __future__ import annotations

from typing import Any

from sql.reference_operators.changes import update

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    ChangelogSpec,
    QueryFunction,
    Record,
)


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
        if canonical(before) == canonical(row) and not self._changes.ttl_ms:
            return None
        if before is None:
            return [(*row, INSERT)]
        return [(*before, UPDATE_BEFORE), (*row, UPDATE_AFTER)]


class SinkUpsertMaterializer(QueryFunction, KeyedProcessFunction):
    """Stores a key's rows until they are retracted, and emits the latest remaining row.

    The result is therefore the same whether a row is retracted before or after its replacement
    arrives.
    """

    def __init__(self, changes: ChangelogSpec) -> None:
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = runtime_context.get_state(self._changes.value_state("rows"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        """Apply the change, and emit an update if the key's latest row is now different."""
        before: list[Record] = self._rows.value() or []
        row = self._changes.without_kind(value)
        if self._changes.is_retraction(value):
            row_key = canonical(row)
            indices = [
                index for index, stored_row in enumerate(before) if canonical(stored_row) == row_key
            ]
            if not before:
                # The key's state has expired. The sink table may still contain the row.
                return [(*row, DELETE)]
            if not indices:
                return None
            after = [*before[: indices[-1]], *before[indices[-1] + 1 :]]
        else:
            after = [*before, row]
        if after:
            self._rows.update(after)
        else:
            self._rows.clear()
        return update(self._changes, before[-1] if before else None, after[-1] if after else None)
