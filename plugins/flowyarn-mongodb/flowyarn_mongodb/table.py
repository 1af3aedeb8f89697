"""The `mongodb` SQL connector."""

from __future__ import annotations

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.table.connectors.base import Connector, SinkChangelogMode, milliseconds, number
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn_mongodb.server import MongoCollection
from flowyarn_mongodb.sink import MongoSink
from flowyarn_mongodb.source import MongoSource


class MongoTable(Connector):
    """A connector that scans a collection and writes inserts or, with a key, upserts."""

    name = "mongodb"
    side_effect_free = True
    options = (
        "uri",
        "database",
        "collection",
        "scan.fetch-size",
        "sink.bulk-flush.max-actions",
        "sink.bulk-flush.interval",
    )
    required = ("uri", "database", "collection")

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
            fetch_documents=number(table, "scan.fetch-size", 2_000),
        )
        return env.from_source(source, watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        sink = MongoSink(
            _collection(table),
            key=table.schema.primary_key,
            bulk_documents=number(table, "sink.bulk-flush.max-actions", 1_000),
            flush_interval_ms=milliseconds(table, "sink.bulk-flush.interval", "1 s"),
        )
        return rows.sink_to(sink)


def _collection(table: TableDescriptor) -> MongoCollection:
    options = table.options
    return MongoCollection(options["uri"], options["database"], options["collection"])
