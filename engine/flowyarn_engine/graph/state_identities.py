"""The identities of SQL operators, which combine an operator's meaning with its neighbors."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from msgspec import structs

from flowyarn.datastream.transformations import FilterPath, LambdaDigest, Transformation, walk
from flowyarn_engine.graph import job_graph_pb2 as pb
from flowyarn_engine.graph.job_graph_pb2 import QueryResult, StateIdentity, StateInput
from flowyarn_engine.graph.stream_graph import StreamGraph

#: The transformations that emit the results of queries, by their IDs.
_Queries = dict[int, Transformation]


def state_identities(graph: StreamGraph, ids: Mapping[int, str]) -> dict[int, StateIdentity]:
    """Return the identity of each node that has a `StateMeaning`, by node ID."""
    if not any(node.transformation.state_meaning for node in graph.nodes):
        return {}
    steps = walk(list(graph.pipeline.sinks))
    sinks, outputs = _downstream(steps)
    written = _upstream_queries(steps)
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
        if (meaning is None or meaning.is_transient) and not node.is_source:
            origins[node.id] = list(dict.fromkeys([origin.operator_id for origin in inputs]))
        else:
            origins[node.id] = [ids[node.id]]
        if meaning is not None:
            is_sink = meaning.sink is not None
            queries = (written if is_sink else outputs)[node.id].values()
            paths = [path for query in queries for path in query.query_paths] if is_sink else ()
            identities[node.id] = StateIdentity(
                meaning=meaning.digest,
                label=meaning.label,
                filters=meaning.filters,
                sinks=sorted(sinks[node.id]),
                outputs=sorted(_digests(outputs[node.id].values())),
                inputs=inputs,
                is_sink=is_sink,
                left_filters=meaning.left_filters,
                right_filters=meaning.right_filters,
                has_paths=True,
                paths=_messages(paths or meaning.paths),
                results=_results(queries, sinks),
                emits_updates=meaning.emits_updates,
                needs_history=meaning.needs_history,
                is_transient=meaning.is_transient,
            )
    return identities


def lambda_queries(graph: StreamGraph) -> list[str]:
    """Return the digests of the queries that depend on the bytecode of a lambda."""
    return [
        step.query_digest
        for step in walk(list(graph.pipeline.sinks))
        if step.query_digest and has_lambda(step.query_digest, step.query_paths)
    ]


def has_lambda(digest: str, paths: Iterable[FilterPath]) -> bool:
    """Return whether a digest or any of the paths depends on the bytecode of a lambda."""
    parts = [part for path in paths for part in (path.origin, path.columns, *path.filters)]
    return any(isinstance(part, LambdaDigest) for part in (digest, *parts))


def _downstream(steps: Sequence[Transformation]) -> tuple[dict[int, set[str]], dict[int, _Queries]]:
    """Return the sinks and the queries downstream of each transformation, by its ID."""
    sinks: defaultdict[int, set[str]] = defaultdict(set)
    outputs: defaultdict[int, _Queries] = defaultdict(dict)
    for step in reversed(steps):
        if step.state_meaning is None and step.uid is not None:
            sinks[step.id].add(step.uid)
        elif step.state_meaning is not None and step.state_meaning.sink is not None:
            sinks[step.id] = {step.state_meaning.sink}
        if step.query_digest is not None:
            outputs[step.id][step.id] = step
        for upstream in step.inputs:
            sinks[upstream.id] |= sinks[step.id]
            outputs[upstream.id] |= outputs[step.id]
    return sinks, outputs


def _upstream_queries(steps: Sequence[Transformation]) -> dict[int, _Queries]:
    """Return the nearest queries upstream of each transformation, by its ID."""
    queries: dict[int, _Queries] = {}
    for step in steps:
        upstream = {key: query for part in step.inputs for key, query in queries[part.id].items()}
        queries[step.id] = upstream if step.query_digest is None else {step.id: step}
    return queries


def _digests(queries: Iterable[Transformation]) -> set[str]:
    return {str(key) for query in queries for key in (query.query_digest, *query.old_query_digests)}


def _results(queries: Iterable[Transformation], sinks: Mapping[int, set[str]]) -> list[QueryResult]:
    results = [
        QueryResult(query=query.query_digest, sink=sink, paths=_result_messages(query.query_paths))
        for query in queries
        for sink in sinks[query.id] or [""]
    ]
    return sorted(results, key=lambda result: (result.sink, result.query))


def _result_messages(paths: Sequence[FilterPath]) -> list[pb.FilterPath]:
    """Return each path twice, the second time with an origin that includes the selected columns.

    The first reveals a changed filter even if the columns have changed too. The second reveals that
    branches with one origin have exchanged their filters.
    """
    by_columns = [structs.replace(path, origin=path.origin + path.columns) for path in paths]
    return _messages([*paths, *by_columns])


def _messages(paths: Iterable[FilterPath]) -> list[pb.FilterPath]:
    return [
        pb.FilterPath(
            origin=path.origin, filters=_digest(path.filters), is_updating=path.is_updating
        )
        for path in paths
    ]


def _digest(filters: frozenset[str]) -> str:
    return hashlib.sha256("".join(sorted(filters)).encode()).hexdigest()[:32] if filters else ""
