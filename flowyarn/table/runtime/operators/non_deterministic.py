"""Materialization of non-deterministic results, so that they are computed once per row."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
)


class RowExpander(Protocol):
    """Maps one row to any number of rows."""

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user-defined functions."""

    def close(self) -> None:
        """Close the user-defined functions."""

    def rows(self, row: Record) -> Iterable[Record]:
        """Return the output rows for an input row."""


class ComputedRows:
    """Applies a filter and a projection to one row at a time."""

    def __init__(self, calculation: Calculation) -> None:
        self._calculation = calculation

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user-defined functions."""
        for function in self._calculation.functions:
            function.open(runtime_context)

    def close(self) -> None:
        """Close the user-defined functions."""
        for function in self._calculation.functions:
            function.close()

    def rows(self, row: Record) -> Iterable[Record]:
        """Return the projected row, or no rows if the filter rejects it."""
        passes = self._calculation.passes
        return self._calculation.project([row]) if passes is None or passes([row])[0] else ()


class NonDeterministicMaterializer(QueryFunction, KeyedProcessFunction):
    """Retracts a row with the same non-deterministic values that it was emitted with.

    This lets downstream operators find the row by its values, even if they include results of
    UUID(), RAND() or a lookup.

    Args:
        width: The number of leading fields that identify an input row.
    """

    def __init__(self, rows_of: RowExpander, changes: ChangelogSpec, width: int) -> None:
        self._width = width
        self._rows_of = rows_of
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        #: State: input row -> its output rows, once for each occurrence of the input row.
        self._outputs = runtime_context.get_map_state(self._changes.map_state("made"))
        self._rows_of.open(runtime_context)

    def close(self) -> None:
        self._rows_of.close()

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> list[Record]:
        """Compute and store the output for an added row, or reuse it for a retracted row."""
        row, change = value[:-1], value[-1]
        row_key = canonical(row[: self._width])
        before: list[list[Record]] = self._outputs.get(row_key) or []
        if not self._changes.is_retraction(value):
            rows = list(self._rows_of.rows(row))
            self._outputs.put(row_key, [*before, rows])
        elif before:
            *remaining, rows = before
            if remaining:
                self._outputs.put(row_key, remaining)
            else:
                self._outputs.remove(row_key)
        else:
            # The results have expired (`table.exec.state.ttl`), so they are computed again.
            rows = list(self._rows_of.rows(row))
        return [(*output_row, change) for output_row in rows]
