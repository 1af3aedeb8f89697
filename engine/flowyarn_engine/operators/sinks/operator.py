"""The sink operator, which runs one writer. The commit strategy depends on the job.

* With checkpointing, the operator includes its committables in every snapshot until one of these
  snapshots is part of a completed checkpoint. The sink's coordinator then commits them
  (`coordination.sink`).
* A bounded stream without checkpointing can commit safely only after all subtasks have processed
  all input. The operator sends its committables to the coordinator when its input ends. So does
  the sink of a batch job that runs in stages, whose only checkpoint follows the end of all tasks.
* An unbounded stream without checkpointing has no safe commit point, so the operator itself commits
  *immediately*. It commits on the writer's request, every `sink.commit-interval`, and when the task
  ends, even through cancellation or the failure of another operator.

A job without checkpointing can still take savepoints, but its sinks do not wait for a savepoint
before committing. A savepoint contains the committables that are not known to be committed, and the
coordinator commits them when the savepoint completes. A committable may thus be committed twice, so
committers must be idempotent.
"""

from __future__ import annotations

import heapq
import itertools
import pickle
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack
from types import TracebackType
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.config import options
from flowyarn.datastream.operator_specs import SinkSpec
from flowyarn.errors import FlowyarnError
from flowyarn.io.base import Committer, Sink, SinkWriter
from flowyarn.metrics import MetricGroup
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock
from flowyarn.system.deprecation import RenamedAttributes
from flowyarn.system.pause_detector import before_writing
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    Operator,
    OperatorContext,
    Output,
)
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.results import reuses_objects
from flowyarn_engine.state import pickling
from flowyarn_engine.state.snapshot import Piece, items_of, items_piece

WRITER_STATE = "writer"
#: The name of the state that holds pickled committables. This state is sent to the coordinator and
#: never restored to an operator, so user functions must not use the name.
COMMITTABLES_STATE = "_committables"
#: A prefix byte that distinguishes writer state from committables. Snapshots store copies of the
#: writer state items in the list of committables, so that the coordinator can pass them to
#: `Sink.clean_up`.
OF_STATE: Final = b"S"

#: The prefix bytes of events that carry committables to the coordinator: `MORE` if further events
#: follow, `LAST` for the final event.
MORE: Final = b"+"
LAST: Final = b"."

#: The approximate maximum size, in bytes, of one event that carries committables to the
#: coordinator. Events are sent as control messages, which are limited to 64 MiB.
EVENT_BYTES_MAX: Final = 1 << 20

#: The number of attempts for the final commit of a sink that commits immediately (an unbounded
#: stream without checkpointing). There is no later opportunity to retry.
FINAL_COMMIT_TRIES: Final = 3


def sink_id(job_id: str, operator_id: str) -> str:
    """Return the sink ID that `SinkWriterContext` exposes to writers."""
    return f"{job_id}-{operator_id[:8]}"


def encode(item: Any) -> bytes:
    """Serialize a committable."""
    return pickling.dumps(item, "a committable of a sink")


def events_of(committables: Sequence[bytes]) -> Iterator[bytes]:
    """Yield the events that carry a subtask's committables to the coordinator."""
    part: list[bytes] = []
    size = 0
    for committable in committables:
        size += len(committable)
        if part and size > EVENT_BYTES_MAX:
            yield MORE + pickle.dumps(part)
            part, size = [], len(committable)
        part.append(committable)
    yield LAST + pickle.dumps(part)


