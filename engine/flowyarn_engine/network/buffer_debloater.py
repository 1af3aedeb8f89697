"""Buffer debloating: limits a task's in-flight records according to its throughput.

A checkpoint barrier must wait behind all in-flight records, which takes long if the task is slow.
Their number is therefore limited by the time needed to process them. All channels of an input gate
together hold about as many records as the task can process in `DEBLOAT_TARGET_S` seconds, and
backpressured producers size their batches to match. Credit-based flow control separately limits the
bytes, and thus the memory use.

This module only computes record limits from record counts and durations, and performs no I/O.
"""

from __future__ import annotations

from typing import Final

#: The target time, in seconds, for a task to consume all its in-flight records.
DEBLOAT_TARGET_S: Final = 0.2

#: With many channels, the target grows until each channel may hold this many seconds' worth of
#: records. Otherwise, frames would be so small that their fixed cost dominates.
SHARE_S_MIN: Final = 0.004

#: The maximum target in seconds, which bounds the delay of a barrier at any parallelism.
DEBLOAT_TARGET_S_MAX: Final = 0.5

#: The largest record limit that a network frame can report to a producer. It means "no limit".
ROWS_MAX: Final = 1 << 31


class BufferDebloater:
    """Derives per-channel record limits from the throughput of a gate's task.

    Args:
        channels: The number of channels in the gate.
        bounded: Whether to bound in-flight records by time. If false, only memory bounds them.

    Attributes:
        rows: The number of records that each channel may hold. If `bounded` is true, it is 1 until
            the first measurement.
        batch_rows: The number of records per batch, which is half the channel's limit. One batch
            can then arrive while the task consumes another. It is a fraction if the task is too
            slow for a record in every channel, so that producers use only some channels at a time.
            It is 0 until the first measurement.
        bounded: The constructor argument.
    """

    __slots__ = ("_rows", "_seconds", "_share_s", "batch_rows", "bounded", "rows")

    def __init__(self, channels: int, bounded: bool = True) -> None:
        self.bounded = bounded
        self.rows = 1 if bounded else ROWS_MAX
        self.batch_rows: float = self.rows // 2
        target_s = min(max(DEBLOAT_TARGET_S, channels * SHARE_S_MIN), DEBLOAT_TARGET_S_MAX)
        self._share_s = target_s / max(channels, 1)
        self._rows = 0.0
        self._seconds = 0.0

    def record_processed(self, rows: int, seconds: float) -> None:
        """Record that the task spent `seconds` processing `rows` records, which may be 0."""
        if not self.bounded:
            return
        self._rows += rows
        self._seconds += seconds
        if self._seconds > DEBLOAT_TARGET_S:  # reduce the weight of older measurements
            self._rows *= DEBLOAT_TARGET_S / self._seconds
            self._seconds = DEBLOAT_TARGET_S
        if self._seconds > 0:
            rows_held = self._share_s * self._rows / self._seconds
            self.rows = round(min(max(rows_held, 1), ROWS_MAX))
            self.batch_rows = self.rows // 2 or min(rows_held / 2, 1)
