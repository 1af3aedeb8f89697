from __future__ import annotations

import random
from array import array

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    MapFunction,
    ProcessFunction,
)
from flowyarn.datastream.operator_specs import KeyedProcessSpec, MapSpec, ProcessSpec
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.errors import ProgramError, StateError
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import OperatorHarness, Script, check_operator

TAG = OutputTag("odd", Types.LONG())


class Everything(KeyedProcessFunction):
    """Uses value, list, map and reducing state, and both kinds of timers."""

    def open(self, runtime_context) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.seen = runtime_context.get_list_state(ListStateDescriptor("seen", Types.LONG()))
        self.by_value = runtime_context.get_map_state(
            MapStateDescriptor("by-value", Types.LONG(), Types.LONG())
        )
        self.total = runtime_context.get_reducing_state(
            ReducingStateDescriptor("total", lambda a, b: a + b, Types.LONG())
        )

    def process_element(self, value, ctx):
        count = (self.count.value() or 0) + 1
        self.count.update(count)
        self.seen.add(value[1])
        self.by_value.put(value[1], (self.by_value.get(value[1]) or 0) + 1)
        self.total.add(value[1])
        timers = ctx.timer_service()
        # Avoid timers in the past. They fire at the next watermark, which a restore can change.
        if ctx.timestamp() is not None and ctx.timestamp() + 5 > timers.current_watermark():
            timers.register_event_time_timer(ctx.timestamp() + 5)
        if value[1] % 3 == 0:
            timers.register_processing_time_timer(timers.current_processing_time() + 7)
        if value[1] % 2:
            yield TAG, value[1]
        yield ctx.get_current_key(), count, self.total.get()

    def on_timer(self, timestamp, ctx):
        yield (
            "timer",
            ctx.get_current_key(),
            timestamp,
            ctx.time_domain().name,
            list(self.seen.get()),
            sorted(self.by_value.items()),
        )
        if timestamp % 4 == 0:
            self.seen.clear()
            self.by_value.remove(0)
            self.count.clear()


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=50, deadline=None)
@given(
    records=st.lists(
        st.tuples(
            st.sampled_from("ab"), st.integers(0, 6), st.one_of(st.none(), st.integers(0, 60))
        ),
        max_size=30,
    ),
    seed=st.integers(0, 1000),
)
def test_state_and_timers_are_unaffected_by_batching_and_restores(records, seed) -> None:
    events = Script()
    for index, (key, value, stamp) in enumerate(records):
        events.record((key, value), stamp)
        if index % 3 == 2:
            events.watermark(index * 3)
        if index % 7 == 6:
            events.time(4)
    events.time(20)
    check_operator(
        lambda room: OperatorHarness.keyed_process(
            Everything(), lambda r: r[0], room=room, side_outputs=["odd"]
        ),
        events,
        seed,
        side_outputs=["odd"],
    )


def test_restored_timer_that_is_already_due_fires_only_at_the_next_watermark() -> None:
    class Past(KeyedProcessFunction):
        def process_element(self, value, ctx):
            ctx.timer_service().register_event_time_timer(value)

        def on_timer(self, timestamp, ctx):
            yield timestamp, ctx.timer_service().current_watermark()

    with OperatorHarness.keyed_process(Past(), lambda r: 0) as harness:
        harness.process_watermark(10)
        harness.process_elements(3, 11)
        harness.restore(harness.snapshot())
        assert harness.records == [] and harness.watermarks == [10]
        harness.process_watermark(11)
        assert harness.records == [(3, 11), (11, 11)]


@pytest.mark.parametrize("expires", [False, True])
def test_map_state_put_all_accepts_pairs_as_in_pyflink(expires) -> None:
    class Pairs(KeyedProcessFunction):
        def open(self, runtime_context):
            descriptor = MapStateDescriptor("m", Types.STRING(), Types.LONG())
            if expires:
                descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.days(1)).build())
            self.state = runtime_context.get_map_state(descriptor)

        def process_element(self, value, ctx):
            self.state.put_all(value)
            self.state.put_all(value.items())
            yield sorted(self.state.items())

    with OperatorHarness.keyed_process(Pairs(), lambda r: 0) as harness:
        harness.process_element({"a": 1, "b": 2})
        assert harness.records == [[("a", 1), ("b", 2)]]


