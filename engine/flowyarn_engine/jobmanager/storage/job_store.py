"""Durable storage that lets a cluster's jobs outlive their JobManager.

    <storageDir>/<cluster id>/leader-<epoch>/      one per cluster; its owner may modify the jobs
                              jobs/<job id>/graph-<n>   the job after n restarts
                                            blobs.zip
                                            new         exists until the job is first deployed
                                            end         the final result, until the job is removed

Fencing works as for checkpoints (checkpoint/store.py). A JobManager becomes the leader by renaming
the leader directory. Files are added by renaming them out of that directory, and removed by
renaming them into it. The file system therefore rejects both operations from a deposed leader, no
matter how long that leader was paused.

All calls block on the file system. Except for `leads`, they must not run concurrently.
"""

from __future__ import annotations

import hashlib
import io
import json
import zipfile
from collections.abc import Iterable, Mapping
from typing import Final

from google.protobuf.json_format import MessageToDict, ParseDict, ParseError
from google.protobuf.message import DecodeError
from msgspec import Struct
from msgspec.structs import asdict

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import PRIVATE, Files
from flowyarn_engine.checkpoint.store import NotLeaderError
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    NO_PAST,
    FailureRecord,
    JobEnd,
    JobPast,
)
from flowyarn_engine.rpc import control_pb2 as pb

_LEADER: Final = "leader-"
_GRAPH: Final = "graph-"
_BLOBS: Final = "blobs.zip"
_END: Final = "end"
#: Version 0.1 did not write this file, so the jobs that it stored count as having run.
_NEW: Final = "new"
#: The magic bytes at the start of a stored job's file. The file continues with the SHA-256 digest
#: of the payload and then the payload itself, a serialized `PersistedJob`.
_MAGIC: Final = b"flowyarn job 2\n"
#: The magic bytes of a stored job's file in version 0.1, which contained only the JobGraph.
_MAGIC_OF_GRAPH: Final = b"flowyarn job 1\n"
_DIGEST_BYTES: Final = 32


class StoredJob(Struct, frozen=True):
    """A job as read from the store.

    Attributes:
        graph: The job graph of the latest run.
        restarts: The number of restarts before that run.
        end: The final result, or None if the job must be resumed.
        past: The start time and failure history.
        archive: The REST responses archived at termination (archive.py), or "" if none were stored.
        has_run: Whether the job's tasks were ever deployed.
        host: The host of the JobManager that last ran the job, or "" if it is unknown.
    """

    graph: graph_pb.JobGraph
    restarts: int
    end: JobEnd | None
    past: JobPast = NO_PAST
    archive: str = ""
    has_run: bool = True
    host: str = ""


