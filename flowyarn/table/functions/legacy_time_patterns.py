"""Formatting and parsing with the patterns of `java.text.SimpleDateFormat`.

Parsing is lenient: it ignores the text after the last field, and carries values that are out of
range into the next larger field. Instants are milliseconds since the epoch, so that they are not
limited to the years 1 to 9999.
"""

from __future__ import annotations

import datetime
import math
import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from flowyarn.records.conversion import wrapped
from flowyarn.system.clock import SystemClock
from flowyarn.table.functions.calendar_fields import (
    DAYS_PER_400_YEARS,
    MONTHS,
    WEEKDAYS,
    ZONE_NAMES,
    Fields,
    Format,
    PatternError,
    day_in_week,
    historical_date,
    historical_day,
    name_format,
    number_format,
    numeric_fields,
    offset_text,
    tokens,
    zone_text,
)

DEFAULT: Final = "yyyy-MM-dd HH:mm:ss"

_Zone = datetime.tzinfo
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_EPOCH_DAY: Final = _EPOCH.toordinal()
_DAY_MS: Final = 86_400_000
_CYCLE_MS: Final = DAYS_PER_400_YEARS * _DAY_MS
_YEAR_1900_MS: Final = (historical_day(1900, 1, 1) - _EPOCH_DAY) * _DAY_MS
_YEAR_9000_MS: Final = (historical_day(9000, 1, 1) - _EPOCH_DAY) * _DAY_MS

_VALUES: Final[dict[str, Callable[[Fields], int]]] = {
    **numeric_fields(historical_day),
    "G": lambda time: int(time.year > 0),
    "F": lambda time: (time.day + 6) // 7,
    "E": lambda time: time.day_number % 7,
    "u": lambda time: time.day_number % 7 or 7,
    "a": lambda time: time.hour // 12,
    "S": lambda time: time.microsecond // 1000,
}
#: Letter -> the value of its first name, and its full names.
_NAMES: Final = {
    "G": (0, ("BC", "AD")),
    "M": (1, MONTHS),
    "L": (1, MONTHS),
    "E": (0, WEEKDAYS),
    "a": (0, ("AM", "PM")),
}
#: Letter -> the field that it sets when parsing, if that has another letter.
_SYNONYMS: Final = {"L": "M", "u": "E", "k": "H", "h": "K", "z": "X", "Z": "X"}
_ZONE_OFFSETS: Final = {
    name.upper(): int(hours * 3600)
    for abbreviation, (hours, full_name) in ZONE_NAMES.items()
    for name in (abbreviation, full_name)
}
_ZONE_REGEX: Final = "|".join(
    [
        r"[+-](?:[01]\d|2[0-3])[0-5]\d",
        r"GMT[+-](?:[01]?\d|2[0-3]):[0-5]\d",
        r"GMT(?![+-])",
        *sorted(_ZONE_OFFSETS.keys() - {"GMT"}, key=len, reverse=True),
    ]
)


def _tokens(pattern: str) -> list[tuple[str, str]]:
    """Return the text of each token with its pattern letter, which is empty for a literal."""
    parts = []
    for text, is_quoted in tokens(pattern):
        letter = text[0] if not is_quoted and text.isascii() and text.isalpha() else ""
        if letter and letter not in (*_VALUES, *"zZX"):
            raise PatternError.of(pattern, f"unknown letter {letter!r}")
        if letter == "X" and len(text) > 3:
            raise PatternError.of(pattern, f"invalid number of letters {text!r}")
        parts.append((text, letter))
    return parts


def _is_number(text: str, letter: str) -> bool:
    return len(text) < 3 if letter in ("M", "L") else letter in _VALUES and letter not in _NAMES


def _with_same_rules(millis: int) -> datetime.datetime:
    """Return a representable time at which time zones have the same rules as at `millis`."""
    if millis >= _YEAR_9000_MS:
        millis = _YEAR_9000_MS + (millis - _YEAR_9000_MS) % _CYCLE_MS
    return _EPOCH + datetime.timedelta(milliseconds=millis)


def _offset(time: datetime.datetime) -> int:
    return int((time.utcoffset() or datetime.timedelta()).total_seconds())


