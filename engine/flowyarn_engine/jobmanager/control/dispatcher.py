"""The Dispatcher, which accepts or rejects jobs and tracks running and ended jobs."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.executor import JOB_NAME_MAX
from flowyarn.errors import ClusterError, JobNotFoundError
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import APPLIED
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import Recovered
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure

#: The JobGraph format version that this JobManager accepts.
GRAPH_FORMAT_VERSION = 1
# ------------------------------------------------------------------------------------- events


class Submit(Struct, frozen=True):
    """A request to run a job."""

    graph: graph_pb.JobGraph
    recovered: Recovered | None = None


class Ended(Struct, frozen=True):
    """A notification that a job has terminated permanently, which starts its retention time."""

    job_id: str
    at_ms: int


class Expire(Struct, frozen=True):
    """A periodic event that triggers the eviction of expired jobs."""

    at_ms: int


# ----------------------------------------------------------------------------------- commands


class Accept(Struct, frozen=True):
    """Create a JobMaster for the job, and start it unless the job has ended."""

    graph: graph_pb.JobGraph
    recovered: Recovered | None = None


class RejectJob(Struct, frozen=True):
    """Report the reason for a job's rejection to the submitter."""

    job_id: str
    reason: pb.Failure


class DiscardJob(Struct, frozen=True):
    """Discard the data retained for an ended job that has been evicted."""

    job_id: str


DispatcherCommand = Accept | RejectJob | DiscardJob


class Dispatcher:
    """The registry of all running and recently ended jobs.

    The Dispatcher does not create JobMasters. For each `Accept` command, the control plane creates
    a JobMaster and passes it to `add`. The latest job that `flow apply` started for a jobs.yaml
    entry is never evicted, and does not count toward the limit.

    Args:
        ended_jobs_max: The maximum number of ended jobs to retain (jobstore.max-capacity).
        ended_jobs_ms: The retention time of ended jobs (jobstore.expiration-time).
    """

    def __init__(self, ended_jobs_max: int, ended_jobs_ms: int) -> None:
        assert ended_jobs_max >= 1, "at least one ended job must be retained for waiting clients"
        self._ended_jobs_max = ended_jobs_max
        self._ended_jobs_ms = ended_jobs_ms
        self._masters: dict[str, JobMaster] = {}
        self._ended: deque[Ended] = deque()

    def handle(self, event: Submit | Ended | Expire) -> list[DispatcherCommand]:
        """Process an event and return the resulting commands."""
        if isinstance(event, Submit):
            return [self.judge(event.graph, event.recovered)]
        if isinstance(event, Ended):
            assert self._masters[event.job_id].status.is_terminal_state()
            self._ended.append(event)
        commands: list[DispatcherCommand] = []
        last_applied = self._last_applied()
        evictable = [ended for ended in self._ended if ended.job_id not in last_applied]
        excess = len(evictable) - self._ended_jobs_max
        for position, ended in enumerate(evictable):
            expired = ended.at_ms <= event.at_ms - self._ended_jobs_ms
            if not expired and position >= excess:
                break
            self._ended.remove(ended)
            del self._masters[ended.job_id]
            commands.append(DiscardJob(ended.job_id))
        return commands

    def _last_applied(self) -> set[str]:
        """Return the ID of the latest job that `flow apply` started for each jobs.yaml entry.

        Such a job must not be evicted. The next `flow apply` needs the job to resume from its state
        or to see that it has finished.
        """
        oldest_first = sorted(self._masters.values(), key=_start_ms)
        latest = {_entry(master.graph): master.job_id for master in oldest_first}
        return {job_id for entry, job_id in latest.items() if entry is not None}

    def add(self, master: JobMaster) -> None:
        """Register the JobMaster of an accepted job."""
        self._masters[master.job_id] = master

    def job(self, job_id: str) -> JobMaster | None:
        """Return the JobMaster of a running or ended job, or None if the ID is unknown."""
        return self._masters.get(job_id)

    def master(self, job_id: str) -> JobMaster:
        """Return the JobMaster of a job.

        Raises:
            JobNotFoundError: If the job is unknown.
        """
        master = self._masters.get(job_id)
        if master is None:
            raise JobNotFoundError(
                f"job {job_id} was not found on the cluster",
                hint="run `flow list -a` to list all jobs",
            )
        return master

    def jobs(self) -> Iterator[JobMaster]:
        """Return an iterator over all jobs, oldest first."""
        return iter(list(self._masters.values()))

    def check(self, graph: graph_pb.JobGraph) -> None:
        """Check that a submitted job would be accepted, before its files are stored.

        Raises:
            ClusterError: If the job would be rejected.
        """
        decision = self.judge(graph)
        if isinstance(decision, RejectJob):
            raise ClusterError(decision.reason.message)

    def _duplicate_entry_error(self, graph: graph_pb.JobGraph) -> str | None:
        """Return an error message if `flow apply` already runs a job for this jobs.yaml entry."""
        entry = _entry(graph)
        for master in self._masters.values() if entry else ():
            if not master.status.is_terminal_state() and _entry(master.graph) == entry:
                return (
                    f"job {master.job_id} is already running for this entry; was the "
                    "directory applied twice?"
                )
        return None

    def judge(
        self, graph: graph_pb.JobGraph, recovered: Recovered | None = None
    ) -> Accept | RejectJob:
        """Decide whether to accept or reject a job."""
        problem = _problem(graph)
        if problem is None and graph.job_id in self._masters:
            problem = "a job with this ID has already been submitted"
        if problem is None and recovered is None:
            problem = self._duplicate_entry_error(graph)
        if problem is None:
            return Accept(graph, recovered)
        message = f"job {graph.job_id or '(without an id)'} was rejected: {problem}"
        return RejectJob(graph.job_id, failure("ClusterError", message))


def _start_ms(master: JobMaster) -> int:
    return master.timestamps[JobStatus.INITIALIZING]


def _entry(graph: graph_pb.JobGraph) -> tuple[str, str] | None:
    """Return the directory and jobs.yaml entry name from which `flow apply` started a job.

    The result is None if the job was not started by `flow apply`.
    """
    applied = graph.configuration.get(APPLIED, "")
    if not applied:
        return None
    entry = json.loads(applied)
    return entry["directory"], entry["name"]


def _problem(graph: graph_pb.JobGraph) -> str | None:
    """Return the first validation error in a graph from an untrusted client, or None."""
    if graph.format_version != GRAPH_FORMAT_VERSION:
        version = graph.format_version
        return (
            f"its graph has format {version}, but this JobManager requires format "
            f"{GRAPH_FORMAT_VERSION}"
        )
    if len(graph.job_id) != 32 or any(c not in "0123456789abcdef" for c in graph.job_id):
        return "its id is not 32 hex digits"
    if len(graph.name) > JOB_NAME_MAX:
        return f"its name has {len(graph.name):,} characters, but the limit is {JOB_NAME_MAX:,}"
    if not graph.vertices:
        return "it has no operators"
    ids = {vertex.id for vertex in graph.vertices}
    if len(ids) != len(graph.vertices):
        return "two of its vertices have the same id"
    for vertex in graph.vertices:
        if not 1 <= vertex.parallelism <= max(1, vertex.max_parallelism):
            return (
                f"vertex {vertex.name!r} has parallelism {vertex.parallelism}, "
                f"and max parallelism {vertex.max_parallelism}"
            )
    for position, edge in enumerate(graph.edges):
        if edge.index != position or edge.source not in ids or edge.target not in ids:
            return f"its edge {position} is invalid"
    return None
