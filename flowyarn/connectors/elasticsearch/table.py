"""The `elasticsearch-7` and `opensearch` table connectors, which write rows as documents.

`elasticsearch-7` also supports later Elasticsearch versions.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final

from flowyarn.common.types import Row, RowKind
from flowyarn.common.units import parse_memory_size
from flowyarn.connectors.elasticsearch.requests import (
    DeleteRequest,
    ElasticsearchEmitter,
    IndexRequest,
    Request,
)
from flowyarn.connectors.elasticsearch.sink import (
    Elasticsearch7SinkBuilder,
    ElasticsearchSinkBuilderBase,
    FlushBackoffType,
)
from flowyarn.connectors.elasticsearch.writer import FailedRequest
from flowyarn.connectors.opensearch.sink import OpensearchSinkBuilder
from flowyarn.datastream import DataStream, DataStreamSink
from flowyarn.errors import SqlError
from flowyarn.io.base import DeliveryGuarantee
from flowyarn.table.connectors.base import Connector, SinkChangelogMode, choice, milliseconds
from flowyarn.table.functions import time_patterns
from flowyarn.table.functions.temporal import now
from flowyarn.table.functions.type_rules import TIMES
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.table_config import TableConfig
from flowyarn.table.table_descriptor import TableDescriptor

#: A placeholder in an index name: `{column}`, or a formatted time such as `{column|yyyy-MM-dd}` or
#: `{now()|yyyy-MM-dd}`.
_PART: Final = re.compile(r"\{([^{}|]+)(?:\|([^{}]*))?\}")
_NOW: Final = ("now()", "current_timestamp")


class ElasticsearchTable(Connector):
    """Table sink connector for Elasticsearch.

    With a primary key, documents are upserted and deleted by ID. Without a primary key, each row
    creates a new document.
    """

    name = "elasticsearch-7"
    side_effect_free = True
    _builder: Callable[[], ElasticsearchSinkBuilderBase] = Elasticsearch7SinkBuilder
    options: Collection[str] = (
        "hosts",
        "index",
        "username",
        "password",
        "document-id.key-delimiter",
        "sink.bulk-flush.max-actions",
        "sink.bulk-flush.max-size",
        "sink.bulk-flush.interval",
        "sink.bulk-flush.backoff.strategy",
        "sink.bulk-flush.backoff.max-retries",
        "sink.bulk-flush.backoff.delay",
        "sink.flush-on-checkpoint",
        "sink.delivery-guarantee",
        "failure-handler",
        "connection.path-prefix",
        "connection.timeout",
        "socket.timeout",
        "format",
    )
    required = ("hosts", "index")

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        _handler(table)
        _guarantee(table)
        set_flushing(Elasticsearch7SinkBuilder(), table)
        if table.options.get("format", "json") != "json":
            raise SqlError(f"the connector {self.name} supports only the JSON format")
        types = {field.name: field.data_type.name for field in table.schema.physical_fields}
        for name, time_format in _PART.findall(table.options["index"]):
            is_now = name.lower() in _NOW
            if not is_now and name not in types:
                raise SqlError(f"the index pattern refers to unknown column {name!r}")
            if time_format and not is_now and types[name] not in TIMES:
                raise SqlError(
                    f"the index pattern applies a time format to {name!r}, which is not a "
                    "date or time column"
                )
            if is_now and not time_format:
                raise SqlError(
                    f"the index pattern needs a time format for {name}, such as "
                    f"{{{name}|yyyy-MM-dd}}"
                )
            time_patterns.writer(time_format)  # raises if the pattern is invalid

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept upserts if the table has a primary key and its index does not use `now()`."""
        # An index name with `now()` rules out upserts, because later changes to a row would be sent
        # to a different index.
        by_clock = any(name.lower() in _NOW for name, _ in _PART.findall(table.options["index"]))
        return (
            SinkChangelogMode.UPSERTS
            if table.schema.primary_key and not by_clock
            else SinkChangelogMode.INSERTS
        )

    def date_time_separator(self, table: TableDescriptor) -> str | None:
        """Return a space as the separator between date and time, as in SQL."""
        return " "

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        options = table.options
        config = TableConfig(rows.get_execution_environment().get_configuration())
        emitter = _Documents(
            IndexName(options["index"], config.get_local_timezone()),
            table.schema.primary_key,
            options.get("document-id.key-delimiter", "_"),
        )
        builder = self._builder().set_emitter(emitter)
        builder.set_hosts([part.strip() for part in options["hosts"].split(";")])
        if "username" in options:
            builder.set_connection_username(options["username"])
            builder.set_connection_password(options.get("password", ""))
        if "connection.path-prefix" in options:
            builder.set_connection_path_prefix(options["connection.path-prefix"])
        if "connection.timeout" in options:
            builder.set_connection_timeout(milliseconds(table, "connection.timeout"))
        if "socket.timeout" in options:
            builder.set_socket_timeout(milliseconds(table, "socket.timeout"))
        if _handler(table) == "ignore":
            builder.set_failure_handler(_ignore)
        builder.set_delivery_guarantee(_guarantee(table))
        set_flushing(builder, table)
        return rows.sink_to(builder.build())


