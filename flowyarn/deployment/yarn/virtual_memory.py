"""YARN's limit on virtual memory, and the container sizes that satisfy it.

A NodeManager kills a container whose processes together map more address space than the container's
size times `yarn.nodemanager.vmem-pmem-ratio`. A container that would not fit is requested with
padding: memory that only raises the limit, and that flowyarn does not use.
"""

from __future__ import annotations

import math
import re
import threading
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ResourceManager, daemon_settings
from flowyarn.hadoop.queue_limits import MINIMUM_ALLOCATION

#: The address space that is mapped but not resident, in MiB: libraries, thread stacks and the JVM's
#: reservations. tests/e2e/test_virtual_memory.py compares these sizes with real containers.
_JOB_MANAGER_MIB: Final = 750
_PROGRAM_MIB: Final = 350
_TASK_MANAGER_MIB: Final = 150
_SLOT_MIB: Final = 400
#: A JobManager with less memory than this size, in MiB, needs as much virtual memory as one of this
#: size. The coordinator process of a Delta Lake sink maps 600 MiB, of which 160 MiB are resident.
_SMALL_JOB_MANAGER_MIB: Final = 768
#: Padded sizes are multiples of this size, in MiB.
_PADDED_STEP_MIB: Final = 128
#: How long to wait for a NodeManager, in seconds. A firewall may drop the client's packets.
NODE_TIMEOUT_S: Final = 3.0

_NODE: Final = "yarn.nodemanager"
_RATIO: Final = f"{_NODE}.vmem-pmem-ratio"


@dataclass(frozen=True, kw_only=True)
class VirtualMemoryCheck:
    """The virtual memory check of a cluster that enforces it.

    Attributes:
        ratio: The virtual memory that a container may use per unit of its size.
        source: The origin of the settings, for messages.
        is_certain: Whether a NodeManager reported the settings. Other sources can differ.
        minimum_mib, step_mib: The scheduler's smallest container, and the size to a multiple of
            which it rounds containers up.
    """

    ratio: float
    source: str
    is_certain: bool = False
    minimum_mib: int = 1
    step_mib: int = 1

    def limit_mib(self, requested_mib: int) -> int:
        """Return the virtual memory limit of the container that YARN allocates for a request."""
        return int(self.ratio * _round_up(max(requested_mib, self.minimum_mib), self.step_mib))

    def padded(
        self, sizes: ClusterSpecification, largest_mib: int, *, runs_program: bool
    ) -> tuple[ClusterSpecification, list[str]]:
        """Return the sizes that satisfy the check, and the messages for the user.

        Args:
            largest_mib: The size of the queue's largest container.
            runs_program: Whether the user's main() runs in the JobManager's container.
        """
        master_mib, master_message = self._size(
            "the JobManager",
            sizes.job_manager_mib,
            max(sizes.job_manager_mib, _SMALL_JOB_MANAGER_MIB)
            + _JOB_MANAGER_MIB
            + (_PROGRAM_MIB if runs_program else 0),
            largest_mib,
        )
        worker_mib, worker_message = self._size(
            f"a TaskManager with {sizes.slots} slot{'' if sizes.slots == 1 else 's'}",
            sizes.task_manager_mib,
            sizes.task_manager_mib + _TASK_MANAGER_MIB + sizes.slots * _SLOT_MIB,
            largest_mib,
        )
        padded = replace(
            sizes,
            job_manager_mib=master_mib,
            job_manager_padding_mib=master_mib - sizes.job_manager_mib,
            task_manager_mib=worker_mib,
            task_manager_padding_mib=worker_mib - sizes.task_manager_mib,
        )
        return padded, [message for message in (master_message, worker_message) if message]

    def _size(
        self, role: str, memory_mib: int, virtual_mib: int, largest_mib: int
    ) -> tuple[int, str]:
        if virtual_mib <= self.limit_mib(memory_mib):
            return memory_mib, ""
        needed_mib = math.ceil(virtual_mib / self.ratio)
        size_mib = max(memory_mib, min(_round_up(needed_mib, _PADDED_STEP_MIB), largest_mib))
        reason = (
            f"it may need {virtual_mib} MiB of virtual memory, and YARN allows {self.ratio:g} "
            f"times the container's size ({_RATIO} of {self.source})"
        )
        if virtual_mib <= self.limit_mib(size_mib):
            return size_mib, (
                f"note: requesting {size_mib} MiB instead of {memory_mib} MiB for {role}: {reason}"
            )
        return size_mib, (
            f"warning: YARN may kill {role}, even in the queue's largest container of {size_mib} "
            f"MiB: {reason}. Request less memory or fewer slots, or ask the cluster's "
            "administrator to raise the ratio"
        )


