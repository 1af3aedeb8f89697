"""Builds JobGraphs from a one-line notation, such as `source*2 -HASH-> sum*2@other`."""

from __future__ import annotations

from flowyarn_engine.graph import job_graph_pb2 as graph_pb

_KINDS = {"collect": "CollectSpec", "commit": "SinkSpec"}


def vertex_id(name: str) -> str:
    """Return the hex-encoded name as the vertex ID, so that test failures can be decoded."""
    return name.encode().hex().ljust(32, "0")[:32]


def graph(text: str, job_id: str = "1" * 32) -> graph_pb.JobGraph:
    """Build a JobGraph from its one-line notation.

    A vertex is written as `name*parallelism`. Append `!` to add a coordinator, then `@group` to set
    the slot sharing group. An edge is written as `-PARTITIONER->`.
    """
    job = graph_pb.JobGraph(format_version=1, job_id=job_id, name="job")
    previous, partitioner = None, None
    for word in text.split():
        if word.startswith("-"):
            partitioner = graph_pb.Partitioner.Value(word.strip("->"))
            continue
        rest, _, group = word.partition("@")
        name, _, parallelism = rest.rstrip("!").partition("*")
        operator = graph_pb.OperatorDescriptor(
            id=vertex_id(name),
            name=name,
            kind=_KINDS.get(name, "MapSpec"),
            has_coordinator=rest.endswith("!"),
        )
        job.vertices.add(
            id=vertex_id(name),
            name=name,
            operators=[operator],
            parallelism=int(parallelism or 1),
            max_parallelism=128,
            slot_sharing_group=group or "default",
            is_source=previous is None or partitioner is None,
        )
        if partitioner is not None:
            job.edges.add(
                index=len(job.edges),
                source=previous,
                target=vertex_id(name),
                partitioner=partitioner,
            )
        previous, partitioner = vertex_id(name), None
    return job
