"""The `flow` command: dispatches to subcommands and maps errors to messages and exit codes.

The exit code is 0 on success, 1 on failure, 2 for a usage error and 130 after Ctrl-C.
"""

from __future__ import annotations

import difflib
import errno
import importlib
import os
import sys
from collections.abc import Sequence

import click

from flowyarn.cli.help import GroupWithExamples
from flowyarn.errors import FlowyarnError, UsageError
from flowyarn.system.standard_streams import open_missing_streams, print_to_stderr
from flowyarn.version import __version__

EXIT_USAGE = 2
EXIT_INTERRUPTED = 130

#: The subcommands by help section. Each value names a module in `flowyarn.cli` and its attribute.
SECTIONS = {
    "Run jobs": {
        "run": "run:run",
        "run-application": "run_application:run_application",
        "apply": "apply:apply",
        "rehearse": "rehearse:rehearse",
    },
    "Manage jobs": {
        "list": "list_jobs:list_jobs",
        "stop": "savepoints:stop",
        "cancel": "cancel:cancel",
        "savepoint": "savepoints:savepoint",
        "checkpoint": "savepoints:checkpoint",
        "rescale": "savepoints:rescale",
    },
    "Inspect and debug": {
        "info": "info:info",
        "logs": "logs:logs",
        "web": "web:web",
        "metrics": "metrics:metrics",
        "profile": "profile:profile",
        "debug": "debug:debug",
    },
    "SQL": {
        "sql": "sql:sql",
        "sql-gateway": "sql_gateway:sql_gateway",
    },
    "Clusters": {
        "cluster": "cluster:cluster",
        "history-server": "history_server:history_server",
        "publish-env": "publish_environment:publish_environment",
    },
}
COMMANDS = {name: location for section in SECTIONS.values() for name, location in section.items()}


def load_command(name: str) -> click.Command:
    """Import and return a subcommand of `flow`."""
    module, _, attribute = COMMANDS[name].partition(":")
    command: click.Command = getattr(importlib.import_module(f"flowyarn.cli.{module}"), attribute)
    return command


class FlowGroup(GroupWithExamples):
    """A command group that imports subcommands on demand, which shortens their startup."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all subcommands."""
        return sorted(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a subcommand, or return None if the name is unknown."""
        if cmd_name not in COMMANDS:
            return None
        return load_command(cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the subcommands by section, with their summaries aligned across sections."""
        width = max(map(len, COMMANDS))
        for title, names in SECTIONS.items():
            rows = [(name.ljust(width), load_command(name).get_short_help_str()) for name in names]
            with formatter.section(title):
                formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand, or raise a `UsageError` that suggests the closest match."""
        name = args[0]
        if self.get_command(ctx, name) is None and not name.startswith("-"):
            commands = self.list_commands(ctx)
            near = difflib.get_close_matches(name, commands, n=1)
            raise UsageError(
                f"unknown command {name!r}",
                hint=f"did you mean `flow {near[0]}`?"
                if near
                else f"available commands: {', '.join(commands)}",
            )
        return super().resolve_command(ctx, args)


@click.group(
    cls=FlowGroup,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="The options -m, -t and -yid select a cluster. Without them, a command uses the first "
    "cluster that it finds, in this order: the cluster in the configuration, your latest YARN "
    "session, and the standalone cluster on this machine. If no cluster is found, `flow run` runs "
    "the job in the program's own process.",
    examples={
        "Run a program": "flow run job.py",
        "Show the options of a command": "flow run --help",
    },
)
@click.version_option(__version__, "-v", "--version", message="Version: %(version)s")
@click.pass_context
def cli(ctx: click.Context) -> int:
    """Runs and manages stream processing jobs written in Python."""
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help())
        return EXIT_USAGE
    return 0


def flow(arguments: Sequence[str] | None = None) -> int:
    """Run `flow` with `arguments` (default: `sys.argv`) and return the exit code."""
    return run_command(cli, "flow", arguments)


def run_command(command: click.Command, name: str, arguments: Sequence[str] | None) -> int:
    """Run a click command, report any error, and return the exit code."""
    open_missing_streams()
    arguments = sys.argv[1:] if arguments is None else list(arguments)
    verbose = "-v" in arguments or "--verbose" in arguments
    try:
        code = command.main(list(arguments), prog_name=name, standalone_mode=False)
        sys.stdout.flush()
        return code if isinstance(code, int) else 0
    except click.exceptions.Exit as end:
        return end.exit_code
    except click.UsageError as error:
        _fail(_usage_error(error, name), verbose)
        return EXIT_USAGE
    except (click.Abort, KeyboardInterrupt):
        return EXIT_INTERRUPTED
    except click.ClickException as error:
        _fail(FlowyarnError(error.format_message()), verbose)
        return 1
    except FlowyarnError as error:
        _fail(error, verbose)
        return error.exit_code
    except BrokenPipeError:
        _drop_output()  # the reader closed the pipe (`flow list | head`)
        return 1
    except Exception as error:
        environment_error = _environment_error(error) if isinstance(error, OSError) else None
        _fail(environment_error or error, verbose or environment_error is None)
        return 1


def _environment_error(error: OSError) -> FlowyarnError | None:
    """Convert an `OSError` caused by the local environment into a user-facing error.

    The recognized causes are a full disk and a deleted working directory. Return `None` for any
    other cause.
    """
    if error.errno == errno.ENOSPC:
        return FlowyarnError(
            f"{error.filename or 'the output, or a temporary file,'} cannot be written: the disk "
            "is full",
            hint="free up disk space, or set TMPDIR to another location for temporary files",
        )
    try:
        os.getcwd()
    except OSError:
        return FlowyarnError(
            "the working directory no longer exists", hint="`cd` to an existing directory"
        )
    return None


def _fail(error: BaseException, verbose: bool) -> None:
    from flowyarn.system.error_text import describe

    try:
        sys.stdout.flush()
    except OSError:
        _drop_output()
    print_to_stderr(describe(error, verbose=verbose))


def _drop_output() -> None:
    """Redirect stdout to the null device so that Python's flush at exit does not fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _usage_error(error: click.UsageError, name: str) -> UsageError:
    """Convert a click usage error, suggesting the closest match for an unknown option."""
    path = error.ctx.command_path if error.ctx else name
    hint = f"run `{path} --help` for usage"
    if isinstance(error, click.NoSuchOption):
        options = [
            option
            for parameter in (error.ctx.command.params if error.ctx else [])
            if isinstance(parameter, click.Option) and not parameter.hidden
            for option in parameter.opts
        ]
        near = difflib.get_close_matches(error.option_name, options, n=1, cutoff=0.5)
        if near:
            hint = f"did you mean {near[0]}? {hint}"
        return UsageError(f"unknown option {error.option_name}", hint=hint)
    message = error.format_message().rstrip(".")
    return UsageError(message[:1].lower() + message[1:], hint=hint)


if __name__ == "__main__":
    sys.exit(flow())
