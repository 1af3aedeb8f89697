"""JdbcSource on real MariaDB and PostgreSQL servers, reading data written by JdbcSink."""

from __future__ import annotations

import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from database_job import inserting, numbers
from database_server import DatabaseServer

from flowyarn.common import Instant, RestartStrategies, Row, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.jdbc import (
    JdbcGenericParameterValuesProvider,
    JdbcNumericBetweenParametersProvider,
    JdbcSink,
    JdbcSource,
    JdbcSourceBuilder,
)

pytestmark = pytest.mark.integration

COUNT = 3_000


def reading(database: DatabaseServer, sql: str) -> JdbcSourceBuilder:
    builder = JdbcSource.builder().set_db_url(database.url).set_sql(sql)
    return builder.set_username("flow").set_password(database.password)


def test_all_types_round_trip_unchanged(database: DatabaseServer) -> None:
    bytes_type = "BYTEA" if database.kind == "postgresql" else "BLOB"
    fields = {
        "a": (Types.BOOLEAN(), "BOOLEAN", True),
        "b": (Types.SHORT(), "SMALLINT", -5),
        "c": (Types.LONG(), "BIGINT", 2**40),
        "d": (Types.DOUBLE(), "DOUBLE PRECISION", 0.1),
        "e": (Types.BIG_DEC(), "DECIMAL(20, 5)", Decimal("12345678901.00001")),
        "f": (Types.STRING(), "VARCHAR(20)", "50 % é '\\ ?"),
        "g": (Types.PRIMITIVE_ARRAY(Types.BYTE()), bytes_type, b"\x00\xff'"),
        "h": (Types.SQL_DATE(), "DATE", datetime.date(2026, 2, 28)),
        "i": (Types.SQL_TIME(), "TIME", datetime.time(23, 59, 58)),
        "j": (
            Types.SQL_TIMESTAMP(),
            "TIMESTAMP(6)",
            datetime.datetime(2026, 1, 2, 3, 4, 5, 678900),
        ),
        "k": (Types.INSTANT(), "TIMESTAMP(3)", Instant.of_epoch_milli(1_700_000_000_123)),
    }
    kind = Types.ROW_NAMED(list(fields), [field[0] for field in fields.values()])
    table = database.new_table(
        ", ".join(f"{name} {field[1]} NULL" for name, field in fields.items())
    )
    rows = [Row(**{name: field[2] for name, field in fields.items()}), Row(**dict.fromkeys(fields))]

    env = StreamExecutionEnvironment.get_execution_environment()
    places = ", ".join("?" * len(fields))
    sink = JdbcSink.sink(f"INSERT INTO {table} VALUES ({places})", kind, database.options())
    env.from_collection(rows, kind).add_sink(sink)
    env.execute()

    source = reading(database, f"SELECT * FROM {table}").set_type_information(kind).build()
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Table")
    with stream.execute_and_collect() as results:
        assert sorted(results, key=lambda row: row.a is None) == rows


def test_question_marks_in_the_quotes_and_comments_of_each_database(
    database: DatabaseServer,
) -> None:
    if database.kind == "postgresql":
        sql = r"SELECT E'\'?' AS a, '?\' AS b /* /* ? */ ? */, 6 # ? AS c"
    else:
        sql = r"""SELECT '\'?' AS a, "?\\" AS b, 4--? AS c # it's ?"""
    values = JdbcGenericParameterValuesProvider([[1]])
    source = reading(database, sql).set_jdbc_parameter_values_provider(values).build()
    env = StreamExecutionEnvironment.get_execution_environment()
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Query")
    number = 6 ^ 1 if database.kind == "postgresql" else 4 + 1
    assert stream.execute_and_collect(limit=2) == [Row(a="'?", b="?\\", c=number)]


def test_splits_are_read_in_parallel_exactly_once(database: DatabaseServer, tmp_path: Path) -> None:
    table = database.new_table("number BIGINT, text VARCHAR(10)")
    env = StreamExecutionEnvironment.get_execution_environment()
    numbers(env, COUNT).add_sink(inserting(database, table))
    env.execute()

    sql = f"SELECT number FROM {table} WHERE text <> '%' AND number BETWEEN ? AND ? ORDER BY number"
    ranges = JdbcNumericBetweenParametersProvider(0, COUNT - 1).of_batch_num(7)
    source = reading(database, sql).set_jdbc_parameter_values_provider(ranges)
    source.set_result_extractor(lambda row: row.number).set_result_set_fetch_size(50)

    def fail_once(number: int) -> Any:
        if number == COUNT // 2 and not (tmp_path / "failed").exists():
            (tmp_path / "failed").touch()
            raise ValueError("not yet")
        return number

    env.set_parallelism(2)
    env.enable_checkpointing(20)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 50))
    stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "Table")
    with stream.map(fail_once).execute_and_collect() as results:
        assert sorted(results) == list(range(COUNT))
