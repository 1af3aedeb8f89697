from __future__ import annotations

import pytest

from flowyarn.datastream import AsyncRetryStrategy
from flowyarn.datastream.async_retry_predicates import (
    empty_result_predicate,
    exception_type_predicate,
    has_exception_predicate,
)
from flowyarn.datastream.utils import ArgumentValueError


def test_strategy_returned_by_no_retry_never_retries() -> None:
    never = AsyncRetryStrategy.no_retry()
    assert not never.can_retry(1)
    assert never.get_retry_predicate().result_predicate() is None
    assert never.get_retry_predicate().exception_predicate() is None
    assert never.get_backoff_time_millis(1) == -1


def test_fixed_delay_retries_with_constant_backoff() -> None:
    strategy = AsyncRetryStrategy.fixed_delay(2, 10, empty_result_predicate)
    assert [strategy.can_retry(n) for n in (1, 2, 3)] == [True, True, False]
    assert [strategy.get_backoff_time_millis(n) for n in (1, 2)] == [10, 10]
    assert strategy.get_retry_predicate().result_predicate() is empty_result_predicate
    assert strategy.get_retry_predicate().exception_predicate() is None


def test_exponential_backoff_depends_only_on_attempt_number() -> None:
    strategy = AsyncRetryStrategy.exponential_backoff(9, 10, 50, 2.0)
    for _ in range(2):
        assert [strategy.get_backoff_time_millis(n) for n in range(1, 6)] == [10, 20, 40, 50, 50]


@pytest.mark.parametrize("name", ["max_attempts", "initial_delay", "max_retry_delay", "multiplier"])
def test_non_positive_arguments_are_rejected(name) -> None:
    good = {"max_attempts": 1, "initial_delay": 1, "max_retry_delay": 1, "multiplier": 1.0}
    with pytest.raises(ArgumentValueError, match=name):
        AsyncRetryStrategy.exponential_backoff(**{**good, name: 0})
    with pytest.raises(ArgumentValueError, match="backoff_time_millis"):
        AsyncRetryStrategy.fixed_delay(1, 0)


def test_retry_predicates_match_results_and_exceptions() -> None:
    assert empty_result_predicate([])
    assert not empty_result_predicate([0])
    assert has_exception_predicate(ValueError())
    assert not has_exception_predicate(None)
    assert exception_type_predicate(KeyError(), LookupError)
    assert not exception_type_predicate(ValueError(), LookupError)
