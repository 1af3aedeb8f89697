"""Default memory sizes of cluster processes."""

from __future__ import annotations

from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options

MIB: Final = 1 << 20
#: The memory for the JVM of skein (the library that launches YARN applications), which runs in the
#: JobManager's container.
SKEIN_BYTES: Final = 300 * MIB
#: Flink's default for the memory of a TaskManager, which has one slot by default.
_TASK_MANAGER_MIB: Final = 1728
#: `_BASE_MIB` is the memory for a TaskManager and its zygote (the process that forks the slot
#: processes). `_SLOT_MIB` is the additional memory per slot. A busy slot uses up to 180 MiB before
#: user functions store any data. YARN counts shared memory again for each process that maps it.
_BASE_MIB: Final = 256
_SLOT_MIB: Final = 384


def kubernetes_job_manager_bytes(configuration: Configuration) -> int:
    """Return the memory size of a JobManager pod, which runs no JVM."""
    memory = options.JOBMANAGER_MEMORY
    return configuration.get(memory) if configuration.contains(memory) else 512 * MIB


def task_manager_bytes(configuration: Configuration) -> int:
    """Return the configured TaskManager container size, or a default that fits its slots."""
    slots = configuration.get(options.TASK_SLOTS)
    default_bytes = max(_TASK_MANAGER_MIB, _BASE_MIB + slots * _SLOT_MIB) * MIB
    return configuration.get(options.TASKMANAGER_MEMORY) or default_bytes
