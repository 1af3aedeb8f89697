"""Tests that objects written by the compiled pickler are read exactly as with `pickle.dumps`."""

from __future__ import annotations

import enum
import io
import json
import pickle
import pickletools
import struct
from collections import OrderedDict, namedtuple
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.native import compiled
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network import codec
from flowyarn_engine.state import pickling

PICKLER: Any = compiled.extension("pickler")

pytestmark = pytest.mark.skipif(
    compiled.kernel is None, reason=f"needs the compiled kernel: {compiled.missing}"
)

Pair = namedtuple("Pair", "left right")


class Name(str):
    __slots__ = ()


class Level(enum.IntEnum):
    HIGH = 1


BOUNDARIES = [sign * 2**bits + step for sign in (1, -1) for bits in range(63) for step in (-1, 0)]
PLAIN = st.one_of(
    st.sampled_from([None, True, False, (), "", "id", "name", "ü", "\ud800", "x" * 256]),
    st.sampled_from(BOUNDARIES),
    st.integers(-(2**63), 2**63 - 1),
    st.binary(min_size=8, max_size=8).map(lambda bits: struct.unpack("d", bits)[0]),
    st.sampled_from([0.0, -0.0, float("nan"), float("inf"), bytes(256)]),
    st.text(st.characters(exclude_categories=()), max_size=4),
    st.binary(max_size=4),
)
OTHERS = [
    *(2**63, -(2**63) - 1, 10**40, 1j, bytearray(b"a"), {1}, frozenset({1})),
    *(Pair(1, 2), Name("id"), Level.HIGH, OrderedDict(id=1)),
]

#: An action adds a leaf, creates a container of earlier objects, or extends a container.
PLACES = st.lists(st.integers(0, 40), max_size=5)
ACTIONS = st.tuples(st.sampled_from(["list", "tuple", "dict", "dict", "insert", "clone"]), PLACES)


def programs(leaves: st.SearchStrategy[Any]) -> st.SearchStrategy[list[tuple[str, Any]]]:
    return st.lists(st.tuples(st.just("leaf"), leaves) | ACTIONS, min_size=4, max_size=30)


def build(program: list[tuple[str, Any]], places: list[int]) -> list[Any]:
    """Build records that share objects and have cycles.

    No other references to the objects remain, because the pickler relies on reference counts.
    """
    objects: list[Any] = ["".join(["i", "d"])]
    for action, argument in program:
        if action == "leaf":
            objects.append(pickle.loads(pickle.dumps(argument)))
            continue
        parts = [objects[-1 - place % len(objects)] for place in argument]
        if action == "list":
            objects.append(parts)
        elif action == "tuple":
            objects.append(tuple(parts))
        elif action == "dict":
            keys = [part for part in objects if isinstance(part, str | bytes | int | float)]
            objects.append(dict(zip(reversed(keys), parts, strict=False)))
        elif action == "clone":
            objects.append(pickle.loads(pickle.dumps(parts)))
        elif parts and type(parts[0]) is list:
            parts[0].append(objects[-1])
        elif parts and type(parts[0]) is dict:
            parts[0]["".join(["i", "d"])] = objects[-1]
    return [objects[-1], *(objects[-1 - place % len(objects)] for place in places)]


def assert_same_graph(actual: Any, expected: Any) -> None:
    """Compare types, values, order and identities. Only equal strings may have been merged."""
    counterparts: dict[int, int] = {}
    originals: dict[int, int] = {}
    pending = [(actual, expected)]
    while pending:
        actual, expected = pending.pop()
        assert type(actual) is type(expected)
        if id(expected) in counterparts:
            assert counterparts[id(expected)] == id(actual), "a shared object was duplicated"
            continue
        counterparts[id(expected)] = id(actual)
        if type(actual) is not str:
            assert originals.setdefault(id(actual), id(expected)) == id(expected), "merged"
        if isinstance(actual, dict):
            pending += zip(actual, expected, strict=True)
            pending += zip(actual.values(), expected.values(), strict=True)
        elif isinstance(actual, list | tuple):
            pending += zip(actual, expected, strict=True)
        elif isinstance(actual, float):
            assert struct.pack("d", actual) == struct.pack("d", expected)
        else:
            assert actual == expected


