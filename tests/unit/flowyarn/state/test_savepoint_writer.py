"""Tests that operators can restore savepoints written from tables."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Types
from flowyarn.common.types import Row
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    StateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.errors import FlowyarnError, StateError, TypeMismatchError
from flowyarn.state import SavepointReader, SavepointWriter
from flowyarn.system.clock import ManualClock
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint
from flowyarn_engine.checkpoint.state_assignment import place
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.keys.groups import key_group_range
from flowyarn_engine.state.memory import HashMapStateBackend
from flowyarn_engine.state.operator_state import OperatorStateBackend
from flowyarn_engine.taskmanager.snapshot.state_reader import read_state

LONG, TEXT = Types.LONG(), Types.STRING()
COUNT = ValueStateDescriptor("count", LONG)


def restore(path: str, backend: Any, subtask: int = 0, parallelism: int = 1) -> Any:
    """Restore one subtask of the "counts" operator into `backend` and return the backend."""
    directory, content = find_savepoint(path)
    [operator] = [operator for operator in content.operators if operator.uid == "counts"]
    task_restore = TaskRestore(directory=directory)
    shares = task_restore.operators.add().shares
    for share in place(operator, parallelism)[subtask].shares:
        items = share.items or range(0)
        shares.add(section=share.section, first_item=items.start, end_item=items.stop)
    for piece in read_state(task_restore, nullcontext(), LocalState())[""]:
        backend.restore(piece)
    return backend


def entries(path: str, name: str = "x", subtask: int = 0, parallelism: int = 1) -> dict[Any, Any]:
    """Restore one subtask of the "counts" operator and return a keyed state as a dict."""
    groups = key_group_range(subtask, 128, parallelism)
    backend = HashMapStateBackend(128, ManualClock(), groups)
    return dict(restore(path, backend, subtask, parallelism)._tables[name].items())


@dataclass
class Account:
    total: int


STRUCTS = [{"a": 1, "b": {"c": [2]}}]


@pytest.mark.parametrize(
    ("descriptor", "values", "expected"),
    [
        (ValueStateDescriptor("x", LONG), pa.array([1, None], pa.int8()), [1]),
        (ValueStateDescriptor("x", Types.DOUBLE()), [1], [1.0]),
        (ValueStateDescriptor("x", Types.TUPLE([TEXT, LONG])), [{"a": "x", "b": 1}], [("x", 1)]),
        (
            ValueStateDescriptor("x", Types.ROW_NAMED(["b", "a"], [LONG, LONG])),
            [{"a": 1, "b": 2}],
            [Row(b=2, a=1)],
        ),
        (ValueStateDescriptor("x", Types.PICKLED_BYTE_ARRAY()), STRUCTS, STRUCTS),
        (
            ValueStateDescriptor("x", Types.SQL_TIMESTAMP()),
            pa.array([datetime(2026, 1, 2)], pa.timestamp("ns")),
            [datetime(2026, 1, 2)],
        ),
        (ListStateDescriptor("x", LONG), [[1, 2], []], [[1, 2]]),
        (
            MapStateDescriptor("x", TEXT, LONG),
            pa.array([[("a", 1)]], pa.map_(pa.string(), pa.int64())),
            [{"a": 1}],
        ),
        (ReducingStateDescriptor("x", max, LONG), [1], [1]),
    ],
    ids=lambda value: repr(value) if isinstance(value, StateDescriptor) else "",
)
def test_values_are_restored_with_declared_type(
    tmp_path: Path, descriptor: StateDescriptor, values: Any, expected: Any
) -> None:
    table = pa.table({"key": range(len(values)), "value": values})
    writer = SavepointWriter.new_savepoint().with_state("counts", descriptor, table)
    read = entries(writer.write(str(tmp_path / "s")))
    assert read == dict(enumerate(expected))
    assert list(map(type, read.values())) == list(map(type, expected))


def test_writer_supports_composite_keys_and_custom_value_class(tmp_path: Path) -> None:
    table = pa.table({"shop": ["a"], "day": [1], "total": [7]})
    descriptor = ValueStateDescriptor("x", Types.PICKLED_BYTE_ARRAY())
    writer = SavepointWriter.new_savepoint()
    writer.with_state(
        *("counts", descriptor, table),
        key=["shop", "day"],
        value=["total"],
        make_value=Account,
    )
    path = writer.write(str(tmp_path / "s"))
    assert entries(path) == {("a", 1): Account(7)}
    [row] = SavepointReader.read(path).state().to_table().to_pylist()
    assert row == {"key": {"f0": "a", "f1": 1}, "value": {"total": 7}}


def test_each_subtask_restores_its_keys(tmp_path: Path) -> None:
    table = pa.table({"key": range(100_000), "value": range(100_000)})
    path = (
        SavepointWriter.new_savepoint()
        .with_state("counts", COUNT, table)
        .write(str(tmp_path / "s"))
    )
    parts = [entries(path, "count", subtask, 3) for subtask in range(3)]
    assert sum(map(len, parts)) == 100_000
    assert set().union(*parts) == set(range(100_000))
    assert all(key == value for part in parts for key, value in part.items())


def test_writer_writes_operator_state(tmp_path: Path) -> None:
    rules, rest = MapStateDescriptor("rules", TEXT, LONG), ListStateDescriptor("rest", LONG)
    table = pa.table({"key": ["a", "b"], "value": [1, 2]})
    writer = SavepointWriter.new_savepoint().with_state("counts", rules, table, kind="broadcast")
    path = writer.with_state("counts", rest, table, kind="list").write(str(tmp_path / "s"))
    parts = [restore(path, OperatorStateBackend(), subtask, 2) for subtask in range(2)]
    assert [part.get_broadcast_state(rules).items() for part in parts] == [[("a", 1), ("b", 2)]] * 2
    assert [part.get_list_state(rest).get() for part in parts] == [[1], [2]]
    with pytest.raises(StateError, match="union state is not supported for a MapStateDescriptor"):
        writer.with_state("counts", rules, table, kind="union")


def test_writer_writes_timers(tmp_path: Path) -> None:
    table = pa.table({"key": ["a", "b"], "timestamp": [10, 5]})
    writer = SavepointWriter.new_savepoint()
    writer.with_timers("counts", table, time_domain=TimeDomain.PROCESSING_TIME)
    backend = restore(writer.write(str(tmp_path / "s")), HashMapStateBackend(128, ManualClock()))
    due = list(backend.timer_queue("_timers/processing-time").due(10))
    assert due == [(5, "b", None), (10, "a", None)]


def test_modifying_savepoint_preserves_other_state(tmp_path: Path) -> None:
    table = pa.table({"key": ["a", "b"], "value": [1, 2]})
    writer = SavepointWriter.new_savepoint()
    for name in ("count", "total"):
        writer.with_state("counts", ValueStateDescriptor(name, LONG), table)
    old = writer.with_state("other", COUNT, table).write(str(tmp_path / "old"))
    counts = SavepointReader.read(old).state("counts", "count").to_table()
    doubled = counts.set_column(1, "value", [[2, 4]])
    writer = SavepointWriter.from_existing_savepoint(old).with_state("counts", COUNT, doubled)
    new = writer.remove_operator("other").write(str(tmp_path / "new"))
    assert entries(new, "count") == {"a": 2, "b": 4}
    assert entries(new, "total") == entries(old, "count") == {"a": 1, "b": 2}
    assert len(SavepointReader.read(new).states()) == 2
    states = sorted(path.name for path in (tmp_path / "new").glob("*.state"))
    assert len(states) == 2, "unreferenced state files must not be copied"
    writer = SavepointWriter.from_existing_savepoint(new)
    moved = writer.change_operator_identifier("counts", "sums").write(str(tmp_path / "moved"))
    assert SavepointReader.read(moved).state("sums", "total").entries == 2


def test_writer_rejects_invalid_tables_and_arguments(tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    table = pa.table({"user": ["a", "b"], "clicks": [1, 2], "value": ["x", "y"]})
    writer = SavepointWriter.new_savepoint()
    with pytest.raises(StateError, match="state 'count' has no column 'key'") as error:
        writer.with_state("counts", COUNT, table).write(path)
    assert error.value.detail == "available columns: user, clicks, value"
    with pytest.raises(TypeMismatchError, match="state 'count': 'x' .* not of type Long"):
        writer.with_state("counts", COUNT, table, key="user").write(path)
    with pytest.raises(StateError, match="cannot create state .* from a dict"):
        writer.with_state("counts", COUNT, {}).write(path)
    assert not Path(path).exists(), "a failed write must leave no files"
    writer.with_state("counts", COUNT, table, key="user", value="clicks").write(path)
    with pytest.raises(FlowyarnError, match="directory .* is not empty"):
        writer.write(path)
    with pytest.raises(StateError, match="no operator 'count'") as error:
        writer.remove_operator("count")
    assert error.value.hint == "did you mean counts?"
    with pytest.raises(StateError, match="got 0"):
        SavepointWriter.new_savepoint(0)


def test_restore_rejects_state_declared_with_different_type(tmp_path: Path) -> None:
    table = pa.table({"key": [1], "value": [2]})
    writer = SavepointWriter.new_savepoint().with_state("counts", COUNT, table)
    backend = restore(writer.write(str(tmp_path / "made")), HashMapStateBackend(128, ManualClock()))
    with pytest.raises(StateError, match="'count' was saved as Long, and is declared as String"):
        backend.get_state(ValueStateDescriptor("count", TEXT))


@pytest.mark.parametrize("content", ["value", "list", "map"])
def test_large_state_is_written_in_small_pieces(tmp_path: Path, content: str) -> None:
    texts = [f"{number:8000}" for number in range(300)]
    descriptor, arrow_type, expected = {
        "value": (ValueStateDescriptor("x", TEXT), pa.string(), dict(enumerate(texts))),
        "list": (ListStateDescriptor("x", TEXT), pa.list_(pa.string()), {0: texts, 1: ["a"]}),
        "map": (
            MapStateDescriptor("x", LONG, TEXT),
            pa.map_(pa.int64(), pa.string()),
            {0: {7: "a"}, 1: dict(enumerate(texts))},
        ),
    }[content]
    table = pa.table({"key": list(expected), "value": pa.array(expected.values(), arrow_type)})
    writer = SavepointWriter.new_savepoint(max_parallelism=1)
    path = writer.with_state("counts", descriptor, table).write(str(tmp_path / "new"))
    pieces: list[Any] = []
    restore(path, SimpleNamespace(restore=pieces.append))
    assert max(len(piece.data) for piece in pieces) <= 512 << 10
    backend = restore(path, HashMapStateBackend(1, ManualClock()))
    assert dict(backend._tables["x"].items()) == expected
    state = SavepointReader.read(path).state("counts", "x")
    assert state.entries == len(expected) and state.to_table() == table
