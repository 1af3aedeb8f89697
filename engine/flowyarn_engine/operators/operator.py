"""The operator contract: what the engine asks of everything that processes records.

Who calls. A task owns a tree of operators (a chain) and calls them on one thread, the same
from `open` to `close`, one call at a time: an operator needs no lock. Its life:

    setup(context, output)          once; no user code yet
    restore(pieces)                 only when there is state to restore, before `open`
    open()                          once: user functions are opened here, last operator first
    process_batch(batch, input)     for each sub-batch, in order of arrival per channel
    process_watermark(ms, input)    after every record before it, never going back per input
    process_status(idle, input)     the input became idle, or active again
    advance_processing_time(ms)     when a processing-time timer that the operator asked for is due
    prepare_barrier(checkpoint)     emit what is in no snapshot and must be before the barrier
    snapshot(checkpoint)            between two batches: takes the state, to be written in pieces
    notify_checkpoint(id, completed)    at any time
    end_input(input)                no more records on that input (MAX_WATERMARK came before it)
    finish()                        all inputs ended: emit what is left; first operator first
    close()                         always, exactly once, also after failure or cancellation

In BATCH mode an operator may have a `sorted_input`. Whoever calls it then keeps the records that
this takes, and watermarks, until the input has ended, and hands them over sorted by key:

    process_sorted(batch, input)    in place of process_batch, before finish

Time. A call must return within the task's time slice (10 ms); the task cuts sub-batches (1 to 1,024
rows) to make it so. An operator that can emit much for one record must look at
`output.available()` between records and, when it is False, keep the rest and return with
`suspended` set; the task calls `resume()` before it gives the chain anything else, until
`suspended` is False again. A barrier waits for that. An operator whose work is all data that it can
write down, as records that a server is asked about, sets `full` instead: no barrier waits for it.

Checkpoints. Before a barrier passes, each operator is asked to `prepare_barrier`, when those before
it have nothing left to emit. One that cannot pass it yet sets `suspended`, and goes on in `resume`.
After a wait all are asked once more, for the same checkpoint: one that has nothing new must not
wait again. Right after that, `snapshot` takes the state of all.

Errors. Whatever user code raises passes through untouched: the task wraps it, with the operator's
name. User code is called inside `with context.user_code():` (once a batch), which is where
cancellation may interrupt.

The usual mistakes: keeping a reference to a batch's `rows()` and changing it; emitting a batch
whose timestamps are not parallel to its rows; calling user code outside `user_code()`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from msgspec import Struct

from flowyarn.datastream.operator_specs import OperatorBlob, OperatorSpec
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock

if TYPE_CHECKING:
    from flowyarn.metrics import MetricGroup
    from flowyarn_engine.operators.sorted_input import SortedInput
    from flowyarn_engine.state.snapshot import Piece

S = TypeVar("S", bound=OperatorSpec)


class Output(Protocol):
    """Where an operator sends what it makes: operators chained behind it, and result partitions.

    Nothing is returned and nothing blocks; see `available`.
    """

    def emit(self, batch: RecordBatch) -> None:
        """Send records on the main output. Empty batches are dropped."""
        ...

    def emit_side(self, tag: str, batch: RecordBatch) -> None:
        """Send records on a side output; dropped when nobody reads that tag."""
        ...

    def emit_watermark(self, timestamp_ms: int) -> None:
        """Send a watermark to every consumer, side outputs too."""
        ...

    def emit_status(self, idle: bool) -> None:
        """Say that no watermark is to be expected from here for now, or again."""
        ...

    def available(self) -> bool:
        """Whether more can be emitted now; False: stop as soon as the contract allows."""
        ...


class Mailbox(Protocol):
    """Runs things on the task's thread, between two batches."""

    def post(self, action: Callable[[], None]) -> None:
        """Run `action` soon. From any thread; wakes the task's."""
        ...


