"""The reasons that a task's time slice ends, and accounting of busy and idle time."""

from __future__ import annotations

import enum


class Outcome(enum.Enum):
    """The reason that a task's time slice ended."""

    MORE = "MORE"  # the task has more work ready
    IDLE = "IDLE"  # the task has nothing to do until it is woken
    BLOCKED = "BLOCKED"  # an output of the task is full
    DONE = "DONE"  # the task's operators have finished and are closed


class TaskTimes:
    """The cumulative busy, idle and backpressured time of a task, in seconds."""

    __slots__ = ("_outcome", "_since", "back_pressured", "busy", "idle")

    def __init__(self) -> None:
        self.busy = 0.0
        self.idle = 0.0
        self.back_pressured = 0.0
        self._since: float | None = None
        self._outcome = Outcome.IDLE

    def resumed(self, now: float) -> None:
        """Record the start of a slice."""
        if self._since is not None:
            waited = now - self._since
            if self._outcome is Outcome.BLOCKED:
                self.back_pressured += waited
            elif self._outcome is Outcome.IDLE:
                self.idle += waited
            else:
                # The task had work ready but was waiting for another task to yield the thread. That
                # wait also counts as busy time.
                self.busy += waited
        self._since = now

    def paused(self, now: float, outcome: Outcome) -> None:
        """Record the end of a slice."""
        if self._since is not None:
            self.busy += now - self._since
        self._since = now
        self._outcome = outcome
