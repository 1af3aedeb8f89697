"""What the pods of a cluster have in common: names, directories, files, ports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

#: The directory where the cluster's Secret is mounted: flow-conf.yaml and other files of the
#: client.
CONFIGURATION_DIRECTORY: Final = "/opt/flowyarn/conf"
#: The directory for files of the processes: logs, the program, and temporary files (unless
#: `io.tmp.dirs` is set).
WORK_DIRECTORY: Final = "/tmp/flowyarn"
#: The file with the description of a TaskManager's pod, without its name, for the JobManager.
TASK_MANAGER_FILE: Final = "taskmanager-pod.json"
#: The two kinds of clusters: for all jobs that are submitted, or for one program.
SESSION, APPLICATION = "session", "application"
#: The file with the packed program, and the one with its URL if it is too large for a Secret.
PROGRAM_FILE, PROGRAM_URL_FILE = "program.zip", "program.url"
#: The directory in the work directory where the program is unpacked.
PROGRAM_DIRECTORY: Final = "program"

#: The default ports, as in Flink.
REST_PORT: Final = 8081
RPC_PORT: Final = 6123
#: The port of the REST server on the loopback address of the JobManager's pod. Only users who may
#: forward ports of the pod can reach it, so it needs no token.
OWNER_PORT: Final = 18081


def options_of(cluster_id: str, namespace: str) -> str:
    """How a command line names a cluster."""
    named = f"-t kubernetes-session -Dkubernetes.cluster-id={cluster_id}"
    return named if namespace == "default" else f"{named} -Dkubernetes.namespace={namespace}"


def owner_of(deployment: Mapping[str, Any]) -> dict[str, str]:
    """The ownerReference of what goes when a cluster's Deployment is deleted."""
    metadata = deployment["metadata"]
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "name": metadata["name"],
        "uid": metadata["uid"],
    }


def labels_of(cluster_id: str, role: str | None = None) -> dict[str, str]:
    """The labels by which a cluster's objects are found.

    Args:
        cluster_id: `kubernetes.cluster-id`.
        role: "jobmanager" or "taskmanager"; None: all of them.
    """
    labels = {"app": cluster_id, "type": "flowyarn-native-kubernetes"}
    return labels | ({"component": role} if role else {})


def selector_of(cluster_id: str, role: str) -> str:
    """The same, as a query."""
    return ",".join(f"{key}={value}" for key, value in labels_of(cluster_id, role).items())