class TaskInfo(Struct, frozen=True):
    """Which subtask this is.

    Attributes:
        vertex_name: the name of its vertex ("Source: x -> Map").
        subtask_index: 0-based.
        attempt_number: 0 for the first try.
        attempt_id: id of the execution attempt.
        has_run: an earlier attempt has come to its records.
        function_failed: the last attempt ended because a function of the user's failed.
        checkpointed: the job takes checkpoints regularly, so that results can wait for the next.
        restored_checkpoint_id: the checkpoint that it goes on from; None: it begins anew.
        restored_watermark: how far event time had come there (ms); None: not known. The task says
            it again behind `open`.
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

    @property
    def name_with_subtasks(self) -> str:
        """`Map (1/2)#0`: name, 1-based subtask, parallelism, attempt, as Flink writes it."""
        return (
            f"{self.vertex_name} ({self.subtask_index + 1}/{self.parallelism})"
            f"#{self.attempt_number}"
        )


class OperatorContext(Protocol):
    """What the engine offers an operator.

    Attributes:
        operator_id: 32 hex digits.
        configuration: the job's effective options, flat strings.
        batch: RuntimeExecutionMode.BATCH: final results only.
        work_dir: the slot's own directory, removed when it ends; "" where it has none.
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

    def user_code(self) -> AbstractContextManager[None]:
        """Entered around calls of user code: here, and only here, cancellation interrupts."""
        ...

    def register_timer(self, when_ms: int) -> None:
        """Ask for one `advance_processing_time` call at or after `when_ms` (processing time).

        Earlier requests of this operator that are later than `when_ms` are kept.
        """
        ...

    def send_event(self, payload: bytes) -> None:
        """Send an event to this operator's coordinator; it arrives in order, or the task fails."""
        ...

    def cached_file(self, name: str) -> str:
        """The local path of a file registered with `env.register_cached_file`."""
        ...

    def dead_letter(self, operator: Operator[Any], checkpoint_id: int, error: Exception) -> bool:
        """Keep the record on which a function has just failed, for somebody to look at.

        Args:
            operator: whose function it is.
            checkpoint_id: the last one that it was cut for.
            error: what was raised.

        Returns:
            False if the task has to fail: so many records are not to be put aside.
        """
        ...

    def flush_dead_letters(self) -> None:
        """Make the records from `dead_letter` durable, or raise `OutputError`."""
        ...

    def warn(self, text: str) -> None:
        """Warn the user of something about the program: of one thing a job, the first."""
        ...


class CheckpointRequest(Struct, frozen=True):
    """What a barrier says.

    Attributes:
        timestamp_ms: when the checkpoint was triggered.
        ended: the operator has finished: only what is still to be committed counts.
        as_files: state that is in files may be taken as those.
    """

    checkpoint_id: int
    timestamp_ms: int
    ended: bool = False
    as_files: bool = False


