"""The calls of users' functions that failed, each with the program of its job: for `flow debug`.

They lie in this user's run folder, where they outlive the JobManager, and an embedded job its
program. A folder for each job:

    calls/<number>         what a function was called with when its task failed: a Python literal
    put-aside/             the same of records that were put aside, for the task went on
    job_graph, blobs/      the job as it was submitted, as in the `job.zip` of an application

A job whose last checkpoint outlives it leaves a copy there, which outlives the machine, too.
"""

from __future__ import annotations

import io
import logging
import os
import re
import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from flowyarn.connectors.files.filesystems import join, reading
from flowyarn.errors import FlowyarnError
from flowyarn.system.run_folder import failed_calls_folder
from flowyarn_engine.checkpoint.files import files_of, make_private_folder
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)

#: Failed calls are kept for this many jobs, those that have failed last.
JOBS_MAX: Final = 20
#: The number of calls that are kept for each job, the last ones: a job may fail again and again.
CALLS_MAX: Final = 10
#: Larger files of a program are not kept, since the JobManager's event loop writes them.
BLOB_BYTES_MAX: Final = 64 << 20
#: The path of the copy within the folder of a job's checkpoints.
BESIDE_CHECKPOINTS: Final = ("failed-calls", "job.zip")


class FailedCalls:
    """Keeps the failed calls of a JobManager's jobs.

    Args:
        blob: gives a blob of a job that runs.
    """

    def __init__(self, blob: Callable[[str], bytes | None]) -> None:
        self._blob = blob
        #: Job id -> the names of the files with records that were put aside.
        self._put_aside: dict[str, set[str]] = {}

    def add(self, graph: JobGraph, call: pb.FailedCall) -> int:
        """Keep a call; what cannot be kept is told in the log only.

        Returns:
            How many records of the job are put aside.
        """
        if not call.text and not (failed_calls_folder(make=False) / graph.job_id).exists():
            return 0
        try:
            folder = self._folder(graph)
            names = self._put_aside.get(graph.job_id)
            if names is None:  # an earlier JobManager may have left some files
                names = {path.name for path in (folder / "put-aside").iterdir()}
                self._put_aside[graph.job_id] = names
            if not call.put_aside:
                self._add_failure(folder, call.text)
            elif call.text:
                name = _name_of(call)
                _write(folder / "put-aside" / name, call.text.encode())
                names.add(name)
            else:
                subtasks = _parallelism(graph, call.operator_id)
                for name in [name for name in names if _comes_again(name, call, subtasks)]:
                    (folder / "put-aside" / name).unlink(missing_ok=True)
                    names.remove(name)
            os.utime(folder)
        except (OSError, FlowyarnError) as error:
            logger.warning("a failed call is not kept job=%s cause=%s", graph.job_id, error)
        return len(self._put_aside.get(graph.job_id, ()))

    def _folder(self, graph: JobGraph) -> Path:
        """The job's folder, with its program."""
        folder = failed_calls_folder() / graph.job_id
        if not folder.exists():
            _make_room(folder.parent)
            self._write_program(folder, graph)
        return folder

    @staticmethod
    def _add_failure(folder: Path, text: str) -> None:
        numbers = _numbers(folder)
        _write(folder / "calls" / str(max(numbers, default=0) + 1), text.encode())
        for number in numbers[: 1 - CALLS_MAX or None]:
            (folder / "calls" / str(number)).unlink(missing_ok=True)
        logger.info("a failed call is kept folder=%s", folder)

    def _write_program(self, folder: Path, graph: JobGraph) -> None:
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        for name in ("calls", "put-aside", "blobs"):
            (partial / name).mkdir(mode=0o700, parents=True)
        _write(partial / "job_graph", graph.SerializeToString())
        for digest in graph.blobs:
            blob = self._blob(digest)
            if blob is not None and len(blob) <= BLOB_BYTES_MAX:
                _write(partial / "blobs" / digest, blob)
        partial.rename(folder)


def archive_of(job_id: str) -> bytes | None:
    """The folder of a job as a zip (blocks); None if no function of it has failed."""
    folder = failed_calls_folder(make=False) / job_id
    if not folder.exists():
        return None
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file():
                archive.write(path, path.relative_to(folder).as_posix())
    return buffer.getvalue()


def keep_beside_checkpoints(job_id: str, folder: str) -> None:
    """Leave `archive_of` a job that has ended with its checkpoints, if there are both (blocks).

    Raises:
        FlowyarnError: it cannot be written.
    """
    files, path = files_of(folder), join(folder, *BESIDE_CHECKPOINTS)
    with reading(job_id):
        archive = archive_of(job_id)
    if archive is not None and files.names(folder) and not files.exists(path):
        make_private_folder(join(folder, BESIDE_CHECKPOINTS[0]))
        files.create(path, archive)


def _name_of(call: pb.FailedCall) -> str:
    return f"{call.operator_id}-{call.subtask_index}-{call.checkpoint_id}-{call.number}"


def _parallelism(graph: JobGraph, operator_id: str) -> int:
    """How many subtasks an operator has now."""
    for vertex in graph.vertices:
        if any(one.id == operator_id for one in vertex.operators):
            return vertex.parallelism
    return 1


def _comes_again(name: str, begins: pb.FailedCall, subtasks: int) -> bool:
    """Whether a record that was put aside comes again, as a subtask begins at a checkpoint.

    There may have been more subtasks: each answers for some of those that are gone.
    """
    operator_id, subtask_index, checkpoint_id, _ = name.split("-")
    if operator_id != begins.operator_id or int(checkpoint_id) < begins.checkpoint_id:
        return False
    return int(subtask_index) % subtasks == begins.subtask_index


def _numbers(folder: Path) -> list[int]:
    names = [path.name for path in (folder / "calls").iterdir()]
    return sorted(int(name) for name in names if re.fullmatch("[0-9]+", name))


def _make_room(folder: Path) -> None:
    """Remove the oldest jobs, but for JOBS_MAX - 1."""
    jobs = sorted(folder.iterdir(), key=lambda path: path.stat().st_mtime)
    for path in jobs[: 1 - JOBS_MAX]:
        shutil.rmtree(path, ignore_errors=True)


def _write(path: Path, data: bytes) -> None:
    """Write a file that only its owner can read, at once or not at all."""
    partial = path.with_name(f".{path.name}")
    with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(data)
    partial.replace(path)
