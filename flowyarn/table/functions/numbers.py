"""Functions of numbers."""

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


def _of_double(names: str, function: Callable[[float], float]) -> None:
    """A function that is not defined everywhere: there it is NaN or infinite, as in Java."""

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
    _of_double(_names, _function)


@builtin("LOG", "number, number?", _DOUBLE)
def log(base: Any, value: Any = None) -> float:
    """The natural logarithm of one number; of two, that of the second to the base of the first."""
    if value is None:
        return -math.inf if base == 0 else math.log(base) if base > 0 else math.nan
    return math.log(value) / math.log(base)


@builtin("POWER", "number, number", _DOUBLE)
def power(value: Any, exponent: Any) -> float:
    """One number to the power of another."""
    try:
        return math.pow(value, exponent)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.nan


@builtin("ATAN2", "number, number", _DOUBLE)
def atan2(y: Any, x: Any) -> float:
    """The angle of a point."""
    return math.atan2(y, x)


@builtin("PI", "", DataTypes.DOUBLE(False))
def pi() -> float:
    """The constant."""
    return math.pi


@builtin("E", "", DataTypes.DOUBLE(False))
def e() -> float:
    """The constant."""
    return math.e


@builtin("ABS", "number", first, fits=True)
def absolute(value: Any) -> Any:
    """A number without its sign."""
    return value.copy_abs() if isinstance(value, Decimal) else abs(value)


@builtin("SIGN", "number", first, fits=True)
def sign(value: Any) -> Any:
    """-1, 0 or 1."""
    return type(value)((value > 0) - (value < 0))


# ------------------------------------------------------------------------------------- rounding


def _whole_decimal(types: Sequence[DataType]) -> DataType:
    given = types[0]
    if given.name != "DECIMAL":
        return given
    return DataTypes.DECIMAL(given.parameters[0], 0)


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
    """The next whole number below, or the beginning of a time's unit."""
    if unit is not None:
        from flowyarn.table.functions.temporal import floor_time

        return floor_time(value, unit)
    return _rounded(value, 0, ROUND_FLOOR)


@builtin("CEIL, CEILING", "any, word?", _whole_decimal, fits=True, moments="local")
def ceiling(value: Any, unit: str | None = None) -> Any:
    """The next whole number above, or the end of a time's unit."""
    if unit is not None:
        from flowyarn.table.functions.temporal import ceiling_time

        return ceiling_time(value, unit)
    return _rounded(value, 0, ROUND_CEILING)


def _rounded_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    given, digits = types[0], values[1] if len(types) == 2 else 0
    if given.name != "DECIMAL" or digits is None:
        return given
    precision, scale = given.parameters
    if digits >= scale:
        return given
    return bounded_decimal(precision - scale + 1 + max(digits, 0), max(digits, 0))


@builtin("ROUND", "number, integer?", first, fits=True, by_value=_rounded_type)
def round_half_up(value: Any, digits: int = 0) -> Any:
    """A number with so many digits behind the point; half goes away from zero."""
    return _rounded(value, digits, ROUND_HALF_UP)


@builtin("TRUNCATE", "number, integer?", first, fits=True, by_value=_rounded_type)
def truncate(value: Any, digits: int = 0) -> Any:
    """A number cut off behind so many digits."""
    return _rounded(value, digits, ROUND_DOWN)


# --------------------------------------------------------------------------------------- others


@builtin("RAND", "integer?", DataTypes.DOUBLE(False), volatile=0)
def rand(seed: int | None = None) -> float:
    """A number from 0 to 1."""
    return random.random() if seed is None else random.Random(seed).random()


@builtin("RAND_INTEGER", "integer, integer?", DataTypes.INT(), volatile=1)
def rand_integer(first_value: int, second: int | None = None) -> int:
    """A whole number below a bound; with two arguments the first is the seed."""
    if second is None:
        return random.randrange(first_value)
    return random.Random(first_value).randrange(second)


@builtin("UUID", "", DataTypes.CHAR(36, False), volatile=0)
def random_uuid() -> str:
    """A random identifier."""
    return str(uuid.uuid4())


@builtin("BIN", "integer", DataTypes.STRING())
def binary(value: int) -> str:
    """A whole number in binary form."""
    return f"{value % 2**64:b}"


@builtin("HEX", "any", DataTypes.STRING())
def hexadecimal(value: Any) -> str:
    """A number or text in hexadecimal form."""
    return value.encode().hex().upper() if isinstance(value, str) else f"{value % 2**64:X}"
