"""The calendar fields and names that both kinds of Java date patterns share.

Names and weeks are those of the locale `en_US`: a week starts on Sunday, and the first week of a
year contains January 1. A day number counts like `datetime.date.toordinal`, but has no limits.
"""

from __future__ import annotations

import calendar
import datetime
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from flowyarn.errors import SqlError

MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
WEEKDAYS: Final = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
#: Abbreviation -> the offset in hours and the full name of a time zone.
ZONE_NAMES: Final = {
    "UTC": (0, "Coordinated Universal Time"),
    "GMT": (0, "Greenwich Mean Time"),
    "WET": (0, "Western European Standard Time"),
    "WEST": (1, "Western European Summer Time"),
    "BST": (1, "British Summer Time"),
    "CET": (1, "Central European Standard Time"),
    "CEST": (2, "Central European Summer Time"),
    "EET": (2, "Eastern European Standard Time"),
    "EEST": (3, "Eastern European Summer Time"),
    "MSK": (3, "Moscow Standard Time"),
    "IST": (5.5, "India Standard Time"),
    "HKT": (8, "Hong Kong Standard Time"),
    "JST": (9, "Japan Standard Time"),
    "KST": (9, "Korean Standard Time"),
    "AEST": (10, "Australian Eastern Standard Time"),
    "AEDT": (11, "Australian Eastern Daylight Time"),
    "NZST": (12, "New Zealand Standard Time"),
    "NZDT": (13, "New Zealand Daylight Time"),
    "EST": (-5, "Eastern Standard Time"),
    "EDT": (-4, "Eastern Daylight Time"),
    "CST": (-6, "Central Standard Time"),
    "CDT": (-5, "Central Daylight Time"),
    "MST": (-7, "Mountain Standard Time"),
    "MDT": (-6, "Mountain Daylight Time"),
    "PST": (-8, "Pacific Standard Time"),
    "PDT": (-7, "Pacific Daylight Time"),
    "AKST": (-9, "Alaska Standard Time"),
    "AKDT": (-8, "Alaska Daylight Time"),
    "HST": (-10, "Hawaii-Aleutian Standard Time"),
}
#: The Gregorian calendar repeats after 400 years, including the days of the week.
DAYS_PER_400_YEARS: Final = 146_097

_FIRST_GREGORIAN_DAY: Final = datetime.date(1582, 10, 15).toordinal()
_TOKEN: Final = re.compile(r"'((?:[^']|'')*)'(?!')|([a-zA-Z])\2*|.", re.DOTALL)


class PatternError(SqlError, ValueError):
    """An invalid date pattern. The binder adds the position if the pattern is a constant."""

    @classmethod
    def of(cls, pattern: str, problem: str) -> PatternError:
        """Return the error for a problem in a pattern."""
        return cls(f"{problem} in the time pattern {pattern!r}")


class Fields(NamedTuple):
    """A local date and time. The year 0 is 1 BC.

    Attributes:
        offset: The seconds by which the time is ahead of UTC, or None without a time zone.
        zone_name: The abbreviation of the time zone, if it has one.
    """

    day_number: int
    year: int
    month: int
    day: int
    hour: int
    minute: int
    second: int
    microsecond: int
    offset: int | None = None
    zone_name: str | None = None


#: Formats one part of a pattern.
Format = Callable[[Fields], str]


def tokens(pattern: str) -> Iterator[tuple[str, bool]]:
    """Yield each run of a letter, other character or quoted string, and whether it was quoted."""
    for match in _TOKEN.finditer(pattern):
        if match[0] == "'":
            raise PatternError.of(pattern, "unterminated quote")
        yield (match[0], False) if match[1] is None else (match[1].replace("''", "'") or "'", True)


def gregorian_day(year: int, month: int, day: int) -> int:
    """Return the day number of a date. The month and the day may be out of range."""
    years, month = divmod(month - 1, 12)
    cycles, year = divmod(year + years - 1, 400)
    return datetime.date(year + 1, month + 1, 1).toordinal() + cycles * DAYS_PER_400_YEARS + day - 1


