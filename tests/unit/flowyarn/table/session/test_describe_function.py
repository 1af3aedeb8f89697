"""Tests for DESCRIBE FUNCTION."""

from __future__ import annotations

import pytest

from flowyarn.errors import SqlError
from flowyarn.system.read_only import read_only_scope
from flowyarn.table import TableEnvironment
from flowyarn.table.functions.reference import entries
from flowyarn.table.udf import ScalarFunction, TableAggregateFunction, udaf, udf, udtf


@pytest.fixture
def tables() -> TableEnvironment:
    return TableEnvironment.create()


def rows_of(tables: TableEnvironment, statement: str) -> list[tuple[str, ...]]:
    with tables.execute_sql(statement).collect() as rows:
        return [tuple(row) for row in rows]


def info(tables: TableEnvironment, name: str) -> dict[str, str]:
    return {row[0]: row[1] for row in rows_of(tables, f"DESCRIBE FUNCTION {name}")}


def test_describe_function_returns_documentation_of_built_in(tables):
    result = tables.execute_sql("DESC FUNCTION ucase")
    assert result.get_table_schema().get_field_names() == ["info name", "info value"]
    assert [tuple(row) for row in result.collect()] == [
        ("is system function", "true"),
        ("is temporary", "false"),
        ("kind", "SCALAR"),
        ("signature", "{ UPPER | UCASE }(string)"),
        (
            "description",
            "UPPER converts a string to uppercase. The result is NULL if an argument is NULL.",
        ),
        ("example", "UPPER('Kafka')"),
        ("result", "KAFKA"),
    ]


def test_describe_function_continues_long_values_in_unnamed_rows(tables):
    rows = rows_of(tables, "DESCRIBE FUNCTION RANK")
    assert rows[-3:] == [("result", "10, 1"), ("", "10, 1"), ("", "20, 3")]


def test_describe_function_accepts_every_documented_name(tables):
    for name, entry in entries().items():
        identifier = name if name.isidentifier() else f"`{name}`"
        assert info(tables, f"EXTENDED {identifier}")["kind"] == entry.kind


@pytest.mark.parametrize(
    ("name", "expected"), [("ABS", "true"), ("SUM", "true"), ("RAND", "false"), ("NOW", "false")]
)
def test_describe_function_extended_reports_determinism(tables, name, expected):
    assert info(tables, f"EXTENDED {name}")["is deterministic"] == expected
    assert "is deterministic" not in info(tables, name)


def test_describe_function_returns_docstring_of_user_function(tables):
    @udf(input_types=["INT"], result_type="INT", deterministic=False)
    def add_one(number):
        """Add one.

        The input must not be NULL.
        """
        return number + 1

    tables.create_temporary_function("add_one", add_one)
    assert rows_of(tables, "DESCRIBE FUNCTION EXTENDED default_database.add_one") == [
        ("is system function", "false"),
        ("is temporary", "true"),
        ("function language", "PYTHON"),
        ("kind", "SCALAR"),
        ("is deterministic", "false"),
        ("signature", "add_one(INT)"),
        ("description", "Add one."),
        ("", ""),
        ("", "The input must not be NULL."),
    ]


class Undocumented(ScalarFunction):
    def eval(self, value):
        return value


class Top(TableAggregateFunction):
    """Emit the largest value."""

    def create_accumulator(self):
        return []

    def accumulate(self, accumulator, value):
        accumulator.append(value)

    def emit_value(self, accumulator):
        return [max(accumulator)]

    def get_result_type(self):
        return "INT"


def mean(values):
    """Return the mean."""
    return values.mean()


@pytest.mark.parametrize(
    ("function", "kind", "description"),
    [
        (udf(Undocumented(), result_type="INT"), "SCALAR", None),
        (udtf(lambda value: [value], result_types="INT"), "TABLE", None),
        (udaf(mean, result_type="DOUBLE", func_type="pandas"), "AGGREGATE", "Return the mean."),
        (Top(), "TABLE_AGGREGATE", "Emit the largest value."),
    ],
)
def test_describe_function_reports_kind_of_user_function(tables, function, kind, description):
    tables.create_temporary_function("f", function)
    properties = info(tables, "f")
    assert (properties["kind"], properties.get("description")) == (kind, description)


def test_describe_function_prefers_user_function_to_built_in(tables):
    tables.create_temporary_function("upper", udf(Undocumented(), result_type="STRING"))
    assert info(tables, "UPPER")["is system function"] == "false"


@pytest.mark.parametrize(
    ("name", "hint"),
    [("substrng", "did you mean SUBSTRING?"), ("my_maen", "did you mean my_mean?")],
)
def test_describe_function_suggests_nearest_name(tables, name, hint):
    tables.create_temporary_function("my_mean", udf(mean, result_type="DOUBLE"))
    with pytest.raises(SqlError, match=f"function '{name}' does not exist") as raised:
        tables.execute_sql(f"DESCRIBE FUNCTION {name}")
    assert raised.value.hint == hint


def test_describe_function_accepts_function_named_extended(tables):
    tables.create_temporary_function("extended", udf(mean, result_type="DOUBLE"))
    assert "is deterministic" not in info(tables, "extended")
    assert "is deterministic" in info(tables, "EXTENDED extended")


@pytest.mark.parametrize(
    "name", ["function", "function;", "`function`", "EXTENDED function", "function.function"]
)
def test_describe_accepts_table_named_function(tables, name):
    tables.execute_sql("CREATE DATABASE function")
    tables.execute_sql("USE function")
    tables.execute_sql("CREATE VIEW function AS SELECT 1 AS id")
    assert [row[0] for row in rows_of(tables, f"DESCRIBE {name}")] == ["id"]


def test_describe_function_works_in_read_only_mode(tables):
    with read_only_scope():
        assert info(tables, "SUM")["kind"] == "AGGREGATE"
