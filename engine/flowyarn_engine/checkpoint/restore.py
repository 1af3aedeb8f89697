"""Validation of a checkpoint against a job graph, and the initial state of each task."""

from __future__ import annotations

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.metadata_pb2 import (
    KEYED,
    CheckpointMetadata,
    OperatorMetadata,
)
from flowyarn_engine.checkpoint.state_assignment import TaskStateAssignment, place
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, JobVertex, OperatorDescriptor


class Restore:
    """The assignment of a checkpoint's state to the subtasks of a job.

    Args:
        metadata: The checkpoint's metadata.
        directory: The checkpoint's directory.
        graph: The job graph. Vertices without an explicit max parallelism are updated to the max
            parallelism of their keyed state.

    Attributes:
        operators: The operators in the checkpoint whose state the job restores, by ID.

    Raises:
        StateError: If some state would be lost or cannot be redistributed.
    """

    def __init__(self, metadata: CheckpointMetadata, directory: str, graph: JobGraph) -> None:
        self._checkpoint_id = metadata.checkpoint_id
        self._directory = directory
        self._placements: dict[str, list[TaskStateAssignment]] = {}
        matched = self.operators = _match_operators(metadata, graph)
        for vertex in graph.vertices:
            for descriptor in vertex.operators:
                operator = matched.get(descriptor.id)
                if operator is not None:
                    _fit_key_groups(operator, descriptor, vertex)
                    self._placements[descriptor.id] = place(operator, vertex.parallelism)
        #: Whether any operator's parallelism differs from its parallelism in the checkpoint. After
        #: rescaling, a task may receive input from producers that it was not connected to before.
        self._rescaled = any(
            chained.id in matched and matched[chained.id].parallelism != vertex.parallelism
            for vertex in graph.vertices
            for chained in vertex.operators
        )
        self._all_ended = self._vertices_all_ended(graph)

    def _vertices_all_ended(self, graph: JobGraph) -> set[str]:
        """Return the IDs of the vertices that had completely finished at the checkpoint.

        A vertex qualifies if all of its tasks and all tasks upstream of them had finished.
        """
        ended: set[str] = set()
        for vertex in graph.vertices:  # the graph lists producers before their consumers
            producers = {edge.source for edge in graph.edges if edge.target == vertex.id}
            if producers <= ended and all(
                self._had_ended(vertex, index) for index in range(vertex.parallelism)
            ):
                ended.add(vertex.id)
        return ended

    def _had_ended(self, vertex: JobVertex, subtask_index: int) -> bool:
        return all(
            operator.id in self._placements and self._placements[operator.id][subtask_index].ended
            for operator in vertex.operators
        )

    def for_subtask(self, vertex: JobVertex, subtask_index: int) -> TaskRestore | None:
        """Return the initial state of a subtask, or None if the checkpoint has none for it."""
        placements = {
            operator.id: self._placements[operator.id][subtask_index]
            for operator in vertex.operators
            if operator.id in self._placements
        }
        if not placements:
            return None
        restore = TaskRestore(checkpoint_id=self._checkpoint_id, directory=self._directory)
        restore.ended = self._had_ended(vertex, subtask_index) and (
            not self._rescaled or vertex.id in self._all_ended
        )
        watermarks = [placement.watermark for placement in placements.values()]
        known_watermarks = [watermark for watermark in watermarks if watermark is not None]
        if len(known_watermarks) == len(watermarks):
            restore.watermark = min(known_watermarks)
        for operator_id, placement in placements.items():
            operator = restore.operators.add(operator_id=operator_id)
            for share in placement.shares:
                items = share.items or range(0)
                operator.shares.add(
                    section=share.section, first_item=items.start, end_item=items.stop
                )
        return restore


def _match_operators(metadata: CheckpointMetadata, graph: JobGraph) -> dict[str, OperatorMetadata]:
    """Return the operators of the checkpoint that match the job's operators by ID and kind.

    The kind (the type of operator) is compared because IDs can collide. Without a uid, an ID
    derives from the position in the graph, where another program may have a different operator.
    State that was written from a table into a savepoint has no kind and matches any operator with
    its ID.

    Unmatched state would be lost, so it is an error unless the user allows non-restored state.
    """
    operators = {
        candidate.id: candidate for vertex in graph.vertices for candidate in vertex.operators
    }
    matched = {
        candidate.id: candidate
        for candidate in metadata.operators
        if candidate.id in operators and candidate.kind in ("", operators[candidate.id].kind)
    }
    unmatched = [
        candidate
        for candidate in metadata.operators
        if candidate.id not in matched and _has_state(candidate)
    ]
    if not unmatched or graph.allow_non_restored_state:
        return matched
    new = [operator.name for operator in operators.values() if operator.id not in matched]
    raise StateError(
        "the checkpoint has state for operators that are not in the program: "
        f"{_names([candidate.uid or candidate.name for candidate in unmatched])}",
        detail=f"operators in the program but not in the checkpoint: {_names(new)}" if new else "",
        hint="set a `uid` on operators to match them with their state, or use `flow run -n` to "
        "start without that state",
    )


def _has_state(operator: OperatorMetadata) -> bool:
    return bool(operator.coordinator) or any(subtask.sections for subtask in operator.subtasks)


def _fit_key_groups(
    operator: OperatorMetadata, descriptor: OperatorDescriptor, vertex: JobVertex
) -> None:
    keyed = any(
        section.distribution == KEYED for task in operator.subtasks for section in task.sections
    )
    if not keyed or operator.max_parallelism == vertex.max_parallelism:
        return
    if operator.max_parallelism < vertex.parallelism:
        raise StateError(
            f"{descriptor.name} has {operator.max_parallelism} key groups in the checkpoint, so "
            f"its parallelism can be {operator.max_parallelism} at most, not {vertex.parallelism}",
            detail="each key belongs to a key group, and each key group to one subtask",
            hint="start the job with a lower parallelism",
        )
    if not vertex.max_parallelism_set:
        vertex.max_parallelism = operator.max_parallelism
        # Pin the value, because all operators of the vertex must use the same number of key groups.
        vertex.max_parallelism_set = True
    else:
        raise StateError(
            f"{descriptor.name} had {operator.max_parallelism} key groups in the checkpoint, and "
            f"has {vertex.max_parallelism} now",
            detail="keys would map to different key groups, so their state would not be found",
            hint=f"call set_max_parallelism({operator.max_parallelism}) on the operator or the job",
        )


def _names(names: list[str]) -> str:
    more = f" and {len(names) - 5} more" if len(names) > 5 else ""
    return ", ".join(names[:5]) + more
