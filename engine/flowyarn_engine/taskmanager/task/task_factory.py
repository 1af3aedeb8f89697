"""Creation of a Task from a TaskDeployment.

The factory loads the serialized operators and partitioners (blobs), connects channels and sets up
operators.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from msgspec import structs

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.operator_specs import OperatorBlob
from flowyarn.datastream.transformations import PartitionerSpec
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import Clock
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.graph.job_graph_pb2 import JobEdge, OperatorDescriptor
from flowyarn_engine.graph.rehearsal import REHEARSED
from flowyarn_engine.network.channels import StoredChannel
from flowyarn_engine.network.connect import partitioner_spec
from flowyarn_engine.network.elements import InputGate, ResultPartition
from flowyarn_engine.network.result_partition import NO_TIMEOUT
from flowyarn_engine.operators.chain import Chain, PartitionBinding
from flowyarn_engine.operators.operator import OperatorContext, TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.shuffle.reader import ShuffleReader
from flowyarn_engine.taskmanager.shuffle.writer import create_writer
from flowyarn_engine.taskmanager.task.batch_size import BatchSize
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard
from flowyarn_engine.taskmanager.task.context import SlotServices, TaskMailbox, TaskOperatorContext
from flowyarn_engine.taskmanager.task.single_record_budget import SingleRecordBudget
from flowyarn_engine.taskmanager.task.task import Task

if TYPE_CHECKING:
    from flowyarn_engine.taskmanager.task.task_metrics import TaskMetricsReporter

#: The interval at which a slot reports metrics, in milliseconds. The web UI polls every few
#: seconds.
METRICS_INTERVAL_MS: Final = 500


class Channels(Protocol):
    """The part of the slot's DataPlane that tasks use."""

    def locate(self, message: pb.SlotAddresses) -> None:
        """Register the addresses of other slots that subtasks read from. Thread-safe."""
        ...

    def input_gate(
        self, deployment: pb.TaskDeployment, stored: Sequence[StoredChannel] = ()
    ) -> InputGate:
        """Return the gate that combines the subtask's input channels and the `stored` channels."""
        ...

    def input_period_ms(self, deployment: pb.TaskDeployment) -> int:
        """Return the longest flush period that the subtask's producers can have, or 0 for none."""
        ...

    def result_partitions(
        self,
        deployment: pb.TaskDeployment,
        specs: Mapping[int, PartitionerSpec],
        user_code: AbstractContextManager[None],
    ) -> Sequence[ResultPartition]:
        """Return one result partition for each of `deployment.partitions`, in order.

        Args:
            specs: The partitioners of the edges that have a blob, by edge index.
            user_code: The context manager that is entered when a partitioner calls user functions.
        """
        ...


def task_info(job: pb.JobInformation, deployment: pb.TaskDeployment) -> TaskInfo:
    """Return the `TaskInfo` of the subtask that a deployment describes."""
    vertex, attempt = deployment.vertex, deployment.attempt
    restored = TaskRestore.FromString(deployment.restore) if deployment.restore else None
    timed = restored if restored is not None and restored.HasField("watermark") else None
    return TaskInfo(
        job_id=job.job_id,
        job_name=job.name,
        vertex_id=vertex.id,
        vertex_name=vertex.name,
        subtask_index=attempt.subtask_index,
        parallelism=vertex.parallelism,
        max_parallelism=vertex.max_parallelism,
        attempt_number=attempt.attempt_number,
        attempt_id=attempt.id,
        has_run=attempt.has_run,
        function_failed=attempt.function_failed,
        checkpointed=deployment.HasField("checkpointing")
        and not deployment.checkpointing.on_demand,
        restored_checkpoint_id=None if restored is None else restored.checkpoint_id,
        restored_watermark=None if timed is None else timed.watermark,
        checkpoint_directory=deployment.checkpointing.directory,
        buffer_timeout_ms=_buffer_timeout_ms(job, deployment),
        is_staged=job.is_staged,
        stored_inputs=frozenset(source.input_index for source in deployment.shuffle_inputs)
        - {gate.input_index for gate in deployment.gates},
    )


def _buffer_timeout_ms(job: pb.JobInformation, deployment: pb.TaskDeployment) -> int:
    """Return the job's buffer timeout, or the shorter timeout of one of the task's outputs."""
    outputs = {partition.edge for partition in deployment.partitions}
    timeouts_ms = [edge.buffer_timeout_ms for edge in deployment.edges if edge.index in outputs]
    job_ms = Configuration(dict(job.configuration)).get(options.BUFFER_TIMEOUT).to_millis()
    return min([job_ms, *[timeout_ms for timeout_ms in timeouts_ms if timeout_ms != NO_TIMEOUT]])


