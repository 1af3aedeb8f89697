"""Validation of the sizes and time columns of windows in queries."""

from __future__ import annotations

import datetime

from flowyarn.table.plan.expressions import Expression, Reference
from flowyarn.table.plan.relations import Relation
from flowyarn.table.plan.windows import Windows
from flowyarn.table.sql.nodes import Literal, Node
from flowyarn.table.sql.tokens import SqlText


def interval_ms(node: Node, text: SqlText) -> int:
    """Return the length of a constant interval in milliseconds.

    Raises:
        SqlError: If `node` is not an interval literal of fixed length.
    """
    value = node.value if isinstance(node, Literal) else None
    if not isinstance(value, datetime.timedelta):
        raise text.error("expected a day-time INTERVAL literal", node.position)
    return round(value.total_seconds() * 1000)


def time_column(relation: Relation, expression: Expression, node: Node, text: SqlText) -> int:
    """Return the index of the time attribute on which windows are defined.

    Raises:
        SqlError: If the expression is not a time attribute.
    """
    if isinstance(expression, Reference) and expression.index in relation.times:
        return expression.index
    raise text.error(
        "windows require a time attribute, but this column is not one",
        node.position,
        "define a WATERMARK for the column in CREATE TABLE, or compute it with PROCTIME()",
    )


def checked(windows: Windows, node: Node, text: SqlText) -> Windows:
    """Validate the window lengths and return `windows`.

    Raises:
        SqlError: If a length is not positive, or a CUMULATE size is not a multiple of `step_ms`.
    """
    if windows.size_ms <= 0 or windows.step_ms <= 0:
        raise text.error("the window size and step must be positive", node.position)
    if windows.kind == "CUMULATE" and windows.size_ms % windows.step_ms:
        raise text.error("the size of CUMULATE must be a multiple of its step", node.position)
    return windows
