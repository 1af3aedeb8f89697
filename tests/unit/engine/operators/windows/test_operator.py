from __future__ import annotations

import random
from array import array
from collections import defaultdict

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    AggregateFunction,
    AllWindowFunction,
    ProcessWindowFunction,
    WindowFunction,
)
from flowyarn.datastream.operator_specs import FieldAggregate, WindowSpec
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.transformations import FieldKey
from flowyarn.datastream.window import (
    ContinuousEventTimeTrigger,
    CountEvictor,
    CountSlidingWindowAssigner,
    CountTrigger,
    CountTumblingWindowAssigner,
    EventTimeSessionWindows,
    EventTimeTrigger,
    GlobalWindows,
    ProcessingTimeSessionWindows,
    ProcessingTimeTrigger,
    PurgingTrigger,
    SlidingEventTimeWindows,
    SlidingProcessingTimeWindows,
    TimeWindow,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
    WindowStagger,
)
from flowyarn.errors import ProgramError, StateError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn_engine.operators.windows.sessions import SessionWindows
from flowyarn_engine.state.memory import HashMapStateBackend

KEY = FieldKey((0,))


def windows(assigner, room=None, clock=None, **spec) -> OperatorHarness:
    side = [spec["late_tag"]] if spec.get("late_tag") else []
    return OperatorHarness(
        WindowSpec(assigner=assigner, **spec),
        keys=(KEY,),
        room=room,
        side_outputs=side,
        clock=clock,
    )


def add(a, b):
    return (a[0], a[1] + b[1])


class Sum(AggregateFunction):
    def create_accumulator(self):
        return 0

    def add(self, value, accumulator):
        return accumulator + value[1]

    def get_result(self, accumulator):
        return accumulator

    def merge(self, acc_a, acc_b):
        return acc_a + acc_b


class Listed(WindowFunction):
    def apply(self, key, window, inputs):
        return [(key, repr(window), list(inputs))]


class Described(ProcessWindowFunction):
    """Uses window state and global state."""

    def process(self, key, context, elements):
        fired = context.window_state().get_state(ValueStateDescriptor("fired", Types.LONG()))
        total = context.global_state().get_state(ValueStateDescriptor("fired", Types.LONG()))
        fired.update((fired.value() or 0) + 1)
        total.update((total.value() or 0) + 1)
        yield key, context.window().start, sorted(elements), fired.value(), total.value()

    def clear(self, context):
        context.window_state().get_state(ValueStateDescriptor("fired", Types.LONG())).clear()


events = st.lists(
    st.tuples(st.sampled_from("ab"), st.integers(-5, 5), st.integers(0, 60)), max_size=30
)


def timed(records, every=5) -> Script:
    timeline, greatest = Script(), 0
    for index, (key, value, stamp) in enumerate(records):
        timeline.record((key, value), stamp)
        greatest = max(greatest, stamp)
        if index % every == every - 1:
            timeline.watermark(greatest - 8)
    return timeline


NON_MERGING_ASSIGNERS = [
    TumblingEventTimeWindows.of(Time.milliseconds(10)),
    TumblingEventTimeWindows.of(Time.milliseconds(10), Time.milliseconds(3)),
    SlidingEventTimeWindows.of(Time.milliseconds(10), Time.milliseconds(4)),
]
ASSIGNERS = [*NON_MERGING_ASSIGNERS, EventTimeSessionWindows.with_gap(Time.milliseconds(7))]
CONTENTS = {
    "reduce": {"aggregation": add},
    "aggregate": {"aggregation": Sum()},
    "reduce_process": {"aggregation": add, "function": Listed()},
    "process": {"function": Listed()},
    "sum": {"aggregation": (FieldAggregate(kind="sum", field=1),)},
    "several": {
        "aggregation": tuple(FieldAggregate(kind=k, field=1) for k in ("min", "count", "avg"))
    },
    "max_by": {"aggregation": (FieldAggregate(kind="max_by", field=1),)},
    "min_by_last": {"aggregation": (FieldAggregate(kind="min_by", field=1, first=False),)},
    "avg": {"aggregation": (FieldAggregate(kind="avg", field=1),)},
    "max_by_and_sum": {
        "aggregation": tuple(FieldAggregate(kind=k, field=1) for k in ("max_by", "sum"))
    },
}


@pytest.mark.extended(
    except_for=[
        "hashmap-reduce-TumblingEventTimeWindows(10, 0)",
        "hashmap-reduce-TumblingEventTimeWindows(10, 3)",
    ]
)
@pytest.mark.parametrize("assigner", ASSIGNERS, ids=repr)
@pytest.mark.parametrize("contents", CONTENTS)
@settings(max_examples=6, deadline=None)  # per combination of assigner, contents and backend
@given(records=events, seed=st.integers(0, 500), lateness=st.sampled_from([0, 6]))
def test_event_time_window_results_are_independent_of_batching(
    assigner, contents, records, seed, lateness
) -> None:
    check_operator(
        lambda room: windows(
            assigner, room, allowed_lateness_ms=lateness, late_tag="late", **CONTENTS[contents]
        ),
        timed(records),
        seed,
        side_outputs=["late"],
        # The order of windows with the same end time is not guaranteed.
        compare=lambda emitted: sorted(emitted, key=repr),
    )


