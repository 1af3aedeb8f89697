"""The Kubernetes driver, which runs each TaskManager in its own pod.

The driver only executes requests. The control plane decides when to start and stop TaskManagers.
The API client blocks, so all calls run in threads. One thread watches the pods and forwards their
events to the JobManager's event loop.
"""

from __future__ import annotations

import asyncio
import logging
import math
import threading
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.errors import ClusterError
from flowyarn.io.retry import Backoff, retry, retry_async
from flowyarn.kubernetes.api import KubernetesApi
from flowyarn.kubernetes.pods import (
    avoiding_nodes,
    deletion_reason,
    end_reason,
    node_of,
    waiting_reason,
)
from flowyarn_engine.jobmanager.drivers.driver import WorkerListener

logger = logging.getLogger(__name__)

#: The time in seconds to wait for Kubernetes to report why a TaskManager disconnected. A node
#: reports a container's exit after a second or two.
EXPLAIN_S: Final = 10.0
#: The exponential backoff for retrying pod deletions and pod watches. The number of attempts is
#: unlimited.
_BACKOFF: Final = Backoff(math.inf, first_delay_s=0.5, max_delay_s=30.0)
#: The maximum number of pod termination reasons retained for `explain`.
_REASONS_MAX: Final = 100


@dataclass(eq=False)
class _Worker:
    """A requested pod.

    Attributes:
        exists: Whether the API server has created the pod.
        node: The pod's node, or "" until it is scheduled.
        waits: The reason why the pod is not running yet.
    """

    exists: bool = False
    node: str = ""
    waits: str = ""


