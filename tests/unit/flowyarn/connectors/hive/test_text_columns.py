"""Tests that Hive text files are parsed into the same column values as in Hive."""

from __future__ import annotations

import datetime
from decimal import Decimal
from typing import Any

import pytest

from flowyarn.connectors.hive.text_columns import SEPARATORS, TextColumns, TextLayout
from flowyarn.connectors.hive.types import data_type
from flowyarn.records.data_types import RowField


def read(lines: str, *types: str, layout: TextLayout | None = None) -> list[list[Any]]:
    """Parse lines into columns, using `|` as the default field delimiter."""
    layout = layout or TextLayout(("|", *SEPARATORS[1:]))
    fields = []
    for index, text in enumerate(types):
        kind = data_type(text)
        assert kind is not None
        fields.append(RowField(f"c{index}", kind))
    names = [field.name for field in fields]
    rows, columns = TextColumns(fields, layout).read(lines.encode(), names)
    assert {len(column) for column in columns.values()} == {rows}
    return [columns[name].to_pylist() for name in names]


def test_missing_fields_are_null_and_extra_fields_are_ignored() -> None:
    assert read("1|a|x\n2\n\n", "int", "string") == [[1, 2, None], ["a", None, None]]


@pytest.mark.parametrize(
    ("kind", "strings", "values"),
    [
        ("tinyint", ["127", "128", "-128", "+5", "x", ""], [127, None, -128, 5, None, None]),
        ("bigint", ["9223372036854775807", "9223372036854775808", "1.5"], [2**63 - 1, None, None]),
        ("double", ["1e3", ".5", "abc"], [1000.0, 0.5, None]),
        ("boolean", ["TRUE", "false", "1"], [True, False, None]),
        ("decimal(4,2)", ["1.235", "99.99", "100"], [Decimal("1.24"), Decimal("99.99"), None]),
        ("date", ["2026-12-21", "2026-02-30"], [datetime.date(2026, 12, 21), None]),
        (
            "timestamp",
            ["2026-12-21 10:11:12.123456789", "2026-12-21", "2026-12-21 10:11:12"],
            [
                datetime.datetime(2026, 12, 21, 10, 11, 12, 123456),
                None,
                datetime.datetime(2026, 12, 21, 10, 11, 12),
            ],
        ),
        ("varchar(3)", ["abcd", "ä"], ["abc", "ä"]),
        ("binary", ["AP8=", "no base64!"], [b"\0\xff", b"no base64!"]),
        ("array<int>", ["1\x022", "", "\\N", "\\N\x023"], [[1, 2], [], None, [None, 3]]),
        ("map<string,int>", ["a\x031\x02b\x032", "a"], [[("a", 1), ("b", 2)], [("a", None)]]),
        ("struct<x:int,y:array<int>>", ["1\x022\x033"], [{"x": 1, "y": [2, 3]}]),
    ],
)
def test_values_are_parsed_like_hive(kind: str, strings: list[str], values: list[Any]) -> None:
    assert read("".join([f"{text}\n" for text in strings]), kind) == [values]


def test_escaped_characters_are_unescaped() -> None:
    layout = TextLayout((",", *SEPARATORS[1:]), escape="\\")
    assert read("a\\,b,c\\\\\n", "string", "string", layout=layout) == [["a,b"], ["c\\"]]
