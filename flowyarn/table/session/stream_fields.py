"""Mapping of stream fields to columns for `from_data_stream(stream, col("a"), ...)`.

The rules are Flink's. All columns are matched by name if a column other than a time attribute has
the name of a field, or if a column other than the processing time uses `alias(...)`. Otherwise the
fields are renamed by position.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import RowField
from flowyarn.system.text import nearest
from flowyarn.table.expression import Expression
from flowyarn.table.functions.type_rules import TIMES
from flowyarn.table.plan.relations import PROCTIME, ROWTIME
from flowyarn.table.sql.nodes import Call, Column, Name, Node

#: The name of the additional column that contains the record's timestamp.
TIMESTAMP: Final = "$timestamp"
_TIMES: Final = {"$WINDOW_ROWTIME": ROWTIME, "$WINDOW_PROCTIME": PROCTIME}


@dataclass(frozen=True)
class _RequestedColumn:
    """A requested column. `time` is ROWTIME, PROCTIME, or "" for a regular field."""

    name: str
    alias: str | None
    time: str


def stream_columns(
    fields: Sequence[RowField], expressions: Sequence[Expression], *, is_composite: bool
) -> tuple[Column, ...]:
    """Return the table columns, defined in terms of a stream's fields and `TIMESTAMP`.

    Args:
        fields: The fields of the stream's records.
        expressions: The column expressions that the program passed.
        is_composite: Whether the records are tuples or rows rather than single unnamed values.

    Raises:
        ProgramError: If a column is not a field of the stream or is not a valid time attribute.
    """
    requested = list(map(_requested_column, expressions))
    fields_by_name = {item.name: item for item in fields}
    by_name = any(
        item.time != PROCTIME
        and item.alias is not None
        or not item.time
        and item.name in fields_by_name
        for item in requested
    )
    columns = []
    for index, item in enumerate(requested):
        if by_name:
            field = fields_by_name.get(item.name)
        elif is_composite:
            field = fields[index] if index < len(fields) else None
        else:
            # The records are single values. Time attributes are additional columns and do not
            # replace the value.
            is_value = not item.time and all(preceding.time for preceding in requested[:index])
            field = fields[0] if is_value else None
        columns.append(_column(item, field, fields, by_name))
    _check_unique(columns, requested)
    return tuple(columns)


def _requested_column(expression: Expression) -> _RequestedColumn:
    node: Node = expression.node
    time = _TIMES.get(node.name, "") if isinstance(node, Call) else ""
    if time:
        node = node.arguments[0]  # type: ignore[attr-defined]
    if not isinstance(node, Name) or len(node.parts) != 1:
        raise ProgramError(
            f"a column must be a field of the stream or a time attribute, got {expression}",
            hint='use col("a"), col("a").alias("b") or col("ts").rowtime; compute other columns '
            "with select(...)",
        )
    return _RequestedColumn(node.parts[0], expression.explicit_name, time)


def _column(
    requested: _RequestedColumn, field: RowField | None, fields: Sequence[RowField], by_name: bool
) -> Column:
    """Return the table column for a requested column.

    Args:
        field: The field that the column refers to or that a time attribute would replace. None if
            there is no such field.
    """
    name, names = (
        requested.alias or requested.name,
        ", ".join([stream_field.name for stream_field in fields]),
    )
    if requested.time == PROCTIME:
        if field is not None:
            raise ProgramError(
                f"the processing time {requested.name!r} would replace the field {field.name!r}",
                hint="add the processing time as a separate column with a new name, after the "
                "fields",
            )
        return Column(name, expression=Call("PROCTIME"))
    if field is None and by_name and (not requested.time or requested.alias is not None):
        raise ProgramError(
            f"the stream has no field {requested.name!r}",
            hint=nearest(requested.name, names.split(", ")) or f"available fields: {names}",
        )
    if requested.time == ROWTIME:
        if field is not None and field.data_type.name not in ("BIGINT", *TIMES):
            raise ProgramError(
                f"the event time {name!r} would replace the field {field.name!r}, which is "
                f"{field.data_type} and not a time type",
            )
        return Column(name, expression=Name((TIMESTAMP,)))
    if field is None:
        raise ProgramError(
            f"the stream has no field for {name!r}",
            hint=f"the records have {len(fields)} field(s): {names}",
        )
    return Column(name, expression=Name((field.name,)))


def _check_unique(columns: Sequence[Column], requested: Sequence[_RequestedColumn]) -> None:
    """Reject duplicate column names and multiple time attributes of the same kind."""
    names = [column.name for column in columns]
    for name in names:
        if names.count(name) > 1:
            raise ProgramError(f"duplicate column name {name!r}", hint="use alias(...)")
    for time_kind, label in ((ROWTIME, "event time"), (PROCTIME, "processing time")):
        if [request.time for request in requested].count(time_kind) > 1:
            raise ProgramError(f"a table can have at most one {label} attribute")
