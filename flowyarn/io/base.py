"""The contracts of sources and sinks (Flink's FLIP-27 and FLIP-143), as Python classes.

**A source** is two halves. The `SplitEnumerator` exists once a job, in the job's coordinator
process: it finds out what there is to read and cuts it into *splits* (a byte range of a file, a
Kafka partition). A `SourceReader` exists once a subtask, in its slot: it asks for splits, reads
them and hands out record batches. Both are made by the `Source`, which is configuration: immutable,
pickled, shipped. The life of a split:

    enumerator --assign_split--> reader.add_splits --> read, batch by batch --> finished

What a checkpoint holds: the enumerator's state (splits not yet assigned, what it knows) and, for
every reader, its splits *with the position after the last record it emitted*. A split is in one of
these places only. After a failure all of them go back to the same checkpoint, so no split is given
back to an enumerator that runs: Flink's `add_splits_back` is not needed.

**A sink** makes one `SinkWriter` a subtask. A sink that must not show half of its work has a
`Committer` too: what a writer has finished leaves it as *committables* (`prepare_commit`). They are
kept with the next checkpoint and committed when it is complete; without checkpoints, when the input
has ended and all subtasks are through. So nothing is seen that a failure could take back. The order
after a failure:

    committables of the checkpoint are committed (again) --> `Sink.clean_up` --> new writers

One committer works for all subtasks, in the job's coordinator process: beside the JobManager, not
in a slot. So committables are plain data that any machine can commit, late, and twice.

Most sources need only a `SplitReader` and `SourceReaderBase` (`connectors.source_reader`), which
do positions, threads and pauses; `connectors.split_assigner` has the enumerator of a fixed set.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, Protocol, TypeVar

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.errors import ProgramError, ReadOnlyError
from flowyarn.records.batch import RecordBatch
from flowyarn.system.clock import Clock
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.system.read_only import is_allowed

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.data_stream import DataStream
    from flowyarn.metrics import MetricGroup

__all__ = [
    "Boundedness",
    "Committer",
    "DeliveryGuarantee",
    "InputStatus",
    "Sink",
    "SinkWriter",
    "SinkWriterContext",
    "Source",
    "SourceReader",
    "SourceReaderContext",
    "SourceSplit",
    "SplitBatch",
    "SplitEnumerator",
    "SplitEnumeratorContext",
    "StreamTransformer",
    "SupportsPreprocessing",
    "WriteContext",
]


class Boundedness(Enum):
    """Whether a source ends by itself."""

    BOUNDED = "BOUNDED"
    CONTINUOUS_UNBOUNDED = "CONTINUOUS_UNBOUNDED"


class DeliveryGuarantee(Enum):
    """What a sink promises about records when the job fails and recovers.

    EXACTLY_ONCE: every record has its effect once, also when the job is restarted.
    AT_LEAST_ONCE: nothing is lost, some records may have their effect again.
    NONE: records may be lost or doubled.
    """

    EXACTLY_ONCE = "exactly-once"
    AT_LEAST_ONCE = "at-least-once"
    NONE = "none"


# ------------------------------------------------------------------------------------ sources


class SourceSplit(Protocol):
    """A piece of a source that one reader reads. Plain data: it is pickled into checkpoints."""

    @property
    def split_id(self) -> str:
        """Names the split; unique within the source and the same after a recovery."""
        ...


S = TypeVar("S", bound=SourceSplit)


class InputStatus(Enum):
    """What a reader says when it has no batch to give."""

    #: There may be more at once: call again. (Also when the call made progress but gave no record.)
    MORE_AVAILABLE = "MORE_AVAILABLE"
    #: There is nothing at the moment. The reader calls `context.wake()` as soon as that changes.
    NOTHING_AVAILABLE = "NOTHING_AVAILABLE"
    #: All splits were read, and there will be no more.
    END_OF_INPUT = "END_OF_INPUT"


class SplitBatch(NamedTuple):
    """Some records of one split.

    Attributes:
        split_id: where they come from; watermarks are made split by split.
        batch: the records, in order; None for none (then `finished` is what there is to say).
        finished: nothing follows from this split: it no longer holds the watermark back.
        side: records for a side output, and its tag's id.
    """

    split_id: str
    batch: RecordBatch | None
    finished: bool = False
    side: tuple[str, RecordBatch] | None = None


class SplitEnumeratorContext(Protocol):
    """What an enumerator may ask of the engine. Call from the enumerator's own thread only.

    Attributes:
        source_id: Identifies this source of this job. It is the same after every restart.
        parallelism: how many readers there are.
        batch: RuntimeExecutionMode.BATCH: records may come in any order.
        makes_watermarks: the job has given the source a strategy that does.
    """

    source_id: str
    parallelism: int
    batch: bool
    makes_watermarks: bool
    clock: Clock

    def registered_readers(self) -> list[int]:
        """The subtasks whose readers run now."""
        ...

    def assign_split(self, split: Any, subtask_index: int) -> None:
        """Give a split to a reader that runs. From now on it is in the reader's state only."""
        ...

    def signal_no_more_splits(self, subtask_index: int) -> None:
        """Tell a reader that it will get no other split: it ends after those it has."""
        ...

    def send_event(self, subtask_index: int, event: Any) -> None:
        """Send the reader something of the source's own (picklable)."""
        ...

    def send_watermark(self, subtask_index: int, timestamp_ms: int) -> None:
        """Tell a reader that no split which it gets from now on has records as old as that.

        It emits the watermark when the splits that it has are finished. Only for a source that
        `uses_enumerator_watermarks`.
        """
        ...

    def call_async(
        self,
        work: Callable[[], Any],
        handler: Callable[[Any, BaseException | None], None],
        *,
        delay_ms: int = 0,
        period_ms: int | None = None,
    ) -> None:
        """Run `work` on another thread and then `handler(result, error)` on the enumerator's.

        This is how an enumerator lists a directory or asks a server: its own methods must not
        block. With `period_ms` it is done again that long after each end, until the job is over.
        """
        ...


