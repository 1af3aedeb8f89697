"""Queries in batch mode, compared with DuckDB."""

from __future__ import annotations

import datetime
import random
from collections import Counter
from collections.abc import Iterator
from typing import Any

import duckdb
import pytest

from flowyarn.errors import SqlError
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment

pytestmark = pytest.mark.slow

COLUMNS = [
    DataTypes.FIELD("id", DataTypes.INT()),
    DataTypes.FIELD("k", DataTypes.STRING()),
    DataTypes.FIELD("v", DataTypes.INT()),
    DataTypes.FIELD("d", DataTypes.DOUBLE()),
    DataTypes.FIELD("ts", DataTypes.TIMESTAMP(3)),
]
IN_ORDER = "ORDER BY v NULLS FIRST, id"
BY_VALUE = "PARTITION BY k ORDER BY v NULLS FIRST"
CALLS = [
    f"RANK() OVER ({BY_VALUE})",
    f"DENSE_RANK() OVER ({BY_VALUE})",
    f"PERCENT_RANK() OVER ({BY_VALUE})",
    f"CUME_DIST() OVER ({BY_VALUE})",
    "RANK() OVER (ORDER BY v + 1 DESC NULLS LAST)",
    f"NTILE(4) OVER (PARTITION BY k {IN_ORDER})",
    f"ROW_NUMBER() OVER (PARTITION BY k {IN_ORDER})",
    f"LEAD(v) OVER (PARTITION BY k {IN_ORDER})",
    f"LEAD(d, 2, 0) OVER ({IN_ORDER})",
    f"LAG(v, 3, -1) OVER ({IN_ORDER})",
    f"SUM(v) OVER ({BY_VALUE})",
    f"SUM(v) FILTER (WHERE d > 2) OVER ({BY_VALUE})",
    "COUNT(*) OVER (PARTITION BY k)",
    "COUNT(*) OVER ()",
    f"SUM(v) OVER (PARTITION BY k {IN_ORDER} ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING)",
    f"SUM(v) OVER (PARTITION BY k {IN_ORDER} ROWS BETWEEN 4 PRECEDING AND 2 PRECEDING)",
    f"COUNT(*) OVER (PARTITION BY k {IN_ORDER} ROWS BETWEEN 2 FOLLOWING AND 4 FOLLOWING)",
    f"MIN(d) OVER (PARTITION BY k {IN_ORDER} ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)",
    f"SUM(v) OVER ({BY_VALUE} RANGE BETWEEN 2 PRECEDING AND 1 FOLLOWING)",
    "SUM(id) OVER (PARTITION BY k ORDER BY v DESC NULLS LAST "
    "RANGE BETWEEN 2 PRECEDING AND 1 FOLLOWING)",
    "COUNT(id) OVER (PARTITION BY k ORDER BY d DESC NULLS FIRST "
    "RANGE BETWEEN 1.5 PRECEDING AND CURRENT ROW)",
    "COUNT(id) OVER (PARTITION BY k ORDER BY d NULLS LAST "
    "RANGE BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING)",
    "COUNT(id) OVER (PARTITION BY k ORDER BY d NULLS LAST "
    "RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)",
    "COUNT(id) OVER (ORDER BY ts "
    "RANGE BETWEEN INTERVAL '3' SECOND PRECEDING AND INTERVAL '1' SECOND FOLLOWING)",
]


