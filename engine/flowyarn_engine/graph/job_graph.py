"""JobGraph construction, which turns chains into vertices and user objects into blobs.

The result is a plain protobuf message and a set of opaque blobs, identified by SHA-256 digest.
Components that forward the graph never deserialize the blobs.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field

from flowyarn.datastream.fragments import FragmentSpec
from flowyarn.datastream.functions import CheckpointedFunction
from flowyarn.datastream.operator_specs import (
    CollectSpec,
    LegacySinkSpec,
    LegacySourceSpec,
    OperatorBlob,
    OperatorSpec,
    SinkSpec,
    SourceSpec,
)
from flowyarn.datastream.transformations import (
    LambdaDigest,
    OperatorTransformation,
    PartitionerKind,
    SideOutputTransformation,
    Transformation,
    is_bounded,
)
from flowyarn.errors import FlowyarnError, ProgramError
from flowyarn_engine.functions.properties import facts_of
from flowyarn_engine.graph import job_graph_pb2 as pb
from flowyarn_engine.graph.chaining import Chain, build_chains
from flowyarn_engine.graph.declared_types import (
    DeclaredOutputs,
    check_types_known,
    declared_outputs,
)
from flowyarn_engine.graph.operator_ids import operator_ids
from flowyarn_engine.graph.pipelines import number_pipelines
from flowyarn_engine.graph.plan import job_plan
from flowyarn_engine.graph.resnapshot import mirror_specs
from flowyarn_engine.graph.source_groups import grouped_specs
from flowyarn_engine.graph.state_identities import has_lambda, lambda_queries, state_identities

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn_engine.graph.stream_graph import StreamEdge, StreamGraph, StreamNode

FORMAT_VERSION = 1
_INPUT_BYTES_MAX = 2**63 - 1


class BuiltJob(Struct, frozen=True, kw_only=True):
    """A job that is ready to be submitted.

    Attributes:
        graph: The job graph for the JobManager.
        blobs: The content of every blob that the graph references, by hex SHA-256 digest.
        collect_ids: The operator ID of every sink that sends records to the client
            (`JobClient.collect`), by transformation ID.
    """

    graph: pb.JobGraph
    blobs: dict[str, bytes]
    collect_ids: dict[int, str]


def build_job_graph(
    stream_graph: StreamGraph,
    *,
    environment: pb.Environment | None = None,
    job_id: str,
    blobs: Mapping[str, bytes] | None = None,
) -> BuiltJob:
    """Chain the operators, assign their IDs, and serialize their functions and types.

    Args:
        stream_graph: The stream graph of the job.
        environment: The job's Python environment, whose files are in `blobs`.
        job_id: The job ID, as 32 hex digits.
        blobs: Additional blobs to ship with the job, by digest.

    Raises:
        SerializationError: If a user function or object cannot be serialized.
        ProgramError: If two operators have the same uid, two sinks have the same target, or an
            operator lacks a uid or type that the configuration requires.
    """
    builder = _Builder(stream_graph, job_id, environment, dict(blobs or {}))
    return builder.build()


class _Builder(Struct, dict=True):
    stream_graph: StreamGraph
    job_id: str
    environment: pb.Environment | None
    blobs: dict[str, bytes]
    collect_ids: dict[int, str] = field(default_factory=dict)
    _type_blobs: dict[int, str] = field(default_factory=dict)
    _declared: dict[int, DeclaredOutputs] = field(default_factory=dict)
    _pickles: dict[str, bytes] = field(default_factory=dict)
    _replaced_specs: dict[int, OperatorSpec] = field(default_factory=dict)

    def build(self) -> BuiltJob:
        from flowyarn.system.cloudpickle_io import class_index

        graph = pb.JobGraph(
            format_version=FORMAT_VERSION,
            job_id=self.job_id,
            name=self.stream_graph.name,
            batch=self.stream_graph.settings.runtime_mode == "BATCH",
            configuration=dict(self.stream_graph.configuration),
            coordinator_libraries_mib=_coordinator_libraries_mib(self.stream_graph),
            auto_parallelism=self.stream_graph.settings.auto_parallelism,
            lambda_queries=lambda_queries(self.stream_graph),
        )
        if graph.batch:
            graph.pipelined_reason = _pipelined_reason(self.stream_graph.nodes)
        if self.environment is not None:
            graph.environment.CopyFrom(self.environment)
        _check_targets(self.stream_graph.nodes)
        chains = build_chains(self.stream_graph)
        ids = operator_ids(self.stream_graph)
        self._replaced_specs = mirror_specs(self.stream_graph, ids)
        self._replaced_specs |= grouped_specs(self.stream_graph, ids, self._replaced_specs)
        self._declared = declared_outputs(self.stream_graph.nodes)
        if not self.stream_graph.settings.generic_types:
            check_types_known(self.stream_graph.nodes)
        identities = state_identities(self.stream_graph, ids)
        for chain in chains:
            graph.vertices.append(self._vertex(chain, ids, identities))
        self._add_edges(graph, chains, ids)
        # Record which blob contains each class that was pickled by value. Restored state may hold
        # instances of such a class even if the operator's own functions do not refer to it.
        graph.environment.classes.update(class_index(self._pickles))
        number_pipelines(graph, chains)
        plan = job_plan(self.job_id, graph.name, graph.batch, chains, ids)
        graph.plan_json = json.dumps(plan)
        graph.blobs.extend(sorted(self.blobs))
        return BuiltJob(graph=graph, blobs=self.blobs, collect_ids=self.collect_ids)

    def _vertex(
        self, chain: Chain, ids: Mapping[int, str], identities: Mapping[int, pb.StateIdentity]
    ) -> pb.JobVertex:
        head = chain.head
        vertex = pb.JobVertex(
            id=ids[head.id],
            name=chain.name,
            parallelism=head.parallelism,
            parallelism_set=any(operator.node.parallelism_set for operator in chain.operators),
            max_parallelism=_max_parallelism(chain),
            max_parallelism_set=head.max_parallelism is not None,
            slot_sharing_group=head.slot_sharing_group,
            is_source=head.is_source,
            is_sink=any(operator.node.is_sink for operator in chain.operators),
        )
        if self.stream_graph.settings.auto_parallelism and not vertex.parallelism_set:
            _estimate_input(vertex, head.transformation.spec)
        for operator in chain.operators:
            node, transformation = operator.node, operator.node.transformation
            meaning = transformation.state_meaning
            vertex.operators.add(
                id=ids[node.id],
                uid=transformation.uid or "",
                name=node.name,
                kind=type(transformation.spec).__name__,
                blob=self._add_blob(self._operator_blob(node), _describe_operator(node)),
                parent=operator.parent,
                parent_tag=operator.parent_tag,
                has_coordinator=_has_coordinator(transformation.spec),
                description=transformation.description or "",
                identity=identities.get(node.id),
                meaning_has_lambda=isinstance(meaning and meaning.digest, LambdaDigest),
                filters_have_lambda=bool(meaning and has_lambda(meaning.filters, meaning.paths)),
                writes_directly=_writes_directly(transformation.spec),
            )
            if isinstance(transformation.spec, CollectSpec):
                self.collect_ids[node.id] = ids[node.id]
        return vertex

    def _operator_blob(self, node: StreamNode) -> OperatorBlob:
        transformation, declared = node.transformation, self._declared[node.id]
        bounded = True
        if isinstance(transformation.spec, SinkSpec):
            transformation.spec.sink.check_job(self.stream_graph.configuration)
            bounded = is_bounded(
                [transformation],
                check_source_functions=not transformation.spec.sink.supports_auto_commit,
            )
        return OperatorBlob(
            spec=self._replaced_specs.get(node.id, transformation.spec),
            keys=transformation.keys,
            key_types=transformation.key_types,
            input_types=tuple(_type_of(upstream) for upstream in transformation.inputs),
            output_type=transformation.output_type,
            conversions=declared.conversions,
            declared_by=declared.declared_by,
            side_output_types=dict(node.side_output_types),
            bounded=bounded,
            job_bounded=self._is_bounded,
            job_rewinds=self._rewinds,
            exclusive_inputs=_exclusive_inputs(node),
            facts=facts_of(
                transformation.spec, transformation.keys, self.stream_graph.configuration
            ),
        )

    @cached_property
    def _is_bounded(self) -> bool:
        return is_bounded([node.transformation for node in self.stream_graph.nodes])

    @cached_property
    def _rewinds(self) -> bool:
        specs = [node.transformation.spec for node in self.stream_graph.nodes]
        functions = [spec.function for spec in specs if isinstance(spec, LegacySourceSpec)]
        return all(isinstance(function, CheckpointedFunction) for function in functions)

    def _add_edges(self, graph: pb.JobGraph, chains: list[Chain], ids: Mapping[int, str]) -> None:
        """Add the edges between operator chains, preserving the order of each chain's inputs."""
        emitters = {edge: (chain, index) for chain in chains for index, edge in chain.out_edges}
        for target in chains:
            for edge in target.head.in_edges:
                source, emitter = emitters[edge]
                graph.edges.add(
                    index=len(graph.edges),
                    source=ids[source.head.id],
                    source_operator=emitter,
                    source_tag=edge.tag,
                    target=ids[target.head.id],
                    target_input=edge.input_index,
                    partitioner=pb.Partitioner.Value(edge.partitioner.kind.value),
                    partitioner_blob=self._partitioner_blob(edge),
                    type_blob=self._type_blob(edge),
                    buffer_timeout_ms=edge.source.buffer_timeout_ms,
                )

    def _partitioner_blob(self, edge: StreamEdge) -> str:
        if edge.partitioner.kind not in (PartitionerKind.HASH, PartitionerKind.CUSTOM):
            return ""
        description = (
            f'the key or partitioner between "{edge.source.name}" and "{edge.target.name}"'
        )
        return self._add_blob(edge.partitioner, description)

    def _type_blob(self, edge: StreamEdge) -> str:
        node = edge.source
        type_info = (
            node.side_output_types.get(edge.tag) if edge.tag else node.transformation.output_type
        )
        if type_info is None:
            return ""
        if id(type_info) not in self._type_blobs:
            description = f'the output type of "{node.name}"'
            self._type_blobs[id(type_info)] = self._add_blob(type_info, description)
        return self._type_blobs[id(type_info)]

    def _add_blob(self, value: Any, description: str) -> str:
        from flowyarn.system.cloudpickle_io import dumps
        from flowyarn.system.session_modules import visible

        with visible(self.stream_graph.pipeline.modules):
            data = dumps(value, description)
        digest = hashlib.sha256(data).hexdigest()
        self.blobs[digest] = self._pickles[digest] = data
        return digest


