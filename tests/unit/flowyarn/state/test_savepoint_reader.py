"""Tests for reading state backend snapshots as tables."""

from __future__ import annotations

import csv
import json
import pickle
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import parquet

from flowyarn.common import Time, Types
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.datastream.windows import TimeWindow
from flowyarn.errors import FlowyarnError, StateError, UsageError
from flowyarn.state import SavepointReader, SavepointState, SavepointWriter
from flowyarn.system.clock import ManualClock
from flowyarn_engine.checkpoint import metadata, sections
from flowyarn_engine.checkpoint.metadata_pb2 import (
    CheckpointMetadata,
    OperatorMetadata,
    SubtaskMetadata,
)
from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
from flowyarn_engine.state.factory import create_keyed_backend
from flowyarn_engine.state.operator_state import OperatorStateBackend
from flowyarn_engine.state.snapshot import Piece, Section, StateInfo, encode_snapshot

LONG = Types.LONG()


def write(directory: Path, *subtasks: Iterable[Piece], uid: str = "counts") -> SavepointReader:
    """Write a savepoint with one operator from each subtask's pieces, and open it."""
    operator = OperatorMetadata(id=uid, uid=uid, name="Count", max_parallelism=128)
    for index, pieces in enumerate(map(list, subtasks)):
        written: list[Section] = []
        name = f"{index}.state"
        (directory / name).write_bytes(b"".join(encode_snapshot({uid: pieces}, written)))
        messages = [sections.to_message(section) for section in written]
        for message, section in zip(messages, written, strict=True):
            message.file, message.offset = name, section.offset
        if pieces and (files := pieces[0].files):
            messages[0].files.extend(f"1.{index}-{file}" for file in files.names)
            files.fetch({file: str(directory / f"1.{index}-{file}") for file in files.names})
        operator.subtasks.append(SubtaskMetadata(sections=messages))
    content = CheckpointMetadata(checkpoint_id=1, savepoint=True, operators=[operator])
    (directory / "_metadata").write_bytes(metadata.write(content))
    return SavepointReader.read(str(directory))


@pytest.fixture(params=["hashmap", "rocksdb", "rocksdb native"])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[KeyedStateBackend]:
    name, _, native = request.param.partition(" ")
    backend = create_keyed_backend(
        {"state.backend.type": name}, 128, ManualClock(1000), str(tmp_path)
    )
    if native:
        backend.snapshot = partial(backend.snapshot, as_files=True)  # type: ignore[method-assign]
    yield backend
    backend.close()


def rows(state: SavepointState) -> list[dict[str, Any]]:
    """Return the rows of a state, and check that `to_table` and `rows` agree on the count."""
    read = state.to_table().to_pylist()
    assert state.entries == len(read) == len(list(state.rows()))
    return read


def test_reader_reads_keyed_state(tmp_path: Path, backend: KeyedStateBackend) -> None:
    count: Any = backend.get_state(ValueStateDescriptor("count", LONG))
    seen: Any = backend.get_state(ListStateDescriptor("seen", LONG))
    totals: Any = backend.get_state(MapStateDescriptor("totals", Types.STRING(), LONG))
    for backend.key in (("a", 1), ("b", 2)):
        count.update(backend.key[1])
        seen.add_all([1, 2])
        totals.put("x", 3)
    backend.timer_queue("_timers/event-time").add(5, "a")
    savepoint = write(tmp_path, backend.snapshot())
    assert sorted(rows(savepoint.state("counts", "count")), key=str) == [
        {"key": {"f0": "a", "f1": 1}, "value": 1},
        {"key": {"f0": "b", "f1": 2}, "value": 2},
    ]
    assert rows(savepoint.state(name="seen"))[0]["value"] == [1, 2]
    assert rows(savepoint.state(name="totals"))[0]["value"] == [("x", 3)]
    [timer] = rows(savepoint.state(name="_timers/event-time"))
    assert timer == {"timestamp": 5, "key": "a", "window": None}


