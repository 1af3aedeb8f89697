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


EMPTY_RANGES = [
    "rn < 1 AND rn <= 5",
    "rn <= 5 AND rn < 1",
    "rn < 0",
    "rn = -2",
    "rn > 3 AND rn <= 1",
    "rn > 2 AND rn < 3",
]
NUMBERS = "(VALUES (6), (5), (4), (3), (2), (1)) AS v (n)"


@pytest.mark.extended(except_for=["(VALUES (6), (5), (4), (3), (2), (1)) AS v (n)"])
@pytest.mark.parametrize("rows", [NUMBERS, f"(SELECT SUM(n) AS n FROM {NUMBERS} GROUP BY n % 4)"])
def test_top_n_query_with_an_empty_row_number_range_returns_no_rows(rows: str) -> None:
    ranked = f"SELECT n, ROW_NUMBER() OVER (ORDER BY n) AS rn FROM {rows}"
    queries = [
        f"SELECT '{condition}', {column} FROM ({ranked}) WHERE {condition}"
        for condition in EMPTY_RANGES
        for column in ("n", "rn")
    ]
    assert rows_of(" UNION ALL ".join(queries)) == []
