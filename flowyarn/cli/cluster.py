"""`flow cluster`: start and stop a standalone cluster, like `scripts/start-cluster.sh`."""

from __future__ import annotations

from typing import Any

import click

from flowyarn.cli.help import GroupWithExamples
from flowyarn.cli.options import FlowCommand, configuration_options


@click.group(
    "cluster",
    cls=GroupWithExamples,
    examples={
        "Start a cluster on this machine": "flow cluster start",
        "Stop the cluster": "flow cluster stop",
    },
)
def cluster() -> None:
    """Starts, stops and shows the status of a standalone cluster."""


@cluster.command(
    "start",
    cls=FlowCommand,
    examples={
        "Start a cluster with four slots per TaskManager": (
            "flow cluster start -D taskmanager.numberOfTaskSlots=4"
        ),
    },
)
@configuration_options
def start(properties: dict[str, str], **_: Any) -> None:
    """Starts a JobManager and a TaskManager on this machine.

    To use other machines, list their hosts, one per line, in the files `masters` and `workers` in
    the configuration directory. Each host must be reachable by SSH and have flowyarn installed at
    the same path.
    """
    from flowyarn.deployment.standalone import start_cluster

    start_cluster(properties)


@cluster.command(
    "stop",
    cls=FlowCommand,
    examples={
        "Stop the cluster that is configured in conf/": "flow cluster stop --configDir conf/",
    },
)
@configuration_options
def stop(**_: Any) -> None:
    """Stops the standalone cluster.

    The cluster's jobs resume when the cluster is started again.
    """
    from flowyarn.deployment.standalone import stop_cluster

    stop_cluster()


@cluster.command(
    "status",
    cls=FlowCommand,
    examples={
        "Start a cluster unless one is running": "flow cluster status || flow cluster start",
    },
)
@configuration_options
def status(**_: Any) -> int:
    """Shows the cluster processes on this machine.

    The exit code is 1 if no JobManager or TaskManager is running.
    """
    from flowyarn.client.discovery import StandaloneCluster, find_standalone
    from flowyarn.deployment.standalone import Daemons

    standalone = find_standalone()
    address = {standalone.pid: standalone.rest} if isinstance(standalone, StandaloneCluster) else {}
    masters, workers = Daemons("jobmanager").pids(), Daemons("taskmanager").pids()
    for pid in masters:
        click.echo(", ".join([f"JobManager: process {pid}", *filter(None, [address.get(pid)])]))
    for pid in workers:
        click.echo(f"TaskManager: process {pid}")
    if not masters and not workers:
        click.echo("no cluster is running on this machine; start one with `flow cluster start`")
        return 1
    return 0


def _process_command(name: str, title: str) -> click.Command:
    @click.argument("action", type=click.Choice(["start", "start-foreground", "stop", "stop-all"]))
    @configuration_options
    def run(action: str, properties: dict[str, str], **_: Any) -> None:
        from flowyarn.deployment.standalone import Daemons

        daemons = Daemons(name)
        if action == "start":
            daemons.start(properties)
        elif action == "start-foreground":
            daemons.run(properties)
        else:
            daemons.stop(stop_all=action == "stop-all")

    help_text = f"""Starts or stops a single {title} on this machine.

    `start` starts a {title} in the background, and `start-foreground` runs it in the foreground
    for a service manager. `stop` stops the most recently started {title}, and `stop-all` stops
    every {title} on this machine.
    """
    examples = {f"Start a {title} in the background": f"flow cluster {name} start"}
    return click.command(name, cls=FlowCommand, help=help_text, examples=examples)(run)


cluster.add_command(_process_command("jobmanager", "JobManager"))
cluster.add_command(_process_command("taskmanager", "TaskManager"))
