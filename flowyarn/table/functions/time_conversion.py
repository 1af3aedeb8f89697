"""Built-in functions and casts that convert times from and to strings and epoch numbers.

As in Flink, a function that takes or returns a timestamp uses `time_patterns`. The other functions
use `legacy_time_patterns`.
"""

from __future__ import annotations

import datetime
import logging
import re
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from flowyarn.errors import SqlError
from flowyarn.records.conversion import wrapped
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.functions import legacy_time_patterns, time_patterns
from flowyarn.table.functions.calendar_fields import clamped_date
from flowyarn.table.functions.legacy_time_patterns import DEFAULT
from flowyarn.table.functions.registry import builtin
from flowyarn.table.functions.temporal import (
    DURATIONS,
    EPOCH,
    MILLISECOND,
    MONTHS,
    as_datetime,
    now,
    quotient,
)
from flowyarn.table.functions.time_zones import UTC, from_local, time_zone, to_local
from flowyarn.table.functions.type_rules import INTEGERS, INTERVALS

_log = logging.getLogger(__name__)

_TEXT: Final = DataTypes.STRING()
_MOMENT: Final = DataTypes.TIMESTAMP_LTZ(3)
_Zone = datetime.tzinfo
_Clock = TypeVar("_Clock", datetime.datetime, datetime.time)

_DATE_FORM: Final = re.compile(r"\s*(\d+)(?:-(\d+)(?:-(\d+))?)?\s*", re.ASCII)
_TIME_FORM: Final = re.compile(
    r"\s*(\d+)(?::(\d+)(?::(\d+)(?:\.(\d*)Z?)?)?)?\s*(?:([+-])(\d+)(?::(\d+))?)?\s*", re.ASCII
)
_TIMESTAMP_FORM: Final = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?: (\d\d?):(\d\d?):(\d\d?)(?:\.(\d{0,9}))?)?", re.ASCII
)
#: The form of `java.sql.Timestamp.valueOf` and `java.sql.Date.valueOf`.
_JDBC_FORM: Final = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?: ([+-]?\d+):([+-]?\d+):([+-]?\d+)(?:\.(\d{1,9}))?)?", re.ASCII
)


# ------------------------------------------------------------------------------------------ casts


def _groups(form: re.Pattern[str], text: str, missing: str) -> tuple[str, ...]:
    match = form.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a date or time such as 2026-01-31 12:30:00.123")
    return match.groups(missing)


def _microseconds(fraction: str, precision: int) -> int:
    return int(fraction[: min(precision, 6)].ljust(6, "0"))


def _parsed_date(text: str) -> datetime.date:
    return datetime.date(*map(int, _groups(_DATE_FORM, text.partition(" ")[0] or text, "1")))


def _parsed_time(text: str, precision: int) -> datetime.time:
    hour, minute, second, fraction, sign, hours, minutes = _groups(_TIME_FORM, text, "0")
    time = datetime.time(int(hour), int(minute), int(second), _microseconds(fraction, precision))
    offset = datetime.timedelta(hours=int(hours), minutes=int(minutes))
    return (as_datetime(time) + (-offset if sign == "-" else offset)).time()


def _parsed_timestamp(text: str, precision: int) -> datetime.datetime:
    *numbers, fraction = _groups(_TIMESTAMP_FORM, text, "0")
    year, month, day, hour, minute, second = map(int, numbers)
    if day > 28:
        day = clamped_date(year, month, day).day
    if hour == 24 and not (minute or second or int(fraction or 0)):
        return datetime.datetime(year, month, day) + DURATIONS["DAY"]
    microsecond = _microseconds(fraction, precision)
    return datetime.datetime(year, month, day, hour, minute, second, microsecond)


def time_parser(target_type: DataType, zone: _Zone) -> Callable[[str], Any]:
    """Return the cast from a string to a date, time or timestamp type."""
    if target_type.name == "DATE":
        return _parsed_date
    precision = target_type.parameters[0]
    if target_type.name == "TIME":
        return lambda text: _parsed_time(text, precision)
    if target_type.name == "TIMESTAMP":
        return lambda text: _parsed_timestamp(text, precision)
    return lambda text: from_local(_parsed_timestamp(text, precision), zone)


def time_formatter(source_type: DataType, zone: _Zone) -> Callable[[Any], str]:
    """Return the cast from a date, time, timestamp or interval type to a string."""
    if source_type.name == "DATE":
        return str
    if source_type.name in INTERVALS:
        return _interval_text
    digits = source_type.parameters[0]
    length = (8 if source_type.name == "TIME" else 19) + (digits + 1 if digits else 0)
    if source_type.name == "TIME":
        return lambda time: f"{time.isoformat('microseconds')}000"[:length]
    if source_type.name == "TIMESTAMP":
        return lambda time: f"{time.isoformat(' ', 'microseconds')}000"[:length]
    return lambda time: f"{to_local(time, zone).isoformat(' ', 'microseconds')}000"[:length]