class _WriterContext(RenamedAttributes):
    """A `SinkWriterContext` that wraps an operator context and manages the writer's timers."""

    _deprecated_names = {"at_once": "auto_commit"}

    def __init__(self, context: OperatorContext) -> None:
        self._context = context
        self.commit_requested = False
        task = context.task
        self.bounded = context.blob.bounded
        self.is_staged = task.is_staged
        self.checkpointed = task.checkpointed or task.is_staged
        self.auto_commit = not (self.bounded or self.checkpointed)
        self.job_id = task.job_id
        self.sink_id = sink_id(task.job_id, context.operator_id)
        self.attempt_id = task.attempt_id
        self.subtask_index = task.subtask_index
        self.parallelism = task.parallelism
        self.attempt_number = task.attempt_number
        self.has_run = task.has_run
        self.clock: Clock = context.clock
        self.metric_group: MetricGroup = context.metrics
        types = context.blob.input_types
        self.input_type: TypeInformation | None = types[0] if types else None
        self.restored_checkpoint_id = task.restored_checkpoint_id
        self.checkpoint_id = 0
        self._timers: list[tuple[float, int, Callable[[], None]]] = []
        self._count = itertools.count()

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        when = self.clock.monotonic_ms() + delay_ms
        heapq.heappush(self._timers, (when, next(self._count), action))
        self._context.register_deadline(when)

    def commit_soon(self) -> None:
        self.commit_requested = True

    def user_code(self) -> AbstractContextManager[None]:
        return self._context.user_code()

    def fire(self, monotonic_ms: float) -> None:
        """Run the callbacks of all timers that are due."""
        while self._timers and self._timers[0][0] <= monotonic_ms:
            heapq.heappop(self._timers)[2]()


class _UninterruptedCalls:
    """A context manager that protects calls to a sink writer from cancellation.

    It is used for sinks that commit without waiting for a checkpoint or the end of input.
    Interrupting such a writer could leave a partially written file.

    Attributes:
        failed: Whether a call raised an exception, in which case the writer's data is unreliable.
    """

    failed = False

    def __enter__(self) -> None:
        before_writing()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.failed = self.failed or isinstance(error, Exception)


