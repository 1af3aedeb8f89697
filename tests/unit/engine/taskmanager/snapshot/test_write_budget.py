from __future__ import annotations

import pytest

from flowyarn_engine.taskmanager.snapshot.write_budget import WriteBudget


def written_ms(
    writing: WriteBudget, begin_ms: float, length_ms: float, piece_ms: float, slice_ms: float = 2
) -> float:
    """Return the milliseconds that a busy thread spends writing snapshot pieces.

    Processing records takes `slice_ms` between rounds of writing.
    """
    now_ms, written = begin_ms, 0.0
    while now_ms < begin_ms + length_ms:
        until_ms = writing.begin(now_ms, busy=True)
        while now_ms < until_ms:
            now_ms += piece_ms
            written += piece_ms
        writing.end(now_ms)
        now_ms += slice_ms
    writing.pause()
    return written


@pytest.mark.parametrize("piece_ms", [0.05, 0.5, 20])
def test_busy_thread_spends_ten_percent_of_its_time_writing_the_snapshot(
    piece_ms: float,
) -> None:
    assert 90 < written_ms(WriteBudget(), 5000, 1000, piece_ms) < 125


def test_long_time_slices_do_not_reduce_the_share_for_writing() -> None:
    assert 270 < written_ms(WriteBudget(), 5000, 3000, 0.5, slice_ms=200) < 375


def test_time_slices_of_over_a_second_earn_time_for_writing() -> None:
    assert 1000 < written_ms(WriteBudget(), 5000, 12_000, 0.5, slice_ms=1100) < 1600


def test_time_between_frequent_checkpoints_earns_no_long_turn() -> None:
    writing = WriteBudget()
    written_ms(writing, 0, 100, 0.5)
    assert writing.begin(1000, busy=True) == 1002


def test_idle_thread_may_write_the_snapshot_even_after_exceeding_its_time_budget() -> None:
    writing = WriteBudget()
    writing.begin(0, busy=True)
    writing.end(500)
    assert writing.begin(500, busy=False) == 502


def test_share_of_time_for_writing_grows_only_while_a_long_snapshot_lasts() -> None:
    writing = WriteBudget()
    written_ms(writing, 0, 60_000, 0.5)
    assert 280 < written_ms(writing, 60_000, 1000, 0.5) < 340
    assert 90 < written_ms(writing, 70_000, 1000, 0.5) < 125
