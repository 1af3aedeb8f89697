"""Takeover of the jobs of earlier JobManagers (`high-availability.*`)."""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.file import find_config_dir
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn.hadoop import hdfs
from flowyarn.io.filesystems import (
    absolute,
    is_local,
    join,
    local_path,
    writing,
)
from flowyarn.system.run_directory import private_directory
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DefaultStorage
from flowyarn_engine.jobmanager.settings import host_name
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_registry import JobRegistry
from flowyarn_engine.jobmanager.storage.job_store import JobStore

#: The name of the lock file in the cluster's HA storage directory. A JobManager without leader
#: election locks it if the directory is on a local file system.
_LOCK: Final = "lock"


def cluster_directory(configuration: Configuration) -> str | None:
    """Return the directory in which the cluster persists its jobs for high availability.

    Return None if no HA storage is configured.

    Raises:
        ConfigurationError: If the cluster ID is not a valid directory name.
    """
    storage = configuration.get(options.HA_STORAGE_DIR)
    if storage is None:
        return None
    cluster_id = configuration.get(options.HA_CLUSTER_ID).strip("/")
    if not cluster_id or {"", ".", ".."} & set(cluster_id.split("/")):
        raise ConfigurationError(
            f"{options.HA_CLUSTER_ID.key} is not a valid directory name: {cluster_id!r}",
            hint="use a simple name, such as /default",
        )
    return join(absolute(storage), cluster_id)


def default_directory(configuration: Configuration) -> str | None:
    """Return the directory in which to persist jobs if no HA storage is configured.

    The start scripts specify the parent directory in `FLOW_JOBS_DIR`. If that variable is not set,
    return None. The directory name identifies the cluster by its configuration directory and its
    ports. The path includes the host name, because machines may share home directories.
    """
    parent, config_dir = os.environ.get("FLOW_JOBS_DIR"), find_config_dir(None)
    if not parent:
        return None
    port = configuration.get(options.REST_BIND_PORT) or configuration.get(options.REST_PORT)
    identity = (
        f"{config_dir and config_dir.resolve()}\n{configuration.get(options.JOBMANAGER_PORT)}"
    )
    digest = hashlib.sha256(f"{identity}\n{port}".encode()).hexdigest()[:8]
    return join(absolute(parent), socket.gethostname(), f"{port}-{digest}")


@contextmanager
def lock_cluster_directory(directory: str, elected: bool) -> Iterator[None]:
    """Lock a cluster's HA storage directory against other JobManagers, if it is local.

    No lock is taken if this JobManager won a leader election (`elected`). The previous leader may
    not have noticed yet that it lost leadership.

    Raises:
        ClusterError: If another JobManager holds the lock, or another user owns the directory.
    """
    if not is_local(directory):
        yield
        return
    path = Path(local_path(directory))
    with writing(directory):
        path.parent.mkdir(parents=True, exist_ok=True)
        private_directory(path)
        if elected:
            yield
            return
        lock = (path / _LOCK).open("a+")
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            lock.seek(0)
            raise ClusterError(
                f"another JobManager owns the jobs in {directory}",
                detail=lock.read().strip(),
                hint="stop it, or set a different high-availability.cluster-id for this cluster",
            ) from error
        lock.truncate(0)
        lock.write(f"process {os.getpid()} on {socket.gethostname()}\n")
        lock.flush()
        yield


async def take_over(
    directory: str, awaited: bool = True, registry: JobRegistry | None = None
) -> JobPersistence:
    """Make this JobManager the leader for the jobs that are persisted in `directory`.

    Args:
        directory: The directory in which the cluster persists its jobs.
        awaited: Whether clients should wait for a replacement if this JobManager fails.
        registry: Records the jobs beyond the lifetime of the cluster.

    Raises:
        FlowyarnError: If the directory cannot be used.
    """
    store = JobStore(files_of(directory), directory, host_name())
    epoch = await asyncio.to_thread(store.lead)
    # Restrict the directory to its owner, because the job programs stored in it may contain
    # passwords.
    if directory.partition(":")[0].lower() in hdfs.SCHEMES:
        await asyncio.to_thread(hdfs.set_permission, hdfs.filesystem(directory), directory, 0o700)
    return JobPersistence(store, epoch, awaited, registry)


def default_checkpoint_storage(directory: str, on_one_machine: bool) -> DefaultStorage:
    """Return the default checkpoint storage, a subdirectory of the HA storage `directory`.

    The next JobManager finds the checkpoints there after a failover.
    """
    return DefaultStorage(join(directory, "checkpoints"), on_one_machine or not is_local(directory))
