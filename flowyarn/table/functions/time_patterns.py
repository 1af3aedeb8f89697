"""Formatting and parsing with the patterns of `java.time.format.DateTimeFormatter`.

Parsing matches the whole string and resolves the fields like `ResolverStyle.SMART`. A pattern is
compiled to a regular expression of atomic groups, because Java's parser does not backtrack.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from flowyarn.table.functions.calendar_fields import (
    MONTHS,
    WEEKDAYS,
    ZONE_NAMES,
    Fields,
    Format,
    PatternError,
    clamped_date,
    day_in_week,
    gregorian_day,
    name_format,
    number_format,
    numeric_fields,
    offset_text,
    tokens,
    zone_text,
)

_WIDTH_MAX: Final = 19


def _second_of_day(time: Fields) -> int:
    return time.hour * 3600 + time.minute * 60 + time.second


#: Field -> its value. A field is named after the first pattern letter that shows it.
_VALUES: Final[dict[str, Callable[[Fields], int]]] = {
    **numeric_fields(gregorian_day),
    "G": lambda time: int(time.year > 0),
    "u": lambda time: time.year,
    "Q": lambda time: (time.month + 2) // 3,
    "g": lambda time: time.day_number - 678_576,  # the Modified Julian Day
    "E": lambda time: time.day_number % 7 + 1,
    "F": lambda time: (time.day - 1) % 7 + 1,
    "a": lambda time: time.hour // 12,
    "n": lambda time: time.microsecond * 1000,
    "A": lambda time: _second_of_day(time) * 1000 + time.microsecond // 1000,
    "N": lambda time: (_second_of_day(time) * 1_000_000 + time.microsecond) * 1000,
}
_SYNONYMS: Final = {"L": "M", "q": "Q", "e": "E", "c": "E"}
_DATE_FIELDS: Final = frozenset("GuyYQMwWDdgEF")
#: Field -> its abbreviated, full and narrow names.
_NAMES: Final = {
    "G": (("BC", "AD"), ("Before Christ", "Anno Domini"), "BA"),
    "M": ([name[:3] for name in MONTHS], MONTHS, [name[0] for name in MONTHS]),
    "E": ([name[:3] for name in WEEKDAYS], WEEKDAYS, [name[0] for name in WEEKDAYS]),
    "Q": (
        ("Q1", "Q2", "Q3", "Q4"),
        ("1st quarter", "2nd quarter", "3rd quarter", "4th quarter"),
        "1234",
    ),
    "a": (("AM", "PM"),),
}
#: Letter -> the numbers of repetitions that Java accepts.
_COUNTS: Final[dict[str, Sequence[int]]] = {
    **dict.fromkeys("GMLQqEeXxZ", range(1, 6)),
    **dict.fromkeys("uyYgnAN", range(1, _WIDTH_MAX + 1)),
    **dict.fromkeys("dHkKhmsw", (1, 2)),
    **dict.fromkeys("aFW", (1,)),
    **dict.fromkeys("Ov", (1, 4)),
    "B": (1, 4, 5),
    "c": (1, 3, 4, 5),
    "D": (1, 2, 3),
    "S": range(1, 10),
    "V": (2,),
    "z": range(1, 5),
}
_DAY_PERIODS: Final = (
    *["at night"] * 6,
    *["in the morning"] * 6,
    *["in the afternoon"] * 6,
    *["in the evening"] * 3,
    *["at night"] * 3,
)


class _Part(NamedTuple):
    """A compiled part of a pattern.

    Attributes:
        regex: Matches the part. It has one group for each of `fields`.
        fields: The parsed fields, each with the conversion of its text.
        digits: The fewest and the most digits if the part is a number.
        needs_zone: Whether the part shows the time zone. As in Flink, an optional section that
            does so is omitted, unless the pattern also shows the time zone elsewhere.
    """

    format: Format
    regex: str
    fields: tuple[tuple[str, Callable[[str], int]], ...] = ()
    digits: tuple[int, int] | None = None
    needs_zone: bool = False


def _number(field: str, count: int, letter: str) -> _Part:
    value = _VALUES[field]
    if letter in "uyY" and count == 2:
        short = number_format(lambda time: value(time) % 100, 2)
        return _Part(short, r"(\d\d)", ((field, lambda text: 2000 + int(text)),), (2, 2))
    if letter in "uyY" and count > 3:
        # A year with more digits than letters has a sign.
        signed = number_format(value, count)
        return _Part(
            lambda time: f"+{text}" if len(text := signed(time)) > count else text,
            rf"(\d{{{count}}})",
            ((field, int),),
            (count, count),
        )
    most = _WIDTH_MAX if count == 1 or letter in "uyYgnAN" else count
    most = {"D": 3 if count > 1 else most, "w": 2, "W": 1, "e": count, "c": 1}.get(letter, most)
    regex = rf"\d{{{count},{most}}}"
    return _Part(number_format(value, count), f"({regex})", ((field, int),), (count, most))


def _name(field: str, count: int) -> _Part:
    names, first = list(_NAMES[field][max(0, count - 3)]), int(field not in "Ga")
    values = {name: number for number, name in enumerate(names, first)}
    write = name_format(_VALUES[field], names, first)
    return _Part(write, f"({'|'.join(names)})", ((field, values.__getitem__),))


def _fraction(count: int) -> _Part:
    return _Part(
        lambda time: f"{time.microsecond:06d}000"[:count],
        rf"(\d{{{count}}})",
        (("n", lambda text: int(text.ljust(9, "0"))),),
        (count, count),
    )


def _day_period(count: int) -> _Part:
    exact_names = {0: "midnight", 12: "noon"} if count < 5 else {0: "mi", 12: "n"}

    def write(time: Fields) -> str:
        return (not time.minute and exact_names.get(time.hour)) or _DAY_PERIODS[time.hour]

    hours = {name: hour for hour, name in (*enumerate(_DAY_PERIODS), *exact_names.items())}
    return _Part(write, f"({'|'.join(hours)})", (("B", hours.__getitem__),))


def _zone(letter: str, count: int) -> _Part:
    """Compile an offset or a time zone. Like Flink, parsing checks it and then ignores it."""
    hour, minute = r"[+-](?:[01]\d|2[0-3])", r"[0-5]\d"
    if letter in "Vzv":
        names = sorted(
            {*ZONE_NAMES, *[name for _, name in ZONE_NAMES.values()]}, key=len, reverse=True
        )
        offset = rf"(?:GMT|UTC|UT)?{hour}:{minute}(?::{minute})?"
        named = "UTC|GMT" if letter == "V" else "|".join(names)
        regex = rf"{offset}|(?:[A-Z][a-z]+|US)(?:/[A-Z][\w+-]+)+|{named}|UT|Z"
        return _Part(lambda time: zone_text(time, count == 4), f"(?:{regex})", needs_zone=True)
    if letter == "Z" and count != 4:
        letter, count = ("X", 5) if count == 5 else ("x", 2)
    separator = ":" if letter in "OZ" or count in (3, 5) else ""

    def write(time: Fields) -> str:
        offset = time.offset or 0
        text = offset_text(offset, separator, count > 1 or offset % 3600 != 0)
        if letter in "OZ":
            return (
                f"GMT{text if count > 1 else text[0] + text[1:].lstrip('0')}" if offset else "GMT"
            )
        return text if offset or letter == "x" else "Z"

    seconds = f"(?:{separator}{minute})?" if count > 3 else ""
    regex = f"{hour}(?:{minute})?" if count == 1 else f"{hour}{separator}{minute}{seconds}"
    if letter in "OZ":
        regex = f"GMT(?:{regex})?" if count > 1 else r"GMT(?:[+-]\d\d?(?::\d\d){0,2})?"
    return _Part(write, f"(?:{regex}{'|Z' * (letter == 'X')})", needs_zone=True)


def _letter(text: str, pattern: str) -> _Part:
    letter, count = text[0], len(text)
    if letter not in _COUNTS:
        raise PatternError.of(pattern, f"unknown letter {letter!r}")
    if count not in _COUNTS[letter]:
        raise PatternError.of(pattern, f"invalid number of letters {text!r}")
    field = _SYNONYMS.get(letter, letter)
    if letter in "VzvOXxZ":
        return _zone(letter, count)
    if letter in "SB":
        return _fraction(count) if letter == "S" else _day_period(count)
    if field in _NAMES and (count > 2 or letter in "GEa"):
        return _name(field, count)
    return _number(field, count, letter)


def _padded(part: _Part, width: int) -> _Part:
    # The lookahead reads the field, and `.{width}` then consumes it with its padding.
    regex = rf"(?= {{0,{width - 1}}}{part.regex}).{{{width}}}"
    return part._replace(
        format=lambda time: part.format(time).rjust(width), regex=regex, digits=None
    )


def _sequence(remaining: Iterator[tuple[str, bool]], pattern: str, is_optional: bool) -> _Part:
    """Compile the tokens up to the end of the pattern or of the current optional section."""
    parts: list[_Part] = []
    padding = 0
    for text, is_quoted in remaining:
        is_letter = not is_quoted and text.isascii() and text.isalpha()
        if padding and not is_letter:
            break
        if is_letter and text[0] == "p":
            padding = len(text)
        elif is_letter:
            part = _letter(text, pattern)
            parts.append(_padded(part, padding) if padding else part)
            padding = 0
        elif is_quoted or text not in "[]{}#":
            parts.append(_literal(text))
        elif text == "[":
            parts.append(_sequence(remaining, pattern, is_optional=True))
        elif text == "]" and is_optional:
            break
        else:
            raise PatternError.of(pattern, f"unexpected {text!r}")
    if padding:
        raise PatternError.of(pattern, "padding without a field")
    return _joined(parts, is_optional)


def _literal(text: str) -> _Part:
    return _Part(lambda _: text, re.escape(text))


def _joined(parts: Sequence[_Part], is_optional: bool) -> _Part:
    formats, needs_zone = [part.format for part in parts], any(part.needs_zone for part in parts)

    def write(time: Fields) -> str:
        if needs_zone and time.offset is None:
            return ""
        return "".join([write_part(time) for write_part in formats])

    # A number of variable width leaves enough digits for the fixed-width numbers that follow it.
    regex, reserved = "", 0
    for part in reversed(parts):
        is_fixed = part.digits is not None and part.digits[0] == part.digits[1]
        rest = rf"(?=\d{{{reserved}}})" if part.digits and reserved and not is_fixed else ""
        regex = f"(?>{part.regex}{rest}){regex}"
        reserved = reserved + part.digits[0] if part.digits and is_fixed else 0
    fields = tuple([field for part in parts for field in part.fields])
    if is_optional:
        return _Part(write, f"(?:{regex})?", fields)
    return _Part(write, regex, fields, needs_zone=needs_zone)


def _fields_of(time: datetime.datetime) -> Fields:
    offset = time.utcoffset()
    return Fields(
        time.toordinal(),
        time.year,
        time.month,
        time.day,
        time.hour,
        time.minute,
        time.second,
        time.microsecond,
        None if offset is None else int(offset.total_seconds()),
        time.tzname(),
    )


@lru_cache(maxsize=256)
def writer(pattern: str) -> Callable[[datetime.datetime, datetime.tzinfo], str]:
    """Return a function that formats a local time, which is in the given time zone.

    Raises:
        PatternError: If the pattern is invalid.
    """
    compiled = _sequence(tokens(pattern), pattern, is_optional=False)
    write = compiled.format
    if compiled.needs_zone:
        return lambda time, zone: write(_fields_of(time.replace(tzinfo=zone)))
    return lambda time, zone: write(_fields_of(time))


@lru_cache(maxsize=256)
def reader(pattern: str) -> Callable[[str], datetime.datetime | None]:
    """Return a function that parses timestamps with a pattern, or returns None on failure.

    Fields that the pattern does not determine are those of 1970-01-01 00:00:00.

    Raises:
        PatternError: If the pattern is invalid.
    """
    compiled = _sequence(tokens(pattern), pattern, is_optional=False)
    match_text = re.compile(compiled.regex, re.ASCII | re.DOTALL).fullmatch

    def read(text: str) -> datetime.datetime | None:
        match = match_text(text)
        if match is None:
            return None
        values: dict[str, int] = {}
        for (field, convert), group in zip(compiled.fields, match.groups(), strict=True):
            if group is not None and values.setdefault(field, value := convert(group)) != value:
                return None
        try:
            return _resolved(values)
        except (ValueError, OverflowError):
            return None

    return read


def _resolved(values: dict[str, int]) -> datetime.datetime:
    """Combine parsed fields into a timestamp. Raise ValueError if they are invalid or conflict."""
    if "y" in values:
        year = values.pop("y")
        _set(values, "u", year if values.get("G", 1) else 1 - year)
    time, date = _time_of_day(values), _date(values)
    if date is None:
        date = datetime.date(values.get("u", 1970), values.get("M", 1), values.get("d", 1))
        return datetime.datetime.combine(date, time or datetime.time())
    result = datetime.datetime.combine(date, time or datetime.time())
    if unused := _DATE_FIELDS.intersection(values):
        fields = _fields_of(result)
        for field in unused:
            _set(values, field, _VALUES[field](fields))
    return result if time is not None else result + datetime.timedelta(days=1)


def _set(values: dict[str, int], field: str, value: int) -> None:
    if values.setdefault(field, value) != value:
        raise ValueError(f"conflicting values for {field}")


def _date(values: dict[str, int]) -> datetime.date | None:
    """Remove the fields that determine a date and return it, or return None if they do not."""
    fields, pop = values.keys(), values.pop
    if fields >= {"u", "M", "d"}:
        return clamped_date(pop("u"), pop("M"), pop("d"))
    if fields >= {"u", "D"}:
        return datetime.date.fromordinal(gregorian_day(values["u"], 1, pop("D")))
    if fields >= {"Y", "w", "E"} and 1 <= values["w"] <= 53:
        year = pop("Y")
        weeks = gregorian_day(year + 1, 1, 1) // 7 - gregorian_day(year, 1, 1) // 7
        week = min(pop("w"), weeks)
        return datetime.date.fromordinal(
            day_in_week(gregorian_day(year, 1, 1), week, values["E"] - 1)
        )
    if fields >= {"u", "M", "W", "E"}:
        first_day = gregorian_day(pop("u"), pop("M"), 1)
        return datetime.date.fromordinal(day_in_week(first_day, pop("W"), values["E"] - 1))
    return datetime.date.fromordinal(pop("g") + 678_576) if "g" in values else None


def _time_of_day(values: dict[str, int]) -> datetime.time | None:
    """Return the time of day, or None for 24:00, which is the start of the next day."""
    for field, target, limit in (("k", "H", 24), ("h", "K", 12)):
        if field in values:
            if values[field] > limit:
                raise ValueError("hour out of range")
            _set(values, target, values[field] % limit)
    if "K" in values and "B" in values:
        afternoon = values["K"] + 12
        is_afternoon = _DAY_PERIODS[afternoon % 24] == _DAY_PERIODS[values["B"]]
        _set(values, "a", int(is_afternoon and values["B"] > 0))
    if "K" in values and "a" in values:
        if values["K"] > 11:
            raise ValueError("hour out of range")
        _set(values, "H", values["a"] * 12 + values["K"])
    if "A" in values or "N" in values:
        seconds, nanoseconds = divmod(values.get("N", values.get("A", 0) * 10**6), 10**9)
        clock = (seconds // 3600, seconds // 60 % 60, seconds % 60, nanoseconds)
        for field, value in zip("Hmsn", clock, strict=True):
            _set(values, field, value)
    if "a" in values and values.keys().isdisjoint("HKmsn"):
        values["H"] = 6 + 12 * values["a"]  # the middle of the half day
    hour, minute, second, nanosecond = (values.get(field, 0) for field in "Hmsn")
    if "H" in values and "a" in values:
        _set(values, "a", hour // 12 % 2)
    if (hour, minute, second, nanosecond) == (24, 0, 0, 0):
        return None
    return datetime.time(hour, minute, second, nanosecond // 1000)
