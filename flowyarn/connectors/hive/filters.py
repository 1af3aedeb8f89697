"""Translation of query predicates to Metastore partition filters.

Only predicates that the Metastore is known to support are pushed down. The filter may be less
selective than the query, which is safe because rows are filtered again after reading.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable, Sequence
from typing import Final

from flowyarn.records.data_types import RowField
from flowyarn.table.plan.expressions import Apply, Constant, Expression, Reference

_MIRRORED: Final = {"=": "=", "<>": "<>", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")
#: Matches strings without quotes, backslashes or newlines. Only such strings can be used as
#: literals in a Metastore partition filter.
_QUOTABLE: Final = re.compile(r"[^'\"\\\n]*")


def partition_filter(
    conditions: Iterable[Expression], fields: Sequence[RowField], keys: Sequence[str]
) -> str:
    """Translate query predicates to a Metastore partition filter.

    The filter selects at least every partition that may contain matching rows. An empty string
    selects all partitions.

    Args:
        conditions: The query's predicates, which are combined with AND.
        fields: The columns that the predicates refer to.
        keys: The names of the partition columns.
    """
    columns = {index: field for index, field in enumerate(fields) if field.name in keys}
    filters = [_filter(part, columns) for part in conditions]
    return " and ".join([text for text in filters if text])


def _filter(condition: Expression, columns: dict[int, RowField]) -> str:
    """Return the filter for a predicate, or an empty string if it cannot be pushed down."""
    if not isinstance(condition, Apply):
        return ""
    function, arguments = condition.function, condition.arguments
    if function in ("AND", "OR"):
        parts = [_filter(argument, columns) for argument in arguments]
        if function == "OR" and not all(parts):
            return ""
        inner = f" {function.lower()} ".join([text for text in parts if text])
        return f"({inner})" if inner else ""
    if function == "IN":
        parts = [_comparison("=", arguments[0], argument, columns) for argument in arguments[1:]]
        return f"({' or '.join(parts)})" if all(parts) else ""
    if function not in _MIRRORED:
        return ""
    left, right = arguments
    if isinstance(left, Constant):
        left, right, function = right, left, _MIRRORED[function]
    return _comparison(function, left, right, columns)


def _comparison(
    operator: str, column: Expression, value: Expression, columns: dict[int, RowField]
) -> str:
    if not isinstance(column, Reference) or not isinstance(value, Constant):
        return ""
    field = columns.get(column.index)
    literal = None if field is None else _literal(value, field)
    return "" if field is None or literal is None else f"{field.name} {operator} {literal}"


def _literal(constant: Constant, field: RowField) -> str | None:
    """Format a constant as a literal for a Metastore partition filter.

    Returns None if the filter cannot compare the column `field` with this constant.
    """
    value, column_type = constant.value, field.data_type
    if column_type.name in _INTEGER_TYPES and type(value) is int:
        return str(value)
    if column_type.name == "DATE" and type(value) is datetime.date:
        return f'"{value.isoformat()}"'
    is_string = str(column_type.not_null()).startswith("STRING")
    if is_string and isinstance(value, str) and _QUOTABLE.fullmatch(value):
        return f'"{value}"'
    return None
