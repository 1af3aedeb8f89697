"""One subtask: a chain of operators between an input gate and result partitions.

The `TaskLoop` of the task's thread calls `run_slice`. A slice ends when its time is up, no input is
available, or an output is full. During a slice, the task polls the gate or its source, divides
batches into sub-batches that fit the time slice, and feeds them to the chain. It also combines the
watermarks of its channels, and finishes the chain when all inputs have ended.

With checkpointing, the task is in one of four states:

- It processes records.
- Its operators complete pending work before a barrier.
- It has processed all data and only handles further barriers.
- It is paused after the job's final checkpoint.

The task is independent of sockets, threads and control messages. Exceptions from user code
propagate unchanged from `run_slice`. The task loop handles them and calls `abandon`.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Final, Protocol

from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.network.batch_buffer import ROWS_FULL
from flowyarn_engine.network.elements import (
    Barrier,
    Batch,
    ControlElement,
    Element,
    EndOfData,
    EndOfInput,
    InputGate,
    ResultPartition,
    StreamStatus,
    Watermark,
)
from flowyarn_engine.network.width import VERY_WIDE_CHANNELS, WIDE_CHANNELS
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import PollStatus, TaskInfo
from flowyarn_engine.operators.pacing import PENDING_WORK_MS, since_tick_ms
from flowyarn_engine.taskmanager.failures.dead_letter_replay import replay_dead_letters
from flowyarn_engine.taskmanager.snapshot.state_reader import read_state
from flowyarn_engine.taskmanager.task.batch_size import BatchSize, Stopwatch
from flowyarn_engine.taskmanager.task.burst import BurstDetector
from flowyarn_engine.taskmanager.task.busy_time import BusyTime
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard
from flowyarn_engine.taskmanager.task.fan_out_limiter import FanOutLimiter
from flowyarn_engine.taskmanager.task.input_merger import InputMerger
from flowyarn_engine.taskmanager.task.single_record_budget import SingleRecordBudget
from flowyarn_engine.taskmanager.task.task_times import Outcome as Outcome
from flowyarn_engine.taskmanager.task.task_times import TaskTimes
from flowyarn_engine.taskmanager.task.watermark_valve import (
    MultiInputValve,
    Progress,
    WatermarkValve,
)

#: The time for which a task waits for the rest of a burst. Each producer sends its part separately,
#: and passing on each part would multiply the batches at every shuffle.
BURST_WAIT_MS: Final = 2.0

#: The time after a tick in which the sources usually emit their bursts. Operators keep buffering
#: until then. Unlike a longer `BURST_WAIT_MS`, this time does not add up from task to task.
BURST_START_MS: Final = 10

#: The number of records up to which small batches are merged for an operator that buffers input.
MERGED_ROWS_MAX: Final = 16_384

#: The number of times per flush period that the thread of a task looks for new input. Waking up for
#: each of many producers would cost more than processing their records.
POLLS_PER_PERIOD: Final = 20
#: The maximum poll interval. It limits the delay of full batches, barriers and credit.
POLL_INTERVAL_MS_MAX: Final = 25


class BarrierHandler(Protocol):
    """The handler of a task's checkpoint barriers, implemented in `task_checkpoints`."""

    def on_barrier(self, channel: int, barrier: Barrier) -> None:
        """Handle a barrier that arrived on a channel."""
        ...

    def on_data_ended(self) -> None:
        """Handle the end of the task's data, after all records are processed."""
        ...

    def snapshot(self, barrier: Barrier) -> bool:
        """Continue taking the task's snapshot for `barrier`.

        Returns:
            False if an operator has unfinished work. The caller must then resume the chain and try
            again.
        """
        ...