def _interval_text(interval: Any) -> str:
    sign, size = "-" if interval < interval * 0 else "+", abs(interval)
    if isinstance(size, int):
        return f"{sign}{size // 12}-{size % 12:02d}"
    clock = (EPOCH + size % DURATIONS["DAY"]).time()
    return f"{sign}{size.days} {clock.isoformat('milliseconds')}"


def _truncated(time: datetime.datetime, precision: int) -> datetime.datetime:
    """Reduce the precision of a timestamp. Like Flink, round milliseconds toward 1970."""
    if precision < 3 and time.year < 1970:
        unit: int = 10 ** (3 - precision)
        return EPOCH + quotient((time - EPOCH) // MILLISECOND, unit) * unit * MILLISECOND
    return _without_excess_digits(time, precision)


def _without_excess_digits(time: _Clock, precision: int) -> _Clock:
    excess = time.microsecond % 10 ** max(0, 6 - precision)
    return time.replace(microsecond=time.microsecond - excess) if excess else time


def time_converter(
    source_type: DataType, target_type: DataType, zone: _Zone
) -> Callable[[Any], Any] | None:
    """Return the cast between two temporal types, or between an interval and an integer."""
    source, target = source_type.name, target_type.name
    if source == target and source in INTERVALS:
        return None
    if target in INTERVALS:
        return int if target == "INTERVAL_YEAR_MONTH" else lambda millis: millis * MILLISECOND
    if target in INTEGERS:
        [unit] = source_type.parameters or ["MILLISECOND" if "DAY" in source else "MONTH"]
        size = MONTHS.get(unit) or DURATIONS[unit]
        bits = {"TINYINT": 8, "SMALLINT": 16, "INT": 32, "BIGINT": 64}[target]
        return lambda interval: wrapped(quotient(interval, size), bits)
    from_ltz, to_ltz = source == "TIMESTAMP_LTZ", target == "TIMESTAMP_LTZ"

    def convert(value: Any) -> Any:
        timestamp = as_datetime(value)
        if from_ltz and not to_ltz:
            # A TIMESTAMP does not distinguish the two occurrences of a repeated hour.
            timestamp = to_local(timestamp, zone)
            timestamp = timestamp.replace(fold=0) if timestamp.fold else timestamp
        elif to_ltz and not from_ltz:
            timestamp = from_local(timestamp, zone)
        if target == "DATE":
            return timestamp.date()
        precision = target_type.parameters[0]
        if target == "TIME":
            # Flink keeps the milliseconds of a timestamp, even in a TIME(0).
            return _without_excess_digits(
                timestamp.time(), precision if source == "TIME" else max(precision, 3)
            )
        return _truncated(timestamp, precision)

    return convert


# -------------------------------------------------------------------------------------- functions


@builtin(
    "DATE_FORMAT",
    "timestamp, text",
    _TEXT,
    zoned=True,
    typed=True,
    keeps_instants=True,
    patterns={1: time_patterns.writer},
)
def date_format(types: Sequence[DataType]) -> Callable[[_Zone, datetime.datetime, str], str]:
    """Return the function that formats a timestamp in the session time zone."""
    if types[0].name == "TIMESTAMP_LTZ":
        return lambda zone, time, pattern: time_patterns.writer(pattern)(to_local(time, zone), zone)
    return lambda zone, time, pattern: time_patterns.writer(pattern)(time, zone)


@builtin(
    "$DATE_FORMAT", "text, text", _TEXT, may_be_null=True, patterns={1: legacy_time_patterns.writer}
)
def reformat(text: str, pattern: str) -> str | None:
    """Format a timestamp string with another pattern, or return NULL if it is invalid."""
    millis = legacy_time_patterns.reader(DEFAULT)(text, UTC)
    return None if millis is None else legacy_time_patterns.writer(pattern)(millis, UTC)


@builtin(
    "TO_TIMESTAMP",
    "text, text?",
    DataTypes.TIMESTAMP(3),
    may_be_null=True,
    patterns={1: time_patterns.reader},
)
def to_timestamp(text: str, pattern: str | None = None) -> datetime.datetime | None:
    """Parse a timestamp, or return NULL if it is invalid."""
    return _parsed(text, pattern, 3)


def _parsed(text: str, pattern: str | None, precision: int) -> datetime.datetime | None:
    """Parse a timestamp. A string in JDBC's form need not match the pattern."""
    read = None if pattern is None else time_patterns.reader(pattern)
    try:
        time = _parsed_timestamp(text, 6) if read is None else read(text) or _jdbc_timestamp(text)
    except (ValueError, OverflowError):
        return None
    return _without_excess_digits(time, precision)


def _jdbc_timestamp(text: str) -> datetime.datetime:
    *numbers, fraction = _groups(_JDBC_FORM, text.strip(), "0")
    year, month, day, hour, minute, second = map(int, numbers)
    if not 1 <= day <= 31:
        raise ValueError(f"{text!r} has an invalid day")
    seconds = (hour * 60 + minute) * 60 + second
    rest = datetime.timedelta(day - 1, seconds, _microseconds(fraction, 6))
    return datetime.datetime(year, month, 1) + rest


@builtin(
    "TO_DATE",
    "text, text?",
    DataTypes.DATE(),
    may_be_null=True,
    patterns={1: legacy_time_patterns.reader},
)
def to_date(text: str, pattern: str | None = None) -> datetime.date | None:
    """Parse a date, or return NULL if it is invalid."""
    read = None if pattern is None else legacy_time_patterns.reader(pattern)
    try:
        if read is None:
            return _parsed_date(text)
        millis = read(text, UTC)
        return None if millis is None else (EPOCH + millis * MILLISECOND).date()
    except (ValueError, OverflowError):
        return None


def _check_precision(precision: int) -> None:
    if not 0 <= precision <= 9:
        raise ValueError(f"the precision must be between 0 and 9, got {precision}")


def _epoch_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    precision = values[1] if len(values) > 1 else None
    return DataTypes.TIMESTAMP_LTZ(max(3, precision or 0))


@builtin(
    "TO_TIMESTAMP_LTZ",
    "number, integer?",
    _MOMENT,
    by_value=_epoch_type,
    may_be_null=True,
    patterns={1: _check_precision},
)
def to_timestamp_ltz(number: Any, precision: int = 3) -> datetime.datetime | None:
    """Convert a number of `10 ** -precision` seconds since the epoch to a TIMESTAMP_LTZ."""
    if not 0 <= precision <= 9:
        raise SqlError(f"the precision of TO_TIMESTAMP_LTZ must be 0 to 9, got {precision}")
    if number != number:
        return EPOCH if precision else None  # Java converts NaN to 0
    try:
        if precision < 3 and isinstance(number, float):  # Flink drops the fraction of a DECIMAL
            number, precision = number * 10 ** (3 - precision), 3
        return EPOCH + datetime.timedelta(microseconds=int(number) * 10**6 // 10**precision)
    except OverflowError:
        return None


def _pattern_precision(pattern: str | None) -> int:
    """Return the number of fractional digits that a pattern parses, but at least 3."""
    return max([3, *[len(run) for run in re.findall("S{4,9}", pattern or "")]])


def _parsed_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    return DataTypes.TIMESTAMP_LTZ(_pattern_precision(values[1] if len(values) > 1 else None))


@builtin(
    "$TO_TIMESTAMP_LTZ",
    "text, text?, text?",
    _MOMENT,
    by_value=_parsed_type,
    may_be_null=True,
    patterns={1: time_patterns.reader, 2: time_zone},
)
def parse_timestamp_ltz(
    text: str, pattern: str | None = None, zone_name: str = "UTC"
) -> datetime.datetime | None:
    """Parse a timestamp in a time zone, or return NULL if either is invalid."""
    time = _parsed(text, pattern, _pattern_precision(pattern))
    try:
        return None if time is None else from_local(time, time_zone(zone_name))
    except ValueError:
        return None


@builtin(
    "FROM_UNIXTIME", "integer, text?", _TEXT, zoned=True, patterns={1: legacy_time_patterns.writer}
)
def from_unixtime(zone: _Zone, seconds: int, pattern: str = DEFAULT) -> str:
    """Format epoch seconds as a timestamp string in the session time zone."""
    return legacy_time_patterns.writer(pattern)(wrapped(seconds * 1000, 64), zone)


@builtin(
    "UNIX_TIMESTAMP",
    "text?, text?",
    DataTypes.BIGINT(),
    zoned=True,
    volatile=0,
    patterns={1: legacy_time_patterns.reader},
)
def unix_timestamp(zone: _Zone, text: str | None = None, pattern: str = DEFAULT) -> int:
    """Return the epoch seconds of a timestamp string, or of the current time by default.

    An invalid string yields the minimum BIGINT value.
    """
    if text is None:
        return (now() - EPOCH) // DURATIONS["SECOND"]
    millis = legacy_time_patterns.reader(pattern)(text, zone)
    return -(2**63) if millis is None else quotient(wrapped(millis, 64), 1000)


def _legacy_zone(name: str) -> _Zone:
    """Return a time zone like `TimeZone.getTimeZone`, for which an unknown ID means UTC."""
    try:
        return time_zone(name, legacy=True)
    except ValueError:
        return UTC


def _check_legacy_zone(name: str) -> None:
    """Reject a string that is not a time zone ID in any of Java's notations."""
    try:
        time_zone(name, legacy=True)
    except ValueError:
        time_zone(name)
        _log.warning("CONVERT_TZ treats %r as UTC, like Flink; write offsets as GMT+08:00", name)


@builtin(
    "CONVERT_TZ",
    "text, text, text",
    _TEXT,
    may_be_null=True,
    patterns={1: _check_legacy_zone, 2: _check_legacy_zone},
)
def convert_tz(text: str, source_zone: str, target_zone: str) -> str | None:
    """Convert a timestamp string from one time zone to another."""
    millis = legacy_time_patterns.reader(DEFAULT)(text, _legacy_zone(source_zone))
    if millis is None:
        return None
    return legacy_time_patterns.writer(DEFAULT)(millis, _legacy_zone(target_zone))
