"""The execution graph of a job: its vertices, their subtasks and the execution attempts.

The graph tracks each attempt and validates state reports. A report is accepted only if it refers to
a subtask's current attempt and is a valid state transition. The graph starts nothing and identifies
slots only by allocation ID. The JobMaster queries it and acts on the result.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec import Struct, field

from flowyarn.metrics.names import COMBINED_RECORDS, LATE_RECORDS
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.states import TERMINAL, ExecutionState, may_move, move
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.attempts import RUN_DIGITS, run_prefix

#: The name suffix of the metric with which sources report their number of unread records.
_PENDING: Final = ".pendingRecords"


class Execution(Struct, eq=False):
    """One execution attempt of a subtask.

    Attributes:
        attempt: The identity of the attempt, as sent in RPC messages.
        counts: The number of current attempts in each state, shared with the vertex.
        timestamps: The time at which each state was entered, in milliseconds since the epoch.
        allocation_id, resource_id, host: The location of the attempt, set on deployment.
        metrics: The latest I/O counters from the TaskManager.
        values: The latest operator metrics, keyed by "<operator name>.<metric>".
        blocked: The call in which the task's thread is stuck, if any.
        has_run: Whether the attempt began to process records, even if it was already being
            canceled.
        restored_id: The ID of this job's checkpoint that the attempt restored, or 0 if none.
    """

    attempt: pb.ExecutionAttempt
    counts: dict[ExecutionState, int]
    state: ExecutionState = ExecutionState.CREATED
    timestamps: dict[ExecutionState, int] = field(default_factory=dict)
    allocation_id: str = ""
    resource_id: str = ""
    host: str = ""
    failure: pb.Failure | None = None
    metrics: pb.IoMetrics = field(default_factory=pb.IoMetrics)
    values: dict[str, float] = field(default_factory=dict)
    blocked: pb.BlockedCall | None = None
    has_run: bool = False
    restored_id: int = 0

    def enter(self, state: ExecutionState, at_ms: int) -> None:
        """Transition to `state`. All state changes of an execution must use this method."""
        self.counts[self.state] -= 1
        self.state = move(self.state, state)
        self.counts[state] += 1
        self.timestamps[state] = at_ms

    def pending_records(self) -> float | None:
        """Return the source's number of unread records, or None if it is not reported."""
        pending = [value for name, value in self.values.items() if name.endswith(_PENDING)]
        return sum(pending) if pending else None

    def late_records(self) -> float:
        """Return the number of late records that the task's operators have dropped."""
        return sum(value for name, value in self.values.items() if name.endswith(LATE_RECORDS))

    def combined_records(self) -> float:
        """Return the number of records by which local aggregation has reduced the task's input."""
        return sum(value for name, value in self.values.items() if name.endswith(COMBINED_RECORDS))


class ExecutionVertex(Struct, eq=False):
    """A subtask with its current and previous execution attempts."""

    vertex: ExecutionJobVertex
    subtask_index: int
    current: Execution
    prior: list[Execution] = field(default_factory=list)

    @property
    def task_name(self) -> str:
        """The task name used in logs and errors, such as "Map (2/4)#0"."""
        attempt = self.current.attempt.attempt_number
        total = self.vertex.parallelism
        return f"{self.vertex.name} ({self.subtask_index + 1}/{total})#{attempt}"


class ExecutionJobVertex(Struct, eq=False):
    """A vertex of the JobGraph with its subtasks.

    Attributes:
        counts: The number of subtasks in each state. It avoids scanning all subtasks after every
            state report.
    """

    job_vertex: graph_pb.JobVertex
    subtasks: list[ExecutionVertex] = field(default_factory=list)
    counts: dict[ExecutionState, int] = field(
        default_factory=lambda: dict.fromkeys(ExecutionState, 0)
    )

    @property
    def id(self) -> str:
        """The vertex's id, 32 hex digits."""
        return self.job_vertex.id

    @property
    def name(self) -> str:
        """The vertex's name, for display."""
        return self.job_vertex.name

    @property
    def parallelism(self) -> int:
        """The number of subtasks."""
        return self.job_vertex.parallelism

    def state(self) -> ExecutionState:
        """Return the vertex's state, aggregated from its subtasks' states."""
        counts = self.counts
        for state in (ExecutionState.FAILED, ExecutionState.CANCELED, ExecutionState.CANCELING):
            if counts[state]:
                return state
        if counts[ExecutionState.FINISHED] == self.parallelism:
            return ExecutionState.FINISHED
        for state in (
            ExecutionState.RUNNING,
            ExecutionState.INITIALIZING,
            ExecutionState.DEPLOYING,
            ExecutionState.SCHEDULED,
        ):
            if counts[state]:
                return state
        if counts[ExecutionState.FINISHED]:
            return ExecutionState.RUNNING
        return ExecutionState.CREATED


class Report(Struct, frozen=True):
    """The result of an accepted task state report.

    Attributes:
        subtask: The subtask that the report refers to.
        state: The new state. A task that fails or finishes during cancellation becomes CANCELED.
    """

    subtask: ExecutionVertex
    state: ExecutionState


