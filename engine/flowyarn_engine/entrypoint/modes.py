"""What a JobManager on YARN lives for: a session, one job, or a user's program."""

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

#: An attached client that has sent no request for this long (s) counts as gone.
CLIENT_RETRY_TIMEOUT_S: Final = 10.0
#: A program that is told to stop may take this long to do so (s).
PROGRAM_GRACE_S: Final = 2.0
#: Error texts for YARN are cut to this length, since YARN keeps diagnostics in memory.
DIAGNOSTICS_CHARS_MAX: Final = 8_000

_PROGRAM_MODULE: Final = "flowyarn.deployment.program.driver"


@dataclass(frozen=True)
class Outcome:
    """How the application is to end: "SUCCEEDED", "FAILED" or "KILLED", and what YARN says why."""

    status: str
    diagnostics: str = ""


#: Final status of a YARN application -> the status of a job.
_STATUSES: Final = {"SUCCEEDED": "FINISHED", "FAILED": "FAILED", "KILLED": "CANCELED"}

#: Stores a job's result where clients look for it when the application is gone.
Keep = Callable[[JobView], Awaitable[None]]


class Mode(Protocol):
    """A reason to live."""

    #: The id of this cluster's only job, or "".
    job_id: str

    async def run(self, job_manager: JobManager, rest_url: str, keep: Keep) -> Outcome:
        """Do it; ends when the application is to end. Cancelled where that is told to stop."""
        ...

    async def wait_until_ready(self) -> None:
        """Wait until clients may connect. A per-job cluster must know its job by then."""
        ...


def mode_of(specification: Specification, directory: Path, application_id: str = "") -> Mode:
    """What this application lives for.

    Args:
        specification: says so.
        directory: of the container.
        application_id: begins the names of a program's jobs, see `Application`.

    Raises:
        ClusterError: the specification is wrong, or the job is not there.
    """
    match specification.mode:
        case "session":
            return Session()
        case "per-job":
            return PerJob(directory / JOB_FILE, specification.attached)
        case "application":
            return Application(specification.program, directory, application_id)
    raise ClusterError(f"{specification.mode!r} is no mode of a cluster on YARN")


class Session:
    """Runs whatever jobs come, until it is told to stop."""

    job_id = ""

    async def run(self, job_manager: JobManager, rest_url: str, keep: Keep) -> Outcome:
        """See Mode."""
        await asyncio.Event().wait()
        raise AssertionError("nobody sets it")

    async def wait_until_ready(self) -> None:
        """See Mode."""


class PerJob:
    """Runs the job in job.zip.

    Args:
        path: of `graph.job_file`.
        attached: a client fetches the result.
    """

    def __init__(self, path: Path, attached: bool) -> None:
        self._graph, self._blobs = read_job(path)
        # `execute_and_collect` submits its job in detached mode, but fetches the records.
        self._has_client = attached or has_collect_sink(self._graph)
        self.job_id = self._graph.job_id
        self._submitted = asyncio.Event()

    async def wait_until_ready(self) -> None:
        """See Mode."""
        await self._submitted.wait()

    async def run(self, job_manager: JobManager, rest_url: str, keep: Keep) -> Outcome:
        """See Mode."""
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
    """Runs the user's program beside the JobManager, as the only client of this cluster.

    Args:
        program: `program` and `context`, as `flow run` gives them to its child.
        directory: the container's, in which the program runs.
        application_id: makes the ids of its jobs. A program that runs again, in a later attempt,
            submits its jobs in the same order, and so finds what has become of them.
    """

    job_id = ""

    def __init__(
        self, program: Mapping[str, Any], directory: Path, application_id: str = ""
    ) -> None:
        self._program = program
        self._application_id = application_id
        self._directory = directory

    async def wait_until_ready(self) -> None:
        """See Mode."""

    async def run(self, job_manager: JobManager, rest_url: str, keep: Keep) -> Outcome:
        """See Mode."""
        errors = ""

        def write_error(text: str) -> None:
            nonlocal errors
            errors = (errors + text)[-DIAGNOSTICS_CHARS_MAX:]
            to_stderr(text)

        # The output passes through this process, which rotates its files.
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
        """What the program's process finds: whom to send its jobs to, and what to run."""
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
        described = self._directory / "program.json"
        described.touch(mode=0o600)
        described.write_text(json.dumps(self._program.get("program") or {}))
        return {
            "FLOWYARN_PROGRAM": str(described),
            "FLOWYARN_CONTEXT": json.dumps(context),
            "FLOWYARN_APPLICATION": self._application_id,
        }


