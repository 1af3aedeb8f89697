"""What an operator is, before it runs: one frozen value a kind.

A spec is configuration, made by the DataStream API and shipped (cloudpickled) to the tasks, where
`flowyarn_engine.operators` builds the operator that carries it out. It holds the user's functions
and settings, never state. User functions are stored as the user gave them: a Function object
(MapFunction ...) or a plain callable; the engine takes either.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Any, ClassVar

from msgspec import Struct, field

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.expressions.tree import Expression


class OperatorSpec(Struct, frozen=True, kw_only=True):
    """Base of all specs; `flowyarn_engine.operators.registry` finds the operator by its class."""

    @property
    def functions(self) -> tuple[Any, ...]:
        """The user's functions, in the order in which they are opened."""
        function = getattr(self, "function", None)
        return () if function is None else (function,)


# ------------------------------------------------------------------------------------ sources


class SourceSpec(OperatorSpec, frozen=True, kw_only=True):
    """A FLIP-27 source (`connectors.base.Source`), with its watermark strategy or None."""

    source: Any
    watermark_strategy: Any = None


class LegacySourceSpec(OperatorSpec, frozen=True, kw_only=True):
    """A SourceFunction: `run(ctx)` in a thread of its own, emitting under the checkpoint lock."""

    function: Any


# ---------------------------------------------------------------------------------- stateless


class MapSpec(OperatorSpec, frozen=True, kw_only=True):
    """One record in, one out. `function`: MapFunction or callable(record)."""

    method: ClassVar[str] = "map"
    function: Any


class FlatMapSpec(OperatorSpec, frozen=True, kw_only=True):
    """One record in, any number out. `function`: FlatMapFunction or callable -> iterable."""

    method: ClassVar[str] = "flat_map"
    function: Any


class FilterSpec(OperatorSpec, frozen=True, kw_only=True):
    """Keeps the records for which it is true. `function`: FilterFunction or callable."""

    method: ClassVar[str] = "filter"
    function: Any


class MapBatchesSpec(OperatorSpec, frozen=True, kw_only=True):
    """`function(pyarrow.RecordBatch) -> RecordBatch | Table | iterable of them`."""

    function: Any


class ProjectSpec(OperatorSpec, frozen=True, kw_only=True):
    """Some fields of a tuple or Row, by position, in that order, as a tuple."""

    fields: tuple[int, ...]


class CalcSpec(OperatorSpec, frozen=True, kw_only=True):
    """A filter and a projection that a query describes.

    Attributes:
        calculation: `flowyarn.table.runtime.evaluation.Calculation`.
        time_field: the column of the rows made that is their event time, a time without zone, and
            becomes their timestamp; None: they keep those they have.
    """

    calculation: Any
    time_field: int | None = None


class CombineSpec(OperatorSpec, frozen=True, kw_only=True):
    """Makes one record of many with the same key, before they travel; only of columns.

    Attributes:
        combination: `flowyarn.table.runtime.vectorized.local_aggregate.Combination`.
    """

    combination: Any


class WindowTablesSpec(OperatorSpec, frozen=True, kw_only=True):
    """Keeps what a query has of each window by key, and gives the results of all keys together.

    Attributes:
        function: `flowyarn.table.runtime.operators.windows.WindowQueryFunction`.
    """

    function: Any


class SplitSpec(OperatorSpec, frozen=True, kw_only=True):
    """Sends a record to the side outputs whose names `selector(record)` gives.

    `selector` returns a name or an iterable of names; records are emitted under those names as
    side-output tags, and never on the main output.
    """

    selector: Any

    @property
    def functions(self) -> tuple[Any, ...]:
        return (self.selector,)


class TimestampsAndWatermarksSpec(OperatorSpec, frozen=True, kw_only=True):
    """Assigns timestamps and generates watermarks. `strategy`: WatermarkStrategy."""

    strategy: Any


class DelayWatermarksSpec(OperatorSpec, frozen=True, kw_only=True):
    """Passes records on, and says event time so much later: they may be behind it by that."""

    delay_ms: int


# -------------------------------------------------------------------------- keyed and stateful


class ReduceSpec(OperatorSpec, frozen=True, kw_only=True):
    """A running reduce by key: every input gives the key's new value.

    `function`: ReduceFunction or callable(a, b). In BATCH mode only final values are emitted.
    """

    function: Any


