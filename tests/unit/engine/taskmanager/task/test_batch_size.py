from __future__ import annotations

import random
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


def test_batch_size_starts_at_one_row() -> None:
    assert BatchSize().rows(False) == 1
    assert BatchSize().rows(True) == 1


def test_fast_function_reaches_max_batch_size() -> None:
    assert grow(BatchSize(), 1e-6) == ROWS_MAX


def test_columnar_batches_have_a_higher_size_limit_than_row_batches() -> None:
    assert grow(BatchSize(), 1e-8, columnar=True) == COLUMN_ROWS_MAX


def test_slow_function_gets_small_batches() -> None:
    assert grow(BatchSize(), 0.001) == 5
    assert grow(BatchSize(), 0.1) == 1


def test_batch_size_shrinks_immediately_when_function_slows() -> None:
    size = BatchSize()
    grow(size, 1e-6)
    size.measured(1024, 1.0)
    assert size.rows(False) == 5


def test_one_fast_batch_does_not_give_a_slow_function_large_batches() -> None:
    size = BatchSize()
    grow(size, 0.001)
    size.measured(5, 0.000001)
    assert size.rows(False) < 10


def test_columnar_batches_that_are_converted_to_rows_get_the_size_limit_of_row_batches() -> None:
    size = BatchSize()
    grow(size, 1e-8, columnar=True)
    size.columns_used(as_rows=True)
    assert size.rows(True) == ROWS_MAX
    size.columns_used(as_rows=False)
    assert size.rows(True) > ROWS_MAX


def test_batch_size_respects_configured_limits() -> None:
    assert grow(BatchSize(rows_max=100), 1e-6) == 100
    assert grow(BatchSize(target_s=0.001), 0.0005) == 2


def test_empty_batch_measurement_is_ignored() -> None:
    size = BatchSize()
    size.measured(0, 1.0)
    assert size.rows(False) == 1
    size.measured(1, 0.0)
    assert size.rows(False) > 1


def test_batch_size_stays_at_the_maximum_when_measured_durations_are_zero() -> None:
    size = BatchSize()
    size.measured(1, 1e-6)
    for _ in range(5_000):
        size.measured(1, 0.0)
    assert size.rows(False) == ROWS_MAX


def sizes(size: BatchSize, fixed_s: float, per_record_s: float, calls: int) -> list[int]:
    """Return the batch sizes of calls whose durations vary by up to a fifth."""
    rng, batch_rows = random.Random(0), []
    for _ in range(calls):
        rows = size.rows(False)
        size.measured(rows, (fixed_s + rows * per_record_s) * rng.uniform(0.9, 1.1))
        batch_rows.append(rows)
    return batch_rows


@pytest.mark.parametrize("fixed_s", [0.003, 0.006, 0.02])
@pytest.mark.parametrize("warm_up_calls", [0, 30])
def test_high_fixed_cost_does_not_collapse_batches(fixed_s: float, warm_up_calls: int) -> None:
    size = BatchSize()
    sizes(size, 0.0001, 1e-5, warm_up_calls)
    assert min(sizes(size, fixed_s, 1e-5, 300)[100:]) > 200


def test_small_remainder_does_not_shrink_the_next_batch() -> None:
    size = BatchSize()
    before = sizes(size, 0.0005, 2e-5, 50)[-1]
    size.measured(2, 0.00054)
    assert size.rows(False) > before / 2


def test_batches_shrink_again_after_the_fixed_cost_has_fallen() -> None:
    size = BatchSize()
    sizes(size, 0.02, 1e-4, 100)
    assert max(sizes(size, 0.0, 1e-4, 100)[50:]) < 70


@pytest.mark.parametrize(("per_record_s", "rows_max"), [(0.01, 2), (0.03, 1), (1.0, 1)])
def test_slow_records_are_not_mistaken_for_a_fixed_cost(per_record_s: float, rows_max: int) -> None:
    batch_rows = sizes(BatchSize(), 0.0, per_record_s, 1000)
    assert max(batch_rows) == rows_max
    assert batch_rows.count(1) > 990


def test_stopwatch_excludes_scheduling_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    started = Stopwatch(wall_s=10.0, delayed_s=1.0)
    monkeypatch.setattr(batch_size.time, "perf_counter", lambda: 10.5)
    monkeypatch.setattr(batch_size, "_schedule", SimpleNamespace(delayed_s=lambda: 1.25))
    assert started.elapsed_s() == 0.25


def test_stopwatch_includes_time_that_the_thread_spends_blocked() -> None:
    started = Stopwatch.now()
    threading.Event().wait(0.002)
    assert started.elapsed_s() > 0.001
