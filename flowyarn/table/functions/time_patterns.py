"""Formatting and parsing with Java date-time patterns such as `yyyy-MM-dd HH:mm:ss`."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

from flowyarn.errors import SqlError

DEFAULT: Final = "yyyy-MM-dd HH:mm:ss"

_PART: Final = re.compile(r"'(?:[^']|'')*'|([a-zA-Z])\1*|.", re.DOTALL)
_MONTHS: Final = [
    "Jan",
    "Feb",
    "Mar",
    "Apr",
    "May",
    "Jun",
    "Jul",
    "Aug",
    "Sep",
    "Oct",
    "Nov",
    "Dec",
]

Moment = datetime.datetime


class _Letter(NamedTuple):
    """A pattern letter's formatter and the builder of the regular expression that parses it."""

    write: Callable[[Moment, int], str]
    read: Callable[[int], str]


def _number(attribute: str, digits: int = 2) -> _Letter:
    return _Letter(
        lambda moment, count: f"{getattr(moment, attribute):0{count}d}",
        lambda count: rf"(?P<{attribute}>\d{{{count if count > 1 else f'1,{digits}'}}})",
    )


_LETTERS: Final[dict[str, _Letter]] = {
    "y": _Letter(
        lambda moment, count: f"{moment.year % 100:02d}" if count == 2 else f"{moment.year:04d}",
        lambda count: r"(?P<short_year>\d\d)" if count == 2 else r"(?P<year>\d{4})",
    ),
    "M": _Letter(
        lambda moment, count: (
            f"{moment:%B}"
            if count > 3
            else _MONTHS[moment.month - 1]
            if count == 3
            else f"{moment.month:0{count}d}"
        ),
        lambda count: r"(?P<month_name>[A-Za-z]+)" if count > 2 else rf"(?P<month>\d{{{count},2}})",
    ),
    "d": _number("day"),
    "H": _number("hour"),
    "h": _Letter(
        lambda moment, count: f"{(moment.hour - 1) % 12 + 1:0{count}d}",
        lambda count: r"(?P<half_hour>\d{1,2})",
    ),
    "m": _number("minute"),
    "s": _number("second"),
    "S": _Letter(
        lambda moment, count: f"{moment.microsecond:06d}"[:count].ljust(count, "0"),
        lambda count: rf"(?P<fraction>\d{{1,{max(count, 9)}}})",
    ),
    "a": _Letter(
        lambda moment, _: "AM" if moment.hour < 12 else "PM", lambda _: r"(?P<half>[AaPp][Mm])"
    ),
    "E": _Letter(
        lambda moment, count: f"{moment:%A}" if count > 3 else f"{moment:%a}",
        lambda _: r"[A-Za-z]+",
    ),
    "D": _Letter(
        lambda moment, count: f"{moment.timetuple().tm_yday:0{count}d}", lambda _: r"\d{1,3}"
    ),
}
_LETTERS["u"] = _LETTERS["y"]


def _parts(pattern: str) -> list[tuple[_Letter | None, str]]:
    """Split a pattern into pattern letters and literal text."""
    parts: list[tuple[_Letter | None, str]] = []
    for match in _PART.finditer(pattern):
        text, letter = match[0], match[1]
        if letter is None:
            quoted = text[1:-1].replace("''", "'") or "'" if text[0] == "'" else text
            parts.append((None, quoted))
        elif letter in _LETTERS:
            parts.append((_LETTERS[letter], text))
        else:
            raise SqlError(
                f"{letter!r} in the time pattern {pattern!r} is not supported",
                detail=f"supported letters: {' '.join(_LETTERS)}",
            )
    return parts


@lru_cache(maxsize=64)
def writer(pattern: str) -> Callable[[Moment], str]:
    """Return a function that formats timestamps with a pattern.

    Raises:
        SqlError: If the pattern contains unsupported letters.
    """
    parts = _parts(pattern)

    def write(moment: Moment) -> str:
        return "".join(
            [text if letter is None else letter.write(moment, len(text)) for letter, text in parts]
        )

    return write


@lru_cache(maxsize=64)
def reader(pattern: str) -> Callable[[str], Moment | None]:
    """Return a function that parses timestamps with a pattern, or returns None on failure.

    Raises:
        SqlError: If the pattern contains unsupported letters.
    """
    regex = re.compile(
        "".join(
            [
                re.escape(t) if letter is None else letter.read(len(t))
                for letter, t in _parts(pattern)
            ]
        )
    )

    def read(text: str) -> Moment | None:
        match = regex.fullmatch(text.strip())
        if match is None:
            return None
        values = {name: value for name, value in match.groupdict().items() if value is not None}
        try:
            return _moment(values)
        except ValueError:
            return None

    return read


def _moment(fields: dict[str, str]) -> Moment:
    year = int(fields.get("year", 1970))
    if "short_year" in fields:
        year = 2000 + int(fields["short_year"])
    month = int(fields.get("month", 1))
    if "month_name" in fields:
        month = _MONTHS.index(fields["month_name"][:3].capitalize()) + 1
    hour = int(fields.get("hour", 0))
    if "half_hour" in fields:
        hour = int(fields["half_hour"]) % 12 + 12 * (fields.get("half", "AM").upper() == "PM")
    return Moment(
        year,
        month,
        int(fields.get("day", 1)),
        hour,
        int(fields.get("minute", 0)),
        int(fields.get("second", 0)),
        int(fields.get("fraction", "0")[:6].ljust(6, "0")),
    )
