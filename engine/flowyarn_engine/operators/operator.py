"""The operator contract: the interface between the engine and all record processing.

Threading. A task owns a tree of operators (a chain). It calls them one at a time, on the same
thread from `open` to `close`, so operators need no locks. The lifecycle is:

    setup(context, output)          once; runs no user code
    restore(pieces)                 before `open`, only if there is state to restore
    open()                          once, last operator first; opens user functions
    process_batch(batch, input)     for each sub-batch, in arrival order per channel
    process_watermark(ms)           after all preceding records; the minimum over all inputs
    process_status(idle)            when all inputs become idle or one becomes active
    advance_processing_time(ms)     when a registered processing-time timer is due
    on_deadline(ms)                 when a registered deadline has passed on the monotonic clock
    flush()                         when a burst of input has ended, if `awaits_flush` is set
    prepare_barrier(checkpoint)     emits pending records that no snapshot covers
    snapshot(checkpoint)            between batches; captures state, written in pieces
    notify_checkpoint(id, completed)    at any time
    end_input(input)                when an input ends, after its last record
    finish()                        after all inputs end, head first; emits remaining output
    close()                         exactly once, even after failure or cancellation

In BATCH mode, an operator may have a `sorted_input`. The caller then holds back watermarks and the
records that `sorted_input` accepts until the input ends, and delivers the records sorted by key:

    process_sorted(batch, input)    instead of process_batch, before finish

Time slices. A call should return within the task's time slice (10 ms by default). The task sizes
sub-batches accordingly, up to 1,024 records for rows and 131,072 for columnar batches. An operator
that can emit many results per record must check `output.available()` between records. If it is
false, the operator must retain the remaining work, set `suspended` and return. The task then calls
`resume()` until `suspended` is false before it passes more input to the chain. Barriers wait for
that, too. If all pending work can be stored in a snapshot, such as records awaiting a server's
response, the operator sets `full` instead, which does not delay barriers.

Checkpoints. Before a barrier passes, `prepare_barrier` is called on each operator once its upstream
operators have nothing left to emit. An operator that is not ready sets `suspended` and continues in
`resume`. After a wait, all operators are called again for the same checkpoint. An operator without
new work must not suspend again. Immediately afterward, `snapshot` is called on all operators.

Errors. Exceptions from user code propagate unchanged unless the record is dead-lettered, and the
task wraps them with the operator's name. User code runs inside `with context.user_code():`, entered
once per batch, where cancellation may interrupt it.

Common mistakes are retaining and mutating a batch's `rows()`, emitting a batch whose timestamps are
not aligned with its rows, and calling user code outside `user_code()`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from math import inf
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from msgspec import Struct

from flowyarn.common.fields import FieldsRead
from flowyarn.datastream.operator_specs import OperatorBlob, OperatorSpec
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock

if TYPE_CHECKING:
    from flowyarn.metrics import MetricGroup
    from flowyarn_engine.operators.sorted_input import SortedInput
    from flowyarn_engine.state.snapshot import Piece

S = TypeVar("S", bound=OperatorSpec)


class Output(Protocol):
    """The destination of an operator's results: chained operators and result partitions.

    The emit methods never block. Use `available` to detect backpressure.
    """

    def emit(self, batch: RecordBatch) -> None:
        """Send records on the main output. For an empty batch, only the watermark is sent."""
        ...

    def emit_side(self, tag: str, batch: RecordBatch) -> None:
        """Send records on a side output, or drop them if the tag has no consumer."""
        ...

    def emit_watermark(self, timestamp_ms: int) -> None:
        """Send a watermark to every consumer, including those of side outputs."""
        ...

    def emit_status(self, idle: bool) -> None:
        """Mark this output as idle (no watermarks are expected for now) or active."""
        ...

    def available(self) -> bool:
        """Return whether more records can be emitted without backpressure.

        If the result is false, the operator should stop emitting as soon as it can. See "Time
        slices" in the module docstring.
        """
        ...


class Mailbox(Protocol):
    """A queue of actions that run on the task's thread between batches."""

    def post(self, action: Callable[[], None]) -> None:
        """Schedule `action` and wake the task's thread. May be called from any thread."""
        ...


