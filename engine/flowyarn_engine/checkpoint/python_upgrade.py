"""Restoring the SQL state that depends on lambdas after a change of the Python version.

A lambda has no name, so its bytecode is part of the digests that identify state. Another Python
version compiles the same lambda differently, so the saved digests cannot be recomputed. If the user
states that the queries are unchanged, each saved operator is paired with the job's operator at the
same position, and takes over the digests that depend on lambdas.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from copy import copy
from typing import TypeVar

from flowyarn_engine.checkpoint.metadata_pb2 import OperatorMetadata
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, OperatorDescriptor

_Operator = TypeVar("_Operator", OperatorMetadata, OperatorDescriptor)


def are_lambdas_recompiled(saved_version: str, graph: JobGraph) -> bool:
    """Return whether a job's queries have lambdas, and another Python wrote the saved state.

    Args:
        saved_version: The checkpoint's Python version, such as "3.11.2", or "" if it is unknown.
    """
    version = graph.environment.python_version or "{}.{}".format(*sys.version_info)
    is_same = saved_version.split(".")[:2] == version.split(".")
    return bool(graph.lambda_queries) and bool(saved_version) and not is_same


def with_current_digests(
    saved: Sequence[OperatorMetadata], graph: JobGraph
) -> list[OperatorMetadata]:
    """Return the saved operators with the digests that their unchanged queries have now.

    The digests that depend on no lambda remain, so other changes are still detected. All operators
    keep their inputs, so that the matching can verify the pairs.

    Args:
        saved: The checkpoint's operators, in topological order.
    """
    operators = [operator for vertex in graph.vertices for operator in vertex.operators]
    lambda_queries = set(graph.lambda_queries)
    positions: dict[object, int] = {}
    old_groups, new_groups = _by_position(saved, positions), _by_position(operators, positions)
    updated = {
        old.id: _updated(old, new, lambda_queries)
        for position, group in old_groups.items()
        if len(group) == len(new_groups[position])
        for old, new in zip(group, new_groups[position], strict=True)
    }
    return [updated.get(old.id, old) for old in saved]


def _by_position(
    operators: Iterable[_Operator], positions: dict[object, int]
) -> defaultdict[int, list[_Operator]]:
    """Group the SQL operators by their label, their sinks and the positions of their inputs.

    Args:
        positions: The number of each position so far, to which new positions are added.
    """
    groups: defaultdict[int, list[_Operator]] = defaultdict(list)
    numbers: dict[str, int] = {}
    for operator in operators:
        if operator.HasField("identity"):
            identity = operator.identity
            inputs = [(edge.index, numbers.get(edge.operator_id)) for edge in identity.inputs]
            position = identity.label, tuple(identity.sinks), tuple(inputs)
            numbers[operator.id] = positions.setdefault(position, len(positions))
            groups[numbers[operator.id]].append(operator)
    return groups


def _updated(
    old: OperatorMetadata, new: OperatorDescriptor, lambda_queries: set[str]
) -> OperatorMetadata:
    """Return a copy of `old` in which the digests that depend on lambdas are those of `new`."""
    result = copy(old)
    identity, current = result.identity, new.identity
    # The sinks of the queries with lambdas that the operator feeds, or that it writes as a sink.
    sinks = {query.sink for query in current.results if query.query in lambda_queries}
    if new.meaning_has_lambda:
        identity.meaning = current.meaning
    if new.filters_have_lambda or (sinks and current.is_sink):
        identity.filters = current.filters
        identity.left_filters[:] = current.left_filters
        identity.right_filters[:] = current.right_filters
        del identity.paths[:]
        identity.paths.extend(current.paths if identity.has_paths else ())
    if sinks:
        identity.outputs[:] = current.outputs
    if sinks and identity.has_paths:
        queries = [query for query in old.identity.results if query.sink not in sinks]
        queries += [query for query in current.results if query.sink in sinks]
        del identity.results[:]
        identity.results.extend(sorted(queries, key=lambda query: (query.sink, query.query)))
    return result
