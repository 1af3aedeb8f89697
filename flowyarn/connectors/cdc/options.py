"""The options that the `postgres-cdc` and `mysql-cdc` table connectors share."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.table.connector_options import ignored_options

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
INCREMENTAL_SNAPSHOT: ConfigOption[bool] = ConfigOption(
    "scan.incremental.snapshot.enabled",
    OptionType.BOOLEAN,
    default=True,
    description="Whether the snapshot is divided into chunks that are read in parallel. If "
    "`false`, each table is read with a single query. A primary key or a chunk key column "
    "is required in both cases.",
)
_CLOSE_IDLE_READERS: ConfigOption[bool] = ConfigOption(
    "scan.incremental.close-idle-reader.enabled",
    OptionType.BOOLEAN,
    default=True,
    description="In Flink CDC, whether source readers that have no more work after the snapshot "
    "phase are closed.",
    no_effect="such readers are always closed",
)
_SKIP_BACKFILL: ConfigOption[bool] = ConfigOption(
    "scan.incremental.snapshot.backfill.skip",
    OptionType.BOOLEAN,
    default=False,
    description="In Flink CDC, whether to skip the backfill, which applies changes made during the "
    "snapshot to the snapshot's rows.",
    no_effect="the backfill always runs, so that no change is emitted twice",
)
_HEARTBEAT_OPTIONS: Final = [
    ConfigOption[str](
        key,
        description="In Flink CDC, the interval of heartbeat events.",
        no_effect="the source advances its position in the database log even when its tables do "
        "not change",
    )
    for key in ("heartbeat.interval", "heartbeat.interval.ms", "debezium.heartbeat.interval.ms")
]
_POOL_SIZE: ConfigOption[str | None] = ConfigOption(
    "connection.pool.size",
    description="In Flink CDC, the size of the connection pool.",
    no_effect="the source has no connection pool",
)
_DISTRIBUTION_FACTORS: Final = [
    ConfigOption[str](
        f"{prefix}-key.even-distribution.factor.{bound}-bound",
        description=f"In Flink CDC, the {bound} bound for treating keys as evenly distributed.",
        no_effect="chunk boundaries are always queried from the table",
    )
    for prefix in ("chunk", "split")
    for bound in ("lower", "upper")
]
_UNBOUNDED_CHUNK_FIRST: ConfigOption[str | None] = ConfigOption(
    "scan.incremental.snapshot.unbounded-chunk-first.enabled",
    description="In Flink CDC, whether the chunk without an upper bound is read first.",
    no_effect="the order of chunks is not configurable",
)
_META_GROUP_SIZE: ConfigOption[str | None] = ConfigOption(
    "chunk-meta.group.size",
    description="In Flink CDC, the number of chunk descriptions per message to a reader.",
    no_effect="the size of these messages is not configurable",
)
_DEBEZIUM_TUNING: Final = ignored_options(
    "flowyarn does not use Debezium",
    {
        f"debezium.{name}": "a tuning option of Debezium"
        for name in (
            "connect.keep.alive",
            "connect.keep.alive.interval.ms",
            "connect.timeout.ms",
            "database.history.store.only.captured.tables.ddl",
            "database.tcpKeepAlive",
            "max.batch.size",
            "max.queue.size",
            "max.queue.size.in.bytes",
            "min.row.count.to.stream.results",
            "poll.interval.ms",
            "snapshot.fetch.size",
            "snapshot.lock.timeout.ms",
            "snapshot.locking.mode",
            "snapshot.max.threads",
            "status.update.interval.ms",
        )
    },
)
_DEBEZIUM_EVENTS: Final = ignored_options(
    "the source emits only inserts, updates and deletes",
    {
        "debezium.include.schema.changes": "whether Debezium emits events for DDL",
        "debezium.tombstones.on.delete": "whether Debezium emits a tombstone after a delete",
    },
)
_DECIMAL_HANDLING: ConfigOption[str] = ConfigOption(
    "debezium.decimal.handling.mode",
    OptionType.ENUM,
    default="precise",
    choices=("precise", "string"),
    description="In Flink CDC, Debezium's representation of decimals before they are converted to "
    "the column's type.",
    no_effect="decimals are always read without loss",
)
_KEY_RETRIEVAL: ConfigOption[str] = ConfigOption(
    "debezium.database.allowPublicKeyRetrieval",
    OptionType.ENUM,
    default="true",
    choices=("true",),
    description="For MySQL only, whether the client may request the server's public key to log in "
    "without TLS. To avoid this request, connect with TLS.",
)
_DISABLED_FEATURES: Final = [
    ConfigOption[str](key, OptionType.ENUM, "false", description, choices=("false",))
    for key, description in (
        (
            "scan.newly-added-table.enabled",
            "Whether a restored job reads a snapshot of tables that you added to `table-name`.",
        ),
        (
            "scan.read-changelog-as-append-only.enabled",
            "Whether every change is emitted as an insert. To process changes as ordinary "
            "records, convert the table with `to_changelog_stream()`.",
        ),
    )
]

READ_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    INCREMENTAL_SNAPSHOT,
    CHUNK_SIZE,
    CHUNK_KEY,
    FETCH_SIZE,
    CONNECT_TIMEOUT,
    CONNECT_RETRIES,
    SKIPPED_OPERATIONS,
)

#: Flink CDC options that have no effect, or accept only the value that matches flowyarn's behavior.
COMPATIBILITY_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    _CLOSE_IDLE_READERS,
    _SKIP_BACKFILL,
    *_DISABLED_FEATURES,
    *_HEARTBEAT_OPTIONS,
    _POOL_SIZE,
    *_DISTRIBUTION_FACTORS,
    _UNBOUNDED_CHUNK_FIRST,
    _META_GROUP_SIZE,
    *_DEBEZIUM_TUNING,
    *_DEBEZIUM_EVENTS,
    _DECIMAL_HANDLING,
    _KEY_RETRIEVAL,
)

UNSUPPORTED_CDC_OPTIONS: Final = {
    "debezium.*": "flowyarn does not use Debezium; remove the option, or run Debezium with Kafka "
    "Connect and read its topics with the debezium-json format",
}
