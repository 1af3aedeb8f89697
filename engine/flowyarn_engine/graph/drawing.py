"""Text rendering of a job's plan for `flow info`.

(1) Source: sensors -> Parse            x 2
 |
 +--HASH--> (2) Max -> Sink: Print      x 2
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from flowyarn_engine.graph.chaining import Chain, build_chains

if TYPE_CHECKING:
    from flowyarn_engine.graph.stream_graph import StreamEdge, StreamGraph


def draw(graph: StreamGraph) -> str:
    """Render the plan with one line per task, showing its parallelism as `x N`.

    Arrows are labeled with Flink's ship strategy. A task with several inputs is drawn below the
    first of them, and the other inputs refer to it by number.
    """
    drawing = _Drawing(build_chains(graph))
    return drawing.text()


class _Drawing:
    def __init__(self, chains: list[Chain]) -> None:
        self._chains = chains
        self._by_head = {chain.head.id: chain for chain in chains}
        self._numbers: dict[int, int] = {}
        self._lines: list[tuple[str, str]] = []

    def text(self) -> str:
        """Return the complete drawing, with the parallelism values aligned in a column."""
        for chain in self._chains:
            if chain.head.is_source:
                if self._lines:
                    self._lines.append(("", ""))
                self._task(chain, "", "")
        width = max(len(left) for left, _ in self._lines)
        return "\n".join(f"{left:<{width}}  {right}".rstrip() for left, right in self._lines)

    def _task(self, chain: Chain, lead: str, indent: str) -> None:
        """Draw a chain after `lead`, then its consumers on lines prefixed with `indent`."""
        number = self._numbers[chain.head.id] = len(self._numbers) + 1
        title = f"({number}) {chain.name}"
        self._lines.append((lead + title, f"x {chain.head.parallelism}"))
        edges = [edge for _, edge in chain.out_edges]
        for position, edge in enumerate(edges):
            last = position == len(edges) - 1
            self._arrow(edge, indent, last)

    def _arrow(self, edge: StreamEdge, indent: str, last: bool) -> None:
        label = edge.partitioner.kind.value + (f" [{edge.tag}]" if edge.tag else "")
        lead = f"{indent} +--{label}--> "
        target = self._by_head[edge.target.id]
        if (number := self._numbers.get(target.head.id)) is not None:
            self._lines.append((f"{lead}({number}) above", ""))
            return
        self._task(target, lead, indent + (" " if last else " |") + "      ")
