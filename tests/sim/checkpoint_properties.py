"""Checkpoint invariants: the restored state, committed results and retained checkpoints."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint.messages import MakeDirectory, Published, SavepointEnded
from flowyarn_engine.checkpoint.savepoint_directory import files_in
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster import storage_messages as sm
from flowyarn_engine.rpc import control_pb2 as pb
from tests.sim.properties import require
from tests.sim.storage import results_of
from tests.sim.workload import commits

if TYPE_CHECKING:
    from tests.sim.simulation import World


@dataclass(eq=False)
class Record:
    """The observed checkpointing state of one job.

    Attributes:
        run: The latest run for which the storage was opened.
        opened: Whether the storage has responded for that run.
        newest_id: The last checkpoint ID used.
        pending: The ID of the checkpoint in progress.
        due: The results of all checkpoints that the job knew to be complete.
        prepared: The results prepared for commit, by operator.
        removed: The prepared results that were cleaned up.
        committed: The results that are visible or were delivered to the client.
        closed: Whether the storage is closed.
        kept: Whether the job's last checkpoints must be retained.
    """

    run: int = 0
    opened: bool = False
    newest_id: int = 0
    pending: int | None = None
    due: set[bytes] = field(default_factory=set)
    prepared: dict[str, set[bytes]] = field(default_factory=dict)
    removed: set[bytes] = field(default_factory=set)
    committed: set[bytes] = field(default_factory=set)
    closed: bool = False
    retained: bool = False


class CheckpointProperties:
    """Checker of the checkpoint invariants for all jobs in a simulation."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.records = {job_id: Record() for job_id in world.storages}
        #: The IDs of unanswered savepoint requests, and the jobs stopping with a savepoint.
        self.pending_requests: set[str] = set()
        self.stopped: set[str] = set()
        #: The job ID and directory of each savepoint that was reported as failed.
        self.failed_savepoints: list[tuple[str, str]] = []
        #: The job ID, connection and allocation ID of each deployed attempt.
        self.deployed: dict[str, tuple[str, int, str]] = {}

    # ----------------------------------------------------------------------- checks during the run

    def before(self, event: cp.Event) -> None:
        """Record a storage response before the control plane handles it."""
        if not isinstance(event, cp.StorageResult):
            return
        record, answer = self.records[event.job_id], event.response
        if isinstance(answer, sm.StorageOpened):
            record.opened |= answer.run == record.run
        elif isinstance(answer, Published) and not record.closed:
            published = self.world.storages[event.job_id].published[answer.checkpoint_id]
            record.due.update(results_of(published.operators))

    def status(self, job_id: str) -> JobStatus:
        """Return a job's status according to the control plane."""
        master = self.world.plane.dispatcher.job(job_id)
        assert master is not None
        return master.status

    def saw(self, command: cp.Command) -> None:
        """Check a command from the control plane."""
        match command:
            case jm.UseStorage():
                self.uses_storage(command.job_id, command.action)
            case jm.SavepointAnswered():
                self.answered(command.job_id, command.response)
            case jm.StatusChanged() if command.job_id in self.records:
                self.records[command.job_id].pending = None
                if command.status is JobStatus.RESTARTING:
                    self.stopped.discard(command.job_id)
                if command.status is JobStatus.FINISHED:
                    self.finished(command.job_id)
            case jm.JobEnded() if command.job_id in self.records:
                require(self.records[command.job_id].closed, "a job ended with its storage open")
            case jm.Collected() if self.world.takes_checkpoints(command.job_id):
                result, record = command.event.payload, self.records[command.job_id]
                require(result not in record.committed, f"the client received {result!r} twice")
                self.committed(command.job_id, result)
            case cp.Send() if command.message.HasField("deploy_tasks"):
                self.deploying(command.connection, command.message.deploy_tasks)
            case cp.Send() if command.message.HasField("for_slot"):
                self.for_slot(command.connection, command.message.for_slot)

    def uses_storage(self, job_id: str, action: sm.StorageAction) -> None:
        """Check that the storage is not closed and that runs and checkpoint IDs are unique."""
        record = self.records[job_id]
        require(not record.closed, f"{action} was issued after job {job_id} closed its storage")
        match action:
            case sm.OpenStorage():
                require(action.run > record.run, f"run {action.run} of job {job_id} was reused")
                record.run, record.opened = action.run, False
            case MakeDirectory():
                checkpoint_id = action.checkpoint_id
                require(
                    record.pending is None,
                    f"checkpoint {checkpoint_id} started while {record.pending} is in progress",
                )
                require(
                    checkpoint_id > record.newest_id, f"checkpoint ID {checkpoint_id} was reused"
                )
                record.pending = record.newest_id = checkpoint_id
            case sm.CloseStorage():
                record.closed, record.retained = True, action.keep
                self.closes_storage(job_id, action)

    def answered(self, job_id: str, answer: SavepointEnded) -> None:
        """Check that a savepoint request is answered only once, and record its effect on the
        job.
        """
        savepoint = answer.savepoint
        require(savepoint.request_id in self.pending_requests, f"{savepoint} was answered twice")
        self.pending_requests.remove(savepoint.request_id)
        if answer.failure:
            self.failed_savepoints.append((job_id, savepoint.directory))
            return
        if savepoint.directory:
            self.savepoint_completed(job_id, savepoint.directory)
        if savepoint.stop and not savepoint.parallelism:
            self.stopped.add(job_id)
        if savepoint.cancel:
            self.world.cancel_asked.setdefault(job_id, self.world.now)
        if savepoint.parallelism:
            widths = {vertex.parallelism for vertex in self.world.jobs[job_id].graph.vertices}
            require(widths == {savepoint.parallelism}, f"job {job_id} has parallelisms {widths}")

    def savepoint_completed(self, job_id: str, directory: str) -> None:
        """Check that a savepoint refers to exactly the files that the tasks wrote to it."""
        storage = self.world.storages[job_id]
        require(directory in storage.savepoints, f"{directory} has no metadata")
        files = files_in(storage.savepoints[directory])
        require(
            bool(files) and files == storage.savepoint_files.get(directory),
            f"{directory} is not self-contained",
        )

    def closes_storage(self, job_id: str, action: sm.CloseStorage) -> None:
        """Check that checkpoints are retained as configured and that no results are lost."""
        settings, status = self.world.jobs[job_id].checkpoints, self.status(job_id)
        assert settings is not None
        retaining_statuses = {
            ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS: (),
            ExternalizedCheckpointRetention.DELETE_ON_CANCELLATION: (JobStatus.FAILED,),
            ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION: (
                JobStatus.FAILED,
                JobStatus.CANCELED,
            ),
        }[settings.retention]
        should_retain = status is JobStatus.SUSPENDED or status in retaining_statuses
        require(
            action.keep is should_retain,
            f"wrong checkpoint retention for a {status.name} job: {action}",
        )
        record = self.records[job_id]
        lost = record.due - record.committed
        require(
            not (action.committed and lost),
            f"job {job_id} is {status.name}, but did not commit {lost}",
        )

    def deploying(self, connection: int, message: pb.DeployTasks) -> None:
        """Check that tasks restore the latest checkpoint and that their coordinators are ready."""
        job_id = self.world.properties.job_of(message.allocation_id)
        for task in message.tasks:
            self.deployed[task.attempt.id] = (job_id, connection, message.allocation_id)
        if job_id not in self.records:
            return
        settings, record = self.world.jobs[job_id].checkpoints, self.records[job_id]
        is_new = settings is not None and settings.on_demand and not record.newest_id
        if is_new and not record.opened:
            return  # A new job has no state to restore, so it need not wait.
        require(record.opened, f"job {job_id} was deployed before its storage was opened")
        coordinators = self.world.coordinators.get(job_id)
        require(coordinators is None or coordinators.ready, "coordinators are not ready")
        begin = self.world.storages[job_id].newest
        newest = begin.checkpoint_id if begin is not None else 0
        for task in message.tasks:
            restored = TaskRestore.FromString(task.restore).checkpoint_id
            require(
                restored == newest,
                f"{task.attempt.id} restored checkpoint {restored}, not {newest}",
            )

    def for_slot(self, connection: int, message: pb.ForSlot) -> None:
        """Check that checkpoint messages address live tasks in the correct slot."""
        kind = message.message.WhichOneof("message")
        if kind not in ("trigger_checkpoint", "notify_checkpoint", "end_sources", "close_tasks"):
            return
        notification = getattr(message.message, kind)
        require(bool(notification.attempt_ids), f"{kind} addresses no tasks")
        for attempt_id in notification.attempt_ids:
            job_id, *where = self.deployed[attempt_id]
            require(
                where == [connection, message.allocation_id], f"{kind} was sent to the wrong slot"
            )
            require(attempt_id not in self.world.properties.over, f"{kind} addresses a dead task")
        if kind == "close_tasks":
            self.closing(job_id)
        elif kind == "notify_checkpoint":
            self.notifying(job_id, notification)

    def notifying(self, job_id: str, notice: pb.NotifyCheckpoint) -> None:
        """Check that a checkpoint is reported as complete only if it was published."""
        record = self.records[job_id]
        if notice.checkpoint_id == record.pending:
            record.pending = None
        published = notice.checkpoint_id in self.world.storages[job_id].published
        require(
            published or not notice.completed,
            f"checkpoint {notice.checkpoint_id} was reported complete before it was published",
        )

    def closing(self, job_id: str) -> None:
        """Check that tasks close only after processing all data and checkpointing their results."""
        world = self.world
        if job_id in self.stopped:
            for attempt in world.properties.current(job_id):
                task = world.tasks[attempt.id]
                is_blocked = task.checkpoints is not None and task.checkpoints.held_by is not None
                require(
                    is_blocked or task.through,
                    f"{attempt.id} kept processing after the stop savepoint",
                )
            return
        for attempt in world.properties.current(job_id):
            require(
                world.tasks[attempt.id].through, f"{attempt.id} was closed with unprocessed data"
            )
        if self.commits(job_id):
            last = world.storages[job_id].newest
            parts = (
                [subtask for operator in last.operators for subtask in operator.subtasks]
                if last
                else []
            )
            ended = bool(parts) and all(part.ended for part in parts)
            require(ended, f"job {job_id} ended without a final checkpoint")

    def commits(self, job_id: str) -> bool:
        """Return whether a job has operators that commit results when a checkpoint completes."""
        vertices = self.world.jobs[job_id].graph.vertices
        return any(commits(operator) for vertex in vertices for operator in vertex.operators)

    def prepared(self, job_id: str, operator_id: str, result: bytes) -> None:
        """Record a result that a sink has prepared for commit."""
        self.records[job_id].prepared.setdefault(operator_id, set()).add(result)

    def cleaned_up(self, job_id: str, operator_id: str, referenced: set[bytes]) -> None:
        """Record the removal of a sink's uncommitted results, except for those in `referenced`."""
        record = self.records[job_id]
        removed = record.prepared.get(operator_id, set()) - referenced - record.committed
        record.removed |= removed

    def committed(self, job_id: str, result: bytes) -> None:
        """Record a commit and check that the result belongs to a completed checkpoint."""
        record = self.records[job_id]
        require(
            result in self.world.storages[job_id].results,
            f"{result!r} was committed without a checkpoint",
        )
        require(result not in record.removed, f"{result!r} was removed before its commit")
        record.committed.add(result)

    def finished(self, job_id: str) -> None:
        """Check that a FINISHED job has committed all results of its completed checkpoints."""
        missing = self.world.storages[job_id].results - self.records[job_id].committed
        require(not missing, f"job {job_id} is FINISHED, but did not commit {missing}")

    # -------------------------------------------------------------------------------- final checks

    def at_the_end(self) -> None:
        """Check the final state of all savepoint requests, storages and results."""
        require(
            not self.pending_requests,
            f"savepoint requests were never answered: {self.pending_requests}",
        )
        for job_id, directory in self.failed_savepoints:
            is_left = directory in self.world.storages[job_id].savepoint_files
            require(not is_left, f"the failed savepoint {directory} was not removed")
        for job_id, record in self.records.items():
            require(record.closed, f"the storage of job {job_id} is still open")
            storage = self.world.storages[job_id]
            checkpoints = [*storage.published.values(), *storage.savepoints.values()]
            operators = [
                operator for checkpoint in checkpoints for operator in checkpoint.operators
            ]
            results = set(results_of(operators))
            results.update(result for it in operators for result in it.coordinator.split())
            lacks = results & record.removed
            require(not lacks, f"a checkpoint of job {job_id} refers to removed results: {lacks}")
            newest = storage.published.get(max(storage.published, default=0))
            if newest is not None and not record.retained:
                left = newest.checkpoint_id not in storage.committed and self.commits(job_id)
                require(
                    left or storage.unfinished,
                    f"an unneeded checkpoint of job {job_id} was retained",
                )
            lost = record.due - record.committed - results
            require(not lost, f"{lost} are neither committed nor in a retained checkpoint")
            master = self.world.plane.dispatcher.job(job_id)
            assert master is not None
            if master.checkpoints is None:  # The job ended under an earlier JobManager.
                continue
            for checkpoint in master.checkpoints.history.checkpoints:
                took_ms, timeout_ms = checkpoint.duration_ms, master.checkpoints.settings.schedule
                require(
                    "timed out after" not in checkpoint.failure or took_ms >= timeout_ms.timeout_ms,
                    f"checkpoint {checkpoint.checkpoint_id} timed out early, after {took_ms} ms",
                )
