"""The options of the `elasticsearch-7` and `opensearch` table connectors."""

from __future__ import annotations

from typing import Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.connectors.elasticsearch.sink import (
    ACTIONS_MAX,
    CONNECT_TIMEOUT_MS,
    INTERVAL_MS,
    SIZE_MB_MAX,
    SOCKET_TIMEOUT_MS,
)

HOSTS: ConfigOption[list[str]] = ConfigOption(
    "hosts",
    OptionType.LIST,
    description="Addresses of cluster nodes, separated by semicolons, such as "
    "`https://host1:9200;https://host2:9200`.",
)
INDEX: ConfigOption[str] = ConfigOption(
    "index",
    description="Name of the index. It can contain a column's value as `{column}`, and a formatted "
    "time as `{column|yyyy-MM-dd}` or `{now()|yyyy-MM-dd}`. With `now()`, the sink accepts only "
    "inserts.",
)
USERNAME: ConfigOption[str | None] = ConfigOption(
    "username",
    description="User name for HTTP basic authentication.",
)
PASSWORD: ConfigOption[str | None] = ConfigOption(
    "password",
    description="Password for HTTP basic authentication. It is used only if `username` is set.",
)
KEY_DELIMITER: ConfigOption[str] = ConfigOption(
    "document-id.key-delimiter",
    default="_",
    description="String that joins the values of a composite primary key to form the document ID.",
)
MAX_ACTIONS: ConfigOption[int] = ConfigOption(
    "sink.bulk-flush.max-actions",
    OptionType.INTEGER,
    default=ACTIONS_MAX,
    minimum=-1,
    description="Maximum number of actions per bulk request. 0 or -1 means no limit.",
)
MAX_SIZE: ConfigOption[int] = ConfigOption(
    "sink.bulk-flush.max-size",
    OptionType.MEMORY,
    default=SIZE_MB_MAX << 20,
    description="Maximum size of a bulk request, which must be a whole number of megabytes. 0 "
    "means no limit.",
)
FLUSH_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "sink.bulk-flush.interval",
    OptionType.DURATION,
    default=Duration.of_millis(INTERVAL_MS),
    description="Interval after which buffered actions are sent. 0 disables periodic flushing.",
)
BACKOFF_STRATEGY: ConfigOption[str] = ConfigOption(
    "sink.bulk-flush.backoff.strategy",
    OptionType.ENUM,
    default="EXPONENTIAL",
    choices=("EXPONENTIAL", "CONSTANT", "DISABLED"),
    description="Retry strategy for an unavailable or overloaded cluster. `EXPONENTIAL` doubles "
    "the delay after each retry, up to 1 minute. If none of the three backoff options is set, the "
    "sink instead retries for 1 minute at job start and for 5 minutes later on.",
)
BACKOFF_RETRIES: ConfigOption[int] = ConfigOption(
    "sink.bulk-flush.backoff.max-retries",
    OptionType.INTEGER,
    default=8,
    description="Maximum number of consecutive retries, which must be at least 1 unless the "
    "strategy is `DISABLED`. The default applies only if another backoff option is set.",
)
BACKOFF_DELAY: ConfigOption[Duration] = ConfigOption(
    "sink.bulk-flush.backoff.delay",
    OptionType.DURATION,
    default=Duration.of_millis(50),
    description="Delay before the first retry. The default applies only if another backoff option "
    "is set.",
)
FLUSH_ON_CHECKPOINT: ConfigOption[bool] = ConfigOption(
    "sink.flush-on-checkpoint",
    OptionType.BOOLEAN,
    default=True,
    description="Whether a checkpoint waits until all pending actions are written. Ignored if "
    "`sink.delivery-guarantee` is set.",
)
DELIVERY_GUARANTEE: ConfigOption[str | None] = ConfigOption(
    "sink.delivery-guarantee",
    OptionType.ENUM,
    choices=("at-least-once", "none"),
    description="Delivery guarantee of the sink. With `at-least-once`, a checkpoint waits until "
    "all pending actions are written. If unset, `sink.flush-on-checkpoint` determines the "
    "guarantee.",
)
FAILURE_HANDLER: ConfigOption[str] = ConfigOption(
    "failure-handler",
    OptionType.ENUM,
    default="fail",
    choices=("fail", "ignore", "retry-rejected"),
    description="Handling of a document that the cluster rejects. `ignore` drops the document, and "
    "`fail` fails the job. `retry-rejected` is the same as `fail`, because the sink retries while "
    "the cluster is busy regardless of this option.",
)
PATH_PREFIX: ConfigOption[str | None] = ConfigOption(
    "connection.path-prefix",
    description="Prefix of all request paths, for a cluster that a proxy serves under a path.",
)
CONNECT_TIMEOUT: ConfigOption[Duration] = ConfigOption(
    "connection.timeout",
    OptionType.DURATION,
    default=Duration.of_millis(CONNECT_TIMEOUT_MS),
    description="Timeout for establishing a connection.",
)
SOCKET_TIMEOUT: ConfigOption[Duration] = ConfigOption(
    "socket.timeout",
    OptionType.DURATION,
    default=Duration.of_millis(SOCKET_TIMEOUT_MS),
    description="Maximum time to wait for data from the server.",
)
FORMAT: ConfigOption[str] = ConfigOption(
    "format",
    OptionType.ENUM,
    default="json",
    choices=("json",),
    description="Format of the documents. The options of the `json` format are not supported.",
)

BACKOFF_OPTIONS: Final = (
    BACKOFF_STRATEGY,
    BACKOFF_RETRIES,
    BACKOFF_DELAY,
)

OPTIONS: Final = (
    HOSTS,
    INDEX,
    USERNAME,
    PASSWORD,
    KEY_DELIMITER,
    MAX_ACTIONS,
    MAX_SIZE,
    FLUSH_INTERVAL,
    *BACKOFF_OPTIONS,
    FLUSH_ON_CHECKPOINT,
    DELIVERY_GUARANTEE,
    FAILURE_HANDLER,
    PATH_PREFIX,
    CONNECT_TIMEOUT,
    SOCKET_TIMEOUT,
    FORMAT,
)
