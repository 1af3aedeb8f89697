"""Execution of rehearsals (dry runs with sinks disabled), locally or on a cluster.

`flow rehearse` and `flow debug` use this module. A child process builds the job for each run
(`flowyarn/tools/rehearse/process.py`).
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import click
import msgspec

from flowyarn.client.failed_calls import unpack
from flowyarn.client.job_client import RestJobClient
from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.configuration import Configuration
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.config.options import CLIENT_HEARTBEAT_INTERVAL
from flowyarn.deployment.program.runner import REHEARSAL_SPEC_VARIABLE
from flowyarn.errors import ClusterUnreachableError, FlowyarnError, JobFailedError, ReadOnlyError
from flowyarn.io.filesystems import join
from flowyarn.system.ids import random_id
from flowyarn.system.read_only import allow_hint
from flowyarn.system.text import printable
from flowyarn.tools.launch import build_submission, launch
from flowyarn.tools.options import ClusterOptions, ProgramOptions, YarnOptions
from flowyarn.tools.rehearse.spec import ROWS_SUFFIX, RehearsalSpec
from flowyarn.tools.targets import cluster_client
from flowyarn_engine.entrypoint.job_state import SharedDirectory
from flowyarn_engine.graph.job_file import read_job
from flowyarn_engine.graph.rehearsal import NOTES_SUFFIX, REHEARSAL_VARIABLE, RehearsalReport

#: The version of a job to run: either the command-line options for the current program, or the
#: directory with a copy of the deployed program.
Version = ProgramOptions | Path

#: The file in a run's directory that receives the output of the child process.
_LOG_FILE: Final = "log"
#: The interval in seconds between checks of whether a submitted job is waiting for resources, such
#: as slots.
_POLL_INTERVAL_S: Final = 3.0
#: Timeout in seconds for canceling a job on the cluster after Ctrl-C.
_CANCEL_S: Final = 30.0


@dataclass(frozen=True)
class RehearsalResult:
    """The result of one rehearsal (a dry run of a job with sinks disabled).

    Attributes:
        failure: The error output, or None if the run succeeded.
        notes: One report per subtask, with its resource usage and errors.
    """

    failure: str | None
    notes: Sequence[RehearsalReport]

    def total(self, name: str) -> float:
        """Return the sum of `cpu_s` or `memory_bytes` over the run's processes."""
        max_by_process: dict[str, float] = {}
        for report in self.notes:
            max_by_process[report.process] = max(
                max_by_process.get(report.process, 0), getattr(report, name)
            )
        return sum(max_by_process.values())

    @property
    def errors(self) -> Counter[str]:
        """The number of dead-lettered records, by error and operator."""
        return sum((Counter(report.errors) for report in self.notes), Counter())


