"""The `clickhouse` SQL connector."""

from __future__ import annotations

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.records.data_types import DataTypes
from flowyarn.table.connectors.base import Connector, SinkChangelogMode, milliseconds, number
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn_clickhouse.server import ClickHouse
from flowyarn_clickhouse.sink import ClickHouseSink
from flowyarn_clickhouse.source import ClickHouseSource


class ClickHouseTable(Connector):
    """A connector that scans a ClickHouse table and writes inserts or, with a key, upserts."""

    name = "clickhouse"
    side_effect_free = True
    options = (
        "url",
        "database-name",
        "table-name",
        "username",
        "password",
        "sink.batch-size",
        "sink.flush-interval",
    )
    required = ("url", "table-name")

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        _server(table)

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Accept upserts if the table has a primary key, and only inserts otherwise."""
        return SinkChangelogMode.UPSERTS if table.schema.primary_key else SinkChangelogMode.INSERTS

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        source = ClickHouseSource(
            _server(table),
            table.options["table-name"],
            table.schema.row_type(),
            final=bool(table.schema.primary_key),
        )
        return env.from_source(source, watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        sink = ClickHouseSink(
            _server(table),
            table.options["table-name"],
            DataTypes.ROW(table.schema.written_fields),
            key=table.schema.primary_key,
            batch_rows=number(table, "sink.batch-size", 50_000),
            flush_interval_ms=milliseconds(table, "sink.flush-interval", "1 s"),
        )
        return rows.sink_to(sink)


def _server(table: TableDescriptor) -> ClickHouse:
    options = table.options
    url = options["url"]
    if url.startswith("clickhouse://"):  # the URL scheme of the Java connector
        url = url.replace("clickhouse", "http", 1)
    return ClickHouse(
        url,
        options.get("username", "default"),
        options.get("password", ""),
        options.get("database-name", "default"),
    )
