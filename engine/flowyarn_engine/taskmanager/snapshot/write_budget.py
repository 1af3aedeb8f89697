"""How long a thread writes state before records have their turn again."""

from __future__ import annotations

from typing import Final

#: The share of a busy thread's time that goes into writing state. An idle thread gives all its
#: time.
SHARE: Final = 0.1

#: The share grows by as much again each time this long (ms) has passed, up to half: even a large
#: state must be written before its checkpoint expires.
SHARE_GROWS_MS: Final = 30_000.0
SHARE_MAX: Final = 0.5

#: The longest time that records wait for writing (ms), unless a single piece takes longer.
TURN_MS_MAX: Final = 2.0

#: After a pause of this long (ms) without writing, the share starts anew.
PAUSE_MS: Final = 1_000.0


class WriteBudget:
    """Counts what a thread may spend: a share of the time since it last wrote."""

    def __init__(self) -> None:
        self._saved_ms = 0.0
        self._since_ms = 0.0
        self._began_ms = self._ended_ms = float("-inf")

    def begin(self, now_ms: float, busy: bool) -> float:
        """Until when the thread may write now (monotonic, ms)."""
        between_ms = now_ms - self._ended_ms
        if between_ms > PAUSE_MS:
            self._since_ms = now_ms
        share = min(SHARE * (1 + (now_ms - self._since_ms) / SHARE_GROWS_MS), SHARE_MAX)
        earned_ms = between_ms * share / (1 - share)
        self._saved_ms = min(self._saved_ms + earned_ms, TURN_MS_MAX) if busy else TURN_MS_MAX
        self._began_ms = now_ms
        return now_ms + self._saved_ms

    def end(self, now_ms: float) -> None:
        """The thread has written until now; what was too long, it does without later."""
        self._saved_ms -= now_ms - self._began_ms
        self._ended_ms = now_ms
