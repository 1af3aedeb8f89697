"""Tests that vectorized and row-by-row evaluation produce the same results."""

from __future__ import annotations

import datetime
import math

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.errors import SqlError
from flowyarn.records.arrow import columns_from_rows, rows_from_columns
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.records.sql_types import record_type
from flowyarn.table import StreamTableEnvironment
from flowyarn.table.binder.expression_binder import ExpressionBinder
from flowyarn.table.binder.scope import Scope
from flowyarn.table.plan.expressions import Constant
from flowyarn.table.plan.relations import LogicalValues
from flowyarn.table.plan.windows import Windows, window_fields
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.operators.windows import WindowAssignment
from flowyarn.table.sql.statements import parse_expression
from flowyarn.table.sql.tokens import SqlText

TYPES = {
    "i": DataTypes.INT(),
    "l": DataTypes.BIGINT(),
    "d": DataTypes.DOUBLE(),
    "s": DataTypes.STRING(),
    "b": DataTypes.BOOLEAN(),
    "t": DataTypes.TIMESTAMP(3),
}
RELATION = LogicalValues(tuple([RowField(*item) for item in TYPES.items()]), ())

#: Expressions that have a vectorized implementation.
ON_COLUMNS = [
    "i + 1", "i * CAST(0.908 AS DOUBLE)", "l > CAST('3' AS INT)",
    "i * i", "i - l", "l / 7", "i / l", "d * 2", "d / i", "i + d", "l + 0.5e0",
    "i = l", "i < 5", "d >= i", "s = 'ab'", "s <> 'b'", "s < 'b'", "b AND i > 0", "b OR i > 0",
    "NOT b", "b AND NULL", "s IS NULL", "i IS NOT NULL AND s IS NOT NULL",
    "i BETWEEN -3 AND 3", "CHAR_LENGTH(s)", "UPPER(s)", "LOWER(s)", "s || 'x'",
    "s LIKE 'a%'", "s LIKE '%b_'", "s LIKE '_'", "s NOT LIKE '%é%'", "s LIKE ''", "s LIKE 'ab'",
    "CASE WHEN i > 0 THEN s WHEN b THEN 'b' ELSE 'other' END", "CASE WHEN b THEN i END",
    "CAST(i AS BIGINT)", "CAST(i AS DOUBLE)", "CAST('a' AS STRING)",
    "t < TIMESTAMP '2020-01-01 00:00:00'", "t", "7",
    "TO_TIMESTAMP_LTZ(i, 0)", "TO_TIMESTAMP_LTZ(i * 1000)", "TO_TIMESTAMP_LTZ(l, 3)",
]  # fmt: skip

texts = st.text("aAbBßé€ ", max_size=4)
rows = st.lists(
    st.tuples(
        st.none() | st.integers(-4, 4) | st.sampled_from([-(2**31), 2**31 - 1]),
        st.none() | st.integers(-4, 4) | st.sampled_from([-(2**63), 2**63 - 1]),
        st.none() | st.sampled_from([0.0, -0.0, 1.5, -2.25, 1e300, math.inf, -math.inf, math.nan]),
        st.none() | texts,
        st.none() | st.booleans(),
        st.none() | st.datetimes(datetime.datetime(1900, 1, 1), datetime.datetime(2200, 1, 1)),
    ),
    min_size=1,
    max_size=20,
)


def bound(text: str):
    functions = StreamTableEnvironment.create()._catalogs
    binder = ExpressionBinder(SqlText(text), RELATION, Scope.of(RELATION), functions)
    return binder.bind(parse_expression(text))


CALCULATIONS = {text: Calculation(None, (bound(text),)) for text in ON_COLUMNS}
FILTERS = {
    text: Calculation(bound(text), tuple(RELATION.references()))
    for text in ("i > 0", "b", "s = 'ab' OR i = 1", "NOT (i = l AND b)", "d > 1")
}


def outcome(make) -> str:
    """Return the repr of the result, or the type name of the arithmetic error raised."""
    try:
        return repr(make())
    except ArithmeticError as error:
        return type(error).__name__


@pytest.mark.extended
@settings(max_examples=60, deadline=None)
@given(rows=rows)
def test_vectorized_evaluation_matches_row_evaluation(rows: list[tuple]) -> None:
    batch = columns_from_rows(rows, record_type(TYPES.values()))
    rows = rows_from_columns(batch, record_type(TYPES.values()))
    for text, calculation in (CALCULATIONS | FILTERS).items():
        assert calculation.knows_columns, text
        check(text, calculation, rows, batch)


def check(text: str, calculation: Calculation, rows: list[tuple], batch: pa.RecordBatch) -> None:
    try:
        columns, mask = calculation.of_columns(batch)
    except SqlError as error:
        with pytest.raises(SqlError, match=error.message):
            calculation.project(rows)
        return
    if calculation.passes is not None:
        expected_kept = [bool(passes) for passes in calculation.passes(rows)]
        assert mask.to_pylist() == expected_kept, text
        rows = [row for row, keep in zip(rows, expected_kept, strict=True) if keep]
    expected = outcome(lambda: calculation.project(rows))
    assert repr(rows_from_columns(columns, calculation.output_type)) == expected, text


@given(
    windows=st.sampled_from(
        [
            Windows("TUMBLE", 5_000, 5_000),
            Windows("TUMBLE", 5_000, 5_000, offset_ms=1_200),
            Windows("HOP", 12_000, 4_000),
            Windows("HOP", 10_000, 4_000, offset_ms=-300),
            Windows("HOP", 3_000, 5_000),
            Windows("CUMULATE", 15_000, 5_000, offset_ms=100),
        ]
    ),
    times=st.lists(st.none() | st.integers(-(10**8), 10**8)),
)
def test_vectorized_window_assignment_matches_row_assignment(
    windows: Windows, times: list[int | None]
) -> None:
    epoch = datetime.datetime(1970, 1, 1)
    rows = [
        (n, None if time is None else epoch + datetime.timedelta(microseconds=time), 0)
        for n, time in enumerate(times)
    ]
    number, time = DataTypes.INT(), DataTypes.TIMESTAMP(3)
    given_type = record_type([number, time, number])
    made_type = record_type(
        [number, time, *[field.data_type for field in window_fields(False)], number]
    )
    assignment = WindowAssignment(windows, 1, None, 2, made_type)
    columns, _ = assignment.of_columns(columns_from_rows(rows, given_type))
    assert rows_from_columns(columns, made_type) == assignment.project(rows)


def test_empty_projection_is_not_vectorized() -> None:
    assert not Calculation(None, ()).knows_columns, "a batch without columns has no length"


@pytest.mark.filterwarnings("error::SyntaxWarning")
def test_null_test_of_a_nullable_constant_compiles_without_a_warning() -> None:
    test = bound("i IS NULL").with_operands((Constant(DataTypes.INT(), 1),))
    assert Calculation(None, (test,)).project([()]) == [(False,)]
