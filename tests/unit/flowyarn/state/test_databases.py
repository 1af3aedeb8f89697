"""Tests for reading and modifying snapshots that consist of RocksDB's files."""

from __future__ import annotations

import pickle
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.cli.savepoint_content import show
from flowyarn.common import Row, Time, Types
from flowyarn.datastream.state import MapStateDescriptor, StateTtlConfig, ValueStateDescriptor
from flowyarn.errors import StateError
from flowyarn.state import SavepointReader, SavepointWriter
from flowyarn.system.clock import ManualClock
from flowyarn_engine.checkpoint import metadata, stored_database
from flowyarn_engine.checkpoint.pieces import pieces_of
from flowyarn_engine.checkpoint.savepoint_directory import find_savepoint
from flowyarn_engine.entrypoint import savepoint_content
from flowyarn_engine.state.rocks import store, timers
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend
from flowyarn_engine.state.rocks.files import database_data, database_of
from flowyarn_engine.state.snapshot import DATABASE
from flowyarn_engine.state.timers import EVENT_TIMERS
from tests.unit.engine.jobmanager.graphs import graph
from tests.unit.flowyarn.state.test_savepoint_reader import Harmful, write

LONG, OBJECT = Types.LONG(), Types.PICKLED_BYTE_ARRAY()
COUNT, VISIT = ValueStateDescriptor("count", LONG), ValueStateDescriptor("visit", OBJECT)
KEYS = 100