def _standard_time(zone: _Zone) -> datetime.datetime:
    """Return a time with the zone's present standard offset, which Java assumes before 1900."""
    return min([datetime.datetime(2100, month, 1, tzinfo=zone) for month in (1, 7)], key=_offset)


# ------------------------------------------------------------------------------------ formatting


def _format(text: str, letter: str) -> Format:
    count = len(text)
    if not letter:
        return lambda _: text
    if letter == "z":
        return lambda time: zone_text(time, count > 3)
    if letter == "Z":
        return lambda time: offset_text(time.offset or 0, "")
    if letter == "X":
        separator = ":" if count == 3 else ""
        return lambda time: offset_text(time.offset, separator, count > 1) if time.offset else "Z"
    value = _VALUES[letter]
    if letter in "yY" and count == 2:
        return number_format(lambda time: int(math.fmod(value(time), 100)), 2)
    if _is_number(text, letter):
        return number_format(value, count)
    first, names = _NAMES[letter]
    return name_format(value, [name if count > 3 else name[:3] for name in names], first)


@lru_cache(maxsize=256)
def writer(pattern: str) -> Callable[[int, _Zone], str]:
    """Return a function that formats an instant in a time zone.

    Raises:
        PatternError: If the pattern is invalid.
    """
    formats = [_format(text, letter) for text, letter in _tokens(pattern)]

    def write(millis: int, zone: _Zone) -> str:
        if millis < _YEAR_1900_MS:
            local = _standard_time(zone)
        else:
            local = zone.fromutc(_with_same_rules(millis).replace(tzinfo=zone))
        offset = _offset(local)
        days, rest = divmod(millis + offset * 1000, _DAY_MS)
        time = Fields(
            days + _EPOCH_DAY,
            *historical_date(days + _EPOCH_DAY),
            rest // 3_600_000,
            rest // 60_000 % 60,
            rest // 1000 % 60,
            rest % 1000 * 1000,
            offset,
            local.tzname(),
        )
        return "".join([write_part(time) for write_part in formats])

    return write


# --------------------------------------------------------------------------------------- parsing


def _number_parser(text: str, letter: str, is_adjacent: bool) -> tuple[str, Callable[[str], int]]:
    count = len(text)
    regex = r"[ \t]*(-?\d+)"
    if is_adjacent:
        # The number has at most `count` characters, including the spaces and the sign before it.
        choices = [
            rf"[ \t]{{{spaces}}}{sign}\d{{1,{count - spaces - len(sign)}}}"
            for spaces in range(count)
            for sign in ("", "-")
            if spaces + len(sign) < count
        ]
        regex = f"(?=.{{{count}}})({'|'.join(choices)})"

    def convert(digits: str) -> int:
        value = int(digits) if len(digits) < 10 else _int_of(digits)
        if letter in "yY" and count < 3 and len(digits) == 2 and digits.isdigit():
            return _nearby_year(value)
        return 0 if (letter, value) in (("k", 24), ("h", 12), ("u", 7)) else value

    return regex, convert


def _int_of(digits: str) -> int:
    """Convert digits like Java, which truncates a long to an int and saturates a larger number."""
    if len(digits) > 100 or abs(int(digits)) >= 2**63:
        return -(2**31) if "-" in digits else 2**31 - 1
    return wrapped(int(digits), 32)


