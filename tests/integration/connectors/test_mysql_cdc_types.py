"""Tests that the snapshot and the binlog return the server's own answer for every column type."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any

import mysql_matrix
import pytest
from database_server import DatabaseServer
from deadline import DEADLINE_S
from mysql_matrix import Case

from flowyarn.connectors.cdc.database import Start, Startup, Values
from flowyarn.connectors.cdc.mysql import binlog_tables
from flowyarn.connectors.cdc.mysql.database import MySqlDatabase
from flowyarn.connectors.cdc.mysql.server import Server, query, value
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.errors import ConfigurationError, FlowyarnError, InputError
from flowyarn.table import EnvironmentSettings, TableEnvironment

pytestmark = pytest.mark.integration


@pytest.fixture(params=["mariadb", "mysql"])
def server(request: pytest.FixtureRequest) -> Server:
    service: DatabaseServer = request.getfixturevalue(request.param)
    return Server("127.0.0.1", service.port, "flow", service.password, retry_timeout_s=5)


@pytest.fixture
def connection(server: Server) -> Iterator[Any]:
    with closing(server.connect()) as connection:
        yield connection


def prepare(
    server: Server, table: str, columns: tuple[str, ...] | None = None
) -> tuple[MySqlDatabase, Start]:
    database = MySqlDatabase(server, Selection((("flow", table),), columns))
    return database, database.prepare(Startup())


def snapshot_rows(database: MySqlDatabase, start: Start) -> list[Values]:
    return [row for rows in database.read_chunk(start.tables[0], None, None) for row in rows.rows]


def binlog_rows(database: MySqlDatabase, start: Start, count: int) -> list[Any]:
    rows: list[Any] = []
    end_s = time.monotonic() + DEADLINE_S
    with closing(database.open_log(start.tables, start.position)) as log:
        while len(rows) < count and time.monotonic() < end_s:
            block = log.fetch()
            rows += [change.after for change in block.changes] if block else []
    return rows


def check(server: Server, connection: Any, cases: Sequence[Case]) -> None:
    """Compare the snapshot and the binlog of a table with the server's answer."""
    table = mysql_matrix.create_table(connection, cases)
    database, start = prepare(server, table)
    mysql_matrix.insert_rows(connection, table, cases)
    expected = mysql_matrix.server_rows(connection, table, cases)
    copied, logged = snapshot_rows(database, start), binlog_rows(database, start, len(expected))
    assert not mysql_matrix.differences(cases, copied, expected)
    assert not mysql_matrix.differences(cases, logged, expected)
    assert logged == copied


def all_type_cases(connection: Any) -> list[Case]:
    groups = mysql_matrix.type_cases(value(connection, "SELECT version()"))
    return [case for cases in groups.values() for case in cases]


def test_every_type_equals_the_servers_answer(server: Server, connection: Any) -> None:
    check(server, connection, all_type_cases(connection))


