"""Tests for the ClickHouse source and sink, under job failures and in SQL."""

from __future__ import annotations

import datetime
from decimal import Decimal

import pytest
from conftest import Server

from flowyarn.common import Row, RowKind
from flowyarn.errors import ConfigurationError, JobFailedError
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_sink, check_source
from flowyarn_clickhouse import ClickHouse, ClickHouseSink, ClickHouseSource

PAIR = DataTypes.ROW(
    [DataTypes.FIELD("id", DataTypes.BIGINT()), DataTypes.FIELD("name", DataTypes.STRING())]
)


@pytest.fixture
def tables() -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set_local_timezone("UTC")
    return tables


def declared(server: Server, table: str, columns: str) -> str:
    return (
        f"CREATE TABLE {table} ({columns}) WITH ('connector' = 'clickhouse', "
        f"'url' = '{server.url}', 'password' = 'secret', 'table-name' = '{table}')"
    )


@pytest.mark.parametrize("seed", range(3))
def test_source_reads_each_row_exactly_once_despite_failures(server: Server, seed: int) -> None:
    engine = "MergeTree PARTITION BY id % 3 ORDER BY id % 10"
    table = server.new_table("id Int64, name String", engine)
    server.execute(f"INSERT INTO {table} SELECT number % 90, toString(number) FROM numbers(150)")
    expected = [Row(id=number % 90, name=str(number)) for number in range(150)]
    check_source(ClickHouseSource(server, table, PAIR), expected, seed)


@pytest.mark.parametrize("seed", range(3))
def test_sink_loses_no_rows_despite_failures(server: Server, seed: int) -> None:
    table = server.new_table("id Int64, name String")
    rows = [Row(id=number, name=f"'{number}'") for number in range(60)]
    sink = ClickHouseSink(server, table, PAIR, batch_rows=7)

    def written() -> list[str]:
        return server.lines(f"SELECT name FROM {table}")

    check_sink(sink, rows, written, seed, expected=[row.name for row in rows])


def test_upsert_sink_keeps_latest_row_per_key(server: Server) -> None:
    table = server.new_table("id Int64, name String", "ReplacingMergeTree ORDER BY id")
    rows = [Row(id=number % 10, name=str(number)) for number in range(60)]
    for row in rows[55:]:  # keys 5 to 9 end up deleted
        row.set_row_kind(RowKind.DELETE)

    def written() -> list[str]:
        return server.lines(f"SELECT name FROM {table} FINAL")

    sink = ClickHouseSink(server, table, PAIR, key=["id"], batch_rows=4)
    expected = [str(number) for number in range(50, 55)]
    check_sink(sink, rows, written, key=lambda row: row.id, expected=expected)


def test_sql_types_round_trip(server: Server, tables: TableEnvironment) -> None:
    kinds = (
        "a Nullable(Int32), b Decimal(10, 2), c DateTime, d DateTime64(3), e Array(String), f UUID"
    )
    table = server.new_table(kinds)
    columns = (
        "a INT, b DECIMAL(10, 2), c TIMESTAMP(0), d TIMESTAMP_LTZ(3), e ARRAY<STRING>, f STRING"
    )
    tables.execute_sql(declared(server, table, columns))
    time, uuid = "2026-01-02 03:04:05", "61f0c404-5cb3-11e7-907b-a6006ad3dba0"
    values = f"1.25, TIMESTAMP '{time}', TO_TIMESTAMP_LTZ(1500, 3), ARRAY['x', 'y'], '{uuid}'"
    tables.execute_sql(f"INSERT INTO {table} VALUES (CAST(NULL AS INT), {values})").wait()
    assert server.lines(f"SELECT c FROM {table}") == [time]
    with tables.execute_sql(f"SELECT * FROM {table}").collect() as rows:
        [row] = rows
    assert row[:3] == [None, Decimal("1.25"), datetime.datetime.fromisoformat(time)]
    moment = datetime.datetime(1970, 1, 1, 0, 0, 1, 500_000)
    assert (row[3].replace(tzinfo=None), row[4], row[5]) == (moment, ["x", "y"], uuid)


def test_sql_group_by_results_are_upserted_by_primary_key(
    server: Server, tables: TableEnvironment
) -> None:
    table = server.new_table("name String, n Int64", "ReplacingMergeTree ORDER BY name")
    key = "name STRING, n BIGINT, PRIMARY KEY (name) NOT ENFORCED"
    tables.execute_sql(declared(server, table, key))
    words = "(VALUES ('a'), ('b'), ('a')) AS t (name)"
    for _ in range(2):
        count = f"SELECT name, COUNT(*) FROM {words} GROUP BY name"
        tables.execute_sql(f"INSERT INTO {table} {count}").wait()
    with tables.execute_sql(f"SELECT * FROM {table}").collect() as rows:
        assert sorted(map(tuple, rows)) == [("a", 2), ("b", 1)]


def test_source_with_primary_key_returns_latest_row_across_partitions(
    server: Server, tables: TableEnvironment
) -> None:
    engine = "ReplacingMergeTree(version) PARTITION BY city ORDER BY id"
    table = server.new_table("id Int64, city String, version UInt32", engine)
    server.execute(f"INSERT INTO {table} VALUES (1, 'Oslo', 1), (2, 'Rome', 1), (3, 'Rome', 1)")
    server.execute(f"INSERT INTO {table} VALUES (1, 'Rome', 2), (2, 'Oslo', 2)")
    # A user's settings profile can enable this setting.
    server.execute("SET do_not_merge_across_partitions_select_final = 1")
    tables.execute_sql(declared(server, table, "id BIGINT PRIMARY KEY NOT ENFORCED, city STRING"))
    with tables.execute_sql(f"SELECT * FROM {table}").collect() as rows:
        assert sorted(map(tuple, rows)) == [(1, "Rome"), (2, "Oslo"), (3, "Rome")]


def test_server_error_and_invalid_url_are_reported(
    server: Server, tables: TableEnvironment
) -> None:
    tables.execute_sql(declared(server, "nothing", "a INT"))
    with pytest.raises(JobFailedError, match=r"rejected the request(.|\n)*nothing"):
        tables.execute_sql("INSERT INTO nothing VALUES (1)").wait()
    with pytest.raises(ConfigurationError, match="invalid URL for the ClickHouse"):
        ClickHouse("localhost:8123")
