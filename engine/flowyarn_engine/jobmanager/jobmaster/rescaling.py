"""Rescaling of a running job: tracks the request and selects the vertices to rescale.

Rescaling does not rerun the user's program, so any parallelism that the program set explicitly
still applies. A vertex is not rescaled if one of its operators has an explicit parallelism.
Vertices connected to such a vertex by forward edges are not rescaled either.
"""

from __future__ import annotations

from typing import Final

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.messages import Savepoint, SavepointEnded
from flowyarn_engine.graph.job_graph_pb2 import FORWARD, JobGraph
from flowyarn_engine.jobmanager.jobmaster.scheduler import required_slots

#: The error class that marks a rescaling among a job's restart causes.
RESCALING: Final = "Rescaling"

#: Maps each vertex ID to its parallelism.
Shape = dict[str, int]


class Rescaling:
    """The state of a rescaling, from the request until all tasks run with the new parallelism.

    Attributes:
        pending_request: The pending request, or None if there is none or it has been answered.
        former: The parallelism to roll back to if the rescaled job fails to start.
        next: The parallelism to apply at the next restart, or None for no change.
    """

    def __init__(self, graph: JobGraph) -> None:
        self.pending_request: Savepoint | None = None
        self.former: Shape | None = None
        self.next: Shape | None = None
        self._graph = graph

    def request(self, request: Savepoint, free_slots: int | None) -> str:
        """Accept a rescaling request and return "", or return the reason for rejecting it.

        Args:
            request: The savepoint request that specifies the new parallelism.
            free_slots: The number of slots available in addition to the job's own, or None if more
                slots can be acquired on demand.
        """
        if self.pending_request is not None:
            return "the job is already being rescaled"
        try:
            shape = rescaled(self._graph, request.parallelism)
        except StateError as error:
            return str(error)
        extra_slots = _additional_slots(self._graph, shape)
        if free_slots is not None and extra_slots > free_slots:
            return f"not enough slots: {extra_slots} more needed, {free_slots} free"
        self.pending_request = request
        return ""

    def change(self, parallelism: int) -> None:
        """Apply `parallelism` at the next restart, and save the current values for a rollback."""
        self.former = shape_of(self._graph)
        self.next = rescaled(self._graph, parallelism)

    def roll_back(self) -> None:
        """Restore the old parallelism at the next restart, after the rescaled job failed to
        start.
        """
        self.next = self.former

    def ended(self, failure_reason: str = "") -> SavepointEnded | None:
        """End the rescaling and return the response to the pending request, if any.

        A non-empty `failure_reason` means that the rescaling failed.
        """
        request, self.pending_request, self.former = self.pending_request, None, None
        return SavepointEnded(request, failure_reason) if request is not None else None


def shape_of(graph: JobGraph) -> Shape:
    """Return the current parallelism of each vertex."""
    return {vertex.id: vertex.parallelism for vertex in graph.vertices}


def rescaled(graph: JobGraph, parallelism: int) -> Shape:
    """Return the parallelism that each vertex would have after rescaling to `parallelism`.

    Raises:
        StateError: If nothing would change, or a vertex has too few key groups.
    """
    fixed = _fixed(graph)
    shape = _shape(graph, fixed, parallelism)
    for vertex in graph.vertices:
        if shape[vertex.id] > max(vertex.max_parallelism, vertex.parallelism):
            raise StateError(
                f"{vertex.name} has {vertex.max_parallelism} key groups, which allow at most "
                f"{vertex.max_parallelism} subtasks",
                hint="this is the max parallelism, which cannot change once the job has state",
            )
    if len(fixed) == len(graph.vertices):
        raise StateError(
            "the program sets the parallelism of all its operators",
            detail="operators chained to an operator with an explicit parallelism also keep "
            "their parallelism",
            hint="stop the job, and run the program from the savepoint with a different "
            "parallelism",
        )
    if shape == shape_of(graph):
        raise StateError(f"the job already has parallelism {parallelism}")
    return shape


def additional_slots(graph: JobGraph, parallelism: int) -> int:
    """Return the number of additional slots needed to rescale the job to `parallelism`.

    Return 0 if the job cannot be rescaled to that parallelism.
    """
    try:
        return _additional_slots(graph, rescaled(graph, parallelism))
    except StateError:
        return 0


def _additional_slots(graph: JobGraph, shape: Shape) -> int:
    return len(required_slots(graph, shape)) - len(required_slots(graph))


def parallelism_of(graph: JobGraph) -> int:
    """Return the highest parallelism among the rescalable vertices, or 0 if there are none."""
    fixed = _fixed(graph)
    return max(
        [vertex.parallelism for vertex in graph.vertices if vertex.id not in fixed], default=0
    )


def parallelism_for(graph: JobGraph, slots: int | None) -> int:
    """Return the highest parallelism that the slots and key groups allow, or 0 if none fits.

    Args:
        graph: The job graph.
        slots: The number of slots that the job can use, or None for no limit.
    """
    fixed = _fixed(graph)
    rescalable = [vertex for vertex in graph.vertices if vertex.id not in fixed]
    limit = min(
        [max(vertex.max_parallelism, vertex.parallelism) for vertex in rescalable], default=0
    )
    if slots is None:
        return limit
    for parallelism in range(min(limit, slots), 0, -1):
        if len(required_slots(graph, _shape(graph, fixed, parallelism))) <= slots:
            return parallelism
    return 0


def _shape(graph: JobGraph, fixed: set[str], parallelism: int) -> Shape:
    return {
        vertex.id: vertex.parallelism if vertex.id in fixed else parallelism
        for vertex in graph.vertices
    }


def _fixed(graph: JobGraph) -> set[str]:
    fixed = {vertex.id for vertex in graph.vertices if vertex.parallelism_set}
    joined = [{edge.source, edge.target} for edge in graph.edges if edge.partitioner == FORWARD]
    while touched := [pair for pair in joined if pair & fixed and not pair <= fixed]:
        fixed.update(*touched)
    return fixed
