"""Tests of the autoscaler with a simulated job in virtual time."""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random

import pytest

from flowyarn_engine.jobmanager.scaling.autoscaler import (
    Autoscaler,
    AutoscalerSettings,
    Measured,
    Step,
    SubtaskLoad,
)

MINUTE, HOUR = 60_000, 3_600_000
SAMPLE_MS = 30_000
#: Records per second that one subtask can process.
SPEED = 1000.0
#: Duration of a restart. Input accumulates and no records are processed during this time.
RESTART_MS = 20_000


class Job:
    """A simulated job: a source that is never the bottleneck, and a sink.

    Each sink subtask processes up to `SPEED` records per second.
    """

    def __init__(self, settings: AutoscalerSettings, *, tells_pending: bool = True) -> None:
        self.settings, self.tells_pending = settings, tells_pending
        #: Slots actually available, regardless of the number reported to the autoscaler.
        self.slots = 1_000
        self.parallelism, self.run, self.at_ms = 1, 0, 0
        self.pending, self.steps = 0.0, list[tuple[int, Step]]()
        self.pending_max = 0.0
        self._restart()
        self.autoscaler = Autoscaler(settings)

    def _restart(self) -> None:
        self.began_ms = self.at_ms
        self.busy = self.held_back = self.records_in = 0.0

    def work(self, per_s: Callable[[int], float], until_ms: int, slots: int = 100) -> None:
        """Simulate the job until `until_ms`, with `per_s(time_ms)` input records per second."""
        while self.at_ms < until_ms:
            self.at_ms += SAMPLE_MS
            self.pending += per_s(self.at_ms) * SAMPLE_MS / 1000
            most = self.parallelism * SPEED * SAMPLE_MS / 1000
            done = min(self.pending, most)
            self.pending -= done
            self.records_in += done
            self.busy += done / most * SAMPLE_MS
            if self.pending:
                self.held_back += 0.5 * SAMPLE_MS
            self.pending_max = max(self.pending_max, self.pending)
            step = self.autoscaler.handle(self.measured(slots))
            if step is not None:
                self.steps.append((self.at_ms, step))
                self.run += 1
                if step.parallelism <= self.slots:
                    self.parallelism = step.parallelism
                self.pending += per_s(self.at_ms) * RESTART_MS / 1000
                self.at_ms += RESTART_MS
                self._restart()

    def measured(self, slots: int) -> Measured:
        pending = self.pending if self.tells_pending else None
        passed = self.at_ms - self.began_ms
        held_back, busy, records_in = int(self.held_back), int(self.busy), int(self.records_in)
        source = SubtaskLoad("Source", True, 0, passed - held_back, held_back, records_in, pending)
        sink = SubtaskLoad("Sink", False, busy, passed - busy, 0, records_in)
        subtasks = (source, *[sink] * self.parallelism)
        return Measured(self.at_ms, self.run, self.parallelism, slots, subtasks)

    def parallelisms(self) -> list[int]:
        return [step.parallelism for _, step in self.steps]


@pytest.mark.parametrize("per_s", [100, 650, 990])
def test_job_that_keeps_up_is_not_rescaled(per_s: float) -> None:
    job = Job(AutoscalerSettings())
    job.work(lambda _: per_s, 24 * HOUR)
    assert job.steps == []


@pytest.mark.parametrize("tells_pending", [True, False])
@pytest.mark.parametrize("per_s", [1_100, 2_500, 7_900])
def test_constant_load_converges_to_a_stable_parallelism(per_s: float, tells_pending: bool) -> None:
    """Parallelism rises, possibly overshooting to clear the backlog, then falls and settles."""
    job = Job(AutoscalerSettings(), tells_pending=tells_pending)
    job.work(lambda _: per_s, 24 * HOUR)
    went = job.parallelisms()
    top = went.index(max(went))
    assert went == sorted(went[: top + 1]) + sorted(went[top + 1 :], reverse=True)
    assert 1 <= len(went) <= 6
    assert job.steps[-1][0] < 6 * HOUR
    assert per_s / SPEED < job.parallelism <= math.ceil(per_s / SPEED / 0.4)
    assert job.pending < per_s * SAMPLE_MS


def test_daily_load_cycle_is_followed_without_flapping() -> None:
    def day(at_ms: int) -> float:
        return 3000 - 2800 * math.cos(2 * math.pi * at_ms / (24 * HOUR))

    job = Job(AutoscalerSettings())
    job.work(day, 7 * 24 * HOUR)
    assert len(job.steps) <= 7 * 8
    for (before_ms, before), (after_ms, after) in zip(job.steps, job.steps[1:], strict=False):
        if after.parallelism < before.parallelism:
            continue
        assert after_ms - before_ms >= 20 * MINUTE
    assert max(job.parallelisms()) >= 6 and min(job.parallelisms()) <= 2


@pytest.mark.parametrize("seed", range(5))
def test_noise_at_the_threshold_does_not_cause_flapping(seed: int) -> None:
    rng = Random(seed)
    job = Job(AutoscalerSettings())
    job.work(lambda _: rng.uniform(0, 2_000), 24 * HOUR)
    assert len(job.steps) <= 6


def test_scale_down_waits_for_the_grace_period_after_scale_up() -> None:
    job = Job(AutoscalerSettings())
    job.work(lambda at_ms: 3000 if at_ms < HOUR else 10, 6 * HOUR)
    rising = [at_ms for at_ms, step in job.steps if at_ms <= HOUR + 20 * MINUTE]
    falling = [at_ms for at_ms, _ in job.steps if at_ms > HOUR + 20 * MINUTE]
    assert rising and falling[0] - rising[-1] >= HOUR
    assert job.parallelism == 1


def test_parallelism_respects_bounds_and_available_slots() -> None:
    few = Job(AutoscalerSettings(max_parallelism=3))
    few.work(lambda _: 9_000, 6 * HOUR)
    assert few.parallelism == 3
    no_slots = Job(AutoscalerSettings())
    no_slots.work(lambda _: 9_000, 6 * HOUR, slots=2)
    assert no_slots.parallelism == 2
    many = Job(AutoscalerSettings(min_parallelism=4))
    many.work(lambda _: 10, 6 * HOUR)
    assert many.parallelisms() == [4]


def test_scaling_decision_includes_its_reason() -> None:
    job = Job(AutoscalerSettings())
    job.work(lambda _: 1_500, 25 * MINUTE)
    [(at_ms, step)] = job.steps
    assert at_ms == 20 * MINUTE + SAMPLE_MS
    assert step.reason.startswith("Sink was busy 100% of 15 min, sources were backpressured 50%, ")
    assert step.reason.endswith(" records pending")


def test_autoscaler_rarely_retries_scaling_up_while_slots_are_unavailable() -> None:
    """The job stalls while it waits for slots."""
    job = Job(AutoscalerSettings())
    job.slots = 1
    job.work(lambda _: 1.5 * SPEED, 10 * HOUR)
    assert 5 <= len(job.steps) <= 10
    job.slots = 8
    job.work(lambda _: 1.5 * SPEED, 12 * HOUR)
    assert job.parallelism > 1, "the job scales up once slots are available"
