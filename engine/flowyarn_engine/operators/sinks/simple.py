"""Single-phase sinks: print, collect, discard, and user-defined `SinkFunction`s."""

from __future__ import annotations

import pickle
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.functions import SinkFunction
from flowyarn.datastream.operator_specs import (
    CollectSpec,
    DiscardSpec,
    LegacySinkSpec,
    PrintSpec,
)
from flowyarn.errors import ClusterError, OutputError
from flowyarn.io.text_sinks import strings_of
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.operators.functions.function_operator import FunctionOperator
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    Operator,
    OperatorContext,
    Output,
)
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.sinks.operator import COMMITTABLES_STATE
from flowyarn_engine.state.snapshot import Piece, items_piece

#: The approximate size, in bytes, of a chunk: a list of pickled records that the collect sink sends
#: to the client. This size is small enough to interleave with other messages and large enough to
#: send efficiently.
COLLECT_CHUNK_BYTES: Final = 256 * 1024

#: The collect sink limits the number of bytes that the client has not fetched yet. Each message of
#: records counts as at least this many bytes toward that limit, to account for per-message
#: overhead.
COLLECT_CHUNK_BYTES_MIN: Final = 4 * 1024

#: With checkpointing, the maximum number of bytes of collected records that wait for the next
#: checkpoint or for the client to fetch them. These records are sent in one message, which is
#: limited to 64 MiB.
COLLECT_HELD_BYTES_MAX: Final = 32 << 20

#: The maximum number of records that the collect sink pickles at once. If the result exceeds
#: `COLLECT_CHUNK_BYTES`, the records are split in half and pickled again.
COLLECT_CHUNK_ROWS: Final = 4_096


