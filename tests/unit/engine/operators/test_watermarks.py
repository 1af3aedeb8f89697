from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Duration
from flowyarn.common.typeinfo import Types
from flowyarn.common.watermark_strategy import (
    TimestampAssigner,
    WatermarkGenerator,
    WatermarkStrategy,
)
from flowyarn.datastream.operator_specs import FilterSpec, MapSpec, TimestampsAndWatermarksSpec
from flowyarn.errors import ProgramError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system.clock import ManualClock
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn_engine.operators.event_time import EventTime


class Second(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[1]


class Punctuated(WatermarkGenerator):
    def on_event(self, event, event_timestamp, output):
        if event[0] == "mark":
            output.emit_watermark(event_timestamp)

    def on_periodic_emit(self, output):
        pass


def harness(strategy: WatermarkStrategy, *more, **options) -> OperatorHarness:
    return OperatorHarness(TimestampsAndWatermarksSpec(strategy=strategy), *more, **options)


BOUNDED = WatermarkStrategy.for_bounded_out_of_orderness(
    Duration.of_millis(10)
).with_timestamp_assigner(Second())


def test_watermarks_are_periodic_and_trail_max_timestamp() -> None:
    with harness(BOUNDED) as h:
        h.process_elements(("a", 100), ("b", 50))
        assert h.watermarks == []
        assert [e.timestamp for e in h.emitted] == [100, 50]
        h.advance_time(200)
        assert h.watermarks == [89]
        h.advance_time(1000)
        assert h.watermarks == [89], "an unchanged watermark is not emitted again"
        h.process_element(("c", 200))
        h.advance_time(200)
        h.end_input()
        assert h.watermarks == [89, 189, MAX_WATERMARK]


def test_operator_accepts_columnar_batches_if_the_watermark_strategy_does_not_read_records() -> (
    None
):
    plain = WatermarkStrategy.for_monotonous_timestamps()
    for strategy, whole in ((plain, True), (BOUNDED, False)):
        with harness(strategy) as h:
            (operator,) = h.chain.operators.values()
            assert operator.takes_columns == whole


@pytest.mark.parametrize("field", [1, -1])
def test_timestamp_assigner_that_only_reads_a_field_keeps_the_batch_columnar(field) -> None:
    taking = {1: lambda value, time: value[1], -1: lambda value, time: value[-1]}[field]
    assigner = type("Taking", (TimestampAssigner,), {"extract_timestamp": staticmethod(taking)})
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(assigner())
    kind = Types.TUPLE([Types.STRING(), Types.LONG()])
    batch = RecordBatch.from_columns(columns_from_rows([("a", 5), ("b", 7)], kind), kind)
    stamped = EventTime(strategy, ManualClock()).assign(batch)
    assert stamped.timestamps.tolist() == [5, 7] and not stamped.has_rows


def test_generated_watermarks_replace_upstream_watermarks_at_the_configured_interval() -> None:
    with harness(BOUNDED, configuration={"pipeline.auto-watermark-interval": "5 ms"}) as h:
        h.process_watermark(77)
        h.process_element(("a", 100))
        h.advance_time(5)
        assert h.watermarks == [89]


def test_batch_mode_has_timestamps_but_no_watermarks() -> None:
    with harness(BOUNDED, batch=True) as h:
        h.process_element(("a", 100))
        h.advance_time(1000)
        assert h.watermarks == [] and h.emitted[0].timestamp == 100


def test_input_without_records_becomes_idle_then_active_again() -> None:
    with harness(BOUNDED.with_idleness(Duration.of_millis(500))) as h:
        h.process_element(("a", 100))
        h.advance_time(1000)
        assert [e.value for e in h.emitted if e.kind == "status"] == [True]
        h.process_element(("a", 300))
        h.advance_time(200)
        kinds = [(e.kind, e.value) for e in h.emitted]
        assert kinds[-2:] == [("status", False), ("watermark", 289)]


def test_input_is_not_idle_while_task_is_blocked() -> None:
    with harness(BOUNDED.with_idleness(Duration.of_millis(500))) as h:
        h.process_element(("a", 100))
        h.clock.advance(5000)  # a slow downstream function or backpressure
        h.advance_time(400)
        assert [(e.kind, e.value) for e in h.emitted[1:]] == [("watermark", 89)]
        h.clock.advance(5000)
        h.advance_time(0)
        assert len(h.emitted) == 2
        h.advance_time(200)
        assert [(e.kind, e.value) for e in h.emitted[2:]] == [("status", True)]


def test_input_with_records_in_every_interval_is_not_idle_despite_short_timeout() -> None:
    with harness(BOUNDED.with_idleness(Duration.of_millis(10))) as h:
        for stamp in range(100, 500, 100):
            h.process_element(("a", stamp))
            h.advance_time(200)
        assert [e.kind for e in h.emitted] == ["record", "watermark"] * 4


def test_generator_can_mark_input_idle_and_active() -> None:
    class ScriptedGenerator(WatermarkGenerator):
        def on_event(self, event, event_timestamp, output):
            getattr(output, event[0])()

        def on_periodic_emit(self, output):
            pass

    with harness(WatermarkStrategy.for_generator(ScriptedGenerator)) as h:
        h.process_elements(("mark_idle", 1))
        h.process_elements(("mark_active", 1))
        assert [e.value for e in h.emitted if e.kind == "status"] == [True, False]


@settings(max_examples=30, deadline=None)
@given(
    records=st.lists(
        st.tuples(st.sampled_from(["mark", "a", "b"]), st.integers(0, 50)), max_size=30
    ),
    seed=st.integers(0, 500),
)
def test_punctuated_watermark_is_emitted_right_after_the_record_that_triggered_it(
    records, seed
) -> None:
    strategy = WatermarkStrategy.for_generator(Punctuated).with_timestamp_assigner(Second())

    def no_restore(room):
        return harness(
            strategy,
            MapSpec(function=lambda x: x),
            FilterSpec(function=lambda x: x[0] != "b"),
            room=room,
        )

    emitted = check_operator(no_restore, Script().records(records), seed, checkpoints=False)
    expected: list = []
    greatest = -1
    for kind, stamp in records:
        if kind != "b":
            expected.append((kind, stamp))
        if kind == "mark" and stamp > greatest:
            greatest = stamp
            expected.append(stamp)
    if expected and isinstance(expected[-1], int):
        expected.pop()  # superseded by the final watermark
    assert [e.value for e in emitted] == [*expected, MAX_WATERMARK]


def test_float_timestamps_are_truncated() -> None:
    """Timestamp assigners written for PyFlink may return `datetime.timestamp() * 1000`."""
    with harness(BOUNDED) as h:
        h.process_elements(("a", 100.9), ("b", 50), ("c", -1.5))
        assert [e.timestamp for e in h.emitted] == [100, 50, -1]
        with pytest.raises(ProgramError, match="returned nan, which is not a timestamp"):
            h.process_elements(("a", 100.9), ("b", float("nan")))


def test_invalid_timestamp_error_includes_value() -> None:
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(
        lambda value, before: value[1]
    )
    h = harness(strategy).open()
    with pytest.raises(ProgramError, match="noon"):
        h.process_element(("a", "noon"))


def test_missing_timestamp_field_error_includes_record() -> None:
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_field(2)
    h = harness(strategy).open()
    with pytest.raises(ProgramError, match=r"no field 2: \('a', 1\)"):
        h.process_element(("a", 1))
