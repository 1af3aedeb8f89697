"""The messages and hints for lost TaskManagers.

The JobManager often notices a loss before it learns the cause. YARN reports a container's exit
status seconds after the connection has closed, and a TaskManager that connects again shows that the
network was at fault. Recent losses are therefore retained, so that their failures can be corrected.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure

TASK_MANAGER_LOST: Final = "TaskManagerLost"
#: The cause of a loss after which the same process has registered again.
CONNECTION_BROKE: Final = "its connection to the JobManager broke, and it connected again"
#: The number of losses that can still be corrected.
_LOSSES_MAX: Final = 1_000
_PREEMPTED: Final = "preempted|node is low on resources"


class _Cause(Struct, frozen=True):
    """A cause of a loss, recognized by the description from a driver or the control plane.

    Attributes:
        hint: The remedy. `{host}` and `{master}` are the hosts of the TaskManager and JobManager.
        is_verdict: Whether YARN or Kubernetes decided to end the container.
    """

    pattern: str
    hint: str
    is_verdict: bool = True


#: The first match applies, so specific causes precede general ones.
_CAUSES: Final = (
    _Cause(
        "too much virtual memory",
        "YARN also limits address space, which libraries, threads and child processes reserve "
        "without using it; raise taskmanager.memory.process.size or lower "
        "taskmanager.numberOfTaskSlots, or ask an administrator to raise "
        "yarn.nodemanager.vmem-pmem-ratio or set yarn.nodemanager.vmem-check-enabled to false",
    ),
    _Cause(
        "too much memory|out of memory",
        "raise taskmanager.memory.process.size, lower taskmanager.numberOfTaskSlots, or use the "
        "RocksDB state backend",
    ),
    _Cause(
        "preempted by Kubernetes",
        "a pod with a higher priority needed the node; to prevent this, set a higher "
        "priorityClassName in the pod template",
    ),
    _Cause(
        _PREEMPTED,
        "YARN reassigned the container's resources to another application; to prevent this, use a "
        "queue whose guaranteed capacity covers the job (yarn.application.queue)",
    ),
    _Cause(
        "(?i)evicted.*(ephemeral|emptydir|diskpressure)",
        "the pod or its node ran out of disk space; request more ephemeral-storage in the pod "
        "template, or free space on {host}",
    ),
    _Cause(
        "(?i)evicted",
        "the node was drained or ran short of resources; see `kubectl describe node {host}`",
    ),
    _Cause(
        "node is unhealthy|disks failed",
        "check the disks and the health report of {host} with `yarn node -list -all`; by default, "
        "YARN stops using a disk that is 90% full",
    ),
    _Cause(
        "node was lost|node was decommissioned|NodeLost",
        "check whether {host} was shut down, removed from the cluster or cut off from the network",
    ),
    _Cause(
        "unreachable",
        "check the network between {host} and {master} for a partition or a firewall, and whether "
        "{host} is down or frozen; to tolerate longer outages, raise heartbeat.timeout",
        is_verdict=False,
    ),
    _Cause(
        CONNECTION_BROKE,
        "the process kept running; check the network between {host} and {master} for a partition, "
        "or a firewall that resets connections",
        is_verdict=False,
    ),
    _Cause(
        "it shut down|SIGTERM|pod was deleted",
        "a user or a service manager stopped the TaskManager; its log on {host} shows when",
        is_verdict=False,
    ),
)
_UNKNOWN: Final = _Cause(
    "",
    "the process was probably killed or has crashed; check the end of its log, and the kernel log "
    "on {host} (`dmesg`)",
    is_verdict=False,
)


class Loss(Struct, frozen=True):
    """The loss of a TaskManager.

    Attributes:
        registration: The message with which the TaskManager had registered.
        master: The JobManager's host.
        description: The cause in one line.
    """

    registration: pb.Register
    master: str
    description: str
    at_ms: int

    @property
    def is_verdict(self) -> bool:
        """Whether YARN or Kubernetes ended the container, and with it all of its processes."""
        return self._cause().is_verdict

    def failure(self) -> pb.Failure:
        """Return the failure of the jobs that ran on the TaskManager."""
        registration, info = self.registration, self.registration.info
        cause, detail = self._cause(), ""
        if registration.source_address and not cause.is_verdict:
            detail = (
                f"control connection from {info.host} ({registration.source_address}) to the "
                f"JobManager on {self.master} ({registration.job_manager_address})"
            )
        return failure(
            TASK_MANAGER_LOST,
            f"TaskManager {info.resource_id} on {info.host} was lost: {self.description}",
            detail=detail,
            hint=cause.hint.format(host=info.host, master=self.master),
            location=info.host,
        )

    def _cause(self) -> _Cause:
        matches = (cause for cause in _CAUSES if re.search(cause.pattern, self.description))
        return next(matches, _UNKNOWN)


class RecentLosses:
    """The latest loss of each TaskManager."""

    def __init__(self) -> None:
        self._losses: dict[str, Loss] = {}

    def add(self, loss: Loss) -> None:
        """Retain a loss, and evict the oldest if there are too many."""
        self._losses[loss.registration.info.resource_id] = loss
        if len(self._losses) > _LOSSES_MAX:
            del self._losses[next(iter(self._losses))]

    def container_ended(self, resource_id: str, description: str) -> Loss | None:
        """Return the corrected loss if a container's exit reason explains it better."""
        loss = self._losses.pop(resource_id, None)
        if loss is None or loss.is_verdict:
            return None
        corrected = Loss(loss.registration, loss.master, description, loss.at_ms)
        # An unreachable TaskManager exits later, so its exit code is not the cause of the loss.
        return corrected if corrected.is_verdict else None

    def registered(self, info: pb.TaskManagerInfo) -> Loss | None:
        """Return the corrected loss if a process that was presumed dead has connected again."""
        loss = self._losses.get(info.resource_id)
        if loss is None or loss._cause() is not _UNKNOWN:
            return None
        del self._losses[info.resource_id]
        if not is_same_process(loss.registration.info, info):
            return None
        return Loss(loss.registration, loss.master, CONNECTION_BROKE, loss.at_ms)


def is_preemption(description: str) -> bool:
    """Return whether YARN or Kubernetes has ended a container to reassign its resources."""
    return re.search(_PREEMPTED, description) is not None


def is_same_process(first: pb.TaskManagerInfo, second: pb.TaskManagerInfo) -> bool:
    """Return whether two registrations come from the same TaskManager process."""
    return (first.host, first.pid) == (second.host, second.pid)
