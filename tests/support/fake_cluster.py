"""The real JobManager core with stub TaskManagers, without processes, sockets or waits.

It measures the load that a job of any size puts on the JobManager. As in production, outgoing
messages are serialized and replies are parsed from bytes.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator

from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint import messages as checkpointing
from flowyarn_engine.checkpoint import metadata, task_state_pb2
from flowyarn_engine.checkpoint.coordinator import CHECKPOINT_TIMER, CheckpointSettings
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jobs
from flowyarn_engine.jobmanager.jobmaster import storage_messages as storing
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.job_master import (
    DEPLOYMENT_TIMER,
    RESTART_TIMER,
    JobMaster,
)
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import FixedDelay
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer

CHECKPOINTS = JobCheckpointSettings(
    schedule=CheckpointSettings(interval_ms=10_000),
    exactly_once=True,
    directory="/checkpoints/job",
    parent="",
    shared=True,
    inline_bytes_max=20_480,
    retained=1,
    history_size=10,
    retention=ExternalizedCheckpointRetention.DELETE_ON_CANCELLATION,
    savepoint="",
)
#: A realistically long YARN container directory.
_DIRECTORY = "/data/yarn/local/usercache/user/appcache/application_1700000000000_0001"


def line_of(
    vertices: int, parallelism: int, partitioner: str = "HASH", job_id: str = "1" * 32
) -> graph_pb.JobGraph:
    """Return a job graph that is a linear chain of `vertices` vertices."""
    job = graph_pb.JobGraph(format_version=1, job_id=job_id, name="job")
    for number in range(vertices):
        operator = graph_pb.OperatorDescriptor(
            id=f"{number + 1:032x}", name=f"operator {number}", kind="MapSpec", parent=-1
        )
        job.vertices.add(
            id=f"{number + 101:032x}",
            name=f"vertex {number}",
            parallelism=parallelism,
            max_parallelism=max(128, 2 * parallelism),
            slot_sharing_group="default",
            is_source=number == 0,
            operators=[operator],
        )
    for number in range(vertices - 1):
        job.edges.add(
            index=number,
            source=job.vertices[number].id,
            target=job.vertices[number + 1].id,
            partitioner=graph_pb.Partitioner.Value(partitioner),
        )
    return job


class FakeCluster:
    """A JobManager with a configurable number of stub TaskManagers.

    Args:
        task_managers: The number of TaskManagers.
        slots: The number of slots per TaskManager.

    Attributes:
        bytes_sent: The number of bytes sent to TaskManagers.
        messages_sent: The number of messages sent to TaskManagers.
        longest_s: The CPU time in seconds of the slowest event, including its commands. The
            JobManager handles no other event during that time.
    """

    def __init__(self, task_managers: int, slots: int) -> None:
        self.plane = cp.ControlPlane(
            cp.Settings(), "e" * 8, lambda graph: FixedDelay(10, 1_000), lambda graph: CHECKPOINTS
        )
        self.bytes_sent = 0
        self.messages_sent = 0
        self.longest_s = 0.0
        self._now_ms = 1_700_000_000_000
        self._events: deque[cp.Event] = deque()
        self._answers: deque[tuple[int, bytes]] = deque()
        self._processes = 0
        self._checkpoint_id = 0
        #: The tasks of each slot: attempts and their operator IDs, by attempt ID.
        self._tasks: dict[str, dict[str, tuple[pb.ExecutionAttempt, list[str]]]] = {}
        self._job_of: dict[str, str] = {}
        for number in range(1, task_managers + 1):
            info = pb.TaskManagerInfo(
                resource_id=_container(number), host=f"worker{number}.example.com", slots=slots
            )
            self._say(number, pb.ToJobManager(register=pb.Register(info=info)))
        self.settle()

    def submit(self, graph: graph_pb.JobGraph) -> JobMaster:
        """Submit a job. Its slot offers are still in flight when this method returns."""
        self._post(cp.SubmitJob(graph, self._now_ms))
        master = self.plane.dispatcher.job(graph.job_id)
        assert master is not None
        return master

    def settle(self) -> None:
        """Deliver all in-flight messages, including the messages that they trigger."""
        while self._answers:
            connection, data = self._answers.popleft()
            message = pb.ToJobManager.FromString(data)
            self._post(cp.Received(connection, message, self._now_ms))

    def take_checkpoint(self, master: JobMaster) -> None:
        """Trigger the next periodic checkpoint and run until it completes."""
        self._now_ms += 10_000
        self._post(cp.TimerFired((CHECKPOINT_TIMER, master.job_id), self._now_ms))
        self.settle()

    def fail(self, master: JobMaster, attempt: pb.ExecutionAttempt) -> None:
        """Fail a task and run until the job has restarted and all tasks are running."""
        subtask = master.executions.current(attempt.id)
        assert subtask is not None, "the attempt must be running"
        connection = self.plane.connected(subtask.current.resource_id)
        assert connection is not None
        reason = pb.Failure(error_class="ValueError", message="error in user code")
        self._state(connection, subtask.current.allocation_id, attempt, pb.FAILED, reason)
        self.settle()
        self._now_ms += 1_000
        self._post(cp.TimerFired((RESTART_TIMER, master.job_id), self._now_ms))
        self.settle()

    def cancel(self, master: JobMaster) -> None:
        """Cancel a job and run until it has terminated."""
        self._post(cp.CancelJob(master.job_id, self._now_ms))
        self.settle()

    # ------------------------------------------------------------------ the JobManager's shell

    def _post(self, event: cp.Event) -> None:
        self._events.append(event)
        while self._events:
            event = self._events.popleft()
            started = time.process_time()
            sent = []
            for command in self.plane.handle(event):
                if isinstance(command, cp.Send):
                    sent.append((command.connection, command.message.SerializeToString()))
                elif isinstance(command, jobs.UseStorage):
                    self._store(command)
                elif isinstance(command, StartTimer) and command.key[0] == DEPLOYMENT_TIMER:
                    self._events.append(cp.TimerFired(command.key, self._now_ms))
            self.longest_s = max(self.longest_s, time.process_time() - started)
            for connection, data in sent:
                self.messages_sent += 1
                self.bytes_sent += len(data)
                self._handle_job_manager_message(connection, pb.ToTaskManager.FromString(data))

    def _store(self, command: jobs.UseStorage) -> None:
        answer: storing.StorageResponse
        match command.action:
            case storing.OpenStorage(run=run):
                answer = storing.StorageOpened(run, None, self._checkpoint_id + 1)
            case checkpointing.MakeDirectory(checkpoint_id=checkpoint_id):
                self._checkpoint_id = checkpoint_id
                answer = checkpointing.DirectoryCreated(checkpoint_id)
            case storing.PublishMetadata(checkpoint_id=checkpoint_id, metadata=content):
                metadata.write(content)
                answer = checkpointing.Published(checkpoint_id, self._now_ms)
            case _:
                return
        self._events.append(cp.StorageResult(command.job_id, answer, self._now_ms))

    # ------------------------------------------------------------------ the TaskManagers

    def _say(self, connection: int, message: pb.ToJobManager) -> None:
        message.epoch = self.plane.epoch
        self._answers.append((connection, message.SerializeToString()))

    def _handle_job_manager_message(self, connection: int, message: pb.ToTaskManager) -> None:
        match message.WhichOneof("message"):
            case "allocate_slot":
                self._allocate(connection, message.allocate_slot)
            case "deploy_tasks":
                deploy = message.deploy_tasks
                tasks = self._tasks[deploy.allocation_id]
                for task in deploy.tasks:
                    operators = [operator.id for operator in task.vertex.operators]
                    tasks[task.attempt.id] = (task.attempt, operators)
                    for state in (pb.INITIALIZING, pb.RUNNING):
                        self._state(connection, deploy.allocation_id, task.attempt, state)
            case "cancel_tasks":
                cancel = message.cancel_tasks
                for attempt_id in cancel.attempt_ids:
                    attempt, _ = self._tasks[cancel.allocation_id][attempt_id]
                    self._state(connection, cancel.allocation_id, attempt, pb.CANCELED)
            case "for_slot" if message.for_slot.message.HasField("trigger_checkpoint"):
                trigger = message.for_slot.message.trigger_checkpoint
                for answer in self._acknowledged(message.for_slot.allocation_id, trigger):
                    self._say(connection, answer)

    def _allocate(self, connection: int, allocate: pb.AllocateSlot) -> None:
        self._processes += 1
        allocation_id, container = allocate.allocation_id, _container(connection)
        self._tasks[allocation_id], self._job_of[allocation_id] = {}, allocate.job.job_id
        job_id, slot_id = allocate.job.job_id, f"{container}-0-{self._processes:08x}-1"
        address = pb.DataAddress(
            slot_id=slot_id,
            task_manager=container,
            host=f"worker{connection}.example.com",
            port=34567,
            unix_path=f"{_DIRECTORY}/{container}/slot-0-{allocation_id[:8]}/data-0a1b2c3d.sock",
        )
        offer = pb.SlotOffer(
            allocation_id=allocation_id, slot_id=slot_id, job_id=job_id, address=address
        )
        self._say(connection, pb.ToJobManager(slot_allocated=pb.SlotAllocated(offer=offer)))

    def _state(
        self,
        connection: int,
        allocation_id: str,
        attempt: pb.ExecutionAttempt,
        state: pb.ExecutionState,
        failure: pb.Failure | None = None,
    ) -> None:
        update = pb.TaskState(attempt=attempt, state=state, failure=failure)
        state_update = pb.TaskStateUpdate(job_id=self._job_of[allocation_id], state=update)
        self._say(connection, pb.ToJobManager(task_state=state_update))

    def _acknowledged(
        self, allocation_id: str, trigger: pb.TriggerCheckpoint
    ) -> Iterator[pb.ToJobManager]:
        """Yield a checkpoint acknowledgment for each task, as if it had written a state file."""
        for attempt_id in trigger.attempt_ids:
            snapshot = task_state_pb2.TaskSnapshot()
            for operator_id in self._tasks[allocation_id][attempt_id][1]:
                snapshot.operators[operator_id].sections.add(
                    name="state", distribution=1, entries=1000, file=attempt_id, length=100_000
                )
            acknowledged = pb.CheckpointAcknowledged(
                checkpoint_id=trigger.barrier.checkpoint_id,
                attempt_id=attempt_id,
                snapshot=snapshot.SerializeToString(),
            )
            message = pb.FromSlot(checkpoint_acknowledged=acknowledged)
            for_job = pb.ForJob(job_id=self._job_of[allocation_id], message=message)
            yield pb.ToJobManager(for_job=for_job)


def _container(number: int) -> str:
    return f"container_e17_1700000000000_0001_01_{number:06d}"
