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
    epilog="Arguments after PROGRAM are passed to the program. The command returns once the "
    "cluster is running. The cluster shuts down when the program ends, and the application's final "
    "status shows whether the program's jobs succeeded.",
    examples={
        "Run a program in the YARN queue etl": "flow run-application -yqu etl -p 4 job.py",
        "Ship a package and install the program's requirements": (
            "flow run-application -pyfs shop/ -pyreq requirements.txt job.py"
        ),
    },
)
@program_options
@click.option(
    "-d",
    "--detached",
    is_flag=True,
    hidden=True,
    help="Has no effect; the command always runs detached.",
)
@cluster_options
@run_options
def run_application(
    program: ProgramOptions, cluster: ClusterOptions, yarn: YarnOptions, detached: bool
) -> int:
    """Runs a program in application mode, where main() runs on a dedicated cluster.

    PROGRAM is a .py file, a package directory or .zip file, or a wheel. Use local:///path/job.py
    for a file that is already on the cluster. The target is "yarn-application" (the default) or
    "kubernetes-application".
    """
    from flowyarn.tools.launch import launch

    return launch(program, cluster, yarn, DETACHED if detached else {}, application=True)
