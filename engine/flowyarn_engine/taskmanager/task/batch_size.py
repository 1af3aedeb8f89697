"""Adaptive sizing of the batches that a task passes to its operator chain.

The size is chosen from the measured time per record, so that a call takes only a fraction of the
time slice. Batches of rows for Python functions must also fit in the CPU cache. The size starts at
one row, so that a function that takes a second per record does not receive a thousand at once.
"""

from __future__ import annotations

import os
import threading
import time
from typing import Final, NamedTuple

#: The maximum size of a row sub-batch. In measurements, more Python objects overflow the L2 cache.
ROWS_MAX: Final = 1024
#: The maximum size of a columnar sub-batch. Vectorized kernels benefit from large batches, up to
#: about one network buffer.
COLUMN_ROWS_MAX: Final = 131_072
#: The factor by which a columnar call may take longer than a row call. Kernels cost less per record
#: on larger batches, and their run time varies little.
COLUMN_TIMES: Final = 2
#: The target duration of a call in seconds: half the default time slice, since measurements vary.
TARGET_S: Final = 0.005
#: The largest factor by which the size may grow from one call to the next.
GROWTH: Final = 8


class _Schedule(threading.local):
    """Per-thread Linux scheduler statistics from /proc/thread-self/schedstat."""

    def __init__(self) -> None:
        try:
            self._fd = os.open("/proc/thread-self/schedstat", os.O_RDONLY)
            self._close = _Closing(self._fd)
        except OSError:
            self._fd = -1

    def delayed_s(self) -> float:
        """Return the total seconds that this thread was runnable but waiting for a CPU."""
        return int(os.pread(self._fd, 64, 0).split()[1]) / 1e9 if self._fd >= 0 else 0.0


class _Closing:
    """Closes a thread-local file descriptor when its thread ends."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def __del__(self) -> None:
        os.close(self._fd)


_schedule = _Schedule()


def _clear_parent() -> None:
    global _schedule
    _schedule = _Schedule()


os.register_at_fork(after_in_child=_clear_parent)


class Stopwatch(NamedTuple):
    """A starting point for measuring the duration of a call on the current thread."""

    wall_s: float
    delayed_s: float

    @classmethod
    def now(cls) -> Stopwatch:
        """Start a measurement on the current thread."""
        # Reading a file can yield the GIL for about 5 ms, which must not count toward the call.
        delayed_s = _schedule.delayed_s()
        return cls(time.perf_counter(), delayed_s)

    def elapsed_s(self) -> float:
        """Return the seconds that the thread has spent computing or blocked since the start.

        Time spent waiting for a CPU is excluded. It dominates on a busy machine and would shrink
        batches unnecessarily.
        """
        wall_s = time.perf_counter()
        return max(0.0, wall_s - self.wall_s - (_schedule.delayed_s() - self.delayed_s))


class BatchSize:
    """Adapts the batch size to the measured time per record.

    Args:
        rows_max: The maximum size of a batch of Python objects (task.batch.max-rows).
        target_s: The target duration of one call, in seconds.
    """

    __slots__ = ("_column_rows_max", "_per_record_s", "_rows", "_rows_max", "_target_s")

    def __init__(self, rows_max: int = ROWS_MAX, target_s: float = TARGET_S) -> None:
        self._rows_max = rows_max
        self._target_s = target_s
        self._rows = 1
        self._per_record_s = 0.0
        self._column_rows_max = COLUMN_ROWS_MAX

    def fresh_copy(self) -> BatchSize:
        """Return a new instance with the same limits and no measurements."""
        return BatchSize(self._rows_max, self._target_s)

    def rows(self, columnar: bool) -> int:
        """Return the number of rows for the next call.

        Args:
            columnar: Whether the current batch is available only in columnar form.
        """
        if columnar and self._rows > self._rows_max:
            return min(COLUMN_TIMES * self._rows, self._column_rows_max)
        return self._rows if self._rows < self._rows_max else self._rows_max

    def columns_used(self, as_rows: bool) -> None:
        """Record whether the operator converted a columnar batch to rows.

        If it did, subsequent columnar batches are limited to fit the CPU cache.
        """
        self._column_rows_max = self._rows_max if as_rows else COLUMN_ROWS_MAX

    def measured(self, rows: int, seconds: float) -> None:
        """Update the batch size after a call that processed `rows` rows in `seconds`."""
        if rows <= 0:
            return
        per_record = seconds / rows
        if per_record < self._per_record_s:
            # Lower the estimate slowly, because a single fast batch may be an outlier.
            per_record = 0.75 * self._per_record_s + 0.25 * per_record
        self._per_record_s = per_record
        next_rows = min(self._rows * GROWTH, COLUMN_ROWS_MAX)
        # A call shorter than the clock resolution measures almost 0 per record, so only the maximum
        # limits the size.
        if per_record * next_rows > self._target_s:
            next_rows = max(1, int(self._target_s / per_record))
        self._rows = next_rows