class SplitEnumerator(ABC, Generic[S]):
    """Finds the splits of a source and hands them to readers. One a job.

    All methods are called on one thread, one at a time; none may block (`context.call_async`). What
    one of them raises fails the job.
    """

    def start(self) -> None:
        """Begin: called once, before everything else. Readers may not be there yet."""

    @abstractmethod
    def handle_split_request(self, subtask_index: int) -> None:
        """A reader has nothing left and asks for a split.

        Answer now or later: with `assign_split`, or with `signal_no_more_splits`. A request that is
        never answered leaves the reader waiting, and the job running, for ever.
        """

    def add_reader(self, subtask_index: int) -> None:
        """A reader runs. Enumerators that do not wait for requests assign its splits here."""

    def handle_split_watermark(self, timestamp_ms: int) -> None:
        """A split was read to its end, and the job's strategy has this watermark for its records.

        Only for a source that `uses_enumerator_watermarks`. After a failure it may be told again.
        """
        raise AssertionError(f"{type(self).__name__} expects no watermarks")

    def handle_source_event(self, subtask_index: int, event: Any) -> None:
        """A reader sent something of the source's own."""
        raise AssertionError(f"{type(self).__name__} expects no events, got {event!r}")

    @abstractmethod
    def snapshot_state(self, checkpoint_id: int) -> Any:
        """What is needed to go on from here (picklable): as a rule the splits not yet assigned.

        Readers keep those that were assigned. An enumerator that looks for splits more than once
        must also keep which it has found, or it would assign them again. Readers that asked for a
        split are no state: they ask again, and there may be more or fewer of them.
        """

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        """A checkpoint is complete: the job will not go back to an earlier one."""

    def end(self, finished: bool, checkpoint_kept: bool) -> None:
        """No reader runs any more, and none will.

        May take some seconds, say to remove what another system has for the job. Not called if the
        process dies.

        Args:
            finished: all splits were read, or the job was stopped with a savepoint; else it was
                cancelled or has failed.
            checkpoint_kept: the last checkpoint outlives the job, if one was ever complete.
        """

    def close(self) -> None:
        """The job is over. May be called at any time, or not at all if the process dies."""


