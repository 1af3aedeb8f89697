"""What users' functions return, as values of the types that were declared for them.

As in PyFlink, whose values pass through C here: an integer keeps the whole part of a number, times
lose digits that their type does not have. What has no such form is an error, so that no column
holds values of another type than its own.
"""

from __future__ import annotations

import datetime
import math
import operator
from collections.abc import Callable
from ctypes import c_float
from decimal import ROUND_HALF_EVEN, Decimal
from functools import partial
from typing import Any, Final

from flowyarn.common.types import Row
from flowyarn.errors import TypeMismatchError
from flowyarn.records.data_types import EXACT, DataType, RowType
from flowyarn.system.text import short
from flowyarn.table.functions.operators import BITS

#: Converts a value that is not None; raises TypeError, ValueError or ArithmeticError if it cannot.
Convert = Callable[[Any], Any]


def declared(data_type: DataType, function: str) -> Convert:
    """What makes values that a function returns those of its type.

    Args:
        data_type: of the values.
        function: its name, for messages.

    Raises (when it is called):
        TypeMismatchError: a value has no such form, or is too large.
    """
    convert = _converter(data_type)

    def result(value: Any) -> Any:
        try:
            return None if value is None else convert(value)
        except (TypeError, ValueError, ArithmeticError) as error:
            raise TypeMismatchError(
                f"{function} returned {short(value)} ({type(value).__name__}), "
                f"which is no {data_type}",
                detail=str(error) or None,
                hint="declare the type that the function returns, or return what was declared",
            ) from None

    return result


def _converter(data_type: DataType) -> Convert:
    name = data_type.name
    if name in BITS:
        return partial(_integer, 1 << (BITS[name] - 1))
    if name == "DECIMAL":
        precision, scale = data_type.parameters
        return partial(_decimal, Decimal(1).scaleb(-scale), Decimal(10) ** (precision - scale))
    if name in ("TIMESTAMP", "TIMESTAMP_LTZ"):
        step = 10 ** max(0, 6 - data_type.parameters[0])
        return partial(_timestamp, step, name == "TIMESTAMP_LTZ")
    if name == "ARRAY":
        element = _converter(data_type.parameters[0])
        return lambda values: [None if one is None else element(one) for one in _plain(values)]
    if name == "MAP":
        return partial(_map, *map(_converter, data_type.parameters))
    if isinstance(data_type, RowType):
        return partial(_row, data_type.names, list(map(_converter, data_type.field_types())))
    return _CONVERTERS.get(name, lambda value: value)


def _integer(limit: int, value: Any) -> int:
    number = value if type(value) is int else int(_number(value))
    if not -limit <= number < limit:
        raise OverflowError("it is too large")
    return number


def _number(value: Any) -> Any:
    if isinstance(value, str | bytes):
        raise TypeError
    return value


def _float(value: Any) -> float:
    number = float(_number(value))
    narrowed = c_float(number).value
    if math.isinf(narrowed) and not math.isinf(number):
        raise OverflowError("it is too large")
    return narrowed


def _decimal(unit: Decimal, limit: Decimal, value: Any) -> Decimal:
    if isinstance(value, float):
        # `repr` gives the short form: 0.1, not the 55 digits of its binary value.
        value = repr(float(value))
    elif not isinstance(value, Decimal):
        value = operator.index(value)
    number = Decimal(value).quantize(unit, ROUND_HALF_EVEN, EXACT)
    if not -limit < number < limit:
        raise OverflowError("it is too large")
    return number


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError
    return str.__str__(value)  # an instance of a subclass, such as an enum


def _bytes(value: Any) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError
    return bytes(value)


def _date(value: Any) -> Any:
    return value.date() if isinstance(value, datetime.datetime) else _of(datetime.date, value)


def _of(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError
    return value


def _timestamp(step: int, is_moment: bool, value: Any) -> datetime.datetime:
    """A time without the digits behind a `step` of microseconds.

    A point in time without a zone is in UTC; else it is what its clocks show that counts.
    """
    time: datetime.datetime = _of(datetime.datetime, value)
    if time.tzinfo is not None:
        time = (time.astimezone(datetime.UTC) if is_moment else time).replace(tzinfo=None)
    left = time.microsecond % step
    return time.replace(microsecond=time.microsecond - left) if left else time


def _map(key_of: Convert, value_of: Convert, value: Any) -> dict[Any, Any]:
    return {
        key_of(key): None if one is None else value_of(one) for key, one in _of(dict, value).items()
    }


def _row(names: list[str], converters: list[Convert], value: Any) -> tuple[Any, ...]:
    """A row as queries have it: a tuple. The fields of a Row are found by their names."""
    values = value.get_fields_by_names(names) if isinstance(value, Row) else _plain(value)
    if len(values) != len(names):
        raise ValueError(f"it has {len(values)} fields, and {len(names)} are declared")
    pairs = zip(converters, values, strict=True)
    return tuple([None if one is None else convert(one) for convert, one in pairs])


def _plain(values: Any) -> Any:
    """A list or tuple; arrays of numpy become lists."""
    return _of(list | tuple, values.tolist() if hasattr(values, "tolist") else values)  # type: ignore[arg-type]


_CONVERTERS: Final[dict[str, Convert]] = {
    "BOOLEAN": bool,
    "FLOAT": _float,
    "DOUBLE": lambda value: float(_number(value)),
    "CHAR": _text,
    "VARCHAR": _text,
    "BINARY": _bytes,
    "VARBINARY": _bytes,
    "DATE": _date,
    "TIME": partial(_of, datetime.time),
}
