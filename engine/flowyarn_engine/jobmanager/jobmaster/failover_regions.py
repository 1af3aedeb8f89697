"""Which part of a job is connected: what has to restart when some of it fails."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.channels import POINTWISE, consumers_of, producers_of
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey, slot_of, subtasks_of


def region_of(
    executions: ExecutionGraph, failed: Iterable[ExecutionVertex]
) -> list[ExecutionVertex] | None:
    """What has to restart with subtasks that failed: all that is connected with them.

    Slots are restarted, not subtasks: a process that has run some begins no others. So what shares
    a slot is connected too.

    Returns:
        None: the whole job.
    """
    if any(edge.partitioner not in POINTWISE for edge in executions.graph.edges):
        return None
    found = {slot_of(subtask) for subtask in failed}
    waiting = list(found)
    while waiting:
        slot = waiting.pop()
        for edge in executions.graph.edges:
            for other in _joined(executions, edge, slot):
                if other not in found:
                    found.add(other)
                    waiting.append(other)
    region = [one for slot in sorted(found) for one in subtasks_of(executions, slot)]
    everything = sum(vertex.parallelism for vertex in executions.vertices.values())
    return region if 0 < len(region) < everything else None


def _joined(executions: ExecutionGraph, edge: graph_pb.JobEdge, slot: SlotKey) -> Iterator[SlotKey]:
    """The slots with which a slot exchanges records over a pointwise edge."""
    source, target = executions.vertices[edge.source], executions.vertices[edge.target]
    widths = source.parallelism, target.parallelism
    for vertex, peer, peers_of in (
        (source, target, consumers_of),
        (target, source, producers_of),
    ):
        if vertex.job_vertex.slot_sharing_group == slot.group and slot.index < vertex.parallelism:
            for index in peers_of(slot.index, *widths, pointwise=True):
                yield SlotKey(peer.job_vertex.slot_sharing_group, index)
