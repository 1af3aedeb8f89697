"""Simulated checkpoint storage, whose operations run in order and may be slow or fail.

It holds the actual state, regardless of the responses that have been delivered so far.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint.metadata_pb2 import (
    CheckpointMetadata,
    OperatorMetadata,
    SubtaskMetadata,
)
from flowyarn_engine.graph.job_file import COLLECT_KIND
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import storage_messages as sm
from flowyarn_engine.rpc.commands import failure
from tests.sim.workload import SINK_KIND, Job, commits

if TYPE_CHECKING:
    from tests.sim.simulation import World

#: The checkpoint ID of the savepoint from which some jobs start.
SAVEPOINT_ID = 7


def results_of(operators: Iterable[OperatorMetadata]) -> Iterator[bytes]:
    """Yield the results that sinks prepared for a checkpoint."""
    for operator in operators:
        prefix = 8 if operator.kind == COLLECT_KIND else 0
        for subtask in operator.subtasks:
            yield from (committable[prefix:] for committable in subtask.committables)


class Storage:
    """The checkpoint storage of one job.

    Attributes:
        published: The completed checkpoints that have not been removed.
        savepoints: The savepoints, by directory. Checkpoint cleanup never removes them.
        savepoint_files: The names of the tasks' files in each savepoint directory that exists.
        committed: The IDs of the checkpoints that are marked as committed.
        results: The results that sinks prepared for any checkpoint that ever completed.
        refused: Whether opening the storage failed, so that the job cannot run.
        unfinished: Whether the job ended before its sinks could finalize their output.
        alive: Whether the JobManager that uses this storage is alive.
        directories: The IDs of all checkpoints whose directory was ever created.
    """

    def __init__(self, world: World, job: Job) -> None:
        assert job.checkpoints is not None, "a job without checkpoints needs no storage"
        self.world = world
        self.job_id, self.retained = job.id, job.checkpoints.retained
        self.savepoint = _savepoint(job.graph) if job.checkpoints.savepoint else None
        self.published: dict[int, CheckpointMetadata] = {}
        self.savepoints: dict[str, CheckpointMetadata] = {}
        self.savepoint_files: dict[str, set[str]] = {}
        self.committed: set[int] = set()
        self.results: set[bytes] = set()
        if self.savepoint is not None:  # An earlier client already has the collected results.
            of_sinks = [
                operator for operator in self.savepoint.operators if operator.kind == SINK_KIND
            ]
            self.results.update(results_of(of_sinks))
        self.refused = self.unfinished = False
        self.alive = True
        self.directories: set[int] = set()
        self._busy_until_ms = 0
        self._answered_ms = 0

    @property
    def newest(self) -> CheckpointMetadata | None:
        """The checkpoint from which to restore."""
        return self.published[max(self.published)] if self.published else self.savepoint

    def use(self, action: sm.StorageAction) -> None:
        """Schedule an action to run after all previously queued actions."""
        rng, world = self.world.rng, self.world
        slow = world.faulty() and rng.random() < 0.05
        takes_ms = rng.randrange(8_000 if slow else 40)
        self._busy_until_ms = max(self._busy_until_ms, world.now) + takes_ms
        world.at(self._busy_until_ms, partial(self._do, action))

    def write_savepoint_file(self, directory: str, name: str) -> bool:
        """Store a task's file in a savepoint directory. Return whether the directory exists."""
        self.savepoint_files.get(directory, set()).add(name)
        return directory in self.savepoint_files

    def _do(self, action: sm.StorageAction) -> None:
        if not self.alive:
            return
        now = self.world.now
        match action:
            case sm.OpenStorage():
                self._open(action.run)
            case msg.MakeDirectory():
                checkpoint_id = action.checkpoint_id
                if self._fails():
                    self._answer(msg.Declined(checkpoint_id, "no directory", now))
                else:
                    self.directories.add(checkpoint_id)
                    if action.savepoint is not None and action.savepoint.directory:
                        self.savepoint_files[action.savepoint.directory] = set()
                    self._answer(msg.DirectoryCreated(checkpoint_id))
            case sm.PublishMetadata():
                checkpoint_id = action.checkpoint_id
                if self._fails():
                    self._answer(msg.NotPublished(checkpoint_id, "disk full", now))
                else:
                    if action.savepoint is not None and action.savepoint_metadata is not None:
                        self.savepoints[action.savepoint.directory] = action.savepoint_metadata
                    self._publish(action.metadata)
                    if self.world.faulty() and self.world.rng.random() < 0.3:
                        self.world.strike(self.job_id)
                        self._answered_ms = now + self.world.rng.randrange(500)
                    self._answer(msg.Published(checkpoint_id, now))
            case sm.DiscardSavepoint():
                self.savepoints.pop(action.directory, None)
                self.savepoint_files.pop(action.directory, None)
            case sm.MarkCommitted():
                self.committed.add(action.checkpoint_id)
            case msg.Sweep():
                self._keep(max(self.published))
            case sm.CloseStorage():
                self.unfinished = action.unfinished
                newest = max(self.published, default=0)
                left = action.unfinished or not (action.committed or newest in self.committed)
                keep = action.keep or left
                self._keep(newest if keep else 0)

    def _open(self, run: int) -> None:
        if self._fails() and self.world.rng.random() < 0.2:
            self.refused = True
            reason = failure("OutputError", "permission denied")
            self.world.cause(self.job_id, reason)
            self._answer(sm.StorageRejected(run, reason))
            return
        state, newest = None, self.newest
        if newest is not None:
            committed = newest.checkpoint_id in self.committed
            state = sm.RestoredState(newest, "/chk", committed)
        next_id = max([*self.directories, newest.checkpoint_id if newest else 0]) + 1
        self._answer(sm.StorageOpened(run, state, next_id))

    def _publish(self, metadata: CheckpointMetadata) -> None:
        self.published[metadata.checkpoint_id] = metadata
        self.results.update(results_of(metadata.operators))

    def _keep(self, newest: int) -> None:
        retained_ids = sorted(
            checkpoint_id for checkpoint_id in self.published if checkpoint_id <= newest
        )[-self.retained :]
        self.published = {
            checkpoint_id: self.published[checkpoint_id] for checkpoint_id in retained_ids
        }

    def _fails(self) -> bool:
        return self.world.faulty() and self.world.rng.random() < 0.05

    def _answer(self, answer: sm.StorageResponse) -> None:
        """Send a response after all earlier responses, without delaying the next action."""
        world = self.world
        late_ms = world.rng.choice((0, 1, 50, 300))
        self._answered_ms = max(self._answered_ms, world.now + late_ms)
        make_result = partial(cp.StorageResult, self.job_id, answer)
        world.at(
            self._answered_ms, lambda: world.post(make_result(world.now)) if self.alive else None
        )


def _savepoint(graph: JobGraph) -> CheckpointMetadata:
    """Create an earlier job's savepoint, with one result per committing subtask."""
    metadata = CheckpointMetadata(job_id="f" * 32, checkpoint_id=SAVEPOINT_ID, savepoint=True)
    for vertex in graph.vertices:
        for operator in vertex.operators:
            result = f"earlier-{operator.id}".encode()
            part = SubtaskMetadata(committables=[result] if commits(operator) else [])
            metadata.operators.add(
                id=operator.id,
                kind=operator.kind,
                parallelism=vertex.parallelism,
                max_parallelism=vertex.max_parallelism,
                subtasks=[part] * vertex.parallelism,
            )
    return metadata
