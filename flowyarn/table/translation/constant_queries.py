"""Queries that need no job."""

from __future__ import annotations

from itertools import compress
from typing import Any

from flowyarn.common.types import Row
from flowyarn.errors import SqlError
from flowyarn.table.plan.relations import Calc, LogicalValues, Relation
from flowyarn.table.plan.settings import Settings
from flowyarn.table.runtime.evaluation.calculation import Calculation


def constant_rows(relation: Relation, settings: Settings) -> list[Row] | None:
    """The rows of a query over rows that are written down; None if it has to be a job.

    Raises:
        SqlError: an expression has no value.
    """
    if any("ROW<" in str(data_type) for data_type in relation.types):
        return None  # nested rows become Row objects only where records leave a job
    calcs: list[Calc] = []
    while isinstance(relation, Calc):
        calcs.append(relation)
        relation = relation.input
    if not isinstance(relation, LogicalValues):
        return None
    rows: list[Any] = list(relation.rows)
    for calc in reversed(calcs):
        columns = tuple([one for _, one in calc.columns])
        calculation = Calculation(calc.condition, columns, settings.zone)
        if calculation.functions:
            return None
        try:
            if calculation.passes is not None:
                rows = list(compress(rows, calculation.passes(rows)))
            rows = calculation.project(rows)
        except (ArithmeticError, ValueError) as error:
            raise SqlError(f"this cannot be computed: {error}") from error
    return [Row(*row) for row in rows]
