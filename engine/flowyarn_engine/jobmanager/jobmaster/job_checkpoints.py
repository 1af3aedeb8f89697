"""A job's checkpoints as its master keeps them: the core that decides, and everybody it speaks to.

The core (`checkpoint.coordinator`) knows ids and names. Here its commands become messages to tasks,
to the job's coordinators and to the storage, and what those say becomes its events. What a run
begins with is here too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator
from flowyarn_engine.checkpoint.history import CheckpointHistory
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata, SubtaskMetadata
from flowyarn_engine.checkpoint.restore import Restore
from flowyarn_engine.checkpoint.task_state_pb2 import TaskSnapshot
from flowyarn_engine.graph.job_file import has_collect_sink
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    JobCheckpointSettings,
    committing_sinks,
)
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    Collected,
    ToCoordinators,
    ToTaskManager,
    UseStorage,
)
from flowyarn_engine.jobmanager.jobmaster.operator_events import collected
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.jobmaster.storage_messages import (
    CloseStorage,
    DiscardSavepoint,
    MarkCommitted,
    OpenStorage,
    PublishMetadata,
    RestoredState,
    StorageAction,
    StorageOpened,
)
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer

#: The results of handling an event; the last three are for the job's master itself.
Outcome = (
    UseStorage
    | ToTaskManager
    | ToCoordinators
    | Collected
    | StartTimer
    | StopTimer
    | msg.SavepointEnded
    | msg.EndJob
    | msg.FailJob
)


class JobCheckpoints:
    """The checkpoints of one job.

    Args:
        executions: the job's executions; only read.
        settings: how it takes them.
        recovered: an earlier JobManager has begun with them.

    Attributes:
        restored: what the current run began with; None: anew.
        history: what became of them.
        storage_waits: The access to the storage that has not succeeded yet, "read" or "written",
            or "". A failed write counts until the next one succeeds. Savepoints do not count.
        storage_successes: Changes whenever the storage has proven to work.
        publishing: the storage has not said yet how the last publication ended.
        has_storage: a run begins by asking the storage. That of a job whose checkpoints are taken
            on demand is made with the first one: a job that never has any pays nothing.
    """

    def __init__(
        self, executions: ExecutionGraph, settings: JobCheckpointSettings, recovered: bool = False
    ) -> None:
        self.settings = settings
        self.restored: RestoredState | None = None
        self.history = CheckpointHistory(settings.shown, settings.retained)
        self.publishing = False
        self.storage_waits = ""
        self.storage_successes = 0
        self.has_storage = recovered or bool(settings.savepoint) or not settings.on_demand
        self._executions = executions
        self._job_id = executions.graph.job_id
        self._run = 0
        self._recovered = recovered
        self._core: CheckpointCoordinator | None = None
        self._restore: Restore | None = None
        #: Ids of attempts that have processed all of their input.
        self._ended: set[str] = set()
        #: The metadata of the checkpoint that is being published, whether it is a savepoint, and
        #: the results that the client gets once it is complete.
        self._metadata = CheckpointMetadata()
        self._is_savepoint = False
        self._collected: list[Collected] = []
        #: The id of the newest complete checkpoint.
        self._complete_id = 0
        operators = [
            operator for vertex in executions.graph.vertices for operator in vertex.operators
        ]
        self._coordinators = {one.id: one.name for one in operators if one.has_coordinator}
        self._committing = committing_sinks(executions.graph)
        self._collects = has_collect_sink(executions.graph)

    @property
    def was_opened(self) -> bool:
        """Whether this JobManager has found out what the job starts from."""
        return self._core is not None

    @property
    def commits(self) -> bool:
        """Whether checkpoints may hold results that sinks have not shown yet."""
        return self.settings.enabled and self.has_storage and bool(self._committing)

    # ------------------------------------------------------------------ what a run begins with

    def begin_anew(self, at_ms: int) -> None:
        """A run begins, and no checkpoint was ever taken."""
        self._begin()
        self.opened(StorageOpened(self._run, None, 1), at_ms)

    def _begin(self) -> None:
        self._run += 1

    def open(self) -> UseStorage:
        """A run begins: ask what with."""
        self._begin()
        return self._use(OpenStorage(self._run, first=self._run == 1 and not self._recovered))

    def is_current(self, run: int) -> bool:
        """Whether an answer is for the current run."""
        return run == self._run

    def opened(self, event: StorageOpened, at_ms: int) -> None:
        """Take what this run begins with.

        Raises:
            StateError: it does not fit the job.
        """
        self._storage_succeeded("read")
        if self._core is None:
            self._core = CheckpointCoordinator(self._job_id, self.settings.schedule, event.next_id)
        self._take(event.state)
        state = event.state
        if state is not None:
            checkpoint_id, savepoint = state.metadata.checkpoint_id, state.metadata.savepoint
            self.history.restored(checkpoint_id, at_ms, state.directory, savepoint)

    def _take(self, state: RestoredState | None) -> None:
        self.restored, self._restore = state, None
        if state is not None:
            self._restore = Restore(state.metadata, state.directory, self._executions.graph)

    def start_coordinators(self, specs: Iterable[pb.CoordinatorSpec]) -> pb.StartCoordinators:
        """The job's coordinators, with what they and their subtasks had in the checkpoint."""
        start = pb.StartCoordinators(coordinators=specs, recover=True)
        state, restore = self.restored, self._restore
        if state is None or restore is None:
            return start
        start.restored_checkpoint_id = state.metadata.checkpoint_id
        start.committed = state.committed
        for spec in start.coordinators:
            operator = restore.operators.get(spec.operator_id)
            if operator is not None:
                spec.restore = operator.coordinator
                spec.committables.extend(_committables(operator.subtasks))
        return start

    def last_coordinators(
        self, event: StorageOpened, specs: Iterable[pb.CoordinatorSpec]
    ) -> pb.StartCoordinators:
        """Those that commit, for a job that is to end while it has none."""
        self._take(event.state)
        return self.start_coordinators(
            spec for spec in specs if spec.operator_id in self._committing
        )

    def add_to(self, task: pb.TaskDeployment) -> None:
        """Add to a task's deployment how it takes part in checkpoints, and what it begins with."""
        settings = self.settings
        if settings.enabled:
            task.checkpointing.directory = settings.directory if settings.shared else ""
            task.checkpointing.exactly_once = settings.exactly_once
            task.checkpointing.inline_bytes_max = settings.inline_bytes_max
            task.checkpointing.incremental = settings.incremental and settings.shared
            task.checkpointing.on_demand = settings.on_demand
        if self._restore is not None:
            restore = self._restore.of(task.vertex, task.attempt.subtask_index)
            if restore is not None:
                task.restore = restore.SerializeToString()

    # ------------------------------------------------------------------ while it runs

    def started(self, at_ms: int) -> list[Outcome]:
        """All tasks run: checkpoints can be taken."""
        if not self.settings.enabled:
            return []
        subtasks = list(self._executions.subtasks())
        tasks = {
            subtask.current.attempt.id: subtask.task_name.rpartition("#")[0] for subtask in subtasks
        }
        sources = [subtask for subtask in subtasks if subtask.vertex.job_vertex.is_source]
        attempt_ids = tuple(source.current.attempt.id for source in sources)
        parallelism = tuple(vertex.parallelism for vertex in self._executions.vertices.values())
        started = msg.Started(
            tasks, attempt_ids, self._coordinators, at_ms, parallelism, self.restored_id
        )
        return [*self.handle(started), *self._when_all_ended(at_ms)]

    @property
    def restored_id(self) -> int:
        """The checkpoint of this job that the run began with; 0: none."""
        state = self.restored
        if state is None or state.directory.rpartition("/")[0] != self.settings.directory:
            return 0
        return state.metadata.checkpoint_id

    def forget(self, subtasks: Iterable[ExecutionVertex]) -> None:
        """These begin anew: they have input again."""
        self._ended.difference_update(subtask.current.attempt.id for subtask in subtasks)

    def stopped(self, reason: str, at_ms: int) -> list[Outcome]:
        """Tasks fail, or are to end."""
        return self.handle(msg.Stopped(reason, at_ms))

    def heard(self, message: pb.FromSlot, at_ms: int) -> list[Outcome]:
        """A task, or the job's coordinators, say something about a checkpoint."""
        match message.WhichOneof("message"):
            case "checkpoint_acknowledged":
                told = message.checkpoint_acknowledged
                snapshot = TaskSnapshot.FromString(told.snapshot)
                acknowledged = msg.Acknowledged(
                    told.checkpoint_id,
                    told.attempt_id,
                    msg.TaskAcknowledgement(snapshot, told.statistics),
                    at_ms,
                )
                return self.handle(acknowledged)
            case "checkpoint_declined":
                declined = message.checkpoint_declined
                reason = f"{declined.reason.task}: {declined.reason.message}"
                return self.handle(msg.Declined(declined.checkpoint_id, reason, at_ms))
            case "coordinator_snapshot":
                cut = message.coordinator_snapshot
                return self.handle(
                    msg.CoordinatorSnapshot(cut.checkpoint_id, cut.operator_id, cut.state)
                )
            case "coordinators_ready" if self.commits and self.restored is not None:
                # A coordinator is ready only after it has committed what it restored.
                if not self.restored.committed:
                    return [self._use(MarkCommitted(self.restored.metadata.checkpoint_id))]
            case "committed":
                return [self._use(MarkCommitted(message.committed.checkpoint_id))]
            case "data_ended":
                subtask = self._executions.current(message.data_ended.attempt_id)
                if subtask is not None and subtask.current.state is ExecutionState.RUNNING:
                    self._ended.add(message.data_ended.attempt_id)
                    return self._when_all_ended(at_ms)
        return []

    def ask(self, savepoint: msg.Savepoint, at_ms: int) -> list[Outcome]:
        """Somebody wants a savepoint: `SavepointEnded` answers, once."""
        if self._core is None:
            return [msg.SavepointEnded(savepoint, "the job's tasks do not all run")]
        return self.handle(msg.SavepointRequested(savepoint, at_ms))

    def _when_all_ended(self, at_ms: int) -> list[Outcome]:
        """After the last task has processed its input, the job may end: with a last checkpoint."""
        if len(self._ended) < sum(
            vertex.parallelism for vertex in self._executions.vertices.values()
        ):
            return []
        drains = self._core is not None and self._core.drains
        if self._committing or self._collects or drains or self.settings.on_demand:
            return self.handle(msg.InputEnded(at_ms))
        return [*self.stopped("the job has ended", at_ms), msg.EndJob(0)]

    def handle(self, event: msg.Event) -> list[Outcome]:
        """Let the core decide."""
        if self._core is None:
            return []
        outcomes: list[Outcome] = []
        if isinstance(event, msg.Published | msg.NotPublished):
            self.publishing = False
        if isinstance(event, msg.DirectoryCreated | msg.Published):
            self._storage_succeeded("written")
        commands = self._core.handle(event)
        self.history.observe(event, commands)
        for command in commands:
            match command:
                case msg.MakeDirectory() | msg.Sweep():
                    self.has_storage = True
                    outcomes.append(self._use(command))
                case msg.SnapshotCoordinators(checkpoint_id, operator_ids):
                    cut = pb.SnapshotCoordinators(
                        checkpoint_id=checkpoint_id, operator_ids=operator_ids
                    )
                    outcomes.append(self._to_coordinators(pb.ToSlot(snapshot_coordinators=cut)))
                case msg.EndSources():
                    outcomes += self._end_sources()
                case msg.Trigger():
                    outcomes += self._trigger(command)
                case msg.Publish(checkpoint_id):
                    metadata = self._metadata = self._content(command)
                    self._is_savepoint = bool(command.savepoint and command.savepoint.directory)
                    self._collected = [*collected(self._executions, metadata, self._complete_id)]
                    self.publishing = True
                    publish = PublishMetadata(checkpoint_id, metadata, command.savepoint)
                    outcomes.append(self._use(publish))
                case msg.Notify():
                    outcomes += self._notify(command)
                case msg.SavepointEnded(savepoint, failure) if failure and savepoint.directory:
                    outcomes += [self._use(DiscardSavepoint(savepoint.directory)), command]
                case _:
                    outcomes.append(command)
        # If the job has stopped meanwhile, it will be restored from this checkpoint, so it counts.
        if isinstance(event, msg.Published):
            self._complete_id = event.checkpoint_id
            outcomes += self._collected
        return outcomes

    def close_tasks(self) -> list[ToTaskManager]:
        """All that the job did is safe: its tasks may end."""

        def close(attempt_ids: list[str]) -> pb.ToSlot:
            return pb.ToSlot(close_tasks=pb.CloseTasks(attempt_ids=attempt_ids))

        return _to_tasks(self._executions.subtasks(), close)

    def close(self, status: JobStatus, keep: bool, unfinished: bool) -> UseStorage:
        """The job is over."""
        return self._use(close_storage(self._executions.graph, status, keep, unfinished))

    # ------------------------------------------------------------------ the core's commands

    def _trigger(self, command: msg.Trigger) -> list[ToTaskManager]:
        savepoint = command.savepoint
        barrier = pb.Barrier(
            checkpoint_id=command.checkpoint_id,
            timestamp_ms=command.timestamp_ms,
            stop=savepoint is not None and savepoint.stop,
            drain=savepoint is not None and savepoint.drain,
            whole=savepoint is not None and savepoint.directory != "",
            base_id=command.base_id,
        )

        def trigger(attempt_ids: list[str]) -> pb.ToSlot:
            to = pb.TriggerCheckpoint(barrier=barrier, attempt_ids=attempt_ids)
            return pb.ToSlot(trigger_checkpoint=to)

        return _to_tasks(self._executions.subtasks(), trigger)

    def _end_sources(self) -> list[ToTaskManager]:
        def end(attempt_ids: list[str]) -> pb.ToSlot:
            return pb.ToSlot(end_sources=pb.EndSources(attempt_ids=attempt_ids))

        sources = (
            subtask
            for subtask in self._executions.subtasks()
            if subtask.vertex.job_vertex.is_source
        )
        return _to_tasks(sources, end)

    def _notify(self, command: msg.Notify) -> list[Outcome]:
        """Tell everybody; coordinators also what there is to commit."""

        def notify(attempt_ids: list[str]) -> pb.ToSlot:
            to = pb.NotifyCheckpoint(
                checkpoint_id=command.checkpoint_id,
                completed=command.completed,
                attempt_ids=attempt_ids,
            )
            return pb.ToSlot(notify_checkpoint=to)

        outcomes: list[Outcome] = [*_to_tasks(self._executions.subtasks(), notify)]
        if self._coordinators:
            outcomes.append(self._to_coordinators(notify([])))
        if command.completed:
            outcomes += self.commit()
        return outcomes

    def commit(self) -> list[ToCoordinators]:
        """Have committed what the checkpoint holds that was published last."""
        if not self._committing:
            return []
        commit = pb.Commit(checkpoint_id=self._metadata.checkpoint_id, savepoint=self._is_savepoint)
        for operator in self._metadata.operators:
            if operator.id in self._committing:
                committables = _committables(operator.subtasks)
                commit.operators.add(operator_id=operator.id, committables=committables)
        return [self._to_coordinators(pb.ToSlot(commit=commit))]

    def _content(self, command: msg.Publish) -> CheckpointMetadata:
        """What a checkpoint's `_metadata` says."""
        graph = self._executions.graph
        content = CheckpointMetadata(
            job_id=graph.job_id,
            job_name=graph.name,
            checkpoint_id=command.checkpoint_id,
            timestamp_ms=command.timestamp_ms,
        )
        for vertex in self._executions.vertices.values():
            snapshots: list[TaskSnapshot] = [
                command.snapshots[subtask.current.attempt.id].snapshot
                for subtask in vertex.subtasks
            ]
            for descriptor in vertex.job_vertex.operators:
                content.operators.add(
                    id=descriptor.id,
                    uid=descriptor.uid,
                    name=descriptor.name,
                    kind=descriptor.kind,
                    place=len(content.operators),
                    parallelism=vertex.parallelism,
                    max_parallelism=vertex.job_vertex.max_parallelism,
                    coordinator=command.coordinators.get(descriptor.id, b""),
                    subtasks=[snapshot.operators[descriptor.id] for snapshot in snapshots],
                )
        return content

    def _storage_succeeded(self, access: str) -> None:
        # A storage that is full or read-only can still be read.
        if access == "written" or self.storage_waits == access:
            self.storage_waits = ""
            self.storage_successes += 1

    def _use(self, action: StorageAction) -> UseStorage:
        if isinstance(action, OpenStorage):
            self.storage_waits = self.storage_waits or "read"
        elif isinstance(action, msg.MakeDirectory | PublishMetadata) and action.savepoint is None:
            self.storage_waits = "written"
        return UseStorage(self._job_id, action)

    def _to_coordinators(self, message: pb.ToSlot) -> ToCoordinators:
        return ToCoordinators(self._job_id, message)