def test_reader_reads_window_state(tmp_path: Path, backend: KeyedStateBackend) -> None:
    cursor = Cursor()
    count: Any = backend.get_state(ValueStateDescriptor("count", LONG), cursor)
    cursor.key = ("a", TimeWindow(0, 10))
    count.update(1)
    backend.namespace("_windows/0", 20).put("a", 2)
    savepoint = write(tmp_path, backend.snapshot())
    assert rows(savepoint.state(name="window/count")) == [
        {"key": "a", "window": {"start": 0, "end": 10}, "value": 1}
    ]
    assert rows(savepoint.state(name="_windows/0")) == [
        {"key": "a", "window": {"start": 20}, "value": 2}
    ]


def test_reader_reads_state_with_ttl(tmp_path: Path, backend: KeyedStateBackend) -> None:
    descriptors = (
        ValueStateDescriptor("value", LONG),
        ListStateDescriptor("list", LONG),
        MapStateDescriptor("map", LONG, LONG),
    )
    for descriptor in descriptors:
        descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.hours(1)).build())
    value, items, entries = (backend.get_state(descriptor) for descriptor in descriptors)
    backend.key = "a"
    value.update(1)  # type: ignore[attr-defined]
    items.add(1)  # type: ignore[attr-defined]
    entries.put(1, 1)  # type: ignore[attr-defined]
    savepoint = write(tmp_path, backend.snapshot())
    read = [rows(savepoint.state(name=descriptor.name))[0]["value"] for descriptor in descriptors]
    assert read == [1, [1], [(1, 1)]]


def test_reader_reads_operator_state(tmp_path: Path) -> None:
    written = []
    for index in range(2):
        backend = OperatorStateBackend()
        backend.get_list_state(ListStateDescriptor("rest", LONG)).add(index)
        backend.get_union_list_state(ListStateDescriptor("all", LONG)).add(index)
        backend.get_broadcast_state(MapStateDescriptor("rules", LONG, LONG)).put(1, 2)
        written.append(backend.snapshot())
    savepoint = write(tmp_path, *written)
    assert rows(savepoint.state(name="rest")) == [{"value": 0}, {"value": 1}]
    assert rows(savepoint.state(name="all", kind="union")) == [{"value": 0}, {"value": 1}]
    assert rows(savepoint.state(name="rules")) == [{"key": 1, "value": 2}], (
        "broadcast state is read once"
    )


def test_state_is_exported_to_parquet_csv_and_json(
    tmp_path: Path, backend: KeyedStateBackend
) -> None:
    state: Any = backend.get_state(ValueStateDescriptor("count", Types.PICKLED_BYTE_ARRAY()))
    backend.key = "a"
    state.update({"n": 1, "last": "x"})
    saved_state = write(tmp_path, backend.snapshot()).state()
    for name in ("s.parquet", "s.csv", "s.json"):
        saved_state.write(str(tmp_path / name))
    expected = {"key": "a", "value": {"n": 1, "last": "x"}}
    assert parquet.read_table(tmp_path / "s.parquet").to_pylist() == [expected]
    assert json.loads((tmp_path / "s.json").read_text()) == expected
    header, row = csv.reader((tmp_path / "s.csv").read_text().splitlines())
    assert header == ["key", "value"] and json.loads(row[1]) == expected["value"]
    with pytest.raises(UsageError, match="cannot determine the output format"):
        saved_state.write(str(tmp_path / "s.xls"))
    assert pa.table(saved_state).to_pylist() == [expected], "state must expose an Arrow stream"


