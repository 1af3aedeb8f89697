"""The rules by which an exchange adapts to its width, which is the number of a subtask's channels.

Each write to a channel costs about 0.1 ms, however few records it carries. A wide exchange
therefore writes less often. docs/operations/performance-tuning.md documents the latency.
"""

from __future__ import annotations

from typing import Final

#: From this width, watermarks wait for the next flush, rows are packed, and consumers merge all
#: small batches.
WIDE_CHANNELS: Final = 8

#: Above this width, a partition flushes less often, small columnar batches are packed, and
#: consumers let their input accumulate.
VERY_WIDE_CHANNELS: Final = 64

#: The flush period is one buffer timeout per `VERY_WIDE_CHANNELS`, up to this many timeouts.
_TIMEOUTS_MAX: Final = 5


def flush_period_ms(channels: int, timeout_ms: int) -> int:
    """Return the time between two regular flushes of a partition, or 0 if it has no period.

    Example:
        >>> [flush_period_ms(channels, 100) for channels in (64, 65, 128, 256, 512)]
        [0, 200, 200, 400, 500]
    """
    timeouts = min(-(-channels // VERY_WIDE_CHANNELS), _TIMEOUTS_MAX)
    return timeouts * timeout_ms if timeouts > 1 and timeout_ms > 0 else 0
