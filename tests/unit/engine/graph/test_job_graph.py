import hashlib
import json
import pickle
import subprocess
import sys
import threading

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.operator_specs import (
    CollectSpec,
    Conversion,
    MapSpec,
    OperatorBlob,
    SinkSpec,
)
from flowyarn.errors import ProgramError, SerializationError
from flowyarn.io.text_sinks import CsvFileSink, TextFileSink
from flowyarn_engine.graph import build_job_graph
from flowyarn_engine.graph import job_graph_pb2 as pb

JOB_ID = "0123456789abcdef" * 2


def build(g, *sinks, **configuration):
    return build_job_graph(g.graph(*sinks, **configuration), job_id=JOB_ID)


def double(value):
    return 2 * value


def test_default_parallelism_is_not_flagged_as_explicitly_set(g):
    (vertex,) = build(g, g.sink("out", g.source("in"))).graph.vertices
    assert not vertex.parallelism_set


def test_chains_become_vertices_and_exchanges_become_edges(g):
    doubled = g.step("Double", g.source("in", parallelism=1), spec=MapSpec(function=double))
    counted = g.keyed("Count", doubled, parallelism=2, max_parallelism=16)
    job = build(g, g.sink("out", counted, parallelism=2)).graph
    first, second = job.vertices
    assert (first.name, first.parallelism, first.is_source, first.is_sink) == (
        "Source: in -> Double",
        1,
        True,
        False,
    )
    assert (second.name, second.parallelism, second.max_parallelism) == (
        "Count -> Sink: out",
        2,
        16,
    )
    assert not second.is_source and second.is_sink
    assert first.max_parallelism == 128
    assert first.parallelism_set and second.parallelism_set
    assert second.max_parallelism_set and not first.max_parallelism_set
    assert [operator.kind for operator in first.operators] == ["SourceSpec", "MapSpec"]
    assert [operator.has_coordinator for operator in first.operators] == [True, False]
    assert first.id == first.operators[0].id
    (edge,) = job.edges
    assert (edge.source, edge.source_operator, edge.target) == (first.id, 1, second.id)
    assert edge.partitioner == pb.HASH
    assert edge.buffer_timeout_ms == 100


def test_job_graph_lists_every_blob_by_its_sha256_digest(g):
    job = build(g, g.sink("out", g.keyed("Count", g.source("in", output_type=Types.LONG()))))
    assert list(job.graph.blobs) == sorted(job.blobs)
    for digest, data in job.blobs.items():
        assert hashlib.sha256(data).hexdigest() == digest
    edge = job.graph.edges[0]
    assert pickle.loads(job.blobs[edge.type_blob]) == Types.LONG()
    assert pickle.loads(job.blobs[edge.partitioner_blob]).key.fields == (0,)


def test_operator_blob_contains_input_and_output_types(g):
    source = g.source("in", output_type=Types.STRING())
    split = g.step("Split", g.partition("SHUFFLE", source), output_type=Types.INT(), declared=True)
    late = g.sink("late", g.side("late", split, Types.LONG()))
    job = build(g, late, g.sink("out", split))
    operators = {
        operator.name: operator for vertex in job.graph.vertices for operator in vertex.operators
    }
    blob = pickle.loads(job.blobs[operators["Split"].blob])
    assert isinstance(blob, OperatorBlob)
    assert blob.input_types == (Types.STRING(),)
    assert blob.output_type == Types.INT() and blob.declared_by == ""
    assert blob.conversions == {"": Conversion.ALWAYS, "late": Conversion.ALWAYS}
    assert blob.side_output_types == {"late": Types.LONG()}
    assert pickle.loads(job.blobs[operators["Sink: late"].blob]).input_types == (Types.LONG(),)
    assert operators["Sink: late"].parent_tag == "late"


def test_built_job_maps_each_collect_sink_to_its_operator_id(g):
    sink = g.step("Collect", g.source("in"), spec=CollectSpec(), uid_hash="ab" * 16)
    assert build(g, sink).collect_ids == {sink.id: "ab" * 16}


def test_job_graph_contains_rest_plan_json(g):
    job = build(g, g.sink("out", g.source("in"))).graph
    plan = json.loads(job.plan_json)
    assert plan["jid"] == JOB_ID
    assert [node["id"] for node in plan["nodes"]] == [job.vertices[0].id]


def test_serialization_error_names_operator_and_captured_variable(g):
    lock = threading.Lock()
    spec = MapSpec(function=lambda value: (lock, value))
    with pytest.raises(SerializationError) as caught:
        build(g, g.sink("out", g.step("Guard", g.source("in"), spec=spec)))
    text = str(caught.value)
    assert '"Guard"' in text and "lock" in text and "referenced through" in text


def test_two_sinks_with_same_path_are_rejected(g, tmp_path):
    def written(name, sink):
        return g.sink(name, g.source(f"source of {name}"), spec=SinkSpec(sink=sink))

    path = str(tmp_path / "out")
    with pytest.raises(ProgramError, match=f"two sinks write to {path}") as caught:
        build(g, written("one", TextFileSink(path)), written("two", CsvFileSink(path, True)))
    assert '"Sink: one" and "Sink: two"' in str(caught.value)


def test_graph_package_does_not_import_pyarrow_or_grpc():
    program = (
        "import sys, flowyarn_engine.graph as graph; graph.build_job_graph; "
        "sys.exit('pyarrow' in sys.modules or 'grpc' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def pipelines(g, *sinks):
    """Return the vertex names grouped by pipeline, whose vertices share a thread."""
    together = {}
    for vertex in build(g, *sinks).graph.vertices:
        together.setdefault(vertex.pipeline, []).append(vertex.operators[0].name)
    return list(together.values())


def test_vertices_of_a_linear_graph_share_one_thread(g):
    counted = g.keyed("Count", g.keyed("Sum", g.source("in")))
    assert pipelines(g, g.sink("out", counted)) == [["Source: in", "Sum", "Count"]]


def test_vertices_after_a_fan_out_or_fan_in_run_in_separate_threads(g):
    source = g.source("in")
    left, right = g.keyed("Left", source), g.keyed("Right", source)
    both = g.keyed("Both", g.union(left, right))
    assert pipelines(g, g.sink("out", g.keyed("Last", both))) == [
        ["Source: in"],
        ["Left"],
        ["Right"],
        ["Both", "Last"],
    ]


def test_disconnected_branches_run_in_separate_threads(g):
    sinks = [g.sink(f"to {n}", g.keyed(f"Count {n}", g.source(f"in {n}"))) for n in range(2)]
    assert pipelines(g, *sinks) == [
        ["Source: in 0", "Count 0"],
        ["Source: in 1", "Count 1"],
    ]