def assert_pickles_like_pickle(value: Any) -> None:
    assert_same_graph(pickle.loads(PICKLER.dumps(value)), pickle.loads(pickle.dumps(value, 5)))


def check_exchange(program: list[tuple[str, Any]], places: list[int]) -> None:
    keys, *rows = [*build(program, places), {}]
    sent = RecordBatch.from_rows(rows, keys=[keys] * len(rows))
    del keys
    frame = codec.encode_rows(sent)
    received = codec.Decoder().decode(frame.kind, frame.flags, frame.records, b"".join(frame.parts))
    assert isinstance(received, RecordBatch)
    expected = pickle.loads(pickle.dumps((sent.keys, rows), 5))
    assert_same_graph((received.keys, received.rows()), expected)
    assert_same_graph(next(pickling.loads_all(pickling.dumps((sent.keys, rows), ""))), expected)


ANY_PROGRAMS = programs(PLAIN) | programs(PLAIN | st.sampled_from(OTHERS))


@given(ANY_PROGRAMS, PLACES)
def test_records_and_state_arrive_as_with_pickle(
    program: list[tuple[str, Any]], places: list[int]
) -> None:
    check_exchange(program, places)


@pytest.mark.extended
@settings(max_examples=3_000)
@given(ANY_PROGRAMS, PLACES)
def test_many_records_arrive_as_with_pickle(
    program: list[tuple[str, Any]], places: list[int]
) -> None:
    check_exchange(program, places)


def test_pickler_writes_every_size_of_int_string_and_container() -> None:
    assert_pickles_like_pickle([*BOUNDARIES, 2**63 - 1, -(2**63)])
    for size in (0, 1, 2, 3, 4, 255, 256, 999, 1_000, 1_001, 2_500):
        numbers = range(size)
        assert_pickles_like_pickle(["a" * size, "é" * size, "\udc80" * size, bytes(size)])
        assert_pickles_like_pickle([list(numbers), tuple(numbers), dict.fromkeys(numbers)])


def test_pickler_preserves_many_shared_objects_and_keys() -> None:
    lists: list[Any] = [[] for _ in range(1_000)]
    names = [f"name {number}" for number in range(1_000)]
    copies = [f"name {number}" for number in range(1_000)]
    mapping = dict(zip(names, lists, strict=True))
    assert_pickles_like_pickle([names[::3], mapping, dict.fromkeys(copies), lists, names, copies])


def test_pickler_preserves_cycles_of_lists_and_dicts() -> None:
    cycle: list[Any] = [{}]
    cycle[0]["parent"] = cycle
    assert_pickles_like_pickle(cycle)


def test_pickler_writes_equal_dict_keys_once() -> None:
    records = [json.loads('{"sensor": {"reading": 1}}') for _ in range(50)]
    pickled = PICKLER.dumps(records)
    assert pickled.count(b"sensor") == pickled.count(b"reading") == 1
    pickletools.dis(pickled, io.StringIO())  # validates the stack and the memo


@pytest.mark.parametrize("value", OTHERS, ids=repr)
def test_pickler_declines_other_types(value: Any) -> None:
    assert PICKLER.dumps([1, {"value": (value,)}]) is None
    if value.__hash__ is not None:
        assert PICKLER.dumps({value: 1}) is None


def test_pickler_declines_deep_objects_and_cycles_through_tuples() -> None:
    deep: list[Any] = []
    for _ in range(10_000):
        deep = [deep]
    assert PICKLER.dumps(deep) is None
    cycle: tuple[list[Any]] = ([],)
    cycle[0].append(cycle)
    assert PICKLER.dumps(cycle) is None
    assert PICKLER.dumps([cycle, cycle[0]]) is None
