"""Tests for converting state values to Arrow columns."""

from __future__ import annotations

import io
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import parquet

from flowyarn.state.columns import Column, plain, to_array
from flowyarn_engine.state.pickled_records import Fields

BIG = 2**63


def column(*batches: list[Any]) -> pa.ChunkedArray:
    """Infer a type from all batches, then convert each batch to a chunk of a column."""
    looked = Column()
    for values in batches:
        looked.observe(values)
    inferred = looked.make()
    return pa.chunked_array([to_array(values, *inferred) for values in batches], inferred[0])


@pytest.mark.parametrize(
    ("values", "kind", "read"),
    [
        ([1, None, 2], "int64", None),
        ([True, 2], "int64", [1, 2]),
        ([1, 2.5], "double", [1.0, 2.5]),
        ([1, BIG], "string", ["1", str(BIG)]),
        ([Decimal("1.50")], "string", ["1.50"]),
        ([b"a"], "binary", None),
        ([date(2026, 1, 2)], "date32[day]", None),
        ([datetime(2026, 1, 2)], "timestamp[us]", None),
        ([datetime(2026, 1, 2, tzinfo=UTC)], "timestamp[us, tz=UTC]", None),
        ([timedelta(1)], "duration[us]", None),
        ([1, "a"], "string", ["1", "a"]),
        ([1, [2]], "string", ["1", "[2]"]),
        ([None], "null", None),
        ([("a", 1)], "struct<f0: string, f1: int64>", [{"f0": "a", "f1": 1}]),
        ([[1], [], [2.5]], "list<item: double>", [[1.0], [], [2.5]]),
        ([{1}], "list<item: int64>", [[1]]),
        ([{"n": 1, "s": "a"}], "struct<n: int64, s: string>", None),
        ([{"a": 1}, {"b": 2}], "map<string, int64>", [[("a", 1)], [("b", 2)]]),
        (
            [{"a": {"x": 1}}, {"b": {"y": 2}, "c": None}],
            "map<string, map<string, int64>>",
            [[("a", [("x", 1)])], [("b", [("y", 2)]), ("c", None)]],
        ),
        ([{}, {}], "map<string, null>", [[], []]),
        ([{1: "a"}], "map<int64, string>", [[(1, "a")]]),
        (
            [{"n": 1}, {"n": 2, "s": "a"}],
            "struct<n: int64, s: string>",
            [{"n": 1, "s": None}, {"n": 2, "s": "a"}],
        ),
        (
            [Fields(x=1), Fields(x=1, y=[("a",)])],
            "struct<x: int64, y: list<item: struct<f0: string>>>",
            [{"x": 1, "y": None}, {"x": 1, "y": [{"f0": "a"}]}],
        ),
    ],
    ids=str,
)
def test_arrow_type_is_inferred_from_values(values: list[Any], kind: str, read: Any) -> None:
    array = column(values)
    assert str(array.type) == kind
    assert array.to_pylist() == (values if read is None else read)
    parquet.write_table(pa.table({"value": array}), io.BytesIO())


def test_one_arrow_type_is_inferred_for_all_batches_of_a_column() -> None:
    assert column([1], [2.5], [None]).to_pylist() == [1.0, 2.5, None]
    assert column([("a", 1)], [("b", None)]).to_pylist()[1] == {"f0": "b", "f1": None}
    words = column([{"a": 1}], [{"b": 1}])
    assert str(words.type) == "map<string, int64>"


def test_dicts_are_inferred_as_maps_instead_of_structs_if_the_maps_option_is_set() -> None:
    looked = Column(maps=True)
    looked.observe([{"a": 1}])
    assert str(looked.make()[0]) == "map<string, int64>"


def test_values_are_converted_to_json_types() -> None:
    value = Fields(at=datetime(2026, 1, 2), by={1: (b"\x01", Decimal(2))}, none=None)
    read = {"at": "2026-01-02T00:00:00", "by": {"1": {"f0": "01", "f1": "2"}}, "none": None}
    assert plain(value) == read
    assert plain([float("nan"), 0.5]) == ["nan", 0.5]


def test_type_inference_of_deeply_nested_values_does_not_take_exponential_time() -> None:
    value: Any = 1
    for _ in range(40):
        value = {"a": [value]}
    assert str(column([value]).type).count("struct") == 40


def test_dicts_with_many_distinct_keys_are_inferred_as_map() -> None:
    words = [{f"word {index}": index} for index in range(300)]
    array = column(words[:1], words[1:])
    assert str(array.type) == "map<string, int64>"
    assert array.to_pylist()[299] == [("word 299", 299)]
