"""The `flow run-application` command, which runs a program's main() on the cluster."""

from __future__ import annotations

import click

from flowyarn.cli.options import FlowCommand, cluster_options, program_options
from flowyarn.cli.yarn_options import run_options
from flowyarn.tools.options import DETACHED, ClusterOptions, ProgramOptions, YarnOptions


@click.command(
    "run-application",
    cls=FlowCommand,
    context_settings={"allow_interspersed_args": False},
    epilog="What follows PROGRAM belongs to the program. The command returns when the cluster is "
    "up; the application ends with the program, as its jobs did.",
)
@program_options
@click.option("-d", "--detached", is_flag=True, hidden=True, help="It always returns.")
@cluster_options
@run_options
def run_application(
    program: ProgramOptions, cluster: ClusterOptions, yarn: YarnOptions, detached: bool
) -> int:
    """Runs a program on a cluster of its own, main() included.

    PROGRAM is a .py file, a directory or .zip of a package, or a wheel; local:///path/job.py is
    there already. The target is "yarn-application" (the default) or "kubernetes-application".
    """
    from flowyarn.tools.launch import launch

    return launch(program, cluster, yarn, DETACHED if detached else {}, application=True)
