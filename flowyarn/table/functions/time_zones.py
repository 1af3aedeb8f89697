"""Java's time zone IDs, and the conversion between UTC and local time."""

from __future__ import annotations

import datetime
import re
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo

UTC: Final = datetime.UTC
#: The last second that `datetime` can represent. It commonly stands for "no end", so it has the
#: same value in every time zone instead of overflowing in half of them.
END_OF_TIME: Final = datetime.datetime(9999, 12, 31, 23, 59, 59)

_OFFSET: Final = re.compile(
    r"(?:GMT|UTC|UT)?([+-])(?:(\d)|(\d\d)(?:(:?)([0-5]\d)(?:\4([0-5]\d))?)?)", re.ASCII
)
_LEGACY_OFFSET: Final = re.compile(r"GMT([+-])([01]?\d|2[0-3])(?::?([0-5]\d))?", re.ASCII)
#: The three-letter IDs that only `java.util.TimeZone` accepts.
_SHORT_IDS: Final = {
    "ACT": "Australia/Darwin",
    "AET": "Australia/Sydney",
    "AGT": "America/Argentina/Buenos_Aires",
    "ART": "Africa/Cairo",
    "AST": "America/Anchorage",
    "BET": "America/Sao_Paulo",
    "BST": "Asia/Dhaka",
    "CAT": "Africa/Harare",
    "CNT": "America/St_Johns",
    "CST": "America/Chicago",
    "CTT": "Asia/Shanghai",
    "EAT": "Africa/Addis_Ababa",
    "ECT": "Europe/Paris",
    "EST": "-05:00",
    "HST": "-10:00",
    "IET": "America/Indiana/Indianapolis",
    "IST": "Asia/Kolkata",
    "JST": "Asia/Tokyo",
    "MIT": "Pacific/Apia",
    "MST": "-07:00",
    "NET": "Asia/Yerevan",
    "NST": "Pacific/Auckland",
    "PLT": "Asia/Karachi",
    "PNT": "America/Phoenix",
    "PRT": "America/Puerto_Rico",
    "PST": "America/Los_Angeles",
    "SST": "Pacific/Guadalcanal",
    "VST": "Asia/Ho_Chi_Minh",
}


@lru_cache(maxsize=1024)
def time_zone(name: str, legacy: bool = False) -> datetime.tzinfo:
    """Return the time zone with a Java ID, such as `Europe/Berlin` or `GMT+08:00`.

    Args:
        name: The ID, which is case-sensitive.
        legacy: Whether to accept the IDs of `java.util.TimeZone` instead of those of
            `java.time.ZoneId`. The former include short IDs such as `PST`, and require the prefix
            `GMT` before an offset.

    Raises:
        ValueError: If the ID is unknown.
    """
    if name in ("UTC", "Etc/UTC", "GMT", "UT", "Z"):
        return UTC
    if name in _SHORT_IDS:
        if not legacy:
            raise ValueError(f"unknown time zone {name!r}; use {_SHORT_IDS[name]!r}")
        return time_zone(_SHORT_IDS[name])
    if match := (_LEGACY_OFFSET if legacy else _OFFSET).fullmatch(name):
        if legacy:
            seconds = int(match[2]) * 3600 + int(match[3] or 0) * 60
        else:
            seconds = int(match[2] or match[3]) * 3600 + int(match[5] or 0) * 60
            seconds += int(match[6] or 0)
        if legacy or seconds <= 18 * 3600:
            offset = datetime.timedelta(seconds=-seconds if match[1] == "-" else seconds)
            return datetime.timezone(offset) if seconds else UTC
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise ValueError(f"unknown time zone {name!r}") from None


def to_local(moment: datetime.datetime, zone: datetime.tzinfo) -> datetime.datetime:
    """Convert a naive UTC time to the local time in `zone`, within the range of `datetime`."""
    if zone is UTC or moment >= END_OF_TIME:
        return moment
    try:
        return moment.replace(tzinfo=UTC).astimezone(zone).replace(tzinfo=None)
    except OverflowError:
        return _nearest_limit(moment)


def from_local(time: datetime.datetime, zone: datetime.tzinfo) -> datetime.datetime:
    """Convert a local time in `zone` to a naive UTC time, within the range of `datetime`."""
    if zone is UTC or time >= END_OF_TIME:
        return time
    try:
        return time.replace(tzinfo=zone).astimezone(UTC).replace(tzinfo=None)
    except OverflowError:
        return _nearest_limit(time)


def _nearest_limit(time: datetime.datetime) -> datetime.datetime:
    return datetime.datetime.min if time.year == 1 else END_OF_TIME
