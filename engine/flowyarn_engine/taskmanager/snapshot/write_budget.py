"""The time budget that limits how long a thread writes state before processing records again."""

from __future__ import annotations

from typing import Final

#: The initial fraction of a busy thread's time that is spent writing state. An idle thread can use
#: all of its time.
SHARE: Final = 0.1

#: The fraction grows by SHARE per this many milliseconds, up to SHARE_MAX, so that even large state
#: is written before its checkpoint expires.
SHARE_GROWS_MS: Final = 30_000.0
SHARE_MAX: Final = 0.5

#: The maximum time in ms that writing delays records, unless a single piece takes longer.
TURN_MS_MAX: Final = 2.0

#: The fraction resets to SHARE after this many milliseconds without writing.
PAUSE_MS: Final = 1_000.0


class WriteBudget:
    """A thread's budget for writing state, earned as a fraction of the time since it last wrote."""

    def __init__(self) -> None:
        self._saved_ms = 0.0
        self._since_ms = 0.0
        self._began_ms = self._ended_ms = float("-inf")

    def begin(self, now_ms: float, busy: bool) -> float:
        """Start a write turn and return its deadline in monotonic milliseconds."""
        between_ms = now_ms - self._ended_ms
        if between_ms > PAUSE_MS:
            self._since_ms = now_ms
        share = min(SHARE * (1 + (now_ms - self._since_ms) / SHARE_GROWS_MS), SHARE_MAX)
        earned_ms = between_ms * share / (1 - share)
        self._saved_ms = min(self._saved_ms + earned_ms, TURN_MS_MAX) if busy else TURN_MS_MAX
        self._began_ms = now_ms
        return now_ms + self._saved_ms

    def end(self, now_ms: float) -> None:
        """End a write turn. Any overrun is deducted from later turns."""
        self._saved_ms -= now_ms - self._began_ms
        self._ended_ms = now_ms
