"""Evictors, which remove records from a window when it fires.

PyFlink has no evictors, so these follow Flink's Java API. Import them from
`flowyarn.datastream.window`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from flowyarn.datastream.utils import milliseconds

if TYPE_CHECKING:
    from flowyarn.common.time import Time


class TimestampedValue(NamedTuple):
    """A record in a window, together with its timestamp.

    Attributes:
        value: The record.
        timestamp: The record's timestamp in milliseconds.
    """

    value: Any
    timestamp: int


class Evictor(ABC):
    """Removes records from a window before or after the window function runs.

    A window with an evictor buffers all its records instead of aggregating them incrementally.
    """

    class EvictorContext(ABC):
        """Provides an evictor with the current processing time and watermark."""

        @abstractmethod
        def get_current_processing_time(self) -> int:
            """Return the current processing time in milliseconds."""

        @abstractmethod
        def get_current_watermark(self) -> int:
            """Return the current watermark in milliseconds."""

    @abstractmethod
    def evict_before(
        self, elements: list[TimestampedValue], size: int, window: Any, ctx: Evictor.EvictorContext
    ) -> None:
        """Evict records before the window function runs.

        Args:
            elements: The records in the window. Modify the list in place to evict records.
            size: The number of records in the window.
            window: The window that is firing.
            ctx: The context, which provides the processing time and the watermark.
        """

    @abstractmethod
    def evict_after(
        self, elements: list[TimestampedValue], size: int, window: Any, ctx: Evictor.EvictorContext
    ) -> None:
        """Evict records after the window function has run.

        Args:
            elements: The records in the window. Modify the list in place to evict records.
            size: The number of records in the window.
            window: The window that is firing.
            ctx: The context, which provides the processing time and the watermark.
        """


class _Evictor(Evictor):
    """Base class for evictors that run either before or after the window function."""

    def __init__(self, do_evict_after: bool) -> None:
        self._do_evict_after = do_evict_after

    @abstractmethod
    def _evict(self, elements: list[TimestampedValue], size: int) -> None:
        """Remove records from `elements` in place."""

    def evict_before(
        self, elements: list[TimestampedValue], size: int, window: Any, ctx: Evictor.EvictorContext
    ) -> None:
        """Evict records before the window function runs, unless `do_evict_after` is set.

        Args:
            elements: The records in the window. The list is modified in place.
            size: The number of records in the window.
            window: The window that is firing.
            ctx: The evictor context.
        """
        if not self._do_evict_after:
            self._evict(elements, size)

    def evict_after(
        self, elements: list[TimestampedValue], size: int, window: Any, ctx: Evictor.EvictorContext
    ) -> None:
        """Evict records after the window function has run, if `do_evict_after` is set.

        Args:
            elements: The records in the window. The list is modified in place.
            size: The number of records in the window.
            window: The window that is firing.
            ctx: The evictor context.
        """
        if self._do_evict_after:
            self._evict(elements, size)


class CountEvictor(_Evictor):
    """An evictor that keeps only the last `max_count` records of a window.

    Args:
        max_count: The maximum number of records to keep.
        do_evict_after: Whether to evict after the window function instead of before it.
    """

    def __init__(self, max_count: int, do_evict_after: bool = False) -> None:
        super().__init__(do_evict_after)
        self._max_count = max_count

    @staticmethod
    def of(max_count: int, do_evict_after: bool = False) -> CountEvictor:
        """Return an evictor that keeps only the last `max_count` records of a window.

        Args:
            max_count: The maximum number of records to keep.
            do_evict_after: Whether to evict after the window function instead of before it.
        """
        return CountEvictor(max_count, do_evict_after)

    def _evict(self, elements: list[TimestampedValue], size: int) -> None:
        if len(elements) > self._max_count:
            del elements[: len(elements) - self._max_count]


class TimeEvictor(_Evictor):
    """An evictor that keeps only the records within a time span of the newest record.

    Args:
        window_size: The time span in milliseconds. Records that are older than the newest record by
            `window_size` or more are evicted.
        do_evict_after: Whether to evict after the window function instead of before it.
    """

    def __init__(self, window_size: int, do_evict_after: bool = False) -> None:
        super().__init__(do_evict_after)
        self._window_size = window_size

    @staticmethod
    def of(window_size: Time, do_evict_after: bool = False) -> TimeEvictor:
        """Return an evictor that keeps only the records within a time span of the newest record.

        Args:
            window_size: The time span, as a `Time`, `Duration`, `timedelta` or number of
                milliseconds.
            do_evict_after: Whether to evict after the window function instead of before it.

        Raises:
            ArgumentTypeError: If `window_size` has another type.
        """
        return TimeEvictor(milliseconds(window_size), do_evict_after)

    def _evict(self, elements: list[TimestampedValue], size: int) -> None:
        if elements:
            oldest = max(element.timestamp for element in elements) - self._window_size
            elements[:] = [element for element in elements if element.timestamp > oldest]


class DeltaEvictor(_Evictor):
    """An evictor that keeps only the records that are close to the window's last record.

    Args:
        threshold: Records whose distance is greater than or equal to this value are evicted.
        delta_function: A callable that takes a record and the last record and returns their
            distance.
        do_evict_after: Whether to evict after the window function instead of before it.
    """

    def __init__(
        self,
        threshold: float,
        delta_function: Callable[[Any, Any], float],
        do_evict_after: bool = False,
    ) -> None:
        super().__init__(do_evict_after)
        self._threshold = threshold
        self._delta = delta_function

    @staticmethod
    def of(
        threshold: float,
        delta_function: Callable[[Any, Any], float],
        do_evict_after: bool = False,
    ) -> DeltaEvictor:
        """Return an evictor that keeps only the records that are close to the last record.

        Args:
            threshold: Records whose distance is greater than or equal to this value are evicted.
            delta_function: A callable that takes a record and the last record and returns their
                distance.
            do_evict_after: Whether to evict after the window function instead of before it.
        """
        return DeltaEvictor(threshold, delta_function, do_evict_after)

    def _evict(self, elements: list[TimestampedValue], size: int) -> None:
        if elements:
            last = elements[-1].value
            elements[:] = [
                element
                for element in elements
                if self._delta(element.value, last) < self._threshold
            ]
