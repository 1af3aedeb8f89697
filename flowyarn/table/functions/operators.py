"""Arithmetic, comparison and logical operators, with Flink's Java semantics."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Sequence
from ctypes import c_float
from decimal import Decimal
from typing import Any, Final

from flowyarn.common.types import Row
from flowyarn.errors import SqlError
from flowyarn.records.conversion import wrapped
from flowyarn.records.data_types import EXACT, DataType, DataTypes
from flowyarn.records.sql_values import decimal_rounding
from flowyarn.table.functions.canonical_values import canonical, is_nested
from flowyarn.table.functions.registry import builtin
from flowyarn.table.functions.type_rules import INTERVALS, NUMBERS, arithmetic_type, comparable_type

BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INT": 32, "BIGINT": 64}


_BOOLEAN: Final = DataTypes.BOOLEAN()


# ----------------------------------------------------------------------------------- arithmetic


def _arithmetic_source(sign: str) -> Callable[[Sequence[DataType], DataType], str | None]:
    """Return a code generator that inlines the Python operator with Java's integer overflow."""

    def source(types: Sequence[DataType], result: DataType) -> str | None:
        if result.name in BITS:
            half = 2 ** (BITS[result.name] - 1)
            sum_ = f"{{t}} := {{0}} {sign} {{1}}"
            return (
                f"({{t}} if {-half} <= ({sum_}) < {half} else wrapped({{t}}, {BITS[result.name]}))"
            )
        if result.name == "DOUBLE" and not any(data_type.name == "DECIMAL" for data_type in types):
            return f"({{0}} {sign} {{1}})"
        return None

    return source


def _arithmetic(sign: str, function: Callable[[Any, Any], Any]) -> Callable[..., Any]:
    """Return an operator implementation for all numeric types and for time arithmetic."""
    exact = {"+": EXACT.add, "-": EXACT.subtract, "*": EXACT.multiply}[sign]

    def calculate(left: Any, right: Any) -> Any:
        if isinstance(left, Decimal) or isinstance(right, Decimal):
            result = exact(left, right)
            return result or result.copy_abs()  # removes the sign of -0, which SQL does not have
        return function(left, right)

    return calculate


def _result_of(sign: str) -> Callable[[Sequence[DataType]], DataType | None]:
    return lambda types: arithmetic_type(sign, *types)


def _plus(left: Any, right: Any) -> Any:
    from flowyarn.table.functions.temporal import add_interval

    for time, interval in ((left, right), (right, left)):
        if hasattr(time, "isoformat"):
            return add_interval(time, interval)
    return left + right


def _minus(left: Any, right: Any) -> Any:
    from flowyarn.table.functions.temporal import add_interval

    return add_interval(left, -right) if hasattr(left, "isoformat") else left - right


for _sign, _function in (("+", _plus), ("-", _minus), ("*", operator.mul)):
    builtin(
        _sign,
        "any, any",
        _result_of(_sign),
        source=_arithmetic_source(_sign),
        rounds_result=True,
        coercion="computed",
    )(_arithmetic(_sign, _function))


@builtin("/", "number, number", _result_of("/"), rounds_result=True, coercion="computed")
def divide(left: Any, right: Any) -> Any:
    """Divide two numbers. Integers truncate toward zero, and floats can yield infinity or NaN."""
    if not right:
        if not isinstance(left, float) and not isinstance(right, float):
            raise _division_by_zero()
        if left == 0 or math.isnan(left):
            return math.nan
        return math.copysign(math.inf, left) * math.copysign(1.0, right)
    if isinstance(left, int) and isinstance(right, int):
        quotient = abs(left) // abs(right)
        return quotient if (left < 0) == (right < 0) else -quotient
    if isinstance(left, Decimal) or isinstance(right, Decimal):
        return EXACT.divide(left, right)
    return left / right


def _division_by_zero() -> SqlError:
    return SqlError("division by zero", hint="divide by NULLIF(divisor, 0) to get NULL instead")


@builtin("%, MOD", "number, number", _result_of("%"), rounds_result=True, coercion="computed")
def remainder(left: Any, right: Any) -> Any:
    """Return the remainder of a division, which has the sign of the dividend."""
    if not right and not isinstance(left, float) and not isinstance(right, float):
        raise _division_by_zero()
    if isinstance(left, int) and isinstance(right, int):
        rest = abs(left) % abs(right)
        return -rest if left < 0 else rest
    if isinstance(left, Decimal) or isinstance(right, Decimal):
        exact = EXACT.remainder(left, right)
        # The result type is an integer if the divisor is one and the dividend has no scale.
        return int(exact) if exact.as_tuple().exponent == 0 else exact
    return math.fmod(left, right) if right and math.isfinite(left) else math.nan


def _if_signed(types: Sequence[DataType]) -> DataType | None:
    return types[0] if types[0].name in ("NULL", *NUMBERS, *INTERVALS) else None


@builtin("NEGATE", "any", _if_signed, rounds_result=True, never_raises=True)
def negate(value: Any) -> Any:
    """Negate a number or an interval."""
    return EXACT.minus(value) if isinstance(value, Decimal) else -value


def numeric_coercion(data_type: DataType) -> Callable[[Any], Any] | None:
    """Return a function that coerces a computed number to a type, or None if none is needed.

    Integers wrap around, and FLOAT and DECIMAL values are rounded. A DECIMAL that overflows becomes
    NULL.
    """
    if data_type.name in BITS:
        bits = BITS[data_type.name]
        return lambda value: wrapped(value, bits)
    if data_type.name == "FLOAT":
        return lambda value: c_float(value).value
    if data_type.name == "DECIMAL":
        return decimal_rounding(*data_type.parameters)
    return None


