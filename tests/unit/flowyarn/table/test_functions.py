"""Tests of SQL functions in jobs. functions/test_flink_answers.py compares them with Flink."""

from __future__ import annotations

from decimal import Decimal

import pytest

from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.expressions import col


@pytest.fixture(scope="module")
def tables() -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set_local_timezone("UTC")
    return tables


def test_percentile_method_accepts_a_list_and_a_frequency(tables: TableEnvironment) -> None:
    table = tables.from_elements([(1, 3), (5, 1)], ["x", "n"])
    result = table.select(col("x").percentile(0.5), col("x").percentile([0.5, 1.0], col("n")))
    assert [tuple(row) for row in result.execute().collect()] == [(3.0, [1.0, 5.0])]


def test_quantified_comparison_rejects_several_columns(tables: TableEnvironment) -> None:
    with pytest.raises(SqlError, match="must return one column, got 2"):
        tables.sql_query("SELECT 1 > ALL (VALUES (1, 2))")


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("JSON_VALUE('{\"a\": 0.5}', '$.a' RETURNING DOUBLE)", 0.5),
        ("JSON_VALUE('{}', 'lax $.a' DEFAULT 'x' ON EMPTY)", "x"),
        ("JSON_VALUE('{}', 'strict $.a' DEFAULT 'x' ON EMPTY DEFAULT 'y' ON ERROR)", "y"),
        ("JSON_VALUE('[', '$.a' DEFAULT 7 ON ERROR)", "7"),
        ("JSON_QUERY('{\"a\": 1}', '$.a' WITH WRAPPER)", "[1]"),
        ("JSON_QUERY('{\"a\": [1]}', '$.a' WITH CONDITIONAL ARRAY WRAPPER)", "[1]"),
        ("JSON_QUERY('{}', 'lax $.a' EMPTY OBJECT ON EMPTY)", "{}"),
        ("JSON_EXISTS('[', '$.a' TRUE ON ERROR)", True),
        ("JSON_OBJECT('a' VALUE JSON_ARRAY(1, 'x'), 'b' VALUE NULL)", '{"a":[1,"x"],"b":null}'),
        ("JSON_OBJECT(KEY 'a' VALUE CAST(NULL AS INT) ABSENT ON NULL)", "{}"),
        ("JSON_ARRAY(1, CAST(NULL AS INT), TRUE)", "[1,true]"),
        ("'[1]' IS JSON ARRAY AND '[1]' IS NOT JSON OBJECT AND 'x' IS NOT JSON", True),
        (f"-CAST('-{'12' * 17}.67' AS DECIMAL(38, 2))", Decimal(f"{'12' * 17}.67")),
        (f"ABS(CAST('-{'12' * 17}.67' AS DECIMAL(38, 2)))", Decimal(f"{'12' * 17}.67")),
        ("CAST(CAST(-1.5 AS DECIMAL(4, 2)) * 0 AS STRING)", "0.00"),
        ("CAST(ROUND(CAST(-0.01 AS DECIMAL(4, 2)), 1) AS STRING)", "0.0"),
        ("ARRAY_SORT(ARRAY[3, NULL, 1])", [None, 1, 3]),
        ("ARRAY_SORT(ARRAY[3, NULL, 1], FALSE)", [3, 1, None]),
        ("ARRAY_SLICE(ARRAY[1, 2, 3, 4], -3, -2)", [2, 3]),
        ("ARRAY_UNION(ARRAY[2, 1], ARRAY[1, 3])", [2, 1, 3]),
        ("ARRAY_EXCEPT(ARRAY[2, 1], ARRAY[1, 3])", [2]),
        ("ARRAY_INTERSECT(ARRAY[2, 1], ARRAY[1, 3])", [1]),
        ("MAP_FROM_ARRAYS(ARRAY['a', 'b'], ARRAY[1, 2])['b']", 2),
        ("MAP_UNION(MAP['a', 1], MAP['a', 2])['a']", 2),
    ],
)
def test_sql_function_with_no_reference_result_from_flink_returns_the_expected_value(
    expression: str, value: object, tables
) -> None:
    ((actual,),) = tables.execute_sql(f"SELECT {expression}").collect()
    assert actual == value
