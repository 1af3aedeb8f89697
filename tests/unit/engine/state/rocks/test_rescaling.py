"""Random chains of rescalings of RocksDB file snapshots, compared with a model in dicts."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common import Time, Types
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.system.clock import ManualClock
from flowyarn_engine.keys.groups import key_group, key_group_range, subtask_for_key_group
from flowyarn_engine.state.backends import KeyedStateBackend
from flowyarn_engine.state.memory import HashMapStateBackend
from flowyarn_engine.state.rocks import store, timers
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend
from flowyarn_engine.state.rocks.files import groups_in
from flowyarn_engine.state.snapshot import Piece

GROUPS = 32
KEYS = 200
WINDOWS = 6
QUEUES = ("event", "processing")
LIST = ListStateDescriptor("list", Types.LONG())
MAP = MapStateDescriptor("map", Types.LONG(), Types.PICKLED_BYTE_ARRAY())

#: Options that spread a small state over many files and levels.
SMALL_FILES = {
    "target_file_size_base": "4096",
    "max_bytes_for_level_base": "16384",
    "max_bytes_for_level_multiplier": "2",
    "level0_file_num_compaction_trigger": "3",
}


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a small state use spilled timers, range tombstones and ingested files."""
    monkeypatch.setattr(timers, "IN_MEMORY_TIMERS_MAX", 16)
    monkeypatch.setattr(timers, "FETCHED_MAX", 8)
    monkeypatch.setattr(store, "_DELETE_BATCH_ROWS", 8)
    monkeypatch.setattr(store, "RUN_BYTES", 2048)
    monkeypatch.setattr(store, "_INGESTED_FILE_BYTES", 4096)


class Job:
    """The subtasks of one operator, and the state that they must have together."""

    def __init__(self, seed: int, directory: Path, stack: ExitStack) -> None:
        self._rng = random.Random(seed)
        self._directory = directory
        self._stack = stack
        self.subtasks: list[KeyedStateBackend] = []
        self._tables: dict[Any, dict[int, Any]] = {}
        self._timers: dict[str, set[tuple[int, int, None]]] = {name: set() for name in QUEUES}

    def snapshot(self, as_files: bool = True) -> list[Piece]:
        return [piece for subtask in self.subtasks for piece in subtask.snapshot(as_files)]

    def rescale(self, parallelism: int) -> None:
        pieces = self.snapshot()
        self.subtasks = [
            self._restored(key_group_range(index, GROUPS, parallelism), pieces)
            for index in range(parallelism)
        ]

    def _restored(self, groups: range, pieces: list[Piece]) -> KeyedStateBackend:
        # A checkpoint interval selects universal compaction.
        options = self._rng.choice([{}, {"execution.checkpointing.interval": "1s"}])
        backend = RocksDBStateBackend(GROUPS, ManualClock(), options, str(self._directory), groups)
        self._stack.callback(backend.close)
        for name in self._rng.sample(QUEUES, self._rng.randrange(3)):
            backend.timer_queue(name)
        relevant = [piece for piece in pieces if groups_in(piece, groups)]
        for piece in sorted(relevant, key=lambda piece: (not piece.files, self._rng.random())):
            backend.restore(piece)
        backend._store._database.set_options(SMALL_FILES)
        return backend

    def _owner(self, key: int) -> KeyedStateBackend:
        index = subtask_for_key_group(key_group(key, GROUPS), GROUPS, len(self.subtasks))
        self.subtasks[index].key = key
        return self.subtasks[index]

    def change(self) -> None:
        """Change the keys of a few adjacent key groups, so that the new files are narrow."""
        rng = self._rng
        first, width = rng.randrange(GROUPS), rng.choice([2, 8, GROUPS])
        keys = [key for key in range(KEYS) if (key_group(key, GROUPS) - first) % GROUPS < width]
        actions = [self._change_list, self._change_map, self._change_window, self._change_timer]
        for action in rng.sample(actions, rng.choice([1, 4])):
            for key in rng.choices(keys, k=150):
                action(self._owner(key), key)
        if rng.random() < 0.3:
            self._drop_window(rng.randrange(WINDOWS))
        if rng.random() < 0.2:
            self._fire(rng.choice(QUEUES), rng.randrange(50))
        for subtask in self.subtasks:
            assert isinstance(subtask, RocksDBStateBackend)
            subtask.snapshot(as_files=True)  # flushes the write buffer to a file
            if rng.random() < 0.2:
                subtask._store._database.compact_range(None, None)

    def _change_list(self, backend: KeyedStateBackend, key: int) -> None:
        state: Any = backend.get_state(LIST)
        lists, element = self._tables.setdefault(LIST.name, {}), self._rng.randrange(1000)
        if self._rng.random() < 0.2:
            state.clear()
            lists.pop(key, None)
        else:
            state.add(element)
            lists.setdefault(key, []).append(element)

    def _change_map(self, backend: KeyedStateBackend, key: int) -> None:
        state: Any = backend.get_state(MAP)
        maps, entry = self._tables.setdefault(MAP.name, {}), self._rng.randrange(20)
        if self._rng.random() < 0.2:
            state.clear()
            maps.pop(key, None)
        else:
            maps.setdefault(key, {})[entry] = value = self._rng.randbytes(200)
            state.put(entry, value)

    def _change_window(self, backend: KeyedStateBackend, key: int) -> None:
        window, value = self._rng.randrange(WINDOWS), self._rng.randbytes(200)
        backend.namespace("window", window).put(key, value)
        self._tables.setdefault(("window", window), {})[key] = value

    def _change_timer(self, backend: KeyedStateBackend, key: int) -> None:
        name, time_ms = self._rng.choice(QUEUES), self._rng.randrange(0, 100, 10)
        if self._rng.random() < 0.3:
            backend.timer_queue(name).delete(time_ms, key)
            self._timers[name].discard((time_ms, key, None))
        else:
            backend.timer_queue(name).add(time_ms, key)
            self._timers[name].add((time_ms, key, None))

    def _drop_window(self, window: int) -> None:
        self._tables.pop(("window", window), None)
        for subtask in self.subtasks:
            if window in subtask.namespaces("window"):
                subtask.drop_namespace("window", window)

    def _fire(self, name: str, time_ms: int) -> None:
        fired = [list(subtask.timer_queue(name).due(time_ms)) for subtask in self.subtasks]
        for part in fired:
            assert [timer[0] for timer in part] == sorted(timer[0] for timer in part)
        due = {timer for timer in self._timers[name] if timer[0] <= time_ms}
        assert sorted(timer for part in fired for timer in part) == sorted(due)
        self._timers[name] -= due

    def check(self) -> None:
        """Check the subtasks, and both kinds of snapshot after a restore on `hashmap`."""
        expected = {
            (name, key): value for name in self._tables for key, value in self._tables[name].items()
        }
        entries = [entry for subtask in self.subtasks for entry in entries_of(subtask)]
        assert len(entries) == len(expected) and dict(entries) == expected
        for as_files in (False, True):
            copy = HashMapStateBackend(GROUPS, ManualClock())
            for piece in self.snapshot(as_files):
                copy.restore(piece)
            assert dict(entries_of(copy)) == expected
            for name in QUEUES:
                assert sorted(copy.timer_queue(name).due(100)) == sorted(self._timers[name])


