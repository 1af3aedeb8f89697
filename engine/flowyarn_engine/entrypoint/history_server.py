"""The history server, which serves the archived jobs of terminated clusters.

It is a JobManager without a cluster, so it has the same web UI and REST paths. Run it with:

    python -m flowyarn_engine.entrypoint.history_server [--configDir F] [-D k=v]
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn.io.filesystems import join
from flowyarn.system.clock import SystemClock
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.entrypoint.listening import rest_sockets
from flowyarn_engine.entrypoint.process import announce_ready, log_file, run_process, secret_file
from flowyarn_engine.entrypoint.rest_servers import rest_servers
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.archive import Archive
from flowyarn_engine.jobmanager.monitoring.archivist import archive_directories, archived_jobs
from flowyarn_engine.rest.server import create_app
from flowyarn_engine.rpc.auth import read_or_create_secret

logger = logging.getLogger("flowyarn_engine.entrypoint.history_server")


async def serve(configuration: Configuration, stop: asyncio.Event) -> None:
    """Serve the jobs in the archive directories until `stop` is set.

    Raises:
        ConfigurationError: If no archive directory is configured, or the number of retained jobs is
            0.
        ClusterError: If the port is in use.
    """
    directories = archive_directories(configuration)
    if not directories:
        raise ConfigurationError(
            f"{options.HISTORY_DIRECTORIES.key} is not set",
            detail="the history server shows the jobs that clusters have archived in these "
            "directories",
            hint="clusters archive their jobs in the directory set by "
            f"{options.ARCHIVE_DIRECTORY.key}",
        )
    overrides = {
        options.REST_PORT.key: str(configuration.get(options.HISTORY_PORT)),
        options.REST_BIND_PORT.key: str(configuration.get(options.HISTORY_PORT)),
        options.REST_BIND_ADDRESS.key: configuration.get(options.HISTORY_ADDRESS),
    }
    configuration = Configuration({**configuration.to_dict(), **overrides})
    job_manager = JobManager(configuration, SystemClock(), epoch="history")
    interval_s = configuration.get(options.HISTORY_REFRESH).to_millis() / 1000
    retained = configuration.get(options.HISTORY_RETAINED)
    if retained == 0:
        raise ConfigurationError(f"{options.HISTORY_RETAINED.key} must be positive or -1, got 0")
    with contextlib.ExitStack() as sockets:
        listeners = [sockets.enter_context(listener) for listener in rest_sockets(configuration)]
        secret = read_or_create_secret(secret_file(configuration))
        app = partial(
            create_app,
            job_manager,
            configuration,
            log_file=log_file(configuration, "historyserver"),
            history=True,
        )
        servers = rest_servers(app, configuration, secret, listeners, sockets)
        job_manager.archives = await asyncio.to_thread(_read, directories, {}, retained)
        for server in servers.both:
            server.start()
        logger.info(
            "history server is up rest=%s directories=%s", servers.url, ",".join(directories)
        )
        announce_ready()
        while not stop.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), interval_s)
            cached = job_manager.archives
            job_manager.archives = await asyncio.to_thread(_read, directories, cached, retained)
        for server in servers.both:
            await server.close()


def _read(
    directories: Iterable[str], cached: Mapping[str, Archive], retained: int
) -> dict[str, Archive]:
    """Return the current archives, reusing those in `cached`.

    If a directory is unavailable, the result includes all archives in `cached`.
    """
    archives: dict[str, Archive] = {}
    for directory in directories:
        try:
            archives |= _retain(directory, archived_jobs(directory, cached), retained)
        except FlowyarnError as error:
            logger.warning("%s", error)
            return {**cached, **archives}
    return archives


def _retain(directory: str, archives: dict[str, Archive], count: int) -> dict[str, Archive]:
    """Keep and return the `count` newest archives (all if negative), and delete the rest."""
    if count < 0:
        return archives
    job_ids = sorted(archives, key=lambda job_id: archives[job_id].overview["end-time"])
    for job_id in job_ids[:-count]:
        try:
            files_of(directory).remove(join(directory, job_id))
        except FlowyarnError as error:
            logger.warning("Cannot delete the archive of job %s: %s", job_id, error)
    return {job_id: archives[job_id] for job_id in job_ids[-count:]}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the history server with `arguments`, or with the command line by default."""
    return run_process("historyserver", serve, arguments)


if __name__ == "__main__":
    sys.exit(main())
