"""Base for operators with process functions: the record loop, timers and side outputs.

A user function receives a record and a context, and returns None or an iterable of results. Before
each call, the record loop assigns the current key and timestamp directly to attributes. The results
are buffered and emitted at least every `CHUNK_ROWS_MAX` results, even if the function is still
yielding results for one record.

A batch can contain watermarks between its records. Each watermark is handled at its position, so
timers fire between the correct records.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice, repeat
from operator import itemgetter
from types import GeneratorType
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.config import options
from flowyarn.datastream import process_functions
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.errors import StateError
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.records.values import defensive_copy
from flowyarn_engine.functions.callables import is_ours
from flowyarn_engine.operators.functions.chunk import Chunk as Chunk
from flowyarn_engine.operators.functions.function_operator import (
    FunctionOperator,
    S,
)
from flowyarn_engine.operators.functions.timer_service import KeyedTimerService, UnkeyedTimerService
from flowyarn_engine.operators.operator import OperatorContext, Output
from flowyarn_engine.operators.results import records_of
from flowyarn_engine.operators.sorted_input import BOTH
from flowyarn_engine.state.timers import TimerQueue

_FIRST: Final = itemgetter(0)

#: Converts a timer `(time, key, namespace)` to the `(key, argument, timestamp)` tuple that
#: `_call_all` expects. The timer's time is both the argument of `on_timer` and the timestamp.
_STEP_OF_TIMER: Final = itemgetter(1, 0, 0)

#: A user function: (record, context) -> None or results.
Call = Callable[[Any, Any], Iterable[Any] | None]


class RowContext(KeyedProcessFunction.OnTimerContext):
    """The context of a process function, which describes the current record or timer.

    Attributes:
        time: The timestamp of the record or timer, or `NO_TIMESTAMP` if it has none.
        domain: The time domain of the timer that is firing.
    """

    def __init__(self, timers: UnkeyedTimerService, backend: Any) -> None:
        self._timers = timers
        self._backend = backend
        self.time: int = NO_TIMESTAMP
        self.domain = TimeDomain.EVENT_TIME

    def timer_service(self) -> UnkeyedTimerService:
        return self._timers

    def timestamp(self) -> int | None:
        return None if self.time == NO_TIMESTAMP else self.time

    def get_current_key(self) -> Any:
        if self._backend is None:
            raise StateError(
                "cannot get the current key because the input is not keyed",
                hint="call key_by(...) before process(...)",
            )
        return self._backend.key

    def time_domain(self) -> TimeDomain:
        return self.domain


class RowProcessOperator(FunctionOperator[S]):
    """Base class for keyed and non-keyed operators with process functions.

    Attributes:
        timers: The timer service. It supports timers only if the operator is keyed.
        row_context: The context that is passed to user functions.
    """

    handles_watermarks = True
    calls_functions = True
    #: The user's `on_timer` method, if any.
    on_timer: Callable[[int, Any], Iterable[Any] | None] | None = None

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self.timers = (
            KeyedTimerService(context, self.keyed_backend())
            if self.keyed
            else UnkeyedTimerService(context)
        )
        self.row_context = self.make_row_context()
        configuration = Configuration(context.configuration)
        self._in_time_order = (
            self.by_key and self.has_timers() and configuration.get(options.INTERLEAVE_TIMERS)
        ) and not any(map(is_ours, context.blob.spec.functions))
        for function in self.context.blob.spec.functions:
            self.on_timer = getattr(function, "on_timer", None)

    def sees_order(self) -> bool:
        """Return True, because a process function can observe the order of records."""
        return True

    def has_timers(self) -> bool:
        """Return whether a user function defines its own `on_timer`."""
        callbacks = [
            getattr(function, "on_timer", None) for function in self.context.blob.spec.functions
        ]
        return any(
            callback is not None and callback.__module__ != process_functions.__name__
            for callback in callbacks
        )

    def make_row_context(self) -> Any:
        """Create the context that is passed to user functions."""
        return RowContext(self.timers, self._backend)

    def keys_of(self, batch: RecordBatch, input_index: int) -> list[Any] | None:
        """Return the keys of a batch, or None if the input is not keyed."""
        if input_index == BOTH:
            return batch.keys
        readers = self.key_readers
        reader = readers[input_index] if input_index < len(readers) else None
        return None if reader is None else reader(batch)

    # -------------------------------------------------------------------------------- records

    def process_rows(
        self, batch: RecordBatch, call: Call | Sequence[Call], input_index: int = 0
    ) -> None:
        """Call a user function for every record of a batch and emit its results.

        Args:
            batch: The records to process.
            call: The function, or one function per input if `input_index` is `BOTH`.
            input_index: The input that the records belong to.
        """
        batch.rows()
        self.run_chunks(self._steps(batch, call, input_index))

    def _steps(
        self, batch: RecordBatch, call: Call | Sequence[Call], input_index: int
    ) -> Iterator[RecordBatch]:
        keys = self.keys_of(batch, input_index)
        if callable(call):
            call = self._guarded(call)
        else:
            call = _call_of_either(*map(self._guarded, call))
        out = Chunk(batch.timestamps is not None, not self.only_reads)
        start = 0
        try:
            for offset, watermark in batch.watermarks:
                yield from self._rows(batch, keys, start, offset, call, out)
                start = offset
                if not self.by_key:
                    yield from self._advance(watermark, out)
                    out.watermarks.append((len(out.rows), watermark))
                elif self.has_due_timers(watermark) or self._in_time_order:
                    yield from self._end_key(out)
            yield from self._rows(batch, keys, start, len(batch), call, out)
        except Exception:
            # Emit the results of the records before the failing one first, as if records were
            # processed one at a time.
            out.stamp(self.row_context.time)
            if out.rows:
                yield out.take()
            raise
        if out.rows or out.watermarks:
            yield out.take()

    def _guarded(self, call: Call) -> Call:
        """Wrap `call` for dead-lettering, if that is enabled.

        If the wrapped function raises, its partial results are discarded and its record is saved.
        """
        return self.remembering_record(all_or_nothing(call)) if self.dead_letters_enabled else call

    def _end_key(self, out: Chunk) -> Iterator[RecordBatch]:
        """Fire a key's remaining timers after its last record, then reset the watermark.

        This is used in BATCH mode, where the input is processed one key at a time.
        """
        timers = self.timers
        assert isinstance(timers, KeyedTimerService), (
            "input sorted by key requires a keyed timer service"
        )
        yield from self._advance(MAX_WATERMARK, out)
        timers.begin_key()

    def _rows(
        self,
        batch: RecordBatch,
        keys: list[Any] | None,
        start: int,
        end: int,
        call: Call,
        out: Chunk,
    ) -> Iterator[RecordBatch]:
        rows = batch.rows()
        timestamps = batch.timestamps
        if start or end < len(rows):
            rows = rows[start:end]
            keys = None if keys is None else keys[start:end]
            timestamps = None if timestamps is None else timestamps[start:end]
        times = repeat(NO_TIMESTAMP) if timestamps is None else timestamps
        holder: Any = self if keys is None else self.keyed_backend()
        steps = zip(keys or repeat(None), rows, times)  # noqa: B905
        if self._in_time_order:
            return self._call_in_time(steps, holder, call, out)
        return self._call_each(steps, holder, call, out)

    def _call_in_time(
        self, steps: Iterator[tuple[Any, Any, int]], holder: Any, call: Call, out: Chunk
    ) -> Iterator[RecordBatch]:
        """Call a function for each record of a key, firing due timers between the records.

        Before each call, the watermark is advanced to just below the record's timestamp.
        """
        timers = self.timers
        assert isinstance(timers, KeyedTimerService), (
            "input sorted by key requires a keyed timer service"
        )
        waiting = list(islice(steps, 1))

        def until_due() -> Iterator[tuple[Any, Any, int]]:
            yield waiting.pop()
            for step in steps:
                due_ms = timers.event.next_ms()
                if due_ms is not None and due_ms < step[2]:
                    waiting.append(step)
                    return
                timers.watermark = max(timers.watermark, step[2] - 1)
                yield step

        while waiting:
            yield from self._advance(waiting[0][2] - 1, out)
            yield from self._call_each(until_due(), holder, call, out)

    def _call_each(
        self,
        steps: Iterable[tuple[Any, Any, int]],
        holder: Any,
        call: Call,
        out: Chunk,
        in_event_time: bool = True,
    ) -> Iterator[RecordBatch]:
        """Call a function for each record or timer, and collect its results in `out`.

        This wraps `_call_all` with dead-lettering and with the state capture for `flow debug`, if
        they are enabled.
        """
        steps = self.with_state_capture(steps)
        if not self.dead_letters_enabled:
            return self._call_all(steps, holder, call, out, in_event_time)
        return self._calls_that_may_fail(iter(steps), holder, call, out, in_event_time)

    def _calls_that_may_fail(
        self, steps: Iterator[Any], holder: Any, call: Call, out: Chunk, in_event_time: bool
    ) -> Iterator[RecordBatch]:
        """Call a function for each record, dead-lettering the records on which it raises.

        The results of a call that raises are discarded, and processing continues with the next
        record.
        """
        while True:
            try:
                yield from self._call_all(steps, holder, call, out, in_event_time)
                return
            except Exception as error:
                if not self.dead_letter(error, self.row_context.time):
                    raise

    def _call_all(
        self,
        steps: Iterable[tuple[Any, Any, int]],
        holder: Any,
        call: Call,
        out: Chunk,
        in_event_time: bool,
    ) -> Iterator[RecordBatch]:
        """Call a function for each record or timer in `steps` and collect its results.

        Args:
            steps: One `(key, argument, timestamp)` tuple per call.
            holder: The object whose `key` attribute is set before each call. For keyed input, this
                is the state backend.
            call: The function to call.
            out: The buffer that collects the results.
            in_event_time: Whether the results inherit the timestamp of the record or timer.
        """
        context, private = self.row_context, not self.only_reads
        rows, timestamps = out.rows, out.timestamps
        max_rows = self.max_chunk_size()
        for key, value, time in steps:
            holder.key = key
            context.time = time
            results = call(value, context)
            if results is None:
                continue
            if type(results) is not GeneratorType and type(results) is not list:
                results = records_of(results, value)
            # A generator may change a result after yielding it, so each is copied at once.
            for result in results:
                rows.append(defensive_copy(result) if private else result)
                if timestamps is not None:
                    timestamps.append(time if in_event_time else NO_TIMESTAMP)
                if len(rows) >= max_rows:
                    yield out.take()
                    rows, timestamps = out.rows, out.timestamps
                    max_rows = self.max_chunk_size()

    #: A dummy attribute. The record loop always assigns the current key to an object's `key`. For
    #: non-keyed input, that object is this operator instead of the state backend.
    key: Any = None

    # --------------------------------------------------------------------------------- timers

    def process_watermark(self, timestamp_ms: int) -> None:
        """Fire the due event-time timers, then forward the watermark."""
        if not self.has_due_timers(timestamp_ms):
            self.timers.watermark = timestamp_ms
            self.output.emit_watermark(timestamp_ms)
            return
        out = Chunk(with_timestamps=True, private=not self.only_reads)
        self.run_chunks(
            self._with_final_chunk(self._advance(timestamp_ms, out), out),
            lambda: self.output.emit_watermark(timestamp_ms),
        )

    def has_due_timers(self, timestamp_ms: int) -> bool:
        """Return whether a watermark at `timestamp_ms` would fire any timer."""
        timers = self.timers
        if not isinstance(timers, KeyedTimerService) or timestamp_ms <= timers.watermark:
            return False
        if self._is_end_of_batch_input(timestamp_ms):
            return bool(timers.event or timers.processing)
        next_ms = timers.event.next_ms()
        return next_ms is not None and next_ms <= timestamp_ms

    def awaits_event_time(self) -> bool:
        """Return whether event-time timers are pending, ignoring those at `MAX_WATERMARK`."""
        return self.has_due_timers(MAX_WATERMARK - 1)

    def _is_end_of_batch_input(self, watermark: int) -> bool:
        """Return whether the watermark signals the end of input in BATCH mode."""
        return self.context.batch and watermark == MAX_WATERMARK

    def advance_processing_time(self, now_ms: int) -> None:
        timers = self.timers
        assert isinstance(timers, KeyedTimerService), "timers require a keyed input"
        out = Chunk(with_timestamps=False, private=not self.only_reads)
        fired = self._fire(timers.processing, now_ms, TimeDomain.PROCESSING_TIME, out)
        self.run_chunks(self._with_final_chunk(fired, out), self.schedule_next_timer)

    def schedule_next_timer(self) -> None:
        """Schedule a callback for the next processing-time timer."""
        assert isinstance(self.timers, KeyedTimerService), "timers require a keyed input"
        self.timers.schedule_next_timer()

    @staticmethod
    def _with_final_chunk(steps: Iterator[RecordBatch], out: Chunk) -> Iterator[RecordBatch]:
        yield from steps
        if out.rows:
            yield out.take()

    def _advance(self, watermark: int, out: Chunk) -> Iterator[RecordBatch]:
        timers = self.timers
        if watermark <= timers.watermark:
            return  # the watermark did not advance; overdue timers fire when it next does
        timers.watermark = watermark
        if isinstance(timers, KeyedTimerService):
            timers.end_of_input = self._is_end_of_batch_input(watermark)
            if timers.event:
                yield from self._fire(timers.event, watermark, TimeDomain.EVENT_TIME, out)
            if timers.end_of_input and timers.processing:
                yield from self._fire(timers.processing, watermark, TimeDomain.PROCESSING_TIME, out)

    def _fire(
        self, queue: TimerQueue, time_ms: int, domain: TimeDomain, out: Chunk
    ) -> Iterator[RecordBatch]:
        due = queue.due(time_ms)
        first = next(due, None)
        if first is None:
            return
        in_event_time = domain is TimeDomain.EVENT_TIME
        if in_event_time:
            out.with_timestamps()
        self.row_context.domain = domain
        steps = map(_STEP_OF_TIMER, chain([first], due))
        on_timer = self._guarded(self.on_timer or _ignore_timer)
        yield from self._call_each(steps, self.keyed_backend(), on_timer, out, in_event_time)

    def emit_chunk(self, batch: RecordBatch) -> None:
        """Emit results, routing tagged ones to their side outputs."""
        emit_with_side_outputs(self.output, batch)

    # ---------------------------------------------------------------------------------- state

    def open(self) -> None:
        """Restore the watermark, open the functions and schedule processing-time timers."""
        timers = self.timers if isinstance(self.timers, KeyedTimerService) else None
        restored_ms = self.context.task.restored_watermark
        if timers is not None and restored_ms is not None:
            timers.watermark = restored_ms
        super().open()
        if timers is not None:
            timers.schedule_next_timer()


def all_or_nothing(call: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that it produces no partial results if it fails."""

    def whole(value: Any, *context: Any) -> Any:
        results = call(value, *context)
        return list(results) if isinstance(results, Iterator) else results

    return whole


