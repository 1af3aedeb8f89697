"""The options that the `iceberg` and `delta` table connectors share."""

from __future__ import annotations

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.connectors.lake.time_column import DEFAULT_UNIT, UNITS

WATERMARK_COLUMN: ConfigOption[str | None] = ConfigOption(
    "watermark-column",
    description="TIMESTAMP, TIMESTAMP_LTZ or BIGINT column that contains the event time. The "
    "source reads data files in ascending order of their minimum value in this column, and "
    "derives watermarks from these minimum values. By default, the column is taken from the "
    "WATERMARK clause.",
)
WATERMARK_UNIT: ConfigOption[str] = ConfigOption(
    "watermark-column-time-unit",
    OptionType.ENUM,
    default=DEFAULT_UNIT,
    choices=tuple(UNITS),
    description="Time unit of `watermark-column` if that column is a BIGINT with the time since "
    "the Unix epoch. Requires `watermark-column`.",
)
FILTER: ConfigOption[str | None] = ConfigOption(
    "row-filter",
    description="Predicate for skipping data files, such as `id > 100`. The source skips files "
    "without matching rows, but does not filter individual rows. You rarely need to set this "
    "option, because supported conditions of a query's WHERE clause are pushed down into it.",
)
