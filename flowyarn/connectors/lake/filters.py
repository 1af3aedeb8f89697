"""Conversion of query conditions to predicate strings for file pruning.

Iceberg and Delta accept the same predicate syntax. Conditions that they might not support are
omitted, which is safe because rows are filtered again after they are read.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from flowyarn.connectors.lake.options import FILTER
from flowyarn.records.data_types import RowField
from flowyarn.table.plan.expressions import Apply, Constant, Expression, Reference
from flowyarn.table.table_descriptor import TableDescriptor

_MIRRORED: Final = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
_STRING_TYPES: Final = ("CHAR", "VARCHAR")


def narrowed(table: TableDescriptor, conditions: Sequence[Expression]) -> TableDescriptor:
    """Return a copy of the table descriptor with `conditions` pushed down for file pruning.

    The supported conditions are added to the predicate in the `row-filter` option. If no condition
    is supported, the descriptor is returned unchanged.
    """
    text, before = predicate(conditions, table.schema.read_fields), table.option(FILTER)
    if not text:
        return table
    both = f"({before}) AND {text}" if before else text
    return replace(table, options={**table.options, FILTER.key: both})


def predicate(conditions: Iterable[Expression], fields: Sequence[RowField]) -> str:
    """Convert query conditions to a predicate string for file pruning.

    Unsupported conditions are omitted, so the predicate may match more rows than the conditions do.
    The result is "" if no predicate can be derived.

    Args:
        conditions: The conditions that a row must all satisfy.
        fields: The columns that the conditions refer to.
    """
    return " AND ".join(
        [text for condition in conditions if (text := _format_condition(condition, fields))]
    )


def _format_condition(condition: Expression, fields: Sequence[RowField]) -> str:
    if not isinstance(condition, Apply):
        return ""
    function, arguments = condition.function, condition.arguments
    if function in ("AND", "OR"):
        parts = [_format_condition(operand, fields) for operand in arguments]
        if function == "OR" and not all(parts):
            return ""
        inner = f" {function} ".join([operand for operand in parts if operand])
        return f"({inner})" if inner else ""
    if function == "IN":
        parts = [_comparison("=", arguments[0], operand, fields) for operand in arguments[1:]]
        return f"({' OR '.join(parts)})" if all(parts) else ""
    if function not in _MIRRORED:
        return ""
    left, right = arguments
    if isinstance(left, Constant):
        left, right, function = right, left, _MIRRORED[function]
    return _comparison(function, left, right, fields)


def _comparison(
    sign: str, column: Expression, value: Expression, fields: Sequence[RowField]
) -> str:
    if not isinstance(column, Reference) or not isinstance(value, Constant):
        return ""
    field = fields[column.index]
    literal = _literal(value, field)
    if literal is None or any(char in field.name for char in '".\\'):
        return ""
    return f'"{field.name}" {sign} {literal}'


def _literal(constant: Constant, field: RowField) -> str | None:
    """Format a constant as a literal, or return None if unsupported for the column's type."""
    value, name = constant.value, field.data_type.name
    if name in _INTEGER_TYPES and type(value) is int:
        return str(value)
    if (
        name in _STRING_TYPES
        and isinstance(value, str)
        and value.isprintable()
        and "\\" not in value
    ):
        return "'{}'".format(value.replace("'", "''"))
    if name == "DATE" and type(value) is datetime.date:
        return f"'{value.isoformat()}'"
    if name.startswith("TIMESTAMP") and isinstance(value, datetime.datetime):
        zone = "+00:00" if name == "TIMESTAMP_LTZ" else ""
        return f"'{value.replace(tzinfo=None).isoformat()}{zone}'"
    return None
