"""The `yarn-session` command, which runs a session cluster on YARN."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from flowyarn.cli.main import run_command
from flowyarn.cli.options import FlowCommand, configuration_options
from flowyarn.cli.yarn_options import session_options
from flowyarn.errors import UsageError
from flowyarn.tools.options import YarnOptions

if TYPE_CHECKING:
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
    from flowyarn.hadoop.application_directory import JobManagerAddress


@click.command(
    "yarn-session",
    cls=FlowCommand,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Without -d, the command stays attached to the session cluster and accepts the commands "
    "`help` and `stop` on standard input. To shut down the cluster and its jobs, type `stop`, "
    "press Ctrl-C, send SIGTERM or close the terminal. Reaching the end of standard input does not "
    "shut down the cluster.",
    examples={
        "Start a session with four slots and 4 GiB per TaskManager": (
            "yarn-session -d -nm analytics -s 4 -tm 4g"
        ),
        "Stop a session": "echo stop | yarn-session -id application_1700000000000_0042",
        "Show the free resources of the YARN cluster": "yarn-session -q",
    },
)
@session_options
@click.option("-d", "--detached", is_flag=True, help="Return and leave the cluster running.")
@click.option("-st", "--streaming", is_flag=True, hidden=True, help="Has no effect.")
@configuration_options
def cli(
    yarn: YarnOptions,
    detached: bool,
    streaming: bool,
    properties: Mapping[str, str],
    config_dir: str | None,
    verbose: bool,
) -> int:
    """Starts a session cluster on YARN, or attaches to a running session with -id."""
    from flowyarn.config.file import load_configuration

    values = load_configuration(config_dir, {**properties, **yarn.properties}).to_dict()
    values |= yarn.minimum_slots(values)
    if yarn.query:
        from flowyarn.deployment.yarn.query import describe_resources

        click.echo(describe_resources(values))
        return 0
    if yarn.application_id:
        if yarn.new_cluster_flags:
            raise UsageError(
                f"options for a new cluster ({', '.join(yarn.new_cluster_flags)}) cannot be "
                "combined with -id"
            )
        return _attach(values, yarn.application_id, detached)
    return _deploy(values, properties, detached)


def _deploy(values: Mapping[str, str], properties: Mapping[str, str], detached: bool) -> int:
    from flowyarn.deployment.program.interrupts import interruptible
    from flowyarn.deployment.yarn.cluster_descriptor import (
        SESSION,
        Payload,
        YarnClusterDescriptor,
    )
    from flowyarn.deployment.yarn.properties_file import (
        LastSession,
        discard,
        properties_file,
        write_properties,
    )
    from flowyarn.deployment.yarn.session import run_attached

    with interruptible(), YarnClusterDescriptor(values) as descriptor:
        cluster = descriptor.deploy(Payload(mode=SESSION, attached=not detached))
        address = cluster.started_address()
    path = properties_file(values)
    write_properties(path, LastSession(cluster.application_id, properties))
    if detached:
        _show(cluster, address)
        click.echo(_stop_instructions(cluster.application_id, values))
        return 0
    try:
        return run_attached(cluster, partial(_show, cluster, address))
    finally:
        discard(path, cluster.application_id)


def _attach(values: Mapping[str, str], application_id: str, detached: bool) -> int:
    from flowyarn.common.configuration import Configuration
    from flowyarn.deployment.status_line import StatusLine
    from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
    from flowyarn.deployment.yarn.properties_file import discard, properties_file
    from flowyarn.deployment.yarn.session import run_attached
    from flowyarn.deployment.yarn.start_up import StartUp
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

    cluster = YarnCluster(values, application_id)
    report = cluster.running()
    if report.user == cluster.hadoop.user:
        configuration, line = Configuration(values), StatusLine()
        specification = ClusterSpecification.from_configuration(configuration)
        StartUp(cluster, configuration, specification, line).wait_for_job_manager()
        line.clear()
    address = cluster.started_address()
    if detached:
        _show(cluster, address)
        click.echo(_stop_instructions(application_id, values))
        return 0
    try:
        return run_attached(cluster, partial(_show, cluster, address))
    finally:
        discard(properties_file(values), cluster.application_id)


def _show(cluster: YarnCluster, address: JobManagerAddress) -> None:
    click.echo(f"Application id: {cluster.application_id}")
    click.echo(f"JobManager Web Interface: {address.proxy or address.rest}")
    sys.stdout.flush()


def _stop_instructions(application_id: str, values: Mapping[str, str]) -> str:
    # The printed stop command must repeat a custom `yarn.staging-directory`, because `yarn-session
    # -id` looks up the session's address in that directory.
    key = "yarn.staging-directory"
    staging_option = f" -D {key}={values[key]}" if key in values else ""
    return (
        'The session is running in detached mode. To stop it gracefully:\n$ echo "stop" | '
        f"yarn-session -id {application_id}{staging_option}\nIf that fails:\n$ yarn application "
        "-kill "
        f"{application_id}"
    )


def yarn_session(arguments: Sequence[str] | None = None) -> int:
    """Run `yarn-session` with `arguments` (default: `sys.argv`) and return the exit code."""
    return run_command(cli, "yarn-session", arguments)
