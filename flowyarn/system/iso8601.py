"""Parsers for ISO 8601 strings that accept the same input on every Python version.

Since Python 3.14, `fromisoformat` accepts the hour 24, and returns midnight. Earlier versions and
Flink reject that hour.
"""

from __future__ import annotations

import datetime
import re
import sys
from collections.abc import Callable
from typing import Final

_DATE_AND_HOUR_24: Final = re.compile(r"\d{4}(?:-\d\d-\d\d|\d{4})\D24")


def _parse_time(text: str) -> datetime.time:
    if text.startswith(("24", "T24")):
        raise ValueError("hour must be in 0..23")
    return datetime.time.fromisoformat(text)


def _parse_datetime(text: str) -> datetime.datetime:
    value = datetime.datetime.fromisoformat(text)
    if not value.hour and _DATE_AND_HOUR_24.match(text):
        raise ValueError("hour must be in 0..23")
    return value


_ACCEPTS_HOUR_24: Final = sys.version_info >= (3, 14)

#: Parses a time of day. An invalid string raises `ValueError`.
parse_time: Final[Callable[[str], datetime.time]] = (
    _parse_time if _ACCEPTS_HOUR_24 else datetime.time.fromisoformat
)
#: Parses a date with an optional time of day. An invalid string raises `ValueError`.
parse_datetime: Final[Callable[[str], datetime.datetime]] = (
    _parse_datetime if _ACCEPTS_HOUR_24 else datetime.datetime.fromisoformat
)
