"""Watermark alignment, which limits how far a source may run ahead of its group. No I/O.

Each reader reports its watermark. The readers of a source may advance up to the group's minimum
watermark plus that source's maximum drift. Readers that are idle, have finished or have not
reported yet do not hold back the group.
"""

from __future__ import annotations

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK

#: A source reader, identified by the source's operator ID and the subtask index.
Member = tuple[str, int]


class AlignmentGroup:
    """The sources that share a watermark group name."""

    def __init__(self) -> None:
        self._reached: dict[Member, int] = {}

    def report(self, member: Member, watermark_ms: int) -> None:
        """Record a source reader's watermark.

        A reader reports `MAX_WATERMARK` if the alignment group should not wait for it.
        """
        if watermark_ms != NO_TIMESTAMP:
            self._reached[member] = watermark_ms

    def limit_ms(self, max_drift_ms: int) -> int:
        """Return the maximum allowed watermark for readers with this maximum drift."""
        return min(min(self._reached.values(), default=MAX_WATERMARK) + max_drift_ms, MAX_WATERMARK)
