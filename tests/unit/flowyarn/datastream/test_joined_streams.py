from __future__ import annotations

import pytest

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import CoGroupFunction, JoinFunction
from flowyarn.datastream.operator_specs import WindowJoinSpec
from flowyarn.datastream.transformations import FieldKey
from flowyarn.datastream.window import TumblingEventTimeWindows
from flowyarn.errors import ProgramError

SECOND = TumblingEventTimeWindows.of(Time.seconds(1))


@pytest.fixture
def stream(env):
    return env.from_collection([("a", 1)])


def test_window_join_passes_its_key_lateness_and_output_type_to_the_operator(stream):
    join = stream.join(stream).where(0).equal_to(lambda value: value[1]).window(SECOND)
    transformation = (
        join.allowed_lateness(Time.seconds(2)).apply(lambda a, b: a, Types.INT())._transformation
    )
    assert isinstance(transformation.spec, WindowJoinSpec)
    assert transformation.spec.co_group is False
    assert transformation.spec.allowed_lateness_ms == 2000
    assert transformation.keys[0] == FieldKey((0,))
    assert transformation.output_type == Types.INT()


def test_co_group_requires_co_group_function(stream):
    class Both(CoGroupFunction):
        def co_group(self, first, second):
            return [len(list(first)), len(list(second))]

    class Pair(JoinFunction):
        def join(self, first, second):
            return first

    group = stream.co_group(stream).where(0).equal_to(0).window(SECOND)
    transformation = group.apply(Both())._transformation
    assert transformation.spec.co_group is True
    assert transformation.name == "Window CoGroup"
    with pytest.raises(TypeError, match="CoGroupFunction"):
        group.apply(Pair())


def test_incomplete_or_invalid_join_is_rejected(stream):
    with pytest.raises(ProgramError, match="where"):
        stream.join(stream).apply(max)
    with pytest.raises(ProgramError, match="equal_to"):
        stream.join(stream).where(0).apply(max)
    with pytest.raises(ProgramError, match="window"):
        stream.join(stream).where(0).equal_to(0).apply(max)
    with pytest.raises(TypeError, match="joined with a stream"):
        stream.join([1])
