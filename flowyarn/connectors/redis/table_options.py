"""The options of the `redis` table connector.

Flink has no official Redis table connector. The names follow jeff-zou/flink-connector-redis, Apache
Bahir and Alibaba Cloud's connector where an option has the same meaning.
"""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.table.connector_options import ignored_options

HOST: ConfigOption[str] = ConfigOption("host", description="Host name or address of the server.")
PORT: ConfigOption[int] = ConfigOption(
    "port", OptionType.INTEGER, default=6379, minimum=1, maximum=65_535, description="TCP port."
)
DATABASE: ConfigOption[int] = ConfigOption(
    "database", OptionType.INTEGER, default=0, minimum=0, description="Database number."
)
USERNAME: ConfigOption[str | None] = ConfigOption(
    "username", description="User name. By default, the user is `default`."
)
PASSWORD: ConfigOption[str | None] = ConfigOption("password", description="Password of the user.")
SSL: ConfigOption[bool] = ConfigOption(
    "ssl", OptionType.BOOLEAN, default=False, description="Whether to connect with TLS."
)
CA_CERTIFICATES: ConfigOption[str | None] = ConfigOption(
    "ssl.ca-certificates",
    description="Path of a PEM file with trusted CA certificates, which is read when a query is "
    "planned. Requires `ssl`. By default, the system's certificates are trusted.",
)
TIMEOUT: ConfigOption[Duration] = ConfigOption(
    "timeout",
    OptionType.DURATION,
    default=Duration.of_seconds(2),
    minimum=Duration.of_millis(1),
    description="Timeout for connecting and for each response.",
)
TOPOLOGY: ConfigOption[str] = ConfigOption(
    "redis-mode",
    OptionType.ENUM,
    default="single",
    choices=("single",),
    description="Topology of the servers. Redis Cluster and Redis Sentinel are not supported.",
)
MODE: ConfigOption[str] = ConfigOption(
    "mode",
    OptionType.ENUM,
    default="STRING",
    choices=("STRING", "HASH"),
    description="Redis data type in which each row is stored. `HASH` stores each non-key column "
    "in a hash field. `STRING` stores a single non-key column as a string. To store several "
    "columns in one string, also set `format`.",
)
FORMAT: ConfigOption[str | None] = ConfigOption(
    "format",
    description="Format that serializes the non-key columns of a row into one Redis string, such "
    "as `json`, `csv` or `avro`.",
)
KEY_PREFIX: ConfigOption[str] = ConfigOption(
    "key-prefix",
    default="",
    description="Start of every Redis key of the table, such as `user:`.",
)
KEY_DELIMITER: ConfigOption[str] = ConfigOption(
    "key-delimiter",
    default=":",
    description="Character between the values of a primary key that has several columns.",
)
TTL: ConfigOption[int | None] = ConfigOption(
    "ttl",
    OptionType.INTEGER,
    minimum=1,
    description="Time-to-live of a row in seconds, which each write resets. By default, rows do "
    "not expire.",
)
SINK_RETRIES: ConfigOption[int | None] = ConfigOption(
    "sink.max-retries",
    OptionType.INTEGER,
    minimum=0,
    description="Maximum number of times that the sink retries a batch of commands after "
    "transient errors. Regardless of this option, the sink stops retrying after 5 minutes.",
)

OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
    HOST,
    PORT,
    DATABASE,
    USERNAME,
    PASSWORD,
    SSL,
    CA_CERTIFICATES,
    TIMEOUT,
    TOPOLOGY,
    MODE,
    FORMAT,
    KEY_PREFIX,
    KEY_DELIMITER,
    TTL,
    SINK_RETRIES,
    *ignored_options(
        "each subtask uses one connection",
        {
            **dict.fromkeys(("maxTotal", "maxIdle", "minIdle"), "a limit of the connection pool"),
            "connection.pool.*": "a setting of the connection pool",
            **dict.fromkeys(("io.pool.size", "event.pool.size"), "the size of a thread pool"),
        },
    ),
    *ignored_options(
        "the sink writes each batch immediately",
        dict.fromkeys(
            ("sink.buffer-flush.max-rows", "sink.buffer-flush.interval"),
            "a limit of the sink's buffer",
        ),
    ),
)

_LAYOUT: Final = (
    "declare a PRIMARY KEY, and set `mode` to `STRING` for one value per key or to `HASH` for one "
    "field per column"
)
_TOPOLOGY: Final = "set the `host` and `port` of a single server"
_EXPIRATION: Final = "set `ttl` to a number of seconds"
_CACHE: Final = (
    "set `lookup.cache` and the `lookup.partial-cache.*` or `lookup.full-cache.*` options"
)

UNSUPPORTED_OPTIONS: Final = {
    **dict.fromkeys(
        ("command", "additional-key", "value.data.structure", "hashName", "flattenHash"), _LAYOUT
    ),
    **dict.fromkeys(
        ("cluster-nodes", "clusterMode", "master.name", "nodes", "sentinels.*"), _TOPOLOGY
    ),
    **dict.fromkeys(("key.ttl", "expiration", "ttl.*"), _EXPIRATION),
    **dict.fromkeys(("lookup.cache.*", "cache", "cacheSize", "cacheTTLMs", "cacheEmpty"), _CACHE),
    "dbNum": "set `database` instead",
    "key-prefix-delimiter": "append the delimiter to `key-prefix`",
    "ignoreDelete": "remove the option; the sink always applies the query's deletions",
    "set.if.absent": "remove the option, and deduplicate the rows in the query",
}
