"""Tests for the string expression syntax that PyFlink accepted until 1.15."""

from __future__ import annotations

import datetime
from decimal import Decimal
from typing import Any

import pytest

from flowyarn.errors import SqlError
from flowyarn.table import DataTypes, StreamTableEnvironment, Table
from flowyarn.table.expressions import CURRENT_ROW, UNBOUNDED_RANGE, col, lit, row_interval
from flowyarn.table.string_expressions import as_expression, as_expressions
from flowyarn.table.udf import udf
from flowyarn.table.window import Over


@pytest.fixture
def tables() -> StreamTableEnvironment:
    return StreamTableEnvironment.create()


def one_row(tables: StreamTableEnvironment) -> Table:
    return tables.sql_query(
        "SELECT * FROM (VALUES (7, 'Ab', CAST(NULL AS INT), TIMESTAMP '2026-03-04 05:06:07', "
        "ARRAY[3, 4], CAST(ROW(1, 'x') AS ROW<n INT, city STRING>), 9)) "
        "AS t (a, s, nothing, ts, numbers, place, `from`)"
    )


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("a.cast(DOUBLE) / 2", 3.5),
        ("cast(a, string) + 1", "71"),
        ("CAST(a AS LONG) * 1000000000", 7_000_000_000),
        ("a * 1000000000L", 7_000_000_000),
        ("a / 2.0", 3.5),
        ("a + 0.1p", Decimal("7.1")),
        ("-a.abs() - 1", -8),
        ("a === 7 && s !== 'x'", True),
        ("a == 1 || a != 7", False),
        ("a = 7 AND NOT s IS NULL", True),
        ("!(a > 1) || !nothing.isNull", False),
        ("isNotNull(a)", True),
        ('s.lowerCase() + "\'""" + upperCase(s)', "ab'\"AB"),
        ("s.substring(2, 1).charLength", 1),
        ("s.like('A%') && a.in(1, 7) && a.between(7, 8)", True),
        ("(a > 5).?('big', 'low')", "big"),
        ("?(a > 9, 1, nullOf(INT))", None),
        ("ts + 1.hour - 7.seconds", datetime.datetime(2026, 3, 4, 6, 6)),
        ("ts.floor(DAY)", datetime.datetime(2026, 3, 4)),
        ("ts.extract(MONTH)", 3),
        ("dateFormat(ts, 'yyyy')", "2026"),
        ("'2026-01-02'.toDate", datetime.date(2026, 1, 2)),
        ("ts.cast(SQL_DATE)", datetime.date(2026, 3, 4)),
        ("numbers.at(2) + array(5, 6).cardinality()", 6),
        ("place.get('city') + place.get(0) + place.city", "x1x"),
        ("from + 1", 10),
    ],
)
def test_string_expression_returns_expected_value(
    tables: StreamTableEnvironment, text: str, value: Any
) -> None:
    ((actual,),) = one_row(tables).select(text).execute().collect()
    assert (actual, type(actual)) == (value, type(value))


def test_aliases_and_column_ranges_determine_column_names(tables: StreamTableEnvironment) -> None:
    table = one_row(tables)
    chosen = table.select("a + 1 as end, s.as(t), withColumns(3 to 4), withoutColumns(a to place)")
    assert chosen.get_schema().get_field_names() == ["end", "t", "nothing", "ts", "from"]
    (call,) = as_expressions(["split(s) as (word, length)"])
    assert (call.explicit_name, call.extra_names) == ("word", ("length",))


def test_udf_takes_precedence_over_builtin_function(tables: StreamTableEnvironment) -> None:
    tables.create_temporary_function("upperCase", udf(lambda s: f"{s}!", result_type="STRING"))
    tables.create_temporary_function("addUp", udf(lambda a, b: a + b, result_type="INT"))
    table = one_row(tables).select("upperCase(s), a.addUp(2), addUp(a, 1).sqrt.floor")
    (row,) = table.execute().collect()
    assert tuple(row) == ("Ab!", 9, 2)


@pytest.mark.parametrize(
    ("text", "expression"),
    [
        ("b.sum over w", col("b").sum.over(col("w"))),
        ("b.count.distinct", col("b").count.distinct),
        ("count.distinct(b)", col("b").count.distinct),
        ("1.count", lit(1).count),
        ("b.cast(double).sum0()", col("b").cast(DataTypes.DOUBLE()).sum0),
        ("w.end", col("w").end),
        ("b.desc", col("b").desc),
    ],
)
def test_aggregates_and_windows_written_as_strings_equal_their_table_api_expressions(
    text: str, expression: Any
) -> None:
    assert as_expression(text).node == expression.node


def test_over_window_accepts_string_expressions() -> None:
    old = Over.partition_by("a, b").order_by("ts")
    new = Over.partition_by(col("a"), col("b")).order_by(col("ts"))
    rows = new.preceding(row_interval(2)).following(CURRENT_ROW)
    assert old.preceding("2.rows").following("CURRENT_ROW").alias("w") == rows.alias("w")
    assert old.preceding("unbounded_range").alias("w") == new.preceding(UNBOUNDED_RANGE).alias("w")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a +", r"expected an expression.*column 4\)\na \+\n"),
        ("a b", "expected the end of the text, got 'b'"),
        ("a.cast(NUMBER)", r"unknown type NUMBER \(line 1, column 8\)"),
        ("s + a.between(1)", r"between does not take 1 arguments \(line 1, column 7\)"),
        ("a.isNotNull(1)", "is_not_null does not take 1 arguments"),
        ("a.minutes", "an interval requires an integer literal"),
        ("a.unknown()", "unknown function UNKNOWN"),
    ],
)
def test_invalid_string_expression_raises_sql_error(
    tables: StreamTableEnvironment, text: str, message: str
) -> None:
    with pytest.raises(SqlError, match=message):
        one_row(tables).select(text)