class Task:
    """A subtask that runs in time slices. All methods must be called from one thread.

    Args:
        info: The identity of the subtask.
        chain: The operators, set up but not yet open.
        gate: The input, or None for a source.
        partitions: All outputs.
        guard: The context manager that is entered around user code.
        clock: The clock for measuring durations.
        size: Determines how many rows the chain receives per call.
        restore: The state to restore, or None to start without state.
        single_record_budget: The budget for single-record mode, or None to disable that mode.
        local_state: The TaskManager's copies of checkpoint files, or None for no local recovery.

    Attributes:
        barriers: The barrier handler, set if the job has checkpoints.
        data_ended: Whether all data is processed and the task only handles barriers.
        restored_ended: Whether the task was restored as already finished, in which case no user
            code runs.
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
        single_record_budget: SingleRecordBudget | None = None,
        local_state: LocalState | None = None,
    ) -> None:
        self.info = info
        self.chain = chain
        self.gate = gate
        self.partitions = tuple(partitions)
        self.guard = guard
        self.local_state = local_state or LocalState()
        self.times = TaskTimes()
        self.work = BusyTime(guard)
        self.barriers: BarrierHandler | None = None
        self.data_ended = False
        self.restored_ended = restore is not None and restore.ended
        self._restore = restore
        self._next_action: Callable[[], Outcome] = self._process
        #: The checkpoint barrier for which a snapshot is pending, or None. The task takes the
        #: snapshot as soon as its operators have finished the current batch.
        self._barrier: Barrier | None = None
        #: The ID of the checkpoint after which the task is paused, as in stop-with-savepoint.
        self._paused_by: int | None = None
        self._clock = clock
        self._size = size or BatchSize()
        #: Chooses how many rows an operator inside the chain receives per call when a columnar
        #: batch is converted to rows.
        self._pieces = self._size.fresh_copy()
        chain.piece_rows = self._pieces.rows(False)
        self._single_record_budget = single_record_budget or SingleRecordBudget()
        #: The total time in user code at the last update of that budget.
        self._budgeted_s = 0.0
        chain.single_record_mode = self.single_record_mode
        self._fan_out = FanOutLimiter(self.partitions)
        self._ending = False
        self._finishing = False
        #: Partly processed input batches, as (batch, index of the next row, channel). There is at
        #: most one per input.
        self._pending: deque[tuple[RecordBatch, int, int]] = deque()
        #: Further results of a merge, which follow the pending batch. They have the same format.
        self._merged: deque[tuple[RecordBatch, int, int]] = deque()
        #: The elements that a merge has polled but not included: any barriers, and then the
        #: element that ended the merge. They precede the gate's elements.
        self._polled: deque[tuple[int, Element]] = deque()
        #: Whether the task has just processed a new element from the input gate ahead of a partly
        #: processed batch. If so, a partly processed batch is continued next.
        self._overtaken = False
        #: Whether the pending batches must be finished before any new element is taken.
        self._is_exclusive = False
        inputs = gate.input_index if gate is not None else ()
        self._several_inputs = len(set(inputs)) > 1
        width = max(Counter(inputs).values(), default=0)
        self._is_wide = width >= WIDE_CHANNELS
        flush_period_ms = gate.period_ms if gate is not None else 0
        #: The time between two bursts of input.
        self._period_ms = flush_period_ms or info.buffer_timeout_ms
        poll_interval_ms = min(self._period_ms / POLLS_PER_PERIOD, POLL_INTERVAL_MS_MAX)
        #: The minimum time between two wakeups of the task's thread by input.
        self.poll_interval_ms = poll_interval_ms if width > VERY_WIDE_CHANNELS else 0.0
        self._burst = BurstDetector(width if self._is_wide else 0, self._period_ms)
        self._has_taken_input = False
        self._valve = (
            MultiInputValve(inputs) if self._several_inputs else WatermarkValve(len(inputs))
        )
        self._paused_inputs: frozenset[int] = frozenset()
        self._open_channels: dict[int, set[int]] = {}
        for channel, input_index in enumerate(inputs):
            self._open_channels.setdefault(input_index, set()).add(channel)
        self._source = chain.source is not None
        self.operator_ids = frozenset(chain.operators)
        #: The monotonic times at which `pass_on` will next emit output, and at which it last did.
        self._burst_end_ms: float | None = None
        self._passed_on_ms = -inf

    @property
    def single_record_mode(self) -> bool:
        """Whether records are processed one at a time because the next call may be slow."""
        return self._single_record_budget.has_budget and not self._size.probes

    @property
    def watermark(self) -> int:
        """The input watermark, or NO_TIMESTAMP for sources and before the first watermark."""
        return self._valve.current

    @property
    def input_watermarks(self) -> tuple[int, ...]:
        """The watermark of each input."""
        return self._valve.inputs

    @property
    def queued_records(self) -> int:
        """The number of unprocessed records in the gate and in partly processed batches."""
        pending_records = sum(
            [len(batch) - start for batch, start, _ in self._pending + self._merged]
        )
        pending_records += sum([len(item) for _, item in self._polled if isinstance(item, Batch)])
        return pending_records + (self.gate.queued_records() if self.gate is not None else 0)

    def open(self) -> None:
        """Open the operators, restoring their state and watermark if applicable."""
        restore, self._restore = self._restore, None
        if restore is None:
            self.chain.open()
        elif self.restored_ended:
            self._next_action = self._end_restored
        else:
            self.chain.restore(read_state(restore, self.guard, self.local_state))
            self.chain.open()
            if restore.HasField("watermark") and restore.watermark != MAX_WATERMARK:
                # Records that were late before the restore must be late after it.
                self._valve.restore(restore.watermark)
                self.chain.process_watermark(restore.watermark)
            replay_dead_letters(self.chain, self.info)

    # ------------------------------------------------------------------------------- running

    def run_slice(self, deadline_ms: float) -> Outcome:
        """Work until `deadline_ms` (monotonic) or until no progress is possible."""
        started = time.perf_counter()
        self.times.resumed(started)
        self.work.resumed()
        monotonic_ms = self._clock.monotonic_ms
        emitted_before = self._records_emitted() if self.single_record_mode else 0
        started_ms = monotonic_ms() if self._is_wide else 0.0
        outcome = self._next_action()
        while outcome is Outcome.MORE and monotonic_ms() < deadline_ms:
            if self.single_record_mode and self._records_emitted() > emitted_before:
                break  # deliver the output before the next call
            outcome = self._next_action()
        if self._is_wide and self._has_taken_input:
            self._has_taken_input = False
            self._burst.on_input(started_ms, monotonic_ms())
        self.work.paused()
        self.times.paused(time.perf_counter(), outcome)
        if outcome is Outcome.BLOCKED:
            self._burst_end_ms = None
            for partition in self.partitions:
                partition.check_connections()
        return outcome

    def on_idle(self, seconds: float) -> None:
        """Record a period in which both the task and its thread were idle."""
        self._single_record_budget.on_idle(seconds)
        self.chain.single_record_mode = self.single_record_mode

    def _records_emitted(self) -> int:
        """Return the number of records emitted to other tasks so far."""
        return sum([partition.records_out for partition in self.partitions])

    def quiescent(self) -> bool:
        """Return whether the task is ready for a timer to fire.

        The task is ready if its outputs have capacity and its operators have no unfinished work. It
        is not ready during a snapshot, while it is paused, or after its data has ended.
        """
        if self._barrier is not None or self.data_ended or self.is_paused:
            return False
        return not self.chain.suspended and self.chain.available()

    def _process(self) -> Outcome:
        """Perform the smallest possible unit of record processing."""
        chain = self.chain
        if not chain.available():
            return Outcome.BLOCKED
        if chain.suspended:
            return self._resume()
        if self._pending:
            self._overtaken = self._may_overtake() and self._take_next()
            if not self._overtaken:
                self._feed()
            return Outcome.MORE
        if self._ending:
            return self._finish()
        if self._source:
            return self._poll_source()
        return Outcome.MORE if self._take_next() else Outcome.IDLE

    def _take_next(self) -> bool:
        """Process the gate's next element, and return whether there was one."""
        assert self.gate is not None, "a task has a source or a gate"
        if self._several_inputs and self.chain.paused_inputs != self._paused_inputs:
            self._paused_inputs = self.chain.paused_inputs
            self.gate.pause_inputs(self._paused_inputs)
        polled = self._polled.popleft() if self._polled else self.gate.poll()
        if polled is None:
            return False
        self._has_taken_input = True
        # Most watermarks of a wide input change nothing, so they are skipped in a tight loop.
        while self._is_wide and polled is not None and type(polled[1]) is Watermark:
            if (combined := self._valve.watermark(polled[0], polled[1].timestamp_ms)) is not None:
                self.chain.process_watermark(combined)
                return True
            polled = self.gate.poll()
        if polled is not None:
            channel, element = polled
            if isinstance(element, Batch):
                self._take_batch(channel, element)
            else:
                self._take_control(channel, element)
        return True

    def _may_overtake(self) -> bool:
        """Return whether new input may be processed before the rest of a partly processed batch.

        This needs several inputs. With a slow function, the rest of the batch may take
        minutes. Meanwhile, the other input may deliver data that should apply to the batch, such as
        broadcast rules.

        Batches that arrived with watermarks cannot be overtaken, because the valve has already
        received these watermarks. Neither can a batch that was merged from several channels.
        """
        return self._several_inputs and not (self._overtaken or self._is_exclusive)

    def _resume(self) -> Outcome:
        before, sized_ms = self.chain.unfinished(), self.chain.sized_calls_ms
        started = Stopwatch.now()
        self.chain.resume()
        if self.chain.suspended and self.chain.unfinished() == before:
            # Resuming made no progress. Either an output is full (BLOCKED), or the chain is waiting
            # for an asynchronous result to arrive through the mailbox (IDLE).
            return Outcome.IDLE if self.chain.available() else Outcome.BLOCKED
        sized_s = (self.chain.sized_calls_ms - sized_ms) / 1000
        rows, elapsed_s = self.chain.piece_rows, max(0.0, started.elapsed_s() - sized_s)
        self._pieces.measured(rows, elapsed_s)
        self.chain.piece_rows = self._pieces.rows(False)
        self._update_budget(1 if self.single_record_mode else rows, elapsed_s)
        return Outcome.MORE

    def _poll_source(self) -> Outcome:
        chain = self.chain
        rows = self._fan_out.rows(1 if self.single_record_mode else self._size.rows(False))
        before = chain.records_of_source
        started = Stopwatch.now()
        status = chain.poll(rows)
        emitted = chain.records_of_source - before
        if emitted:
            elapsed_s = started.elapsed_s()
            self._size.measured(emitted, elapsed_s, is_complete=not chain.suspended)
            self._fan_out.measured(rows)
            self._update_budget(emitted, elapsed_s - self._size.fixed_s)
        if status == PollStatus.MORE:
            return Outcome.MORE
        if status == PollStatus.NOTHING:
            return Outcome.MORE if chain.suspended else Outcome.IDLE
        self._ending = True
        return Outcome.MORE

    # ------------------------------------------------------------------------------ elements

    def _take_batch(self, channel: int, batch: Batch) -> None:
        self._is_exclusive = bool(batch.watermarks)
        batch, space = self._with_task_watermarks(channel, batch), self._merge_space(batch)
        if space or not isinstance(batch, RecordBatch):
            merger = InputMerger()
            merger.add(channel, batch)
            if space:
                self._is_exclusive = True
                self._merge_queued(merger, channel, len(batch), space)
            batch, *others = merger.batches()
            self._merged += [(other, 0, channel) for other in others]
        self._pending.appendleft((batch, 0, channel))
        self._feed()

    def _merge_space(self, batch: Batch) -> int:
        """Return how many queued records may be appended to a batch.

        Each of many channels delivers few records at a time, and every call has a fixed cost.
        Polling returns credit, so a larger merge would put more records ahead of a barrier.
        """
        columnar, length = not batch.has_rows, len(batch)
        takes_whole_batch = self.chain.takes_whole_batch(columnar)
        if length >= ROWS_FULL or self._pending or self.single_record_mode:
            return 0
        if not self._is_wide and (takes_whole_batch or self._several_inputs):
            return 0  # a few extra calls are cheap, and the inputs stay in their order of arrival
        rows = (
            MERGED_ROWS_MAX if takes_whole_batch else self._fan_out.rows(self._size.rows(columnar))
        )
        return rows - length if rows >= 2 * length else 0

    def _merge_queued(self, merger: InputMerger, channel: int, length: int, space: int) -> None:
        """Merge about `space` queued records from the input to which `channel` belongs.

        Args:
            length: The number of records in the previous batch.
        """
        assert self.gate is not None, "a batch requires an input gate"
        inputs = self.gate.input_index
        input_index, blocked = inputs[channel], []
        if self._several_inputs:
            self.gate.reorder(input_index, to_front=True)
        while space >= length and (polled := self.gate.poll()) is not None:
            channel, element = polled
            if isinstance(element, Watermark) and element.timestamp_ms != MAX_WATERMARK:
                if (combined := self._valve.watermark(channel, element.timestamp_ms)) is not None:
                    merger.add_watermark(combined)
                    break
            elif (
                isinstance(element, Batch)
                and inputs[channel] == input_index
                and (length := len(element)) < ROWS_FULL
            ):
                merger.add(channel, self._with_task_watermarks(channel, element))
                space -= length
            else:
                self._polled.append(polled)
                if not (self._is_wide and isinstance(element, Barrier)):
                    break
                # Every channel has a barrier after its records, which would end every merge.
                self.gate.block(channel)
                blocked.append(channel)
        for channel in blocked:
            self.gate.unblock(channel)
        if self._several_inputs:  # the other inputs have the next turn, so that none starves
            self.gate.reorder(input_index, to_front=False)

    def _with_task_watermarks(self, channel: int, batch: Batch) -> Batch:
        if batch.watermarks:
            # Watermarks inside a batch belong to its channel. Operators need the task's watermark,
            # which is the minimum over all channels.
            watermarks = []
            for offset, timestamp_ms in batch.watermarks:
                combined = self._valve.watermark(channel, timestamp_ms)
                if combined is not None:
                    watermarks.append((offset, combined))
            batch = batch.with_watermarks(tuple(watermarks))
        return batch

    def _feed(self) -> None:
        """Pass the next slice of a pending batch to the chain."""
        assert self.gate is not None, "a batch requires an input gate"
        batch, start, channel = self._pending.popleft()
        input_index = self.gate.input_index[channel]
        columnar = not batch.has_rows
        single_record = self.single_record_mode and not columnar
        rows = self._fan_out.rows(1 if single_record else self._size.rows(columnar))
        length = len(batch)
        if self.chain.takes_whole_batch(columnar):
            rows = length
        if start == 0 and rows >= length:
            piece = batch
        else:
            piece = batch.slice(start, rows)
        end = start + len(piece)
        # Queue the remaining rows before processing this slice of the batch. A failure or a
        # cancellation then cannot cause the slice to be processed twice.
        if end < length:
            self._pending.append((batch, end, channel))
        elif self._merged:
            self._pending.append(self._merged.popleft())
        if self._several_inputs and start == 0 and end < length:
            self.gate.block(channel)
        elif self._several_inputs and start > 0 and end == length:
            self.gate.unblock(channel)
        started = Stopwatch.now()
        if piece.watermarks and self._several_inputs:
            for part in piece.split_at_watermarks():
                if isinstance(part, int):
                    self.chain.process_watermark(part)
                else:
                    self.chain.process_batch(part, input_index)
        else:
            self.chain.process_batch(piece, input_index)
        elapsed_s = started.elapsed_s()
        self._size.measured(len(piece), elapsed_s, is_complete=not self.chain.suspended)
        self._fan_out.measured(len(piece))
        pending_s = len(piece) / self.chain.rows_limit * PENDING_WORK_MS / 1000
        self.gate.took(len(piece), elapsed_s + pending_s)
        self._update_budget(len(piece), elapsed_s - self._size.fixed_s)
        if columnar or piece.has_columns:
            self._size.columns_used(as_rows=piece.has_rows)

    def _update_budget(self, rows: int, elapsed_s: float) -> None:
        """Update the single-record budget with the time that `rows` records took in the chain."""
        # Only user code counts. Sending output releases the GIL, and among many threads, waiting
        # for it would make every record look slow.
        before_s, self._budgeted_s = self._budgeted_s, self.guard.inside_s
        self._single_record_budget.on_call(rows, min(elapsed_s, self._budgeted_s - before_s))
        self.chain.single_record_mode = self.single_record_mode

    def _take_control(self, channel: int, element: object) -> None:
        if isinstance(element, Watermark):
            combined = self._valve.watermark(channel, element.timestamp_ms)
            if combined is not None:
                self.chain.process_watermark(combined)
        elif isinstance(element, StreamStatus):
            self._forward_progress(self._valve.status(channel, element.idle))
        elif isinstance(element, Barrier):
            assert self.barriers is not None, "received a barrier without a barrier handler"
            self.barriers.on_barrier(channel, element)
        else:
            assert isinstance(element, EndOfData | EndOfInput), f"unknown element {element!r}"
            self._end_channel(channel)

    def _forward_progress(self, progress: Progress) -> None:
        if progress.idle is False:
            self.chain.process_status(False)
        if progress.watermark is not None:
            self.chain.process_watermark(progress.watermark)
        if progress.idle:
            self.chain.process_status(True)

    def _end_channel(self, channel: int) -> None:
        assert self.gate is not None, "a channel requires an input gate"
        self._forward_progress(self._valve.end(channel))
        input_index = self.gate.input_index[channel]
        channels = self._open_channels[input_index]
        channels.discard(channel)
        if not channels:
            self.chain.end_input(input_index)
            del self._open_channels[input_index]
        self._ending = not self._open_channels

    # ------------------------------------------------------------------------------------ snapshot

    def begin_snapshot(self, barrier: Barrier) -> None:
        """Stop processing until the snapshot is taken and the barrier is forwarded."""
        self._barrier = barrier
        # If the operators are already finishing at the end of input, defer the snapshot until they
        # are done. The output that they have yet to emit is not stored in any state, so a snapshot
        # would miss it.
        if not self._finishing:
            self._next_action = self._take_snapshot

    def abort_snapshot(self, checkpoint_id: int) -> None:
        """Resume processing if the task is waiting on the aborted checkpoint or an earlier one.

        The task may be taking its snapshot for that checkpoint, or be paused after it.
        """
        if self._barrier is not None and self._barrier.checkpoint_id <= checkpoint_id:
            self._leave_snapshot()
        elif self._paused_by is not None and self._paused_by <= checkpoint_id:
            self._paused_by = None
            self._leave_snapshot()

    def _take_snapshot(self) -> Outcome:
        barrier = self._barrier
        assert self.barriers is not None and barrier is not None, "no snapshot is in progress"
        if not self.barriers.snapshot(barrier):
            return self._resume()
        self._leave_snapshot()
        if barrier.stop and not self.data_ended:
            self._paused_by = barrier.checkpoint_id
            self._next_action = self._run_paused
        return Outcome.MORE

    @property
    def is_paused(self) -> bool:
        """Whether the task is paused after the job's final checkpoint (stop-with-savepoint).

        A paused task must not emit records, because that checkpoint would not include them.
        """
        return self._paused_by is not None

    def _run_paused(self) -> Outcome:
        return Outcome.IDLE

    def _leave_snapshot(self) -> None:
        """Leave the snapshot phase and resume the previous activity."""
        self._barrier = None
        self._next_action = self._poll_barriers if self.data_ended else self._process

    # ----------------------------------------------------------------------------------- end

    def end_source(self) -> None:
        """Stop reading from the source and finish as if it were exhausted."""
        if not (self._ending or self.restored_ended):
            self.chain.stop()

    def _finish(self) -> Outcome:
        self._finishing = True
        if not self.chain.finish():
            return Outcome.MORE
        return self._close() if self.barriers is None else self._end_data()

    def _end_restored(self) -> Outcome:
        """Signal the end of input downstream, for a task that was restored as already finished.

        The downstream tasks were restarted too, so they have not received this signal yet.
        """
        self._valve.restore(MAX_WATERMARK)
        self.broadcast(Watermark(MAX_WATERMARK))
        return self._close() if self.barriers is None else self._end_data()

    def _end_data(self) -> Outcome:
        """Send EndOfData downstream, and from now on handle only checkpoint barriers.

        The task keeps running so that every later checkpoint still includes all tasks.
        """
        assert self.barriers is not None, "without checkpoints, a task closes immediately"
        self.broadcast(EndOfData())
        self.data_ended = True
        self._finishing = False
        self._next_action = self._poll_barriers if self._barrier is None else self._take_snapshot
        self.barriers.on_data_ended()
        return Outcome.MORE

    def _poll_barriers(self) -> Outcome:
        """Handle barriers that arrive after the end of data."""
        polled = self.gate.poll() if self.gate is not None else None
        if polled is None:
            return Outcome.IDLE
        channel, element = polled
        assert not isinstance(element, Batch), "received records after the end of data"
        if isinstance(element, Barrier):
            assert self.barriers is not None, "a task outlives its data only with checkpoints"
            self.barriers.on_barrier(channel, element)
        return Outcome.MORE

    def close_soon(self) -> None:
        """Schedule the task to close in its next time slice.

        Called when the job needs no more checkpoints from this task.
        """
        assert self.data_ended or self.is_paused, "the task still has data to process"
        self._next_action = self._close

    def _close(self) -> Outcome:
        self.chain.close()
        self.broadcast(EndOfInput())
        for partition in self.partitions:
            partition.close(discard=False)
        if self.gate is not None:
            self.gate.close()
        return Outcome.DONE

    def abandon(self) -> BaseException | None:
        """Close the operators and discard unsent data after a failure or cancellation.

        Returns:
            The exception raised while closing an operator, or None. The caller should only log it.
        """
        self.guard.disarm()
        error: BaseException | None = None
        try:
            self.chain.close()
        except BaseException as raised:
            # User code may raise anything, and the cleanup must still complete.
            error = raised
        for partition in self.partitions:
            partition.close(discard=True)
        if self.gate is not None:
            self.gate.close()
        self._pending.clear()
        self._merged.clear()
        return error

    # -------------------------------------------------------------------------------- output

    def next_pass_on_ms(self) -> float:
        """Return the monotonic time until which repeating `pass_on` would have no effect."""
        if self._burst_end_ms is None and self.chain.awaits_flush:
            return -inf
        due_ms = self.next_flush_ms()
        return inf if due_ms is None else due_ms

    def pass_on(self, is_thread_idle: bool) -> bool:
        """Emit the buffered output of a task that has run out of input, once its burst has ended.

        Args:
            is_thread_idle: Whether the other tasks of the thread have no work either. Otherwise
                operators keep buffering, because large batches matter most under load.

        Returns:
            Whether operators were called, which may have left work for the next time slice.
        """
        flushes_chain = is_thread_idle and self.chain.awaits_flush and self.quiescent()
        end_ms, self._burst_end_ms = self._burst_end_ms, None
        now_ms = self._clock.monotonic_ms()
        self.flush_due(now_ms)
        if not flushes_chain and not any([partition.awaits_idle for partition in self.partitions]):
            return False
        if end_ms is None:
            end_ms = now_ms + self._burst_wait_ms(now_ms, flushes_chain)
        end_ms = max(end_ms, self._burst.end_ms)
        if now_ms < end_ms:
            self._burst_end_ms = end_ms
            return False
        self._passed_on_ms = now_ms
        if flushes_chain:
            self._process_buffered(self.chain.flush)
        self.pass_on_partitions()
        return flushes_chain

    def on_deadline(self, operator_id: str, monotonic_ms: float) -> None:
        """Notify an operator that a deadline that it registered has passed."""
        self._process_buffered(partial(self.chain.on_deadline, operator_id, monotonic_ms))

    def _process_buffered(self, action: Callable[[], None]) -> None:
        """Call an action that may process a mini-batch, whose time counts toward the throughput."""
        if not (self._is_wide and self.chain.awaits_flush):
            action()
            return
        assert self.gate is not None, "a wide input has a gate"
        started = Stopwatch.now()
        action()
        self.gate.took(0, started.elapsed_s())

    def broadcast(self, element: ControlElement) -> None:
        """Send a control element to all outputs, after their buffered records."""
        for partition in self.partitions:
            self.chain.call_partition(partition, partial(partition.broadcast, element))

    def pass_on_partitions(self) -> None:
        """Flush the partitions that are waiting for the task to become idle."""
        for partition in self.partitions:
            self.chain.call_partition(partition, partition.pass_on)

    def _burst_wait_ms(self, now_ms: float, flushes_chain: bool) -> float:
        """Return the time for which more input of the current burst is expected."""
        timeout_ms = self.info.buffer_timeout_ms
        if self._source or now_ms - self._passed_on_ms >= 2 * self._period_ms:
            return 0.0
        start_ms = min(BURST_START_MS, timeout_ms / 10) if flushes_chain else 0
        return max(BURST_WAIT_MS, start_ms - since_tick_ms(self._clock, timeout_ms))

    def flush_due(self, until_ms: float) -> None:
        """Flush the partitions whose buffer timeout expires by `until_ms` (monotonic)."""
        for partition in self.partitions:
            due = partition.next_flush_ms()
            if due is not None and due <= until_ms:
                self.chain.call_partition(partition, partition.flush)

    def next_flush_ms(self) -> float | None:
        """Return the monotonic time of the next due flush, or None if no flush is scheduled."""
        earliest = self._burst_end_ms
        for partition in self.partitions:
            due = partition.next_flush_ms()
            if due is not None and (earliest is None or due < earliest):
                earliest = due
        return earliest
