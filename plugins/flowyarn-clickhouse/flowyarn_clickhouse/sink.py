"""A sink that writes rows to a ClickHouse table in batches."""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import Any, Final
from uuid import uuid4

import pyarrow as pa

from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.common.types import RowKind, row_maker
from flowyarn.errors import OutputError
from flowyarn.formats.parquet import ParquetBulkWriters
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext
from flowyarn.io.retry import START_RETRY_TIMEOUT_S
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import RowType
from flowyarn_clickhouse.server import ClickHouse, literal, quoted

#: Maximum number of keys per DELETE statement.
_KEYS_MAX: Final = 1_000
_RETRACTION_KINDS: Final = (RowKind.DELETE, RowKind.UPDATE_BEFORE)


class ClickHouseSink(Sink):
    """A sink that inserts rows into a ClickHouse table; pass it to `sink_to`.

    Delivery is at-least-once. When a checkpoint completes, all preceding rows have been written.
    After a failure, some rows are inserted again. With a key, these duplicates are harmless: the
    table must be a ReplacingMergeTree sorted by that key, which retains the latest row per key.

    Args:
        server: The ClickHouse server.
        table: The table name, optionally qualified with the database.
        row_type: The columns to write, such as `DataTypes.ROW([DataTypes.FIELD("id", ...), ...])`.
        key: The names of the key columns. If empty, every row is appended.
        batch_rows: The number of buffered rows that triggers an insert.
        flush_interval_ms: The interval between periodic flushes, in milliseconds.
    """

    prefers_columns = True
    supports_object_reuse = True

    def __init__(
        self,
        server: ClickHouse,
        table: str,
        row_type: RowType,
        *,
        key: Sequence[str] = (),
        batch_rows: int = 50_000,
        flush_interval_ms: int = 1_000,
    ) -> None:
        self.server = server
        self.table = table
        self.names = row_type.names
        self.key = tuple([self.names.index(name) for name in key])
        self.batch_rows = batch_rows
        self.flush_interval_ms = flush_interval_ms
        self.files = ParquetBulkWriters.for_row_type(row_type)
        type_info = row_type.to_type_info()
        assert isinstance(type_info, RowTypeInfo)
        self.type_info = type_info

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Create the stateless writer for a subtask."""
        return _KeyedWriter(self, context) if self.key else _Writer(self, context)

    def __repr__(self) -> str:
        return f"ClickHouseSink({self.table!r})"


class _Writer(SinkWriter):
    """A writer that buffers column batches, because every INSERT creates a table part."""

    def __init__(self, sink: ClickHouseSink, context: SinkWriterContext) -> None:
        self._sink = sink
        self._context = context
        self._batches: list[pa.RecordBatch] = []
        self._rows = 0
        # Fail at startup if the table or the credentials are invalid.
        self._execute(f"DESCRIBE TABLE {quoted(sink.table)}", retry_timeout_s=START_RETRY_TIMEOUT_S)
        context.call_later(sink.flush_interval_ms, self._flush_regularly)

    def _flush_regularly(self) -> None:
        self.flush(False)
        self._context.call_later(self._sink.flush_interval_ms, self._flush_regularly)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        if batch.type_info is None:
            batch = RecordBatch.from_rows(batch.rows(), type_info=self._sink.type_info)
        self._add(batch.columns())
        if self._rows >= self._sink.batch_rows:
            self.flush(False)

    def _add(self, columns: pa.RecordBatch) -> None:
        self._batches.append(columns)
        self._rows += columns.num_rows

    def flush(self, end_of_input: bool) -> None:
        """Insert the buffered rows and wait for the server's acknowledgment."""
        if not self._batches:
            return
        file = io.BytesIO()
        writer = self._sink.files.create(file, self._sink.type_info)
        for columns in self._batches:
            writer.write_batch(columns)
        writer.finish()
        columns = ", ".join(map(quoted, self._sink.names))
        self._execute(
            f"INSERT INTO {quoted(self._sink.table)} ({columns}) FORMAT Parquet", file.getvalue()
        )
        self._batches, self._rows = [], 0

    def _execute(self, statement: str, data: bytes | None = None, **options: float) -> None:
        """Execute a statement with retries; a token lets replicated tables deduplicate them."""
        token = uuid4().hex

        def execute() -> None:
            with self._sink.server.ask(
                statement,
                data,
                input_format_null_as_default=0,
                insert_deduplication_token=token,
                wait_end_of_query=1,
            ) as response:
                response.read()

        self._sink.server.with_retry(execute, OutputError, **options)


class _KeyedWriter(_Writer):
    """A writer that upserts the latest row per key and deletes retracted keys."""

    def __init__(self, sink: ClickHouseSink, context: SinkWriterContext) -> None:
        super().__init__(sink, context)
        self._latest: dict[tuple[Any, ...], Sequence[Any] | None] = {}
        self._make = row_maker(sink.names)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        for row in batch.rows():
            key = tuple([row[index] for index in self._sink.key])
            self._latest[key] = None if row.get_row_kind() in _RETRACTION_KINDS else tuple(row)
        if len(self._latest) >= self._sink.batch_rows:
            self.flush(False)

    def flush(self, end_of_input: bool) -> None:
        """Apply the buffered deletes and upserts to the table."""
        latest, self._latest = self._latest, {}
        deleted_keys = [key for key, row in latest.items() if row is None]
        names = ", ".join([quoted(self._sink.names[index]) for index in self._sink.key])
        for start in range(0, len(deleted_keys), _KEYS_MAX):
            keys = [
                f"({', '.join(map(literal, key))})"
                for key in deleted_keys[start : start + _KEYS_MAX]
            ]
            self._execute(
                f"DELETE FROM {quoted(self._sink.table)} WHERE ({names}) IN ({', '.join(keys)})"
            )
        rows = [row for row in latest.values() if row is not None]
        if rows:
            self._add(columns_from_rows(self._make(rows), self._sink.type_info))
        super().flush(end_of_input)
