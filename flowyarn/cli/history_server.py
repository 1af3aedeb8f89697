"""`flow history-server`: show archived jobs of clusters that have shut down."""

from __future__ import annotations

from typing import Any

import click

from flowyarn.cli.options import FlowCommand, configuration_options

#: The command-line actions that control a daemon that is not part of a cluster, such as the history
#: server.
ACTIONS = ("start", "start-foreground", "stop")


def control_daemon(name: str, action: str, properties: dict[str, str]) -> None:
    """Start or stop the daemon `name`. See `deployment.standalone.Daemons`."""
    from flowyarn.deployment.standalone import Daemons

    daemons = Daemons(name)
    if action == "start":
        daemons.start(properties)
    elif action == "start-foreground":
        daemons.run(properties)
    else:
        daemons.stop()


@click.command(
    "history-server",
    cls=FlowCommand,
    examples={
        "Serve the jobs in an archive directory": (
            "flow history-server start -D historyserver.archive.fs.dir=hdfs:///archive"
        ),
        "Stop the history server": "flow history-server stop",
    },
)
@click.argument("action", type=click.Choice(ACTIONS), default="start-foreground")
@configuration_options
def history_server(action: str, properties: dict[str, str], **_: Any) -> None:
    """Runs the history server, which shows archived jobs.

    Clusters archive terminated jobs in `jobmanager.archive.fs.dir`. The history server listens on
    port 8082 by default. Without an action, the server runs in the foreground until you press
    Ctrl-C.
    """
    control_daemon("historyserver", action, properties)