SIZES = [("a", 10, 1), ("a", 20, 2), ("c", 5, 3)]
QUERIES = [
    "SELECT k, RANK() OVER (ORDER BY SUM(v) DESC) FROM t GROUP BY k",
    # Scalar subqueries.
    "SELECT id, (SELECT MAX(w) FROM s WHERE s.k = t.k) FROM t",
    "SELECT id, (SELECT COUNT(*) FROM s WHERE s.k = t.k) FROM t",
    "SELECT id, (SELECT MAX(w) + COUNT(*) FROM s WHERE s.k = t.k AND s.w > 12) FROM t",
    "SELECT id, (SELECT w FROM s WHERE s.id = t.id) FROM t",
    "SELECT id, (SELECT w FROM s ORDER BY w DESC LIMIT 1) FROM t",
    "SELECT id, v FROM t WHERE v > (SELECT AVG(w) / 5 FROM s WHERE s.k = t.k)",
    "SELECT id, CASE WHEN v > (SELECT AVG(v) FROM t) THEN 'more' ELSE 'less' END FROM t",
    "SELECT k, SUM(v) FROM t GROUP BY k HAVING SUM(v) > (SELECT MAX(w) FROM s)",
    "SELECT k, SUM(v), (SELECT MAX(w) FROM s WHERE s.k = t.k) FROM t GROUP BY k",
    "SELECT k, SUM(v * (SELECT MIN(w) FROM s)) FROM t GROUP BY k",
    "SELECT (SELECT MAX(w) FROM s) + 1",
    # IN and EXISTS subqueries.
    "SELECT id FROM t WHERE (k, id) IN (SELECT k, id FROM s)",
    "SELECT id FROM t WHERE (k, v) NOT IN (SELECT k, w FROM s)",
    "SELECT id FROM t WHERE id NOT IN (SELECT id FROM s WHERE s.k = t.k)",
    "SELECT id, v IN (SELECT w FROM s), v NOT IN (SELECT id FROM s) FROM t",
    "SELECT id FROM t WHERE v IS NULL OR NOT EXISTS (SELECT 1 FROM s WHERE s.k = t.k)",
    "SELECT k FROM t GROUP BY k HAVING k IN (SELECT k FROM s)",
    # Grouping sets.
    "SELECT k, v, COUNT(*), GROUPING(k) FROM t GROUP BY ROLLUP (k), ROLLUP (v)",
    "SELECT k, v, GROUPING(k), GROUPING(k, v) FROM t GROUP BY GROUPING SETS ((k, v), (k), ())",
    "SELECT k, v, COUNT(*), GROUPING(v) FROM t GROUP BY CUBE (k, v)",
]

#: Subqueries that are joined with the rows of the outer query.
JOINED = [
    "SELECT id FROM t WHERE v > ALL (SELECT w FROM s WHERE s.w < 7)",
    "SELECT id, v = ANY (SELECT w FROM s), v <> ANY (SELECT id FROM s) FROM t WHERE v IS NOT NULL",
    "SELECT id, v >= SOME (SELECT id FROM t AS u WHERE u.k = t.k AND u.v = 9) FROM t",
    "SELECT id FROM t WHERE v <= ALL (SELECT u.v FROM t AS u WHERE u.k = t.k)",
    # Correlated subqueries with aggregation.
    "SELECT id FROM t WHERE EXISTS (SELECT v FROM t AS u WHERE u.k = t.k GROUP BY v "
    "HAVING COUNT(*) > 3)",
    "SELECT id FROM t WHERE NOT EXISTS (SELECT 1 FROM s WHERE s.k = t.k HAVING COUNT(*) > 1)",
    "SELECT id FROM t WHERE v IN (SELECT MAX(u.v) FROM t AS u WHERE u.k = t.k)",
    "SELECT id FROM t WHERE v NOT IN (SELECT COUNT(*) FROM s WHERE s.id = t.id)",
    "SELECT id, v IN (SELECT MIN(u.v) FROM t AS u WHERE u.k = t.k GROUP BY u.d) FROM t",
    "SELECT id, x.* FROM t, "
    "LATERAL (SELECT COUNT(*) AS n, MAX(w) + 1 AS w FROM s WHERE s.k = t.k) x",
    "SELECT t.id, x.v FROM t LEFT JOIN LATERAL (SELECT v, id FROM t AS u WHERE u.v = t.id "
    "ORDER BY id DESC LIMIT 2) x ON TRUE",
    "SELECT id, w FROM t CROSS JOIN LATERAL (SELECT w, SUM(s.id) AS n FROM s WHERE s.k = t.k "
    "GROUP BY w) AS x WHERE n > 1",
]


def readings() -> list[tuple[Any, ...]]:
    chance = random.Random(5)
    start = datetime.datetime(2026, 1, 1)
    return [
        (
            number,
            chance.choice("ab"),
            chance.choice([None, *range(8)]),
            chance.choice([None, 1.5, 2.0, 3.25, 7.0]),
            start + datetime.timedelta(seconds=chance.randrange(20)),
        )
        for number in range(40)
    ]


