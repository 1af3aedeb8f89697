"""A task's part in checkpoints: align, cut, pass the barrier on, write, acknowledge.

`checkpoint.aligner` decides when the task cuts. The task then takes no input until its operators
have emitted what belongs before the barrier, one after the other; their state is taken, and the
barrier leaves. State is written afterwards, between batches: whoever runs the task calls `write`.

A task without input cuts when it is told to. One that has processed all its data goes on to answer
barriers, until the job needs no more checkpoints.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.errors import SerializationError
from flowyarn.io import filesystems
from flowyarn.system.clock import Clock
from flowyarn_engine.checkpoint import aligner
from flowyarn_engine.checkpoint.metadata_pb2 import SubtaskMetadata
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.network.elements import Barrier
from flowyarn_engine.operators.non_retryable import persistent_mistakes
from flowyarn_engine.operators.operator import CheckpointRequest
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.state.snapshot import Piece
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.snapshot.state_writer import StateWriter

if TYPE_CHECKING:
    from flowyarn_engine.taskmanager.task.task import Task


class TaskCheckpoints:
    """See the module's text. All methods belong to the task's thread.

    Args:
        task: whose part it is.
        settings: how the job takes checkpoints.
        clock: the time.
        send: takes answers to the job's master.
        wake: makes the task's thread look for work; from any thread.
        stored: what of its files the job's checkpoints have already.

    Attributes:
        passed: the newest checkpoint that the task has cut for, or knows to be given up.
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
        #: The state that was taken for a checkpoint and is not acknowledged yet.
        self._writer: StateWriter | None = None
        self._snapshot = TaskSnapshot()
        self._answer = pb.CheckpointAcknowledged()
        #: Times of the checkpoint (monotonic, ms): first barrier, start of the cut, end of the cut.
        self._begun_ms = self._cut_ms = self._taken_ms = 0.0

    # ------------------------------------------------------------------------------------ aligning

    def trigger(self, barrier: Barrier) -> None:
        """A checkpoint begins: a task without input cuts, others know that a barrier will come."""
        if barrier.checkpoint_id <= self.passed:
            return
        if self._task.gate is None:
            self._begin(barrier)
            self._take_snapshot(barrier)
        else:
            self._task.chain.expects_barrier = True

    def on_barrier(self, channel: int, barrier: Barrier) -> None:
        """A barrier arrived on a channel."""
        if barrier.checkpoint_id > max(self.passed, self._answer.checkpoint_id):
            self._begin(barrier)
        arrived = aligner.BarrierArrived(channel, barrier.checkpoint_id)
        self._align(arrived, barrier)

    def _begin(self, barrier: Barrier) -> None:
        """The first barrier of a checkpoint is there; so any older one is over."""
        self._drop()
        self._begun_ms = self._clock.monotonic_ms()
        self._answer = pb.CheckpointAcknowledged(
            checkpoint_id=barrier.checkpoint_id, attempt_id=self._task.info.attempt_id
        )
        delay_ms = self._clock.now_ms() - barrier.timestamp_ms
        self._answer.statistics.start_delay_ms = max(0, delay_ms)

    def _align(self, event: aligner.Event, barrier: Barrier | None = None) -> None:
        gate = self._task.gate
        for command in self._aligner.handle(event):
            assert gate is not None, "only inputs are aligned"
            match command:
                case aligner.Block():
                    gate.block(command.channel)
                case aligner.Unblock():
                    for channel in command.channels:
                        gate.unblock(channel)
                case aligner.TakeSnapshot():
                    assert barrier is not None, "the last barrier makes the cut"
                    self._take_snapshot(barrier)
                case aligner.Decline():
                    raise AssertionError("tasks with checkpoints stay until all have ended")

    # ----------------------------------------------------------------------------------- the cut

    def _take_snapshot(self, barrier: Barrier) -> None:
        self._cut_ms = self._clock.monotonic_ms()
        self._answer.statistics.alignment_ms = round(self._cut_ms - self._begun_ms)
        self._task.begin_snapshot(barrier)

    def snapshot(self, barrier: Barrier) -> bool:
        """Go on with the cut.

        Returns:
            True when it is made; False when an operator has unfinished work.
        """
        task, chain = self._task, self._task.chain
        # A job that is restored after a drain gets new input, and needs the state of all its tasks.
        # So tasks do not count as ended then.
        ended = task.data_ended and (task.restored_ended or not barrier.drain)
        as_files = self._settings.incremental and not barrier.whole
        request = CheckpointRequest(barrier.checkpoint_id, barrier.timestamp_ms, ended, as_files)
        if not task.restored_ended and not chain.prepare_barrier(request):
            return False
        taken: Mapping[str, Iterable[Piece]] = dict.fromkeys(chain.operators, ())
        error = None
        try:
            if not task.restored_ended:
                with persistent_mistakes():
                    taken = chain.snapshot(request)
        except SerializationError as raised:
            error = raised
        for partition in task.partitions:
            partition.broadcast(barrier)
        self._pass(barrier.checkpoint_id)
        self._taken_ms = self._clock.monotonic_ms()
        if error is not None:
            self._decline(error)
            return True
        self._answer.statistics.sync_ms = round(self._taken_ms - self._cut_ms)
        watermark = None if task.watermark == NO_TIMESTAMP else task.watermark
        self._snapshot = TaskSnapshot(
            operators={one: SubtaskMetadata(ended=ended, watermark=watermark) for one in taken}
        )
        directory, name = self._settings.directory, f"{task.info.attempt_id}.state"
        path = directory and filesystems.join(directory, f"chk-{barrier.checkpoint_id}", name)
        limit = self._settings.inline_bytes_max
        take_files = partial(self._stored.take, barrier.checkpoint_id, barrier.base_id)
        self._writer = StateWriter(
            taken, path, limit, self._wake, ended=ended, take_files=take_files
        )
        return True

    def _pass(self, checkpoint_id: int) -> None:
        """No barrier of this checkpoint is waited for any more."""
        self.passed = max(self.passed, checkpoint_id)
        self._task.chain.expects_barrier = False

    # ------------------------------------------------------------------------------------ writing

    @property
    def writes(self) -> bool:
        """Whether there is state to be written, or a file that is not on disk yet."""
        return self._writer is not None

    def write(self) -> bool:
        """Write a piece of the state that was taken; acknowledge the checkpoint behind the last.

        Returns:
            Whether there is more to do at once.
        """
        writer = self._writer
        if writer is None:
            return False
        try:
            # A cancelled task still finishes the current piece: TaskCancelled could end a finalizer
            # that removes the snapshot's files. Pieces are small, and the task loop checks for
            # cancellation between them.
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
            metadata.sections.extend(writer.messages(operator_id))
            metadata.committables.extend(writer.committables[operator_id])
        statistics = self._answer.statistics
        statistics.state_bytes = writer.state_bytes
        statistics.reused_bytes = writer.reused_bytes
        statistics.async_ms = round(self._clock.monotonic_ms() - self._taken_ms)
        self._answer.snapshot = self._snapshot.SerializeToString()
        self._send(pb.FromSlot(checkpoint_acknowledged=self._answer))

    def _decline(self, error: Exception) -> None:
        """Say why there is no checkpoint; the task itself goes on."""
        self._drop()
        task = self._task
        operator = task.chain.pardon()
        reason = failure_of(error, task=task.info.name_with_subtasks, operator=operator)
        declined = pb.CheckpointDeclined(
            checkpoint_id=self._answer.checkpoint_id, attempt_id=task.info.attempt_id, reason=reason
        )
        self._send(pb.FromSlot(checkpoint_declined=declined))

    def _drop(self) -> None:
        """Write no more of what was taken."""
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.drop()

    def close(self) -> None:
        """The task is over."""
        self._drop()

    # ---------------------------------------------------------------------------- what comes of it

    def on_data_ended(self) -> None:
        """Tell the job's master: when all tasks have, it takes the last checkpoint."""
        ended = pb.DataEnded(attempt_id=self._task.info.attempt_id)
        self._send(pb.FromSlot(data_ended=ended))

    def notify(self, checkpoint_id: int, completed: bool) -> None:
        """A checkpoint is complete, or was given up."""
        if not completed:
            self._align(aligner.Aborted(checkpoint_id))
            self._task.abort_snapshot(checkpoint_id)
            self._pass(checkpoint_id)
            if self._answer.checkpoint_id <= checkpoint_id:
                self._drop()
        if not self._task.restored_ended:
            self._task.chain.notify_checkpoint(checkpoint_id, completed)
