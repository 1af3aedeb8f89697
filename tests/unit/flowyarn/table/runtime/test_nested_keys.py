"""Nested values as keys and in the identity of rows."""

from __future__ import annotations

import math
import pickle
from decimal import Decimal
from typing import Any

import pytest

from flowyarn.common import Row
from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.functions.canonical_values import canonical, from_canonical
from flowyarn_engine.keys.groups import encode_key
from tests.support.sql import nested_types
from tests.support.sql.dimensions import planted_difference
from tests.support.sql.partial_changelogs import materialized
from tests.support.sql.stepwise import StepwiseQuery

INSERT, DELETE = 0, 3
#: A map whose order depends on `v`, with a NaN inside an array.
NESTED = (
    "CASE WHEN v = 0 THEN MAP['x', ARRAY[k / 0E0], 'y', ARRAY[1E0]] "
    "ELSE MAP['y', ARRAY[1E0], 'x', ARRAY[k / 0E0]] END"
)
ROWS = f"(SELECT *, {NESTED} AS n FROM a)"
VALUE = {"x": [math.nan], "y": [1.0]}


@pytest.mark.parametrize(
    ("value", "same"),
    [
        ({"a": 1, "b": [2]}, {"b": [2], "a": 1}),
        ([float("nan"), 0.0], [float("nan"), -0.0]),
        (Row(x=Decimal("1.50"), y=bytearray(b"a")), (Decimal("1.5"), b"a")),
        ([(), [], {}, None, {(1, "ARRAY"): 2}], [Row(), [], {}, None, {Row(1, "ARRAY"): 2}]),
    ],
)
def test_equal_values_have_one_canonical_form(value: Any, same: Any) -> None:
    form = pickle.loads(pickle.dumps(canonical(value)))
    assert {form} == {canonical(same)} == {canonical(from_canonical(form))}
    assert encode_key(form) == encode_key(canonical(same))


def test_different_values_have_different_key_encodings() -> None:
    values = [None, [], [None], [math.nan], [[]], [1, 2], [2, 1], {}, {1: 2}, {2: 1}, (1, 2)]
    assert len({encode_key(canonical(value)) for value in values}) == len(values)


@pytest.mark.slow(except_for=["tumble-*", "session-*"])
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT n, COUNT(*) FROM {ROWS} GROUP BY n, TUMBLE(ts, INTERVAL '1' SECOND)",
        f"SELECT n, COUNT(*) FROM {ROWS} GROUP BY n, SESSION(ts, INTERVAL '1' SECOND)",
        f"SELECT n, COUNT(*) OVER (PARTITION BY n ORDER BY ts) FROM {ROWS}",
        f"SELECT * FROM {ROWS} MATCH_RECOGNIZE (PARTITION BY n ORDER BY ts "
        "MEASURES Y.ms AS y PATTERN (X Y) DEFINE Y AS Y.v > X.v)",
        f"SELECT x.n, y.ms FROM {ROWS} x JOIN {ROWS} y ON x.n = y.n AND x.v < y.v "
        "AND x.ts BETWEEN y.ts - INTERVAL '1' SECOND AND y.ts",
    ],
    ids=["tumble", "session", "over", "match", "interval join"],
)
def test_nested_key_survives_a_checkpoint(sql: str, backend: str) -> None:
    with StepwiseQuery(sql, {"state.backend.type": backend}) as query:
        query.insert("a", (0, 0, 1))
        query.restore()
        query.insert("a", (0, 1, 2))
        query.watermark()
    assert canonical(query.changes[-1]) == canonical((VALUE, 2))


@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@pytest.mark.parametrize("column", [NESTED, "k / 0E0"], ids=["map", "nan"])
def test_join_removes_row_with_equal_values(column: str, backend: str) -> None:
    sql = f"SELECT n FROM (SELECT k, {column} AS n FROM c) x JOIN a ON x.k = a.k"
    with StepwiseQuery(sql, {"state.backend.type": backend}) as query:
        query.change("c", (INSERT, 0, 0, 0))
        query.restore()
        query.change("c", (DELETE, 0, 1, 0))
        query.insert("a", (0, 0, 0))
    assert query.changes == []


def test_top_n_removes_row_with_equal_values() -> None:
    with StepwiseQuery(f"SELECT k, {NESTED} FROM c ORDER BY k LIMIT 2", {}) as query:
        query.change("c", (INSERT, 0, 0, 0), (DELETE, 0, 1, 0))
    assert query.changes and not materialized(query.changes)


@pytest.mark.extended
def test_aggregates_accept_nested_values() -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    result = tables.execute_sql(
        "SELECT COUNT(DISTINCT ARRAY[v]), COLLECT(ROW(v, 'a')) FROM (VALUES 1, 1, 2) AS t(v)"
    )
    ((count, rows),) = result.collect()
    assert count == 2
    assert [(*row, times) for row, times in rows.items()] == [(1, "a", 2), (2, "a", 1)]


def test_collect_rejects_arrays() -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    with pytest.raises(SqlError):
        tables.sql_query("SELECT COLLECT(ROW(v, ARRAY[v])) FROM (VALUES 1) AS t(v)")


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("seed", [1, *[pytest.param(n, marks=pytest.mark.slow) for n in (2, 3, 4)]])
def test_random_queries_on_nested_types(seed: int) -> None:
    assert [text for _, text in nested_types.differences(seed, 7) if text] == []


@pytest.mark.extended
@pytest.mark.parametrize("bug", nested_types.BUGS)
def test_random_queries_find_planted_bug(bug: str) -> None:
    assert planted_difference("nested-types", bug)
