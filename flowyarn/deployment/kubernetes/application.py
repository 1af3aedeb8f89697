"""A cluster on Kubernetes that runs a program's main(), and ends with it."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from flowyarn.client.program import Program
from flowyarn.config import options
from flowyarn.deployment.kubernetes.cluster import KubernetesCluster
from flowyarn.deployment.kubernetes.executor import shared_store
from flowyarn.deployment.program.application import kept_packages, package_program
from flowyarn.errors import UsageError
from flowyarn.kubernetes.layout import APPLICATION


def run_application(
    program: Program,
    arguments: Sequence[str],
    context: Mapping[str, Any],
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> tuple[str, str]:
    """Bring up a cluster that runs a program's main(), and ends with it.

    Returns:
        The cluster's id, and how one gets to its web interface.

    Raises:
        FlowyarnError: the program cannot travel, or the cluster did not come up.
    """
    if context.get("python_requirements") or context.get("python_archives"):
        store = shared_store(configuration)
        if store is None:
            raise UsageError(
                "-pyreq, -pyarch: a program that runs on Kubernetes cannot bring them itself",
                hint=f"set {options.KUBERNETES_UPLOAD_TARGET.key} to a directory that pods reach "
                "too, "
                "or have them in the image",
            )
        context = {**context, **kept_packages(context, store)}
    cluster = KubernetesCluster(configuration)
    with tempfile.TemporaryDirectory(prefix="flowyarn-program-") as directory:
        path = Path(directory, "program.zip")
        said = package_program(program, arguments, context, imports, path)
        cluster.deploy(APPLICATION, said, path)
    return cluster.id, cluster.web_interface
