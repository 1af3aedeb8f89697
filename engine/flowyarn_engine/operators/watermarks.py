"""Operators that assign timestamps and generate or delay watermarks downstream of a source."""

from __future__ import annotations

from math import inf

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
from flowyarn_engine.operators.results import reuses_objects


@implements(TimestampsAndWatermarksSpec)
class TimestampsAndWatermarksOperator(Operator[TimestampsAndWatermarksSpec]):
    """An operator that assigns timestamps and generates its own watermarks.

    Upstream watermarks are ignored, except for MAX_WATERMARK at the end of input.
    """

    handles_watermarks = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._time = EventTime(
            self.spec.strategy,
            context.clock,
            watermarks=not context.batch,
            # Bursts are one tick or flush period apart, and records wait upstream meanwhile.
            idle_ms_min=2 * max(context.task.buffer_timeout_ms, context.task.input_period_ms),
        )
        self.takes_columns = self._time.fields_read is not None
        self.only_reads = self._time.only_reads_fields or reuses_objects(context)
        self.assumes_plain_records = self.only_reads and not reuses_objects(context)
        self._schedule = WatermarkSchedule(context)
        self._functions = CalledFunctions()

    def open(self) -> None:
        """Open the watermark strategy's functions and start the periodic watermark timer."""
        times = self.spec.strategy.batch_times
        self._functions.open([] if times is None else times.functions, self.context)
        if not self._time.silent:
            self._schedule.start()

    def close(self) -> None:
        self._functions.close(self.context)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Assign timestamps, and emit the batch with any per-record watermarks embedded."""
        with self.context.user_code():
            assigned = self._time.assign(batch)
        if assigned.watermarks:
            self.output.emit_status(False)
        self.output.emit(assigned)
        self.output.emit_status(self._time.idle)
        self.awaits_flush = self._schedule.follows_bursts()

    def on_deadline(self, monotonic_ms: float) -> None:
        if self._schedule.is_due():
            self.flush()

    def flush(self) -> None:
        """Call the periodic watermark generator."""
        with self.context.user_code():
            advanced = self._time.periodic(self._schedule.late_ms())
        if advanced:
            self.output.emit_status(False)
            self.output.emit_watermark(self._time.watermark)
        self.output.emit_status(self._time.idle)
        self._schedule.restart()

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


class WatermarkSchedule:
    """The times at which an operator calls its periodic watermark generators.

    With pacing, the interval would add to the latency budget. Unless the user has chosen an
    interval, the generators are therefore also called after each burst of records.
    """

    def __init__(self, context: OperatorContext) -> None:
        self._context = context
        configuration = Configuration(context.configuration)
        self._interval_ms = configuration.get(options.AUTO_WATERMARK_INTERVAL).to_millis()
        is_explicit = configuration.contains(options.AUTO_WATERMARK_INTERVAL)
        self._is_paced = context.task.buffer_timeout_ms > 0 and not is_explicit
        self._due_ms: float | None = None
        self._deadline_ms = -inf
        self._has_run = False

    def start(self) -> None:
        """Start the first interval, unless periodic watermarks are disabled."""
        if self._interval_ms > 0:
            self._schedule()

    def restart(self) -> None:
        """Start the next interval after a call of the generators."""
        self._has_run = True
        self._schedule()

    def follows_bursts(self) -> bool:
        """Return whether to call the generators after a burst.

        The first interval is exempt, so that a short job sees the same watermarks as in Flink.
        """
        return self._is_paced and self._has_run

    def is_due(self) -> bool:
        """Return whether the interval has elapsed. Call this whenever a deadline passes."""
        if self._due_ms is None:
            return False
        if self._context.clock.monotonic_ms() >= self._due_ms:
            return True
        self._ensure_deadline(self._due_ms)
        return False

    def late_ms(self) -> float:
        """Return the time since the interval elapsed. Timers fire late in a busy task."""
        assert self._due_ms is not None, "the schedule has not started"
        return max(0, self._context.clock.monotonic_ms() - self._due_ms)

    def _schedule(self) -> None:
        self._due_ms = self._context.clock.monotonic_ms() + self._interval_ms
        self._ensure_deadline(self._due_ms)

    def _ensure_deadline(self, due_ms: float) -> None:
        # A deadline that has yet to pass registers its successor in `is_due`.
        if self._context.clock.monotonic_ms() >= self._deadline_ms:
            self._deadline_ms = due_ms
            self._context.register_deadline(due_ms)
