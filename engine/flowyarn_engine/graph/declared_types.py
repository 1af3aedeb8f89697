"""Rules for where records are converted to their declared types.

A Python function passes its records to the next function unconverted, regardless of the declared
type. This matches PyFlink, where consecutive functions share a process. Everywhere else, PyFlink
serializes a record according to its type. The consumer determines what happens to a record that
cannot be converted. Sinks, vectorized operators and built-in aggregates require the type, so the
job fails. A user function receives the record unchanged.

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

#: Specs of operators whose function receives the previous function's records unconverted.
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
    """The conversions for those outputs of an operator that have a declared type.

    Attributes:
        conversions: The conversion per side output tag, with "" for the main output. Outputs
            without an entry are not converted.
        declared_by: The name of the upstream operator that declared the type, if it was not
            declared by this operator.
    """

    conversions: dict[str, Conversion]
    declared_by: str = ""


def declared_outputs(nodes: Sequence[StreamNode]) -> dict[int, DeclaredOutputs]:
    """Return the output conversions by node ID. `nodes` must be in topological order."""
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
            # An operator that forwards unconverted records is responsible for converting them.
            declared_by = _unconverted(node, decided)
            tags = list(types) if declared_by else []
        conversions = {tag: _conversion(node, tag, needing) for tag in tags}
        decided[node.id] = DeclaredOutputs(conversions, declared_by)
    return decided


def _nodes_requiring_types(nodes: Sequence[StreamNode]) -> set[int]:
    """Return the IDs of operators that require typed records or forward to one that does."""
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
    """Return the name of the operator that declared the type of unconverted input, or ""."""
    edge = node.in_edges[0]
    before = decided[edge.source.id]
    if before.conversions.get(edge.tag) is not Conversion.NONE:
        return ""
    return before.declared_by or edge.source.name


def _conversion(node: StreamNode, tag: str, needing: set[int]) -> Conversion:
    """Return the conversion that the most demanding consumer of an output requires."""
    spec = node.transformation.spec
    if node.is_source or isinstance(spec, MapBatchesSpec):
        # The records are not produced by a Python function, so nothing is known about them.
        return Conversion.ALWAYS
    edges = [edge for edge in node.out_edges if edge.tag == tag]
    is_alone = len(edges) == len(node.out_edges) == 1
    # In PyFlink this operator runs in Java, so its records are converted.
    leaves = isinstance(spec, TimestampsAndWatermarksSpec)
    if is_alone and not leaves and _feeds_next_function(edges[0]):
        return Conversion.NONE
    if any(edge.target.id in needing for edge in edges):
        return Conversion.ALWAYS
    return Conversion.WHERE_POSSIBLE


def _feeds_next_function(edge: StreamEdge) -> bool:
    """Return whether the edge leads to a function without explicit repartitioning or a union."""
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
