"""A job in parallel: its vertices, their subtasks, and the attempts at running them.

Keeps what is known about each attempt and decides which reports count: those about the current
attempt of a subtask that the life cycle allows. It starts nothing and knows no slot but by the id
of its allocation; the JobMaster asks it and acts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec import Struct, field

from flowyarn.metrics.names import LATE_RECORDS
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.states import TERMINAL, ExecutionState, may_move, move
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.attempts import RUN_DIGITS, run_of

#: The suffix of the metric by which sources report the records that they have not read yet.
_PENDING: Final = ".pendingRecords"


class Execution(Struct, eq=False):
    """One attempt at running a subtask.

    Attributes:
        attempt: who it is, as it travels.
        counts: of its vertex: how many current attempts are in each state.
        timestamps: when each state was entered, milliseconds since the epoch.
        allocation_id, resource_id, host: where it runs, once it is deployed.
        metrics: the newest counters that its TaskManager sent.
        values: the newest metrics of its operators, "<operator name>.<metric>".
        blocked: The call in which its thread is stuck, if there is one.
        has_run: it has come to its records, even if it was to be cancelled by then.
        restored_id: the checkpoint of this job that it began with; 0: none.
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
        """The one place where an execution changes state."""
        self.counts[self.state] -= 1
        self.state = move(self.state, state)
        self.counts[state] += 1
        self.timestamps[state] = at_ms

    def pending_records(self) -> float | None:
        """How many records its source has not taken yet; None where that does not count them."""
        pending = [value for name, value in self.values.items() if name.endswith(_PENDING)]
        return sum(pending) if pending else None

    def late_records(self) -> float:
        """How many records its operators have dropped as late."""
        return sum(value for name, value in self.values.items() if name.endswith(LATE_RECORDS))


class ExecutionVertex(Struct, eq=False):
    """A subtask: its current attempt and those before it."""

    vertex: ExecutionJobVertex
    subtask_index: int
    current: Execution
    prior: list[Execution] = field(default_factory=list)

    @property
    def task_name(self) -> str:
        """As tasks are named in logs and errors: "Map (2/4)#0"."""
        attempt = self.current.attempt.attempt_number
        total = self.vertex.parallelism
        return f"{self.vertex.name} ({self.subtask_index + 1}/{total})#{attempt}"


class ExecutionJobVertex(Struct, eq=False):
    """A vertex of the JobGraph with its subtasks.

    Attributes:
        counts: how many subtasks are in each state. Whoever asks after every report whether all
            are in one does not look at all of them.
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
        """How many subtasks it has."""
        return self.job_vertex.parallelism

    def state(self) -> ExecutionState:
        """One state for all subtasks, by Flink's rule."""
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
    """What a report of a task's state came to.

    Attributes:
        subtask: whose it was.
        state: the state that it has now: a task that fails, or finishes, while it is being
            cancelled counts as cancelled.
    """

    subtask: ExecutionVertex
    state: ExecutionState