def _nearby_year(last_digits: int) -> int:
    """Return the year with these two digits in the century that started 80 years ago."""
    first_year = historical_date(SystemClock().now_ms() // _DAY_MS + _EPOCH_DAY)[0] - 80
    return first_year + (last_digits - first_year) % 100


def _parsed_offset(text: str) -> int:
    text = text.upper()
    if text in _ZONE_OFFSETS or text == "Z":
        return _ZONE_OFFSETS.get(text, 0)
    digits = text.removeprefix("GMT")[1:].replace(":", "")
    hours, minutes = (digits[:-2], digits[-2:]) if len(digits) > 2 else (digits, "0")
    return (int(hours) * 3600 + int(minutes) * 60) * (-1 if "-" in text else 1)


def _text_parser(text: str, letter: str) -> tuple[str, Callable[[str], int]]:
    if letter == "X":
        minutes = ("", r"[0-5]\d", r":[0-5]\d")[len(text) - 1]
        return rf"[ \t]*(Z|[+-](?:[01]\d|2[0-3]){minutes})", _parsed_offset
    if letter in "zZ":
        return rf"[ \t]*((?ai:{_ZONE_REGEX}))", _parsed_offset
    first, names = _NAMES[letter]
    values = {
        name[:length].lower(): value
        for length in (None, 3)
        for value, name in enumerate(names, first)
    }
    choices = "|".join(sorted(values, key=len, reverse=True))
    return rf"[ \t]*((?ai:{choices}))", lambda name: values[name.lower()]


@lru_cache(maxsize=256)
def reader(pattern: str) -> Callable[[str, _Zone], int | None]:
    """Return a function that parses an instant, or returns None on failure.

    The function's time zone applies unless the string contains another.

    Raises:
        PatternError: If the pattern is invalid.
    """
    parts = _tokens(pattern)
    regex, fields = "", []
    for (text, letter), following in zip(parts, [*parts[1:], ("", "")], strict=False):
        if not letter:
            regex += re.escape(text)
            continue
        if _is_number(text, letter):
            part_regex, convert = _number_parser(text, letter, _is_number(*following))
        else:
            part_regex, convert = _text_parser(text, letter)
        regex += f"(?>{part_regex})"
        fields.append((_SYNONYMS.get(letter, letter), convert))
    match_text = re.compile(regex, re.DOTALL).match
    # If several fields determine the same value, the last in the pattern wins.
    ranks = {field: rank for rank, (field, _) in enumerate(fields, 1)}
    day_number, hour_of_day = _day_resolver(ranks), _hour_resolver(ranks)

    def read(text: str, zone: _Zone) -> int | None:
        match = match_text(text)
        if match is None or not match.end():
            return None
        values = {
            field: convert(group)
            for (field, convert), group in zip(fields, match.groups(), strict=True)
        }
        get = values.get
        hours = (day_number(values) - _EPOCH_DAY) * 24 + hour_of_day(values)
        local = ((hours * 60 + get("m", 0)) * 60 + get("s", 0)) * 1000 + get("S", 0)
        return local - 1000 * (values["X"] if "X" in values else _local_offset(local, zone))

    return read


def _local_offset(local_millis: int, zone: _Zone) -> int:
    """Return the offset of a local time. A skipped or repeated time is in standard time."""
    if zone is datetime.UTC:
        return 0
    if local_millis < _YEAR_1900_MS:
        return _offset(_standard_time(zone))
    time = _with_same_rules(local_millis).replace(tzinfo=zone)
    return min(_offset(time), _offset(time.replace(fold=1)))


def _hour_resolver(ranks: dict[str, int]) -> Callable[[dict[str, int]], int]:
    half_day_rank = max(ranks["K"], ranks["a"]) if ranks.keys() >= {"K", "a"} else 0
    if ranks.get("H", 0) > half_day_rank:
        return lambda values: values["H"]
    return lambda values: values.get("K", 0) + 12 * values.get("a", 0)


def _day_resolver(ranks: dict[str, int]) -> Callable[[dict[str, int]], int]:
    """Choose the fields that determine the day, like `java.util.GregorianCalendar`."""
    weekday_rank = ranks.get("E", 0)
    candidates = {
        field: ranks[field] if field in "dD" else max(ranks[field], weekday_rank)
        for field in "dDwWF"
        if field in ranks and (field in "dD" or weekday_rank)
    } or {field: ranks[field] for field in "wWF" if field in ranks}
    chosen = max(candidates, key=lambda field: (candidates[field], ranks[field]), default="")
    chosen = chosen or ("F" if weekday_rank else "d")
    uses_week_year = ranks.get("Y", 0) > ranks.get("y", 0)

    def day_number(values: dict[str, int]) -> int:
        get = values.get
        if uses_week_year:
            return day_in_week(historical_day(values["Y"], 1, 1), get("w", 1), get("E", 0))
        year = get("y", 1970) if get("G", 1) else 1 - get("y", 1970)
        if chosen in "dD":
            return historical_day(year, get("M", 1) if chosen == "d" else 1, get(chosen, 1))
        first_day = historical_day(year, 1 if chosen == "w" else get("M", 1), 1)
        if chosen == "F":
            return first_day + (get("E", 0) - first_day) % 7 + 7 * (get("F", 1) - 1)
        return day_in_week(first_day, values[chosen], get("E", 0))

    return day_number
