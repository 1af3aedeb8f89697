"""The `flow web` command, which prints the web UI address with an access token."""

from __future__ import annotations

import click

from flowyarn.cli.options import FlowCommand, cluster_options
from flowyarn.cli.yarn_options import application_options
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client


@click.command("web", cls=FlowCommand)
@click.option(
    "--read-only", is_flag=True, help="For people, dashboards and scrapers that may only look."
)
@cluster_options
@application_options
def web(read_only: bool, cluster: ClusterOptions, yarn: YarnOptions) -> None:
    """Prints the address of a cluster's web page.

    It is for a browser of yours, which may do there what you may, but submit jobs. What stands
    behind `#token=` proves that: programs send it as `Authorization: Bearer ...`.
    """
    click.echo(cluster_client(cluster, yarn).web_address(view=read_only))
