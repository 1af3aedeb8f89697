"""The operator for a FLIP-27 source, which polls the reader and snapshots its splits.

An unbounded source is paced (see `pacing.py`). Its reader is still polled whenever it has records,
so the reader's own buffers never fill up, unless it reports `has_caught_up`. The operator collects
the small batches of all splits, and emits them together when they fill a batch or at the next tick.
Collected records precede every watermark and barrier.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.fields import FieldsRead
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.datastream.operator_specs import SourceSpec
from flowyarn.io.base import Boundedness, InputStatus, Source, SourceReader, reports_pending_splits
from flowyarn.io.lost_input import count_skipped, skips_lost_input
from flowyarn.io.source_reader import COLUMN_ROWS_FACTOR, SourceReaderBase
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock
from flowyarn_engine.functions.callables import is_traced
from flowyarn_engine.network.batch_buffer import BatchBuffer
from flowyarn_engine.operators.chain_node import ChainOutput
from flowyarn_engine.operators.functions.called_functions import CalledFunctions
from flowyarn_engine.operators.non_retryable import restoring
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    OperatorContext,
    Output,
    PollStatus,
    SourceOperator,
)
from flowyarn_engine.operators.pacing import SourcePacer
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.results import reuses_objects
from flowyarn_engine.operators.sources import events
from flowyarn_engine.state.snapshot import Piece, items_of, items_piece

if TYPE_CHECKING:
    from flowyarn.metrics import MetricGroup
    from flowyarn_engine.operators.sources.alignment import SourceAlignment
    from flowyarn_engine.operators.sources.watermarks import SplitWatermarks
    from flowyarn_engine.operators.watermarks import WatermarkSchedule

#: The name of the list state that holds splits. Each split is a separate item, so that a restore
#: can redistribute them.
SPLITS_STATE = "splits"

#: A columnar batch of this size is emitted at once, which saves a copy on a backlog.
_COLUMN_ROWS_FULL: Final = 512


class _ReaderContext:
    """A `SourceReaderContext` that wraps an operator context."""

    def __init__(
        self,
        context: OperatorContext,
        output: Output,
        timestamp_fields: FieldsRead | None,
    ) -> None:
        self._context = context
        chained = output.chained() if isinstance(output, ChainOutput) else []
        self.fields_read: frozenset[int | str] | None = None
        #: The used fields of each ROW column that is only partly used, by name.
        self.nested_fields_read: dict[str, frozenset[str]] = {}
        # Do not skip unused fields when a debugger is attached, because the user may inspect the
        # whole record.
        if isinstance(output, ChainOutput) and timestamp_fields is not None and not is_traced():
            read = output.fields_read()
            if read is not None:
                read |= timestamp_fields
                self.fields_read = frozenset(
                    [field[0] if isinstance(field, tuple) else field for field in read]
                )
                self.nested_fields_read = _nested_fields(read, context.blob.output_type)
        vectorized = [operator.takes_columns or operator.tries_columns for operator in chained]
        self.prefers_columns = any(vectorized)
        self.prefers_rows = self._feeds_rows = not all(vectorized)
        # `fields_read` is None if any consumer is not chained.
        self.accepts_dictionaries = (
            context.batch
            and self.fields_read is not None
            and not timestamp_fields
            and all(operator.decodes_dictionaries for operator in chained)
        )
        self.source_id = f"{context.task.job_id}-{context.operator_id[:8]}"
        self.subtask_index = context.task.subtask_index
        self.parallelism = context.task.parallelism
        self.configuration: Mapping[str, str] = context.configuration
        self.clock: Clock = context.clock
        self.metric_group: MetricGroup = context.metrics
        self.output_type: TypeInformation | None = context.blob.output_type
        self._woken = False

    def requested_rows(self, max_rows: int, limit: float) -> int:
        """Return the argument of `poll_next` with which a columnar batch stays within `limit`."""
        self.prefers_rows = self._feeds_rows or limit < _COLUMN_ROWS_FULL
        return max_rows if self.prefers_rows else int(min(max_rows, limit / COLUMN_ROWS_FACTOR))

    def send_split_request(self) -> None:
        self._context.send_event(events.encode(events.REQUEST_SPLIT))

    def send_event(self, event: object) -> None:
        self._context.send_event(events.encode_custom(event))

    def wake(self) -> None:
        if not self._woken:
            self._woken = True
            self._context.mailbox.post(self._on_wake)

    def _on_wake(self) -> None:
        # This callback only has to reset `_woken`, because the task polls the source after every
        # mailbox message.
        self._woken = False


def _nested_fields(
    read: FieldsRead, type_info: TypeInformation | None
) -> dict[str, frozenset[str]]:
    """Return the names of the used fields of each ROW column that no consumer reads as a whole."""
    paths = [field for field in read if isinstance(field, tuple)]
    if not isinstance(type_info, RowTypeInfo) or len(paths) < len(read):
        return {}
    columns = zip(type_info.get_field_names(), type_info.get_field_types(), strict=True)
    return {
        name: frozenset([column.get_field_names()[path[1]] for path in paths if path[0] == index])
        for index, (name, column) in enumerate(columns)
        if isinstance(column, RowTypeInfo) and (index,) not in paths
    }


@implements(SourceSpec)
class SourceReaderOperator(SourceOperator[SourceSpec]):
    """Runs one `SourceReader`."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._source: Source = self.spec.source
        self._reader: SourceReader[Any] | None = None
        self._restored: list[bytes] = []
        self._stopped = False
        self._reuses_objects = reuses_objects(context)
        self._watermarks: SplitWatermarks | None = None
        self._has_idle_timeout = False
        self._schedule: WatermarkSchedule | None = None
        self._pacer = SourcePacer(context)
        self._is_paced = False
        self._collected: BatchBuffer[RecordBatch] = BatchBuffer()
        #: The monotonic time at which collected records are emitted even if the reader has more.
        self._collected_until_ms = 0.0
        #: Whether the reader has returned records since the last burst ended.
        self._is_in_burst = False
        #: Whether the reader is not polled before the next tick.
        self._rests = False
        self._alignment: SourceAlignment | None = None
        self._functions = CalledFunctions()

    def restore(self, pieces: Iterable[Piece]) -> None:
        for piece in pieces:
            self._restored.extend(items_of(piece))

    def open(self) -> None:
        """Create the reader, add the restored splits, and start the reader."""
        with self.context.user_code():
            self._is_paced = (
                self.context.task.buffer_timeout_ms > 0
                and self._source.boundedness is not Boundedness.BOUNDED
            )
            self._open_watermarks()
            if skips_lost_input(self.context.configuration):
                count_skipped(self.context.metrics, 0, 0)  # an alert needs a value before the loss
            timestamp_fields = (
                frozenset() if self._watermarks is None else self._watermarks.fields_read
            )
            self._reader_context = _ReaderContext(self.context, self.output, timestamp_fields)
            reader = self._source.create_reader(self._reader_context)
            self._reader = reader
            if isinstance(reader, SourceReaderBase):
                reader.maximizes_batches = self.context.batch
            with restoring(self.context.operator_name):
                for data in self._restored:
                    self._add_splits(reader, data)
            self._restored.clear()
            reader.start()

    def _add_splits(self, reader: SourceReader[Any], data: bytes) -> None:
        splits = self._source.deserialize_splits(data)
        if self._watermarks is not None:
            for split in splits:
                self._watermarks.added(
                    split.split_id, enumerator_driven=self._source.uses_enumerator_watermarks(split)
                )
        reader.add_splits(splits)

    def _open_watermarks(self) -> None:
        strategy = self.spec.watermark_strategy
        if strategy is None:
            return
        from flowyarn_engine.operators.sources.watermarks import SplitWatermarks
        from flowyarn_engine.operators.watermarks import WatermarkSchedule

        context = self.context
        if strategy.batch_times is not None:
            self._functions.open(strategy.batch_times.functions, context)
        self._watermarks = SplitWatermarks(
            strategy, context.clock, self.output, watermarks=not context.batch
        )
        self._has_idle_timeout = strategy.idle_timeout_ms is not None
        self._watermarks.awaits_splits = self._has_idle_timeout
        if self._watermarks.silent:
            return
        self._schedule = WatermarkSchedule(context)
        self._schedule.start()
        if strategy.alignment is not None:
            from flowyarn_engine.operators.sources.alignment import SourceAlignment

            self._alignment = SourceAlignment(strategy.alignment, context, self._watermarks)

    def on_deadline(self, monotonic_ms: float) -> None:
        """Run the periodic watermark generation and report progress for watermark alignment."""
        if self._schedule is not None and self._schedule.is_due():
            self._generate_watermarks()
        if self._alignment is not None:
            self._alignment.report()

    def _generate_watermarks(self) -> None:
        assert self._watermarks is not None and self._schedule is not None, "no watermarks"
        late_ms = self._schedule.late_ms()
        self._emit_collected()
        with self.context.user_code():
            pending = self.pending_splits() if self._has_idle_timeout else ()
            self._watermarks.periodic(late_ms, pending)
        self._schedule.restart()

    def pending_splits(self) -> frozenset[str]:
        """Return the IDs of the splits that have unread records. Runs user code."""
        return frozenset(() if self._reader is None else self._reader.pending_splits())

    def poll(self, max_rows: int) -> str:
        reader = self._reader
        assert reader is not None, "polled before open"
        if self._stopped:
            return self._end()
        if self._rests and self._pacer.waits():
            return PollStatus.NOTHING
        self._rests = False
        status = self._read(reader, max_rows)
        if self._is_in_burst and status == PollStatus.MORE:
            may_rest = not self._has_idle_timeout or reports_pending_splits(reader)
            with self.context.user_code():
                self._rests = may_rest and reader.has_caught_up()
            if self._rests:
                self._end_burst()
                if self._pacer.waits():
                    return PollStatus.NOTHING
        return status

    def _read(self, reader: SourceReader[Any], max_rows: int) -> str:
        if self._alignment is not None and self._alignment.waits(reader):
            self._end_burst()
            return PollStatus.NOTHING
        rows = self._reader_context.requested_rows(max_rows, self.batch_rows_max)
        with self.context.user_code():
            polled = reader.poll_next(rows)
            batch = None if isinstance(polled, InputStatus) else polled.batch
            if self._watermarks is not None and batch is not None:
                assert not isinstance(polled, InputStatus), "a status has no batch"
                if polled.splits:
                    batch = self._watermarks.stamp_all(polled.splits, batch)
                else:
                    batch = self._watermarks.stamp(polled.split_id, batch)
        if polled is InputStatus.END_OF_INPUT:
            return self._end()
        if polled is InputStatus.NOTHING_AVAILABLE:
            self._end_burst()
            return PollStatus.NOTHING
        if batch is not None:
            # A user-defined reader may reuse its record objects, so copy them unless object reuse
            # is enabled.
            self._collect(batch if self._reuses_objects else batch.own_records(), max_rows)
        if self._collected and self.context.clock.monotonic_ms() >= self._collected_until_ms:
            self._emit_collected()
        if isinstance(polled, InputStatus):
            return PollStatus.MORE
        if polled.side is not None:
            self._emit_collected()
            self.output.emit_side(*polled.side)
        if self._watermarks is not None:
            if polled.finished:
                self._emit_collected()
                with self.context.user_code():
                    reached_ms = self._watermarks.finished(polled.split_id)
                if reached_ms != NO_TIMESTAMP:
                    self.context.send_event(events.encode_time(events.SPLIT_WATERMARK, reached_ms))
            elif not self._collected:
                self._watermarks.emit()
        return PollStatus.MORE

    def _collect(self, batch: RecordBatch, max_rows: int) -> None:
        """Add a batch to the collected records, and emit them unless they may wait."""
        is_first = not self._is_in_burst and self._pacer.is_idle()
        self._is_in_burst = self._is_paced
        if not batch.has_rows:
            # `max_rows` is derived from call durations, which hardly grow with a columnar batch.
            full_rows = int(min(_COLUMN_ROWS_FULL, self.batch_rows_max))
            max_rows = min(max_rows * COLUMN_ROWS_FACTOR, full_rows)
        if is_first or not self._is_paced or not 0 < len(batch) < max_rows:
            self._emit_batches()
            self.output.emit(batch)
            return
        if not self._collected:
            timeout_ms = self.context.task.buffer_timeout_ms
            self._collected_until_ms = self.context.clock.monotonic_ms() + timeout_ms
        if self._collected.add(batch, max_rows):
            self._emit_batches()

    def _end_burst(self) -> None:
        """End the current burst, unless it has to wait for the next tick."""
        if self._is_in_burst and not self._pacer.waits():
            self._is_in_burst = False
            self._pacer.end_burst()
            self._emit_collected()
            if self._schedule is not None and self._schedule.follows_bursts():
                self._generate_watermarks()

    def _emit_collected(self) -> None:
        """Emit the collected records, and the watermark that they have advanced."""
        if self._collected:
            self._emit_batches()
            if self._watermarks is not None:
                self._watermarks.emit()

    def _emit_batches(self) -> None:
        if self._collected:
            batches, watermark = self._collected.take()
            for batch in batches:
                self.output.emit(batch)
            if watermark is not None:
                self.output.emit_watermark(watermark)

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        """Emit the collected records, because the reader's position is after them."""
        self._emit_collected()

    def _end(self) -> str:
        self._emit_collected()
        if self._alignment is not None:
            self._alignment.end()
        return PollStatus.END

    def handle_event(self, payload: bytes) -> None:
        """Handle a coordinator event, such as a split assignment or a source-specific event."""
        reader = self._reader
        assert reader is not None, "event received before open"
        kind, body = events.decode(payload)
        self._emit_collected()
        self._rests = False
        if kind == events.LIMIT:
            if self._alignment is not None:
                self._alignment.limit_ms = events.decode_time(body)
            return  # the next poll skips the splits beyond the new alignment limit
        if kind == events.DISCOVERED:
            assert self._watermarks is not None, "only sent to sources with an idle timeout"
            self._watermarks.awaits_splits = False
            return
        if kind == events.SKIPPED_INPUT:
            count_skipped(self.context.metrics, 1, 0)
            return
        if kind == events.WATERMARK:
            if self._watermarks is not None and not self._stopped:
                self._watermarks.sent(events.decode_time(body))
            return
        with self.context.user_code():
            if kind == events.ADD_SPLITS:
                self._add_splits(reader, body)
            elif kind == events.NO_MORE_SPLITS:
                reader.notify_no_more_splits()
            else:
                assert kind == events.SOURCE_EVENT, f"unknown event {kind!r}"
                reader.handle_source_event(events.decode_custom(body))

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Snapshot the reader's splits. They are small, so they are serialized synchronously."""
        reader = self._reader
        assert reader is not None, "snapshot requested before open"
        with self.context.user_code():
            splits = reader.snapshot_state(checkpoint.checkpoint_id)
            items = [self._source.serialize_splits([split]) for split in splits]
        return iter([items_piece(SPLITS_STATE, items)])

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        if completed and self._reader is not None:
            with self.context.user_code():
                self._reader.notify_checkpoint_complete(checkpoint_id)

    def stop(self) -> None:
        """Stop emitting records."""
        self._stopped = True

    def close(self) -> None:
        """Close the reader and the functions that the watermark strategy calls."""
        reader, self._reader = self._reader, None
        try:
            if reader is not None:
                with self.context.user_code():
                    reader.close()
        finally:
            self._functions.close(self.context)
