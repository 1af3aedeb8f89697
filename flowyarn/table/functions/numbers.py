"""Built-in numeric functions."""

from __future__ import annotations

import math
import random
import uuid
from collections.abc import Callable, Sequence
from decimal import ROUND_CEILING, ROUND_DOWN, ROUND_FLOOR, ROUND_HALF_UP, Decimal
from functools import cache
from typing import Any

from flowyarn.errors import SqlError
from flowyarn.records.data_types import EXACT, DataType, DataTypes
from flowyarn.table.functions.java_numbers import JavaRandom
from flowyarn.table.functions.operators import divide
from flowyarn.table.functions.registry import builtin, first
from flowyarn.table.functions.type_rules import bounded_decimal

_DOUBLE = DataTypes.DOUBLE()
#: More integer digits than any SQL number has.
_DIGITS_MAX = 400


def _register_double_function(names: str, function: Callable[[float], float]) -> None:
    """Register a DOUBLE function that returns NaN or infinity on errors, as in Java."""

    def calculate(value: Any) -> float:
        try:
            return float(function(float(value)))
        except ValueError:
            return math.nan
        except OverflowError:
            return math.copysign(math.inf, value) if function is math.sinh else math.inf

    builtin(names, "number", _DOUBLE)(calculate)


def _logarithm(function: Callable[[float], float]) -> Callable[[float], float]:
    return lambda value: function(value) if value > 0 else -math.inf if value == 0 else math.nan


_natural_logarithm = _logarithm(math.log)


for _names, _function in (
    ("SQRT", lambda value: math.sqrt(value or 0.0)),
    ("EXP", math.exp),
    ("LN", _natural_logarithm),
    ("LOG10", _logarithm(math.log10)),
    ("LOG2", _logarithm(math.log2)),
    ("SIN", math.sin),
    ("COS", math.cos),
    ("TAN", math.tan),
    ("COT", lambda value: divide(1.0, math.tan(value))),
    ("SINH", math.sinh),
    ("COSH", math.cosh),
    ("TANH", math.tanh),
    ("ASIN", math.asin),
    ("ACOS", math.acos),
    ("ATAN", math.atan),
    ("DEGREES", math.degrees),
    ("RADIANS", math.radians),
):
    _register_double_function(_names, _function)


@builtin("LOG", "number, number?", _DOUBLE)
def log(base: Any, value: Any = None) -> float:
    """Return the logarithm of `value` to `base`, or the natural logarithm of a sole argument."""
    if value is None:
        return _natural_logarithm(float(base))
    return float(divide(_natural_logarithm(float(value)), _natural_logarithm(float(base))))


@builtin("POWER", "number, number", _DOUBLE)
def power(value: Any, exponent: Any) -> float:
    """Return `value` raised to the power of `exponent`, with the special cases of Java."""
    if value in (1, -1) and not math.isfinite(exponent):
        return math.nan
    try:
        return math.pow(value, exponent)
    except (OverflowError, ValueError):
        if value < 0 and float(exponent) % 1:
            return math.nan
        return math.copysign(math.inf, value) if float(exponent) % 2 == 1 else math.inf


@builtin("ATAN2", "number, number", _DOUBLE)
def atan2(y: Any, x: Any) -> float:
    """Return the polar angle of the point (x, y) in radians."""
    return math.atan2(y, x)


@builtin("PI", "", DataTypes.DOUBLE(False))
def pi() -> float:
    """Return the constant pi."""
    return math.pi


@builtin("E", "", DataTypes.DOUBLE(False))
def e() -> float:
    """Return Euler's number."""
    return math.e


@builtin("ABS", "number", first, rounds_result=True, never_raises=True)
def absolute(value: Any) -> Any:
    """Return the absolute value of a number."""
    return value.copy_abs() if isinstance(value, Decimal) else abs(value)


@builtin("SIGN", "number", first, rounds_result=True)
def sign(value: Any) -> Any:
    """Return the sign of a number as -1, 0 or 1. The sign of NaN is NaN."""
    return type(value)(1) if value > 0 else type(value)(-1) if value < 0 else value


# ------------------------------------------------------------------------------------- rounding