def historical_day(year: int, month: int, day: int) -> int:
    """Return the day number of a date that is in the Julian calendar before October 15, 1582."""
    day_number = gregorian_day(year, month, day)
    if day_number >= _FIRST_GREGORIAN_DAY:
        return day_number
    years, month = divmod(month - 3, 12)  # from March, so that the leap day is the last day
    return (year + years) * 1461 // 4 + (153 * month + 2) // 5 + day - 308


def historical_date(day_number: int) -> tuple[int, int, int]:
    """Return the year, month and day for which `historical_day` returns `day_number`."""
    if day_number >= _FIRST_GREGORIAN_DAY:
        cycles, days = divmod(day_number - 1, DAYS_PER_400_YEARS)
        date = datetime.date.fromordinal(days + 1)
        return date.year + 400 * cycles, date.month, date.day
    year = (4 * (day_number + 307) + 3) // 1461
    days = day_number + 307 - year * 1461 // 4
    month = (5 * days + 2) // 153
    return year + month // 10, (month + 2) % 12 + 1, days - (153 * month + 2) // 5 + 1


def clamped_date(year: int, month: int, day: int) -> datetime.date:
    """Return a date, replacing a day from 29 to 31 with the last day of a shorter month."""
    if 28 < day <= 31:
        day = min(day, calendar.monthrange(year, month)[1])
    return datetime.date(year, month, day)


def day_in_week(first_day: int, week: int, weekday: int) -> int:
    """Return a day number, given that week 1 contains `first_day` and that Sunday is 0."""
    return first_day - first_day % 7 + 7 * (week - 1) + weekday


def numeric_fields(day_of: Callable[[int, int, int], int]) -> dict[str, Callable[[Fields], int]]:
    """Return the value of each letter that has the same meaning in both kinds of patterns.

    Args:
        day_of: The calendar, `gregorian_day` or `historical_day`.
    """

    def week_year(time: Fields) -> int:
        saturday = day_in_week(time.day_number, 1, 6)
        return time.year + (saturday >= day_of(time.year + 1, 1, 1))

    return {
        "y": lambda time: time.year if time.year > 0 else 1 - time.year,
        "Y": week_year,
        "M": lambda time: time.month,
        "L": lambda time: time.month,
        "w": lambda time: time.day_number // 7 - day_of(week_year(time), 1, 1) // 7 + 1,
        "W": lambda time: time.day_number // 7 - day_of(time.year, time.month, 1) // 7 + 1,
        "D": lambda time: time.day_number - day_of(time.year, 1, 1) + 1,
        "d": lambda time: time.day,
        "H": lambda time: time.hour,
        "k": lambda time: time.hour or 24,
        "K": lambda time: time.hour % 12,
        "h": lambda time: time.hour % 12 or 12,
        "m": lambda time: time.minute,
        "s": lambda time: time.second,
    }


def number_format(value: Callable[[Fields], int], width: int) -> Format:
    """Return the format of a number that is padded with zeros."""
    return lambda time: str(value(time)).zfill(width)


def name_format(value: Callable[[Fields], int], names: Sequence[str], first: int = 0) -> Format:
    """Return the format of a field with names. The first name has the value `first`."""
    return lambda time: names[value(time) - first]


def offset_text(offset: int, separator: str, with_minutes: bool = True) -> str:
    """Format an offset in seconds as `+01:00`, `+0100` or `+01`."""
    hours, minutes = divmod(abs(offset) // 60, 60)
    text = f"{'-' if offset < 0 else '+'}{hours:02d}"
    return f"{text}{separator}{minutes:02d}" if with_minutes else text


def zone_text(time: Fields, is_full: bool) -> str:
    """Return the name of the time zone, or an offset such as `GMT+08:00` if it is unknown."""
    name, offset = time.zone_name or "", time.offset or 0
    hours, full_name = ZONE_NAMES.get(name, (None, ""))
    if is_full and hours == offset / 3600:
        return full_name
    return name if name.isalpha() and not is_full else f"GMT{offset_text(offset, ':')}"
