"""Job submission to a session cluster for `execution.target: kubernetes-session`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.remote import RemoteExecutor
from flowyarn.deployment.status_line import StatusLine
from flowyarn.hadoop.hdfs import filesystem

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore


def shared_store(configuration: Mapping[str, str]) -> FileStore | None:
    """Return the store for large files that pods can read.

    Returns None if `kubernetes.artifacts.local-upload-target` is not set.
    """
    directory = Configuration(configuration).get(options.KUBERNETES_UPLOAD_TARGET)
    if directory is None:
        return None
    return ArchiveStore(filesystem(directory), directory, StatusLine().print_line)


class KubernetesSessionExecutor(RemoteExecutor):
    """An executor that submits jobs through the Kubernetes API server."""

    def file_store(self, configuration: Mapping[str, str]) -> FileStore | None:
        return shared_store(configuration)
