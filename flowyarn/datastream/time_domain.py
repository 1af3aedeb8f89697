"""The time domains of timers: event time and processing time."""

from __future__ import annotations

from enum import Enum

__all__ = ["TimeDomain"]


class TimeDomain(Enum):
    """The time domain in which a timer fires, either event time or processing time."""

    EVENT_TIME = 0
    PROCESSING_TIME = 1
