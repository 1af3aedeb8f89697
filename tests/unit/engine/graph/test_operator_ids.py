import pytest

from flowyarn.datastream.operator_specs import CollectSpec
from flowyarn.errors import ProgramError
from flowyarn_engine.graph.operator_ids import operator_ids


def ids_by_name(graph):
    ids = operator_ids(graph)
    return {node.name: ids[node.id] for node in graph.nodes}


def test_unchained_source_has_the_same_operator_id_as_in_flink(g):
    graph = g.graph(g.keyed("Sum", g.source("in")))
    assert ids_by_name(graph)["Source: in"] == "bc764cd8ddf7a0cff126f51c16239658"


def test_ids_are_independent_of_parallelism_and_chaining(g):
    def job_ids(parallelism=None, **configuration):
        ends = g.step("b", g.step("a", g.source("in")), parallelism=parallelism)
        graph = g.graph(g.sink("out", g.keyed("Sum", ends)), **configuration)
        return ids_by_name(graph)

    ids = job_ids()
    assert len(set(ids.values())) == 5
    assert job_ids(parallelism=3) == ids, "b is not chained to another operator"
    assert job_ids(pipeline_operator__chaining="false") == ids
    assert job_ids(parallelism_default="2") == ids


def test_generated_operator_ids_are_determined_by_the_graph_structure(g):
    def job_ids(*steps):
        end = g.source("in")
        for name in steps:
            end = g.step(name, end)
        return ids_by_name(g.graph(g.sink("out", end)))

    assert job_ids("a", "b") == job_ids("a", "b")
    assert job_ids("a", "b")["Sink: out"] != job_ids("a")["Sink: out"]


def test_uid_determines_the_id_regardless_of_the_graph(g):
    first = ids_by_name(g.graph(g.sink("out", g.source("in"), uid="mine")))
    other = ids_by_name(g.graph(g.sink("out", g.keyed("Sum", g.source("in")), uid="mine")))
    assert first["Sink: out"] == other["Sink: out"]
    assert len(first["Sink: out"]) == 32


def test_uid_hash_is_used_as_the_id(g):
    uid_hash = "AB" * 16
    graph = g.graph(g.sink("out", g.source("in"), uid_hash=uid_hash))
    assert ids_by_name(graph)["Sink: out"] == uid_hash.lower()


def test_duplicate_uid_error_names_both_operators(g):
    graph = g.graph(g.sink("out", g.source("in", uid="x"), uid="x"))
    with pytest.raises(ProgramError, match='"x" is used by two') as caught:
        operator_ids(graph)
    assert "Source: in" in caught.value.detail and "Sink: out" in caught.value.detail


def test_invalid_uid_hash_is_rejected(g):
    graph = g.graph(g.sink("out", g.source("in"), uid_hash="xyz"))
    with pytest.raises(ProgramError, match="not 32 hexadecimal digits"):
        operator_ids(graph)


def test_ids_are_unique_with_input_branches_of_different_lengths(g):
    a = g.source("a")
    long = g.step("long2", g.step("long1", g.source("b")))
    graph = g.graph(g.sink("out", g.step("Co", a, long)))
    assert len(set(ids_by_name(graph).values())) == len(graph.nodes)


def test_uids_are_required_when_auto_generation_is_disabled(g):
    def ids(*ends):
        return operator_ids(g.graph(*ends, pipeline_auto__generate__uids="false"))

    source = g.source("in", uid="in")
    assert len(ids(g.sink("out", source, uid_hash="ab" * 16))) == 2
    assert len(ids(g.step("Collect", source, spec=CollectSpec()))) == 2, "collect needs no uid"
    with pytest.raises(ProgramError, match='"Map" has no uid') as caught:
        ids(g.sink("out", g.step("Map", source)))
    assert "these operators have no uid: Map, Sink: out" in str(caught.value)