def test_batch_mode_fires_all_timers_at_end_and_ignores_new_timers() -> None:
    class Again(KeyedProcessFunction):
        def process_element(self, value, ctx):
            ctx.timer_service().register_processing_time_timer(10)
            ctx.timer_service().register_event_time_timer(20)

        def on_timer(self, timestamp, ctx):
            ctx.timer_service().register_processing_time_timer(timestamp + 10)
            ctx.timer_service().register_event_time_timer(timestamp + 10)
            yield timestamp, ctx.time_domain().name

    with OperatorHarness.keyed_process(Again(), lambda r: r, batch=True) as harness:
        harness.process_element("a")
        harness.advance_time(100)
        assert harness.records == [], "timers must not fire before the end of input"
        harness.end_input()
        assert harness.records == [(20, "EVENT_TIME"), (10, "PROCESSING_TIME")]


class Recent(KeyedProcessFunction):
    """Emits each key's total spending in the last 50 ms. A timer expires each payment."""

    def open(self, runtime_context):
        self.spent = runtime_context.get_state(ValueStateDescriptor("spent", Types.LONG()))
        self.paid = runtime_context.get_map_state(
            MapStateDescriptor("paid", Types.LONG(), Types.LONG())
        )

    def process_element(self, value, ctx):
        self.spent.update((self.spent.value() or 0) + value[1])
        self.paid.put(ctx.timestamp() + 50, (self.paid.get(ctx.timestamp() + 50) or 0) + value[1])
        ctx.timer_service().register_event_time_timer(ctx.timestamp() + 50)
        yield (*value, ctx.timestamp(), self.spent.value(), ctx.timer_service().current_watermark())

    def on_timer(self, timestamp, ctx):
        self.spent.update(self.spent.value() - self.paid.get(timestamp))
        self.paid.remove(timestamp)
        yield ctx.get_current_key(), "then", timestamp, self.spent.value()


@pytest.mark.extended(
    except_for=[
        "hashmap-0",
        "hashmap-1",
        "hashmap-2",
        "hashmap-3",
        "hashmap-4",
        "hashmap-5",
        "hashmap-6",
        "hashmap-7",
    ]
)
@pytest.mark.parametrize("seed", range(20))
def test_batch_mode_matches_streaming_when_timers_are_set_to_fire_between_records(
    seed: int,
) -> None:
    rng = random.Random(seed)
    times = sorted(rng.sample(range(1, 2000), 200))
    payments = [((rng.choice("abc"), rng.randrange(9)), time) for time in times]
    with OperatorHarness.keyed_process(Recent(), lambda r: r[0]) as stream:
        for payment, time in payments:
            stream.process_watermark(time - 1)
            stream.process_element(payment, time)
        stream.end_input()
    in_time = {"execution.batch.interleave-timers": "true"}
    rng.shuffle(payments)
    with OperatorHarness.keyed_process(
        Recent(), lambda r: r[0], batch=True, configuration=in_time
    ) as history:
        for start in range(0, 200, 30):
            piece = payments[start : start + 30]
            history.process_elements(
                *(record for record, _ in piece), timestamps=[time for _, time in piece]
            )
        history.end_input()
    outputs = [
        sorted(h.records, key=lambda r: (r[0], r[2], r[1] != "then")) for h in (stream, history)
    ]
    assert len(outputs[0]) > 300
    assert [record[:4] for record in outputs[1]] == [record[:4] for record in outputs[0]]


def test_timers_fire_once_in_timestamp_order() -> None:
    class Timers(KeyedProcessFunction):
        def process_element(self, value, ctx):
            for at in (30, 10, 20, 10, 40):
                ctx.timer_service().register_event_time_timer(at)
            ctx.timer_service().delete_event_time_timer(40)

        def on_timer(self, timestamp, ctx):
            if timestamp == 20:
                ctx.timer_service().register_event_time_timer(25)
            yield timestamp, ctx.timestamp(), ctx.timer_service().current_watermark()

    with OperatorHarness.keyed_process(Timers(), lambda r: r) as harness:
        harness.process_element("k")
        harness.process_watermark(9)
        assert harness.records == []
        harness.process_watermark(100)
        assert harness.records == [(10, 10, 100), (20, 20, 100), (25, 25, 100), (30, 30, 100)]
        assert [e.timestamp for e in harness.emitted if e.kind == "record"] == [10, 20, 25, 30]
        assert harness.emitted[-1].value == 100


