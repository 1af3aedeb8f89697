"""Metric interfaces, which the engine implements."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

__all__ = ["Counter", "Distribution", "Meter", "Metric", "MetricGroup"]


class Metric(ABC):  # noqa: B024
    """The base class of all metrics."""


class Counter(Metric):
    """A metric that holds a count that can be incremented and decremented."""

    @abstractmethod
    def inc(self, n: int = 1) -> None:
        """Increment the count by `n`."""

    @abstractmethod
    def dec(self, n: int = 1) -> None:
        """Decrement the count by `n`."""

    @abstractmethod
    def get_count(self) -> int:
        """Return the current count."""


class Meter(Metric):
    """A metric that measures the rate of events per second."""

    @abstractmethod
    def mark_event(self, value: int = 1) -> None:
        """Record the occurrence of `value` events."""

    @abstractmethod
    def get_count(self) -> int:
        """Return the total number of recorded events."""


class Distribution(Metric):
    """A metric that reports the count, sum, minimum, maximum and mean of values."""

    @abstractmethod
    def update(self, value: int) -> None:
        """Add a value to the distribution."""


class MetricGroup(ABC):
    """A named container for metrics and subgroups."""

    @abstractmethod
    def add_group(self, name: str, extra: str | None = None) -> MetricGroup:
        """Return the subgroup with the given name.

        Args:
            name: The name of the group, or its key if `extra` is set.
            extra: The value for the key. If set, the group appears in metric names as `name:extra`.
        """

    @abstractmethod
    def counter(self, name: str) -> Counter:
        """Return the counter with the given name, creating it on first use."""

    @abstractmethod
    def gauge(self, name: str, obj: Callable[[], int]) -> None:
        """Register a gauge that calls `obj()` each time its value is read."""

    @abstractmethod
    def meter(self, name: str, time_span_in_seconds: int = 60) -> Meter:
        """Return the meter with the given name, creating it on first use.

        Args:
            name: The name of the meter.
            time_span_in_seconds: The time span over which the rate is computed.
        """

    @abstractmethod
    def distribution(self, name: str) -> Distribution:
        """Return the distribution with the given name, creating it on first use."""
