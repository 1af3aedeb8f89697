from __future__ import annotations

import datetime

import pytest

from flowyarn.common.time import Duration, Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import TimeCharacteristic
from flowyarn.datastream.functions import (
    AggregateFunction,
    AllWindowFunction,
    ProcessWindowFunction,
    WindowFunction,
)
from flowyarn.datastream.operator_specs import FieldAggregate, WindowSpec
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.utils import milliseconds
from flowyarn.datastream.window import (
    CountEvictor,
    CountTrigger,
    EventTimeSessionWindows,
    EventTimeTrigger,
    GlobalWindows,
    NeverTrigger,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
)

PAIR = Types.TUPLE([Types.STRING(), Types.INT()])
SECOND = TumblingEventTimeWindows.of(Time.seconds(1))


class Apply(WindowFunction):
    def apply(self, key, window, inputs):
        return [key]


class Process(ProcessWindowFunction):
    def process(self, key, context, elements):
        return [key]


class ApplyAll(AllWindowFunction):
    def apply(self, window, inputs):
        return list(inputs)


class Average(AggregateFunction):
    def create_accumulator(self):
        return 0

    def add(self, value, accumulator):
        return accumulator + value[1]

    def get_result(self, accumulator) -> float:
        return accumulator

    def merge(self, acc_a, acc_b):
        return acc_a + acc_b


@pytest.fixture
def stream(env):
    return env.from_collection([("a", 1)], PAIR)


def spec(stream) -> WindowSpec:
    return stream._transformation.spec


def test_window_operator_has_a_default_trigger_a_default_name_and_a_default_description(stream):
    applied = stream.key_by(0).window(SECOND).apply(Apply(), Types.STRING())
    assert spec(applied).assigner is SECOND
    assert isinstance(spec(applied).trigger, EventTimeTrigger)
    assert spec(applied).all_windows is False
    assert applied.get_name() == "TumblingEventTimeWindows"
    text = applied._transformation.description
    assert text == "Window(TumblingEventTimeWindows(1000, 0), EventTimeTrigger, Apply)"


def test_window_stores_trigger_evictor_and_lateness_settings(stream):
    windowed = (
        stream.key_by(0)
        .window(SECOND)
        .trigger(CountTrigger.of(2))
        .allowed_lateness(Time.milliseconds(5))
    )
    windowed.side_output_late_data(OutputTag("late")).evictor(CountEvictor.of(1))
    operator_spec = spec(windowed.process(Process()))
    assert isinstance(operator_spec.trigger, CountTrigger)
    assert (operator_spec.allowed_lateness_ms, operator_spec.late_tag) == (5, "late")
    assert operator_spec.evictor is not None


def test_window_reduce_and_aggregate_methods_infer_their_output_type(stream):
    windowed = stream.key_by(0).window(SECOND)
    assert windowed.reduce(max).get_type() == PAIR
    assert spec(windowed.reduce(max, Apply())).function is not None
    average = windowed.aggregate(Average())
    assert average.get_type() == Types.DOUBLE()
    assert isinstance(spec(average).aggregation, Average)
    with pytest.raises(TypeError, match="AggregateFunction"):
        windowed.aggregate(max)
    with pytest.raises(TypeError, match="window_function should be"):
        windowed.reduce(max, ApplyAll())


def test_built_in_window_aggregations_store_their_kind_and_field_in_the_operator(stream):
    windowed = stream.key_by(0).window(SECOND)
    assert spec(windowed.sum(1)).aggregation == (FieldAggregate(kind="sum", field=1),)
    several = spec(windowed.aggregate([("min", 1), ("count", None)])).aggregation
    assert [aggregate.kind for aggregate in several] == ["min", "count"]


def test_window_all_has_parallelism_one(stream):
    applied = stream.window_all(SECOND).apply(ApplyAll())
    assert spec(applied).all_windows is True
    assert applied._transformation.parallelism == 1
    with pytest.raises(TypeError, match="AllWindowFunction"):
        stream.window_all(SECOND).apply(Apply())


def test_time_and_count_window_shortcuts_select_assigners(env, stream):
    keyed = stream.key_by(0)
    assert isinstance(keyed.time_window(1000)._window_assigner, TumblingEventTimeWindows)
    sliding = keyed.time_window(Time.seconds(2), Duration.of_seconds(1))._window_assigner
    assert repr(sliding) == "SlidingEventTimeWindows(2000, 1000, 0)"
    assert isinstance(sliding, SlidingEventTimeWindows)
    counted = keyed.count_window(4, 2)
    assert isinstance(counted._window_assigner, GlobalWindows)
    assert isinstance(counted._window_trigger, CountTrigger)
    assert isinstance(counted._evictor, CountEvictor)
    env.set_stream_time_characteristic(TimeCharacteristic.ProcessingTime)
    assert isinstance(keyed.time_window(1000)._window_assigner, TumblingProcessingTimeWindows)
    assert stream.time_window_all(5)._all_windows
    assert stream.count_window_all(5)._all_windows


@pytest.mark.parametrize(
    "time", [1500, Time.milliseconds(1500), Duration.of_millis(1500), datetime.timedelta(0, 1.5)]
)
def test_every_duration_type_can_be_converted_to_milliseconds(time):
    assert milliseconds(time) == 1500


def test_invalid_window_assigner_trigger_lateness_or_duration_is_rejected(stream):
    keyed = stream.key_by(0)
    with pytest.raises(TypeError, match="WindowAssigner"):
        keyed.window("1 s")
    with pytest.raises(TypeError, match="merging"):
        keyed.window(EventTimeSessionWindows.with_gap(Time.seconds(1))).trigger(NeverTrigger())
    with pytest.raises(ValueError, match="negative"):
        keyed.window(SECOND).allowed_lateness(-1)
    with pytest.raises(TypeError, match="expected a duration"):
        milliseconds("1 s")


@pytest.mark.parametrize("size", [Time.seconds(2), Duration.of_seconds(2), 2000])
def test_window_size_accepts_all_duration_types(size):
    assert repr(TumblingEventTimeWindows.of(size)) == repr(
        TumblingEventTimeWindows.of(datetime.timedelta(seconds=2))
    )
