"""What a program has said, as a graph: one node a step, each pointing at its inputs.

`DataStream` methods make transformations and nothing else; `flowyarn_engine.graph` turns them into
a StreamGraph. A transformation says *what* is applied (its operator spec) and how the user wants
it placed (parallelism, uid, chaining ...); None always means "not said".

Partitioning, union and side outputs are *virtual*: they have a transformation here and become
edges of the StreamGraph, not nodes.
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
    """Whether an operator may run in one task with the one before it (names as in Flink)."""

    ALWAYS = "ALWAYS"
    HEAD = "HEAD"  # the operator may begin a chain, but is not chained to the one before it
    NEVER = "NEVER"
    HEAD_WITH_SOURCES = "HEAD_WITH_SOURCES"


class PartitionerKind(Enum):
    """How records of one edge find their subtask; the value is Flink's ship_strategy."""

    FORWARD = "FORWARD"
    REBALANCE = "REBALANCE"
    RESCALE = "RESCALE"
    SHUFFLE = "SHUFFLE"
    BROADCAST = "BROADCAST"
    HASH = "HASH"
    GLOBAL = "GLOBAL"
    CUSTOM = "CUSTOM"


class FieldKey(Struct, frozen=True):
    """A key made of fields, by position or name: computed on columns where a batch has them.

    One field gives that field's value as key, several a tuple of them.
    """

    fields: tuple[int | str, ...]


class FieldSelector(Struct, frozen=True):
    """A key selector of the user's that takes one field and does nothing else.

    No task has to call it, as long as records have the field.

    Attributes:
        get_key: the user's function, as `lambda record: record[1]`.
        field: what it takes.
    """

    get_key: Callable[[Any], Any]
    field: int | str


#: The way a key is computed: from fields, or by a Python function of a record.
KeySpec = FieldKey | FieldSelector | Callable[[Any], Any]


def key_field(key: KeySpec | None) -> int | str | None:
    """The one field that is the key; None where it is several, or computed."""
    if isinstance(key, FieldSelector):
        return key.field
    return key.fields[0] if isinstance(key, FieldKey) and len(key.fields) == 1 else None


def key_function(key: KeySpec) -> Callable[[Any], Any]:
    """The function of one record that computes a key."""
    if isinstance(key, FieldKey):
        return getter(key.fields)
    # PyFlink's KeySelector objects have the method `get_key`.
    selector: Any = key
    return getattr(selector, "get_key", selector)  # type: ignore[no-any-return]


class PartitionerSpec(Struct, frozen=True):
    """A partitioner and what it needs.

    Attributes:
        key: for HASH and CUSTOM: how a record's key is computed.
        custom: for CUSTOM: (key, number of partitions) -> partition.
    """

    kind: PartitionerKind
    key: KeySpec | None = None
    custom: Callable[[Any, int], int] | None = None


_ids = itertools.count(1)


class Transformation(Struct, eq=False, kw_only=True):
    """What every step has. Identity is the object's; `id` counts up within the process.

    Attributes:
        name: shown in plans, metrics and logs.
        inputs: the steps whose records this one takes, in order.
        output_type: the declared type of its records, or None where nothing was declared.
        declared: whether the *user* declared `output_type` (then records are converted to it), or
            it was derived.
        parallelism, max_parallelism: None where the job's default holds.
        fixed_parallelism: a parallelism that must not be changed (non-parallel sources: 1).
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
    description: str | None = None
    slot_sharing_group: str | None = None
    chaining: ChainingStrategy = ChainingStrategy.ALWAYS
    buffer_timeout_ms: int | None = None
    id: int = field(default_factory=lambda: next(_ids))


class OperatorTransformation(Transformation, eq=False, kw_only=True):
    """A step that runs: a source (no input), an operator or a sink.

    Attributes:
        spec: what runs.
        keys: how each input is keyed, parallel to `inputs`; None for an input that is not. A keyed
            operator's state is partitioned by it (the HASH partitioner before it has the same key).
        key_types: the type of each key, where known.
    """

    spec: OperatorSpec
    keys: tuple[KeySpec | None, ...] = ()
    key_types: tuple[TypeInformation | None, ...] = ()
    is_sink: bool = False


class PartitionTransformation(Transformation, eq=False, kw_only=True):
    """Virtual: how the records of its one input are spread over the next step's subtasks."""

    partitioner: PartitionerSpec


class UnionTransformation(Transformation, eq=False, kw_only=True):
    """Virtual: the records of several inputs, in any order."""


class SideOutputTransformation(Transformation, eq=False, kw_only=True):
    """Virtual: what its one input emits under a tag (`OutputTag.tag_id`, or a `split` name)."""

    tag: str


def walk(sinks: list[Transformation]) -> list[Transformation]:
    """Every transformation reachable from `sinks`, inputs before those that use them."""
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
            stack.extend((one, False) for one in reversed(node.inputs))
    return ordered


def parallelism_behind(step: Transformation) -> int | None:
    """The parallelism that the next step needs for records to stay in their subtask.

    None: the job's default; any will do where they are sent elsewhere anyway. Where the parts of a
    union have different parallelism, none keeps all of them in place.
    """
    if isinstance(step, PartitionTransformation):
        return None
    if isinstance(step, UnionTransformation):
        of_parts = {parallelism_behind(part) for part in step.inputs}
        return of_parts.pop() if len(of_parts) == 1 else None
    if isinstance(step, SideOutputTransformation):
        return parallelism_behind(step.inputs[0])
    return step.parallelism


def is_bounded(sinks: list[Transformation], *, asks_functions: bool = False) -> bool:
    """Whether all sources that lead to `sinks` end by themselves.

    Args:
        sinks: the steps.
        asks_functions: a source function counts if it `ends_by_itself`, however late that is.
    """

    def ends(source: OperatorSpec) -> bool:
        if isinstance(source, LegacySourceSpec):
            return asks_functions and source.function.ends_by_itself()
        return isinstance(source, SourceSpec) and source.source.boundedness is Boundedness.BOUNDED

    return all(
        ends(step.spec)
        for step in walk(list(sinks))
        if isinstance(step, OperatorTransformation) and not step.inputs
    )
