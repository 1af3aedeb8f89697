from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn_engine.taskmanager.task.single_record_budget import (
    CREDIT_S_MAX,
    FIRST_S,
    SINGLE_RECORD_COST_S,
    SingleRecordBudget,
)


def operator(calls: bool = True, only_reads: bool = False) -> Any:
    facts = SimpleNamespace(only_reads=only_reads)
    context = SimpleNamespace(blob=SimpleNamespace(facts=facts))
    return SimpleNamespace(calls_functions=calls, context=context)


def count_single_records(
    caution: SingleRecordBudget, seconds: float = 1e-6, most: int = 10_000
) -> int:
    """Return how many records are processed one at a time before the budget runs out."""
    count = 0
    while caution.has_budget and count < most:
        caution.on_call(1, seconds)
        count += 1
    return count


def test_function_that_may_block_initially_receives_one_record_at_a_time() -> None:
    caution = SingleRecordBudget.for_task([operator(only_reads=True), operator()], batch=False)
    assert abs(count_single_records(caution) - FIRST_S / SINGLE_RECORD_COST_S) <= 1
    caution.on_call(1000, 0.002)
    assert not caution.has_budget, "fast calls must not refill the budget"


def test_slow_batch_switches_the_function_back_to_one_record_at_a_time() -> None:
    caution = SingleRecordBudget(0.0, CREDIT_S_MAX)
    caution.on_call(1000, 0.5)
    assert count_single_records(caution) > 100


def test_consistently_slow_function_keeps_receiving_one_record_at_a_time() -> None:
    caution = SingleRecordBudget(0.0, CREDIT_S_MAX)
    caution.on_call(1, 0.01)
    assert count_single_records(caution, seconds=0.0015) == 10_000


def test_idle_time_allows_more_records_to_be_processed_one_at_a_time() -> None:
    caution = SingleRecordBudget(0.0, CREDIT_S_MAX)
    caution.on_idle(1.0)
    assert 100 < count_single_records(caution) < 300


def test_time_budget_for_processing_records_one_at_a_time_has_an_upper_limit() -> None:
    caution = SingleRecordBudget(0.0, CREDIT_S_MAX)
    caution.on_call(1, 3600.0)
    caution.on_idle(3600.0)
    assert count_single_records(caution) <= CREDIT_S_MAX / SINGLE_RECORD_COST_S + 1


@pytest.mark.parametrize(
    "caution",
    [
        pytest.param(SingleRecordBudget.for_task([operator()], batch=True), id="batch"),
        pytest.param(
            SingleRecordBudget.for_task([operator(calls=False)], batch=False),
            id="nothing-is-called",
        ),
        pytest.param(
            SingleRecordBudget.for_task([operator(only_reads=True)], batch=False), id="cannot-wait"
        ),
    ],
)
def test_records_are_always_batched_in_batch_mode_or_if_no_function_can_block(
    caution: SingleRecordBudget,
) -> None:
    caution.on_call(1, 10.0)
    caution.on_idle(10.0)
    assert not caution.has_budget


def test_pauses_between_the_bursts_of_a_fast_stream_earn_no_budget() -> None:
    budget = SingleRecordBudget(0.0, CREDIT_S_MAX)
    budget.on_call(50, 0.001)
    for _ in range(5):  # a wide exchange delivers a burst only at every fifth tick
        budget.on_idle(0.095)
    assert not budget.has_budget
    budget.on_call(1, 0.0001)
    budget.on_idle(0.2)
    assert budget.has_budget
