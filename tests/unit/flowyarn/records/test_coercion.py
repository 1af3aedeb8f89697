"""Tests for coercing loosely typed elements that PyFlink accepts."""

from __future__ import annotations

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row, RowKind
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import TypeMismatchError
from flowyarn.records.coercion import coerced


class Sensor:
    def __init__(self):
        self.id = "s1"
        self.ts = 5


TEXT = Types.STRING()
TEXTS = Types.MAP(TEXT, TEXT)


@pytest.mark.parametrize(
    ("value", "type_info", "expected"),
    [
        ({"url": "/v3", "status": 200}, TEXTS, {"url": "/v3", "status": "200"}),
        ((1, Sensor()), Types.TUPLE([Types.INT(), TEXTS]), (1, {"id": "s1", "ts": "5"})),
        ([True, None], Types.LIST(TEXT), ["true", None]),
        ((1.0, 2), Types.ROW([TEXT, Types.INT()]), ("1.0", 2)),
        (Row(a=1), Types.ROW_NAMED(["a"], [TEXT]), Row(a="1")),
        ("x", Types.INT(), "x"),
        (3, TEXTS, 3),
    ],
)
def test_values_are_coerced_to_strings_and_maps(value, type_info, expected):
    assert coerced(value, type_info) == expected


def test_coercion_preserves_row_kind():
    deleted = Row(1)
    deleted.set_row_kind(RowKind.DELETE)
    assert coerced(deleted, Types.ROW([TEXT])).get_row_kind() is RowKind.DELETE


def test_coercion_error_includes_the_index_of_the_invalid_element():
    env = StreamExecutionEnvironment.get_execution_environment()
    pair = Types.TUPLE([TEXT, Types.INT()])
    assert env.from_collection([(1, 2)], pair).get_type() == pair
    with pytest.raises(TypeMismatchError, match="element 1 of the collection"):
        env.from_collection([("a", 2), (3, "four")], pair)
