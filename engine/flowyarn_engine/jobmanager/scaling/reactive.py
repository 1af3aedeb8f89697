"""Chooses the parallelism of a job that uses all available slots (`scheduler-mode: REACTIVE`).

The policy does no I/O and reads no clock. The caller supplies the time of each observation.
"""

from __future__ import annotations

from typing import Final

from flowyarn_engine.jobmanager.scaling.autoscaler import Step

#: The time (ms) for which the number of slots must be stable before the job is rescaled. Slots are
#: often added or removed in groups.
SETTLED_MS: Final = 1_000


class Reactive:
    """The reactive scaling policy for one job.

    Args:
        interval_ms: The minimum time between two rescales of a running job.
    """

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._possible = 0
        self._since_ms = 0
        self._step_ms: int | None = None

    def handle(self, at_ms: int, parallelism: int, possible: int, *, waits: bool) -> Step | None:
        """Process an observation and return a rescaling decision, or None if none is due.

        Args:
            at_ms: The current time.
            parallelism: The parallelism that the job runs with or is waiting for.
            possible: The parallelism that the job's current and obtainable slots allow, or 0 if
                there are too few slots or no vertex can be rescaled.
            waits: Whether the job is not running because it is waiting for slots.
        """
        if possible != self._possible:
            self._possible, self._since_ms = possible, at_ms
        if possible in (0, parallelism) or at_ms - self._since_ms < SETTLED_MS:
            return None
        last_ms = self._step_ms
        if not waits and last_ms is not None and at_ms - last_ms < self._interval_ms:
            return None
        self._step_ms = at_ms
        return Step(possible, f"there are slots for {possible}")
