"""Sinks of one phase: print, collect, discard, and a user's SinkFunction."""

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

#: Bytes of a chunk of collected records, about: small enough to interleave, large enough to carry.
COLLECT_CHUNK_BYTES: Final = 256 * 1024

#: What a chunk counts at least, towards what may be unfetched: a message has its price.
COLLECT_CHUNK_BYTES_MIN: Final = 4 * 1024

#: With checkpoints: bytes that may wait for the next one, or for the client. They travel in one
#: message, which may have 64 MiB.
COLLECT_HELD_BYTES_MAX: Final = 32 << 20

#: Records are pickled in portions of this many before their size is known.
COLLECT_CHUNK_ROWS: Final = 4_096


@implements(DiscardSpec)
class DiscardOperator(Operator[DiscardSpec]):
    """Takes records and drops them."""

    takes_columns = True
    only_reads = True

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Nothing is left to do."""


@implements(PrintSpec)
class PrintOperator(Operator[PrintSpec]):
    """Writes records to standard output or error, a batch in one write.

    A line begins with `identifier:N> `, `N> ` or `identifier> `: the 1-based subtask only where
    there are several, as in Flink.
    """

    only_reads = True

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
        with self.context.user_code():  # `__str__` of a record may be the user's code
            text = prefix + f"\n{prefix}".join(self._to_strings(batch.rows())) + "\n"
            # `sys.stdout` is looked up for each batch, since a program may have redirected it
            # meanwhile.
            stream = sys.stderr if self.spec.to_error else sys.stdout
            stream.write(text)
            stream.flush()


class _SinkContext(SinkFunction.Context):
    """What `invoke` is told of a record; one object for all records of a subtask."""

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
        """No user code yet."""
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
    """Sends records to the client in chunks, by way of the JobManager.

    Without checkpoints each chunk goes at once; `window_bytes` may be unfetched. With checkpoints
    chunks are part of the next one, and the client gets them when that is complete: a restart
    repeats nothing. What the client has not fetched, or no checkpoint has, is limited there too: at
    the limit the operator asks for a checkpoint. So a client that does not fetch slows the job
    down, and nobody's memory fills.
    """

    only_reads = True

    def setup(self, context: OperatorContext, output: Output) -> None:
        """Nothing is on its way yet."""
        super().setup(context, output)
        self._checkpointed = context.task.checkpointed
        self._waiting: deque[bytes] = deque()
        self._unacknowledged: deque[int] = deque()
        self._unacknowledged_bytes = 0
        #: checkpoint id -> the chunks that it has first, until one is complete.
        self._prepared: dict[int, list[bytes]] = {}
        #: Lengths of the chunks that are in complete checkpoints and that the client has not
        #: fetched yet.
        self._unfetched: deque[int] = deque()
        self._held_bytes = 0
        self._has_asked = False

    def restore(self, pieces: Iterable[Piece]) -> None:
        """There is no state: what a complete checkpoint has is the client's."""

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        rows = batch.rows()
        chunks: list[bytes] = []
        with self.context.user_code():  # pickling a record may call the user's code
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
        # While chunks are unfetched the sink waits for the client, not for a checkpoint.
        self.awaits_checkpoint = not self._unfetched
        if was_full and not self.full:
            self.context.mailbox.post(lambda: None)
        if self.full and self.awaits_checkpoint and not self._has_asked:
            self._has_asked = True
            self.context.send_event(b"full")

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """All chunks that are in no complete checkpoint."""
        # Without checkpoints all chunks were sent before the barrier passed.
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
        """The client gets what a complete checkpoint has. (An aborted one's, the next has.)"""
        if completed and self._checkpointed:
            for one in [one for one in self._prepared if one <= checkpoint_id]:
                self._unfetched.extend(map(len, self._prepared.pop(one)))
            self._has_asked = False
            self._hold(0)

    def handle_event(self, payload: bytes) -> None:
        assert payload == b"ack", f"unknown event {payload!r}"
        if self._checkpointed:
            self._hold(-self._unfetched.popleft())
        else:
            self._unacknowledged_bytes -= self._unacknowledged.popleft()
            self._send()

    def resume(self) -> None:
        """Go on when chunks were fetched meanwhile."""
        self._send()

    def _send(self) -> None:
        while self._waiting and self._unacknowledged_bytes < self.spec.window_bytes:
            chunk = self._waiting.popleft()
            try:
                self.context.send_event(chunk)
            except ClusterError as error:  # longer than a control message may be
                raise _too_large(len(chunk)) from error
            counted = max(len(chunk), COLLECT_CHUNK_BYTES_MIN)
            self._unacknowledged.append(counted)
            self._unacknowledged_bytes += counted
        self.suspended = bool(self._waiting)


def _too_large(length: int) -> OutputError:
    return OutputError(
        f"a record of {length >> 20} MiB is too large to be collected",
        hint="write it with a sink, or collect what is computed from it",
    )


def _chunks(rows: list[Any]) -> list[bytes]:
    """The rows pickled, in pieces of about COLLECT_CHUNK_BYTES."""
    try:
        data = pickle.dumps(rows, protocol=5)
    except (pickle.PicklingError, AttributeError, TypeError):
        # Only cloudpickle can pickle lambdas and instances of classes that exist in the program's
        # `__main__` only.
        from flowyarn.system import cloudpickle_io

        data = cloudpickle_io.dumps(rows, "a collected record")
    if len(data) <= COLLECT_CHUNK_BYTES or len(rows) == 1:
        return [data]
    middle = len(rows) // 2
    return _chunks(rows[:middle]) + _chunks(rows[middle:])
