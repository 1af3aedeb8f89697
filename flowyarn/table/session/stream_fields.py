"""Which fields of a stream's records a table has: `from_data_stream(stream, col("a"), ...)`.

Flink's rules: as soon as a column has the name of a field, or is `col(...).alias(...)`, all are
found by name. Else the fields get other names, in order.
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

#: The name of the column with the timestamp of a record, beside its fields.
TIMESTAMP: Final = "$timestamp"
_TIMES: Final = {"$WINDOW_ROWTIME": ROWTIME, "$WINDOW_PROCTIME": PROCTIME}


@dataclass(frozen=True)
class _Wanted:
    """A column that is asked for: `time` is ROWTIME, PROCTIME, or "" for a field."""

    name: str
    alias: str | None
    time: str


def stream_columns(
    fields: Sequence[RowField], given: Sequence[Expression], *, is_composite: bool
) -> tuple[Column, ...]:
    """The columns of a table over the fields of a stream's records, and `TIMESTAMP`.

    Args:
        fields: of the records.
        given: the columns as the program says them.
        is_composite: records are tuples or rows; else they are one value, which has no name.

    Raises:
        ProgramError: a column is no field of the stream, or cannot be a time.
    """
    wanted = list(map(_wanted, given))
    known = {one.name: one for one in fields}
    by_name = any(
        one.time != PROCTIME and one.alias is not None or not one.time and one.name in known
        for one in wanted
    )
    columns = []
    for place, one in enumerate(wanted):
        if by_name:
            field = known.get(one.name)
        elif is_composite:
            field = fields[place] if place < len(fields) else None
        else:
            # The records are single values: columns of times stand beside the value and do not take
            # its place.
            is_value = not one.time and all(before.time for before in wanted[:place])
            field = fields[0] if is_value else None
        columns.append(_column(one, field, fields, by_name))
    _check_once(columns, wanted)
    return tuple(columns)


def _wanted(expression: Expression) -> _Wanted:
    node: Node = expression.node
    time = _TIMES.get(node.name, "") if isinstance(node, Call) else ""
    if time:
        node = node.arguments[0]  # type: ignore[attr-defined]
    if not isinstance(node, Name) or len(node.parts) != 1:
        raise ProgramError(
            f"a column of a stream is one of its fields, or a time, not {expression}",
            hint='col("a"), col("a").alias("b"), col("ts").rowtime; select(...) computes others',
        )
    return _Wanted(node.parts[0], expression.given_name, time)


def _column(
    wanted: _Wanted, field: RowField | None, fields: Sequence[RowField], by_name: bool
) -> Column:
    """A column of a table.

    Args:
        field: the one that it is, or that a time would replace; None: there is none.
    """
    name, names = wanted.alias or wanted.name, ", ".join([one.name for one in fields])
    if wanted.time == PROCTIME:
        if field is not None:
            raise ProgramError(
                f"the processing time {wanted.name!r} would replace the field {field.name!r}",
                hint="it is a column of its own, with a new name, behind the fields",
            )
        return Column(name, expression=Call("PROCTIME"))
    if field is None and by_name and (not wanted.time or wanted.alias is not None):
        raise ProgramError(
            f"the stream has no field {wanted.name!r}",
            hint=nearest(wanted.name, names.split(", ")) or f"there are {names}",
        )
    if wanted.time == ROWTIME:
        if field is not None and field.data_type.name not in ("BIGINT", *TIMES):
            raise ProgramError(
                f"the event time {name!r} would replace the field {field.name!r}, "
                f"which is {field.data_type} and no time",
            )
        return Column(name, expression=Name((TIMESTAMP,)))
    if field is None:
        raise ProgramError(
            f"the stream has no field for {name!r}",
            hint=f"its records have {len(fields)}: {names}",
        )
    return Column(name, expression=Name((field.name,)))


def _check_once(columns: Sequence[Column], wanted: Sequence[_Wanted]) -> None:
    """Refuse columns of one name, and times of one kind."""
    names = [column.name for column in columns]
    for name in names:
        if names.count(name) > 1:
            raise ProgramError(f"several columns are called {name!r}", hint="use alias(...)")
    for time_kind, what in ((ROWTIME, "event time"), (PROCTIME, "processing time")):
        if [one.time for one in wanted].count(time_kind) > 1:
            raise ProgramError(f"a table has one {what} at most")
