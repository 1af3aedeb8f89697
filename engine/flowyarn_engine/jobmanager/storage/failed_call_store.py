"""Stores failed calls, together with the job's program, for `flow debug`.

A failed call is the recorded arguments of a user function that raised an exception. The files are
stored in the user's run directory, so they outlive the JobManager and the client program of an
embedded job. Each job has a directory:

    calls/<number>         the arguments of a call that failed its task, as a Python literal
    dead-letters           the path of the job's dead-letter records, if it has any
    job_graph, blobs/      the job as it was submitted, as in the `job.zip` of an application

If a job's last checkpoint is retained, a copy of this directory is stored with the checkpoint. With
remote checkpoint storage, that copy also survives the loss of the machine.

Tasks write dead-letter records to durable storage (`checkpoint/dead_letters.py`). The directory of
a job with dead-letter records is never evicted, because `flow debug` finds the records through it.
"""

from __future__ import annotations

import asyncio
import io
import logging
import os
import re
import shutil
import threading
import zipfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError
from flowyarn.io.filesystems import join, reading
from flowyarn.system.run_directory import failed_calls_directory
from flowyarn_engine.checkpoint.dead_letters import DeadLetterStore
from flowyarn_engine.checkpoint.files import PRIVATE, files_of
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)

#: The number of jobs whose failed calls (the recorded arguments of user functions that raised) are
#: retained. The most recently failed jobs are kept. Jobs with dead-letter records are not counted.
JOBS_MAX: Final = 20
#: The number of failed calls (the recorded arguments of user functions that raised) that are
#: retained per job. A job may fail repeatedly, and only its most recent calls are kept.
CALLS_MAX: Final = 10
#: The maximum size of a job's program file that is saved for `flow debug`. Larger files are
#: skipped, because writing them would block the JobManager's event loop.
BLOB_BYTES_MAX: Final = 64 << 20
#: The path of the zip archive that holds a job's program and the arguments of its failed user
#: function calls. It is relative to the job's checkpoint directory.
CHECKPOINT_ARCHIVE_PATH: Final = ("failed-calls", "job.zip")
_DEAD_LETTERS: Final = "dead-letters"


class FailedCalls:
    """Stores failed calls: the recorded arguments of user functions that raised.

    One instance serves all jobs of a JobManager.

    Args:
        blob: Returns a running job's blob by digest, or None if it does not exist.
    """

    def __init__(self, blob: Callable[[str], bytes | None]) -> None:
        self._blob = blob
        #: Job ID -> (operator ID, subtask index) -> the number of dead-letter records that the
        #: subtask has stored.
        self._dead_letters: dict[str, dict[tuple[str, int], int]] = {}
        self._uploads: dict[str, threading.Thread] = {}

    def add(self, graph: JobGraph, call: pb.FailedCall) -> int:
        """Store a task's report of a user function call that raised.

        The report contains either the arguments of the call or the subtask's count of dead-letter
        records. Storage errors are only logged.

        Returns:
            The total number of the job's dead-letter records.
        """
        if call.dead_letter:
            counts = self._dead_letters.setdefault(graph.job_id, {})
            counts[call.operator_id, call.subtask_index] = call.number
        try:
            if not call.dead_letter:
                self._add_failure(self._directory(graph), call.text)
            elif call.number:
                self._link_dead_letters(graph)
        except (OSError, FlowyarnError) as error:
            logger.warning("cannot store a failed call job=%s cause=%s", graph.job_id, error)
        counts = self._dead_letters.get(graph.job_id, {})
        # Skip subtasks that a scale-down has removed. Their dead-letter records are already
        # included in the counts of the remaining subtasks.
        return sum(
            count
            for (operator_id, subtask_index), count in counts.items()
            if subtask_index < _parallelism(graph, operator_id)
        )

    async def close(self, timeout_s: float) -> None:
        """Wait for the threads that copy job programs to the dead-letter storage."""
        for upload in list(self._uploads.values()):
            if upload.is_alive():
                await asyncio.to_thread(upload.join, timeout_s)

    def _link_dead_letters(self, graph: JobGraph) -> None:
        directory = self._directory(graph)
        if graph.job_id in self._uploads:
            return
        configuration = graph.configuration
        root = Configuration(dict(configuration)).get(options.DEAD_LETTER_DIR)
        assert root is not None, "the JobManager sets the default"
        mode = int(configuration[options.CHECKPOINT_PERMISSIONS.key], 8)
        store = DeadLetterStore.of_job(root, graph.name, graph.job_id, mode)
        _write(directory / _DEAD_LETTERS, store.path.encode())
        upload = threading.Thread(
            target=_upload_program,
            args=(directory, store),
            name="flowyarn-dead-letters",
            daemon=True,
        )
        self._uploads[graph.job_id] = upload
        upload.start()

    def _directory(self, graph: JobGraph) -> Path:
        """Return the job's directory, creating it and storing the program on first use."""
        directory = failed_calls_directory() / graph.job_id
        if not directory.exists():
            _evict_oldest_jobs(directory.parent)
            self._write_program(directory, graph)
        os.utime(directory)
        return directory

    @staticmethod
    def _add_failure(directory: Path, text: str) -> None:
        numbers = _numbers(directory)
        _write(directory / "calls" / str(max(numbers, default=0) + 1), text.encode())
        for number in numbers[: 1 - CALLS_MAX or None]:
            (directory / "calls" / str(number)).unlink(missing_ok=True)
        logger.info("stored a failed call directory=%s", directory)

    def _write_program(self, directory: Path, graph: JobGraph) -> None:
        partial = directory.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        for name in ("calls", "blobs"):
            (partial / name).mkdir(mode=0o700, parents=True)
        _write(partial / "job_graph", graph.SerializeToString())
        for digest in graph.blobs:
            blob = self._blob(digest)
            if blob is not None and len(blob) <= BLOB_BYTES_MAX:
                _write(partial / "blobs" / digest, blob)
        partial.rename(directory)


