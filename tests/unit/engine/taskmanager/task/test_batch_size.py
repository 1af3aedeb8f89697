from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from flowyarn_engine.taskmanager.task import batch_size
from flowyarn_engine.taskmanager.task.batch_size import (
    COLUMN_ROWS_MAX,
    ROWS_MAX,
    BatchSize,
    Stopwatch,
)


def grow(size: BatchSize, per_record_s: float, columnar: bool = False, times: int = 30) -> int:
    for _ in range(times):
        rows = size.rows(columnar)
        size.measured(rows, rows * per_record_s)
    return size.rows(columnar)


def test_it_begins_with_one_row() -> None:
    assert BatchSize().rows(False) == 1
    assert BatchSize().rows(True) == 1


def test_quick_functions_get_as_many_rows_as_the_cache_holds() -> None:
    assert grow(BatchSize(), 1e-6) == ROWS_MAX


def test_columns_get_more() -> None:
    assert grow(BatchSize(), 1e-8, columnar=True) == COLUMN_ROWS_MAX


def test_slow_functions_get_few_rows_down_to_one() -> None:
    assert grow(BatchSize(), 0.001) == 5
    assert grow(BatchSize(), 0.1) == 1


def test_a_function_that_becomes_slow_is_given_less_at_once() -> None:
    size = BatchSize()
    grow(size, 1e-6)
    size.measured(1024, 1.0)
    assert size.rows(False) == 5


def test_one_quick_batch_does_not_undo_what_was_learned() -> None:
    size = BatchSize()
    grow(size, 0.001)
    size.measured(5, 0.000001)
    assert size.rows(False) < 10


def test_columns_that_become_rows_are_cut_for_the_cache() -> None:
    size = BatchSize()
    grow(size, 1e-8, columnar=True)
    size.columns_used(as_rows=True)
    assert size.rows(True) == ROWS_MAX
    size.columns_used(as_rows=False)
    assert size.rows(True) > ROWS_MAX


def test_the_configured_limits_hold() -> None:
    assert grow(BatchSize(rows_max=100), 1e-6) == 100
    assert grow(BatchSize(target_s=0.001), 0.0005) == 2


def test_nothing_is_learned_from_nothing() -> None:
    size = BatchSize()
    size.measured(0, 1.0)
    assert size.rows(False) == 1
    size.measured(1, 0.0)
    assert size.rows(False) > 1


def test_calls_too_short_to_be_measured_may_go_on_for_ever() -> None:
    size = BatchSize()
    size.measured(1, 1e-6)
    for _ in range(5_000):
        size.measured(1, 0.0)
    assert size.rows(False) == ROWS_MAX


def test_what_others_computed_meanwhile_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    started = Stopwatch(wall_s=10.0, delayed_s=1.0)
    monkeypatch.setattr(batch_size.time, "perf_counter", lambda: 10.5)
    monkeypatch.setattr(batch_size, "_schedule", SimpleNamespace(delayed_s=lambda: 1.25))
    assert started.elapsed_s() == 0.25


def test_waiting_counts() -> None:
    started = Stopwatch.now()
    threading.Event().wait(0.002)
    assert started.elapsed_s() > 0.001
