"""The options that the `postgres-cdc` and `mysql-cdc` table connectors share."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration

HOSTNAME: ConfigOption[str] = ConfigOption(
    "hostname",
    description="Host name or IP address of the database server.",
)
USERNAME: ConfigOption[str] = ConfigOption(
    "username",
    description="User to log in as.",
)
PASSWORD: ConfigOption[str] = ConfigOption(
    "password",
    description="Password of the user.",
)
DATABASE_NAME: ConfigOption[str] = ConfigOption(
    "database-name",
    description="Name of the database.",
)
TABLE_NAME: ConfigOption[str] = ConfigOption(
    "table-name",
    description="Name of the table, or a Python regular expression that matches the entire names "
    "of several tables.",
)
CHUNK_SIZE: ConfigOption[int | None] = ConfigOption(
    "scan.incremental.snapshot.chunk.size",
    OptionType.INTEGER,
    minimum=1,
    description="Number of rows per chunk of the initial snapshot. By default, a chunk has 8096 "
    "rows, or more if the table would otherwise have more than about 1,000 chunks.",
)
CHUNK_KEY: ConfigOption[str | None] = ConfigOption(
    "scan.incremental.snapshot.chunk.key-column",
    description="Unique NOT NULL column by which the snapshot is divided into chunks. By default, "
    "the primary key is used. Required if the SQL table declares no primary key.",
)
FETCH_SIZE: ConfigOption[int] = ConfigOption(
    "scan.snapshot.fetch.size",
    OptionType.INTEGER,
    default=1024,
    minimum=1,
    description="Number of rows per fetch during the snapshot.",
)
CONNECT_TIMEOUT: ConfigOption[Duration] = ConfigOption(
    "connect.timeout",
    OptionType.DURATION,
    default=Duration.of_seconds(30),
    description="Timeout of one connection attempt, rounded to whole seconds.",
)
CONNECT_RETRIES: ConfigOption[int] = ConfigOption(
    "connect.max-retries",
    OptionType.INTEGER,
    default=3,
    description="Controls how long the source retries a failed connection. The time limit is this "
    "value multiplied by `connect.timeout`, so with the defaults the source retries for 3 x 30 = "
    "90 seconds.",
)
SKIPPED_OPERATIONS: ConfigOption[str] = ConfigOption(
    "debezium.skipped.operations",
    OptionType.ENUM,
    default="none",
    choices=("none", "t"),
    description="Operations that the source skips. With `t` (Debezium's code for truncate), the "
    "source ignores TRUNCATE statements on the tables that it reads. With `none`, such a "
    "statement fails the job.",
)
_INCREMENTAL_SNAPSHOT: ConfigOption[str] = ConfigOption(
    "scan.incremental.snapshot.enabled",
    OptionType.ENUM,
    default="true",
    choices=("true",),
    description="Whether the source reads the snapshot incrementally, in chunks. This behavior "
    "cannot be disabled.",
)
_CLOSE_IDLE_READERS: ConfigOption[str] = ConfigOption(
    "scan.incremental.close-idle-reader.enabled",
    OptionType.ENUM,
    default="true",
    choices=("true",),
    description="Whether source readers that have no more work after the snapshot phase are "
    "closed. This behavior cannot be disabled.",
)
_SKIP_BACKFILL: ConfigOption[str] = ConfigOption(
    "scan.incremental.snapshot.backfill.skip",
    OptionType.ENUM,
    default="false",
    choices=("false",),
    description="Whether to skip the backfill, which applies changes made during the snapshot to "
    "the snapshot's rows. The backfill cannot be skipped.",
)
_HEARTBEAT_OPTIONS: Final = [
    ConfigOption[str](
        key,
        description="In Flink CDC, the interval of heartbeat events.",
        no_effect="the source advances its position in the database log even when its tables do "
        "not change",
    )
    for key in ("heartbeat.interval", "heartbeat.interval.ms")
]

READ_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    CHUNK_SIZE,
    CHUNK_KEY,
    FETCH_SIZE,
    CONNECT_TIMEOUT,
    CONNECT_RETRIES,
    SKIPPED_OPERATIONS,
)

#: Flink CDC options that have no effect, or accept only the value that matches flowyarn's behavior.
COMPATIBILITY_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    _INCREMENTAL_SNAPSHOT,
    _CLOSE_IDLE_READERS,
    _SKIP_BACKFILL,
    *_HEARTBEAT_OPTIONS,
)