def archive_of(job_id: str) -> bytes | None:
    """Return a zip archive of a job's data for `flow debug`. Blocks.

    The archive contains the job's program, its dead-letter records and its failed calls (the
    recorded arguments of user functions that raised).

    Returns:
        None if no failed call of the job is stored on this machine.
    """
    directory = failed_calls_directory(make=False) / job_id
    if not directory.exists():
        return None
    link = directory / _DEAD_LETTERS
    archive = _zipped(directory)
    return (
        with_dead_letters(archive, DeadLetterStore(link.read_text())) if link.exists() else archive
    )


def with_dead_letters(archive: bytes | None, store: DeadLetterStore) -> bytes:
    """Return the zip `archive` with the dead-letter records of `store` added. Blocks.

    The records are added under `dead-lettered-calls/`.
    """
    buffer = io.BytesIO(archive or b"")
    with zipfile.ZipFile(buffer, "a", zipfile.ZIP_DEFLATED, compresslevel=1) as files:
        for name, call in store.records():
            files.writestr(f"dead-lettered-calls/{name}", call)
    return buffer.getvalue()


def _zipped(directory: Path) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for path in sorted(directory.rglob("[!.]*")):
            with suppress(FileNotFoundError):  # deleted meanwhile to make room for a newer file
                if path.is_file():
                    archive.write(path, path.relative_to(directory).as_posix())
    return buffer.getvalue()


def _upload_program(directory: Path, store: DeadLetterStore) -> None:
    try:
        store.write_program(_zipped(directory))
    except (OSError, FlowyarnError) as error:
        # A warning is enough: the dead-letter records are already stored, and the user can pass the
        # program to `flow debug` as an argument.
        logger.warning("Cannot store the program with the dead-letter records: %s", error)


def store_with_checkpoints(job_id: str, directory: str) -> None:
    """Copy a terminated job's `flow debug` archive into its checkpoint directory. Blocks.

    Does nothing if the job has no archive (see `archive_of`) or no checkpoints.

    Raises:
        FlowyarnError: If the archive cannot be written.
    """
    files, path = files_of(directory), join(directory, *CHECKPOINT_ARCHIVE_PATH)
    with reading(job_id):
        archive = archive_of(job_id)
    if archive is not None and files.names(directory) and not files.exists(path):
        files.make_directories(join(directory, CHECKPOINT_ARCHIVE_PATH[0]), PRIVATE)
        files.create(path, archive)


def _parallelism(graph: JobGraph, operator_id: str) -> int:
    """Return the current parallelism of an operator, or 1 if it is not in the graph."""
    for vertex in graph.vertices:
        if any(operator.id == operator_id for operator in vertex.operators):
            return vertex.parallelism
    return 1


def _numbers(directory: Path) -> list[int]:
    names = [path.name for path in (directory / "calls").iterdir()]
    return sorted(int(name) for name in names if re.fullmatch("[0-9]+", name))


def _evict_oldest_jobs(directory: Path) -> None:
    """Delete the directories of the oldest jobs, so that `JOBS_MAX - 1` remain.

    Jobs with dead-letter records are neither counted nor deleted.
    """
    jobs = [path for path in directory.iterdir() if not (path / _DEAD_LETTERS).exists()]
    jobs.sort(key=lambda path: path.stat().st_mtime)
    for path in jobs[: 1 - JOBS_MAX]:
        shutil.rmtree(path, ignore_errors=True)


def _write(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    partial = path.with_name(f".{path.name}")
    with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(data)
    partial.replace(path)
