"""Nodes and outputs of an operator chain, which pass data between its operators.

The data consists of record batches and watermarks. While an operator is suspended (has unfinished
work), its input is queued in arrival order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING, Any, Final, Protocol

from flowyarn.common.fields import FieldPath, FieldsRead
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.operator_specs import OperatorBlob
from flowyarn.records.batch import RecordBatch
from flowyarn.records.conversion import holds_objects
from flowyarn.records.values import all_plain
from flowyarn_engine.graph.job_graph_pb2 import OperatorDescriptor
from flowyarn_engine.network.elements import ResultPartition, StreamStatus, Watermark
from flowyarn_engine.operators.conversion import OutputConverter, Warn
from flowyarn_engine.operators.operator import Operator
from flowyarn_engine.operators.pacing import PENDING_WORK_MS

if TYPE_CHECKING:
    from flowyarn_engine.operators.chain import Chain

#: The time for which a function may delay a barrier if upstream operators stop dropping records.
_SURGE_MS: Final = 4 * PENDING_WORK_MS
#: The smallest `surge_limit`. Smaller batches would slow down the operators that drop records.
_SURGE_ROWS_MIN: Final = 256


class Target(Protocol):
    """A consumer of an operator's output."""

    def take(self, batch: RecordBatch) -> None:
        """Accept a batch, including any watermarks embedded between its records."""

    def take_watermark(self, timestamp_ms: int) -> None:
        """Accept a watermark that is not part of a batch."""

    def take_status(self, idle: bool) -> None:
        """Accept a change of the output's status to idle or active."""

    def available(self) -> bool:
        """Return whether the target can accept more input now."""
        ...


class PartitionTarget(Target):
    """An output edge of the vertex."""

    def __init__(self, partition: ResultPartition) -> None:
        self._partition = partition

    def take(self, batch: RecordBatch) -> None:
        if not batch.watermarks:
            self._partition.emit(batch)
            return
        for piece in batch.split_at_watermarks():
            if isinstance(piece, int):
                self._partition.broadcast(Watermark(piece))
            else:
                self._partition.emit(piece)

    def take_watermark(self, timestamp_ms: int) -> None:
        self._partition.broadcast(Watermark(timestamp_ms))

    def take_status(self, idle: bool) -> None:
        self._partition.broadcast(StreamStatus(idle))

    def available(self) -> bool:
        return self._partition.available()


class ChainOutput:
    """The `Output` of one operator of a chain: its chained consumers and its result partitions."""

    def __init__(self, operator_name: str, blob: OperatorBlob, warn: Warn) -> None:
        self.records_out = 0
        #: The number of emit calls, including calls for outputs without consumers.
        self.emitted = 0
        self._main: list[Target] = []
        self._side: dict[str, list[Target]] = {}
        self._all: list[Target] = []
        #: The last watermark that the output sent, and whether the output is idle.
        self.watermark = NO_TIMESTAMP
        self.idle = False
        self._convert = OutputConverter(operator_name, blob, warn)

    def connect(self, tag: str, target: Target) -> None:
        """Add a consumer of the main output ("") or of a side output."""
        (self._side.setdefault(tag, []) if tag else self._main).append(target)
        self._all.append(target)

    def chained(self) -> list[Operator[Any]]:
        """Return the operators that are chained directly to the main output."""
        return [target.operator for target in self._main if isinstance(target, ChainNode)]

    def fields_read(self) -> FieldsRead | None:
        """Return the `Row` fields that consumers may read, or None if they may read any field."""
        fields_read: set[int | str | FieldPath] = set()
        for target in self._all:
            if not isinstance(target, ChainNode):
                return None
            fields = [target.operator.fields_read()]
            if target.operator.forwards_input:
                fields.append(target.output.fields_read())
            for consumer_fields in fields:
                if consumer_fields is None:
                    return None
                fields_read |= consumer_fields
        return frozenset(fields_read)

    def emit(self, batch: RecordBatch) -> None:
        """Send records on the main output."""
        self.emitted += 1
        if batch.watermarks:
            if self._side:
                # The side outputs do not receive this batch, so they would miss the watermarks
                # embedded in it. Split the batch and send each watermark to all outputs.
                for piece in batch.split_at_watermarks():
                    if isinstance(piece, int):
                        self.emit_watermark(piece)
                    else:
                        self.emit(piece)
                return
            self.watermark = max(self.watermark, batch.watermarks[-1][1])
        if not self._main:
            # The main output has no consumer, as with a sink, so the records are only counted.
            self.records_out += len(batch)
        self._send(self._main, self._convert.main, batch)

    def emit_side(self, tag: str, batch: RecordBatch) -> None:
        """Send records on a side output, or drop them if it has no consumer."""
        self.emitted += 1
        targets = self._side.get(tag)
        if targets is not None:
            self._send(targets, self._convert.side(tag), batch)

    def _send(
        self,
        targets: list[Target],
        convert: Callable[[RecordBatch], RecordBatch],
        batch: RecordBatch,
    ) -> None:
        if len(batch) == 0:
            for target in targets if batch.watermarks else ():
                target.take_watermark(batch.watermarks[-1][1])
            return
        if not targets:
            return
        batch = convert(batch)
        # Drop the record keys that the upstream `key_by` exchange attached to the batch. They are
        # not valid for the operators downstream of this one.
        batch = batch.with_keys(None)
        self.records_out += len(batch)
        if len(targets) > 1:
            batch.private = False
        for target in targets:
            target.take(batch)

    def emit_watermark(self, timestamp_ms: int) -> None:
        """Send a watermark to every consumer if it is greater than the previous watermark."""
        if timestamp_ms > self.watermark:
            self.watermark = timestamp_ms
            for target in self._all:
                target.take_watermark(timestamp_ms)

    def emit_status(self, idle: bool) -> None:
        """Notify every consumer that this output became idle or active."""
        if idle != self.idle:
            self.idle = idle
            for target in self._all:
                target.take_status(idle)

    def available(self) -> bool:
        """Return whether every consumer can accept more input."""
        return all(target.available() for target in self._all)


