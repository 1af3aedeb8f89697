"""Conversion of driver notifications into control plane events."""

from __future__ import annotations

import logging
from collections.abc import Callable

from flowyarn_engine.jobmanager.resourcemanager.workers import (
    NodesCounted,
    WorkerAllocated,
    WorkerEnded,
    WorkersLimited,
    WorkersWait,
)

logger = logging.getLogger(__name__)


class WorkerEvents:
    """A `WorkerListener` that forwards a driver's notifications to the control plane as events.

    Args:
        post: Posts an event to the control plane.
        now_ms: Returns the current time.
    """

    def __init__(
        self,
        post: Callable[
            [WorkerAllocated | WorkerEnded | WorkersLimited | WorkersWait | NodesCounted], None
        ],
        now_ms: Callable[[], int],
    ) -> None:
        self._post = post
        self._now_ms = now_ms

    def allocated(self, worker_id: str, host: str) -> None:
        """Post a `WorkerAllocated` event."""
        self._post(WorkerAllocated(worker_id, host, self._now_ms()))

    def ended(self, worker_id: str, reason: str) -> None:
        """Log the container's exit and post a `WorkerEnded` event."""
        logger.warning("TaskManager container ended id=%s reason=%s", worker_id, reason)
        self._post(WorkerEnded(worker_id, reason, self._now_ms()))

    def waits(self, reason: str) -> None:
        """Post a `WorkersWait` event with the reason why container requests are pending."""
        self._post(WorkersWait(reason))

    def counted(self, nodes: int) -> None:
        """Post a `NodesCounted` event."""
        self._post(NodesCounted(nodes))

    def limited(self, workers_max: int, reason: str) -> None:
        """Post a `WorkersLimited` event."""
        self._post(WorkersLimited(workers_max, reason, self._now_ms()))