# ----------------------------------------------------------------------------------- comparison


def _comparable(types: Sequence[DataType]) -> DataType | None:
    if all(data_type.name in INTERVALS for data_type in types):
        return _BOOLEAN if types[0].name == types[1].name else None
    return _BOOLEAN if comparable_type(*types) else None


def _ordered(types: Sequence[DataType]) -> DataType | None:
    return None if any(map(is_nested, types)) else _comparable(types)


def _equality_source(python: str) -> Callable[[Sequence[DataType], DataType], str | None]:
    """Return the source of an equality test. Nested values are compared by a function instead."""
    return lambda types, result: None if any(map(is_nested, types)) else f"({{0}} {python} {{1}})"


@builtin(
    "=",
    "any, any",
    _comparable,
    source=_equality_source("=="),
    coercion="compared",
    never_raises=True,
)
def equals(left: Any, right: Any) -> bool:
    """Return whether two nested values are equal."""
    return bool(canonical(left) == canonical(right))


@builtin(
    "<>",
    "any, any",
    _comparable,
    source=_equality_source("!="),
    coercion="compared",
    never_raises=True,
)
def differs(left: Any, right: Any) -> bool:
    """Return whether two nested values differ."""
    return not equals(left, right)


for _sign, _function, _python in (
    ("<", operator.lt, "<"),
    ("<=", operator.le, "<="),
    (">", operator.gt, ">"),
    (">=", operator.ge, ">="),
):
    builtin(
        _sign,
        "any, any",
        _ordered,
        source=lambda types, result, python=_python: f"({{0}} {python} {{1}})",
        coercion="compared",
        never_raises=True,
    )(_function)


def _comparable_not_null(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.BOOLEAN(False) if _comparable(types) else None


@builtin(
    "IS NOT DISTINCT FROM",
    "any, any",
    _comparable_not_null,
    strict=False,
    source=_equality_source("=="),
    coercion="compared",
    never_raises=True,
)
def is_same(left: Any, right: Any) -> bool:
    """Return whether two values are equal, treating NULL as equal to NULL."""
    return equals(left, right)


@builtin(
    "IS DISTINCT FROM",
    "any, any",
    _comparable_not_null,
    strict=False,
    source=_equality_source("!="),
    coercion="compared",
    never_raises=True,
)
def is_distinct(left: Any, right: Any) -> bool:
    """Return whether two values differ, treating NULL as equal to NULL."""
    return not equals(left, right)


@builtin(
    "IS NULL",
    "any",
    DataTypes.BOOLEAN(False),
    strict=False,
    source=lambda types, result: "({0} is None)" if types[0].nullable else "False",
    never_raises=True,
)
def is_null(value: Any) -> bool:
    """Return whether a value is NULL."""
    return value is None


@builtin(
    "IS TRUE",
    "boolean",
    DataTypes.BOOLEAN(False),
    strict=False,
    source=lambda types, result: "({0} is True)",
    never_raises=True,
)
def is_true(value: bool | None) -> bool:
    """Return whether a value is TRUE rather than FALSE or NULL."""
    return value is True


@builtin(
    "IS FALSE",
    "boolean",
    DataTypes.BOOLEAN(False),
    strict=False,
    source=lambda types, result: "({0} is False)",
    never_raises=True,
)
def is_false(value: bool | None) -> bool:
    """Return whether a value is FALSE rather than TRUE or NULL."""
    return value is False


def _in_type(types: Sequence[DataType]) -> DataType | None:
    if not all(comparable_type(types[0], data_type) for data_type in types[1:]):
        return None
    return DataTypes.BOOLEAN(any(data_type.nullable for data_type in types))


_NESTED: Final = (list, tuple, dict, Row)


@builtin("IN", "any, any, any*", _in_type, strict=False, coercion="compared", never_raises=True)
def is_in(value: Any, *choices: Any) -> bool | None:
    """Return whether `value` is among `choices`.

    The result is NULL if `value` is NULL, or if no choice matches and a choice is NULL.
    """
    if value is None:
        return None
    if value in choices:
        return True
    if isinstance(value, _NESTED) and canonical(value) in map(canonical, choices):
        return True
    return None if None in choices else False


# ---------------------------------------------------------------------------------------- logic


@builtin("NOT", "boolean", _BOOLEAN, source=lambda types, result: "(not {0})", never_raises=True)
def negation(value: bool) -> bool:
    """Return the logical negation of a value."""
    return not value


def _logical(types: Sequence[DataType]) -> DataType:
    return DataTypes.BOOLEAN(any(data_type.nullable for data_type in types))


#: AND and OR are usually not called: `flowyarn.table.runtime.evaluation` generates code for them
#: that skips the second operand if the first decides.
@builtin("AND", "boolean, boolean", _logical, strict=False, never_raises=True)
def both(left: bool | None, right: bool | None) -> bool | None:
    """Return the AND of two values in three-valued logic."""
    if left is False or right is False:
        return False
    return None if left is None or right is None else True


@builtin("OR", "boolean, boolean", _logical, strict=False, never_raises=True)
def either(left: bool | None, right: bool | None) -> bool | None:
    """Return the OR of two values in three-valued logic."""
    if left is True or right is True:
        return True
    return None if left is None or right is None else False