def outcome_of_job(job: JobView) -> Outcome:
    """How an application ends whose one job ended so."""
    if job.status is JobStatus.FINISHED:
        return Outcome("SUCCEEDED", f"job {job.name} ({job.id}) has finished")
    if job.status is JobStatus.CANCELED:
        return Outcome("KILLED", f"job {job.id} was cancelled")
    text = failure_text(job)
    if job.status is JobStatus.SUSPENDED:
        return Outcome("KILLED", f"job {job.id} was suspended: {text}"[:DIAGNOSTICS_CHARS_MAX])
    return Outcome("FAILED", f"job {job.name} ({job.id}) failed: {text}"[:DIAGNOSTICS_CHARS_MAX])


def result_of_program(outcome: Outcome, application_id: str, name: str) -> JobResult:
    """What is kept of a program that is over, as if it were a job with the application's id."""
    return JobResult(
        job_id=application_id,
        application_id=application_id,
        name=name,
        status=_STATUSES[outcome.status],
        result={"diagnostics": outcome.diagnostics},
    )


def outcome_of_result(result: JobResult) -> Outcome:
    """How an application ends, by what an earlier attempt has kept."""
    if result.job_id == result.application_id:
        status = next(ours for ours, jobs in _STATUSES.items() if jobs == result.status)
        return Outcome(status, str(result.result.get("diagnostics") or ""))
    if result.status == "FINISHED":
        return Outcome("SUCCEEDED", f"job {result.name} ({result.job_id}) has finished")
    if result.status in ("CANCELED", "SUSPENDED"):
        return Outcome("KILLED", f"job {result.job_id} was {result.status.lower()}")
    cause = result.result.get("failure-cause") or {}
    text = str(cause.get("stack-trace") or cause.get("message") or "")
    text = f"job {result.name} ({result.job_id}) failed: {text}"
    return Outcome("FAILED", text[:DIAGNOSTICS_CHARS_MAX])


def outcome_of_program(code: int, said: str, jobs: Sequence[JobView]) -> Outcome:
    """How an application ends whose program ended with `code`, having printed `said`."""
    bad = [job for job in jobs if job.status is not JobStatus.FINISHED]
    if code == 0 and not bad:
        return Outcome("SUCCEEDED", "the program has ended")
    if bad and all(job.status is JobStatus.CANCELED for job in bad):
        return Outcome("KILLED", f"job {bad[0].id} was cancelled")
    failed = [job for job in bad if job.status is JobStatus.FAILED]
    if failed:
        return outcome_of_job(failed[0])
    text = f"the program ended with exit code {code}\n{said}"
    return Outcome("FAILED", text[-DIAGNOSTICS_CHARS_MAX:])


def failure_text(job: JobView) -> str:
    """A failed job's reason, as REST says it."""
    cause = execution_result(job)["job-execution-result"].get("failure-cause") or {}
    return str(cause.get("stack-trace") or cause.get("message") or "no reason is known")


def result_of(job: JobView, application_id: str) -> JobResult:
    """What is kept of a job that is over."""
    return JobResult(
        job_id=job.id,
        application_id=application_id,
        name=job.name,
        status=job.status.name,
        result=execution_result(job)["job-execution-result"],
    )
