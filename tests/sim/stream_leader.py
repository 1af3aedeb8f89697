"""The JobManager and coordinator process of the stream simulation.

This module models the duties of the real I/O layer. It executes the checkpoint coordinator's
commands in order and restarts the job from the checkpoint store.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from fnmatch import fnmatch
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from flowyarn.errors import OutputError, StateError
from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator
from flowyarn_engine.checkpoint.retained import next_id, to_restore
from flowyarn_engine.checkpoint.savepoint_directory import SavepointDirectory
from flowyarn_engine.checkpoint.shared import SHARED, needed_by
from flowyarn_engine.checkpoint.state_assignment import TaskStateAssignment, place
from flowyarn_engine.checkpoint.store import CheckpointStore, NotLeaderError
from flowyarn_engine.rpc.commands import StartTimer, StopTimer
from tests.sim.stream_tasks import MAX_PARALLELISM, Barrier, Channel, Counter, Reader, Sink, Task

if TYPE_CHECKING:
    from tests.sim.stream import World

SPLITS, COMMITS = "splits", "commits"


class Host:
    """The coordinator process of one run, which assigns splits and commits sink results."""

    def __init__(self, leader: Leader, splits: list[int], commits: list[str]) -> None:
        self.leader = leader
        self.world = leader.world
        self.up, self.down = self.world.wire(), self.world.wire()
        self.alive = True
        self.splits = splits
        self.commits = commits
        self.after_checkpoint = 0
        self.draining = False
        self.world.later(1, self.work)

    def ask(self, reader: Reader) -> None:
        """Handle a split request from an idle reader."""
        if self.alive:
            split = self.splits.pop() if self.splits else None
            self.up.send(reader.down.send, reader.split_sent, split, self.after_checkpoint)

    def cut(self, checkpoint_id: int, operator_id: str) -> None:
        if not self.alive:
            return
        if operator_id == SPLITS:
            self.after_checkpoint = checkpoint_id
        state = json.dumps(self.splits if operator_id == SPLITS else self.commits).encode()
        self.up.send(self.leader.post, msg.CoordinatorSnapshot(checkpoint_id, operator_id, state))

    def commit(self, names: list[str]) -> None:
        self.commits += names

    def drain(self) -> None:
        """End the job once all pending results are committed."""
        self.draining = True

    def work(self) -> None:
        """Commit the pending results one at a time."""
        if not self.alive:
            return
        if self.commits:
            self.world.commit(self.commits[0])
            self.commits.pop(0)
        elif self.draining:
            self.alive = False
            self.leader.remove_job()
            return
        self.world.later(self.world.rng.randrange(1, self.world.commit_ms), self.work)


class Leader:
    """A JobManager that executes the checkpoint coordinator's commands and restarts the job."""

    def __init__(self, world: World, epoch: int) -> None:
        self.world = world
        self.job = world.jobs
        self.epoch = epoch
        self.run = 0
        self.alive = True
        self.ending = False
        self.store = CheckpointStore(world.files, world.directory, epoch)
        self.core: CheckpointCoordinator | None = None
        self.tasks: list[Task] = []
        self.host: Host = Host(self, [], [])
        self.host.alive = False
        self.timer = 0
        self.io_until = 0
        self.committables: dict[int, list[str]] = {}
        #: The path of the restored state, and its ID if it is one of this job's checkpoints.
        self.restored = ""
        self.restored_id = 0
        #: The savepoint with which the job is stopping.
        self.last_savepoint = ""

    # ------------------------------------------------------------------------------- job lifecycle

    def task_ended(self, attempt_id: str) -> None:
        if self.tasks and all(task.ended for task in self.tasks):
            self.post(msg.InputEnded(0))

    def fail(self, reason: str) -> None:
        """Restart all tasks and the coordinator process after one of them has failed."""
        if self.alive and (self.tasks or self.ending):
            self.world.has_failed = True
            self.last_savepoint = ""
            self.stop_tasks()
            self.post(msg.Stopped(reason, 0))
            self.io(self.restart)

    def stop_tasks(self) -> None:
        self.ending = self.host.alive = False
        for task in self.tasks:
            task.alive = False
        self.tasks = []

    def restart(self) -> None:
        """Find the checkpoint to restore, and commit the results that it contains."""
        if self.job in self.world.results:
            self.remove_job()
            return
        try:
            self.store.take_over()
            stored = self.store.stored()
            newest = to_restore(stored)
            previous = pb.CheckpointMetadata()
            self.restored = self.store.path(newest) if newest else self.world.savepoint
            self.restored_id = newest or 0
            if self.restored:
                data = self.world.files.read(f"{self.restored}/_metadata")
                previous = metadata.read(data, self.restored)
        except NotLeaderError:
            self.alive = False  # Another JobManager is the leader.
            return
        except OutputError:
            self.io(self.restart)
            return
        first_id = max(next_id(stored), previous.checkpoint_id + 1)
        self.core = self.core or CheckpointCoordinator("job", self.world.settings, first_id)
        operators = {operator.id: operator for operator in previous.operators}
        commits = committables(previous)
        for name in commits:
            if self.world.faulty() and self.world.rng.random() < 0.05:
                self.io(self.restart)  # The coordinator process crashed while committing.
                return
            self.world.commit(name)
        self.io(self.deploy, operators, set(commits))

    def deploy(self, operators: dict[str, pb.OperatorMetadata], referenced: set[str]) -> None:
        """Clean up after earlier attempts and start new ones."""
        self.run += 1
        self.world.clean_up((self.epoch, self.run), referenced)
        every = list(range(len(self.world.splits)))
        splits = json.loads(operators[SPLITS].coordinator) if operators else every
        self.host = Host(self, splits, [])
        rng = self.world.rng
        try:
            stages = [
                self.stage(kind, rng.randrange(1, 4), operators.get(kind.kind))
                for kind in (Reader, Counter, Sink)
            ]
        except OutputError:
            self.host.alive = False
            self.io(self.restart)
            return
        for producers, consumers in zip(stages, stages[1:], strict=False):
            for producer in producers:
                producer.outputs = [Channel() for _ in consumers]
                for consumer, channel in zip(consumers, producer.outputs, strict=True):
                    consumer.inputs.append(channel)
        self.tasks = [task for stage in stages for task in stage]
        for task in self.tasks:
            task.start()
        names = {task.attempt_id: task.attempt_id for task in self.tasks}
        sources = tuple(task.attempt_id for task in stages[0])
        coordinators = {SPLITS: SPLITS, COMMITS: COMMITS}
        started = msg.Started(names, sources, coordinators, 0, restored_id=self.restored_id)
        self.post(started)

    def stage(
        self, kind: type[Task], parallelism: int, before: pb.OperatorMetadata | None
    ) -> list[Task]:
        begins: list[TaskStateAssignment | None] = [None] * parallelism
        if before is not None:
            begins = [*place(before, parallelism)]
        return [kind(self, index, parallelism, begins[index]) for index in range(parallelism)]

    def read(self, file: str) -> Any:
        """Read a subtask's state file from the restored checkpoint."""
        return self._read(f"{self.restored}/{file}")

    def read_shared(self, file: str) -> Any:
        """Read a state file that several checkpoints may share."""
        return self._read(f"{self.restored.rpartition('/')[0]}/{SHARED}/{file}")

    def _read(self, path: str) -> Any:
        leads = self is self.world.leaders[-1]
        assert path in self.world.files.tree or not leads, f"required file {path} is missing"
        return json.loads(self.world.files.read(path))

    # ------------------------------------------------------------------------- events and commands

    def post(self, event: Any) -> None:
        if not self.alive or self.core is None:
            return
        if hasattr(event, "at_ms"):
            event = replace(event, at_ms=self.world.now)
        is_savepoint = self.core.pending is not None and self.core.pending.savepoint is not None
        for command in self.core.handle(event):
            assert not (is_savepoint and isinstance(command, msg.FailJob)), (
                "a failed savepoint failed the job"
            )
            self.execute(command)

    def execute(self, command: msg.Command) -> None:
        match command:
            case StartTimer():
                self.timer += 1
                self.world.later(command.delay_ms, self.timer_fired, self.timer)
            case StopTimer():
                self.timer += 1
            case msg.MakeDirectory():
                self.io(self.make_directory, command)
            case msg.SnapshotCoordinators():
                for operator_id in command.operator_ids:
                    self.host.down.send(self.host.cut, command.checkpoint_id, operator_id)
            case msg.Trigger():
                request = command.savepoint or msg.Savepoint("")
                whole = self.world.rng.random() < 0.1
                barrier = Barrier(
                    command.checkpoint_id, request.stop, whole, command.base_id, request.directory
                )
                for task in self.tasks:
                    if task.attempt_id in command.attempt_ids:
                        task.down.send(task.triggered, barrier)
            case msg.Publish():
                content = self.content(command)
                self.committables[command.checkpoint_id] = committables(content)
                self.io(self.publish, command, metadata.write(content))
            case msg.Notify():
                self.notify(command.checkpoint_id, command.completed)
            case msg.Sweep():
                self.io(self.attempt, self.sweep, command.checkpoint_id)
            case msg.SavepointEnded():
                self.world.answer(command)
                if command.failure:
                    self.io(self.attempt, self.savepoint(command.savepoint).discard)
            case msg.EndJob():
                stopped = command.savepoint is not None and command.savepoint.stop
                self.last_savepoint = command.savepoint.directory if stopped else ""
                for task in self.tasks:
                    task.alive = False
                self.tasks, self.ending = [], True
                self.host.down.send(self.host.drain)
            case msg.FailJob():
                self.fail(command.reason)

    def timer_fired(self, number: int) -> None:
        if number == self.timer:
            self.post(msg.TimerFired(0))

    def notify(self, checkpoint_id: int, completed: bool) -> None:
        for task in self.tasks:
            task.down.send(task.notified, checkpoint_id, completed)
        if completed:
            self.host.down.send(self.host.commit, self.committables[checkpoint_id])

    def savepoint(self, savepoint: msg.Savepoint) -> SavepointDirectory:
        return SavepointDirectory(self.world.files, savepoint.directory)

    # ---------------------------------------------------------------- the store's thread

    def io(self, call: Callable[..., None], *args: Any) -> None:
        """Schedule a call to run after all previously queued store operations."""
        rng = self.world.rng
        delay = rng.randrange(300) if self.world.faulty() and rng.random() < 0.1 else 2
        self.io_until = max(self.io_until, self.world.now) + delay
        self.world.at(self.io_until, lambda: call(*args) if self.alive else None)

    def attempt(self, call: Callable[..., None], *args: Any) -> None:
        try:
            call(*args)
        except OutputError:
            pass  # The next attempt will do the work.

    def make_directory(self, command: msg.MakeDirectory) -> None:
        try:
            self.store.make_directory(command.checkpoint_id)
            if command.savepoint:
                self.savepoint(command.savepoint).make()
        except OutputError as error:
            self.post(msg.Declined(command.checkpoint_id, str(error), 0))
        else:
            self.post(msg.DirectoryCreated(command.checkpoint_id))

    def content(self, command: msg.Publish, *, savepoint: bool = False) -> pb.CheckpointMetadata:
        content = pb.CheckpointMetadata(checkpoint_id=command.checkpoint_id)
        for kind in (Reader.kind, Counter.kind, Sink.kind):
            parts = [
                snapshots[savepoint]
                for name, snapshots in sorted(command.snapshots.items())
                if kind in name
            ]
            operator = content.operators.add(id=kind, subtasks=parts)
            operator.parallelism, operator.max_parallelism = len(parts), MAX_PARALLELISM
        for operator_id, state in command.coordinators.items():
            content.operators.add(id=operator_id, coordinator=state)
        return content

    def publish(self, command: msg.Publish, data: bytes) -> None:
        checkpoint_id = command.checkpoint_id
        try:
            if command.savepoint:
                self.savepoint(command.savepoint).complete(self.content(command, savepoint=True))
            self.store.publish(checkpoint_id, data)
        except (OutputError, StateError):
            self.settle_later(checkpoint_id)
            self.world.strike(self)
        else:
            self.post(msg.Published(checkpoint_id, 0))

    def settle_later(self, checkpoint_id: int) -> None:
        self.world.later(self.world.rng.randrange(150), self.io, self.settle, checkpoint_id)

    def settle(self, checkpoint_id: int) -> None:
        try:
            complete = self.store.settle(checkpoint_id)
        except OutputError:
            self.settle_later(checkpoint_id)
            return
        if complete:
            self.post(msg.Published(checkpoint_id, 0))
        else:
            self.post(msg.NotPublished(checkpoint_id, "no answer", 0))

    def sweep(self, newest: int) -> None:
        """Delete obsolete files, and check that exactly the required shared files remain."""
        self.store.sweep(newest)
        directory, tree = self.world.directory, self.world.files.tree
        shared = f"{directory}/{SHARED}/"
        left = {entry.removeprefix(shared) for entry in tree if entry.startswith(shared)}
        complete = [tree[entry] for entry in tree if fnmatch(entry, f"{directory}/chk-*/_metadata")]
        needed = {name for content in complete for name in needed_by(metadata.read(content, ""))}
        assert needed <= left, "shared files that a checkpoint needs were deleted"
        if self is self.world.leaders[-1]:
            assert left == needed, "unreferenced shared files were not deleted"

    def remove_job(self) -> None:
        """Record the job's success and remove its files, after all results are committed."""
        self.ending = False
        try:
            if self.job not in self.world.results:
                self.store.take_over()  # This call fails for a deposed leader.
                self.world.results.add(self.job)
                self.world.savepoint = self.last_savepoint
            self.store.remove_job()
        except NotLeaderError:
            self.alive = False
        except OutputError:
            self.io(self.remove_job)
        else:
            self.world.job_ended(self)


def committables(content: pb.CheckpointMetadata) -> list[str]:
    """Return all results in a checkpoint that may still need to be committed."""
    names = [
        name.decode()
        for operator in content.operators
        for subtask in operator.subtasks
        for name in subtask.committables
    ]
    waiting = [
        json.loads(operator.coordinator) for operator in content.operators if operator.id == COMMITS
    ]
    return list(dict.fromkeys(sum(waiting, []) + names))
