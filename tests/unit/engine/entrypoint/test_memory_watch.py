"""Tests of the JobManager's low-memory warning."""

from __future__ import annotations

from flowyarn_engine.entrypoint.memory_watch import MemoryWatch

MIB = 1 << 20


def test_memory_warning_is_not_repeated_until_usage_drops() -> None:
    watch = MemoryWatch(1000 * MIB)
    assert not watch.warning(800 * MIB)
    assert "use 900 of 1000 MiB" in watch.warning(900 * MIB)
    assert not watch.warning(950 * MIB)
    assert not watch.warning(800 * MIB)  # a small dip does not reset the warning
    assert not watch.warning(900 * MIB)
    assert not watch.warning(700 * MIB)
    assert watch.warning(900 * MIB)
