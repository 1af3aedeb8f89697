"""Read-only queries about the hosts and free slots to which a job could move."""

from __future__ import annotations

from collections.abc import Collection

from flowyarn_engine.jobmanager.resourcemanager.resource_manager import ResourceManager
from flowyarn_engine.jobmanager.resourcemanager.workers import Workers


class ResourceView:
    """The control plane's implementation of `ClusterHosts` (jobmaster/job_hosts.py)."""

    def __init__(
        self, resources: ResourceManager, workers: Workers | None, heartbeat_timeout_ms: int
    ) -> None:
        self._resources = resources
        self._workers = workers
        # A partition is noticed after the timeout. Canceling the tasks can take as long again.
        self.detection_ms = 2 * heartbeat_timeout_ms

    def count(self, hosts: Collection[str]) -> int | None:
        """Return the number of hosts, including `hosts`, or None if it is unknown."""
        registered = {manager.info.host for manager in self._resources.task_managers.values()}
        seen = len(registered.union(hosts))
        if self._workers is None:
            return seen
        nodes = self._workers.nodes
        return None if nodes is None else max(nodes, seen)

    def free_slots(self, job_id: str, avoided: Collection[str]) -> int:
        """Return the number of further slots outside `avoided` that are free for a job."""
        return self._resources.free_slots(avoided) - self._resources.pending_slots(job_id)

    def expects_slots(self, avoided: Collection[str], at_ms: int) -> bool:
        """Return whether a new TaskManager outside `avoided` can be expected soon."""
        return self._workers is not None and self._workers.expects_worker_outside(avoided, at_ms)
