"""The assembly of a leading JobManager, which standalone, Kubernetes and YARN clusters share.

The entry points open and close the servers themselves, because their orders differ. On YARN, the
RPC port decides which TaskManagers can be adopted, so it is bound before the JobManager exists.
"""

from __future__ import annotations

import secrets
from functools import partial
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.system.clock import SystemClock
from flowyarn_engine.coordination.process import CoordinatorProcesses
from flowyarn_engine.jobmanager.drivers.driver import WorkerDriver
from flowyarn_engine.jobmanager.job_manager import Admission, JobManager
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    DefaultStorage,
)
from flowyarn_engine.jobmanager.monitoring.archivist import Archivist
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.rest.archive_responses import archived_responses
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.output import tagged, to_stderr, to_stdout
from flowyarn_engine.taskmanager.process.slot_launcher import OutputSinks, ProcessLauncher


def new_epoch(persistence: JobPersistence | None) -> str:
    """Return a unique leader epoch, whose number increases with each takeover of the job store."""
    return f"{persistence.epoch if persistence else 0}-{secrets.token_hex(8)}"


def create_job_manager(
    configuration: Configuration,
    *,
    epoch: str,
    launcher: ProcessLauncher,
    blob_directory: Path,
    checkpoints: DefaultStorage,
    persistence: JobPersistence | None,
    driver: WorkerDriver | None,
    workers: WorkerSettings | None,
    restarts: int = 0,
    admit: Admission | None = None,
    logs: dict[str, str] | None = None,
) -> JobManager:
    """Create a JobManager that archives its jobs. See `JobManager` for the other arguments.

    Args:
        launcher: Starts the coordinator processes.
        logs: The location of the logs after the cluster has ended, for the archives.
    """
    return JobManager(
        configuration,
        SystemClock(),
        epoch=epoch,
        coordinators=CoordinatorProcesses(launcher, coordinator_sinks),
        blob_directory=blob_directory,
        checkpoints=checkpoints,
        persistence=persistence,
        driver=driver,
        workers=workers,
        archivist=Archivist(
            partial(archived_responses, configuration=configuration, logs=logs),
            configuration.get(options.ARCHIVE_DIRECTORY),
            int(configuration.get(options.ARCHIVE_PERMISSIONS), 8),
        ),
        restarts=restarts,
        admit=admit,
    )


def coordinator_sinks(start: pb.StartSlot) -> OutputSinks:
    """Return the destinations for a coordinator process's stdout and stderr.

    The output is tagged with the slot ID and printed to this process's stdout and stderr.
    """
    tag = f"[{start.slot_id}]"
    return OutputSinks(tagged(tag, to_stdout), tagged(tag, to_stderr))
