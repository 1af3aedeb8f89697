from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.datastream.functions import FlatJoinFunction, ProcessJoinFunction
from flowyarn.datastream.operator_specs import IntervalJoinSpec, WindowJoinSpec
from flowyarn.datastream.window import (
    CountTumblingWindowAssigner,
    EventTimeSessionWindows,
    TumblingEventTimeWindows,
)
from flowyarn.errors import ProgramError
from flowyarn.testing import OperatorHarness, Script, check_operator

KEYS = (lambda r: r[0], lambda r: r[0])
TUMBLING = TumblingEventTimeWindows.of(Time.milliseconds(10))

two_streams = st.lists(
    st.tuples(st.booleans(), st.sampled_from("ab"), st.integers(0, 9), st.integers(0, 50)),
    max_size=25,
)


def timed(records, watermarks: bool = True) -> Script:
    events, greatest = Script(), 0
    for index, (left, key, value, stamp) in enumerate(records):
        events.record((key, value), stamp, 0 if left else 1)
        greatest = max(greatest, stamp)
        if watermarks and index % 5 == 4:
            events.watermark(greatest - 10)
    return events


def pair(left, right):
    return left, right


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=30, deadline=None)
@given(records=two_streams, seed=st.integers(0, 500), sessions=st.booleans())
def test_window_join_is_unaffected_by_batching(records, seed, sessions) -> None:
    assigner = EventTimeSessionWindows.with_gap(Time.milliseconds(5)) if sessions else TUMBLING
    check_operator(
        lambda room: OperatorHarness(
            WindowJoinSpec(assigner=assigner, function=pair), keys=KEYS, room=room
        ),
        timed(records),
        seed,
        watermarks=False,
        compare=lambda emitted: sorted(emitted, key=repr),
    )


@settings(max_examples=30, deadline=None)
@given(records=two_streams)
def test_window_join_matches_nested_loop_join(records) -> None:
    with OperatorHarness(WindowJoinSpec(assigner=TUMBLING, function=pair), keys=KEYS) as harness:
        for left, key, value, stamp in records:
            harness.process_element((key, value), stamp, input=0 if left else 1)
        harness.end_input()
        expected = [
            ((lk, lv), (rk, rv))
            for ll, lk, lv, lt in records
            for rl, rk, rv, rt in records
            if ll and not rl and lk == rk and lt // 10 == rt // 10
        ]
        assert sorted(harness.records) == sorted(expected)


def test_window_join_supports_co_group_and_flat_join_functions() -> None:
    def group(lefts, rights):
        yield sorted(lefts), sorted(rights)

    spec = WindowJoinSpec(assigner=TUMBLING, function=group, co_group=True)
    with OperatorHarness(spec, keys=KEYS) as harness:
        harness.process_element(("a", 1), 1)
        harness.process_element(("a", 2), 2, input=1)
        harness.process_element(("b", 3), 3, input=1)
        harness.end_input()
        assert sorted(harness.records) == [([], [("b", 3)]), ([("a", 1)], [("a", 2)])]

    class Twice(FlatJoinFunction):
        def join(self, first, second):
            return [first[1], second[1]]

    with OperatorHarness(WindowJoinSpec(assigner=TUMBLING, function=Twice()), keys=KEYS) as harness:
        harness.process_element(("a", 1), 1)
        harness.process_element(("a", 2), 2, input=1)
        harness.end_input()
        assert harness.records == [1, 2]


def test_window_join_supports_count_windows() -> None:
    spec = WindowJoinSpec(assigner=CountTumblingWindowAssigner.of(3), function=pair)
    with OperatorHarness(spec, keys=KEYS) as harness:
        harness.process_element(("a", 1))
        harness.process_element(("a", 2), input=1)
        assert harness.records == []
        harness.process_element(("a", 3))
        assert harness.records == [(("a", 1), ("a", 2)), (("a", 3), ("a", 2))]


class Pairs(ProcessJoinFunction):
    def process_element(self, left, right, ctx):
        yield left, right, ctx.get_left_timestamp(), ctx.get_right_timestamp(), ctx.get_timestamp()


def interval(lower, upper, room=None, **more) -> OperatorHarness:
    spec = IntervalJoinSpec(
        lower_ms=lower,
        upper_ms=upper,
        lower_inclusive=more.pop("lower_inclusive", True),
        upper_inclusive=more.pop("upper_inclusive", True),
        function=Pairs(),
        **more,
    )
    tags = [tag for tag in (spec.left_late_tag, spec.right_late_tag) if tag]
    return OperatorHarness(spec, keys=KEYS, room=room, side_outputs=tags)


BOUNDS = st.sampled_from([(-5, 5), (0, 3), (-7, -2), (2, 2)])


@settings(max_examples=40, deadline=None)
@given(records=two_streams, bounds=BOUNDS, open_=st.booleans())
def test_interval_join_matches_nested_loop_join(records, bounds, open_) -> None:
    lower, upper = bounds
    with interval(lower, upper, lower_inclusive=not open_) as harness:
        for left, key, value, stamp in records:
            harness.process_element((key, value), stamp, input=0 if left else 1)
        expected = [
            ((lk, lv), (rk, rv), lt, rt, max(lt, rt))
            for ll, lk, lv, lt in records
            for rl, rk, rv, rt in records
            if ll and not rl and lk == rk and lower + open_ <= rt - lt <= upper
        ]
        assert sorted(harness.records) == sorted(expected)
        assert all(e.timestamp == e.value[4] for e in harness.emitted)


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=30, deadline=None)
@given(records=two_streams, bounds=BOUNDS, seed=st.integers(0, 500))
def test_interval_join_is_unaffected_by_batching(records, bounds, seed) -> None:
    check_operator(
        lambda room: interval(*bounds, room=room, left_late_tag="late"),
        timed(records),
        seed,
        watermarks=False,
        side_outputs=["late"],
    )


def test_interval_join_sends_late_records_to_a_side_output_after_their_state_has_expired() -> None:
    with interval(-5, 5, left_late_tag="late") as harness:
        harness.process_element(("a", 1), 10)
        harness.process_element(("a", 2), 12, input=1)
        assert next(iter(harness.snapshot().values()))
        harness.notify_complete()
        harness.process_watermark(2000)
        backend = next(iter(harness.chain.operators.values())).keyed_backend()
        backend.key = "a"
        assert all(not table.keys() for table in backend._tables.values())
        harness.process_element(("a", 3), 50)
        assert harness.side_output("late") == [("a", 3)]


def test_dropped_late_records_are_counted() -> None:
    with interval(-5, 5) as harness:
        harness.process_watermark(100)
        harness.process_elements(("a", 1), ("a", 2), ("a", 3), timestamps=[99, 100, 7])
        [operator] = harness.chain.operators.values()
        assert operator.context.metrics.counter("numLateRecordsDropped").get_count() == 2


def test_interval_join_requires_timestamps() -> None:
    harness = interval(0, 1).open()
    with pytest.raises(ProgramError, match="timestamp"):
        harness.process_element(("a", 1))
