"""The time types `Duration`, `Time` and `Instant`."""

from __future__ import annotations

from functools import total_ordering
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass

__all__ = ["Duration", "Instant", "Time"]

#: The timestamp of a record without one (Flink's Long.MIN_VALUE).
NO_TIMESTAMP: Final = -(2**63)

_NANOS_PER_MILLI = 1_000_000
_NANOS_PER_SECOND = 1_000_000_000


@total_ordering
class Duration:
    """An amount of time with nanosecond precision.

    Create a duration with a factory method such as `of_seconds`. As in Java, a duration is printed
    in ISO 8601 format, for example `PT1M30S`.

    Args:
        nanos: The length in nanoseconds.
    """

    __slots__ = ("_nanos",)

    def __init__(self, nanos: int) -> None:
        self._nanos = nanos

    @staticmethod
    def of_days(days: int) -> Duration:
        """Return a duration of the specified number of days.

        Args:
            days: The number of 24-hour days.
        """
        return Duration(days * 86_400 * _NANOS_PER_SECOND)

    @staticmethod
    def of_hours(hours: int) -> Duration:
        """Return a duration of the specified number of hours.

        Args:
            hours: The number of hours.
        """
        return Duration(hours * 3_600 * _NANOS_PER_SECOND)

    @staticmethod
    def of_minutes(minutes: int) -> Duration:
        """Return a duration of the specified number of minutes.

        Args:
            minutes: The number of minutes.
        """
        return Duration(minutes * 60 * _NANOS_PER_SECOND)

    @staticmethod
    def of_seconds(seconds: int) -> Duration:
        """Return a duration of the specified number of seconds.

        Args:
            seconds: The number of seconds.
        """
        return Duration(seconds * _NANOS_PER_SECOND)

    @staticmethod
    def of_millis(millis: int) -> Duration:
        """Return a duration of the specified number of milliseconds.

        Args:
            millis: The number of milliseconds.
        """
        return Duration(millis * _NANOS_PER_MILLI)

    @staticmethod
    def of_nanos(nanos: int) -> Duration:
        """Return a duration of the specified number of nanoseconds.

        Args:
            nanos: The number of nanoseconds.
        """
        return Duration(nanos)

    def to_millis(self) -> int:
        """Return the duration in milliseconds, rounded down."""
        return self._nanos // _NANOS_PER_MILLI

    def to_milliseconds(self) -> int:
        """Return the duration in milliseconds, rounded down.

        This alias of `to_millis` makes `Duration` interchangeable with `Time`.
        """
        return self.to_millis()

    def to_seconds(self) -> float:
        """Return the duration in seconds, including the fractional part."""
        return self._nanos / _NANOS_PER_SECOND

    def to_nanos(self) -> int:
        """Return the duration in nanoseconds."""
        return self._nanos

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Duration) and self._nanos == other._nanos

    def __lt__(self, other: Duration) -> bool:
        return self._nanos < other._nanos

    def __hash__(self) -> int:
        return hash((Duration, self._nanos))

    def __repr__(self) -> str:
        if self._nanos == 0:
            return "PT0S"
        sign = -1 if self._nanos < 0 else 1
        seconds, nanos = divmod(abs(self._nanos), _NANOS_PER_SECOND)
        hours, rest = divmod(seconds, 3_600)
        minutes, rest = divmod(rest, 60)
        text = "PT"
        if hours:
            text += f"{sign * hours}H"
        if minutes:
            text += f"{sign * minutes}M"
        if rest or nanos:
            fraction = f".{nanos:09d}".rstrip("0") if nanos else ""
            text += f"{'-' if sign < 0 else ''}{rest}{fraction}S"
        return text


@total_ordering
class Instant:
    """A point in time with nanosecond precision.

    Args:
        seconds: The number of seconds since the Unix epoch.
        nanos: The nanoseconds within the second, from 0 to 999,999,999.
    """

    __slots__ = ("nanos", "seconds")

    def __init__(self, seconds: int, nanos: int) -> None:
        self.seconds = seconds
        self.nanos = nanos

    def to_epoch_milli(self) -> int:
        """Return the number of milliseconds since the Unix epoch, rounded down."""
        return self.seconds * 1_000 + self.nanos // _NANOS_PER_MILLI

    @staticmethod
    def of_epoch_milli(epoch_milli: int) -> Instant:
        """Return the instant for a Unix timestamp in milliseconds.

        Args:
            epoch_milli: The number of milliseconds since the Unix epoch.
        """
        seconds, millis = divmod(epoch_milli, 1_000)
        return Instant(seconds, millis * _NANOS_PER_MILLI)

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Instant)
            and self.seconds == other.seconds
            and self.nanos == other.nanos
        )

    def __lt__(self, other: Instant) -> bool:
        return (self.seconds, self.nanos) < (other.seconds, other.nanos)

    def __hash__(self) -> int:
        return hash((self.seconds, self.nanos))

    def __repr__(self) -> str:
        return f"Instant<{self.seconds}, {self.nanos}>"


@total_ordering
class Time:
    """A time interval with millisecond precision, used for window sizes and timeouts.

    Args:
        milliseconds: The length in milliseconds. A fractional part is truncated.
    """

    __slots__ = ("_milliseconds",)

    def __init__(self, milliseconds: int) -> None:
        # The argument may be a float, as in `Time.hours(1.5)`.
        self._milliseconds = int(milliseconds)

    def to_milliseconds(self) -> int:
        """Return the length of the interval in milliseconds."""
        return self._milliseconds

    def to_millis(self) -> int:
        """Return the length of the interval in milliseconds.

        This alias of `to_milliseconds` makes `Time` interchangeable with `Duration`.
        """
        return self._milliseconds

    @staticmethod
    def milliseconds(milliseconds: int) -> Time:
        """Return an interval of the specified number of milliseconds.

        Args:
            milliseconds: The number of milliseconds.
        """
        return Time(milliseconds)

    @staticmethod
    def seconds(seconds: int) -> Time:
        """Return an interval of the specified number of seconds.

        Args:
            seconds: The number of seconds.
        """
        return Time(seconds * 1_000)

    @staticmethod
    def minutes(minutes: int) -> Time:
        """Return an interval of the specified number of minutes.

        Args:
            minutes: The number of minutes.
        """
        return Time(minutes * 60_000)

    @staticmethod
    def hours(hours: int) -> Time:
        """Return an interval of the specified number of hours.

        Args:
            hours: The number of hours.
        """
        return Time(hours * 3_600_000)

    @staticmethod
    def days(days: int) -> Time:
        """Return an interval of the specified number of days.

        Args:
            days: The number of 24-hour days.
        """
        return Time(days * 86_400_000)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Time) and self._milliseconds == other._milliseconds

    def __lt__(self, other: Time) -> bool:
        return self._milliseconds < other._milliseconds

    def __hash__(self) -> int:
        return hash((Time, self._milliseconds))

    def __repr__(self) -> str:
        return f"{self._milliseconds} ms"
