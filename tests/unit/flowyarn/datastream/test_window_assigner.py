from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.time import NO_TIMESTAMP, Time
from flowyarn.datastream import window as w
from flowyarn.datastream.window import CountWindow, GlobalWindow, TimeWindow
from flowyarn.errors import ProgramError


class Value:
    def __init__(self):
        self.now = None

    def value(self):
        return self.now

    def update(self, value):
        self.now = value


class Context:
    def __init__(self, now=0):
        self.now = now
        self.states = {}

    def get_current_processing_time(self):
        return self.now

    def get_runtime_context(self):
        return self

    def get_state(self, descriptor):
        return self.states.setdefault(descriptor.name, Value())


TIMES = st.integers(-(10**12), 10**12)


@given(TIMES, st.integers(1, 10**6), st.integers(-(10**6), 10**6))
def test_tumbling_assigner_returns_aligned_window_containing_timestamp(timestamp, size, offset):
    assigner = w.TumblingEventTimeWindows(size, offset % size)
    (window,) = assigner.assign_windows(None, timestamp, Context())
    assert window.start <= timestamp < window.end == window.start + size
    assert (window.start - offset) % size == 0


@given(TIMES, st.integers(1, 500), st.integers(1, 500))
def test_sliding_assigner_returns_all_windows_containing_timestamp(timestamp, size, slide):
    assigner = w.SlidingEventTimeWindows(size, slide, 0)
    windows = list(assigner.assign_windows(None, timestamp, Context()))
    everyone = [
        TimeWindow(start, start + size)
        for start in range(timestamp - timestamp % slide, timestamp - size, -slide)
    ]
    assert windows == everyone
    assert all(window.start <= timestamp < window.end for window in windows)


def test_natural_stagger_aligns_windows_to_first_record_arrival():
    assigner = w.TumblingEventTimeWindows.of(
        Time.seconds(10), Time.seconds(1), w.WindowStagger.NATURAL
    )
    first = assigner.assign_windows(None, 5000, Context(now=123_456))
    assert first == [TimeWindow(4456, 14456)]
    assert assigner.assign_windows(None, 14456, Context(now=200_000)) == [TimeWindow(14456, 24456)]


def test_random_window_stagger_picks_one_fixed_offset_per_assigner():
    offsets = set()
    for _ in range(30):
        kind = w.TumblingProcessingTimeWindows
        assigner = kind.of(Time.seconds(10), window_stagger=w.WindowStagger.RANDOM)
        (window,) = assigner.assign_windows(None, 0, Context(now=50_000))
        assert window.start <= 50_000 < window.end == window.start + 10_000
        assert assigner.assign_windows(None, 0, Context(now=50_000)) == [window]
        offsets.add(window.start % 10_000)
    assert len(offsets) > 10


def test_processing_time_assigners_use_clock():
    assigner = w.TumblingProcessingTimeWindows.of(Time.seconds(1))
    assert assigner.assign_windows(None, 7, Context(2500)) == [TimeWindow(2000, 3000)]
    sliding = w.SlidingProcessingTimeWindows.of(Time.seconds(1), Time.milliseconds(500))
    assert len(sliding.assign_windows(None, 7, Context(2500))) == 2
    assert assigner.is_event_time() is sliding.is_event_time() is False
    assert isinstance(assigner.get_default_trigger(None), w.ProcessingTimeTrigger)


@pytest.mark.parametrize(
    "assigner",
    [
        w.TumblingEventTimeWindows.of(Time.seconds(1)),
        w.SlidingEventTimeWindows.of(Time.seconds(1), Time.seconds(1)),
        w.EventTimeSessionWindows.with_gap(Time.seconds(1)),
    ],
)
def test_event_time_assigners_require_timestamps(assigner):
    assert assigner.is_event_time()
    with pytest.raises(ProgramError, match="without timestamp"):
        assigner.assign_windows(None, NO_TIMESTAMP, Context())


def test_session_assigners_apply_fixed_and_dynamic_gaps():
    fixed = w.EventTimeSessionWindows.with_gap(Time.milliseconds(5))
    assert fixed.assign_windows(None, 10, Context()) == [TimeWindow(10, 15)]

    class Gap(w.SessionWindowTimeGapExtractor):
        def extract(self, element):
            return element

    dynamic = w.EventTimeSessionWindows.with_dynamic_gap(Gap())
    assert dynamic.assign_windows(7, 10, Context()) == [TimeWindow(10, 17)]
    with pytest.raises(ValueError, match="0 < gap"):
        dynamic.assign_windows(0, 10, Context())
    plain = w.EventTimeSessionWindows.with_dynamic_gap(lambda element: element + 1)
    assert plain.assign_windows(7, 10, Context()) == [TimeWindow(10, 18)]
    clock = w.ProcessingTimeSessionWindows.with_dynamic_gap(Gap())
    assert clock.assign_windows(7, 10, Context(100)) == [TimeWindow(100, 107)]


def test_count_tumbling_assigner_groups_records_by_count():
    context, tumbling = Context(), w.CountTumblingWindowAssigner.of(2)
    windows = [tumbling.assign_windows(None, 0, context)[0] for _ in range(5)]
    assert windows == [CountWindow(n) for n in (0, 0, 1, 1, 2)]


@given(st.integers(1, 9), st.integers(1, 9), st.integers(1, 40))
def test_count_sliding_assigner_returns_all_windows_containing_record(size, slide, records):
    context, assigner = Context(), w.CountSlidingWindowAssigner.of(size, slide)
    for number in range(records):
        windows = assigner.assign_windows(None, 0, context)
        expected = [n for n in range(number // slide + 1) if n * slide <= number < n * slide + size]
        assert sorted(window.id for window in windows) == expected


def test_global_assigner_returns_global_window():
    assigner = w.GlobalWindows.create()
    assert assigner.assign_windows(None, 0, Context()) == [GlobalWindow.get()]
    assert isinstance(assigner.get_default_trigger(None), w.NeverTrigger)


@pytest.mark.parametrize(
    "make",
    [
        lambda: w.TumblingEventTimeWindows(5, 5),
        lambda: w.TumblingEventTimeWindows(0, 0),
        lambda: w.SlidingEventTimeWindows(5, 2, 3),
        lambda: w.SlidingEventTimeWindows(0, 2, 0),
        lambda: w.EventTimeSessionWindows(0),
        lambda: w.CountTumblingWindowAssigner(0),
        lambda: w.CountSlidingWindowAssigner(1, 0),
    ],
)
def test_invalid_window_parameters_are_rejected(make):
    with pytest.raises(ValueError, match="must"):
        make()
