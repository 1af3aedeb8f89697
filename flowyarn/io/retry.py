"""Retries with exponential backoff and jitter, built on tenacity."""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final, TypeVar

T = TypeVar("T")
E = TypeVar("E", bound=BaseException)

#: The time to wait for an unresponsive server at job startup, in seconds. It is short so that a
#: wrong address is reported quickly.
START_RETRY_TIMEOUT_S: Final = 60.0
#: The time to wait for a server that stops responding after startup, in seconds. A crashed node
#: usually restarts in less time.
RETRY_TIMEOUT_S: Final = 300.0

#: The interval between log messages about an outage, in seconds.
LOG_INTERVAL_S: Final = 30.0

#: The length of one sleep call in seconds. Cancellation takes effect only between calls.
_STEP_S: Final = 0.1


@dataclass(frozen=True)
class Backoff:
    """A schedule of retries. The delay doubles after each failure.

    Attributes:
        timeout_s: The time after the first failure at which retrying stops. May be `math.inf`.
        first_delay_s: The delay before the first retry.
        max_delay_s: The upper limit of a delay.
        max_retries: The maximum number of retries, or None for no limit.
        jitter: Whether to shorten each delay at random by up to one half, so that the subtasks of a
            job do not all reconnect at the same time.
    """

    timeout_s: float = RETRY_TIMEOUT_S
    first_delay_s: float = 0.1
    max_delay_s: float = 5.0
    max_retries: int | None = None
    jitter: bool = True


def sleep(pause_s: float) -> None:
    """Sleep for `pause_s` seconds in short intervals, so that the task can be canceled."""
    until = time.monotonic() + pause_s
    while (left_s := until - time.monotonic()) > 0:
        time.sleep(min(left_s, _STEP_S))


def retry(
    action: Callable[[], T],
    errors: type[E] | tuple[type[E], ...],
    backoff: Backoff,
    *,
    is_transient: Callable[[E], bool] = lambda error: True,
    is_progress: Callable[[E], bool] = lambda error: False,
    on_retry: Callable[[E], object] = lambda error: None,
    sleep: Callable[[float], Any] = sleep,
    now: Callable[[], float] = time.monotonic,
) -> T:
    """Call `action` until it succeeds, and return its result.

    The last error is raised unchanged if it is not transient or if `backoff` is exhausted.

    Args:
        action: The operation. It must be safe to repeat.
        errors: The exception types that may be transient.
        backoff: The schedule of retries.
        is_transient: Returns whether an error of these types is worth a retry.
        is_progress: Returns whether the failed attempt did part of the work, which restarts the
            schedule.
        on_retry: Called with the error before each delay, typically to log it.
        sleep: Waits for a number of seconds. It may raise an exception to cancel the retries.
        now: Returns the time in seconds on a monotonic clock.

    Example:
        >>> replies = iter(["busy", "busy", "42"])
        >>> retry(lambda: int(next(replies)), ValueError, Backoff(first_delay_s=0.001))
        42
    """
    from tenacity import Retrying

    policy = _policy(errors, backoff, is_transient, is_progress, on_retry, now)
    return Retrying(sleep=sleep, **policy)(action)


async def retry_async(
    action: Callable[[], Awaitable[T]],
    errors: type[E] | tuple[type[E], ...],
    backoff: Backoff,
    *,
    on_retry: Callable[[E], object] = lambda error: None,
) -> T:
    """Await `action` until it succeeds, and return its result. See `retry` for the arguments."""
    import asyncio

    from tenacity import AsyncRetrying

    # tenacity awaits only coroutine functions, and `action` may be a lambda.
    async def attempt() -> T:
        return await action()

    now = asyncio.get_running_loop().time
    policy = _policy(errors, backoff, lambda error: True, lambda error: False, on_retry, now)
    return await AsyncRetrying(**policy)(attempt)


def _policy(
    errors: type[E] | tuple[type[E], ...],
    backoff: Backoff,
    is_transient: Callable[[E], bool],
    is_progress: Callable[[E], bool],
    on_retry: Callable[[E], object],
    now: Callable[[], float],
) -> dict[str, Any]:
    """Return the arguments of tenacity's `Retrying` for one call."""
    from tenacity import retry_if_exception, wait_exponential, wait_random_exponential

    deadline = 0.0
    delay: Callable[[Any], float] = wait_exponential(backoff.first_delay_s, backoff.max_delay_s)
    if backoff.jitter:
        half = backoff.first_delay_s / 2, backoff.max_delay_s / 2
        delay = wait_exponential(*half) + wait_random_exponential(*half)

    def after_failure(state: Any) -> None:
        nonlocal deadline
        if is_progress(state.outcome.exception()):
            state.attempt_number = 1
        if state.attempt_number == 1:
            deadline = now() + backoff.timeout_s

    def is_exhausted(state: Any) -> bool:
        limit = backoff.max_retries
        return now() >= deadline or (limit is not None and state.attempt_number > limit)

    return {
        "retry": retry_if_exception(
            lambda error: isinstance(error, errors) and is_transient(error)
        ),
        "after": after_failure,
        "wait": lambda state: max(0.0, min(delay(state), deadline - now())),
        "stop": is_exhausted,
        "before_sleep": lambda state: on_retry(state.outcome.exception()),
        "reraise": True,
    }


class OutageLog:
    """A rate-limited logger for warnings about repeated failures."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._next_s = 0.0

    def warn(self, message: str, *arguments: Any) -> None:
        """Log a warning unless the previous one was logged less than 30 seconds ago."""
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + LOG_INTERVAL_S
            self._logger.warning(message, *arguments)
