"""Restart strategies, which decide whether and when a failed job is restarted.

The strategies are modeled on Flink's. A strategy is called once per recoverable failure, in order,
and tracks its own state. The caller supplies the time and the random source for jitter.
"""

from __future__ import annotations

from collections import deque
from random import Random
from typing import Final, Protocol

from msgspec import Struct

# ---------------------------------------------------------------------------- event, decisions


class TaskFailed(Struct, frozen=True):
    """A recoverable failure, such as a failed task or coordinator, or a lost slot."""

    at_ms: int


class Restart(Struct, frozen=True):
    """Restart the job after a delay."""

    delay_ms: int


class RestartLimitReached(Struct, frozen=True):
    """The decision to fail the job, with a description of the limit that was reached."""

    reason: str


Decision = Restart | RestartLimitReached


class RestartStrategy(Protocol):
    """Decides whether to restart a job after each failure."""

    def handle(self, event: TaskFailed) -> Decision:
        """Decide whether to restart or fail the job after a failure.

        Called once per failure. Follow-up failures caused by an already handled failure are
        skipped.
        """
        ...

    @property
    def is_exhausted(self) -> bool:
        """Whether another failure right after the latest one would fail the job."""
        ...


class RepeatedFailureDetector:
    """Detects recurring failures that a restart cannot fix.

    Only errors that are probably permanent (`Failure.persists`) are counted, such as a programming
    error or a missing Kafka topic. Such an error is considered permanent if it keeps recurring with
    no checkpoint completing in between.
    """

    #: The job fails permanently after `COUNT` consecutive failures that span at least `MS_MIN`
    #: milliseconds. `MS_MIN` allows time for an external service, such as a Kafka broker, to start.
    COUNT: Final = 3
    MS_MIN: Final = 5_000

    def __init__(self) -> None:
        self._count = self._first_ms = 0
        self._completed = -1

    def is_hopeless(self, at_ms: int, completed: int) -> bool:
        """Count a probably permanent failure and return whether to stop restarting the job.

        Args:
            at_ms: The time of the failure.
            completed: The number of checkpoints that the job has completed.
        """
        if completed != self._completed:
            self._completed, self._first_ms, self._count = completed, at_ms, 0
        self._count += 1
        return self._count >= self.COUNT and at_ms - self._first_ms >= self.MS_MIN


# --------------------------------------------------------------------------------- strategies


class NoRestart:
    """Fails the job immediately. This is the default for jobs without checkpointing."""

    is_exhausted = True

    def handle(self, event: TaskFailed) -> Decision:
        """Fail the job."""
        return RestartLimitReached("restart-strategy.type is none")


class FixedDelay:
    """Restarts the job a limited number of times, with a fixed delay."""

    def __init__(self, attempts: int = 1, delay_ms: int = 1_000) -> None:
        self._attempts = attempts
        self._delay_ms = delay_ms
        self._used = 0

    def handle(self, event: TaskFailed) -> Decision:
        """Restart after the fixed delay, or fail the job if no attempts remain."""
        if self._used >= self._attempts:
            return RestartLimitReached(
                f"restarted {self._used} times (restart-strategy.fixed-delay.attempts)"
            )
        self._used += 1
        return Restart(self._delay_ms)

    @property
    def is_exhausted(self) -> bool:
        """Whether no attempts remain."""
        return self._used >= self._attempts


class FailureRate:
    """Restarts unless there were too many failures within an interval."""

    def __init__(
        self, max_failures: int = 1, interval_ms: int = 60_000, delay_ms: int = 1_000
    ) -> None:
        self._max_failures = max_failures
        self._interval_ms = interval_ms
        self._delay_ms = delay_ms
        self._failures: deque[int] = deque()

    def handle(self, event: TaskFailed) -> Decision:
        """Restart after the delay, or fail the job if the failure rate is exceeded."""
        self._failures.append(event.at_ms)
        while self._failures[0] <= event.at_ms - self._interval_ms:
            self._failures.popleft()
        if len(self._failures) > self._max_failures:
            return RestartLimitReached(
                f"{len(self._failures)} failures within {self._interval_ms / 1000:g} s "
                "(restart-strategy.failure-rate.max-failures-per-interval)"
            )
        return Restart(self._delay_ms)

    @property
    def is_exhausted(self) -> bool:
        """Whether the interval contains the maximum number of failures."""
        return len(self._failures) >= self._max_failures


class ExponentialDelay:
    """Restarts with exponential backoff, indefinitely by default.

    The backoff is reset after `reset_ms` without a failure.
    """

    def __init__(
        self,
        rng: Random,
        initial_ms: int = 1_000,
        max_ms: int = 60_000,
        multiplier: float = 1.5,
        reset_ms: int = 3_600_000,
        jitter: float = 0.1,
        attempts: int | None = None,
    ) -> None:
        self._rng = rng
        self._initial_ms = initial_ms
        self._max_ms = max_ms
        self._multiplier = multiplier
        self._reset_ms = reset_ms
        self._jitter = jitter
        self._attempts = attempts
        self._used = 0
        self._backoff_ms = float(initial_ms)
        self._quiet_until_ms: int | None = None

    def handle(self, event: TaskFailed) -> Decision:
        """Restart after the current backoff, or fail the job if no attempts remain."""
        if self._quiet_until_ms is not None and event.at_ms >= self._quiet_until_ms:
            self._backoff_ms = float(self._initial_ms)
            self._used = 0
        if self._attempts is not None and self._used >= self._attempts:
            return RestartLimitReached(
                f"restarted {self._used} times "
                "(restart-strategy.exponential-delay.attempts-before-reset-backoff)"
            )
        self._used += 1
        spread = self._backoff_ms * self._jitter
        delay = self._backoff_ms + self._rng.uniform(-spread, spread)
        delay_ms = int(min(self._max_ms, max(self._initial_ms * (1 - self._jitter), delay)))
        self._backoff_ms = min(float(self._max_ms), self._backoff_ms * self._multiplier)
        self._quiet_until_ms = event.at_ms + delay_ms + self._reset_ms
        return Restart(delay_ms)

    @property
    def is_exhausted(self) -> bool:
        """Whether the attempts are limited and none remain."""
        return self._attempts is not None and self._used >= self._attempts
