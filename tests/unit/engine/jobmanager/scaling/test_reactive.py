from __future__ import annotations

from flowyarn_engine.jobmanager.scaling.reactive import SETTLED_MS, Reactive

INTERVAL_MS = 30_000


def test_job_scales_up_once_the_slot_count_is_stable() -> None:
    reactive = Reactive(INTERVAL_MS)
    assert reactive.handle(0, 2, 2, waits=False) is None
    assert reactive.handle(500, 2, 4, waits=False) is None
    assert reactive.handle(1_000, 2, 3, waits=False) is None, "one slot was lost"
    step = reactive.handle(1_000 + SETTLED_MS, 2, 3, waits=False)
    assert step is not None and step.parallelism == 3
    assert step.reason == "there are slots for 3"


def test_running_job_respects_the_minimum_rescale_interval() -> None:
    reactive = Reactive(INTERVAL_MS)
    reactive.handle(0, 1, 2, waits=False)
    assert reactive.handle(SETTLED_MS, 1, 2, waits=False)
    steps = [at for at in range(2_000, 60_000, 500) if reactive.handle(at, 2, 3, waits=False)]
    assert steps[0] == SETTLED_MS + INTERVAL_MS


def test_job_waiting_for_slots_scales_down_to_the_available_slots() -> None:
    reactive = Reactive(INTERVAL_MS)
    reactive.handle(0, 1, 4, waits=False)
    assert reactive.handle(SETTLED_MS, 1, 4, waits=False)
    assert reactive.handle(2_000, 4, 0, waits=True) is None, "no slots are available"
    reactive.handle(2_500, 4, 2, waits=True)
    step = reactive.handle(2_500 + SETTLED_MS, 4, 2, waits=True)
    assert step is not None and step.parallelism == 2
