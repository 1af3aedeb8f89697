"""Task-side checkpointing: align, snapshot, forward the barrier, write and acknowledge.

`checkpoint.aligner` decides when the task takes its snapshot. The task then stops consuming input
until each operator in turn has emitted the records that precede the barrier. It snapshots the
operators' state and forwards the barrier. The state is written afterward, between batches, when the
task's runner calls `write`.

A task without inputs takes its snapshot when it is triggered. A task that has processed all of its
data continues to handle barriers until the job needs no more checkpoints.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.errors import SerializationError
from flowyarn.io import filesystems
from flowyarn.system.clock import Clock
from flowyarn.system.ids import random_id
from flowyarn_engine.checkpoint import aligner
from flowyarn_engine.checkpoint.metadata_pb2 import SubtaskMetadata
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.checkpoint.store import CHECKPOINT
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.network.elements import Barrier
from flowyarn_engine.operators.non_retryable import flag_programming_errors
from flowyarn_engine.operators.operator import CheckpointRequest
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.state.corruption import is_corruption
from flowyarn_engine.state.snapshot import Piece
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.snapshot.snapshot_output import Destination
from flowyarn_engine.taskmanager.snapshot.state_writer import StateWriter

if TYPE_CHECKING:
    from flowyarn_engine.taskmanager.task.task import Task


class TaskCheckpoints:
    """The checkpoint handler of one task. All methods must be called on the task thread.

    Args:
        task: The task to checkpoint.
        settings: The job's checkpointing settings.
        clock: The time source.
        send: Sends replies to the JobMaster.
        wake: Wakes the task thread. May be called from any thread.
        stored: The task's files that the job's checkpoints have already stored.

    Attributes:
        passed: The ID of the latest checkpoint that the task has snapshotted or knows to be
            aborted.
    """

    def __init__(
        self,
        task: Task,
        settings: pb.Checkpointing,
        clock: Clock,
        send: Callable[[pb.FromSlot], None],
        wake: Callable[[], None],
        stored: StoredFiles,
    ) -> None:
        self.passed = task.info.restored_checkpoint_id or 0
        self._task = task
        self._settings = settings
        self._clock = clock
        self._send = send
        self._wake = wake
        channels = () if task.gate is None else task.gate.input_index
        self._aligner = aligner.Aligner(len(channels), settings.exactly_once)
        self._stored = stored
        #: The writer of the snapshot that has not been acknowledged yet.
        self._writer: StateWriter | None = None
        self._snapshot = TaskSnapshot()
        self._respond = pb.CheckpointAcknowledged()
        #: Monotonic times in milliseconds. `_first_barrier_ms` is the arrival of the checkpoint's
        #: first barrier. `_snapshot_start_ms` and `_snapshot_end_ms` delimit the synchronous
        #: snapshot phase.
        self._first_barrier_ms = self._snapshot_start_ms = self._snapshot_end_ms = 0.0

    # ------------------------------------------------------------------------------------ aligning

    def trigger(self, barrier: Barrier) -> None:
        """Handle a checkpoint trigger.

        A task without inputs starts its snapshot immediately. Any other task only notes that a
        barrier is about to arrive.
        """
        if barrier.checkpoint_id <= self.passed:
            return
        if self._task.gate is None:
            self._begin(barrier)
            self._take_snapshot(barrier)
        else:
            self._task.chain.expects_barrier = True

    def on_barrier(self, channel: int, barrier: Barrier) -> None:
        """Handle a barrier that arrived on an input channel."""
        if barrier.checkpoint_id > max(self.passed, self._respond.checkpoint_id):
            self._begin(barrier)
        arrived = aligner.BarrierArrived(channel, barrier.checkpoint_id)
        self._align(arrived, barrier)

    def _begin(self, barrier: Barrier) -> None:
        """Start tracking a checkpoint at its first barrier, discarding any older checkpoint."""
        self._drop()
        self._first_barrier_ms = self._clock.monotonic_ms()
        self._respond = pb.CheckpointAcknowledged(
            checkpoint_id=barrier.checkpoint_id, attempt_id=self._task.info.attempt_id
        )
        delay_ms = self._clock.now_ms() - barrier.timestamp_ms
        self._respond.statistics.start_delay_ms = max(0, delay_ms)

    def _align(self, event: aligner.Event, barrier: Barrier | None = None) -> None:
        gate = self._task.gate
        for command in self._aligner.handle(event):
            assert gate is not None, "barrier alignment requires an input gate"
            match command:
                case aligner.Block():
                    gate.block(command.channel)
                case aligner.Unblock():
                    for channel in command.channels:
                        gate.unblock(channel)
                case aligner.TakeSnapshot():
                    assert barrier is not None, "only a barrier can trigger a snapshot"
                    self._take_snapshot(barrier)
                case aligner.Decline():
                    raise AssertionError(
                        "with checkpointing, no task exits before all tasks have finished"
                    )

    # ------------------------------------------------------------------------------------ snapshot

    def _take_snapshot(self, barrier: Barrier) -> None:
        self._snapshot_start_ms = self._clock.monotonic_ms()
        self._respond.statistics.alignment_ms = round(
            self._snapshot_start_ms - self._first_barrier_ms
        )
        self._task.begin_snapshot(barrier)

    def snapshot(self, barrier: Barrier) -> bool:
        """Try to snapshot the operators' state and forward the checkpoint barrier.

        Returns:
            True if the snapshot was taken or the checkpoint was declined. False if an operator must
            first finish work that precedes the barrier. The caller then tries again later.
        """
        task, chain = self._task, self._task.chain
        # A task marked as ended stores no state. A draining savepoint (`stop --drain`) must not
        # mark tasks as ended, because a job restored from it receives new input and needs the state
        # of all its tasks.
        ended = task.data_ended and (task.restored_ended or not barrier.drain)
        request = CheckpointRequest(
            barrier.checkpoint_id, barrier.timestamp_ms, ended, as_files=True, stops=barrier.stop
        )
        if not task.restored_ended and not chain.prepare_barrier(request):
            return False
        operator_states: Mapping[str, Iterable[Piece]] = dict.fromkeys(chain.operators, ())
        error = None
        try:
            if not task.restored_ended:
                with flag_programming_errors():
                    operator_states = chain.snapshot(request)
        except SerializationError as raised:
            error = raised
        task.broadcast(barrier)
        self._pass(barrier.checkpoint_id)
        self._snapshot_end_ms = self._clock.monotonic_ms()
        if error is not None:
            self._decline(error)
            return True
        self._respond.statistics.sync_ms = round(self._snapshot_end_ms - self._snapshot_start_ms)
        watermark = None if task.watermark == NO_TIMESTAMP else task.watermark
        self._snapshot = TaskSnapshot(
            operators={
                operator_id: SubtaskMetadata(ended=ended, watermark=watermark)
                for operator_id in operator_states
            }
        )
        task.local_state.remove_before(barrier.checkpoint_id, barrier.base_id)
        destinations = self._destinations(barrier)
        self._writer = StateWriter(operator_states, destinations, self._wake, ended=ended)
        return True

    def _destinations(self, barrier: Barrier) -> list[Destination]:
        """Return the checkpoint's destination, followed by the savepoint's if there is one."""
        settings, task, checkpoint_id = self._settings, self._task, barrier.checkpoint_id
        take_files = partial(self._stored.take, checkpoint_id, barrier.base_id)
        checkpoint = Destination(
            checkpoint_id=checkpoint_id,
            directory=settings.directory
            and filesystems.join(settings.directory, f"{CHECKPOINT}{checkpoint_id}"),
            file_name=f"{task.info.attempt_id}.state",
            inline_bytes_max=settings.inline_bytes_max,
            take_files=take_files if settings.incremental and not barrier.whole else None,
            local_state=task.local_state,
        )
        if not barrier.savepoint:
            return [checkpoint]
        take_all_files = partial(StoredFiles(task.info.subtask_index).take, checkpoint_id, 0)
        savepoint = replace(
            checkpoint,
            directory=barrier.savepoint,
            file_name=f"{random_id()}.state",  # a local copy is found by its name
            take_files=take_all_files if barrier.native else None,
            is_savepoint=True,
        )
        return [checkpoint, savepoint]

    def _pass(self, checkpoint_id: int) -> None:
        """Stop waiting for the barriers of this checkpoint."""
        self.passed = max(self.passed, checkpoint_id)
        self._task.chain.expects_barrier = False

    # ------------------------------------------------------------------------------------ writing

    @property
    def writes(self) -> bool:
        """Whether snapshot state is still being serialized or written to storage."""
        return self._writer is not None

    def write(self) -> bool:
        """Write the next small portion of the state snapshot.

        The checkpoint is acknowledged once the whole snapshot has been written.

        Returns:
            Whether more work can be done immediately.
        """
        writer = self._writer
        if writer is None:
            return False
        try:
            # This call is deliberately not interruptible by cancellation, because TaskCancelled
            # could interrupt a finalizer that removes the snapshot's files. Each call writes only a
            # little state, and the task loop checks for cancellation between calls.
            more = writer.write()
        except Exception as error:  # pickling runs user code, and the storage may fail
            self._decline(error)
            return False
        if writer.ended:
            self._acknowledge(writer)
        return more and self._writer is not None

    def _acknowledge(self, writer: StateWriter) -> None:
        self._writer = None
        for operator_id, metadata in self._snapshot.operators.items():
            metadata.committables.extend(writer.committables[operator_id])
            sections = [list(output.messages(operator_id)) for output in writer.outputs]
            if sections[-1] != sections[0]:
                self._snapshot.savepoint[operator_id].CopyFrom(metadata)
                self._snapshot.savepoint[operator_id].sections.extend(sections[-1])
            metadata.sections.extend(sections[0])
        statistics = self._respond.statistics
        statistics.state_bytes = writer.outputs[-1].state_bytes
        statistics.reused_bytes = writer.outputs[-1].reused_bytes
        statistics.async_ms = round(self._clock.monotonic_ms() - self._snapshot_end_ms)
        self._respond.snapshot = self._snapshot.SerializeToString()
        self._send(pb.FromSlot(checkpoint_acknowledged=self._respond))

    def _decline(self, error: Exception) -> None:
        """Decline the checkpoint with the given error. The task keeps running."""
        self._drop()
        task = self._task
        if is_corruption(error):
            task.local_state.disable_stamps()
        operator = task.chain.clear_failure()
        reason = failure_of(error, task=task.info.name_with_subtasks, operator=operator)
        declined = pb.CheckpointDeclined(
            checkpoint_id=self._respond.checkpoint_id,
            attempt_id=task.info.attempt_id,
            reason=reason,
        )
        self._send(pb.FromSlot(checkpoint_declined=declined))

    def _drop(self) -> None:
        """Discard the snapshot that is being written."""
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.drop()

    def close(self) -> None:
        """Discard any pending snapshot when the task terminates."""
        self._drop()

    # ------------------------------------------------------------------------------- notifications

    def on_data_ended(self) -> None:
        """Report to the JobMaster that this task has processed all of its data.

        The JobMaster takes the final checkpoint once all tasks have reported this.
        """
        ended = pb.DataEnded(attempt_id=self._task.info.attempt_id)
        self._send(pb.FromSlot(data_ended=ended))

    def notify(self, checkpoint_id: int, completed: bool) -> None:
        """Handle the notification that a checkpoint was completed or aborted."""
        if completed:
            self._task.local_state.remove_before(checkpoint_id)
        else:
            self._align(aligner.Aborted(checkpoint_id))
            self._task.abort_snapshot(checkpoint_id)
            self._pass(checkpoint_id)
            if self._respond.checkpoint_id <= checkpoint_id:
                self._drop()
        if not self._task.restored_ended:
            self._task.chain.notify_checkpoint(checkpoint_id, completed)
