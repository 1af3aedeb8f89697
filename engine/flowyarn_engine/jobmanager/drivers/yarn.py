"""TaskManagers in YARN's containers, through skein's ApplicationMaster; no decision is made here.

skein's calls block, so all of them run on one thread of their own, in order. What becomes of
containers is learnt by asking again and again: skein tells nothing by itself. The NodeManagers and
the ResourceManager are asked over their REST interfaces (yarn_rest.py).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

import skein

from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.drivers import yarn_rest
from flowyarn_engine.jobmanager.drivers.driver import WorkerListener

logger = logging.getLogger(__name__)

#: The service of skein's specification whose containers are TaskManagers.
SERVICE: Final = "taskmanager"
#: How often the containers are checked (s): while some are being started, and otherwise.
POLL_BUSY_S: Final = 0.25
POLL_QUIET_S: Final = 1.0
#: How often YARN is asked why it gives no containers (s).
REASON_EVERY_S: Final = 2.0
#: A TaskManager that was told to end may take this long before its container is killed (s).
RELEASE_GRACE_S: Final = 5.0
#: How long to wait for YARN to explain a broken connection, and the pause between two requests (s).
#: A busy node takes seconds to notice a container's end; a TaskManager that is alive registers
#: again meanwhile.
EXPLAIN_S: Final = 10.0
EXPLAIN_PAUSE_S: Final = 0.1

#: The prefix of the keys in skein's key-value store that map containers to worker IDs. The store
#: lives as long as the containers do.
_WORKER_KEY: Final = "flow.worker/"
_LIVE: Final = ("WAITING", "REQUESTED", "RUNNING")
_ENDED: Final = ("SUCCEEDED", "FAILED", "KILLED")

T = TypeVar("T")


class YarnApplication:
    """This application, as skein's ApplicationMaster beside us lets us act on it.

    Raises:
        ClusterError: from every method: skein does not answer, or refuses.
    """

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="skein")
        self._client = _translated(skein.ApplicationClient.from_current)

    async def call(self, work: Callable[[], T]) -> T:
        """Run something that blocks on skein's thread."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, partial(_translated, work))

    async def add_page(self, route: str, target: str, name: str) -> str:
        """Have a page of ours proxied; gives its address behind the ResourceManager's proxy."""
        with suppress(ClusterError):  # only a restarted JobManager finds a page
            await self.call(partial(self._client.ui.remove_page, route))
        page = await self.call(partial(self._client.ui.add_page, route, target, name))
        return str(page.address)

    async def publish(self, key: str, value: str) -> None:
        """Leave a value where skein's clients find it."""
        await self.call(lambda: self._client.kv.__setitem__(key, value.encode()))

    async def end(self, status: str, diagnostics: str) -> None:
        """End the application: its containers, its staging files, and at last this process.

        Args:
            status: "SUCCEEDED", "FAILED" or "KILLED".
            diagnostics: what YARN shows as the reason.
        """
        await self.call(partial(self._client.shutdown, status, diagnostics))

    def add_container(self, environ: dict[str, str]) -> str:
        """Ask for a TaskManager's container (blocks); gives skein's name of it."""
        name = str(self._client.add_container(SERVICE, env=environ).id)
        self._client.kv[_WORKER_KEY + name] = environ["FLOW_TM_ID"].encode()
        return name

    def survivors(self, can_reconnect: bool) -> dict[str, str]:
        """Return worker ID -> container for the previous JobManager's TaskManagers. Blocks.

        Containers that cannot be adopted are killed.

        Args:
            can_reconnect: Whether this JobManager has the RPC port of the previous one.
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
        """End a container, or take its request back (blocks)."""
        self._client.kill_container(name)

    def containers(self, *, ended: bool = False) -> list[Any]:
        """The containers of TaskManagers that run or will; or all that ever ended in this attempt,
        which may be many (blocks)."""
        states = _ENDED if ended else _LIVE
        return list(self._client.get_containers(services=[SERVICE], states=states))

    def close(self) -> None:
        """Let go of skein; what it does at this moment is not waited for."""
        self._thread.shutdown(wait=False, cancel_futures=True)


@dataclass(eq=False)
class _Container:
    """A container that is not known to have ended."""

    worker_id: str
    #: The container's id in skein; empty until skein has answered.
    name: str = ""
    host: str = ""
    node_http: str = ""
    yarn_id: str = ""
    #: The time (by the loop's clock) at which the container is killed if it is still alive; None
    #: while it is wanted.
    kill_at_s: float | None = None


class YarnDriver:
    """A WorkerDriver (see there).

    Args:
        application: to ask for containers through.
        environ: what every TaskManager's container finds in its environment, beside its name.
        memory_mib, application_id, resource_managers: for the reason why requests wait.
    """

    def __init__(
        self,
        application: YarnApplication,
        environ: dict[str, str],
        *,
        memory_mib: int,
        application_id: str,
        resource_managers: list[str],
    ) -> None:
        self._application = application
        self._environ = environ
        self._memory_mib = memory_mib
        self._application_id = application_id
        self._resource_managers = resource_managers
        # Either all web servers of YARN use HTTPS, or none.
        self._scheme = (
            "https"
            if any(resource_manager.startswith("https:") for resource_manager in resource_managers)
            else "http"
        )
        self._containers: dict[str, _Container] = {}
        self._listener: WorkerListener | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._said = ""

    def start(self, listener: WorkerListener) -> None:
        """See WorkerDriver."""
        self._listener = listener
        self._spawn(self._watch())
        self._spawn(self._ask_why())

    def adopt(self, survivors: dict[str, str]) -> None:
        """Watch the containers that `YarnApplication.survivors` has returned."""
        for worker_id, name in survivors.items():
            self._containers[worker_id] = _Container(worker_id, name)

    def request(self, worker_id: str) -> None:
        """See WorkerDriver."""
        container = self._containers[worker_id] = _Container(worker_id)
        self._spawn(self._request(container))

    def release(self, worker_id: str) -> None:
        """See WorkerDriver."""
        container = self._containers.get(worker_id)
        if container is not None:
            grace_s = RELEASE_GRACE_S if container.yarn_id else 0.0
            container.kill_at_s = asyncio.get_running_loop().time() + grace_s

    async def explain(self, worker_id: str) -> str:
        """See WorkerDriver."""
        container = self._containers.get(worker_id)
        if container is None:
            return ""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + EXPLAIN_S
        # The loop ends when skein reports the container's end first: `_ended` has logged the reason
        # then.
        while loop.time() < deadline and worker_id in self._containers:
            # YARN's id is known as soon as skein has reported that the container runs.
            if container.yarn_id:
                reason = await self._how(container)
                if reason or reason is None:
                    return reason or ""
            await asyncio.sleep(EXPLAIN_PAUSE_S)
        return ""

    async def _how(self, container: _Container) -> str | None:
        """How a container has ended, as its NodeManager says (see `yarn_rest.container_end`); skein
        knows hardly more than that."""
        if not container.yarn_id:
            return None
        node_url = f"{self._scheme}://{container.node_http}"
        look = partial(yarn_rest.container_end, node_url, container.yarn_id)
        return await asyncio.to_thread(look)

    async def close(self) -> None:
        """See WorkerDriver."""
        for task in list(self._tasks):
            task.cancel()

    # ------------------------------------------------------------------ inside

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
        """Look at all containers, again and again."""
        while True:
            try:
                seen = await self._seen()
                for container in list(self._containers.values()):
                    if container.name in seen:
                        await self._look(container, seen[container.name])
            except ClusterError as error:
                logger.warning("skein does not tell of containers: %s", error.message)
            busy = any(not c.yarn_id or c.kill_at_s for c in self._containers.values())
            await asyncio.sleep(POLL_BUSY_S if busy else POLL_QUIET_S)

    async def _seen(self) -> dict[str, Any]:
        """skein's containers by its names of them, as far as they concern us."""
        names = {container.name for container in self._containers.values() if container.name}
        seen = await self._application.call(self._application.containers)
        if names - {one.id for one in seen}:
            seen += await self._application.call(partial(self._application.containers, ended=True))
        return {one.id: one for one in seen}

    async def _look(self, container: _Container, seen: Any) -> None:
        assert self._listener is not None, "started first"
        state = str(seen.state)
        is_new = not container.yarn_id and bool(seen.yarn_container_id)
        if is_new:
            container.yarn_id = seen.yarn_container_id
            container.node_http = seen.yarn_node_http_address
        if state not in _LIVE:
            reason = await self._how(container) if container.kill_at_s is None else ""
            self._ended(container, reason or yarn_rest.one_line(seen.exit_message) or state)
            return
        if state == "RUNNING" and is_new:
            container.host = container.node_http.rpartition(":")[0]
            logger.info(
                "TaskManager's container runs id=%s container=%s host=%s",
                container.worker_id,
                container.yarn_id,
                container.host,
            )
            self._listener.allocated(container.worker_id, container.host)
        if container.kill_at_s and asyncio.get_running_loop().time() >= container.kill_at_s:
            kill = partial(self._application.kill_container, container.name)
            await self._application.call(kill)

    def _ended(self, container: _Container, reason: str) -> None:
        assert self._listener is not None, "started first"
        self._containers.pop(container.worker_id, None)
        if container.kill_at_s is None:
            self._listener.ended(container.worker_id, reason)

    async def _ask_why(self) -> None:
        """Learn from the ResourceManager why requests are not met."""
        while True:
            await asyncio.sleep(REASON_EVERY_S)
            reason = ""
            if any(not c.yarn_id and not c.kill_at_s for c in self._containers.values()):
                ask = partial(
                    yarn_rest.waiting_reason,
                    self._resource_managers,
                    self._application_id,
                    self._memory_mib,
                )
                reason = await asyncio.to_thread(ask)
            if reason != self._said and self._listener is not None:
                self._said = reason
                if reason:
                    logger.info("TaskManagers are not given yet: %s", reason)
                self._listener.waits(reason)


def _translated(work: Callable[[], T]) -> T:
    """Call skein; its errors become ours."""
    try:
        return work()
    except (skein.exceptions.SkeinError, KeyError, ValueError, OSError) as error:
        raise ClusterError("skein's ApplicationMaster refused", detail=str(error)) from error
