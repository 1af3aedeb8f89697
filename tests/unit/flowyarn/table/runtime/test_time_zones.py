"""Tests for windows over TIMESTAMP_LTZ across clock changes."""

from __future__ import annotations

import datetime
from zoneinfo import ZoneInfo

import pytest

from flowyarn.table.runtime.operators.windows import Timeline, to_ms, to_time
from tests.support.sql.stepwise import StepwiseQuery
from tests.support.sql.time_zones import CLOCK_CHANGES

MINUTE_MS = 60_000
COUNT = "SELECT window_end, COUNT(*) FROM TABLE({}) GROUP BY window_start, window_end"
HALF_HOUR = "INTERVAL '30' MINUTE"


def ms(time: str) -> int:
    """Convert a time in ISO format to milliseconds."""
    return to_ms(datetime.datetime.fromisoformat(time))


@pytest.mark.parametrize(("zone", "change"), CLOCK_CHANGES)
def test_window_closes_when_local_time_last_passes_its_end(zone: str, change: str) -> None:
    timeline, step_ms = Timeline(zone), 5 * MINUTE_MS
    instants = range(ms(change) - 600 * step_ms - 1, ms(change) + 600 * step_ms, step_ms)
    local = {
        instant: to_ms(
            to_time(instant)
            .replace(tzinfo=datetime.UTC)
            .astimezone(ZoneInfo(zone))
            .replace(tzinfo=None)
        )
        for instant in instants
    }
    before_ms, after_ms = local[ms(change) - 1] + 1, local[ms(change) - 1 + step_ms] + 1 - step_ms
    assert before_ms != after_ms
    for end_ms in range(
        min(before_ms, after_ms) - step_ms, max(before_ms, after_ms) + 2 * step_ms, step_ms
    ):
        assert timeline.last_ms(end_ms) == max(t for t in instants if local[t] < end_ms)


def test_window_in_the_repeated_hour_closes_at_the_second_occurrence() -> None:
    sql = COUNT.format(f"TUMBLE(TABLE a, DESCRIPTOR(ts), {HALF_HOUR})")
    with StepwiseQuery(sql, {"table.local-time-zone": "Europe/Berlin"}) as query:
        for time in ("2024-10-27 00:10", "2024-10-27 01:10"):
            query.watermark(ms(time) - 1)
            query.insert("a", (0, 0, ms(time)))
        query.watermark(ms("2024-10-27 01:30") - 2)
        assert query.changes == []
        query.watermark(ms("2024-10-27 01:30") - 1)
        assert query.changes == [(datetime.datetime(2024, 10, 27, 2, 30), 2)]


def test_windows_that_end_in_the_skipped_hour_close_at_the_clock_change() -> None:
    sql = COUNT.format(f"HOP(TABLE a, DESCRIPTOR(ts), {HALF_HOUR}, INTERVAL '2' HOUR)")
    with StepwiseQuery(sql, {"table.local-time-zone": "America/New_York"}) as query:
        query.insert("a", (0, 0, ms("2024-03-10 06:50")))
        query.watermark(ms("2024-03-10 07:00") - 1)
        assert [f"{end:%H:%M}" for end, _ in query.changes] == ["02:00", "02:30", "03:00"]


def test_processing_time_window_uses_the_clock_of_its_operator() -> None:
    sql = COUNT.format(f"TUMBLE(TABLE a, DESCRIPTOR(p), {HALF_HOUR})")
    with StepwiseQuery(sql, {}) as query:
        query.advance_time(ms("2200-01-01 00:00"))  # ahead of the value of PROCTIME()
        query.insert("a", (0, 0, 0))
        query.advance_time(30 * MINUTE_MS)
    assert query.changes == [(datetime.datetime(2200, 1, 1, 0, 30), 1)]
