"""Built-in functions for the current time, time arithmetic, fields and rounding.

A TIMESTAMP is a naive `datetime`. A TIMESTAMP_LTZ is a naive `datetime` in UTC, which the binder
casts first if a function needs local time. A day-time interval is a `timedelta`, and a year-month
interval is an int number of months. An interval type has its unit as a parameter if it has a single
unit.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.records.conversion import wrapped
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.system.clock import SystemClock
from flowyarn.table.functions.calendar_fields import clamped_date, gregorian_day, historical_date
from flowyarn.table.functions.registry import builtin, first
from flowyarn.table.functions.time_zones import from_local, to_local
from flowyarn.table.functions.type_rules import INTERVALS

EPOCH: Final = datetime.datetime(1970, 1, 1)
MILLISECOND: Final = datetime.timedelta(milliseconds=1)
UTC: Final = datetime.UTC
#: The name of the function that returns the current watermark.
WATERMARK: Final = "CURRENT_WATERMARK"
#: The units of a fixed length.
DURATIONS: Final = {
    "MICROSECOND": datetime.timedelta(microseconds=1),
    "MILLISECOND": MILLISECOND,
    "SECOND": datetime.timedelta(seconds=1),
    "MINUTE": datetime.timedelta(minutes=1),
    "HOUR": datetime.timedelta(hours=1),
    "DAY": datetime.timedelta(days=1),
    "WEEK": datetime.timedelta(weeks=1),
}
#: The other units -> their number of months.
MONTHS: Final = {
    "MONTH": 1,
    "QUARTER": 3,
    "YEAR": 12,
    "DECADE": 120,
    "CENTURY": 1200,
    "MILLENNIUM": 12_000,
}

_DAY: Final = DURATIONS["DAY"]
_Zone = datetime.tzinfo
_Time = Any  # a date, time or datetime
_Interval = datetime.timedelta | int


# ------------------------------------------------------------------------------------------ now


def now() -> datetime.datetime:
    """Return the current UTC time as a naive `datetime` with millisecond precision."""
    return EPOCH + datetime.timedelta(milliseconds=SystemClock().now_ms())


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


# ------------------------------------------------------------------------------------ arithmetic


def quotient(dividend: Any, divisor: Any) -> int:
    """Divide integers or durations by a positive divisor, rounding toward zero."""
    result: int = dividend // divisor
    return result + 1 if result < 0 and dividend % divisor else result


def as_datetime(time: _Time) -> datetime.datetime:
    """Return a timestamp, a date at midnight, or a time of day on 1970-01-01."""
    if isinstance(time, datetime.datetime):
        return time
    if isinstance(time, datetime.time):
        return datetime.datetime.combine(EPOCH, time)
    return datetime.datetime(time.year, time.month, time.day)


def _epoch_millis(time: _Time) -> int:
    return (as_datetime(time) - EPOCH) // MILLISECOND


def _out_of_range(time: _Time) -> SqlError:
    return SqlError(f"the time computed from {time} is outside the years 1 to 9999")


def _check_unit(unit: str, units: Collection[str]) -> None:
    if unit not in units:
        raise ValueError(f"the unit must be one of {', '.join(units)}, got {unit}")


def add_interval(time: _Time, interval: _Interval) -> _Time:
    """Add an interval to a time, ignoring the parts of the interval that the type lacks.

    Adding months clamps the day to the end of a shorter month.
    """
    if isinstance(time, datetime.time):
        return time if isinstance(interval, int) else (as_datetime(time) + interval % _DAY).time()
    try:
        if isinstance(interval, int):
            year, month = divmod(time.year * 12 + time.month - 1 + interval, 12)
            return time.replace(year, month + 1, clamped_date(year, month + 1, time.day).day)
        if isinstance(time, datetime.datetime):
            return time + interval
        return time + quotient(interval, _DAY) * _DAY
    except (OverflowError, ValueError):
        raise _out_of_range(time) from None


def _sum_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    _check_unit(values[0], [*DURATIONS, *MONTHS])
    has_time = DURATIONS.get(values[0], _DAY) < _DAY
    return DataTypes.TIMESTAMP(6) if types[2].name == "DATE" and has_time else types[2]


@builtin("TIMESTAMPADD", "word, integer, time", first, by_value=_sum_type, keeps_instants=True)
def timestamp_add(unit: str, count: int, time: _Time) -> _Time:
    """Add `count` units to a time. Adding a unit below DAY to a date yields a timestamp."""
    if unit in MONTHS:
        return add_interval(time, count * MONTHS[unit])
    duration = DURATIONS[unit]
    if type(time) is datetime.date and duration < _DAY:
        time = as_datetime(time)
    try:
        return add_interval(time, count * duration)
    except OverflowError:
        raise _out_of_range(time) from None


def _months_between(start: _Time, end: _Time) -> int:
    start, end = as_datetime(start), as_datetime(end)
    first, last = sorted([start.date(), end.date()])
    months = (last.year - first.year) * 12 + last.month - first.month
    # A shorter month is complete on its last day: from January 31 to February 28 is one month.
    months -= add_interval(first, months) > last
    months = months if start <= end else -months
    # As in Flink, the time of day can only lower the result, even if that is negative.
    is_same_day = add_interval(start.date(), months) == end.date()
    return int(months - (is_same_day and _epoch_millis(end.time()) < _epoch_millis(start.time())))


def _check_comparable(types: Sequence[DataType]) -> None:
    names = {data_type.name for data_type in types} - {"SYMBOL", *INTERVALS}
    if "TIME" in names and len(names) > 1:
        raise ValueError("a TIME cannot be combined with a date or timestamp")


def _count_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    _check_unit(values[0], ["NANOSECOND", *DURATIONS, *MONTHS])
    _check_comparable(types)
    return DataTypes.BIGINT() if values[0] == "NANOSECOND" else DataTypes.INT()


@builtin("TIMESTAMPDIFF", "word, time, time", first, by_value=_count_type, keeps_instants=True)
def timestamp_difference(unit: str, start: _Time, end: _Time) -> int:
    """Return the number of whole units from `start` to `end`, which wraps around like an INT."""
    if unit in MONTHS:
        return quotient(_months_between(start, end), MONTHS[unit])
    millis = _epoch_millis(end) - _epoch_millis(start)
    if unit not in ("MICROSECOND", "NANOSECOND"):
        return wrapped(quotient(millis, DURATIONS[unit] // MILLISECOND), 32)
    # Flink derives these units from the difference in seconds, which is an INT.
    seconds = wrapped(quotient(millis, 1000), 32)
    return seconds * 10**9 if unit == "NANOSECOND" else wrapped(seconds * 10**6, 32)


def _difference_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    _check_comparable(types)
    name = "INTERVAL_YEAR_MONTH" if values[0] in MONTHS else "INTERVAL_DAY_TIME"
    return DataType(name, (values[0],))


@builtin("$DIFFERENCE", "word, time, time", first, by_value=_difference_type, keeps_instants=True)
def difference(unit: str, end: _Time, start: _Time) -> _Interval:
    """Return the interval `(end - start) unit`, which is not truncated to the unit."""
    if unit in MONTHS:
        return _months_between(start, end)
    return (_epoch_millis(end) - _epoch_millis(start)) * MILLISECOND


def _overlaps_type(types: Sequence[DataType], values: Sequence[Any]) -> DataType:
    _check_comparable(types)
    return DataTypes.BOOLEAN()


@builtin(
    "OVERLAPS",
    "time, temporal, time, temporal",
    first,
    by_value=_overlaps_type,
    keeps_instants=True,
)
def overlap(start: _Time, end: Any, other_start: _Time, other_end: Any) -> bool:
    """Return whether two time periods overlap. Each end can be a time or an interval."""
    earliest, latest = _period(start, end)
    other_earliest, other_latest = _period(other_start, other_end)
    return earliest <= other_latest and other_earliest <= latest


def _period(start: _Time, end: Any) -> list[datetime.datetime]:
    if isinstance(end, _Interval):
        try:
            end = add_interval(start, end)
        except SqlError:
            end = datetime.datetime.max if end > end * 0 else datetime.datetime.min
    return sorted([as_datetime(start), as_datetime(end)])


# ---------------------------------------------------------------------------------------- fields


_CLOCK_FIELDS: Final[dict[str, Callable[[Any], int]]] = {
    "HOUR": lambda time: time.hour,
    "MINUTE": lambda time: time.minute,
    "SECOND": lambda time: time.second,
    "MILLISECOND": lambda time: time.microsecond // 1000,
    "MICROSECOND": lambda time: time.microsecond,
    "NANOSECOND": lambda time: time.microsecond * 1000,
}
_DATE_FIELDS: Final[dict[str, Callable[[Any], int]]] = {
    "MILLENNIUM": lambda time: (time.year + 999) // 1000,
    "CENTURY": lambda time: (time.year + 99) // 100,
    "DECADE": lambda time: time.year // 10,
    "YEAR": lambda time: time.year,
    "ISOYEAR": lambda time: time.isocalendar().year,
    "QUARTER": lambda time: (time.month + 2) // 3,
    "MONTH": lambda time: time.month,
    "WEEK": lambda time: time.isocalendar().week,
    "DAY": lambda time: time.day,
    "DOY": lambda time: time.timetuple().tm_yday,
    "DOW": lambda time: time.isoweekday() % 7 + 1,
    "ISODOW": lambda time: time.isoweekday(),
    "EPOCH": lambda time: quotient(_epoch_millis(time), 1000),
}


def _interval_field(unit: _Interval, larger_unit: Any, interval: Any) -> int:
    if larger_unit is not None:
        interval -= quotient(interval, larger_unit) * larger_unit
    return quotient(interval, unit)


#: Type -> unit -> the function that extracts the field.
_FIELDS: Final[dict[str, dict[str, Callable[[Any], int]]]] = {
    "TIMESTAMP": _DATE_FIELDS | _CLOCK_FIELDS,
    "TIMESTAMP_LTZ": _DATE_FIELDS | _CLOCK_FIELDS,
    "DATE": _DATE_FIELDS | dict.fromkeys(_CLOCK_FIELDS, lambda _: 0),
    "TIME": _CLOCK_FIELDS,
    "INTERVAL_DAY_TIME": {
        unit: partial(_interval_field, DURATIONS[unit], DURATIONS.get(larger_unit))
        for unit, larger_unit in (
            ("DAY", ""),
            ("HOUR", "DAY"),
            ("MINUTE", "HOUR"),
            ("SECOND", "MINUTE"),
            ("MILLISECOND", "SECOND"),
        )
    },
    "INTERVAL_YEAR_MONTH": {
        **{unit: partial(_interval_field, months, None) for unit, months in MONTHS.items()},
        "QUARTER": lambda months: quotient(_interval_field(1, 12, months) - 1, 3) + 1,
        "MONTH": partial(_interval_field, 1, 12),
    },
}


def _field_type(unit: str, source_type: DataType) -> DataType:
    if unit not in _FIELDS[source_type.name]:
        raise ValueError(f"{source_type.name} has no field {unit}")
    return DataTypes.BIGINT()


@builtin(
    "EXTRACT",
    "word, temporal",
    first,
    by_value=lambda types, values: _field_type(values[0], types[1]),
    typed=True,
)
def extract(types: Sequence[DataType]) -> Callable[[str, Any], int]:
    """Return the function that extracts a field of a time or an interval."""
    fields = _FIELDS[types[1].name]
    return lambda unit, value: fields[unit](value)


def _register_field(name: str, unit: str, never_raises: bool = False) -> None:
    builtin(
        name,
        "temporal",
        first,
        by_value=lambda types, _: _field_type(unit, types[0]),
        typed=True,
        never_raises=never_raises,
    )(lambda types: _FIELDS[types[0].name][unit])


for _unit in ("YEAR", "QUARTER", "MONTH"):
    _register_field(_unit, _unit, never_raises=True)
for _unit in ("WEEK", "HOUR", "MINUTE", "SECOND"):
    _register_field(_unit, _unit)
_register_field("DAYOFYEAR", "DOY")
_register_field("DAYOFMONTH", "DAY", never_raises=True)
_register_field("DAYOFWEEK", "DOW")


# -------------------------------------------------------------------------------------- rounding


def _rounded_date(date: datetime.date, unit: str, is_up: bool) -> datetime.date:
    """Round to DAY or a larger unit."""
    year, month, day = date.year, date.month, date.day
    if is_up or unit == "WEEK":  # As in Flink, these use the Julian calendar's fields before 1582.
        year, month, day = historical_date(date.toordinal())
    if unit in MONTHS:
        months, size = year * 12 + month - 1, MONTHS[unit]
        # Centuries and millennia start with the year 1, and decades with the year 0.
        excess = (months - 12 * (size > MONTHS["DECADE"])) % size
        months += size - excess if is_up and (excess or day > 1) else -excess
        return datetime.date(months // 12, months % 12 + 1, 1)
    weekday = date.isoweekday() % 7
    days = int(is_up) if unit == "DAY" else -weekday % 7 if is_up else -weekday
    return datetime.date.fromordinal(gregorian_day(year, month, day + days))


def _rounded_timestamp(time: datetime.datetime, unit: str, is_up: bool) -> datetime.datetime:
    if unit not in MONTHS and unit != "WEEK":
        size = DURATIONS[unit]
        return time + (EPOCH - time) % size if is_up else time - (time - EPOCH) % size
    # Flink's CEIL ignores the time of day from 1970 on.
    date = EPOCH + quotient(time - EPOCH, _DAY) * _DAY if is_up else time
    return as_datetime(_rounded_date(date, unit, is_up))


def _rounded(type_name: str, is_up: bool, zone: _Zone, time: _Time, unit: str) -> _Time:
    """Round a time to a boundary of `unit`, unless the type lacks that unit."""
    is_clock_unit = DURATIONS.get(unit, _DAY) < _DAY
    try:
        if type_name == "TIMESTAMP":
            return _rounded_timestamp(time, unit, is_up)
        if type_name == "DATE":
            return time if is_clock_unit else _rounded_date(time, unit, is_up)
        if type_name == "TIME":
            return (
                _rounded_timestamp(as_datetime(time), unit, is_up).time() if is_clock_unit else time
            )
        local = to_local(time, zone)
        rounded = _rounded_timestamp(local, unit, is_up)
        # Keeping the offset distinguishes the two occurrences of a repeated hour.
        return time + (rounded - local) if is_clock_unit else from_local(rounded, zone)
    except (OverflowError, ValueError):
        raise _out_of_range(time) from None


def _register_rounding(names: str, is_up: bool) -> None:
    builtin(
        names,
        "time, word",
        first,
        zoned=True,
        typed=True,
        keeps_instants=True,
        patterns={1: lambda unit: _check_unit(unit, [*DURATIONS, *MONTHS])},
    )(lambda types: partial(_rounded, types[0].name, is_up))


_register_rounding("$FLOOR", is_up=False)
_register_rounding("$CEIL, $CEILING", is_up=True)
