"""Compares windows with a model of Flink across assigners, triggers, evictors and lateness."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.datastream.functions import WindowFunction
from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn.datastream.window import (
    ContinuousEventTimeTrigger,
    ContinuousProcessingTimeTrigger,
    CountEvictor,
    CountTrigger,
    EventTimeSessionWindows,
    ProcessingTimeSessionWindows,
    PurgingTrigger,
    SlidingEventTimeWindows,
    SlidingProcessingTimeWindows,
    TimeEvictor,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
)
from flowyarn.testing import OperatorHarness
from tests.unit.engine.operators import window_model as model

MS = Time.milliseconds

#: Each assigner with the options of the equivalent `WindowModel`.
ASSIGNERS: dict[str, tuple[Any, dict[str, Any]]] = {
    "tumbling": (
        TumblingEventTimeWindows.of(MS(10), MS(3)),
        {"assign": model.tumbling(10, 3)},
    ),
    "sliding": (SlidingEventTimeWindows.of(MS(12), MS(5)), {"assign": model.sliding(12, 5)}),
    "session": (
        EventTimeSessionWindows.with_gap(MS(6)),
        {"assign": model.session(6), "merging": True},
    ),
    "tumbling, processing time": (
        TumblingProcessingTimeWindows.of(MS(10)),
        {"assign": model.tumbling(10, 0), "event_time": False},
    ),
    "sliding, processing time": (
        SlidingProcessingTimeWindows.of(MS(12), MS(5)),
        {"assign": model.sliding(12, 5), "event_time": False},
    ),
    "session, processing time": (
        ProcessingTimeSessionWindows.with_gap(MS(6)),
        {"assign": model.session(6), "event_time": False, "merging": True},
    ),
}
TRIGGERS: list[tuple[Any, Any]] = [
    (None, None),
    (CountTrigger.of(3), model.Counting(3)),
    (ContinuousEventTimeTrigger.of(MS(4)), model.Continuous(True, 4)),
    (ContinuousProcessingTimeTrigger.of(MS(4)), model.Continuous(False, 4)),
]
EVICTORS: list[tuple[Any, Any]] = [
    (None, None),
    (CountEvictor.of(2), (model.last(2), model.everything)),
    (CountEvictor.of(2, True), (model.everything, model.last(2))),
    (TimeEvictor.of(MS(5)), (model.recent(5), model.everything)),
]
RECORD = st.tuples(st.sampled_from("ab"), st.integers(-12, 5))
STEPS = st.lists(
    RECORD | RECORD | RECORD | st.tuples(st.sampled_from(["watermark", "time"]), st.integers(1, 9)),
    max_size=40,
)


class Shown(WindowFunction):
    """Emits the key, the bounds and the elements of a window."""

    def apply(self, key, window, inputs):
        return [(key, (window.start, window.end), list(inputs))]


@pytest.mark.extended(except_for=["hashmap-tumbling"])
@pytest.mark.parametrize("assigner", ASSIGNERS)
@settings(max_examples=150)
@given(
    steps=STEPS,
    trigger=st.sampled_from(TRIGGERS),
    purging=st.booleans(),
    evictor=st.sampled_from(EVICTORS),
    lateness_ms=st.sampled_from([0, 7]),
)
def test_window_operator_matches_a_reference_implementation_of_flink_window_semantics(
    assigner, steps, trigger, purging, evictor, lateness_ms
) -> None:
    windows, options = ASSIGNERS[assigner]
    event_time = options.get("event_time", True)
    ours, model_trigger = trigger
    if model_trigger is None:
        ours, model_trigger = windows.get_default_trigger(None), model.Trigger(event_time)
    if purging:
        ours, model_trigger = PurgingTrigger.of(ours), model.Purging(model_trigger)
    expected = model.WindowModel(
        trigger=model_trigger, evict=evictor[1], lateness_ms=lateness_ms * event_time, **options
    )
    spec = WindowSpec(
        assigner=windows,
        trigger=ours,
        evictor=evictor[0],
        allowed_lateness_ms=lateness_ms,
        late_tag="late",
        function=Shown(),
    )
    greatest, watermark = 0, -100
    with OperatorHarness(spec, keys=(lambda value: value[0],), side_outputs=["late"]) as harness:
        for index, (action, by) in enumerate(steps):
            seen = len(harness.records)
            if action == "watermark":
                if greatest - by > watermark:  # watermarks must increase
                    watermark = greatest - by
                    harness.process_watermark(watermark)
                    expected.advance_watermark(watermark)
            elif action == "time":
                harness.advance_time(by)
                expected.advance_time(by)
            else:
                time = max(0, greatest + by)
                greatest = max(greatest, time)
                harness.process_element((action, index), time)
                expected.element(action, (action, index), time)
            # The firing order of windows and the element order after a merge are unspecified.
            fired = [(key, window, sorted(values)) for key, window, values in expected.fired]
            actual = [
                (key, window, sorted(values)) for key, window, values in harness.records[seen:]
            ]
            assert sorted(actual) == sorted(fired), steps[: index + 1]
            expected.fired = []
        assert harness.side_output("late") == expected.late
