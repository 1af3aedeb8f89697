"""The event time column of a Delta or Iceberg table.

The table's metadata stores this column's minimum and maximum for each file, so a file's time range
is known without reading the file.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from flowyarn.errors import ConfigurationError, InputError

#: Maps the names of Java's `TimeUnit` values to their length in nanoseconds.
UNITS: Final = {
    "NANOSECONDS": 1,
    "MICROSECONDS": 10**3,
    "MILLISECONDS": 10**6,
    "SECONDS": 10**9,
    "MINUTES": 60 * 10**9,
    "HOURS": 3_600 * 10**9,
    "DAYS": 86_400 * 10**9,
}
#: The default of `watermark-column-time-unit`, as in Iceberg's Flink connector.
DEFAULT_UNIT: Final = "MICROSECONDS"


@dataclass(frozen=True)
class TimeColumn:
    """A TIMESTAMP, TIMESTAMP_LTZ or BIGINT column that contains the event time.

    Attributes:
        name: The column name.
        unit: The unit of a BIGINT time since the epoch, such as MILLISECONDS or SECONDS.

    Raises:
        ConfigurationError: If the unit is unknown.
    """

    name: str
    unit: str = DEFAULT_UNIT

    def __post_init__(self) -> None:
        if self.unit not in UNITS:
            raise ConfigurationError(
                f"watermark-column time unit must be one of {', '.join(UNITS)}, got {self.unit!r}"
            )

    def milliseconds(self, number: int) -> int:
        """Convert a column value to milliseconds since the epoch, rounding down."""
        return number * UNITS[self.unit] // UNITS["MILLISECONDS"]

    def wrong_type(self, table: object, type_name: object) -> InputError:
        """Create the error for a column whose type cannot represent event time."""
        return InputError(
            f"watermark-column {self.name!r} of {table} has unsupported type {type_name}",
            hint="specify a column of type TIMESTAMP, TIMESTAMP_LTZ or BIGINT",
        )
