"""The `clickhouse` SQL connector."""

from __future__ import annotations

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.records.data_types import DataTypes
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn_clickhouse.server import ClickHouse
from flowyarn_clickhouse.sink import ClickHouseSink
from flowyarn_clickhouse.source import ClickHouseSource

URL: ConfigOption[str] = ConfigOption(
    "url",
    description="URL of the HTTP interface, such as `http://host:8123` or `https://host:8443`. The "
    "scheme `clickhouse` is treated as `http`.",
)
DATABASE_NAME: ConfigOption[str] = ConfigOption(
    "database-name",
    default="default",
    description="Database of an unqualified table name.",
)
TABLE_NAME: ConfigOption[str] = ConfigOption(
    "table-name",
    description="Name of the ClickHouse table, optionally qualified with the database.",
)
USERNAME: ConfigOption[str] = ConfigOption(
    "username",
    default="default",
    description="User to log in as.",
)
PASSWORD: ConfigOption[str] = ConfigOption(
    "password",
    default="",
    description="Password of the user.",
)
BATCH_SIZE: ConfigOption[int] = ConfigOption(
    "sink.batch-size",
    OptionType.INTEGER,
    default=50_000,
    description="Number of buffered rows at which the sink sends an insert.",
)
FLUSH_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "sink.flush-interval",
    OptionType.DURATION,
    default=Duration.of_seconds(1),
    description="Interval at which the sink inserts its buffered rows.",
)


class ClickHouseTable(Connector):
    """A connector that scans a ClickHouse table and writes inserts or, with a key, upserts."""

    name = "clickhouse"
    side_effect_free = True
    options = (URL, DATABASE_NAME, TABLE_NAME, USERNAME, PASSWORD, BATCH_SIZE, FLUSH_INTERVAL)
    required = (URL.key, TABLE_NAME.key)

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
            table.option(TABLE_NAME),
            table.schema.row_type(),
            final=bool(table.schema.primary_key),
        )
        return env.from_source(source, watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        sink = ClickHouseSink(
            _server(table),
            table.option(TABLE_NAME),
            DataTypes.ROW(table.schema.written_fields),
            key=table.schema.primary_key,
            batch_rows=table.option(BATCH_SIZE),
            flush_interval_ms=table.option(FLUSH_INTERVAL).to_millis(),
        )
        return rows.sink_to(sink)


def _server(table: TableDescriptor) -> ClickHouse:
    url = table.option(URL)
    if url.startswith("clickhouse://"):  # the URL scheme of the Java connector
        url = url.replace("clickhouse", "http", 1)
    return ClickHouse(
        url,
        table.option(USERNAME),
        table.option(PASSWORD),
        table.option(DATABASE_NAME),
    )
