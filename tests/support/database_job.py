"""Helpers for jobs that write numbers to a database table, and for checking the table."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from database_server import DatabaseServer

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.jdbc import JdbcExecutionOptions, JdbcSink
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource

PAIR = Types.ROW([Types.LONG(), Types.STRING()])


def numbers(
    env: StreamExecutionEnvironment, count: int, see: Callable[[int], Any] = lambda number: None
) -> DataStream:
    """Return a stream of `count` rows `(number, text)`, starting at 0."""

    def pair(number: int) -> tuple[int, str]:
        see(number)
        return number, str(number)

    source = NumberSequenceSource(0, count - 1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    return stream.map(pair, output_type=PAIR)


def inserting(server: DatabaseServer, table: str, batch_size: int = 100) -> JdbcSink:
    """Return an exactly-once sink that uses plain inserts, so duplicates would be visible."""
    options = JdbcExecutionOptions.builder().with_max_retries(0).with_batch_size(batch_size)
    sql = f"INSERT INTO {table} VALUES (?, ?)"
    return JdbcSink.exactly_once_sink(sql, PAIR, server.options(), options.build())


def updating(server: DatabaseServer, table: str, batch_size: int = 100) -> JdbcSink:
    """Return an at-least-once sink that upserts one row per number."""
    options = JdbcExecutionOptions.builder().with_batch_size(batch_size).build()
    sql = server.upsert(table, "number", ["text"])
    return JdbcSink.sink(sql, PAIR, server.options(), options)


def pace(number: int) -> None:
    """Slow down the stream so that a test can act while the job runs."""
    if number % 10 == 0:
        time.sleep(0.005)


def written(server: DatabaseServer, table: str) -> list[int]:
    """Return the numbers in a table in ascending order."""
    rows = server.query(f"SELECT number, text FROM {table} ORDER BY number")
    assert all(text == str(number) for number, text in rows)
    return [number for number, _ in rows]
