"""The handle to a submitted job, as returned by `execute_async`.

The executors provide the implementations: a REST client for remote clusters, and a client that
calls the embedded cluster directly.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus

__all__ = ["JobClient", "JobProgress", "Restart", "VertexProgress"]


@dataclass(frozen=True)
class VertexProgress:
    """The progress of a job vertex.

    Attributes:
        status: The aggregated execution state of the vertex, such as "RUNNING".
        records_in: The number of records received (for a source, read) since the subtasks were
            deployed, or 0 until the first statistics arrive.
        records_out: The number of records emitted, counted like `records_in`.
    """

    vertex_id: str
    name: str
    parallelism: int
    status: str
    records_in: int = 0
    records_out: int = 0


@dataclass(frozen=True)
class StageProgress:
    """The progress of a stage of a batch job that exchanges data through files.

    Attributes:
        parallelism: The number of tasks, or None until it is derived from the stage's input.
        finished: The number of finished tasks.
        running: The number of tasks that have a slot.
        retries: The number of times that a task of the stage was repeated.
        bytes_out: The bytes that the finished tasks have shuffled, before compression.
    """

    parallelism: int | None
    finished: int
    running: int
    retries: int
    bytes_out: int


@dataclass(frozen=True)
class Restart:
    """The cause of a job restart and the checkpoint that was restored.

    Attributes:
        cause: A one-line description of the failure.
        at_ms: The time of the restart, in milliseconds since the epoch.
        checkpoint_id: The ID of the restored checkpoint, or 0 if the job started from the
            beginning. None if the checkpoint is not known yet, or if the job failed again before it
            was restored.
        traceback: The traceback if user code caused the failure, otherwise an empty string.
        detail: Further lines about the failure, such as the failing record and a hint.
    """

    cause: str
    at_ms: int
    checkpoint_id: int | None = None
    traceback: str = ""
    detail: str = ""


@dataclass(frozen=True)
class JobProgress:
    """The progress of a job.

    Attributes:
        duration_ms: The time since submission, in milliseconds.
        vertices: The progress of each vertex in graph order, sources first.
        waiting: A one-line description of the resources (slots) that the job is waiting for, or an
            empty string.
        restarts: The number of restarts, including a pending restart.
        last_restarts: The most recent restarts, oldest first.
        stages: The progress of each stage, producers first. Empty if the job is pipelined.
    """

    status: JobStatus
    duration_ms: int
    vertices: tuple[VertexProgress, ...] = ()
    waiting: str = ""
    restarts: int = 0
    last_restarts: tuple[Restart, ...] = ()
    stages: tuple[StageProgress, ...] = ()


class JobClient(ABC):
    """A client for monitoring and controlling a submitted job.

    Methods that return a future do not wait for the operation to complete.
    """

    @property
    def shows_progress(self) -> bool:
        """Whether this client already draws the job's progress on the terminal."""
        return False

    @abstractmethod
    def get_job_id(self) -> JobID:
        """Return the ID of the job."""

    @abstractmethod
    def get_job_status(self) -> CompletableFuture[JobStatus]:
        """Return a future for the current status of the job."""

    @abstractmethod
    def cancel(self) -> CompletableFuture[None]:
        """Cancel the job.

        Returns:
            A future that completes when a remote cluster has accepted the request. The job may
            still be running at that point. For an embedded (in-process) job, the future completes
            when the job has ended.
        """

    @abstractmethod
    def stop_with_savepoint(
        self, advance_to_end_of_event_time: bool, savepoint_directory: str | None = None
    ) -> CompletableFuture[str]:
        """Take a savepoint and stop the job.

        Args:
            advance_to_end_of_event_time: Whether to drain the job by emitting the maximum watermark
                first, so that all event-time windows and timers fire.
            savepoint_directory: The target directory, or None for the configured default.

        Returns:
            A future for the path of the savepoint.
        """

    @abstractmethod
    def trigger_savepoint(self, savepoint_directory: str | None = None) -> CompletableFuture[str]:
        """Take a savepoint without stopping the job.

        Args:
            savepoint_directory: The target directory, or None for the configured default.

        Returns:
            A future for the path of the savepoint.
        """

    @abstractmethod
    def get_accumulators(self) -> CompletableFuture[dict[str, Any]]:
        """Return a future for the job's accumulators, which are always an empty dict.

        flowyarn has no user accumulators. This method exists for PyFlink compatibility.
        """

    @abstractmethod
    def get_job_execution_result(self) -> CompletableFuture[JobExecutionResult]:
        """Return a future for the result of the job, which completes when the job terminates.

        The future raises `JobFailedError` if the job fails, `JobCancelledError` if it is canceled
        and `JobSuspendedError` if it is suspended. On an embedded cluster, waiting for the future
        may run the job on the calling thread.
        """

    @abstractmethod
    def collect(self, operator_id: str) -> Iterator[Any]:
        """Iterate over the records of a collect sink (`CollectSpec`) as they arrive.

        Args:
            operator_id: The operator ID of the sink.

        Returns:
            An iterator that blocks until the next record is available and ends when the job ends.

        Raises:
            JobFailedError: If the job fails before it has sent all records.
        """

    @abstractmethod
    def progress(self) -> JobProgress:
        """Return the current progress of the job. May block while querying the cluster."""
