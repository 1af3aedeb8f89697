"""The options of the `elasticsearch-7` and `opensearch` table connectors."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.connectors.elasticsearch.sink import (
    ACTIONS_MAX,
    CONNECT_TIMEOUT_MS,
    INTERVAL_MS,
    SIZE_MB_MAX,
    SOCKET_TIMEOUT_MS,
)
from flowyarn.table.connector_options import ignored_options

HOSTS: ConfigOption[list[str]] = ConfigOption(
    "hosts",
    OptionType.LIST,
    description="Addresses of cluster nodes, separated by semicolons, such as "
    "`https://host1:9200;https://host2:9200`.",
)
INDEX: ConfigOption[str] = ConfigOption(
    "index",
    description="Name of the index. For a dynamic index, use the placeholder `{column}` for a "
    "column's value, `{column|yyyy-MM-dd}` for a formatted time column, or `{now()|yyyy-MM-dd}` "
    "for the current time. An index name with `now()` requires insert-only input.",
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
    description="Backoff strategy for retrying requests to an unavailable or overloaded cluster. "
    "`EXPONENTIAL` doubles the delay after each retry, up to 1 minute. `CONSTANT` always uses the "
    "same delay, and `DISABLED` turns retries off. If you set no `sink.bulk-flush.backoff.*` "
    "option, retries are limited by time: the sink retries for up to 1 minute at job startup, and "
    "for up to 5 minutes during a later outage.",
)
BACKOFF_RETRIES: ConfigOption[int] = ConfigOption(
    "sink.bulk-flush.backoff.max-retries",
    OptionType.INTEGER,
    default=8,
    description="Maximum number of consecutive retries of a request. Must be at least 1 unless "
    "retries are disabled. The default of 8 is used if you set only the backoff strategy or "
    "delay. If you set no backoff option at all, the sink retries any number of times, for up to "
    "1 minute at job startup and up to 5 minutes during a later outage.",
)
BACKOFF_DELAY: ConfigOption[Duration] = ConfigOption(
    "sink.bulk-flush.backoff.delay",
    OptionType.DURATION,
    default=Duration.of_millis(50),
    description="Delay before the first retry of a request. The default of 50 ms is used if you "
    "set only the backoff strategy or the number of retries. If you set no backoff option at all, "
    "the sink uses a built-in exponential backoff, for up to 1 minute at job startup and up to 5 "
    "minutes during a later outage.",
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
    "all pending actions are written. If unset, the guarantee is `at-least-once`, or `none` if "
    "`sink.flush-on-checkpoint` is `false`.",
)
FAILURE_HANDLER: ConfigOption[str] = ConfigOption(
    "failure-handler",
    OptionType.ENUM,
    default="fail",
    choices=("fail", "ignore", "retry-rejected"),
    description="Handling of a document that the cluster rejects. `ignore` drops the document, "
    "and `fail` fails the job. `retry-rejected` is accepted for compatibility with Flink and "
    "behaves like `fail`. Retries for an overloaded cluster are controlled by the backoff options "
    "instead.",
)
PATH_PREFIX: ConfigOption[str | None] = ConfigOption(
    "connection.path-prefix",
    description="Prefix that is added to the path of every REST request, for example if the "
    "cluster is behind a reverse proxy.",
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
_REQUEST_TIMEOUT: ConfigOption[Duration | None] = ConfigOption(
    "connection.request-timeout",
    OptionType.DURATION,
    description="In Flink, the timeout for obtaining a connection from the pool.",
    no_effect="each sink subtask has its own connection",
)
ALLOW_INSECURE: ConfigOption[bool] = ConfigOption(
    "allow-insecure",
    OptionType.BOOLEAN,
    default=False,
    description="Whether to connect to `https://` hosts without verifying their certificates.",
)
FORMAT: ConfigOption[str] = ConfigOption(
    "format",
    OptionType.ENUM,
    default="json",
    choices=("json",),
    description="Format of the documents. Format options such as `json.timestamp-format.standard` "
    "cannot be set.",
)

BACKOFF_OPTIONS: Final = (
    BACKOFF_STRATEGY,
    BACKOFF_RETRIES,
    BACKOFF_DELAY,
)

OPTIONS: Final[tuple[ConfigOption[Any], ...]] = (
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
    _REQUEST_TIMEOUT,
    SOCKET_TIMEOUT,
    FORMAT,
    *ignored_options(
        "`sink.bulk-flush.backoff.*` limits the retries",
        {"connection.max-retry-timeout": "the retry timeout of old Elasticsearch clients"},
    ),
    *ignored_options(
        "only Elasticsearch 6 has document types", {"document-type": "the type of the documents"}
    ),
    *ignored_options(
        "the connector only writes documents",
        dict.fromkeys(
            ("json.fail-on-missing-field", "json.ignore-parse-errors"), "a setting for reading JSON"
        ),
    ),
)

UNSUPPORTED_OPTIONS: Final = {
    "json.*": "to change how a value is written, format it in the query, as with DATE_FORMAT",
}
