import pytest

from flowyarn.datastream.transformations import ChainingStrategy
from flowyarn_engine.graph.chaining import CHAIN_DEPTH_MAX, build_chains, is_chainable


def names(graph):
    return [chain.name for chain in build_chains(graph)]


def test_chainable_operators_form_one_chain(g):
    graph = g.graph(g.sink("out", g.step("b", g.step("a", g.source("in")))))
    assert names(graph) == ["Source: in -> a -> b -> Sink: out"]


def test_chain_description_escapes_html(g):
    (chain,) = build_chains(g.graph(g.sink("<br/>&", g.source("in"))))
    assert chain.description == "Source: in<br/>+- Sink: &lt;br/&gt;&amp;<br/>"


def test_chain_can_branch(g):
    a = g.step("a", g.source("in"))
    graph = g.graph(g.sink("one", g.step("b", a)), g.sink("two", a))
    assert names(graph) == ["Source: in -> a -> (b -> Sink: one, Sink: two)"]
    (chain,) = build_chains(graph)
    assert [operator.parent for operator in chain.operators] == [-1, 0, 1, 2, 1]
    assert chain.description == (
        "Source: in<br/>+- a<br/>   +- b<br/>      +- Sink: one<br/>   +- Sink: two<br/>"
    )


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ["Source: in -> a -> b -> Sink: out"]),
        ({"chaining": ChainingStrategy.NEVER}, ["Source: in", "a", "b -> Sink: out"]),
        ({"chaining": ChainingStrategy.HEAD}, ["Source: in", "a -> b -> Sink: out"]),
        (
            {"chaining": ChainingStrategy.HEAD_WITH_SOURCES},
            ["Source: in -> a -> b -> Sink: out"],
        ),
        ({"parallelism": 2}, ["Source: in", "a", "b -> Sink: out"]),
        ({"slot_sharing_group": "x"}, ["Source: in", "a -> b -> Sink: out"]),
    ],
)
def test_operator_settings_control_chaining(g, options, expected):
    graph = g.graph(g.sink("out", g.step("b", g.step("a", g.source("in"), **options))))
    assert names(graph) == expected


def test_head_with_sources_strategy_chains_an_operator_only_to_sources(g):
    a = g.step("a", g.source("in"))
    b = g.step("b", a, chaining=ChainingStrategy.HEAD_WITH_SOURCES)
    assert names(g.graph(b)) == ["Source: in -> a", "b"]


def test_key_by_or_a_two_input_operator_starts_a_new_chain(g):
    keyed = g.keyed("Sum", g.source("a"))
    joined = g.step("Co", keyed, g.source("b"))
    assert names(g.graph(g.sink("out", joined))) == [
        "Source: a",
        "Sum",
        "Source: b",
        "Co -> Sink: out",
    ]


def test_chaining_can_be_disabled(g):
    graph = g.graph(
        g.sink("out", g.source("in")), **{"pipeline_operator__chaining_enabled": "false"}
    )
    assert names(graph) == ["Source: in", "Sink: out"]
    assert is_chainable(graph.nodes[1].in_edges[0])


def test_chain_stores_the_origin_of_each_outgoing_edge_and_side_output(g):
    a = g.step("a", g.source("in"))
    late = g.sink("late", g.side("late", a))
    chains = build_chains(g.graph(g.keyed("Sum", a), late))
    assert [chain.name for chain in chains] == ["Source: in -> a -> Sink: late", "Sum"]
    assert chains[0].operators[2].parent_tag == "late"
    assert [(index, edge.target.name) for index, edge in chains[0].out_edges] == [(1, "Sum")]


def test_chain_depth_is_limited(g):
    end = g.source("in")
    for number in range(1, 2 * CHAIN_DEPTH_MAX):
        end = g.step(str(number), end)
    wide = [g.step("wide", end) for _ in range(CHAIN_DEPTH_MAX)]
    chains = build_chains(g.graph(*wide))
    assert [len(chain.operators) for chain in chains][:2] == [CHAIN_DEPTH_MAX] * 2
    assert len(chains) == 2 + CHAIN_DEPTH_MAX
    assert chains[0].name.count(" -> ") == CHAIN_DEPTH_MAX - 1
    assert chains[1].head.name == str(CHAIN_DEPTH_MAX)
