"""`flow cluster`: start and stop a standalone cluster, like `scripts/start-cluster.sh`."""

from __future__ import annotations

from typing import Any

import click

from flowyarn.cli.options import FlowCommand, configuration_options


@click.group("cluster")
def cluster() -> None:
    """Starts, stops and shows the status of a standalone cluster."""


@cluster.command("start", cls=FlowCommand)
@configuration_options
def start(properties: dict[str, str], **_: Any) -> None:
    """Starts a JobManager and a TaskManager on this machine.

    To use other machines, list their hosts, one per line, in the files `masters` and `workers` in
    the configuration directory. Each host must be reachable by SSH and have flowyarn installed at
    the same path.
    """
    from flowyarn.deployment.standalone import start_cluster

    start_cluster(properties)


@cluster.command("stop", cls=FlowCommand)
@configuration_options
def stop(**_: Any) -> None:
    """Stops the cluster. Its jobs resume when the cluster is started again."""
    from flowyarn.deployment.standalone import stop_cluster

    stop_cluster()


@cluster.command("status", cls=FlowCommand)
@configuration_options
def status(**_: Any) -> int:
    """Shows the cluster processes on this machine. Exits with 1 if none is running."""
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

    help_text = f"""Start another {title} on this machine, or stop the most recently started one.

    start-foreground runs it in the foreground, for service managers.
    """
    return click.command(name, cls=FlowCommand, help=help_text)(run)


cluster.add_command(_process_command("jobmanager", "JobManager"))
cluster.add_command(_process_command("taskmanager", "TaskManager"))
