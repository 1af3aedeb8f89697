"""Deployment descriptors for the tasks of a batch job that runs in stages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from flowyarn_engine.graph.channels import channels_of, consumers_of
from flowyarn_engine.graph.job_graph_pb2 import BROADCAST, FORWARD, GLOBAL, RESCALE, JobEdge
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.scheduler import TaskDeploymentDescriptorFactory
from flowyarn_engine.jobmanager.jobmaster.stage_scheduler import StageScheduler
from flowyarn_engine.keys.groups import key_group_range
from flowyarn_engine.rpc import control_pb2 as pb

#: Small results are sent to the JobMaster, because a file on HDFS takes several requests.
#: Each consumer's deployment may contain all of them, so this limit applies to a whole edge.
INLINE_BYTES_PER_EDGE: Final = 1 << 20


class StageDeployments:
    """Describes the blocking edges of subtasks, in addition to their pipelined edges.

    A producer writes one subpartition for each consumer. If the number of consumers is not known
    yet, the producer writes one for each key group, and each consumer reads the range of its key
    groups. All inputs of a consumer are therefore divided alike.

    Args:
        run: Distinguishes the files from those of the job's other runs.
    """

    def __init__(self, executions: ExecutionGraph, scheduler: StageScheduler, run: str) -> None:
        self._executions = executions
        self._scheduler = scheduler
        self._run = run
        self._pipelined = TaskDeploymentDescriptorFactory(executions)

    def directory(self, edge: int) -> str:
        """Return the directory of an edge's shuffle files."""
        return f"{self._executions.graph.shuffle_directory}/{self._run}-{edge}"

    def of(self, subtask: ExecutionVertex) -> pb.TaskDeployment:
        """Return the descriptor of a subtask whose producers have all finished."""
        deployment = self._pipelined.of(subtask)
        vertex_id, index = subtask.vertex.id, subtask.subtask_index
        stage = self._scheduler.stages[self._scheduler.stage_of[vertex_id]].stage
        for edge in stage.inputs:
            if edge.target == vertex_id:
                deployment.shuffle_inputs.append(self._input(edge, index))
        for edge in stage.outputs:
            if edge.source == vertex_id:
                deployment.edges.append(edge)
                deployment.shuffle_outputs.append(self._output(edge, index))
        return deployment

    def _output(self, edge: JobEdge, producer: int) -> pb.ShuffleOutput:
        source, target = (self._executions.vertices[key] for key in (edge.source, edge.target))
        is_adaptive = self._scheduler.is_adaptive(edge.target)
        if edge.partitioner in (BROADCAST, GLOBAL, FORWARD):
            subpartitions = 1
        elif is_adaptive:
            subpartitions = target.job_vertex.max_parallelism
        else:
            is_pointwise = edge.partitioner == RESCALE
            consumers = consumers_of(producer, source.parallelism, target.parallelism, is_pointwise)
            subpartitions = len(consumers)
        return pb.ShuffleOutput(
            edge=edge.index,
            directory=self.directory(edge.index),
            subpartitions=subpartitions,
            key_groups=target.job_vertex.max_parallelism,
            inline_bytes_max=INLINE_BYTES_PER_EDGE // source.parallelism,
            is_adaptive=is_adaptive,
        )

    def _input(self, edge: JobEdge, consumer: int) -> pb.ShuffleInput:
        results = self._scheduler.results[edge.index]
        producers, subpartitions = self._share(edge, consumer, results)
        return pb.ShuffleInput(
            input_index=edge.target_input,
            directory=self.directory(edge.index),
            results=[results[producer] for producer in producers if results[producer].spills],
            first_subpartition=subpartitions.start,
            end_subpartition=subpartitions.stop,
        )

    def _share(
        self, edge: JobEdge, consumer: int, results: Mapping[int, pb.ShuffleResult]
    ) -> tuple[range, range]:
        """Return the producers that a consumer reads from, and the subpartitions in each."""
        target, producers = self._executions.vertices[edge.target], range(len(results))
        if edge.partitioner == FORWARD:
            return range(consumer, consumer + 1), range(1)
        if edge.partitioner == GLOBAL:
            return range(0) if consumer else producers, range(1)
        if edge.partitioner == BROADCAST:
            return producers, range(1)
        if self._scheduler.is_adaptive(edge.target):
            key_groups = target.job_vertex.max_parallelism
            return producers, key_group_range(consumer, key_groups, target.parallelism)
        if edge.partitioner == RESCALE:
            channels = channels_of(consumer, len(results), target.parallelism, pointwise=True)
            (first, channel), (last, _) = channels[0], channels[-1]
            return range(first, last + 1), range(channel, channel + 1)
        return producers, range(consumer, consumer + 1)
