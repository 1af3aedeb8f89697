"""The operator of a sink: one writer. Who commits what it prepares depends on the job.

* With checkpoints the operator repeats its committables in every snapshot until one of them is part
  of a complete checkpoint. The coordinator commits them then (`coordination.sink`).
* Without checkpoints, a stream that ends has one moment at which nothing can be lost any more: all
  subtasks have processed everything. The operator sends its committables to the coordinator.
* A stream without an end and without checkpoints has neither moment. What its writer has ready is
  committed *at once*, here: when the writer says so, every `sink.commit-interval`, and when the
  task ends, also by cancellation or the failure of another operator.

A job without checkpoints can have savepoints. Its sinks wait for none, but a savepoint has what is
prepared and not known to be committed, and the coordinator commits that when it is complete. So a
result may be committed twice, which committers have to bear.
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
from flowyarn.system.pause_detector import before_writing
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
#: The name of the state of pickled committables. It is sent to the coordinator and never restored
#: to an operator, so user functions must not have a state of that name.
COMMITTABLES_STATE = "_committables"
#: The first byte of committables that are items of a writer's state, by which `Sink.clean_up` tells
#: them apart.
OF_STATE: Final = b"S"

#: The first byte of events that bring committables to the coordinator: more events follow, or this
#: is the last one.
MORE: Final = b"+"
LAST: Final = b"."

#: The size of one event with committables, about: a control message may have 64 MiB.
EVENT_BYTES_MAX: Final = 1 << 20

#: A stream without checkpoints commits at its end. There is no later moment for another try, so it
#: tries this often.
FINAL_COMMIT_TRIES: Final = 3


def sink_id(job_id: str, operator_id: str) -> str:
    """See `SinkWriterContext`."""
    return f"{job_id}-{operator_id[:8]}"


def encode(item: Any) -> bytes:
    """A committable as it travels."""
    return pickling.dumps(item, "what a sink has prepared")


def events_of(committables: Sequence[bytes]) -> Iterator[bytes]:
    """The events that bring a subtask's committables to the coordinator."""
    part: list[bytes] = []
    size = 0
    for committable in committables:
        size += len(committable)
        if part and size > EVENT_BYTES_MAX:
            yield MORE + pickle.dumps(part)
            part, size = [], len(committable)
        part.append(committable)
    yield LAST + pickle.dumps(part)


class _WriterContext:
    """A `SinkWriterContext` over an operator's context; keeps the writer's own timers."""

    def __init__(self, context: OperatorContext) -> None:
        self._context = context
        self.commit_wanted = False
        task = context.task
        self.bounded = context.blob.bounded
        self.checkpointed = task.checkpointed
        self.at_once = not (self.bounded or self.checkpointed)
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
        self._timers: list[tuple[int, int, Callable[[], None]]] = []
        self._count = itertools.count()

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        when = self.clock.now_ms() + delay_ms
        heapq.heappush(self._timers, (when, next(self._count), action))
        self._context.register_timer(when)

    def commit_soon(self) -> None:
        self.commit_wanted = True

    def user_code(self) -> AbstractContextManager[None]:
        return self._context.user_code()

    def fire(self, now_ms: int) -> None:
        """Call what is due."""
        while self._timers and self._timers[0][0] <= now_ms:
            heapq.heappop(self._timers)[2]()


class _Whole:
    """Entered around calls of a writer whose results are committed at once.

    Cancellation does not interrupt them: half a file would be all that is left.

    Attributes:
        failed: one of them raised an error: what the writer holds is not to be trusted.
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
        self.takes_columns = self._sink.takes_columns
        self.only_reads = self._sink.only_reads or reuses_objects(context)
        self._writer_context = _WriterContext(context)
        self.completes = self._sink.two_phase and self._writer_context.at_once
        self._whole = _Whole()
        self._writer: SinkWriter | None = None
        self._watermark = NO_TIMESTAMP
        self._recovered: list[Any] = []
        self._finished = False
        #: Checkpoint id -> the committables prepared for it, until a checkpoint completes.
        self._prepared: dict[int, list[bytes]] = {}
        #: Commits results at once, in streams that have neither checkpoints nor an end; None in all
        #: others.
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
            self._writer_context.call_later(self._interval_ms, self._complete_regularly)

    def _calls(self) -> AbstractContextManager[None]:
        """Entered around calls of the writer."""
        return self._whole if self.completes else self.context.user_code()

    def _complete_regularly(self) -> None:
        """Commit what the writer has, as a checkpoint would."""
        assert self._writer is not None
        self._writer.flush(False)
        self._commit_ready()
        self._writer_context.call_later(self._interval_ms, self._complete_regularly)

    def _commit_wanted(self) -> None:
        """Commit what the writer has ready, if it said so and no checkpoint will."""
        if self.completes and self._writer_context.commit_wanted:
            self._commit_ready()

    def _commit_ready(self) -> None:
        assert self._writer is not None
        self._writer_context.commit_wanted = False
        self._ready = [*self._ready, *self._writer.prepare_commit()]
        if self._ready:
            assert self._committer is not None, "prepared, and nobody to commit it"
            self._ready = self._committer.commit(self._ready)

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        writer = self._writer
        assert writer is not None
        with self._calls():
            writer.write_batch(batch, self._watermark)
            self._commit_wanted()

    def process_watermark(self, timestamp_ms: int) -> None:
        self._watermark = timestamp_ms
        if self._writer is not None:
            with self._calls():
                self._writer.write_watermark(timestamp_ms)
        super().process_watermark(timestamp_ms)

    def advance_processing_time(self, now_ms: int) -> None:
        with self._calls():
            self._writer_context.fire(now_ms)
            self._commit_wanted()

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
        """Writer state, and everything that is prepared and in no complete checkpoint."""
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
        """Take what is ready, for this checkpoint and those behind it."""
        if self._writer is not None and self._sink.two_phase:
            ready = [*self._ready, *self._writer.prepare_commit()]
            self._prepared.setdefault(checkpoint_id, []).extend(map(encode, ready))

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """What a complete checkpoint has is the coordinator's. (An aborted one's, the next has.)"""
        if completed:
            self._prepared = {
                one: prepared for one, prepared in self._prepared.items() if one > checkpoint_id
            }

    def finish(self) -> None:
        """Write out everything, and see to it that it is committed."""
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
        """Close writer and committer, after what the writer has left of an endless stream."""
        with self.context.user_code(), ExitStack() as closing:
            if self._committer is not None:
                closing.callback(self._committer.close)
            if self._writer is not None:
                # An ExitStack calls the last callback first: the writer is closed before the rest.
                closing.callback(self._writer.close)
                if self.completes and not self._whole.failed:
                    self._writer.flush(True)
                    self._commit_ready()