def _call_of_either(*calls: Call) -> Call:
    """Return a function that passes each `(input_index, row)` record to `calls[input_index]`."""

    def either(record: tuple[int, Any], context: Any) -> Iterable[Any] | None:
        input_index, row = record
        return calls[input_index](row, context)

    return either


def _ignore_timer(timestamp_ms: int, context: Any) -> None:
    """Do nothing. This is the fallback for functions without `on_timer`."""


def _may_be_tagged(rows: list[Any]) -> bool:
    """Return whether any row may be an `(OutputTag, value)` pair for a side output.

    For speed, the check makes no Python function call per row.
    """
    if not rows or type(rows[0]) is not tuple:
        return tuple in set(map(type, rows))
    try:
        kinds = set(map(type, map(_FIRST, rows)))
    except (TypeError, LookupError):  # a result is not a tuple, or is empty
        return True
    return any(issubclass(kind, OutputTag) for kind in kinds)


def emit_with_side_outputs(output: Output, batch: RecordBatch) -> None:
    """Emit a batch, routing `(OutputTag, value)` results to their side outputs."""
    rows = batch.rows()
    if not _may_be_tagged(rows):
        output.emit(batch)
        return
    tags = [
        row[0].tag_id
        if type(row) is tuple and len(row) == 2 and isinstance(row[0], OutputTag)
        else None
        for row in rows
    ]
    distinct_tags = dict.fromkeys(tags)
    if distinct_tags.keys() == {None}:
        output.emit(batch)
        return
    if batch.watermarks:
        # Side outputs also need the batch's watermarks, at the same positions between the records.
        for piece in batch.split_at_watermarks():
            if isinstance(piece, int):
                output.emit_watermark(piece)
            else:
                emit_with_side_outputs(output, piece)
        return
    for tag in distinct_tags:
        if tag is not None:
            tagged = batch.filter([row_tag == tag for row_tag in tags])
            output.emit_side(tag, tagged.with_records([value for _, value in tagged.rows()]))
    output.emit(batch.filter([tag is None for tag in tags]))
