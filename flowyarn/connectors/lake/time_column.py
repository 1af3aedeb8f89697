"""The column of a lake table whose bounds tell which times a file has, before it is read."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from flowyarn.errors import ConfigurationError, InputError

#: Java's `TimeUnit`s -> nanoseconds.
_UNITS: Final = {
    "NANOSECONDS": 1,
    "MICROSECONDS": 10**3,
    "MILLISECONDS": 10**6,
    "SECONDS": 10**9,
    "MINUTES": 60 * 10**9,
    "HOURS": 3_600 * 10**9,
    "DAYS": 86_400 * 10**9,
}
#: Flink's default.
USUAL_UNIT: Final = "MICROSECONDS"


@dataclass(frozen=True)
class TimeColumn:
    """A column of TIMESTAMP, TIMESTAMP_LTZ or BIGINT that has the event time of rows.

    Attributes:
        name: the column's.
        unit: what a BIGINT counts since 1970: MILLISECONDS, SECONDS ...

    Raises:
        ConfigurationError: there is no such unit.
    """

    name: str
    unit: str = USUAL_UNIT

    def __post_init__(self) -> None:
        if self.unit not in _UNITS:
            raise ConfigurationError(
                f"the unit of a watermark-column is one of {', '.join(_UNITS)}, not {self.unit!r}"
            )

    def milliseconds(self, number: int) -> int:
        """A number of the column as ms since 1970, rounded down."""
        return number * _UNITS[self.unit] // _UNITS["MILLISECONDS"]

    def wrong_type(self, table: object, type_name: object) -> InputError:
        """The error for a table in which the column is no time."""
        return InputError(
            f"the watermark-column {self.name!r} of {table} is a {type_name}",
            hint="name a column of TIMESTAMP, TIMESTAMP_LTZ or BIGINT",
        )
