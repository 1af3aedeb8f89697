"""TaskManager connections: receives messages from TaskManagers and sends requests to them.

Runs on the JobManager's event loop. The control plane identifies the TaskManagers and interprets
their messages.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final
from urllib.parse import unquote

from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.drivers.driver import WorkerDriver
from flowyarn_engine.jobmanager.pending_requests import OpenRequests
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.link import TaskManagerLink

logger = logging.getLogger(__name__)

#: The timeout for a TaskManager's response, in seconds.
ANSWER_S: Final = 10.0


class TaskManagerConnections:
    """Serves the TaskManagers' connections, each of which is identified by a number.

    Args:
        plane: Tracks which TaskManager is registered on each connection.
        post: Posts an event to the control plane.
        profiled: Receives a slot's response to a profiling request.
        call_failed: Receives a job ID and the recorded arguments of a user function that raised in
            that job.
        now_ms: Returns the current time.
        driver: The driver that starts TaskManagers and can report why one was lost, or None if
            TaskManagers are started externally.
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
        """Serve a TaskManager's connection until it closes. Implements `rpc.link.Acceptor`."""
        if self._closing:
            link.close("the JobManager is shutting down")
            return
        self._last_number += 1
        connection = self._last_number
        self._links[connection] = link
        try:
            async for message in link:
                # Ignore messages during shutdown. Otherwise, the control plane would replace slots
                # that are no longer needed.
                if not self._closing:
                    await self._receive(connection, message, link)
        finally:
            del self._links[connection]
            reason = link.closed_reason or "its connection was lost"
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
        if message.HasField("register") and link.peer.startswith(("ipv4:", "ipv6:")):
            message.register.source_address = unquote(link.peer.partition(":")[2])
        if message.HasField("goodbye"):
            message.goodbye.reason = await self._explained(connection, message.goodbye.reason)
        try:
            self._post(cp.Received(connection, message, self._now_ms()))
        except Exception:
            # A bad message must not end the connection, which serves all jobs on that TaskManager.
            logger.exception("cannot handle a message peer=%s", link.peer)

    async def _explained(self, connection: int, reason: str) -> str:
        """Return the reason for a TaskManager's loss, with diagnostics from YARN or Kubernetes."""
        resource_id = self._plane.registered_on(connection)
        if self._driver is None or resource_id is None or self._closing:
            return reason
        explanation = await self._driver.explain(resource_id)
        return f"{explanation} ({reason})" if explanation else reason

    def link(self, connection: int) -> TaskManagerLink | None:
        """Return the message channel for a connection number, or None if it is closed."""
        return self._links.get(connection)

    def send(self, resource_id: str, message: pb.ToTaskManager) -> None:
        """Send a message to a TaskManager if it is still connected."""
        connection = self._plane.connected(resource_id)
        link = self._links.get(connection) if connection is not None else None
        if link is not None:
            link.send(message)

    async def log(
        self, resource_id: str, name: str = "", offset: int = 0, length: int = 1 << 20
    ) -> pb.LogChunk:
        """Fetch a chunk of a TaskManager's log file, or the list of log files if `name` is empty.

        Raises:
            ClusterError: If the TaskManager is not registered or does not respond.
        """
        request = pb.LogRequest(name=name, offset=offset, length=length, list=not name)
        return await self._request(resource_id, request)

    async def threads(self, resource_id: str) -> pb.LogChunk:
        """Fetch a thread dump of a TaskManager as JSON.

        Raises:
            ClusterError: If the TaskManager is not registered or does not respond.
        """
        return await self._request(resource_id, pb.LogRequest(threads=True))

    async def _request(self, resource_id: str, request: pb.LogRequest) -> pb.LogChunk:
        if self._plane.connected(resource_id) is None:
            raise ClusterError(f"no TaskManager {resource_id} is registered")

        def send(request_id: str) -> None:
            request.request_id = request_id
            self.send(resource_id, pb.ToTaskManager(log_request=request))

        try:
            return await self._logs.request(send, ANSWER_S)
        except TimeoutError as error:
            raise ClusterError(
                f"TaskManager {resource_id} did not answer within {ANSWER_S:g} s"
            ) from error

    def stop_listening(self) -> None:
        """Discard all further messages from TaskManagers because the JobManager is shutting
        down.
        """
        self._closing = True

    def close(self, reason: str, *, shut_down: bool) -> None:
        """Close all connections.

        Args:
            reason: The reason sent to the TaskManagers.
            shut_down: Whether the TaskManagers shut down. Otherwise, they wait for the next
                JobManager.
        """
        self.stop_listening()
        for link in list(self._links.values()):
            if shut_down:
                link.send(pb.ToTaskManager(shutdown=pb.Shutdown(reason=reason)))
            link.close(reason)
