"""Conversion of values from database drivers to the declared column types."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import Any, Final

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.errors import InputError

_EPOCH: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


def converter_to(
    types: Sequence[TypeInformation], names: Sequence[str]
) -> Callable[[Sequence[Sequence[Any]]], Iterable[Sequence[Any]]]:
    """Return a function that converts rows from a driver to the declared types.

    Args:
        types: The column types.
        names: The column names, for error messages.

    Raises:
        InputError: From the returned function, if a value cannot be converted.
    """
    converters = {
        index: _CONVERTERS[str(type_info)]
        for index, type_info in enumerate(types)
        if str(type_info) in _CONVERTERS
    }

    def convert_all(
        index: int, right: set[type], convert: Callable[[Any], Any], values: Sequence[Any]
    ) -> tuple[Any, ...]:
        try:
            return tuple([value if type(value) in right else convert(value) for value in values])
        except (ValueError, ArithmeticError) as error:
            raise InputError(
                f"column {names[index]!r} has a value that cannot be converted to {types[index]}: "
                f"{error}",
                hint="declare the column as STRING",
            ) from error

    def converted(rows: Sequence[Sequence[Any]]) -> Iterable[Sequence[Any]]:
        columns = list(zip(*rows, strict=True))
        for index, (right, convert) in converters.items() if columns else ():
            if not {type(value) for value in columns[index]} <= right:
                columns[index] = convert_all(index, right, convert, columns[index])
        return zip(*columns, strict=True)

    return converted


def _to_boolean(value: Any) -> bool:
    """Convert a value to `bool`. MySQL returns booleans as numbers or bits."""
    return any(value) if isinstance(value, bytes) else bool(value)


def _to_text(value: Any) -> Any:
    """Convert a value such as a UUID to `str`, except for bytes, whose encoding is unknown."""
    return value if isinstance(value, bytes) else str(value)


def _to_int(value: Any) -> Any:
    """Convert a string or an integral `Decimal` to `int`.

    MySQL returns sums of integers as decimals. Drivers return strings for types that have no Python
    equivalent.
    """
    if isinstance(value, str):
        return int(value)
    return int(value) if isinstance(value, Decimal) and value == value.to_integral() else value


def _to_decimal(value: Any) -> Decimal:
    """Convert a value to `Decimal`, such as an unsigned MySQL integer too large for BIGINT."""
    return Decimal(str(value))


def _to_date(value: Any) -> Any:
    """Convert a string, which SQLite returns for all date and time columns, to a date."""
    return datetime.datetime.fromisoformat(value).date() if isinstance(value, str) else value


def _to_time(value: Any) -> Any:
    """Convert a string or a `timedelta`, which MySQL returns for TIME columns, to a time of day."""
    if isinstance(value, str):
        return datetime.time.fromisoformat(value)
    if isinstance(value, datetime.timedelta):
        return (datetime.datetime.min + value).time()
    return value


def _to_timestamp(value: Any) -> Any:
    """Convert a string or an aware `datetime` to a naive `datetime` in UTC."""
    if isinstance(value, str):
        value = datetime.datetime.fromisoformat(value)
    if isinstance(value, datetime.datetime) and value.tzinfo is not None:
        return value.astimezone(datetime.UTC).replace(tzinfo=None)
    return value


def _to_instant(value: Any) -> Any:
    """Convert a string or a `datetime` to an `Instant`. A naive value is interpreted as UTC."""
    if isinstance(value, str):
        value = datetime.datetime.fromisoformat(value)
    if isinstance(value, datetime.datetime):
        since = (value if value.tzinfo else value.replace(tzinfo=datetime.UTC)) - _EPOCH
        return Instant(since.days * 86_400 + since.seconds, since.microseconds * 1000)
    return value


_NONE: Final = type(None)

#: Declared column type -> (Python types that need no conversion, converter for other types).
_CONVERTERS: Final[dict[str, tuple[set[type], Callable[[Any], Any]]]] = {
    str(Types.BOOLEAN()): ({bool, _NONE}, _to_boolean),
    str(Types.DOUBLE()): ({float, _NONE}, float),
    str(Types.FLOAT()): ({float, _NONE}, float),
    str(Types.BIG_DEC()): ({Decimal, _NONE}, _to_decimal),
    str(Types.STRING()): ({str, _NONE}, _to_text),
    str(Types.SQL_DATE()): ({datetime.date, _NONE}, _to_date),
    str(Types.SQL_TIME()): ({datetime.time, _NONE}, _to_time),
    # Naive and aware datetimes have the same type, so every value must be checked.
    str(Types.SQL_TIMESTAMP()): ({_NONE}, _to_timestamp),
    str(Types.INSTANT()): ({Instant, _NONE}, _to_instant),
    **{
        str(kind): ({int, _NONE}, _to_int)
        for kind in (Types.BYTE(), Types.SHORT(), Types.INT(), Types.LONG(), Types.BIG_INT())
    },
}
