"""The `flow web` command, which prints the web UI address with an access token."""

from __future__ import annotations

import click

from flowyarn.cli.options import FlowCommand, cluster_options
from flowyarn.cli.yarn_options import application_options
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client


@click.command(
    "web",
    cls=FlowCommand,
    examples={
        "Print the URL of the web UI": "flow web",
        "Print a read-only URL for a YARN application": (
            "flow web --read-only -yid application_1700000000000_0042"
        ),
    },
)
@click.option(
    "--read-only",
    is_flag=True,
    help="Print a URL with a read-only token for viewers, dashboards and scrapers.",
)
@cluster_options
@application_options
def web(read_only: bool, cluster: ClusterOptions, yarn: YarnOptions) -> None:
    """Prints the URL of a cluster's web UI.

    The URL contains an access token after `#token=`. Anyone with this token can view and manage the
    cluster's jobs, but cannot submit jobs, fetch job results or shut down the cluster. REST clients
    send the token in the header `Authorization: Bearer TOKEN`.
    """
    click.echo(cluster_client(cluster, yarn, read_only=True).web_address(view=read_only))
