import datetime
import math
import pickle
from decimal import Decimal

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import NO_TIMESTAMP, Instant
from flowyarn.common.typeinfo import ExternalTypeInfo, LocalTimeTypeInfo, Types
from flowyarn.common.types import Row, RowKind
from flowyarn.errors import TypeMismatchError
from flowyarn.records.arrow import (
    arrow_schema,
    cast_column,
    columns_from_rows,
    milliseconds_of,
    rows_from_columns,
    values_of,
)
from flowyarn.records.batch import RecordBatch


def integers(bits):
    return st.integers(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)


TIMES = st.times().map(lambda time: time.replace(fold=0))
MOMENTS = st.datetimes().map(lambda moment: moment.replace(fold=0))
TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=4)
BASIC = [
    (Types.STRING(), TEXT),
    (Types.BYTE(), integers(8)),
    (Types.BOOLEAN(), st.booleans()),
    (Types.SHORT(), integers(16)),
    (Types.INT(), integers(32)),
    (Types.LONG(), integers(64)),
    (Types.FLOAT(), st.floats(width=32, allow_nan=False)),
    (Types.DOUBLE(), st.floats(allow_nan=False)),
    (Types.CHAR(), st.characters(exclude_categories=["Cs"])),
    (Types.BIG_INT(), st.integers()),
    (Types.BIG_DEC(), st.decimals(allow_nan=False, allow_infinity=False)),
    (Types.INSTANT(), st.builds(Instant, integers(60), st.integers(0, 10**9 - 1))),
    (Types.SQL_DATE(), st.dates()),
    (Types.SQL_TIME(), TIMES),
    (Types.SQL_TIMESTAMP(), MOMENTS),
    (LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_DATE), st.dates()),
    (LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_TIME), TIMES),
    (LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_DATE_TIME), MOMENTS),
    (Types.PICKLED_BYTE_ARRAY(), st.sampled_from([{1}, "x", 5, (1, "a"), 2**80])),
    (Types.PRIMITIVE_ARRAY(Types.BYTE()), st.binary(max_size=3)),
]


def nested(inner):
    def build(pair):
        type_info, values = pair
        nullable = values | st.none()
        pairs = st.tuples(nullable, nullable)
        return st.sampled_from(
            [
                (Types.LIST(type_info), st.lists(nullable, max_size=3)),
                (Types.OBJECT_ARRAY(type_info), st.lists(nullable, max_size=3)),
                (Types.TUPLE([type_info, type_info]), pairs),
                (
                    Types.ROW_NAMED(["a", "b"], [type_info, Types.INT()]),
                    st.builds(lambda a, b: Row(a=a, b=b), nullable, integers(32) | st.none()),
                ),
                (Types.MAP(Types.STRING(), type_info), st.dictionaries(TEXT, nullable, max_size=2)),
                (ExternalTypeInfo(type_info), values),
            ]
        )

    return inner.flatmap(build)


TYPED = st.recursive(st.sampled_from(BASIC), nested, max_leaves=3)


@pytest.mark.extended(except_for=["String-*", "Boolean-*", "Byte-*", "Short-*"])
@pytest.mark.parametrize(("type_info", "values"), BASIC, ids=lambda v: str(v)[:40])
def test_basic_values_round_trip(type_info, values):
    @settings(max_examples=30)
    @given(st.lists(values | st.none(), max_size=10))
    def survive(records):
        columns = columns_from_rows(records, type_info)
        assert columns.schema == arrow_schema(type_info)
        assert repr(rows_from_columns(columns, type_info)) == repr(records)

    survive()


@settings(max_examples=60)
@given(st.data())
def test_nested_values_round_trip(data):
    type_info, values = data.draw(TYPED)
    while isinstance(type_info, ExternalTypeInfo):
        type_info = type_info._type_info
    records = data.draw(st.lists(values, max_size=5))
    columns = columns_from_rows(records, type_info)
    assert rows_from_columns(columns, type_info) == records
    # Batches are sent in Arrow IPC format and may be sliced.
    sliced = columns.slice(1)
    assert rows_from_columns(sliced, type_info) == records[1:]


def test_nested_external_type_info_is_converted_like_the_type_it_wraps():
    type_info = Types.LIST(ExternalTypeInfo(Types.BIG_INT()))
    assert rows_from_columns(columns_from_rows([[2**70]], type_info), type_info) == [[2**70]]


def test_row_tuple_and_scalar_types_map_to_arrow_schemas():
    row = Types.ROW_NAMED(["w", "n"], [Types.STRING(), Types.LONG()])
    assert arrow_schema(row) == pa.schema([("w", pa.string()), ("n", pa.int64())])
    assert arrow_schema(Types.TUPLE([Types.INT()])) == pa.schema([("f0", pa.int32())])
    assert arrow_schema(Types.INT()) == pa.schema([("f0", pa.int32())])
    batch = pa.RecordBatch.from_pydict({"w": ["a", None], "n": [1, None]})
    assert rows_from_columns(batch, row) == [Row(w="a", n=1), Row(w=None, n=None)]


def test_row_types_that_compare_equal_keep_their_own_field_names_in_arrow_schemas():
    ab = Types.ROW_NAMED(["a"], [Types.INT()])
    cd = Types.ROW_NAMED(["c"], [Types.INT()])
    assert ab == cd
    assert arrow_schema(ab).names == ["a"]
    assert arrow_schema(cd).names == ["c"]
    assert (
        pickle.loads(pickle.dumps(ab)).__dict__.keys() == Types.ROW([Types.INT()]).__dict__.keys()
    )


