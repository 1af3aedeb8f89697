"""The options of the `jdbc` table connector."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.connectors.jdbc.options import CONNECTION_TIMEOUT_S

URL: ConfigOption[str] = ConfigOption(
    "url",
    description="JDBC URL, such as `jdbc:mysql://host:3306/name`, or SQLAlchemy URL of the "
    "database.",
)
TABLE_NAME: ConfigOption[str] = ConfigOption(
    "table-name",
    description="Name of the database table, optionally qualified as `schema.table`. For reading, "
    "the value can also be a subquery in parentheses with an alias.",
)
QUOTE_IDENTIFIERS: ConfigOption[bool] = ConfigOption(
    "quote-identifiers",
    OptionType.BOOLEAN,
    default=False,
    description="Whether to quote the table and column names, which makes them case-sensitive in "
    "PostgreSQL. Names are always quoted for MySQL, MariaDB and SQLite. Flink does not have this "
    "option.",
)
USERNAME: ConfigOption[str | None] = ConfigOption(
    "username",
    description="User name. Leave it unset if the URL contains it or no login is required.",
)
PASSWORD: ConfigOption[str | None] = ConfigOption(
    "password",
    description="Password of the user.",
)
DRIVER: ConfigOption[str | None] = ConfigOption(
    "driver",
    description="In Flink, the class name of the JDBC driver.",
    no_effect="the URL determines the driver",
)
RETRY_TIMEOUT: ConfigOption[Duration] = ConfigOption(
    "connection.max-retry-timeout",
    OptionType.DURATION,
    default=Duration.of_seconds(CONNECTION_TIMEOUT_S),
    minimum=Duration.of_seconds(1),
    description="Maximum time that lookup joins and the sink keep trying to connect to an "
    "unreachable database, rounded down to whole seconds.",
)
PARTITION_COLUMN: ConfigOption[str | None] = ConfigOption(
    "scan.partition.column",
    description="Integer column by which a scan is divided into ranges that are read in parallel. "
    "The four `scan.partition.*` options must be set together. By default, a single query reads "
    "the table.",
)
PARTITION_COUNT: ConfigOption[int | None] = ConfigOption(
    "scan.partition.num",
    OptionType.INTEGER,
    minimum=1,
    description="Number of ranges into which a scan is divided.",
)
LOWER_BOUND: ConfigOption[int | None] = ConfigOption(
    "scan.partition.lower-bound",
    OptionType.INTEGER,
    description="Smallest value of the partition column. Rows with smaller values are not read.",
)
UPPER_BOUND: ConfigOption[int | None] = ConfigOption(
    "scan.partition.upper-bound",
    OptionType.INTEGER,
    description="Largest value of the partition column. Rows with larger values are not read.",
)
FETCH_SIZE: ConfigOption[int] = ConfigOption(
    "scan.fetch-size",
    OptionType.INTEGER,
    default=1024,
    description="Number of rows that a scan fetches from the database at a time. Must be at least "
    "1.",
)
AUTO_COMMIT: ConfigOption[str | None] = ConfigOption(
    "scan.auto-commit",
    description="In Flink, the auto-commit mode of the scan's connection.",
    no_effect="the source fetches rows in batches regardless of the auto-commit mode",
)
CACHE: ConfigOption[str] = ConfigOption(
    "lookup.cache",
    OptionType.ENUM,
    default="NONE",
    choices=("NONE", "PARTIAL"),
    description="Cache strategy for lookup joins. `NONE` disables caching. `PARTIAL` caches the "
    "rows of each key that is looked up. The `lookup.partial-cache.*` options require `PARTIAL`.",
)
CACHE_MAX_ROWS: ConfigOption[int] = ConfigOption(
    "lookup.partial-cache.max-rows",
    OptionType.INTEGER,
    default=100_000,
    description="Maximum number of keys in the lookup cache. 0 disables the cache.",
)
EXPIRE_AFTER_WRITE: ConfigOption[Duration | None] = ConfigOption(
    "lookup.partial-cache.expire-after-write",
    OptionType.DURATION,
    description="Time-to-live of a lookup cache entry, measured from when the entry was written "
    "to the cache. By default, entries do not expire by age.",
)
EXPIRE_AFTER_ACCESS: ConfigOption[Duration | None] = ConfigOption(
    "lookup.partial-cache.expire-after-access",
    OptionType.DURATION,
    description="Time-to-live of a lookup cache entry, measured from when the entry was last "
    "accessed. By default, unused entries do not expire.",
)
CACHE_MISSING_KEY: ConfigOption[bool] = ConfigOption(
    "lookup.partial-cache.cache-missing-key",
    OptionType.BOOLEAN,
    default=True,
    description="Whether the lookup cache also stores keys that have no rows.",
)
LOOKUP_RETRIES: ConfigOption[int] = ConfigOption(
    "lookup.max-retries",
    OptionType.INTEGER,
    default=3,
    minimum=0,
    description="Maximum number of retries of a lookup query after transient errors.",
)
BUFFER_MAX_ROWS: ConfigOption[int] = ConfigOption(
    "sink.buffer-flush.max-rows",
    OptionType.INTEGER,
    default=100,
    description="Number of buffered rows at which the sink writes a batch. Must be at least 1.",
)
BUFFER_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "sink.buffer-flush.interval",
    OptionType.DURATION,
    default=Duration.of_seconds(1),
    description="Interval at which the sink writes an incomplete batch. 0 disables periodic "
    "flushing. The sink also flushes at checkpoints and at the end of the input.",
)
SINK_RETRIES: ConfigOption[int] = ConfigOption(
    "sink.max-retries",
    OptionType.INTEGER,
    default=3,
    minimum=0,
    description="Maximum number of retries of a batch after transient errors.",
)

#: Maps the lookup cache keys of Flink 1.15 and earlier to the current options.
OLD_CACHE_KEYS: Final[dict[str, ConfigOption[Any]]] = {
    "lookup.cache.max-rows": CACHE_MAX_ROWS,
    "lookup.cache.ttl": EXPIRE_AFTER_WRITE,
    "lookup.cache.caching-missing-key": CACHE_MISSING_KEY,
}
_OLD_CACHE_OPTIONS: Final = [
    ConfigOption[Any](
        key,
        option.type,
        description=f"Legacy name of `{option.key}`. Setting it changes the default of "
        f"`{CACHE.key}` to `PARTIAL`.",
    )
    for key, option in OLD_CACHE_KEYS.items()
]

PARTITION_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    PARTITION_COLUMN,
    PARTITION_COUNT,
    LOWER_BOUND,
    UPPER_BOUND,
)

CACHE_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    CACHE_MAX_ROWS,
    EXPIRE_AFTER_WRITE,
    EXPIRE_AFTER_ACCESS,
    CACHE_MISSING_KEY,
)

OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    URL,
    TABLE_NAME,
    QUOTE_IDENTIFIERS,
    USERNAME,
    PASSWORD,
    DRIVER,
    RETRY_TIMEOUT,
    *PARTITION_OPTIONS,
    FETCH_SIZE,
    AUTO_COMMIT,
    CACHE,
    *CACHE_OPTIONS,
    *_OLD_CACHE_OPTIONS,
    LOOKUP_RETRIES,
    BUFFER_MAX_ROWS,
    BUFFER_INTERVAL,
    SINK_RETRIES,
)
