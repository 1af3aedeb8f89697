"""How a task's slices end, and where its time goes."""

from __future__ import annotations

import enum


class Outcome(enum.Enum):
    """How a slice ended."""

    MORE = "MORE"  # the task has more to do at once
    IDLE = "IDLE"  # the task has nothing to do until it is woken
    BLOCKED = "BLOCKED"  # an output of the task is full
    DONE = "DONE"  # the task's operators have finished and are closed


class TaskTimes:
    """How long a task worked, waited for input and waited for room, in seconds so far."""

    __slots__ = ("_outcome", "_since", "back_pressured", "busy", "idle")

    def __init__(self) -> None:
        self.busy = 0.0
        self.idle = 0.0
        self.back_pressured = 0.0
        self._since: float | None = None
        self._outcome = Outcome.IDLE

    def resumed(self, now: float) -> None:
        """A slice begins."""
        if self._since is not None:
            waited = now - self._since
            if self._outcome is Outcome.BLOCKED:
                self.back_pressured += waited
            elif self._outcome is Outcome.IDLE:
                self.idle += waited
            else:
                # The task could have worked, but its slot was busy with another task: that counts
                # as busy, too.
                self.busy += waited
        self._since = now

    def paused(self, now: float, outcome: Outcome) -> None:
        """A slice ends."""
        if self._since is not None:
            self.busy += now - self._since
        self._since = now
        self._outcome = outcome
