"""Tests for mapping the fields of a stream to table columns."""

import pytest

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.expressions import col, lit
from flowyarn.table.session.stream_fields import stream_columns
from flowyarn.table.sql.unparse import written

FIELDS = [
    RowField("a", DataTypes.STRING()),
    RowField("b", DataTypes.INT()),
    RowField("ts", DataTypes.BIGINT()),
]
VALUE = [RowField("f0", DataTypes.INT())]


def columns(fields, *expressions):
    mapped = stream_columns(fields, expressions, is_composite=fields is FIELDS)
    return [f"{column.name} {written(column.expression).replace('`', '')}" for column in mapped]


@pytest.mark.parametrize(
    ("expressions", "expected"),
    [
        ([col("b"), col("a")], ["b b", "a a"]),
        ([col("b").alias("a"), col("a").alias("b"), col("a")], None),
        ([col("b").alias("a"), col("a").alias("b")], ["a b", "b a"]),
        ([col("a"), col("ts").rowtime], ["a a", "ts $timestamp"]),
        ([col("t").rowtime, col("p").proctime, col("b")], ["t $timestamp", "p PROCTIME()", "b b"]),
        ([col("ts").rowtime.alias("at"), col("b")], ["at $timestamp", "b b"]),
        ([col("x"), col("y")], ["x a", "y b"]),
        ([col("x"), col("y"), col("z").rowtime], ["x a", "y b", "z $timestamp"]),
        ([col("x"), col("y"), col("z"), col("t").rowtime], ["x a", "y b", "z ts", "t $timestamp"]),
        # A matching time attribute name alone does not enable mapping by name.
        ([col("x"), col("ts").rowtime], None),
        ([col("x"), col("y"), col("ts").rowtime], ["x a", "y b", "ts $timestamp"]),
    ],
)
def test_fields_are_mapped_by_name_or_by_position(expressions, expected):
    if expected is None:
        with pytest.raises(ProgramError):
            columns(FIELDS, *expressions)
    else:
        assert columns(FIELDS, *expressions) == expected


def test_single_column_of_a_stream_of_atomic_values_can_be_given_any_name():
    expressions = col("t").rowtime, col("n"), col("p").proctime
    assert columns(VALUE, *expressions) == ["t $timestamp", "n f0", "p PROCTIME()"]
    with pytest.raises(ProgramError, match="no field for 'm'"):
        columns(VALUE, col("n"), col("m"))


@pytest.mark.parametrize(
    ("expressions", "message"),
    [
        ([col("a"), col("x")], "no field 'x'"),
        ([col("aa").alias("x")], "no field 'aa'.*did you mean a"),
        ([col("w"), col("x"), col("y"), col("z")], "no field for 'z'"),
        ([col("a").rowtime, col("b")], "'a', which is STRING and not a time type"),
        ([col("a"), col("ts").proctime], "would replace the field 'ts'"),
        ([col("x"), col("p").proctime], "would replace the field 'b'"),
        ([col("a"), col("x").rowtime.alias("y")], "no field 'x'"),
        ([col("a"), col("a")], "duplicate column name 'a'"),
        ([col("a"), col("r").rowtime, col("s").rowtime], "at most one event time"),
        ([col("a") + lit(1)], "a field of the stream or a time attribute"),
        ([col("*")], "a field of the stream or a time attribute"),
    ],
)
def test_invalid_field_mapping_raises_descriptive_error(expressions, message):
    with pytest.raises(ProgramError, match=f"(?s){message}"):
        columns(FIELDS, *expressions)
