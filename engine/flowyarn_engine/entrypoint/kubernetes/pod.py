"""The Kubernetes pod that this process runs in."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import SECRET_FILE
from flowyarn.hadoop.security.tokens import write_private
from flowyarn.kubernetes.layout import CONFIGURATION_DIRECTORY, WORK_DIRECTORY


@dataclass(frozen=True)
class KubernetesPod:
    """The name, address and directories of a pod, as provided by its pod spec.

    Attributes:
        name: The pod name.
        ip: The IP address at which other pods reach this pod.
        configuration: The directory where the cluster's Secret is mounted.
        directory: The writable working directory.
        node: The name of the node that runs the pod.
    """

    name: str
    ip: str
    configuration: Path = Path(CONFIGURATION_DIRECTORY)
    directory: Path = Path(WORK_DIRECTORY)
    node: str = ""

    @staticmethod
    def current(environ: Mapping[str, str] = os.environ) -> KubernetesPod:
        """Return the pod of this process.

        Raises:
            ClusterError: If this process does not run in a flowyarn pod.
        """
        try:
            return KubernetesPod(
                environ["FLOW_POD_NAME"],
                environ["FLOW_POD_IP"],
                node=environ.get("FLOW_NODE_NAME", ""),
            )
        except KeyError as error:
            raise ClusterError(
                "this process must be started by Kubernetes",
                detail=f"{error.args[0]} is not set",
                hint="start a cluster with kubernetes-session",
            ) from error

    def copy_secret(self) -> Path:
        """Copy the cluster secret to a file that only this user can read, and return its path.

        Cluster processes require a private file, but Kubernetes mounts a symlink owned by root.
        """
        path = self.directory / SECRET_FILE
        write_private(path, (self.configuration / SECRET_FILE).read_bytes())
        return path
