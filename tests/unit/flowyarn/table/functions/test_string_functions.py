"""String and JSON functions, beyond the comparison with Flink's answers in tests/flink."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.errors import ProgramError, SqlError
from flowyarn.table import DataTypes, EnvironmentSettings, Table, TableEnvironment
from flowyarn.table import expressions as ex
from flowyarn.table.expression import JsonOnNull, JsonValueOnEmptyOrError
from flowyarn.table.functions.json import is_json, json_query, json_value
from flowyarn.table.functions.string_patterns import like
from flowyarn.table.functions.strings import left_pad, repeat
from flowyarn.table.udf import udf


@pytest.fixture(scope="module")
def session() -> TableEnvironment:
    return TableEnvironment.create(EnvironmentSettings.in_streaming_mode())


@pytest.fixture
def table(session: TableEnvironment) -> Table:
    return session.from_elements([("a1 b22", '{"n": [1, 2]}')], ["s", "doc"])


def _only_row(table: Table) -> list[Any]:
    with table.execute().collect() as rows:
        (row,) = rows
    return list(row)


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("STR_TO_MAP(s, ',', '*')", "invalid regular expression"),
        ("s LIKE 'a!' ESCAPE '!'", "invalid escape sequence"),
        ("s SIMILAR TO '[a'", "invalid SIMILAR TO pattern"),
        ("JSON_EXISTS(s, '$.a b')", "JSON path"),
        ("JSON_QUERY(s, '$.a[?(@.b >)]')", "JSON path"),
        ("JSON_VALUE(s, '$.a.reverse()')", "JSON path"),
        ("JSON_ARRAY(JSON('{'))", "not valid JSON"),
        ("PRINTF('%tY', s)", "format specifier"),
        ("SHA2(s, 100)", "hash length"),
        ("ENCODE(s, 'klingon')", "character set"),
    ],
)
def test_invalid_constant_is_rejected_at_planning(
    session: TableEnvironment, expression: str, message: str
) -> None:
    with pytest.raises(SqlError, match=message):
        session.sql_query(f"SELECT {expression} FROM (VALUES ('x')) AS t(s)")


@pytest.mark.parametrize(
    "call", ["REGEXP(s, '(')", "REGEXP_REPLACE(s, '(?P<x>a)', '')", "REGEXP_COUNT(s, 'a{')"]
)
def test_invalid_constant_regular_expression_is_reported_at_planning(
    session: TableEnvironment, call: str, caplog: pytest.LogCaptureFixture
) -> None:
    session.sql_query(f"SELECT {call} FROM (VALUES ('x')) AS t(s)")
    assert "for every row: invalid regular expression" in caplog.text


@pytest.mark.slow
def test_table_api_calls_flink_2_functions(table: Table) -> None:
    s, doc = ex.col("s"), ex.col("doc")
    cases: list[tuple[Any, Any]] = [
        (s.starts_with("a1"), True),
        (s.ends_with("a1"), False),
        (s.btrim("a2"), "1 b"),
        (s.translate("ab", "x"), "x1 22"),
        (ex.lit(2).elt("first", s), "a1 b22"),
        (ex.lit("%s/%03d").printf(s, 7), "a1 b22/007"),
        (s.regexp_count(r"\d"), 3),
        (s.regexp_extract_all(r"(\d+)"), ["1", "22"]),
        (s.regexp_instr("b"), 4),
        (s.regexp_substr(r"\d{2}"), "22"),
        (s.url_encode(), "a1+b22"),
        (ex.lit("%41").url_decode(), "A"),
        (ex.lit("41").unhex(), b"A"),
        (ex.lit("1.2").inet_aton().inet_ntoa(), "1.0.0.2"),
        (s.json_quote().json_unquote(), "a1 b22"),
        (ex.json_array(JsonOnNull.NULL, ex.json(doc)), '[{"n":[1,2]}]'),
        (ex.json_string(ex.json_array(JsonOnNull.NULL, 1)), "[1]"),
        (doc.json_query("$.n", returning_type=DataTypes.ARRAY(DataTypes.STRING())), ["1", "2"]),
    ]
    assert _only_row(table.select(*[call for call, _ in cases])) == [value for _, value in cases]


@pytest.mark.slow
def test_json_calls_keep_inline_functions(table: Table) -> None:
    def constant(text: str) -> Any:
        return udf(lambda _: text, result_type=DataTypes.STRING())(ex.col("s"))

    doc, default = ex.col("doc"), JsonValueOnEmptyOrError.DEFAULT
    result = table.select(
        doc.json_value("lax $.x", on_empty=default, default_on_empty=constant("empty")),
        doc.json_value("$.x", on_error=default, default_on_error=constant("error")),
        doc.json_exists(constant("$.n")),
        doc.json_query(constant("$.n")),
        ex.json_object(JsonOnNull.NULL, "k", ex.json(constant("[1]"))),
    )
    assert _only_row(result) == ["empty", "error", True, "[1,2]", '{"k":[1]}']


def test_json_query_rejects_other_result_types() -> None:
    with pytest.raises(ProgramError, match="STRING or ARRAY<STRING>"):
        ex.col("doc").json_query("$", returning_type=DataTypes.INT())


def test_json_functions_tolerate_malformed_input() -> None:
    nested = "[" * 100_000
    assert not is_json(nested, "VALUE")
    assert json_query(nested, "$") is None
    assert json_value(r'"\ud800"', "$") == "?"
    assert json_value("[1]", "$[", on_error="DEFAULT", for_error="bad path") == "bad path"


def test_like_does_not_backtrack_over_wildcards() -> None:
    assert not like("a" * 500, "%a" * 30 + "%b")


def test_oversized_strings_raise_sql_error() -> None:
    with pytest.raises(SqlError, match="maximum length"):
        repeat("ab", 2**62)
    with pytest.raises(SqlError, match="maximum length"):
        left_pad("ab", 2**62, " ")
