"""The parallelism of stages in a batch job without a configured parallelism.

The rules follow Flink's adaptive batch scheduler (FLIP-187 and FLIP-379). Vertices that are
connected by forward edges form a *forward group*, which has one parallelism. A group with a source
gets its parallelism when the job is submitted. Any other group without an explicit parallelism is
*adaptive*, and gets its parallelism when its first stage has all of its input.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from flowyarn_engine.graph.job_graph_pb2 import FORWARD, JobGraph, JobVertex
from flowyarn_engine.jobmanager.jobmaster.stages import connected_vertices


class AutoParallelism(Struct, frozen=True):
    """The options under `execution.batch.adaptive.auto-parallelism`.

    Attributes:
        minimum, maximum: The limits for stages without a source.
        task_bytes: The input size per task.
        source_maximum: The limit for sources of known size.
        unknown_source: The parallelism of sources of unknown size.
    """

    minimum: int = 1
    maximum: int = 128
    task_bytes: int = 16 << 20
    source_maximum: int = 128
    unknown_source: int = 1

    def of_stage(self, partitioned_bytes: int, broadcast_bytes: int) -> int:
        """Return the parallelism for the given input.

        Every task reads all broadcast data, which may use up to half of a task's volume.

        >>> AutoParallelism(task_bytes=100).of_stage(partitioned_bytes=1000, broadcast_bytes=20)
        13
        """
        task_bytes = self.task_bytes - min(broadcast_bytes, self.task_bytes // 2)
        return min(max(-(-partitioned_bytes // task_bytes), self.minimum), self.maximum)

    def of_source(self, source: JobVertex) -> int:
        """Return the parallelism of a source vertex."""
        if not source.HasField("input_bytes"):
            return self.unknown_source
        return min(max(-(-source.input_bytes // self.task_bytes), 1), self.source_maximum)


def set_initial_parallelism(graph: JobGraph, rules: AutoParallelism) -> None:
    """Set the parallelism of the groups with sources, and provide enough key groups for all."""
    for group in _automatic_groups(graph):
        parallelism = max([rules.of_source(v) for v in group if v.is_source], default=1)
        for vertex in group:
            if not vertex.max_parallelism_set:
                vertex.max_parallelism = max(vertex.max_parallelism, rules.maximum, parallelism)
        parallelism = limited(parallelism, group)
        for vertex in group:
            vertex.parallelism = parallelism


def adaptive_groups(graph: JobGraph) -> dict[str, Sequence[JobVertex]]:
    """Return the forward group of each adaptive vertex, by vertex ID."""
    groups = [group for group in _automatic_groups(graph) if not any(v.is_source for v in group)]
    return {vertex.id: group for group in groups for vertex in group}


def limited(parallelism: int, group: Sequence[JobVertex]) -> int:
    """Return a parallelism that exceeds no vertex's number of key groups."""
    return min(parallelism, *(vertex.max_parallelism for vertex in group))


def _automatic_groups(graph: JobGraph) -> Iterator[list[JobVertex]]:
    if not graph.auto_parallelism:
        return
    vertices = {vertex.id: vertex for vertex in graph.vertices}
    forward = [edge for edge in graph.edges if edge.partitioner == FORWARD]
    for vertex_ids in dict.fromkeys(connected_vertices(graph, forward).values()):
        group = [vertices[vertex_id] for vertex_id in vertex_ids]
        if not any(vertex.parallelism_set for vertex in group):
            yield group