class Visit:
    """A class of the program that wrote the snapshot."""

    def __init__(self, page: int) -> None:
        self.page = page


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Return the temporary directory, which must be empty after the test."""
    directory = tmp_path / "temporary"
    directory.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    monkeypatch.setattr(timers, "IN_MEMORY_TIMERS_MAX", 16)
    monkeypatch.setattr(timers, "FETCHED_MAX", 4)
    yield directory
    assert not list(directory.iterdir())


def rocks(directory: Path, clock: ManualClock | None = None) -> closing[RocksDBStateBackend]:
    return closing(RocksDBStateBackend(128, clock or ManualClock(), {}, str(directory)))


@pytest.fixture
def checkpoint(tmp_path: Path, temporary: Path) -> Path:
    """Return an incremental checkpoint of two subtasks, each with two states and many timers."""
    directory, shared = tmp_path / "job" / "chk-1", tmp_path / "job" / "shared"
    directory.mkdir(parents=True)
    shared.mkdir()
    with rocks(tmp_path) as first, rocks(tmp_path) as second:
        for key in range(KEYS):
            backend: Any = (first, second)[key % 2]
            backend.key = key
            backend.get_state(COUNT).update(2 * key)
            backend.get_state(VISIT).update(Visit(key))
            backend.timer_queue(EVENT_TIMERS).add(1000 + key, key)
        content = write(directory, first.snapshot(True), second.snapshot(True))._content
    for subtask in content.operators[0].subtasks:
        section = subtask.sections[0]
        section.shared.extend(section.files)
        del section.files[:]
        for name in section.shared:
            section.file_bytes += (directory / name).rename(shared / name).stat().st_size
    content.savepoint = False
    (directory / "_metadata").write_bytes(metadata.write(content))
    return directory


def values(path: Path | str, name: str) -> dict[Any, Any]:
    rows = SavepointReader.read(str(path)).state("counts", name).rows()
    return {row["key"]: row.get("value", row.get("timestamp")) for row in rows}


def make_remote(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (stored_database, savepoint_content):
        monkeypatch.setattr(module, "is_local", lambda _: False)


@pytest.mark.parametrize("is_remote", [False, True])
def test_reader_reads_incremental_checkpoint_without_the_classes(
    checkpoint: Path, is_remote: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(sys.modules[__name__], "Visit")
    if is_remote:
        make_remote(monkeypatch)
    states = SavepointReader.read(str(checkpoint)).states()
    assert {state.name: state.entries for state in states} == dict.fromkeys(
        ("count", "visit", EVENT_TIMERS), KEYS
    )
    assert values(checkpoint, "visit") == {key: {"page": key} for key in range(KEYS)}
    assert values(checkpoint, EVENT_TIMERS) == {key: 1000 + key for key in range(KEYS)}


def test_reader_opens_one_database_at_a_time_and_leaves_the_source_unchanged(
    checkpoint: Path, temporary: Path
) -> None:
    def changes() -> dict[Path, int]:
        return {path: path.stat().st_ctime_ns for path in checkpoint.parent.rglob("*")}

    before = changes()
    state = SavepointReader.read(str(checkpoint)).state(name="count")
    assert {len(list(temporary.iterdir())) for _ in state._chunks()} == {1}
    next(state._chunks())  # an abandoned read must remove its directory too
    assert changes() == before


def test_reader_joins_the_parts_of_a_map_and_omits_expired_entries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "RUN_BYTES", 100)
    descriptor, clock = MapStateDescriptor("pages", LONG, LONG), ManualClock()
    descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.seconds(10)).build())
    with rocks(tmp_path, clock) as backend:
        pages: Any = backend.get_state(descriptor)
        backend.key = Row(user="a")
        for start in (0, 20):
            pages.put_all([(page, 1) for page in range(start, start + 20)])
            clock.advance(6_000)
        state = write(tmp_path, backend.snapshot(True)).state(name="pages")
    [row] = state.to_table().to_pylist()
    assert (row["key"], state.entries) == ({"user": "a"}, 1)
    assert sorted(row["value"]) == [(page, 1) for page in range(20, 40)]


def test_untrusted_database_executes_no_code_and_writes_no_files(tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    with rocks(tmp_path) as backend:
        backend.key = "a"
        backend.get_state(VISIT).update(Harmful(mark))  # type: ignore[attr-defined]
        [piece] = backend.snapshot(True)
        database = database_of(piece)
        escaping = replace(database, manifest={**database.manifest, str(mark): b""})
        directories = [tmp_path / name for name in ("value", "metadata", "manifest")]
        payloads = (piece.data, pickle.dumps(Harmful(mark)), database_data(escaping))
        for directory, data in zip(directories, payloads, strict=True):
            directory.mkdir()
            write(directory, [piece._replace(data=data)])
    assert list(values(directories[0], "visit")) == ["a"]
    SavepointReader.read(str(directories[0])).describe()
    for directory in directories[1:]:
        with pytest.raises(StateError, match="cannot read the RocksDB files"):
            values(directory, "visit")
    assert not mark.exists()


def test_corrupt_database_file_is_reported(checkpoint: Path) -> None:
    for file in (checkpoint.parent / "shared").iterdir():
        file.write_bytes(bytes(file.stat().st_size))
    with pytest.raises(StateError, match="cannot read the RocksDB files"):
        values(checkpoint, "count")


def test_writer_replaces_a_state_and_keeps_the_others(checkpoint: Path, tmp_path: Path) -> None:
    writer = SavepointWriter.from_existing_savepoint(str(checkpoint))
    writer.with_state("counts", VISIT, pa.table({"key": [2], "value": ["new"]}))
    writer.with_timers("counts", pa.table({"key": [2], "timestamp": [7]}))
    path = writer.write(str(tmp_path / "modified"))
    shutil.rmtree(checkpoint.parent)
    assert values(path, "count") == {key: 2 * key for key in range(KEYS)}
    assert (values(path, "visit"), values(path, EVENT_TIMERS)) == ({2: "new"}, {2: 7})
    with rocks(tmp_path) as backend:
        for section in find_savepoint(path)[1].operators[0].subtasks[0].sections:
            is_database = section.content == DATABASE
            files = stored_database.StoredDatabase(path, section) if is_database else None
            for piece in pieces_of(path, [section]):
                backend.restore(piece._replace(files=files))
        count, visit = backend.get_state(COUNT), backend.get_state(VISIT)
        restored = [(count.value(), visit.value()) for backend.key in (2, 4)]  # type: ignore[attr-defined]
        assert restored == [(4, "new"), (8, None)]
        assert list(backend.timer_queue(EVENT_TIMERS).due(10_000)) == [(7, 2, None)]


def test_summary_lists_the_states_of_a_database(
    checkpoint: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    show(str(checkpoint), None, None, None, as_json=False)
    assert f"needs {__name__}.Visit\n        count (value by key)\n" in capsys.readouterr().out


def test_class_check_and_summary_download_only_a_small_database(
    checkpoint: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    job, content = graph("source"), find_savepoint(str(checkpoint))[1]
    [operator], job.savepoint_path = job.vertices[0].operators, str(checkpoint)
    content.operators[0].id, content.operators[0].kind = operator.id, operator.kind
    (checkpoint / "_metadata").write_bytes(metadata.write(content))
    savepoint_content.check_classes(job)
    monkeypatch.delattr(sys.modules[__name__], "Visit")
    make_remote(monkeypatch)
    with pytest.raises(StateError, match="does not have the class .*Visit"):
        savepoint_content.check_classes(job)
    monkeypatch.setattr(savepoint_content, "_DOWNLOADED_BYTES_MAX", 100)
    monkeypatch.setattr(stored_database, "copy_files", lambda *_: pytest.fail("downloaded"))
    savepoint_content.check_classes(job)
    assert SavepointReader.read(str(checkpoint)).describe()["operators"][0]["states"][0]["states"]
    assert len(SavepointReader.read(str(checkpoint)).states()) == 3
