"""The JobMaster's checkpoint handling: connects the checkpoint coordinator to the job.

The checkpoint coordinator (`checkpoint.coordinator`) works only with IDs and names. This module
translates its commands into messages for tasks, operator coordinators and the checkpoint storage.
Their replies are translated into events for the checkpoint coordinator.

The module also holds the state that the current run is restored from. Each start or restart of the
job begins a new run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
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

#: A command that results from a checkpoint event. The JobMaster handles `SavepointEnded`, `EndJob`
#: and `FailJob` itself and returns the other commands to its caller.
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
    """Manages the checkpoints of one job and the state that the job is restored from.

    Each start or restart of the job begins a new *run*.

    Args:
        executions: The job's execution graph, which is not modified.
        settings: The checkpoint settings.
        recovered: Whether the job was started by a previous JobManager.

    Attributes:
        restored: The state that the current run was restored from, or None for a fresh start.
        history: The outcomes of the job's checkpoints.
        storage_waits: The kind of checkpoint storage access that the job is waiting for: "read",
            "written" or "" for none. After a failed write, the value stays "written" until a write
            succeeds. Savepoint requests do not set it.
        storage_successes: A counter that increases whenever the storage is confirmed to work.
        publishing: Whether the storage was asked to write a checkpoint's metadata and has not
            replied yet.
        has_storage: Whether each run starts by opening the checkpoint storage. A job that takes
            checkpoints only on request creates the storage with its first checkpoint, to avoid
            overhead until then.
    """

    def __init__(
        self, executions: ExecutionGraph, settings: JobCheckpointSettings, recovered: bool = False
    ) -> None:
        self.settings = settings
        self.restored: RestoredState | None = None
        self.history = CheckpointHistory(settings.history_size, settings.retained)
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
        #: The IDs of the attempts that have processed all of their input.
        self._ended: set[str] = set()
        #: These fields describe the checkpoint that is being published (written to the storage).
        #: `_metadata` is its metadata, and `_is_savepoint` is true for a savepoint. `_collected`
        #: holds its collect sink results, which are sent to the client once it completes.
        self._metadata = CheckpointMetadata()
        self._is_savepoint = False
        self._collected: list[Collected] = []
        #: The ID of the latest completed checkpoint.
        self._complete_id = 0
        operators = [
            operator for vertex in executions.graph.vertices for operator in vertex.operators
        ]
        self._coordinators = {
            operator.id: operator.name for operator in operators if operator.has_coordinator
        }
        self._committing = committing_sinks(executions.graph)
        self._collects = has_collect_sink(executions.graph)
        self._is_staged = bool(executions.graph.shuffle_directory)

    @property
    def was_opened(self) -> bool:
        """Whether this JobManager has determined the state that the job starts from."""
        return self._core is not None

    @property
    def commits(self) -> bool:
        """Whether checkpoints may contain results that sinks have not committed yet."""
        return self.settings.enabled and self.has_storage and bool(self._committing)

    # ------------------------------------------------------------------------------------- restore

    def begin_without_state(self, at_ms: int) -> None:
        """Start or restart a job that has never taken a checkpoint, without reading the storage."""
        self._begin()
        self.opened(StorageOpened(self._run, None, 1), at_ms)

    def _begin(self) -> None:
        self._run += 1

    def open(self) -> UseStorage:
        """Begin a new run (a start or restart) and return the command that loads its state."""
        self._begin()
        return self._use(OpenStorage(self._run, first=self._run == 1 and not self._recovered))

    def is_current(self, run: int) -> bool:
        """Return whether `run` is the sequence number of the job's latest start or restart."""
        return run == self._run

    def opened(self, event: StorageOpened, at_ms: int) -> None:
        """Store the state that the checkpoint storage loaded for the job's start or restart.

        Raises:
            StateError: If the state is incompatible with the job.
        """
        self._storage_succeeded("read")
        if self._core is None:
            self._core = CheckpointCoordinator(self._job_id, self.settings.schedule, event.next_id)
        self._set_restored(event.state)
        state = event.state
        if state is not None:
            checkpoint_id, savepoint = state.metadata.checkpoint_id, state.metadata.savepoint
            self.history.restored(checkpoint_id, at_ms, state.directory, savepoint)

    def _set_restored(self, state: RestoredState | None) -> None:
        self.restored, self._restore = state, None
        if state is not None:
            self._restore = Restore(state.metadata, state.directory, self._executions.graph)

    def start_coordinators(self, specs: Iterable[pb.CoordinatorSpec]) -> pb.StartCoordinators:
        """Return the message that starts the operator coordinators.

        The message includes their restored state and committables.
        """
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
        """Return the message that starts only the coordinators of sinks that commit.

        A terminating job that has no running coordinators uses this to commit its last checkpoint.
        """
        self._set_restored(event.state)
        return self.start_coordinators(
            spec for spec in specs if spec.operator_id in self._committing
        )

    def add_to(self, task: pb.TaskDeployment) -> None:
        """Add the checkpoint settings and the state to restore to a task's deployment."""
        settings = self.settings
        if settings.enabled:
            task.checkpointing.directory = settings.directory if settings.shared else ""
            task.checkpointing.exactly_once = settings.exactly_once
            task.checkpointing.inline_bytes_max = settings.inline_bytes_max
            task.checkpointing.incremental = settings.incremental and settings.shared
            task.checkpointing.on_demand = settings.on_demand
        if self._restore is not None:
            restore = self._restore.for_subtask(task.vertex, task.attempt.subtask_index)
            if restore is not None:
                task.restore = restore.SerializeToString()

    # --------------------------------------------------------------------------------- running job

    def started(self, at_ms: int) -> list[Outcome]:
        """Start checkpointing, now that all tasks are running."""
        if not self.settings.enabled or self._is_staged:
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

    def stages_finished(self, at_ms: int) -> list[Outcome]:
        """Take the checkpoint of a job that runs in stages, in which no task takes part."""
        started = msg.Started({}, (), self._coordinators, at_ms)
        return [*self.handle(started), *self.handle(msg.InputEnded(at_ms))]

    @property
    def restored_id(self) -> int:
        """The ID of the checkpoint that the job was last restored from.

        The ID is 0 if the job started without state or from outside its own checkpoint directory.
        """
        state = self.restored
        if state is None or state.directory.rpartition("/")[0] != self.settings.directory:
            return 0
        return state.metadata.checkpoint_id

    def discard(self, subtasks: Iterable[ExecutionVertex]) -> None:
        """Clear the end-of-input status of subtasks that are restarting."""
        self._ended.difference_update(subtask.current.attempt.id for subtask in subtasks)

    def stopped(self, reason: str, at_ms: int) -> list[Outcome]:
        """Stop checkpointing because tasks have failed or are about to terminate."""
        return self.handle(msg.Stopped(reason, at_ms))

    def handle_message(self, message: pb.FromSlot, at_ms: int) -> list[Outcome]:
        """Handle a checkpoint message from a task or from the job's coordinators."""
        match message.WhichOneof("message"):
            case "checkpoint_acknowledged":
                ack = message.checkpoint_acknowledged
                snapshot = TaskSnapshot.FromString(ack.snapshot)
                acknowledged = msg.Acknowledged(
                    ack.checkpoint_id,
                    ack.attempt_id,
                    msg.TaskAcknowledgement(snapshot, ack.statistics),
                    at_ms,
                )
                return self.handle(acknowledged)
            case "checkpoint_declined":
                declined = message.checkpoint_declined
                cause = declined.reason
                place = " on ".join(filter(None, (cause.task, cause.location)))
                reason = f"{place}: {cause.message}"
                return self.handle(
                    msg.Declined(declined.checkpoint_id, reason, at_ms, declined.attempt_id, cause)
                )
            case "coordinator_snapshot":
                coordinator_snapshot = message.coordinator_snapshot
                return self.handle(
                    msg.CoordinatorSnapshot(
                        coordinator_snapshot.checkpoint_id,
                        coordinator_snapshot.operator_id,
                        coordinator_snapshot.state,
                    )
                )
            case "coordinators_ready" if self.commits and self.restored is not None:
                # A coordinator is ready only after it has committed its restored committables.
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

    def request_savepoint(self, savepoint: msg.Savepoint, at_ms: int) -> list[Outcome]:
        """Request a savepoint. The request is answered by exactly one `SavepointEnded`."""
        if self._core is None:
            return [msg.SavepointEnded(savepoint, "not all tasks are running")]
        return self.handle(msg.SavepointRequested(savepoint, at_ms))

    def _when_all_ended(self, at_ms: int) -> list[Outcome]:
        """End the job once all tasks have processed their input.

        A final checkpoint is taken first if the job needs one, for example to commit sink output.
        """
        if len(self._ended) < sum(
            vertex.parallelism for vertex in self._executions.vertices.values()
        ):
            return []
        drains = self._core is not None and self._core.drains
        if self._committing or self._collects or drains or self.settings.on_demand:
            return self.handle(msg.InputEnded(at_ms))
        return [*self.stopped("the job has ended", at_ms), msg.EndJob(0)]

    def handle(self, event: msg.Event) -> list[Outcome]:
        """Pass an event to the checkpoint coordinator and translate the resulting commands."""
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
                    request = pb.SnapshotCoordinators(
                        checkpoint_id=checkpoint_id, operator_ids=operator_ids
                    )
                    outcomes.append(self._to_coordinators(pb.ToSlot(snapshot_coordinators=request)))
                case msg.EndSources():
                    outcomes += self._end_sources()
                case msg.Trigger():
                    outcomes += self._trigger(command)
                case msg.Publish(checkpoint_id):
                    metadata = self._metadata = self._content(command)
                    self._is_savepoint = bool(command.savepoint and command.savepoint.directory)
                    self._collected = [*collected(self._executions, metadata, self._complete_id)]
                    self.publishing = True
                    saved = self._content(command, savepoint=True) if self._is_savepoint else None
                    publish = PublishMetadata(checkpoint_id, metadata, command.savepoint, saved)
                    outcomes.append(self._use(publish))
                case msg.Notify():
                    outcomes += self._notify(command)
                case msg.SavepointEnded(savepoint, failure) if failure and savepoint.directory:
                    outcomes += [self._use(DiscardSavepoint(savepoint.directory)), command]
                case _:
                    outcomes.append(command)
        # Treat a published checkpoint as complete even if the job has stopped in the meantime,
        # because the job will be restored from it.
        if isinstance(event, msg.Published):
            self._complete_id = event.checkpoint_id
            outcomes += self._collected
        return outcomes

    def close_tasks(self) -> list[ToTaskManager]:
        """Return the `CloseTasks` messages that allow the tasks to finish.

        Call this once all of the job's work is durable.
        """

        def close(attempt_ids: list[str]) -> pb.ToSlot:
            return pb.ToSlot(close_tasks=pb.CloseTasks(attempt_ids=attempt_ids))

        return _to_tasks(self._executions.subtasks(), close)

    def retain_on_cancellation(self) -> None:
        """Retain the last checkpoint if the job is canceled, whatever its options specify."""
        retention = ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
        self.settings = replace(self.settings, retention=retention)

    def close(self, status: JobStatus, keep: bool, unfinished: bool) -> UseStorage:
        """Return the command that closes the storage after the job has terminated."""
        return self._use(close_storage(self._executions.graph, status, keep, unfinished))

    # ------------------------------------------------------------------------- checkpoint commands

    def _trigger(self, command: msg.Trigger) -> list[ToTaskManager]:
        savepoint = command.savepoint or msg.Savepoint("")
        barrier = pb.Barrier(
            checkpoint_id=command.checkpoint_id,
            timestamp_ms=command.timestamp_ms,
            stop=savepoint.stop,
            drain=savepoint.drain,
            whole=savepoint.full,
            base_id=command.base_id,
            savepoint=savepoint.directory,
            native=savepoint.native,
        )

        def trigger(attempt_ids: list[str]) -> pb.ToSlot:
            request = pb.TriggerCheckpoint(barrier=barrier, attempt_ids=attempt_ids)
            return pb.ToSlot(trigger_checkpoint=request)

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
        """Notify tasks and coordinators of a checkpoint's result, and commit it if it completed."""

        def notify(attempt_ids: list[str]) -> pb.ToSlot:
            notification = pb.NotifyCheckpoint(
                checkpoint_id=command.checkpoint_id,
                completed=command.completed,
                attempt_ids=attempt_ids,
            )
            return pb.ToSlot(notify_checkpoint=notification)

        outcomes: list[Outcome] = [*_to_tasks(self._executions.subtasks(), notify)]
        if self._coordinators:
            outcomes.append(self._to_coordinators(notify([])))
        if command.completed:
            outcomes += self.commit()
        return outcomes

    def commit(self) -> list[ToCoordinators]:
        """Return the commands that make the sinks commit the latest published checkpoint."""
        if not self._committing:
            return []
        commit = pb.Commit(checkpoint_id=self._metadata.checkpoint_id, savepoint=self._is_savepoint)
        for operator in self._metadata.operators:
            if operator.id in self._committing:
                committables = _committables(operator.subtasks)
                commit.operators.add(operator_id=operator.id, committables=committables)
        return [self._to_coordinators(pb.ToSlot(commit=commit))]

    def _content(self, command: msg.Publish, *, savepoint: bool = False) -> CheckpointMetadata:
        """Build the content of the `_metadata` file of a checkpoint or of its savepoint."""
        graph = self._executions.graph
        content = CheckpointMetadata(
            job_id=graph.job_id,
            job_name=graph.name,
            checkpoint_id=command.checkpoint_id,
            timestamp_ms=command.timestamp_ms,
            savepoint=savepoint,
        )
        for vertex in self._executions.vertices.values():
            snapshots: list[TaskSnapshot] = [
                TaskSnapshot()
                if self._is_staged
                else command.snapshots[subtask.current.attempt.id].snapshot
                for subtask in vertex.subtasks
            ]
            for descriptor in vertex.job_vertex.operators:
                content.operators.add(
                    id=descriptor.id,
                    uid=descriptor.uid,
                    identity=descriptor.identity if descriptor.HasField("identity") else None,
                    name=descriptor.name,
                    kind=descriptor.kind,
                    place=len(content.operators),
                    parallelism=vertex.parallelism,
                    max_parallelism=vertex.job_vertex.max_parallelism,
                    coordinator=command.coordinators.get(descriptor.id, b""),
                    subtasks=[
                        snapshot.savepoint[descriptor.id]
                        if savepoint and descriptor.id in snapshot.savepoint
                        else snapshot.operators[descriptor.id]
                        for snapshot in snapshots
                    ],
                )
        return content

    def _storage_succeeded(self, access: str) -> None:
        # A successful read does not clear a pending write: full or read-only storage is still
        # readable.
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
    """Return the `CloseStorage` action for a job that has terminated with `status`."""
    committed = status is JobStatus.FINISHED or not committing_sinks(graph)
    return CloseStorage(keep, committed, unfinished and not committed)


def _to_tasks(
    subtasks: Iterable[ExecutionVertex], make: Callable[[list[str]], pb.ToSlot]
) -> list[ToTaskManager]:
    """Return one message per slot for the live subtasks, built by `make` from the attempt IDs."""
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
