"""The connections of TaskManagers: what comes over them, and what TaskManagers are asked for.

On the JobManager's loop. Who a TaskManager is, and what its messages mean, the control plane knows.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.drivers.driver import WorkerDriver
from flowyarn_engine.jobmanager.pending_requests import OpenRequests
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.link import TaskManagerLink

logger = logging.getLogger(__name__)

#: How long a TaskManager may take to answer (s).
ANSWER_S: Final = 10.0


class TaskManagerConnections:
    """Numbers connections, reads from them, and writes to them.

    Args:
        plane: says which TaskManager is registered on which connection.
        post: has an event handled by the control plane.
        profiled: takes what a slot answers that was profiled.
        call_failed: takes what a function of a job was called with when it failed.
        now_ms: the time.
        driver: explains why a TaskManager is gone that it has brought; None: nobody can.
    """

    def __init__(
        self,
        plane: ControlPlane,
        post: Callable[[cp.Event], None],
        profiled: Callable[[pb.Profiled], None],
        call_failed: Callable[[str, pb.FailedCall], None],
        now_ms: Callable[[], int],
        driver: WorkerDriver | None,
    ) -> None:
        self._plane = plane
        self._post = post
        self._profiled = profiled
        self._call_failed = call_failed
        self._now_ms = now_ms
        self._driver = driver
        self._links: dict[int, TaskManagerLink] = {}
        self._last_number = 0
        self._logs: OpenRequests[pb.LogChunk] = OpenRequests()
        self._closing = False

    async def accept(self, link: TaskManagerLink) -> None:
        """Serve one TaskManager's connection to its end (`rpc.link.Acceptor`)."""
        if self._closing:
            link.close("the JobManager shuts down")
            return
        self._last_number += 1
        connection = self._last_number
        self._links[connection] = link
        try:
            async for message in link:
                # At the end of the JobManager, messages could only lead to replacements of slots.
                if not self._closing:
                    await self._receive(connection, message, link)
        finally:
            del self._links[connection]
            reason = link.closed_reason or "its connection broke"
            reason = await self._explained(connection, reason)
            if not self._closing:
                self._post(cp.ConnectionEnded(connection, reason, self._now_ms()))

    async def _receive(
        self, connection: int, message: pb.ToJobManager, link: TaskManagerLink
    ) -> None:
        if message.WhichOneof("message") == "log_chunk":
            self._logs.arrived(message.log_chunk.request_id, message.log_chunk)
            return
        if message.for_job.message.HasField("profiled"):
            self._profiled(message.for_job.message.profiled)
            return
        if message.for_job.message.HasField("failed_call"):
            self._call_failed(message.for_job.job_id, message.for_job.message.failed_call)
            return
        if message.HasField("goodbye"):
            message.goodbye.reason = await self._explained(connection, message.goodbye.reason)
        try:
            self._post(cp.Received(connection, message, self._now_ms()))
        except Exception:
            # A bad message must not end the connection, which serves all jobs on that TaskManager.
            logger.exception("a message could not be handled peer=%s", link.peer)

    async def _explained(self, connection: int, reason: str) -> str:
        """Why a TaskManager has gone, with what its driver knows of that."""
        resource_id = self._plane.registered_on(connection)
        if self._driver is None or resource_id is None or self._closing:
            return reason
        explanation = await self._driver.explain(resource_id)
        return f"{explanation} ({reason})" if explanation else reason

    def link(self, connection: int) -> TaskManagerLink | None:
        """The link of a connection; None if it has ended."""
        return self._links.get(connection)

    def tell(self, resource_id: str, message: pb.ToTaskManager) -> None:
        """Send a message to a TaskManager, unless it is gone."""
        connection = self._plane.connected(resource_id)
        link = self._links.get(connection) if connection is not None else None
        if link is not None:
            link.send(message)

    async def log(
        self, resource_id: str, name: str = "", offset: int = 0, length: int = 1 << 20
    ) -> pb.LogChunk:
        """A piece of a TaskManager's log file; without a name, which files there are.

        Raises:
            ClusterError: there is no such TaskManager, or it does not answer.
        """
        request = pb.LogRequest(name=name, offset=offset, length=length, list=not name)
        return await self._ask(resource_id, request)

    async def threads(self, resource_id: str) -> pb.LogChunk:
        """What a TaskManager's threads are at, as JSON.

        Raises:
            ClusterError: there is no such TaskManager, or it does not answer.
        """
        return await self._ask(resource_id, pb.LogRequest(threads=True))

    async def _ask(self, resource_id: str, request: pb.LogRequest) -> pb.LogChunk:
        if self._plane.connected(resource_id) is None:
            raise ClusterError(f"no TaskManager {resource_id} is registered")

        def send(request_id: str) -> None:
            request.request_id = request_id
            self.tell(resource_id, pb.ToTaskManager(log_request=request))

        try:
            return await self._logs.ask(send, ANSWER_S)
        except TimeoutError as error:
            raise ClusterError(
                f"TaskManager {resource_id} did not answer within {ANSWER_S:g} s"
            ) from error

    def stop_listening(self) -> None:
        """Drop all that TaskManagers say from now on: the JobManager ends."""
        self._closing = True

    def close(self, reason: str, *, shut_down: bool) -> None:
        """End all connections.

        Args:
            reason: what the TaskManagers are told.
            shut_down: they are to end; else they wait for the next JobManager.
        """
        self.stop_listening()
        for link in list(self._links.values()):
            if shut_down:
                link.send(pb.ToTaskManager(shutdown=pb.Shutdown(reason=reason)))
            link.close(reason)
