"""How a JobManager takes over the jobs that earlier ones have left (`high-availability.*`)."""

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
from flowyarn.system.run_directory import own_directory
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DefaultStorage
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_registry import JobRegistry
from flowyarn_engine.jobmanager.storage.job_store import JobStore

#: The name of the file that the leading JobManager locks, if the directory is on a local file
#: system.
_LOCK: Final = "lock"


def cluster_directory(configuration: Configuration) -> str | None:
    """The directory of the cluster's jobs; None: they end with their JobManager.

    Raises:
        ConfigurationError: the cluster's id names no directory.
    """
    storage = configuration.get(options.HA_STORAGE_DIR)
    if storage is None:
        return None
    cluster_id = configuration.get(options.HA_CLUSTER_ID).strip("/")
    if not cluster_id or {"", ".", ".."} & set(cluster_id.split("/")):
        raise ConfigurationError(
            f"{options.HA_CLUSTER_ID.key} is no name of a directory: {cluster_id!r}",
            hint="write a word, as /default",
        )
    return join(absolute(storage), cluster_id)


def default_directory(configuration: Configuration) -> str | None:
    """The same if no option names one: scripts say where clusters have theirs.

    A cluster is known by the directory of its configuration, and its ports. (Homes may be shared by
    machines, hence the host.)
    """
    parent, config_dir = os.environ.get("FLOW_JOBS_DIR"), find_config_dir(None)
    if not parent:
        return None
    port = configuration.get(options.REST_BIND_PORT) or configuration.get(options.REST_PORT)
    named = f"{config_dir and config_dir.resolve()}\n{configuration.get(options.JOBMANAGER_PORT)}"
    digest = hashlib.sha256(f"{named}\n{port}".encode()).hexdigest()[:8]
    return join(absolute(parent), socket.gethostname(), f"{port}-{digest}")


@contextmanager
def only_one(directory: str, elected: bool) -> Iterator[None]:
    """Keep every other JobManager away from a cluster's jobs, where the operating system can.

    Not from one that is elected: its predecessor may not know yet that it leads no more.

    Raises:
        ClusterError: another one runs, or the directory is another user's.
    """
    if not is_local(directory):
        yield
        return
    path = Path(local_path(directory))
    with writing(directory):
        path.parent.mkdir(parents=True, exist_ok=True)
        own_directory(path)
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
                f"another JobManager has the jobs in {directory}",
                detail=lock.read().strip(),
                hint="stop it, or give this cluster a high-availability.cluster-id of its own",
            ) from error
        lock.truncate(0)
        lock.write(f"process {os.getpid()} on {socket.gethostname()}\n")
        lock.flush()
        yield


async def take_over(
    directory: str, awaited: bool = True, registry: JobRegistry | None = None
) -> JobPersistence:
    """Become the leader of a cluster's jobs.

    Args:
        directory: the cluster's.
        awaited, registry: see `JobPersistence`.

    Raises:
        FlowyarnError: the directory cannot be used.
    """
    store = JobStore(files_of(directory), directory)
    epoch = await asyncio.to_thread(store.lead)
    # The directory is closed to others, since programs may contain passwords.
    if directory.partition(":")[0].lower() in hdfs.SCHEMES:
        await asyncio.to_thread(hdfs.set_permission, hdfs.filesystem(directory), directory, 0o700)
    return JobPersistence(store, epoch, awaited, registry)


def checkpoints_beside(directory: str, on_one_machine: bool) -> DefaultStorage:
    """Where checkpoints go if nobody has said where: the next JobManager has to find them."""
    return DefaultStorage(join(directory, "checkpoints"), on_one_machine or not is_local(directory))