class JobStore:
    """The persisted jobs of one cluster.

    Args:
        files: The file system.
        directory: The cluster's own directory.
        host: The host of this JobManager, which its successor reports.
    """

    def __init__(self, files: Files, directory: str, host: str = "") -> None:
        self._host = host
        self._files = files
        self._directory = directory
        self._jobs = join(directory, "jobs")
        self._leader = ""

    # ---------------------------------------------------------------------------------- leadership

    def lead(self) -> int:
        """Become the cluster's leader and return the new epoch, which exceeds all earlier
        epochs.
        """
        # Make the directories private, because stored job programs may contain passwords.
        self._files.make_directories(self._directory, PRIVATE)
        self._files.make_directories(self._jobs, PRIVATE)
        epochs = self._epochs()
        if not epochs:
            self._files.make_directory(join(self._directory, f"{_LEADER}0"))
            epochs = self._epochs()
        epoch = epochs[-1] + 1
        self._leader = join(self._directory, f"{_LEADER}{epoch}")
        self._files.rename(join(self._directory, f"{_LEADER}{epochs[-1]}"), self._leader)
        for name in self._files.names(self._leader):
            self._files.remove(join(self._leader, name))
        return epoch

    def leads(self) -> bool:
        """Return whether this JobManager is still the leader."""
        return self._files.exists(self._leader)

    def deposed(self) -> NotLeaderError:
        """Return the error with which a JobManager terminates after losing leadership."""
        return NotLeaderError(
            "another JobManager has taken over the jobs of this one",
            detail=f"the jobs are stored in {self._directory}",
            hint="set a different high-availability.cluster-id for each cluster that runs at the "
            "same time",
        )

    def _epochs(self) -> list[int]:
        return _numbers(self._files.names(self._directory), _LEADER)

    # ------------------------------------------------------------------------------- job lifecycle

    def keep(
        self, graph: graph_pb.JobGraph, blobs: Mapping[str, bytes], started_ms: int = 0
    ) -> None:
        """Atomically store a newly started job.

        Raises:
            NotLeaderError: If another JobManager is the leader.
        """
        partial = join(self._leader, graph.job_id)
        try:
            self._files.make_directory(partial)
            self._files.create(join(partial, _BLOBS), _zipped(blobs))
            self._files.create(join(partial, _NEW), b"")
            sealed = _sealed(graph, JobPast(started_ms), self._host)
            self._files.create(join(partial, f"{_GRAPH}0"), sealed)
            self._files.rename(partial, self._path(graph.job_id))
        except FlowyarnError:
            if not self._settled(partial, self._path(graph.job_id)):
                raise

    def withdraw(self, job_id: str) -> None:
        """Undo a `keep` that raised an error, including a rename that is still in flight.

        Idempotent. If `keep` has written nothing, a read-only file system is sufficient.
        """
        self.verify_leadership()
        self._remove(join(self._leader, job_id))
        self.discard(job_id)

    def deployed(self, job_id: str) -> None:
        """Record that a job's tasks have been deployed. Idempotent."""
        self._remove(self._path(job_id, _NEW))

    def restarted(self, graph: graph_pb.JobGraph, restarts: int, past: JobPast = NO_PAST) -> None:
        """Store the current version of a restarted job, whose parallelism may have changed.

        Args:
            graph: The current job graph.
            restarts: The number of restarts. Must be higher than in any earlier call for this job.
            past: The job's start time and failure history.
        """
        job_id, sealed = graph.job_id, _sealed(graph, past, self._host)
        self._add(f"{_GRAPH}{job_id}", sealed, self._path(job_id, f"{_GRAPH}{restarts}"))
        for number in _numbers(self._files.names(self._path(job_id)), _GRAPH)[:-1]:
            self._remove(self._path(job_id, f"{_GRAPH}{number}"))

    def ended(self, job_id: str, end: JobEnd, archive: str = "") -> None:
        """Store a job's final result and remove its blobs, which are no longer needed.
        Idempotent.
        """
        if not self._files.exists(self._path(job_id, _END)):
            document = {
                "status": end.status.name,
                "started-ms": end.started_ms,
                "ended-ms": end.ended_ms,
                "failure": MessageToDict(end.failure) if end.failure else None,
                "retained": end.retained,
                "archive": archive,
            }
            self._add(f"{_END}-{job_id}", json.dumps(document).encode(), self._path(job_id, _END))
        self._remove(self._path(job_id, _BLOBS))

    def discard(self, job_id: str) -> None:
        """Remove a job. Idempotent."""
        self._remove(self._path(job_id))

    def _path(self, job_id: str, *names: str) -> str:
        return join(self._jobs, job_id, *names)

    def _add(self, name: str, data: bytes, path: str) -> None:
        partial = join(self._leader, name)
        try:
            self._files.create(partial, data)
            self._files.rename(partial, path)
        except FlowyarnError:
            if not self._settled(partial, path):
                raise

    def _settled(self, partial_path: str, path: str) -> bool:
        """Return whether a file reached `path` although writing or renaming it raised.

        The temporary file `partial_path` is deleted first, so a delayed rename cannot change the
        answer.
        """
        self.verify_leadership()
        # Delete the temporary file before checking the target, so that a rename that is still in
        # flight can no longer succeed.
        self._files.remove(partial_path)
        return self._files.exists(path)

    def _remove(self, path: str) -> None:
        if not self._files.exists(path):
            return
        trash_path = join(self._leader, "gone")
        try:
            self._files.remove(trash_path)
            self._files.move_away(path, trash_path)
            self._files.remove(trash_path)
        except FlowyarnError:
            self.verify_leadership()
            raise

    def verify_leadership(self) -> None:
        """Verify that this JobManager is still the leader.

        Raises:
            NotLeaderError: If another JobManager has taken over.
        """
        if not self.leads():
            raise self.deposed()

    # ------------------------------------------------------------------------------------- reading

    def job_ids(self) -> list[str]:
        """Return the IDs of all stored jobs."""
        return self._files.names(self._jobs)

    def read(self, job_id: str) -> StoredJob:
        """Read a job without its blobs.

        Raises:
            StateError: If the job's files were not written by `keep`, or are corrupt.
        """
        path = self._path(job_id)
        names = self._files.names(path)
        restarts = _numbers(names, _GRAPH)
        if not restarts:
            raise _damaged(path, "the directory contains no job graph")
        job = _opened(self._files.read(join(path, f"{_GRAPH}{restarts[-1]}")), path)
        past = JobPast(job.started_ms, _records(job.failures), _records(job.restart_causes))
        end, archive = None, ""
        if _END in names:
            end, archive = _end(self._files.read(join(path, _END)), path)
        has_run = _NEW not in names
        return StoredJob(job.graph, restarts[-1], end, past, archive, has_run, job.job_manager_host)

    def read_blobs(self, job_id: str) -> dict[str, bytes]:
        """Return the blobs of a job that is being recovered, by SHA-256 digest.

        Raises:
            StateError: If the blobs are corrupt.
        """
        path = self._path(job_id)
        try:
            with zipfile.ZipFile(io.BytesIO(self._files.read(join(path, _BLOBS)))) as archive:
                return {name: archive.read(name) for name in archive.namelist()}
        except zipfile.BadZipFile as error:
            raise _damaged(path, f"{_BLOBS}: {error}") from error


