"""Writes rows to a table, many at once."""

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

#: Keys that one statement deletes.
_KEYS_MAX: Final = 1_000
_GONE: Final = (RowKind.DELETE, RowKind.UPDATE_BEFORE)


class ClickHouseSink(Sink):
    """Inserts rows; for `sink_to`. When a checkpoint is complete, all rows before it are there.

    After a failure some are inserted again. With a key that does no harm: the table is a
    ReplacingMergeTree whose sorting key it is, and has the latest row of each key.

    Args:
        server: where it is.
        table: its name, with or without its database.
        row_type: the columns that are written: `DataTypes.ROW([DataTypes.FIELD("id", ...), ...])`.
        key: names of columns; without them all rows are new ones.
        batch_rows: as many rows are inserted at once.
        flush_interval_ms: or those that have waited so long.
    """

    takes_columns = True
    only_reads = True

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
        self.key = tuple([self.names.index(one) for one in key])
        self.batch_rows = batch_rows
        self.flush_interval_ms = flush_interval_ms
        self.files = ParquetBulkWriters.for_row_type(row_type)
        kind = row_type.to_type_info()
        assert isinstance(kind, RowTypeInfo)
        self.type_info = kind

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """The writer of a subtask; it has no state."""
        return _KeyedWriter(self, context) if self.key else _Writer(self, context)

    def __repr__(self) -> str:
        return f"ClickHouseSink({self.table!r})"


class _Writer(SinkWriter):
    """Gathers columns until they are worth an insertion: each makes a part of the table."""

    def __init__(self, sink: ClickHouseSink, context: SinkWriterContext) -> None:
        self._sink = sink
        self._context = context
        self._batches: list[pa.RecordBatch] = []
        self._rows = 0
        # What is wrong with table or login shows at the start.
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
        """Insert what waits; the server has it when this returns."""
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
        """Have a statement done, once: replicated tables know a batch that comes again."""
        token = uuid4().hex

        def execute() -> None:
            with self._sink.server.ask(
                statement,
                data,
                input_format_null_as_default=0,
                insert_deduplication_token=token,
                wait_end_of_query=1,
            ) as answer:
                answer.read()

        self._sink.server.with_retry(execute, OutputError, **options)


class _KeyedWriter(_Writer):
    """Writes the latest row of each key, and deletes those that are gone."""

    def __init__(self, sink: ClickHouseSink, context: SinkWriterContext) -> None:
        super().__init__(sink, context)
        self._latest: dict[tuple[Any, ...], Sequence[Any] | None] = {}
        self._make = row_maker(sink.names)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        for row in batch.rows():
            key = tuple([row[place] for place in self._sink.key])
            self._latest[key] = None if row.get_row_kind() in _GONE else tuple(row)
        if len(self._latest) >= self._sink.batch_rows:
            self.flush(False)

    def flush(self, end_of_input: bool) -> None:
        """Bring the table to what is known now."""
        latest, self._latest = self._latest, {}
        gone = [key for key, row in latest.items() if row is None]
        names = ", ".join([quoted(self._sink.names[place]) for place in self._sink.key])
        for start in range(0, len(gone), _KEYS_MAX):
            keys = [f"({', '.join(map(literal, key))})" for key in gone[start : start + _KEYS_MAX]]
            self._execute(
                f"DELETE FROM {quoted(self._sink.table)} WHERE ({names}) IN ({', '.join(keys)})"
            )
        rows = [row for row in latest.values() if row is not None]
        if rows:
            self._add(columns_from_rows(self._make(rows), self._sink.type_info))
        super().flush(end_of_input)
