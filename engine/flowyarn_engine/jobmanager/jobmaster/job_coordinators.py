"""The coordinator process of one job, as its master has it; and what it does last."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from flowyarn_engine.checkpoint.coordinator import CHECKPOINT_TIMER
from flowyarn_engine.checkpoint.messages import Published
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    JobCommand,
    StartCoordinators,
    StopCoordinators,
)
from flowyarn_engine.jobmanager.jobmaster.storage_messages import (
    StorageAnswer,
    StorageOpened,
    StorageRefused,
)
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer

#: How long a job that is ending waits to learn which of its checkpoints is complete (ms).
STORAGE_MS_MAX: Final = 10_000


class JobCoordinators:
    """Starts and ends the process.

    Attributes:
        alive: there is one.
        draining: it ends after its work, since the job has finished.
        cancelled: it ends after its work, since the job will not finish.
        keeps_checkpoints: the last checkpoint outlives the job, which will not finish.
        unfinished: it ended before that last work was done: what is not shown yet is in the last
            checkpoint only.
        outlive: a part of the job may restart while they go on.
    """

    def __init__(self, executions: ExecutionGraph) -> None:
        self.alive = self.draining = self.cancelled = self.outlive = False
        self.keeps_checkpoints = self.unfinished = False
        self._job_id = executions.graph.job_id
        self._executions = executions

    def start(self, message: pb.StartCoordinators) -> list[JobCommand]:
        """Start one with these coordinators, if there are any."""
        self.draining = False
        if not message.coordinators:
            return []
        self.alive, self.outlive = True, False
        message.run = self._executions.run
        return [StartCoordinators(self._job_id, message)]

    def drain(self) -> list[JobCommand]:
        """All tasks have finished: let it do so too."""
        if self.draining:
            return []
        self.draining = True
        return [StopCoordinators(self._job_id, drain=True)]

    def cancel(self) -> list[JobCommand]:
        """The job will not finish: let it do what it was told so far."""
        self.cancelled = True
        if not self.alive:
            return []
        keeps = self.keeps_checkpoints
        return [StopCoordinators(self._job_id, True, cancelled=True, keeps_checkpoints=keeps)]

    def ended(self, well: bool) -> None:
        """It is gone."""
        self.alive = False
        self.unfinished = self.cancelled and not well

    def end(self) -> list[JobCommand]:
        """End it at once."""
        if not self.alive:
            return []
        self.alive = False
        return [StopCoordinators(self._job_id, drain=False)]


class LastCommits:
    """Has committed what is complete when all tasks of a job are over that will not finish.

    The storage may have to say first what that is. A job that waits for its restart has no
    coordinators: new ones commit what the last run left. What cannot be committed now stays in the
    last checkpoint, which the storage does not remove then.
    """

    def __init__(
        self, job_id: str, checkpoints: JobCheckpoints | None, coordinators: JobCoordinators
    ) -> None:
        self._job_id = job_id
        self._checkpoints = checkpoints
        self._coordinators = coordinators
        self._waits = False

    @property
    def done(self) -> bool:
        """Whether the job may end."""
        coordinators, checkpoints = self._coordinators, self._checkpoints
        if checkpoints is None or not checkpoints.has_storage:
            return True
        return coordinators.cancelled and not coordinators.alive

    def begin(self, has_run: bool) -> list[JobCommand]:
        """All tasks are over; it may be called again.

        Args:
            has_run: earlier runs may have left something.
        """
        checkpoints, alive = self._checkpoints, self._coordinators.alive
        if self.done or checkpoints is None or self._coordinators.cancelled or self._waits:
            return []
        if not (checkpoints.publishing if alive else checkpoints.commits and has_run):
            return self._coordinators.cancel()
        self._waits = True
        timer = StartTimer((CHECKPOINT_TIMER, self._job_id), STORAGE_MS_MAX)
        return [timer] if alive else [timer, checkpoints.open()]

    def heard(self, answer: StorageAnswer) -> list[JobCommand]:
        """The storage has done something for the run that has ended."""
        checkpoints = self._checkpoints
        if checkpoints is None or checkpoints.publishing or not self._coordinators.alive:
            return []
        self._waits = False
        return [*checkpoints.commit()] if isinstance(answer, Published) else []

    def opened(
        self, answer: StorageOpened | StorageRefused, specs: Iterable[pb.CoordinatorSpec]
    ) -> list[JobCommand]:
        """The storage says what the last run left."""
        commands: list[JobCommand] = []
        if self._checkpoints is None or not self._waits:
            return commands
        self._waits = False
        if isinstance(answer, StorageOpened):
            last = self._checkpoints.last_coordinators(answer, specs)
            commands += self._coordinators.start(last)
        else:
            self._coordinators.unfinished = True
        return [*commands, *self._coordinators.cancel()]

    def give_up(self) -> list[JobCommand]:
        """The storage has had its time. Coordinators might remove what is complete: end them."""
        if not self._waits:
            return []
        self._coordinators.unfinished = True
        return [*self._coordinators.end(), *self._coordinators.cancel()]
