"""How many rows a task gives its chain at once.

Small enough that a call ends within a share of the time slice, by the time measured for a record;
not more than fits the processor's cache where Python functions get rows. It starts with one row, so
that a function which takes a second for a record is not first given a thousand of them.
"""

from __future__ import annotations

import os
import threading
import time
from typing import Final, NamedTuple

#: The largest sub-batch of rows: more Python objects than this fall out of the second-level cache
#: (measured).
ROWS_MAX: Final = 1024
#: The largest sub-batch of columns: vectorised kernels gain from long batches, up to about a
#: network buffer.
COLUMN_ROWS_MAX: Final = 131_072
#: A call with columns may take this many times as long as one with rows: kernels cost less per
#: record the longer a batch is, and their time varies little.
COLUMN_TIMES: Final = 2
#: The time that one call should take (s): half of the default time slice, since measurements vary.
TARGET_S: Final = 0.005
#: The largest factor by which the size may grow from one call to the next.
GROWTH: Final = 8


class _Schedule(threading.local):
    """What Linux writes down about each thread: /proc/thread-self/schedstat."""

    def __init__(self) -> None:
        try:
            self._fd = os.open("/proc/thread-self/schedstat", os.O_RDONLY)
            self._close = _Closing(self._fd)
        except OSError:
            self._fd = -1

    def delayed_s(self) -> float:
        """For how long this thread could have run, and others had the processor."""
        return int(os.pread(self._fd, 64, 0).split()[1]) / 1e9 if self._fd >= 0 else 0.0


class _Closing:
    """Closes a file when its thread has ended."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def __del__(self) -> None:
        os.close(self._fd)


_schedule = _Schedule()


def _forget_parent() -> None:
    global _schedule
    _schedule = _Schedule()


os.register_at_fork(after_in_child=_forget_parent)


class Stopwatch(NamedTuple):
    """A point in a thread's life, from which the time of a call is measured."""

    wall_s: float
    delayed_s: float

    @classmethod
    def now(cls) -> Stopwatch:
        """This thread, now."""
        # Reading a file lets other Python threads run, perhaps for 5 ms: that is no part of a call.
        delayed_s = _schedule.delayed_s()
        return cls(time.perf_counter(), delayed_s)

    def elapsed_s(self) -> float:
        """What the thread has computed and waited for since.

        Not the time for which others had the processor: on a busy machine that is far longer, and
        batches would shrink for their sake.
        """
        wall_s = time.perf_counter()
        return max(0.0, wall_s - self.wall_s - (_schedule.delayed_s() - self.delayed_s))


class BatchSize:
    """Adapts the number of rows to the measured time of a record.

    Args:
        rows_max: the most rows as Python objects (task.batch.max-rows).
        target_s: what one call may take, in seconds.
    """

    __slots__ = ("_column_rows_max", "_per_record_s", "_rows", "_rows_max", "_target_s")

    def __init__(self, rows_max: int = ROWS_MAX, target_s: float = TARGET_S) -> None:
        self._rows_max = rows_max
        self._target_s = target_s
        self._rows = 1
        self._per_record_s = 0.0
        self._column_rows_max = COLUMN_ROWS_MAX

    def anew(self) -> BatchSize:
        """Another one with the same limits, which has measured nothing yet."""
        return BatchSize(self._rows_max, self._target_s)

    def rows(self, columnar: bool) -> int:
        """How many rows the next call gets.

        Args:
            columnar: the batch at hand has columns only.
        """
        if columnar and self._rows > self._rows_max:
            return min(COLUMN_TIMES * self._rows, self._column_rows_max)
        return self._rows if self._rows < self._rows_max else self._rows_max

    def columns_used(self, as_rows: bool) -> None:
        """Columns came, and the operator turned them into rows or not.

        If it did, the next ones are few enough for the cache.
        """
        self._column_rows_max = self._rows_max if as_rows else COLUMN_ROWS_MAX

    def measured(self, rows: int, seconds: float) -> None:
        """A call with that many rows took that long."""
        if rows <= 0:
            return
        per_record = seconds / rows
        if per_record < self._per_record_s:
            # The estimate falls slowly: one quick batch among slow ones proves nothing.
            per_record = 0.75 * self._per_record_s + 0.25 * per_record
        self._per_record_s = per_record
        most = min(self._rows * GROWTH, COLUMN_ROWS_MAX)
        # A call that is too short for the clock makes the time per record almost 0; the size is
        # then limited by the maximum only.
        if per_record * most > self._target_s:
            most = max(1, int(self._target_s / per_record))
        self._rows = most
