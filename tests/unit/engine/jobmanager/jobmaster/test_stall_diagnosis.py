"""Tests of the thresholds of the stalled-job rules. `test_stalled_jobs.py` runs real jobs."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn_engine.jobmanager.jobmaster.diagnosis import (
    BlockedStats,
    CheckpointStats,
    Input,
    JobStats,
    LateStats,
    StorageStats,
    SubtaskStats,
    VertexStats,
    diagnose,
)

NOW_MS = 1_800_000_000_000
MIB = 1 << 20


def rules(source: dict[str, Any] = {}, window: dict[str, Any] = {}, **job: Any) -> list[str]:  # noqa: B006
    source = {"records_since_ms": NOW_MS, "watermark_since_ms": NOW_MS, **source}
    vertices = (
        VertexStats("s", "clicks", (), (SubtaskStats(**source),)),
        VertexStats(
            "w", "window", (Input("s", True),), (SubtaskStats(awaits_event_time=True, **window),)
        ),
    )
    figures = JobStats(NOW_MS, NOW_MS - 100_000, vertices=vertices, **job)
    return [finding.rule for finding in diagnose(figures)]


def test_blocked_function_call_is_reported_instead_of_the_overdue_checkpoint() -> None:
    overdue = CheckpointStats(1000)
    assert rules(checkpoints=overdue, blocked=(BlockedStats("a", 59_000, "f"),)) == ["checkpoint"]
    calls = (BlockedStats("", 60_000, "f"), BlockedStats("a", 60_000, "f"))
    assert rules(checkpoints=overdue, blocked=calls) == ["blocked"]


def test_hanging_checkpoint_storage_is_reported_even_when_no_task_is_running() -> None:
    def findings(duration_ms: int) -> int:
        storage = StorageStats("/checkpoints", "read", NOW_MS - duration_ms)
        return len(diagnose(JobStats(NOW_MS, storage=storage)))

    assert (findings(29_000), findings(30_000)) == (0, 1)


@pytest.mark.parametrize(
    "watermark, expected",
    [(NOW_MS // 1000, ["timestamps-in-seconds"]), (NOW_MS, []), (50_000, []), (None, [])],
)
def test_timestamps_in_seconds_instead_of_milliseconds_are_reported(
    watermark: int | None, expected: list[str]
) -> None:
    assert rules({"watermark": watermark}) == expected


@pytest.mark.parametrize(
    "ahead_days, stalled_ms, dropped, expected",
    [
        (3650, 40_000, 0, ["future-timestamp"]),
        (10**9, 40_000, 0, ["future-timestamp"]),
        (-30, 40_000, 95, ["future-timestamp"]),  # an outlier in a backfill
        (3650, 0, 0, []),  # simulated time
        (0, 0, 95, ["late-records"]),
    ],
)
def test_watermark_stuck_at_a_far_future_timestamp_is_reported(
    ahead_days: int, stalled_ms: int, dropped: int, expected: list[str]
) -> None:
    watermark = NOW_MS + ahead_days * 86_400_000
    late = LateStats(dropped, 100, NOW_MS - 70_000, NOW_MS) if dropped else None
    source = {"watermark": watermark, "watermark_since_ms": NOW_MS - stalled_ms}
    assert rules(source, {"late": late}) == expected


@pytest.mark.parametrize(
    "sizes_mib, expected",
    [
        ([100, 120, 140, 160, 180, 200, 220], ["memory-grows"]),
        ([100, 101, 102, 103, 104, 105, 106], []),  # hours from the limit
        ([100, 400, 600, 700, 740, 750, 755], []),  # a warm-up
        ([100, 100, 100, 900, 900, 900, 900], []),  # a single jump
    ],
)
def test_steady_memory_growth_toward_the_limit_is_reported(
    sizes_mib: list[int], expected: list[str]
) -> None:
    samples = tuple((10_000 * index, size * MIB) for index, size in enumerate(sizes_mib))
    assert rules({"memory_samples": samples, "memory_limit": 1600 * MIB}) == expected
