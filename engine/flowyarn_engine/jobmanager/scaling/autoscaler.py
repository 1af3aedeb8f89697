"""Which parallelism a job needs, by how busy its tasks are.

`Autoscaler.handle` takes in what was measured, and gives the step that follows, if any, with
its reason. Pure: times come with the measurements. Names and defaults are those of Flink's
autoscaler, but for one parallelism for the whole job: its vertices share their slots.

*Load* is what the busiest subtask of any vertex works, as a share of its time, times what the
sources would give more if nothing held them back. A job needs as many subtasks as bring its load to
the target. That depends on its work alone and not on its parallelism now: so a step is not followed
by its opposite as long as the work is the same. Where the work changes all the time there are the
boundary, the window that has to pass anew after each step, and the grace period.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

#: A task that is busy for this share of the time may have any amount of work waiting. (The measured
#: share never reaches 1.)
SATURATED: Final = 0.95
#: Such a task is assumed to have this many times the work that it does, unless the backlog is
#: known.
UNKNOWN_MORE: Final = 1.5

#: The number of measurements that are kept at most.
_SAMPLES_MAX: Final = 60


class AutoscalerSettings(Struct, frozen=True):
    """What the options `job.autoscaler.*` say."""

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
    """What a subtask has done since it began.

    Attributes:
        vertex: what it is one of.
        source: it has no input.
        busy_ms, idle_ms, back_pressured_ms: how long it worked, waited for input, and waited for
            room in its outputs.
        records: what it has taken, or what it has given if it is a source.
        pending: records that it could have taken and has not yet; None: nobody knows.
    """

    vertex: str
    source: bool
    busy_ms: int
    idle_ms: int
    back_pressured_ms: int
    records: int
    pending: float | None = None


class Measured(Struct, frozen=True):
    """A job whose tasks all run.

    Attributes:
        at_ms: the time.
        run: another number after each restart.
        parallelism: of the vertices that can have another one.
        parallelism_max: the most they can have now: slots and key groups are limited.
        subtasks: always in the same order.
    """

    at_ms: int
    run: int
    parallelism: int
    parallelism_max: int
    subtasks: tuple[SubtaskLoad, ...]


class Step(Struct, frozen=True):
    """Another parallelism, and why."""

    parallelism: int
    reason: str


class Autoscaler:
    """Decides about one job."""

    def __init__(self, settings: AutoscalerSettings) -> None:
        self._settings = settings
        self._run: int | None = None
        self._began_ms = 0
        self._raised_ms: int | None = None
        #: The parallelism that the last step asked for (0 when the job runs again), and the time
        #: when a step up failed for lack of slots.
        self._wanted = 0
        self._in_vain_ms: int | None = None
        self._parallelism = 0
        self._samples: deque[Measured] = deque()

    def handle(self, now: Measured) -> Step | None:
        """Take in a measurement; gives the step that is due, if one is."""
        settings, samples = self._settings, self._samples
        if now.run != self._run:
            if self._run is not None and now.parallelism > self._parallelism:
                self._raised_ms = now.at_ms
            # The slots did not come, and the job went back to its old parallelism.
            if self._wanted > now.parallelism:
                self._in_vain_ms = now.at_ms
            self._wanted = 0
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
        return self._judge(_Load(samples[0], now, settings.catch_up_ms), now)

    def _judge(self, load: _Load, now: Measured) -> Step | None:
        settings, current = self._settings, now.parallelism
        if abs(load.value - settings.target) <= settings.boundary:
            wanted = current
        else:
            wanted = math.ceil(round(current * load.value / settings.target, 6))
            wanted = min(wanted, math.floor(current * (1 + settings.up_max)) or 1)
            wanted = max(wanted, math.ceil(round(current * (1 - settings.down_max), 6)))
        most = min(settings.max_parallelism, now.parallelism_max)
        wanted = min(max(wanted, settings.min_parallelism), most)
        if wanted == current:
            return None
        raised_ms = self._raised_ms
        if wanted < current and raised_ms is not None and now.at_ms - raised_ms < settings.grace_ms:
            return None
        in_vain_ms = self._in_vain_ms
        if wanted > current and in_vain_ms and now.at_ms - in_vain_ms < settings.grace_ms:
            return None  # each try interrupts the job for `slot.request.timeout`
        self._wanted = wanted
        return Step(wanted, load.reason)


class _Load:
    """A job's load between two measurements."""

    def __init__(self, first: Measured, last: Measured, catch_up_ms: int) -> None:
        elapsed_ms = last.at_ms - first.at_ms
        pairs = list(zip(first.subtasks, last.subtasks, strict=True))
        busy = [_share(before, after, after.busy_ms - before.busy_ms) for before, after in pairs]
        most = max(busy)
        busiest = last.subtasks[busy.index(most)].vertex
        sources = [(before, after) for before, after in pairs if after.source]
        held_back = _mean(
            _share(before, after, after.back_pressured_ms - before.back_pressured_ms)
            for before, after in sources
        )
        more = 1 / (1 - min(held_back, SATURATED))
        known = [after.pending for _, after in sources if after.pending is not None]
        pending = sum(known)
        taken = sum(after.records - before.records for before, after in sources)
        if pending and taken and catch_up_ms:
            more = max(more, 1 + pending / taken * elapsed_ms / catch_up_ms)
        if most >= SATURATED and not known:
            more = max(more, UNKNOWN_MORE)
        self.value = most * more
        parts = [f"{busiest} was busy {most:.0%} of {_duration(elapsed_ms)}"]
        if held_back >= 0.01:
            parts.append(f"sources waited for it {held_back:.0%}")
        if pending:
            parts.append(f"{pending:,.0f} records wait")
        self.reason = ", ".join(parts)


def _share(before: SubtaskLoad, after: SubtaskLoad, ms: int) -> float:
    """What part `ms` is of the time between two reports of a subtask, by its own clock."""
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
