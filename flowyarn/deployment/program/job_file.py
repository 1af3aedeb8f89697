"""Writes a program's job to a file instead of submitting it.

`flow apply` and `flow rehearse` (a dry run) use the file to inspect the job before it runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

from flowyarn.client.job import build_job
from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.job_client import JobClient, JobProgress
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.executor import find_executor
from flowyarn.errors import ProgramError
from flowyarn_engine.graph import build_stream_graph
from flowyarn_engine.graph.job_file import write_job

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.datastream.executor import Pipeline


class SessionExecutor(Protocol):
    """An executor that submits jobs to a running cluster."""

    def file_store(self, configuration: Mapping[str, str]) -> FileStore | None:
        """Return a store for large files that the cluster's nodes can read.

        None means that the files are shipped with the job.
        """
        ...


class JobFileExecutor:
    """An executor that builds a program's single job and writes it to a file.

    Args:
        path: The file to write, in the format of `graph.job_file`. It must not exist yet.
        target: The `execution.target` of the cluster that the job is built for.
    """

    def __init__(self, path: Path, target: str) -> None:
        self._path = path
        self._target = target

    def submit(self, pipeline: Pipeline, *, attached: bool) -> JobClient:
        """Write the job to the file without starting it."""
        if self._path.exists():
            raise ProgramError(
                "the program starts a second job",
                detail="each entry in jobs.yaml must correspond to exactly one job",
                hint="select the job with the program's arguments (`args`) and add one entry per "
                "job; in SQL, combine INSERT statements into one job with EXECUTE STATEMENT "
                "SET",
            )
        executor: Any = find_executor(self._target)
        session: SessionExecutor = executor
        store = session.file_store(pipeline.configuration)
        built = build_job(pipeline, embedded=False, store=store)
        write_job(self._path, built.graph, built.blobs)
        return _UnstartedJob(built.graph.job_id)

    def plan(self, pipeline: Pipeline) -> str:
        """Return the job's execution plan as JSON."""
        return build_stream_graph(pipeline).plan_json()


class _UnstartedJob(JobClient):
    """A client for a job that has not been submitted yet. Only the job ID is available."""

    def __init__(self, job_id: str) -> None:
        self._job_id = JobID(job_id)

    def get_job_id(self) -> JobID:
        return self._job_id

    def get_job_status(self) -> CompletableFuture[JobStatus]:
        _reject_wait("the job's status")

    def cancel(self) -> CompletableFuture[None]:
        _reject_wait("the job's cancellation")

    def stop_with_savepoint(
        self, advance_to_end_of_event_time: bool, savepoint_directory: str | None = None
    ) -> CompletableFuture[str]:
        _reject_wait("a savepoint")

    def trigger_savepoint(self, savepoint_directory: str | None = None) -> CompletableFuture[str]:
        _reject_wait("a savepoint")

    def get_accumulators(self) -> CompletableFuture[dict[str, Any]]:
        _reject_wait("the job's accumulators")

    def get_job_execution_result(self) -> CompletableFuture[JobExecutionResult]:
        _reject_wait("the job to finish")

    def collect(self, operator_id: str) -> Iterator[Any]:
        _reject_wait("the job's results")

    def progress(self) -> JobProgress:
        _reject_wait("the job's progress")


def _reject_wait(awaited: str) -> NoReturn:
    raise ProgramError(
        f"the program waits for {awaited}, but `flow apply` starts the job only after the program "
        "exits",
        hint="write results to a sink, and end the program with execute() or execute_async()",
    )
