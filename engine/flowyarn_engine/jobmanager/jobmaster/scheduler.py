"""Assignment of subtasks to slots, and creation of their deployment descriptors.

The results depend only on the JobGraph, not on state or time. Slot i of a slot sharing group holds
subtask i of every vertex in the group that has such a subtask. The number of slots that a group
needs is therefore the highest parallelism among its vertices.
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
    """Identifies a required slot by its slot sharing group and its index in that group."""

    group: str
    index: int


def slot_of(subtask: ExecutionVertex) -> SlotKey:
    """Return the slot that a subtask runs in."""
    return SlotKey(subtask.vertex.job_vertex.slot_sharing_group, subtask.subtask_index)


def subtasks_of(executions: ExecutionGraph, slot: SlotKey) -> list[ExecutionVertex]:
    """Return the subtasks that run in a slot."""
    return [
        vertex.subtasks[slot.index]
        for vertex in executions.vertices.values()
        if vertex.job_vertex.slot_sharing_group == slot.group and slot.index < vertex.parallelism
    ]


def required_slots(
    graph: graph_pb.JobGraph, parallelism: Mapping[str, int] = MappingProxyType({})
) -> list[SlotKey]:
    """Return all slots that a job needs, in a deterministic order.

    Args:
        graph: The job graph.
        parallelism: Parallelism overrides by vertex ID.
    """
    group_sizes: dict[str, int] = {}
    for vertex in graph.vertices:
        group = vertex.slot_sharing_group
        vertex_parallelism = parallelism.get(vertex.id, vertex.parallelism)
        group_sizes[group] = max(group_sizes.get(group, 0), vertex_parallelism)
    return [SlotKey(group, index) for group, width in group_sizes.items() for index in range(width)]


class TaskDeploymentDescriptorFactory:
    """Builds task deployment descriptors with the pipelined edges of a job.

    Args:
        graph: The job's execution graph. The descriptors connect its current attempts.
    """

    def __init__(self, graph: ExecutionGraph) -> None:
        self._executions = graph
        edges = [edge for edge in graph.graph.edges if not edge.blocking]
        self._in: dict[str, list[graph_pb.JobEdge]] = {vertex: [] for vertex in graph.vertices}
        self._out: dict[str, list[graph_pb.JobEdge]] = {vertex: [] for vertex in graph.vertices}
        for edge in edges:
            self._in[edge.target].append(edge)
            self._out[edge.source].append(edge)
        #: Whether the job has an all-to-all edge.
        self.exchanges = any(edge.partitioner not in POINTWISE for edge in edges)

    def of(self, subtask: ExecutionVertex) -> pb.TaskDeployment:
        """Return the deployment descriptor for the current attempt of a subtask.

        The descriptor's size is independent of the number of producers and consumers.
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
        """Return the slots that `subtasks` read from over pointwise edges.

        Reads within a subtask's own slot are excluded.
        """
        slots: set[SlotKey] = set()
        for subtask in subtasks:
            consumer_slot = slot_of(subtask)
            for edge in self._in[subtask.vertex.id]:
                if edge.partitioner not in POINTWISE:
                    continue
                source = self._executions.vertices[edge.source]
                parallelism = subtask.vertex.parallelism
                producers = producers_of(
                    consumer_slot.index, source.parallelism, parallelism, pointwise=True
                )
                slots |= {slot_of(source.subtasks[index]) for index in producers} - {consumer_slot}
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