class ExecutionGraph:
    """The executions of one job.

    Args:
        graph: the job.
        epoch: the leader epoch: makes attempt ids of two JobManagers differ.
        at_ms: the time.
        prior_attempts_max: how many attempts before the current one are kept for display.
        attempt_number: of the first attempts here; earlier ones were another JobManager's.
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
        text = f"{self._epoch}/{self.graph.job_id}/{vertex_id}/{index}/{number}"
        run = run_of(self.graph.job_id, self._epoch, number)
        attempt = pb.ExecutionAttempt(
            id=run + hashlib.sha256(text.encode()).hexdigest()[len(run) : 32],
            vertex_id=vertex_id,
            subtask_index=index,
            attempt_number=number,
            has_run=number > 0 if has_run is None else has_run,
        )
        execution = Execution(attempt, self.vertices[vertex_id].counts)
        execution.counts[execution.state] += 1
        execution.timestamps[ExecutionState.CREATED] = at_ms
        return execution

    # ------------------------------------------------------------------ looking

    @property
    def run(self) -> str:
        """What the ids of all current attempts begin with (see `run_of`)."""
        return next(self.subtasks()).current.attempt.id[:RUN_DIGITS]

    def subtasks(self) -> Iterator[ExecutionVertex]:
        """All subtasks, in the order of the graph: producers before consumers."""
        for vertex in self.vertices.values():
            yield from vertex.subtasks

    def current(self, attempt_id: str) -> ExecutionVertex | None:
        """The subtask whose current attempt this is; None for a dead or unknown attempt."""
        return self._by_attempt.get(attempt_id)

    def of_operator(self, operator_id: str, index: int) -> ExecutionVertex | None:
        """The subtask that runs that operator's instance."""
        vertex_id = self._operator_vertex.get(operator_id)
        if vertex_id is None:
            return None
        subtasks = self.vertices[vertex_id].subtasks
        return subtasks[index] if 0 <= index < len(subtasks) else None

    def in_slot(self, allocation_id: str) -> list[ExecutionVertex]:
        """The subtasks whose current attempt was deployed to that slot and is not over."""
        return [
            subtask
            for subtask in self._in_slot.get(allocation_id, ())
            if subtask.current.allocation_id == allocation_id and subtask.current.state.alive
        ]

    def all_in(self, *states: ExecutionState) -> bool:
        """Whether every current attempt is in one of these states."""
        return all(
            sum(vertex.counts[state] for state in states) == len(vertex.subtasks)
            for vertex in self.vertices.values()
        )

    def all_terminal(self) -> bool:
        """Whether every current attempt is over."""
        return self.all_in(*TERMINAL)

    # ------------------------------------------------------------------ changing

    def place(
        self, subtask: ExecutionVertex, allocation_id: str, resource_id: str, host: str, at_ms: int
    ) -> None:
        """The current attempt of a subtask is deployed to a slot."""
        execution = subtask.current
        execution.enter(ExecutionState.DEPLOYING, at_ms)
        execution.allocation_id = allocation_id
        execution.resource_id = resource_id
        execution.host = host
        self._in_slot.setdefault(allocation_id, []).append(subtask)

    def report(
        self, attempt_id: str, state: ExecutionState, failure: pb.Failure | None, at_ms: int
    ) -> Report | None:
        """Take note of what a TaskManager says; None where it does not count.

        It does not when the attempt is not the current one, or is over, or when the news is older
        than what is known (a RUNNING that crossed our cancelling).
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
            return None  # a task does not decide that it is cancelled, the job's master does
        execution.enter(state, at_ms)
        if state is ExecutionState.FAILED:
            execution.failure = failure
        return Report(subtask, state)

    def cancel(self, subtasks: Iterable[ExecutionVertex], at_ms: int) -> list[ExecutionVertex]:
        """Cancel current attempts; gives those whose TaskManager must be told.

        What was not deployed yet is CANCELED at once; what is over or cancelled already stays.
        """
        to_tell = []
        for subtask in subtasks:
            execution = subtask.current
            if execution.state.terminal or execution.state is ExecutionState.CANCELING:
                continue
            if execution.state.alive:
                execution.enter(ExecutionState.CANCELING, at_ms)
                to_tell.append(subtask)
            else:
                execution.enter(ExecutionState.CANCELED, at_ms)
        return to_tell

    def slot_gone(
        self, allocation_id: str, failure: pb.Failure, at_ms: int
    ) -> list[ExecutionVertex]:
        """A slot's process is gone: what ran in it is over; gives the subtasks that failed by it.

        Those that were being cancelled are CANCELED: that is how a task ends which did not answer.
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
        """Give subtasks, whose current attempts are over, a new attempt of that number each."""
        for subtask in subtasks:
            old = subtask.current
            assert old.state.terminal, "a subtask has one live attempt at most"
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
        """Give vertices another parallelism; all attempts have just been made anew."""
        for vertex_id, parallelism in shape.items():
            vertex = self.vertices[vertex_id]
            vertex.job_vertex.parallelism = parallelism
            for subtask in vertex.subtasks[parallelism:]:
                del self._by_attempt[subtask.current.attempt.id]
                vertex.counts[subtask.current.state] -= 1
            del vertex.subtasks[parallelism:]
            # Every restart gives all subtasks a new attempt, so this number was not used before.
            number = vertex.subtasks[0].current.attempt.attempt_number
            for index in range(len(vertex.subtasks), parallelism):
                execution = self._new_execution(vertex_id, index, number, at_ms)
                subtask = ExecutionVertex(vertex, index, execution)
                vertex.subtasks.append(subtask)
                self._by_attempt[execution.attempt.id] = subtask

    def show_ended(self, finished: bool, at_ms: int) -> None:
        """Let all tasks look as over as a job is whose end an earlier JobManager has seen."""
        states = [ExecutionState.CANCELED]
        if finished:
            states = [ExecutionState.SCHEDULED, ExecutionState.DEPLOYING, ExecutionState.FINISHED]
        for subtask in self.subtasks():
            for state in states:
                subtask.current.enter(state, at_ms)

    def record_metrics(self, metrics: pb.TaskMetrics) -> None:
        """Keep the metrics of a current attempt; others are ignored.

        One that is over has sent its final counters with its state: these are older.
        """
        subtask = self._by_attempt.get(metrics.attempt_id)
        if subtask is not None:
            if not subtask.current.state.terminal:
                subtask.current.metrics = metrics.io
            subtask.current.values = dict(metrics.values)
            subtask.current.blocked = metrics.blocked if metrics.HasField("blocked") else None
