"""Type checks for the arguments of `Table` methods and window builders."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from flowyarn.errors import ProgramError
from flowyarn.table.expression import Expression

_EXAMPLE: Final = (
    'col("a"), col("a") > 1, col("a").sum.alias("total"), col("a").desc, col("ts").rowtime, '
    'col("a").sum.over(col("w")) or call("f", col("a"))'
)


def as_expression(value: object, example: str = _EXAMPLE) -> Expression:
    """Return `value` if it is an expression. Otherwise, raise an error that shows `example`."""
    if isinstance(value, Expression):
        return value
    hint = f"use the functions of flowyarn.table.expressions, as in {example}"
    if isinstance(value, str):
        raise ProgramError(f"string expressions were removed, got {value!r}", hint=hint)
    raise ProgramError(f"{value!r} is not an expression", hint=hint)


def as_expressions(values: Sequence[object]) -> list[Expression]:
    """Apply `as_expression` to each value."""
    return [as_expression(value) for value in values]
