"""`flow debug`: open pdb at the line where a function failed, with its record and state."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from flowyarn.cli.options import FlowCommand, allow_option, cluster_options, program_options
from flowyarn.cli.yarn_options import run_options
from flowyarn.errors import FlowyarnError, UsageError
from flowyarn.system.extras import install_hint
from flowyarn.system.read_only import read_only_environment
from flowyarn.system.text import printable
from flowyarn.tools.debug.failed_jobs import directory_of
from flowyarn.tools.options import ClusterOptions, ProgramOptions, YarnOptions

#: Environment variables for the child process that replays a failed call, which is the recorded
#: input of a user function that raised. `flowyarn/tools/debug/process.py` defines the same names.
#: CALL_VARIABLE holds the path of the call's file. ALONE_VARIABLE is set to replay without a
#: debugger. TRUSTED_VARIABLE is set if the call comes from a job, not from a `--case` file.
CALL_VARIABLE, ALONE_VARIABLE = "FLOWYARN_FAILED_CALL", "FLOWYARN_CALL_ALONE"
TRUSTED_VARIABLE = "FLOWYARN_CALL_TRUSTED"
#: The environment variable that holds the `--listen` port. `flowyarn/tools/debug/post_mortem.py`
#: waits on that port for an editor's debugger to attach.
LISTEN_VARIABLE = "FLOWYARN_DEBUG_LISTEN"
RESULT_SUFFIX = ".result"

#: Dependencies between command-line options. If the option in a key is specified, at least one of
#: the options in its value must be specified too.
_NEEDS = {
    "--operator": ("--record",),
    **dict.fromkeys(("--record", "--key", "--timestamp", "--input"), ("--operator",)),
    "--fromSavepoint": ("--operator", "--replay"),
}
#: Maps an option to the options that cannot be combined with it.
_EXCLUDES = {
    "--operator": ("--replay", "--case", "--list", "--number", "--output", "--test", "--mask"),
    "--replay": ("--case", "--list", "--number"),
    "--list": ("--number", "--output", "--test", "--mask", "--listen", "--allow"),
    "--output": ("--test", "--listen"),
}

if TYPE_CHECKING:
    from flowyarn.records.failed_call import FailedCall


class _DebugCommand(FlowCommand):
    """The `flow debug` command, which accepts options both before and after JOB.

    All options must precede PROGRAM.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments in two passes, to accept options between JOB and PROGRAM.

        The first pass stops at JOB. The second pass parses the arguments again with JOB removed.
        """
        rest = super().parse_args(ctx, args)
        job, trailing = ctx.params["program"], list(ctx.params["arguments"])
        if job is None or ctx.params["case"] is not None:
            ctx.params["job"] = None
            return rest
        ctx.params.clear()
        rest = super().parse_args(ctx, args[: len(args) - len(trailing) - 1] + trailing)
        ctx.params["job"] = job
        return rest


@click.command(
    "debug",
    cls=_DebugCommand,
    context_settings={"allow_interspersed_args": False},
    options_metavar="[OPTIONS] [JOB]",
    examples={
        "Debug the latest failure on this machine": "flow debug",
        "Check whether job.py fixes the failure of the job orders": "flow debug orders job.py",
        "Write a test that reproduces the failure": (
            "flow debug --test test_orders.py orders job.py"
        ),
    },
)
@click.option(
    "--list",
    "lists",
    is_flag=True,
    help="List the job's failed calls and exit. A failed call is the saved input of a user "
    "function that raised an exception.",
)
@click.option(
    "--number",
    type=click.IntRange(1),
    default=1,
    metavar="N",
    help="Debug the failed call that has this number in the --list output. Defaults to the latest "
    "failed call.",
)
@click.option(
    "--case",
    metavar="FILE",
    help="Load the failed call from a file that --output wrote, instead of from a job.",
)
@click.option(
    "--output",
    "output_file",
    metavar="FILE",
    help="Save the failed call to a file instead of opening the debugger.",
)
@click.option(
    "--test",
    metavar="FILE",
    help="Write a test to FILE that reproduces the failed call with the code in PROGRAM.",
)
@click.option(
    "--mask",
    "masked",
    metavar="FIELD",
    multiple=True,
    help="Hide a confidential field by replacing its value with a placeholder in the record, key "
    "and state of the failed call. Can be repeated.",
)
@click.option(
    "--replay",
    "replays",
    is_flag=True,
    help="Run JOB again from its latest checkpoint, with sinks disabled, until a user function "
    "raises an exception.",
)
@allow_option
@click.option(
    "--operator",
    metavar="NAME",
    help="Debug a record of your choice instead of a failed call. The operator with this UID or "
    "name processes the record from --record, using the state of JOB.",
)
@click.option(
    "--record",
    metavar="JSON",
    help="The record for --operator: JSON, a Python literal or a plain string.",
)
@click.option(
    "--key",
    metavar="JSON",
    help="The key of the record from --record. By default, the program's key selector computes the "
    "key.",
)
@click.option(
    "--timestamp",
    "timestamp_ms",
    type=click.IntRange(-(2**62), 2**62),
    metavar="MS",
    help="The event time of the record from --record, in milliseconds. Defaults to the earliest "
    "timestamp at which the record is not late.",
)
@click.option(
    "--input",
    "input_number",
    type=click.IntRange(1, 2),
    default=1,
    metavar="1|2",
    help="The input that receives the record from --record, if the operator has two inputs.",
)
@click.option(
    "-s",
    "--fromSavepoint",
    "from_savepoint",
    metavar="PATH",
    help="The savepoint or checkpoint to use with --operator or --replay.",
)
@click.option(
    "--listen",
    type=click.IntRange(0, 65535),
    metavar="PORT",
    help="Wait for the VS Code debugger to attach on this port, such as 5678, instead of opening "
    "pdb.",
)
@click.option(
    "--result",
    metavar="FILE",
    hidden=True,
    help="The file from which `FailedCall.run` reads the result.",
)
@program_options
@cluster_options
@run_options
def debug(
    job: str | None,
    lists: bool,
    number: int,
    case: str | None,
    output_file: str | None,
    test: str | None,
    masked: tuple[str, ...],
    replays: bool,
    allowed: tuple[str, ...],
    operator: str | None,
    record: str | None,
    key: str | None,
    timestamp_ms: int | None,
    input_number: int,
    from_savepoint: str | None,
    listen: int | None,
    result: str | None,
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> int:
    """Reproduces an exception from a job's user function and opens it in the pdb debugger.

    JOB is a job ID, a job name or a job's checkpoint directory. It defaults to the job that failed
    most recently on this machine. To check a fix, pass your edited PROGRAM after JOB. The command
    then calls the edited user function with the record that caused the failure, and opens pdb only
    if the function still raises an exception.

    When a user function raises an exception in a running job, flowyarn saves the record that the
    function was processing, together with the keyed state for that record's key. The saved record
    and state are called a failed call. `flow debug` reproduces the exception by calling the same
    function with that record and state.
    """
    from flowyarn.client.failed_calls import calls_of
    from flowyarn.records.failed_call import FailedCall
    from flowyarn.records.literals import read_literals

    _check_options(click.get_current_context())
    if job is not None and Path(job).is_file():
        raise UsageError(
            f"expected a job, got the file {job}",
            hint=f"specify the job first: flow debug JOB {job}",
        )
    if test is not None and program.program is None:
        raise UsageError("--test needs a program", hint=f"flow debug --test {test} JOB job.py")
    if listen is not None:
        _check_can_listen(listen)
        os.environ[LISTEN_VARIABLE] = str(listen)
    with tempfile.TemporaryDirectory(prefix="flowyarn-debug-") as temporary:
        path = Path(temporary, "call")
        result_path = path.with_name(path.name + RESULT_SUFFIX)
        directory: Path | None = None
        if operator is not None or replays:
            from flowyarn.tools.debug.state_replay import DebuggedJob

            debugged = DebuggedJob(job, cluster, yarn, Path(temporary))
            version = _version(program, debugged.program)
            if operator is not None:
                record_fields = {"operator": operator, "record": record, "key": key}
                extra_fields = {"timestamp_ms": timestamp_ms, "input_index": input_number - 1}
                _write(path, debugged.own_record(from_savepoint, **record_fields, **extra_fields))
                return _call(path, version, cluster, yarn, allowed) or int(not result_path.exists())
            if (directory := debugged.replay(version, from_savepoint, allowed)) is None:
                if output_file or test:
                    raise FlowyarnError(
                        "no function failed, so there is no failed call to save",
                        hint="replay the deployed program with --output FILE, then continue with "
                        "--case",
                    )
                click.echo("No function failed.")
                return 0
        elif case is None:
            directory = directory_of(job, cluster, yarn, Path(temporary))
        calls = [Path(case or "")] if directory is None else calls_of(directory)
        if lists:
            for index, call_path in enumerate(calls, 1):
                click.echo(printable(f"{index:>4}  {FailedCall.from_file(call_path).summary()}"))
            return 0
        if number > len(calls):
            raise UsageError(
                f"the job has only {len(calls)} failed calls", hint="list them with --list"
            )
        call = FailedCall.from_file(calls[number - 1])
        original, call = call, call.masked(masked) if masked else call
        if output_file is not None:
            _write(Path(output_file), call.text + "\n")
            click.echo(
                f"Saved the failed call to {output_file}. Reproduce it with: flow debug --case "
                f"{output_file} PROGRAM"
            )
            return 0
        for line in call.describe():
            click.echo(printable(line))
        _write(path, call.text)
        if case is None:
            os.environ[TRUSTED_VARIABLE] = "1"
        version = _version(program, directory)
        code = _call(path, version, cluster, yarn, allowed, unattended=result is not None)
        if result is not None and result_path.exists():
            shutil.copyfile(result_path, result)
        if test is not None:
            output = result_path.read_text() if result_path.exists() else None
            # Check that no value hidden with `--mask` leaks into the generated test. The function's
            # output may contain such a value from another source, such as a lookup table.
            original.check_masked(masked, [read_literals(output or "None"), program.arguments])
            _write_test(Path(test), call, program, output)
    return code


def _check_options(context: click.Context) -> None:
    """Validate the combination of command-line options.

    Raises:
        UsageError: If an option lacks an option that it requires or conflicts with another.
    """
    specified = {
        max(parameter.opts, key=len)
        for parameter in context.command.params
        if context.get_parameter_source(parameter.name or "") is ParameterSource.COMMANDLINE
    }
    for name, needed in _NEEDS.items():
        if name in specified and specified.isdisjoint(needed):
            raise UsageError(f"{name} needs {' or '.join(needed)}", hint="see flow debug --help")
    for name, excluded in _EXCLUDES.items():
        if name in specified and (conflicts := specified.intersection(excluded)):
            raise UsageError(
                f"{name} cannot be combined with {min(conflicts)}", hint="remove one of the options"
            )


def _check_can_listen(port: int) -> None:
    """Check that an editor's debugger will be able to attach on `port`.

    The check runs early so that the command does not fail after a lengthy replay of the job.

    Raises:
        FlowyarnError: If debugpy is missing or too old, or the port is unavailable.
    """
    import socket

    try:
        from debugpy import trigger_exception_handler  # noqa: F401
    except ImportError as error:
        raise FlowyarnError(
            "--listen requires debugpy 1.8.23 or newer",
            hint=install_hint("debug"),
        ) from error
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError as error:
        raise FlowyarnError(
            f"--listen: cannot bind to port {port}: {os.strerror(error.errno or 0)}",
            hint="choose another port, or pass 0 to use any free port",
        ) from error


def _version(program: ProgramOptions, directory: Path | None) -> ProgramOptions | Path:
    """Return the version of the program to debug.

    This is `program` if the command line specifies one. Otherwise it is `directory`, which contains
    the program as it was deployed.

    Raises:
        UsageError: If neither is available.
    """
    if program.program or program.module or program.python:
        return program
    if directory is None:
        raise UsageError(
            "the program is missing",
            detail="no program is stored with a --case file, or for a job that ended without a "
            "failed call",
            hint="add the program at the end of the command: flow debug ... job.py",
        )
    return directory


def _call(
    path: Path,
    version: ProgramOptions | Path,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    allowed: tuple[str, ...],
    *,
    unattended: bool = False,
) -> int:
    """Run a user function call in a child process and return the exit code.

    Args:
        path: The file that contains the call, which is either a recorded failed call or the record
            specified with `--record`.
        version: The program from the command line, or the directory of the deployed program.
        allowed: The hosts, programs, paths and plug-ins that are exempt from read-only mode.
        unattended: Whether to run without an interactive debugger. It is ignored if `version` is a
            directory.
    """
    from flowyarn.tools.launch import launch

    sys.stdout.flush()
    if isinstance(version, Path):
        command = [sys.executable, "-P", "-m", "flowyarn.tools.debug.process"]
        environment = {**os.environ, **read_only_environment(allowed)}
        command += [str(path), str(version)]
        return subprocess.run(command, env=environment, check=False).returncode
    os.environ[CALL_VARIABLE] = str(path)
    if unattended:
        os.environ[ALONE_VARIABLE] = "1"
    local = replace(cluster, target="local", jobmanager=None)
    return launch(version, local, yarn, plan_only="text", allowed=allowed)


def _write_test(path: Path, call: FailedCall, program: ProgramOptions, output: str | None) -> None:
    """Write a test that replays the recorded call of a user function that raised.

    If the call succeeds with the current program, `output` is its result, and the test asserts that
    result.
    """
    from flowyarn.tools.debug.reproducer import test_of

    assert program.program is not None, "checked by the caller"
    _write(path, test_of(call, path, Path(program.program), program.arguments, output))
    click.echo(
        f"Wrote the test to {path}" + ("." if output else ". It fails until the program is fixed.")
    )


def _write(path: Path, text: str) -> None:
    """Write a file with owner-only permissions, because it contains a job's data.

    Raises:
        FlowyarnError: If the file cannot be written.
    """
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            if path.is_file():
                os.fchmod(file.fileno(), 0o600)  # the file may have existed with other permissions
            file.write(text)
    except OSError as error:
        raise FlowyarnError(f"cannot write {path}: {error.strerror}") from error