def test_selecting_an_unknown_or_ambiguous_state_raises_an_error_with_suggestions(
    tmp_path: Path, backend: KeyedStateBackend
) -> None:
    for name in ("count", "total"):
        state: Any = backend.get_state(ValueStateDescriptor(name, LONG))
        backend.key = "a"
        state.update(1)
    savepoint = write(tmp_path, backend.snapshot())
    with pytest.raises(StateError, match="no operator 'cuonts'") as error:
        savepoint.state("cuonts")
    assert error.value.hint == "did you mean counts?"
    with pytest.raises(StateError, match="no state 'cnt' in operator counts") as error:
        savepoint.state("counts", "cnt")
    assert (error.value.detail, error.value.hint) == (
        "available: count, total",
        "did you mean count?",
    )
    with pytest.raises(StateError, match="2 states in .* match") as error:
        savepoint.state("counts")
    assert error.value.detail == "count (keyed) of counts\ntotal (keyed) of counts"


def test_truncated_or_missing_state_file_is_reported(
    tmp_path: Path, backend: KeyedStateBackend
) -> None:
    state: Any = backend.get_state(ValueStateDescriptor("count", LONG))
    backend.key = "a"
    state.update(1)
    saved_state = write(tmp_path, backend.snapshot()).state()
    file = tmp_path / "0.state"
    data = file.read_bytes()
    file.write_bytes(data[:30])
    with pytest.raises(StateError, match="damaged") as error:
        saved_state.to_table()
    assert str(file) in str(error.value) and "copy" in str(error.value.hint)
    file.unlink()
    with pytest.raises(FlowyarnError, match="is incomplete"):
        SavepointReader.read(str(tmp_path))


def test_values_unsupported_by_arrow_are_readable_as_json(
    tmp_path: Path, backend: KeyedStateBackend
) -> None:
    state: Any = backend.get_state(MapStateDescriptor("x", LONG, LONG))
    backend.key = "a"
    state.put(None, 1)
    saved_state = write(tmp_path, backend.snapshot()).state()
    with pytest.raises(
        StateError, match="contains values that cannot be converted to Arrow"
    ) as error:
        saved_state.to_table()
    assert "JSON" in str(error.value.hint)
    assert list(saved_state.rows()) == [{"key": "a", "value": {"null": 1}}]


def test_reading_state_with_circular_references_raises_a_state_error(
    tmp_path: Path, backend: KeyedStateBackend
) -> None:
    state: Any = backend.get_state(ValueStateDescriptor("x", Types.PICKLED_BYTE_ARRAY()))
    backend.key, node = "a", {"children": []}
    node["children"].append(node)
    state.update(node)
    saved_state = write(tmp_path, backend.snapshot()).state()
    for read in (saved_state.to_table, lambda: list(saved_state.rows())):
        with pytest.raises(StateError, match="circular references"):
            read()


class Harmful:
    """An object that creates a file when it is unpickled."""

    def __init__(self, mark: Path) -> None:
        self.mark = mark

    def __reduce__(self) -> Any:
        return Path.touch, (self.mark,)


@pytest.mark.parametrize("declared_entries", [0, 1, 3, 2**63], ids=str)
@pytest.mark.parametrize("kind", ["keyed", "list"])
def test_reading_untrusted_savepoint_executes_no_code(
    tmp_path: Path, kind: Any, declared_entries: int
) -> None:
    mark = tmp_path / "mark"
    items: Any = [Harmful(mark)] * 2
    entries = pickle.dumps(items if kind == "list" else (["a", "b"], items))
    info = StateInfo("splits", kind, "items" if kind == "list" else "value")
    savepoint = write(tmp_path, [Piece(info, 2, entries), Piece(info, declared_entries, entries)])
    [operator] = savepoint._content.operators
    operator.subtasks[0].sections[0].entries = declared_entries
    (tmp_path / "_metadata").write_bytes(metadata.write(savepoint._content))
    reader = SavepointReader.read(str(tmp_path))
    reader.describe()
    list(reader.state().rows())
    reader.state().to_table()
    reader.state().write(str(tmp_path / "state.parquet"))
    SavepointWriter.from_existing_savepoint(str(tmp_path)).write(str(tmp_path / "copy"))
    assert not mark.exists()
    pickle.loads(entries)
    assert mark.exists(), "regular unpickling must execute the payload"
