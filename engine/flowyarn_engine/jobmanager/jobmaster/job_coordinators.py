"""Control of a job's operator coordinator process, including the final sink commits."""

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
    """Starts and stops the process that runs a job's operator coordinators.

    Attributes:
        alive: Whether the process exists.
        draining: Whether the process was asked to complete its work and exit because all tasks have
            finished.
        cancelled: Whether the process was asked to complete its work and exit because the job is
            being canceled, failed or suspended.
        keeps_checkpoints: Whether the last checkpoint is retained after the job is canceled, fails
            or is suspended.
        unfinished: Whether the final commits of a terminating job were not completed, because the
            process or the checkpoint storage failed or timed out. Uncommitted results then exist
            only in the last checkpoint.
        is_starting: Whether the process was started and has not reported that it is ready.
        outlive: Whether the coordinators can keep running while a failover region restarts.
    """

    def __init__(self, executions: ExecutionGraph) -> None:
        self.alive = self.draining = self.cancelled = self.outlive = False
        self.keeps_checkpoints = self.unfinished = self.is_starting = False
        self._job_id = executions.graph.job_id
        self._executions = executions

    def start(self, message: pb.StartCoordinators) -> list[JobCommand]:
        """Start the coordinator process, unless `message` contains no coordinators."""
        self.draining = False
        if not message.coordinators:
            return []
        self.alive, self.is_starting, self.outlive = True, True, False
        message.run = self._executions.run
        return [StartCoordinators(self._job_id, message)]

    def ready(self, outlive: bool) -> None:
        """Record that all coordinators have started."""
        self.is_starting, self.outlive = False, outlive

    def drain(self) -> list[JobCommand]:
        """Ask the coordinator process to complete its work and exit, after all tasks finished."""
        if self.draining:
            return []
        self.draining = True
        return [StopCoordinators(self._job_id, drain=True)]

    def cancel(self) -> list[JobCommand]:
        """Ask the coordinator process to complete its pending requests and exit.

        This is used when the job is being canceled, failed or suspended.
        """
        self.cancelled = True
        if not self.alive:
            return []
        keeps = self.keeps_checkpoints
        return [StopCoordinators(self._job_id, True, cancelled=True, keeps_checkpoints=keeps)]

    def ended(self, succeeded: bool) -> None:
        """Record that the coordinator process has exited."""
        self.alive = False
        self.unfinished = self.cancelled and not succeeded

    def end(self) -> list[JobCommand]:
        """Stop the coordinator process immediately."""
        if not self.alive:
            return []
        self.alive = False
        return [StopCoordinators(self._job_id, drain=False)]


class LastCommits:
    """Commits the last completed checkpoint of a job that is canceled, failed or suspended.

    The commit starts after all tasks have terminated. It may have to wait for the checkpoint
    storage to report which checkpoint is complete.

    A job that was waiting for a full restart has no operator coordinators. New coordinators are
    then started to commit the results from before the restart. Results that cannot be committed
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
        """Whether the final commits are over or unnecessary, so that the job may terminate."""
        coordinators, checkpoints = self._coordinators, self._checkpoints
        if checkpoints is None or not checkpoints.has_storage:
            return True
        return coordinators.cancelled and not coordinators.alive

    def begin(self, has_run: bool) -> list[JobCommand]:
        """Start the final commits after all tasks have terminated. This method is idempotent.

        Args:
            has_run: Whether the job's tasks may have run and left uncommitted results.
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
        """Handle a checkpoint storage response that arrives while the job is terminating.

        If the response reports a completed checkpoint, return the commands that commit it.
        """
        checkpoints = self._checkpoints
        if checkpoints is None or checkpoints.publishing or not self._coordinators.alive:
            return []
        self._waits = False
        return [*checkpoints.commit()] if isinstance(response, Published) else []

    def opened(
        self, response: StorageOpened | StorageRejected, specs: Iterable[pb.CoordinatorSpec]
    ) -> list[JobCommand]:
        """Start coordinators to commit the checkpoint that the storage has loaded.

        If the storage could not load the checkpoint, the final commits are marked as unfinished.
        """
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
        """Stop waiting for the checkpoint storage after `STORAGE_MS_MAX` has elapsed.

        The job does not know whether its last checkpoint completed. The coordinators are stopped
        immediately, because they might otherwise discard the results of a completed checkpoint.
        """
        if not self._waits:
            return []
        self._coordinators.unfinished = True
        return [*self._coordinators.end(), *self._coordinators.cancel()]