class TaskInfo(Struct, frozen=True):
    """The identity and execution attempt of a subtask.

    Attributes:
        vertex_name: The name of the vertex, such as "Source: x -> Map".
        subtask_index: The 0-based index of the subtask.
        attempt_number: The number of the attempt, starting at 0.
        attempt_id: The ID of the execution attempt.
        has_run: Whether an earlier attempt started processing records.
        function_failed: Whether the previous attempt ended because a user function failed.
        checkpointed: Whether the job checkpoints periodically, so that results can wait for the
            next checkpoint.
        restored_checkpoint_id: The ID of the restored checkpoint, or None for a fresh start.
        restored_watermark: The watermark at that checkpoint in ms, or None if unknown. The task
            re-emits it after `open`.
        buffer_timeout_ms: The latency budget for pacing (see `pacing.py`). 0 disables pacing.
        input_period_ms: The longest flush period that the task's producers can have, or 0.
        checkpoint_directory: The job's checkpoint directory, or "" if tasks cannot access it.
        is_staged: Whether the task belongs to a batch job that runs in stages.
        stored_inputs: The inputs of the head operator that are read only from shuffle files.
    """

    job_id: str
    job_name: str
    vertex_id: str
    vertex_name: str
    subtask_index: int
    parallelism: int
    max_parallelism: int
    attempt_number: int
    attempt_id: str
    has_run: bool = False
    function_failed: bool = False
    checkpointed: bool = False
    restored_checkpoint_id: int | None = None
    restored_watermark: int | None = None
    buffer_timeout_ms: int = 0
    checkpoint_directory: str = ""
    is_staged: bool = False
    stored_inputs: frozenset[int] = frozenset()
    input_period_ms: int = 0

    @property
    def name_with_subtasks(self) -> str:
        """The name, 1-based subtask, parallelism and attempt in Flink's format: `Map (1/2)#0`."""
        return (
            f"{self.vertex_name} ({self.subtask_index + 1}/{self.parallelism})"
            f"#{self.attempt_number}"
        )


class OperatorContext(Protocol):
    """The engine services that are available to an operator.

    Attributes:
        operator_id: The operator's ID, as 32 hex digits.
        configuration: The job's effective options, as a flat mapping of strings.
        batch: Whether the job runs in BATCH mode, which emits only final results.
        work_dir: The slot's private directory, removed when the slot ends, or "" if it has none.
        managed_memory_bytes: The memory that all batch SQL fragments of the slot share.
    """

    task: TaskInfo
    operator_id: str
    operator_name: str
    blob: OperatorBlob
    configuration: Mapping[str, str]
    clock: Clock
    mailbox: Mailbox
    metrics: MetricGroup
    batch: bool
    work_dir: str
    managed_memory_bytes: int

    def user_code(self) -> AbstractContextManager[None]:
        """Return the context manager that must wrap calls to user code.

        Canceling a task can interrupt the task's thread only inside this context.
        """
        ...

    def register_timer(self, when_ms: int) -> None:
        """Request one `advance_processing_time` call at or after processing time `when_ms`.

        Timers that this operator has already registered for later times remain in effect. They
        follow the wall clock, so use `register_deadline` for a wait or an interval.
        """
        ...

    def register_deadline(self, monotonic_ms: float) -> None:
        """Request one `on_deadline` call when the monotonic clock has reached `monotonic_ms`."""
        ...

    def send_event(self, payload: bytes) -> None:
        """Send an event to this operator's coordinator.

        Events arrive in order. If an event cannot be delivered, the task fails.
        """
        ...

    def cached_file(self, name: str) -> str:
        """Return the local path of a file registered with `env.register_cached_file`."""
        ...

    def dead_letter(self, operator: Operator[Any], checkpoint_id: int, error: Exception) -> bool:
        """Store the record on which a user function has just failed as a dead letter.

        A dead letter is a record that is saved for later replay instead of failing the job.

        Args:
            operator: The operator whose function failed.
            checkpoint_id: The ID of the operator's latest snapshot or restored checkpoint.
            error: The exception that the function raised.

        Returns:
            False if the task must fail, because the dead letter limit is reached or the record
            cannot be captured without loss.
        """
        ...

    def flush_dead_letters(self) -> None:
        """Persist the failed records that were passed to `dead_letter`, or raise `OutputError`."""
        ...

    def warn(self, text: str) -> None:
        """Warn the user about the program. Each TaskManager logs only a job's first warning."""
        ...