class TaskFactory:
    """The factory for the tasks of one slot.

    Args:
        job: The job information that all tasks share.
        load_blob: Returns a blob of the job by its digest.
        channels: The slot's data plane.
        cached_files: The local paths of cached files, by name.
        clock: The time source.
        work_dir: The slot's private directory, or "" if it has none.
        job_dir: A local directory shared by the job's slots on this TaskManager, or "" if the slot
            runs in the user's own process.
        managed_memory_bytes: The memory that all batch SQL fragments of the slot share.
        local_state_dirs: The directories for local recovery. See `LocalState`.
    """

    metrics_interval_ms = METRICS_INTERVAL_MS

    def __init__(
        self,
        job: pb.JobInformation,
        load_blob: Callable[[str], bytes],
        channels: Channels,
        cached_files: Mapping[str, str],
        clock: Clock,
        work_dir: str = "",
        job_dir: str = "",
        managed_memory_bytes: int = 0,
        local_state_dirs: Sequence[str] = (),
    ) -> None:
        self.job = job
        self.job_dir = job_dir
        self.work_dir = work_dir
        self.configuration = dict(job.configuration)
        if rehearsal := self.configuration.get(REHEARSED):
            from flowyarn_engine.taskmanager.task.rehearsal import prepare_process

            prepare_process(rehearsal)
        self.batch = job.batch
        options_of_job = Configuration(self.configuration)
        self.managed_memory_bytes = managed_memory_bytes
        self.time_slice_ms = options_of_job.get(options.TIME_SLICE).to_seconds() * 1000
        self.keeps_failed_calls = options_of_job.get(options.KEEP_FAILED_CALLS)
        self._rows_max = options_of_job.get(options.BATCH_MAX_ROWS)
        self.cached_files = cached_files
        self._load_blob = load_blob
        self.channels = channels
        self._clock = clock
        self._local_state_dirs = local_state_dirs

    def create(
        self,
        deployment: pb.TaskDeployment,
        info: TaskInfo,
        services: SlotServices,
        mailbox: TaskMailbox,
        metrics: TaskMetricsReporter,
        guard: CancellationGuard,
        wake: Callable[[], None],
    ) -> Task:
        """Create a task that is connected and set up, but not yet open.

        Raises:
            Exception: Any error that user modules raise when unpickling imports them.
        """
        edges = {edge.index: edge for edge in deployment.edges}
        specs = self._specs(edges)
        writers = [
            create_writer(
                output, deployment.attempt, partitioner_spec(edges[output.edge], specs), guard
            )
            for output in deployment.shuffle_outputs
        ]
        partitions = [*self.channels.result_partitions(deployment, specs, guard), *writers]
        readers = list(map(ShuffleReader, deployment.shuffle_inputs))
        has_input = readers or deployment.gates
        gate = self.channels.input_gate(deployment, readers) if has_input else None
        if deployment.gates:
            info = structs.replace(info, input_period_ms=self.channels.input_period_ms(deployment))
        outputs = [edges[output.edge] for output in deployment.partitions]
        outputs += [edges[output.edge] for output in deployment.shuffle_outputs]
        bindings: list[PartitionBinding] = [
            (edge.source_operator, edge.source_tag, partition)
            for edge, partition in zip(outputs, partitions, strict=True)
        ]

        context_class: type[TaskOperatorContext] = TaskOperatorContext
        make_chain: Callable[..., Chain] = Chain
        if rehearsal_json := self.configuration.get(REHEARSED):
            from flowyarn_engine.taskmanager.task.rehearsal import RehearsedChain, RehearsedContext

            context_class, make_chain = (
                RehearsedContext,
                partial(RehearsedChain, rehearsal_json, info),
            )

        def make_context(descriptor: OperatorDescriptor, blob: OperatorBlob) -> OperatorContext:
            group = metrics.operator_group(descriptor.name)
            return context_class(
                services, info, descriptor.id, descriptor.name, blob, mailbox, group, guard
            )

        chain = make_chain(deployment.vertex, self._load_blob, make_context, bindings)
        for partition in partitions:
            partition.on_available(wake)
        if gate is not None:
            gate.on_available(wake)
        size = BatchSize(self._rows_max, self.time_slice_ms / 2000)
        restore = TaskRestore.FromString(deployment.restore) if deployment.restore else None
        budget = SingleRecordBudget.for_task(chain.operators.values(), self.batch)
        local = LocalState.of(self._local_state_dirs, deployment.checkpointing.directory)
        return Task(info, chain, gate, partitions, guard, self._clock, size, restore, budget, local)

    def _specs(self, edges: Mapping[int, JobEdge]) -> dict[int, PartitionerSpec]:
        return {
            index: cloudpickle_io.loads(self._load_blob(edge.partitioner_blob))
            for index, edge in edges.items()
            if edge.partitioner_blob
        }