class Operator(ABC, Generic[S]):
    """Base of all operators: see the module's text for who calls what, when.

    Defaults: watermarks are forwarded (for several inputs the task has combined them already: it
    calls `process_watermark` with the minimum), everything else does nothing.
    """

    context: OperatorContext
    output: Output
    #: Whether the operator holds unfinished work of the last call, which `resume` continues.
    suspended: bool = False
    #: Whether the operator takes no more input for now, while all that it holds is data and in its
    #: snapshot. The task polls no input for it; barriers pass, and records that other operators
    #: emit to it are still accepted. When there is room again, the operator posts to the mailbox.
    full: bool = False
    #: Whether a full operator gets room only by a complete checkpoint. If so, once a barrier is on
    #: its way, the operator is given all input before that barrier.
    awaits_checkpoint: bool = False
    #: Whether the operator itself splits batches that carry watermark marks; otherwise the chain
    #: does.
    handles_watermarks: bool = False
    #: Whether the operator works on columns. Sources in front of it then make large batches of
    #: columns.
    takes_columns: bool = False
    #: Whether the operator can sometimes do without rows: `process_columns` is called first, with
    #: columns. Sources in front of it then make large batches.
    tries_columns: bool = False
    #: The operator neither changes the records it is given nor calls functions that may change or
    #: keep them. Any other is given records of its own. What it emits may share parts with them:
    #: such batches are not `private`.
    only_reads: bool = False
    #: It calls functions of the user's for each record.
    calls_functions: bool = False
    #: Its functions get one record at a time, and what they give is emitted at once: the next call
    #: may take long. Set by the task.
    single_record_mode: bool = False
    #: It emits records that it was given, as they are, and nothing else.
    passes_on: bool = False
    #: Closing it completes results that would be lost: it gets its time, also when cancelled.
    completes: bool = False
    #: In BATCH mode: holds and sorts the records until the input has ended; see the module's
    #: docstring.
    sorted_input: SortedInput | None = None

    def __init__(self, spec: S) -> None:
        self.spec = spec

    def setup(self, context: OperatorContext, output: Output) -> None:
        """Take what the engine offers. No user code runs here."""
        self.context = context
        self.output = output

    def restore(self, pieces: Iterable[Piece]) -> None:
        """Take back state: what may have something for this subtask, from any number of others."""
        for _ in pieces:
            raise AssertionError(f"{type(self).__name__} has no state to restore")

    def open(self) -> None:
        """Open user functions."""

    @abstractmethod
    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Process records of one input."""

    def fields_read(self) -> frozenset[int | str] | None:
        """The fields of Rows that it may look at; None: any."""
        return None

    def process_columns(self, batch: RecordBatch, input_index: int) -> bool:
        """Process a batch on its columns, if that gives what its rows would.

        Returns:
            False when nothing was done: then the records come again, by `process_batch`.
        """
        return False

    def process_sorted(self, batch: RecordBatch, input_index: int) -> None:
        """Process records that `sorted_input` gave back: those of a key, then the next key's."""
        self.process_batch(batch, input_index)

    def process_watermark(self, timestamp_ms: int) -> None:
        """Event time reached `timestamp_ms` on all inputs: fire timers, then forward it."""
        self.output.emit_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """All inputs became idle, or one active again."""
        self.output.emit_status(idle)

    def awaits_event_time(self) -> bool:
        """Whether it keeps what ends by a watermark: timers, open windows."""
        return False

    def advance_processing_time(self, now_ms: int) -> None:
        """Processing time reached a registered timer."""

    def resume(self) -> None:
        """Continue what was suspended."""
        raise AssertionError(f"{type(self).__name__} never suspends")

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        """A barrier is about to pass: emit what must be before it; see the module's text."""

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Take the state as it is now, at once; none for an operator without.

        Its pieces are made as they are asked for, on the task's thread between two batches, until a
        checkpoint is notified.
        """
        return iter(())

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """A checkpoint is complete, or was aborted."""

    def handle_event(self, payload: bytes) -> None:
        """An event from this operator's coordinator."""
        raise AssertionError(f"{type(self).__name__} has no coordinator")

    def end_input(self, input_index: int) -> None:
        """No more records come on that input."""

    def finish(self) -> None:
        """No more records come at all: emit what is left."""

    def close(self) -> None:
        """Release everything. Called once, whatever happened; may be called without `open`."""


class PollStatus:
    """What a source's `poll` says."""

    MORE = "MORE"  # there are more records at once
    NOTHING = "NOTHING"  # there are no records now; the source posts to the mailbox when there are
    END = "END"  # the input has ended


class SourceOperator(Operator[S]):
    """An operator without input: it is asked for records.

    `poll` is called again and again while the chain behind has room. It must not block: a source
    that has to wait returns NOTHING and calls `context.mailbox.post(wake)` (any callable) when
    there is something again. Its state is the position after the last *emitted* record.
    """

    @abstractmethod
    def poll(self, max_rows: int) -> str:
        """Emit up to `max_rows` records (it may be a little more) and say how it stands."""

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Sources have no input."""
        raise AssertionError("a source has no input")

    def stop(self) -> None:
        """Stop emitting and end as if the input had ended (stop-with-savepoint)."""
