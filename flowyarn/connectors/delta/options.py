"""The options of the `delta` table connector."""

from __future__ import annotations

from typing import Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.connectors.delta.source import CHECK_INTERVAL_MS
from flowyarn.connectors.lake.options import FILTER, WATERMARK_COLUMN, WATERMARK_UNIT

TABLE_PATH: ConfigOption[str] = ConfigOption(
    "table-path",
    description="Local directory or URL of the Delta table. The sink creates the table if it does "
    "not exist.",
)
MODE: ConfigOption[str] = ConfigOption(
    "mode",
    OptionType.ENUM,
    default="batch",
    choices=("batch", "streaming"),
    description="Whether the source reads one version and finishes, or continues to read new "
    "versions.",
)
VERSION_AS_OF: ConfigOption[int | None] = ConfigOption(
    "versionAsOf",
    OptionType.INTEGER,
    description="Version that the source reads in `batch` mode. By default, the latest version is "
    "read.",
)
TIMESTAMP_AS_OF: ConfigOption[str | None] = ConfigOption(
    "timestampAsOf",
    description="Time as of which the source reads the table in `batch` mode, such as `2026-12-24 "
    "18:00:00`. The default time zone is UTC. Cannot be combined with `versionAsOf`.",
)
STARTING_VERSION: ConfigOption[str | None] = ConfigOption(
    "startingVersion",
    description="First version whose added rows the source reads in `streaming` mode, as a number "
    "or `latest`. By default, the source reads all current rows and then new versions.",
)
STARTING_TIMESTAMP: ConfigOption[str | None] = ConfigOption(
    "startingTimestamp",
    description="Time from which the source reads added rows in `streaming` mode, such as "
    "`2026-12-24 18:00:00`. The default time zone is UTC. Cannot be combined with "
    "`startingVersion`.",
)
CHECK_INTERVAL: ConfigOption[int] = ConfigOption(
    "updateCheckIntervalMillis",
    OptionType.INTEGER,
    default=CHECK_INTERVAL_MS,
    description="Interval in milliseconds at which the source checks for new versions in "
    "`streaming` mode.",
)
IGNORE_DELETES: ConfigOption[bool] = ConfigOption(
    "ignoreDeletes",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source skips versions that only delete rows in `streaming` mode, "
    "instead of failing the job.",
)
IGNORE_CHANGES: ConfigOption[bool] = ConfigOption(
    "ignoreChanges",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source continues after a version that updates rows in `streaming` "
    "mode, instead of failing the job. Rewritten rows are emitted again, and no rows are "
    "retracted.",
)
MERGE_SCHEMA: ConfigOption[bool] = ConfigOption(
    "mergeSchema",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the sink adds missing columns to the Delta table when the job starts.",
)
UPSERT: ConfigOption[bool] = ConfigOption(
    "upsert-enabled",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the sink replaces and deletes rows by primary key, instead of only "
    "appending. Requires a primary key.",
)
_PROPERTIES: ConfigOption[str | None] = ConfigOption(
    "delta.*",
    description="Delta table properties, which the sink sets if it creates the table.",
)

#: The options that apply only to batch reads.
BATCH_OPTIONS: Final = (
    VERSION_AS_OF,
    TIMESTAMP_AS_OF,
)

#: The options that apply only to streaming reads.
STREAMING_OPTIONS: Final = (
    STARTING_VERSION,
    STARTING_TIMESTAMP,
    CHECK_INTERVAL,
    IGNORE_DELETES,
    IGNORE_CHANGES,
)

OPTIONS: Final = (
    TABLE_PATH,
    MODE,
    *BATCH_OPTIONS,
    *STREAMING_OPTIONS,
    WATERMARK_COLUMN,
    WATERMARK_UNIT,
    FILTER,
    MERGE_SCHEMA,
    UPSERT,
    _PROPERTIES,
)
