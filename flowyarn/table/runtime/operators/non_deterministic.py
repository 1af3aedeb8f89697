"""What is computed of a row once, where it would be something else the next time."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.operators.changelog import (
    ChangelogSpec,
    QueryFunction,
    Record,
    identity,
)


class RowExpander(Protocol):
    """Makes any number of rows of one."""

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user's functions."""

    def close(self) -> None:
        """Close them."""

    def rows(self, row: Record) -> Iterable[Record]:
        """The rows that are made of a row."""


class ComputedRows:
    """A filter and a projection of single rows."""

    def __init__(self, calculation: Calculation) -> None:
        self._calculation = calculation

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user's functions."""
        for function in self._calculation.functions:
            function.open(runtime_context)

    def close(self) -> None:
        """Close them."""
        for function in self._calculation.functions:
            function.close()

    def rows(self, row: Record) -> Iterable[Record]:
        """The row that is made, if the filter keeps it."""
        passes = self._calculation.passes
        return self._calculation.project([row]) if passes is None or passes([row])[0] else ()


class NonDeterministicMaterializer(QueryFunction, KeyedProcessFunction):
    """Gives the end of a row the values that its beginning was given, as of UUID() or RAND().

    So whoever finds rows again by their values finds them.
    """

    def __init__(self, rows_of: RowExpander, changes: ChangelogSpec) -> None:
        self._rows_of = rows_of
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        #: State: row -> the results for it, once for each time that the row is there.
        self._made = runtime_context.get_map_state(self._changes.map_state("made"))
        self._rows_of.open(runtime_context)

    def close(self) -> None:
        self._rows_of.close()

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> list[Record]:
        """Make rows of one that comes; those of one that goes are known."""
        row, change = value[:-1], value[-1]
        place = identity(row)
        before: list[list[Record]] = self._made.get(place) or []
        if not self._changes.takes_back(value):
            rows = list(self._rows_of.rows(row))
            self._made.put(place, [*before, rows])
        elif before:
            *left, rows = before
            if left:
                self._made.put(place, left)
            else:
                self._made.remove(place)
        else:
            # The results have expired (`table.exec.state.ttl`), so they are computed again.
            rows = list(self._rows_of.rows(row))
        return [(*one, change) for one in rows]
