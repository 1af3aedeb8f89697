"""Deleted and expired state frees disk space without further writes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes import await_condition

from flowyarn.common import Time, Types
from flowyarn.datastream.state import StateTtlConfig, ValueStateDescriptor
from flowyarn.system.clock import ManualClock
from flowyarn_engine.state.rocks import cleanup
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend

KEYS, VALUE_BYTES = 2_000, 1_000
HOUR_MS = 3_600_000


class Filled:
    """A backend whose files hold a random value for each key, with a TTL of one hour."""

    def __init__(self, directory: Path) -> None:
        self.clock = ManualClock()
        period = {"state.backend.rocksdb.compaction.filter.periodic-compaction-time": "30 min"}
        self.backend = RocksDBStateBackend(128, self.clock, period, str(directory))
        descriptor = ValueStateDescriptor("value", Types.PICKLED_BYTE_ARRAY())
        descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.hours(1)).build())
        self.value: Any = self.backend.get_state(descriptor)
        for self.backend.key in range(KEYS):
            self.value.update(os.urandom(VALUE_BYTES))
        self.file_bytes()

    def clear(self, keys: int) -> None:
        for self.backend.key in range(keys):
            self.value.clear()

    def idle(self, duration_ms: int) -> None:
        """Let time pass, and run the cleanup as the task does."""
        for _ in range(duration_ms // cleanup.ROUND_MS):
            self.clock.advance(cleanup.ROUND_MS)
            while self.backend.clean_up():
                pass
            await_condition(lambda: not self.backend._store.is_compacting)

    def files(self) -> dict[str, int]:
        """Return the sizes of the files that a checkpoint would contain."""
        files: Any = next(self.backend.snapshot(as_files=True)).files
        return {name: os.path.getsize(path) for name, path in files.paths.items()}

    def file_bytes(self) -> int:
        return sum(self.files().values())


@pytest.fixture
def filled(tmp_path: Path) -> Iterator[Filled]:
    state = Filled(tmp_path)
    yield state
    state.backend.close()


def test_expired_values_leave_the_files_of_an_idle_backend(filled: Filled) -> None:
    filled.idle(HOUR_MS - cleanup.ROUND_MS)
    assert filled.file_bytes() > KEYS * VALUE_BYTES
    filled.backend.key = 0
    filled.value.update(b"alive")
    filled.idle(2 * cleanup.ROUND_MS)
    assert filled.file_bytes() < 10 * VALUE_BYTES
    assert filled.value.value() == b"alive"


def test_many_deletions_are_compacted_in_the_next_round(filled: Filled) -> None:
    filled.clear(KEYS // 2)
    filled.idle(cleanup.ROUND_MS)
    assert filled.file_bytes() < 0.6 * KEYS * VALUE_BYTES


def test_few_deletions_wait_for_the_periodic_compaction(filled: Filled) -> None:
    before = filled.files()
    filled.clear(KEYS // 100)
    filled.idle(29 * cleanup.ROUND_MS)
    assert before.keys() <= filled.files().keys(), "a checkpoint would upload everything again"
    filled.idle(cleanup.ROUND_MS)
    assert filled.file_bytes() < sum(before.values())


def test_restart_after_rescaling_does_not_cancel_the_compaction(
    filled: Filled, tmp_path: Path
) -> None:
    for _ in ("rescaling", "restart"):
        previous = filled.backend
        filled.backend = RocksDBStateBackend(128, filled.clock, {}, str(tmp_path), range(32))
        for piece in previous.snapshot(as_files=True):
            filled.backend.restore(piece)
        previous.close()
    assert filled.file_bytes() > KEYS * VALUE_BYTES
    filled.idle(cleanup.ROUND_MS)
    assert filled.file_bytes() < 0.4 * KEYS * VALUE_BYTES


def test_unchanged_database_is_not_compacted_again(filled: Filled) -> None:
    filled.clear(KEYS // 2)
    filled.idle(cleanup.ROUND_MS)
    before = filled.files()
    filled.idle(45 * cleanup.ROUND_MS)
    assert filled.files() == before


def test_large_database_is_compacted_less_often(
    filled: Filled, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cleanup, "COMPACTION_MS_PER_GIB", 600_000 * 2**30 // filled.file_bytes())
    filled.clear(KEYS // 2)
    filled.idle(9 * cleanup.ROUND_MS)
    assert filled.file_bytes() > KEYS * VALUE_BYTES
    filled.idle(3 * cleanup.ROUND_MS)
    assert filled.file_bytes() < 0.6 * KEYS * VALUE_BYTES
