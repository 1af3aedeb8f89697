"""Tests of sorted input in BATCH mode, where a keyed operator finishes one key at a time."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import NO_TIMESTAMP, Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    CheckpointedFunction,
    CoMapFunction,
    FlatMapFunction,
    KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    MapFunction,
    ProcessJoinFunction,
    ProcessWindowFunction,
)
from flowyarn.datastream.operator_specs import (
    CoMapSpec,
    FlatMapSpec,
    IntervalJoinSpec,
    MapSpec,
    ReduceSpec,
    WindowJoinSpec,
    WindowSpec,
)
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.transformations import FieldKey
from flowyarn.datastream.window_assigner import (
    CountTumblingWindowAssigner,
    EventTimeSessionWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
)
from flowyarn.errors import OutputError, StateError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.keys.groups import encode_key

#: A memory limit so low that every batch spills to disk.
NO_MEMORY = {"execution.sorted-inputs.memory": "1"}


def first(record: Any) -> Any:
    return record[0]


def in_batch_mode(*specs: Any, inputs: int = 1, **options: Any) -> OperatorHarness:
    return OperatorHarness(*specs, keys=(first,) * inputs, batch=True, **options)


class CountPerKey(KeyedProcessFunction):
    """A function that emits each record with its timestamp and the running count for its key."""

    def open(self, runtime_context):
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value, ctx):
        self.count.update((self.count.value() or 0) + 1)
        assert ctx.timer_service().current_watermark() == NO_TIMESTAMP
        yield (*value, ctx.timestamp(), self.count.value())


def test_records_are_sorted_by_key_and_timestamp() -> None:
    with OperatorHarness.keyed_process(CountPerKey(), first, batch=True) as harness:
        harness.process_elements(("b", 1), ("a", 2), ("b", 3), timestamps=[30, 20, None])
        harness.process_elements(("a", 4), ("a", 5), timestamps=[10, 20])
        assert harness.records == [], "nothing is emitted before the end of input"
        harness.end_input()
    assert harness.records == [
        ("a", 4, 10, 1),
        ("a", 2, 20, 2),
        ("a", 5, 20, 3),
        ("b", 3, None, 1),
        ("b", 1, 30, 2),
    ]
    assert harness.watermarks == [MAX_WATERMARK]


def test_record_batch_with_watermarks_but_no_records_is_accepted() -> None:
    with OperatorHarness.keyed_process(CountPerKey(), first, batch=True) as harness:
        harness.process_batch(RecordBatch([], None, watermarks=((0, 5),)))
        harness.process_batch(RecordBatch([("a", 1)], None, watermarks=((1, 7),)))
        assert harness.watermarks == []
        harness.end_input()
    assert harness.records == [("a", 1, None, 1)]
    assert harness.watermarks == [MAX_WATERMARK]


def test_timers_fire_and_state_is_cleared_before_next_key() -> None:
    class Timers(KeyedProcessFunction):
        def open(self, runtime_context):
            self.seen = runtime_context.get_state(ValueStateDescriptor("seen", Types.STRING()))

        def process_element(self, value, ctx):
            timers = ctx.timer_service()
            for time in (20, 10, 15):
                timers.register_event_time_timer(time)
            timers.register_processing_time_timer(5)
            timers.delete_event_time_timer(15)
            yield value, self.seen.value()
            self.seen.update(value)

        def on_timer(self, timestamp, ctx):
            timers = ctx.timer_service()
            timers.register_event_time_timer(timestamp + 1)  # new timers are ignored here
            assert timers.current_watermark() == MAX_WATERMARK
            yield ctx.get_current_key(), timestamp, ctx.time_domain().name, self.seen.value()

    with OperatorHarness.keyed_process(Timers(), lambda r: r, batch=True) as harness:
        harness.process_elements("b", "a", "a")
        harness.end_input()
        (table,) = harness.chain.operators["0" * 32].keyed_backend()._tables.values()
        assert list(table.entries) == ["a", "b"], "only the current chunk's keys are retained"
    of_a = [("a", 10, "EVENT_TIME", "a"), ("a", 20, "EVENT_TIME", "a")]
    assert harness.records[:5] == [("a", None), ("a", "a"), *of_a, ("a", 5, "PROCESSING_TIME", "a")]
    assert harness.records[5:7] == [("b", None), ("b", 10, "EVENT_TIME", "b")]
    assert len(harness.records) == 9


def test_state_of_earlier_keys_is_discarded() -> None:
    with OperatorHarness.keyed_process(CountPerKey(), first, batch=True) as harness:
        harness.process_elements(*((key, 0) for key in range(5000)))
        harness.end_input()
        (table,) = harness.chain.operators["0" * 32].keyed_backend()._tables.values()
        assert 0 < len(table.entries) <= 1024
    assert len(harness.records) == 5000


def test_operator_state_is_shared_by_all_keys() -> None:
    class KeyCollector(KeyedProcessFunction, CheckpointedFunction):
        def initialize_state(self, context):
            descriptor = ListStateDescriptor("keys", Types.STRING())
            self.keys = context.get_operator_state_store().get_list_state(descriptor)

        def snapshot_state(self, context): ...

        def process_element(self, value, ctx):
            self.keys.add(value)
            yield list(self.keys.get())

    with OperatorHarness.keyed_process(KeyCollector(), lambda r: r, batch=True) as harness:
        harness.process_elements("b", "a")
        harness.end_input()
    assert harness.records == [["a"], ["a", "b"]]


class Shows(KeyedCoProcessFunction):
    """A function whose output on each call reflects all earlier records of the key."""

    def open(self, runtime_context):
        descriptor = ListStateDescriptor("seen", Types.PICKLED_BYTE_ARRAY())
        self.seen = runtime_context.get_list_state(descriptor)

    def process_element1(self, value, ctx):
        yield from self.process(0, value, ctx)

    def process_element2(self, value, ctx):
        yield from self.process(1, value, ctx)

    def process(self, side, value, ctx):
        self.seen.add((side, value[1]))
        if value[1] % 3 == 0:
            ctx.timer_service().register_event_time_timer(value[1])
        yield ctx.get_current_key(), ctx.timestamp(), list(self.seen.get())

    def on_timer(self, timestamp, ctx):
        yield ctx.get_current_key(), timestamp, len(list(self.seen.get()))


def model(records: Sequence[tuple[int, Any, int, int | None]]) -> list[Any]:
    """Return the expected output of `Shows` in BATCH mode, computed one record at a time."""
    expected = []
    for key in sorted({record[1] for record in records}, key=encode_key):
        of_key = [record for record in records if record[1] == key]
        of_key.sort(key=lambda entry: (NO_TIMESTAMP if entry[3] is None else entry[3], entry[0]))
        seen = []
        for side, _, value, time in of_key:
            seen.append((side, value))
            expected.append((key, time, list(seen)))
        timers = sorted({value for _, value in seen if value % 3 == 0})
        expected += [(key, timer, len(seen)) for timer in timers]
    return expected


keys = st.one_of(st.integers(0, 3), st.sampled_from(["", "a", "b"]), st.tuples(st.integers(0, 1)))
times = st.one_of(st.none(), st.integers(-5, 5))


@settings(max_examples=60, deadline=None)
@given(
    records=st.lists(st.tuples(st.integers(0, 1), keys, st.integers(0, 9), times), max_size=40),
    memory=st.sampled_from(["1", "1kb", "128mb"]),
    seed=st.integers(0, 1000),
)
def test_two_inputs_are_merged_into_one_sequence_per_key(records, memory, seed) -> None:
    rng = random.Random(seed)
    harness = OperatorHarness.co_process(
        Shows(),
        keys=(first, first),
        batch=True,
        room=lambda: rng.random() < 0.7,
        configuration={"execution.sorted-inputs.memory": memory},
    )
    with harness:
        start = 0
        while start < len(records):
            end = start + 1
            while (
                end < len(records) and records[end][0] == records[start][0] and rng.random() < 0.8
            ):
                end += 1
            cut = records[start:end]
            harness.process_elements(
                *((key, value) for _, key, value, _ in cut),
                timestamps=[time for *_, time in cut],
                input=cut[0][0],
            )
            start = end
        harness.end_input()
    assert harness.records == model(records)


def test_records_spilled_to_disk_many_times_are_merged_in_key_and_timestamp_order() -> None:
    rng = random.Random(7)
    records = [(rng.randrange(300), number) for number in range(20_000)]
    stamps = [rng.randrange(1000) for _ in records]
    options = {"execution.sorted-inputs.memory": "64kb"}
    with OperatorHarness.keyed_process(
        CountPerKey(), first, batch=True, configuration=options
    ) as harness:
        for at in range(0, len(records), 500):
            harness.process_elements(*records[at : at + 500], timestamps=stamps[at : at + 500])
        order = harness.chain.operators["0" * 32].sorted_input
        assert len(order.runs) > 10
        harness.end_input()
        file = order.runs._file
    assert file.closed
    ordered = sorted(
        zip(records, stamps, strict=True), key=lambda entry: (encode_key(entry[0][0]), entry[1])
    )
    assert [record[:3] for record in harness.records] == [
        (*record, time) for record, time in ordered
    ]


def test_unwritable_spill_directory_error_names_directory() -> None:
    options = {**NO_MEMORY, "io.tmp.dirs": "/nowhere,/tmp"}
    with (
        pytest.raises(
            OutputError, match="cannot spill the records of operator 'KeyedProcess' to /nowhere"
        ),
        OperatorHarness.keyed_process(
            CountPerKey(), first, batch=True, configuration=options
        ) as harness,
    ):
        harness.process_elements(("a", 1))


def test_nan_remains_single_key_after_spilling() -> None:
    with OperatorHarness.keyed_process(
        CountPerKey(), first, batch=True, configuration=NO_MEMORY
    ) as harness:
        harness.process_elements((float("nan"), 1), (1.0, 2))
        harness.process_elements((float("nan"), 3), (1, 4))
        harness.end_input()
    assert [(record[1], record[-1]) for record in harness.records] in (
        [(1, 1), (3, 2), (2, 1), (4, 2)],
        [(2, 1), (4, 2), (1, 1), (3, 2)],
    )


def test_count_windows_of_a_nan_key_continue_across_batches_of_sorted_records() -> None:
    def add(total: Any, other: Any) -> Any:
        return (total[0], total[1] + other[1])

    windows = WindowSpec(assigner=CountTumblingWindowAssigner(10), aggregation=add)
    with in_batch_mode(windows) as harness:
        harness.process_elements(*[(float("nan"), 1)] * 30)
        harness.end_input()
        assert [count for _, count in harness.records] == [10, 10, 10]


def test_broadcast_side_is_processed_first() -> None:
    descriptor = MapStateDescriptor("rules", Types.STRING(), Types.LONG())

    class Rules(KeyedBroadcastProcessFunction):
        def process_element(self, value, ctx):
            yield value, ctx.get_broadcast_state(descriptor).get("rule")

        def process_broadcast_element(self, value, ctx):
            ctx.get_broadcast_state(descriptor).put("rule", value)

    with OperatorHarness.broadcast_process(Rules(), [descriptor], key=first, batch=True) as harness:
        harness.process_elements("b1", "a1", input=0)
        harness.process_element(7, input=1)
        harness.process_elements("b2", input=0)
        harness.process_element(8, input=1)
        harness.end_input()
    assert harness.records == [("a1", 8), ("b1", 8), ("b2", 8)]


def test_broadcast_side_cannot_access_keyed_state() -> None:
    descriptor = MapStateDescriptor("rules", Types.STRING(), Types.LONG())

    class Applies(KeyedBroadcastProcessFunction):
        def process_element(self, value, ctx):
            return None

        def process_broadcast_element(self, value, ctx):
            ctx.apply_to_keyed_state(ValueStateDescriptor("v", Types.LONG()), print)

    harness = OperatorHarness.broadcast_process(Applies(), [descriptor], key=first, batch=True)
    with pytest.raises(StateError, match="in BATCH mode"), harness:
        harness.process_element("x", input=1)


def test_window_contents_are_ordered_by_timestamp() -> None:
    class Both(ProcessWindowFunction):
        def open(self, runtime_context):
            self.descriptor = ValueStateDescriptor("windows", Types.LONG())

        def process(self, key, context, elements):
            state = context.global_state().get_state(self.descriptor)
            state.update((state.value() or 0) + 1)
            yield key, context.window().start, [value for _, value in elements], state.value()

    for assigner in (
        TumblingEventTimeWindows.of(Time.milliseconds(10)),
        EventTimeSessionWindows.with_gap(Time.milliseconds(4)),
    ):
        with in_batch_mode(WindowSpec(assigner=assigner, function=Both())) as harness:
            harness.process_elements(
                ("b", 1), ("a", 2), ("a", 3), ("a", 4), timestamps=[0, 12, 3, 10]
            )
            harness.process_elements(("a", 5), ("b", 6), timestamps=[0, 20])
            harness.end_input()
        starts = [0, 10, 0, 20]
        contents = [[5, 3], [4, 2], [1], [6]]
        assert harness.records == [
            (key, start, values, number)
            for key, start, values, number in zip(
                "aabb", starts, contents, [1, 2, 1, 2], strict=True
            )
        ]


def test_window_reduces_records_in_timestamp_order() -> None:
    spec = WindowSpec(
        assigner=TumblingEventTimeWindows.of(Time.milliseconds(10)),
        aggregation=lambda a, b: (*a, b[1]),
    )
    with in_batch_mode(spec) as harness:
        harness.process_elements(("b", 1), ("a", 2), ("a", 3), ("a", 4), timestamps=[0, 12, 3, 10])
        harness.process_elements(("a", 5), ("b", 6), timestamps=[0, 20])
        harness.end_input()
    assert harness.records == [("a", 5, 3), ("b", 1), ("a", 4, 2), ("b", 6)]


def test_count_windows_are_filled_in_timestamp_order() -> None:
    spec = WindowSpec(
        assigner=CountTumblingWindowAssigner.of(2), aggregation=lambda a, b: (*a, b[1])
    )
    with in_batch_mode(spec) as harness:
        harness.process_elements(("a", 1), ("a", 2), ("a", 3), ("a", 4), timestamps=[4, 3, 2, 1])
        harness.end_input()
    assert harness.records == [("a", 4, 3), ("a", 2, 1)]


def test_joins_process_records_grouped_by_key() -> None:
    assigner = TumblingEventTimeWindows.of(Time.milliseconds(10))
    join = WindowJoinSpec(assigner=assigner, function=lambda left, right: (*left, right[1]))

    class Pair(ProcessJoinFunction):
        def process_element(self, left, right, ctx):
            yield (*left, right[1])

    near = IntervalJoinSpec(
        lower_ms=-1, upper_ms=1, lower_inclusive=True, upper_inclusive=True, function=Pair()
    )
    for spec in (join, near):
        with in_batch_mode(spec, inputs=2) as harness:
            harness.process_elements(("b", 1), ("a", 2), timestamps=[1, 2], input=0)
            harness.process_elements(("a", 3), ("a", 4), ("b", 5), timestamps=[3, 1, 2], input=1)
            harness.end_input()
        assert harness.records == [("a", 2, 4), ("a", 2, 3), ("b", 1, 5)]


def test_stateless_co_map_processes_records_grouped_by_key() -> None:
    class Plus(CoMapFunction):
        def map1(self, value):
            return "left", *value

        def map2(self, value):
            return None if value[1] == 4 else ("right", *value)

    with in_batch_mode(CoMapSpec(function=Plus()), inputs=2) as harness:
        harness.process_elements(("b", 1), ("a", 2), input=0)
        harness.process_elements(("a", 3), ("a", 4), ("b", 5), input=1)
        harness.end_input()
    assert harness.records == [
        ("left", "a", 2),
        ("right", "a", 3),
        ("left", "b", 1),
        ("right", "b", 5),
    ]


def test_reduce_sorts_records_only_if_they_have_timestamps() -> None:
    spec = ReduceSpec(function=lambda a, b: (*a, b[1]))
    with in_batch_mode(spec) as harness:
        harness.process_elements(("b", 1), ("a", 2), ("a", 3), timestamps=[1, 3, 2])
        harness.process_elements(("a", 4), timestamps=[1])
        harness.end_input()
    assert sorted(harness.records) == [("a", 4, 3, 2), ("b", 1)]
    with in_batch_mode(spec) as harness:
        harness.process_elements(("b", 1), ("a", 2), ("a", 3))
        assert not harness.chain.operators["0" * 32].sorted_input._count, (
            "there are no timestamps to sort by"
        )
        harness.end_input()
    assert harness.records == [("b", 1), ("a", 2, 3)]


def test_stateful_map_and_flat_map_process_records_grouped_by_key() -> None:
    class Count(MapFunction, FlatMapFunction):
        def open(self, runtime_context):
            self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

        def map(self, value):
            self.count.update((self.count.value() or 0) + 1)
            return value, self.count.value()

        def flat_map(self, value):
            yield self.map(value)

    for spec in (MapSpec(function=Count()), FlatMapSpec(function=Count())):
        with in_batch_mode(spec) as harness:
            harness.process_elements("b1", "a1", "b2", "a2")
            harness.end_input()
        assert harness.records == [("a1", 1), ("a2", 2), ("b1", 1), ("b2", 2)]
        assert harness.watermarks == [MAX_WATERMARK]


def test_columnar_input_is_processed_in_key_order() -> None:
    type_info = Types.TUPLE([Types.LONG(), Types.LONG()])
    rows = [(number % 7, number) for number in range(3000)]
    batch = RecordBatch(None, columns_from_rows(rows, type_info), type_info=type_info)
    with OperatorHarness.keyed_process(CountPerKey(), FieldKey((0,)), batch=True) as harness:
        harness.process_batch(batch)
        harness.end_input()
    expected = sorted(rows, key=lambda row: (encode_key(row[0]), row[1]))
    assert [record[:2] for record in harness.records] == expected


def test_records_keep_arrival_order_when_sorting_is_disabled() -> None:
    options = {
        "execution.sorted-inputs.enabled": "false",
        "execution.batch-state-backend.enabled": "false",
    }
    with OperatorHarness.keyed_process(
        CountPerKey(), first, batch=True, configuration=options
    ) as harness:
        harness.process_elements(("b", 1), ("a", 2))
        assert [record[:2] for record in harness.records] == [("b", 1), ("a", 2)]


def test_timers_fire_at_end_of_input_without_batch_state_backend() -> None:
    class Timer(KeyedProcessFunction):
        def process_element(self, value, ctx):
            ctx.timer_service().register_event_time_timer(1)
            yield value

        def on_timer(self, timestamp, ctx):
            yield ctx.get_current_key(), timestamp

    options = {"execution.batch-state-backend.enabled": "false"}
    with OperatorHarness.keyed_process(
        Timer(), lambda r: r, batch=True, configuration=options
    ) as harness:
        harness.process_elements("b", "a")
        harness.end_input()
    assert harness.records == ["a", "b", ("a", 1), ("b", 1)]


class Contents(ProcessWindowFunction):
    def process(self, key, context, elements):
        window = context.window()
        yield key, window.start, window.end, [value for _, value in elements]


TUMBLING = TumblingEventTimeWindows.of(Time.milliseconds(10))
SLIDING = SlidingEventTimeWindows.of(Time.milliseconds(10), Time.milliseconds(4))
SESSIONS = EventTimeSessionWindows.with_gap(Time.milliseconds(3))
WINDOWS = [
    WindowSpec(assigner=assigner, **options)
    for assigner in (TUMBLING, SLIDING, SESSIONS)
    for options in ({"function": Contents()}, {"aggregation": lambda a, b: (*a, b[1])})
]
JOINS = [
    WindowJoinSpec(assigner=assigner, function=lambda left, right: (left, right))
    for assigner in (TUMBLING, SLIDING, SESSIONS)
]


@settings(max_examples=60, deadline=None)
@given(
    spec=st.sampled_from([*WINDOWS, *JOINS]),
    records=st.lists(
        st.tuples(st.integers(0, 40), st.sampled_from("abc"), st.integers(0, 1)), max_size=30
    ),
    memory=st.sampled_from(["1", "128mb"]),
    seed=st.integers(0, 1000),
)
def test_batch_windows_match_streaming_windows_on_time_ordered_input(
    spec, records, memory, seed
) -> None:
    inputs = 2 if isinstance(spec, WindowJoinSpec) else 1
    # Keep timestamps unique because the order of records with equal timestamps is unspecified.
    records = list({time: (time, key, side % inputs) for time, key, side in records}.values())

    def played(records: Sequence[Any], **options: Any) -> list[Any]:
        with OperatorHarness(spec, keys=(first,) * inputs, **options) as harness:
            for time, key, side in records:
                harness.process_element((key, time), time, input=side)
            harness.end_input()
        return sorted(harness.records)

    expected = played(sorted(records))
    random.Random(seed).shuffle(records)
    options = {"execution.sorted-inputs.memory": memory}
    assert played(records, batch=True, configuration=options) == expected