def _exclusive_inputs(node: StreamNode) -> frozenset[int]:
    """Return the inputs of a fragment on which backpressure stalls no other part of the job."""
    if not isinstance(node.transformation.spec, FragmentSpec):
        return frozenset()
    exclusive = set()
    for index in range(len(node.transformation.inputs)):
        unvisited = [edge for edge in node.in_edges if edge.input_index == index]
        edges, upstream = set(unvisited), set()
        while unvisited:
            source = unvisited.pop().source
            if source not in upstream:
                upstream.add(source)
                edges.update(source.in_edges)
                unvisited.extend(source.in_edges)
        if all(edges.issuperset(source.out_edges) for source in upstream):
            exclusive.add(index)
    return frozenset(exclusive)


def _type_of(transformation: Transformation) -> TypeInformation | None:
    """Return a stream's record type.

    A virtual transformation, such as a partitioning or union, may have no type of its own. In that
    case, return the type of its first input.
    """
    while transformation.output_type is None and not isinstance(
        transformation, OperatorTransformation | SideOutputTransformation
    ):
        transformation = transformation.inputs[0]
    return transformation.output_type


def _describe_operator(node: StreamNode) -> str:
    return f'operator "{node.name}"'


def _has_coordinator(spec: OperatorSpec) -> bool:
    """Return whether the operator needs a split enumerator or a two-phase sink's committer."""
    return isinstance(spec, SourceSpec) or (isinstance(spec, SinkSpec) and spec.sink.two_phase)


