"""Per-operator metrics: registration by user functions and collection for reporting.

Metrics are collected on the task's thread, where most user code also runs. Updates are not guarded
by a lock. A metric's full name is `<group>.<group>.<name>`, and is prefixed with the operator's
name when it is reported. A key-value group appears in the name as `<key>:<value>`.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from flowyarn.metrics import Counter, Distribution, Meter, MetricGroup


class OperatorCounter(Counter):
    """A counter that can be incremented and decremented."""

    def __init__(self) -> None:
        self._count = 0

    def inc(self, n: int = 1) -> None:
        self._count += n

    def dec(self, n: int = 1) -> None:
        self._count -= n

    def get_count(self) -> int:
        return self._count


class Rates:
    """Per-second rates of counters, averaged over a time span (by default a minute, as in Flink).

    All counters are assumed to be 0 when this object is created.
    """

    #: The number of sampling intervals in the time span over which rates are averaged. For a
    #: one-minute span, counters are sampled every 5 s, as in Flink.
    PARTS = 12

    def __init__(self, span_s: float = 60, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._span_s = span_s
        self._clock_s = clock_s
        self._samples: deque[tuple[float, Mapping[str, float]]] = deque(
            [(clock_s(), {})], maxlen=self.PARTS + 1
        )

    def compute(self, counts: Mapping[str, float]) -> dict[str, float]:
        """Return the rates for the current counter values, and advance the time window."""
        now = self._clock_s()
        samples = self._samples
        while len(samples) > 1 and now - samples[1][0] >= self._span_s:
            samples.popleft()
        since, before = samples[0]
        if now - samples[-1][0] >= self._span_s / self.PARTS:
            samples.append((now, counts))
        elapsed = now - since
        if elapsed <= 0:
            return dict.fromkeys(counts, 0.0)
        return {name: (count - before.get(name, 0)) / elapsed for name, count in counts.items()}


class OperatorMeter(Meter):
    """A meter of events per second over the last `time_span_in_seconds`."""

    def __init__(
        self, time_span_in_seconds: int = 60, clock_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._count = 0
        self._rates = Rates(max(time_span_in_seconds, 1), clock_s)

    def mark_event(self, value: int = 1) -> None:
        self._count += value

    def get_count(self) -> int:
        return self._count

    def get_rate(self) -> float:
        """Return the number of events per second, and advance the time window."""
        return self._rates.compute({"": self._count})[""]


class OperatorDistribution(Distribution):
    """The count, minimum, maximum and sum of the reported values."""

    def __init__(self) -> None:
        self.count = 0
        self.total = 0
        self.minimum: int | None = None
        self.maximum: int | None = None

    def update(self, value: int) -> None:
        self.count += 1
        self.total += value
        if self.minimum is None or value < self.minimum:
            self.minimum = value
        if self.maximum is None or value > self.maximum:
            self.maximum = value


class OperatorMetricGroup(MetricGroup):
    """Named metrics and subgroups. Requesting a name again returns the existing object."""

    def __init__(self) -> None:
        self._metrics: dict[str, Any] = {}
        self._groups: dict[str, OperatorMetricGroup] = {}

    def add_group(self, name: str, extra: str | None = None) -> OperatorMetricGroup:
        """Return the subgroup `name`, or a key-value subgroup if `extra` is set."""
        scope = (
            sanitize_metric_name(name)
            if extra is None
            else f"{sanitize_metric_name(name)}:{sanitize_metric_name(extra)}"
        )
        return self._groups.setdefault(scope, OperatorMetricGroup())

    def counter(self, name: str) -> OperatorCounter:
        counter: OperatorCounter = self._get(name, OperatorCounter)
        return counter

    def gauge(self, name: str, obj: Callable[[], int]) -> None:
        self._metrics[name] = obj

    def meter(self, name: str, time_span_in_seconds: int = 60) -> OperatorMeter:
        meter: OperatorMeter = self._get(name, lambda: OperatorMeter(time_span_in_seconds))
        return meter

    def distribution(self, name: str) -> OperatorDistribution:
        distribution: OperatorDistribution = self._get(name, OperatorDistribution)
        return distribution

    def _get(self, name: str, make: Callable[[], Any]) -> Any:
        if name not in self._metrics:
            self._metrics[name] = make()
        return self._metrics[name]

    def values(self, scope: str = "") -> Iterator[tuple[str, float]]:
        """Yield the name and current value of each metric. A distribution yields several.

        Args:
            scope: The name of this group as returned by `sanitize_metric_name`, or an empty string.
        """
        prefix = f"{scope}." if scope else ""
        for name, metric in self._metrics.items():
            for suffix, value in _read(metric):
                yield f"{prefix}{sanitize_metric_name(name)}{suffix}", value
        for name, group in self._groups.items():
            for inner, value in group.values(name):
                yield f"{prefix}{inner}", value


def sanitize_metric_name(name: str) -> str:
    """Replace spaces and separators (`.:,`) in a metric name part with `_`, as in Flink."""
    return name.translate(_REPLACED)


_REPLACED = str.maketrans(" .:,", "____")


def _read(metric: Any) -> Iterator[tuple[str, float]]:
    if isinstance(metric, OperatorCounter):
        yield "", metric.get_count()
    elif isinstance(metric, OperatorMeter):
        yield "", metric.get_rate()
    elif isinstance(metric, OperatorDistribution):
        yield "_count", metric.count
        yield "_sum", metric.total
        if metric.count:
            yield "_min", metric.minimum or 0
            yield "_max", metric.maximum or 0
            yield "_mean", metric.total / metric.count
    else:
        try:
            yield "", float(metric())
        except Exception:  # gauges are user code; omit a failing gauge from the report
            return
