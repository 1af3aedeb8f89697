"""Which parallelism a job gets that uses all slots there are (`scheduler-mode: REACTIVE`).

Pure: times come with what was seen.
"""

from __future__ import annotations

from typing import Final

from flowyarn_engine.jobmanager.scaling.autoscaler import Step

#: The job is rescaled when the number of slots has been the same for this long (ms), since slots
#: often come and go together.
SETTLED_MS: Final = 1_000


class Reactive:
    """Decides about one job.

    Args:
        interval_ms: the least time between two steps of a job that runs.
    """

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._possible = 0
        self._since_ms = 0
        self._step_ms: int | None = None

    def handle(self, at_ms: int, parallelism: int, possible: int, *, waits: bool) -> Step | None:
        """Look at the job; gives the step that is due, if one is.

        Args:
            at_ms: the time.
            parallelism: what it has, or waits for.
            possible: what the slots allow that it has or could have; 0: there are none.
            waits: it does not run, because slots are missing.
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