def test_non_keyed_function_has_timestamps_but_no_timers_or_state() -> None:
    class Plain(ProcessFunction):
        def process_element(self, value, ctx):
            yield value, ctx.timestamp(), ctx.timer_service().current_watermark()
            if value == "timer":
                ctx.timer_service().register_event_time_timer(1)

    with OperatorHarness.process(Plain()) as harness:
        harness.process_element("a", 5)
        harness.process_watermark(3)
        harness.process_element("b")
        assert harness.records == [("a", 5, -(2**63)), ("b", None, 3)]
        with pytest.raises(StateError, match="not keyed"):
            harness.process_element("timer")

    class Stateful(MapFunction):
        def open(self, runtime_context):
            runtime_context.get_state(ValueStateDescriptor("x", Types.LONG()))

        def map(self, value):
            return value

    with pytest.raises(StateError, match="Map"):
        OperatorHarness(MapSpec(function=Stateful())).open()


def test_map_function_on_keyed_stream_has_state() -> None:
    class Count(MapFunction):
        def open(self, runtime_context):
            self.count = runtime_context.get_state(ValueStateDescriptor("n", Types.LONG()))

        def map(self, value):
            self.count.update((self.count.value() or 0) + 1)
            return value, self.count.value()

    with OperatorHarness(MapSpec(function=Count()), keys=(lambda r: r,)) as harness:
        harness.process_elements("a", "b", "a")
        assert harness.records == [("a", 1), ("b", 1), ("a", 2)]


def test_state_access_without_current_key_is_rejected() -> None:
    class Early(KeyedProcessFunction):
        def open(self, runtime_context):
            runtime_context.get_state(ValueStateDescriptor("n", Types.LONG())).value()

        def process_element(self, value, ctx):
            yield value

    with pytest.raises(StateError, match="no current key"):
        OperatorHarness(KeyedProcessSpec(function=Early()), keys=(lambda r: r,)).open()


def test_tagged_side_output_tuples_are_separated_from_ordinary_tuples_in_a_large_output() -> None:
    class Tags(ProcessFunction):
        def process_element(self, value, ctx):
            for i in range(value):
                if i % 2:
                    yield TAG, i
                else:
                    yield i, "main"

    with OperatorHarness(
        ProcessSpec(function=Tags()), keys=(None,), side_outputs=["odd"]
    ) as harness:
        harness.process_elements(3000, 3)
        assert len(harness.records) == 1502 and len(harness.side_output("odd")) == 1501


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=25, deadline=None)
@given(
    records=st.lists(
        st.tuples(st.booleans(), st.sampled_from("ab"), st.integers(0, 9)), max_size=20
    ),
    seed=st.integers(0, 100),
)
def test_two_keyed_inputs_share_state_and_timers(records, seed) -> None:
    class Sum(KeyedCoProcessFunction):
        def open(self, runtime_context):
            self.total = runtime_context.get_state(ValueStateDescriptor("total", Types.LONG()))

        def process_element1(self, value, ctx):
            self.total.update((self.total.value() or 0) + value[1])
            if value[1] * 10 > ctx.timer_service().current_watermark():
                ctx.timer_service().register_event_time_timer(value[1] * 10)
            yield "+", value[0], self.total.value()

        def process_element2(self, value, ctx):
            self.total.update((self.total.value() or 0) - value[1])
            yield "-", value[0], self.total.value()

        def on_timer(self, timestamp, ctx):
            yield "timer", timestamp, self.total.value()

    events = Script()
    for index, (first, key, value) in enumerate(records):
        events.record((key, value), None, 0 if first else 1)
        if index % 4 == 3:
            events.watermark(index * 5)
    check_operator(
        lambda room: OperatorHarness.co_process(
            Sum(), keys=(lambda r: r[0], lambda r: r[0]), room=room
        ),
        events,
        seed,
        watermarks=False,
    )


@pytest.mark.parametrize("timed", [False, True])
def test_results_yielded_before_a_process_function_raises_are_still_emitted(timed) -> None:
    class Inverse(ProcessFunction):
        def process_element(self, value, ctx):
            yield value
            yield 1 // value

    harness = OperatorHarness.process(Inverse()).open()
    stamps = array("q", [10, 20, 30]) if timed else None
    with pytest.raises(ZeroDivisionError):
        harness.process_batch(RecordBatch.from_rows([1, 0, 2], stamps))
    assert harness.records == [1, 1, 0]
    times = [element.timestamp for element in harness.emitted]
    assert times == ([10, 10, 20] if timed else [None] * 3)


def test_timer_beyond_max_timestamp_is_rejected() -> None:
    class Never(KeyedProcessFunction):
        def process_element(self, value, ctx):
            ctx.timer_service().register_event_time_timer(value)

    harness = OperatorHarness.keyed_process(Never(), key=lambda value: 0).open()
    harness.process_elements(2**63 - 1)
    with pytest.raises(ProgramError, match="exceeds the maximum timestamp"):
        harness.process_elements(2**63)
