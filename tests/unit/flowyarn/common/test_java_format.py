import datetime
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.java_format import java_float, java_formatter, to_java_string
from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import LocalTimeTypeInfo, Types
from flowyarn.common.types import Row, RowKind

LOCAL = LocalTimeTypeInfo(LocalTimeTypeInfo.TimeType.LOCAL_DATE_TIME)


@pytest.mark.parametrize(
    ("value", "type_info", "text"),
    [
        (None, None, "null"),
        (True, None, "true"),
        (5, Types.INT(), "5"),
        ("a", Types.STRING(), "a"),
        (Row("a", 1), None, "+I[a, 1]"),
        (Row.of_kind(RowKind.UPDATE_BEFORE, None), None, "-U[null]"),
        (Row.of_kind(RowKind.UPDATE_AFTER, 1), None, "+U[1]"),
        (Row.of_kind(RowKind.DELETE, 1), None, "-D[1]"),
        (("a", 1), Types.TUPLE([Types.STRING(), Types.INT()]), "(a,1)"),
        (("a", 1), Types.ROW([Types.STRING(), Types.INT()]), "+I[a, 1]"),
        ([1, None], Types.LIST(Types.INT()), "[1, null]"),
        ({"a": 1, "b": None}, Types.MAP(Types.STRING(), Types.INT()), "{a=1, b=null}"),
        (b"\x01\xff", Types.PRIMITIVE_ARRAY(Types.BYTE()), "[1, -1]"),
        (0.1, Types.DOUBLE(), "0.1"),
        (0.10000000149011612, Types.FLOAT(), "0.1"),
        ([1.100000023841858], Types.PRIMITIVE_ARRAY(Types.FLOAT()), "[1.1]"),
        ((Row(1.5),), Types.TUPLE([Types.ROW([Types.FLOAT()])]), "(+I[1.5])"),
        (Decimal("1.10"), Types.BIG_DEC(), "1.10"),
        (datetime.date(2020, 1, 2), Types.SQL_DATE(), "2020-01-02"),
        (datetime.time(1, 2, 3, 4), Types.SQL_TIME(), "01:02:03"),
        (datetime.datetime(2020, 1, 2, 3), Types.SQL_TIMESTAMP(), "2020-01-02 03:00:00.0"),
        (datetime.datetime(2020, 1, 2, 3, 0, 0, 120_000), None, "2020-01-02 03:00:00.12"),
        (datetime.datetime(2020, 1, 2, 3), LOCAL, "2020-01-02T03:00"),
        (datetime.datetime(2020, 1, 2, 3, 0, 1, 120_000), LOCAL, "2020-01-02T03:00:01.120"),
        (Instant(0, 5_000_000), Types.INSTANT(), "1970-01-01T00:00:00.005Z"),
        (Instant(-1, 0), None, "1969-12-31T23:59:59Z"),
    ],
)
def test_to_java_string_matches_java_output(value, type_info, text):
    assert to_java_string(value, type_info) == text


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.0, "0.0"), (-0.0, "-0.0"), (1.0, "1.0"), (-2.5, "-2.5"), (100.0, "100.0"),
        (123.456, "123.456"), (0.001, "0.001"), (9.99e-4, "9.99E-4"), (1e-5, "1.0E-5"),
        (9_999_999.0, "9999999.0"), (1e7, "1.0E7"), (1.5e10, "1.5E10"), (1e100, "1.0E100"),
        (float("nan"), "NaN"), (float("inf"), "Infinity"), (float("-inf"), "-Infinity"),
    ],
)  # fmt: skip
def test_java_float_matches_java_double_format(value, text):
    assert java_float(value) == text


FIELDS = {
    "s": (Types.STRING(), st.text(max_size=3)),
    "l": (Types.LONG(), st.integers() | st.booleans()),
    "d": (Types.DOUBLE(), st.floats() | st.integers(0, 5)),
    "f": (Types.FLOAT(), st.floats(width=32)),
    "a": (Types.LIST(Types.INT()), st.lists(st.integers(), max_size=2)),
}


@given(st.lists(st.sampled_from("sldfa"), max_size=3), st.booleans(), st.data())
def test_batch_formatting_matches_per_record_formatting(letters, nullable, data):
    types = [FIELDS[letter][0] for letter in letters]
    values = [FIELDS[letter][1] | (st.none() if nullable else st.nothing()) for letter in letters]
    tuples = data.draw(st.lists(st.tuples(*values), max_size=4))
    kinds = st.sampled_from([RowKind.INSERT, RowKind.INSERT, RowKind.DELETE])
    for type_info, records in (
        (Types.TUPLE(types), tuples),
        (Types.ROW(types), [Row.of_kind(data.draw(kinds), *values) for values in tuples]),
        (Types.ROW(types), tuples),
        (None, tuples),
    ):
        expected = [to_java_string(record, type_info) for record in records]
        assert java_formatter(type_info)(records) == expected


def test_records_that_do_not_match_the_declared_type_are_still_formatted():
    pair = java_formatter(Types.TUPLE([Types.STRING(), Types.INT()]))
    assert pair([("a", 1), None, ("b",), "x"]) == ["(a,1)", "null", "(b)", "x"]
    assert pair([]) == []
