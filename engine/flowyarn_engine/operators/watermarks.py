"""Assigning timestamps and generating watermarks in the midst of a job."""

from __future__ import annotations

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.operator_specs import (
    DelayWatermarksSpec,
    TimestampsAndWatermarksSpec,
)
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.operators.event_time import EventTime
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.operator import Operator, OperatorContext, Output
from flowyarn_engine.operators.registry import implements


@implements(TimestampsAndWatermarksSpec)
class TimestampsAndWatermarksOperator(Operator[TimestampsAndWatermarksSpec]):
    """Gives records timestamps and sends watermarks of its own.

    Watermarks from before it mean nothing any more, but for the last one: the end of input.
    """

    handles_watermarks = True
    only_reads = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._time = EventTime(self.spec.strategy, context.clock, watermarks=not context.batch)
        self.takes_columns = self._time.fields_read is not None
        self._interval_ms = auto_watermark_interval_ms(context)
        self._functions = CalledFunctions()

    def open(self) -> None:
        """Open what the strategy calls, and ask for the first periodic call."""
        times = self.spec.strategy.batch_times
        self._functions.open([] if times is None else times.functions, self.context)
        if self._interval_ms > 0 and not self._time.silent:
            self._ask()

    def close(self) -> None:
        self._functions.close(self.context)

    def _ask(self) -> None:
        self._due_ms = self.context.clock.now_ms() + self._interval_ms
        self.context.register_timer(self._due_ms)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Assign timestamps; what a punctuated generator emits travels as marks."""
        with self.context.user_code():
            assigned = self._time.assign(batch)
        if assigned.watermarks:
            self.output.emit_status(False)
        self.output.emit(assigned)
        self.output.emit_status(self._time.idle)

    def advance_processing_time(self, now_ms: int) -> None:
        with self.context.user_code():
            advanced = self._time.periodic(self.context.clock.now_ms() - self._due_ms)
        if advanced:
            self.output.emit_status(False)
            self.output.emit_watermark(self._time.watermark)
        self.output.emit_status(self._time.idle)
        self._ask()

    def process_watermark(self, timestamp_ms: int) -> None:
        """Only the end of input is passed on."""
        if timestamp_ms == MAX_WATERMARK:
            self.output.emit_status(False)
            self.output.emit_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """Idleness is this operator's own to say."""


@implements(DelayWatermarksSpec)
class DelayWatermarksOperator(Operator[DelayWatermarksSpec]):
    """See `DelayWatermarksSpec`. The end of all time is not delayed."""

    only_reads = True
    passes_on = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        self.output.emit(batch)

    def process_watermark(self, timestamp_ms: int) -> None:
        """Pass it on with its delay."""
        delay_ms = 0 if timestamp_ms == MAX_WATERMARK else self.spec.delay_ms
        self.output.emit_watermark(timestamp_ms - delay_ms)


def auto_watermark_interval_ms(context: OperatorContext) -> int:
    """`pipeline.auto-watermark-interval`."""
    interval = Configuration(context.configuration).get(options.AUTO_WATERMARK_INTERVAL)
    return int(interval.to_millis())
