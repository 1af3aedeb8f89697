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
from flowyarn.system.run_directory import own_folder
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DefaultStorage
from flowyarn_engine.jobmanager.storage.job_persistence import KeptJobs
from flowyarn_engine.jobmanager.storage.job_registry import JobRegistry
from flowyarn_engine.jobmanager.storage.job_store import JobStore

#: The name of the file that the leading JobManager locks, if the folder is on a local file system.
_LOCK: Final = "lock"


def cluster_folder(configuration: Configuration) -> str | None:
    """The folder of the cluster's jobs; None: they end with their JobManager.

    Raises:
        ConfigurationError: the cluster's id names no folder.
    """
    storage = configuration.get(options.HA_STORAGE_DIR)
    if storage is None:
        return None
    cluster_id = configuration.get(options.HA_CLUSTER_ID).strip("/")
    if not cluster_id or {"", ".", ".."} & set(cluster_id.split("/")):
        raise ConfigurationError(
            f"{options.HA_CLUSTER_ID.key} is no name of a folder: {cluster_id!r}",
            hint="write a word, as /default",
        )
    return join(absolute(storage), cluster_id)


def default_folder(configuration: Configuration) -> str | None:
    """The same if no option names one: scripts say where clusters have theirs.

    A cluster is known by the folder of its configuration, and its ports. (Homes may be shared by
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
def only_one(folder: str, elected: bool) -> Iterator[None]:
    """Keep every other JobManager away from a cluster's jobs, where the operating system can.

    Not from one that is elected: its predecessor may not know yet that it leads no more.

    Raises:
        ClusterError: another one runs, or the folder is another user's.
    """
    if not is_local(folder):
        yield
        return
    path = Path(local_path(folder))
    with writing(folder):
        path.parent.mkdir(parents=True, exist_ok=True)
        own_folder(path)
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
                f"another JobManager has the jobs in {folder}",
                detail=lock.read().strip(),
                hint="stop it, or give this cluster a high-availability.cluster-id of its own",
            ) from error
        lock.truncate(0)
        lock.write(f"process {os.getpid()} on {socket.gethostname()}\n")
        lock.flush()
        yield


async def take_over(
    folder: str, awaited: bool = True, registry: JobRegistry | None = None
) -> KeptJobs:
    """Become the leader of a cluster's jobs.

    Args:
        folder: the cluster's.
        awaited, registry: see `KeptJobs`.

    Raises:
        FlowyarnError: the folder cannot be used.
    """
    store = JobStore(files_of(folder), folder)
    epoch = await asyncio.to_thread(store.lead)
    # The folder is closed to others, since programs may contain passwords.
    if folder.partition(":")[0].lower() in hdfs.SCHEMES:
        await asyncio.to_thread(hdfs.set_permission, hdfs.filesystem(folder), folder, 0o700)
    return KeptJobs(store, epoch, awaited, registry)


def checkpoints_beside(folder: str, on_one_machine: bool) -> DefaultStorage:
    """Where checkpoints go if nobody has said where: the next JobManager has to find them."""
    return DefaultStorage(join(folder, "checkpoints"), on_one_machine or not is_local(folder))
