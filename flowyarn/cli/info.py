"""`flow info`: show a program's execution plan without running the job, or a job's status."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from flowyarn.cli.completion import jobs_of_cluster
from flowyarn.cli.options import (
    FlowCommand,
    allow_option,
    cluster_options,
    json_option,
    program_options,
)
from flowyarn.cli.yarn_options import run_options
from flowyarn.errors import UsageError
from flowyarn.system.ids import is_id_prefix
from flowyarn.tools.options import ClusterOptions, ProgramOptions, YarnOptions

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


def _is_job(argument: str | None) -> bool:
    return argument is not None and is_id_prefix(argument) and not Path(argument).exists()


class _InfoCommand(FlowCommand):
    """The `flow info` command, whose first argument is a program or a job ID.

    Arguments after a program are passed to that program. Arguments after a job ID are parsed as
    options of this command.
    """

    def complete_program(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return completions for files and job IDs."""
        files = super().complete_program(ctx, incomplete)
        return [*files, *jobs_of_cluster(ctx, None, incomplete)]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, allowing options after the first argument if it is a job ID."""
        rest = super().parse_args(ctx, args)
        if not _is_job(ctx.params["program"]):
            return rest
        ctx.params.clear()
        ctx.allow_interspersed_args = True
        return super().parse_args(ctx, args)


@click.command(
    "info",
    cls=_InfoCommand,
    context_settings={"allow_interspersed_args": False},
    examples={
        "Show a program's execution plan": "flow info job.py",
        "Show a job's status and recent errors": "flow info fd72014d",
    },
)
@program_options
@json_option
@allow_option
@cluster_options
@run_options
def info(
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    as_json: bool,
    allowed: tuple[str, ...],
) -> int:
    """Shows a program's execution plan or a job's status.

    If you pass a program, the command prints its execution plan as a diagram and as JSON. To build
    the plan, the command runs the program in read-only mode, which blocks changes to catalogs and
    other external systems.

    If you pass a job ID or ID prefix instead of a program, the command shows the job's status, its
    recent errors and any problems that flowyarn has detected in the job.
    """
    program_or_job = program.program
    if program_or_job is not None and _is_job(program_or_job):
        if allowed:
            raise UsageError("--allow applies to a program, not to a job ID")
        from flowyarn.cli.job_info import show_job

        show_job(program_or_job, cluster, yarn, as_json=as_json)
        return 0
    from flowyarn.tools.launch import launch

    return launch(program, cluster, yarn, plan_only="json" if as_json else "text", allowed=allowed)
