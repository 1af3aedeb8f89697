"""Jobs that are only tried out, here or on a cluster: for `flow rehearse` and `flow debug`.

Each is made by a child process, that of `flowyarn/tools/rehearse/process.py`.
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

#: A program as it is now, or the directory of one as it was deployed.
Version = ProgramOptions | Path

#: The file in the directory of a run with what its child process has printed.
_LOG_FILE: Final = "log"
#: How often a job on the cluster is asked what it waits for (s).
_LOOK_S: Final = 3.0
#: How long Ctrl-C waits for the cancellation of such a job (s).
_CANCEL_S: Final = 30.0


@dataclass(frozen=True)
class RehearsalResult:
    """What became of a run.

    Attributes:
        failure: what was said where it has failed; None: it went well.
        notes: those of its subtasks.
    """

    failure: str | None
    notes: Sequence[RehearsalReport]

    def total(self, name: str) -> float:
        """The sum of `cpu_s` or `memory_bytes` over its processes."""
        most: dict[str, float] = {}
        for one in self.notes:
            most[one.process] = max(most.get(one.process, 0), getattr(one, name))
        return sum(most.values())

    @property
    def errors(self) -> Counter[str]:
        """How many records were put aside, by error and operator."""
        return sum((Counter(one.errors) for one in self.notes), Counter())


@dataclass(frozen=True, kw_only=True)
class RehearsalRunner:
    """Tries versions of a job out, all from the same state and on the same input.

    Attributes:
        cluster, yarn: what the command line says.
        savepoint, allowed, options, run_dir: see `RehearsalSpec`.
        shared: a directory that this machine and those of the cluster reach: the runs are jobs
            there.
            "": they are embedded.
    """

    cluster: ClusterOptions
    yarn: YarnOptions
    savepoint: str
    allowed: tuple[str, ...]
    options: dict[str, str] = field(default_factory=dict)
    run_dir: str = ""
    shared: str = ""

    def run(self, version: Version, directory: Path) -> RehearsalResult:
        """Try a version out.

        Args:
            directory: it is made, and gets a file of rows for each sink. Those of all runs lie in
                the same directory.

        Raises:
            ProgramError: a function would have reached what is not allowed.
            FlowyarnError: the cluster does not run the job.
        """
        directory = directory.absolute()
        directory.mkdir(mode=0o700)
        trial = RehearsalSpec(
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
            failure = run(version, trial, directory)
        notes = _take_notes(directory)
        _report_refusals(notes)
        if failure is None and not notes:
            failure = "the program has started no job"
        return RehearsalResult(failure, notes)

    def _in_child(self, version: Version, trial: RehearsalSpec, directory: Path) -> str | None:
        """Have a child process do as it is told; what it has printed if it fails."""
        # The seed makes sets have the same order in all runs.
        variables = {
            REHEARSAL_SPEC_VARIABLE: msgspec.json.encode(trial).decode(),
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

    def _on_cluster(self, version: Version, trial: RehearsalSpec, directory: Path) -> str | None:
        """Run the job on the cluster, and bring what it has written; its error if it fails."""
        with (
            tempfile.TemporaryDirectory(prefix="flowyarn-rehearse-") as temporary,
            SharedDirectory(join(self.shared, f"rehearsal-{random_id()[:12]}")) as shared,
        ):
            real, changed = Path(temporary, "real.zip"), Path(temporary, "changed.zip")
            if not isinstance(version, Path):
                build_submission(version, self.cluster, self.yarn, real, self.allowed)
                version = unpack(real.read_bytes(), Path(temporary, "program"))
            trial = msgspec.structs.replace(trial, directory=shared.path, job_file=str(changed))
            failure = self._in_child(version, trial, directory)
            if failure is None:
                failure = self._submit(trial.name, changed)
                shared.bring(directory)
                _join_rows(directory)
        return failure

    def _submit(self, name: str, job_file: Path) -> str | None:
        """Run a job to its end; its error if it fails. It does not outlive this process."""
        graph, blobs = read_job(job_file)
        rest = cluster_client(self.cluster, self.yarn)
        rest.submit(graph.SerializeToString(), blobs)
        job = RestJobClient(rest, graph.job_id)
        interval = Configuration(dict(graph.configuration)).get(CLIENT_HEARTBEAT_INTERVAL)
        job.stay_in_touch(interval.to_seconds())
        click.echo(f"{name}: job {graph.job_id} is on the cluster ...")
        end = job.get_job_execution_result()
        try:
            _wait(job, end)
        except JobFailedError as error:
            return str(error)
        except KeyboardInterrupt:
            # The job's end is waited for, since its tasks write notes into the directory until
            # then.
            with suppress(FlowyarnError, TimeoutError):
                job.cancel().result(_CANCEL_S)
                end.result(_CANCEL_S)
            raise
        return None


def _wait(job: RestJobClient, end: CompletableFuture[JobExecutionResult]) -> None:
    """Wait for a job's end, and say so if it lacks slots.

    Raises:
        FlowyarnError: it has not finished.
    """
    told = ""
    while True:
        with suppress(TimeoutError):
            end.result(_LOOK_S)
            return
        with suppress(ClusterUnreachableError):  # `end` tells if the JobManager does not come back
            waiting = job.progress().waiting
            if waiting and waiting != told:
                click.echo(printable(f"  {waiting}"))
            told = waiting


def _take_notes(directory: Path) -> list[RehearsalReport]:
    """The notes of a run's subtasks, whose files are removed."""
    notes = []
    for path in directory.glob(f"*{NOTES_SUFFIX}"):
        with suppress(msgspec.DecodeError):  # a subtask of a job that failed may have been killed
            notes.append(msgspec.json.decode(path.read_bytes(), type=RehearsalReport))
        path.unlink()
    return notes


def _report_refusals(notes: Sequence[RehearsalReport]) -> None:
    """Tell what functions were kept from, also where they have caught the error and gone on.

    Raises:
        ProgramError: there is something.
    """
    refused = {text: target for one in notes for text, target in one.refused.items()}
    if refused:
        first, *others = refused
        hint = allow_hint(list(refused.values()))
        raise ReadOnlyError(first, detail="\n".join(others) or None, hint=hint)


def _join_rows(directory: Path) -> None:
    """Add the rows of each sink's further subtasks to the file of its first."""
    for part in sorted(directory.glob(f"*{ROWS_SUFFIX}.*")):
        with open(part, "rb") as rows, open(part.with_suffix(""), "ab") as file:
            shutil.copyfileobj(rows, file)
        part.unlink()


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Let children of this process have these variables."""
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
    """Let what this process and its children print go into a file."""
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