def test_every_type_equals_the_servers_answer_without_row_metadata(
    server: Server, connection: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Other tests share the server, so hide the metadata instead of changing the global setting.
    monkeypatch.setattr(binlog_tables, "_optional_fields", lambda definition, at: ())
    check(server, connection, all_type_cases(connection))


@pytest.mark.extended(except_for=["mariadb"])
def test_every_character_set_equals_the_servers_answer(server: Server, connection: Any) -> None:
    cases = mysql_matrix.charset_cases(connection)
    check(server, connection, [*cases, Case("ENUM('😀', '?')", ["'😀'", "'?'"])])


def test_row_larger_than_a_packet_is_read(server: Server, connection: Any) -> None:
    cases = [Case("LONGBLOB", [f"REPEAT('{letter}', 9000000)", "'small'"]) for letter in "ab"]
    check(server, connection, cases)
    # MariaDB cannot look up the GTIDs of a position that follows such a row.
    check(server, connection, [Case("INT", ["1"])])


def test_unselected_columns_of_every_type_are_skipped(server: Server, connection: Any) -> None:
    cases = [*all_type_cases(connection), Case("INT", ["-5"]), Case("TINYTEXT", ["'é'"])]
    table = mysql_matrix.create_table(connection, cases)
    database, start = prepare(server, table, (f"c{len(cases) - 2}", f"c{len(cases) - 1}"))
    mysql_matrix.insert_rows(connection, table, cases)
    assert binlog_rows(database, start, 2)[:2] == [(-5, "é", 0), (None, None, 1)]


def test_invalid_date_is_reported_with_its_column(server: Server, connection: Any) -> None:
    cases = [Case("INT", ["1"]), Case("DATE", ["'2023-02-30'"])]
    table = mysql_matrix.create_table(connection, cases)
    database, start = prepare(server, table)
    query(connection, "SET sql_mode = 'ALLOW_INVALID_DATES'")
    mysql_matrix.insert_rows(connection, table, cases)
    message = f"column 'c1' of table flow.{table} contains a value that cannot be read"
    with pytest.raises(InputError, match=message):
        snapshot_rows(database, start)
    with pytest.raises(InputError, match=message):
        binlog_rows(database, start, 1)


def test_two_digit_year_is_rejected_at_start(mariadb: DatabaseServer) -> None:
    server = Server("127.0.0.1", mariadb.port, "flow", mariadb.password)
    with pytest.raises(ConfigurationError, match=r"column 'y' .*: year\(2\) is not supported"):
        prepare(server, mariadb.new_table("id INT PRIMARY KEY, y YEAR(2)"))


def select(server: Server, table: str, types: Sequence[str], count: int) -> list[tuple[Any, ...]]:
    """Return the first rows of a SQL query on a table whose columns are declared with `types`."""
    t_env = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    t_env.get_config().set("parallelism.default", "1")
    columns = ", ".join([f"c{index} {name}" for index, name in enumerate(types)])
    t_env.execute_sql(f"""
        CREATE TABLE source (id INT, {columns}, PRIMARY KEY (id) NOT ENFORCED) WITH (
            'connector' = 'mysql-cdc', 'hostname' = '127.0.0.1', 'port' = '{server.port}',
            'username' = 'flow', 'password' = '{server.password}', 'database-name' = 'flow',
            'table-name' = '{table}', 'scan.startup.mode' = 'snapshot')""")
    with t_env.execute_sql("SELECT * FROM source").collect() as rows:
        return [tuple(row)[1:] for row in islice(rows, count)]


def test_values_are_converted_to_the_declared_types(server: Server, connection: Any) -> None:
    columns = [
        (Case("TIME(2)", ["'-100:00:00.5'"]), "STRING", "-100:00:00.500000"),
        (Case("BIT(1)", ["0"]), "BOOLEAN", False),
        (Case("TINYINT(1)", ["2"]), "BOOLEAN", True),
        (Case("SET('a', 'b')", ["'b,a'"]), "ARRAY<STRING>", ["a", "b"]),
        (Case("DECIMAL(9, 0)", ["-7"]), "INT", -7),
    ]
    if "vector" in mysql_matrix.type_cases(value(connection, "SELECT version()")):
        columns.append((Case("VECTOR(2)", ["TO_VECTOR('[1.5, -2]')"]), "ARRAY<FLOAT>", [1.5, -2]))
    cases, types, expected = zip(*columns, strict=True)
    table = mysql_matrix.create_table(connection, cases)
    mysql_matrix.insert_rows(connection, table, cases)
    assert select(server, table, types, 1) == [expected]


@pytest.mark.parametrize(
    ("declaration", "literal", "declared", "message"),
    [
        ("POINT", "NULL", "STRING", "has type point, which cannot be converted to STRING"),
        ("DECIMAL(5, 2)", "NULL", "INT", r"has type decimal\(5,2\), which cannot be converted"),
        ("BIT(8)", "NULL", "BOOLEAN", r"has type bit\(8\), which cannot be converted"),
        ("SET('1')", "NULL", "ARRAY<INT>", "which cannot be converted to ARRAY<INT>"),
        ("TIME", "'24:00:00'", "TIME", "'c0' .*cannot be converted"),
    ],
)
def test_inconvertible_column_fails_the_job(
    mariadb: DatabaseServer, declaration: str, literal: str, declared: str, message: str
) -> None:
    table = mariadb.new_table(f"id INT PRIMARY KEY, c0 {declaration}")
    mariadb.query(f"INSERT INTO {table} VALUES (1, {literal})")
    server = Server("127.0.0.1", mariadb.port, "flow", mariadb.password)
    with pytest.raises(FlowyarnError, match=message):
        select(server, table, [declared], 1)
