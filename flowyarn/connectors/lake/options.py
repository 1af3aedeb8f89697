"""The options that the `iceberg` and `delta` table connectors share."""

from __future__ import annotations

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.connectors.lake.time_column import DEFAULT_UNIT, UNITS

WATERMARK_COLUMN: ConfigOption[str | None] = ConfigOption(
    "watermark-column",
    description="TIMESTAMP, TIMESTAMP_LTZ or BIGINT column that contains the event time. The "
    "source reads files in the order of this column's minimum, and derives watermarks from it. By "
    "default, the column is taken from the WATERMARK clause.",
)
WATERMARK_UNIT: ConfigOption[str] = ConfigOption(
    "watermark-column-time-unit",
    OptionType.ENUM,
    default=DEFAULT_UNIT,
    choices=tuple(UNITS),
    description="Unit of a BIGINT `watermark-column`, which counts from the epoch. Requires "
    "`watermark-column`.",
)
FILTER: ConfigOption[str | None] = ConfigOption(
    "row-filter",
    description="Predicate with which the source skips files that contain no matching rows, such "
    "as `id > 100`. Use a WHERE clause to filter rows. Its supported conditions are added to this "
    "option automatically.",
)
