"""A cluster on YARN that runs a program's main(), and ends with it."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from flowyarn.client.program import Program
from flowyarn.common.configuration import Configuration
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.program.application import FOLDER, kept_packages, package_program
from flowyarn.deployment.status_line import WaitLine
from flowyarn.deployment.yarn.cluster_descriptor import (
    APPLICATION,
    Payload,
    YarnClusterDescriptor,
)
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.yarn_cluster import flowyarn_folder
from flowyarn.hadoop.hdfs import filesystem


def run_application(
    program: Program,
    arguments: Sequence[str],
    context: Mapping[str, Any],
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> tuple[str, str]:
    """Bring up a cluster that runs a program's main(), and ends with it.

    Returns:
        The application's id, and the address of its web interface.

    Raises:
        FlowyarnError: the program cannot travel, or the cluster did not come up.
    """
    with (
        tempfile.TemporaryDirectory(prefix="flowyarn-program-") as folder,
        YarnClusterDescriptor(configuration) as descriptor,
    ):
        path = Path(folder, "program.zip")
        hadoop = HadoopConfiguration.load(configuration=configuration)
        base = flowyarn_folder(Configuration(configuration), hadoop)
        store = ArchiveStore(filesystem(base), base, WaitLine().say)
        context = {**context, **kept_packages(context, store)}
        said = package_program(program, arguments, context, imports, path)
        cluster = descriptor.deploy(
            Payload(
                mode=APPLICATION,
                attached=False,
                files={FOLDER: str(path)},
                archives=frozenset({FOLDER}),
                program=said,
            )
        )
        address = cluster.address()
        return cluster.application_id, address.proxy or address.rest
