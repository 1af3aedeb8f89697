"""The `mongodb` SQL connector."""

from __future__ import annotations

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.table.connectors.base import Connector, SinkChangelogMode
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn_mongodb.server import MongoCollection
from flowyarn_mongodb.sink import MongoSink
from flowyarn_mongodb.source import MongoSource

URI: ConfigOption[str] = ConfigOption(
    "uri",
    description="Connection string, such as `mongodb://user:password@host:27017`.",
)
DATABASE: ConfigOption[str] = ConfigOption(
    "database",
    description="Name of the database.",
)
COLLECTION: ConfigOption[str] = ConfigOption(
    "collection",
    description="Name of the collection to read or write.",
)
FETCH_SIZE: ConfigOption[int] = ConfigOption(
    "scan.fetch-size",
    OptionType.INTEGER,
    default=2_000,
    description="Maximum number of documents that the source fetches per request.",
)
MAX_ACTIONS: ConfigOption[int] = ConfigOption(
    "sink.bulk-flush.max-actions",
    OptionType.INTEGER,
    default=1_000,
    description="Number of buffered documents at which the sink sends a bulk write.",
)
FLUSH_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "sink.bulk-flush.interval",
    OptionType.DURATION,
    default=Duration.of_seconds(1),
    description="Interval at which the sink writes its buffered documents.",
)


class MongoTable(Connector):
    """A connector that scans a collection and writes inserts or, with a key, upserts."""

    name = "mongodb"
    side_effect_free = True
    options = (URI, DATABASE, COLLECTION, FETCH_SIZE, MAX_ACTIONS, FLUSH_INTERVAL)
    required = (URI.key, DATABASE.key, COLLECTION.key)

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        _collection(table)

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
        source = MongoSource(
            _collection(table),
            table.schema.row_type(),
            fetch_documents=table.option(FETCH_SIZE),
        )
        return env.from_source(source, watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        sink = MongoSink(
            _collection(table),
            key=table.schema.primary_key,
            bulk_documents=table.option(MAX_ACTIONS),
            flush_interval_ms=table.option(FLUSH_INTERVAL).to_millis(),
        )
        return rows.sink_to(sink)


def _collection(table: TableDescriptor) -> MongoCollection:
    return MongoCollection(table.option(URI), table.option(DATABASE), table.option(COLLECTION))
