"""Evaluation of constant queries without running a job."""

from __future__ import annotations

from itertools import compress
from typing import Any

from flowyarn.common.types import Row
from flowyarn.errors import SqlError
from flowyarn.table.plan.relations import Calc, LogicalValues, Relation
from flowyarn.table.plan.settings import Settings
from flowyarn.table.runtime.evaluation.calculation import Calculation


def constant_rows(relation: Relation, settings: Settings) -> list[Row] | None:
    """Return the rows of a query over literal values, or None if the query needs a job.

    Raises:
        SqlError: If an expression cannot be evaluated.
    """
    if any("ROW<" in str(data_type) for data_type in relation.types):
        return None  # only a job converts nested rows from tuples to Row objects
    calcs: list[Calc] = []
    while isinstance(relation, Calc):
        calcs.append(relation)
        relation = relation.input
    if not isinstance(relation, LogicalValues):
        return None
    rows: list[Any] = list(relation.rows)
    for calc in reversed(calcs):
        columns = tuple([column for _, column in calc.columns])
        calculation = Calculation(calc.condition, columns, settings.zone)
        if calculation.functions:
            return None
        try:
            if calculation.passes is not None:
                rows = list(compress(rows, calculation.passes(rows)))
            rows = calculation.project(rows)
        except (ArithmeticError, ValueError) as error:
            raise SqlError(f"cannot evaluate the query: {error}") from error
    return [Row(*row) for row in rows]