def test_lists_tuples_and_dicts_are_converted_to_the_declared_row_or_tuple_type():
    pair = Types.TUPLE([Types.STRING(), Types.INT()])
    columns = columns_from_rows([["a", 5]], pair)
    assert rows_from_columns(columns, pair) == [("a", 5)]
    named = Types.ROW_NAMED(["a", "b"], [Types.INT(), Types.INT()])
    given_rows = [(1, 2), Row(b=4, a=3), {"a": 5}, Row(6, 7)]
    assert rows_from_columns(columns_from_rows(given_rows, named), named) == [
        Row(a=1, b=2),
        Row(a=3, b=4),
        Row(a=5, b=None),
        Row(a=6, b=7),
    ]


@pytest.mark.parametrize(
    ("type_info", "records", "word"),
    [
        (Types.INT(), ["a"], "'a'"),
        (Types.TUPLE([Types.STRING()]), [(1,)], "1"),
        (Types.ROW([Types.BIG_INT()]), [Row("x")], "'x'"),
        (Types.TUPLE([Types.STRING()]), [("a", "b")], "TupleTypeInfo"),
        (Types.ROW([Types.INT()]), [Row.of_kind(RowKind.DELETE, 1)], "update or delete"),
        (Types.ROW([Types.INT()]), [Row(3_000_000_000)], "3000000000 in f0"),
        (Types.FLOAT(), [1.5, 1e300], "1e\\+300"),
        (Types.TUPLE([Types.LIST(Types.FLOAT())]), [([1e300],)], r"in f0\[0\]"),
        (Types.ROW([Types.MAP(Types.STRING(), Types.FLOAT())]), [Row({"a": -1e300})], "-1e"),
    ],
)
def test_records_that_do_not_match_the_declared_type_are_rejected(type_info, records, word):
    with pytest.raises(TypeMismatchError, match=word):
        columns_from_rows(records, type_info)


def test_infinity_round_trips_as_float():
    values = [float("inf"), 1.5, None]
    assert rows_from_columns(columns_from_rows(values, Types.FLOAT()), Types.FLOAT()) == values


@pytest.mark.parametrize(
    ("column", "target_type"),
    [
        (pa.array([3_000_000_000]), pa.int32()),
        (pa.array([1e300]), pa.float32()),
        (pa.array([[1.5], [-1e300]]), pa.list_(pa.float32())),
        (pa.array([1.5]), pa.int32()),
        (pa.array([2**50], pa.timestamp("s")), pa.timestamp("us")),
    ],
)
def test_cast_column_rejects_overflow_and_truncation(column, target_type):
    with pytest.raises(pa.ArrowInvalid):
        cast_column(column, target_type)


def test_cast_column_accepts_values_in_range():
    assert cast_column(pa.array([2**53 + 1]), pa.float64()).to_pylist() == [2.0**53]
    nanos = pa.array([1_234], pa.timestamp("ns"))
    assert cast_column(nanos, pa.timestamp("us")).cast(pa.int64()).to_pylist() == [1]
    endless = pa.array([float("inf")])
    assert cast_column(endless, pa.float32()).to_pylist() == [float("inf")]


def test_decimal_and_timestamp_columns_with_non_default_arrow_types_are_read_correctly():
    batch = pa.RecordBatch.from_pydict({"f0": pa.array([Decimal("1.50")], pa.decimal128(10, 2))})
    assert rows_from_columns(batch, Types.BIG_DEC()) == [Decimal("1.50")]
    moment = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    batch = pa.RecordBatch.from_pydict({"f0": pa.array([moment], pa.timestamp("ms", "UTC"))})
    assert rows_from_columns(batch, Types.INSTANT()) == [Instant(1_577_836_800, 0)]


@pytest.mark.parametrize(
    "column",
    [
        pa.array([1, None, 2**63 - 1]),
        pa.array([1, 2], pa.uint8()),
        pa.array([True, None]),
        pa.array([0.5, None]),
        pa.array(["a", None]),
        pa.array(["a", None], pa.large_string()),
        pa.array([b"a", None]),
        pa.array([datetime.date(2020, 1, 1), None]),
        pa.array([datetime.datetime(2020, 1, 1, 2), None]),
        pa.array([datetime.time(1), None]),
        pa.array([[1], None]),
        pa.array([None, None]),
        pa.array(["a", None, "a"]).dictionary_encode(),
        pa.array([1, 2, None, 4]).slice(1, 2),
        pa.array([], pa.int32()),
    ],
    ids=lambda column: f"{column.type}-{len(column)}",
)
def test_converting_a_column_to_python_values_matches_arrow_to_pylist(column):
    assert repr(values_of(column)) == repr(column.to_pylist())


def test_nan_is_not_null():
    columns = columns_from_rows([math.nan, None], Types.DOUBLE())
    assert columns.column(0).null_count == 1
    assert math.isnan(rows_from_columns(columns, Types.DOUBLE())[0])


def test_record_batch_converts_between_rows_and_columns():
    pair = Types.TUPLE([Types.STRING(), Types.INT()])
    batch = RecordBatch.from_rows([("a", 1), ("b", 2)], type_info=pair)
    copy = RecordBatch.from_columns(batch.columns(), pair)
    assert copy.rows() == [("a", 1), ("b", 2)]
    assert copy.take([1]).rows() == [("b", 2)]
    assert copy.slice(1, 1).rows() == [("b", 2)]


def test_milliseconds_are_rounded_down_before_1970():
    column = pa.array([-1001, -1000, -1, None, 999, 1000], pa.timestamp("us"))
    assert list(milliseconds_of(column)) == [-2, -1, -1, NO_TIMESTAMP, 0, 1]
    column = pa.array([-1_000_001, -1, None, 999_999], pa.timestamp("ns"))
    assert list(milliseconds_of(column)) == [-2, -1, NO_TIMESTAMP, 0]
