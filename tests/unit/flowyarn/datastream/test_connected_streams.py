from __future__ import annotations

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.functions import (
    BroadcastProcessFunction,
    CoFlatMapFunction,
    CoMapFunction,
    CoProcessFunction,
    KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction,
)
from flowyarn.datastream.state import MapStateDescriptor

RULES = MapStateDescriptor("rules", Types.STRING(), Types.INT())


class Map(CoMapFunction):
    def map1(self, value):
        return value or None

    def map2(self, value):
        return None


class Opened(Map):
    def open(self, runtime_context):
        pass


class FlatMap(CoFlatMapFunction):
    def open(self, runtime_context):
        pass

    def flat_map1(self, value):
        yield value

    def flat_map2(self, value):
        return None


class Process(CoProcessFunction):
    def process_element1(self, value, ctx):
        yield value

    def process_element2(self, value, ctx):
        yield value


class Keyed(KeyedCoProcessFunction):
    def process_element1(self, value, ctx):
        yield value

    def process_element2(self, value, ctx):
        yield value


class Broadcast(BroadcastProcessFunction):
    def process_element(self, value, ctx):
        yield value

    def process_broadcast_element(self, value, ctx):
        pass


class KeyedBroadcast(KeyedBroadcastProcessFunction):
    def process_element(self, value, ctx):
        yield value

    def process_broadcast_element(self, value, ctx):
        pass


@pytest.fixture
def two(env):
    return env.from_collection([1]).connect(env.from_collection(["a"]))


def spec(stream):
    return stream._transformation.spec


def test_functions_on_non_keyed_connected_streams_create_two_input_operators(two):
    function = Map()
    transformation = two.map(function, Types.INT())._transformation
    assert transformation.spec == specs.CoMapSpec(function=function)
    assert (len(transformation.inputs), transformation.keys) == (2, (None, None))
    assert isinstance(spec(two.map(Opened())), specs.CoMapSpec)
    assert isinstance(spec(two.flat_map(FlatMap())), specs.CoFlatMapSpec)
    process = Process()
    assert spec(two.process(process)) == specs.CoProcessSpec(function=process)
    with pytest.raises(TypeError, match="two keyed streams"):
        two.process(Keyed())


def test_functions_on_keyed_connected_streams_create_keyed_two_input_operators(two):
    keyed = two.key_by(abs, len)
    process = Keyed()
    transformation = keyed.process(process)._transformation
    assert transformation.spec == specs.CoProcessSpec(function=process, keyed=True)
    assert transformation.keys == (abs, len)
    assert isinstance(spec(keyed.map(Map())), specs.CoMapSpec)


def test_keyed_co_map_function_with_an_open_method_is_wrapped_in_a_process_function(two):
    keyed = two.key_by(abs, len)
    by_map = spec(keyed.map(Opened())).function
    assert (by_map.process_element1(3, None), by_map.process_element1(0, None)) == ((3,), None)
    by_flat_map = spec(keyed.flat_map(FlatMap())).function
    assert list(by_flat_map.process_element1(3, None)) == [3]
    assert by_flat_map.process_element2(3, None) is None


def test_broadcast_process_function_must_be_keyed_exactly_when_the_stream_is_keyed(env):
    stream, rules = env.from_collection([1]), env.from_collection([2]).broadcast(RULES)
    function = Broadcast()
    operator_spec = spec(stream.connect(rules).process(function))
    assert operator_spec == specs.BroadcastProcessSpec(
        function=function, state_descriptors=(RULES,)
    )
    keyed = stream.key_by(abs).connect(rules).process(KeyedBroadcast())
    assert spec(keyed).keyed is True
    assert keyed._transformation.keys == (abs, None)
    with pytest.raises(TypeError, match="non-keyed DataStream"):
        stream.connect(rules).process(KeyedBroadcast())
    with pytest.raises(TypeError, match="keyed DataStream"):
        stream.key_by(abs).connect(rules).process(function)


@pytest.mark.parametrize("method", ["map", "flat_map", "process"])
def test_map_flat_map_and_process_on_connected_streams_reject_lambdas(two, method):
    with pytest.raises(TypeError, match="the input must be a"):
        getattr(two, method)(lambda value: value)


def test_connect_rejects_non_stream(env):
    with pytest.raises(TypeError, match="connected with a stream"):
        env.from_collection([1]).connect([1])
