"""The JobMaster's handle on a job's coordinator process, and the job's final commits."""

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
    StorageOpened,
    StorageRejected,
    StorageResponse,
)
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer

#: The time in milliseconds that a terminating job waits for the storage to report the latest
#: completed checkpoint.
STORAGE_MS_MAX: Final = 10_000


class JobCoordinators:
    """Starts and stops the coordinator process of a job.

    Attributes:
        alive: Whether the process exists.
        draining: Whether the process exits after its pending work because the job has finished.
        cancelled: Whether the process exits after its pending work because the job will not finish.
        keeps_checkpoints: Whether the last checkpoint is retained for a job that will not finish.
        unfinished: Whether the process exited before completing its final work. Uncommitted results
            then exist only in the last checkpoint.
        outlive: Whether the coordinators can keep running while a failover region restarts.
    """

    def __init__(self, executions: ExecutionGraph) -> None:
        self.alive = self.draining = self.cancelled = self.outlive = False
        self.keeps_checkpoints = self.unfinished = False
        self._job_id = executions.graph.job_id
        self._executions = executions

    def start(self, message: pb.StartCoordinators) -> list[JobCommand]:
        """Start the process, unless `message` contains no coordinators."""
        self.draining = False
        if not message.coordinators:
            return []
        self.alive, self.outlive = True, False
        message.run = self._executions.run
        return [StartCoordinators(self._job_id, message)]

    def drain(self) -> list[JobCommand]:
        """Let the process complete its work and exit, after all tasks have finished."""
        if self.draining:
            return []
        self.draining = True
        return [StopCoordinators(self._job_id, drain=True)]

    def cancel(self) -> list[JobCommand]:
        """Let the process complete its pending requests and exit, for a job that will not
        finish.
        """
        self.cancelled = True
        if not self.alive:
            return []
        keeps = self.keeps_checkpoints
        return [StopCoordinators(self._job_id, True, cancelled=True, keeps_checkpoints=keeps)]

    def ended(self, succeeded: bool) -> None:
        """Record that the process has exited."""
        self.alive = False
        self.unfinished = self.cancelled and not succeeded

    def end(self) -> list[JobCommand]:
        """Stop the process immediately."""
        if not self.alive:
            return []
        self.alive = False
        return [StopCoordinators(self._job_id, drain=False)]


class LastCommits:
    """Commits the last completed checkpoint of a job that will not finish.

    The commit starts after all tasks have terminated, and may have to wait for the storage to
    report which checkpoint is complete. A job that is waiting to restart has no coordinators, so
    new ones are started to commit the results of the previous run. Results that cannot be committed
    remain in the last checkpoint, which the storage then retains.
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
        """Whether the job may terminate."""
        coordinators, checkpoints = self._coordinators, self._checkpoints
        if checkpoints is None or not checkpoints.has_storage:
            return True
        return coordinators.cancelled and not coordinators.alive

    def begin(self, has_run: bool) -> list[JobCommand]:
        """Start the final commits after all tasks have terminated. Safe to call repeatedly.

        Args:
            has_run: Whether previous runs may have left uncommitted results.
        """
        checkpoints, alive = self._checkpoints, self._coordinators.alive
        if self.done or checkpoints is None or self._coordinators.cancelled or self._waits:
            return []
        if not (checkpoints.publishing if alive else checkpoints.commits and has_run):
            return self._coordinators.cancel()
        self._waits = True
        timer = StartTimer((CHECKPOINT_TIMER, self._job_id), STORAGE_MS_MAX)
        return [timer] if alive else [timer, checkpoints.open()]

    def handle_storage_result(self, response: StorageResponse) -> list[JobCommand]:
        """Handle a storage result for the run that has ended."""
        checkpoints = self._checkpoints
        if checkpoints is None or checkpoints.publishing or not self._coordinators.alive:
            return []
        self._waits = False
        return [*checkpoints.commit()] if isinstance(response, Published) else []

    def opened(
        self, response: StorageOpened | StorageRejected, specs: Iterable[pb.CoordinatorSpec]
    ) -> list[JobCommand]:
        """Handle the result of loading the previous run's state from the storage."""
        commands: list[JobCommand] = []
        if self._checkpoints is None or not self._waits:
            return commands
        self._waits = False
        if isinstance(response, StorageOpened):
            last = self._checkpoints.last_coordinators(response, specs)
            commands += self._coordinators.start(last)
        else:
            self._coordinators.unfinished = True
        return [*commands, *self._coordinators.cancel()]

    def give_up(self) -> list[JobCommand]:
        """Stop waiting for the storage after the timeout.

        The coordinators are stopped immediately, because they might otherwise discard the results
        of a completed checkpoint.
        """
        if not self._waits:
            return []
        self._coordinators.unfinished = True
        return [*self._coordinators.end(), *self._coordinators.cancel()]
