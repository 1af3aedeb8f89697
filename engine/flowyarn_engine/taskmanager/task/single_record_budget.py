"""The time budget for processing records one at a time, to keep latency low.

A function's results are emitted only when its whole batch is processed. If one call takes seconds,
for example because a service does not respond, all earlier results of the batch are delayed. Such
calls cannot be predicted. A single-record batch has no earlier results to delay, and costs little
more than a record in a larger batch.

Each task therefore has a time budget for single-record batches. The budget consists of an initial
amount for the first records, a share of the thread's idle time, and a share of the time spent in
slow calls. Fast functions under high load use up the initial amount and earn no more.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from flowyarn_engine.operators.operator import Operator

#: The approximate measured cost of processing one record alone and forwarding its results.
SINGLE_RECORD_COST_S: Final = 0.00005
#: The initial budget of a task, enough for its first 50 records.
FIRST_S: Final = 50 * SINGLE_RECORD_COST_S
#: The maximum budget. The cap ensures that a backlog after a long idle period is processed quickly.
CREDIT_S_MAX: Final = 200 * SINGLE_RECORD_COST_S
#: The minimum idle period that earns budget, in seconds. Shorter pauses also occur when tasks on
#: other threads cannot keep up.
PAUSE_S: Final = 0.05
#: The share of idle time that is added to the budget, equivalent to 200 records per second.
PAUSE_SHARE: Final = 0.01
#: A call that takes at least this long per record is slow, and its whole duration earns budget.
SLOW_S: Final = 0.001
#: A call that takes at least this long in total is also slow, because its batch had a slow record.
LATE_S: Final = 0.1
#: The share of a slow call's duration that is added to the budget. It lets consistently slow
#: functions receive all records one at a time.
SLOW_SHARE: Final = SINGLE_RECORD_COST_S / SLOW_S


class SingleRecordBudget:
    """The time that one task may spend on processing records one at a time.

    Args:
        initial_s: The initial budget in seconds.
        max_s: The maximum budget in seconds. 0 disables single-record mode.
    """

    __slots__ = ("_credit_s", "_most_s")

    def __init__(self, initial_s: float = 0.0, max_s: float = 0.0) -> None:
        self._credit_s = initial_s
        self._most_s = max_s

    @classmethod
    def for_task(cls, operators: Iterable[Operator[Any]], batch: bool) -> SingleRecordBudget:
        """Create the budget for a task with these operators.

        Args:
            operators: The task's operators, already set up.
            batch: Whether the job runs in BATCH mode, where the latency of individual results is
                irrelevant.
        """
        if batch or not any(map(_may_wait, operators)):
            return cls()
        return cls(FIRST_S, CREDIT_S_MAX)

    @property
    def has_budget(self) -> bool:
        """Whether the next record should be processed alone."""
        return self._credit_s > 0

    def on_idle(self, seconds: float) -> None:
        """Earn budget for a period in which the task's thread was idle."""
        if seconds >= PAUSE_S:
            self._credit_s = min(self._credit_s + PAUSE_SHARE * seconds, self._most_s)

    def on_call(self, rows: int, seconds: float) -> None:
        """Update the budget after a call that processed `rows` records in `seconds`."""
        if seconds >= rows * SLOW_S or seconds >= LATE_S:
            self._credit_s = min(self._credit_s + SLOW_SHARE * seconds, self._most_s)
        if self._credit_s > 0:
            self._credit_s -= SINGLE_RECORD_COST_S


def _may_wait(operator: Operator[Any]) -> bool:
    """Return whether the operator may block. Functions that only read their record cannot."""
    return operator.calls_functions and not operator.context.blob.facts.only_reads