class Plainly(EventTimeTrigger):
    """A subclass of the default trigger that forces the general window implementation."""


@pytest.mark.extended(except_for=["hashmap-reduce-TumblingEventTimeWindows(10, 0)"])
@pytest.mark.parametrize("assigner", NON_MERGING_ASSIGNERS, ids=repr)
@pytest.mark.parametrize("contents", CONTENTS)
@settings(max_examples=5, deadline=None)  # per combination; there are 60
@given(records=events, lateness=st.sampled_from([0, 6]), columns=st.booleans())
@pytest.mark.slow
def test_optimized_time_windows_give_the_same_results_as_the_generic_window_operator(
    assigner, contents, records, lateness, columns
) -> None:
    check_general_way(assigner, CONTENTS[contents], records, lateness, columns)


@pytest.mark.extended(except_for=["hashmap-None"])
@pytest.mark.parametrize("function", [None, Listed(), Described()])
@settings(max_examples=20, deadline=None)
@given(records=events, lateness=st.sampled_from([0, 6]))
def test_pane_based_sliding_windows_give_the_same_results_as_the_generic_window_operator(
    function, records, lateness
) -> None:
    sliding = SlidingEventTimeWindows.of(Time.milliseconds(14), Time.milliseconds(2))
    contents = {"aggregation": Sum(), "function": function}
    with windows(sliding, **contents) as harness:
        (operator,) = harness.chain.operators.values()
        assert (operator.windows._panes is None) != operator.keyed_backend().in_memory
    check_general_way(sliding, contents, records, lateness, False)


def check_general_way(assigner, contents, records, lateness, columns) -> None:
    """Assert that the results match those of the general window implementation."""
    answers = []
    for trigger in (Plainly(), EventTimeTrigger()):
        emitted = check_operator(
            lambda room, trigger=trigger: windows(
                assigner,
                room,
                trigger=trigger,
                allowed_lateness_ms=lateness,
                late_tag="late",
                **contents,
            ),
            timed(records),
            seed=len(records),
            side_outputs=["late"],
            input_types=[Types.TUPLE([Types.STRING(), Types.LONG()])] if columns else [],
            compare=lambda emitted: sorted(emitted, key=repr),
        )
        answers.append(sorted(emitted, key=repr))
    assert answers[0] == answers[1]


@pytest.mark.extended(except_for=["hashmap-sum"])
@pytest.mark.parametrize("kind", ["sum", "max", "min_by", "max_by", "several"])
@settings(max_examples=25, deadline=None)
@given(
    records=events, lateness=st.sampled_from([0, 6]), every=st.integers(1, 9), seed=st.integers()
)
def test_non_keyed_windows_aggregate_columnar_batches(kind, records, lateness, every, seed) -> None:
    kinds = ("min", "count", "avg", "sum") if kind == "several" else (kind,)
    spec = WindowSpec(
        assigner=ASSIGNERS[2],
        aggregation=tuple(FieldAggregate(kind=k, field=1) for k in kinds),
        allowed_lateness_ms=lateness,
        late_tag="late",
        all_windows=True,
    )
    check_operator(
        lambda room: OperatorHarness(
            spec, keys=(lambda record: 0,), room=room, side_outputs=["late"]
        ),
        timed(records, every),
        seed,
        side_outputs=["late"],
        input_types=[Types.TUPLE([Types.STRING(), Types.LONG()])],
    )


