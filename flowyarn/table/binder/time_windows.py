"""What queries say of windows: lengths, and the column that they go by."""

from __future__ import annotations

import datetime

from flowyarn.table.plan.expressions import Expression, Reference
from flowyarn.table.plan.relations import Relation
from flowyarn.table.plan.windows import Windows
from flowyarn.table.sql.nodes import Literal, Node
from flowyarn.table.sql.tokens import SqlText


def interval_ms(node: Node, text: SqlText) -> int:
    """The length of a constant interval.

    Raises:
        SqlError: it is none, or has no fixed length.
    """
    value = node.value if isinstance(node, Literal) else None
    if not isinstance(value, datetime.timedelta):
        raise text.error("expected an INTERVAL of days or less", node.position)
    return round(value.total_seconds() * 1000)


def time_column(relation: Relation, found: Expression, node: Node, text: SqlText) -> int:
    """The column that windows go by.

    Raises:
        SqlError: it is no time attribute.
    """
    if isinstance(found, Reference) and found.index in relation.times:
        return found.index
    raise text.error(
        "windows need a time attribute, and this column is none",
        node.position,
        "such a column has a WATERMARK in CREATE TABLE, or is computed by PROCTIME()",
    )


def checked(windows: Windows, node: Node, text: SqlText) -> Windows:
    """The windows.

    Raises:
        SqlError: there can be none of such lengths.
    """
    if windows.size_ms <= 0 or windows.step_ms <= 0:
        raise text.error("a window's length is positive", node.position)
    if windows.kind == "CUMULATE" and windows.size_ms % windows.step_ms:
        raise text.error("the size of CUMULATE has to be a multiple of its step", node.position)
    return windows
