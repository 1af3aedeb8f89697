"""Names, directories, files and ports that all pods of a cluster share."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

#: The mount point of the cluster's Kubernetes Secret. The Secret contains flow-conf.yaml and other
#: files from the client that deployed the cluster.
CONFIGURATION_DIRECTORY: Final = "/opt/flowyarn/conf"
#: The working directory for logs, the program, and temporary files (unless `io.tmp.dirs` is set).
WORK_DIRECTORY: Final = "/tmp/flowyarn"
#: The file with the pod template from which the JobManager creates TaskManager pods. The template
#: has no pod name.
TASK_MANAGER_FILE: Final = "taskmanager-pod.json"
#: The cluster modes. A session cluster runs all submitted jobs, and an application cluster runs one
#: program.
SESSION, APPLICATION = "session", "application"
#: `PROGRAM_FILE` is the archive of the user's program in the cluster's Secret. If the archive is
#: too large for a Secret, it is uploaded instead and `PROGRAM_URL_FILE` contains its URL.
PROGRAM_FILE, PROGRAM_URL_FILE = "program.zip", "program.url"
#: The directory in the work directory where the program is unpacked.
PROGRAM_DIRECTORY: Final = "program"

#: The default ports, as in Flink.
REST_PORT: Final = 8081
RPC_PORT: Final = 6123
#: The port of the REST server that listens on the loopback address of the JobManager's pod.
#: Reaching it from outside the pod needs Kubernetes permission to port-forward, so the server
#: requires no access token.
OWNER_PORT: Final = 18081


def options_of(cluster_id: str, namespace: str) -> str:
    """Return the command-line options that select a cluster."""
    named = f"-t kubernetes-session -Dkubernetes.cluster-id={cluster_id}"
    return named if namespace == "default" else f"{named} -Dkubernetes.namespace={namespace}"


def owner_of(deployment: Mapping[str, Any]) -> dict[str, str]:
    """Return an ownerReference to a cluster's Deployment.

    Kubernetes deletes objects with this reference when the Deployment is deleted.
    """
    metadata = deployment["metadata"]
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "name": metadata["name"],
        "uid": metadata["uid"],
    }


def labels_of(cluster_id: str, role: str | None = None) -> dict[str, str]:
    """Return the labels that identify a cluster's objects.

    Args:
        cluster_id: The value of `kubernetes.cluster-id`.
        role: "jobmanager", "taskmanager", or None for all roles.
    """
    labels = {"app": cluster_id, "type": "flowyarn-native-kubernetes"}
    return labels | ({"component": role} if role else {})


def selector_of(cluster_id: str, role: str) -> str:
    """Return the labels from `labels_of` as a label selector."""
    return ",".join(f"{key}={value}" for key, value in labels_of(cluster_id, role).items())
