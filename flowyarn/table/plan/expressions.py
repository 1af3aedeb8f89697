"""Typed expressions: data, never code. They compute a value of a row of some relation.

Specs carry them to the tasks, where `flowyarn.table.runtime.evaluation` makes them into Python
functions and Arrow calls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import Any

from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions.type_rules import INTEGERS, TEXTS
from flowyarn.table.sql.balanced_trees import chained


@dataclass(frozen=True)
class Expression:
    """A value of each row."""

    data_type: DataType

    @property
    def operands(self) -> tuple[Expression, ...]:
        """What it is computed from."""
        return ()

    def with_operands(self, operands: tuple[Expression, ...]) -> Expression:
        """The same of other operands, in the order of `operands`."""
        return self


@dataclass(frozen=True)
class Reference(Expression):
    """A column, by its position."""

    index: int

    def __str__(self) -> str:
        return f"${self.index}"


_are_hidden = ContextVar("_are_hidden", default=False)


@contextmanager
def hidden_constants() -> Iterator[None]:
    """Within it texts of expressions show no values: they may be private, and others see a plan."""
    before = _are_hidden.set(True)
    try:
        yield
    finally:
        _are_hidden.reset(before)


@dataclass(frozen=True)
class Constant(Expression):
    """One value for all rows."""

    value: Any

    def __str__(self) -> str:
        if self.value is None:
            return "NULL"
        return "?" if _are_hidden.get() else repr(self.value)


@dataclass(frozen=True)
class Apply(Expression):
    """A built-in function or operator, by its name in `flowyarn.table.functions`."""

    function: str
    arguments: tuple[Expression, ...]

    @property
    def operands(self) -> tuple[Expression, ...]:
        return self.arguments

    def with_operands(self, operands: tuple[Expression, ...]) -> Expression:
        return replace(self, arguments=operands)

    def __str__(self) -> str:
        arguments = list(map(str, self.arguments))
        if len(arguments) == 2 and not self.function[0].isalpha():
            return f"({arguments[0]} {self.function} {arguments[1]})"
        return f"{self.function}({', '.join(arguments)})"


@dataclass(frozen=True)
class CastTo(Expression):
    """A value in another type; `safe`: NULL where it has no such form, else the job fails."""

    value: Expression
    safe: bool = False

    @property
    def operands(self) -> tuple[Expression, ...]:
        return (self.value,)

    def with_operands(self, operands: tuple[Expression, ...]) -> Expression:
        return replace(self, value=operands[0])

    def __str__(self) -> str:
        return f"CAST({self.value} AS {self.data_type})"


@dataclass(frozen=True)
class Conditional(Expression):
    """The value behind the first condition that is true, else the last one.

    Attributes:
        parts: condition, value, condition, value ..., otherwise.
    """

    parts: tuple[Expression, ...]

    @property
    def operands(self) -> tuple[Expression, ...]:
        return self.parts

    def with_operands(self, operands: tuple[Expression, ...]) -> Expression:
        return replace(self, parts=operands)

    def __str__(self) -> str:
        return f"CASE({', '.join(map(str, self.parts))})"


@dataclass(frozen=True)
class UserCall(Expression):
    """A Python function of the user's.

    Attributes:
        function: a `ScalarFunction`.
        name: as the query calls it.
    """

    function: Any
    name: str
    arguments: tuple[Expression, ...]

    @property
    def operands(self) -> tuple[Expression, ...]:
        return self.arguments

    def with_operands(self, operands: tuple[Expression, ...]) -> Expression:
        return replace(self, arguments=operands)

    def __str__(self) -> str:
        return f"{self.name}({', '.join(map(str, self.arguments))})"


# ------------------------------------------------------------------------------------ making them

TRUE = Constant(DataTypes.BOOLEAN(False), True)


def walk(expression: Expression) -> Iterator[Expression]:
    """An expression and all that it is made of."""
    yield expression
    for operand in expression.operands:
        yield from walk(operand)


def rewrite(
    expression: Expression, change: Callable[[Expression], Expression | None]
) -> Expression:
    """The expression with parts exchanged: `change` gives another one, or None to look inside."""
    changed = change(expression)
    if changed is not None:
        return changed
    operands = tuple([rewrite(operand, change) for operand in expression.operands])
    return expression if operands == expression.operands else expression.with_operands(operands)


def substitute(expression: Expression, columns: tuple[Expression, ...]) -> Expression:
    """The expression over other columns: each reference becomes what stands in its place."""
    return rewrite(
        expression, lambda one: columns[one.index] if isinstance(one, Reference) else None
    )


def shifted(expression: Expression, by: int) -> Expression:
    """The expression over a row that has so many more columns in front."""
    return rewrite(
        expression,
        lambda one: replace(one, index=one.index + by) if isinstance(one, Reference) else None,
    )


def references(expression: Expression) -> frozenset[int]:
    """The columns that it looks at."""
    return frozenset(one.index for one in walk(expression) if isinstance(one, Reference))


def uncast(expression: Expression) -> Expression:
    """What has another value for each value of the expression: it without casts that lose none."""
    if isinstance(expression, Apply) and expression.function == "$NOT_NULL":
        return uncast(expression.arguments[0])
    if isinstance(expression, CastTo):
        given, wanted = expression.value.data_type, expression.data_type
        widens = INTEGERS.get(given.name, 99) <= INTEGERS.get(wanted.name, 0)
        if widens or (
            given.name in TEXTS
            and wanted.name == "VARCHAR"
            and given.parameters <= wanted.parameters
        ):
            return uncast(expression.value)
    return expression


def origin(expression: Expression) -> int | None:
    """The column of which an expression has another value for each value; None if there is none."""
    column = uncast(expression)
    return column.index if isinstance(column, Reference) else None


def conjuncts(condition: Expression | None) -> list[Expression]:
    """The parts of a condition that AND joins."""
    if condition is None:
        return []
    if isinstance(condition, Apply) and condition.function == "AND":
        return [part for argument in condition.arguments for part in conjuncts(argument)]
    return [condition]


def conjunction(conditions: list[Expression]) -> Expression | None:
    """One condition that is true where all are; None for none."""
    return chained(conditions, _both) if conditions else None


def _both(left: Expression, right: Expression) -> Expression:
    """What is true where two conditions are."""
    nullable = left.data_type.nullable or right.data_type.nullable
    return Apply(DataTypes.BOOLEAN(nullable), "AND", (left, right))


def without_widening(expression: Expression) -> Expression:
    """The time behind casts that only give it more digits: these change no value.

    Such casts are made where a TIMESTAMP(3) meets a TIMESTAMP(6), as lake tables have them.
    """
    while isinstance(expression, CastTo):
        given, wanted = expression.value.data_type, expression.data_type
        is_time = given.name == wanted.name and given.name.startswith("TIMESTAMP")
        if not is_time or wanted.parameters < given.parameters:
            break
        expression = expression.value
    return expression
