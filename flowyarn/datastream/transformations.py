"""The transformation graph of a program, in which each node refers to its inputs.

`DataStream` methods only create transformations, which `flowyarn_engine.graph` converts to a
StreamGraph. A transformation holds an operator spec and the user's deployment settings, such as
parallelism, uid and chaining. None always means that a setting is unspecified.

Partitioning, union and side outputs are virtual transformations. They become edges of the
StreamGraph instead of nodes.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field

from flowyarn.common.fields import getter
from flowyarn.datastream.operator_specs import LegacySourceSpec, OperatorSpec, SourceSpec
from flowyarn.io.base import Boundedness

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation


class ChainingStrategy(Enum):
    """The policy for chaining an operator to adjacent operators, with Flink's names."""

    ALWAYS = "ALWAYS"
    HEAD = "HEAD"  # may start a chain, but is not chained to its predecessor
    NEVER = "NEVER"
    HEAD_WITH_SOURCES = "HEAD_WITH_SOURCES"


class PartitionerKind(Enum):
    """The partitioning strategy of an edge. The values are Flink's `ship_strategy` names."""

    FORWARD = "FORWARD"
    REBALANCE = "REBALANCE"
    RESCALE = "RESCALE"
    SHUFFLE = "SHUFFLE"
    BROADCAST = "BROADCAST"
    HASH = "HASH"
    GLOBAL = "GLOBAL"
    CUSTOM = "CUSTOM"


class FieldKey(Struct, frozen=True):
    """A key that consists of fields, selected by position or name.

    Key extraction is vectorized for columnar batches. The key is the field's value for a single
    field, and a tuple of values for several fields.
    """

    fields: tuple[int | str, ...]


class BucketKey(FieldKey, frozen=True):
    """A single field that contains a hash already. Its remainder is the target subtask."""


class FieldSelector(Struct, frozen=True):
    """A user-defined key selector that only reads a single field.

    Tasks do not need to call the selector as long as the records have the field.

    Attributes:
        get_key: The user function, such as `lambda record: record[1]`.
        field: The position or name of the field that the function reads.
    """

    get_key: Callable[[Any], Any]
    field: int | str


#: A key definition, either a selection of fields or a Python function of a record.
KeySpec = FieldKey | FieldSelector | Callable[[Any], Any]


def key_field(key: KeySpec | None) -> int | str | None:
    """Return the key's single field, or None for a composite, computed or absent key."""
    if isinstance(key, FieldSelector):
        return key.field
    return key.fields[0] if isinstance(key, FieldKey) and len(key.fields) == 1 else None


def key_function(key: KeySpec) -> Callable[[Any], Any]:
    """Return a function that extracts the key from a record."""
    if isinstance(key, FieldKey):
        return getter(key.fields)
    # PyFlink's KeySelector objects have the method `get_key`.
    selector: Any = key
    return getattr(selector, "get_key", selector)  # type: ignore[no-any-return]


class PartitionerSpec(Struct, frozen=True):
    """A partitioning strategy and its parameters.

    Attributes:
        key: The key definition, for HASH and CUSTOM.
        custom: For CUSTOM, a function that maps a key and the number of partitions to a partition.
        combiner: For HASH, creates the function with which one producer shortens each `RecordBatch`
            before partitioning it, or returns None. The argument is whether the edge has several
            producers or consumers.
    """

    kind: PartitionerKind
    key: KeySpec | None = None
    custom: Callable[[Any, int], int] | None = None
    combiner: Callable[[bool], Callable[[Any], Any] | None] | None = None


_ids = itertools.count(1)


class LambdaDigest(str):
    """A digest that depends on the bytecode of a lambda, and thus on the Python version."""


class FilterPath(Struct, frozen=True):
    """The filters that the rows of a SQL query pass after they leave a source or stateful operator.

    Attributes:
        origin: A digest of the rows before the filters.
        filters: The digest of each filter.
        is_updating: Whether the rows before the filters can be retracted.
        columns: A digest of the columns that the path's query or branch of a union selects.
    """

    origin: str
    filters: frozenset[str]
    is_updating: bool
    columns: str = ""


class StateMeaning(Struct, frozen=True, kw_only=True):
    """The description of a SQL operator's state, by which a changed job finds that state.

    Attributes:
        digest: A digest of everything that determines the contents of the state.
        label: The name of the state in messages. It contains no constants from the query.
        filters: A digest of the filters upstream of the operator.
        sink: The table name if the operator is part of a sink.
        left_filters, right_filters: For a join, the digest of each filter upstream of an input.
        paths: The filters between the nearest stateful operators upstream and this operator.
        emits_updates: Whether the operator can retract rows.
        needs_history: Whether the retraction of a row that the operator never received corrupts
            its result.
        is_transient: Whether the state has only rows in transit, and is empty when the job stops.
            Adding or removing such an operator does not affect the state of other operators.
    """

    digest: str
    label: str
    filters: str = ""
    sink: str | None = None
    left_filters: tuple[str, ...] = ()
    right_filters: tuple[str, ...] = ()
    paths: tuple[FilterPath, ...] = ()
    emits_updates: bool = False
    needs_history: bool = False
    is_transient: bool = False


