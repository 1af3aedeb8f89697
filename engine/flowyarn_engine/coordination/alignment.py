"""Watermark alignment: how far ahead of the others the sources of a group may run. Pure.

Every reader reports how far event time has come in it; the smallest report plus the drift that a
source was allowed is as far as its readers may go. Who has not reported yet, or is idle or at its
end, holds nobody back.
"""

from __future__ import annotations

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK

#: A source reader: the operator id of its source, and its subtask.
Member = tuple[str, int]


class AlignmentGroup:
    """The sources that were given the same group name."""

    def __init__(self) -> None:
        self._reached: dict[Member, int] = {}

    def report(self, member: Member, watermark_ms: int) -> None:
        """Event time came so far in a reader; MAX_WATERMARK: do not wait for it."""
        if watermark_ms != NO_TIMESTAMP:
            self._reached[member] = watermark_ms

    def limit_ms(self, max_drift_ms: int) -> int:
        """How far event time may come in readers that were allowed this drift."""
        return min(min(self._reached.values(), default=MAX_WATERMARK) + max_drift_ms, MAX_WATERMARK)
