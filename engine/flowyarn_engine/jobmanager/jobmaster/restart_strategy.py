"""What to do when a job fails: give it up, or restart it, and when.

A restart strategy is asked once for every failure, in order; it remembers what it needs to.
Defaults and meaning are Flink's. Randomness (jitter) and the time come from outside.
"""

from __future__ import annotations

from collections import deque
from random import Random
from typing import Final, Protocol

from msgspec import Struct

# ---------------------------------------------------------------------------- event, decisions


class TaskFailed(Struct, frozen=True):
    """A task or a coordinator failed, or a slot was lost."""

    at_ms: int


class Restart(Struct, frozen=True):
    """Restart the job after a delay."""

    delay_ms: int


class RestartLimitReached(Struct, frozen=True):
    """Fail the job; says which limit was reached."""

    why: str


Decision = Restart | RestartLimitReached


class RestartStrategy(Protocol):
    """Decides on each failure of a job."""

    def handle(self, event: TaskFailed) -> Decision:
        """Called once for each failure that is not the consequence of one already handled."""
        ...


class RepeatedFailureDetector:
    """Finds out that no restart helps.

    A failure that comes of the program itself (`Failure.persists`) may pass once. If it comes again
    and again, and no checkpoint is complete in between, it always will.
    """

    #: The job is given up after this many failures of its program in a row, over at least this time
    #: (ms): a broker that is starting needs a while.
    COUNT: Final = 3
    MS_MIN: Final = 5_000

    def __init__(self) -> None:
        self._count = self._first_ms = 0
        self._completed = -1

    def is_hopeless(self, at_ms: int, completed: int) -> bool:
        """Called for each such failure.

        Args:
            at_ms: the time.
            completed: how many checkpoints of the job are complete.
        """
        if completed != self._completed:
            self._completed, self._first_ms, self._count = completed, at_ms, 0
        self._count += 1
        return self._count >= self.COUNT and at_ms - self._first_ms >= self.MS_MIN


# --------------------------------------------------------------------------------- strategies


class NoRestart:
    """Fails the job at once: the default of a job without checkpoints."""

    def handle(self, event: TaskFailed) -> Decision:
        """See RestartStrategy."""
        return RestartLimitReached("restart-strategy.type is none")


class FixedDelay:
    """A number of attempts, a fixed time apart."""

    def __init__(self, attempts: int = 1, delay_ms: int = 1_000) -> None:
        self._attempts = attempts
        self._delay_ms = delay_ms
        self._used = 0

    def handle(self, event: TaskFailed) -> Decision:
        """See RestartStrategy."""
        if self._used >= self._attempts:
            return RestartLimitReached(
                f"restarted {self._used} times (restart-strategy.fixed-delay.attempts)"
            )
        self._used += 1
        return Restart(self._delay_ms)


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
        """See RestartStrategy."""
        self._failures.append(event.at_ms)
        while self._failures[0] <= event.at_ms - self._interval_ms:
            self._failures.popleft()
        if len(self._failures) > self._max_failures:
            return RestartLimitReached(
                f"{len(self._failures)} failures within {self._interval_ms / 1000:g} s "
                "(restart-strategy.failure-rate.max-failures-per-interval)"
            )
        return Restart(self._delay_ms)


class ExponentialDelay:
    """Restarts for ever, ever later; from the start again after a quiet time."""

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
        """See RestartStrategy."""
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
