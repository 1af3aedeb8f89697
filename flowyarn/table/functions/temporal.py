"""Built-in temporal functions.

A TIMESTAMP is a naive `datetime`. A TIMESTAMP_LTZ is a naive `datetime` in UTC, which the binder
casts first if a function needs local time. A day-time interval is a `timedelta`, and a year-month
interval is an int number of months.
"""

from __future__ import annotations

import calendar
import datetime
from collections.abc import Sequence
from typing import Any, Final
from zoneinfo import ZoneInfo

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.system.clock import SystemClock
from flowyarn.table.functions import time_patterns
from flowyarn.table.functions.registry import builtin

EPOCH: Final = datetime.datetime(1970, 1, 1)
MILLISECOND: Final = datetime.timedelta(milliseconds=1)
UTC: Final = datetime.UTC
#: The name of the function that returns the current watermark.
WATERMARK: Final = "CURRENT_WATERMARK"

_INT = DataTypes.INT()
_BIGINT = DataTypes.BIGINT()
_TEXT = DataTypes.STRING()
_TIMESTAMP = DataTypes.TIMESTAMP(3)
_MOMENT = DataTypes.TIMESTAMP_LTZ(3)
_Zone = datetime.tzinfo
_Time = Any  # a date, time or datetime


# ------------------------------------------------------------------------------------------ now


def now() -> datetime.datetime:
    """Return the current UTC time as a naive `datetime` with millisecond precision."""
    return EPOCH + datetime.timedelta(milliseconds=SystemClock().now_ms())


def to_local(moment: datetime.datetime, zone: _Zone) -> datetime.datetime:
    """Convert a naive UTC time to the local time in `zone`."""
    return (
        moment if zone is UTC else moment.replace(tzinfo=UTC).astimezone(zone).replace(tzinfo=None)
    )


def from_local(time: datetime.datetime, zone: _Zone) -> datetime.datetime:
    """Convert a local time in `zone` to a naive UTC time."""
    return time if zone is UTC else time.replace(tzinfo=zone).astimezone(UTC).replace(tzinfo=None)


@builtin(
    "CURRENT_TIMESTAMP, NOW, CURRENT_ROW_TIMESTAMP, PROCTIME",
    "",
    DataTypes.TIMESTAMP_LTZ(3, False),
    volatile=0,
)
def current_timestamp() -> datetime.datetime:
    """Return the current time in UTC."""
    return now()


@builtin(WATERMARK, "any", lambda types: DataType(types[0].name, (3,)), strict=False, volatile=1)
def current_watermark(time: datetime.datetime) -> datetime.datetime:
    """Raise `SqlError`, because this call cannot be evaluated as a function.

    In supported queries, `flowyarn.table.translation.calc` replaces the call with a reference to a
    column that contains the watermark.
    """
    raise SqlError(
        f"{WATERMARK} cannot be computed here",
        hint="use it in the SELECT or WHERE clause of a query on a single table",
    )


@builtin("LOCALTIMESTAMP", "", DataTypes.TIMESTAMP(3, False), zoned=True, volatile=0)
def local_timestamp(zone: _Zone) -> datetime.datetime:
    """Return the current timestamp in the session time zone."""
    return to_local(now(), zone)


@builtin("CURRENT_DATE", "", DataTypes.DATE(False), zoned=True, volatile=0)
def current_date(zone: _Zone) -> datetime.date:
    """Return the current date in the session time zone."""
    return to_local(now(), zone).date()


@builtin("LOCALTIME, CURRENT_TIME", "", DataTypes.TIME(0, False), zoned=True, volatile=0)
def local_time(zone: _Zone) -> datetime.time:
    """Return the current time of day in the session time zone."""
    return to_local(now(), zone).time().replace(microsecond=0)


# ------------------------------------------------------------------------------------ intervals


def add_interval(time: _Time, interval: datetime.timedelta | int) -> _Time:
    """Add an interval to a time. Adding months clamps the day to the end of a shorter month."""
    if isinstance(interval, int):
        months = time.year * 12 + time.month - 1 + interval
        year, month = months // 12, months % 12 + 1
        day = min(time.day, calendar.monthrange(year, month)[1])
        return time.replace(year=year, month=month, day=day)
    if isinstance(time, datetime.time):
        return (datetime.datetime.combine(EPOCH, time) + interval).time()
    return time + interval


_UNITS: Final = {
    "MILLISECOND": MILLISECOND,
    "SECOND": datetime.timedelta(seconds=1),
    "MINUTE": datetime.timedelta(minutes=1),
    "HOUR": datetime.timedelta(hours=1),
    "DAY": datetime.timedelta(days=1),
    "WEEK": datetime.timedelta(weeks=1),
}
_MONTHS: Final = {"MONTH": 1, "QUARTER": 3, "YEAR": 12}


