"""Where a cluster's jobs are kept, so that they outlive their JobManager.

    <storageDir>/<cluster id>/leader-<epoch>/      one a cluster: whoever has it may change the rest
                              jobs/<job id>/graph-<n>   the job as it was after n restarts
                                            blobs.zip
                                            end         how it ended; all goes when it is forgotten

It is as with checkpoints (checkpoint/store.py): a JobManager becomes the leader by renaming the
leader's directory, whatever appears is renamed out of that directory, and whatever goes is renamed
into it. So the file system refuses both to a leader that was deposed, however late it wakes up.

Calls take as long as the file system does; all but `leads` come one at a time.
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
#: The first bytes of a kept job's file. The sha256 of the rest follows, and then a PersistedJob.
_MAGIC: Final = b"flowyarn job 2\n"
#: The first bytes of a kept job's file in version 0.1, which held only the JobGraph.
_MAGIC_OF_GRAPH: Final = b"flowyarn job 1\n"
_DIGEST_BYTES: Final = 32


class StoredJob(Struct, frozen=True):
    """A job as it is kept.

    Attributes:
        graph: as it ran last.
        restarts: how often it had been restarted then.
        end: how it ended; None: it is to go on.
        past: what people want to know of it, where it is to go on.
        archive: what REST told of it when it had ended (archive.py); "": nobody has kept that.
    """

    graph: graph_pb.JobGraph
    restarts: int
    end: JobEnd | None
    past: JobPast = NO_PAST
    archive: str = ""


class JobStore:
    """The jobs of one cluster.

    Args:
        files: the file system.
        directory: the cluster's own; it exists.
    """

    def __init__(self, files: Files, directory: str) -> None:
        self._files = files
        self._directory = directory
        self._jobs = join(directory, "jobs")
        self._leader = ""

    # ------------------------------------------------------------------ who leads

    def lead(self) -> int:
        """Become the cluster's leader; gives its epoch, which is higher than any before it."""
        # Stored programs may contain passwords.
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
        """Whether this is the leader still."""
        return self._files.exists(self._leader)

    def deposed(self) -> NotLeaderError:
        """What a JobManager ends with that does not lead its cluster any more."""
        return NotLeaderError(
            "another JobManager has taken over the jobs of this one",
            detail=f"they are kept in {self._directory}",
            hint="clusters that are to run side by side each need a high-availability.cluster-id",
        )

    def _epochs(self) -> list[int]:
        return _numbers(self._files.names(self._directory), _LEADER)

    # ------------------------------------------------------------------ a job's way

    def keep(
        self, graph: graph_pb.JobGraph, blobs: Mapping[str, bytes], started_ms: int = 0
    ) -> None:
        """Keep a new job, which starts now: as a whole, or not at all.

        Raises:
            NotLeaderError: another JobManager leads.
        """
        partial = join(self._leader, graph.job_id)
        try:
            self._files.make_directory(partial)
            self._files.create(join(partial, _BLOBS), _zipped(blobs))
            self._files.create(join(partial, f"{_GRAPH}0"), _sealed(graph, JobPast(started_ms)))
            self._files.rename(partial, self._path(graph.job_id))
        except FlowyarnError:
            if not self._settled(partial, self._path(graph.job_id)):
                raise

    def restarted(self, graph: graph_pb.JobGraph, restarts: int, past: JobPast = NO_PAST) -> None:
        """Keep a job as it runs now: its parallelism may be another one.

        Args:
            graph: the job.
            restarts: how often it has been restarted; more than ever before.
            past: what else it has behind it.
        """
        job_id, sealed = graph.job_id, _sealed(graph, past)
        self._add(f"{_GRAPH}{job_id}", sealed, self._path(job_id, f"{_GRAPH}{restarts}"))
        for number in _numbers(self._files.names(self._path(job_id)), _GRAPH)[:-1]:
            self._take_away(self._path(job_id, f"{_GRAPH}{number}"))

    def ended(self, job_id: str, end: JobEnd, archive: str = "") -> None:
        """Keep how a job ended, and no more than is needed to show that. It may be repeated."""
        if not self._files.exists(self._path(job_id, _END)):
            said = {
                "status": end.status.name,
                "started-ms": end.started_ms,
                "ended-ms": end.ended_ms,
                "failure": MessageToDict(end.failure) if end.failure else None,
                "retained": end.retained,
                "archive": archive,
            }
            self._add(f"{_END}-{job_id}", json.dumps(said).encode(), self._path(job_id, _END))
        self._take_away(self._path(job_id, _BLOBS))

    def forget(self, job_id: str) -> None:
        """Remove a job. It may be repeated."""
        self._take_away(self._path(job_id))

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

    def _settled(self, made: str, path: str) -> bool:
        """Whether something is there though that seemed to fail: from now on that is certain."""
        self.prove()
        # Deleted first, so that a renaming which is still under way can no longer succeed.
        self._files.remove(made)
        return self._files.exists(path)

    def _take_away(self, path: str) -> None:
        if not self._files.exists(path):
            return
        gone = join(self._leader, "gone")
        try:
            self._files.remove(gone)
            self._files.move_away(path, gone)
            self._files.remove(gone)
        except FlowyarnError:
            self.prove()
            raise

    def prove(self) -> None:
        """See that this is the leader still.

        Raises:
            NotLeaderError: it is not.
        """
        if not self.leads():
            raise self.deposed()

    # ------------------------------------------------------------------ what there is

    def job_ids(self) -> list[str]:
        """All jobs that are kept."""
        return self._files.names(self._jobs)

    def read(self, job_id: str) -> StoredJob:
        """A job without its blobs.

        Raises:
            StateError: what is there was not written by `keep`, or is damaged.
        """
        path = self._path(job_id)
        names = self._files.names(path)
        restarts = _numbers(names, _GRAPH)
        if not restarts:
            raise _damaged(path, "no job is in it")
        job = _opened(self._files.read(join(path, f"{_GRAPH}{restarts[-1]}")), path)
        past = JobPast(job.started_ms, _records(job.failures), _records(job.restart_causes))
        end, archive = None, ""
        if _END in names:
            end, archive = _end(self._files.read(join(path, _END)), path)
        return StoredJob(job.graph, restarts[-1], end, past, archive)

    def read_blobs(self, job_id: str) -> dict[str, bytes]:
        """The blobs of a job that is to go on, by sha256.

        Raises:
            StateError: they are damaged.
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
    """One file: on HDFS each takes half a second, however small it is."""
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        for digest, data in blobs.items():
            archive.writestr(digest, data)
    return file.getvalue()


def _sealed(graph: graph_pb.JobGraph, past: JobPast) -> bytes:
    job = pb.PersistedJob(
        graph=graph,
        started_ms=past.started_ms,
        failures=[pb.FailureRecord(**asdict(failure)) for failure in past.failures],
        restart_causes=[pb.FailureRecord(**asdict(cause)) for cause in past.restart_causes],
    )
    data = job.SerializeToString()
    return _MAGIC + hashlib.sha256(data).digest() + data


def _records(kept: Iterable[pb.FailureRecord]) -> tuple[FailureRecord, ...]:
    return tuple(
        FailureRecord(
            one.failure,
            one.at_ms,
            one.task,
            one.resource_id,
            one.host,
            one.attempt if one.HasField("attempt") else None,
        )
        for one in kept
    )


def _opened(sealed: bytes, path: str) -> pb.PersistedJob:
    if not sealed.startswith((_MAGIC, _MAGIC_OF_GRAPH)):
        raise _damaged(path, "this version of flowyarn cannot read its graph")
    digest_end = len(_MAGIC) + _DIGEST_BYTES
    digest, data = sealed[len(_MAGIC) : digest_end], sealed[digest_end:]
    if hashlib.sha256(data).digest() != digest:
        raise _damaged(path, "its graph is not what it was")
    try:
        if sealed.startswith(_MAGIC_OF_GRAPH):
            return pb.PersistedJob(graph=graph_pb.JobGraph.FromString(data))
        return pb.PersistedJob.FromString(data)
    except DecodeError as error:
        raise _damaged(path, str(error)) from error


def _end(data: bytes, path: str) -> tuple[JobEnd, str]:
    """How a job ended, and its archive."""
    try:
        said = json.loads(data)
        failure = ParseDict(said["failure"], pb.Failure()) if said["failure"] else None
        status = JobStatus[said["status"]]
        times = int(said["started-ms"]), int(said["ended-ms"])
        end = JobEnd(status, *times, failure, bool(said["retained"]))
        return end, str(said.get("archive") or "")
    except (ValueError, KeyError, TypeError, ParseError) as error:
        raise _damaged(path, f"how it ended cannot be read: {error}") from error


def _damaged(path: str, why: str) -> StateError:
    return StateError(
        f"the job kept in {path} cannot be read",
        detail=why,
        hint="move that directory away, and the JobManager starts without the job; its checkpoints "
        "stay: `flow run -s` goes on from them",
    )
