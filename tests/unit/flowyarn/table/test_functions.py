"""Tests that operators, functions and casts return the same results as Flink 1.20.3.

Each line of `flinks_answers.jsonl` holds an expression and the result from Flink's batch planner in
the UTC time zone. The result is either an error, or the type and the value cast to STRING.
"""

from __future__ import annotations

import json
import re
from decimal import Decimal
from pathlib import Path

import pytest

from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment

ANSWERS = [
    json.loads(line)
    for line in Path(__file__).with_name("flinks_answers.jsonl").read_text().splitlines()
]

#: Expressions whose results are known to differ from Flink's, mapped to the reason.
DIFFERENT = {
    "CAST(0.1 AS FLOAT) + CAST(0.2 AS DOUBLE)": "Flink gives the less exact type",
    "5.5 % 2": "Flink's planner fails",
    "CAST(1 AS DOUBLE) / 0": "Flink refuses the constant, and gives Infinity for columns",
    "CAST(0 AS DOUBLE) / 0": "Flink refuses the constant, and gives NaN for columns",
    "COSH(1)": "the last digit",
    r"'a%c' LIKE 'a\%c' ESCAPE '\'": "Flink has no backslash as escape character",
    "LPAD('hi', -1, 'x')": "Flink fails by its own NOT NULL",
    "CAST(123456 AS DECIMAL(4,1))": "Flink fails by its own NOT NULL",
    "DATE '2024-02-29' = TIMESTAMP '2024-02-29 00:00:00'": "a day is its midnight",
    "CAST(ROW(1, 'a') AS STRING)": "Flink's planner fails",
    "MAP['a', 1, 'b', 2]": "maps keep their order here",
}


def plain(data_type: str) -> str:
    """Strip string lengths and NOT NULL from a type, because Flink infers them in more cases."""
    text = re.sub(r"\b(VAR)?CHAR\(\d+\)", "STRING", data_type)
    return text.replace(" NOT NULL", "")


@pytest.fixture(scope="module")
def tables() -> TableEnvironment:
    made = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    made.get_config().set_local_timezone("UTC")
    return made


@pytest.mark.parametrize(
    "answer",
    [answer for answer in ANSWERS if answer["sql"] not in DIFFERENT],
    ids=lambda answer: answer["sql"],
)
def test_expression_result_matches_flink(answer: dict[str, str], tables: TableEnvironment) -> None:
    expression = answer["sql"]
    query = f"SELECT CAST(({expression}) AS STRING), ({expression})"
    if "error" in answer:
        with pytest.raises(SqlError):
            list(tables.execute_sql(query).collect())
        return
    result = tables.execute_sql(query)
    ((text, _),) = result.collect()
    assert text == answer["value"]
    assert plain(str(result.fields[1].data_type)) == plain(answer["type"])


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
    ((found,),) = tables.execute_sql(f"SELECT {expression}").collect()
    assert found == value