class FieldAggregate(Struct, frozen=True, kw_only=True):
    """One built-in aggregate of one field.

    Attributes:
        kind: "sum", "min", "max", "min_by", "max_by", "count", "avg".
        field: position or name; None for a stream of plain values (and for count).
        first: for min_by/max_by: among equals keep the first record (Flink's default) or the last.
    """

    kind: str
    field: int | str | None
    first: bool = True


class AggregateSpec(OperatorSpec, frozen=True, kw_only=True):
    """A running built-in aggregate by key: every input gives a record with the new value.

    One aggregate keeps the record's shape, as Flink does: sum/min/max replace the field and leave
    the other fields as in the key's first record; min_by/max_by give the whole record that has the
    extreme. Several (`.aggregate([...])`) give (key fields..., aggregates...). Carried out on
    columns where the batch has them.
    """

    aggregates: tuple[FieldAggregate, ...]


class ProcessSpec(OperatorSpec, frozen=True, kw_only=True):
    """A ProcessFunction on a stream without key."""

    function: Any


class KeyedProcessSpec(OperatorSpec, frozen=True, kw_only=True):
    """A KeyedProcessFunction, or a ProcessFunction on a keyed stream.

    Attributes:
        function: the function.
        by_batch: it is a query's (`flowyarn.table.runtime.operators.aggregation.GroupAggregation`),
            and may tell the changes of a batch together.
    """

    function: Any
    by_batch: bool = False


class CoMapSpec(OperatorSpec, frozen=True, kw_only=True):
    """A CoMapFunction on two connected streams."""

    function: Any


class CoFlatMapSpec(OperatorSpec, frozen=True, kw_only=True):
    """A CoFlatMapFunction on two connected streams."""

    function: Any


class CoProcessSpec(OperatorSpec, frozen=True, kw_only=True):
    """A CoProcessFunction, or a KeyedCoProcessFunction where `keyed`."""

    function: Any
    keyed: bool = False


class BroadcastProcessSpec(OperatorSpec, frozen=True, kw_only=True):
    """A (Keyed)BroadcastProcessFunction: input 0 is the stream, input 1 the broadcast side."""

    function: Any
    state_descriptors: tuple[Any, ...]
    keyed: bool = False


class WindowSpec(OperatorSpec, frozen=True, kw_only=True):
    """A window operation on a keyed stream (window_all: on a constant key).

    Attributes:
        assigner, trigger, evictor: the API's own objects (`trigger` None: the assigner's default).
        allowed_lateness_ms: how long a fired window is kept.
        late_tag: side output of late records, or None to drop (and count) them.
        aggregation: None to keep the records, or a ReduceFunction / AggregateFunction / callable /
            tuple of FieldAggregate that is applied as they arrive.
        function: WindowFunction, ProcessWindowFunction (or their All forms), or None to emit the
            aggregation's result as it is.
    """

    assigner: Any
    trigger: Any = None
    evictor: Any = None
    allowed_lateness_ms: int = 0
    late_tag: str | None = None
    aggregation: Any = None
    function: Any = None
    all_windows: bool = False

    @property
    def functions(self) -> tuple[Any, ...]:
        aggregation = None if isinstance(self.aggregation, tuple) else self.aggregation
        return tuple([one for one in (aggregation, self.function) if one is not None])


class WindowJoinSpec(OperatorSpec, frozen=True, kw_only=True):
    """Window join (`join`) or coGroup of two keyed inputs.

    `function(left, right)` for a join, `function(lefts, rights)` for a coGroup.
    """

    assigner: Any
    trigger: Any = None
    evictor: Any = None
    allowed_lateness_ms: int = 0
    function: Any = None
    co_group: bool = False


class IntervalJoinSpec(OperatorSpec, frozen=True, kw_only=True):
    """Pairs of records of two keyed inputs whose timestamps are within bounds of each other."""

    lower_ms: int
    upper_ms: int
    lower_inclusive: bool
    upper_inclusive: bool
    function: Any
    left_late_tag: str | None = None
    right_late_tag: str | None = None


class AsyncWaitSpec(OperatorSpec, frozen=True, kw_only=True):
    """An AsyncFunction on a stream: ordered or not, with capacity, timeout and retry."""

    function: Any
    timeout_ms: int
    capacity: int
    ordered: bool
    retry_strategy: Any = None


