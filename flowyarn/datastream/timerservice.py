"""The interface for reading the current time and registering timers."""

from __future__ import annotations

from abc import ABC, abstractmethod

from flowyarn.system.deprecation import RenamedAttributes

__all__ = ["TimerService"]


class TimerService(RenamedAttributes, ABC):
    """Access to the current time and to timers from a process function.

    All timestamps are in milliseconds since the epoch. Timers are scoped to the current key. Each
    time domain has at most one timer per key and timestamp, even if the timer is registered
    repeatedly.

    Attributes:
        end_of_input: Whether the input of the current key has ended in BATCH mode. Existing timers
            still fire, but newly registered timers are ignored. PyFlink does not have this
            attribute.
    """

    _deprecated_names = {"over": "end_of_input"}

    end_of_input = False

    @abstractmethod
    def current_processing_time(self) -> int:
        """Return the current processing time, in milliseconds since the epoch."""

    @abstractmethod
    def current_watermark(self) -> int:
        """Return the current event-time watermark, in milliseconds since the epoch.

        Before the first watermark arrives, the value is the minimum 64-bit integer.
        """

    @abstractmethod
    def register_processing_time_timer(self, timestamp: int) -> None:
        """Register a timer that calls `on_timer` when processing time reaches `timestamp`.

        Args:
            timestamp: The firing time, in milliseconds since the epoch.
        """

    @abstractmethod
    def register_event_time_timer(self, timestamp: int) -> None:
        """Register a timer that calls `on_timer` when the watermark reaches `timestamp`.

        Args:
            timestamp: The firing time, in milliseconds since the epoch.
        """

    @abstractmethod
    def delete_processing_time_timer(self, timestamp: int) -> None:
        """Delete a processing-time timer of the current key, if the timer exists.

        Args:
            timestamp: The timer's firing time, in milliseconds since the epoch.
        """

    @abstractmethod
    def delete_event_time_timer(self, timestamp: int) -> None:
        """Delete an event-time timer of the current key, if the timer exists.

        Args:
            timestamp: The timer's firing time, in milliseconds since the epoch.
        """
