"""Expressions as Python source: what they compute of a row is one Python expression.

NULL is None. A function that is strict is not called with it, and where a type says that there is
none, nobody looks. As in Flink, AND, OR and CASE compute only what they need.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import singledispatchmethod
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.records.conversion import wrapped
from flowyarn.records.data_types import DataType
from flowyarn.system.text import short
from flowyarn.table.functions.casts import converter
from flowyarn.table.functions.operators import fitting
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.plan.expressions import (
    Apply,
    CastTo,
    Conditional,
    Constant,
    Expression,
    Reference,
    UserCall,
    rewrite,
    walk,
)
from flowyarn.table.sql.balanced_trees import too_deep

#: Constants of these types are written as literals into the generated Python source.
_WRITTEN: Final = (int, str, bool, type(None))


class RowSource:
    """Writes expressions as Python, where `r` is a row.

    Args:
        zone: the session's time zone.

    Attributes:
        names: what the names in the source stand for.
    """

    def __init__(self, zone: datetime.tzinfo) -> None:
        self._zone = zone
        self.names: dict[str, Any] = {"wrapped": wrapped}
        self._variables = 0

    def _name(self, value: Any) -> str:
        name = f"n{len(self.names)}"
        self.names[name] = value
        return name

    def _variable(self) -> str:
        self._variables += 1
        return f"v{self._variables}"

    # --------------------------------------------------------------------------------- values

    @singledispatchmethod
    def value(self, expression: Expression) -> str:
        """What gives the expression's value."""
        raise AssertionError(f"{expression} is no expression")

    @value.register
    def _(self, expression: Reference) -> str:
        return f"r[{expression.index}]"

    @value.register
    def _(self, expression: Constant) -> str:
        if type(expression.value) in _WRITTEN:
            return repr(expression.value)
        return self._name(expression.value)

    @value.register
    def _(self, expression: CastTo) -> str:
        given, wanted = expression.value.data_type, expression.data_type
        convert = converter(given, wanted, self._zone)
        if convert is None:
            return self.value(expression.value)
        name = self._name(_told(convert, wanted, expression.safe))
        return self._unless_null((expression.value,), lambda values: f"{name}({values[0]})")

    @value.register
    def _(self, expression: Conditional) -> str:
        *branches, otherwise = expression.parts
        text = self.value(otherwise)
        for condition, value in zip(branches[-2::-2], branches[::-2], strict=True):
            text = f"{self.value(value)} if {self.truth(condition)} else {text}"
        return f"({text})"

    @value.register
    def _(self, expression: UserCall) -> str:
        arguments = ", ".join(map(self.value, expression.arguments))
        return f"{self._name(expression.function.eval)}({arguments})"

    @value.register
    def _(self, expression: Apply) -> str:
        if expression.function in ("AND", "OR"):
            return self._logical(expression)
        function, arguments = built_ins()[expression.function], expression.arguments
        types = [argument.data_type for argument in arguments]
        source = function.source and function.source(types, expression.data_type)
        if source is not None:
            template = source

            def call(values: Sequence[str]) -> str:
                variable = self._variable() if "{t}" in template else ""
                return template.format(*values, t=variable)
        else:
            call_it = function.function(types) if function.typed else function.function
            name = self._name(call_it)
            fit = fitting(expression.data_type) if function.fits else None
            fit_name = "" if fit is None else self._name(fit)
            zone = f"{self._name(self._zone)}, " if function.zoned else ""

            def call(values: Sequence[str]) -> str:
                return f"{fit_name}({name}({zone}{', '.join(values)}))"

        if not function.strict:
            return call([self.value(argument) for argument in arguments])
        return self._unless_null(arguments, call)

    def _unless_null(
        self, arguments: Sequence[Expression], call: Callable[[Sequence[str]], str]
    ) -> str:
        """A call, or None if an argument is."""
        tests, values = self._known(arguments, "is None")
        if not tests:
            return call(values)
        return f"(None if {' or '.join(tests)} else {call(values)})"

    def _known(self, arguments: Sequence[Expression], test: str) -> tuple[list[str], list[str]]:
        """Tests of the arguments that may be None, and what the arguments are behind them."""
        tests, values = [], []
        for argument in arguments:
            value = self.value(argument)
            is_known = isinstance(argument, Constant) and argument.value is not None
            if argument.data_type.nullable and not is_known:
                if isinstance(argument, Reference | Constant):
                    tests.append(f"{value} {test}")
                else:
                    variable = self._variable()
                    tests.append(f"({variable} := {value}) {test}")
                    value = variable
            values.append(value)
        return tests, values

    def _logical(self, expression: Apply) -> str:
        left, right = expression.arguments
        if not expression.data_type.nullable:
            return self.truth(expression)
        first, second = self._variable(), self._variable()
        # One operand that is true decides OR, one that is false decides AND.
        decided = expression.function == "OR"
        return (
            f"({decided} if ({first} := {self.value(left)}) is {decided} "
            f"or ({second} := {self.value(right)}) is {decided} "
            f"else None if {first} is None or {second} is None else {not decided})"
        )

    # ---------------------------------------------------------------------------------- truth

    def truth(self, expression: Expression) -> str:
        """What is true in Python where the expression is TRUE: neither false nor NULL."""
        return self._decided(expression, True)

    def _decided(self, expression: Expression, wanted: bool) -> str:
        """What is true where the expression is TRUE, or where it is FALSE."""
        if isinstance(expression, Apply):
            if expression.function == "NOT":
                return self._decided(expression.arguments[0], not wanted)
            if expression.function in ("AND", "OR"):
                word = " and " if (expression.function == "AND") == wanted else " or "
                parts = [self._decided(argument, wanted) for argument in expression.arguments]
                return f"({word.join(parts)})"
            function = built_ins()[expression.function]
            types = [argument.data_type for argument in expression.arguments]
            source = function.source and function.source(types, expression.data_type)
            if function.strict and source is not None and expression.data_type.nullable:
                tests, values = self._known(expression.arguments, "is not None")
                decided = source.format(*values)
                return f"({' and '.join([*tests, decided if wanted else f'not {decided}'])})"
        value = self.value(expression)
        if wanted:
            return value
        return f"({value} is False)" if expression.data_type.nullable else f"(not {value})"


