"""Operands of AND or OR as a tree. Tools write thousands, and trees are read recursively."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from typing import Final, TypeVar

from flowyarn.errors import SqlError
from flowyarn.table.sql.nodes import Call, Node

T = TypeVar("T")

#: So many operands are nested from left to right; more are halved until they are so few.
CHAIN_MAX: Final = 32


def chained(operands: Sequence[T], join: Callable[[T, T], T]) -> T:
    """Operands, in their order, as a tree that is not deep.

    Args:
        operands: at least one.
        join: makes one of two; it is associative.
    """
    if len(operands) <= CHAIN_MAX:
        return reduce(join, operands)
    half = len(operands) // 2
    return join(chained(operands[:half], join), chained(operands[half:], join))


def logical(operator: str, operands: Sequence[Node]) -> Node:
    """Conditions with AND, or OR, between them."""
    return chained(
        operands, lambda left, right: Call(operator, (left, right), position=right.position)
    )


def too_deep() -> SqlError:
    """The error for a query that is nested deeper than Python can follow."""
    return SqlError(
        "the query is nested too deeply",
        detail="each operator but AND and OR, each WHEN and each UNION is a level",
        hint="compute it in parts, as views or tables; for many cases, join a table of them",
    )
