"""Rules that decide at which operator outputs records are converted to their declared types.

Records that pass directly from a Python function to its only consumer, another Python function, are
not converted. This matches PyFlink, where consecutive functions share a process. On all other
edges, PyFlink serializes records according to their type, so flowyarn converts them.

The downstream operator determines what happens to a record that cannot be converted. Sinks,
vectorized operators and built-in aggregates require the declared type, so the job fails. A user
function receives the record unchanged, unless a source or a vectorized operator emitted it. Their
output must always have the declared type.

The rules depend only on the program. Chaining and parallelism are settings and must not affect
results.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from flowyarn.config import options
from flowyarn.datastream.operator_specs import (
    AggregateSpec,
    Conversion,
    FilterSpec,
    FlatMapSpec,
    MapBatchesSpec,
    MapSpec,
    OperatorSpec,
    ProcessSpec,
    ProjectSpec,
    ReduceSpec,
    SplitSpec,
    TimestampsAndWatermarksSpec,
    WindowSpec,
)
from flowyarn.datastream.transformations import PartitionerKind
from flowyarn.errors import ProgramError
from flowyarn_engine.graph.stream_graph import StreamEdge, StreamNode

#: Operator specs whose function receives records from an upstream Python function as they are,
#: without conversion to the declared type.
_NEXT_FUNCTIONS = (
    MapSpec,
    FlatMapSpec,
    FilterSpec,
    ProcessSpec,
    SplitSpec,
    TimestampsAndWatermarksSpec,
)

#: Specs of operators that forward input records to their output with the same type.
_FORWARDING_SPECS = (FilterSpec, SplitSpec, TimestampsAndWatermarksSpec, ReduceSpec)


class DeclaredOutputs(Struct, frozen=True):
    """The policies for converting an operator's output records to their declared types.

    Attributes:
        conversions: The conversion policy per side output tag, with "" for the main output. Outputs
            without an entry are not converted.
        declared_by: The name of the upstream operator that declared the type, or "" if this
            operator declared it.
    """

    conversions: dict[str, Conversion]
    declared_by: str = ""


def declared_outputs(nodes: Sequence[StreamNode]) -> dict[int, DeclaredOutputs]:
    """Return, by node ID, how each operator converts its output to the declared types.

    `nodes` must be in topological order.
    """
    needing = _nodes_requiring_types(nodes)
    decided: dict[int, DeclaredOutputs] = {}
    for node in nodes:
        transformation = node.transformation
        types = {
            "": transformation.output_type if transformation.declared else None,
            **node.side_output_types,
        }
        tags = [tag for tag, type_info in types.items() if type_info is not None]
        declared_by = ""
        if isinstance(transformation.spec, _FORWARDING_SPECS):
            # This operator (a filter, for example) passes its input records through. If they have
            # not been converted to their declared type upstream, it takes over that conversion.
            declared_by = _unconverted(node, decided)
            tags = list(types) if declared_by else []
        conversions = {tag: _conversion(node, tag, needing) for tag in tags}
        decided[node.id] = DeclaredOutputs(conversions, declared_by)
    return decided


def _nodes_requiring_types(nodes: Sequence[StreamNode]) -> set[int]:
    """Return the IDs of the operators whose input must be converted to its declared type.

    These include pass-through operators, such as filters, that feed such an operator.
    """
    needing: set[int] = set()
    for node in reversed(nodes):
        spec = node.transformation.spec
        typed = isinstance(spec, MapBatchesSpec | ProjectSpec | AggregateSpec)
        passes_on = isinstance(spec, _FORWARDING_SPECS)
        if (
            node.is_sink
            or typed
            or _aggregates_fields(spec)
            or (passes_on and any(edge.target.id in needing for edge in node.out_edges))
        ):
            needing.add(node.id)
    return needing


def _aggregates_fields(spec: OperatorSpec) -> bool:
    """Return whether the spec is a window with built-in aggregates."""
    return isinstance(spec, WindowSpec) and isinstance(spec.aggregation, tuple)


def _unconverted(node: StreamNode, decided: Mapping[int, DeclaredOutputs]) -> str:
    """Return the name of the upstream operator whose declared type is still to be applied.

    Return "" if the input of `node` is already converted or has no declared type.
    """
    edge = node.in_edges[0]
    before = decided[edge.source.id]
    if before.conversions.get(edge.tag) is not Conversion.NONE:
        return ""
    return before.declared_by or edge.source.name


def _conversion(node: StreamNode, tag: str, needing: set[int]) -> Conversion:
    """Return the type conversion policy for an output, as required by its strictest consumer."""
    spec = node.transformation.spec
    if node.is_source or isinstance(spec, MapBatchesSpec):
        # Sources and vectorized operators do not emit the results of a per-record Python function.
        # Nothing is known about their records, so always convert them to the declared type.
        return Conversion.ALWAYS
    edges = [edge for edge in node.out_edges if edge.tag == tag]
    is_alone = len(edges) == len(node.out_edges) == 1
    # PyFlink runs the timestamp and watermark operator in Java, which converts records to their
    # declared type. Convert its output here as well.
    leaves = isinstance(spec, TimestampsAndWatermarksSpec)
    if is_alone and not leaves and _feeds_next_function(edges[0]):
        return Conversion.NONE
    if any(edge.target.id in needing for edge in edges):
        return Conversion.ALWAYS
    return Conversion.WHERE_POSSIBLE


def _feeds_next_function(edge: StreamEdge) -> bool:
    """Return whether the edge passes records directly to a Python function such as a map.

    An edge with explicit repartitioning, or one that is part of a union, is not direct.
    """
    stays = edge.partition_id is None or edge.partitioner.kind is PartitionerKind.FORWARD
    target = edge.target
    return (
        stays
        and len(target.in_edges) == 1
        and isinstance(target.transformation.spec, _NEXT_FUNCTIONS)
    )


def check_types_known(nodes: Iterable[StreamNode]) -> None:
    """Reject streams of unknown type, whose records could only be pickled.

    Vectorized operators and built-in aggregates are exempt, because they determine their output
    type at runtime.

    Raises:
        ProgramError: If an output type is unknown. The message names the operator.
    """
    for node in nodes:
        transformation = node.transformation
        if isinstance(transformation.spec, MapBatchesSpec | AggregateSpec) or _aggregates_fields(
            transformation.spec
        ):
            continue
        for tag in sorted({edge.tag for edge in node.out_edges}):
            type_info = node.side_output_types.get(tag) if tag else transformation.output_type
            if type_info is None or "PickledByteArrayTypeInfo" in str(type_info):
                output = f'in side output "{tag}" ' if tag else ""
                raise ProgramError(
                    f'the record type {output}of "{node.name}" is unknown',
                    detail=f"{options.GENERIC_TYPES.key} is false, so records cannot be pickled"
                    + (f"\ndeclared: {type_info}" if type_info else ""),
                    hint="declare the type with output_type=Types.TUPLE([...]), type_info=..., "
                    "or type hints on the function",
                )
