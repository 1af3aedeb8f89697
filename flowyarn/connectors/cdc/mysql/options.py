"""The options of the `mysql-cdc` table connector."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.connectors.cdc.mysql.database import MySqlDatabase
from flowyarn.connectors.cdc.options import (
    COMPATIBILITY_OPTIONS,
    DATABASE_NAME,
    HOSTNAME,
    PASSWORD,
    READ_OPTIONS,
    TABLE_NAME,
    USERNAME,
)

PORT: ConfigOption[int] = ConfigOption(
    "port",
    OptionType.INTEGER,
    default=3306,
    description="Port of the database server.",
)
_DATABASE_NAME: Final = replace(
    DATABASE_NAME,
    description="Name of the database, or a Python regular expression that matches the entire "
    "names of several databases.",
)
SERVER_ID: ConfigOption[str | None] = ConfigOption(
    "server-id",
    description="Server ID with which the source reads the binlog, or a range such as `5400-5408` "
    "from which an ID is chosen at random. The ID must be unique among the server's replicas. By "
    "default, a random ID above one million is used.",
)
TIME_ZONE: ConfigOption[str | None] = ConfigOption(
    "server-time-zone",
    description="Time zone used to convert MySQL TIMESTAMP values to the table's TIMESTAMP "
    "columns, such as `Europe/Berlin`. The default is the time zone of the machine on which the "
    "query is planned.",
)
STARTUP_MODE: ConfigOption[str] = ConfigOption(
    "scan.startup.mode",
    OptionType.ENUM,
    default="initial",
    choices=tuple([mode.value for mode in MySqlDatabase.startup_modes]),
    description="Position at which the source starts. `initial` reads a snapshot of the tables "
    "and then their changes from the binlog. `snapshot` reads only the snapshot and finishes. The "
    "other modes read only the binlog.",
)
OFFSET_FILE: ConfigOption[str | None] = ConfigOption(
    "scan.startup.specific-offset.file",
    description="Binlog file at which the `specific-offset` mode starts, such as `binlog.000003`. "
    "That mode requires either this option or `scan.startup.specific-offset.gtid-set`.",
)
OFFSET_POSITION: ConfigOption[int] = ConfigOption(
    "scan.startup.specific-offset.pos",
    OptionType.INTEGER,
    default=4,
    description="Byte position in the binlog file at which the `specific-offset` mode starts.",
)
GTID_SET: ConfigOption[str | None] = ConfigOption(
    "scan.startup.specific-offset.gtid-set",
    description="GTID set of the transactions after which the `specific-offset` mode starts. It "
    "takes precedence over the file and the position.",
)
STARTUP_TIMESTAMP: ConfigOption[int | None] = ConfigOption(
    "scan.startup.timestamp-millis",
    OptionType.INTEGER,
    description="Time in epoch milliseconds of the earliest change to read. Required if "
    "`scan.startup.mode` is `timestamp`.",
)
USE_TLS: ConfigOption[bool] = ConfigOption(
    "jdbc.properties.useSSL",
    OptionType.BOOLEAN,
    default=True,
    description="Whether connections may use TLS. If `false`, TLS is disabled regardless of "
    "`jdbc.properties.sslMode`.",
)
TLS_MODE: ConfigOption[str] = ConfigOption(
    "jdbc.properties.sslMode",
    OptionType.ENUM,
    default="PREFERRED",
    choices=("PREFERRED", "REQUIRED", "DISABLED"),
    description="Use of TLS. `PREFERRED` falls back to an unencrypted connection if the server "
    "does not support TLS. The server's certificate is not verified in any mode.",
)
_POOL_SIZE: ConfigOption[str | None] = ConfigOption(
    "connection.pool.size",
    description="In Flink CDC, the size of the connection pool.",
    no_effect="the source has no connection pool",
)
_DISTRIBUTION_FACTORS: Final = [
    ConfigOption[str](
        f"chunk-key.even-distribution.factor.{bound}-bound",
        description=f"In Flink CDC, the {bound} bound for treating keys as evenly distributed.",
        no_effect="chunk boundaries are always queried from the table",
    )
    for bound in ("lower", "upper")
]
_UNBOUNDED_CHUNK_FIRST: ConfigOption[str | None] = ConfigOption(
    "scan.incremental.snapshot.unbounded-chunk-first.enabled",
    description="In Flink CDC, whether the chunk without an upper bound is read first.",
    no_effect="the order of chunks is not configurable",
)
_PUBLIC_KEY_RETRIEVAL: ConfigOption[str | None] = ConfigOption(
    "jdbc.properties.allowPublicKeyRetrieval",
    description="In Flink CDC, whether the client may request the server's public key.",
    no_effect="this setting is specific to MySQL's Java driver, which flowyarn does not use",
)

OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    HOSTNAME,
    PORT,
    USERNAME,
    PASSWORD,
    _DATABASE_NAME,
    TABLE_NAME,
    SERVER_ID,
    TIME_ZONE,
    STARTUP_MODE,
    OFFSET_FILE,
    OFFSET_POSITION,
    GTID_SET,
    STARTUP_TIMESTAMP,
    *READ_OPTIONS,
    USE_TLS,
    TLS_MODE,
    *COMPATIBILITY_OPTIONS,
    _POOL_SIZE,
    *_DISTRIBUTION_FACTORS,
    _UNBOUNDED_CHUNK_FIRST,
    _PUBLIC_KEY_RETRIEVAL,
)
