"""The client of a job on an embedded cluster."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.completable_future import CompletableFuture, run_async
from flowyarn.common.job_client import JobClient, JobProgress, StageProgress, VertexProgress
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import (
    ClusterError,
    FlowyarnError,
    JobCancelledError,
    JobFailedError,
    JobSuspendedError,
)
from flowyarn.system.termination import graceful_termination, is_user_interrupt

if TYPE_CHECKING:
    from flowyarn_engine.entrypoint.minicluster import MiniCluster
    from flowyarn_engine.jobmanager.monitoring.views import JobView

#: How long the cluster waits for results before it answers a collect request (s).
COLLECT_WAIT_S: Final = 1.0

logger = logging.getLogger(__name__)


class EmbeddedJobClient(JobClient):
    """The `JobClient` of a job on an embedded cluster."""

    def __init__(self, cluster: MiniCluster, job_id: str) -> None:
        self._cluster = cluster
        self._job_id = job_id

    def get_job_id(self) -> JobID:
        return JobID(self._job_id)

    def get_job_status(self) -> CompletableFuture[JobStatus]:
        return CompletableFuture.completed(self._view().status)

    def cancel(self) -> CompletableFuture[None]:
        """Cancel the job.

        The returned future completes once the job has ended and its files are fully written.
        """
        if not self._cluster.ended.is_set():
            with suppress(CancelledError):  # another thread has closed the cluster
                self._cluster.call(self._cluster.job_manager.cancel(self._job_id))
        return _EndFuture(self._cluster)

    def stop_with_savepoint(
        self, advance_to_end_of_event_time: bool, savepoint_directory: str | None = None
    ) -> CompletableFuture[str]:
        stop = self._cluster.job_manager.savepoints.stop
        drain = advance_to_end_of_event_time

        def stopped() -> str:
            path = self._cluster.call(stop(self._job_id, savepoint_directory, drain=drain))
            _EndFuture(self._cluster).result()
            return path

        return run_async(stopped)

    def trigger_savepoint(self, savepoint_directory: str | None = None) -> CompletableFuture[str]:
        take = self._cluster.job_manager.savepoints.take
        return run_async(lambda: self._cluster.call(take(self._job_id, savepoint_directory)))

    def get_accumulators(self) -> CompletableFuture[dict[str, Any]]:
        return CompletableFuture.completed({})

    def get_job_execution_result(self) -> CompletableFuture[JobExecutionResult]:
        """Return a future for the job's result.

        If the job has an in-process slot (see `minicluster.py`), waiting for the future on the main
        thread runs the job on that thread.
        """
        return _ResultFuture(self._cluster, self._job_id)

    def collect(self, operator_id: str) -> Iterator[Any]:
        records = self._collect(operator_id)
        next(records)  # start the generator, so that closing it runs its cleanup
        return records

    def _collect(self, operator_id: str) -> Iterator[Any]:
        from flowyarn.system.cloudpickle_io import loads

        cluster, position = self._cluster, 0
        try:
            yield None
            cluster.is_awaited = True
            while True:
                chunks, position, is_finished = cluster.call(
                    cluster.job_manager.results.collect(
                        self._job_id, operator_id, position, COLLECT_WAIT_S
                    )
                )
                for chunk in chunks:
                    yield from loads(chunk)
                if is_finished:
                    break
            self.get_job_execution_result().result()
        except FlowyarnError:
            cluster.is_reported = True
            raise
        except KeyboardInterrupt as interrupt:
            cluster.close(cancels=is_user_interrupt(interrupt))
            raise
        finally:
            cluster.collected(operator_id)

    def progress(self) -> JobProgress:
        view = self._view()
        return JobProgress(
            status=view.status,
            duration_ms=view.duration_ms,
            vertices=tuple(
                VertexProgress(
                    vertex_id=vertex.id,
                    name=vertex.name,
                    parallelism=vertex.parallelism,
                    status=vertex.status.name,
                    records_in=vertex.io.records_in,
                    records_out=vertex.io.records_out,
                )
                for vertex in view.vertices
            ),
            restarts=view.restarts,
            last_restarts=view.last_restarts,
            stages=tuple(
                StageProgress(s.parallelism, s.finished, s.running, s.retries, s.bytes_out)
                for s in view.stages
            ),
        )

    def _view(self) -> JobView:
        async def details() -> JobView:
            return self._cluster.job_manager.job_details(self._job_id)

        if self._cluster.outcome is None:
            try:
                return self._cluster.call(details())
            except CancelledError:
                # A signal or a timeout can end `close` before the outcome is recorded.
                if self._cluster.outcome is None:
                    raise ClusterError(f"the cluster of job {self._job_id} is closed") from None
        return self._cluster.outcome


class _EndFuture(CompletableFuture[None]):
    """A future that waits for a canceled or stopped job to end.

    It then closes the job's cluster, unless results remain to be collected.
    """

    def __init__(self, cluster: MiniCluster) -> None:
        super().__init__()
        self._cluster = cluster

    def done(self) -> bool:
        return self._cluster.ended.is_set() or super().done()

    def _wait(self, timeout: float | None) -> None:
        if not self._cluster.ended.wait(timeout):
            raise TimeoutError(f"the job did not end within {timeout} s")
        if not self._cluster.collects:
            self._cluster.close()
        self.complete(None)


class _ResultFuture(CompletableFuture[JobExecutionResult]):
    """A future that waits for the job's result.

    It then closes the job's cluster, unless results remain to be collected.
    """

    def __init__(self, cluster: MiniCluster, job_id: str) -> None:
        super().__init__()
        self._cluster = cluster
        self._job_id = job_id

    def done(self) -> bool:
        if self._cluster.ended.is_set() and not super().done():
            self._settle()
        return super().done()

    def _wait(self, timeout: float | None) -> None:
        if not super().done():
            cluster = self._cluster
            with graceful_termination():
                try:
                    cluster.is_awaited = True
                    cluster.run_here()
                    if not cluster.ended.wait(timeout):
                        cluster.is_awaited = False
                        raise TimeoutError(f"no result within {timeout} s")
                except KeyboardInterrupt as interrupt:
                    cluster.close(cancels=is_user_interrupt(interrupt))
                    raise
            self._settle()
        super()._wait(timeout)

    def _settle(self) -> None:
        """Complete the future, and close the cluster unless results remain to be collected."""
        view = self._cluster.outcome
        self._cluster.is_reported = True
        if not self._cluster.collects:
            self._cluster.close()
        try:
            self.complete(execution_result(view, self._job_id))
        except FlowyarnError as error:
            self.complete_exceptionally(error)


def execution_result(view: JobView | None, job_id: str) -> JobExecutionResult:
    """Return the result of a job that has ended.

    Raises:
        JobCancelledError: If the job was canceled.
        JobSuspendedError: If the cluster was closed while the job was running.
        JobFailedError: If the job failed. The error includes the traceback of the user code.
    """
    if view is None or view.status is JobStatus.CANCELED:
        raise JobCancelledError(f"job {job_id} was cancelled")
    if view.status is JobStatus.FINISHED:
        for finding in view.findings:
            logger.warning("%s; %s", finding.sentence, finding.advice)
        return JobExecutionResult(JobID(job_id), view.duration_ms)
    root = view.root_failure
    if view.status is not JobStatus.FAILED:  # the job was suspended before it could finish or fail
        reason, hint = (root.failure.message, root.failure.hint) if root else ("", "")
        raise JobSuspendedError.because(job_id, reason, hint)
    assert root is not None, "a failed job must have a root failure"
    failure = root.failure
    raise JobFailedError.from_failure(
        job_id,
        task=failure.task or root.task,
        error_class=failure.error_class,
        message=failure.message,
        detail=failure.detail,
        hint=failure.hint,
        traceback=failure.traceback,
    )
