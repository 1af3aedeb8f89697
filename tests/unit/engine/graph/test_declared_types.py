"""Tests of the conversion of records to their declared type, which depends on the consumer."""

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.operator_specs import (
    AggregateSpec,
    Conversion,
    FieldAggregate,
    FilterSpec,
    MapBatchesSpec,
    ProjectSpec,
    ReduceSpec,
    SplitSpec,
    TimestampsAndWatermarksSpec,
    WindowSpec,
)
from flowyarn.errors import ProgramError
from flowyarn_engine.graph.declared_types import declared_outputs
from flowyarn_engine.graph.job_graph import build_job_graph

NONE, WHERE_POSSIBLE, ALWAYS = Conversion.NONE, Conversion.WHERE_POSSIBLE, Conversion.ALWAYS
COUNT = FieldAggregate(kind="count", field=None)


def outputs(graph):
    """Map each operator with a declared type to its conversions by tag and declaring operator."""
    decided = declared_outputs(graph.nodes)
    return {
        node.name: (decided[node.id].conversions, decided[node.id].declared_by)
        for node in graph.nodes
        if decided[node.id].conversions
    }


@pytest.fixture
def parse(g):
    return g.step("Parse", g.source("in"), output_type=Types.INT(), declared=True)


def passing(g, input, spec=None):
    """Return an operator (by default a filter) that inherits its input type without declaring
    it.
    """
    return g.step(
        "Filter", input, spec=spec or FilterSpec(function=None), output_type=input.output_type
    )


def test_records_forwarded_to_a_single_user_function_skip_type_conversion(g, parse):
    assert outputs(g.graph(g.sink("out", g.step("Map", parse)))) == {"Parse": ({"": NONE}, "")}
    forward = g.partition("FORWARD", parse)
    assert outputs(g.graph(g.sink("out", g.step("Map", forward))))["Parse"][0] == {"": NONE}


def test_conversion_is_independent_of_parallelism_and_chaining(g, parse):
    graph = g.graph(
        g.sink("out", g.step("Map", parse, parallelism=3)),
        pipeline_operator__chaining_enabled="false",
    )
    assert outputs(graph) == {"Parse": ({"": NONE}, "")}


@pytest.mark.parametrize(
    "take",
    [
        lambda g, stream: g.sink("out", stream),
        lambda g, stream: g.step("Project", stream, spec=ProjectSpec(fields=(0,))),
        lambda g, stream: g.step("Batches", stream, spec=MapBatchesSpec(function=None)),
        lambda g, stream: g.keyed("Count", stream, spec=AggregateSpec(aggregates=(COUNT,))),
        lambda g, stream: g.keyed(
            "Window", stream, spec=WindowSpec(assigner=None, aggregation=(COUNT,))
        ),
    ],
)
def test_records_are_always_converted_for_operators_that_need_the_declared_type(g, parse, take):
    needing = take(g, parse)
    graph = g.graph(needing if needing.is_sink else g.sink("end", needing), g.step("Map", parse))
    assert outputs(graph)["Parse"] == ({"": ALWAYS}, "")


@pytest.mark.parametrize(
    "take",
    [
        lambda g, stream: [g.keyed("Map", stream)],
        lambda g, stream: [g.step("Map", g.partition("REBALANCE", stream))],
        lambda g, stream: [g.step("Map", g.union(stream, g.source("other")))],
        lambda g, stream: [g.step("CoMap", stream, g.source("other"))],
        lambda g, stream: [g.step("a", stream), g.step("b", stream)],
        lambda g, stream: [g.keyed("W", stream, spec=WindowSpec(assigner=None, function=None))],
    ],
)
def test_type_conversion_is_best_effort_before_shuffles_merges_and_branches(g, parse, take):
    ends = [g.sink("out", stream) for stream in take(g, parse)]
    assert outputs(g.graph(*ends))["Parse"] == ({"": WHERE_POSSIBLE}, "")


def test_pass_through_operator_converts_to_upstream_declared_type(g, parse):
    assert outputs(g.graph(g.sink("out", passing(g, parse)))) == {
        "Parse": ({"": NONE}, ""),
        "Filter": ({"": ALWAYS}, "Parse"),
    }
    twice = passing(g, passing(g, parse), TimestampsAndWatermarksSpec(strategy=None))
    by_time = outputs(g.graph(g.sink("out", g.step("Map", twice))))
    assert by_time["Filter"] == ({"": WHERE_POSSIBLE}, "Parse")


@pytest.mark.parametrize("spec", [FilterSpec(function=None), ReduceSpec(function=None)])
def test_records_are_converted_only_once_before_a_keyed_filter_or_reduce(g, parse, spec):
    needed = outputs(g.graph(g.sink("out", passing(g, g.key_by(parse), spec))))
    assert needed == {"Parse": ({"": ALWAYS}, "")}
    not_needed = outputs(g.graph(g.sink("out", g.step("Map", passing(g, g.key_by(parse), spec)))))
    assert not_needed == {"Parse": ({"": WHERE_POSSIBLE}, "")}


def test_type_conversion_is_chosen_separately_for_each_side_output(g, parse):
    late = g.side("late", parse, Types.LONG())
    graph = g.graph(g.sink("out", parse), g.sink("end", g.keyed("Map", late)))
    assert outputs(graph)["Parse"] == ({"": ALWAYS, "late": WHERE_POSSIBLE}, "")
    split = passing(g, parse, SplitSpec(selector=None))
    chosen = g.side("high", split, Types.INT())
    decided = outputs(g.graph(g.sink("out", chosen)))
    assert decided["Filter"][0]["high"] is ALWAYS and decided["Filter"][1] == "Parse"


def test_source_records_are_always_converted_to_declared_type(g):
    source = g.source("in", output_type=Types.INT(), declared=True)
    graph = g.graph(g.sink("out", g.step("Map", source)))
    assert outputs(graph) == {"Source: in": ({"": ALWAYS}, "")}


def test_unknown_types_are_rejected_if_generic_types_are_disabled(g, parse):
    def build(*ends):
        graph = g.graph(*ends, pipeline_generic__types="false")
        return build_job_graph(graph, job_id="0" * 32)

    typed_source = g.source("in", output_type=Types.STRING())
    build(g.sink("out", typed_source))
    build(g.sink("out", g.keyed("Count", typed_source, spec=AggregateSpec(aggregates=(COUNT,)))))
    for unknown in (
        g.step("Map", typed_source),
        g.step("Map", typed_source, output_type=Types.TUPLE([Types.PICKLED_BYTE_ARRAY()])),
        g.side("Map", g.step("Map", typed_source, output_type=Types.INT())),
    ):
        with pytest.raises(ProgramError, match='of "Map" is unknown') as caught:
            build(g.sink("out", unknown))
        assert "pipeline.generic-types" in str(caught.value)
