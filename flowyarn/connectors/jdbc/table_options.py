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
    description="Maximum time that scans, lookup joins and the sink keep trying to connect to an "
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
    default=0,
    description="Number of rows that a scan fetches from the database at a time. 0 means 1024 "
    "rows. The value -2147483648, which Flink jobs use to stream results from MySQL, is treated "
    "as 0.",
)
AUTO_COMMIT: ConfigOption[bool] = ConfigOption(
    "scan.auto-commit",
    OptionType.BOOLEAN,
    default=True,
    description="In Flink, the auto-commit mode of the scan's connection.",
    no_effect="the source fetches rows in batches regardless of the auto-commit mode",
)
FILTER_POLICY: ConfigOption[str] = ConfigOption(
    "filter.handling.policy",
    OptionType.ENUM,
    default="ALWAYS",
    choices=("ALWAYS", "NEVER"),
    description="Whether PostgreSQL, MySQL and MariaDB evaluate the simple predicates of a query. "
    "With `NEVER`, flowyarn filters the rows after reading them.",
)
BUFFER_MAX_ROWS: ConfigOption[int] = ConfigOption(
    "sink.buffer-flush.max-rows",
    OptionType.INTEGER,
    default=100,
    description="Number of buffered rows at which the sink writes a batch. 0 disables this limit.",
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

OLD_CACHE_MAX_ROWS: ConfigOption[int | None] = ConfigOption(
    "lookup.cache.max-rows",
    OptionType.INTEGER,
    description="Legacy name of `lookup.partial-cache.max-rows`. It must be set together with "
    "`lookup.cache.ttl`, and enables the cache if both values are positive.",
)
OLD_CACHE_TTL: ConfigOption[Duration | None] = ConfigOption(
    "lookup.cache.ttl",
    OptionType.DURATION,
    description="Legacy name of `lookup.partial-cache.expire-after-write`, for the cache that "
    "`lookup.cache.max-rows` enables.",
)
OLD_CACHE_MISSING_KEY: ConfigOption[bool] = ConfigOption(
    "lookup.cache.caching-missing-key",
    OptionType.BOOLEAN,
    default=True,
    description="Legacy name of `lookup.partial-cache.cache-missing-key`, for the cache that "
    "`lookup.cache.max-rows` enables.",
)

PARTITION_OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    PARTITION_COLUMN,
    PARTITION_COUNT,
    LOWER_BOUND,
    UPPER_BOUND,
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
    FILTER_POLICY,
    OLD_CACHE_MAX_ROWS,
    OLD_CACHE_TTL,
    OLD_CACHE_MISSING_KEY,
    BUFFER_MAX_ROWS,
    BUFFER_INTERVAL,
    SINK_RETRIES,
)
