"""Names, key comparisons and value types of JDBC tables, with real database servers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest
from database_server import DatabaseServer
from processes import await_condition

from flowyarn.connectors.jdbc.catalog import JdbcCatalogBackend
from flowyarn.errors import JobFailedError
from flowyarn.table import TableEnvironment

pytestmark = pytest.mark.integration


def declare(
    server: DatabaseServer, name: str, columns: str, url_suffix: str = ""
) -> TableEnvironment:
    """Return an environment in which the database table is declared as `t`."""
    tables = TableEnvironment.create()
    tables.get_config().set("parallelism.default", "1")
    tables.execute_sql(f"""CREATE TABLE t ({columns}) WITH (
        'connector' = 'jdbc', 'url' = '{server.url}{url_suffix}', 'table-name' = '{name}',
        'username' = 'flow', 'password' = '{server.password}')""")
    return tables


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as result:
        return sorted(map(tuple, result))


def lookup_query(columns: str, key: str, values: str) -> str:
    return f"""SELECT {columns} FROM (SELECT k, PROCTIME() AS p FROM (VALUES {values}) AS v(k)) AS e
        JOIN t FOR SYSTEM_TIME AS OF e.p ON e.k = t.{key}"""


def test_lookup_keys_match_as_in_the_database(database: DatabaseServer) -> None:
    name = database.new_table("code CHAR(8), price DECIMAL(8, 1)")
    database.query(f"INSERT INTO {name} VALUES ('Ann', 1.5)")
    tables = declare(database, name, "code STRING, price DECIMAL(8, 2)")
    keys = ["Ann", "Ann ", "ann", "Bob"]
    values = ", ".join([f"(CAST('{key}' AS STRING))" for key in keys])
    matches = keys[:2] if database.kind == "postgresql" else keys[:3]
    query = lookup_query("k, CAST(price AS STRING)", "code", values)
    assert rows(tables, query) == [(key, "1.50") for key in matches]


def test_postgresql_lookup_returns_the_values_of_a_scan(postgresql: DatabaseServer) -> None:
    name = postgresql.new_table("ts timestamptz, f real, a json, b jsonb, c jsonb")
    postgresql.query(f"""INSERT INTO {name} VALUES
        ('2024-01-02 03:04:05+00', 0.1, '{{"a":  true}}', '"text"', '{{"n": 1}}')""")
    columns = "ts TIMESTAMP_LTZ(3), f FLOAT, a STRING, b STRING, c MAP<STRING, INT>"
    tables = declare(postgresql, name, columns, "?options=-cTimeZone%3DAsia/Tokyo")
    scanned = rows(tables, "SELECT * FROM t")
    assert [row[2:] for row in scanned] == [('{"a":  true}', '"text"', {"n": 1})]
    for key, value in (("ts", "TO_TIMESTAMP_LTZ(1704164645000, 3)"), ("f", "CAST(0.1 AS FLOAT)")):
        assert rows(tables, lookup_query("t.*", key, f"({value})")) == scanned


@pytest.mark.extended
def test_postgresql_names_are_folded_to_lower_case(postgresql: DatabaseServer) -> None:
    name = postgresql.new_table('userId INT PRIMARY KEY, "user" TEXT, "Exact" INT')
    columns = 'userId INT PRIMARY KEY NOT ENFORCED, `user` STRING, `"Exact"` INT'
    tables = declare(postgresql, name.upper(), columns)
    tables.execute_sql("INSERT INTO t VALUES (1, 'Ann', 2), (2, 'Bob', 3)").wait()
    tables = declare(postgresql, f"(SELECT * FROM {name} WHERE userId % 2 = 1) AS s", columns)
    assert rows(tables, "SELECT * FROM t") == [(1, "Ann", 2)]
    assert rows(tables, lookup_query("t.*", "userId", "(1), (2)")) == [(1, "Ann", 2)]


def catalog_session(postgresql: DatabaseServer) -> TableEnvironment:
    tables = TableEnvironment.create()
    tables.execute_sql(f"""CREATE CATALOG server WITH ('type' = 'jdbc',
        'base-url' = '{postgresql.url.removesuffix("/flow")}', 'default-database' = 'flow',
        'username' = 'flow', 'password' = '{postgresql.password}')""")
    return tables


def test_from_path_asks_an_external_catalog_once(postgresql: DatabaseServer) -> None:
    name, tables = postgresql.new_table("id INT"), catalog_session(postgresql)
    original = JdbcCatalogBackend.table
    with patch.object(JdbcCatalogBackend, "table", autospec=True, side_effect=original) as lookup:
        schema = tables.from_path(f"server.flow.{name}").get_resolved_schema()
    assert (schema.get_column_names(), lookup.call_count) == (["id"], 1)


def test_postgresql_catalog_uses_exact_names(postgresql: DatabaseServer) -> None:
    name = postgresql.new_table('"userId" INT PRIMARY KEY, "order" INT')
    postgresql.query(f'ALTER TABLE {name} RENAME TO "{name.upper()}"')
    tables = catalog_session(postgresql)
    tables.execute_sql(f"INSERT INTO server.flow.{name.upper()} VALUES (1, 2)").wait()
    assert rows(tables, f"SELECT * FROM server.flow.{name.upper()}") == [(1, 2)]


@pytest.mark.extended(
    except_for=["mariadb-scan-table", "mariadb-sink-column", "postgresql-sink-table"]
)
@pytest.mark.parametrize("missing", ["table", "column"])
@pytest.mark.parametrize(
    "statement",
    ["SELECT * FROM t", lookup_query("t.*", "id", "(1)"), "INSERT INTO t VALUES (1, 2)"],
    ids=["scan", "lookup", "sink"],
)
def test_missing_name_fails_the_job_despite_checkpointing(
    database: DatabaseServer, missing: str, statement: str
) -> None:
    name = "absent" if missing == "table" else database.new_table("id INT")
    tables = declare(database, name, "id INT, absent INT")
    tables.get_config().set("execution.checkpointing.interval", "1 s")
    with pytest.raises(JobFailedError, match="(?s)absent.*correct its name"):
        if statement.startswith("INSERT"):
            tables.execute_sql(statement).wait()
        else:
            rows(tables, statement)


def test_scan_stops_connecting_after_the_retry_timeout(unused_port: Callable[[], int]) -> None:
    tables = TableEnvironment.create()
    tables.execute_sql(f"""CREATE TABLE t (id INT) WITH (
        'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:{unused_port()}/flow',
        'table-name' = 't', 'connection.max-retry-timeout' = '1 s')""")
    with pytest.raises(JobFailedError, match="is not responding"):
        rows(tables, "SELECT * FROM t")


@pytest.mark.extended(except_for=["mariadb"])
def test_float_column_has_single_precision(database: DatabaseServer) -> None:
    name = database.new_table("id INT, f REAL")
    database.query(f"INSERT INTO {name} VALUES (1, 0.1), (2, NULL)")
    tables = declare(database, name, "id INT, f FLOAT")
    columns = "f = CAST(0.1 AS FLOAT), CAST(f AS DOUBLE)"
    expected = [(True, 0.10000000149011612)]
    assert rows(tables, f"SELECT {columns} FROM t WHERE id = 1") == expected
    assert rows(tables, lookup_query(columns, "id", "(1)")) == expected


@pytest.mark.extended(except_for=["mariadb-NONE"])
@pytest.mark.parametrize("cache", ["NONE", "FULL"])
def test_lookup_join_sees_later_changes_of_the_table(database: DatabaseServer, cache: str) -> None:
    name = database.new_table("id INT, price DECIMAL(10, 3)")
    database.query(f"INSERT INTO {name} VALUES (1, 1.506)")
    tables = declare(database, name, "id INT, price DECIMAL(10, 2)")
    tables.execute_sql(f"""ALTER TABLE t SET ('lookup.cache' = '{cache}',
        'lookup.full-cache.periodic-reload.interval' = '100 ms')""")
    tables.execute_sql("""CREATE TABLE ones (k INT, p AS PROCTIME()) WITH ('connector' = 'datagen',
        'fields.k.min' = '1', 'fields.k.max' = '1', 'rows-per-second' = '50')""")
    query = "SELECT CAST(price AS STRING) FROM ones JOIN t FOR SYSTEM_TIME AS OF p ON k = id"
    with tables.execute_sql(query).collect() as prices:
        assert next(prices)[0] == "1.51"
        database.query(f"UPDATE {name} SET price = 2")
        await_condition(lambda: next(prices)[0] == "2.00", pause_s=0)