class SourceReaderContext(Protocol):
    """What a reader may ask of the engine.

    Attributes:
        source_id: See `SplitEnumeratorContext`.
        subtask_index: which reader this is, 0-based, of `parallelism`.
        configuration: the job's options, flat.
        output_type: the declared type of the source's records, where there is one.
        columns_wanted: an operator chained to the source works on columns: a source that can give
            either face should give columns.
        rows_wanted: one works on rows: batches should not be larger than asked for.
        fields_read: the fields of Rows that anybody may look at, by name or position; None: any.
            What the others hold does not matter, but they must be there.
        metric_group: for the source's own metrics, which are reported as the operator's.
    """

    source_id: str
    subtask_index: int
    parallelism: int
    configuration: Mapping[str, str]
    clock: Clock
    metric_group: MetricGroup
    output_type: TypeInformation | None
    columns_wanted: bool
    rows_wanted: bool
    fields_read: frozenset[int | str] | None

    def send_split_request(self) -> None:
        """Ask the enumerator for a split. Main thread only."""
        ...

    def send_event(self, event: Any) -> None:
        """Send the enumerator something of the source's own (picklable). Main thread only."""
        ...

    def wake(self) -> None:
        """Say that `poll_next` has something again. From any thread, as often as you like."""
        ...


class SourceReader(ABC, Generic[S]):
    """Reads splits and hands out batches. One a subtask.

    The engine calls all methods on one thread, one at a time; none may block, for the tasks that
    share it wait meanwhile. A reader that has to wait for the outside does so
    on a thread of its own and calls `context.wake()` (`SourceReaderBase` does that for you).

    The order: `add_splits` (only after a restore), `start`, then anything; `close` last and once.

    What a reader has said to the enumerator is in no checkpoint. A restored one must ask for splits
    as a new one does, when it has none or has read those it was restored with; and `start` must say
    again whatever else the enumerator has to know of it.
    """

    def start(self) -> None:
        """Begin. A reader without splits asks for one here."""

    @abstractmethod
    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        """The next records, or how it stands.

        Give about `max_rows` rows at most; a batch that has columns may be larger. Returns at once.
        What is returned counts as emitted: a snapshot taken afterwards must be behind it. The usual
        mistake is to snapshot how far one has *read*.
        """

    @abstractmethod
    def add_splits(self, splits: Sequence[S]) -> None:
        """Take these splits: new ones from the enumerator, or restored ones."""

    @abstractmethod
    def notify_no_more_splits(self) -> None:
        """No other split will be assigned: end when those at hand are read."""

    @abstractmethod
    def snapshot_state(self, checkpoint_id: int) -> Sequence[S]:
        """The splits that are not finished, each positioned after its last emitted record.

        Called between two polls. The splits returned are pickled at once; they may share nothing
        with what the reader goes on changing.
        """

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        """Stop giving records of some splits (their watermark is too far ahead), or go on.

        Only called for sources with watermark alignment. A reader that does not define it waits
        as a whole, which will do as long as it has one split.
        """
        raise AssertionError(f"{type(self).__name__} cannot pause splits")

    def handle_source_event(self, event: Any) -> None:
        """The enumerator sent something of the source's own."""
        raise AssertionError(f"{type(self).__name__} expects no events, got {event!r}")

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        """A checkpoint is complete: positions in it will not be asked for again."""

    def close(self) -> None:
        """Release everything; also after a failure. Blocked threads must come to an end."""


class Source(ABC):
    """Where records come from: the configuration from which enumerator and readers are made.

    Give one to `env.from_source(source, watermark_strategy, name)`.
    """

    #: Whether the source ends by itself.
    boundedness: Boundedness = Boundedness.BOUNDED
    #: Whether reading leaves the external system unchanged: no acknowledgments, no committed
    #: offsets, no replication slots. `flow rehearse` rejects other sources; see `bounded_replay`.
    side_effect_free: bool = False

    @abstractmethod
    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[Any]:
        """The enumerator, fresh or from what `SplitEnumerator.snapshot_state` gave."""

    @abstractmethod
    def create_reader(self, context: SourceReaderContext) -> SourceReader[Any]:
        """The reader of one subtask. Restored splits come by `add_splits`, before `start`."""

    def get_produced_type(self) -> TypeInformation | None:
        """The type of the records, where the source knows it."""
        return None

    def uses_enumerator_watermarks(self, split: Any) -> bool:
        """Whether a split's watermark is what the enumerator has sent before it, not its records'.

        That is for splits which cover the same times and are read one after the other: no reader
        knows what is still to come.
        """
        return False

    def bounded_replay(self, ends: dict[str, Any]) -> Source:
        """Return a bounded copy of this source that is free of side effects, for rehearsals.

        By default, a bounded source that declares `side_effect_free` returns itself. Override this
        method to rehearse other sources. The copy must end where the input ends now and must leave
        the external system unchanged. The method may query that system.

        Args:
            ends: The end positions that earlier runs of the rehearsal have used, as JSON values.
                Add the missing ones, so that all runs read the same records.

        Raises:
            ProgramError: If the source cannot be read again without side effects.
        """
        name = type(self).__name__
        if self.boundedness is not Boundedness.BOUNDED:
            raise ProgramError(f"{name} cannot be read a second time to the same end")
        if not (self.side_effect_free or is_allowed(name)):
            raise ReadOnlyError(
                f"source {name} cannot be used in read-only mode",
                detail="it does not declare that reading is free of side effects",
                hint="set `side_effect_free = True` on its class if that is true, or pass "
                f"--allow {name}",
            )
        return self

    def serialize_splits(self, splits: Sequence[Any]) -> bytes:
        """Splits as they are kept in checkpoints and sent to readers; by default pickled.

        Override it, and `deserialize_splits`, to keep old checkpoints readable after the split's
        class has changed.
        """
        return dumps(list(splits), "a split of the source")

    def deserialize_splits(self, data: bytes) -> list[Any]:
        """What `serialize_splits` wrote."""
        splits: list[Any] = loads(data)
        return splits