class CheckpointRequest(Struct, frozen=True):
    """The checkpoint parameters that a barrier passes to operators.

    Attributes:
        timestamp_ms: The time at which the checkpoint was triggered.
        ended: Whether the operator has finished, so that only pending commits matter. False for a
            savepoint that drains the job, which must contain all state.
        as_files: Whether file-based state may be snapshotted as its files.
        stops: Whether the job stops after this checkpoint.
    """

    checkpoint_id: int
    timestamp_ms: int
    ended: bool = False
    as_files: bool = False
    stops: bool = False


class Operator(ABC, Generic[S]):
    """The base class of all operators. The module docstring describes the lifecycle.

    By default, watermarks are forwarded and most other methods do nothing. With several inputs, the
    task calls `process_watermark` with the minimum of their watermarks.
    """

    context: OperatorContext
    output: Output
    #: Whether the last call left unfinished work, which `resume` continues.
    suspended: bool = False
    #: Whether the operator signals backpressure: it wants no more input for now. The task then
    #: stops polling input. Unlike `suspended`, this does not delay checkpoint barriers, because the
    #: operator's snapshot includes all pending work. Records from chained operators are still
    #: accepted. The operator posts to the mailbox when it has capacity again.
    full: bool = False
    #: The inputs from which the task polls no more records for now, if there are several inputs.
    #: The operator posts to the mailbox when it wants to change them.
    paused_inputs: frozenset[int] = frozenset()
    #: Whether only a completed checkpoint can end the operator's backpressure (`full`). To avoid a
    #: deadlock, such an operator keeps receiving input once a checkpoint is triggered, until the
    #: barrier arrives.
    awaits_checkpoint: bool = False
    #: Whether the operator itself handles watermarks that are embedded between the records of a
    #: batch. Otherwise the chain splits the batch at each watermark.
    handles_watermarks: bool = False
    #: Whether the operator is vectorized. If so, the chain passes batches to it without slicing
    #: them, and a source that is chained directly to it is asked to produce columnar batches.
    takes_columns: bool = False
    #: Whether the operator only stores columnar batches, so that a task need not slice them to keep
    #: its calls short.
    stores_columns: bool = False
    #: Whether the operator forms its own batches, so that a task need not slice any input.
    buffers_input: bool = False
    #: The number of records that the operator completes in about `pacing.PENDING_WORK_MS`, if it
    #: does that work after `process_batch`. The task limits its input accordingly, so that barriers
    #: do not wait long. An operator with a limit must have it from `setup` on.
    rows_limit: float = inf
    #: Whether a snapshot includes the operator's unprocessed input, so that barriers need not wait.
    snapshots_input: bool = False
    #: The total duration of the calls that the operator has sized itself and made in `resume`. The
    #: task excludes this time when it sizes the batches of the other operators.
    sized_calls_ms: float = 0.0
    #: Whether the operator holds back output until the current burst of input has ended. The task
    #: then clears this flag and calls `flush`. A busy thread never does so, so the operator also
    #: needs a deadline, usually for the next tick (see `pacing.py`).
    awaits_flush: bool = False
    #: Whether the operator decodes dictionary-encoded strings itself, so that a source need not.
    decodes_dictionaries: bool = False
    #: Whether the operator is vectorized for some batches only. If so, the chain tries
    #: `process_columns` first for a columnar batch. A source that is chained directly to the
    #: operator is asked to produce columnar batches.
    tries_columns: bool = False
    #: Whether the operator neither mutates its input records nor calls functions that may mutate or
    #: retain them. All other operators receive copies of any shared records. The output of a
    #: read-only operator may share objects with its input, so its batches are not marked as
    #: exclusively owned (`RecordBatch.private`).
    only_reads: bool = False
    #: Whether `only_reads` holds only while the records are plain (`flowyarn.records.values`),
    #: because the operator would run the code of a record's class. See `start_copying`.
    assumes_plain_records: bool = False
    #: Whether the operator calls user functions for each record.
    calls_functions: bool = False
    #: Whether user functions receive one record at a time, with each result emitted immediately.
    #: The task enables this mode when calls may be slow, so that a result does not wait for the
    #: next call.
    single_record_mode: bool = False
    #: Whether the operator emits only unchanged input records.
    forwards_input: bool = False
    #: Whether `close` finalizes results that would otherwise be lost, such as a sink's last commit.
    #: If so, `close` is allowed to finish even on cancellation.
    completes: bool = False
    #: In BATCH mode, the buffer that collects the input and sorts it by key, or None if the input
    #: is not sorted. The operator receives the records after the input ends. See the module
    #: docstring.
    sorted_input: SortedInput | None = None

    def __init__(self, spec: S) -> None:
        self.spec = spec

    def setup(self, context: OperatorContext, output: Output) -> None:
        """Store the context and the output. No user code runs here."""
        self.context = context
        self.output = output

    def restore(self, pieces: Iterable[Piece]) -> None:
        """Restore this subtask's state from the pieces (chunks) of a snapshot.

        The pieces may come from several previous subtasks and may include other subtasks' state.
        """
        for _ in pieces:
            raise AssertionError(f"{type(self).__name__} has no state to restore")

    def open(self) -> None:
        """Open user functions."""

    @abstractmethod
    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Process records of one input."""

    def fields_read(self) -> FieldsRead | None:
        """Return the `Row` fields that the operator may read, or None if it may read any field.

        Call this only after all operators of the chain are set up.
        """
        return None

    def start_copying(self) -> None:
        """Clear `only_reads` permanently. The chain calls this before a batch that is not plain."""
        self.only_reads = self.assumes_plain_records = False

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Process a batch vectorized, if the result is the same as with row-based processing.

        Returns:
            False if nothing was processed. The records are then passed to `process_batch`.
        """
        return False

    def process_sorted(self, batch: RecordBatch, input_index: int) -> None:
        """Process records from `sorted_input`, which arrive grouped by key."""
        self.process_batch(batch, input_index)

    def process_watermark(self, timestamp_ms: int) -> None:
        """Fire the timers due at the combined input watermark, then forward the watermark."""
        self.output.emit_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """Handle all inputs becoming idle or an input becoming active again."""
        self.output.emit_status(idle)

    def awaits_event_time(self) -> bool:
        """Return whether any timers or open windows are waiting for a watermark."""
        return False

    def advance_processing_time(self, now_ms: int) -> None:
        """Handle a processing-time timer that is due."""

    def on_deadline(self, monotonic_ms: float) -> None:
        """Handle the deadlines up to `monotonic_ms`, which is in the past if the task was busy."""

    def maintain_state(self, is_between_batches: bool) -> bool:
        """Do a little background work on the state, and return whether more is ready.

        The task calls this method about twice per second. The operator must not emit records.

        Args:
            is_between_batches: Whether no operator of the chain is suspended. Otherwise, a function
                may hold state values, and the state must not be changed.
        """
        return False

    def flush(self) -> None:
        """Emit the output that was held back. See `awaits_flush`."""

    def resume(self) -> None:
        """Continue the suspended work."""
        raise AssertionError(f"{type(self).__name__} never suspends")

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        """Emit the records that must precede the barrier. See the module docstring."""

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Capture the current state immediately and return it in chunks (none if stateless).

        The task consumes the iterator later, on its own thread between batches. It may abandon the
        iterator if the checkpoint is aborted.
        """
        return iter(())

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Handle the completion or abort of a checkpoint."""

    def handle_event(self, payload: bytes) -> None:
        """Handle an event from this operator's coordinator."""
        raise AssertionError(f"{type(self).__name__} has no coordinator")

    def end_input(self, input_index: int) -> None:
        """Handle the end of one input."""

    def finish(self) -> None:
        """Emit the remaining records after all inputs have ended."""

    def close(self) -> None:
        """Release all resources. Called exactly once, even after a failure or without `open`."""


class PollStatus:
    """The possible results of a source's `poll`."""

    MORE = "MORE"  # more records are available immediately
    NOTHING = "NOTHING"  # no records now; the source posts to the mailbox when some arrive
    END = "END"  # the input has ended


class SourceOperator(Operator[S]):
    """An operator without input, which the task polls for records.

    `poll` is called repeatedly while the downstream chain has capacity, and must not block. A
    source that has to wait returns NOTHING and posts any callable with `context.mailbox.post` when
    records become available. Its state is the position after the last *emitted* record.
    """

    #: The number of records that even a columnar batch should not exceed. The chain sets it.
    batch_rows_max: float = inf

    @abstractmethod
    def poll(self, max_rows: int) -> str:
        """Emit up to about `max_rows` records and return a `PollStatus`.

        A columnar batch may be much larger than `max_rows`.
        """

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Sources have no input."""
        raise AssertionError("a source has no input")

    def stop(self) -> None:
        """Stop emitting and end as if the input had ended (stop-with-savepoint with drain)."""
