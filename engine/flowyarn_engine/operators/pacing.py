"""Pacing: a lightly loaded job processes its input in bursts, because most costs are per batch.

The buffer timeout (`execution.buffer-timeout.interval`) is the latency budget of the whole job, and
only the sources spend it. A source emits a partial batch once per *tick*. Ticks are the multiples
of the timeout on the wall clock, so the bursts of all sources coincide. Every other task passes a
burst on as soon as the burst has ended (`Task.pass_on`). Sources emit full batches at once.

The wall clock only aligns the ticks of different hosts. Waits for a tick use the monotonic clock.
"""

from __future__ import annotations

from math import inf
from typing import Final

from flowyarn.system.clock import Clock
from flowyarn_engine.operators.operator import OperatorContext

#: The time in which an operator should process the records that it has accepted. A barrier waits
#: for these records.
PENDING_WORK_MS: Final = 500


def since_tick_ms(clock: Clock, timeout_ms: int) -> int:
    """Return the time since the last tick, or 0 if pacing is off."""
    return clock.now_ms() % timeout_ms if timeout_ms else 0


def next_tick_ms(clock: Clock, timeout_ms: int) -> float:
    """Return the monotonic time of the next tick, or the current time if pacing is off."""
    # In this order of reads, the result is never before the tick on the wall clock.
    return timeout_ms - since_tick_ms(clock, timeout_ms) + clock.monotonic_ms()


class SourcePacer:
    """Decides when a source may emit a partial batch."""

    def __init__(self, context: OperatorContext) -> None:
        self._context = context
        self._timeout_ms = context.task.buffer_timeout_ms
        self._tick_ms = -inf

    def end_burst(self) -> None:
        """Record that the source has emitted all available records."""
        self._tick_ms = next_tick_ms(self._context.clock, self._timeout_ms)

    def waits(self) -> bool:
        """Return whether a burst has ended since the last tick, and if so, await the next tick."""
        if self._context.clock.monotonic_ms() >= self._tick_ms:
            return False
        self._context.register_deadline(self._tick_ms)
        return True

    def is_idle(self) -> bool:
        """Return whether a whole period between two ticks has passed without a burst."""
        return self._context.clock.monotonic_ms() >= self._tick_ms + self._timeout_ms
