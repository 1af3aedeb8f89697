"""Tests that compare RocksDB list and map state with Python models, using a tiny cache."""

from __future__ import annotations

import os
import random
import tempfile
import threading
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import ListStateDescriptor, MapStateDescriptor, StateTtlConfig
from flowyarn.errors import SerializationError
from flowyarn.records.values import defensive_copy
from flowyarn.system.clock import ManualClock
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import Cursor
from flowyarn_engine.state.key_state import state_of_key
from flowyarn_engine.state.rocks import collections, rows
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend

LONG = Types.LONG()
MEMORY = "/dev/shm" if os.path.isdir("/dev/shm") else None


@pytest.fixture
def backend(monkeypatch: pytest.MonkeyPatch) -> Iterator[RocksDBStateBackend]:
    monkeypatch.setattr(rows, "_ENTRIES_MIN", 5)
    monkeypatch.setattr(rows, "_ENTRIES_MAX", 7)
    monkeypatch.setattr(collections, "CACHED_MAP_ENTRIES_MAX", 6)
    monkeypatch.setattr(collections, "PIECE_VALUES_MAX", 3)
    monkeypatch.setattr(collections, "_PIECES_MIN", 3)
    with tempfile.TemporaryDirectory(dir=MEMORY) as directory:
        backend = RocksDBStateBackend(128, ManualClock(), {}, directory)
        yield backend
        backend.close()


@pytest.mark.parametrize("seed", range(12))
def test_map_state_behaves_like_dict(backend: RocksDBStateBackend, seed: int) -> None:
    state = backend.get_state(MapStateDescriptor("m", LONG, LONG))
    model: dict[str, dict[Any, Any]] = {"a": {}, "b": {}, "c": {}}
    rng = random.Random(seed)
    for number in range(400):
        key = backend.key = rng.choice("abc")
        entries = model[key]
        part = rng.choice([rng.randrange(12), float(rng.randrange(12)), "x", None, (1, "y")])
        step = rng.random()
        if step < 0.4:
            state.put(part, [number])
            entries[part] = [number]
        elif step < 0.5:
            state.remove(part)
            entries.pop(part, None)
        elif step < 0.6:
            assert state.get(part) == entries.get(part)
            assert state.contains(part) == (part in entries)
        elif step < 0.65 and part in entries:
            state.get(part).append(number)  # in-place mutation, as with the hashmap backend
            entries[part].append(number)
        elif step < 0.68:
            state.clear()
            entries.clear()
        elif step < 0.9:
            expected = sorted(entries, key=collections.encode_part)
            assert list(state.keys()) == expected
            assert [value for _, value in state.items()] == [entries[key] for key in expected]
            assert len(state.values()) == len(entries)
            assert state.is_empty() == (not entries)
    whole = {key: entries for key, entries in model.items() if entries}
    assert dict(backend.table("m", "map", False).items()) == whole
    restored_backend = RocksDBStateBackend(128, ManualClock(), {}, tempfile.gettempdir())
    for piece in backend.snapshot():
        restored_backend.restore(piece)
    assert dict(restored_backend.table("m", "map", False).items()) == whole
    restored_backend.close()


@pytest.mark.parametrize("seed", range(12))
def test_list_state_behaves_like_list(backend: RocksDBStateBackend, seed: int) -> None:
    cursor = Cursor()
    state: Any = backend.get_state(ListStateDescriptor("l", LONG), cursor)
    model: dict[Any, list[Any]] = {(key, window): [] for key in "ab" for window in (1, 11)}
    rng = random.Random(seed)
    for number in range(400):
        key = cursor.key = rng.choice(list(model))
        values = model[key]
        step = rng.random()
        if step < 0.5:
            state.add([number])
            values.append([number])
        elif step < 0.6:
            added = [number] * rng.randrange(9)
            state.add_all(added)
            values += added
        elif step < 0.63:
            replaced = [number] * rng.randrange(9)
            state.update(replaced)
            values[:] = replaced
        elif step < 0.66:
            target, sources = (key[0], 1), [11]
            state.merge_namespaces(key[0], 1, sources)
            model[target] += model[key[0], 11]
            model[key[0], 11] = []
        elif step < 0.7:
            for element in state.get():
                if isinstance(element, list):
                    element.append(0)  # in-place mutation, as with the hashmap backend
            for element in values:
                if isinstance(element, list):
                    element.append(0)
        else:
            assert state.get() == values == list(state)
    for key, values in model.items():
        cursor.key = key
        assert state.get() == values


