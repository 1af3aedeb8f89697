"""`flow publish-env`: upload the Python environment once for all users of a cluster."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from flowyarn.cli.options import FlowCommand, configuration_options


@click.command(
    "publish-env",
    cls=FlowCommand,
    examples={
        "Publish this Python environment": "flow publish-env hdfs:///apps/flowyarn",
    },
)
@click.argument("directory")
@configuration_options
def publish_environment(
    directory: str, properties: Mapping[str, str], config_dir: str | None, **_: Any
) -> None:
    """Publishes the Python environment for YARN.

    The command uploads the current Python interpreter and its packages, including editable
    installs, to DIRECTORY on HDFS. Clients that set `yarn.provided.lib.dirs` to DIRECTORY then
    start YARN applications without uploading an environment. The files and any new directories are
    world-readable.

    Publishing again affects only new applications. Existing files are never changed or deleted.
    """
    from flowyarn.config import options
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.program.interrupts import interruptible
    from flowyarn.deployment.status_line import StatusLine
    from flowyarn.deployment.yarn.environment import published
    from flowyarn.deployment.yarn.hadoop import HadoopConfiguration

    values = load_configuration(config_dir, properties).to_dict()
    hadoop = HadoopConfiguration.load(configuration=values)
    line = StatusLine()
    try:
        with interruptible():
            url, is_new = published.publish_environment(
                directory, hadoop, line.print_line, line.warn
            )
    finally:
        line.clear()
    outcome = "Published the environment" if is_new else "The environment is already published"
    click.echo(f"{outcome}. To use it, add this line to flow-conf.yaml:")
    click.echo(f"{options.YARN_PROVIDED_DIRECTORIES.key}: {url}")
