"""When functions get their records singly, so that no result waits for the next call.

What a function gave leaves when its batch is through. If a call in the midst of the batch takes
seconds, as one to a service that does not answer does, all that was given before it is late. Nobody
knows which call that will be. But a record alone has no results to hold up, and costs little more
than one of many. So a task has a credit of time for that: enough for its first records, a share of
the pauses in which its thread had nothing to do, and a share of what slow calls have taken. Quick
functions that have much to do use up the first part, and get no more.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from flowyarn_engine.operators.operator import Operator

#: What it costs about to give a record alone, and to pass on what comes of it (measured).
ALONE_S: Final = 0.00005
#: What a new task has: enough for its first 50 records.
FIRST_S: Final = 50 * ALONE_S
#: The most that can be saved: after an hour of silence, a backlog is to be quick again.
CREDIT_S_MAX: Final = 200 * ALONE_S
#: A pause (s) in which the task's thread had nothing to do; shorter ones are also there where tasks
#: of other threads cannot keep up.
PAUSE_S: Final = 0.05
#: How much of the time of pauses is added: 200 records a second.
PAUSE_SHARE: Final = 0.01
#: A call that takes longer than this for a record is slow. All its time counts.
SLOW_S: Final = 0.001
#: So is one that takes longer than this for however many: there was a slow record among them.
LATE_S: Final = 0.1
#: How much of the time of slow calls is added: functions that are always slow get all their records
#: singly.
SLOW_SHARE: Final = ALONE_S / SLOW_S


class SingleRecordBudget:
    """The credit of one task.

    Args:
        first_s: what it begins with, in seconds.
        most_s: the most that it can have; 0: records never come singly.
    """

    __slots__ = ("_credit_s", "_most_s")

    def __init__(self, first_s: float = 0.0, most_s: float = 0.0) -> None:
        self._credit_s = first_s
        self._most_s = most_s

    @classmethod
    def for_task(cls, operators: Iterable[Operator[Any]], batch: bool) -> SingleRecordBudget:
        """That of a task with these operators.

        Args:
            operators: set up.
            batch: in BATCH mode nobody waits for single results.
        """
        if batch or not any(map(_may_wait, operators)):
            return cls()
        return cls(FIRST_S, CREDIT_S_MAX)

    @property
    def has_budget(self) -> bool:
        """Whether the next record is to come alone."""
        return self._credit_s > 0

    def on_idle(self, seconds: float) -> None:
        """The task's thread had nothing to do for so long."""
        if seconds >= PAUSE_S:
            self._credit_s = min(self._credit_s + PAUSE_SHARE * seconds, self._most_s)

    def on_call(self, rows: int, seconds: float) -> None:
        """A call with that many rows took that long."""
        if seconds >= rows * SLOW_S or seconds >= LATE_S:
            self._credit_s = min(self._credit_s + SLOW_SHARE * seconds, self._most_s)
        if self._credit_s > 0:
            self._credit_s -= ALONE_S


def _may_wait(operator: Operator[Any]) -> bool:
    """A function that only reads its record has nothing to wait for."""
    return operator.calls_functions and not operator.context.blob.facts.only_reads