def session(settings: EnvironmentSettings) -> TableEnvironment:
    """Return a table environment with the views `t` and `s`."""
    tables = TableEnvironment.create(settings)
    tables.create_temporary_view("t", tables.from_elements(readings(), DataTypes.ROW(COLUMNS)))
    columns = DataTypes.ROW([COLUMNS[1], DataTypes.FIELD("w", DataTypes.INT()), COLUMNS[0]])
    tables.create_temporary_view("s", tables.from_elements(SIZES, columns))
    return tables


@pytest.fixture(scope="module")
def tables() -> TableEnvironment:
    return session(EnvironmentSettings.in_batch_mode())


@pytest.fixture(scope="module")
def duck() -> Iterator[duckdb.DuckDBPyConnection]:
    with duckdb.connect() as connection:
        connection.execute("CREATE TABLE t (id INT, k VARCHAR, v INT, d DOUBLE, ts TIMESTAMP)")
        connection.executemany("INSERT INTO t VALUES (?, ?, ?, ?, ?)", readings())
        connection.execute("CREATE TABLE s (k VARCHAR, w INT, id INT)")
        connection.executemany("INSERT INTO s VALUES (?, ?, ?)", SIZES)
        yield connection


def test_over_window_functions_match_duckdb(
    tables: TableEnvironment, duck: duckdb.DuckDBPyConnection
) -> None:
    # Use a single query, because one job per function would take a minute.
    query = f"SELECT id, {', '.join(CALLS)} FROM t"
    actual = sorted([tuple(row) for row in tables.execute_sql(query).collect()])
    expected = sorted(duck.execute(query).fetchall())
    for number, call in enumerate(["id", *CALLS]):
        assert [row[number] for row in actual] == [row[number] for row in expected], call


@pytest.mark.extended(except_for=["SELECT k, RANK()*"])
@pytest.mark.parametrize("query", [*QUERIES, *JOINED])
def test_batch_queries_match_duckdb(
    query: str, tables: TableEnvironment, duck: duckdb.DuckDBPyConnection
) -> None:
    actual = sorted([tuple(row) for row in tables.execute_sql(query).collect()], key=repr)
    assert actual == sorted(duck.execute(query).fetchall(), key=repr)


@pytest.mark.extended
def test_joined_subqueries_match_duckdb_in_streaming_mode(duck: duckdb.DuckDBPyConnection) -> None:
    for number, query in enumerate(JOINED):
        streaming = session(EnvironmentSettings.in_streaming_mode())
        streaming.get_config().set("parallelism.default", str(number % 3 + 1))
        rows: Counter[tuple[Any, ...]] = Counter()
        for row in streaming.execute_sql(query).collect():
            rows[tuple(row)] += 1 if row.get_row_kind().value % 2 == 0 else -1
        assert +rows == Counter(duck.execute(query).fetchall()), query
        assert min(rows.values()) >= 0, query


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        ("RANK() OVER (ORDER BY v)", "RANK with OVER depends on following rows"),
        ("SUM(v) OVER (PARTITION BY k)", "SUM with OVER requires ORDER BY"),
        ("SUM(v) OVER (ORDER BY v)", "ordered by a single time attribute"),
        ("LAG(DISTINCT v) OVER (ORDER BY ts)", "DISTINCT is not supported for LAG"),
        ("LEAD(v, id) OVER (ORDER BY ts)", "LEAD requires a non-negative integer"),
        ("SUM(v) OVER (ORDER BY ts ROWS BETWEEN 1 FOLLOWING AND 1 PRECEDING)", "ends before it"),
        ("SUM(v) OVER (ORDER BY k RANGE 2 PRECEDING)", "a frame offset must be a number of ROWS"),
        ("UPPER(k) OVER (ORDER BY ts)", "UPPER with OVER is not supported"),
    ],
)
def test_unsupported_over_windows_are_rejected_in_streaming_mode(call: str, reason: str) -> None:
    streaming = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    rows = streaming.from_elements(readings(), DataTypes.ROW(COLUMNS))
    streaming.create_temporary_view("t", rows)
    with pytest.raises(SqlError, match=reason):
        streaming.execute_sql(f"SELECT {call} FROM t")
