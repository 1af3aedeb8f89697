from __future__ import annotations

import math
import pickle
import random
from pathlib import Path

import pytest

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.datastream.windows import CountWindow, GlobalWindow, TimeWindow
from flowyarn.errors import ConfigurationError, OutputError, TypeMismatchError
from flowyarn.system.clock import ManualClock
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
from flowyarn_engine.state.factory import create_keyed_backend
from flowyarn_engine.state.memory import HashMapStateBackend
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend
from flowyarn_engine.state.rocks.rows import encode_namespace

LONG = Types.LONG()


def rocks(tmp_path: Path, clock: ManualClock | None = None) -> RocksDBStateBackend:
    return RocksDBStateBackend(128, clock or ManualClock(), {}, str(tmp_path))


def test_state_is_correct_with_more_keys_than_cache_capacity(tmp_path: Path) -> None:
    backend = rocks(tmp_path)
    value = backend.get_state(ValueStateDescriptor("v", LONG))
    items = backend.get_state(ListStateDescriptor("l", LONG))
    model: dict[int, tuple[int, list[int]]] = {}
    rng = random.Random(1)
    for number in range(6_000):
        key = rng.randrange(2_000)
        backend.key = key
        before, listed = model.get(key, (None, []))
        assert (value.value(), items.get()) == (before, listed)
        if number % 7 == 0:
            value.clear()
            items.clear()
            model.pop(key, None)
        else:
            value.update(number)
            items.add(number)
            model[key] = (number, [*listed, number])
    table = value.table
    assert sorted(table.keys()) == sorted(model)
    assert {k for chunk in table.key_chunks(100) for k in chunk} == set(model)
    backend.close()
    assert not list(tmp_path.iterdir()), "close() must delete the database directory"


def test_snapshot_is_isolated_from_later_updates(tmp_path: Path) -> None:
    backend = rocks(tmp_path)
    value = backend.get_state(ValueStateDescriptor("v", LONG))
    for key in range(500):
        backend.key = key
        value.update(key)
    pieces = backend.snapshot()
    for key in range(0, 500, 2):
        backend.key = key
        value.clear()
    for key in range(1, 500, 2):
        backend.key = key
        value.update(-key)
    value.table.write_back()
    restored_backend = HashMapStateBackend(128, ManualClock())
    for piece in pieces:
        restored_backend.restore(piece)
    restored = restored_backend.get_state(ValueStateDescriptor("v", LONG))
    for key in range(500):
        restored_backend.key = key
        assert restored.value() == key
    del pieces
    assert not [path for path in tmp_path.rglob("view-*")], (
        "releasing a snapshot must delete its files"
    )
    backend.close()


def test_keys_and_values_of_mixed_types_are_read_back_unchanged_from_rocksdb(
    tmp_path: Path,
) -> None:
    backend = rocks(tmp_path)
    state = backend.get_state(ValueStateDescriptor("v", Types.PICKLED_BYTE_ARRAY()))
    # Covers keys that can and cannot be decoded from the row key, and values that could be mistaken
    # for a second pickle.
    pickled = pickle.dumps("x", 5)
    entries = {1: "a", "b": pickled, (1, "c"): 2, 2.5: pickled, b"d": [pickled]}
    for backend.key, value in entries.items():
        state.update(value)
    assert dict(state.table.items()) == entries
    backend.close()


def test_rocksdb_restores_hashmap_backend_snapshot(tmp_path: Path) -> None:
    backend = HashMapStateBackend(128, ManualClock())
    cursor = Cursor()
    descriptor = MapStateDescriptor("m", LONG, LONG)
    by_window, by_key = backend.get_state(descriptor, cursor), backend.get_state(descriptor)
    backend.key = True
    cursor.key = (True, TimeWindow(0, 10))
    by_window.put(1, 2)
    by_key.put(3, 4)
    two = rocks(tmp_path)
    for piece in backend.snapshot():
        two.restore(piece)
    assert two.table("m", "map", False).keys() == [True], (
        "must return the original key, not its encoding"
    )
    two.key = 1
    cursor.key = (1, TimeWindow(0, 10))
    assert two.get_state(descriptor, cursor).items() == [(1, 2)]
    assert two.get_state(descriptor).items() == [(3, 4)]
    two.close()


def test_expired_state_is_deleted_without_being_read(tmp_path: Path) -> None:
    clock = ManualClock(1000)
    backend = rocks(tmp_path, clock)
    descriptor = ValueStateDescriptor("v", LONG)
    descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.milliseconds(10)).build())
    value = backend.get_state(descriptor)
    table = backend.table("v", "value", False, True)
    for key in range(100):
        backend.key = key
        value.update(key)
    table.write_back()
    clock.advance(20)
    for key in range(100, 400):
        backend.key = key
        value.update(key)
    table.write_back()
    assert sorted(table.keys()) == list(range(100, 400))
    backend.close()


def test_windows_of_different_types_are_encoded_as_different_namespaces() -> None:
    class Mine(TimeWindow):
        pass

    windows = [TimeWindow(0, 10), TimeWindow(0, 11), CountWindow(0), GlobalWindow(), Mine(0, 10), 7]
    assert len({encode_namespace(window) for window in windows}) == len(windows)
    assert encode_namespace(TimeWindow(0, 10)) == encode_namespace(TimeWindow(0, 10))
    strange = Mine(0, 1)
    strange.lock = object()
    with pytest.raises(TypeMismatchError, match="cannot be stored in RocksDB"):
        encode_namespace(strange)


def in_directories(setting: str) -> KeyedStateBackend:
    """Return a backend with an open database under the directories in `setting`."""
    configuration = {
        "state.backend.type": "rocksdb",
        "state.backend.rocksdb.localdir": setting,
    }
    backend = create_keyed_backend(configuration, 128, ManualClock())
    backend.get_state(ValueStateDescriptor("v", LONG))
    return backend


@pytest.mark.parametrize("setting", ["{0}/a,{0}/b", "{0}/a:{0}/b", "file://{0}/a, file:{0}/b/"])
def test_local_directories_are_assigned_round_robin(tmp_path: Path, setting: str) -> None:
    both = [in_directories(setting.format(tmp_path)) for _ in range(2)]
    assert [len(list((tmp_path / name).iterdir())) for name in "ab"] == [1, 1]
    for backend in both:
        backend.close()
    assert [list((tmp_path / name).iterdir()) for name in "ab"] == [[], []]


def test_invalid_local_directory_is_named_in_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(OutputError, match="file/below"):
        in_directories(str(tmp_path / "file" / "below"))
    with pytest.raises(ConfigurationError, match="hdfs:///state is not a local directory"):
        in_directories(f"{tmp_path},hdfs:///state")


def test_nan_key_can_be_looked_up(tmp_path: Path) -> None:
    backend = rocks(tmp_path)
    values = [backend.get_state(ValueStateDescriptor(name, LONG)) for name in "vw"]
    for number, key in enumerate((math.nan, (1, math.nan))):
        backend.key = normalize_key(key)
        for value in values:
            value.update(number)
    first, second = (value.table for value in values)
    assert sorted(map(second.get, first.keys())) == [0, 1]
    backend.close()
