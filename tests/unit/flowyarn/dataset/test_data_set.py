"""Tests of the transformations that the DataSet API builds. See tests/parity for execution."""

from __future__ import annotations

import pytest

from flowyarn.dataset import DataSet, ExecutionEnvironment
from flowyarn.datastream import context as context_module
from flowyarn.datastream.context import ContextEnvironment
from flowyarn.datastream.operator_specs import AggregateSpec, KeyedProcessSpec, ReduceSpec, SinkSpec
from flowyarn.datastream.transformations import FieldKey


@pytest.fixture
def env(monkeypatch):
    context = ContextEnvironment(target="local", configuration_complete=True)
    monkeypatch.setattr(context_module, "_context", context)
    return ExecutionEnvironment.get_execution_environment()


@pytest.fixture
def data(env):
    return env.from_elements(("a", 1), ("b", 2))


def step(data: DataSet):
    return data.stream._transformation


def test_environment_uses_batch_mode(env):
    options = env.stream_environment.get_configuration().to_dict()
    assert options["execution.runtime-mode"] == "BATCH"
    assert env.set_parallelism(3).get_parallelism() == 3


def test_group_by_creates_keyed_operators(data):
    transformation = step(data.group_by(0).sum(1))
    assert isinstance(transformation.spec, AggregateSpec)
    assert transformation.keys == (FieldKey((0,)),)
    assert transformation.parallelism is None
    assert step(data.group_by("a", "b").reduce(max)).keys == (FieldKey(("a", "b")),)
    assert isinstance(step(data.group_by(len).reduce_group(list)).spec, KeyedProcessSpec)


def test_aggregations_on_an_ungrouped_data_set_have_parallelism_one(data):
    assert step(data.sum(1)).parallelism == 1
    assert step(data.first(2)).parallelism == 1


def test_distinct_creates_keyed_reduce(data):
    assert isinstance(step(data.distinct()).spec, ReduceSpec)
    assert step(data.distinct(0)).keys == (FieldKey((0,)),)


def test_write_as_csv_sets_delimiters(data):
    data.write_as_csv("/x", "\n", " ")
    (sink,) = data.stream._env._transformations
    assert isinstance(sink.spec, SinkSpec)
    assert (sink.spec.sink.field_delimiter, sink.spec.sink.row_delimiter) == (" ", "\n")


@pytest.mark.parametrize(
    "make",
    [
        lambda data: data.group_by(),
        lambda data: data.group_by(len, len),
        lambda data: data.first(0),
        lambda data: data.join(data).apply(),
    ],
)
def test_group_by_first_and_join_methods_reject_invalid_arguments(data, make):
    with pytest.raises((TypeError, ValueError)):
        make(data)
