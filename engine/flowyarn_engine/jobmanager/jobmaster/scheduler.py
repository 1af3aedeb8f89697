"""Which subtask goes into which slot, and what it needs to know to run there.

Plain functions of the JobGraph: no state, no time. A slot holds subtask i of each vertex of its
slot sharing group that has one, so a group needs as many slots as its widest vertex has subtasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType

from msgspec import Struct

from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.channels import POINTWISE, consumers_of, producers_of
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.rpc import control_pb2 as pb


class SlotKey(Struct, frozen=True, order=True):
    """A slot that a job needs: the `index`-th one of a slot sharing group."""

    group: str
    index: int


def slot_of(subtask: ExecutionVertex) -> SlotKey:
    """The slot that a subtask runs in."""
    return SlotKey(subtask.vertex.job_vertex.slot_sharing_group, subtask.subtask_index)


def subtasks_of(executions: ExecutionGraph, slot: SlotKey) -> list[ExecutionVertex]:
    """The subtasks that run in a slot."""
    return [
        vertex.subtasks[slot.index]
        for vertex in executions.vertices.values()
        if vertex.job_vertex.slot_sharing_group == slot.group and slot.index < vertex.parallelism
    ]


def required_slots(
    graph: graph_pb.JobGraph, parallelism: Mapping[str, int] = MappingProxyType({})
) -> list[SlotKey]:
    """All slots that a job needs, in a fixed order.

    Args:
        graph: the job.
        parallelism: of vertices that are to have another one, by id.
    """
    widest: dict[str, int] = {}
    for vertex in graph.vertices:
        group = vertex.slot_sharing_group
        wide = parallelism.get(vertex.id, vertex.parallelism)
        widest[group] = max(widest.get(group, 0), wide)
    return [SlotKey(group, index) for group, width in widest.items() for index in range(width)]


class TaskDeploymentDescriptorFactory:
    """Builds the descriptors that tasks are deployed with.

    Args:
        graph: the job's executions; the current attempts are wired to each other.
    """

    def __init__(self, graph: ExecutionGraph) -> None:
        self._executions = graph
        edges = graph.graph.edges
        self._in = {v: [e for e in edges if e.target == v] for v in graph.vertices}
        self._out = {v: [e for e in edges if e.source == v] for v in graph.vertices}
        #: Whether some subtask reads from all subtasks of another vertex.
        self.exchanges = any(edge.partitioner not in POINTWISE for edge in edges)

    def of(self, subtask: ExecutionVertex) -> pb.TaskDeployment:
        """What a slot must know to run the current attempt of a subtask.

        Its length does not depend on how many producers or consumers there are.
        """
        inputs, outputs = self._in[subtask.vertex.id], self._out[subtask.vertex.id]
        return pb.TaskDeployment(
            attempt=subtask.current.attempt,
            vertex=subtask.vertex.job_vertex,
            edges=[*inputs, *(edge for edge in outputs if edge not in inputs)],
            gates=[self._gate(edge) for edge in inputs],
            partitions=[self._partition(subtask, edge) for edge in outputs],
        )

    def read_by(self, subtasks: Iterable[ExecutionVertex]) -> set[SlotKey]:
        """The other slots from which subtasks read, over edges that join them with a few."""
        slots: set[SlotKey] = set()
        for subtask in subtasks:
            own = slot_of(subtask)
            for edge in self._in[subtask.vertex.id]:
                if edge.partitioner not in POINTWISE:
                    continue
                source = self._executions.vertices[edge.source]
                width = subtask.vertex.parallelism
                read = producers_of(own.index, source.parallelism, width, pointwise=True)
                slots |= {slot_of(source.subtasks[index]) for index in read} - {own}
        return slots

    def _gate(self, edge: graph_pb.JobEdge) -> pb.InputGate:
        source = self._executions.vertices[edge.source]
        return pb.InputGate(
            edge=edge.index,
            input_index=edge.target_input,
            producer_parallelism=source.parallelism,
            producer_group=source.job_vertex.slot_sharing_group,
        )

    def _partition(self, subtask: ExecutionVertex, edge: graph_pb.JobEdge) -> pb.ResultPartition:
        target = self._executions.vertices[edge.target]
        consumers = consumers_of(
            subtask.subtask_index,
            subtask.vertex.parallelism,
            target.parallelism,
            edge.partitioner in POINTWISE,
        )
        return pb.ResultPartition(
            edge=edge.index,
            num_channels=len(consumers),
            consumer_parallelism=target.parallelism,
            consumer_max_parallelism=target.job_vertex.max_parallelism,
        )