def _told(convert: Callable[[Any], Any], wanted: DataType, safe: bool) -> Callable[[Any], Any]:
    """A cast that gives NULL, or a readable error, for values that have no such form."""

    def cast(value: Any) -> Any:
        try:
            return convert(value)
        except (ValueError, ArithmeticError) as error:
            if safe:
                return None
            raise SqlError(
                f"{short(value)} cannot be cast to {wanted}",
                hint="TRY_CAST gives NULL for such values",
            ) from error

    return cast


#: Computes an expression for many rows, and gives a value for each.
RowFunction = Callable[[Sequence[Any]], list[Any]]


def _function(source: RowSource, result: str) -> RowFunction:
    text = f"""def calculate(rows):
    made = []
    add = made.append
    for r in rows:
        add({result})
    return made
"""
    try:
        code = compile(text, "<SQL>", "exec")
    except (RecursionError, MemoryError):  # Python's parser raises the latter for its own stack
        raise too_deep() from None
    except SyntaxError as error:
        assert "too many nested" in error.msg, text
        raise too_deep() from None
    exec(code, source.names)
    function: RowFunction = source.names["calculate"]
    return function


def _with_columns(
    expressions: Sequence[Expression],
    zone: datetime.tzinfo,
    make: Callable[[Sequence[Expression]], RowFunction],
) -> RowFunction:
    """A function of rows, for which those of the user's that take columns are called first.

    What they give stands in front of the rows' own columns then.
    """
    calls: list[UserCall] = []
    for one in [part for expression in expressions for part in walk(expression)]:
        if _takes_columns(one) and not any(map(_takes_columns, [*walk(one)][1:])):
            assert isinstance(one, UserCall), "others are no functions of the user's"
            if one not in calls:
                calls.append(one)
    if not calls:
        return make(expressions)

    def change(one: Expression) -> Expression | None:
        if isinstance(one, Reference):
            return replace(one, index=one.index + len(calls))
        if isinstance(one, UserCall) and one in calls:
            return Reference(one.data_type, calls.index(one))
        return None

    arguments = [row_projection(call.arguments, zone) for call in calls]
    changed = [rewrite(expression, change) for expression in expressions]
    then = _with_columns(changed, zone, make)

    def calculate(rows: Sequence[Any]) -> list[Any]:
        if not rows:
            return []
        columns = [
            call.function.of_columns(list(zip(*given(rows), strict=True)), len(rows))
            for call, given in zip(calls, arguments, strict=True)
        ]
        return then([(*values, *row) for *values, row in zip(*columns, rows, strict=True)])

    return calculate


def _takes_columns(expression: Expression) -> bool:
    return isinstance(expression, UserCall) and expression.function.vectorized


def row_filter(condition: Expression, zone: datetime.tzinfo) -> RowFunction:
    """What says of rows whether a condition is true."""

    def make(conditions: Sequence[Expression]) -> RowFunction:
        source = RowSource(zone)
        return _function(source, source.truth(conditions[0]))

    return _with_columns([condition], zone, make)


def row_projection(columns: Sequence[Expression], zone: datetime.tzinfo) -> RowFunction:
    """What makes rows, as tuples, of others."""

    def make(values: Sequence[Expression]) -> RowFunction:
        source = RowSource(zone)
        return _function(source, f"({''.join([f'{source.value(value)}, ' for value in values])})")

    return _with_columns(columns, zone, make)


def constant_value(expression: Expression, zone: datetime.tzinfo) -> Any:
    """The value of an expression without columns."""
    return row_projection([expression], zone)([()])[0][0]