def test_list_append_does_not_read_from_store(
    backend: RocksDBStateBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = backend.get_state(ListStateDescriptor("l", LONG))
    read: list[bytes] = []
    store = backend._store
    get, rows = store.get, store.rows
    monkeypatch.setattr(store, "get", lambda key: read.append(key) or get(key))
    monkeypatch.setattr(store, "rows", lambda *key: read.append(key[0]) or rows(*key))
    for number in range(1_000):
        backend.key = number % 10
        state.add(number)
    assert not read
    backend.key = 3
    assert state.get() == list(range(3, 1_000, 10)) and read


def test_large_map_lookup_does_not_scan_map(
    backend: RocksDBStateBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = backend.get_state(MapStateDescriptor("m", LONG, LONG))
    backend.key = "k"
    state.put_all({number: -number for number in range(5_000)})
    monkeypatch.setattr(backend._store, "rows", None)
    assert state.get(4_321) == -4_321 and state.get(5_000) is None
    state.put(4_321, 7)
    assert state.get(4_321) == 7 and state.contains(0)
    monkeypatch.undo()
    items = iter(state.items())
    assert [next(items) for _ in range(3)] == [(0, 0), (1, -1), (2, -2)]
    state.clear()
    assert state.is_empty() and next(items) == (3, -3), "an open iterator must not see the clear"


def test_bulk_append_is_split_into_rows(backend: RocksDBStateBackend) -> None:
    state = backend.get_state(ListStateDescriptor("l", LONG))
    backend.key = "k"
    state.add_all(range(100))
    backend.table("l", "list", False).write_back()
    assert max(len(piece) for _, piece in backend.table("l", "list", False).parts("k")) == 3
    assert state.get() == list(range(100))


def ttl_map(backend: Any, *, on_read: bool, show_expired: bool = False) -> Any:
    """Return the map state of one key, with a TTL of 10 ms."""
    builder = StateTtlConfig.new_builder(Time.milliseconds(10))
    if on_read:
        builder.update_ttl_on_read_and_write()
    if show_expired:
        builder.return_expired_if_not_cleaned_up()
    descriptor = MapStateDescriptor("m", LONG, Types.PICKLED_BYTE_ARRAY())
    descriptor.enable_time_to_live(builder.build())
    backend.key = "k"
    return backend.get_state(descriptor)


@pytest.mark.parametrize("on_read", [False, True])
def test_large_ttl_map_is_iterated_lazily(backend: RocksDBStateBackend, on_read: bool) -> None:
    state = ttl_map(backend, on_read=on_read)
    state.put_all(dict.fromkeys(range(500), bytes(16_000)))
    tracemalloc.start()
    try:
        assert sum(map(len, state.values())) == 8_000_000
        assert sum(state.keys()) == sum(key for key, _ in state.items()) == sum(range(500))
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("show_expired", [False, True])
@pytest.mark.parametrize("on_read", [False, True])
def test_large_ttl_map_applies_ttl_when_items_is_called(
    backend: RocksDBStateBackend, monkeypatch: pytest.MonkeyPatch, on_read: bool, show_expired: bool
) -> None:
    monkeypatch.setattr(rows.RocksRows, "sweep", lambda *_: b"")  # no background cleanup
    state = ttl_map(backend, on_read=on_read, show_expired=show_expired)
    clock: Any = backend._clock
    state.put_all(dict.fromkeys(range(20), "old"))
    clock.advance(5)
    state.put_all(dict.fromkeys(range(10, 20), "new"))
    backend.table("m", "map", False, True).write_back()
    clock.advance(5)
    items = state.items()
    clock.advance(5)
    expected = [(key, "old") for key in range(10) if show_expired]
    assert list(items) == list(items) == expected + [(key, "new") for key in range(10, 20)]
    assert list(state.keys()) == (list(range(10, 20)) if on_read or show_expired else [])


@pytest.mark.parametrize("has_ttl", [False, True])
def test_large_map_view_ignores_later_changes(backend: RocksDBStateBackend, has_ttl: bool) -> None:
    backend.key = "k"
    descriptor = MapStateDescriptor("m", LONG, Types.PICKLED_BYTE_ARRAY())
    state = ttl_map(backend, on_read=True) if has_ttl else backend.get_state(descriptor)
    before = dict.fromkeys(range(20), bytes(50_000))  # several runs of rows
    state.put_all(before)
    items = state.items()
    state.clear()
    for key, _ in items:
        state.put(19 - key, b"new")
        state.remove(15)
        assert len(items) == 20
    assert dict(items) == before
    assert dict(state.items()) == {key: b"new" for key in range(20) if key != 15}


@pytest.mark.parametrize("has_ttl", [False, True])
def test_large_map_view_is_stored_and_emitted_as_a_list(
    backend: RocksDBStateBackend, has_ttl: bool
) -> None:
    backend.key = "k"
    descriptor = MapStateDescriptor("m", LONG, LONG)
    state = ttl_map(backend, on_read=False) if has_ttl else backend.get_state(descriptor)
    state.put_all(dict.fromkeys(range(20), 1))
    assert type(state.keys()) is not list
    assert pickling.loads(pickling.dumps(state.keys(), "a record")) == list(range(20))
    assert defensive_copy(("k", state.values())) == ("k", [1] * 20)


@pytest.mark.parametrize("has_ttl", [False, True])
def test_state_of_key_omits_huge_collections(backend: RocksDBStateBackend, has_ttl: bool) -> None:
    descriptor = MapStateDescriptor("m", LONG, Types.PICKLED_BYTE_ARRAY())
    entries = ttl_map(backend, on_read=False) if has_ttl else backend.get_state(descriptor)
    elements = backend.get_state(ListStateDescriptor("l", Types.PICKLED_BYTE_ARRAY()))
    for key, size in (("small", 1), ("huge", 200_000)):
        backend.key = key
        for number in range(10):
            entries.put(number, bytes(size))
            elements.add(bytes(size))
    backend.snapshot()  # writes the cached entries to disk
    assert ["too large" in repr(state.value) for state in state_of_key(backend)] == [True, True]
    backend.key = "small"
    assert [len(state.value) for state in state_of_key(backend)] == [10, 10]


def test_failed_snapshot_loses_no_changes_of_other_keys(backend: RocksDBStateBackend) -> None:
    state = backend.get_state(MapStateDescriptor("m", LONG, Types.PICKLED_BYTE_ARRAY()))
    backend.key = "a"
    state.put_all({1: "old", 2: "old"})
    backend.snapshot()
    state.put(1, "new")
    state.remove(2)
    backend.key = "b"
    state.put(1, threading.Lock())
    with pytest.raises(SerializationError):
        backend.snapshot()
    state.remove(1)
    assert dict(backend.table("m", "map", False).items()) == {"a": {1: "new"}}


def test_expired_map_and_list_entries_are_cleaned_up_without_reads(tmp_path: Path) -> None:
    clock = ManualClock(1_000)
    backend = RocksDBStateBackend(128, clock, {}, str(tmp_path))
    ttl = StateTtlConfig.new_builder(Time.milliseconds(10)).build()
    descriptors = (MapStateDescriptor("m", LONG, LONG), ListStateDescriptor("l", LONG))
    for descriptor in descriptors:
        descriptor.enable_time_to_live(ttl)
    mapping, items = map(backend.get_state, descriptors)
    tables = (backend.table("m", "map", False, True), backend.table("l", "list", False, True))
    for first in (0, 100):
        for key in range(100):
            backend.key = key
            mapping.put(first + key, 1)
            items.add(first + key)
        for table in tables:
            table.write_back()
        clock.advance(11)
    assert [len(entries) for _, entries in tables[0].items()] == [1] * 100
    assert dict(tables[1].items())[5] == [(105, 1_011)]
    backend.close()
