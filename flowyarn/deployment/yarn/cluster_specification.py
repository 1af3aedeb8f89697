"""How large a cluster on YARN shall be, checked and written as YARN counts."""

from __future__ import annotations

from dataclasses import dataclass, replace

from flowyarn.common.configuration import Configuration
from flowyarn.common.units import parse_memory_size
from flowyarn.config import options
from flowyarn.config.memory import MIB, task_manager_bytes
from flowyarn.errors import ConfigurationError, NoResourceError, UsageError

#: The smallest container of a JobManager (MiB): 300 for skein's JVM, and enough for a few jobs.
JOB_MANAGER_MIB_MIN = 512
#: The smallest container of a TaskManager (MiB): the process with its zygote, and one slot.
TASK_MANAGER_MIB_MIN = 256


@dataclass(frozen=True, kw_only=True)
class ClusterSpecification:
    """The containers of a cluster.

    Attributes:
        job_manager_mib: of the JobManager's container, the JVM beside it included.
        task_manager_mib: of each TaskManager's.
        slots: of each TaskManager.
        minimum_task_managers: those that are there from the start and stay.
        memory_asked: somebody has said how much a TaskManager shall have.
    """

    job_manager_mib: int
    job_manager_vcores: int
    task_manager_mib: int
    task_manager_vcores: int
    slots: int
    minimum_task_managers: int = 0
    memory_asked: bool = True

    @classmethod
    def from_configuration(cls, configuration: Configuration) -> ClusterSpecification:
        """What a configuration asks for.

        Raises:
            ConfigurationError: a container would be too small for what runs in it.
        """
        slots = configuration.get(options.TASK_SLOTS)
        job_manager_mib = configuration.get(options.JOBMANAGER_MEMORY) // MIB
        task_manager_mib = task_manager_bytes(configuration) // MIB
        if task_manager_mib < TASK_MANAGER_MIB_MIN:
            raise ConfigurationError(
                f"a TaskManager of {task_manager_mib} MiB is too small",
                detail=f"it needs {TASK_MANAGER_MIB_MIN} MiB at least",
                hint="set -tm, or taskmanager.memory.process.size",
            )
        return cls(
            job_manager_mib=job_manager_mib,
            job_manager_vcores=configuration.get(options.YARN_APPMASTER_VCORES),
            task_manager_mib=task_manager_mib,
            task_manager_vcores=configuration.get(options.YARN_CONTAINER_VCORES) or slots,
            slots=slots,
            minimum_task_managers=-(-configuration.get(options.SLOTS_MIN) // slots),
            memory_asked=configuration.get(options.TASKMANAGER_MEMORY) is not None,
        )

    def fitted(self, largest_mib: int, largest_vcores: int) -> ClusterSpecification:
        """What a queue can give of it: what nobody asked for in numbers is cut.

        Args:
            largest_mib, largest_vcores: the largest container; 0 where that is not known.

        Raises:
            NoResourceError: a container has too much memory.
        """
        task_manager_mib = self.task_manager_mib
        if largest_mib and not self.memory_asked:
            task_manager_mib = min(task_manager_mib, max(largest_mib, TASK_MANAGER_MIB_MIN))
        for what, option, size in (
            ("JobManager", "-jm", self.job_manager_mib),
            ("TaskManager", "-tm", task_manager_mib),
        ):
            if largest_mib and size > largest_mib:
                raise NoResourceError(
                    f"YARN gives no container of {size} MiB, which the {what} shall have",
                    detail=f"the largest one has {largest_mib} MiB",
                    hint=f"ask for less with {option}; `yarn-session -q` shows what nodes have",
                )
        vcores = min(self.task_manager_vcores, largest_vcores or self.task_manager_vcores)
        return replace(self, task_manager_mib=task_manager_mib, task_manager_vcores=vcores)


def memory_option(text: str, option: str, least_mib: int) -> str:
    """A size of memory from a command line, as configuration writes it; MiB without a unit.

    Raises:
        UsageError: it is no size, or too small.
    """
    try:
        size = parse_memory_size(f"{text}m" if text.strip().isdigit() else text)
    except ValueError as error:
        raise UsageError(f"{option} {text}: not a size of memory", detail=str(error)) from None
    if size < least_mib * MIB:
        raise UsageError(f"{option} {text}: such a container needs {least_mib} MiB at least")
    return f"{size // MIB}m"
