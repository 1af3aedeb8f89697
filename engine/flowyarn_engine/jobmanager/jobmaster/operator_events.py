"""Events between a job's operators and their coordinators, or its collecting sinks and the client.

Decides which events count, and when a coordinator learns of an attempt: it knows one attempt of a
subtask at a time, introduced before its first event and taken back when it is dead.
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

#: The event of a collecting sink that takes no more records until the next checkpoint is complete.
WANTS_CHECKPOINT = b"full"


def collected(
    executions: ExecutionGraph, metadata: CheckpointMetadata, previous_id: int
) -> Iterator[Collected]:
    """What a checkpoint has for the client, and the complete one before it had not.

    That is in the chunks of collecting sinks, see `CollectSpec`.
    """
    job_id = executions.graph.job_id
    for operator in metadata.operators:
        if operator.kind != COLLECT_KIND:
            continue
        for index, snapshot in enumerate(operator.subtasks):
            subtask = executions.of_operator(operator.id, index)
            assert subtask is not None, "the checkpoint is one of these executions"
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
        executions: the job's executions; only read.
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
        """Whether the client fetches results of the job."""
        return bool(self._collecting)

    def coordinators(self) -> Iterable[pb.CoordinatorSpec]:
        """What the job's coordinator process is to run; nothing: it needs none."""
        for vertex in self._executions.graph.vertices:
            for operator in vertex.operators:
                if operator.id in self._coordinated.get(vertex.id, ()):
                    yield pb.CoordinatorSpec(
                        operator_id=operator.id,
                        name=operator.name,
                        blob=operator.blob,
                        parallelism=vertex.parallelism,
                    )

    def introduce(self, subtask: ExecutionVertex) -> list[ToCoordinators]:
        """The current attempt of `subtask` can be sent events from now on; says so once."""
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

    def take_back(self, subtask: ExecutionVertex) -> list[ToCoordinators]:
        """The current attempt of `subtask` is dead; says so once, to those who know it."""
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
        """An operator sent an event from that TaskManager."""
        subtask = self._live(event)
        if subtask is None or subtask.current.resource_id != resource_id:
            return []
        if event.operator_id in self._collecting:
            return [Collected(self._job_id, event)]
        if event.operator_id in self._coordinated.get(subtask.vertex.id, ()):
            return [*self.introduce(subtask), self._to_coordinators(operator_event=event)]
        return []

    def wants_checkpoint(self, event: pb.OperatorEvent) -> bool:
        """Whether an event says that a sink waits for the next checkpoint."""
        return event.operator_id in self._collecting and event.payload == WANTS_CHECKPOINT

    def to_task(self, event: pb.OperatorEvent) -> list[ToTaskManager]:
        """A coordinator, or the client's side of a collecting sink, answers a subtask."""
        subtask = self._live(event)
        if subtask is None:
            return []
        current, message = subtask.current, pb.ToSlot(operator_event=event)
        envelope = pb.ForSlot(allocation_id=current.allocation_id, message=message)
        return [ToTaskManager(current.resource_id, pb.ToTaskManager(for_slot=envelope))]

    def _live(self, event: pb.OperatorEvent) -> ExecutionVertex | None:
        """The subtask whose live attempt an event is from or for; None: drop the event."""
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
