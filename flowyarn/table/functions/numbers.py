"""Built-in numeric functions."""

from __future__ import annotations

import math
import random
import uuid
from collections.abc import Callable, Sequence
from decimal import ROUND_CEILING, ROUND_DOWN, ROUND_FLOOR, ROUND_HALF_UP, Decimal
from typing import Any

from flowyarn.records.data_types import EXACT, DataType, DataTypes
from flowyarn.table.functions.registry import builtin, first
from flowyarn.table.functions.type_rules import bounded_decimal

_DOUBLE = DataTypes.DOUBLE()


def _register_double_function(names: str, function: Callable[[float], float]) -> None:
    """Register a DOUBLE function that returns NaN or infinity on errors, as in Java."""

    def calculate(value: Any) -> float:
        try:
            return float(function(float(value)))
        except ValueError:
            return math.nan
        except (OverflowError, ZeroDivisionError):
            return math.inf

    builtin(names, "number", _DOUBLE)(calculate)


def _logarithm(function: Callable[[float], float]) -> Callable[[float], float]:
    return lambda value: -math.inf if value == 0 else function(value)


for _names, _function in (
    ("SQRT", math.sqrt),
    ("EXP", math.exp),
    ("LN", _logarithm(math.log)),
    ("LOG10", _logarithm(math.log10)),
    ("LOG2", _logarithm(math.log2)),
    ("SIN", math.sin),
    ("COS", math.cos),
    ("TAN", math.tan),
    ("COT", lambda value: 1 / math.tan(value)),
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
        return -math.inf if base == 0 else math.log(base) if base > 0 else math.nan
    return math.log(value) / math.log(base)


@builtin("POWER", "number, number", _DOUBLE)
def power(value: Any, exponent: Any) -> float:
    """Return `value` raised to the power of `exponent`."""
    try:
        return math.pow(value, exponent)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.nan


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


@builtin("ABS", "number", first, fits=True)
def absolute(value: Any) -> Any:
    """Return the absolute value of a number."""
    return value.copy_abs() if isinstance(value, Decimal) else abs(value)


@builtin("SIGN", "number", first, fits=True)
def sign(value: Any) -> Any:
    """Return the sign of a number as -1, 0 or 1."""
    return type(value)((value > 0) - (value < 0))


# ------------------------------------------------------------------------------------- rounding


def _whole_decimal(types: Sequence[DataType]) -> DataType:
    input_type = types[0]
    if input_type.name != "DECIMAL":
        return input_type
    return DataTypes.DECIMAL(input_type.parameters[0], 0)


def _rounded(value: Any, digits: int, rounding: str) -> Any:
    if isinstance(value, float):
        if not math.isfinite(value):
            return value
        exact = Decimal(repr(value)).quantize(Decimal(1).scaleb(-digits), rounding, EXACT)
        return float(exact)
    exact = Decimal(value).quantize(Decimal(1).scaleb(-digits), rounding, EXACT)
    return int(exact) if isinstance(value, int) else exact


@builtin("FLOOR", "any, word?", _whole_decimal, fits=True, moments="local")
def floor(value: Any, unit: str | None = None) -> Any:
    """Round a number down to an integer, or a time down to the start of `unit`."""
    if unit is not None:
        from flowyarn.table.functions.temporal import floor_time

        return floor_time(value, unit)
    return _rounded(value, 0, ROUND_FLOOR)


@builtin("CEIL, CEILING", "any, word?", _whole_decimal, fits=True, moments="local")
def ceiling(value: Any, unit: str | None = None) -> Any:
    """Round a number up to an integer, or a time up to a boundary of `unit`."""
    if unit is not None:
        from flowyarn.table.functions.temporal import ceiling_time

        return ceiling_time(value, unit)
    return _rounded(value, 0, ROUND_CEILING)


def _rounded_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    input_type, digits = types[0], values[1] if len(types) == 2 else 0
    if input_type.name != "DECIMAL" or digits is None:
        return input_type
    precision, scale = input_type.parameters
    if digits >= scale:
        return input_type
    return bounded_decimal(precision - scale + 1 + max(digits, 0), max(digits, 0))


@builtin("ROUND", "number, integer?", first, fits=True, by_value=_rounded_type)
def round_half_up(value: Any, digits: int = 0) -> Any:
    """Round a number to `digits` decimal places, with ties rounded away from zero."""
    return _rounded(value, digits, ROUND_HALF_UP)


@builtin("TRUNCATE", "number, integer?", first, fits=True, by_value=_rounded_type)
def truncate(value: Any, digits: int = 0) -> Any:
    """Truncate a number to `digits` decimal places."""
    return _rounded(value, digits, ROUND_DOWN)


# --------------------------------------------------------------------------------------- others


@builtin("RAND", "integer?", DataTypes.DOUBLE(False), volatile=0)
def rand(seed: int | None = None) -> float:
    """Return a random number in the range [0, 1)."""
    return random.random() if seed is None else random.Random(seed).random()


@builtin("RAND_INTEGER", "integer, integer?", DataTypes.INT(), volatile=1)
def rand_integer(first_value: int, second: int | None = None) -> int:
    """Return a random non-negative integer below a bound. With two arguments, the first is the
    seed.
    """
    if second is None:
        return random.randrange(first_value)
    return random.Random(first_value).randrange(second)


@builtin("UUID", "", DataTypes.CHAR(36, False), volatile=0)
def random_uuid() -> str:
    """Return a random UUID string."""
    return str(uuid.uuid4())


@builtin("BIN", "integer", DataTypes.STRING())
def binary(value: int) -> str:
    """Return the binary representation of an integer."""
    return f"{value % 2**64:b}"


@builtin("HEX", "any", DataTypes.STRING())
def hexadecimal(value: Any) -> str:
    """Return the hexadecimal representation of an integer or string."""
    return value.encode().hex().upper() if isinstance(value, str) else f"{value % 2**64:X}"
