"""The time budget that limits how long a thread writes state before processing records again."""

from __future__ import annotations

from typing import Final

#: The initial fraction of a busy thread's time that is spent writing state. An idle thread can use
#: all of its time.
SHARE: Final = 0.1

#: A busy thread's fraction of time for writing state grows by `SHARE` every `SHARE_GROWS_MS`
#: milliseconds, up to `SHARE_MAX`. This lets even large state be written before its checkpoint
#: expires.
SHARE_GROWS_MS: Final = 30_000.0
SHARE_MAX: Final = 0.5

#: The maximum time in milliseconds that a thread writes state before it processes records again,
#: unless one long time slice has earned more. A single write call is not interrupted.
TURN_MS_MAX: Final = 2.0
#: The maximum writing time in milliseconds that one time slice can earn.
LONG_TURN_MS_MAX: Final = 1_000.0

#: After this many milliseconds between two snapshots, the fraction of time allowed for writing
#: resets to `SHARE`.
PAUSE_MS: Final = 1_000.0


class WriteBudget:
    """Limits the time that a task thread spends writing checkpoint state.

    The budget works like a token bucket. The thread earns writing time in proportion to the time
    since it last wrote.
    """

    def __init__(self) -> None:
        self._saved_ms = 0.0
        self._since_ms = 0.0
        self._began_ms = self._ended_ms = float("-inf")
        self._is_paused = True

    def begin(self, now_ms: float, busy: bool) -> float:
        """Start a period of writing state, and return its deadline in monotonic milliseconds."""
        between_ms = now_ms - self._ended_ms
        if self._is_paused and between_ms > PAUSE_MS:
            self._since_ms = now_ms
        share = min(SHARE * (1 + (now_ms - self._since_ms) / SHARE_GROWS_MS), SHARE_MAX)
        earned_ms = between_ms * share / (1 - share)
        # A mini-batch can take 200 ms. A fixed turn would then limit writing to 1% of the time.
        turn_ms = min(max(TURN_MS_MAX, 0.0 if self._is_paused else earned_ms), LONG_TURN_MS_MAX)
        self._saved_ms = min(self._saved_ms + earned_ms, turn_ms) if busy else TURN_MS_MAX
        self._began_ms, self._is_paused = now_ms, False
        return now_ms + self._saved_ms

    def end(self, now_ms: float) -> None:
        """End a period of writing state. Time used beyond the budget shortens later periods."""
        self._saved_ms -= now_ms - self._began_ms
        self._ended_ms = now_ms

    def pause(self) -> None:
        """Note that no snapshot is in progress, so the time until `begin` earns no long turn."""
        self._is_paused = True