@dataclass(frozen=True, kw_only=True)
class RehearsalRunner:
    """A runner for rehearsals (dry runs with sinks disabled) of several versions of a job.

    All versions start from the same state and read the same input.

    Attributes:
        cluster, yarn: The options from the command line.
        savepoint, allowed, options, run_dir: See `RehearsalSpec`.
        shared: A directory that both this machine and the cluster can access. If set, the jobs run
            on the cluster. If empty, they run in a local child process.
    """

    cluster: ClusterOptions
    yarn: YarnOptions
    savepoint: str
    allowed: tuple[str, ...]
    options: dict[str, str] = field(default_factory=dict)
    run_dir: str = ""
    shared: str = ""

    def run(self, version: Version, directory: Path) -> RehearsalResult:
        """Dry-run one version of the job, writing the output of its sinks to files.

        Args:
            directory: The directory to create, which receives one file of rows per sink. The
                directories of all runs must have the same parent.

        Raises:
            ProgramError: If a user function tried to access a host or program that is not allowed.
            FlowyarnError: If the cluster does not run the job.
        """
        directory = directory.absolute()
        directory.mkdir(mode=0o700)
        spec = RehearsalSpec(
            name=directory.name,
            directory=str(directory),
            ends_file=str(directory.parent / "ends.json"),
            savepoint=self.savepoint,
            allowed=self.allowed,
            options=self.options,
            run_dir=self.run_dir,
        )
        run = self._on_cluster if self.shared else self._in_child
        with _environment({REHEARSAL_VARIABLE: "1"}):
            failure = run(version, spec, directory)
        reports = _collect_reports(directory)
        _raise_if_blocked(reports)
        if failure is None and not reports:
            failure = "the program did not start a job"
        return RehearsalResult(failure, reports)

    def _in_child(self, version: Version, spec: RehearsalSpec, directory: Path) -> str | None:
        """Run the child process that builds the dry-run job. Return its output on failure, else
        None.
        """
        # A fixed hash seed keeps the iteration order of sets the same in all runs.
        variables = {
            REHEARSAL_SPEC_VARIABLE: msgspec.json.encode(spec).decode(),
            "PYTHONHASHSEED": "0",
        }
        log = directory / _LOG_FILE
        with _environment(variables), _output_into(log):
            if isinstance(version, Path):
                child = [
                    sys.executable,
                    "-P",
                    "-m",
                    "flowyarn.tools.rehearse.process",
                    str(version),
                ]
                code = subprocess.run(child, stdin=subprocess.DEVNULL, check=False).returncode
            else:
                local = replace(self.cluster, target="local", jobmanager=None)
                code = launch(version, local, self.yarn, plan_only="text", allowed=self.allowed)
        return log.read_text(errors="replace").strip() if code else None

    def _on_cluster(self, version: Version, spec: RehearsalSpec, directory: Path) -> str | None:
        """Run the job on the cluster and download its output. Return the error if it fails."""
        with (
            tempfile.TemporaryDirectory(prefix="flowyarn-rehearse-") as temporary,
            SharedDirectory(join(self.shared, f"rehearsal-{random_id()[:12]}")) as shared,
        ):
            real, changed = Path(temporary, "real.zip"), Path(temporary, "changed.zip")
            if not isinstance(version, Path):
                build_submission(version, self.cluster, self.yarn, real, self.allowed)
                version = unpack(real.read_bytes(), Path(temporary, "program"))
            spec = msgspec.structs.replace(spec, directory=shared.path, job_file=str(changed))
            failure = self._in_child(version, spec, directory)
            if failure is None:
                failure = self._submit(spec.name, changed)
                shared.download(directory)
                _join_rows(directory)
        return failure

    def _submit(self, name: str, job_file: Path) -> str | None:
        """Submit a job, wait for it to end, and return its error message, if any.

        The cluster cancels the job if this client process exits first.
        """
        graph, blobs = read_job(job_file)
        rest = cluster_client(self.cluster, self.yarn)
        rest.submit(graph.SerializeToString(), blobs)
        job = RestJobClient(rest, graph.job_id)
        interval = Configuration(dict(graph.configuration)).get(CLIENT_HEARTBEAT_INTERVAL)
        job.start_heartbeats(interval.to_seconds())
        click.echo(f"{name}: submitted job {graph.job_id} to the cluster ...")
        end = job.get_job_execution_result()
        try:
            _wait(job, end)
        except JobFailedError as error:
            return str(error)
        except KeyboardInterrupt:
            # Wait for the canceled job to terminate. Until then, its tasks may still write report
            # files to the directory shared with the cluster.
            with suppress(FlowyarnError, TimeoutError):
                job.cancel().result(_CANCEL_S)
                end.result(_CANCEL_S)
            raise
        return None


def _wait(job: RestJobClient, end: CompletableFuture[JobExecutionResult]) -> None:
    """Wait for a job to terminate, and print a message if it is waiting for slots.

    Raises:
        FlowyarnError: If the job did not finish successfully.
    """
    last_message = ""
    while True:
        with suppress(TimeoutError):
            end.result(_POLL_INTERVAL_S)
            return
        # if the JobManager stays unreachable, `end.result` raises
        with suppress(ClusterUnreachableError):
            waiting = job.progress().waiting
            if waiting and waiting != last_message:
                click.echo(printable(f"  {waiting}"))
            last_message = waiting


def _collect_reports(directory: Path) -> list[RehearsalReport]:
    """Read and delete the report files that the subtasks of a dry run wrote to `directory`."""
    reports = []
    for path in directory.glob(f"*{NOTES_SUFFIX}"):
        # a subtask that was killed may leave an incomplete file
        with suppress(msgspec.DecodeError):
            reports.append(msgspec.json.decode(path.read_bytes(), type=RehearsalReport))
        path.unlink()
    return reports


def _raise_if_blocked(notes: Sequence[RehearsalReport]) -> None:
    """Raise if a user function tried to access an external system during the dry run.

    The subtasks report each blocked attempt, so it is detected even if the function caught the
    error.

    Raises:
        ProgramError: If any access was blocked.
    """
    blocked = {text: target for report in notes for text, target in report.refused.items()}
    if blocked:
        first, *others = blocked
        hint = allow_hint(list(blocked.values()))
        raise ReadOnlyError(first, detail="\n".join(others) or None, hint=hint)


def _join_rows(directory: Path) -> None:
    """Merge the output files of each sink's subtasks into the file of its first subtask."""
    for part in sorted(directory.glob(f"*{ROWS_SUFFIX}.*")):
        with open(part, "rb") as rows, open(part.with_suffix(""), "ab") as file:
            shutil.copyfileobj(rows, file)
        part.unlink()


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Temporarily set environment variables, so that child processes inherit them."""
    before = {name: os.environ.get(name) for name in variables}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name, value in before.items():
            os.environ.pop(name)
            if value is not None:
                os.environ[name] = value


@contextmanager
def _output_into(path: Path) -> Iterator[None]:
    """Redirect stdout and stderr of this process and its children to a file."""
    sys.stdout.flush()
    sys.stderr.flush()
    before = os.dup(1), os.dup(2)
    with open(path, "wb") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    try:
        yield
    finally:
        sys.stdout.flush()
        for number, old in enumerate(before, 1):
            os.dup2(old, number)
            os.close(old)
