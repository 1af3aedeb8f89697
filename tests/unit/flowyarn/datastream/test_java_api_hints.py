"""Tests of the error hints for code that is written in the style of Flink's Java API."""

import pytest

from flowyarn.common import Time, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import (
    FlatMapFunction,
    KeyedBroadcastProcessFunction,
    KeyedProcessFunction,
    ProcessFunction,
    ProcessWindowFunction,
    RichMapFunction,
    RuntimeContext,
    TimerService,
)
from flowyarn.datastream.utils import ArgumentTypeError
from flowyarn.datastream.window import TumblingEventTimeWindows


@pytest.fixture
def stream():
    return StreamExecutionEnvironment.get_execution_environment().from_collection(["a"])


@pytest.mark.parametrize(
    ("cls", "name", "words"),
    [
        (KeyedProcessFunction.OnTimerContext, "get_state", "get_state(descriptor) in open()"),
        (KeyedProcessFunction.OnTimerContext, "getMapState", "runtime_context.get_map_state(desc"),
        (
            KeyedProcessFunction.OnTimerContext,
            "getCurrentKey",
            "the Python name is get_current_key()",
        ),
        (KeyedProcessFunction.OnTimerContext, "timerService", "the Python name is timer_service()"),
        (KeyedProcessFunction.OnTimerContext, "output", "yield tag, value"),
        (KeyedProcessFunction.OnTimerContext, "collect", "yield the records to emit"),
        (KeyedBroadcastProcessFunction.Context, "getBroadcastState", "get_broadcast_state()"),
        (KeyedBroadcastProcessFunction.OnTimerContext, "get_state", "in open()"),
        (ProcessWindowFunction.Context, "get_state", "context.global_state().get_state("),
        (RuntimeContext, "getState", "the Python name is get_state()"),
        (TimerService, "registerEventTimeTimer", "the Python name is register_event_time_timer()"),
        (RichMapFunction, "getRuntimeContext", "the Python name is get_runtime_context()"),
    ],
)
def test_missing_java_attribute_error_suggests_python_equivalent(cls, name, words):
    subclass = type("Known", (cls,), {"__abstractmethods__": frozenset()})
    subclass.__abstractmethods__ = frozenset()
    with pytest.raises(AttributeError) as caught:
        getattr(subclass(), name)
    assert str(caught.value).startswith(
        f"{name}() does not exist in the Python API: "
    ) and words in str(caught.value)
    assert not hasattr(cls, name)


class Alarm(KeyedProcessFunction):
    def process_element(self, value, ctx, out):
        out.collect(value)


class Words(FlatMapFunction):
    def flat_map(self, value, collector):
        collector.collect(value)


class Total(ProcessWindowFunction):
    def process(self, key, context, elements, out):
        out.collect(len(elements))


class Late(KeyedProcessFunction):
    def process_element(self, value, ctx):
        ctx.timer_service().register_event_time_timer(1)

    def onTimer(self, timestamp, ctx, out):
        out.collect(timestamp)


@pytest.mark.parametrize(
    ("use", "words"),
    [
        (
            lambda s: s.key_by(len).process(Alarm()),
            "Alarm.process_element() takes (value, ctx, out)",
        ),
        (lambda s: s.flat_map(Words()), "called with (value)"),
        (
            lambda s: s.flat_map(lambda value, out: out.collect(value)),
            "<lambda>() takes (value, out)",
        ),
        (
            lambda s: (
                s.key_by(len).window(TumblingEventTimeWindows.of(Time.seconds(5))).process(Total())
            ),
            "called with (key, context, elements)",
        ),
    ],
)
def test_function_with_a_java_style_collector_parameter_is_rejected(stream, use, words):
    with pytest.raises(ArgumentTypeError, match="yield the records to emit") as caught:
        use(stream)
    assert words in str(caught.value)


def test_map_function_with_one_parameter_per_record_field_is_rejected(stream):
    with pytest.raises(ArgumentTypeError, match=r"its fields are value\[0\]"):
        stream.map(lambda word, count: word)


def test_function_class_with_a_camel_case_java_method_name_is_rejected(stream):
    with pytest.raises(
        ArgumentTypeError, match=r"Late.onTimer\(\) would never be called"
    ) as caught:
        stream.key_by(len).process(Late())
    assert "the Python name is on_timer()" in str(caught.value)


def test_user_functions_with_extra_optional_parameters_are_accepted(stream):
    class Any(ProcessFunction):
        def process_element(this, value, ctx, more=1, *others, **named):
            yield value

        def helper(self, a, b, c, d):
            return a

    stream.process(Any(), Types.STRING()).map(str.upper).map(lambda value, n=2: value * n)
    stream.flat_map("{}".format).filter(bool)
