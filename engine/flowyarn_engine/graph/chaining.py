"""Operator chaining, which follows Flink's rules to group operators into tasks.

A chain is a tree of operators that call each other directly. Its head receives the task's inputs.
"""

from __future__ import annotations

import html

from msgspec import Struct, field

from flowyarn.datastream.transformations import ChainingStrategy, PartitionerKind
from flowyarn_engine.graph.stream_graph import StreamEdge, StreamGraph, StreamNode

#: The maximum depth of a chain. Chained operators call each other, so Python's stack limits the
#: depth. The stack has 1,000 frames by default, each operator uses a few, and user functions need
#: the rest.
CHAIN_DEPTH_MAX = 100

_CHAINS_DOWN = frozenset(
    {ChainingStrategy.ALWAYS, ChainingStrategy.HEAD, ChainingStrategy.HEAD_WITH_SOURCES}
)


class ChainedOperator(Struct, eq=False):
    """An operator in a chain.

    Attributes:
        parent: The index of the upstream operator in the chain, or -1 for the head.
        parent_tag: The parent's side output that this operator reads, or "" for the main output.
    """

    node: StreamNode
    parent: int
    parent_tag: str


class Chain(Struct, eq=False):
    """The operators that run in one task, with parents before their children."""

    operators: list[ChainedOperator]
    #: Edges that leave the chain, each with the index of the operator that emits to it.
    out_edges: list[tuple[int, StreamEdge]] = field(default_factory=list)

    @property
    def head(self) -> StreamNode:
        """The operator that receives the task's inputs."""
        return self.operators[0].node

    @property
    def name(self) -> str:
        """The name in Flink's format: `a -> b -> c`, or `a -> (b, c -> d)` for branches."""
        below = self.children()
        names = [operator.node.name for operator in self.operators]
        # Iterate in reverse order, because children follow their parents.
        for index in range(len(names) - 1, -1, -1):
            parts = [names[child] for child in below[index]]
            if len(parts) == 1:
                names[index] += f" -> {parts[0]}"
            elif parts:
                names[index] += f" -> ({', '.join(parts)})"
        return names[0]

    @property
    def description(self) -> str:
        """The chain as an indented tree, in the HTML format of Flink's job plan."""
        below = self.children()
        lines = []
        stack = [(0, 0)]
        while stack:
            index, depth = stack.pop()
            node = self.operators[index].node
            lead = "   " * (depth - 1) + "+- " if depth else ""
            text = html.escape(node.transformation.description or node.name, quote=False)
            lines.append(f"{lead}{text}<br/>")
            stack.extend((child, depth + 1) for child in reversed(below[index]))
        return "".join(lines)

    def children(self) -> list[list[int]]:
        """Return the indices of each operator's children in the chain."""
        below: list[list[int]] = [[] for _ in self.operators]
        for index, operator in enumerate(self.operators):
            if operator.parent >= 0:
                below[operator.parent].append(index)
        return below


def is_chainable(edge: StreamEdge, *, enabled: bool = True) -> bool:
    """Return whether the target of an edge can be chained to its source.

    Both operators must have the same parallelism and slot sharing group, and their chaining
    strategies must allow it. The edge must be FORWARD and the only input of its target.
    """
    source, target = edge.source, edge.target
    below = target.transformation.chaining
    return (
        enabled
        and len(target.in_edges) == 1
        and edge.partitioner.kind is PartitionerKind.FORWARD
        and source.parallelism == target.parallelism
        and source.slot_sharing_group == target.slot_sharing_group
        and source.transformation.chaining in _CHAINS_DOWN
        and (
            below is ChainingStrategy.ALWAYS
            or (below is ChainingStrategy.HEAD_WITH_SOURCES and source.is_source)
        )
    )


def build_chains(graph: StreamGraph) -> list[Chain]:
    """Return the chains of a graph in topological order.

    A chain that would be deeper than `CHAIN_DEPTH_MAX` is split.
    """
    enabled = graph.settings.chaining
    chains: list[Chain] = []
    place: dict[int, tuple[Chain, int]] = {}
    depths: dict[int, int] = {}
    for node in graph.nodes:
        edge = node.in_edges[0] if len(node.in_edges) == 1 else None
        above = depths[edge.source.id] if edge else 0
        if edge and above < CHAIN_DEPTH_MAX and is_chainable(edge, enabled=enabled):
            chain, parent = place[edge.source.id]
            place[node.id] = chain, len(chain.operators)
            chain.operators.append(ChainedOperator(node, parent, edge.tag))
            depths[node.id] = above + 1
        else:
            depths[node.id] = 1
            chain = Chain([ChainedOperator(node, -1, "")])
            chains.append(chain)
            place[node.id] = chain, 0
            for edge in node.in_edges:
                source, emitter = place[edge.source.id]
                source.out_edges.append((emitter, edge))
    return chains
