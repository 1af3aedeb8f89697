"""The validated container sizes of a YARN cluster, in MiB and vcores."""

from __future__ import annotations

from dataclasses import dataclass, replace

from flowyarn.common.configuration import Configuration
from flowyarn.common.units import parse_memory_size
from flowyarn.config import options
from flowyarn.config.memory import MIB, task_manager_bytes
from flowyarn.errors import ConfigurationError, NoResourceError, UsageError

#: The minimum JobManager container size in MiB: 300 for the JVM of the ApplicationMaster (from the
#: skein library), plus enough for a few jobs.
JOB_MANAGER_MIB_MIN = 512
#: The minimum TaskManager container size in MiB. It covers the TaskManager process, one slot
#: process, and the zygote (the helper process that forks slot processes).
TASK_MANAGER_MIB_MIN = 256


@dataclass(frozen=True, kw_only=True)
class ClusterSpecification:
    """The sizes and number of a cluster's containers.

    Attributes:
        job_manager_mib: The memory of the JobManager's container, including skein's JVM.
        task_manager_mib: The memory of each TaskManager's container.
        slots: The number of slots per TaskManager.
        minimum_task_managers: The number of TaskManagers that start with the cluster and keep
            running.
        is_memory_explicit: Whether the TaskManager memory was configured explicitly.
        job_manager_padding_mib, task_manager_padding_mib: The part of each container's size that
            only raises YARN's virtual memory limit. See `virtual_memory.py`.
    """

    job_manager_mib: int
    job_manager_vcores: int
    task_manager_mib: int
    task_manager_vcores: int
    slots: int
    minimum_task_managers: int = 0
    is_memory_explicit: bool = True
    job_manager_padding_mib: int = 0
    task_manager_padding_mib: int = 0

    @classmethod
    def from_configuration(cls, configuration: Configuration) -> ClusterSpecification:
        """Create the specification from a configuration.

        Raises:
            ConfigurationError: If the TaskManager memory is below the minimum.
        """
        slots = configuration.get(options.TASK_SLOTS)
        job_manager_mib = configuration.get(options.JOBMANAGER_MEMORY) // MIB
        task_manager_mib = task_manager_bytes(configuration) // MIB
        if task_manager_mib < TASK_MANAGER_MIB_MIN:
            raise ConfigurationError(
                f"a TaskManager of {task_manager_mib} MiB is too small",
                detail=f"the minimum is {TASK_MANAGER_MIB_MIN} MiB",
                hint="set -tm, or taskmanager.memory.process.size",
            )
        return cls(
            job_manager_mib=job_manager_mib,
            job_manager_vcores=configuration.get(options.YARN_APPMASTER_VCORES),
            task_manager_mib=task_manager_mib,
            task_manager_vcores=configuration.get(options.YARN_CONTAINER_VCORES) or slots,
            slots=slots,
            minimum_task_managers=-(-configuration.get(options.SLOTS_MIN) // slots),
            is_memory_explicit=configuration.get(options.TASKMANAGER_MEMORY) is not None,
        )

    def fitted(self, largest_mib: int, largest_vcores: int) -> ClusterSpecification:
        """Return a copy that fits the largest container of the queue.

        The TaskManager vcores are capped. The TaskManager memory is capped only if it was not
        configured explicitly.

        Args:
            largest_mib, largest_vcores: The size of the largest container, or 0 if unknown.

        Raises:
            NoResourceError: If a container needs more memory than `largest_mib`.
        """
        task_manager_mib = self.task_manager_mib
        if largest_mib and not self.is_memory_explicit:
            task_manager_mib = min(task_manager_mib, max(largest_mib, TASK_MANAGER_MIB_MIN))
        for role, option, size in (
            ("JobManager", "-jm", self.job_manager_mib),
            ("TaskManager", "-tm", task_manager_mib),
        ):
            if largest_mib and size > largest_mib:
                raise NoResourceError(
                    f"YARN cannot allocate a container of {size} MiB for the {role}",
                    detail=f"the largest possible container has {largest_mib} MiB",
                    hint=f"request less memory with {option}; `yarn-session -q` shows the "
                    "resources of the nodes",
                )
        vcores = min(self.task_manager_vcores, largest_vcores or self.task_manager_vcores)
        return replace(self, task_manager_mib=task_manager_mib, task_manager_vcores=vcores)


def memory_option(text: str, option: str, least_mib: int) -> str:
    """Convert a command-line memory size to a configuration value. The default unit is MiB.

    Raises:
        UsageError: If `text` is not a memory size or is less than `least_mib`.
    """
    try:
        size = parse_memory_size(f"{text}m" if text.strip().isdigit() else text)
    except ValueError as error:
        raise UsageError(f"{option} {text}: invalid memory size", detail=str(error)) from None
    if size < least_mib * MIB:
        raise UsageError(f"{option} {text}: the container needs at least {least_mib} MiB")
    return f"{size // MIB}m"
