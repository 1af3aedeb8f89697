"""The identities of SQL operators, which combine an operator's meaning with its neighbors."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from flowyarn.datastream.transformations import walk
from flowyarn_engine.graph.job_graph_pb2 import StateIdentity, StateInput
from flowyarn_engine.graph.stream_graph import StreamGraph


def state_identities(graph: StreamGraph, ids: Mapping[int, str]) -> dict[int, StateIdentity]:
    """Return the identity of each node that has a `StateMeaning`, by node ID."""
    if not any(node.transformation.state_meaning for node in graph.nodes):
        return {}
    sinks, outputs = _downstream(graph)
    identities: dict[int, StateIdentity] = {}
    # Node ID -> the nearest operators, itself included, that have an identity or are sources.
    origins: dict[int, list[str]] = {}
    for node in graph.nodes:
        inputs = [
            StateInput(index=edge.input_index, operator_id=origin)
            for edge in node.in_edges
            for origin in origins[edge.source.id]
        ]
        meaning = node.transformation.state_meaning
        if meaning is None and not node.is_source:
            origins[node.id] = list(dict.fromkeys([origin.operator_id for origin in inputs]))
            continue
        origins[node.id] = [ids[node.id]]
        if meaning is not None:
            identities[node.id] = StateIdentity(
                meaning=meaning.digest,
                label=meaning.label,
                filters=meaning.filters,
                sinks=sorted(sinks[node.id]),
                outputs=sorted(outputs[node.id]),
                inputs=inputs,
                is_sink=meaning.sink is not None,
                left_filters=meaning.left_filters,
                right_filters=meaning.right_filters,
            )
    return identities


def _downstream(graph: StreamGraph) -> tuple[dict[int, set[str]], dict[int, set[str]]]:
    """Return the sinks and the query digests downstream of each transformation, by its ID."""
    sinks: defaultdict[int, set[str]] = defaultdict(set)
    outputs: defaultdict[int, set[str]] = defaultdict(set)
    for step in reversed(walk(list(graph.pipeline.sinks))):
        if step.state_meaning is None and step.uid is not None:
            sinks[step.id].add(step.uid)
        elif step.state_meaning is not None and step.state_meaning.sink is not None:
            sinks[step.id] = {step.state_meaning.sink}
        if step.query_digest is not None:
            outputs[step.id].add(step.query_digest)
        for upstream in step.inputs:
            sinks[upstream.id] |= sinks[step.id]
            outputs[upstream.id] |= outputs[step.id]
    return sinks, outputs
