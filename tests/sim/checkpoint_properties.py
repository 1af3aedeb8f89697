"""What must hold of checkpoints: what a run begins with, what is committed, and what is left."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint.messages import MakeDirectory, Published, SavepointEnded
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
    """What was seen of a job's checkpoints.

    Attributes:
        run: the newest that the storage was opened for.
        opened: the storage has answered for it.
        newest_id: the last id that was used.
        pending: the checkpoint under way.
        due: all results of checkpoints that the job knew to be complete.
        prepared: by operator, results that nobody can see yet.
        removed: those of them that were cleaned up.
        committed: results that can be seen, or were given to the client.
        closed: the storage is.
        kept: the job's last checkpoints are to stay.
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
    kept: bool = False


class CheckpointProperties:
    """Watches the checkpoints of all jobs of a world."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.records = {job_id: Record() for job_id in world.storages}
        #: DesiredState for savepoints that are not answered, and jobs that were to end with one.
        self.asked: set[str] = set()
        self.stopped: set[str] = set()
        #: By attempt: its job, and where it was deployed.
        self.deployed: dict[str, tuple[str, int, str]] = {}

    # ---------------------------------------------------------------- while it runs

    def before(self, event: cp.Event) -> None:
        """An event is about to be handled."""
        if not isinstance(event, cp.StorageResult):
            return
        record, answer = self.records[event.job_id], event.answer
        if isinstance(answer, sm.StorageOpened):
            record.opened |= answer.run == record.run
        elif isinstance(answer, Published) and not record.closed:
            published = self.world.storages[event.job_id].published[answer.checkpoint_id]
            record.due.update(results_of(published.operators))

    def status(self, job_id: str) -> JobStatus:
        """Where a job stands, as the control plane has it."""
        master = self.world.plane.dispatcher.job(job_id)
        assert master is not None
        return master.status

    def saw(self, command: cp.Command) -> None:
        """The control plane decided something."""
        match command:
            case jm.UseStorage():
                self.uses_storage(command.job_id, command.action)
            case jm.SavepointAnswered():
                self.answered(command.job_id, command.answer)
            case jm.StatusChanged() if command.job_id in self.records:
                self.records[command.job_id].pending = None
                if command.status is JobStatus.RESTARTING:
                    self.stopped.discard(command.job_id)
                if command.status is JobStatus.FINISHED:
                    self.finished(command.job_id)
            case jm.JobEnded() if command.job_id in self.records:
                require(self.records[command.job_id].closed, "a job ended, its storage is open")
            case jm.Collected() if self.world.takes_checkpoints(command.job_id):
                result, record = command.event.payload, self.records[command.job_id]
                require(result not in record.committed, f"the client gets {result!r} again")
                self.committed(command.job_id, result)
            case cp.Send() if command.message.HasField("deploy_tasks"):
                self.deploying(command.connection, command.message.deploy_tasks)
            case cp.Send() if command.message.HasField("for_slot"):
                self.for_slot(command.connection, command.message.for_slot)

    def uses_storage(self, job_id: str, action: sm.StorageAction) -> None:
        """Something is to be done in a storage: once, and while it is open."""
        record = self.records[job_id]
        require(not record.closed, f"{action} comes after the end of job {job_id}")
        match action:
            case sm.OpenStorage():
                require(action.run > record.run, f"run {action.run} of job {job_id} begins again")
                record.run, record.opened = action.run, False
            case MakeDirectory():
                checkpoint_id = action.checkpoint_id
                require(
                    record.pending is None,
                    f"checkpoint {checkpoint_id} begins, {record.pending} is under way",
                )
                require(checkpoint_id > record.newest_id, f"id {checkpoint_id} is used twice")
                record.pending = record.newest_id = checkpoint_id
            case sm.CloseStorage():
                record.closed, record.kept = True, action.keep
                self.closes_storage(job_id, action)

    def answered(self, job_id: str, answer: SavepointEnded) -> None:
        """Somebody hears of his savepoint, once; a complete one may end the job."""
        savepoint = answer.savepoint
        require(savepoint.request_id in self.asked, f"{savepoint} is answered twice")
        self.asked.remove(savepoint.request_id)
        if answer.failure:
            return
        if savepoint.stop and not savepoint.parallelism:
            self.stopped.add(job_id)
        if savepoint.cancel:
            self.world.cancel_asked.setdefault(job_id, self.world.now)
        if savepoint.parallelism:
            widths = {one.parallelism for one in self.world.jobs[job_id].graph.vertices}
            require(widths == {savepoint.parallelism}, f"job {job_id} has parallelisms {widths}")

    def closes_storage(self, job_id: str, action: sm.CloseStorage) -> None:
        """A job is over: its checkpoints stay where that was wanted, or with lost results."""
        settings, status = self.world.jobs[job_id].checkpoints, self.status(job_id)
        assert settings is not None
        wanted = {
            ExternalizedCheckpointRetention.NO_EXTERNALIZED_CHECKPOINTS: (),
            ExternalizedCheckpointRetention.DELETE_ON_CANCELLATION: (JobStatus.FAILED,),
            ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION: (
                JobStatus.FAILED,
                JobStatus.CANCELED,
            ),
        }[settings.retention]
        kept = status is JobStatus.SUSPENDED or status in wanted
        require(action.keep is kept, f"checkpoints of a job {status.name}: {action}")
        record = self.records[job_id]
        lost = record.due - record.committed
        require(not (action.committed and lost), f"job {job_id} is {status.name} without {lost}")

    def deploying(self, connection: int, message: pb.DeployTasks) -> None:
        """Tasks are deployed when all is known that they begin with, and all is ready."""
        job_id = self.world.properties.job_of(message.allocation_id)
        for task in message.tasks:
            self.deployed[task.attempt.id] = (job_id, connection, message.allocation_id)
        if job_id not in self.records:
            return
        settings, record = self.world.jobs[job_id].checkpoints, self.records[job_id]
        is_new = settings is not None and settings.on_demand and not record.newest_id
        if is_new and not record.opened:
            return  # there is nothing to begin with, nor to wait for
        require(record.opened, f"job {job_id} does not know what it begins with")
        coordinators = self.world.coordinators.get(job_id)
        require(coordinators is None or coordinators.ready, "coordinators are not ready")
        begin = self.world.storages[job_id].newest
        newest = begin.checkpoint_id if begin is not None else 0
        for task in message.tasks:
            restored = TaskRestore.FromString(task.restore).checkpoint_id
            require(restored == newest, f"{task.attempt.id} begins with {restored}, not {newest}")

    def for_slot(self, connection: int, message: pb.ForSlot) -> None:
        """Tasks are told something of checkpoints: tasks that live, where they are."""
        kind = message.message.WhichOneof("message")
        if kind not in ("trigger_checkpoint", "notify_checkpoint", "end_sources", "close_tasks"):
            return
        told = getattr(message.message, kind)
        require(bool(told.attempt_ids), f"{kind} is for nobody")
        for attempt_id in told.attempt_ids:
            job_id, *where = self.deployed[attempt_id]
            require(where == [connection, message.allocation_id], f"{kind} goes astray")
            require(attempt_id not in self.world.properties.over, f"{kind} is for a dead task")
        if kind == "close_tasks":
            self.closing(job_id)
        elif kind == "notify_checkpoint":
            self.notifying(job_id, told)

    def notifying(self, job_id: str, notice: pb.NotifyCheckpoint) -> None:
        """A checkpoint is said to be complete, or off."""
        record = self.records[job_id]
        if notice.checkpoint_id == record.pending:
            record.pending = None
        published = notice.checkpoint_id in self.world.storages[job_id].published
        require(published or not notice.completed, f"{notice.checkpoint_id} is not published")

    def closing(self, job_id: str) -> None:
        """Tasks may end: all data was processed, and what is to be committed is safe."""
        world = self.world
        if job_id in self.stopped:
            for attempt in world.properties.current(job_id):
                task = world.tasks[attempt.id]
                held = task.checkpoints is not None and task.checkpoints.held_by is not None
                require(held or task.through, f"{attempt.id} goes on behind the job's end")
            return
        for attempt in world.properties.current(job_id):
            require(world.tasks[attempt.id].through, f"{attempt.id} has data to process")
        if self.commits(job_id):
            last = world.storages[job_id].newest
            parts = [subtask for one in last.operators for subtask in one.subtasks] if last else []
            ended = bool(parts) and all(one.ended for one in parts)
            require(ended, f"job {job_id} ends without a last checkpoint")

    def commits(self, job_id: str) -> bool:
        """Whether a job has results that wait for a complete checkpoint."""
        vertices = self.world.jobs[job_id].graph.vertices
        return any(commits(operator) for vertex in vertices for operator in vertex.operators)

    def prepared(self, job_id: str, operator_id: str, result: bytes) -> None:
        """A sink has something that waits for a complete checkpoint."""
        self.records[job_id].prepared.setdefault(operator_id, set()).add(result)

    def cleaned_up(self, job_id: str, operator_id: str, known: set[bytes]) -> None:
        """All that a sink had prepared is removed, but what is known."""
        record = self.records[job_id]
        removed = record.prepared.get(operator_id, set()) - known - record.committed
        record.removed |= removed

    def committed(self, job_id: str, result: bytes) -> None:
        """A result can be seen from now on: it is in a complete checkpoint."""
        record = self.records[job_id]
        require(result in self.world.storages[job_id].results, f"{result!r} is in no checkpoint")
        require(result not in record.removed, f"{result!r} is to be committed, and was removed")
        record.committed.add(result)

    def finished(self, job_id: str) -> None:
        """A job has FINISHED: all that it prepared can be seen."""
        missing = self.world.storages[job_id].results - self.records[job_id].committed
        require(not missing, f"job {job_id} is FINISHED, {missing} are not committed")

    # ---------------------------------------------------------------- at the end

    def at_the_end(self) -> None:
        """Everything has come to rest."""
        require(not self.asked, f"nobody has answered {self.asked}")
        for job_id, record in self.records.items():
            require(record.closed, f"the storage of job {job_id} is open")
            storage = self.world.storages[job_id]
            kept = [*storage.published.values(), *storage.savepoints.values()]
            operators = [operator for checkpoint in kept for operator in checkpoint.operators]
            held = set(results_of(operators))
            held.update(one for it in operators for one in it.coordinator.split())
            lacks = held & record.removed
            require(not lacks, f"job {job_id} can go on from a checkpoint that lacks {lacks}")
            newest = storage.published.get(max(storage.published, default=0))
            if newest is not None and not record.kept:
                left = newest.checkpoint_id not in storage.committed and self.commits(job_id)
                require(
                    left or storage.unfinished,
                    f"a checkpoint of job {job_id} stays that nobody needs",
                )
            lost = record.due - record.committed - held
            require(not lost, f"{lost} are neither committed nor in a checkpoint that is kept")
            master = self.world.plane.dispatcher.job(job_id)
            assert master is not None
            if master.checkpoints is None:  # an earlier JobManager had them
                continue
            for checkpoint in master.checkpoints.history.checkpoints:
                took_ms, timeout_ms = checkpoint.duration_ms, master.checkpoints.settings.schedule
                require(
                    "not complete after" not in checkpoint.failure
                    or took_ms >= timeout_ms.timeout_ms,
                    f"checkpoint {checkpoint.checkpoint_id} was given up after {took_ms} ms",
                )
