"""Tests for the idioms that PyFlink programs use to access the underlying Java objects."""

from __future__ import annotations

import pytest

from flowyarn.common import Configuration
from flowyarn.datastream import DataStream, SourceFunction, StreamExecutionEnvironment
from flowyarn.java_gateway import get_gateway
from flowyarn.util import java_utils
from flowyarn.util.java_names import NoJvmError
from flowyarn.util.java_utils import get_j_env_configuration


@pytest.fixture
def env():
    return StreamExecutionEnvironment.get_execution_environment()


def test_java_configuration_is_shared_with_environment(env):
    shared = get_j_env_configuration(env._j_stream_execution_environment)
    Configuration(j_configuration=shared).set_integer("python.fn-execution.bundle.size", 7)
    shared.setString("pipeline.name", "job")
    options = env.get_configuration()
    assert options.get_integer("python.fn-execution.bundle.size", 0) == 7
    assert shared.getString("pipeline.name", "") == "job"
    assert shared.toMap() == options.to_dict()


def test_socket_text_stream_is_available_through_java_environment(env):
    lines = DataStream(env._j_stream_execution_environment.socketTextStream("localhost", 9999))
    assert lines.get_execution_environment() is env
    assert lines.map(len).get_name() == "Map"


@pytest.mark.parametrize(
    ("ask", "named"),
    [
        (lambda env: env._j_stream_execution_environment.getStreamGraph(True), "getStreamGraph"),
        (lambda env: get_gateway().jvm, "get_gateway"),
        (lambda env: java_utils.load_java_class("a.B"), "load_java_class"),
        (lambda env: SourceFunction("org.apache.MySource"), "org.apache.MySource"),
    ],
)
def test_java_only_feature_raises_error_with_its_name(env, ask, named):
    with pytest.raises(NoJvmError, match=rf"{named}.* is not supported: there is no JVM"):
        ask(env)
