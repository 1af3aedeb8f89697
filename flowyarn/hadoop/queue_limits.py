"""Upper bounds on the containers that one application can ever hold in its YARN queue.

A submission fails because of these bounds, so they are conservative. No bound applies if a
query fails, or if the cluster may grow in a way that YARN does not report.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.errors import FlowyarnError

#: The configuration key of the interval at which NodeManagers try to reach the ResourceManager.
RETRY_INTERVAL: Final = "yarn.resourcemanager.connect.retry-interval.ms"
#: The configuration key of the size to which the capacity scheduler rounds containers and limits.
MINIMUM_ALLOCATION: Final = "yarn.scheduler.minimum-allocation-mb"

_DEFAULT_RETRY_INTERVAL_MS: Final = 30_000
#: The time that a NodeManager may need to register, in addition to its retry interval.
_REGISTRATION_MS: Final = 15_000
#: The cluster metrics that count the nodes that may return.
_ABSENT_NODES: Final = ("lostNodes", "unhealthyNodes", "rebootedNodes", "shutdownNodes")
#: The cluster metrics that show that the cluster is being resized, for example by an autoscaler.
_REMOVED_NODES: Final = ("decommissioningNodes", "decommissionedNodes")

_Json = Mapping[str, Any]


@dataclass(frozen=True)
class QueueLimits:
    """The limits of a queue for one application.

    Attributes:
        queue: The name of the queue.
        capacity_mib: The queue's maximum capacity, or None if only the cluster's size limits it.
        user_mib: The capacity scheduler's limit per user, or None if none is known to apply.
        step_mib: The size to a multiple of which YARN rounds containers up.
    """

    queue: str
    capacity_mib: int | None
    user_mib: int | None = None
    step_mib: int = 1

    def job_manager_reason(self, job_manager_mib: int) -> str:
        """Return why the JobManager can never be allocated, or "" if it may be."""
        size_mib = _round_up(job_manager_mib, self.step_mib)
        if self.capacity_mib is None or size_mib <= self.capacity_mib:
            return ""
        return f"requested {size_mib} MiB, but {self._capacity_text}"

    def task_managers_max(
        self, job_manager_mib: int, task_manager_mib: int
    ) -> tuple[int, str] | None:
        """Return the maximum number of TaskManagers and the reason, or None without a limit."""
        master_mib = _round_up(job_manager_mib, self.step_mib)
        worker_mib = _round_up(task_manager_mib, self.step_mib)
        bounds = []
        if self.capacity_mib is not None:
            bounds.append(((self.capacity_mib - master_mib) // worker_mib, self._capacity_text))
        if self.user_mib is not None:
            # YARN allocates until the user has exceeded the limit, so one more container fits.
            text = f"queue {self.queue} has a user limit of {self.user_mib} MiB"
            bounds.append(((self.user_mib - master_mib) // worker_mib + 1, text))
        if not bounds:
            return None
        count, text = min(bounds)
        count = max(0, count)
        return count, (
            f"{text}, which is enough for the JobManager ({master_mib} MiB) and {count} "
            f"TaskManager{'' if count == 1 else 's'} ({worker_mib} MiB each)"
        )

    @property
    def _capacity_text(self) -> str:
        return f"queue {self.queue} has a maximum capacity of {self.capacity_mib} MiB"


def queue_limits(
    get: Callable[[str], Any], setting: Callable[[str], str | None], application_id: str
) -> QueueLimits | None:
    """Return the limits of an application's queue, or None if they are not certain.

    Args:
        get: Returns the ResourceManager's response for a path below /ws/v1/cluster, or raises.
        setting: Returns a value from the ResourceManager's configuration, or None.
        application_id: An application that YARN has accepted.
    """
    try:
        application = get(f"/apps/{application_id}")["app"]
        # Use only the ResourceManager's clock.
        now_ms = application["startedTime"] + application["elapsedTime"]
        active_ms = now_ms - get("/info")["clusterInfo"]["startedOn"]
        retry_ms = int(setting(RETRY_INTERVAL) or _DEFAULT_RETRY_INTERVAL_MS)
        if active_ms < 1.5 * retry_ms + _REGISTRATION_MS:
            return None  # after a start or a failover, NodeManagers may still be registering
        # With node labels, a queue has separate limits in each partition of the cluster.
        if any((get("/get-node-labels") or {}).values()):
            return None
        # Read the metrics before and after the scheduler to detect a change of the cluster's size.
        metrics = get("/metrics")["clusterMetrics"]
        scheduler = get("/scheduler")["scheduler"]["schedulerInfo"]
        total_mib = int(metrics["totalMB"])
        if total_mib != get("/metrics")["clusterMetrics"]["totalMB"]:
            return None
        if not total_mib or any(metrics.get(key) for key in _REMOVED_NODES):
            return None
        growth = 1 + sum(metrics.get(key, 0) for key in _ABSENT_NODES) / metrics["activeNodes"]
        full_name = str(application["queue"])
        name = full_name.removeprefix("root.")
        if scheduler["type"] == "fairScheduler":
            [path] = _paths_to(scheduler["rootQueue"], full_name)
            limit_mib = min(queue["maxResources"]["memory"] for queue in path)
            return QueueLimits(name, _binding(limit_mib, total_mib, growth))
        if scheduler["type"] == "capacityScheduler":
            [path] = _paths_to(scheduler, full_name)
            step_mib = int(setting(MINIMUM_ALLOCATION) or 0)
            return _capacity_limits(name, path[-1], total_mib, growth, step_mib)
    except (FlowyarnError, OSError, ValueError, LookupError, TypeError, ArithmeticError):
        pass  # the ResourceManager is unavailable, or its response has an unknown form
    return None


def _capacity_limits(
    name: str, queue: _Json, total_mib: int, growth: float, step_mib: int
) -> QueueLimits:
    """Return the limits of a capacity scheduler's leaf queue. `step_mib` is 0 if unknown."""

    def memory_mib(percent_key: str, resource_key: str) -> float:
        # The two values differ for a queue with absolute resources. Hadoop 2 has only the first.
        by_percent = total_mib * queue[percent_key] / 100
        return float(max(by_percent, queue.get(resource_key, {}).get("memory", 0)))

    maximum_mib = memory_mib("absoluteMaxCapacity", "maxEffectiveCapacity")
    guaranteed_mib = memory_mib("absoluteCapacity", "minEffectiveCapacity")
    # The guaranteed capacity of a weighted or auto-created queue depends on its siblings.
    is_fixed = (
        queue.get("mode", "percentage") in ("percentage", "absolute")
        and queue.get("creationMethod", "static") == "static"
        and not queue.get("isAutoCreatedLeafQueue")
    )
    user_mib = None
    if step_mib and is_fixed and guaranteed_mib >= step_mib and queue["userLimitFactor"] > 0:
        users = (queue.get("users") or {}).get("user") or ()
        weight = max([1.0, *(user.get("userWeight", 1.0) for user in users)])
        user_mib = _binding(guaranteed_mib * queue["userLimitFactor"] * weight, total_mib, growth)
        if user_mib is not None:
            # YARN rounds the limit up both before and after it applies the user's weight.
            slack_mib = math.ceil(step_mib * weight) if weight > 1 else 0
            user_mib = _round_up(user_mib + slack_mib, step_mib)
    return QueueLimits(name, _binding(maximum_mib, total_mib, growth), user_mib, step_mib or 1)


def _binding(limit_mib: float, total_mib: int, growth: float) -> int | None:
    """Return a limit as it would be with all absent nodes, or None if it is not a real limit.

    A queue that may use the whole cluster is the usual setup of an autoscaled cluster, which adds
    nodes in response to pending requests. A limit of 0 has not been computed yet.
    """
    return math.ceil(limit_mib * growth) if 0 < limit_mib < total_mib else None


def _paths_to(queue: _Json, name: str) -> Iterator[list[_Json]]:
    """Yield the queues from `queue` down to each leaf queue that has the name or path `name`."""
    below = queue.get("queues") or queue.get("childQueues") or ()
    children = below.get("queue") or () if isinstance(below, Mapping) else below
    if not children and name in (queue.get("queueName"), queue.get("queuePath")):
        yield [queue]
    for child in children:
        for path in _paths_to(child, name):
            yield [queue, *path]


def _round_up(size_mib: int, step_mib: int) -> int:
    return -(-size_mib // step_mib) * step_mib
