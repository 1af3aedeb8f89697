"""Parsing and formatting of configuration values: durations, memory sizes and ports."""

from __future__ import annotations

import re
from typing import Final

from flowyarn.common.time import Duration

_NUMBER_AND_UNIT = re.compile(r"\s*(\d+)\s*([^\d\s]*)\s*")

#: The units of durations in nanoseconds, largest first. The first spelling is used for output.
_DURATION_UNITS: Final = (
    (86_400_000_000_000, ("d", "day", "days")),
    (3_600_000_000_000, ("h", "hour", "hours")),
    (60_000_000_000, ("min", "m", "minute", "minutes")),
    (1_000_000_000, ("s", "sec", "secs", "second", "seconds")),
    (1_000_000, ("ms", "milli", "millis", "millisecond", "milliseconds")),
    (1_000, ("us", "µs", "micro", "micros", "microsecond", "microseconds")),
    (1, ("ns", "nano", "nanos", "nanosecond", "nanoseconds")),
)

#: The units of memory in bytes, largest first. They are powers of 1,024, however they are spelled.
_MEMORY_UNITS: Final = (
    (1 << 40, ("tb", "t", "tebibytes")),
    (1 << 30, ("gb", "g", "gibibytes")),
    (1 << 20, ("mb", "m", "mebibytes")),
    (1 << 10, ("kb", "k", "kibibytes")),
    (1, ("bytes", "b", "byte")),
)


def parse_duration(text: str) -> Duration:
    """Parse a duration such as `10 s`. A number without a unit is in milliseconds.

    Raises:
        ValueError: If `text` is not a valid duration.
    """
    number, unit = _split(text, "a duration", "10 s, 500 ms or 1 min")
    if not unit:
        return Duration.of_millis(number)
    for nanos, spellings in _DURATION_UNITS:
        if unit in spellings:
            return Duration.of_nanos(number * nanos)
    raise ValueError(f"invalid time unit {unit!r} in {text!r}; use d, h, min, s, ms, us or ns")


def format_duration(duration: Duration) -> str:
    """Format a duration in the largest unit that divides it evenly: `90 s`, `1 h`, `0 ms`."""
    total = duration.to_nanos()
    if total == 0:
        return "0 ms"
    nanos, spellings = next(pair for pair in _DURATION_UNITS if total % pair[0] == 0)
    return f"{total // nanos} {spellings[0]}"


def parse_memory_size(text: str) -> int:
    """Parse a memory size such as `1600m` or `64 mb` and return the number of bytes.

    A number without a unit is in bytes.

    Raises:
        ValueError: If `text` is not a valid memory size.
    """
    number, unit = _split(text, "a memory size", "1600m, 64 mb or 1 gb")
    if not unit:
        return number
    for size, spellings in _MEMORY_UNITS:
        if unit in spellings:
            return number * size
    raise ValueError(f"invalid memory unit {unit!r} in {text!r}; use b, kb, mb, gb or tb")


def format_memory_size(size: int) -> str:
    """Format a byte count in the largest unit that divides it evenly: `1536 mb`, `20 bytes`."""
    unit, spellings = next(
        pair for pair in _MEMORY_UNITS if size and size % pair[0] == 0 or pair[0] == 1
    )
    return f"{size // unit} {spellings[0]}"


def _split(text: str, description: str, examples: str) -> tuple[int, str]:
    match = _NUMBER_AND_UNIT.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not {description}; use a value such as {examples}")
    return int(match[1]), match[2].lower()


def parse_ports(text: str) -> list[int]:
    """Parse a comma-separated list of ports and port ranges, such as `50100-50200,9000`.

    Raises:
        ValueError: If `text` contains an invalid port or range.
    """
    ports: list[int] = []
    for part in text.split(","):
        match = re.fullmatch(r"\s*([0-9]{1,5})(?:-([0-9]{1,5}))?\s*", part)
        if match is None or not int(match[1]) <= int(match[2] or match[1]) < 1 << 16:
            raise ValueError("expected a port, a range such as 50100-50200, or a list of these")
        ports += range(int(match[1]), int(match[2] or match[1]) + 1)
    return ports
