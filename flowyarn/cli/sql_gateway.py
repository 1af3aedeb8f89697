"""The `flow sql-gateway` command, which serves Flink's SQL Gateway REST API."""

from __future__ import annotations

import click

from flowyarn.cli.history_server import ACTIONS, control_daemon
from flowyarn.cli.options import FlowCommand, target_options
from flowyarn.errors import UsageError
from flowyarn.tools.options import ClusterOptions

#: The configuration keys that identify the cluster to which the SQL gateway submits jobs.
_ADDRESS = ("execution.target", "rest.address", "rest.port", "yarn.application.id")


@click.command(
    "sql-gateway",
    cls=FlowCommand,
    examples={
        "Start the gateway in the background": "flow sql-gateway start",
        "Print the token for clients": "flow sql-gateway token",
    },
)
@click.argument("action", type=click.Choice([*ACTIONS, "token"]))
@target_options
def sql_gateway(action: str, cluster: ClusterOptions) -> None:
    """Runs a Flink-compatible SQL gateway for JDBC, dbt and other clients.

    The gateway listens on port 8083 by default, and submits jobs to the same cluster that `flow
    run` would use. Clients must send the token that the `token` action prints.
    """
    properties = dict(cluster.properties)
    if action == "token":
        from flowyarn.config.file import load_configuration
        from flowyarn_engine.entrypoint.sql_gateway import token_of

        click.echo(token_of(load_configuration(cluster.config_dir, properties)))
        return
    if action != "stop":
        from flowyarn.tools.targets import KUBERNETES_SESSION, REMOTE, YARN_SESSION, find_target

        target = find_target(cluster)
        if target.name not in (REMOTE, YARN_SESSION, KUBERNETES_SESSION):
            raise UsageError(
                "the SQL gateway requires a running cluster",
                hint="start a cluster (`flow cluster start`, `yarn-session -d`), or specify one "
                "with -m",
            )
        target_configuration = {**target.configuration, "execution.target": target.name}
        properties |= {
            key: target_configuration[key] for key in _ADDRESS if key in target_configuration
        }
    control_daemon("sqlgateway", action, properties)
