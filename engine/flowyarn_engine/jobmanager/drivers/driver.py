"""The interfaces between the JobManager and the drivers that provision its TaskManagers.

A worker is a TaskManager that is requested from a cluster framework such as YARN or Kubernetes.
Drivers only execute requests. workers.py decides when to request, retry and release workers.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol


class WorkerListener(Protocol):
    """Callbacks from a driver to the JobManager, invoked on the JobManager's event loop."""

    def allocated(self, worker_id: str, host: str) -> None:
        """Report that a worker's container has been allocated on `host`."""
        ...

    def ended(self, worker_id: str, reason: str) -> None:
        """Report, once per worker, that its container has ended or could not be requested."""
        ...

    def waits(self, reason: str) -> None:
        """Report in one line why container requests are pending. "" clears the previous reason."""
        ...

    def counted(self, nodes: int) -> None:
        """Report the number of nodes in the cluster. Not every driver reports it."""
        ...

    def limited(self, workers_max: int, reason: str) -> None:
        """Report that the cluster can never have more than `workers_max` workers, and why."""
        ...


class WorkerDriver(Protocol):
    """A provider of TaskManagers.

    All methods are called on the JobManager's event loop and must not block.
    """

    def start(self, listener: WorkerListener) -> None:
        """Start the driver. Called once, before any other method."""
        ...

    def request(
        self, worker_id: str, avoided: Collection[str] = (), *, is_spare: bool = False
    ) -> None:
        """Request a container that runs a TaskManager with the ID `worker_id`.

        If the framework supports it, other nodes are preferred to the `avoided` nodes. With
        `is_spare`, the request then stays pending until another node is available.
        """
        ...

    def release(self, worker_id: str) -> None:
        """Cancel the request for a worker's container, or stop the container if it exists.

        A TaskManager that was asked to shut down is allowed a grace period. The `WorkerListener`
        is notified again only if the framework turns out to have ended the container on purpose,
        for example by preemption.
        """
        ...

    async def explain(self, worker_id: str) -> str:
        """Return the reason why a worker's TaskManager has just disconnected.

        The result is "" if the cluster framework (YARN or Kubernetes) does not report a reason
        within seconds. The JobManager delays handling the loss of this TaskManager until the call
        returns, but its other work continues.
        """
        ...

    async def close(self) -> None:
        """Release the driver's resources. Containers are left for YARN or Kubernetes to stop."""
        ...