def _writes_directly(spec: OperatorSpec) -> bool:
    """Return whether the operator is a sink in which a repeated task would leave duplicates."""
    if isinstance(spec, SinkSpec):
        return not (spec.sink.two_phase or spec.sink.is_idempotent)
    return isinstance(spec, LegacySinkSpec)


def _pipelined_reason(nodes: Iterable[StreamNode]) -> str:
    """Return why a source or sink keeps a batch job from running in stages, or ""."""
    for node in nodes:
        spec = node.transformation.spec
        if isinstance(spec, SourceSpec | SinkSpec):
            connector = spec.source if isinstance(spec, SourceSpec) else spec.sink
            if connector.pipelining_reason:
                return f'"{node.name}" requires pipelined execution: {connector.pipelining_reason}'
    return ""


def _estimate_input(vertex: pb.JobVertex, head: OperatorSpec) -> None:
    """Set the input size of a source vertex, if the source knows it."""
    # The client may lack access to the input. If the job does too, its enumerator reports that.
    with suppress(FlowyarnError):
        if isinstance(head, SourceSpec) and (size := head.source.estimate_bytes()) is not None:
            vertex.input_bytes = min(size, _INPUT_BYTES_MAX)


def _coordinator_libraries_mib(graph: StreamGraph) -> int:
    """Return the size of the coordinators' libraries, which their process loads once."""
    libraries: dict[str, int] = {}
    for spec in [node.transformation.spec for node in graph.nodes]:
        if isinstance(spec, SourceSpec):
            libraries.update(spec.source.coordinator_libraries)
        elif isinstance(spec, SinkSpec):
            libraries.update(spec.sink.coordinator_libraries)
    return sum(libraries.values())


def _max_parallelism(chain: Chain) -> int:
    head = chain.head
    if head.max_parallelism is not None:
        return head.max_parallelism
    from flowyarn_engine.keys.groups import default_max_parallelism

    return default_max_parallelism(head.parallelism)


def _check_targets(nodes: Iterable[StreamNode]) -> None:
    """Reject sinks that share a target and would overwrite each other's output."""
    holders: dict[str, StreamNode] = {}
    for node in nodes:
        spec = node.transformation.spec
        if isinstance(spec, SinkSpec) and spec.sink.target is not None:
            other = holders.setdefault(spec.sink.target, node)
            if other is not node:
                raise ProgramError(
                    f"two sinks write to {spec.sink.target}",
                    detail=f'"{other.name}" and "{node.name}"',
                    hint="use a separate path for each sink, or combine the streams with "
                    "a.union(b)",
                )
