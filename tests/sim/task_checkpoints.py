"""Checkpointing of a simulated task, which stays alive after processing all its data."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flowyarn_engine.checkpoint.metadata_pb2 import SubtaskMetadata
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore, TaskSnapshot
from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.rpc import control_pb2 as pb
from tests.sim.workload import commits

if TYPE_CHECKING:
    from tests.sim.task_manager import Task


class TaskCheckpoints:
    """The checkpointing state of one task.

    Attributes:
        data_ended: Whether the task has processed all its data.
        cuts: The IDs of the checkpoints for which the task has taken a snapshot.
        held_by: The ID of the checkpoint with which the job is stopping. The task pauses after its
            snapshot for that checkpoint.
    """

    def __init__(self, task: Task) -> None:
        restore = TaskRestore.FromString(task.deployment.restore)
        self.task = task
        self.data_ended = False
        self.cuts: set[int] = set()
        self.held_by: int | None = None
        self._passed = restore.checkpoint_id
        operator = task.deployment.vertex.operators[0]
        self._operator_id = operator.id
        self._collects = operator.kind == COLLECT_KIND
        #: Whether the task still prepares results for checkpoints to commit.
        self._prepares = commits(operator) and not restore.ended
        #: The results not yet in a checkpoint known to be complete, by their first checkpoint.
        self._prepared: dict[int, bytes] = {}

    def end_data(self) -> None:
        """Report to the JobMaster that the task has processed all its data."""
        self.data_ended = True
        ended = pb.DataEnded(attempt_id=self.task.id)
        self.task.slot.say(pb.FromSlot(data_ended=ended))

    def handle(self, message: pb.ToSlot) -> None:
        """Handle a checkpointing message from the JobMaster."""
        world = self.task.world
        match message.WhichOneof("message"):
            case "trigger_checkpoint" if self.task.deployment.vertex.is_source:
                barrier = message.trigger_checkpoint.barrier
                world.later(world.rng.randrange(100), self.cut, barrier)
            case "end_sources":
                world.later(world.rng.randrange(1, 100), self.task.end_data)
            case "notify_checkpoint":
                self.notify(message.notify_checkpoint)
            case "close_tasks":
                world.later(world.rng.randrange(1, 100), self.task.enter, pb.FINISHED)

    def notify(self, notice: pb.NotifyCheckpoint) -> None:
        """Handle the notification that a checkpoint has completed or was aborted."""
        self._passed = max(self._passed, notice.checkpoint_id)
        if self.held_by == notice.checkpoint_id and not notice.completed:
            self.held_by = None
            self.task.resume()
        if notice.completed:
            newer = {
                prepared_id: it
                for prepared_id, it in self._prepared.items()
                if prepared_id > notice.checkpoint_id
            }
            self._prepared = newer

    def barrier(self, barrier: pb.Barrier) -> None:
        """Handle a barrier from one of the producers."""
        producers = [producer.checkpoints for producer in self.task.world.producers_of(self.task)]
        if all(
            producer is not None and barrier.checkpoint_id in producer.cuts
            for producer in producers
        ):
            self.cut(barrier)

    def cut(self, barrier: pb.Barrier) -> None:
        """Take a snapshot and forward the barrier."""
        task, world, checkpoint_id = self.task, self.task.world, barrier.checkpoint_id
        if task.state != pb.RUNNING or checkpoint_id <= self._passed:
            return
        self._passed = checkpoint_id
        self.cuts.add(checkpoint_id)
        if barrier.stop and not self.data_ended:
            self.held_by = checkpoint_id
        if self._prepares:
            result = f"{task.id}@{checkpoint_id}".encode()
            first_id = checkpoint_id.to_bytes(8, "big") if self._collects else b""
            self._prepared[checkpoint_id] = first_id + result
            world.checkpoint_properties.prepared(task.job.id, self._operator_id, result)
            self._prepares = not self.data_ended
        part = SubtaskMetadata(ended=self.data_ended, committables=self._prepared.values())
        for consumer in world.consumers(task):
            if consumer.checkpoints is not None:
                world.later(world.rng.randrange(50), consumer.checkpoints.barrier, barrier)
        faulty = world.faulty()
        fate = world.rng.random() if faulty else 1.0
        if world.host_fault.affects("checkpoints", task.slot.manager.host):
            fate = 0.03
        if fate < 0.02:
            return  # The checkpoint is never acknowledged.
        storage = world.storages[task.job.id]
        is_written = not barrier.savepoint or storage.write_savepoint_file(
            barrier.savepoint, task.id
        )
        if fate < 0.04 or not is_written:
            reason = pb.Failure(task=task.id, message=f"a state of {task.id} cannot be pickled")
            if barrier.drain or not barrier.savepoint:  # Other savepoints must not fail the job.
                world.cause(task.job.id, reason)
            declined = pb.CheckpointDeclined(
                checkpoint_id=checkpoint_id, attempt_id=task.id, reason=reason
            )
            answer = pb.FromSlot(checkpoint_declined=declined)
        else:
            snapshot = TaskSnapshot(operators={self._operator_id: part})
            if barrier.savepoint:
                snapshot.savepoint[self._operator_id].CopyFrom(part)
                snapshot.savepoint[self._operator_id].sections.add(name="state", file=task.id)
            acknowledged = pb.CheckpointAcknowledged(
                checkpoint_id=checkpoint_id,
                attempt_id=task.id,
                snapshot=snapshot.SerializeToString(),
            )
            answer = pb.FromSlot(checkpoint_acknowledged=acknowledged)
        takes_ms = world.rng.randrange(5_000 if fate < 0.1 else 100)
        world.later(takes_ms, task.slot.say, answer)
