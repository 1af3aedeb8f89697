import datetime
import pickle

import pytest

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import (
    ExternalTypeInfo,
    LocalTimeTypeInfo,
    RowTypeInfo,
    TupleTypeInfo,
    Types,
    _from_java_type,
)
from flowyarn.common.types import Row, RowKind

ALL = [
    Types.STRING(), Types.BYTE(), Types.BOOLEAN(), Types.SHORT(), Types.INT(), Types.LONG(),
    Types.FLOAT(), Types.DOUBLE(), Types.CHAR(), Types.BIG_INT(), Types.BIG_DEC(), Types.INSTANT(),
    Types.SQL_DATE(), Types.SQL_TIME(), Types.SQL_TIMESTAMP(), Types.PICKLED_BYTE_ARRAY(),
    Types.ROW([Types.INT()]), Types.TUPLE([Types.INT()]), Types.PRIMITIVE_ARRAY(Types.INT()),
    Types.BASIC_ARRAY(Types.STRING()), Types.OBJECT_ARRAY(Types.SQL_DATE()),
    Types.MAP(Types.INT(), Types.STRING()), Types.LIST(Types.INT()),
    LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_DATE), ExternalTypeInfo(Types.INT()),
]  # fmt: skip


@pytest.mark.parametrize("type_info", ALL, ids=str)
def test_type_infos_are_equal_only_if_they_describe_the_same_type(type_info):
    assert [other for other in ALL if other == type_info] == [type_info]
    copy = pickle.loads(pickle.dumps(type_info))
    assert copy == type_info and hash(copy) == hash(type_info)
    assert _from_java_type(type_info.get_java_type_info()) == type_info


@pytest.mark.parametrize(
    ("type_info", "text"),
    [
        (Types.ROW_NAMED(["a", "b"], [Types.INT()] * 2), "RowTypeInfo(a: Integer, b: Integer)"),
        (Types.ROW([Types.STRING(), Types.LONG()]), "RowTypeInfo(String, Long)"),
        (Types.TUPLE([Types.STRING(), Types.INT()]), "TupleTypeInfo(String, Integer)"),
        (Types.LIST(Types.BIG_DEC()), "ListTypeInfo<BigDecimal>"),
        (Types.MAP(Types.CHAR(), Types.BIG_INT()), "MapTypeInfo<Char, BigInteger>"),
        (Types.PRIMITIVE_ARRAY(Types.BYTE()), "PrimitiveArrayTypeInfo<Byte>"),
        (Types.OBJECT_ARRAY(Types.SQL_DATE()), "ObjectArrayTypeInfo<DateTypeInfo>"),
        (Types.PICKLED_BYTE_ARRAY(), "PickledByteArrayTypeInfo"),
        (LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_TIME), "LocalTimeTypeInfo<LOCAL_TIME>"),
    ],
)  # fmt: skip
def test_type_info_str_matches_flink(type_info, text):
    assert str(type_info) == text


def test_row_type_exposes_field_names_and_types():
    row_type = RowTypeInfo([Types.STRING(), Types.INT()], ["a", "b"])
    assert row_type.get_field_names() == ["a", "b"]
    assert row_type.get_field_types() == [Types.STRING(), Types.INT()]
    assert row_type.get_field_index("b") == 1
    assert row_type.get_field_index("c") == -1
    assert RowTypeInfo([Types.INT()]).get_field_names() == ["f0"]
    assert row_type == Types.ROW([Types.STRING(), Types.INT()]), (
        "equality must ignore field names, as in Flink"
    )
    with pytest.raises(ValueError):
        RowTypeInfo([Types.INT()], ["a", "b"])


def test_array_types_reject_unsupported_element_types():
    with pytest.raises(TypeError):
        Types.PRIMITIVE_ARRAY(Types.STRING())
    with pytest.raises(TypeError):
        Types.BASIC_ARRAY(Types.SQL_DATE())


@pytest.mark.parametrize(
    ("type_info", "value", "internal"),
    [
        (Types.SQL_DATE(), datetime.date(1970, 1, 2), 1),
        (Types.SQL_TIME(), datetime.time(0, 0, 1, 5), 1_000_005),
        (Types.SQL_TIMESTAMP(), datetime.datetime(1970, 1, 1, 0, 0, 1, 2), 1_000_002),
        (Types.SQL_TIMESTAMP(), datetime.datetime(1969, 12, 31, 23, 59, 59), -1_000_000),
        (Types.INSTANT(), Instant.of_epoch_milli(1_234), 1_234_000),
        (Types.INT(), 7, 7),
        (Types.SQL_DATE(), None, None),
    ],
)
def test_internal_type_conversion_round_trips(type_info, value, internal):
    assert type_info.to_internal_type(value) == internal
    assert type_info.from_internal_type(internal) == value


@pytest.mark.parametrize(
    "value",
    [Row(a=1, d=datetime.date(1970, 1, 2)), Row(1, datetime.date(1970, 1, 2)),
     (1, datetime.date(1970, 1, 2)), {"a": 1, "d": datetime.date(1970, 1, 2)}],
)  # fmt: skip
def test_rows_convert_to_internal_type(value):
    row_type = Types.ROW_NAMED(["a", "d"], [Types.INT(), Types.SQL_DATE()])
    assert row_type.to_internal_type(value) == (RowKind.INSERT.value, 1, 1)


def test_tuples_convert_to_internal_type():
    tuple_type = TupleTypeInfo([Types.INT(), Types.SQL_DATE()])
    assert tuple_type.to_internal_type((1, datetime.date(1970, 1, 2))) == (1, 1)
    assert tuple_type.need_conversion()
    with pytest.raises(ValueError):
        tuple_type.to_internal_type(5)
