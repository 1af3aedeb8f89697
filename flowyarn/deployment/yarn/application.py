"""Application mode on YARN: a cluster that runs a program's main() and then shuts down."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from flowyarn.client.program import Program
from flowyarn.common.configuration import Configuration
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.program.application import DIRECTORY, package_program, upload_packages
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.cluster_descriptor import (
    APPLICATION,
    Payload,
    YarnClusterDescriptor,
)
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.yarn_cluster import flowyarn_directory
from flowyarn.hadoop.hdfs import filesystem


def run_application(
    program: Program,
    arguments: Sequence[str],
    context: Mapping[str, Any],
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> tuple[str, str]:
    """Deploy a cluster that runs a program's main() and shuts down when the program ends.

    Returns:
        The application ID and the address of the web UI.

    Raises:
        FlowyarnError: If the program cannot be shipped or the cluster fails to start.
    """
    with (
        tempfile.TemporaryDirectory(prefix="flowyarn-program-") as directory,
        YarnClusterDescriptor(configuration) as descriptor,
    ):
        path = Path(directory, "program.zip")
        hadoop = HadoopConfiguration.load(configuration=configuration)
        base = flowyarn_directory(Configuration(configuration), hadoop)
        store = ArchiveStore(filesystem(base), base, StatusLine().print_line)
        context = {**context, **upload_packages(context, store)}
        program_spec = package_program(program, arguments, context, imports, path)
        cluster = descriptor.deploy(
            Payload(
                mode=APPLICATION,
                attached=False,
                files={DIRECTORY: str(path)},
                archives=frozenset({DIRECTORY}),
                program=program_spec,
            )
        )
        address = cluster.started_address()
        return cluster.application_id, address.proxy or address.rest
