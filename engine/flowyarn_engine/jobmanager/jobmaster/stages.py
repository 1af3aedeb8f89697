"""Division of a batch job into stages, which exchange records through shuffle files.

A *stage* is a set of vertices that are connected by pipelined edges. Only forward edges are
pipelined, so subtask i of all vertices of a stage forms a *task* that fits into one slot. All other
edges are *blocking*: their consumer starts when their producer's stage has finished.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from graphlib import TopologicalSorter

from msgspec import Struct

from flowyarn_engine.graph.job_graph_pb2 import FORWARD, JobEdge, JobGraph


class Stage(Struct, frozen=True):
    """The vertices that run together.

    Attributes:
        vertex_ids: The vertices, producers before consumers.
        inputs, outputs: The blocking edges that end and begin in the stage.
    """

    vertex_ids: tuple[str, ...]
    inputs: tuple[JobEdge, ...]
    outputs: tuple[JobEdge, ...]


def mark_blocking_edges(graph: JobGraph) -> None:
    """Set `blocking` on each edge, and leave as many forward edges pipelined as possible.

    A forward edge must block if its consumer also depends on its producer through a blocking edge.
    Here, C needs all of B and therefore all of A, so C cannot run together with A:

        A --forward--------------> C
        A --hash--> B --broadcast--^
    """
    groups = {vertex.id: vertex.slot_sharing_group for vertex in graph.vertices}
    for edge in graph.edges:
        edge.blocking = edge.partitioner != FORWARD or groups[edge.source] != groups[edge.target]
    stage_of = {vertex.id: vertex.id for vertex in graph.vertices}
    for edge in graph.edges:
        source, target = stage_of[edge.source], stage_of[edge.target]
        if source != target and not _must_wait(graph.edges, stage_of, source, target):
            stage_of = {key: source if old == target else old for key, old in stage_of.items()}
    for edge in graph.edges:
        edge.blocking = stage_of[edge.source] != stage_of[edge.target]


def _must_wait(
    edges: Iterable[JobEdge], stage_of: Mapping[str, str], source: str, target: str
) -> bool:
    """Return whether a path between two stages has a blocking edge or passes a third stage."""
    successors: dict[str, set[str]] = {}
    for edge in edges:
        pair = stage_of[edge.source], stage_of[edge.target]
        if edge.blocking or pair != (source, target):
            successors.setdefault(pair[0], set()).add(pair[1])
    reached, unvisited = {source}, [source]
    while unvisited:
        new = successors.get(unvisited.pop(), set()) - reached
        reached |= new
        unvisited += new
    return target in reached


def stages_of(graph: JobGraph) -> list[Stage]:
    """Return the stages of a graph whose blocking edges are marked, producers before consumers."""
    members = connected_vertices(graph, [edge for edge in graph.edges if not edge.blocking])
    blocking = [edge for edge in graph.edges if edge.blocking]
    order = TopologicalSorter(dict.fromkeys(members.values(), ()))
    for edge in blocking:
        order.add(members[edge.target], members[edge.source])
    return [
        Stage(
            vertex_ids,
            tuple(edge for edge in blocking if edge.target in vertex_ids),
            tuple(edge for edge in blocking if edge.source in vertex_ids),
        )
        for vertex_ids in order.static_order()
    ]


def connected_vertices(graph: JobGraph, edges: Iterable[JobEdge]) -> dict[str, tuple[str, ...]]:
    """Return for each vertex all vertices that `edges` connect it to, in the graph's order."""
    positions = {vertex.id: position for position, vertex in enumerate(graph.vertices)}
    members: dict[str, tuple[str, ...]] = {vertex_id: (vertex_id,) for vertex_id in positions}
    for edge in edges:
        merged = {*members[edge.source], *members[edge.target]}
        members.update(dict.fromkeys(merged, tuple(sorted(merged, key=positions.__getitem__))))
    return members