# -------------------------------------------------------------------------------------- sinks


@dataclass(frozen=True)
class WriteContext:
    """What is known about a record beside itself.

    Attributes:
        timestamp: its event time in ms, or None.
        watermark: the sink's current watermark in ms.
    """

    timestamp: int | None = None
    watermark: int = NO_TIMESTAMP


class SinkWriterContext(Protocol):
    """What a writer may ask of the engine.

    Attributes:
        sink_id: names this sink of this job; the same in all tries of all subtasks.
        attempt_id: unique to this try of this subtask. Name what you write by `sink_id`, the first
            16 digits of this, and the subtask: then nothing of a former try is in the way, and
            `Sink.clean_up` can tell what is whose.
        has_run: an earlier try of this subtask may have written something.
        input_type: the type of the records, where known.
        bounded: the stream ends by itself.
        checkpointed: the job takes checkpoints regularly. (Savepoints there are always.)
        at_once: neither: results are committed as they come, and those left when the job ends,
            however it does. State is restored from savepoints only.
        restored_checkpoint_id: the checkpoint that was restored, or None for a fresh start.
        metric_group: for the sink's own metrics, which are reported as the operator's.
        checkpoint_id: the one that is being taken, or was taken last; 0 if there was none.
    """

    job_id: str
    sink_id: str
    attempt_id: str
    subtask_index: int
    parallelism: int
    attempt_number: int
    has_run: bool
    clock: Clock
    metric_group: MetricGroup
    input_type: TypeInformation | None
    bounded: bool
    checkpointed: bool
    at_once: bool
    restored_checkpoint_id: int | None
    checkpoint_id: int

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Call `action` on the writer's thread, `delay_ms` of processing time from now."""
        ...

    def commit_soon(self) -> None:
        """Say that something is ready: `prepare_commit` is called now where results are committed
        `at_once`, else with the next checkpoint, as always."""
        ...

    def user_code(self) -> AbstractContextManager[None]:
        """Enter it around long waits: here, and only here, cancellation interrupts."""
        ...