@implements(SinkSpec)
class SinkWriterOperator(Operator[SinkSpec]):
    """Runs one `SinkWriter`."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self._sink: Sink = self.spec.sink
        self.takes_columns = self._sink.prefers_columns
        self.only_reads = self._sink.supports_object_reuse or reuses_objects(context)
        self.assumes_plain_records = self.only_reads and not reuses_objects(context)
        self._writer_context = _WriterContext(context)
        self.completes = self._sink.two_phase and self._writer_context.auto_commit
        self._uninterrupted = _UninterruptedCalls()
        self._writer: SinkWriter | None = None
        self._watermark = NO_TIMESTAMP
        self._recovered: list[Any] = []
        self._finished = False
        #: Maps each checkpoint ID to the committables prepared for it. An entry is removed when
        #: that checkpoint or a later one completes.
        self._prepared: dict[int, list[bytes]] = {}
        #: The committer, if this operator commits by itself instead of through the coordinator.
        #: This applies to a two-phase sink on an unbounded stream without checkpointing. None
        #: otherwise.
        self._committer: Committer | None = None
        self._ready: Sequence[Any] = ()

    def restore(self, pieces: Iterable[Piece]) -> None:
        for piece in pieces:
            if piece.state.name == WRITER_STATE:
                self._recovered += items_of(piece)

    def open(self) -> None:
        with self.context.user_code():
            if self.completes:
                self._committer = self._sink.create_committer()
            self._writer = self._sink.create_writer(self._writer_context, self._recovered)
        self._recovered = []
        if self.completes:
            settings = Configuration(dict(self.context.configuration))
            self._interval_ms = settings.get(options.SINK_COMMIT_INTERVAL).to_millis()
            self._writer_context.call_later(self._interval_ms, self._commit_periodically)

    def _calls(self) -> AbstractContextManager[None]:
        """Return the context manager that wraps calls to the writer."""
        return self._uninterrupted if self.completes else self.context.user_code()

    def _commit_periodically(self) -> None:
        """Flush the writer, commit its results, and schedule the next periodic commit."""
        assert self._writer is not None
        self._writer.flush(False)
        self._commit_ready()
        self._writer_context.call_later(self._interval_ms, self._commit_periodically)

    def _commit_if_requested(self) -> None:
        """Commit if the writer requested it by calling `commit_soon`.

        This applies only to a two-phase sink on an unbounded stream without checkpointing.
        """
        if self.completes and self._writer_context.commit_requested:
            self._commit_ready()

    def _commit_ready(self) -> None:
        assert self._writer is not None
        self._writer_context.commit_requested = False
        self._ready = [*self._ready, *self._writer.prepare_commit()]
        if self._ready:
            assert self._committer is not None, (
                "the writer prepared committables, but there is no committer"
            )
            self._ready = self._committer.commit(self._ready)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        writer = self._writer
        assert writer is not None
        current.leave_wakeup_queue()  # otherwise, the writes of all sinks would be sequential
        with self._calls():
            writer.write_batch(batch, self._watermark)
            self._commit_if_requested()

    def process_watermark(self, timestamp_ms: int) -> None:
        self._watermark = timestamp_ms
        if self._writer is not None:
            with self._calls():
                self._writer.write_watermark(timestamp_ms)
        super().process_watermark(timestamp_ms)

    def on_deadline(self, monotonic_ms: float) -> None:
        with self._calls():
            self._writer_context.fire(monotonic_ms)
            self._commit_if_requested()

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        self._writer_context.checkpoint_id = checkpoint.checkpoint_id
        writer = self._writer
        assert writer is not None
        if not self._finished:
            with self._calls():
                writer.flush(False)
                if self.completes:
                    self._commit_ready()

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Snapshot the writer state and all committables not yet in a completed checkpoint."""
        writer = self._writer
        assert writer is not None
        with self.context.user_code():
            self._prepare(checkpoint.checkpoint_id)
            state = [] if self._finished else writer.snapshot_state(checkpoint.checkpoint_id)
        committables = list(itertools.chain.from_iterable(self._prepared.values()))
        if self._sink.two_phase and type(self._sink).clean_up is not Sink.clean_up:
            committables += [OF_STATE + encode(item) for item in state]
        pieces = {WRITER_STATE: list(state), COMMITTABLES_STATE: committables}
        return iter([items_piece(name, items) for name, items in pieces.items() if items])

    def _prepare(self, checkpoint_id: int) -> None:
        """Store new committables, and any that await a retry, under `checkpoint_id`."""
        if self._writer is not None and self._sink.two_phase:
            ready = [*self._ready, *self._writer.prepare_commit()]
            self._prepared.setdefault(checkpoint_id, []).extend(map(encode, ready))

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Drop the committables of a completed checkpoint, which the coordinator now owns.

        The committables of an aborted checkpoint are included in the next checkpoint.
        """
        if completed:
            self._prepared = {
                prepared_id: prepared
                for prepared_id, prepared in self._prepared.items()
                if prepared_id > checkpoint_id
            }

    def finish(self) -> None:
        """Flush the writer and ensure that its remaining results will be committed."""
        writer = self._writer
        assert writer is not None
        with self._calls():
            writer.flush(True)
            if self.completes:
                self._commit_at_the_end()
        if self._sink.two_phase and not (self.completes or self.context.task.checkpointed):
            with self.context.user_code():
                self._prepare(self._writer_context.checkpoint_id + 1)
            committables = list(itertools.chain.from_iterable(self._prepared.values()))
            for event in events_of(committables):
                self.context.send_event(event)
        self.completes = False
        self._finished = True

    def _commit_at_the_end(self) -> None:
        for _ in range(FINAL_COMMIT_TRIES):
            self._commit_ready()
            if not self._ready:
                return
        raise FlowyarnError(
            f"the sink could not commit {len(self._ready)} results at the end of its input",
            detail=f"tried {FINAL_COMMIT_TRIES} times",
        )

    def close(self) -> None:
        """Close the writer and the committer.

        A two-phase sink on an unbounded stream without checkpointing first commits its remaining
        results. That commit is skipped if the operator has already finished or a call to the writer
        failed.
        """
        with self.context.user_code(), ExitStack() as stack:
            if self._committer is not None:
                stack.callback(self._committer.close)
            if self._writer is not None:
                # ExitStack runs callbacks in reverse order, so the writer is closed first.
                stack.callback(self._writer.close)
                if self.completes and not self._uninterrupted.failed:
                    self._writer.flush(True)
                    self._commit_ready()
