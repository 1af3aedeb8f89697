import datetime
from array import array
from decimal import Decimal

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import ExternalTypeInfo, LocalTimeTypeInfo, Types
from flowyarn.common.types import Row, RowKind
from flowyarn.errors import TypeMismatchError
from flowyarn.records.conversion import converter

NAMED = Types.ROW_NAMED(["name", "age"], [Types.STRING(), Types.INT()])
LOCAL_TIME = LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_TIME)
PAIR = Types.TUPLE([Types.STRING(), Types.INT()])


@pytest.mark.parametrize(
    ("type_info", "given_value", "expected"),
    [
        (Types.SHORT(), -32_768, -32_768),
        (Types.INT(), True, 1),
        (Types.INT(), np.int64(5), 5),
        (Types.FLOAT(), 0.1, 0.10000000149011612),
        (Types.FLOAT(), float("inf"), float("inf")),
        (Types.FLOAT(), 16_777_217, 16_777_216.0),
        (Types.FLOAT(), 3, 3.0),
        (Types.DOUBLE(), 3, 3.0),
        (Types.DOUBLE(), np.float32(0.5), 0.5),
        (Types.BOOLEAN(), np.bool_(True), True),
        (Types.STRING(), np.str_("a"), "a"),
        (Types.CHAR(), "x", "x"),
        (Types.BIG_INT(), 10**40, 10**40),
        (Types.BIG_DEC(), 5, Decimal(5)),
        (Types.BIG_DEC(), 0.1, Decimal("0.1")),
        (Types.SQL_DATE(), datetime.datetime(2020, 1, 2, 3), datetime.date(2020, 1, 2)),
        (Types.INSTANT(), Instant(1, 2), Instant(1, 2)),
        (Types.PRIMITIVE_ARRAY(Types.BYTE()), bytearray(b"ab"), b"ab"),
        (Types.PRIMITIVE_ARRAY(Types.BYTE()), [1, -1], b"\x01\xff"),
        (Types.PRIMITIVE_ARRAY(Types.INT()), array("i", [1, 2]), [1, 2]),
        (Types.PRIMITIVE_ARRAY(Types.DOUBLE()), np.array([1.5]), [1.5]),
        (Types.BASIC_ARRAY(Types.SHORT()), (5, None), [5, None]),
        (Types.LIST(Types.LIST(Types.BYTE())), [(100,), []], [[100], []]),
        (Types.MAP(Types.STRING(), Types.DOUBLE()), {"a": 5}, {"a": 5.0}),
        (PAIR, ["a", 5], ("a", 5)),
        (PAIR, Row("a", 1), ("a", 1)),
        (Types.TUPLE([PAIR]), (["a", 1],), (("a", 1),)),
        (NAMED, ("a", 1), Row(name="a", age=1)),
        (NAMED, Row(age=1, name="a"), Row(name="a", age=1)),
        (NAMED, {"name": "a"}, Row(name="a", age=None)),
        (NAMED, Row("a", 2), Row(name="a", age=2)),
        (Types.ROW([Types.INT()]), Row(other=3), Row(f0=3)),
        (ExternalTypeInfo(Types.DOUBLE()), 3, 3.0),
        (LOCAL_TIME, datetime.time(1), datetime.time(1)),
    ],
)  # fmt: skip
def test_values_are_converted_to_declared_type(type_info, given_value, expected):
    convert = converter(type_info)
    for records, expected_records in (
        ([given_value], [expected]),
        ([None, given_value, None], [None, expected, None]),
    ):
        result = convert(records)
        assert repr(result) == repr(expected_records), "values and types must match"
    assert convert([]) == []
    assert convert([None]) == [None]


def test_plain_object_is_converted_to_a_row_by_attribute_name():
    class Person:
        def __init__(self):
            self.name, self.age, self.more = "a", 3, 4

    assert converter(NAMED)([Person()]) == [Row(name="a", age=3)]


@pytest.mark.parametrize(
    ("type_info", "records"),
    [
        (Types.INT(), [1, -5, 2**31 - 1]),
        (Types.LONG(), [2**63 - 1]),
        (Types.STRING(), ["a", None]),
        (Types.DOUBLE(), [0.1]),
        (Types.FLOAT(), [0.5, 0.25]),
        (PAIR, [("a", 1), ("b", 2)]),
        (NAMED, [Row(name="a", age=1)]),
        (Types.LIST(Types.INT()), [[1], [2, 3]]),
        (Types.MAP(Types.STRING(), Types.INT()), [{"a": 1}]),
        (Types.TUPLE([]), [(), ()]),
    ],
)
def test_conforming_records_are_returned_without_copy(type_info, records):
    assert converter(type_info)(records) is records


def test_values_declared_as_pickled_byte_array_are_not_converted():
    assert converter(Types.PICKLED_BYTE_ARRAY()) is None
    assert converter(Types.TUPLE([Types.PICKLED_BYTE_ARRAY()]))([(object,)]) == [(object,)]


