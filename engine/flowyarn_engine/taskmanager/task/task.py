"""One subtask: a chain of operators between an input gate and result partitions.

The slot's main loop calls `run_slice`; a slice ends when its time is over, when there is no input,
or when an output is full. In a slice the task takes elements from the gate (or asks its source),
cuts batches into sub-batches small enough for the time slice, feeds the chain, combines watermarks
over the channels and ends the chain when all inputs have ended.

With checkpoints it does one of four things at a time: it processes, or its operators settle before
a barrier, or, when all its data was processed, it stays for the barriers that still come, or it
holds still behind the checkpoint that the job is to end with.

The task knows nothing of sockets, threads or control messages: what it has to say goes to a
`TaskObserver`. Errors of user code leave `run_slice` untouched: the slot decides what becomes of
them and calls `fail` or `cancel`.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.network.elements import (
    Barrier,
    EndOfData,
    EndOfInput,
    InputGate,
    ResultPartition,
    StreamStatus,
    Watermark,
)
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import PollStatus, TaskInfo
from flowyarn_engine.taskmanager.failures.dead_letter_replay import call_again
from flowyarn_engine.taskmanager.snapshot.state_reader import read_state
from flowyarn_engine.taskmanager.task.batch_size import BatchSize, Stopwatch
from flowyarn_engine.taskmanager.task.busy_time import BusyTime
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard
from flowyarn_engine.taskmanager.task.fan_out_limiter import FanOutLimiter
from flowyarn_engine.taskmanager.task.single_record_budget import SingleRecordBudget
from flowyarn_engine.taskmanager.task.task_times import Outcome as Outcome
from flowyarn_engine.taskmanager.task.task_times import TaskTimes
from flowyarn_engine.taskmanager.task.watermark_valve import Progress, TwoInputValve, WatermarkValve


class BarrierHandler(Protocol):
    """What the task does with the barriers it meets; `task_checkpoints` has it."""

    def on_barrier(self, channel: int, barrier: Barrier) -> None:
        """A barrier arrived on a channel."""
        ...

    def on_data_ended(self) -> None:
        """All data was processed."""
        ...

    def snapshot(self, barrier: Barrier) -> bool:
        """Go on with a cut that has begun; False: the chain has to be resumed first."""
        ...


class Task:
    """See the module's text. All methods belong to one thread.

    Args:
        info: which subtask this is.
        chain: its operators, set up but not open.
        gate: its input, or None for a source.
        partitions: all its outputs.
        guard: entered around user code.
        clock: tells durations.
        size: how many rows the chain gets at once.
        restore: what it begins with; None: it begins anew.
        caution: when records come singly; None: never.

    Attributes:
        barriers: set where the job has checkpoints.
        data_ended: all data was processed, and the task stays for barriers.
        restored_ended: so it was restored; then no code of the user's runs.
    """

    def __init__(
        self,
        info: TaskInfo,
        chain: Chain,
        gate: InputGate | None,
        partitions: Sequence[ResultPartition],
        guard: CancellationGuard,
        clock: Clock,
        size: BatchSize | None = None,
        restore: TaskRestore | None = None,
        caution: SingleRecordBudget | None = None,
    ) -> None:
        self.info = info
        self.chain = chain
        self.gate = gate
        self.partitions = tuple(partitions)
        self.guard = guard
        self.times = TaskTimes()
        self.work = BusyTime(guard)
        self.barriers: BarrierHandler | None = None
        self.data_ended = False
        self.restored_ended = restore is not None and restore.ended
        self._restore = restore
        self._do: Callable[[], Outcome] = self._process
        #: The barrier for which the task must take its state: at once, or when its operators have
        #: finished the current batch.
        self._barrier: Barrier | None = None
        #: The checkpoint after which the task stands still, as a job does that stops with a
        #: savepoint.
        self._held_by: int | None = None
        self._clock = clock
        self._size = size or BatchSize()
        #: The size of the pieces that operators within the chain get where columns become rows.
        self._pieces = self._size.anew()
        chain.piece_rows = self._pieces.rows(False)
        self._caution = caution or SingleRecordBudget()
        chain.single_record_mode = self.single_record_mode
        self._outflow = FanOutLimiter(self.partitions)
        self._ending = False
        self._finishing = False
        #: Batches that are being processed in pieces: (batch, next row, channel). There is at most
        #: one, or with two inputs one for each.
        self._pending: deque[tuple[RecordBatch, int, int]] = deque()
        #: Whether the last piece came directly from the gate while another batch was pending.
        self._let_pass = False
        inputs = gate.input_index if gate is not None else ()
        self._two_inputs = len(set(inputs)) > 1
        self._valve = TwoInputValve(inputs) if self._two_inputs else WatermarkValve(len(inputs))
        self._open_channels: dict[int, set[int]] = {}
        for channel, input_index in enumerate(inputs):
            self._open_channels.setdefault(input_index, set()).add(channel)
        self._source = chain.source is not None
        self.operator_ids = frozenset(chain.operators)

    @property
    def single_record_mode(self) -> bool:
        """Whether the next call may take long, so that nothing is to wait for it."""
        return self._caution.has_budget

    @property
    def watermark(self) -> int:
        """The watermark of its input; NO_TIMESTAMP before the first and for sources."""
        return self._valve.current

    @property
    def input_watermarks(self) -> tuple[int, ...]:
        """The watermark of each input."""
        return self._valve.inputs

    @property
    def queued_records(self) -> int:
        """How many records wait for it: in its gate, and in batches that it has begun."""
        begun = sum([len(batch) - start for batch, start, _ in self._pending])
        return begun + (self.gate.queued_records() if self.gate is not None else 0)

    def open(self) -> None:
        """Open the operators, with the state and at the watermark that they had."""
        restore, self._restore = self._restore, None
        if restore is None:
            self.chain.open()
        elif self.restored_ended:
            self._do = self._end_again
        else:
            self.chain.restore(read_state(restore, self.guard))
            self.chain.open()
            if restore.HasField("watermark") and restore.watermark != MAX_WATERMARK:
                # Records that were late before the restore must be late after it.
                self._valve.restore(restore.watermark)
                self.chain.process_watermark(restore.watermark)
            call_again(self.chain, self.info)

    # ------------------------------------------------------------------------------- running

    def run_slice(self, deadline_ms: float) -> Outcome:
        """Work until `deadline_ms` (monotonic), or until nothing can be done."""
        started = time.perf_counter()
        self.times.resumed(started)
        self.work.resumed()
        monotonic_ms = self._clock.monotonic_ms
        given = self._given() if self.single_record_mode else 0
        outcome = self._do()
        while outcome is Outcome.MORE and monotonic_ms() < deadline_ms:
            if self.single_record_mode and self._given() > given:
                break  # others are to have that before the next call
            outcome = self._do()
        self.work.paused()
        self.times.paused(time.perf_counter(), outcome)
        return outcome

    def rested(self, seconds: float) -> None:
        """The task had nothing to do for so long, and its thread neither."""
        self._caution.on_idle(seconds)
        self.chain.single_record_mode = self.single_record_mode

    def _given(self) -> int:
        """How many records have left for other tasks so far."""
        return sum([partition.records_out for partition in self.partitions])

    def quiescent(self) -> bool:
        """Whether timers may fire: there is room, nothing unfinished, and more data may come."""
        if self._barrier is not None or self.data_ended or self.holds_still:
            return False
        return not self.chain.suspended and self.chain.available()

    def _process(self) -> Outcome:
        """Do one thing with records: the smallest that there is."""
        chain = self.chain
        if not chain.available():
            return Outcome.BLOCKED
        if chain.suspended:
            return self._resume()
        if self._pending:
            self._let_pass = self._others_may_pass() and self._take_next()
            if not self._let_pass:
                self._feed()
            return Outcome.MORE
        if self._ending:
            return self._finish()
        if self._source:
            return self._poll_source()
        return Outcome.MORE if self._take_next() else Outcome.IDLE

    def _take_next(self) -> bool:
        """Take what the gate has next; whether there was anything."""
        assert self.gate is not None, "a task has a source or a gate"
        polled = self.gate.poll()
        if polled is None:
            return False
        channel, element = polled
        if type(element) is RecordBatch:
            self._take_batch(channel, element)
        else:
            self._take_control(channel, element)
        return True

    def _others_may_pass(self) -> bool:
        """Whether an element of another channel is taken before the rest of a pending batch.

        With a slow function that rest may take minutes, and the other input may be rules that
        apply to it. Marks inside a batch have been combined with the other channels' watermarks
        already: those have to wait.
        """
        return (
            self._two_inputs
            and not self._let_pass
            and not any([batch.watermarks for batch, _, _ in self._pending])
        )

    def _resume(self) -> Outcome:
        before = self.chain.unfinished()
        started = Stopwatch.now()
        self.chain.resume()
        if self.chain.suspended and self.chain.unfinished() == before:
            # It waits for something that is not room: a result that will come by mail.
            return Outcome.IDLE if self.chain.available() else Outcome.BLOCKED
        rows, elapsed_s = self.chain.piece_rows, started.elapsed_s()
        self._pieces.measured(rows, elapsed_s)
        self.chain.piece_rows = self._pieces.rows(False)
        self._learn(1 if self.single_record_mode else rows, elapsed_s)
        return Outcome.MORE

    def _poll_source(self) -> Outcome:
        chain = self.chain
        rows = self._outflow.rows(1 if self.single_record_mode else self._size.rows(False))
        before = chain.records_of_source
        started = Stopwatch.now()
        status = chain.poll(rows)
        emitted = chain.records_of_source - before
        if emitted:
            elapsed_s = started.elapsed_s()
            self._size.measured(emitted, elapsed_s)
            self._outflow.measured(rows)
            self._learn(emitted, elapsed_s)
        if status == PollStatus.MORE:
            return Outcome.MORE
        if status == PollStatus.NOTHING:
            return Outcome.MORE if chain.suspended else Outcome.IDLE
        self._ending = True
        return Outcome.MORE

    # ------------------------------------------------------------------------------ elements

    def _take_batch(self, channel: int, batch: RecordBatch) -> None:
        assert self.gate is not None, "a batch comes from a gate"
        if batch.watermarks:
            # Watermarks within a batch are those of its channel. The operators need the task's,
            # which is the least of all channels.
            marks = []
            for offset, timestamp_ms in batch.watermarks:
                combined = self._valve.watermark(channel, timestamp_ms)
                if combined is not None:
                    marks.append((offset, combined))
            batch = batch.with_watermarks(tuple(marks))
        self._pending.appendleft((batch, 0, channel))
        self._feed()

    def _feed(self) -> None:
        """Give the chain the next piece of a pending batch."""
        assert self.gate is not None, "a batch comes from a gate"
        batch, start, channel = self._pending.popleft()
        input_index = self.gate.input_index[channel]
        columnar = batch.has_columns and not batch.has_rows
        singly = self.single_record_mode and not columnar
        rows = self._outflow.rows(1 if singly else self._size.rows(columnar))
        length = len(batch)
        if start == 0 and rows >= length:
            piece = batch
        else:
            piece = batch.slice(start, rows)
        end = start + len(piece)
        # The rest is stored before the piece is processed, so that a failure or a cancellation
        # cannot process the piece twice.
        if end < length:
            self._pending.append((batch, end, channel))
        if self._two_inputs and start == 0 and end < length:
            self.gate.block(channel)
        elif self._two_inputs and start > 0 and end == length:
            self.gate.unblock(channel)
        started = Stopwatch.now()
        if piece.watermarks and self._two_inputs:
            for part in piece.split_at_watermarks():
                if isinstance(part, int):
                    self.chain.process_watermark(part)
                else:
                    self.chain.process_batch(part, input_index)
        else:
            self.chain.process_batch(piece, input_index)
        elapsed_s = started.elapsed_s()
        self._size.measured(len(piece), elapsed_s)
        self._outflow.measured(len(piece))
        self.gate.took(len(piece), elapsed_s)
        self._learn(len(piece), elapsed_s)
        if piece.has_columns:
            self._size.columns_used(as_rows=piece.has_rows)

    def _learn(self, rows: int, elapsed_s: float) -> None:
        """The chain took that long for so many records."""
        self._caution.on_call(rows, elapsed_s)
        self.chain.single_record_mode = self.single_record_mode

    def _take_control(self, channel: int, element: object) -> None:
        if isinstance(element, Watermark):
            combined = self._valve.watermark(channel, element.timestamp_ms)
            if combined is not None:
                self.chain.process_watermark(combined)
        elif isinstance(element, StreamStatus):
            self._tell(self._valve.status(channel, element.idle))
        elif isinstance(element, Barrier):
            assert self.barriers is not None, "a barrier came, and nobody handles barriers"
            self.barriers.on_barrier(channel, element)
        else:
            assert isinstance(element, EndOfData | EndOfInput), f"unknown element {element!r}"
            self._end_channel(channel)

    def _tell(self, progress: Progress) -> None:
        if progress.idle is False:
            self.chain.process_status(False)
        if progress.watermark is not None:
            self.chain.process_watermark(progress.watermark)
        if progress.idle:
            self.chain.process_status(True)

    def _end_channel(self, channel: int) -> None:
        assert self.gate is not None, "only a channel ends"
        self._tell(self._valve.end(channel))
        input_index = self.gate.input_index[channel]
        channels = self._open_channels[input_index]
        channels.discard(channel)
        if not channels:
            self.chain.end_input(input_index)
            del self._open_channels[input_index]
        self._ending = not self._open_channels

    # ----------------------------------------------------------------------------------- cut

    def begin_snapshot(self, barrier: Barrier) -> None:
        """Process nothing more before the state is taken and the barrier has left."""
        self._barrier = barrier
        # What operators emit while they finish is in no state, so no cut may come in between.
        if not self._finishing:
            self._do = self._take_snapshot

    def abort_snapshot(self, checkpoint_id: int) -> None:
        """That checkpoint was given up: go on, if a cut for it has begun or was made."""
        if self._barrier is not None and self._barrier.checkpoint_id <= checkpoint_id:
            self._go_on()
        elif self._held_by is not None and self._held_by <= checkpoint_id:
            self._held_by = None
            self._go_on()

    def _take_snapshot(self) -> Outcome:
        barrier = self._barrier
        assert self.barriers is not None and barrier is not None, "a cut has begun"
        if not self.barriers.snapshot(barrier):
            return self._resume()
        self._go_on()
        if barrier.stop and not self.data_ended:
            self._held_by = barrier.checkpoint_id
            self._do = self._hold_still
        return Outcome.MORE

    @property
    def holds_still(self) -> bool:
        """Whether nothing is to be emitted: the job's last checkpoint would not have it."""
        return self._held_by is not None

    def _hold_still(self) -> Outcome:
        return Outcome.IDLE

    def _go_on(self) -> None:
        """No cut is to be made: do what was done before."""
        self._barrier = None
        self._do = self._stay if self.data_ended else self._process

    # ----------------------------------------------------------------------------------- end

    def end_source(self) -> None:
        """Take no more of the source, and end as if it had none."""
        if not (self._ending or self.restored_ended):
            self.chain.stop()

    def _finish(self) -> Outcome:
        self._finishing = True
        if not self.chain.finish():
            return Outcome.MORE
        return self._close() if self.barriers is None else self._end_data()

    def _end_again(self) -> Outcome:
        """It had ended before the restart: tell its consumers, who are new."""
        self._valve.restore(MAX_WATERMARK)
        for partition in self.partitions:
            partition.broadcast(Watermark(MAX_WATERMARK))
        return self._close() if self.barriers is None else self._end_data()

    def _end_data(self) -> Outcome:
        """Process nothing more, but stay, so that each checkpoint has all tasks."""
        assert self.barriers is not None, "without checkpoints a task closes at once"
        for partition in self.partitions:
            partition.broadcast(EndOfData())
        self.data_ended = True
        self._finishing = False
        self._do = self._stay if self._barrier is None else self._take_snapshot
        self.barriers.on_data_ended()
        return Outcome.MORE

    def _stay(self) -> Outcome:
        """Take the barriers that still come."""
        polled = self.gate.poll() if self.gate is not None else None
        if polled is None:
            return Outcome.IDLE
        channel, element = polled
        assert not isinstance(element, RecordBatch), "records came behind the end of all data"
        if isinstance(element, Barrier):
            assert self.barriers is not None, "only with checkpoints a task stays"
            self.barriers.on_barrier(channel, element)
        return Outcome.MORE

    def close_soon(self) -> None:
        """The job needs no more checkpoints of this task."""
        assert self.data_ended or self.holds_still, "there is data to be processed"
        self._do = self._close

    def _close(self) -> Outcome:
        self.chain.close()
        for partition in self.partitions:
            partition.broadcast(EndOfInput())
            partition.close(discard=False)
        if self.gate is not None:
            self.gate.close()
        return Outcome.DONE

    def abandon(self) -> BaseException | None:
        """After failure or cancellation: close the operators, drop what is unsent.

        Returns:
            What closing an operator raised, if it did: worth a line in the log, no more.
        """
        self.guard.disarm()
        error: BaseException | None = None
        try:
            self.chain.close()
        except BaseException as raised:
            # User code may raise anything, and the other operators must be closed all the same.
            error = raised
        for partition in self.partitions:
            partition.close(discard=True)
        if self.gate is not None:
            self.gate.close()
        self._pending.clear()
        return error

    # -------------------------------------------------------------------------------- output

    def flush(self) -> None:
        """Send what the partitions hold back: the task has nothing else to do."""
        for partition in self.partitions:
            partition.flush()

    def flush_due(self, now_ms: float) -> None:
        """Send what is due by the buffer timeout."""
        for partition in self.partitions:
            due = partition.next_flush_ms()
            if due is not None and due <= now_ms:
                partition.flush()

    def flush_ahead(self, until_ms: float) -> None:
        """Send what falls due before `until_ms` (monotonic): nobody will be there to do it then."""
        for partition in self.partitions:
            due = partition.next_flush_ms()
            if due is not None and due <= until_ms:
                partition.flush(until_ms)

    def next_flush_ms(self) -> float | None:
        """When `flush_due` has something to do next; None: nothing waits."""
        earliest: float | None = None
        for partition in self.partitions:
            due = partition.next_flush_ms()
            if due is not None and (earliest is None or due < earliest):
                earliest = due
        return earliest