def close_storage(
    graph: JobGraph, status: JobStatus, keep: bool, unfinished: bool = False
) -> CloseStorage:
    """What becomes of the checkpoints of a job that has ended with `status`; see CloseStorage."""
    committed = status is JobStatus.FINISHED or not committing_sinks(graph)
    return CloseStorage(keep, committed, unfinished and not committed)


def _to_tasks(
    subtasks: Iterable[ExecutionVertex], make: Callable[[list[str]], pb.ToSlot]
) -> list[ToTaskManager]:
    """A message to each slot with tasks among these that live; made of their attempt ids."""
    by_slot: dict[tuple[str, str], list[str]] = {}
    for subtask in subtasks:
        execution = subtask.current
        if execution.state.alive:
            slot = (execution.resource_id, execution.allocation_id)
            by_slot.setdefault(slot, []).append(execution.attempt.id)
    messages = []
    for (resource_id, allocation_id), attempt_ids in by_slot.items():
        envelope = pb.ForSlot(allocation_id=allocation_id, message=make(attempt_ids))
        messages.append(ToTaskManager(resource_id, pb.ToTaskManager(for_slot=envelope)))
    return messages


def _committables(subtasks: Iterable[SubtaskMetadata]) -> list[bytes]:
    return [committable for subtask in subtasks for committable in subtask.committables]
