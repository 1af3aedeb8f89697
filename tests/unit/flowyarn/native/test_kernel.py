"""Tests that the compiled kernel behaves like its pure Python fallback."""

from __future__ import annotations

import copy
import importlib.util
import random
from array import array
from collections import namedtuple
from dataclasses import dataclass
from itertools import compress
from types import ModuleType
from typing import Any

import pytest

from flowyarn.common.types import Row, RowKind
from flowyarn.native import compiled
from flowyarn.records import values
from flowyarn.records.batch import RecordBatch

pytestmark = pytest.mark.skipif(
    compiled.kernel is None, reason=f"needs the compiled kernel: {compiled.missing}"
)


@dataclass
class Reading:
    sensor: Any
    value: Any


@dataclass(frozen=True)
class Fixed:
    sensor: Any
    value: Any


Pair = namedtuple("Pair", "left right")


@pytest.fixture
def in_python(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that imports a fresh copy of a module without the kernel."""

    def load(name: str) -> ModuleType:
        monkeypatch.setattr(compiled, "kernel", None)
        spec = importlib.util.find_spec(name)
        assert spec is not None and spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return module

    return load


def any_value(rng: random.Random, depth: int, seen: list[Any]) -> Any:
    """Return a random nested value in which some objects are shared."""
    if depth == 0 or rng.random() < 0.3:
        return rng.choice([1, "text", 2.5, None, True, b"bytes"])
    if seen and rng.random() < 0.15:
        return rng.choice(seen)
    parts = [any_value(rng, depth - 1, seen) for _ in range(rng.randrange(4))]
    two = (parts + [1, 2])[:2]
    container = rng.choice(
        [
            lambda: parts,
            lambda: tuple(parts),
            lambda: {f"key {index}": part for index, part in enumerate(parts)},
            lambda: {(1, "a"): parts},
            lambda: {1, "a"},
            lambda: Row(*parts),
            lambda: Row(a=two[0], b=two[1]),
            lambda: Reading(*two),
            lambda: Fixed(*two),
            lambda: Pair(*two),
        ]
    )()
    seen.append(container)
    return container


def test_compiled_defensive_copy_behaves_like_the_pure_python_version(in_python: Any) -> None:
    python = in_python("flowyarn.records.values")
    rng = random.Random(7)
    for _ in range(400):
        value = any_value(rng, 4, [])
        copied, expected = values.defensive_copy(value), python.defensive_copy(value)
        assert copied == expected == value
        assert values.is_immutable(value) == python.is_immutable(value)
        assert values.all_immutable([value, 1]) == python.all_immutable([value, 1])
        # The copy preserves aliasing and shares no mutable object with the original.
        own_parts, parts = (list(map(id, changing(version))) for version in (copied, value))
        assert list(map(own_parts.index, own_parts)) == list(map(parts.index, parts))
        assert not {*own_parts} & {*parts}


def changing(value: Any) -> Any:
    """Yield every mutable object in a value, including the value itself."""
    if isinstance(value, dict | list | set | Row | Reading):
        yield value
    if isinstance(value, Reading | Fixed):
        value = (value.sensor, value.value)
    if isinstance(value, dict):
        value = value.values()
    if not isinstance(value, str | bytes) and hasattr(value, "__iter__"):
        for part in value:
            yield from changing(part)


def result_of(function: Any, *arguments: Any) -> tuple[Any, str]:
    """Return `(None, repr(result))`, or the exception's type and message on failure."""
    try:
        return None, repr(function(*arguments))
    except Exception as error:
        return type(error), str(error)


def test_compiled_row_class_behaves_like_the_pure_python_version(in_python: Any) -> None:
    python = in_python("flowyarn.common.types")
    python.RowKind = RowKind

    def rows(kind: Any) -> list[Any]:
        class Named(kind):
            label = "of the class"

            def __init__(self, *values: Any, **named: Any) -> None:
                super().__init__(*values, **named)
                self.tag = "of the object"

        named = kind(a=1, b=[2], index=3, as_dict=4)
        return [named, kind(1, "a"), kind(), kind("a", "b")(5), Named(tag=1, label=2, other=3)]

    steps = [
        *[lambda row, name=name: getattr(row, name) for name in ("a", "b", "index", "label")],
        *[lambda row, name=name: getattr(row, name) for name in ("tag", "other", "__x__")],
        *[lambda row, at=at: row[at] for at in (0, -1, 9, "a", "x", slice(1, 3), None, 1.5)],
        lambda row: callable(row.as_dict),
        lambda row: (len(row), list(row), "a" in row, hash(row[0]), row.get_row_kind()),
        lambda row: row.__setitem__(0, 7) or row,
        lambda row: row.set_field_names(["x"]) or (row.x, row),
        lambda row: (copy.copy(row), row == copy.copy(row), row == row[0:]),
        lambda row: type(row)(1, a=2),
    ]
    for compiled_row, python_row in zip(rows(Row), rows(python.Row), strict=True):
        for step in steps:
            assert result_of(step, compiled_row) == result_of(step, python_row)


@pytest.mark.parametrize(
    "chosen", [[], [1], [0, "", None], [[0], 0, 2.5], b"\0\2\1", [True] * 5, [False, True]]
)
def test_compiled_timestamp_filter_behaves_like_compress(chosen: Any) -> None:
    for times in (array("q", [-(2**63), 7, 2**63 - 1]), array("q")):
        batch = RecordBatch.from_rows(list(times), times).filter(chosen)
        assert batch.timestamps == array("q", compress(times, chosen))
