"""The interfaces between the JobManager and the drivers that provision its TaskManagers.

Drivers contain no policy. workers.py decides when to request, retry and release workers.
"""

from __future__ import annotations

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
        """Report a one-line reason why requests are pending, or "" if it is no longer known."""
        ...


class WorkerDriver(Protocol):
    """A provider of TaskManagers.

    All methods are called on the JobManager's event loop and must not block.
    """

    def start(self, listener: WorkerListener) -> None:
        """Start the driver. Called once, before any other method."""
        ...

    def request(self, worker_id: str) -> None:
        """Request a container that runs a TaskManager with the ID `worker_id`."""
        ...

    def release(self, worker_id: str) -> None:
        """Cancel a worker's request or stop its container.

        A TaskManager that was asked to shut down is allowed a grace period. The listener receives
        no further notifications about the worker.
        """
        ...

    async def explain(self, worker_id: str) -> str:
        """Return the reason why a worker's TaskManager has just disconnected.

        The result is empty if the cluster framework does not report a reason within seconds. Only
        the handling of that TaskManager's loss waits for this call.
        """
        ...

    async def close(self) -> None:
        """Release the driver's resources and leave the containers to the cluster framework."""
        ...
