import pytest

from flowyarn.common import WatermarkStrategy
from flowyarn.common.typeinfo import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.executor import Pipeline
from flowyarn.errors import ConfigurationError, ProgramError
from flowyarn.io.base import Boundedness
from flowyarn.io.number_seq import NumberSequenceSource
from flowyarn_engine.graph import build_stream_graph


def node(graph, name):
    return next(node for node in graph.nodes if node.name == name)


def edges(graph):
    return [
        (edge.source.name, edge.partitioner.kind.value, edge.target.name)
        for node in graph.nodes
        for edge in node.in_edges
    ]


def test_source_and_sink_name_prefixes_are_added_exactly_once(g):
    numbers = g.source("numbers")
    graph = g.graph(g.sink("Sink: Print", g.step("Map", numbers)))
    assert [node.name for node in graph.nodes] == ["Source: numbers", "Map", "Sink: Print"]


def test_default_partitioner_is_forward_only_for_equal_parallelism(g):
    wide = g.step("wide", g.source("in", parallelism=1), parallelism=3)
    assert edges(g.graph(g.sink("out", wide, parallelism=3))) == [
        ("Source: in", "REBALANCE", "wide"),
        ("wide", "FORWARD", "Sink: out"),
    ]


def test_batch_state_backend_requires_sorted_inputs(g):
    unsorted = {"execution.sorted-inputs.enabled": "false"}
    out = g.sink("out", g.source("in"))
    g.graph(out, **unsorted)
    batch = {**unsorted, "execution.runtime-mode": "BATCH"}
    with pytest.raises(ConfigurationError, match="requires the sorted inputs to be enabled"):
        g.graph(out, **batch)
    g.graph(out, **batch, **{"execution.batch-state-backend.enabled": "false"})


def test_last_partitioner_takes_precedence(g):
    twice = g.partition("RESCALE", g.partition("SHUFFLE", g.source("in")))
    assert edges(g.graph(g.sink("out", twice))) == [("Source: in", "RESCALE", "Sink: out")]


def test_forward_partitioner_rejects_different_parallelism(g):
    forward = g.partition("FORWARD", g.source("in", parallelism=1))
    with pytest.raises(ProgramError, match="forward") as caught:
        g.graph(g.sink("out", forward, parallelism=2))
    assert "Source: in" in caught.value.detail and "Sink: out" in caught.value.detail


def test_union_creates_one_edge_per_input_with_its_partitioner(g):
    both = g.union(g.key_by(g.source("a")), g.partition("BROADCAST", g.source("b")))
    assert edges(g.graph(g.sink("out", both))) == [
        ("Source: a", "HASH", "Sink: out"),
        ("Source: b", "BROADCAST", "Sink: out"),
    ]


def test_side_output_with_two_types_is_rejected(g):
    step = g.step("step", g.source("in"))
    sinks = [g.sink(str(kind), g.side("x", step, kind)) for kind in (Types.INT(), Types.STRING())]
    g.graph(sinks[0], g.sink("again", g.side("x", step, Types.INT())))
    with pytest.raises(
        ProgramError, match='side output "x" of "step" is requested with two different types'
    ):
        g.graph(*sinks)


def test_stream_graph_stores_the_tag_and_type_of_a_side_output(g):
    split = g.step("Split", g.source("in"))
    late = g.sink("late", g.partition("REBALANCE", g.side("late", split, output_type="LONG")))
    graph = g.graph(g.sink("out", split), late)
    tags = {edge.target.name: edge.tag for edge in node(graph, "Split").out_edges}
    assert tags == {"Sink: out": "", "Sink: late": "late"}
    assert node(graph, "Split").side_output_types == {"late": "LONG"}


def test_two_input_operator_edges_have_input_indexes(g):
    left, right = g.source("a"), g.source("b")
    graph = g.graph(g.sink("out", g.step("Co", left, g.union(right, left))))
    assert [(e.source.name, e.input_index) for e in node(graph, "Co").in_edges] == [
        ("Source: a", 0),
        ("Source: b", 1),
        ("Source: a", 1),
    ]


def test_unset_operator_settings_default_to_the_configuration(g):
    graph = g.graph(
        g.sink("out", g.source("in", parallelism=2, buffer_timeout_ms=0)),
        parallelism_default="4",
        pipeline_max__parallelism="64",
        execution_buffer__timeout_interval="5 ms",
    )
    first, last = graph.nodes
    assert (first.parallelism, first.max_parallelism, first.buffer_timeout_ms) == (2, 64, 0)
    assert (last.parallelism, last.max_parallelism, last.buffer_timeout_ms) == (4, 64, 5)


def test_disabled_buffer_timeout_is_minus_one(g):
    graph = g.graph(g.sink("out", g.source("in")), execution_buffer__timeout_enabled="false")
    assert graph.nodes[0].buffer_timeout_ms == -1


def test_slot_sharing_group_is_inherited_if_all_inputs_share_it(g):
    a, b = g.source("a", slot_sharing_group="left"), g.source("b")
    only = g.step("only", a)
    mixed = g.step("mixed", g.union(only, b))
    graph = g.graph(g.sink("out", mixed))
    groups = {node.name: node.slot_sharing_group for node in graph.nodes}
    assert groups == {
        "Source: a": "left",
        "only": "left",
        "Source: b": "default",
        "mixed": "default",
        "Sink: out": "default",
    }


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"parallelism": 5, "max_parallelism": 4}, "is higher than its maximum parallelism"),
        ({"parallelism": -1}, "must be at least 1"),
        ({"max_parallelism": 40_000}, "must be between 1 and 32768"),
    ],
)
def test_invalid_parallelism_error_names_the_operator(g, options, reason):
    with pytest.raises(ConfigurationError, match=reason) as caught:
        g.graph(g.sink("out", g.source("in"), **options))
    assert "Sink: out" in caught.value.message


def test_overlong_job_name_is_rejected(g):
    step = g.source("in")
    with pytest.raises(ProgramError, match="too long: it has 1,001 characters") as caught:
        build_stream_graph(Pipeline(name="x" * 1001, sinks=[step], configuration={}))
    assert len(str(caught.value)) < 500


def test_job_without_operators_is_rejected():
    with pytest.raises(ProgramError, match="no operators"):
        build_stream_graph(Pipeline(name="job", sinks=[], configuration={}))


def test_watermark_assigner_has_the_parallelism_of_its_input():
    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(2)
    numbers = env.from_collection([1]).map(abs).set_parallelism(3)
    timed = numbers.assign_timestamps_and_watermarks(WatermarkStrategy.for_monotonous_timestamps())
    assert timed._transformation.parallelism == 3


def test_batch_mode_rejects_an_unbounded_source() -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    source = NumberSequenceSource(0, 9)
    source.boundedness = Boundedness.CONTINUOUS_UNBOUNDED
    env.from_source(source, None, "numbers").print()
    env.get_execution_plan()
    env.get_configuration().set_string("execution.runtime-mode", "BATCH")
    with pytest.raises(ProgramError, match="unbounded source .*numbers.* in BATCH mode"):
        env.get_execution_plan()
