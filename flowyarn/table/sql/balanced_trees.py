"""Balanced trees for the operands of AND and OR.

Generated queries can have thousands of operands, and trees are traversed recursively.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from typing import Final, TypeVar

from flowyarn.errors import SqlError
from flowyarn.table.sql.nodes import Call, Node

T = TypeVar("T")

#: The maximum number of operands in a left-deep chain. Longer lists are halved recursively.
CHAIN_MAX: Final = 32


def chained(operands: Sequence[T], join: Callable[[T, T], T]) -> T:
    """Combine operands into a shallow tree, preserving their order.

    Args:
        operands: At least one operand.
        join: An associative function that combines two operands.
    """
    if len(operands) <= CHAIN_MAX:
        return reduce(join, operands)
    half = len(operands) // 2
    return join(chained(operands[:half], join), chained(operands[half:], join))


def logical(operator: str, operands: Sequence[Node]) -> Node:
    """Combine conditions with AND or OR."""
    return chained(
        operands, lambda left, right: Call(operator, (left, right), position=right.position)
    )


def too_deep() -> SqlError:
    """Return the error for a query whose nesting exceeds Python's recursion limit."""
    return SqlError(
        "the query is nested too deeply",
        detail="each WHEN, each UNION and each operator other than AND and OR adds a nesting level",
        hint="split the query into views or tables; replace a long CASE with a join to a lookup "
        "table",
    )