@implements(DiscardSpec)
class DiscardOperator(Operator[DiscardSpec]):
    """Discards all records."""

    takes_columns = True
    only_reads = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Discard the batch."""


@implements(PrintSpec)
class PrintOperator(Operator[PrintSpec]):
    """Writes records to standard output or standard error, with one write per batch.

    Each record has the prefix `identifier:N> `, `N> ` or `identifier> `, or no prefix. As in Flink,
    the 1-based subtask number N is printed only if the parallelism is greater than 1.
    """

    only_reads = assumes_plain_records = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        identifier = self.spec.sink_identifier
        task = context.task
        number = str(task.subtask_index + 1) if task.parallelism > 1 else ""
        prefix = ":".join(part for part in (identifier, number) if part)
        self._prefix = f"{prefix}> " if prefix else ""
        types = context.blob.input_types
        self._to_strings = strings_of(types[0] if types else None)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        prefix = self._prefix
        # A full pipe blocks the write. Inside `user_code`, a cancellation could leak the permit.
        current.leave_wakeup_queue()
        with self.context.user_code():  # a record's `__str__` may be user code
            text = prefix + f"\n{prefix}".join(self._to_strings(batch.rows())) + "\n"
            # Look up the stream for each batch, because the program may have redirected it.
            stream = sys.stderr if self.spec.to_error else sys.stdout
            stream.write(text)
            stream.flush()


class _SinkContext(SinkFunction.Context):
    """The context passed to `invoke`. One instance is reused for all records of a subtask."""

    def __init__(self, context: OperatorContext) -> None:
        self._clock = context.clock
        self.watermark = NO_TIMESTAMP
        self.time: int | None = None

    def current_processing_time(self) -> int:
        return self._clock.now_ms()

    def current_watermark(self) -> int:
        return self.watermark

    def timestamp(self) -> int | None:
        return self.time


@implements(LegacySinkSpec)
class LegacySinkOperator(FunctionOperator[LegacySinkSpec]):
    """Calls `SinkFunction.invoke(value, context)`, or a plain callable, for each record."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        """Create the sink context without running user code."""
        super().setup(context, output)
        self._sink_context = _SinkContext(context)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        function = self.spec.function
        context = self._sink_context
        with self.context.user_code():
            if not isinstance(function, SinkFunction):
                for value in batch.rows():
                    function(value)
                return
            invoke = function.invoke
            times = batch.timestamps
            if times is None:
                context.time = None
                for value in batch.rows():
                    invoke(value, context)
                return
            for value, time in zip(batch.rows(), times, strict=True):
                context.time = None if time == NO_TIMESTAMP else time
                invoke(value, context)

    def process_watermark(self, timestamp_ms: int) -> None:
        self._sink_context.watermark = timestamp_ms
        super().process_watermark(timestamp_ms)


@implements(CollectSpec)
class CollectOperator(Operator[CollectSpec]):
    """Sends records to the client through the JobManager, in chunks (pickled lists of records).

    Without checkpointing, each chunk is sent immediately. Sending pauses when the client has not
    yet fetched `window_bytes` of data.

    With checkpointing, chunks become part of the next checkpoint and reach the client when it
    completes, so a restart produces no duplicates. The amount of data that is not yet checkpointed
    or fetched is also limited, and the operator requests a checkpoint at that limit.

    In both cases, a client that does not fetch backpressures the job, and memory use stays bounded.
    """

    only_reads = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._checkpointed = context.task.checkpointed
        self._waiting: deque[bytes] = deque()
        self._unacknowledged: deque[int] = deque()
        self._unacknowledged_bytes = 0
        #: Maps each checkpoint ID to the chunks of pickled records that were new in that
        #: checkpoint. An entry is removed when that checkpoint or a later one completes.
        self._prepared: dict[int, list[bytes]] = {}
        #: The size in bytes of each chunk of pickled records that is in a completed checkpoint but
        #: that the client has not fetched yet.
        self._unfetched: deque[int] = deque()
        self._held_bytes = 0
        self._checkpoint_requested = False

    def restore(self, pieces: Iterable[Piece]) -> None:
        """Restore nothing. Records in a completed checkpoint are already handed off to the
        client.
        """

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        rows = batch.rows()
        chunks: list[bytes] = []
        with self.context.user_code():  # pickling a record may run user code
            for start in range(0, len(rows), COLLECT_CHUNK_ROWS):
                chunks += _chunks(rows[start : start + COLLECT_CHUNK_ROWS])
        self._waiting.extend(chunks)
        if self._checkpointed:
            largest = max(map(len, chunks), default=0)
            if largest > COLLECT_HELD_BYTES_MAX:
                raise _too_large(largest)
            self._hold(sum(map(len, chunks)))
        else:
            self._send()

    def _hold(self, more_bytes: int) -> None:
        self._held_bytes += more_bytes
        was_full, self.full = self.full, self._held_bytes >= COLLECT_HELD_BYTES_MAX
        # If the client has not fetched all checkpointed records yet, a full sink waits for the
        # client instead of requesting another checkpoint.
        self.awaits_checkpoint = not self._unfetched
        if was_full and not self.full:
            self.context.mailbox.post(lambda: None)
        if self.full and self.awaits_checkpoint and not self._checkpoint_requested:
            self._checkpoint_requested = True
            self.context.send_event(b"full")

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Snapshot all collected records that are not yet in a completed checkpoint."""
        # Without checkpointing, all records were sent to the client before the barrier, so there is
        # nothing to snapshot.
        if not self._checkpointed:
            return iter([])
        self._prepared[checkpoint.checkpoint_id] = list(self._waiting)
        self._waiting.clear()
        chunks = [
            first_id.to_bytes(8, "big") + chunk
            for first_id, prepared in self._prepared.items()
            for chunk in prepared
        ]
        return iter([items_piece(COMMITTABLES_STATE, chunks)] if chunks else [])

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Mark the records of a completed checkpoint as waiting for the client to fetch them.

        The records of an aborted checkpoint are included in the next checkpoint.
        """
        if completed and self._checkpointed:
            for prepared_id in [
                prepared_id for prepared_id in self._prepared if prepared_id <= checkpoint_id
            ]:
                self._unfetched.extend(map(len, self._prepared.pop(prepared_id)))
            self._checkpoint_requested = False
            self._hold(0)

    def handle_event(self, payload: bytes) -> None:
        assert payload == b"ack", f"unknown event {payload!r}"
        if self._checkpointed:
            self._hold(-self._unfetched.popleft())
        else:
            self._unacknowledged_bytes -= self._unacknowledged.popleft()
            self._send()

    def resume(self) -> None:
        """Resume sending records if the client has fetched earlier ones in the meantime."""
        self._send()

    def _send(self) -> None:
        while self._waiting and self._unacknowledged_bytes < self.spec.window_bytes:
            chunk = self._waiting.popleft()
            try:
                self.context.send_event(chunk)
            except ClusterError as error:  # the chunk exceeds the size limit for control messages
                raise _too_large(len(chunk)) from error
            counted = max(len(chunk), COLLECT_CHUNK_BYTES_MIN)
            self._unacknowledged.append(counted)
            self._unacknowledged_bytes += counted
        self.suspended = bool(self._waiting)


def _too_large(length: int) -> OutputError:
    return OutputError(
        f"a record of {length >> 20} MiB is too large to be collected",
        hint="write the record to a sink, or collect a smaller result computed from it",
    )


def _chunks(rows: list[Any]) -> list[bytes]:
    """Pickle the rows into chunks of about `COLLECT_CHUNK_BYTES`."""
    try:
        data = pickle.dumps(rows, protocol=5)
    except (pickle.PicklingError, AttributeError, TypeError):
        # Only cloudpickle can pickle lambdas and instances of classes that exist only in the
        # program's `__main__`.
        from flowyarn.system import cloudpickle_io

        data = cloudpickle_io.dumps(rows, "a collected record")
    if len(data) <= COLLECT_CHUNK_BYTES or len(rows) == 1:
        return [data]
    middle = len(rows) // 2
    return _chunks(rows[:middle]) + _chunks(rows[middle:])