def _whole_decimal(types: Sequence[DataType]) -> DataType:
    input_type = types[0]
    if input_type.name != "DECIMAL":
        return input_type
    return DataTypes.DECIMAL(input_type.parameters[0], 0)


def _rounded(value: Any, digits: int, rounding: str) -> Any:
    is_float = isinstance(value, float)
    if is_float and not math.isfinite(value):
        return value
    exact = Decimal(repr(value) if is_float else value)
    if digits < -int(exact.as_tuple().exponent):
        exact = exact.quantize(Decimal(1).scaleb(min(-digits, _DIGITS_MAX)), rounding, EXACT)
    return type(value)(exact or 0)


def _whole(value: Any, rounding: str) -> Any:
    if not isinstance(value, float):
        return _rounded(value, 0, rounding)
    if not math.isfinite(value):
        return value
    return math.copysign(math.floor(value) if rounding == ROUND_FLOOR else math.ceil(value), value)


@builtin("FLOOR", "number", _whole_decimal, rounds_result=True)
def floor(value: Any) -> Any:
    """Round a number down to an integer."""
    return _whole(value, ROUND_FLOOR)


@builtin("CEIL, CEILING", "number", _whole_decimal, rounds_result=True)
def ceiling(value: Any) -> Any:
    """Round a number up to an integer."""
    return _whole(value, ROUND_CEILING)


def _rounded_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    input_type, digits = types[0], values[1] if len(types) == 2 else 0
    if input_type.name != "DECIMAL" or digits is None:
        return input_type
    precision, scale = input_type.parameters
    if digits >= scale:
        return input_type
    return bounded_decimal(precision - scale + 1 + max(digits, 0), max(digits, 0))


@builtin("ROUND", "number, integer?", first, rounds_result=True, by_value=_rounded_type)
def round_half_up(value: Any, digits: int = 0) -> Any:
    """Round a number to `digits` decimal places, with ties rounded away from zero."""
    return _rounded(value, digits, ROUND_HALF_UP)


@builtin("TRUNCATE", "number, integer?", first, rounds_result=True, by_value=_rounded_type)
def truncate(value: Any, digits: int = 0) -> Any:
    """Truncate a number to `digits` decimal places."""
    return _rounded(value, digits, ROUND_DOWN)


# --------------------------------------------------------------------------------------- others


def _generators(constants: Sequence[bool]) -> Callable[[int], JavaRandom]:
    """Return a function from a seed to its generator. A constant seed continues one sequence."""
    return cache(JavaRandom) if constants and constants[0] else JavaRandom


@builtin("RAND", "integer?", DataTypes.DOUBLE(False), volatile=1, stateful=True)
def rand(constants: Sequence[bool]) -> Callable[..., float]:
    """Return a function that draws a number in the range [0, 1), optionally from a seed."""
    generator = _generators(constants)
    return (lambda seed: generator(seed).next_double()) if constants else random.random


@builtin("RAND_INTEGER", "integer, integer?", DataTypes.INT(), volatile=2, stateful=True)
def rand_integer(constants: Sequence[bool]) -> Callable[..., int]:
    """Return a function that draws an integer below its last argument, optionally from a seed."""
    generator = _generators(constants)

    def draw(*arguments: int) -> int:
        *seed, bound = arguments
        if not 0 < bound < 2**31:
            raise SqlError(f"the bound of RAND_INTEGER must be a positive INT, got {bound}")
        return generator(seed[0]).next_int(bound) if seed else random.randrange(bound)

    return draw


@builtin("UUID", "", DataTypes.CHAR(36, False), volatile=0)
def random_uuid() -> str:
    """Return a random UUID string."""
    return str(uuid.uuid4())


@builtin("BIN", "integer", DataTypes.STRING())
def binary(value: int) -> str:
    """Return the binary representation of an integer."""
    return f"{value % 2**64:b}"


@builtin("HEX", "text or integer", DataTypes.STRING())
def hexadecimal(value: Any) -> str:
    """Return the hexadecimal representation of an integer or string."""
    return value.encode().hex().upper() if isinstance(value, str) else f"{value % 2**64:X}"
