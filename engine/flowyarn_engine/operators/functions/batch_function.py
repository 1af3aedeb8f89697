"""The operator that runs the vectorized, stateful functions of queries on mini-batches.

A call of such a function has a fixed cost of about half a millisecond, so records are buffered (see
`mini_batch.py`). Watermarks wait behind buffered records.

Records that cannot cause output before a window closes are held over several bursts. Watermarks
pass them until one closes a window.

The function learns the watermark that preceded each record, so buffering does not change which
records are late.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from itertools import groupby, pairwise
from math import inf
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import BatchFunctionSpec
from flowyarn.metrics.names import COMBINED_RECORDS
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch, join
from flowyarn.table.runtime.stateful.layout import VERSION
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.functions.mini_batch import MiniBatchOperator
from flowyarn_engine.operators.functions.runtime_context import StreamingRuntimeContext
from flowyarn_engine.operators.functions.thread_interrupt import call_with_lock
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.pacing import PENDING_WORK_MS
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.sorted_input import BOTH
from flowyarn_engine.state.batch_state import BatchState
from flowyarn_engine.state.row_state import RowState

if TYPE_CHECKING:
    from flowyarn.table.runtime.stateful.function import BatchFunction

#: The time in which held records should be processed. It delays the results of the next window.
_HELD_FLUSH_MS: Final = 25
#: The maximum time for which records are held. It delays errors and the count of late records.
_HOLD_MS: Final = 5_000
#: Converting this many records to rows costs less than a call of the function.
_CONVERTED_ROWS_MAX: Final = 128

#: Held during the calls of functions without user code. Such calls release the GIL hundreds of
#: times, so concurrent calls of many pipelines would mostly pass the GIL from core to core.
_VECTORIZED_CALL: Final = threading.RLock()

#: Records, and the time that had been reached when they arrived.
Arrival = tuple[RecordBatch, int]


@implements(BatchFunctionSpec)
class BatchFunctionOperator(MiniBatchOperator[BatchFunctionSpec]):
    """Buffers the records of one or two keyed inputs and passes them to a `BatchFunction`."""

    def __init__(self, spec: BatchFunctionSpec) -> None:
        super().__init__(spec, spec.latency_ms)
        self._function: BatchFunction = spec.function
        self._called = CalledFunctions()
        self._state: BatchState | None = None
        self._buffers: dict[int, list[Arrival]] = {}
        #: The input and the length of each buffered batch, in arrival order.
        self._order: list[tuple[int, int]] = []
        self._has_ended = False
        #: The throughput of the last flush, including chained operators and backpressure.
        self._rows_per_ms = inf
        self._watermark = self._advanced_ms = NO_TIMESTAMP
        self._flushed_at_ms = -inf
        self._last_key: list[Any] = []
        #: The time for which the function has waited for the CPU or the GIL in the current flush.
        self._waited_ms = 0.0

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self.only_reads = True  # functions receive values that are created from columns
        self.assumes_plain_records = False
        self.calls_functions = bool(self._function.functions)
        self.takes_columns = not self.calls_functions and self.sorted_input is None
        # On an overloaded machine, the task would shrink its slices to single rows, each of which
        # would pay the fixed cost of a call.
        self.buffers_input = self.takes_columns

    def sees_order(self) -> bool:
        """Return True, so that batch mode needs the state of only a few keys at a time."""
        return True

    def open(self) -> None:
        """Open the user functions, check the restored state and start the function."""
        context = self.context
        self._called.open(self._function.functions, context)
        if self._function.partials is not None:
            self._combined_records = context.metrics.counter(COMBINED_RECORDS)
        if context.task.restored_watermark is not None:
            self._watermark = context.task.restored_watermark
        backend, function = self.keyed_backend(), self._function
        old = RowState(backend, function.row_states, self._watermark, context.clock.now_ms())
        state = self._state = BatchState(backend, context.clock, VERSION)
        function.start(state, StreamingRuntimeContext(context, None))
        function.convert(old)
        old.drop()
        self._schedule()
        if self._function.signature.names:
            state.describe(self._function.shape)

    def maintain_state(self, is_between_batches: bool) -> bool:
        has_more = is_between_batches and self._state is not None and self._state.clean_up()
        return super().maintain_state(is_between_batches) or has_more

    def close(self) -> None:
        """Close the user functions and the state backend."""
        try:
            self._called.close(self.context)
        finally:
            super().close()

    # ------------------------------------------------------------------------------------- input

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        buffer = self._buffers.setdefault(input_index, [])
        for part in batch.split_at_watermarks():
            if isinstance(part, int):
                self._watermark = max(self._watermark, part)
            else:
                buffer.append((part, self._reached_ms()))
                self._order.append((input_index, len(part)))
        self._count(batch)
        if (partials := self._function.partials) and (saved := partials.saved_records(batch)):
            # A mini-batch must be full as early as without local aggregation.
            self._rows += saved
            self._combined_records.inc(saved)
        rows_max = min(self.spec.size, self._rows_per_ms * PENDING_WORK_MS)
        if 0 < self._rows < rows_max and self._may_wait():
            self._wait()
        else:
            self._flush()

    def process_sorted(self, batch: RecordBatch, input_index: int) -> None:
        """Process records in key order, and emit the results of the keys that are complete."""
        keys = batch.keys
        assert keys is not None, "a sorted batch must have keys"
        start = keys.index(keys[-1])
        is_new_key, self._last_key = self._last_key != keys[-1:], keys[-1:]

        def results() -> Iterator[RecordBatch]:
            if start:
                yield from self._sorted(batch.slice(0, start), input_index)
            if is_new_key and self._function.signature.inputs[0].keys:
                yield from self._function.advance(MAX_WATERMARK)
                self._function.end_keys()
            yield from self._sorted(batch.slice(start, len(batch) - start), input_index)

        self.run_chunks(results())

    def _sorted(self, batch: RecordBatch, input_index: int) -> Iterator[RecordBatch]:
        parts = {input_index: batch}
        if input_index == BOTH:
            inputs = [[row for index, row in batch.rows() if index == side] for side in (0, 1)]
            parts = {side: RecordBatch.from_rows(rows) for side, rows in enumerate(inputs) if rows}
        time_ms = NO_TIMESTAMP if self._function.in_event_time else self.context.clock.now_ms() - 1
        for side, part in parts.items():
            yield from self._processed(side, [(part, time_ms)])
        yield from self._function.end_buffer([(side, len(part)) for side, part in parts.items()])

    def process_watermark(self, timestamp_ms: int) -> None:
        """Emit the results that the watermark completes, unless it must wait behind records."""
        self._watermark = max(self._watermark, timestamp_ms)
        if not self._buffers or timestamp_ms == MAX_WATERMARK:
            self._flush()
        elif self._is_paced and not self.awaits_flush:
            self.flush()

    def flush(self) -> None:
        """Process the buffered records, unless they can be held."""
        if not self._can_hold():
            self._flush()
            return
        self._hold(self._flushed_at_ms + _HOLD_MS)
        self.output.emit_watermark(self._watermark)

    def finish(self) -> None:
        if self.context.batch:
            self._watermark = MAX_WATERMARK
        self._flush()

    def awaits_event_time(self) -> bool:
        function = self._function
        return function.in_event_time and function.next_due_ms() is not None

    # -------------------------------------------------------------------------------- processing

    def _reached_ms(self) -> int:
        """Return the time up to which no more records are expected."""
        return self._watermark if self._function.in_event_time else self.context.clock.now_ms() - 1

    def _due_ms(self) -> int | None:
        """Return the time at which the next processing-time window has ended, or a key expires."""
        function = self._function
        due_ms = function.next_expiry_ms() if function.in_event_time else function.next_due_ms()
        return None if due_ms is None else due_ms + 1

    def _can_hold(self) -> bool:
        return (
            self._is_paced
            and not self.calls_functions
            and 0 < self._rows <= self._rows_per_ms * _HELD_FLUSH_MS
            and self.context.clock.monotonic_ms() - self._flushed_at_ms < _HOLD_MS
            and self._function.is_silent(self._advanced_ms, self._watermark)
        )

    def _flush(self, then: Callable[[], None] | None = None) -> None:
        """Process the buffered records, advance time and forward the watermark."""
        buffers, order, rows = self._buffers, self._order, self._rows
        self._buffers, self._order = {}, []
        self._reset()
        started_ms = self.context.clock.monotonic_ms()
        watermark, reached_ms = self._watermark, self._reached_ms()

        def results() -> Iterator[RecordBatch]:
            self._function.expire_idle_keys()
            for side, arrivals in buffers.items():
                yield from self._processed(side, arrivals)
            if order:
                yield from self._function.end_buffer(order)
            if reached_ms > self._advanced_ms or (buffers and reached_ms != MAX_WATERMARK):
                self._advanced_ms = reached_ms
                yield from self._function.advance(reached_ms)
            if watermark == MAX_WATERMARK and not self._has_ended:
                self._has_ended = True
                yield from self._function.end_input()

        def done() -> None:
            if buffers:
                self._stay_active()
                self._flushed_at_ms = self.context.clock.monotonic_ms()
                busy_ms = self._flushed_at_ms - started_ms - self._waited_ms
                self._rows_per_ms = rows / busy_ms if busy_ms > 0 else inf
            self.output.emit_watermark(watermark)
            self._schedule()
            if then is not None:
                then()

        self._waited_ms = 0.0
        self.run_chunks(results() if self.calls_functions else self._timed(results()), done)

    def _timed(self, batches: Iterator[RecordBatch]) -> Iterator[RecordBatch]:
        """Add the time for which a function without user code does not run to `_waited_ms`.

        Each Arrow call releases the GIL, so this time hardly depends on the number of rows. Smaller
        buffers would multiply it.
        """
        now_ms = self.context.clock.monotonic_ms
        while True:
            started_ms = now_ms() - 1000 * time.thread_time()
            batch = call_with_lock(_VECTORIZED_CALL, next, batches, None)
            self._waited_ms += max(0.0, now_ms() - 1000 * time.thread_time() - started_ms)
            if batch is None:
                return
            yield batch

    def _processed(self, side: int, arrivals: list[Arrival]) -> Iterator[RecordBatch]:
        """Pass records to the function in batches of at most `spec.size`."""
        if (partials := self._function.partials) is not None:
            batches = partials.aligned([batch for batch, _ in arrivals])
            arrivals = list(zip(batches, [time_ms for _, time_ms in arrivals], strict=True))
        _unify_representations([batch for batch, _ in arrivals])
        for _, run in groupby(arrivals, lambda arrival: _representation(arrival[0])):
            # The times are attached as watermarks, which stay aligned when a batch is sliced.
            parts = [
                batch.with_keys(None).with_timestamps(None, ((0, reached_ms),))
                for batch, reached_ms in run
            ]
            joined, last_ms = join(parts), NO_TIMESTAMP
            for start in range(0, len(joined), self.spec.size):
                batch = joined.slice(start, self.spec.size)
                times_ms = ((0, last_ms), *batch.watermarks)
                last_ms = times_ms[-1][1]
                yield from self._function.process_batch(side, batch, times_ms)


def _unify_representations(batches: list[RecordBatch]) -> None:
    """Convert small batches to rows if rows and columns alternate.

    Each producer chooses the form by its number of records, and each change of form costs a call.
    """
    if sum([first.has_rows != second.has_rows for first, second in pairwise(batches)]) > 1:
        for batch in batches:
            if len(batch) <= _CONVERTED_ROWS_MAX:
                batch.rows()


def _representation(batch: RecordBatch) -> object:
    """Return a value that is equal for batches that can be concatenated."""
    return None if batch.has_rows else batch.columns().schema
