"""Retry schedules, on a virtual clock."""

from __future__ import annotations

import asyncio
import math
from typing import Any

import pytest

from flowyarn.io.retry import Backoff, retry, retry_async


def delays_until_exhausted(backoff: Backoff, attempt_s: float = 0, **options: Any) -> list[float]:
    delays: list[float] = []

    def fail() -> None:
        raise OSError(len(delays))

    def now() -> float:
        return sum(delays) + attempt_s * (len(delays) + 1)

    with pytest.raises(OSError, match=r"\d") as caught:
        retry(fail, OSError, backoff, sleep=delays.append, now=now, **options)
    assert caught.value.args == (len(delays),), "the last error is raised"
    return delays


def test_retry_delay_doubles_up_to_its_maximum_until_the_timeout_expires() -> None:
    assert delays_until_exhausted(Backoff(13, 1, 4, jitter=False)) == [1, 2, 4, 4, 2]


def test_retry_timeout_counts_all_time_since_the_first_failure() -> None:
    assert delays_until_exhausted(Backoff(10, 1, 1, jitter=False), attempt_s=60) == [1]


@pytest.mark.parametrize("count", [0, 3])
def test_max_retries_limits_attempts(count: int) -> None:
    assert len(delays_until_exhausted(Backoff(math.inf, max_retries=count))) == count


def test_jitter_picks_a_random_delay_between_half_and_all_of_the_nominal_delay() -> None:
    runs = [delays_until_exhausted(Backoff(math.inf, 1, 4, max_retries=4)) for _ in range(20)]
    for limit, delays in zip([1, 2, 4, 4], zip(*runs, strict=True), strict=True):
        assert len(set(delays)) == 20
        assert limit / 2 <= min(delays) <= max(delays) <= limit


def test_backoff_is_reset_when_a_failed_attempt_made_progress() -> None:
    backoff = Backoff(7, 1, 4, jitter=False)
    delays = delays_until_exhausted(backoff, is_progress=lambda error: error.args == (2,))
    assert delays == [1, 2, 1, 2, 4]


def test_permanent_error_is_not_retried() -> None:
    assert delays_until_exhausted(Backoff(), is_transient=lambda error: False) == []
    with pytest.raises(ZeroDivisionError):
        retry(lambda: 1 / 0, OSError, Backoff(), sleep=pytest.fail)


def test_exception_during_delay_cancels_retries() -> None:
    def interrupt(delay_s: float) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        retry(lambda: int("busy"), ValueError, Backoff(math.inf), sleep=interrupt)


def test_async_retry_calls_the_on_retry_callback_for_each_failure() -> None:
    replies, errors = iter(["busy", "busy", "7"]), []
    retrying = retry_async(
        lambda: asyncio.to_thread(int, next(replies)),
        ValueError,
        Backoff(first_delay_s=0.001),
        on_retry=errors.append,
    )
    assert (asyncio.run(retrying), len(errors)) == (7, 2)
