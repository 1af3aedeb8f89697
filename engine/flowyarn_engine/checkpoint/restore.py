"""Validation of a checkpoint against a job graph, and the initial state of each task."""

from __future__ import annotations

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.metadata_pb2 import (
    KEYED,
    CheckpointMetadata,
    OperatorMetadata,
)
from flowyarn_engine.checkpoint.state_assignment import TaskStateAssignment, place
from flowyarn_engine.checkpoint.state_matching import match_state
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, JobVertex, OperatorDescriptor
from flowyarn_engine.state.snapshot import DATABASE


class Restore:
    """The assignment of a checkpoint's state to the subtasks of a job.

    Args:
        metadata: The checkpoint's metadata.
        directory: The checkpoint's directory.
        graph: The job graph. Vertices without an explicit max parallelism are updated to the max
            parallelism of their keyed state.

    Attributes:
        operators: The operators in the checkpoint whose state the job restores, by the ID of the
            job's operator.

    Raises:
        StateError: If some state would be lost, does not fit its query or cannot be redistributed.
    """

    def __init__(self, metadata: CheckpointMetadata, directory: str, graph: JobGraph) -> None:
        self._checkpoint_id = metadata.checkpoint_id
        self._directory = directory
        self._placements: dict[str, list[TaskStateAssignment]] = {}
        match = match_state(metadata.operators, graph, metadata.python_version)
        match.check(graph)
        matched = self.operators = match.restored
        self._rewired = match.rewired
        if metadata.savepoint and any(map(_has_database, matched.values())):
            _require_rocksdb(directory, graph)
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
        progress = self._progress(vertex, subtask_index)
        # The stateless operators of a query have IDs that change with the other statements, so an
        # identified head operator represents them.
        head = vertex.operators[0]
        required = [head] if head.HasField("identity") else vertex.operators
        return all(operator.id in progress for operator in required) and all(
            placement.ended for placement in progress.values()
        )

    def _progress(self, vertex: JobVertex, subtask_index: int) -> dict[str, TaskStateAssignment]:
        """Return the assignments whose watermark and end of input still apply, by operator ID."""
        return {
            operator.id: self._placements[operator.id][subtask_index]
            for operator in vertex.operators
            if operator.id in self._placements and operator.id not in self._rewired
        }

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
        progress = self._progress(vertex, subtask_index)
        watermarks = [placement.watermark for placement in progress.values()]
        known_watermarks = [watermark for watermark in watermarks if watermark is not None]
        if watermarks and len(known_watermarks) == len(watermarks):
            restore.watermark = min(known_watermarks)
        for operator_id, placement in placements.items():
            operator = restore.operators.add(operator_id=operator_id)
            for share in placement.shares:
                items = share.items or range(0)
                operator.shares.add(
                    section=share.section, first_item=items.start, end_item=items.stop
                )
        return restore


def _has_database(operator: OperatorMetadata) -> bool:
    sections = (section for subtask in operator.subtasks for section in subtask.sections)
    return any(section.content == DATABASE for section in sections)


def _require_rocksdb(directory: str, graph: JobGraph) -> None:
    backend = Configuration(dict(graph.configuration)).get(options.STATE_BACKEND)
    if backend not in options.ROCKSDB_BACKENDS:
        raise StateError(
            f"{directory} is a native savepoint, which the {backend} state backend cannot restore",
            hint="set state.backend.type to rocksdb; to change the backend afterward, take a "
            "canonical savepoint",
        )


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
