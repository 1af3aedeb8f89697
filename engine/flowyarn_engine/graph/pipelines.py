"""Grouping of vertices into pipelines, whose tasks share a thread in each slot.

Separate threads keep a blocking function from stalling other branches. They are costly for
vectorized operators, because every Arrow call releases the GIL and then waits to acquire it again.
If many queries need a thread only for their sinks, those threads run one at a time
(`taskmanager/task/wakeup_queue.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from flowyarn.datastream.operator_specs import (
    BatchFunctionSpec,
    CalcSpec,
    DelayWatermarksSpec,
    DiscardSpec,
    OperatorSpec,
    PrintSpec,
    SinkSpec,
    SourceSpec,
    TimestampsAndWatermarksSpec,
)
from flowyarn.datastream.transformations import FieldKey, FieldSelector, PartitionerSpec
from flowyarn_engine.graph import job_graph_pb2 as pb
from flowyarn_engine.graph.chaining import Chain

#: With fewer threads, the wakeup queue would save too little CPU time to justify any delay.
QUEUED_PIPELINES_MIN: Final = 8


def number_pipelines(graph: pb.JobGraph, chains: Sequence[Chain]) -> None:
    """Set the pipeline of each vertex. `chains` has the order of the vertices.

    A vertex joins its producer's pipeline if it has exactly one producer and is that producer's
    only consumer. In streaming mode, a vectorized query operator with several producers also takes
    over each pipeline that cannot block and has no other consumer. Finally, the streaming pipelines
    of queries are merged into one, unless they can block or call user code.

    Query pipelines in which only a sink can block keep their threads. They use the wakeup queue if
    there are at least `QUEUED_PIPELINES_MIN` of them.
    """
    producers: dict[str, set[str]] = {vertex.id: set() for vertex in graph.vertices}
    consumers: dict[str, set[str]] = {vertex.id: set() for vertex in graph.vertices}
    for edge in graph.edges:
        producers[edge.target].add(edge.source)
        consumers[edge.source].add(edge.target)
    pipelines: dict[str, int] = {}
    blocking: set[int] = set()
    for number, (vertex, chain) in enumerate(zip(graph.vertices, chains, strict=True)):
        exclusive = {pipelines[key] for key in producers[vertex.id] if len(consumers[key]) == 1}
        pipelines[vertex.id] = number
        if len(producers[vertex.id]) == 1 and exclusive:
            (pipelines[vertex.id],) = exclusive
        elif isinstance(chain.head.transformation.spec, BatchFunctionSpec) and not graph.batch:
            merged = exclusive - blocking
            pipelines = {key: number if old in merged else old for key, old in pipelines.items()}
        if any(_may_block(operator.node.transformation.spec) for operator in chain.operators):
            blocking.add(pipelines[vertex.id])
    numbers = list(pipelines.values())
    queries = set() if graph.batch else _query_pipelines(numbers, chains)
    shared = queries - blocking
    queued = (queries & blocking) - _blocking_before_sinks(numbers, chains)
    for vertex, number in zip(graph.vertices, numbers, strict=True):
        vertex.pipeline = min(shared) if number in shared else number
        vertex.uses_wakeup_queue = number in queued and len(queued) >= QUEUED_PIPELINES_MIN


def _blocking_before_sinks(numbers: Sequence[int], chains: Sequence[Chain]) -> set[int]:
    """Return the pipelines in which an operator other than a `Sink` or `print` can block."""
    return {
        number
        for number, chain in zip(numbers, chains, strict=True)
        for operator in chain.operators
        if _may_block(spec := operator.node.transformation.spec)
        and not isinstance(spec, SinkSpec | PrintSpec)
    }


def _query_pipelines(numbers: Sequence[int], chains: Sequence[Chain]) -> set[int]:
    """Return the pipelines that have a query operator and no DataStream callbacks.

    A source without a query is excluded because its deserialization schema may be user code.
    """
    queries, excluded = set(), set()
    for number, chain in zip(numbers, chains, strict=True):
        specs = [operator.node.transformation.spec for operator in chain.operators]
        partitioners = [  # the key selector of a query operator is built in
            edge.partitioner
            for _, edge in chain.out_edges
            if not isinstance(edge.target.transformation.spec, BatchFunctionSpec)
        ]
        if any(isinstance(spec, CalcSpec | BatchFunctionSpec) for spec in specs):
            queries.add(number)
        if any(map(_has_watermark_callback, specs)) or any(map(_has_key_callback, partitioners)):
            excluded.add(number)
    return queries - excluded


def _has_watermark_callback(spec: OperatorSpec) -> bool:
    if not isinstance(spec, SourceSpec | TimestampsAndWatermarksSpec):
        return False
    strategy = spec.watermark_strategy if isinstance(spec, SourceSpec) else spec.strategy
    return strategy is not None and (
        (strategy.timestamp_assigner is not None and strategy.taken_field is None)
        or (strategy.generates_watermarks and strategy.max_out_of_orderness_ms is None)
    )


def _has_key_callback(spec: PartitionerSpec) -> bool:
    return spec.custom is not None or not isinstance(spec.key, FieldKey | FieldSelector | None)


def _may_block(spec: OperatorSpec) -> bool:
    """Return whether an operator may wait for an external system."""
    if isinstance(spec, DiscardSpec | DelayWatermarksSpec):
        return False
    if isinstance(spec, SourceSpec) and spec.source.may_block:
        return True
    if isinstance(spec, SourceSpec | TimestampsAndWatermarksSpec):
        strategy = spec.watermark_strategy if isinstance(spec, SourceSpec) else spec.strategy
        times = None if strategy is None else strategy.batch_times
        return times is not None and bool(times.functions)
    if isinstance(spec, CalcSpec):
        return bool(spec.calculation.functions)
    return not isinstance(spec, BatchFunctionSpec) or bool(spec.function.functions)