def test_columnar_windows_emit_columns_without_materializing_rows(monkeypatch) -> None:
    kind = Types.TUPLE([Types.STRING(), Types.LONG()])
    aggregation = tuple(FieldAggregate(kind=k, field=1) for k in ("max", "avg", "count"))
    with windows(ASSIGNERS[0], aggregation=aggregation) as harness:
        emitted = []
        harness.output.emit = emitted.append  # type: ignore[method-assign]
        in_memory = type(next(iter(harness.chain.operators.values())).keyed_backend()) is (
            HashMapStateBackend
        )
        if in_memory:
            monkeypatch.setattr(RecordBatch, "rows", lambda self: pytest.fail("rows were made"))
        for first in range(0, 4000, 1000):
            rows = [(f"k{i % 700}", i) for i in range(first, first + 1000)]
            columns = columns_from_rows(rows, kind)
            stamps = array("q", [i // 100 for i in range(first, first + 1000)])
            harness.process_batch(RecordBatch(None, columns, stamps, type_info=kind))
        harness.end_input()
        monkeypatch.undo()
        assert sum(map(len, emitted)) == 700 * 4
        results = {row for batch in emitted for row in batch.rows()}
        assert ("k0", 700, 350.0, 2) in results
        assert all(batch.has_columns for batch in emitted) == in_memory


@pytest.mark.extended(except_for=["hashmap"])
def test_vectorized_window_aggregation_frees_the_keys_of_expired_windows() -> None:
    kind = Types.TUPLE([Types.LONG(), Types.LONG()])
    aggregation = (FieldAggregate(kind="sum", field=1),)
    with windows(ASSIGNERS[0], aggregation=aggregation) as harness:
        (operator,) = harness.chain.operators.values()
        key_counts = []
        for window in range(20):
            rows = [(window * 1000 + i % 1000, 1) for i in range(2000)]
            stamps = array("q", [window * 10] * 2000)
            columns = columns_from_rows(rows, kind)
            harness.process_batch(RecordBatch(None, columns, stamps, type_info=kind))
            if operator.keyed_backend().in_memory:
                key_counts.append(len(operator.windows._dense.keys.values))
            harness.process_watermark(window * 10 + 9)
        assert (operator.windows._dense is not None) == operator.keyed_backend().in_memory
        assert all(1000 <= count < 10_000 for count in key_counts)
        assert len(harness.records) == 20_000 and {n for _, n in harness.records} == {2}


@pytest.mark.extended(except_for=["hashmap"])
def test_built_in_float_aggregates_match_for_columns_and_rows() -> None:
    rng = random.Random(5)
    kind = Types.TUPLE([Types.STRING(), Types.DOUBLE(), Types.INT()])
    rows = [(rng.choice("abcdef"), rng.random() - 0.5, rng.randrange(9)) for _ in range(9000)]
    stamps = array("q", [i // 50 + rng.randrange(20) for i in range(9000)])
    for assigner in NON_MERGING_ASSIGNERS:
        for aggregation in (
            (FieldAggregate(kind="sum", field=1),),
            tuple(FieldAggregate(kind=k, field=1) for k in ("min", "max", "avg", "sum", "count")),
        ):
            answers = []
            for columns in (False, True):
                with windows(assigner, aggregation=aggregation) as harness:
                    for start in range(0, 9000, 3000):
                        part = slice(start, start + 3000)
                        batch = RecordBatch.from_rows(rows[part], stamps[part], type_info=kind)
                        if columns:
                            batch = RecordBatch.from_columns(batch.columns(), kind, stamps[part])
                        harness.process_batch(batch)
                        harness.process_watermark(start // 50 - 30)
                    harness.end_input()
                    answers.append(sorted(harness.emitted, key=repr))
            assert answers[0] == answers[1] and len(answers[0]) > 50


@pytest.mark.slow(except_for=["hashmap"])
@settings(max_examples=40, deadline=None)
@given(records=events)
def test_tumbling_windows_assign_each_record_once(records) -> None:
    expected: dict = defaultdict(int)
    for key, value, stamp in records:
        expected[key, stamp // 10 * 10] += value
    with windows(ASSIGNERS[0], aggregation=add) as harness:
        for key, value, stamp in records:
            harness.process_element((key, value), stamp)
        harness.end_input()
        totals = {
            (e.value[0], e.timestamp - 9): e.value[1] for e in harness.emitted if e.kind == "record"
        }
    assert totals == dict(expected)


@pytest.mark.slow
@pytest.mark.parametrize(
    "assigner", [ASSIGNERS[3], EventTimeSessionWindows.with_dynamic_gap(lambda _: 7)]
)
@settings(max_examples=40, deadline=None)
@given(records=events)
def test_records_within_the_session_gap_are_merged_into_one_session_window(
    records, assigner
) -> None:
    expected = []
    for key in "ab":
        of_key = sorted((stamp, value) for k, value, stamp in records if k == key)
        group: list = []
        for stamp, value in of_key:
            if group and stamp > group[-1][0] + 7:
                expected.append((key, group[0][0], group[-1][0] + 7, sum(v for _, v in group)))
                group = []
            group.append((stamp, value))
        if group:
            expected.append((key, group[0][0], group[-1][0] + 7, sum(v for _, v in group)))

    class Bounds(ProcessWindowFunction):
        def process(self, key, context, elements):
            yield key, context.window().start, context.window().end, next(iter(elements))

    with windows(assigner, aggregation=Sum(), function=Bounds()) as harness:
        for key, value, stamp in records:
            harness.process_element((key, value), stamp)
        harness.end_input()
        assert sorted(harness.records) == sorted(expected)


def test_each_open_session_window_registers_its_timer_only_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A key has many pending sessions when a fast source is far ahead of its watermarks."""
    timers = []
    set_timer = SessionWindows._set_timer
    monkeypatch.setattr(SessionWindows, "_set_timer", lambda *a: timers.append(a) or set_timer(*a))
    with windows(ASSIGNERS[3], aggregation=add) as harness:
        for number in range(100):
            harness.process_element(("a", 1), number * 100)
        for number in range(100):
            harness.process_watermark(number * 100 + 50)
        assert len(harness.records) == 100
    assert len(timers) == 100


@pytest.mark.parametrize("contents", ["reduce", "sum", "avg"])
def test_staggered_windows_fire_at_staggered_end_times(contents: str) -> None:
    """Without staggering, built-in aggregates are computed for all keys and windows at once."""
    ten_ms = Time.milliseconds(10)
    assigner = TumblingEventTimeWindows.of(ten_ms, window_stagger=WindowStagger.NATURAL)
    with windows(assigner, clock=ManualClock(1234), **CONTENTS[contents]) as harness:
        for stamp in (3, 5, 13, 14):
            harness.process_element(("a", 1), stamp)
        harness.process_watermark(12)
        assert len(harness.records) == 1  # from the window that ends at 4
        harness.process_watermark(13)
        assert len(harness.records) == 2


def test_late_records_fire_the_window_again_only_within_the_allowed_lateness() -> None:
    with windows(ASSIGNERS[0], aggregation=add, allowed_lateness_ms=5, late_tag="late") as harness:
        harness.process_element(("a", 1), 3)
        harness.process_watermark(9)
        harness.process_element(("a", 2), 4)
        harness.process_watermark(13)
        harness.process_element(("a", 4), 5)
        harness.process_watermark(14)
        harness.process_element(("a", 8), 6)
        assert harness.records == [("a", 1), ("a", 3), ("a", 7)]
        assert harness.side_output("late") == [("a", 8)]
        assert harness.side_emitted("late")[-1].timestamp == 6


def test_late_records_are_counted_as_dropped_if_there_is_no_side_output() -> None:
    with windows(ASSIGNERS[0], aggregation=add) as harness:
        harness.process_watermark(100)
        harness.process_elements(("a", 1), ("a", 2), timestamps=[3, 4])
        operator = next(iter(harness.chain.operators.values()))
        assert operator.context.metrics.counter("numLateRecordsDropped").get_count() == 2


def test_window_state_is_scoped_to_one_window_while_global_state_spans_windows() -> None:
    with windows(ASSIGNERS[0], function=Described(), allowed_lateness_ms=5) as harness:
        harness.process_element(("a", 1), 3)
        harness.process_watermark(9)
        harness.process_element(("a", 2), 4)
        harness.process_element(("a", 5), 15)
        harness.process_watermark(30)
        assert harness.records == [
            ("a", 0, [("a", 1)], 1, 1),
            ("a", 0, [("a", 1), ("a", 2)], 2, 2),
            ("a", 10, [("a", 5)], 1, 3),
        ]


def test_session_windows_reject_per_window_state() -> None:
    harness = windows(ASSIGNERS[3], function=Described()).open()
    harness.process_element(("a", 1), 3)
    with pytest.raises(StateError, match="merging window"):
        harness.process_watermark(100)


@pytest.mark.extended(except_for=["hashmap-"])
@settings(max_examples=20, deadline=None)
@given(
    records=st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 9)), max_size=30),
    seed=st.integers(0, 99),
)
@pytest.mark.parametrize("trigger", [None, PurgingTrigger.of(CountTrigger.of(3))], ids=["", "own"])
def test_tumbling_count_window_fires_each_time_a_key_has_enough_records(
    records, seed, trigger
) -> None:
    def tumbling(room):
        return windows(CountTumblingWindowAssigner.of(3), room, trigger=trigger, function=Listed())

    emitted = check_operator(tumbling, Script().records(records), seed)
    fired = [e.value for e in emitted if e.kind == "record"]
    for key in "ab":
        of_key = [record for record in records if record[0] == key]
        chunks = [of_key[i : i + 3] for i in range(0, len(of_key) - len(of_key) % 3, 3)]
        assert [elements for k, _, elements in fired if k == key] == chunks
    check_operator(
        lambda room: windows(CountSlidingWindowAssigner.of(4, 2), room, aggregation=add),
        Script().records(records),
        seed,
    )


def test_fired_count_windows_clear_their_contents() -> None:
    with windows(CountTumblingWindowAssigner.of(2), function=Listed()) as harness:
        harness.process_elements(*[("a", i) for i in range(10)])
        assert len(harness.records) == 5
        tables = next(iter(harness.chain.operators.values())).keyed_backend()._tables
        assert dict(tables["_counted"].items()) == {"a": (10, None)}


def test_processing_time_tumbling_and_session_windows_fire_when_the_clock_reaches_their_end() -> (
    None
):
    with windows(
        TumblingProcessingTimeWindows.of(Time.milliseconds(10)), aggregation=add
    ) as harness:
        harness.process_element(("a", 1))
        harness.advance_time(5)
        harness.process_element(("a", 2))
        assert harness.records == []
        harness.advance_time(5)
        assert harness.records == [("a", 3)]
    with windows(
        ProcessingTimeSessionWindows.with_gap(Time.milliseconds(10)), aggregation=add
    ) as harness:
        for _ in range(3):
            harness.process_element(("a", 1))
            harness.advance_time(8)
        assert harness.records == []
        harness.advance_time(8)
        assert harness.records == [("a", 3)]


@pytest.mark.parametrize(
    ("assigner", "awaits"),
    [
        (TumblingEventTimeWindows.of(Time.milliseconds(10)), True),
        (EventTimeSessionWindows.with_gap(Time.milliseconds(10)), True),
        (TumblingProcessingTimeWindows.of(Time.milliseconds(10)), False),
    ],
)
def test_operator_reports_waiting_for_a_watermark_only_while_an_event_time_window_is_open(
    assigner: object, awaits: bool
) -> None:
    with windows(assigner, aggregation=add) as harness:
        (operator,) = harness.chain.operators.values()
        assert not operator.awaits_event_time()
        harness.process_element(("a", 1), 3)
        assert operator.awaits_event_time() is awaits
        harness.process_watermark(100)
        assert not operator.awaits_event_time()


@pytest.mark.parametrize(
    "assigner",
    [
        TumblingProcessingTimeWindows.of(Time.milliseconds(10)),
        SlidingProcessingTimeWindows.of(Time.milliseconds(10), Time.milliseconds(5)),
        ProcessingTimeSessionWindows.with_gap(Time.milliseconds(10)),
    ],
    ids=lambda assigner: type(assigner).__name__,
)
def test_restored_processing_time_windows_fire_when_due(assigner: object) -> None:
    with windows(assigner, aggregation=add) as harness:
        harness.process_element(("a", 1))
        harness.restore(harness.snapshot())
        harness.process_element(("a", 2))
        harness.advance_time(40)
        assert set(harness.records) == {("a", 3)}
        harness.restore(harness.snapshot())
        harness.advance_time(40)
        count = len(harness.records)
        harness.process_element(("a", 4))
        harness.advance_time(40)
        assert set(harness.records[count:]) == {("a", 4)}


def test_processing_time_windows_keep_batches_columnar() -> None:
    kind = Types.TUPLE([Types.STRING(), Types.LONG()])
    columns = columns_from_rows([("a", 1), ("b", 2), ("a", 3)], kind)
    batch = RecordBatch.from_columns(columns, kind)
    sums = (FieldAggregate(kind="sum", field=1),)
    with windows(TumblingProcessingTimeWindows.of(Time.seconds(1)), aggregation=sums) as harness:
        harness.process_batch(batch)
        backend = next(iter(harness.chain.operators.values())).keyed_backend()
        assert batch.has_rows != backend.in_memory
        harness.advance_time(1000)
        assert sorted(harness.records) == [("a", 4), ("b", 2)]


def test_count_evictor_keeps_only_the_latest_elements_of_a_global_window() -> None:
    with windows(
        GlobalWindows.create(),
        trigger=CountTrigger.of(2),
        evictor=CountEvictor.of(3),
        function=Listed(),
    ) as harness:
        harness.process_elements(*[("a", i) for i in range(6)])
        assert [[v for _, v in row[2]] for row in harness.records] == [[0, 1], [1, 2, 3], [3, 4, 5]]


class Running(ProcessWindowFunction):
    """Mutates and yields the same list for every element."""

    def process(self, key, context, elements):
        result = [context.window().start, 0]
        for _, value in elements:
            result[1] += value
            yield result


def test_generator_window_function_sees_each_window_when_one_record_fires_several() -> None:
    sliding = SlidingEventTimeWindows.of(Time.milliseconds(10), Time.milliseconds(5))
    with windows(sliding, trigger=CountTrigger.of(1), function=Running()) as harness:
        harness.process_element(("a", 1), 7)
        assert harness.records == [[5, 1], [0, 1]]


def test_window_function_with_evictor_may_mutate_emitted_object() -> None:
    tumbling = TumblingEventTimeWindows.of(Time.milliseconds(10))
    with windows(tumbling, evictor=CountEvictor.of(9), function=Running()) as harness:
        harness.process_elements(("a", 1), ("a", 2), timestamps=[1, 2])
        harness.process_watermark(9)
        assert harness.records == [[0, 1], [0, 3]]


class SumInOneList(Sum):
    """Reuses the same list for every result."""

    def __init__(self) -> None:
        self.result = [0]

    def get_result(self, accumulator):
        self.result[0] = accumulator
        return self.result


@pytest.mark.parametrize("function", [None, Listed()], ids=["alone", "with a function"])
@pytest.mark.parametrize(
    "assigner",
    [
        TumblingEventTimeWindows.of(Time.milliseconds(10)),
        EventTimeSessionWindows.with_gap(Time.milliseconds(7)),
        CountTumblingWindowAssigner.of(1),
    ],
    ids=repr,
)
def test_aggregate_function_may_mutate_returned_result(assigner, function) -> None:
    with windows(assigner, aggregation=SumInOneList(), function=function) as harness:
        harness.process_elements(("a", 1), ("b", 2), timestamps=[1, 2])
        harness.end_input()
        contents = (
            harness.records if function is None else [record[2][0] for record in harness.records]
        )
        assert contents == [[1], [2]]


class EvictAll(CountEvictor):
    def evict_before(self, elements, size, window, ctx):
        elements.clear()


@pytest.mark.parametrize(("aggregation", "results"), [(Sum(), [0]), (add, [])])
def test_evictor_may_remove_all_elements(aggregation, results) -> None:
    tumbling = TumblingEventTimeWindows.of(Time.milliseconds(10))
    with windows(tumbling, evictor=EvictAll(0), aggregation=aggregation) as harness:
        harness.process_element(("a", 1), 1)
        harness.process_watermark(9)
        assert harness.records == results


def test_record_in_a_gap_between_sliding_windows_is_late_once_the_watermark_reaches_it() -> None:
    sampled = SlidingEventTimeWindows.of(Time.milliseconds(2), Time.milliseconds(10))
    with windows(sampled, aggregation=add, late_tag="late") as harness:
        harness.process_watermark(8)
        harness.process_elements(("a", 1), ("a", 2), timestamps=[8, 9])
        assert harness.side_output("late") == [("a", 1)]


@pytest.mark.parametrize("trigger", [None, CountTrigger.of(2)], ids=["aligned", "any"])
def test_in_place_reduce_does_not_affect_overlapping_windows(trigger) -> None:
    def add_up(total, record):
        total[1] += record[1]
        return total

    assigner = SlidingEventTimeWindows.of(Time.milliseconds(10), Time.milliseconds(5))
    with windows(assigner, trigger=trigger, aggregation=add_up) as harness:
        harness.process_elements(["a", 1], ["a", 2], timestamps=[5, 6])
        harness.end_input()
        assert harness.records == [["a", 3], ["a", 3]]


def test_continuous_trigger_fires_before_window_end() -> None:
    with windows(
        TumblingEventTimeWindows.of(Time.milliseconds(10)),
        trigger=ContinuousEventTimeTrigger.of(Time.milliseconds(4)),
        aggregation=add,
    ) as harness:
        harness.process_element(("a", 1), 1)
        harness.process_watermark(4)
        harness.process_element(("a", 1), 5)
        harness.process_watermark(8)
        harness.process_watermark(9)
        assert harness.records == [("a", 1), ("a", 2), ("a", 2)]


def test_continuous_trigger_on_global_window_fires_once_at_end_of_input() -> None:
    trigger = ContinuousEventTimeTrigger.of(Time.milliseconds(4))
    with windows(GlobalWindows.create(), trigger=trigger, aggregation=add) as harness:
        harness.process_element(("a", 1), 1)
        harness.process_watermark(5)
        harness.process_element(("a", 1), 6)
        harness.end_input()
        assert harness.records == [("a", 1), ("a", 2)]


def test_end_of_stream_trigger_fires_global_window_at_end_of_input() -> None:
    with windows(GlobalWindows.create_with_end_of_stream_trigger(), aggregation=add) as harness:
        harness.process_elements(("a", 1), ("a", 2), timestamps=[1, 50])
        harness.process_watermark(60)
        assert harness.records == []
        harness.end_input()
        assert harness.records == [("a", 3)]


class Shrinking(EventTimeSessionWindows):
    """Merges all windows into a single window that has the earliest end time."""

    def merge_windows(self, windows, callback):
        merged = sorted(windows, key=lambda window: window.end)
        if len(merged) > 1:
            callback.merge(merged, TimeWindow(0, merged[0].end))


def test_merging_windows_into_an_already_expired_window_raises_an_error() -> None:
    with windows(Shrinking(10), trigger=CountTrigger.of(9), allowed_lateness_ms=5) as harness:
        harness.process_element(("a", 1), 0)
        harness.process_watermark(13)
        with pytest.raises(ProgramError, match="Shrinking merged windows into an expired window"):
            harness.process_element(("a", 1), -1)


class Slow(ProcessingTimeSessionWindows):
    """Advances the clock while it assigns windows."""

    def assign_windows(self, element, timestamp, context):
        assigned = super().assign_windows(element, timestamp, context)
        context._operator.context.clock.advance(9)
        return assigned


def test_processing_time_session_still_fires_if_its_end_passes_while_it_is_being_merged() -> None:
    with windows(Slow(10), aggregation=add) as harness:
        harness.process_elements(("a", 1), ("a", 2))
        harness.advance_time(1)
        assert harness.records == [("a", 3)]


def test_all_window_function_can_emit_to_a_side_output() -> None:
    class Both(AllWindowFunction):
        def apply(self, window, inputs):
            yield OutputTag("count"), len(list(inputs))
            yield window.start

    spec = WindowSpec(assigner=ASSIGNERS[0], function=Both(), all_windows=True)
    with OperatorHarness(spec, keys=(lambda r: 0,), side_outputs=["count"]) as harness:
        harness.process_elements(1, 2, 3, timestamps=[1, 2, 13])
        harness.end_input()
        assert harness.records == [0, 10] and harness.side_output("count") == [2, 1]


def test_event_time_windows_reject_record_without_timestamp() -> None:
    harness = windows(ASSIGNERS[0], aggregation=add).open()
    with pytest.raises(ProgramError, match="timestamp"):
        harness.process_element(("a", 1))


@pytest.mark.extended(except_for=["hashmap-None"])
@pytest.mark.parametrize("aggregation", [None, add, Sum(), (FieldAggregate(kind="sum", field=1),)])
@settings(max_examples=20, deadline=None)
@given(records=st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 9)), max_size=30))
def test_sliding_count_windows_match_flink_java(aggregation, records) -> None:
    class Summed(WindowFunction):
        def apply(self, key, window, inputs):
            return [(key, sum(value for _, value in inputs))]

    seen: dict = {"a": [], "b": []}
    expected = []
    for key, value in records:
        seen[key].append(value)
        if len(seen[key]) % 2 == 0:
            total = sum(seen[key][-5:])
            expected.append(total if isinstance(aggregation, Sum) else (key, total))
    emitted = check_operator(
        lambda room: windows(
            GlobalWindows.create(),
            room,
            trigger=CountTrigger.of(2),
            evictor=CountEvictor.of(5),
            aggregation=aggregation,
            function=Summed() if aggregation is None else None,
        ),
        Script().records(records),
    )
    assert [element.value for element in emitted if element.kind == "record"] == expected


@pytest.mark.parametrize("restores_twice", [False, True])
def test_scaling_down_does_not_repeat_results_of_a_window_that_fired_on_only_one_subtask(
    restores_twice: bool,
) -> None:
    """Subtasks may take snapshots at different watermarks. Emitted results must not be repeated."""

    def subtask(index: int, parallelism: int) -> OperatorHarness:
        spec = WindowSpec(assigner=ASSIGNERS[0], aggregation=add, allowed_lateness_ms=6)
        return OperatorHarness(spec, keys=(KEY,), subtask_index=index, parallelism=parallelism)

    parts = []
    for index, (records, watermark) in enumerate([([("a", 1), ("c", 5)], 12), ([("b", 2)], 5)]):
        with subtask(index, 2) as part:
            part.process_elements(*records, timestamps=[3] * len(records))
            part.process_watermark(watermark)
            assert part.records == (records if watermark > 9 else [])
            parts.append(part.snapshot())
    whole = {operator: [*pieces, *parts[1][operator]] for operator, pieces in parts[0].items()}
    with subtask(0, 1).open(whole) as harness:
        if restores_twice:  # before the watermark has caught up with its previous value
            harness.restore(harness.snapshot())
        harness.process_element(("c", 1), 4)
        if restores_twice:
            harness.restore(harness.snapshot())
        harness.process_watermark(12)
        assert sorted(harness.records) == [("b", 2), ("c", 6)]
        harness.process_element(("a", 10), 4)
        harness.process_element(("b", 20), 4)
        assert harness.records[2:] == [("a", 11), ("b", 22)]
        harness.process_watermark(20)
        backend = next(iter(harness.chain.operators.values())).keyed_backend()
        assert not any(isinstance(name, tuple) for name in backend._tables), (
            "all window state must be cleared"
        )


TUMBLING = TumblingEventTimeWindows.of(Time.milliseconds(10))
SESSIONS = EventTimeSessionWindows.with_gap(Time.milliseconds(10))
COUNTS = CountTumblingWindowAssigner.of(10)
PURGING = PurgingTrigger.of(EventTimeTrigger.create())


@pytest.mark.parametrize(
    ("before", "now", "message"),
    [
        ({"assigner": TUMBLING}, {"assigner": TUMBLING, "trigger": PURGING}, ""),
        ({"assigner": SESSIONS}, {"assigner": SESSIONS, "trigger": PURGING}, ""),
        (
            {"assigner": TUMBLING},
            {
                "assigner": TumblingEventTimeWindows.of(Time.milliseconds(20)),
                "trigger": PURGING,
            },
            "reduced<event time, 10 ms, any>, .* as reduced<event time, 20 ms, any>",
        ),
        (
            {"assigner": SESSIONS},
            {"assigner": SESSIONS, "evictor": CountEvictor.of(5)},
            "incompatible with the restored windows",
        ),
        ({"assigner": TUMBLING, "trigger": PURGING}, {"assigner": TUMBLING}, ""),
        ({"assigner": SESSIONS, "trigger": PURGING}, {"assigner": SESSIONS}, ""),
        (
            {"assigner": TUMBLING, "trigger": PURGING},
            {"assigner": TumblingEventTimeWindows.of(Time.milliseconds(20))},
            "reduced<event time, 10 ms, any>, .* as reduced<event time, 20 ms, any>",
        ),
        (
            {"assigner": TUMBLING, "evictor": CountEvictor.of(5), "aggregation": None},
            {"assigner": TUMBLING, "aggregation": None},
            "incompatible with the restored windows",
        ),
        ({"assigner": SESSIONS}, {"assigner": TUMBLING}, "incompatible with the restored windows"),
        (
            {"assigner": COUNTS},
            {"assigner": COUNTS, "trigger": PurgingTrigger.of(CountTrigger.of(10))},
            "incompatible with the restored windows",
        ),
        (
            {"assigner": TUMBLING},
            {"assigner": TumblingEventTimeWindows.of(Time.milliseconds(20))},
            "reduced<event time, 10 ms, any>, .* as reduced<event time, 20 ms, any>",
        ),
        (
            {"assigner": SESSIONS},
            {"assigner": SESSIONS, "aggregation": Sum()},
            r"saved as reduced<event time, any>, and is declared as accumulated<event time, any>",
        ),
        (
            {"assigner": SESSIONS},
            {"assigner": ProcessingTimeSessionWindows.with_gap(Time.milliseconds(10))},
            r"reduced<event time, any>, and is declared as reduced<processing time, any>",
        ),
        (
            {"assigner": SESSIONS},
            {"assigner": EventTimeSessionWindows.with_gap(Time.seconds(1))},
            "",
        ),
        ({"assigner": TUMBLING}, {"assigner": TUMBLING, "allowed_lateness_ms": 5}, ""),
    ],
)
def test_restore_succeeds_only_if_the_new_window_definition_is_compatible_with_the_state(
    before, now, message
):
    with windows(**{"aggregation": add, **before}) as first:
        first.process_element(("a", 1), 1)
        snapshot = first.snapshot()
    restored = windows(**{"aggregation": add, **now})
    if message:
        with pytest.raises(StateError, match=message):
            restored.open(snapshot)
        restored.chain.close()
        return
    with restored.open(snapshot):
        restored.process_element(("a", 2), 2)
        restored.end_input()
        assert restored.records == [("a", 3)]


class PlainCount(CountTrigger):
    """Behaves like `CountTrigger`, but forces the general window implementation."""


@pytest.mark.extended
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@pytest.mark.parametrize("assigner", [*ASSIGNERS, CountTumblingWindowAssigner.of(3)], ids=repr)
@pytest.mark.parametrize("spec", CONTENTS.values(), ids=CONTENTS)
def test_window_state_can_be_restored_across_generic_and_optimized_window_operators(
    backend, assigner, spec
) -> None:
    """A trigger change can cause this. Specialized implementations have their own state formats."""
    counted = isinstance(assigner, CountTumblingWindowAssigner)
    trigger = PlainCount(3) if counted else Plainly()
    lateness = {} if counted else {"allowed_lateness_ms": 8}

    def harness(**more):
        window_spec = WindowSpec(assigner=assigner, **spec, **lateness, **more)
        options = {"state.backend.type": backend}
        return OperatorHarness(window_spec, keys=(KEY,), configuration=options)

    def feed(harness, part):
        rng = random.Random(part)
        for _ in range(40):
            time = rng.randrange(part * 25, part * 25 + 40)
            harness.process_element((rng.choice("abc"), rng.randrange(9)), time)

    results = []
    general = {"trigger": trigger}
    for first, then in (({}, {}), (general, {}), *(() if counted else (({}, general),))):
        with harness(**first) as before:
            feed(before, 0)
            before.process_watermark(20)
            feed(before, 1)
            snapshot, emitted = before.snapshot(), len(before.records)
        with harness(**then).open(snapshot, 20) as after:
            feed(after, 1)
            after.process_watermark(45)
            feed(after, 2)
            after.end_input()
            results.append((emitted, sorted(map(str, after.records))))
    assert all(result == results[0] for result in results)


class PlainProcessingTime(ProcessingTimeTrigger):
    """Behaves like `ProcessingTimeTrigger`, but forces the general window implementation."""


@pytest.mark.parametrize("assigner", [TumblingProcessingTimeWindows, ProcessingTimeSessionWindows])
@pytest.mark.parametrize("trigger", [None, PlainProcessingTime()])
def test_processing_time_windows_fire_after_restore_from_a_generic_or_optimized_operator(
    assigner, trigger
) -> None:
    make = assigner.of if hasattr(assigner, "of") else assigner.with_gap
    with windows(make(Time.milliseconds(10)), aggregation=add, trigger=trigger) as before:
        before.process_element(("a", 1))
        snapshot = before.snapshot()
    with windows(make(Time.milliseconds(10)), aggregation=add).open(snapshot) as after:
        after.advance_time(5)
        assert after.records == []
        after.advance_time(20)
        assert after.records == [("a", 1)]