def _unsupported_unit_error(unit: str, function: str) -> SqlError:
    return SqlError(f"{function} of {unit} is not supported")


def _later_type(types: Sequence[DataType]) -> DataType:
    return types[-1] if types[-1].name != "CHAR" else _TIMESTAMP


@builtin("TIMESTAMPADD", "word, integer, time", _later_type, moments="exact")
def timestamp_add(unit: str, count: int, time: _Time) -> _Time:
    """Add `count` units to a time."""
    if unit in _MONTHS:
        return add_interval(time, count * _MONTHS[unit])
    if unit not in _UNITS:
        raise _unsupported_unit_error(unit, "TIMESTAMPADD")
    return add_interval(time, count * _UNITS[unit])


@builtin("TIMESTAMPDIFF", "word, time, time", _INT, moments="exact")
def timestamp_difference(unit: str, start: _Time, end: _Time) -> int:
    """Return the number of whole units from `start` to `end`."""
    start, end = _as_datetime(start), _as_datetime(end)
    if end < start:
        return -timestamp_difference(unit, end, start)
    if unit in _MONTHS:
        months = (end.year - start.year) * 12 + end.month - start.month
        # If the last month lacks that day, its last day completes the month: from January 31 to
        # February 28 is one month.
        day = min(start.day, calendar.monthrange(end.year, end.month)[1])
        months -= (end.day, end.time()) < (day, start.time())
        return int(months) // _MONTHS[unit]
    if unit not in _UNITS:
        raise _unsupported_unit_error(unit, "TIMESTAMPDIFF")
    return int((end - start) // _UNITS[unit])


def _as_datetime(time: _Time) -> datetime.datetime:
    if isinstance(time, datetime.datetime):
        return time
    return datetime.datetime(time.year, time.month, time.day)


# ---------------------------------------------------------------------------------------- parts

_PARTS: Final[dict[str, Any]] = {
    "YEAR": lambda time: time.year,
    "QUARTER": lambda time: (time.month + 2) // 3,
    "MONTH": lambda time: time.month,
    "WEEK": lambda time: time.isocalendar().week,
    "DAY": lambda time: time.day,
    "DOY": lambda time: time.timetuple().tm_yday,
    "DOW": lambda time: time.isoweekday() % 7 + 1,
    "ISODOW": lambda time: time.isoweekday(),
    "ISOYEAR": lambda time: time.isocalendar().year,
    "HOUR": lambda time: time.hour,
    "MINUTE": lambda time: time.minute,
    "SECOND": lambda time: time.second,
    "MILLISECOND": lambda time: time.microsecond // 1000,
    "MICROSECOND": lambda time: time.microsecond,
    "EPOCH": lambda time: (_as_datetime(time) - EPOCH) // _UNITS["SECOND"],
    "DECADE": lambda time: time.year // 10,
    "CENTURY": lambda time: (time.year + 99) // 100,
    "MILLENNIUM": lambda time: (time.year + 999) // 1000,
}


@builtin("EXTRACT", "word, time", _BIGINT)
def extract(unit: str, time: _Time) -> int:
    """Return the field of a time that `unit` names."""
    if unit not in _PARTS:
        raise _unsupported_unit_error(unit, "EXTRACT")
    if isinstance(time, datetime.date) and not isinstance(time, datetime.datetime):
        time = _as_datetime(time)
    return int(_PARTS[unit](time))


def _part(name: str, unit: str) -> None:
    builtin(name, "time", _BIGINT)(lambda time: extract(unit, time))


for _name, _unit in (
    ("YEAR", "YEAR"),
    ("QUARTER", "QUARTER"),
    ("MONTH", "MONTH"),
    ("WEEK", "WEEK"),
    ("DAYOFYEAR", "DOY"),
    ("DAYOFMONTH", "DAY"),
    ("DAYOFWEEK", "DOW"),
    ("HOUR", "HOUR"),
    ("MINUTE", "MINUTE"),
    ("SECOND", "SECOND"),
):
    _part(_name, _unit)


def floor_time(time: _Time, unit: str) -> _Time:
    """Round a time down to the start of `unit`."""
    if unit in _MONTHS:
        months = _MONTHS[unit]
        first = time.replace(month=(time.month - 1) // months * months + 1, day=1)
        return first if not isinstance(time, datetime.datetime) else _midnight(first)
    if unit not in _UNITS:
        raise _unsupported_unit_error(unit, "FLOOR")
    if unit == "WEEK":
        days = datetime.timedelta(days=time.isoweekday() % 7)
        return time - days if not isinstance(time, datetime.datetime) else _midnight(time - days)
    moment = _as_datetime(time)
    floored = moment - (moment - EPOCH) % _UNITS[unit]
    return floored if isinstance(time, datetime.datetime) else floored.date()


def ceiling_time(time: _Time, unit: str) -> _Time:
    """Round a time up to a boundary of `unit`. A time on a boundary is unchanged."""
    floored = floor_time(time, unit)
    return floored if floored == time else timestamp_add(unit, 1, floored)


def _midnight(time: datetime.datetime) -> datetime.datetime:
    return time.replace(hour=0, minute=0, second=0, microsecond=0)


# -------------------------------------------------------------------------- formatting and parsing


@builtin("DATE_FORMAT", "timestamp, text", _TEXT)
def date_format(time: datetime.datetime, pattern: str) -> str:
    """Format a timestamp with a Java date-time pattern."""
    return time_patterns.writer(pattern)(time)


@builtin("TO_TIMESTAMP", "text, text?", _TIMESTAMP, may_be_null=True)
def to_timestamp(text: str, pattern: str | None = None) -> datetime.datetime | None:
    """Parse a string as a timestamp, or return NULL if it is invalid."""
    if pattern is not None:
        return time_patterns.reader(pattern)(text)
    try:
        return datetime.datetime.fromisoformat(text.strip())
    except ValueError:
        return None


@builtin("TO_DATE", "text, text?", DataTypes.DATE(), may_be_null=True)
def to_date(text: str, pattern: str = "yyyy-MM-dd") -> datetime.date | None:
    """Parse a string as a date, or return NULL if it is invalid."""
    time = time_patterns.reader(pattern)(text)
    return None if time is None else time.date()


@builtin("TO_TIMESTAMP_LTZ", "number, integer?", _MOMENT, may_be_null=True)
def to_timestamp_ltz(number: Any, precision: int = 3) -> datetime.datetime | None:
    """Convert epoch seconds (precision 0) or milliseconds (precision 3) to a TIMESTAMP_LTZ."""
    if precision not in (0, 3):
        raise SqlError(f"the precision of TO_TIMESTAMP_LTZ must be 0 or 3, got {precision}")
    try:
        return EPOCH + datetime.timedelta(milliseconds=float(number) * (1 if precision else 1000))
    except OverflowError:
        return None


@builtin("FROM_UNIXTIME", "integer, text?", _TEXT, zoned=True)
def from_unixtime(zone: _Zone, seconds: int, pattern: str = time_patterns.DEFAULT) -> str:
    """Format epoch seconds as a timestamp string in the session time zone."""
    moment = EPOCH + datetime.timedelta(seconds=seconds)
    return time_patterns.writer(pattern)(to_local(moment, zone))


@builtin("UNIX_TIMESTAMP", "text?, text?", _BIGINT, zoned=True, volatile=0)
def unix_timestamp(
    zone: _Zone, text: str | None = None, pattern: str = time_patterns.DEFAULT
) -> int:
    """Return the epoch seconds of a timestamp string, or of the current time by default.

    An invalid string yields the minimum BIGINT value.
    """
    if text is None:
        return int((now() - EPOCH) // _UNITS["SECOND"])
    time = time_patterns.reader(pattern)(text)
    if time is None:
        return -(2**63)
    return int((from_local(time, zone) - EPOCH) // _UNITS["SECOND"])


@builtin("CONVERT_TZ", "text, text, text", _TEXT, may_be_null=True)
def convert_tz(text: str, source_zone: str, target_zone: str) -> str | None:
    """Convert a timestamp string from one time zone to another."""
    time = time_patterns.reader(time_patterns.DEFAULT)(text)
    if time is None:
        return None
    moment = from_local(time, ZoneInfo(source_zone))
    return time_patterns.writer(time_patterns.DEFAULT)(to_local(moment, ZoneInfo(target_zone)))


@builtin("OVERLAPS", "time, any, time, any", DataTypes.BOOLEAN())
def overlap(start: _Time, end: Any, other_start: _Time, other_end: Any) -> bool:
    """Return whether two time periods overlap. Each end can be a time or an interval."""
    periods = []
    for begin, until in ((start, end), (other_start, other_end)):
        if isinstance(until, int | datetime.timedelta):
            until = add_interval(begin, until)
        periods.append(sorted([begin, until]))
    (first, last), (other_first, other_last) = periods
    return bool(first <= other_last and other_first <= last)