class ExecutionGraph:
    """The execution attempts of one job.

    Args:
        graph: The job graph.
        epoch: The leader epoch, which makes attempt IDs unique across JobManagers.
        at_ms: The current time.
        prior_attempts_max: The number of previous attempts to retain per subtask for display.
        attempt_number: The number of the first attempts. Lower numbers were used by a previous
            JobManager.
    """

    def __init__(
        self,
        graph: graph_pb.JobGraph,
        epoch: str,
        at_ms: int,
        prior_attempts_max: int = 16,
        attempt_number: int = 0,
    ) -> None:
        self.graph = graph
        self._prior_attempts_max = prior_attempts_max
        self._epoch = epoch
        self.vertices: dict[str, ExecutionJobVertex] = {}
        self._by_attempt: dict[str, ExecutionVertex] = {}
        self._operator_vertex: dict[str, str] = {}
        #: Allocation id -> the subtasks that were deployed to that slot.
        self._in_slot: dict[str, list[ExecutionVertex]] = {}
        for job_vertex in graph.vertices:
            vertex = ExecutionJobVertex(job_vertex)
            self.vertices[job_vertex.id] = vertex
            for operator in job_vertex.operators:
                self._operator_vertex[operator.id] = job_vertex.id
            for index in range(job_vertex.parallelism):
                execution = self._new_execution(job_vertex.id, index, attempt_number, at_ms)
                subtask = ExecutionVertex(vertex, index, execution)
                vertex.subtasks.append(subtask)
                self._by_attempt[execution.attempt.id] = subtask

    def _new_execution(
        self, vertex_id: str, index: int, number: int, at_ms: int, has_run: bool | None = None
    ) -> Execution:
        identity = f"{self._epoch}/{self.graph.job_id}/{vertex_id}/{index}/{number}"
        run = run_prefix(self.graph.job_id, self._epoch, number)
        attempt = pb.ExecutionAttempt(
            id=run + hashlib.sha256(identity.encode()).hexdigest()[len(run) : 32],
            vertex_id=vertex_id,
            subtask_index=index,
            attempt_number=number,
            has_run=number > 0 if has_run is None else has_run,
        )
        execution = Execution(attempt, self.vertices[vertex_id].counts)
        execution.counts[execution.state] += 1
        execution.timestamps[ExecutionState.CREATED] = at_ms
        return execution

    # ------------------------------------------------------------------------------------- queries

    @property
    def run(self) -> str:
        """The ID prefix of the first subtask's current attempt, which identifies this run of the
        job.

        The prefix increases with each restart. All current attempts share it unless only a failover
        region has restarted. See `run_prefix`.
        """
        return next(self.subtasks()).current.attempt.id[:RUN_DIGITS]

    def subtasks(self) -> Iterator[ExecutionVertex]:
        """Yield all subtasks in topological order, producers before consumers."""
        for vertex in self.vertices.values():
            yield from vertex.subtasks

    def current(self, attempt_id: str) -> ExecutionVertex | None:
        """Return the subtask of a current attempt, or None for an outdated or unknown attempt."""
        return self._by_attempt.get(attempt_id)

    def of_operator(self, operator_id: str, index: int) -> ExecutionVertex | None:
        """Return the operator's subtask with this index, or None if it does not exist."""
        vertex_id = self._operator_vertex.get(operator_id)
        if vertex_id is None:
            return None
        subtasks = self.vertices[vertex_id].subtasks
        return subtasks[index] if 0 <= index < len(subtasks) else None

    def in_slot(self, allocation_id: str) -> list[ExecutionVertex]:
        """Return the subtasks whose current attempt is alive in the slot."""
        return [
            subtask
            for subtask in self._in_slot.get(allocation_id, ())
            if subtask.current.allocation_id == allocation_id and subtask.current.state.alive
        ]

    def all_in(self, *states: ExecutionState) -> bool:
        """Return whether every current attempt is in one of `states`."""
        return all(
            sum(vertex.counts[state] for state in states) == len(vertex.subtasks)
            for vertex in self.vertices.values()
        )

    def all_terminal(self) -> bool:
        """Return whether every current attempt is in a terminal state."""
        return self.all_in(*TERMINAL)

    # ------------------------------------------------------------------------------------- updates

    def place(
        self, subtask: ExecutionVertex, allocation_id: str, resource_id: str, host: str, at_ms: int
    ) -> None:
        """Assign a subtask's current attempt to a slot and mark it as DEPLOYING."""
        execution = subtask.current
        execution.enter(ExecutionState.DEPLOYING, at_ms)
        execution.allocation_id = allocation_id
        execution.resource_id = resource_id
        execution.host = host
        self._in_slot.setdefault(allocation_id, []).append(subtask)

    def report(
        self, attempt_id: str, state: ExecutionState, failure: pb.Failure | None, at_ms: int
    ) -> Report | None:
        """Apply a state report from a TaskManager, or return None if it is ignored.

        A report is ignored if the attempt is not current, if the attempt has terminated, or if the
        report is stale, such as a RUNNING report that raced with a cancellation.
        """
        subtask = self._by_attempt.get(attempt_id)
        if subtask is None:
            return None
        execution = subtask.current
        if state in (ExecutionState.RUNNING, ExecutionState.FINISHED):
            execution.has_run = True
        if execution.state is ExecutionState.CANCELING and state.terminal:
            state = ExecutionState.CANCELED
        if not execution.state.alive or not may_move(execution.state, state):
            return None
        if state is ExecutionState.CANCELING:
            return None  # only the JobMaster can start a cancellation
        execution.enter(state, at_ms)
        if state is ExecutionState.FAILED:
            execution.failure = failure
        return Report(subtask, state)

    def cancel(self, subtasks: Iterable[ExecutionVertex], at_ms: int) -> list[ExecutionVertex]:
        """Cancel the current attempts and return the subtasks whose TaskManager must be notified.

        Undeployed attempts become CANCELED immediately. Attempts that have terminated or are
        already CANCELING do not change.
        """
        to_notify = []
        for subtask in subtasks:
            execution = subtask.current
            if execution.state.terminal or execution.state is ExecutionState.CANCELING:
                continue
            if execution.state.alive:
                execution.enter(ExecutionState.CANCELING, at_ms)
                to_notify.append(subtask)
            else:
                execution.enter(ExecutionState.CANCELED, at_ms)
        return to_notify

    def handle_slot_loss(
        self, allocation_id: str, failure: pb.Failure, at_ms: int
    ) -> list[ExecutionVertex]:
        """Terminate the attempts in a lost slot and return the subtasks that failed.

        Attempts that were CANCELING become CANCELED. This is how the cancellation of an
        unresponsive task completes.
        """
        failed = []
        for subtask in self.in_slot(allocation_id):
            execution = subtask.current
            if execution.state is ExecutionState.CANCELING:
                execution.enter(ExecutionState.CANCELED, at_ms)
                continue
            execution.enter(ExecutionState.FAILED, at_ms)
            execution.failure = failure
            failed.append(subtask)
        return failed

    def reset(self, subtasks: Iterable[ExecutionVertex], number: int, at_ms: int) -> None:
        """Replace each subtask's terminated attempt with a new attempt numbered `number`."""
        for subtask in subtasks:
            old = subtask.current
            assert old.state.terminal, "a subtask can have at most one live attempt"
            del self._by_attempt[old.attempt.id]
            self._in_slot.pop(old.allocation_id, None)
            old.counts[old.state] -= 1
            subtask.prior.append(old)
            del subtask.prior[: -self._prior_attempts_max]
            new = self._new_execution(
                old.attempt.vertex_id,
                old.attempt.subtask_index,
                number,
                at_ms,
                old.attempt.has_run or old.has_run,
            )
            new.attempt.function_failed = bool(old.failure and old.failure.traceback)
            subtask.current = new
            self._by_attempt[new.attempt.id] = subtask

    def reshape(self, shape: Mapping[str, int], at_ms: int) -> None:
        """Change the parallelism of vertices, as specified by vertex ID in `shape`.

        Call this only while all subtasks of these vertices have new attempts.
        """
        for vertex_id, parallelism in shape.items():
            vertex = self.vertices[vertex_id]
            vertex.job_vertex.parallelism = parallelism
            for subtask in vertex.subtasks[parallelism:]:
                del self._by_attempt[subtask.current.attempt.id]
                vertex.counts[subtask.current.state] -= 1
            del vertex.subtasks[parallelism:]
            # Added subtasks get the same attempt number as the existing subtasks. Every restart
            # uses a new number, so no earlier attempt has used this number.
            number = vertex.subtasks[0].current.attempt.attempt_number
            for index in range(len(vertex.subtasks), parallelism):
                execution = self._new_execution(vertex_id, index, number, at_ms)
                subtask = ExecutionVertex(vertex, index, execution)
                vertex.subtasks.append(subtask)
                self._by_attempt[execution.attempt.id] = subtask

    def mark_terminated(self, finished: bool, at_ms: int) -> None:
        """Mark all undeployed tasks as terminated, because an earlier run has done their work."""
        states = [ExecutionState.CANCELED]
        if finished:
            states = [ExecutionState.SCHEDULED, ExecutionState.DEPLOYING, ExecutionState.FINISHED]
        for subtask in self.subtasks():
            for state in states:
                if state is not subtask.current.state:
                    subtask.current.enter(state, at_ms)

    def record_metrics(self, metrics: pb.TaskMetrics) -> None:
        """Store a task's metrics, unless they belong to an outdated or unknown attempt.

        The I/O counters of a terminated attempt are not overwritten, because its final state report
        contained newer values.
        """
        subtask = self._by_attempt.get(metrics.attempt_id)
        if subtask is not None:
            if not subtask.current.state.terminal:
                subtask.current.metrics = metrics.io
            subtask.current.values = dict(metrics.values)
            subtask.current.blocked = metrics.blocked if metrics.HasField("blocked") else None
