"""Detection of the end of a burst of input, whose parts arrive from many producers.

A task that passed on each part separately would write to all of its channels several times per
burst, and every further exchange would multiply those writes again. Producers on other hosts are
not synchronized, so the task learns how long the gaps within a burst are.
"""

from __future__ import annotations

from math import inf
from typing import Final

#: The longest gap that counts as part of a burst, per channel and as a share of the time between
#: bursts. Waiting saves little if there are few channels.
_GAP_MS_PER_CHANNEL: Final = 0.5
_GAP_SHARE_MAX: Final = 0.25

#: A burst has ended after this multiple of its longest expected gap.
_MARGIN: Final = 1.5
#: The share of the expected gap that remains for the next burst, unless that gap occurs again.
_DECAY: Final = 0.9


class BurstDetector:
    """Predicts when the current burst will have ended. All times are monotonic milliseconds.

    For example, if parts arrive at 0, 4 and 6 ms, the longest gap is 4 ms. The burst ends at 12 ms
    unless another part arrives.

    Args:
        channels: The number of channels per input, or 0 to never wait.
        period_ms: The time between two bursts.
    """

    def __init__(self, channels: int, period_ms: float) -> None:
        self._gap_ms_max = min(channels * _GAP_MS_PER_CHANNEL, period_ms * _GAP_SHARE_MAX)
        self._gap_ms = 0.0
        self._input_ms = -inf

    @property
    def end_ms(self) -> float:
        """The time at which the burst has ended if no more input arrives."""
        return self._input_ms + _MARGIN * self._gap_ms

    def on_input(self, start_ms: float, end_ms: float) -> None:
        """Record a period in which the task processed input."""
        gap_ms = start_ms - self._input_ms
        is_new_burst = gap_ms >= self._gap_ms_max
        self._gap_ms = _DECAY * self._gap_ms if is_new_burst else max(self._gap_ms, gap_ms)
        self._input_ms = end_ms