# -------------------------------------------------------------------------------------- sinks


class SinkSpec(OperatorSpec, frozen=True, kw_only=True):
    """A two-phase sink (`connectors.base.Sink`)."""

    sink: Any


class LegacySinkSpec(OperatorSpec, frozen=True, kw_only=True):
    """A SinkFunction: `invoke(value, context)` for each record."""

    function: Any


class PrintSpec(OperatorSpec, frozen=True, kw_only=True):
    """Writes records to the task's standard output or error, with Flink's `N> ` prefix."""

    to_error: bool = False
    sink_identifier: str = ""


class CollectSpec(OperatorSpec, frozen=True, kw_only=True):
    """Sends records back to the client (`execute_and_collect`).

    The sink sends chunks (pickled lists of records, at most 256 KiB or so each) as operator events;
    the JobMaster keeps them unopened until the client fetches them, and answers each chunk that was
    fetched with an event `b"ack"`. About `window_bytes` of a subtask may be unacknowledged. With
    checkpoints it sends none: its chunks are what the checkpoint has to commit, each behind the id
    of the first checkpoint that has it (8 bytes, big-endian). Later ones have it too until the task
    hears that one is complete.
    """

    window_bytes: int = 2 << 20


class DiscardSpec(OperatorSpec, frozen=True, kw_only=True):
    """Takes records and drops them."""


# ------------------------------------------------------------------------------------- a blob


class Conversion(Enum):
    """What becomes of records whose type was declared."""

    NONE = "they stay as a function returned them"
    WHERE_POSSIBLE = "they get the form of the type, if they have one"
    ALWAYS = "they get the form of the type, or the job fails"


class FunctionFacts(Struct, frozen=True, kw_only=True):
    """What is known of the functions of a step; where nothing is, they are taken to do anything.

    `flowyarn_engine.functions.properties` finds it out when the job's graph is made.

    Attributes:
        only_reads: none changes or keeps a record that it is given, but in state.
        fields_read: the fields of a record that the function may look at; None: any.
        expression: what the function computes, if it can be carried out on columns.
        merges: parts of a window may be aggregated apart, and merged.
    """

    only_reads: bool = False
    fields_read: frozenset[int | str] | None = None
    expression: Expression | None = None
    merges: bool = False


class CallsAgain(Struct, frozen=True):
    """Records that an earlier job has put aside: a step's function is called with them again.

    Attributes:
        checkpoint_id: the savepoint that the job begins with. Whoever goes on from a later one has
            done so.
        calls: the failed calls, as literals (`flowyarn.records.failed_call`).
    """

    checkpoint_id: int
    calls: tuple[str, ...]


class OperatorBlob(Struct, frozen=True, kw_only=True):
    """What is pickled for one operator of a JobGraph: opaque to the JobManager.

    Attributes:
        spec: what runs.
        keys, key_types: as in OperatorTransformation.
        input_types: declared or derived types of the inputs, in order, where known.
        output_type: declared or derived type of the output, where known.
        side_output_types: tag id -> type, where declared.
        conversions: tag id, or "" -> what is done with records whose type was declared.
        declared_by: the name of the operator for which it was, if that is another one.
        bounded: of a sink: every source that leads to it ends by itself.
        job_bounded: every source of the job does.
        job_rewinds: Whether every source of the job stores its position in checkpoints.
        facts: what is known of the spec's functions.
        again: what its function is called with before anything else.
    """

    spec: OperatorSpec
    keys: tuple[Any, ...] = ()
    key_types: tuple[TypeInformation | None, ...] = ()
    input_types: tuple[TypeInformation | None, ...] = ()
    output_type: TypeInformation | None = None
    side_output_types: dict[str, TypeInformation | None] = field(default_factory=dict)
    conversions: dict[str, Conversion] = field(default_factory=dict)
    declared_by: str = ""
    bounded: bool = True
    job_bounded: bool = True
    job_rewinds: bool = True
    facts: FunctionFacts = FunctionFacts()
    again: CallsAgain | None = None

    def input_type(self, index: int = 0) -> TypeInformation | None:
        """The type of an input, where it is known."""
        return self.input_types[index] if index < len(self.input_types) else None
