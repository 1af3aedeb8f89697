"""What a busy task is busy with: functions that compute, functions that wait, or the engine."""

from __future__ import annotations

import time
from typing import Final

from flowyarn_engine.taskmanager.task.batch_size import Stopwatch
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard

#: One slice in this many is measured, which takes four system calls. The number is prime, so that
#: slices with and without work, which come in turns, are both met.
SLICES: Final = 7


class BusyTime:
    """Seconds of the measured slices so far; only their proportions have a meaning.

    Connectors count as functions: they run inside the guard, too. Time for which other processes
    had the processor counts for nobody.

    Args:
        guard: the task's, which knows how long user code has run.

    Attributes:
        computing: functions had the processor.
        waiting: the thread slept within a slice, which only functions make it do: for a database,
            a web service, a disk.
        engine: all other computing: columns, exchanges, checkpoints.
    """

    __slots__ = ("_began", "_guard", "_slices", "computing", "engine", "waiting")

    def __init__(self, guard: CancellationGuard) -> None:
        self.computing = self.waiting = self.engine = 0.0
        self._guard = guard
        self._slices = 0
        #: For a slice that is measured: its start, the thread's processor time and the guard's
        #: time then.
        self._began: tuple[Stopwatch, float, float] | None = None

    def resumed(self) -> None:
        """A slice begins."""
        self._slices += 1
        if self._slices % SLICES == 1:
            self._began = Stopwatch.now(), time.thread_time(), self._guard.inside_s

    def paused(self) -> None:
        """A slice ends."""
        if self._began is None:
            return
        (moment, cpu_s, inside_s), self._began = self._began, None
        wall_s = time.perf_counter() - moment.wall_s
        cpu_s, own_s = time.thread_time() - cpu_s, moment.elapsed_s()
        waiting_s = max(own_s - cpu_s, 0.0)
        # Other processes interrupt only what computes, and functions as often as the engine.
        awake_s, awake_inside_s = wall_s - waiting_s, self._guard.inside_s - inside_s - waiting_s
        share = min(max(awake_inside_s / awake_s, 0.0), 1.0) if awake_s > 0 else 0.0
        self.waiting += waiting_s
        self.computing += share * cpu_s
        self.engine += (1 - share) * cpu_s
