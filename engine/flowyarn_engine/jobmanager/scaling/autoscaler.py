"""Derives the parallelism that a job needs from the busy time of its tasks.

`Autoscaler.handle` processes a measurement and returns a rescaling decision with its reason, if one
is due. It does no I/O and reads no clock, because measurements carry timestamps. Option names and
most defaults follow Flink's autoscaler. Unlike in Flink, the whole job has a single parallelism,
because its vertices share slots.

The *load* is the busy ratio of the job's busiest subtask, multiplied by the estimated ratio of
demand to throughput. That estimate is based on the backpressure and the backlog of the sources. A
job needs the parallelism that brings its load to the target utilization. If the work divides evenly
among subtasks, that parallelism depends only on the workload, so the autoscaler does not oscillate
under a constant workload.

Three settings damp rescaling under a fluctuating workload: the boundary (the tolerated deviation
from the target), the grace period after a scale-up, and the metrics window, which restarts after
each rescale.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

#: A task counts as saturated at or above this busy ratio, and may then have a backlog of any size.
#: The threshold is below 1 because the measured ratio never reaches 1.
SATURATED: Final = 0.95
#: If a task is saturated (almost always busy) and its backlog is unknown, the autoscaler assumes
#: that the demand is this multiple of the task's throughput.
DEFAULT_DEMAND_FACTOR: Final = 1.5

#: The maximum number of measurements that are sampled per metrics window.
_SAMPLES_MAX: Final = 60


class AutoscalerSettings(Struct, frozen=True):
    """The values of the `job.autoscaler.*` options."""

    window_ms: int = 900_000
    stabilization_ms: int = 300_000
    target: float = 0.7
    boundary: float = 0.3
    min_parallelism: int = 1
    max_parallelism: int = 200
    grace_ms: int = 3_600_000
    catch_up_ms: int = 1_800_000
    up_max: float = 1.0
    down_max: float = 0.6


class SubtaskLoad(Struct, frozen=True):
    """The cumulative metrics of a subtask since it started.

    Attributes:
        vertex: The vertex that the subtask belongs to.
        source: Whether the subtask has no input.
        busy_ms: The time spent processing.
        idle_ms: The time spent waiting for input.
        back_pressured_ms: The time spent waiting for output capacity.
        records: The number of records consumed, or emitted in the case of a source.
        pending: The number of records that are available but not yet consumed, or None if unknown.
    """

    vertex: str
    source: bool
    busy_ms: int
    idle_ms: int
    back_pressured_ms: int
    records: int
    pending: float | None = None


class Measured(Struct, frozen=True):
    """A measurement of a job whose tasks are all running.

    Attributes:
        at_ms: The time of the measurement.
        run: A number that changes with each restart.
        parallelism: The current parallelism of the rescalable vertices.
        parallelism_max: The highest parallelism that the slots and key groups currently allow.
        subtasks: The metrics of each subtask, in the same order in every measurement.
    """

    at_ms: int
    run: int
    parallelism: int
    parallelism_max: int
    subtasks: tuple[SubtaskLoad, ...]


class Step(Struct, frozen=True):
    """A rescaling decision with the new parallelism and the reason."""

    parallelism: int
    reason: str


class Autoscaler:
    """The load-based scaling policy for one job."""

    def __init__(self, settings: AutoscalerSettings) -> None:
        self._settings = settings
        self._run: int | None = None
        self._began_ms = 0
        self._raised_ms: int | None = None
        #: `_requested_parallelism` is the parallelism that the last rescaling decision requested.
        #: It is reset to 0 when the job runs again. `_scale_up_failed_ms` is the time when a
        #: scale-up last failed for lack of slots.
        self._requested_parallelism = 0
        self._scale_up_failed_ms: int | None = None
        self._parallelism = 0
        self._samples: deque[Measured] = deque()

    def handle(self, now: Measured) -> Step | None:
        """Process a measurement and return a rescaling decision, or None if none is due."""
        settings, samples = self._settings, self._samples
        if now.run != self._run:
            if self._run is not None and now.parallelism > self._parallelism:
                self._raised_ms = now.at_ms
            # If the job restarted with less parallelism than requested, the scale-up has failed:
            # the extra slots were not allocated, so the job reverted to its previous parallelism.
            if self._requested_parallelism > now.parallelism:
                self._scale_up_failed_ms = now.at_ms
            self._requested_parallelism = 0
            self._run, self._began_ms, self._parallelism = now.run, now.at_ms, now.parallelism
            samples.clear()
        if now.at_ms - self._began_ms < settings.stabilization_ms:
            return None
        if not samples or now.at_ms - samples[-1].at_ms >= settings.window_ms / _SAMPLES_MAX:
            samples.append(now)
        while len(samples) > 1 and now.at_ms - samples[1].at_ms >= settings.window_ms:
            samples.popleft()
        if now.at_ms - samples[0].at_ms < settings.window_ms:
            return None
        return self._decide(_Load(samples[0], now, settings.catch_up_ms), now)

    def _decide(self, load: _Load, now: Measured) -> Step | None:
        settings, current = self._settings, now.parallelism
        if abs(load.value - settings.target) <= settings.boundary:
            desired = current
        else:
            desired = math.ceil(round(current * load.value / settings.target, 6))
            desired = min(desired, math.floor(current * (1 + settings.up_max)) or 1)
            desired = max(desired, math.ceil(round(current * (1 - settings.down_max), 6)))
        upper_limit = min(settings.max_parallelism, now.parallelism_max)
        desired = min(max(desired, settings.min_parallelism), upper_limit)
        if desired == current:
            return None
        raised_ms = self._raised_ms
        if (
            desired < current
            and raised_ms is not None
            and now.at_ms - raised_ms < settings.grace_ms
        ):
            return None
        failed_ms = self._scale_up_failed_ms
        if desired > current and failed_ms and now.at_ms - failed_ms < settings.grace_ms:
            return None  # retry later: a failed scale-up costs `slot.request.timeout`
        self._requested_parallelism = desired
        return Step(desired, load.reason)


class _Load:
    """A job's load between two measurements."""

    def __init__(self, first: Measured, last: Measured, catch_up_ms: int) -> None:
        elapsed_ms = last.at_ms - first.at_ms
        pairs = list(zip(first.subtasks, last.subtasks, strict=True))
        busy = [_share(before, after, after.busy_ms - before.busy_ms) for before, after in pairs]
        max_busy = max(busy)
        busiest = last.subtasks[busy.index(max_busy)].vertex
        sources = [(before, after) for before, after in pairs if after.source]
        backpressure = _mean(
            _share(before, after, after.back_pressured_ms - before.back_pressured_ms)
            for before, after in sources
        )
        demand_factor = 1 / (1 - min(backpressure, SATURATED))
        backlogs = [after.pending for _, after in sources if after.pending is not None]
        pending = sum(backlogs)
        emitted = sum(after.records - before.records for before, after in sources)
        if pending and emitted and catch_up_ms:
            demand_factor = max(demand_factor, 1 + pending / emitted * elapsed_ms / catch_up_ms)
        if max_busy >= SATURATED and not backlogs:
            demand_factor = max(demand_factor, DEFAULT_DEMAND_FACTOR)
        self.value = max_busy * demand_factor
        parts = [f"{busiest} was busy {max_busy:.0%} of {_duration(elapsed_ms)}"]
        if backpressure >= 0.01:
            parts.append(f"sources were backpressured {backpressure:.0%}")
        if pending:
            parts.append(f"{pending:,.0f} records pending")
        self.reason = ", ".join(parts)


def _share(before: SubtaskLoad, after: SubtaskLoad, ms: int) -> float:
    """Return `ms` as a fraction of the time between two metric reports of a subtask.

    The elapsed time is the sum of the busy, idle and backpressured time that the subtask measured.
    """
    total_ms = (
        (after.busy_ms - before.busy_ms)
        + (after.idle_ms - before.idle_ms)
        + (after.back_pressured_ms - before.back_pressured_ms)
    )
    return ms / total_ms if total_ms > 0 else 0.0


def _mean(shares: Iterable[float]) -> float:
    values = list(shares)
    return sum(values) / len(values) if values else 0.0


def _duration(ms: int) -> str:
    return f"{ms / 60_000:.0f} min" if ms >= 120_000 else f"{ms / 1000:.0f} s"
