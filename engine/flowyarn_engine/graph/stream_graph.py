"""The StreamGraph: operators and the edges between them, with all placement settings resolved.

Settings that the program did not specify are resolved as in Flink: parallelism, slot sharing group,
buffer timeout, and whether an edge without a partitioner is FORWARD or REBALANCE. Partitioning,
unions and side outputs are virtual transformations. They have no node and become properties of
edges.

Tasks, chains and serialization are handled by the later stages, `chaining` and `job_graph`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from msgspec import Struct, field

from flowyarn.datastream.executor import JOB_NAME_MAX
from flowyarn.datastream.operator_specs import SinkSpec, SourceSpec
from flowyarn.datastream.transformations import (
    OperatorTransformation,
    PartitionerKind,
    PartitionerSpec,
    PartitionTransformation,
    SideOutputTransformation,
    Transformation,
    UnionTransformation,
    is_bounded,
    walk,
)
from flowyarn.errors import ConfigurationError, ProgramError
from flowyarn.system.text import short
from flowyarn_engine.graph.settings import GraphSettings

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.datastream.executor import Pipeline

#: The slot sharing group of operators that do not specify a group.
DEFAULT_GROUP = "default"
#: Flink's upper bound on the number of key groups.
MAX_PARALLELISM_UPPER_BOUND = 1 << 15

_FORWARD = PartitionerSpec(kind=PartitionerKind.FORWARD)
_REBALANCE = PartitionerSpec(kind=PartitionerKind.REBALANCE)


class StreamNode(Struct, eq=False, kw_only=True):
    """An operator in the StreamGraph.

    Attributes:
        name: The name in plans, metrics and logs, with Flink's prefix for sources and sinks.
        parallelism_set: Whether the program set the parallelism explicitly on this operator.
        max_parallelism: None if unset, in which case the JobGraph derives it from the parallelism.
    """

    transformation: OperatorTransformation
    name: str
    parallelism: int
    parallelism_set: bool
    max_parallelism: int | None
    slot_sharing_group: str
    buffer_timeout_ms: int
    in_edges: list[StreamEdge] = field(default_factory=list)
    out_edges: list[StreamEdge] = field(default_factory=list)
    side_output_types: dict[str, TypeInformation | None] = field(default_factory=dict)

    @property
    def id(self) -> int:
        """The transformation's ID, which increases in the order of creation."""
        return self.transformation.id

    @property
    def is_source(self) -> bool:
        """Whether the operator has no inputs."""
        return not self.transformation.inputs

    @property
    def is_sink(self) -> bool:
        """Whether the program declared the operator as a sink."""
        return self.transformation.is_sink


class StreamEdge(Struct, frozen=True, eq=False, kw_only=True):
    """A connection from an operator's output to an input of another operator.

    Attributes:
        input_index: The 0-based index of the target's input.
        tag: The side output of `source` that the edge carries, or "" for the main output.
        partition_id: The ID of the transformation that set the partitioner, or None for the default
            partitioner.
    """

    source: StreamNode
    target: StreamNode
    input_index: int
    tag: str
    partitioner: PartitionerSpec
    partition_id: int | None


class StreamGraph(Struct, frozen=True, kw_only=True):
    """The graph of a job before chaining, with `nodes` in topological order."""

    name: str
    nodes: tuple[StreamNode, ...]
    settings: GraphSettings
    pipeline: Pipeline

    @property
    def configuration(self) -> Mapping[str, str]:
        """The job's effective configuration."""
        return self.pipeline.configuration

    def plan_json(self) -> str:
        """Return the execution plan in Flink's JSON format, for `get_execution_plan`."""
        from flowyarn_engine.graph.plan import execution_plan

        return execution_plan(self)


