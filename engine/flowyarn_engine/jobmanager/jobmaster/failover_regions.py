"""Failover regions: the connected parts of a job that restart together."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.channels import POINTWISE, consumers_of, producers_of
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey, slot_of, subtasks_of


def region_of(
    executions: ExecutionGraph, failed: Iterable[ExecutionVertex]
) -> list[ExecutionVertex] | None:
    """Return the failover region of the failed subtasks: all subtasks connected to them.

    The unit of restart is the slot, because a process that has run subtasks is not reused for
    others. Subtasks that share a slot therefore also count as connected.

    Returns:
        The subtasks to restart, or None if the whole job must restart.
    """
    if any(edge.partitioner not in POINTWISE for edge in executions.graph.edges):
        return None
    region_slots = {slot_of(subtask) for subtask in failed}
    unvisited = list(region_slots)
    while unvisited:
        slot = unvisited.pop()
        for edge in executions.graph.edges:
            for other in _connected_slots(executions, edge, slot):
                if other not in region_slots:
                    region_slots.add(other)
                    unvisited.append(other)
    region = [subtask for slot in sorted(region_slots) for subtask in subtasks_of(executions, slot)]
    total_subtasks = sum(vertex.parallelism for vertex in executions.vertices.values())
    return region if 0 < len(region) < total_subtasks else None


def _connected_slots(
    executions: ExecutionGraph, edge: graph_pb.JobEdge, slot: SlotKey
) -> Iterator[SlotKey]:
    """Yield the slots that exchange records with `slot` over a pointwise edge."""
    source, target = executions.vertices[edge.source], executions.vertices[edge.target]
    widths = source.parallelism, target.parallelism
    for vertex, peer, peers_of in (
        (source, target, consumers_of),
        (target, source, producers_of),
    ):
        if vertex.job_vertex.slot_sharing_group == slot.group and slot.index < vertex.parallelism:
            for index in peers_of(slot.index, *widths, pointwise=True):
                yield SlotKey(peer.job_vertex.slot_sharing_group, index)
