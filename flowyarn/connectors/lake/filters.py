"""Conditions of a query as a text by which files are left out that have no such rows.

Iceberg and Delta understand the same texts. What they may not understand is left out: rows are
filtered afterwards anyway.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from flowyarn.records.data_types import RowField
from flowyarn.table.plan.expressions import Apply, Constant, Expression, Reference
from flowyarn.table.table_descriptor import TableDescriptor

#: The option of a table that has such a text.
FILTER: Final = "row-filter"
_MIRRORED: Final = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
_WHOLE: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
_TEXTS: Final = ("CHAR", "VARCHAR")


def narrowed(table: TableDescriptor, conditions: Sequence[Expression]) -> TableDescriptor:
    """A table with conditions in its option `FILTER`: see `Connector.narrowed`."""
    text, before = predicate(conditions, table.schema.read_fields), table.options.get(FILTER)
    if not text:
        return table
    both = f"({before}) AND {text}" if before else text
    return replace(table, options={**table.options, FILTER: both})


def predicate(conditions: Iterable[Expression], fields: Sequence[RowField]) -> str:
    """A condition that is true of all rows for which these are; empty: nothing can be said.

    Args:
        conditions: each has to be true of a row.
        fields: the columns that they speak of.
    """
    return " AND ".join([text for one in conditions if (text := _text(one, fields))])


def _text(condition: Expression, fields: Sequence[RowField]) -> str:
    if not isinstance(condition, Apply):
        return ""
    function, arguments = condition.function, condition.arguments
    if function in ("AND", "OR"):
        parts = [_text(one, fields) for one in arguments]
        if function == "OR" and not all(parts):
            return ""
        inner = f" {function} ".join([one for one in parts if one])
        return f"({inner})" if inner else ""
    if function == "IN":
        parts = [_comparison("=", arguments[0], one, fields) for one in arguments[1:]]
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
    if literal is None or any(one in field.name for one in '".\\'):
        return ""
    return f'"{field.name}" {sign} {literal}'


def _literal(constant: Constant, field: RowField) -> str | None:
    """A value as such texts have it, if the column is of its type."""
    value, name = constant.value, field.data_type.name
    if name in _WHOLE and type(value) is int:
        return str(value)
    if name in _TEXTS and isinstance(value, str) and value.isprintable() and "\\" not in value:
        return "'{}'".format(value.replace("'", "''"))
    if name == "DATE" and type(value) is datetime.date:
        return f"'{value.isoformat()}'"
    if name.startswith("TIMESTAMP") and isinstance(value, datetime.datetime):
        zone = "+00:00" if name == "TIMESTAMP_LTZ" else ""
        return f"'{value.replace(tzinfo=None).isoformat()}{zone}'"
    return None
