from __future__ import annotations

import pytest

from flowyarn.common.time import Duration, Time
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.window import (
    ContinuousEventTimeTrigger,
    ContinuousProcessingTimeTrigger,
    CountTrigger,
    DeltaTrigger,
    EventTimeTrigger,
    NeverTrigger,
    ProcessingTimeoutTrigger,
    ProcessingTimeTrigger,
    PurgingTrigger,
    TimeWindow,
    TriggerResult,
)

WINDOW = TimeWindow(0, 100)
FIRE, CONTINUE = TriggerResult.FIRE, TriggerResult.CONTINUE


class Reducing:
    def __init__(self, function):
        self.function = function
        self.now = None

    def get(self):
        return self.now

    def add(self, value):
        self.now = value if self.now is None else self.function.reduce(self.now, value)

    def clear(self):
        self.now = None


class Value:
    def __init__(self):
        self.now = None

    def value(self):
        return self.now

    def update(self, value):
        self.now = value

    def clear(self):
        self.now = None


class Context:
    """A fake trigger context that stores the timers and state of one window."""

    def __init__(self):
        self.watermark = -1
        self.now = 0
        self.event, self.processing = set(), set()
        self.states = {}

    def get_current_watermark(self):
        return self.watermark

    def get_current_processing_time(self):
        return self.now

    def register_event_time_timer(self, time):
        self.event.add(time)

    def register_processing_time_timer(self, time):
        self.processing.add(time)

    def delete_event_time_timer(self, time):
        self.event.discard(time)

    def delete_processing_time_timer(self, time):
        self.processing.discard(time)

    def get_partitioned_state(self, descriptor):
        if isinstance(descriptor, ValueStateDescriptor):
            return self.states.setdefault(descriptor.name, Value())
        function = descriptor.get_reduce_function()
        return self.states.setdefault(descriptor.name, Reducing(function))

    def merge_partitioned_state(self, descriptor):
        self.merged = descriptor.name


@pytest.fixture
def ctx():
    return Context()


def test_event_time_trigger_fires_at_window_end(ctx):
    trigger = EventTimeTrigger.create()
    assert trigger.on_element("a", 5, WINDOW, ctx) is CONTINUE
    assert ctx.event == {99}
    assert trigger.on_event_time(50, WINDOW, ctx) is CONTINUE
    assert trigger.on_event_time(99, WINDOW, ctx) is FIRE
    ctx.watermark = 99
    assert trigger.on_element("late", 5, WINDOW, ctx) is FIRE
    trigger.clear(WINDOW, ctx)
    assert ctx.event == set()
    assert trigger.can_merge()
    trigger.on_merge(TimeWindow(0, 200), ctx)
    assert ctx.event == {199}


def test_processing_time_trigger_fires_at_window_end(ctx):
    trigger = ProcessingTimeTrigger.create()
    assert trigger.on_element("a", 5, WINDOW, ctx) is CONTINUE
    assert ctx.processing == {99}
    assert trigger.on_processing_time(99, WINDOW, ctx) is FIRE
    assert trigger.on_event_time(99, WINDOW, ctx) is CONTINUE
    trigger.on_merge(TimeWindow(0, 200), ctx)
    trigger.clear(WINDOW, ctx)
    assert ctx.processing == {199}


def test_count_trigger_fires_every_n_records(ctx):
    trigger = CountTrigger.of(2)
    assert [trigger.on_element(n, 0, WINDOW, ctx) for n in range(4)] == [CONTINUE, FIRE] * 2
    trigger.on_element(5, 0, WINDOW, ctx)
    trigger.clear(WINDOW, ctx)
    assert ctx.states["count"].get() is None
    trigger.on_merge(WINDOW, ctx)
    assert ctx.merged == "count"


def test_purging_trigger_turns_fire_into_fire_and_purge(ctx):
    trigger = PurgingTrigger.of(CountTrigger.of(1))
    assert trigger.on_element("a", 0, WINDOW, ctx) is TriggerResult.FIRE_AND_PURGE
    assert trigger.on_event_time(1, WINDOW, ctx) is CONTINUE
    assert trigger.can_merge()


