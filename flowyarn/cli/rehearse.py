"""The `flow rehearse` command, which compares the results of two versions of a job."""

from __future__ import annotations

import json
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flowyarn.cli.options import FlowCommand, allow_option, cluster_options, program_options
from flowyarn.cli.upgrades import require_session_cluster, timeout_option
from flowyarn.cli.yarn_options import run_options
from flowyarn.errors import ProgramError, UsageError
from flowyarn.system.termination import graceful_termination
from flowyarn.tools.options import ClusterOptions, ProgramOptions, YarnOptions

if TYPE_CHECKING:
    from flowyarn.tools.rehearse.runner import Version


class _RehearseCommand(FlowCommand):
    """The `flow rehearse` command, whose options may precede or follow PROGRAM.

    If `--against` precedes PROGRAM, all arguments after PROGRAM are passed to the program.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, accepting options either before or after PROGRAM.

        If the required `--against` option is not found before PROGRAM, parse again and look for
        options after PROGRAM too.
        """
        try:
            return super().parse_args(ctx, args)
        except click.MissingParameter:
            ctx.params.clear()
            ctx.allow_interspersed_args = True
            return super().parse_args(ctx, args)


@click.command(
    "rehearse",
    cls=_RehearseCommand,
    context_settings={"allow_interspersed_args": False},
    examples={
        "Compare a new version with the running job orders": (
            "flow rehearse --against orders --key shop,day job.py"
        ),
        "Compare two programs": "flow rehearse --against old.py new.py",
        "Replace the running job after the comparison": (
            "flow rehearse --against orders --promote job.py"
        ),
    },
)
@click.option(
    "--against",
    required=True,
    metavar="JOB|FILE",
    help="The old version: the ID or name of a running job, or a program file.",
)
@click.option(
    "-s",
    "--fromSavepoint",
    "from_savepoint",
    metavar="PATH",
    help="The savepoint or checkpoint that both versions start from. By default, the command takes "
    "a savepoint of the running job, or uses empty state if --against is a file.",
)
@click.option(
    "--duration",
    metavar="DURATION",
    help="Time to wait after taking the savepoint, so that new input accumulates for both versions "
    "to process. Defaults to 1 min.",
)
@click.option(
    "--key",
    metavar="FIELDS",
    default="",
    help="Comma-separated fields by which the output rows of the two versions are matched, such as "
    "`shop,day`.",
)
@allow_option
@click.option(
    "--output-dir",
    metavar="DIR",
    help="Save the rows of both versions in this directory, one file per sink.",
)
@click.option(
    "--on-cluster",
    is_flag=True,
    help="Run both versions on the cluster. Use this if the state is too large for this machine.",
)
@click.option(
    "--promote",
    is_flag=True,
    help="After the comparison, replace the running job: stop it with a savepoint and start "
    "PROGRAM from that savepoint. If PROGRAM fails to start, the old version is restarted. Asks "
    "for confirmation if the output rows differ.",
)
@click.option("--yes", "agreed", is_flag=True, help="With --promote, do not ask for confirmation.")
@timeout_option
@program_options
@cluster_options
@run_options
def rehearse(
    against: str,
    from_savepoint: str | None,
    duration: str | None,
    key: str,
    allowed: tuple[str, ...],
    output_dir: str | None,
    on_cluster: bool,
    promote: bool,
    agreed: bool,
    timeout_s: int,
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> int:
    """Shows how a new version of a job would change the job's results.

    The command runs two versions of a job and compares their output rows. The option --against
    names the old version, and PROGRAM is the new version. Both versions start from the same state
    and read the same input, and their sinks are disabled. The exit code is 1 if the rows differ,
    unless you deployed the new version with --promote.
    """
    if duration is not None and (from_savepoint is not None or Path(against).is_file()):
        raise UsageError(
            "--duration applies only when the rehearsal takes a new savepoint of a running job",
            detail="with --fromSavepoint, or against a program file, all available input is read",
            hint="remove --duration",
        )
    if agreed and not promote:
        raise UsageError("--yes requires --promote")
    return rehearse_program(
        program,
        cluster,
        yarn,
        against,
        from_savepoint=from_savepoint,
        duration=duration,
        key=key,
        allowed=allowed,
        output_dir=output_dir,
        on_cluster=on_cluster,
        promote=promote,
        agreed=agreed,
        timeout_s=timeout_s,
    )


def rehearse_program(
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    against: str,
    *,
    from_savepoint: str | None = None,
    duration: str | None = None,
    key: str = "",
    allowed: Sequence[str] = (),
    output_dir: str | None = None,
    on_cluster: bool = False,
    promote: bool = False,
    agreed: bool = False,
    timeout_s: int = 300,
) -> int:
    """Rehearse a program: compare its results with the old version's, with sinks disabled.

    Args:
        program: The new version.
        cluster: Options that select the cluster of the old version.
        yarn: YARN options for that cluster.
        against: The old version, as the ID or name of a running job, or a program file.
        from_savepoint: The savepoint or checkpoint to start from (`--fromSavepoint`).
        duration: Time to wait for input after taking a savepoint (`--duration`).
        key: Comma-separated fields that identify a row (`--key`).
        allowed: The hosts, programs, paths and plug-ins that are exempt from read-only mode
            (`--allow`).
        output_dir: The directory in which to save the rows (`--output-dir`).
        on_cluster: Whether to run both versions on the cluster.
        promote: Whether to promote the new version afterward, that is, to replace the old job with
            it.
        agreed: Whether to promote without asking for confirmation (`--yes`).
        timeout_s: Seconds that the promoted job has to complete its first checkpoint.

    Returns:
        The exit code, which is 1 if rows differ and the program was not promoted, otherwise 0.

    Raises:
        FlowyarnError: If either version cannot be rehearsed or fails.
    """
    from flowyarn.tools.rehearse import report
    from flowyarn.tools.rehearse.runner import RehearsalRunner
    from flowyarn_engine.entrypoint.job_state import stable_snapshot

    _check_program(program)
    if promote:
        _check_can_promote(against, cluster, yarn)
    if on_cluster:
        require_session_cluster(cluster, yarn, "--on-cluster")
    with (
        graceful_termination(),
        tempfile.TemporaryDirectory(prefix="flowyarn-rehearse-") as temporary,
    ):
        directory = (
            Path(temporary) if output_dir is None else _prepare_output_directory(Path(output_dir))
        )
        old: Version
        if Path(against).is_file():
            old = _with_program(program, against)
        else:
            job_id, old = _fetch_deployed_job(against, cluster, yarn, Path(temporary))
            if promote:
                _reject_applied_job(old)
            from_savepoint = from_savepoint or _savepoint(
                job_id, duration or "1 min", cluster, yarn
            )
        copy = None if on_cluster else Path(temporary, "state")
        savepoint = stable_snapshot(from_savepoint, copy)[0] if from_savepoint else ""
        runner = RehearsalRunner(
            cluster=cluster,
            yarn=yarn,
            savepoint=savepoint,
            allowed=tuple(allowed),
            shared=_shared_directory(savepoint, cluster, yarn) if on_cluster else "",
        )
        outcomes = {}
        for name, version in zip(report.RUNS, (old, old, program), strict=True):
            outcomes[name] = runner.run(version, directory / name)
            if (failure := outcomes[name].failure) is not None:
                which = "new" if name == "new" else "old"
                raise ProgramError(f"the {which} version failed", detail=failure)
        report.show_costs(outcomes)
        differs = report.show_rows(directory, tuple(filter(None, map(str.strip, key.split(",")))))
        if savepoint:
            report.show_open_windows(savepoint)
        if not promote or (differs and not (agreed or _confirm_promotion())):
            return int(differs)
        _promote(job_id, program, cluster, yarn, timeout_s, Path(temporary, "promoted.zip"))
    return 0


def _check_program(program: ProgramOptions) -> None:
    """Check that the program to rehearse (the job's new version) exists.

    The check runs first so that the command does not fail after taking a savepoint and waiting for
    input.

    Raises:
        FlowyarnError: If the program is missing or is read from standard input.
    """
    from flowyarn.client.program import find_program

    program_path = program.python or program.program
    if program_path == "-":
        raise UsageError(
            "the program must be a file", detail="the program may be read more than once"
        )
    if program.module is None:
        find_program(program_path, entry=program.entry)


def _shared_directory(savepoint: str, cluster: ClusterOptions, yarn: YarnOptions) -> str:
    """Return a directory that both this machine and the cluster can access.

    Raises:
        UsageError: If there is neither a savepoint nor a configured savepoint directory.
    """
    from flowyarn.config.options import SAVEPOINT_DIR
    from flowyarn.io.filesystems import absolute
    from flowyarn.tools.targets import find_target
    from flowyarn_engine.entrypoint.job_state import job_directory

    if savepoint:
        return job_directory(savepoint).rpartition("/")[0]
    if configured_directory := find_target(cluster, yarn).configuration.get(SAVEPOINT_DIR.key):
        return absolute(configured_directory)
    raise UsageError(
        "--on-cluster requires an output directory that both the cluster and this machine can "
        "access",
        hint=f"set one with -D {SAVEPOINT_DIR.key}=DIR, or pass a savepoint in a shared directory "
        "with --fromSavepoint",
    )


def _prepare_output_directory(directory: Path) -> Path:
    """Ensure that an empty output directory exists, and return it.

    A new directory is private to this user because rows may contain sensitive data.

    Raises:
        UsageError: If the directory is not empty.
        OutputError: If the directory cannot be created.
    """
    from flowyarn.io.filesystems import writing

    with writing(str(directory)):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise UsageError(f"--output-dir: {directory} is not empty")
    return directory


def _with_program(new: ProgramOptions, path: str) -> ProgramOptions:
    """Return a copy of the options `new` that runs the old program file at `path`.

    Raises:
        UsageError: If the new program was not specified as a positional argument.
    """
    if new.program is None or new.python or new.module:
        raise UsageError(
            "the program is missing", hint="usage: flow rehearse --against FILE PROGRAM [ARGUMENTS]"
        )
    return replace(new, program=path)


def _fetch_deployed_job(
    job: str, cluster: ClusterOptions, yarn: YarnOptions, temporary: Path
) -> tuple[str, Path]:
    """Download the program of a running job into a subdirectory of `temporary`.

    Returns:
        The job ID and that subdirectory.

    Raises:
        FlowyarnError: If the job does not exist or has terminated.
    """
    from flowyarn.client.failed_calls import fetch_program, find_job
    from flowyarn.tools.targets import cluster_client

    client = cluster_client(cluster, yarn)
    job_id = find_job(client, job)
    return job_id, fetch_program(client, job_id, temporary / "deployed")


def _savepoint(job_id: str, span: str, cluster: ClusterOptions, yarn: YarnOptions) -> str:
    """Take a savepoint, wait for new input to arrive, and return the savepoint path.

    Raises:
        FlowyarnError: If the savepoint cannot be taken.
    """
    from flowyarn.client.operations import run_operation
    from flowyarn.common.units import format_duration, parse_duration
    from flowyarn.system.clock import SystemClock
    from flowyarn.tools.targets import cluster_client
    from flowyarn_engine.entrypoint.job_state import expire_rehearsal_savepoints

    try:
        wait = parse_duration(span)
    except ValueError as error:
        raise UsageError(f"--duration: {error}") from error
    client = cluster_client(cluster, yarn)
    path = str(run_operation(client, f"/jobs/{job_id}/savepoints", {})["location"])
    expire_rehearsal_savepoints(path, SystemClock().now_ms())
    click.echo(f"Savepoint: {path}\nWaiting {format_duration(wait)} for new input ...")
    time.sleep(wait.to_seconds())
    return path


def _check_can_promote(against: str, cluster: ClusterOptions, yarn: YarnOptions) -> None:
    """Check that `--promote` can replace the old job with the new version.

    `against` must name a running job, not a program file. The cluster must be a session cluster,
    which keeps running after the old job stops.

    Raises:
        UsageError: If either condition is not met.
    """
    if Path(against).is_file():
        raise UsageError("--promote requires a running job", detail=f"{against} is a program")
    require_session_cluster(cluster, yarn, "--promote")


def _reject_applied_job(deployed: Path) -> None:
    """Reject `--promote` for a job that is managed by `flow apply`.

    `--promote` replaces the job with a new one, which `flow apply` would not recognize as its own.

    Raises:
        UsageError: If `flow apply` manages the job.
    """
    from flowyarn.tools.deployed_program import DeployedProgram
    from flowyarn_engine.graph.job_file import APPLIED

    if applied_json := DeployedProgram(deployed).graph.configuration.get(APPLIED):
        raise UsageError(
            f"--promote: the job belongs to the directory {json.loads(applied_json)['directory']}",
            hint="rehearse without --promote, then upgrade the job with `flow apply`",
        )


def _confirm_promotion() -> bool:
    """Ask the user whether to deploy the new version although its output differs."""
    if sys.stdin.isatty():
        click.echo()
        return click.confirm("Rows differ. Promote the new version?")
    click.echo("\nNot promoted because rows differ. Use --yes to promote anyway.")
    return False


def _promote(
    job_id: str,
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    timeout_s: int,
    path: Path,
) -> None:
    """Replace the running job `job_id` with a job built from `program`.

    Raises:
        FlowyarnError: If the old job cannot be stopped or the new job fails to start. In the second
            case, the old version is resubmitted from its savepoint with a new job ID.
    """
    from flowyarn.tools.apply.upgrades import Upgrades
    from flowyarn.tools.launch import build_submission
    from flowyarn.tools.targets import cluster_client

    new = build_submission(program, cluster, yarn, path)
    click.echo()
    upgrades = Upgrades(cluster_client(cluster, yarn), timeout_s=timeout_s, report=click.echo)
    upgrades.upgrade(new.graph.name, new, job_id)
