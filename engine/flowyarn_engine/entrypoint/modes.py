"""Deployment modes of a JobManager on YARN or Kubernetes: session, per-job and application."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import JOB_FILE, SECRET_FILE, JobResult
from flowyarn_engine.entrypoint.specification import Specification
from flowyarn_engine.graph.job_file import has_collect_sink, read_job
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.rest.job_responses import execution_result
from flowyarn_engine.taskmanager.diagnostics.output import OutputPump, to_stderr, to_stdout

#: An attached client is considered disconnected after this many seconds without a request.
CLIENT_RETRY_TIMEOUT_S: Final = 10.0
#: Time that a program has to exit after SIGTERM, in seconds.
PROGRAM_GRACE_S: Final = 2.0
#: Maximum length of an application's diagnostics message, in characters. YARN stores the message in
#: memory.
DIAGNOSTICS_CHARS_MAX: Final = 8_000

_PROGRAM_MODULE: Final = "flowyarn.deployment.program.driver"


@dataclass(frozen=True)
class Outcome:
    """An application's final status ("SUCCEEDED", "FAILED" or "KILLED") and diagnostics."""

    status: str
    diagnostics: str = ""


#: Maps the final status of a YARN application to a job status.
_STATUSES: Final = {"SUCCEEDED": "FINISHED", "FAILED": "FAILED", "KILLED": "CANCELED"}

#: Stores a job's result so that clients can read it after the application has ended.
ResultWriter = Callable[[JobView], Awaitable[None]]


class Mode(Protocol):
    """A deployment mode, which determines what the cluster runs and when it shuts down."""

    #: The ID of the job in per-job mode, otherwise "".
    job_id: str

    async def run(self, job_manager: JobManager, rest_url: str, keep: ResultWriter) -> Outcome:
        """Run the workload and return the application's outcome.

        The coroutine is canceled when the application is asked to stop.
        """
        ...

    async def wait_until_ready(self) -> None:
        """Wait until the cluster is ready for clients.

        A per-job cluster is ready once it has submitted its job.
        """
        ...


def mode_of(specification: Specification, directory: Path, application_id: str = "") -> Mode:
    """Create the deployment mode that the specification names.

    Args:
        specification: The application's specification.
        directory: The container's working directory.
        application_id: The ID from which a program's job IDs are derived. See `Application`.

    Raises:
        ClusterError: If the specification is invalid or the job file is missing.
    """
    match specification.mode:
        case "session":
            return Session()
        case "per-job":
            return PerJob(directory / JOB_FILE, specification.attached)
        case "application":
            return Application(specification.program, directory, application_id)
    raise ClusterError(f"unknown cluster mode {specification.mode!r}")


class Session:
    """Session mode, which runs submitted jobs until the cluster is stopped."""

    job_id = ""

    async def run(self, job_manager: JobManager, rest_url: str, keep: ResultWriter) -> Outcome:
        """Wait until the coroutine is canceled."""
        await asyncio.Event().wait()
        raise AssertionError("unreachable: the event is never set")

    async def wait_until_ready(self) -> None:
        """Return immediately, because a session is always ready."""


class PerJob:
    """Per-job mode, which runs the job in job.zip.

    Args:
        path: The path of the job file. See `graph.job_file`.
        attached: Whether a client fetches the result.
    """

    def __init__(self, path: Path, attached: bool) -> None:
        self._graph, self._blobs = read_job(path)
        # `execute_and_collect` submits its job in detached mode but still fetches the records, so a
        # job with a collect sink also has a client.
        self._has_client = attached or has_collect_sink(self._graph)
        self.job_id = self._graph.job_id
        self._submitted = asyncio.Event()

    async def wait_until_ready(self) -> None:
        """Wait until the job has been submitted."""
        await self._submitted.wait()

    async def run(self, job_manager: JobManager, rest_url: str, keep: ResultWriter) -> Outcome:
        """Submit the job, wait for it to end, and store its result."""
        try:
            await job_manager.submit(self._graph, self._blobs)
        finally:
            self._submitted.set()
        self._blobs.clear()
        try:
            job = await job_manager.wait_ended(self.job_id)
        except asyncio.CancelledError:
            if job_manager.abandoned:
                raise
            await job_manager.cancel(self.job_id)
            job = await job_manager.wait_ended(self.job_id)
        await keep(job)
        await job_manager.operations.wait_seen(CLIENT_RETRY_TIMEOUT_S)
        if self._has_client:
            await job_manager.results.wait_fetched(self.job_id, CLIENT_RETRY_TIMEOUT_S)
        return outcome_of_job(job)