class OpenSearchTable(ElasticsearchTable):
    """Table sink connector for OpenSearch."""

    name = "opensearch"
    _builder = OpensearchSinkBuilder


class IndexName:
    """An index name pattern that is resolved for each document.

    Args:
        text: The value of the `index` option.
        zone: The time zone in which times are formatted.
    """

    def __init__(self, text: str, zone: str) -> None:
        self._text = text
        self._zone = zone

    def of(self, document: Mapping[str, Any]) -> str:
        """Return the index name for a document."""
        return _PART.sub(lambda part: self._value(part[1], part[2], document), self._text)

    def _value(self, name: str, form: str | None, document: Mapping[str, Any]) -> str:
        is_now = name.lower() in _NOW
        value = now().replace(tzinfo=datetime.UTC) if is_now else document[name]
        if not form or value is None:
            return str(value)
        if isinstance(value, str):  # times in the document are already serialized as strings
            value = datetime.datetime.fromisoformat(value)
        if isinstance(value, datetime.time):
            value = datetime.datetime.combine(datetime.date(1970, 1, 1), value)
        if isinstance(value, datetime.datetime) and value.tzinfo is not None:
            value = value.astimezone(time_zone(self._zone))
        return time_patterns.writer(form)(value)


def _handler(table: TableDescriptor) -> str:
    """Return the `failure-handler` option, which controls how rejected documents are handled.

    Writers retry while the cluster is busy, regardless of this option.
    """
    return choice(table, "failure-handler", ("fail", "ignore", "retry-rejected"))


def _ignore(request: FailedRequest) -> None:
    """Drop a rejected document."""


def _guarantee(table: TableDescriptor) -> DeliveryGuarantee:
    flushes = choice(table, "sink.flush-on-checkpoint", ("true", "false")) == "true"
    default = "at-least-once" if flushes else "none"
    guarantee = table.options.get("sink.delivery-guarantee", default).lower().replace("_", "-")
    if guarantee not in ("at-least-once", "none"):
        raise SqlError(f"sink.delivery-guarantee must be at-least-once or none, got {guarantee!r}")
    return (
        DeliveryGuarantee.AT_LEAST_ONCE if guarantee == "at-least-once" else DeliveryGuarantee.NONE
    )


def set_flushing(builder: ElasticsearchSinkBuilderBase, table: TableDescriptor) -> None:
    """Apply the `sink.bulk-flush.*` options. A count, size or interval of 0 means no limit."""
    options, prefix = table.options, "sink.bulk-flush."
    if f"{prefix}max-actions" in options:
        builder.set_bulk_flush_max_actions(int(options[f"{prefix}max-actions"]) or -1)
    if f"{prefix}max-size" in options:
        size = parse_memory_size(options[f"{prefix}max-size"])
        if size % (1 << 20):
            raise SqlError(f"{prefix}max-size must be a whole number of megabytes, such as '5 mb'")
        builder.set_bulk_flush_max_size_mb(size >> 20 or -1)
    if f"{prefix}interval" in options:
        builder.set_bulk_flush_interval(milliseconds(table, f"{prefix}interval") or -1)
    if any(key.startswith(f"{prefix}backoff.") for key in options):
        strategies = ("EXPONENTIAL", "CONSTANT", "DISABLED")
        strategy = choice(table, f"{prefix}backoff.strategy", strategies)
        builder.set_bulk_flush_backoff_strategy(
            FlushBackoffType["NONE" if strategy == "DISABLED" else strategy],
            int(options.get(f"{prefix}backoff.max-retries", "8")),
            milliseconds(table, f"{prefix}backoff.delay", "50 ms"),
        )


class _Documents(ElasticsearchEmitter):
    """Emitter that converts each row to an index or delete request."""

    def __init__(self, index: IndexName, keys: tuple[str, ...], key_delimiter: str) -> None:
        self._index = index
        self._keys = keys
        self._key_delimiter = key_delimiter

    def emit(self, element: Row, context: Any) -> Iterable[Request]:
        document: Mapping[str, Any] = element.as_dict(True)
        index = self._index.of(document)
        identity = None
        if self._keys:
            identity = self._key_delimiter.join([str(document[key]) for key in self._keys])
        row_kind = element.get_row_kind()
        if row_kind in (RowKind.DELETE, RowKind.UPDATE_BEFORE):
            assert identity is not None, "only tables with a primary key receive retractions"
            yield DeleteRequest(index, identity)
        else:
            yield IndexRequest(index, document, identity)
