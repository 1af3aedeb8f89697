"""Operators that assign timestamps and generate or delay watermarks downstream of a source."""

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
    """An operator that assigns timestamps and generates its own watermarks.

    Upstream watermarks are ignored, except for MAX_WATERMARK at the end of input.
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
        """Open the watermark strategy's functions and start the periodic watermark timer."""
        times = self.spec.strategy.batch_times
        self._functions.open([] if times is None else times.functions, self.context)
        if self._interval_ms > 0 and not self._time.silent:
            self._schedule_timer()

    def close(self) -> None:
        self._functions.close(self.context)

    def _schedule_timer(self) -> None:
        self._due_ms = self.context.clock.now_ms() + self._interval_ms
        self.context.register_timer(self._due_ms)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Assign timestamps, and emit the batch with any per-record watermarks embedded."""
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
        self._schedule_timer()

    def process_watermark(self, timestamp_ms: int) -> None:
        """Forward only MAX_WATERMARK, which marks the end of input."""
        if timestamp_ms == MAX_WATERMARK:
            self.output.emit_status(False)
            self.output.emit_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """Ignore the upstream status, because this operator determines idleness itself."""


@implements(DelayWatermarksSpec)
class DelayWatermarksOperator(Operator[DelayWatermarksSpec]):
    """An operator that forwards records and delays all watermarks except MAX_WATERMARK."""

    only_reads = True
    forwards_input = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        self.output.emit(batch)

    def process_watermark(self, timestamp_ms: int) -> None:
        delay_ms = 0 if timestamp_ms == MAX_WATERMARK else self.spec.delay_ms
        self.output.emit_watermark(timestamp_ms - delay_ms)


def auto_watermark_interval_ms(context: OperatorContext) -> int:
    """Return the value of `pipeline.auto-watermark-interval` in milliseconds."""
    interval = Configuration(context.configuration).get(options.AUTO_WATERMARK_INTERVAL)
    return int(interval.to_millis())
