"""Profiling of a job, which samples all its slots concurrently from the JobManager's event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from flowyarn.errors import ClusterError, StateError
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.pending_requests import OpenRequests
from flowyarn_engine.rpc import control_pb2 as pb

#: The extra time to wait for a slot's profile after the profiling duration has passed, in seconds.
LATE_S: Final = 10.0


class Profiles:
    """Profiles running jobs.

    Args:
        master: Returns a job's JobMaster, and raises if the job does not exist.
        send: Sends a message to a TaskManager if it is still connected.
    """

    def __init__(
        self, master: Callable[[str], JobMaster], send: Callable[[str, pb.ToTaskManager], None]
    ) -> None:
        self._master = master
        self._send = send
        self._requests: OpenRequests[pb.Profiled] = OpenRequests()

    def arrived(self, response: pb.Profiled) -> None:
        """Handle the profile that a slot sends when it has finished sampling."""
        self._requests.arrived(response.request_id, response)

    async def take(
        self, job_id: str, duration_ms: int, vertex_id: str | None = None
    ) -> list[pb.Profiled]:
        """Profile a job's slots that have running tasks, and return their profiles.

        Args:
            job_id: The ID of the job.
            duration_ms: The sampling duration.
            vertex_id: Restricts profiling to slots with tasks of this vertex. None selects all
                slots.

        Raises:
            FlowyarnError: If the job does not exist, no matching task is running, or no slot
                responds.
        """
        slots = {
            (subtask.current.resource_id, subtask.current.allocation_id)
            for subtask in self._master(job_id).executions.subtasks()
            if subtask.current.state is ExecutionState.RUNNING
            and vertex_id in (None, subtask.vertex.id)
        }
        if not slots:
            raise StateError(
                f"job {job_id} has no running tasks" + (" for that vertex" if vertex_id else "")
            )
        requests = [self._request(*slot, duration_ms) for slot in slots]
        responses = await asyncio.gather(*requests, return_exceptions=True)
        profiles = [answer for answer in responses if isinstance(answer, pb.Profiled)]
        if not profiles:
            raise ClusterError(
                f"no slot of job {job_id} responded to the profiling request",
                hint="if the job restarted during profiling, try again",
            )
        return profiles

    async def _request(self, resource_id: str, allocation_id: str, duration_ms: int) -> pb.Profiled:
        def send(request_id: str) -> None:
            profile = pb.Profile(request_id=request_id, duration_ms=duration_ms)
            for_slot = pb.ForSlot(allocation_id=allocation_id, message=pb.ToSlot(profile=profile))
            self._send(resource_id, pb.ToTaskManager(for_slot=for_slot))

        return await self._requests.request(send, duration_ms / 1000 + LATE_S)
