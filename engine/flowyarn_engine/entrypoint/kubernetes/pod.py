"""The pod that this process runs in, on Kubernetes."""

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
    """A pod as its specification describes it to its processes.

    Attributes:
        name: of the pod.
        ip: by which other pods reach it.
        configuration: the directory with the cluster's Secret.
        directory: where processes write.
    """

    name: str
    ip: str
    configuration: Path = Path(CONFIGURATION_DIRECTORY)
    directory: Path = Path(WORK_DIRECTORY)

    @staticmethod
    def current(environ: Mapping[str, str] = os.environ) -> KubernetesPod:
        """The pod of this process.

        Raises:
            ClusterError: it does not run in one of ours.
        """
        try:
            return KubernetesPod(environ["FLOW_POD_NAME"], environ["FLOW_POD_IP"])
        except KeyError as error:
            raise ClusterError(
                "this process is to be started by Kubernetes",
                detail=f"{error.args[0]} is not set",
                hint="kubernetes-session brings up a cluster",
            ) from error

    def own_secret(self) -> Path:
        """A copy of the cluster's secret that only this user may read, as processes want it.

        What Kubernetes mounts is a link, and belongs to root.
        """
        path = self.directory / SECRET_FILE
        write_private(path, (self.configuration / SECRET_FILE).read_bytes())
        return path
