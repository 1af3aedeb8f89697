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
#: A task's initial time budget for processing records one at a time. It covers the first 50
#: records.
FIRST_S: Final = 50 * SINGLE_RECORD_COST_S
#: The maximum time budget for processing records one at a time. Without a cap, a long idle period
#: would earn so much budget that a later backlog would be processed slowly.
CREDIT_S_MAX: Final = 200 * SINGLE_RECORD_COST_S
#: The minimum idle period, in seconds, that adds to the budget for processing records one at a
#: time. Shorter pauses do not prove low load, because they also occur when tasks on other threads
#: cannot keep up.
PAUSE_S: Final = 0.05
#: The maximum of `_owed_s`, which is the longest gap between two bursts of a fast stream. Other
#: tasks on the thread can split such a gap into several pauses.
_BURST_GAP_S_MAX: Final = 0.5
#: The fraction of idle time that is added to the budget for processing records one at a time. One
#: idle second pays for 200 records.
PAUSE_SHARE: Final = 0.01
#: The processing time per record, in seconds, at or above which a call counts as slow. The whole
#: duration of a slow call counts toward the budget for processing records one at a time (see
#: SLOW_SHARE).
SLOW_S: Final = 0.001
#: The total duration, in seconds, at or above which a call counts as slow regardless of its batch
#: size. Such a duration indicates that the batch contained a slow record.
LATE_S: Final = 0.1
#: The fraction of a slow call's duration that is added to the budget for processing records one at
#: a time. Each slow call thereby pays for at least one record, so a consistently slow function
#: always receives single records.
SLOW_SHARE: Final = SINGLE_RECORD_COST_S / SLOW_S


class SingleRecordBudget:
    """The time that one task may spend on processing records one at a time.

    Args:
        initial_s: The initial budget in seconds.
        max_s: The maximum budget in seconds. 0 disables single-record mode.
    """

    __slots__ = ("_credit_s", "_most_s", "_owed_s")

    def __init__(self, initial_s: float = 0.0, max_s: float = 0.0) -> None:
        self._credit_s = initial_s
        self._most_s = max_s
        #: The idle time that must pass before the load counts as low. Each record adds `PAUSE_S`.
        self._owed_s = 0.0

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
        """Increase the budget after the task's thread was idle for `seconds`."""
        if seconds < PAUSE_S:
            return
        # With pacing, a fast stream has pauses too. The load is low only if there was time for a
        # pause after every record.
        owed_s = self._owed_s - seconds
        self._owed_s = min(max(owed_s, 0.0), _BURST_GAP_S_MAX)
        if owed_s <= 0:
            self._credit_s = min(self._credit_s + PAUSE_SHARE * seconds, self._most_s)

    def on_call(self, rows: int, seconds: float) -> None:
        """Update the budget after a call that processed `rows` records in `seconds`."""
        self._owed_s += rows * PAUSE_S
        if seconds >= rows * SLOW_S or seconds >= LATE_S:
            self._credit_s = min(self._credit_s + SLOW_SHARE * seconds, self._most_s)
        if self._credit_s > 0:
            self._credit_s -= SINGLE_RECORD_COST_S


def _may_wait(operator: Operator[Any]) -> bool:
    """Return whether the operator calls user functions that may block, for example on I/O.

    Functions that are known to do nothing but read their input record cannot block.
    """
    return operator.calls_functions and not operator.context.blob.facts.only_reads