def test_delta_trigger_fires_above_threshold(ctx):
    trigger = DeltaTrigger.of(3, lambda last, now: now - last)
    fired = [n for n in (1, 2, 4, 5, 8, 9, 20) if trigger.on_element(n, 0, WINDOW, ctx) is FIRE]
    assert fired == [5, 9, 20]
    trigger.clear(WINDOW, ctx)
    assert trigger.on_element(99, 0, WINDOW, ctx) is CONTINUE


def test_timeout_trigger_starts_timer_at_first_record(ctx):
    trigger = ProcessingTimeoutTrigger.of(CountTrigger.of(3), Duration.of_millis(10))
    assert trigger.on_element("a", 0, WINDOW, ctx) is CONTINUE
    ctx.now = 5
    assert trigger.on_element("b", 0, WINDOW, ctx) is CONTINUE
    assert ctx.processing == {10}
    assert trigger.on_processing_time(10, WINDOW, ctx) is FIRE
    assert ctx.processing == set()
    # The timeout resets both the count and the timer.
    assert [trigger.on_element(n, 0, WINDOW, ctx) for n in range(3)] == [CONTINUE, CONTINUE, FIRE]
    assert ctx.processing == set()


def test_timeout_trigger_can_reset_timer_on_each_record(ctx):
    nested = PurgingTrigger.of(CountTrigger.of(3))
    trigger = ProcessingTimeoutTrigger.of(nested, Time.milliseconds(10), True, False)
    trigger.on_element("a", 0, WINDOW, ctx)
    ctx.now = 5
    trigger.on_element("b", 0, WINDOW, ctx)
    assert ctx.processing == {15}
    assert trigger.on_processing_time(15, WINDOW, ctx) is FIRE
    assert trigger.on_element("c", 0, WINDOW, ctx) is TriggerResult.FIRE_AND_PURGE


def test_the_never_trigger_class_does_not_fire(ctx):
    trigger = NeverTrigger()
    assert trigger.on_element("a", 0, WINDOW, ctx) is CONTINUE
    assert trigger.on_processing_time(0, WINDOW, ctx) is CONTINUE
    assert trigger.can_merge() is False


def test_continuous_event_time_trigger_fires_at_interval(ctx):
    trigger = ContinuousEventTimeTrigger.of(Time.milliseconds(30))
    assert trigger.on_element("a", 40, WINDOW, ctx) is CONTINUE
    assert ctx.event == {60, 99}
    assert trigger.on_event_time(60, WINDOW, ctx) is FIRE
    assert trigger.on_event_time(60, WINDOW, ctx) is CONTINUE
    assert ctx.states["fire-time"].get() == 90
    assert trigger.on_event_time(99, WINDOW, ctx) is FIRE
    trigger.on_merge(WINDOW, ctx)
    trigger.clear(WINDOW, ctx)
    assert 90 not in ctx.event


def test_continuous_processing_time_trigger_fires_at_interval(ctx):
    trigger = ContinuousProcessingTimeTrigger.of(Time.milliseconds(30))
    ctx.now = 40
    assert trigger.on_element("a", 0, WINDOW, ctx) is CONTINUE
    assert trigger.on_element("b", 0, WINDOW, ctx) is CONTINUE
    assert ctx.processing == {60}
    assert trigger.on_processing_time(60, WINDOW, ctx) is FIRE
    assert trigger.on_processing_time(70, WINDOW, ctx) is CONTINUE
    trigger.clear(WINDOW, ctx)
    assert 90 not in ctx.processing


def test_continuous_processing_time_trigger_fires_once_for_past_window():
    ctx, trigger = Context(), ContinuousProcessingTimeTrigger.of(Time.milliseconds(30))
    ctx.now = 5000
    trigger.on_element("a", 0, WINDOW, ctx)
    assert ctx.processing == {99}
    ctx.processing.clear()
    assert trigger.on_processing_time(99, WINDOW, ctx) is FIRE
    assert ctx.processing == set(), "a new timer would make the trigger fire indefinitely"


def test_is_fire_and_is_purge_reflect_the_kind_of_trigger_result():
    assert (FIRE.is_fire(), FIRE.is_purge()) == (True, False)
    assert TriggerResult.FIRE_AND_PURGE.is_purge()
    assert TriggerResult.PURGE.is_fire() is False