def entries_of(backend: KeyedStateBackend) -> Iterator[tuple[Any, Any]]:
    for name, table in backend.tables().items():
        for key, value in table.items():
            yield (name, key), value


@pytest.mark.parametrize("seed", range(3))
def test_repeated_rescaling_keeps_exactly_the_live_state(tmp_path: Path, seed: int) -> None:
    with ExitStack() as stack:
        job, rng = Job(seed, tmp_path, stack), random.Random(seed)
        for parallelism in (1, *rng.sample([1, 2, 2, 3, 3, 5], 4), 1):
            job.rescale(parallelism)
            for _ in range(rng.choice([0, 3, 8])):
                job.change()
            job.check()


def states_of(backend: KeyedStateBackend, has_ttl: bool) -> list[Any]:
    descriptors = [
        ValueStateDescriptor("value", Types.LONG()),
        ListStateDescriptor("list", Types.LONG()),
        MapStateDescriptor("map", Types.LONG(), Types.LONG()),
    ]
    for descriptor in descriptors if has_ttl else ():
        descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.hours(1)).build())
    return list(map(backend.get_state, descriptors))


@pytest.mark.parametrize("has_ttl", [False, True])
@pytest.mark.parametrize("first_has_ttl", [False, True])
@pytest.mark.parametrize("snapshot", ["hashmap", "entries", "files"])
def test_subtasks_with_and_without_ttl_are_merged(
    snapshot: str, first_has_ttl: bool, has_ttl: bool, tmp_path: Path
) -> None:
    """After TTL was switched, only the subtasks that requested the state have converted it."""
    with ExitStack() as stack:

        def create(groups: range) -> KeyedStateBackend:
            if snapshot == "hashmap":
                return HashMapStateBackend(GROUPS, ManualClock(), groups)
            backend = RocksDBStateBackend(GROUPS, ManualClock(), {}, str(tmp_path), groups)
            stack.callback(backend.close)
            return backend

        merged = create(range(GROUPS))
        for index in range(3):
            subtask = create(groups := key_group_range(index, GROUPS, 3))
            value, elements, entries = states_of(subtask, first_has_ttl != (index == 1))
            for subtask.key in [key for key in range(KEYS) if key_group(key, GROUPS) in groups]:
                value.update(subtask.key)
                elements.add_all([subtask.key, 1])
                entries.put(2, subtask.key)
            for piece in subtask.snapshot(as_files=snapshot == "files"):
                merged.restore(piece)
        value, elements, entries = states_of(merged, has_ttl)
        for merged.key in range(KEYS):
            assert value.value() == merged.key
            assert list(elements.get()) == [merged.key, 1]
            assert dict(entries.items()) == {2: merged.key}
