"""Rejection of jobs for which the JobManager's container has no virtual memory left.

Each job with a committing sink has its own coordinator process. These processes can reach YARN's
virtual memory limit before its physical limit. YARN would then kill the container with all of its
jobs, and the next attempt would recover the same jobs and be killed again.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.job_manager import ActiveJobs
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import committing_sinks

#: The virtual memory of a coordinator process that has loaded Arrow, in MiB.
COORDINATOR_MIB: Final = 300
#: The time in which a new coordinator process loads its libraries, in seconds.
GROWTH_S: Final = 5.0


@dataclass
class _Reservation:
    """An admitted job, and the time at which its coordinator process has loaded Arrow."""

    graph: JobGraph
    end_s: float = math.inf  # until the job starts


class AddressSpace:
    """The virtual memory of this process's container.

    Args:
        limit_mib: YARN's limit, or 0 to admit every job.
    """

    def __init__(self, limit_mib: int) -> None:
        self._limit_mib = limit_mib
        self._lock = asyncio.Lock()
        self._recent: list[_Reservation] = []

    @asynccontextmanager
    async def admit(self, graph: JobGraph, active_jobs: ActiveJobs) -> AsyncIterator[None]:
        """Reserve memory for a job that the `with` block starts.

        Raises:
            ClusterError: If the job's coordinator process may not fit.
        """
        reservation = _Reservation(graph)
        if self._limit_mib and (graph.coordinator_libraries_mib or committing_sinks(graph)):
            await self._reserve(reservation, active_jobs)
        try:
            yield
        finally:
            reservation.end_s = time.monotonic() + GROWTH_S

    async def _reserve(self, reservation: _Reservation, active_jobs: ActiveJobs) -> None:
        needed_mib = _needed_mib(reservation.graph)
        async with self._lock:
            while (used_mib := await self._used_mib(active_jobs)) + needed_mib > self._limit_mib:
                if not self._recent:
                    raise ClusterError(
                        "the JobManager has no virtual memory left for another job",
                        detail=f"its container uses or has reserved {used_mib} of the "
                        f"{self._limit_mib} MiB that YARN allows, and the job's sources and sinks "
                        f"may need {needed_mib} MiB there",
                        hint="cancel a job, or start a cluster with a larger "
                        "jobmanager.memory.process.size (-jm)",
                    )
                await asyncio.sleep(min(self._recent[-1].end_s - time.monotonic(), GROWTH_S))
            self._recent.append(reservation)

    async def _used_mib(self, active_jobs: ActiveJobs) -> int:
        """Return the size of the container once its coordinator processes have grown."""
        sizes_mib = await asyncio.to_thread(process_sizes_mib)
        self._recent = [recent for recent in self._recent if recent.end_s > time.monotonic()]
        jobs = active_jobs()
        pids = {graph.job_id: pid for graph, pid in jobs}
        # A large library can grow as late as the first commit, and again after each restart.
        growing = [graph for graph, _ in jobs if graph.coordinator_libraries_mib]
        unstarted_mib: dict[str, int] = {}
        for graph in [*growing, *[recent.graph for recent in self._recent]]:
            if pid := pids.get(graph.job_id):
                sizes_mib[pid] = max(sizes_mib.get(pid, 0), _needed_mib(graph))
            else:
                unstarted_mib[graph.job_id] = _needed_mib(graph)
        return sum(sizes_mib.values()) + sum(unstarted_mib.values())


def _needed_mib(graph: JobGraph) -> int:
    return COORDINATOR_MIB + graph.coordinator_libraries_mib


def process_sizes_mib() -> dict[int, int]:
    """Return the virtual size of each process in this container by ID, including skein's JVM."""
    mark = f"CONTAINER_ID={os.environ['CONTAINER_ID']}".encode()
    sizes_mib = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # the process has ended, or belongs to another user
            if mark in (process / "environ").read_bytes().split(b"\0"):
                pages = int((process / "statm").read_text().split()[0])
                sizes_mib[int(process.name)] = pages * os.sysconf("SC_PAGE_SIZE") >> 20
    return sizes_mib