def build_stream_graph(pipeline: Pipeline) -> StreamGraph:
    """Build the StreamGraph of a pipeline, resolving defaults and validating explicit settings.

    Raises:
        ProgramError: If the program has no operators or has conflicting settings, the job name is
            too long, or a job in BATCH mode has an unbounded source.
        ConfigurationError: If an option that affects the graph has an invalid value, or an
            operator's parallelism or maximum parallelism is out of range.
    """
    if not pipeline.sinks:
        raise ProgramError(
            "the job has no operators: nothing to execute",
            detail=f'job: "{pipeline.name}"',
            hint="add a sink to a stream, such as print(), write_as_text(), sink_to() or "
            "add_sink()",
        )
    if len(pipeline.name) > JOB_NAME_MAX:
        raise ProgramError(
            f"the job's name is too long: it has {len(pipeline.name):,} characters",
            detail=f"it begins with {short(pipeline.name)}",
            hint=f"the limit is {JOB_NAME_MAX:,} characters; see env.execute(name) and "
            "pipeline.name",
        )
    settings = GraphSettings.of(pipeline.configuration)
    nodes: dict[int, StreamNode] = {}
    for transformation in walk(list(pipeline.sinks)):
        if isinstance(transformation, OperatorTransformation):
            if settings.runtime_mode == "BATCH":
                _reject_unbounded_source(transformation)
            node = _node(transformation, nodes, settings)
            nodes[transformation.id] = node
            for edge in node.in_edges:
                edge.source.out_edges.append(edge)
        elif isinstance(transformation, SideOutputTransformation):
            _register_side_output(transformation, nodes)
    return StreamGraph(
        name=pipeline.name, nodes=tuple(nodes.values()), settings=settings, pipeline=pipeline
    )


def _reject_unbounded_source(transformation: OperatorTransformation) -> None:
    """Reject an unbounded `Source`. A source function does not declare whether it is unbounded."""
    if isinstance(transformation.spec, SourceSpec) and not is_bounded([transformation]):
        raise ProgramError(
            f"the unbounded source {transformation.name!r} cannot be read in BATCH mode",
            hint="set execution.runtime-mode to STREAMING or AUTOMATIC, or make the source bounded",
        )


def _node(
    transformation: OperatorTransformation, nodes: Mapping[int, StreamNode], settings: GraphSettings
) -> StreamNode:
    """Create a node with its input edges. The upstream operators must already be in `nodes`."""
    origins = [list(_origins(upstream, nodes)) for upstream in transformation.inputs]
    spec = transformation.spec
    is_fixed = (
        settings.auto_parallelism and isinstance(spec, SinkSpec) and spec.sink.has_fixed_parallelism
    )
    node = StreamNode(
        transformation=transformation,
        name=_display_name(transformation),
        parallelism=transformation.parallelism or settings.parallelism,
        parallelism_set=transformation.parallelism is not None or is_fixed,
        max_parallelism=transformation.max_parallelism or settings.max_parallelism,
        slot_sharing_group=_slot_sharing_group(transformation, origins),
        buffer_timeout_ms=(
            settings.buffer_timeout_ms
            if transformation.buffer_timeout_ms is None
            else transformation.buffer_timeout_ms
        ),
    )
    _check_parallelism(node)
    for index, group in enumerate(origins):
        for origin in group:
            node.in_edges.append(_edge(origin, node, index, settings))
    return node


class _Origin(Struct, frozen=True):
    """An operator that feeds an input, with the side output tag and partitioning on the way."""

    node: StreamNode
    tag: str
    partition: PartitionTransformation | None


def _origins(
    transformation: Transformation,
    nodes: Mapping[int, StreamNode],
    tag: str = "",
    partition: PartitionTransformation | None = None,
) -> Iterator[_Origin]:
    """Yield the upstream operators that produce the records of `transformation`.

    The search passes through unions, side outputs and partitionings. If a stream is partitioned
    several times, the last partitioner applies.
    """
    if isinstance(transformation, OperatorTransformation):
        yield _Origin(nodes[transformation.id], tag, partition)
        return
    if isinstance(transformation, PartitionTransformation):
        partition = partition or transformation
    elif isinstance(transformation, SideOutputTransformation):
        tag = transformation.tag
    else:
        assert isinstance(transformation, UnionTransformation), type(transformation)
    for upstream in transformation.inputs:
        yield from _origins(upstream, nodes, tag, partition)


