"""Splitting of log streams into lines and parsing of timestamps. Opens no files itself."""

from __future__ import annotations

import calendar
import functools
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import BinaryIO, Final

from flowyarn.client.logs.source import LogFile
from flowyarn.errors import UsageError

#: The maximum length of a log line in bytes. Longer lines are split into several parts.
LINE_BYTES_MAX: Final = 1 << 20

#: Supported timestamp formats: Python logging (2026-11-23 23:30:42,844), ISO 8601, and skein's Java
#: processes (26/11/23 23:30:42).
_TIME = re.compile(
    r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d|\d\d/\d\d/\d\d \d\d:\d\d):(\d\d)(?:[.,](\d{1,9}))?"
    r"(Z|[+-]\d\d:?\d\d)?"
)
_DURATION = re.compile(r"(\d+(?:\.\d+)?)\s*(s|sec|m|min|h|d)?")
_UNITS = {None: 1.0, "s": 1.0, "sec": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86_400.0}


@dataclass(frozen=True, slots=True)
class LogLine:
    """A line of a log file.

    Attributes:
        offset: The file offset of the line's first byte.
        text: The line without its newline. Invalid UTF-8 bytes are replaced.
        time: The line's timestamp in seconds since the epoch. A line without a timestamp takes the
            time of a neighboring line, or else the file's modification time.
        begins: Whether the line starts a message. A traceback belongs to the preceding message.
    """

    file: LogFile
    offset: int
    text: str
    time: float
    begins: bool = True


def split_lines(stream: BinaryIO, offset: int, *, final: bool) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the bytes of each remaining complete line in a stream.

    Args:
        offset: The file offset of the stream's next byte.
        final: Whether no more data will follow. If true, a last line without a newline is yielded
            too.
    """
    while raw := stream.readline(LINE_BYTES_MAX):
        if not final and not raw.endswith(b"\n") and len(raw) < LINE_BYTES_MAX:
            return
        yield offset, raw
        offset += len(raw)


def text_of(raw: bytes) -> str:
    """Decode a line and strip its line ending. Terminal control characters are preserved."""
    return raw.rstrip(b"\r\n").decode("utf-8", "replace")


def time_of(text: str, utc_offset: int | None) -> float | None:
    """Return a line's leading timestamp in seconds since the epoch, or None if it has none.

    Args:
        utc_offset: The UTC offset of local timestamps in seconds, or None for this machine's time
            zone.
    """
    match = _TIME.match(text)
    if match is None:
        return None
    minute, second, fraction, zone = match.groups()
    if zone is not None:
        utc_offset = _zone(zone)
    start = _minute(minute, utc_offset)
    if start is None:
        return None
    return start + int(second) + (float(f"0.{fraction}") if fraction else 0.0)


def parse_since(text: str, now: float) -> float:
    """Parse --since, a duration (10m) or a time (2026-11-23T10:00), into epoch seconds.

    Raises:
        UsageError: If the value is neither a duration nor a time.
    """
    if match := _DURATION.fullmatch(text.strip()):
        return now - float(match[1]) * _UNITS[match[2]]
    whole = text.strip()
    if re.fullmatch(r"\d{4}-\d\d-\d\d", whole):
        whole += "T00:00"
    if re.fullmatch(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d", whole):
        whole += ":00"
    match = _TIME.fullmatch(whole)
    since = time_of(whole, None) if match else None
    if since is None:
        raise UsageError(
            f"--since {text}: neither a duration nor a time",
            hint="write 30s, 10m, 2h, 1d, or 2026-11-23T10:00",
        )
    return since


def _zone(text: str) -> int:
    if text == "Z":
        return 0
    sign = -1 if text[0] == "-" else 1
    return sign * (int(text[1:3]) * 3600 + int(text[-2:]) * 60)


@functools.lru_cache(maxsize=4096)
def _minute(text: str, utc_offset: int | None) -> float | None:
    """Return the start of a minute in seconds since the epoch, or None if it is invalid."""
    pattern = "%y/%m/%d %H:%M" if text[2] == "/" else "%Y-%m-%d %H:%M"
    try:
        parts = time.strptime(text.replace("T", " "), pattern)
        if utc_offset is None:
            return time.mktime(parts)
    except (ValueError, OverflowError):
        return None
    return float(calendar.timegm(parts) - utc_offset)
