"""Application mode on Kubernetes."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from flowyarn.client.program import Program
from flowyarn.config import options
from flowyarn.deployment.kubernetes.cluster import KubernetesCluster
from flowyarn.deployment.kubernetes.executor import shared_store
from flowyarn.deployment.program.application import package_program, upload_packages
from flowyarn.errors import UsageError
from flowyarn.kubernetes.layout import APPLICATION


def run_application(
    program: Program,
    arguments: Sequence[str],
    context: Mapping[str, Any],
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> tuple[str, str]:
    """Deploy a cluster that runs a program's main() and shuts down when the program ends.

    Returns:
        The cluster ID and a description of how to reach the web UI.

    Raises:
        FlowyarnError: If the program cannot be shipped or the cluster fails to start.
    """
    if context.get("python_requirements") or context.get("python_archives"):
        store = shared_store(configuration)
        if store is None:
            raise UsageError(
                "-pyreq and -pyarch require a shared upload directory on Kubernetes",
                hint=f"set {options.KUBERNETES_UPLOAD_TARGET.key} to a directory that the pods "
                "can also access, or include the dependencies in the image",
            )
        context = {**context, **upload_packages(context, store)}
    cluster = KubernetesCluster(configuration)
    with tempfile.TemporaryDirectory(prefix="flowyarn-program-") as directory:
        path = Path(directory, "program.zip")
        program_spec = package_program(program, arguments, context, imports, path)
        cluster.deploy(APPLICATION, program_spec, path)
    return cluster.id, cluster.web_interface