def _edge(
    origin: _Origin, target: StreamNode, input_index: int, settings: GraphSettings
) -> StreamEdge:
    source = origin.node
    if origin.partition is not None:
        partitioner = origin.partition.partitioner
        if partitioner.kind is PartitionerKind.FORWARD and source.parallelism != target.parallelism:
            raise ProgramError(
                "forward partitioning does not allow a change of parallelism",
                detail=f'from "{source.name}" (parallelism {source.parallelism}) '
                f'to "{target.name}" (parallelism {target.parallelism})',
                hint="set the same parallelism on both operators, or use rebalance(), rescale(), "
                "shuffle(), broadcast() or global_() instead of forward()",
            )
    elif settings.auto_parallelism and source.parallelism_set != target.parallelism_set:
        partitioner = _REBALANCE  # a forward edge would impose the explicit parallelism on both
    else:
        partitioner = _FORWARD if source.parallelism == target.parallelism else _REBALANCE
    return StreamEdge(
        source=source,
        target=target,
        input_index=input_index,
        tag=origin.tag,
        partitioner=partitioner,
        partition_id=origin.partition.id if origin.partition else None,
    )


def _register_side_output(
    transformation: SideOutputTransformation, nodes: Mapping[int, StreamNode]
) -> None:
    requested_type = transformation.output_type
    for origin in _origins(transformation, nodes):
        registered_type = origin.node.side_output_types.setdefault(origin.tag, requested_type)
        if registered_type != requested_type:
            raise ProgramError(
                f'side output "{origin.tag}" of "{origin.node.name}" is requested with two '
                "different types",
                detail=f"as {registered_type or 'any object'}, and as "
                f"{requested_type or 'any object'}",
                hint="an ID identifies one side output; use a different ID for each OutputTag",
            )


def _display_name(transformation: OperatorTransformation) -> str:
    if not transformation.inputs:
        prefix = "Source: "
    elif transformation.is_sink:
        prefix = "Sink: "
    else:
        return transformation.name
    name = transformation.name
    return name if name.startswith(prefix) else prefix + name


def _slot_sharing_group(
    transformation: OperatorTransformation, origins: list[list[_Origin]]
) -> str:
    """Return an operator's slot sharing group.

    An explicitly set group takes precedence. Otherwise, the operator inherits the group of its
    inputs if they all share one, or else uses the default group.
    """
    if transformation.slot_sharing_group:
        return transformation.slot_sharing_group
    groups = {origin.node.slot_sharing_group for group in origins for origin in group}
    return groups.pop() if len(groups) == 1 else DEFAULT_GROUP


def _check_parallelism(node: StreamNode) -> None:
    max_parallelism = node.max_parallelism
    if node.parallelism < 1:
        raise ConfigurationError(
            f'the parallelism of "{node.name}" must be at least 1: {node.parallelism}'
        )
    if max_parallelism is not None and not 0 < max_parallelism <= MAX_PARALLELISM_UPPER_BOUND:
        raise ConfigurationError(
            f'the maximum parallelism of "{node.name}" must be between 1 and '
            f"{MAX_PARALLELISM_UPPER_BOUND}: {max_parallelism}"
        )
    limit = max_parallelism or MAX_PARALLELISM_UPPER_BOUND
    if node.parallelism > limit:
        raise ConfigurationError(
            f'the parallelism of "{node.name}" ({node.parallelism}) is higher than its maximum '
            f"parallelism ({limit})",
            hint="lower the parallelism, or raise the maximum parallelism "
            "(set_max_parallelism, pipeline.max-parallelism)",
        )