class ChainNode(Target):
    """An operator in a chain, with its output and its queue of deferred input."""

    def __init__(
        self, chain: Chain, descriptor: OperatorDescriptor, operator: Operator[Any]
    ) -> None:
        self.chain = chain
        self.id = descriptor.id
        self.name = descriptor.name
        self.operator = operator
        self.output: ChainOutput
        self.records_in = 0
        self.closed = False
        #: Input (batches, watermarks and status changes) that arrived while the operator had
        #: unfinished work. Each entry is a deferred call: (method, argument).
        self.waiting: deque[tuple[Callable[[Any], None], Any]] = deque()
        #: For input that is sorted by key in BATCH mode. `sorting_steps` counts the sorting steps
        #: executed so far. `held_watermark` is the latest watermark, which is delivered after the
        #: sorted records.
        self.sorting_steps = 0
        self.held_watermark = NO_TIMESTAMP
        #: The chain's input records and `records_in` at the starts of the last two samples.
        self._samples = deque([(0, 0)], maxlen=2)
        #: Whether `feed` measures the operator's speed, and the latest result.
        self.is_timed = False
        self._rows_per_ms = 0.0
        #: The last type of a columnar batch that had only plain records.
        self._plain_type: object = None

    @property
    def is_slow(self) -> bool:
        """Whether even the smallest `surge_limit` is too much for a function that `feed` times."""
        return 0 < self._rows_per_ms * _SURGE_MS < _SURGE_ROWS_MIN

    def surge_limit(self) -> float:
        """Return the number of records that the operator can process in `_SURGE_MS`.

        A function that has not been called yet may be slow, so it has the smallest limit.
        """
        limit = self.operator.rows_limit
        rows_per_ms = limit / PENDING_WORK_MS if limit < inf else self._rows_per_ms
        return max(_SURGE_ROWS_MIN, rows_per_ms * _SURGE_MS)

    def input_limit(self, chain_records: int) -> float:
        """Convert the operator's `rows_limit` to input records of the chain.

        Operators further upstream may drop or multiply records, at a rate that changes over time.
        """
        limit = self.operator.rows_limit
        if self.is_slow:
            limit = max(1, self._rows_per_ms * PENDING_WORK_MS)
        if self.records_in - self._samples[-1][1] >= limit and chain_records > self._samples[-1][0]:
            self._samples.append((chain_records, self.records_in))
        chain_start, start = self._samples[0]
        return limit * (chain_records - chain_start + 1) / (self.records_in - start + 1)

    def guard(self, call: Callable[..., Any], *arguments: Any) -> Any:
        """Call an operator method, and record this node as failed if it raises."""
        try:
            return call(*arguments)
        except BaseException:
            self.chain.blame(self)
            raise

    @property
    def stuck(self) -> bool:
        """Whether the operator has unfinished work or queued input."""
        return self.busy or bool(self.waiting)

    @property
    def busy(self) -> bool:
        """Whether the operator has unfinished work, or its input is being sorted (BATCH mode)."""
        order = self.operator.sorted_input
        return self.operator.suspended or (order is not None and order.busy)

    def take(self, batch: RecordBatch, input_index: int = 0) -> None:
        if self.stuck:
            self.waiting.append(
                (lambda deferred_batch: self.take(deferred_batch, input_index), batch)
            )
        elif batch.watermarks and not self.operator.handles_watermarks:
            for piece in batch.split_at_watermarks():
                if isinstance(piece, int):
                    self.take_watermark(piece)
                else:
                    self.take(piece, input_index)
        elif self.processes_columns_of(batch, input_index):
            self.records_in += len(batch)
        elif (rows := self.rows_at_once(batch)) < len(batch):
            rest = batch.slice(rows, len(batch) - rows)
            self.waiting.append(
                (lambda deferred_batch: self.take(deferred_batch, input_index), rest)
            )
            self.feed(batch.slice(0, rows), input_index)
        else:
            self.feed(batch, input_index)

    def rows_at_once(self, batch: RecordBatch) -> int:
        """Return how many records of `batch` to pass to the operator in one call.

        The remaining records are queued and passed later by `resume`.
        """
        operator = self.operator
        if operator.takes_columns:
            return len(batch)
        if operator.single_record_mode and operator.calls_functions:
            return 1
        if not batch.has_rows:
            # Convert columns to rows in slices. A whole batch would not fit in the CPU cache, and a
            # slow function would block the task for thousands of rows.
            return self.chain.piece_rows
        return len(batch)

    def processes_columns_of(self, batch: RecordBatch, input_index: int) -> bool:
        """Try to process a columnar batch without creating rows, and return whether it worked."""
        operator = self.operator
        if not (operator.tries_columns and batch.has_columns and not batch.has_rows):
            return False
        if operator.sorted_input is not None:
            return False
        return self.guard(operator.process_columns, batch, input_index)  # type: ignore[no-any-return]

    def feed(self, batch: RecordBatch, input_index: int) -> None:
        """Pass a batch to the operator, or buffer it for sorting."""
        self.records_in += len(batch)
        if self.operator.assumes_plain_records and not self._is_plain(batch):
            self.guard(self.operator.start_copying)
        if not (batch.private or self.operator.only_reads):
            batch = batch.own_records(self.operator.takes_columns)
        order = self.operator.sorted_input
        if order is not None:
            if batch.watermarks:
                self.take_watermark(batch.watermarks[-1][1])
                batch = batch.with_watermarks()
            if order.takes(batch, input_index):
                self.guard(order.add, batch, input_index)
                return
        if not self.is_timed:
            self.guard(self.operator.process_batch, batch, input_index)
            return
        monotonic_ms = self.operator.context.clock.monotonic_ms
        started_ms = monotonic_ms()
        self.guard(self.operator.process_batch, batch, input_index)
        elapsed_ms = monotonic_ms() - started_ms
        self._rows_per_ms = len(batch) / elapsed_ms if elapsed_ms else inf

    def _is_plain(self, batch: RecordBatch) -> bool:
        """Return whether a batch has only plain records, without converting columns to rows."""
        if batch.has_rows or batch.type_info is None:
            return all_plain(batch.rows())
        if batch.type_info is not self._plain_type and not holds_objects(batch.type_info):
            self._plain_type = batch.type_info
        return batch.type_info is self._plain_type

    def take_watermark(self, timestamp_ms: int) -> None:
        if self.stuck:
            self.waiting.append((self.take_watermark, timestamp_ms))
        elif self.operator.sorted_input is not None:
            self.held_watermark = max(self.held_watermark, timestamp_ms)
        else:
            self.guard(self.operator.process_watermark, timestamp_ms)

    def take_status(self, idle: bool) -> None:
        if self.stuck:
            self.waiting.append((self.take_status, idle))
        else:
            self.guard(self.operator.process_status, idle)

    @property
    def full(self) -> bool:
        """Whether the operator should receive no more input for now."""
        operator, chain = self.operator, self.chain
        if not operator.full or chain.is_flushing:
            return False
        return not (operator.awaits_checkpoint and chain.expects_barrier)

    def available(self) -> bool:
        return not (self.full or self.stuck) and self.output.available()

    def resume(self) -> None:
        """Continue the operator's unfinished work, then process one queued call if possible."""
        if self.operator.suspended:
            self.guard(self.operator.resume)
        elif self.busy:
            self.sort()
        if self.waiting and not self.busy and self.output.available():
            waiting, self.waiting = self.waiting, deque()
            call, argument = waiting.popleft()
            call(argument)
            # The call above may have queued part of its own input again. Append the remaining calls
            # after that part to preserve the input order.
            self.waiting.extend(waiting)

    def sort(self) -> None:
        """Advance the BATCH mode input sort by one step; pass any output to the operator."""
        order = self.operator.sorted_input
        assert order is not None, "operator has no sorted input"
        self.sorting_steps += 1
        piece = self.guard(order.step, self.chain.piece_rows)
        if piece is not None:
            self.guard(self.operator.process_sorted, *piece)
