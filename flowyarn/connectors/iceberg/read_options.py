"""The source options of the `iceberg` table connector."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.connectors.iceberg.history import StreamingStartingStrategy
from flowyarn.connectors.iceberg.source import MONITOR_INTERVAL_MS
from flowyarn.connectors.lake.options import FILTER, WATERMARK_COLUMN, WATERMARK_UNIT
from flowyarn.table.connector_options import ignored_options

STREAMING: ConfigOption[bool] = ConfigOption(
    "streaming",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source continuously reads new snapshots, which makes the table "
    "unbounded.",
)
SNAPSHOT_ID: ConfigOption[int | None] = ConfigOption(
    "snapshot-id",
    OptionType.INTEGER,
    description="ID of the snapshot to read in a batch read. By default, the current snapshot is "
    "read. Set at most one of `snapshot-id`, `as-of-timestamp`, `tag`, `branch`, "
    "`end-snapshot-id` and `end-tag`.",
)
AS_OF_TIMESTAMP: ConfigOption[int | None] = ConfigOption(
    "as-of-timestamp",
    OptionType.INTEGER,
    description="Timestamp for time travel, in epoch milliseconds. A batch read uses the snapshot "
    "that was current at that time.",
)
TAG: ConfigOption[str | None] = ConfigOption(
    "tag",
    description="Tag of the snapshot to read in a batch read.",
)
START_SNAPSHOT_ID: ConfigOption[int | None] = ConfigOption(
    "start-snapshot-id",
    OptionType.INTEGER,
    description="Snapshot at which an incremental read starts. A batch read excludes this "
    "snapshot's changes, and a streaming read includes them.",
)
START_TAG: ConfigOption[str | None] = ConfigOption(
    "start-tag",
    description="Tag of the start snapshot, as an alternative to `start-snapshot-id`.",
)
START_TIMESTAMP: ConfigOption[int | None] = ConfigOption(
    "start-snapshot-timestamp",
    OptionType.INTEGER,
    description="Time in epoch milliseconds. A streaming read starts with the first snapshot at or "
    "after this time.",
)
END_SNAPSHOT_ID: ConfigOption[int | None] = ConfigOption(
    "end-snapshot-id",
    OptionType.INTEGER,
    description="Last snapshot of an incremental batch read, inclusive. By default, the read ends "
    "with the current snapshot.",
)
END_TAG: ConfigOption[str | None] = ConfigOption(
    "end-tag",
    description="Tag of the end snapshot, as an alternative to `end-snapshot-id`.",
)
STARTING_STRATEGY: ConfigOption[str | None] = ConfigOption(
    "starting-strategy",
    OptionType.ENUM,
    choices=tuple(StreamingStartingStrategy.__members__),
    description="Position at which a streaming read starts. The default is "
    "`INCREMENTAL_FROM_LATEST_SNAPSHOT`, unless a start snapshot, tag or timestamp is set. Only "
    "`TABLE_SCAN_THEN_INCREMENTAL` first reads all current rows.",
)
MONITOR_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "monitor-interval",
    OptionType.DURATION,
    default=Duration.of_millis(MONITOR_INTERVAL_MS),
    description="Interval at which a streaming read checks for new snapshots.",
)
SPLIT_SIZE: ConfigOption[int | None] = ConfigOption(
    "split-size",
    OptionType.INTEGER,
    description="Approximate size of a source split in bytes, which must be at least 1024. By "
    "default, each data file is one split. In batch mode, files are divided further if that is "
    "needed to give every subtask a split.",
)

#: The options that select the last snapshot of a batch read.
BATCH_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    SNAPSHOT_ID,
    AS_OF_TIMESTAMP,
    TAG,
    END_SNAPSHOT_ID,
    END_TAG,
)

#: The options that apply only to streaming reads.
STREAMING_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    MONITOR_INTERVAL,
    STARTING_STRATEGY,
    START_TIMESTAMP,
)

READ_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    STREAMING,
    *BATCH_OPTIONS,
    START_SNAPSHOT_ID,
    START_TAG,
    *STREAMING_OPTIONS,
    SPLIT_SIZE,
    WATERMARK_COLUMN,
    WATERMARK_UNIT,
    FILTER,
    *ignored_options(
        "files are never combined into one split",
        dict.fromkeys(("split-file-open-cost", "split-lookback"), "a setting for combining files"),
    ),
    *ignored_options(
        "the source determines this setting automatically",
        {
            "include-column-stats": "whether splits contain column statistics",
            "max-planning-snapshot-count": "the number of snapshots that are planned at once",
        },
    ),
    *ignored_options(
        "the restart strategy handles a failure to plan splits",
        {"max-allowed-planning-failures": "the number of tolerated failures to plan splits"},
    ),
    *ignored_options(
        "column names are always case-sensitive",
        {"case-sensitive": "whether column names are case-sensitive"},
    ),
)
