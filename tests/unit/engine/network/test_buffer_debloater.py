from __future__ import annotations

import pytest

from flowyarn_engine.network.buffer_debloater import (
    DEBLOAT_TARGET_S,
    DEBLOAT_TARGET_S_MAX,
    ROWS_MAX,
    SHARE_S_MIN,
    BufferDebloater,
)


def pace_of(channels: int, *calls: tuple[int, float]) -> BufferDebloater:
    pace = BufferDebloater(channels)
    for rows, seconds in calls:
        pace.record_processed(rows, seconds)
    return pace


def test_throughput_is_estimated_as_soon_as_one_record_is_processed() -> None:
    assert pace_of(1).rows == 1
    assert pace_of(1, (1, 0.001)).rows == 200


@pytest.mark.parametrize("channels", [1, 3, 8, 40])
def test_in_flight_row_limit_is_divided_evenly_among_channels(channels: int) -> None:
    pace = pace_of(channels, *[(5, 0.005)] * 100)
    assert abs(pace.rows * channels - DEBLOAT_TARGET_S / 0.001) <= channels / 2


def test_in_flight_limit_grows_with_the_channels_only_up_to_a_maximum() -> None:
    calls = [(100, 0.001)] * 100
    assert pace_of(100, *calls).rows == round(SHARE_S_MIN / 1e-5)
    for channels in (500, 5_000):
        assert pace_of(channels, *calls).rows * channels == round(DEBLOAT_TARGET_S_MAX / 1e-5)


def test_slow_task_asks_for_less_than_one_record_per_channel() -> None:
    pace = pace_of(500, (1, 0.1))
    assert pace.rows == 1
    assert pace.batch_rows * 500 == pytest.approx(DEBLOAT_TARGET_S_MAX / 0.1 / 2)


def test_in_flight_row_limit_adapts_to_throughput_changes() -> None:
    pace = pace_of(1, *[(1000, 0.001)] * 1000)
    assert pace.rows >= 199_000
    pace.record_processed(20, DEBLOAT_TARGET_S)
    slow = pace.rows
    pace.record_processed(20, DEBLOAT_TARGET_S)
    assert slow < 110_000 and pace.rows < 60_000
    for _ in range(20):
        pace.record_processed(20, DEBLOAT_TARGET_S)
    assert pace.rows == 20
    for _ in range(400):
        pace.record_processed(1000, 0.001)
    assert pace.rows > 150_000


def test_time_spent_without_records_lowers_the_throughput_estimate() -> None:
    pace = pace_of(1, (100, 0.1), (0, 0.1))
    assert pace.rows == 100


def test_in_flight_row_limit_is_capped_at_very_high_throughput() -> None:
    assert pace_of(1, (10_000_000, 0.000_1)).rows == ROWS_MAX
