"""Helpers for building stream graphs concisely."""

from types import SimpleNamespace

import pytest

from flowyarn.datastream.executor import Pipeline
from flowyarn.datastream.operator_specs import (
    LegacySinkSpec,
    MapSpec,
    SourceSpec,
)
from flowyarn.datastream.transformations import (
    FieldKey,
    OperatorTransformation,
    PartitionerKind,
    PartitionerSpec,
    PartitionTransformation,
    SideOutputTransformation,
    UnionTransformation,
)
from flowyarn.io.collection import CollectionSource
from flowyarn_engine.graph import build_stream_graph


def source(name, **options):
    return OperatorTransformation(
        name=name, spec=SourceSpec(source=CollectionSource([])), **options
    )


def step(name, *inputs, **options):
    options.setdefault("spec", MapSpec(function=None))
    return OperatorTransformation(name=name, inputs=inputs, **options)


def sink(name, *inputs, **options):
    options = {"spec": LegacySinkSpec(function=None), **options}
    return OperatorTransformation(name=name, inputs=inputs, is_sink=True, **options)


def partition(kind, input, **options):
    partitioner = PartitionerSpec(kind=PartitionerKind[kind], **options)
    return PartitionTransformation(name=kind, inputs=(input,), partitioner=partitioner)


def key_by(input):
    return partition("HASH", input, key=FieldKey((0,)))


def keyed(name, input, **options):
    return step(name, key_by(input), keys=(FieldKey((0,)),), **options)


def union(*inputs):
    return UnionTransformation(name="Union", inputs=inputs)


def side(tag, input, output_type=None):
    return SideOutputTransformation(name="Side", inputs=(input,), tag=tag, output_type=output_type)


def graph(*sinks, **configuration):
    options = {key.replace("__", "-").replace("_", "."): v for key, v in configuration.items()}
    return build_stream_graph(Pipeline(name="job", sinks=sinks, configuration=options))


@pytest.fixture
def g():
    """Provide the graph helpers of this module as a namespace."""
    return SimpleNamespace(
        source=source,
        step=step,
        sink=sink,
        partition=partition,
        key_by=key_by,
        keyed=keyed,
        union=union,
        side=side,
        graph=graph,
    )
