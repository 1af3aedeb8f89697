"""Tests that literals preserve values and types and execute no code when read."""

from __future__ import annotations

import collections
import datetime
import enum
import math
import pickle
import random
import uuid
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

from flowyarn.common import Row, RowKind
from flowyarn.datastream.window import TimeWindow
from flowyarn.records.literals import OpaqueValue, plain, read_literals, restored
from flowyarn.records.mask import Mask
from flowyarn_engine.state.pickling import find_class


@dataclass(frozen=True)
class Payment:
    card: str
    amounts: list[float]


class Point(NamedTuple):
    x: int
    y: int


class Named(dict[str, int]):
    name = ""


class Text(str):
    __slots__ = ()


class Color(enum.Enum):
    RED = 1


class Struct(msgspec.Struct):
    a: int


named = Named(a=1)
named.name = "b"

VALUES = [
    *(None, True, 7, 1.5, math.inf, 1 + 2j, "a", b"b", bytearray(b"c")),
    *([1, (2, [3])], {1, 2}, frozenset([1]), collections.deque([1]), {"a": {1: 2}}, {"$a": 1}),
    *({(1, "b"): None}, collections.Counter("aab"), collections.defaultdict(int, a=1)),
    datetime.datetime(2026, 12, 22, 1, tzinfo=datetime.UTC),
    *(datetime.date(2026, 12, 22), datetime.time(1, 2), datetime.timedelta(1, 2, 3)),
    *(Decimal("1.10"), uuid.UUID(int=7), Color.RED, RowKind.DELETE, TimeWindow(0, 10)),
    *(Row(a=1, b=Row(2, None)), Row.of_kind(RowKind.DELETE, 1)),
    *(Payment("c", [1.0]), Point(1, 2), named, Text("t"), Struct(a=2), np.int64(3)),
]


def there_and_back(value: Any) -> Any:
    return restored(read_literals(repr(plain(value))), find_class)


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_value_keeps_its_type_and_content_when_encoded_as_a_literal_and_decoded(value: Any) -> None:
    came = there_and_back(value)
    assert came == value and type(came) is type(value)
    assert getattr(came, "name", None) == getattr(value, "name", None)


@pytest.mark.parametrize("seed", range(50))
def test_nested_values_round_trip(seed: int) -> None:
    rng = random.Random(seed)
    hashable = [value for value in VALUES if is_hashable(value)]

    def value(depth: int) -> Any:
        if depth == 0:
            return rng.choice(VALUES)
        items = [value(depth - 1) for _ in range(rng.randrange(4))]
        kind = rng.choice((list, tuple, dict, Row))
        if kind is dict:
            return dict(zip(rng.sample(hashable, len(items)), items, strict=True))
        return Row(*items) if kind is Row else kind(items)

    original = value(3)
    assert there_and_back(original) == original


def is_hashable(value: Any) -> bool:
    try:
        hash(value)
    except TypeError:
        return False
    return True


def test_pandas_arrow_and_numpy_values_round_trip() -> None:
    frame = pd.DataFrame({"a": [1, 2], "b": ["x", None]})
    assert there_and_back(frame).equals(frame)
    assert there_and_back(frame["a"]).tolist() == [1, 2]
    batch = pa.RecordBatch.from_pylist([{"a": 1}, {"a": 2}])
    assert there_and_back(batch) == batch
    assert there_and_back(np.array([[1, 2]])).tolist() == [[1, 2]]


def test_functions_and_iterators_are_encoded_as_placeholders() -> None:
    came = there_and_back([print, iter([]), 1])
    assert [type(item) for item in came] == [OpaqueValue, OpaqueValue, int]
    loop: list[Any] = []
    loop.append(loop)
    assert "..." in repr(there_and_back(loop))


def test_values_beyond_the_maximum_count_are_encoded_as_placeholders() -> None:
    came = restored(plain([[n] for n in range(100)], values_max=10))
    assert came[:5] == [[n] for n in range(5)] and type(came[-1]) is OpaqueValue


class Bomb:
    def __reduce__(self) -> Any:
        return exec, ("raise SystemExit",)

    def __init__(self) -> None:
        self.set = True


def test_reading_literals_executes_no_code() -> None:
    assert there_and_back(Bomb()).set
    for text in ("__import__('os')", "print()", pickle.dumps(1).decode("latin1"), "(" * 500):
        with pytest.raises(ValueError):
            read_literals(text)


def test_decoding_a_user_class_fails_unless_a_class_resolver_is_given() -> None:
    with pytest.raises(LookupError):
        restored(plain(Color.RED))
    assert restored(plain(Row(a=Decimal(1)))) == Row(a=Decimal(1))


def test_anonymizing_fields_replaces_equal_values_with_the_same_pseudonym() -> None:
    mask = Mask(["card", "limit", "owner"])
    record = {"card": "4929-1", "of": {"card": "4929-2", "limit": 200.0}, "owner": Point(1, 2)}
    state = {"4929-1": [Row(card="4929-2", n=1)], "card": 7}
    masked = restored(mask.apply({"record": plain(record), "state": plain([state])}), find_class)
    assert masked["record"]["of"] == {"card": "card-2", "limit": 1.0}
    assert masked["state"] == [{"card-1": [Row(card="card-2", n=1)], "card": 4}]
    assert mask.apply_to_text("no 4929-1 below 200.0") == "no card-1 below 1.0"
    assert mask.matched_fields == {"card", "limit", "owner"} and "Point" not in repr(masked)
