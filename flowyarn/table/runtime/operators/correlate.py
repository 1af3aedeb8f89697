"""Functions that give rows: each record beside those that are made of it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from flowyarn.datastream.functions import FlatMapFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.runtime.evaluation.rows import row_projection
from flowyarn.table.runtime.operators.changelog import ChangelogSpec, QueryFunction, Record


class Correlation(QueryFunction, FlatMapFunction):
    """Calls a table function with values of each record.

    Args:
        function: gives rows as tuples.
        width: how many fields such a row has.
        outer: a record for which there are none comes with NULLs.
    """

    def __init__(
        self,
        function: Any,
        arguments: tuple[Expression, ...],
        width: int,
        outer: bool,
        zone: str,
        changes: ChangelogSpec,
    ) -> None:
        self._function = function
        self._arguments = arguments
        self._width = width
        self._outer = outer
        self._zone = zone
        self._changes = changes
        self.only_reads = False

    def open(self, runtime_context: RuntimeContext) -> None:
        self._values = row_projection(self._arguments, time_zone(self._zone))
        self._function.open(runtime_context)

    def close(self) -> None:
        self._function.close()

    def rows(self, row: Record) -> Iterator[Record]:
        """The row beside each one that the function gives."""
        is_alone = True
        for given in self._function.rows(*self._values([row])[0]):
            is_alone = False
            yield (*row, *given)
        if is_alone and self._outer:
            yield (*row, *[None] * self._width)

    def flat_map(self, value: Record) -> Iterator[Record]:
        """The same of a record, whose kind goes along."""
        change = value[len(value) - self._changes.input_has_row_kind :]
        for row in self.rows(self._changes.without_kind(value)):
            yield row + change
