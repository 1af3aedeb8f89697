"""Breakdown of a task's busy time into function CPU time, function wait time and engine time."""

from __future__ import annotations

import time
from typing import Final

from flowyarn_engine.taskmanager.task.batch_size import Stopwatch
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard

#: Measure only one in this many of a task's time slices, because each sample costs four system
#: calls. The number is prime, so that both kinds are sampled if busy and idle slices alternate.
SLICES: Final = 7


class BusyTime:
    """A sampled breakdown of a task's busy time into user code, waiting and engine work.

    The attributes are seconds, summed over the sampled time slices, so only their ratios are
    meaningful. Connectors count as user functions because they also run inside the cancellation
    guard. Time spent waiting for a CPU is not counted.

    Args:
        guard: The task's cancellation guard, which tracks the time spent in user code.

    Attributes:
        computing: CPU time spent in user functions.
        waiting: Time that the thread was blocked within a slice. Only user functions block, for
            example on a database, a web service or a disk.
        engine: All other CPU time, such as columnar processing, data exchange and checkpointing.
    """

    __slots__ = ("_began", "_guard", "_slices", "computing", "engine", "waiting")

    def __init__(self, guard: CancellationGuard) -> None:
        self.computing = self.waiting = self.engine = 0.0
        self._guard = guard
        self._slices = 0
        #: Three readings from the start of the sampled time slice: a stopwatch, the thread's CPU
        #: time and the total time spent in user code. None if the current slice is not sampled.
        self._began: tuple[Stopwatch, float, float] | None = None

    def resumed(self) -> None:
        """Record the start of a time slice."""
        self._slices += 1
        if self._slices % SLICES == 1:
            self._began = Stopwatch.now(), time.thread_time(), self._guard.inside_s

    def paused(self) -> None:
        """Record the end of a time slice."""
        if self._began is None:
            return
        (moment, cpu_s, inside_s), self._began = self._began, None
        wall_s = time.perf_counter() - moment.wall_s
        cpu_s, own_s = time.thread_time() - cpu_s, moment.elapsed_s()
        waiting_s = max(own_s - cpu_s, 0.0)
        # Split the CPU time between user functions and the engine in proportion to their wall-clock
        # time, excluding blocked time. Preemption does not distort this ratio, because it affects
        # only running code, and affects both kinds equally.
        awake_s, awake_inside_s = wall_s - waiting_s, self._guard.inside_s - inside_s - waiting_s
        share = min(max(awake_inside_s / awake_s, 0.0), 1.0) if awake_s > 0 else 0.0
        self.waiting += waiting_s
        self.computing += share * cpu_s
        self.engine += (1 - share) * cpu_s