def _numbers(names: list[str], prefix: str) -> list[int]:
    numbers = [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
    return sorted(int(number) for number in numbers if number.isdecimal())


def _zipped(blobs: Mapping[str, bytes]) -> bytes:
    """Pack the blobs into one file, because creating a file on HDFS is slow at any size."""
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for digest, data in blobs.items():
            archive.writestr(digest, data)
    return file.getvalue()


def _sealed(graph: graph_pb.JobGraph, past: JobPast, host: str) -> bytes:
    job = pb.PersistedJob(
        graph=graph,
        started_ms=past.started_ms,
        failures=[pb.FailureRecord(**asdict(failure)) for failure in past.failures],
        restart_causes=[pb.FailureRecord(**asdict(cause)) for cause in past.restart_causes],
        job_manager_host=host,
    )
    data = job.SerializeToString()
    return _MAGIC + hashlib.sha256(data).digest() + data


def _records(records: Iterable[pb.FailureRecord]) -> tuple[FailureRecord, ...]:
    return tuple(
        FailureRecord(
            record.failure,
            record.at_ms,
            record.task,
            record.resource_id,
            record.host,
            record.attempt if record.HasField("attempt") else None,
        )
        for record in records
    )


def _opened(sealed: bytes, path: str) -> pb.PersistedJob:
    if not sealed.startswith((_MAGIC, _MAGIC_OF_GRAPH)):
        raise _damaged(path, "this version of flowyarn cannot read the job graph")
    digest_end = len(_MAGIC) + _DIGEST_BYTES
    digest, data = sealed[len(_MAGIC) : digest_end], sealed[digest_end:]
    if hashlib.sha256(data).digest() != digest:
        raise _damaged(path, "the job graph does not match its checksum")
    try:
        if sealed.startswith(_MAGIC_OF_GRAPH):
            return pb.PersistedJob(graph=graph_pb.JobGraph.FromString(data))
        return pb.PersistedJob.FromString(data)
    except DecodeError as error:
        raise _damaged(path, str(error)) from error


def _end(data: bytes, path: str) -> tuple[JobEnd, str]:
    """Parse a job's `end` file into its final result and its archived REST responses."""
    try:
        document = json.loads(data)
        failure = ParseDict(document["failure"], pb.Failure()) if document["failure"] else None
        status = JobStatus[document["status"]]
        times = int(document["started-ms"]), int(document["ended-ms"])
        end = JobEnd(status, *times, failure, bool(document["retained"]))
        return end, str(document.get("archive") or "")
    except (ValueError, KeyError, TypeError, ParseError) as error:
        raise _damaged(path, f"cannot parse the job result: {error}") from error


def _damaged(path: str, detail: str) -> StateError:
    return StateError(
        f"the job stored in {path} cannot be read",
        detail=detail,
        hint="move that directory elsewhere to start the JobManager without the job; its "
        "checkpoints are retained, and `flow run -s` resumes from them",
    )
