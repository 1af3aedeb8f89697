"""Tests of the JDBC sink on SQLite: batching, flushing, retries and validation."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common import Instant, Row, Types
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.connectors.jdbc.options import (
    JdbcConnectionOptions,
    JdbcExactlyOnceOptions,
    JdbcExecutionOptions,
)
from flowyarn.connectors.jdbc.sink import JdbcSink
from flowyarn.connectors.jdbc.sink_writer import JdbcWriter
from flowyarn.connectors.jdbc.statement import Statement
from flowyarn.errors import ConfigurationError, OutputError, TypeMismatchError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock

PAIR = Types.ROW([Types.LONG(), Types.STRING()])
INSERT = "INSERT INTO t VALUES (?, ?)"


class Context:
    """A fake `SinkWriterContext` whose timers the test fires manually."""

    def __init__(self, auto_commit: bool = False) -> None:
        self.auto_commit = auto_commit
        self.clock = ManualClock()
        self.timers: list[tuple[int, Callable[[], None]]] = []
        self.user_code = nullcontext

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.timers.append((delay_ms, action))


class Table:
    """A SQLite table with a factory for writers."""

    def __init__(self, path: Path) -> None:
        self.connection = sqlite3.connect(path, timeout=0.01, isolation_level=None)
        self.connection.execute("CREATE TABLE t (number INTEGER CHECK (number < 100), text)")
        self.options = JdbcConnectionOptions(f"sqlite:///{path}?timeout=0.01")
        self.pauses: list[float] = []
        self.writers: list[JdbcWriter] = []

    def writer(self, context: Context, sql: str = INSERT, **options: int) -> JdbcWriter:
        sink = JdbcSink.sink(sql, PAIR, self.options)
        statement = Statement(sink._database, sql, PAIR)
        fake: Any = context
        writer = JdbcWriter(statement, fake, JdbcExecutionOptions(**options), self.pauses.append)
        self.writers.append(writer)
        return writer

    def numbers(self) -> list[int]:
        return [number for (number,) in self.connection.execute("SELECT number FROM t")]


@pytest.fixture
def table(tmp_path: Path) -> Iterator[Table]:
    table = Table(tmp_path / "t.db")
    yield table
    for writer in table.writers:
        writer.close()
    table.connection.close()


def batch(*numbers: int) -> RecordBatch:
    return RecordBatch.from_rows([Row(number, str(number)) for number in numbers], type_info=PAIR)


def test_writer_flushes_at_batch_size(table: Table) -> None:
    writer = table.writer(Context(), batch_size=3)
    writer.write_batch(batch(1, 2), NO_TIMESTAMP)
    assert table.numbers() == []
    writer.write_batch(batch(3, 4, 5, 6, 7), NO_TIMESTAMP)
    assert table.numbers() == [1, 2, 3, 4, 5, 6]
    writer.flush(False)
    assert table.numbers() == [1, 2, 3, 4, 5, 6, 7]


def test_writer_flushes_partial_batch_after_interval(table: Table) -> None:
    context = Context()
    writer = table.writer(context, batch_interval_ms=200)
    writer.write_batch(batch(1), NO_TIMESTAMP)
    [(delay_ms, action)] = context.timers
    action()
    assert (delay_ms, table.numbers()) == (200, [1])
    assert len(context.timers) == 2


def test_writer_accepts_columnar_batches(table: Table) -> None:
    columns = columns_from_rows([Row(1, "1"), Row(2, None)], PAIR)
    writer = table.writer(Context(), batch_size=1)
    writer.write_batch(RecordBatch.from_columns(columns, PAIR), NO_TIMESTAMP)
    assert table.connection.execute("SELECT * FROM t").fetchall() == [(1, "1"), (2, None)]


def test_mutating_a_buffered_record_does_not_change_the_row_that_is_written(table: Table) -> None:
    writer, record = table.writer(Context()), Row(1, "1")
    writer.write_batch(RecordBatch.from_rows([record], type_info=PAIR), NO_TIMESTAMP)
    record[0] = 2
    writer.flush(False)
    assert table.numbers() == [1]


def test_writer_retries_batch_up_to_max_retries(table: Table) -> None:
    writer = table.writer(Context(), max_retries=2)
    table.connection.execute("BEGIN EXCLUSIVE")

    def sleep(pause_s: float) -> None:
        table.pauses.append(pause_s)
        if len(table.pauses) == 2:
            table.connection.execute("COMMIT")

    writer._sleep = sleep
    writer.write_batch(batch(1), NO_TIMESTAMP)
    writer.flush(False)
    assert (table.numbers(), table.pauses) == ([1], [0, 1])
    table.connection.execute("BEGIN EXCLUSIVE")
    writer._sleep = table.pauses.append
    writer.write_batch(batch(2), NO_TIMESTAMP)
    with pytest.raises(OutputError, match="database is locked"):
        writer.flush(False)
    assert table.pauses == [0, 1, 0, 1]


def test_constraint_error_reports_rejected_record(table: Table) -> None:
    writer = table.writer(Context())
    writer.write_batch(batch(1, 2, 100, 3), NO_TIMESTAMP)
    with pytest.raises(OutputError, match="CHECK constraint failed") as raised:
        writer.flush(False)
    assert raised.value.detail == f"statement: {INSERT}\nrecord: (100, '100')"
    assert table.numbers() == []
    assert table.pauses == []


def test_writer_rejects_record_of_wrong_type(table: Table) -> None:
    writer = table.writer(Context())
    for wrong in (Row("1", "1"), (1, 2), (1, "1", 1)):
        with pytest.raises(TypeMismatchError):
            writer.write_batch(RecordBatch.from_rows([Row(1, "1"), wrong]), NO_TIMESTAMP)


@pytest.mark.parametrize("auto_commit", [True, False])
def test_writer_flushes_on_close_only_in_unbounded_jobs_without_checkpointing(
    table: Table, auto_commit: bool
) -> None:
    writer = table.writer(Context(auto_commit))
    writer.write_batch(batch(1), NO_TIMESTAMP)
    writer.close()
    assert table.numbers() == ([1] if auto_commit else [])


def test_instant_is_converted_to_utc_datetime(table: Table) -> None:
    sink = JdbcSink.sink("INSERT INTO t VALUES (1, ?)", Types.ROW([Types.INSTANT()]), table.options)
    statement = Statement(sink._database, sink._sql, sink._type_info)
    rows = RecordBatch.from_rows([Row(Instant(1, 500_000_000)), Row(None)])
    [[time], [none]] = statement.values_of(rows)
    assert (time.isoformat(), none) == ("1970-01-01T00:00:01.500000+00:00", None)


def test_sink_rejects_invalid_configuration(table: Table) -> None:
    three = Types.ROW([Types.LONG(), Types.STRING(), Types.STRING()])
    with pytest.raises(
        ConfigurationError, match="has 2 placeholders, but its records have 3 fields"
    ):
        JdbcSink.sink(INSERT, three, table.options)
    with pytest.raises(ConfigurationError, match="requires a row or tuple type, got String"):
        JdbcSink.sink(INSERT, Types.STRING(), table.options)  # type: ignore[arg-type]
    with pytest.raises(
        ConfigurationError, match="exactly-once writes are not supported for sqlite"
    ):
        JdbcSink.exactly_once_sink(INSERT, PAIR, table.options)
    mysql = JdbcConnectionOptions("jdbc:mysql://db/shop")
    with pytest.raises(ConfigurationError, match="does not support retries"):
        JdbcSink.exactly_once_sink(INSERT, PAIR, mysql, JdbcExecutionOptions.defaults())
    for wrong in (
        lambda: JdbcExecutionOptions.builder().with_batch_size(0),
        lambda: JdbcExecutionOptions.builder().with_max_retries(-1),
        lambda: JdbcExactlyOnceOptions.builder().with_max_commit_attempts(0),
        lambda: JdbcExactlyOnceOptions.builder().with_transaction_per_connection(False),
        lambda: JdbcConnectionOptions.JdbcConnectionOptionsBuilder().build(),
    ):
        with pytest.raises(ConfigurationError):
            wrong()


def test_sink_is_exported_from_datastream_connectors() -> None:
    from flowyarn.datastream import connectors

    assert connectors.JdbcSink is JdbcSink
