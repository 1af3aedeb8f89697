"""Pace: how many records may wait for a task, by how fast it takes them.

A checkpoint's barrier comes behind the records that are on their way to a task, however slow that
is. So they are bounded by time: all channels of a gate together hold what its task took in the last
HELD_S, and its producers make their batches small enough for that. (Flink calls it buffer
debloating.) Credit in bytes is the other bound, for memory.

Pure: records and seconds in, records out.
"""

from __future__ import annotations

from typing import Final

#: The task should take whatever waits for it within this time (s).
HELD_S: Final = 0.2

#: Each channel's part of that time is at least this (s), however many channels there are. It is
#: long enough for a producer to hear of free room and send more before the task runs out of work.
SHARE_S_MIN: Final = 0.005

#: The largest number of records that a frame can tell; it means "no limit".
ROWS_MAX: Final = 1 << 31


class BufferDebloater:
    """What one gate's task takes.

    Args:
        channels: how many the gate has.
        bounded: records are to be bounded by time; else by memory alone.

    Attributes:
        rows: how many records each channel may hold: one, until something was taken.
        bounded: as given.
    """

    __slots__ = ("_rows", "_seconds", "_share_s", "bounded", "rows")

    def __init__(self, channels: int, bounded: bool = True) -> None:
        self.bounded = bounded
        self.rows = 1 if bounded else ROWS_MAX
        self._share_s = max(HELD_S / max(channels, 1), SHARE_S_MIN)
        self._rows = 0.0
        self._seconds = 0.0

    @property
    def batch_rows(self) -> int:
        """How many records a batch should have at most: while one is taken another can come."""
        return self.rows // 2 or 1

    def took(self, rows: int, seconds: float) -> None:
        """The task was busy for that long with that many records, or with none."""
        if not self.bounded:
            return
        self._rows += rows
        self._seconds += seconds
        if self._seconds > HELD_S:  # measurements older than the window no longer count
            self._rows *= HELD_S / self._seconds
            self._seconds = HELD_S
        if self._seconds > 0:
            rows_held = self._share_s * self._rows / self._seconds
            self.rows = round(min(max(rows_held, 1), ROWS_MAX))