class SinkWriter(ABC):  # noqa: B024 (write or write_batch, one of them)
    """Writes the records of one subtask. All calls come from one thread, one at a time.

    Override `write` (a record at a time) or, for speed, `write_batch`. A call may block, but not
    for long: barriers, timers and cancellation wait for it.
    """

    def write(self, value: Any, context: WriteContext) -> None:
        """Write one record."""
        raise AssertionError(f"{type(self).__name__} defines neither write nor write_batch")

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Write the records of a batch, in order. By default one `write` each."""
        times = batch.timestamps
        write = self.write
        if times is None:
            context = WriteContext(None, watermark)
            for value in batch.rows():
                write(value, context)
        else:
            for value, time in zip(batch.rows(), times, strict=True):
                write(value, WriteContext(None if time == NO_TIMESTAMP else time, watermark))

    def write_watermark(self, timestamp_ms: int) -> None:  # noqa: B027
        """Event time has come this far."""

    def flush(self, end_of_input: bool) -> None:  # noqa: B027
        """Bring out what is buffered: a barrier is about to pass, or the input has ended.

        After it, at-least-once sinks hold nothing that a failure could lose.
        """

    def prepare_commit(self) -> list[Any]:
        """What is ready to be committed (picklable): called after `flush`, before the snapshot,
        and after `context.commit_soon()`.

        From here on it belongs to the committer; the writer must not touch it again. It has to
        outlive the writer: files are closed, and what was sent has been acknowledged.
        """
        return []

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        """What the writer needs to go on from here, item by item (picklable).

        Items of several old writers may be given to one new one, and the other way round: the
        parallelism may have changed. After the end of its input no state is kept of a writer.
        """
        return []

    def close(self) -> None:  # noqa: B027
        """Release everything. What was not committed by now must not look finished."""


class Committer(ABC):
    """Makes what writers prepared visible, once a checkpoint is complete.

    All calls come from one thread, which may wait: nothing else is held up by it.
    """

    @abstractmethod
    def commit(self, committables: Sequence[Any]) -> Sequence[Any]:
        """Commit; return those to be tried again later, after a pause.

        May be given something a second time, after a recovery, or while another process is at it:
        then it must find that it is done already and be content. Raising fails the job, and the
        commit is tried after recovery.
        """

    def hurry(self) -> None:  # noqa: B027
        """The job is cancelled, and somebody waits for its end: leave out what takes long."""

    def close(self) -> None:  # noqa: B027
        """Release everything."""


class Sink(ABC):
    """Where records go: the configuration from which writers are made (`ds.sink_to(sink)`)."""

    #: The place whose content the sink replaces, if any: no other sink of the job may write there.
    target: str | None = None
    #: Whether prepared work must be committed, by the committer that `create_committer` returns.
    two_phase: bool = False
    #: Whether it can commit `at_once` (see `SinkWriterContext`). If not, it also waits for the
    #: end of source functions that say they have one.
    commits_at_once: bool = True
    #: Whether the sink has a `defer_commit`, which chooses what is committed later.
    holds_back: bool = False
    #: Whether results are committed only at the end of the input. If the job ends otherwise,
    #: `clean_up` gets what is in the writers' state and could still be restored by somebody.
    shows_at_end: bool = False
    #: Whether writers work on the columns of batches.
    takes_columns: bool = False
    #: Whether writers leave records unchanged, so that they need no copies.
    only_reads: bool = False

    @abstractmethod
    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """A writer, fresh or from items that `SinkWriter.snapshot_state` gave."""

    def create_committer(self) -> Committer | None:
        """Who commits; None for a sink without a second phase."""
        return None

    def defer_commit(self, committables: Sequence[Any], checkpoint_id: int) -> Sequence[bool]:
        """Say of each result whether it is to be committed later, together with others.

        Called on the coordinator's thread when a checkpoint is complete, with all that it has and
        what was held back before; it must not block. What is held back is in the job's checkpoints,
        and comes again with the next one. After a failure, and when the job ends, nothing is.
        """
        raise AssertionError(f"{type(self).__name__} holds nothing back")

    def check_job(self, configuration: Mapping[str, str]) -> None:  # noqa: B027
        """See whether the sink can work in a job with these options, before it is submitted.

        Raises:
            ConfigurationError: it cannot.
        """

    def clean_up(  # noqa: B027
        self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        """Remove, or abort, what writers of this sink began and nobody will go on with.

        Called for sinks of two phases when no writer runs, on the committer's thread: after a
        failure, and when the job is over. By then all that is to be committed is. May be repeated.

        Args:
            sink_id: that of `SinkWriterContext`. What does not bear it belongs to another job.
            known: what the last checkpoint has of the writers, committables and state. New writers
                may get the state.
            is_later: whether an `attempt_id` (or what begins with its first 16 digits) belongs to
                writers that began after this call was decided on. Leave alone what they write:
                another JobManager has taken the job over, and this process does not know it yet.
        """


class StreamTransformer(ABC):
    """Changes a stream before a sink takes it (`SupportsPreprocessing`)."""

    @abstractmethod
    def apply(self, ds: DataStream) -> DataStream:
        """The stream that the sink takes instead of `ds`."""


class SupportsPreprocessing(ABC):
    """A sink that wants its stream changed first; `DataStream.sink_to` asks for it."""

    @abstractmethod
    def get_transformer(self) -> StreamTransformer | None:
        """Who changes the stream, or None."""


#: The id of the split of sources that have only one.
ONLY_SPLIT: Final = "0"
