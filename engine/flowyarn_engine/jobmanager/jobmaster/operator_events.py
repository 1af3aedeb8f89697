"""Routes operator events between tasks and their operator coordinators.

Events of collect sinks are routed to and from the client instead. Events of stale attempts are
dropped.

A coordinator tracks one execution attempt per subtask at a time. It is notified that the attempt is
ready before it receives the attempt's first event. It is notified again if the attempt fails.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    Collected,
    ToCoordinators,
    ToTaskManager,
)
from flowyarn_engine.rpc import control_pb2 as pb

#: The event payload with which a full collect sink requests a checkpoint. The sink accepts no more
#: records until that checkpoint completes.
REQUESTS_CHECKPOINT = b"full"


def collected(
    executions: ExecutionGraph, metadata: CheckpointMetadata, previous_id: int
) -> Iterator[Collected]:
    """Yield the collect sink results in a checkpoint that are new since `previous_id`.

    `previous_id` is the ID of the previous completed checkpoint. Each result is a serialized batch
    of records for the client. See `CollectSpec`.
    """
    job_id = executions.graph.job_id
    for operator in metadata.operators:
        if operator.kind != COLLECT_KIND:
            continue
        for index, snapshot in enumerate(operator.subtasks):
            subtask = executions.of_operator(operator.id, index)
            assert subtask is not None, "the checkpoint must belong to this execution graph"
            for committable in snapshot.committables:
                if int.from_bytes(committable[:8], "big") <= previous_id:
                    continue
                event = pb.OperatorEvent(
                    job_id=job_id,
                    operator_id=operator.id,
                    subtask_index=index,
                    attempt_number=subtask.current.attempt.attempt_number,
                    payload=committable[8:],
                )
                yield Collected(job_id, event)


class OperatorEvents:
    """Routes the operator events of one job.

    Args:
        executions: The job's execution graph, which this class does not modify.
    """

    def __init__(self, executions: ExecutionGraph) -> None:
        self._executions = executions
        self._job_id = executions.graph.job_id
        self._introduced: set[str] = set()
        self._coordinated: dict[str, list[str]] = {}
        self._collecting: set[str] = set()
        for vertex in executions.graph.vertices:
            for operator in vertex.operators:
                if operator.kind == COLLECT_KIND:
                    self._collecting.add(operator.id)
                elif operator.has_coordinator:
                    self._coordinated.setdefault(vertex.id, []).append(operator.id)

    @property
    def collects(self) -> bool:
        """Whether the job has a collect sink, which sends records back to the client."""
        return bool(self._collecting)

    def coordinators(self) -> Iterable[pb.CoordinatorSpec]:
        """Yield a `CoordinatorSpec` for each operator that has a coordinator.

        If there are none, the job needs no coordinator process.
        """
        for vertex in self._executions.graph.vertices:
            for operator in vertex.operators:
                if operator.id in self._coordinated.get(vertex.id, ()):
                    yield pb.CoordinatorSpec(
                        operator_id=operator.id,
                        name=operator.name,
                        blob=operator.blob,
                        parallelism=vertex.parallelism,
                    )

    def notify_ready(self, subtask: ExecutionVertex) -> list[ToCoordinators]:
        """Notify the coordinators, once, that the subtask's current attempt can receive events."""
        attempt = subtask.current.attempt
        if attempt.id in self._introduced:
            return []
        self._introduced.add(attempt.id)
        return [
            self._to_coordinators(
                subtask_ready=pb.SubtaskReady(
                    operator_id=operator_id,
                    subtask_index=attempt.subtask_index,
                    attempt_number=attempt.attempt_number,
                    restored_checkpoint_id=subtask.current.restored_id,
                )
            )
            for operator_id in self._coordinated.get(subtask.vertex.id, ())
        ]

    def notify_failed(self, subtask: ExecutionVertex) -> list[ToCoordinators]:
        """Notify the coordinators that the subtask's current attempt has failed.

        The notification is sent at most once, and only if `notify_ready` announced the attempt.
        """
        attempt = subtask.current.attempt
        if attempt.id not in self._introduced:
            return []
        self._introduced.discard(attempt.id)
        return [
            self._to_coordinators(
                subtask_failed=pb.SubtaskFailed(
                    operator_id=operator_id,
                    subtask_index=attempt.subtask_index,
                    attempt_number=attempt.attempt_number,
                )
            )
            for operator_id in self._coordinated.get(subtask.vertex.id, ())
        ]

    def from_task(
        self, resource_id: str, event: pb.OperatorEvent
    ) -> list[ToCoordinators | Collected]:
        """Route an event that an operator sent from the TaskManager `resource_id`."""
        subtask = self._live(event)
        if subtask is None or subtask.current.resource_id != resource_id:
            return []
        if event.operator_id in self._collecting:
            return [Collected(self._job_id, event)]
        if event.operator_id in self._coordinated.get(subtask.vertex.id, ()):
            return [*self.notify_ready(subtask), self._to_coordinators(operator_event=event)]
        return []

    def requests_checkpoint(self, event: pb.OperatorEvent) -> bool:
        """Return whether the event reports that a collect sink awaits the next checkpoint."""
        return event.operator_id in self._collecting and event.payload == REQUESTS_CHECKPOINT

    def to_task(self, event: pb.OperatorEvent) -> list[ToTaskManager]:
        """Route an event from a coordinator or a collect sink's client to its subtask."""
        subtask = self._live(event)
        if subtask is None:
            return []
        current, message = subtask.current, pb.ToSlot(operator_event=event)
        envelope = pb.ForSlot(allocation_id=current.allocation_id, message=message)
        return [ToTaskManager(current.resource_id, pb.ToTaskManager(for_slot=envelope))]

    def _live(self, event: pb.OperatorEvent) -> ExecutionVertex | None:
        """Return the subtask that an event belongs to, or None if the event is stale.

        An event is stale if its execution attempt has ended or been replaced.
        """
        subtask = self._executions.of_operator(event.operator_id, event.subtask_index)
        if subtask is None:
            return None
        current = subtask.current
        same = current.attempt.attempt_number == event.attempt_number
        return subtask if same and current.state.alive else None

    def _to_coordinators(
        self,
        *,
        operator_event: pb.OperatorEvent | None = None,
        subtask_ready: pb.SubtaskReady | None = None,
        subtask_failed: pb.SubtaskFailed | None = None,
    ) -> ToCoordinators:
        message = pb.ToSlot(
            operator_event=operator_event,
            subtask_ready=subtask_ready,
            subtask_failed=subtask_failed,
        )
        return ToCoordinators(self._job_id, message)
