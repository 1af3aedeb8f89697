"""Rejection of jobs for which the JobManager's container has no virtual memory left.

Each job with a committing sink has its own coordinator process. These processes can reach YARN's
virtual memory limit before its physical limit. YARN would then kill the container with all of its
jobs, and the next attempt would recover the same jobs and be killed again.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import committing_sinks

#: The virtual memory of a coordinator process that has loaded Arrow, in MiB.
COORDINATOR_MIB: Final = 300
#: The time in which a new coordinator process loads its libraries, in seconds.
GROWTH_S: Final = 5.0


class AddressSpace:
    """The virtual memory of this process's container.

    Args:
        limit_mib: YARN's limit, or 0 to admit every job.
    """

    def __init__(self, limit_mib: int) -> None:
        self._limit_mib = limit_mib
        self._lock = asyncio.Lock()
        #: The times at which the coordinators of recently admitted jobs reach their full size.
        self._grown_s: list[float] = []

    async def admit(self, graph: JobGraph) -> None:
        """Raise `ClusterError` if the job's coordinator process may not fit."""
        if not self._limit_mib or not committing_sinks(graph):
            return
        async with self._lock:
            used_mib = await asyncio.to_thread(container_mib)
            now_s = time.monotonic()
            self._grown_s = [grown_s for grown_s in self._grown_s if grown_s > now_s]
            if self._grown_s and not self._fits(used_mib, 1 + len(self._grown_s)):
                await asyncio.sleep(self._grown_s[-1] - now_s)
                used_mib = await asyncio.to_thread(container_mib)
            if not self._fits(used_mib, 1):
                raise ClusterError(
                    "the JobManager has no virtual memory left for another job",
                    detail=f"its container uses {used_mib} of the {self._limit_mib} MiB that YARN "
                    f"allows, and a job with a committing sink may need {COORDINATOR_MIB} MiB",
                    hint="cancel a job, or start a cluster with a larger "
                    "jobmanager.memory.process.size (-jm)",
                )
            self._grown_s.append(time.monotonic() + GROWTH_S)

    def _fits(self, used_mib: int, coordinators: int) -> bool:
        return used_mib + coordinators * COORDINATOR_MIB <= self._limit_mib


def container_mib() -> int:
    """Return the total virtual size of the processes in this container, including skein's JVM."""
    mark = f"CONTAINER_ID={os.environ['CONTAINER_ID']}".encode()
    pages = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # the process has ended, or belongs to another user
            if mark in (process / "environ").read_bytes().split(b"\0"):
                pages += int((process / "statm").read_text().split()[0])
    return pages * os.sysconf("SC_PAGE_SIZE") >> 20