def find_check(
    hadoop: HadoopConfiguration, resource_manager: ResourceManager
) -> VirtualMemoryCheck | None:
    """Return the cluster's virtual memory check, or None if its NodeManagers do not enforce one.

    The settings are those of a NodeManager, or else the ResourceManager's, or else the client's.
    """
    node, node_settings = _node_settings(resource_manager)
    master_settings = daemon_settings(resource_manager.url)
    if node_settings:
        source, values = f"the NodeManager on {node}", node_settings
    elif master_settings:
        source, values = "the ResourceManager", master_settings
    else:
        source, values = str(hadoop.directory / "yarn-site.xml"), hadoop.values
    settings = replace(hadoop, values=values)
    if not _is_enforced(settings, resource_manager):
        return None
    scheduler = replace(hadoop, values=master_settings or values)
    step_mib = minimum_mib = int(_number(scheduler, MINIMUM_ALLOCATION, 1024))
    if "FairScheduler" in scheduler.get("yarn.resourcemanager.scheduler.class"):
        step = _number(scheduler, "yarn.scheduler.increment-allocation-mb", 1024)
        step_mib = int(
            _number(scheduler, "yarn.resource-types.memory-mb.increment-allocation", step)
        )
    return VirtualMemoryCheck(
        ratio=_number(settings, _RATIO, 2.1),
        source=source,
        is_certain=bool(node_settings),
        minimum_mib=minimum_mib,
        step_mib=step_mib,
    )


def _node_settings(resource_manager: ResourceManager) -> tuple[str, Mapping[str, str]]:
    """Return a running NodeManager's host and configuration, which is empty if unavailable."""
    running = (node for node in resource_manager.nodes() if node.state == "RUNNING")
    node = next((node for node in running if node.web_address), None)
    if node is None:
        return "", {}
    url = f"{urlsplit(resource_manager.url).scheme}://{node.web_address}"
    answers: list[Mapping[str, str]] = []
    # A socket's timeout does not cover the lookup of the host name or of a Kerberos ticket.
    thread = threading.Thread(
        target=lambda: answers.append(daemon_settings(url)), name="flowyarn-node", daemon=True
    )
    thread.start()
    thread.join(NODE_TIMEOUT_S)
    return node.host, answers[0] if answers else {}


def _is_enforced(settings: HadoopConfiguration, resource_manager: ResourceManager) -> bool:
    def is_on(name: str, default: bool) -> bool:
        value = settings.get(f"{_NODE}.{name}").lower()
        return {"true": True, "false": False}.get(value, default)

    if not is_on("vmem-check-enabled", True) or not is_on("container-monitor.enabled", True):
        return False
    if not is_on("resource.memory.enforced", True) or is_on(
        "elastic-memory-control.enabled", False
    ):
        return True
    # From 3.2 on, this combination leaves the limits to cgroups, even on a node without cgroups.
    info = resource_manager.get("/info", missing=True) or {}
    version = re.findall(r"\d+", info.get("clusterInfo", {}).get("hadoopVersion", ""))
    return tuple(map(int, version[:2])) < (3, 2)


def _number(settings: HadoopConfiguration, key: str, default: float) -> float:
    """Return a setting that is at least 1, or `default` if it is not a number."""
    match = re.match(r"\d+(\.\d+)?", settings.get(key))  # Java also accepts "2.1f"
    return max(1.0, float(match[0])) if match else default


def _round_up(size_mib: int, step_mib: int) -> int:
    return -(-size_mib // step_mib) * step_mib
