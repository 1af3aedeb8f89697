from __future__ import annotations

from collections import namedtuple
from dataclasses import dataclass

from flowyarn.common.types import Row, RowKind
from flowyarn_engine.operators.records import replace_field, replace_fields

Point = namedtuple("Point", ["x", "y"])


@dataclass
class Reading:
    name: str
    value: float


@dataclass(frozen=True, slots=True)
class Frozen:
    name: str
    value: float


def test_replacing_a_field_in_one_record_works_for_all_record_types() -> None:
    assert replace_field(("a", 1, 2), 1, 9) == ("a", 9, 2)
    assert replace_field(("a", 1), "f1", 9) == ("a", 9)
    assert replace_field(["a", 1], 1, 9) == ["a", 9]
    assert replace_field({"n": 1}, "n", 9) == {"n": 9}
    assert replace_field(Point(1, 2), "y", 9) == Point(1, 9)
    assert replace_field(Point(1, 2), 0, 9) == Point(9, 2)
    for kind in (Reading, Frozen):
        assert replace_field(kind("a", 1.0), "value", 9.0) == kind("a", 9.0)


def test_replacing_a_field_returns_a_copy_with_the_same_field_names_and_row_kind() -> None:
    row = Row(word="a", n=1)
    row.set_row_kind(RowKind.UPDATE_AFTER)
    changed = replace_field(row, "n", 9)
    assert changed._fields == ["word", "n"] and changed.get_row_kind() is RowKind.UPDATE_AFTER
    assert (changed[1], row[1]) == (9, 1)


def test_replacing_a_field_in_a_list_of_tuples_sets_one_new_value_per_tuple() -> None:
    assert replace_fields([("a", 1), ("b", 2)], 1, [8, 9]) == [("a", 8), ("b", 9)]
    assert replace_fields([("a", 1, 0), ("b", 2, 0)], -2, [8, 9]) == [("a", 8, 0), ("b", 9, 0)]


def test_replacing_a_field_in_a_list_of_records_works_for_all_record_types() -> None:
    rows = [Row.of_kind(RowKind.DELETE, word="a", n=1), Row(n=2, word="b")]
    assert replace_fields(rows, "n", [8, 9]) == [
        Row.of_kind(RowKind.DELETE, word="a", n=8),
        Row(n=9, word="b"),
    ]
    assert rows[0][1] == 1
    for records, field in (
        ([Point(1, 2), Point(3, 4)], "y"),
        ([Reading("a", 1.0), Reading("b", 2.0)], "value"),
        ([{"n": 1}, {"n": 2}], "n"),
        ([["a", 1], ["b", 2]], "f1"),
        ([Row(5, 6), Row(7, 8)], "f1"),
        ([("a", 1), ["b", 2]], 1),
    ):
        single = [replace_field(record, field, 9.0) for record in records]
        changed = replace_fields(records, field, [9.0, 9.0])
        assert changed == single and list(map(type, changed)) == list(map(type, records))
    assert replace_fields([], "n", []) == []