@pytest.mark.parametrize(
    ("type_info", "records", "words"),
    [
        (Types.INT(), [1, "two"], ["'two'", "str", "Integer", "record 1"]),
        (Types.INT(), [1.5], ["1.5", "float", "Integer"]),
        (Types.STRING(), [1], ["1 (int)", "String"]),
        (Types.STRING(), [b"x"], ["bytes", "String"]),
        (Types.DOUBLE(), ["1.5"], ["'1.5'", "Double"]),
        (Types.BOOLEAN(), [1], ["1 (int)", "Boolean"]),
        (Types.CHAR(), ["ab"], ["'ab'", "Char"]),
        (Types.SQL_TIMESTAMP(), [datetime.date(2020, 1, 1)], ["date", "timestamp"]),
        (Types.SQL_DATE(), ["2020-01-01"], ["str", "date"]),
        (PAIR, [("a", 1), ("b", "x")], ["'x'", "f1", "Integer", "record 1"]),
        (PAIR, [("a", 1, 2)], ["TupleTypeInfo(String, Integer)"]),
        (PAIR, [None, 5], ["5 (int)", "record 1"]),
        (NAMED, [Row(name="a", age="b")], ["in age", "'b'", "Integer"]),
        (NAMED, [Row(name="a", years=1)], ["years", "RowTypeInfo(name: String, age: Integer)"]),
        (NAMED, [{"name": "a", "years": 1}], ["years"]),
        (NAMED, [5], ["5 (int)"]),
        (Types.LIST(Types.INT()), [[1], [], [2, "x"]], ["[1]", "'x'", "record 2"]),
        (Types.LIST(Types.INT()), ["ab"], ["'ab'", "ListTypeInfo<Integer>"]),
        (Types.MAP(Types.STRING(), Types.INT()), [{"a": "b"}], ["'b'", "Integer"]),
        (Types.LIST(PAIR), [[("a", 1), ("b", "x")]], ["[1].f1", "'x'"]),
        (Types.BIG_INT(), [1.5], ["1.5"]),
        (Types.PRIMITIVE_ARRAY(Types.BYTE()), ["ab"], ["byte[]"]),
    ],
)
def test_type_mismatch_error_includes_the_value_its_position_and_the_type(
    type_info, records, words
):
    with pytest.raises(TypeMismatchError) as caught:
        converter(type_info)(records)
    for word in words:
        assert word in str(caught.value)


def test_conversion_preserves_row_kind():
    rows = converter(NAMED)([Row.of_kind(RowKind.DELETE, "a", 1), Row("b", 2)])
    assert [row.get_row_kind() for row in rows] == [RowKind.DELETE, RowKind.INSERT]


def test_conversion_does_not_mutate_input():
    given_row = Row("a", 2)
    given_list = [2]
    converter(NAMED)([given_row])
    converter(Types.LIST(Types.DOUBLE()))([given_list])
    assert given_row == Row("a", 2)
    assert repr(given_list) == "[2]"


@pytest.mark.parametrize(
    ("type_info", "record", "words"),
    [
        (Types.BYTE(), 128, ["128", "Byte"]),
        (Types.SHORT(), 43_878, ["43878", "Short"]),
        (Types.INT(), 3_000_000_000, ["3000000000", "Integer", "Types.LONG()"]),
        (Types.INT(), np.int64(2**40), ["1099511627776", "Integer"]),
        (Types.LONG(), 2**63, ["9223372036854775808", "Long", "Types.BIG_INT()"]),
        (Types.FLOAT(), 1e300, ["1e+300", "Float", "Types.DOUBLE()"]),
        (Types.DOUBLE(), 10**400, ["Double"]),
        (PAIR, ("a", 2**31), ["2147483648 in f1", "Integer"]),
        (NAMED, Row("a", -(2**31) - 1), ["-2147483649 in age"]),
        (Types.LIST(Types.BYTE()), [1, 200], ["200 in [1]"]),
        (Types.PRIMITIVE_ARRAY(Types.BYTE()), [300], ["[300]"]),
        (Types.MAP(Types.STRING(), Types.SHORT()), {"a": 43_878}, ["43878"]),
        (Types.ROW_NAMED(["of"], [NAMED]), Row(Row("a", 2**31)), ["in of.age"]),
    ],
)
def test_out_of_range_number_is_rejected(type_info, record, words):
    for records in ([record], [None, record]):
        with pytest.raises(TypeMismatchError) as caught:
            converter(type_info)(records)
        assert all(word in str(caught.value) for word in words), str(caught.value)


@given(st.lists(st.integers() | st.none()))
def test_int_conversion_keeps_32_bit_values_and_rejects_larger_ones(values):
    if all(value is None or -(2**31) <= value < 2**31 for value in values):
        assert converter(Types.INT())(values) == values
    else:
        with pytest.raises(TypeMismatchError):
            converter(Types.INT())(values)


@given(st.lists(st.floats(allow_nan=False, width=32) | st.floats(-1e38, 1e38)))
def test_float_conversion_matches_numpy_float32(values):
    assert converter(Types.FLOAT())(values) == [float(np.float32(v)) for v in values]


@given(st.lists(st.tuples(st.text(), st.integers(-(2**31), 2**31 - 1)) | st.none()))
def test_conversion_is_idempotent(records):
    convert = converter(PAIR)
    once = convert(records)
    assert convert(once) == once == records
