"""The YARN driver, which runs TaskManagers in containers through skein's ApplicationMaster.

skein is a library for deploying applications on YARN. Calls to skein block, so they run in order on
a dedicated thread. Container states are polled because skein sends no notifications. The
NodeManagers and the ResourceManager are queried through their REST APIs (yarn_rest.py).

The driver only executes requests. The control plane decides when to start and stop TaskManagers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

import skein

from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.hadoop.application_directory import ApplicationDirectory
from flowyarn.hadoop.container_failures import localization_failure, task_manager_failure
from flowyarn_engine.jobmanager.drivers import yarn_rest
from flowyarn_engine.jobmanager.drivers.driver import WorkerListener

logger = logging.getLogger(__name__)

#: The name of the TaskManager service in the skein specification.
SERVICE: Final = "taskmanager"
#: The intervals in seconds for polling container states. POLL_BUSY_S applies while containers are
#: starting or stopping, and POLL_QUIET_S applies otherwise.
POLL_BUSY_S: Final = 0.25
POLL_QUIET_S: Final = 1.0
#: The interval in seconds at which YARN is asked why container requests are still pending.
REASON_EVERY_S: Final = 2.0
#: The interval in seconds at which YARN is asked for its number of nodes.
NODES_EVERY_S: Final = 30.0
#: The interval in seconds at which the queue's limits are read again while requests stay pending.
LIMITS_EVERY_S: Final = 10.0
#: The time in seconds that a TaskManager has to shut down before its container is killed.
RELEASE_GRACE_S: Final = 5.0
#: When a TaskManager disconnects, YARN is polled for the cause every EXPLAIN_PAUSE_S seconds, for
#: at most EXPLAIN_S seconds. A busy node takes seconds to notice a container's exit. If the
#: TaskManager is still alive, it registers again during this wait.
EXPLAIN_S: Final = 10.0
EXPLAIN_PAUSE_S: Final = 0.1
#: The timeout for reading a failed container's output from HDFS, in seconds.
REPORT_TIMEOUT_S: Final = 5.0

#: The prefix of the keys in skein's key-value store that map containers to worker IDs. The store
#: lives as long as the containers do, so a restarted JobManager can use it to identify them.
_WORKER_KEY: Final = "flow.worker/"
#: The message with which skein replaces the diagnostics of a container that exits with an error.
_NONZERO_EXIT: Final = "Container failed during execution"
_LIVE: Final = ("WAITING", "REQUESTED", "RUNNING")
_ENDED: Final = ("SUCCEEDED", "FAILED", "KILLED")

T = TypeVar("T")


class YarnApplication:
    """A client for the skein ApplicationMaster of the current YARN application.

    Run the blocking methods through `call`, which also converts skein's errors.

    Raises:
        ClusterError: From the constructor and the async methods, if skein does not respond or
            rejects the request.
    """

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="skein")
        self._client = _translated(skein.ApplicationClient.from_current)

    async def call(self, work: Callable[[], T]) -> T:
        """Run a blocking function on the skein thread."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, partial(_translated, work))

    async def add_page(self, route: str, target: str, name: str) -> str:
        """Register a route with the ResourceManager's web proxy and return its proxied address."""
        with suppress(ClusterError):  # remove a route left by a previous JobManager, if any
            await self.call(partial(self._client.ui.remove_page, route))
        page = await self.call(partial(self._client.ui.add_page, route, target, name))
        return str(page.address)

    async def publish(self, key: str, value: str) -> None:
        """Store a value in skein's key-value store, where clients can read it."""
        await self.call(lambda: self._client.kv.__setitem__(key, value.encode()))

    async def end(self, status: str, diagnostics: str) -> None:
        """Shut down the YARN application.

        This stops the containers, deletes the staging files and finally ends this process.

        Args:
            status: "SUCCEEDED", "FAILED" or "KILLED".
            diagnostics: The reason that YARN displays.
        """
        await self.call(partial(self._client.shutdown, status, diagnostics))

    def add_container(self, environ: dict[str, str]) -> str:
        """Request a TaskManager container and return its skein ID. Blocks."""
        name = str(self._client.add_container(SERVICE, env=environ).id)
        self._client.kv[_WORKER_KEY + name] = environ["FLOW_TM_ID"].encode()
        return name

    def survivors(self, can_reconnect: bool) -> dict[str, str]:
        """Find the previous JobManager's TaskManagers that can be reused. This call blocks.

        All other TaskManager containers are killed.

        Args:
            can_reconnect: Whether this JobManager listens on the RPC port of the previous
                JobManager. If false, no TaskManager can be reused.

        Returns:
            The skein container IDs of the reusable TaskManagers, by worker ID.
        """
        survivors = {}
        for container in self.containers():
            worker_id = self._client.kv.get(_WORKER_KEY + container.id)
            if can_reconnect and worker_id and str(container.state) == "RUNNING":
                survivors[worker_id.decode()] = container.id
            else:
                self.kill_container(container.id)
        return survivors

    def kill_container(self, name: str) -> None:
        """Kill a container or cancel its request. Blocks."""
        self._client.kill_container(name)

    def containers(self, *, ended: bool = False) -> list[Any]:
        """Return the pending and running TaskManager containers. Blocks.

        If `ended` is true, return all containers that have ended in this application attempt
        instead. That list may be long.
        """
        states = _ENDED if ended else _LIVE
        return list(self._client.get_containers(services=[SERVICE], states=states))

    def close(self) -> None:
        """Shut down the skein thread without waiting for the call in progress."""
        self._thread.shutdown(wait=False, cancel_futures=True)


