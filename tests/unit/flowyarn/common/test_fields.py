import operator
import typing

import pyarrow as pa
import pytest

from flowyarn.common.fields import (
    column_indices,
    getter,
    has_field,
    reader,
    selected_timestamp_field,
    taken_field,
)
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import ProgramError


class Pair(typing.NamedTuple):
    left: int
    right: int


class Reading:
    def __init__(self, name):
        self.name = name


@pytest.mark.parametrize(
    ("fields", "record", "expected"),
    [
        ((1,), ("a", "b"), "b"),
        ((1, 0), ("a", "b"), ("b", "a")),
        ((0,), Row(5, 6), 5),
        ((0,), ["x"], "x"),
        (("age",), Row(name="x", age=3), 3),
        (("name", 1), Row(name="x", age=3), ("x", 3)),
        (("f1",), Row(5, 6), 6),
        (("f1",), ("a", "b"), "b"),
        (("k",), {"k": 1}, 1),
        (("right",), Pair(1, 2), 2),
        (("name",), Reading("r"), "r"),
        (("*",), 7, 7),
    ],
)
def test_record_fields_are_extracted_by_position_or_by_name(fields, record, expected):
    assert getter(fields)(record) == expected


@pytest.mark.parametrize(
    ("field", "record"), [(2, ("a", "b")), (0, 7), ("f2", ("a", "b")), ("x", Row(name=1)), ("x", 7)]
)
def test_batch_field_extraction_error_shows_the_missing_field_and_the_record(field, record):
    with pytest.raises(ProgramError) as raised:
        reader((field,))([record])
    assert raised.value.message == f"a record has no field {field!r}: {record!r}"


@pytest.mark.parametrize(
    ("fields", "records"),
    [
        ((1,), [("a", "b"), ["c", "d"]]),
        ((1, 0), [("a", "b"), ("c", "d")]),
        (("age",), [Row(name="x", age=3), Row(age=4, name="y")]),
        (("name", 1), [Row(name="x", age=3), Row(name="y", age=4)]),
        (("f1",), [Row(5, 6), Row(7, 8)]),
        (("f1",), [("a", "b")]),
        (("k",), [{"k": 1}, {"k": 2}]),
        (("right", "f0"), [Pair(1, 2)]),
        (("name",), [Reading("r"), Reading("s")]),
        (("name",), [Reading("r"), {"name": 1}]),
        (("*",), [7, 8]),
    ],
)
def test_batch_field_extraction_matches_per_record_extraction(fields, records):
    assert reader(fields)(records) == [getter(fields)(record) for record in records]


def test_fields_selected_by_position_are_extracted_with_itemgetter():
    assert isinstance(getter((0, 1)), operator.itemgetter)


@pytest.mark.parametrize("record", [Row(a=1), {"a": 1}, Reading("x"), Pair(1, 2)])
def test_missing_field_error_includes_field_name(record):
    with pytest.raises(ProgramError, match="'speed'"):
        getter(("speed",))(record)
    with pytest.raises(ProgramError, match="'speed'"):
        reader(("speed",))([record, record])


def test_field_names_and_positions_are_resolved_to_arrow_column_indices():
    schema = pa.schema([("id", pa.int32()), ("name", pa.string())])
    assert column_indices(schema, ("name", 0, "f1")) == [1, 0, 1]
    for missing in ("speed", 2, "f2", -1):
        with pytest.raises(ProgramError, match="id, name"):
            column_indices(schema, (missing,))


def name_of(record):
    return record["name"]


@pytest.mark.parametrize(
    ("function", "field"),
    [
        (lambda record: record[0], 0),
        (lambda record: record[3], 3),
        (lambda record: record["id"], "id"),
        (name_of, "name"),
        (lambda record: record[0][1], None),
        (lambda record: record[0] + 1, None),
        (lambda record: (record[0], record[1]), None),
        (lambda record: record[0.5], None),
        (lambda record: record[True], None),
        (lambda record: other[0], None),
        (lambda record, two: record[0], None),
        (lambda: 0, None),
        (operator.itemgetter(0), 0),
        (operator.itemgetter("id"), "id"),
        (operator.itemgetter(0, 1), None),
        (str, None),
    ],
)
def test_function_that_only_returns_a_record_field_is_detected(function, field):
    assert taken_field(function) == field


class Assigner:
    def second(self, record, time):
        """Return the record's timestamp."""
        return record[1]

    def later(self, record, time):
        return record[1] + time

    def earlier(self, record, time):
        return time[0]


@pytest.mark.parametrize(
    ("function", "field"),
    [
        (lambda record, time: record["ts"], "ts"),
        (lambda record: record[0], None),
        (lambda record, time: time, None),
        (Assigner().second, 1),
        (Assigner.second, None),
        (Assigner().later, None),
        (Assigner().earlier, None),
        (None, None),
    ],
)
def test_timestamp_assigner_that_only_returns_a_record_field_is_detected(function, field):
    assert selected_timestamp_field(function) == field


@pytest.mark.parametrize(
    ("records", "field", "has"),
    [
        (Types.TUPLE([Types.STRING(), Types.LONG()]), 1, True),
        (Types.TUPLE([Types.STRING()]), 1, False),
        (Types.TUPLE([Types.STRING()]), -1, False),
        (Types.TUPLE([Types.STRING()]), "f0", False),
        (Types.ROW_NAMED(["id"], [Types.STRING()]), "id", True),
        (Types.ROW_NAMED(["id"], [Types.STRING()]), "ts", False),
        (Types.STRING(), 0, False),
        (None, 0, False),
    ],
)
def test_has_field_is_true_only_for_fields_declared_in_the_record_type(records, field, has):
    assert has_field(records, field) is has


other = ("not an argument",)
