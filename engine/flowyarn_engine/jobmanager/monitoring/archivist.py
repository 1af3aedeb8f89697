"""Writes down what there is to say of jobs that have ended, for those who ask when all is gone."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import absolute, is_device, join, reading
from flowyarn.system.ids import is_id
from flowyarn_engine.checkpoint.files import Files, files_of
from flowyarn_engine.jobmanager.monitoring import archive
from flowyarn_engine.jobmanager.monitoring.archive import Archive
from flowyarn_engine.jobmanager.monitoring.views import JobView

logger = logging.getLogger(__name__)


#: The number of archives that are read at the same time: HDFS takes a moment for each, however
#: small it is.
READS_MAX: Final = 8
ARCHIVE_BYTES_MAX: Final = 256 << 20
#: How long the end of a cluster waits for archives that are being written (s). Without them nothing
#: is left of its jobs.
PUBLISH_S: Final = 6.0


def archive_directories(configuration: Configuration) -> list[str]:
    """Where archives of jobs are: for the history server, else where clusters leave them."""
    beside = configuration.get(options.ARCHIVE_DIRECTORY)
    named = configuration.get(options.HISTORY_DIRECTORIES) or beside or ""
    return [absolute(one.strip()) for one in named.split(",") if one.strip()]


def archived_jobs(directory: str, known: Mapping[str, Archive]) -> dict[str, Archive]:
    """The archives in a directory, by job; those that are known are not read again (blocks).

    Raises:
        FlowyarnError: the directory cannot be read.
    """
    files = files_of(directory)

    def archive_of(job_id: str) -> Archive | None:
        path = join(directory, job_id)
        try:
            return known.get(job_id) or _read_archive(files, path, job_id)
        except FlowyarnError as error:
            # The archive was deleted meanwhile, or the file is no archive.
            logger.warning("%s: %s", path, error)
            return None

    with ThreadPoolExecutor(READS_MAX, "flowyarn-archives") as threads:
        found = threads.map(archive_of, filter(is_id, files.names(directory)))
        return {one.job_id: one for one in found if one is not None}


def _read_archive(files: Files, path: str, job_id: str) -> Archive:
    """Read an archive from a directory that every cluster can write to."""
    if is_device(path):  # reading a named pipe would block
        raise StateError("the archive is not a regular file")
    with files.open(path) as file, reading(path):
        data = file.read(ARCHIVE_BYTES_MAX + 1)
    if len(data) > ARCHIVE_BYTES_MAX:
        raise StateError(f"the archive is larger than {ARCHIVE_BYTES_MAX} bytes")
    job = archive.read(data)
    if job.job_id != job_id:
        raise StateError(f"the file contains the archive of another job, {job.job_id}")
    return job


class Archivist:
    """Archives jobs, on a thread of its own.

    Args:
        answers: gives all that REST tells of a job that is over, by path.
        directory: where history servers look for archives (`jobmanager.archive.fs.dir`); None:
            nowhere.
    """

    def __init__(
        self, answers: Callable[[JobView], Mapping[str, Any]], directory: str | None = None
    ) -> None:
        self._answers = answers
        self._directory = directory
        self._thread = ThreadPoolExecutor(1, "flowyarn-archive")

    def archive(self, job: JobView) -> str:
        """The archive of a job."""
        return archive.written(self._answers(job))

    def publish(self, job: JobView) -> None:
        """Put a job's archive into the directory, if there is one; returns at once."""
        if self._directory is not None:
            self._thread.submit(self._publish, job, self._directory)

    def _publish(self, job: JobView, directory: str) -> None:
        path = join(directory, job.id)
        partial = join(directory, f".{job.id}.partial")
        try:
            files = files_of(directory)
            files.make_directories(directory)
            files.remove(partial)
            files.create(partial, self.archive(job).encode())
            if not files.exists(path):  # an earlier JobManager may have written the archive already
                files.rename(partial, path)
            files.remove(partial)
        except FlowyarnError as error:
            logger.warning("job is not archived job=%s cause=%s", job.id, error)

    async def close(self) -> None:
        """Write what is still to be written, for PUBLISH_S at most."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(self._thread.shutdown), PUBLISH_S)