@dataclass(eq=False)
class _Container:
    """A requested or running TaskManager container, tracked until YARN reports its exit."""

    worker_id: str
    #: The container's id in skein; empty until skein has answered.
    name: str = ""
    host: str = ""
    node_http: str = ""
    yarn_id: str = ""
    #: The deadline, in event loop time, after which a released container is killed. None if the
    #: container has not been released.
    kill_at_s: float | None = None


class YarnDriver:
    """A `WorkerDriver` for YARN.

    Args:
        application: The application through which containers are requested.
        environ: Environment variables for every TaskManager container, in addition to the worker
            ID.
        memory_mib: The container size, used to diagnose pending requests.
        application_id: The YARN application ID, used to diagnose pending requests.
        resource_managers: The REST addresses of YARN's ResourceManagers.
        job_manager_mib: The size of the JobManager's container, used to compute how many
            TaskManagers fit the queue. None disables that check.
        directory: The application's directory, in which containers report failed starts.
    """

    def __init__(
        self,
        application: YarnApplication,
        environ: dict[str, str],
        *,
        memory_mib: int,
        application_id: str,
        resource_managers: list[str],
        job_manager_mib: int | None = None,
        directory: ApplicationDirectory | None = None,
    ) -> None:
        self._directory = directory
        self._job_manager_mib = job_manager_mib
        self._application = application
        self._environ = environ
        self._memory_mib = memory_mib
        self._application_id = application_id
        self._resource_managers = resource_managers
        # YARN uses HTTPS for all its web servers or for none, so the ResourceManagers' scheme also
        # applies to the NodeManagers.
        self._scheme = (
            "https"
            if any(resource_manager.startswith("https:") for resource_manager in resource_managers)
            else "http"
        )
        self._containers: dict[str, _Container] = {}
        self._listener: WorkerListener | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._reported_reason = ""

    def start(self, listener: WorkerListener) -> None:
        """Start polling container states, the reason for pending requests and the node count."""
        self._listener = listener
        self._spawn(self._watch())
        self._spawn(self._poll_waiting_reason())
        self._spawn(self._poll_nodes(listener))
        if self._job_manager_mib is not None:
            self._spawn(self._poll_limits(listener, self._job_manager_mib))

    def adopt(self, survivors: dict[str, str]) -> None:
        """Take over the containers of the previous JobManager (see `YarnApplication.survivors`)."""
        for worker_id, name in survivors.items():
            self._containers[worker_id] = _Container(worker_id, name)

    def request(
        self, worker_id: str, avoided: Collection[str] = (), *, is_spare: bool = False
    ) -> None:
        """Request the worker's container in the background, on any node.

        skein fixes a service's nodes at submission and does not expose YARN's node blocklist. The
        control plane therefore handles containers that land on `avoided` nodes (workers.py).
        """
        container = self._containers[worker_id] = _Container(worker_id)
        self._spawn(self._request(container))

    def release(self, worker_id: str) -> None:
        """Schedule the worker's container to be killed, with a grace period if it is allocated."""
        container = self._containers.get(worker_id)
        if container is not None:
            grace_s = RELEASE_GRACE_S if container.yarn_id else 0.0
            container.kill_at_s = asyncio.get_running_loop().time() + grace_s

    async def explain(self, worker_id: str) -> str:
        """Return the container's exit reason, or "" if none is reported within EXPLAIN_S."""
        container = self._containers.get(worker_id)
        if container is None:
            return ""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + EXPLAIN_S
        reason: str | None = ""
        # Stop waiting if the background poll sees the container's exit first. In that case,
        # `_ended` has removed the container and already logged the reason.
        while loop.time() < deadline and worker_id in self._containers:
            # The NodeManager query needs the YARN container ID, which is unknown until skein
            # reports that the container is running.
            if container.yarn_id:
                reason = reason or await self._exit_reason(container)
                if reason is None or (
                    reason and not yarn_rest.is_ordered_by_resource_manager(reason)
                ):
                    break
            await asyncio.sleep(EXPLAIN_PAUSE_S)
        return reason or ""

    async def _exit_reason(self, container: _Container) -> str | None:
        """Ask a container's NodeManager why the container exited.

        The NodeManager is queried because skein's exit message contains little detail. See
        `yarn_rest.container_end` for the possible results.
        """
        if not container.yarn_id:
            return None
        node_url = f"{self._scheme}://{container.node_http}"
        query = partial(yarn_rest.container_end, node_url, container.yarn_id)
        return await asyncio.to_thread(query)

    async def close(self) -> None:
        """Cancel the background tasks."""
        for task in list(self._tasks):
            task.cancel()

    # ----------------------------------------------------------------------------------- internals

    def _spawn(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _request(self, container: _Container) -> None:
        environ = {**self._environ, "FLOW_TM_ID": container.worker_id}
        try:
            name = await self._application.call(partial(self._application.add_container, environ))
        except ClusterError as error:
            self._ended(container, str(error))
            return
        container.name = name

    async def _watch(self) -> None:
        """Poll the state of all containers until canceled."""
        while True:
            try:
                reports = await self._fetch_reports()
                for container in list(self._containers.values()):
                    if container.name in reports:
                        await self._update_container(container, reports[container.name])
            except ClusterError as error:
                logger.warning("Cannot get container states from skein: %s", error.message)
            busy = any(not c.yarn_id or c.kill_at_s for c in self._containers.values())
            await asyncio.sleep(POLL_BUSY_S if busy else POLL_QUIET_S)

    async def _fetch_reports(self) -> dict[str, Any]:
        """Return skein's container reports by container ID.

        Ended containers are fetched only if a tracked container is no longer among the live
        containers.
        """
        names = {container.name for container in self._containers.values() if container.name}
        reports = await self._application.call(self._application.containers)
        if names - {report.id for report in reports}:
            reports += await self._application.call(
                partial(self._application.containers, ended=True)
            )
        return {report.id: report for report in reports}

    async def _update_container(self, container: _Container, seen: Any) -> None:
        assert self._listener is not None, "the driver must be started first"
        state = str(seen.state)
        is_new = not container.yarn_id and bool(seen.yarn_container_id)
        if is_new:
            container.yarn_id = seen.yarn_container_id
            container.node_http = seen.yarn_node_http_address
        if state not in _LIVE:
            query = partial(
                yarn_rest.scheduler_reason,
                seen.exit_message,
                self._resource_managers,
                container.node_http,
            )
            reason: str | None = await asyncio.to_thread(query)
            if container.kill_at_s is not None and reason:
                # The TaskManager was lost and released before YARN reported why.
                self._listener.ended(container.worker_id, reason)
            elif container.kill_at_s is None and not reason:
                reason = await self._exit_reason(container)
                reason = await self._start_failure(container, seen.exit_message) or reason
            self._ended(container, reason or yarn_rest.one_line(seen.exit_message) or state)
            return
        if state == "RUNNING" and is_new:
            container.host = container.node_http.rpartition(":")[0]
            logger.info(
                "TaskManager container is running id=%s container=%s host=%s",
                container.worker_id,
                container.yarn_id,
                container.host,
            )
            self._listener.allocated(container.worker_id, container.host)
        if container.kill_at_s and asyncio.get_running_loop().time() >= container.kill_at_s:
            kill = partial(self._application.kill_container, container.name)
            await self._application.call(kill)

    async def _start_failure(self, container: _Container, exit_message: str) -> str:
        """Return why a container ended before its TaskManager was ready, or "" if unknown."""
        if not exit_message.startswith(_NONZERO_EXIT):
            return localization_failure(exit_message)
        if self._directory is None:
            return ""
        read = asyncio.to_thread(self._directory.take_failed_start, container.worker_id)
        try:
            return task_manager_failure(await asyncio.wait_for(read, REPORT_TIMEOUT_S))
        except (FlowyarnError, OSError) as error:
            logger.warning("Cannot read the output of %s: %r", container.worker_id, error)
            return ""

    def _ended(self, container: _Container, reason: str) -> None:
        assert self._listener is not None, "the driver must be started first"
        self._containers.pop(container.worker_id, None)
        if container.kill_at_s is None:
            self._listener.ended(container.worker_id, reason)

    async def _poll_nodes(self, listener: WorkerListener) -> None:
        """Report the number of nodes, so that no job looks for another node if there is none."""
        while True:
            if nodes := await asyncio.to_thread(yarn_rest.active_nodes, self._resource_managers):
                listener.counted(nodes)
            await asyncio.sleep(NODES_EVERY_S)

    async def _poll_waiting_reason(self) -> None:
        """Poll YARN's ResourceManager for the reason why container requests are pending."""
        while True:
            await asyncio.sleep(REASON_EVERY_S)
            reason = ""
            if self._has_pending_requests():
                query = partial(
                    yarn_rest.waiting_reason,
                    self._resource_managers,
                    self._application_id,
                    self._memory_mib,
                )
                reason = await asyncio.to_thread(query)
            if reason != self._reported_reason and self._listener is not None:
                self._reported_reason = reason
                if reason:
                    logger.info("Waiting for TaskManagers: %s", reason)
                self._listener.waits(reason)

    async def _poll_limits(self, listener: WorkerListener, job_manager_mib: int) -> None:
        """Report how many TaskManagers fit the queue while container requests are pending."""
        while True:
            await asyncio.sleep(REASON_EVERY_S)
            if self._has_pending_requests():
                limits = await asyncio.to_thread(
                    yarn_rest.limits, self._resource_managers, self._application_id
                )
                if bound := limits and limits.task_managers_max(job_manager_mib, self._memory_mib):
                    listener.limited(*bound)
                await asyncio.sleep(LIMITS_EVERY_S - REASON_EVERY_S)

    def _has_pending_requests(self) -> bool:
        return any(not c.yarn_id and not c.kill_at_s for c in self._containers.values())


def _translated(work: Callable[[], T]) -> T:
    """Call skein and convert its errors to `ClusterError`."""
    try:
        return work()
    except (skein.exceptions.SkeinError, KeyError, ValueError, OSError) as error:
        raise ClusterError(
            "the request to skein's ApplicationMaster failed", detail=str(error)
        ) from error