class Application:
    """Application mode, which runs the user's program in the JobManager's container.

    Args:
        program: The `program` and `context` values that `flow run` passes to its child process.
        directory: The container's working directory, in which the program runs.
        application_id: The ID from which job IDs are derived. In a later application attempt, the
            program submits its jobs in the same order. It therefore gets the same job IDs and finds
            the status of the earlier attempt's jobs.
    """

    job_id = ""

    def __init__(
        self, program: Mapping[str, Any], directory: Path, application_id: str = ""
    ) -> None:
        self._program = program
        self._application_id = application_id
        self._directory = directory

    async def wait_until_ready(self) -> None:
        """Return immediately, because clients can connect before the program starts."""

    async def run(self, job_manager: JobManager, rest_url: str, keep: ResultWriter) -> Outcome:
        """Run the program in a child process, wait for its jobs, and store their results."""
        errors = ""

        def write_error(text: str) -> None:
            nonlocal errors
            errors = (errors + text)[-DIAGNOSTICS_CHARS_MAX:]
            to_stderr(text)

        # Pipe the user program's stdout and stderr through this process, which rotates the output
        # files.
        pump, (out, program_out), (err, program_err) = OutputPump(), os.pipe(), os.pipe()
        pump.add(out, to_stdout)
        pump.add(err, write_error)
        try:
            child = await asyncio.create_subprocess_exec(
                sys.executable,
                *(["-P"] if sys.flags.safe_path else []),
                "-m",
                _PROGRAM_MODULE,
                cwd=self._directory,
                env={**os.environ, **self._variables(rest_url)},
                stdin=asyncio.subprocess.DEVNULL,
                stdout=program_out,
                stderr=program_err,
            )
        finally:
            os.close(program_out)
            os.close(program_err)
        try:
            code = await child.wait()
        except asyncio.CancelledError:
            child.terminate()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(child.wait(), PROGRAM_GRACE_S)
            return Outcome("KILLED", "the application was stopped")
        finally:
            if child.returncode is None:
                child.kill()
            pump.close()
        jobs = [await job_manager.wait_ended(job.id) for job in job_manager.jobs()]
        for job in jobs:
            await keep(job)
        return outcome_of_program(code, errors, jobs)

    def _variables(self, rest_url: str) -> dict[str, str]:
        """Return the environment variables that specify the program and its target cluster."""
        context = dict(self._program.get("context") or {})
        context["target"] = "remote"
        context["configuration"] = {
            **(context.get("configuration") or {}),
            "execution.target": "remote",
            "rest.address": rest_url,
            "security.internal.secret-file": str((self._directory / SECRET_FILE).resolve()),
        }
        # The arguments are passed in a file: an environment variable is too short for a long
        # command line.
        program_file = self._directory / "program.json"
        program_file.touch(mode=0o600)
        program_file.write_text(json.dumps(self._program.get("program") or {}))
        return {
            "FLOWYARN_PROGRAM": str(program_file),
            "FLOWYARN_CONTEXT": json.dumps(context),
            "FLOWYARN_APPLICATION": self._application_id,
        }


def outcome_of_job(job: JobView) -> Outcome:
    """Return the outcome of an application from the final status of its job."""
    if job.status is JobStatus.FINISHED:
        return Outcome("SUCCEEDED", f"job {job.name} ({job.id}) has finished")
    if job.status is JobStatus.CANCELED:
        return Outcome("KILLED", f"job {job.id} was cancelled")
    text = failure_text(job)
    if job.status is JobStatus.SUSPENDED:
        return Outcome("KILLED", f"job {job.id} was suspended: {text}"[:DIAGNOSTICS_CHARS_MAX])
    return Outcome("FAILED", f"job {job.name} ({job.id}) failed: {text}"[:DIAGNOSTICS_CHARS_MAX])


def result_of_program(outcome: Outcome, application_id: str, name: str) -> JobResult:
    """Return a program's outcome as a job result that uses the application ID as job ID."""
    return JobResult(
        job_id=application_id,
        application_id=application_id,
        name=name,
        status=_STATUSES[outcome.status],
        result={"diagnostics": outcome.diagnostics},
    )


def outcome_of_result(result: JobResult) -> Outcome:
    """Return the outcome of an application from a result stored by an earlier attempt."""
    if result.job_id == result.application_id:
        status = next(
            yarn_status
            for yarn_status, job_status in _STATUSES.items()
            if job_status == result.status
        )
        return Outcome(status, str(result.result.get("diagnostics") or ""))
    if result.status == "FINISHED":
        return Outcome("SUCCEEDED", f"job {result.name} ({result.job_id}) has finished")
    if result.status in ("CANCELED", "SUSPENDED"):
        return Outcome("KILLED", f"job {result.job_id} was {result.status.lower()}")
    cause = result.result.get("failure-cause") or {}
    text = str(cause.get("stack-trace") or cause.get("message") or "")
    place = f" on {cause['host']}" if cause.get("host") else ""
    text = f"job {result.name} ({result.job_id}) failed{place}: {text}"
    return Outcome("FAILED", text[:DIAGNOSTICS_CHARS_MAX])


def outcome_of_program(code: int, error_output: str, jobs: Sequence[JobView]) -> Outcome:
    """Return an application's outcome from its program's exit code, error output and jobs."""
    unsuccessful = [job for job in jobs if job.status is not JobStatus.FINISHED]
    if code == 0 and not unsuccessful:
        return Outcome("SUCCEEDED", "the program has ended")
    if unsuccessful and all(job.status is JobStatus.CANCELED for job in unsuccessful):
        return Outcome("KILLED", f"job {unsuccessful[0].id} was cancelled")
    failed = [job for job in unsuccessful if job.status is JobStatus.FAILED]
    if failed:
        return outcome_of_job(failed[0])
    text = f"the program ended with exit code {code}\n{error_output}"
    return Outcome("FAILED", text[-DIAGNOSTICS_CHARS_MAX:])


def failure_text(job: JobView) -> str:
    """Return a job's failure cause as the REST API reports it."""
    cause = execution_result(job)["job-execution-result"].get("failure-cause") or {}
    return str(cause.get("stack-trace") or cause.get("message") or "no reason is known")


def result_of(job: JobView, application_id: str) -> JobResult:
    """Return the result to store for a job that has ended."""
    return JobResult(
        job_id=job.id,
        application_id=application_id,
        name=job.name,
        status=job.status.name,
        result=execution_result(job)["job-execution-result"],
    )
