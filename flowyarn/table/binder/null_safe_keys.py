"""Conversion of `IS NOT DISTINCT FROM` to equalities that a hash join can use as keys.

    SELECT * FROM a JOIN b ON a.k IS NOT DISTINCT FROM b.k

The keys of each input are `COALESCE(k, 0)` and `k IS NULL`. The first makes two NULLs equal, and
the second distinguishes NULL from 0. If one side cannot be NULL, `=` selects the same pairs.
"""

from __future__ import annotations

import datetime
from decimal import Decimal
from typing import Any, Final

from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType
from flowyarn.table.functions.type_rules import FLOATS, INTEGERS, STRING_TYPES, with_nullability
from flowyarn.table.plan.expressions import (
    Apply,
    Constant,
    Expression,
    conjunction,
    conjuncts,
    references,
)

NOT_DISTINCT: Final = "IS NOT DISTINCT FROM"
_BOOLEAN: Final = DataTypes.BOOLEAN(False)
#: Type name -> the value that replaces NULL in a key. It must be equal for comparable types.
_FILLERS: Final[dict[str, Any]] = {
    **dict.fromkeys(INTEGERS, 0),
    **dict.fromkeys(FLOATS, 0.0),
    **dict.fromkeys(STRING_TYPES, ""),
    "BOOLEAN": False,
    "DATE": datetime.date(1970, 1, 1),
    "TIMESTAMP": datetime.datetime(1970, 1, 1),
}


def with_null_safe_keys(condition: Expression | None, width: int) -> Expression | None:
    """Replace the null-safe comparisons between the inputs of a join with equalities.

    Args:
        width: The number of columns of the left input.
    """
    parts = conjuncts(condition)
    converted = [term for part in parts for term in _equalities(part, width)]
    return condition if converted == parts else conjunction(converted)


def _equalities(condition: Expression, width: int) -> list[Expression]:
    if not isinstance(condition, Apply) or condition.function != NOT_DISTINCT:
        return [condition]
    values = condition.arguments
    left, right = sorted([sorted(references(value)) for value in values])
    if not left or not left[-1] < width <= right[0]:
        return [condition]
    nullable = [value.data_type.nullable for value in values]
    if not all(nullable):
        return [Apply(DataTypes.BOOLEAN(any(nullable)), "=", values)]
    return [Apply(_BOOLEAN, "=", pair) for pair in zip(*map(_keys, values), strict=True)]


def _keys(value: Expression) -> list[Expression]:
    """Return expressions that are never NULL and that together identify `value`."""
    filler = _filler(value.data_type)
    if filler is None:
        return [Apply(RowType((RowField("f0", value.data_type),), False), "ROW", (value,))]
    data_type = with_nullability(value.data_type, False)
    filled = Apply(data_type, "COALESCE", (value, Constant(data_type, filler)))
    return [filled, Apply(_BOOLEAN, "IS NULL", (value,))]


def _filler(data_type: DataType) -> Any:
    if data_type.name == "DECIMAL":
        return Decimal(0).scaleb(-data_type.parameters[1])
    return _FILLERS.get(data_type.name)
