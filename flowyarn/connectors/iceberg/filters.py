"""Conversion of query conditions to pyiceberg predicate strings.

With the predicate, pyiceberg skips whole manifests and applies partition transforms such as
`bucket`. Conditions that it might not support are omitted. The scan filter tests the other files.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Sequence
from typing import Final

from flowyarn.connectors.lake.options import FILTER
from flowyarn.records.data_types import RowField
from flowyarn.table.plan.expressions import (
    MIRRORED,
    Apply,
    Constant,
    Expression,
    Reference,
    conjuncts,
    disjuncts,
    walk,
)
from flowyarn.table.table_descriptor import TableDescriptor

_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
_STRING_TYPES: Final = ("CHAR", "VARCHAR")
#: The limits for the constants and nested parentheses of a predicate. The parser of pyiceberg is
#: slow and recursive.
_CONSTANTS_MAX: Final = 128
_DEPTH_MAX: Final = 6


def row_filter(table: TableDescriptor) -> str | None:
    """Return the predicate for the `row-filter` option and the table's scan filter, or None."""
    option, scan_filter = table.option(FILTER), table.scan_filter
    text = "" if scan_filter is None else predicate(scan_filter.conditions, scan_filter.fields)
    return f"({option}) AND {text}" if option and text else option or text or None


def predicate(conditions: Iterable[Expression], fields: Sequence[RowField]) -> str:
    """Convert query conditions to a predicate string for file pruning.

    Unsupported and very large conditions are omitted, so the predicate may match more rows than the
    conditions do. The result is "" if no predicate can be derived.

    Args:
        conditions: The conditions that a row must all satisfy.
        fields: The columns that the conditions refer to.
    """
    parts, remaining = list[str](), _CONSTANTS_MAX
    for condition in conditions:
        constants = sum(isinstance(node, Constant) for node in walk(condition))
        if constants <= remaining and (text := _format_condition(condition, fields, 0)):
            parts.append(text)
            remaining -= constants
    return " AND ".join(parts)


def _format_condition(condition: Expression, fields: Sequence[RowField], depth: int) -> str:
    if not isinstance(condition, Apply) or depth > _DEPTH_MAX:
        return ""
    function, arguments = condition.function, condition.arguments
    if function in ("AND", "OR"):
        terms = conjuncts(condition) if function == "AND" else disjuncts(condition)
        parts = [_format_condition(term, fields, depth + 1) for term in terms]
        if function == "OR" and not all(parts):
            return ""
        inner = f" {function} ".join([operand for operand in parts if operand])
        return f"({inner})" if inner else ""
    if function == "IN":
        parts = [_comparison("=", arguments[0], operand, fields) for operand in arguments[1:]]
        return f"({' OR '.join(parts)})" if all(parts) else ""
    if function not in MIRRORED:
        return ""
    left, right = arguments
    if isinstance(left, Constant):
        left, right, function = right, left, MIRRORED[function]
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
