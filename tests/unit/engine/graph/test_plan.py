import json

from flowyarn_engine.graph.chaining import build_chains
from flowyarn_engine.graph.operator_ids import operator_ids
from flowyarn_engine.graph.plan import job_plan


def nodes(graph):
    return json.loads(graph.plan_json())["nodes"]


def summary(graph):
    return [
        (
            node["id"],
            node["pact"],
            node["type"],
            [
                (predecessor["id"], predecessor["ship_strategy"])
                for predecessor in node.get("predecessors", [])
            ],
        )
        for node in nodes(graph)
    ]


def test_plan_has_the_same_json_fields_as_in_flink(g):
    graph = g.graph(g.sink("Print", g.step("Map", g.source("in"), description="doubles")))
    assert nodes(graph)[:2] == [
        {
            "id": 1,
            "type": "Source: in",
            "pact": "Data Source",
            "contents": "Source: in",
            "parallelism": 1,
        },
        {
            "id": 2,
            "type": "Map",
            "pact": "Operator",
            "contents": "doubles",
            "parallelism": 1,
            "predecessors": [{"id": 1, "ship_strategy": "FORWARD", "side": "second"}],
        },
    ]


def test_plan_has_the_same_nodes_in_the_same_order_as_in_pyflink(g):
    a = g.source("a")
    first = g.sink("one", a)
    graph = g.graph(first, g.sink("two", g.keyed("Sum", a, parallelism=3)))
    assert summary(graph) == [
        (1, "Data Source", "Source: a", []),
        (2, "Operator", "_stream_key_by_map_operator", [(1, "FORWARD")]),
        (3, "Operator", "Sum", [(2, "HASH")]),
        (4, "Data Sink", "Sink: one", [(1, "FORWARD")]),
        (5, "Data Sink", "Sink: two", [(3, "REBALANCE")]),
    ]
    assert [node["parallelism"] for node in nodes(graph)][1:3] == [1, 3]


def test_plan_shows_the_pyflink_operator_that_drops_keys_before_a_union_of_keyed_streams(g):
    both = g.union(g.key_by(g.source("a")), g.key_by(g.source("b")))
    entries = summary(g.graph(g.sink("out", both)))
    values = [entry[0] for entry in entries if entry[2] == "_keyed_stream_values_operator"]
    assert len(values) == 2
    assert entries[-1][3] == [(value, "FORWARD") for value in values]


def test_plan_shows_shared_key_by_once(g):
    stream = g.key_by(g.source("a"))
    steps = [g.step(name, stream, keys=("k",)) for name in ("x", "y")]
    entries = summary(g.graph(*steps))
    assert [entry[2] for entry in entries].count("_stream_key_by_map_operator") == 1
    assert [entry[3] for entry in entries[2:]] == [[(2, "HASH")]] * 2


def test_plan_node_of_a_key_by_after_a_union_lists_all_union_inputs(g):
    keyed = g.keyed("Sum", g.union(g.source("a"), g.source("b")))
    entries = summary(g.graph(keyed))
    assert entries[2][3] == [(1, "FORWARD"), (2, "FORWARD")]
    assert entries[3][3] == [(3, "HASH")]


def test_rest_api_plan_has_one_node_per_chain(g):
    graph = g.graph(g.sink("Print", g.keyed("Sum", g.source("in"))))
    ids = operator_ids(graph)
    plan = job_plan("f" * 32, "job", False, build_chains(graph), ids)
    assert (plan["jid"], plan["name"], plan["type"]) == ("f" * 32, "job", "STREAMING")
    last, first = plan["nodes"]
    assert first["description"] == "Source: in<br/>"
    assert "inputs" not in first
    assert last["description"] == "Sum<br/>+- Sink: Print<br/>"
    assert last["inputs"] == [
        {"num": 0, "id": first["id"], "ship_strategy": "HASH", "exchange": "pipelined_bounded"}
    ]
