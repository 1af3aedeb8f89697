"""Tests for reading pickled state without its classes and without executing its code."""

from __future__ import annotations

import collections
import dataclasses
import enum
import os
import pickle
import sys
import uuid
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from flowyarn.common.types import Row, RowKind
from flowyarn.datastream.windows import GlobalWindow, TimeWindow
from flowyarn.errors import StateError
from flowyarn_engine.state.pickled_records import Record, records_in


class Call:
    """An object that is pickled as a function call."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self.reduced = function, arguments

    def __reduce__(self) -> Any:
        return self.reduced


def harmful(mark: Path) -> dict[str, bytes]:
    """Return malicious pickles that create the file `mark` when they are loaded."""
    touch = f"touch {mark}"
    return {
        "exec": pickle.dumps(Call(exec, f"open({str(mark)!r}, 'w').close()")),
        "a shell": pickle.dumps({"key": [Call(os.system, touch)]}),
        "of old": f"cos\nsystem\n(S'{touch}'\ntR.".encode(),
        "of old, by another opcode": f"(S'{touch}'\nios\nsystem\n.".encode(),
    }


def change(module: str, name: str, attribute: str) -> bytes:
    """Return a pickle that sets an attribute on a class."""

    def text(value: str) -> bytes:
        return b"\x8c" + bytes([len(value)]) + value.encode()

    return b"\x80\x05%b%b\x93N}%bK\x01s\x86b." % (text(module), text(name), text(attribute))


@pytest.mark.parametrize("name", harmful(Path("x")))
def test_inspecting_a_malicious_pickle_does_not_execute_its_code(tmp_path: Path, name: str) -> None:
    mark = tmp_path / "mark"
    data = harmful(mark)[name]
    with suppress(StateError):  # rejecting the pickle is also safe
        list(records_in(data))
    assert not mark.exists()
    with suppress(Exception):
        pickle.loads(data)
    assert mark.exists(), "pickle.loads must execute the payload"


def test_inspecting_a_pickle_does_not_import_the_modules_it_references() -> None:
    list(records_in(b"cantigravity\nfly\n."))
    assert "antigravity" not in sys.modules


def test_inspecting_a_malicious_pickle_does_not_modify_existing_classes() -> None:
    for module, name in (("uuid", "UUID"), ("collections", "Counter"), ("datetime", "datetime")):
        with suppress(StateError):
            list(records_in(change(module, name, "harmed")))
        assert not hasattr(getattr(sys.modules[module], name), "harmed")
    pickle.loads(change("collections", "Counter", "harmed"))
    assert collections.Counter.harmed == 1, "pickle.loads must modify the class"
    del collections.Counter.harmed


# ---------------------------------------------------------------------------------- decoded values


class Plain:
    def __init__(self) -> None:
        self.name, self.total = "a", 1


@dataclasses.dataclass(frozen=True, slots=True)
class Slots:
    name: str = "a"


class WithSlots:
    __slots__ = ("total",)

    def __init__(self) -> None:
        self.total = 1


class Pair(NamedTuple):
    left: int = 1
    right: int = 2


class Colour(enum.Enum):
    RED = "red"


class Items(list[int]):
    @classmethod
    def of(cls, item: int) -> Items:
        return cls([item])


class Named(dict[str, int]):
    pass


ID = uuid.uuid4()
BERLIN = datetime(2026, 1, 2, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    ("value", "read"),
    [
        (Plain(), {"name": "a", "total": 1}),
        (WithSlots(), {"total": 1}),
        (Slots(), {"f0": "a"}),
        (Pair(), {"f0": 1, "f1": 2}),
        (Call(Colour, "red"), "red"),  # Colour.RED as most Python versions pickle it
        (Call(getattr, Colour, "RED"), "RED"),  # as Python 3.11.0 to 3.11.3 pickle it
        (Call(Items.of, 1), 1),
        (Items([1, 2]), [1, 2]),
        (Named(a=1), {"a": 1}),
        (collections.Counter("aab"), {"a": 2, "b": 1}),
        (ID, str(ID)),
        (Row(name="a", total=1), {"name": "a", "total": 1}),
        (Row.of_kind(RowKind.DELETE, "a", 1), {"f0": "a", "f1": 1}),
        (TimeWindow(1, 2), {"start": 1, "end": 2}),
        (GlobalWindow(), "GlobalWindow"),
        (BERLIN, BERLIN),
        (datetime(2026, 1, 2, tzinfo=UTC), datetime(2026, 1, 2, tzinfo=UTC)),
        (Decimal("1.5"), Decimal("1.5")),
        (collections.deque([1]), collections.deque([1])),
        (np.int32(7), 7),
        (np.datetime64("2026-01-02"), datetime(2026, 1, 2).date()),
        (np.arange(4.0).reshape(2, 2), [[0.0, 1.0], [2.0, 3.0]]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_objects_are_decoded_as_plain_values(value: Any, read: Any) -> None:
    [record] = records_in(pickle.dumps(value, 5))
    assert (record.value() if isinstance(record, Record) else record) == read


def test_invalid_pickle_raises_state_error() -> None:
    with pytest.raises(StateError, match="not a readable pickle"):
        list(records_in(b"\x80\x05nonsense"))