class SqlStatement(Struct, frozen=True):
    """A SQL statement as the web UI displays it.

    Attributes:
        text: The statement without comments and table options, for the cluster's owner.
        masked: `text` with `?` in place of the literals, for other users.
    """

    text: str
    masked: str


class Transformation(Struct, eq=False, kw_only=True):
    """Base class for the nodes of the transformation graph.

    Transformations are compared by identity. The `id` comes from a per-process counter.

    Attributes:
        name: The name shown in plans, metrics and logs.
        inputs: The upstream transformations, in order.
        output_type: The type of the output records, or None if it is unknown.
        declared: True if the user declared `output_type`, in which case records are converted to
            that type. False if the type was inferred.
        parallelism, max_parallelism: None to use the job's default.
        fixed_parallelism: Whether the parallelism must not be changed, as for non-parallel sources,
            whose parallelism is 1.
        state_meaning: Set for the sources, sinks and stateful operators of SQL queries.
        query_digest: A digest of the SQL query whose result this transformation emits, if any.
        old_query_digests: The digests that the query can have in savepoints of version 0.1.0.
        query_paths: The filters between that query's last stateful operators and its result.
        statements: SQL statements of the job. Each statement is stored in only one transformation.
    """

    name: str
    inputs: tuple[Transformation, ...] = ()
    output_type: TypeInformation | None = None
    declared: bool = False
    parallelism: int | None = None
    max_parallelism: int | None = None
    fixed_parallelism: bool = False
    uid: str | None = None
    uid_hash: str | None = None
    state_meaning: StateMeaning | None = None
    query_digest: str | None = None
    old_query_digests: frozenset[str] = frozenset()
    query_paths: tuple[FilterPath, ...] = ()
    statements: tuple[SqlStatement, ...] = ()
    description: str | None = None
    slot_sharing_group: str | None = None
    chaining: ChainingStrategy = ChainingStrategy.ALWAYS
    buffer_timeout_ms: int | None = None
    #: False if the operator must not change the generated IDs of other operators.
    has_position: bool = True
    id: int = field(default_factory=lambda: next(_ids))


class OperatorTransformation(Transformation, eq=False, kw_only=True):
    """A transformation that runs as a source (without inputs), an operator or a sink.

    Attributes:
        spec: The specification of the operator.
        keys: The key of each input, in the order of `inputs`, or None for a non-keyed input. Keyed
            state is partitioned by this key, which the upstream HASH partitioner also uses.
        key_types: The type of each key, if known.
    """

    spec: OperatorSpec
    keys: tuple[KeySpec | None, ...] = ()
    key_types: tuple[TypeInformation | None, ...] = ()
    is_sink: bool = False


class PartitionTransformation(Transformation, eq=False, kw_only=True):
    """A virtual transformation that distributes its input over the downstream subtasks."""

    partitioner: PartitionerSpec


class UnionTransformation(Transformation, eq=False, kw_only=True):
    """A virtual transformation that merges several inputs in no particular order."""


class SideOutputTransformation(Transformation, eq=False, kw_only=True):
    """A virtual transformation that selects a side output of its input.

    The tag is an `OutputTag.tag_id` or a `split` name.
    """

    tag: str


def walk(sinks: list[Transformation]) -> list[Transformation]:
    """Return all transformations reachable from `sinks`, in topological order."""
    seen: set[int] = set()
    ordered: list[Transformation] = []
    stack: list[tuple[Transformation, bool]] = [(sink, False) for sink in reversed(sinks)]
    while stack:
        node, expanded = stack.pop()
        if expanded:
            ordered.append(node)
        elif node.id not in seen:
            seen.add(node.id)
            stack.append((node, True))
            stack.extend((upstream, False) for upstream in reversed(node.inputs))
    return ordered


def forward_parallelism(transformation: Transformation) -> int | None:
    """Return the downstream parallelism that keeps records in their current subtask.

    None means the job's default. None is also returned if the records are repartitioned anyway, or
    if the inputs of a union differ in parallelism, so that no value suits them all.
    """
    if isinstance(transformation, PartitionTransformation):
        return None
    if isinstance(transformation, UnionTransformation):
        parallelisms = {forward_parallelism(part) for part in transformation.inputs}
        return parallelisms.pop() if len(parallelisms) == 1 else None
    if isinstance(transformation, SideOutputTransformation):
        return forward_parallelism(transformation.inputs[0])
    return transformation.parallelism


def is_bounded(sinks: list[Transformation], *, check_source_functions: bool = False) -> bool:
    """Return whether all sources upstream of `sinks` are bounded.

    Args:
        sinks: The transformations from which to search upstream.
        check_source_functions: Whether to treat a source function as bounded if its
            `is_bounded_source` returns true, regardless of how long the function runs.
    """

    def ends(source: OperatorSpec) -> bool:
        if isinstance(source, LegacySourceSpec):
            return check_source_functions and source.function.is_bounded_source()
        return isinstance(source, SourceSpec) and source.source.boundedness is Boundedness.BOUNDED

    return all(
        ends(step.spec)
        for step in walk(list(sinks))
        if isinstance(step, OperatorTransformation) and not step.inputs
    )
