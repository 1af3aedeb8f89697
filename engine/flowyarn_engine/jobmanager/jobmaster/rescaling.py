"""Another parallelism for a job that runs: which of its vertices take it, and who wants it.

The program does not run again, so what it has said stays: a vertex keeps its parallelism if one of
its operators was given it, and so do those that are joined to it one to one.
"""

from __future__ import annotations

from typing import Final

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.messages import Savepoint, SavepointEnded
from flowyarn_engine.graph.job_graph_pb2 import FORWARD, JobGraph
from flowyarn_engine.jobmanager.jobmaster.scheduler import required_slots

#: The "error class" in a job's history of a restart that changes its parallelism.
RESCALING: Final = "Rescaling"

#: Vertex id -> its parallelism.
Shape = dict[str, int]


class Rescaling:
    """A job's change to another parallelism: from the wish until all tasks run with it.

    Attributes:
        wish: who wants it; None: nobody, or he has his answer.
        former: what the job goes back to if it does not start with another one.
        next: what it restarts with; None: as it is.
    """

    def __init__(self, graph: JobGraph) -> None:
        self.wish: Savepoint | None = None
        self.former: Shape | None = None
        self.next: Shape | None = None
        self._graph = graph

    def ask(self, wish: Savepoint, free_slots: int | None) -> str:
        """Take a wish; gives why the job cannot have it, "" if it can.

        Args:
            wish: for that parallelism.
            free_slots: how many slots the job could have beside its own; None: more would come.
        """
        if self.wish is not None:
            return "its parallelism is being changed"
        try:
            shape = rescaled(self._graph, wish.parallelism)
        except StateError as error:
            return str(error)
        more = _slots_more(self._graph, shape)
        if free_slots is not None and more > free_slots:
            return f"more slots are needed: {more}, and free are {free_slots}"
        self.wish = wish
        return ""

    def change(self, parallelism: int) -> None:
        """The job restarts, and gets it."""
        self.former = shape_of(self._graph)
        self.next = rescaled(self._graph, parallelism)

    def go_back(self) -> None:
        """The job does not start with it: it restarts as it was."""
        self.next = self.former

    def ended(self, why_not: str = "") -> SavepointEnded | None:
        """The change is done, or off; gives the answer, if somebody waits for one."""
        wish, self.wish, self.former = self.wish, None, None
        return SavepointEnded(wish, why_not) if wish is not None else None


def shape_of(graph: JobGraph) -> Shape:
    """The parallelism that a job's vertices have."""
    return {vertex.id: vertex.parallelism for vertex in graph.vertices}


def rescaled(graph: JobGraph, parallelism: int) -> Shape:
    """What a job's vertices would have with another parallelism.

    Raises:
        StateError: nothing would change, or a vertex has fewer key groups.
    """
    fixed = _fixed(graph)
    shape = _shape(graph, fixed, parallelism)
    for vertex in graph.vertices:
        if shape[vertex.id] > max(vertex.max_parallelism, vertex.parallelism):
            raise StateError(
                f"{vertex.name} has {vertex.max_parallelism} key groups, and so "
                f"{vertex.max_parallelism} subtasks at most",
                hint="that is its max parallelism, which state keeps for ever",
            )
    if len(fixed) == len(graph.vertices):
        raise StateError(
            "the program sets the parallelism of all its operators",
            detail="operators that run in one task with such a one keep it too",
            hint="stop the job, and start the program from the savepoint with another parallelism",
        )
    if shape == shape_of(graph):
        raise StateError(f"the job has parallelism {parallelism} already")
    return shape


def slots_more(graph: JobGraph, parallelism: int) -> int:
    """How many slots a job needs more with another parallelism; 0 if it cannot have that."""
    try:
        return _slots_more(graph, rescaled(graph, parallelism))
    except StateError:
        return 0


def _slots_more(graph: JobGraph, shape: Shape) -> int:
    return len(required_slots(graph, shape)) - len(required_slots(graph))


def parallelism_of(graph: JobGraph) -> int:
    """The parallelism of the vertices that can have another one; 0 if there are none."""
    fixed = _fixed(graph)
    return max(
        [vertex.parallelism for vertex in graph.vertices if vertex.id not in fixed], default=0
    )


def parallelism_for(graph: JobGraph, slots: int | None) -> int:
    """The greatest parallelism for which there are slots and key groups; 0 if there is none.

    slots: that the job can have; None: as many as it likes.
    """
    fixed = _fixed(graph)
    free = [vertex for vertex in graph.vertices if vertex.id not in fixed]
    most = min([max(one.max_parallelism, one.parallelism) for one in free], default=0)
    if slots is None:
        return most
    for parallelism in range(min(most, slots), 0, -1):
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