class KubernetesDriver:
    """A `WorkerDriver` that runs TaskManagers in pods. A worker's ID is the name of its pod.

    Args:
        api: The Kubernetes API client.
        pod: The manifest of a TaskManager pod, without a name.
        environ: Environment variables for the first container, in addition to the worker ID.
        owner: The ownerReference to set on each pod. Kubernetes deletes the pods when this owner is
            deleted.
        selector: The label selector that matches the pods.
    """

    def __init__(
        self,
        api: KubernetesApi,
        pod: Mapping[str, Any],
        *,
        environ: Mapping[str, str],
        owner: Mapping[str, Any],
        selector: str,
    ) -> None:
        self._api = api
        self._pod = pod
        self._environ = environ
        self._owner = owner
        self._selector = selector
        self._workers: dict[str, _Worker] = {}
        self._reasons: dict[str, str] = {}
        self._has_ended = asyncio.Condition()
        self._closed = threading.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._reported_reason = ""

    def start(self, listener: WorkerListener) -> None:
        """Start the thread that watches the pods."""
        self._listener = listener
        loop = asyncio.get_running_loop()
        watch = threading.Thread(
            target=self._watch, args=(loop,), name="flowyarn-pods", daemon=True
        )
        watch.start()

    def request(
        self, worker_id: str, avoided: Collection[str] = (), *, is_spare: bool = False
    ) -> None:
        """Create the worker's pod in the background."""
        self._workers[worker_id] = _Worker()
        pod = self._pod_manifest(worker_id)
        if avoided:
            pod["spec"] = avoiding_nodes(pod["spec"], avoided, is_required=is_spare)
        self._spawn(self._create(worker_id, pod))

    def release(self, worker_id: str) -> None:
        """Delete the worker's pod in the background."""
        if self._workers.pop(worker_id, None) is not None:
            self._spawn(self._delete(worker_id))
            self._report_waiting_reason()

    async def explain(self, worker_id: str) -> str:
        """Return the pod's termination reason, or "" if none is reported within EXPLAIN_S."""
        if worker_id not in self._workers:
            return self._reasons.get(worker_id, "")
        with suppress(TimeoutError):
            async with asyncio.timeout(EXPLAIN_S), self._has_ended:
                await self._has_ended.wait_for(lambda: worker_id in self._reasons)
        return self._reasons.get(worker_id, "")

    async def close(self) -> None:
        """Stop watching the pods and cancel the background tasks."""
        self._closed.set()
        for task in list(self._tasks):
            task.cancel()

    # ----------------------------------------------------------------------------------- internals

    def _spawn(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _create(self, name: str, pod: dict[str, Any]) -> None:
        try:
            await asyncio.to_thread(self._api.create, "pod", pod)
        except ClusterError as error:
            if name in self._workers:
                await self._end(name, error.message)
            await self._delete(name)  # the pod may have been created despite the error
            return
        worker = self._workers.get(name)
        if worker is None:  # released while its pod was being created
            await self._delete(name)
        else:
            worker.exists = True

    def _pod_manifest(self, name: str) -> dict[str, Any]:
        """Return the pod manifest for the TaskManager `name`."""
        metadata, spec = self._pod["metadata"], self._pod["spec"]
        container, *others = spec["containers"]
        environ = {**self._environ, "FLOW_TM_ID": name}
        variables = [{"name": key, "value": value} for key, value in environ.items()]
        container = {**container, "env": [*container["env"], *variables]}
        return {
            **self._pod,
            "metadata": {**metadata, "name": name, "ownerReferences": [self._owner]},
            "spec": {**spec, "containers": [container, *others]},
        }

    async def _delete(self, name: str) -> None:
        await retry_async(
            lambda: asyncio.to_thread(self._api.delete, "pod", name),
            ClusterError,
            _BACKOFF,
            on_retry=lambda error: logger.warning("Cannot delete pod %s: %s", name, error),
        )

    def _watch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Forward pod events to the event loop. Runs in a dedicated thread."""
        received_event = False

        def watch() -> None:
            nonlocal received_event
            received_event = False
            while not self._closed.is_set():
                for event, resource in self._api.watch("pod", self._selector):
                    if self._closed.is_set():
                        return
                    received_event = True
                    asyncio.run_coroutine_threadsafe(self._on_watch_event(event, resource), loop)

        with suppress(RuntimeError):  # the event loop has ended
            retry(
                watch,
                ClusterError,
                _BACKOFF,
                is_progress=lambda _: received_event,
                on_retry=lambda error: logger.warning("Cannot watch Kubernetes pods: %s", error),
                sleep=self._closed.wait,
            )

    async def _on_watch_event(self, event: str, seen: dict[str, Any]) -> None:
        if event == "LIST":
            listed = {pod["metadata"]["name"] for pod in seen["items"]}
            for name, worker in list(self._workers.items()):
                if worker.exists and name not in listed:
                    # A pod that is missing from the list may have been created after the list was
                    # made. Query the pod before reporting it as ended.
                    self._spawn(self._check(name))
            for pod in seen["items"]:
                await self._update_worker(pod)
        elif event == "DELETED":
            if seen["metadata"]["name"] in self._workers:
                await self._end(seen["metadata"]["name"], deletion_reason(seen))
        else:
            await self._update_worker(seen)
        self._report_waiting_reason()

    async def _check(self, name: str) -> None:
        """Report a pod as ended if it no longer exists."""
        with suppress(ClusterError):
            pod = await asyncio.to_thread(self._api.get, "pod", name)
            if pod is None and name in self._workers:
                await self._end(name, "the pod no longer exists")

    async def _update_worker(self, pod: dict[str, Any]) -> None:
        name = pod["metadata"]["name"]
        worker = self._workers.get(name)
        if worker is None:
            return
        if reason := end_reason(pod):
            await self._end(name, reason)
            await self._delete(name)
            return
        worker.waits = waiting_reason(pod)
        if not worker.node and (node := node_of(pod)):
            worker.node = node
            logger.info("TaskManager pod scheduled id=%s node=%s", name, node)
            self._listener.allocated(name, node)

    async def _end(self, name: str, reason: str) -> None:
        """Record and report that a requested pod has terminated or cannot start."""
        del self._workers[name]
        async with self._has_ended:
            self._reasons[name] = reason
            if len(self._reasons) > _REASONS_MAX:
                del self._reasons[next(iter(self._reasons))]
            self._has_ended.notify_all()
        self._listener.ended(name, reason)

    def _report_waiting_reason(self) -> None:
        reasons = [
            worker.waits for worker in self._workers.values() if not worker.node and worker.waits
        ]
        reason = reasons[0] if reasons else ""
        if reason != self._reported_reason:
            self._reported_reason = reason
            if reason:
                logger.info("Waiting for TaskManagers: %s", reason)
            self._listener.waits(reason)
