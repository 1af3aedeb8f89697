"""Queries whose result depends on a boundary value, such as a rank of 0."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import StreamTableEnvironment


def rows_of(query: str) -> list[tuple[Any, ...]]:
    tables = StreamTableEnvironment.create(StreamExecutionEnvironment.create_local_environment(1))
    with tables.execute_sql(query).collect() as rows:
        return [tuple(row) for row in rows]


def test_btrim_trims_both_ends() -> None:
    assert rows_of("SELECT BTRIM('  a b '), BTRIM('xyaxy', 'yx')") == [("a b", "a")]


@pytest.mark.parametrize("condition", ["rn < 1 AND rn <= 5", "rn <= 5 AND rn < 1"])
def test_top_n_query_with_an_empty_row_number_range_returns_no_rows(condition: str) -> None:
    ranked = "SELECT n, ROW_NUMBER() OVER (ORDER BY n) AS rn FROM (VALUES (1), (2)) AS v (n)"
    assert rows_of(f"SELECT n FROM ({ranked}) WHERE {condition}") == []
