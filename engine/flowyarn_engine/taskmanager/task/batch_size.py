"""Adaptive sizing of the batches that a task passes to its operator chain.

A task runs for one time slice before it yields to other tasks. The batch size is chosen from the
measured time per record, so that one batch takes only a fraction of that slice. Batches of rows for
Python functions must also fit in the CPU cache. The size starts at one row, so that a function that
takes a second per record does not receive a thousand at once.

A call also has a fixed cost, which grows when other processes compete for the CPU and its caches.
Smaller batches then look even slower per record, and the size would collapse to one row. The fixed
cost is therefore estimated from calls of different sizes, and a high one extends the target time.
"""

from __future__ import annotations

import os
import threading
import time
from typing import Final, NamedTuple

from flowyarn_engine.taskmanager.task.single_record_budget import SLOW_S

#: The default limit on the rows passed to an operator as Python objects in one call. In
#: measurements, larger batches overflowed the L2 cache.
ROWS_MAX: Final = 1024
#: The maximum number of rows passed to an operator in one columnar batch. Vectorized kernels
#: benefit from large batches, up to about one network buffer.
COLUMN_ROWS_MAX: Final = 131_072
#: A columnar batch may take this many times as long to process as a batch of Python rows.
#: Vectorized kernels cost less per record on larger batches, and their run time varies little.
COLUMN_TIMES: Final = 2
#: The target time in seconds for processing one batch. It is half of a task's default time slice,
#: which leaves a margin for variation in the measurements.
TARGET_S: Final = 0.005
#: The largest factor by which the batch size may grow from one batch to the next.
GROWTH: Final = 8
#: The target time is at least this multiple of a call's fixed cost.
FIXED_COST_TIMES: Final = 4
#: The largest factor by which the fixed cost may extend the target time.
STRETCH_MAX: Final = 10
#: Two calls reveal the fixed cost if their sizes differ by this factor.
_SIZE_RATIO_MIN: Final = 1.5
#: The share of the estimated fixed cost that remains after a call that does not reveal it. The
#: batches thereby shrink until their sizes differ enough for a new estimate.
_FIXED_COST_DECAY: Final = 0.95
#: The number of consecutive slow calls with one row after which a larger batch is tried. It doubles
#: with each attempt.
_PROBE_AFTER_CALLS: Final = 32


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
        # Read the scheduler statistics before starting the clock. The file read can release the GIL
        # for about 5 ms, which must not count toward the measured time.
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

    Attributes:
        fixed_s: The estimated part of a call's duration that does not depend on its size.
        probes: Whether the next call should have several rows, to reveal the fixed cost.
    """

    def __init__(self, rows_max: int = ROWS_MAX, target_s: float = TARGET_S) -> None:
        self._rows_max = rows_max
        self._target_s = target_s
        self._rows = 1
        self._per_record_s = 0.0
        self._column_rows_max = COLUMN_ROWS_MAX
        self.fixed_s = 0.0
        self.probes = False
        #: The rows and the seconds of the call with which later calls are compared.
        self._reference: tuple[int, float] | None = None
        self._single_calls = 0
        self._probe_after_calls = _PROBE_AFTER_CALLS

    def fresh_copy(self) -> BatchSize:
        """Return a new instance with the same limits and no measurements."""
        return BatchSize(self._rows_max, self._target_s)

    def rows(self, columnar: bool) -> int:
        """Return the number of rows to pass to the operator chain in the next call.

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

    def measured(self, rows: int, seconds: float, *, is_complete: bool = True) -> None:
        """Update the batch size after a call that processed `rows` rows in `seconds`.

        Args:
            is_complete: False if the call has left work for later, so that its duration would look
                like a fixed cost.
        """
        if rows <= 0:
            return
        if is_complete:
            self._estimate_fixed_cost(rows, seconds)
        longest_s = STRETCH_MAX * self._target_s
        target_s = min(max(self._target_s, FIXED_COST_TIMES * self.fixed_s), longest_s)
        per_record = seconds / rows
        if per_record < self._per_record_s:
            # Lower the estimated time per record slowly, because a single fast batch may be an
            # outlier.
            per_record = 0.75 * self._per_record_s + 0.25 * per_record
        elif self._per_record_s:
            # The fixed cost dominates a small batch, such as the rest of a larger one.
            per_record = max(self._per_record_s, (seconds - self.fixed_s) / rows)
        self._per_record_s = per_record
        next_rows = min(self._rows * GROWTH, COLUMN_ROWS_MAX)
        # Shrink the next batch if it would exceed the target duration. A call shorter than the
        # clock resolution measures almost 0 seconds per record, so only the upper limits apply in
        # that case.
        if per_record * next_rows > target_s:
            next_rows = max(1, int(target_s / per_record))
        is_suspect = rows == 1 and SLOW_S <= seconds <= longest_s / 2
        self._single_calls = self._single_calls + 1 if is_suspect else 0
        self.probes = self._single_calls >= self._probe_after_calls
        if self.probes:
            self._single_calls, self._probe_after_calls = 0, 2 * self._probe_after_calls
            next_rows = max(next_rows, 2)
        elif next_rows > GROWTH and rows > GROWTH:
            self._probe_after_calls = _PROBE_AFTER_CALLS
        self._rows = next_rows

    def _estimate_fixed_cost(self, rows: int, seconds: float) -> None:
        """Extrapolate the durations of this call and an earlier one to a call without rows."""
        call = rows, seconds
        reference = self._reference or call
        (few, few_s), (many, many_s) = sorted((reference, call))
        if many >= _SIZE_RATIO_MIN * few:
            self._reference = call
            # A smaller call that took much longer had a slow record or a pause.
            if few_s <= _SIZE_RATIO_MIN * many_s:
                self.fixed_s = max(0.0, few_s - few * max(0.0, many_s - few_s) / (many - few))
        else:
            self._reference = call if few == many else reference
            self.fixed_s *= _FIXED_COST_DECAY if rows > 1 else 1
        self.fixed_s = min(self.fixed_s, seconds)
