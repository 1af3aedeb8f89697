"""The `flow web` command, which prints the web UI address with an access token."""

from __future__ import annotations

import click

from flowyarn.cli.options import FlowCommand, cluster_options
from flowyarn.cli.yarn_options import application_options
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client


@click.command("web", cls=FlowCommand)
@click.option(
    "--read-only",
    is_flag=True,
    help="Print a read-only address for viewers, dashboards and scrapers.",
)
@cluster_options
@application_options
def web(read_only: bool, cluster: ClusterOptions, yarn: YarnOptions) -> None:
    """Prints the address of a cluster's web UI.

    The address grants a browser all of your permissions except job submission. The value after
    `#token=` is the access token. Programs send it as `Authorization: Bearer ...`.
    """
    click.echo(cluster_client(cluster, yarn).web_address(view=read_only))
