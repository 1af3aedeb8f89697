"""Warnings for a JobManager that nears its container's memory limit.

Exceeding the limit terminates the JobManager and all of its jobs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Iterator
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn_engine.taskmanager.process.process_memory import tree_resident_bytes

logger = logging.getLogger(__name__)

#: Interval between measurements, in seconds.
WATCH_S: Final = 5.0
#: Fractions of the memory limit. A warning is logged when usage exceeds `WARNING_FRACTION`. It is
#: not logged again until usage has dropped to `RESET_FRACTION`.
WARNING_FRACTION: Final = 0.85
RESET_FRACTION: Final = 0.75


class MemoryWatch:
    """A monitor that warns once each time memory usage rises above `WARNING_FRACTION`."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._warned = False

    def warning(self, used_bytes: int) -> str:
        """Return the warning for this memory usage, or an empty string if none is due."""
        fraction = used_bytes / self._limit_bytes
        warned, self._warned = (
            self._warned,
            fraction > (RESET_FRACTION if self._warned else WARNING_FRACTION),
        )
        if warned or not self._warned:
            return ""
        return (
            f"the JobManager and its coordinators use {used_bytes >> 20} of "
            f"{self._limit_bytes >> 20} MiB; exceeding the limit terminates the JobManager and "
            "all jobs; increase jobmanager.memory.process.size (-jm) or run fewer jobs"
        )


@contextlib.contextmanager
def watching_memory(configuration: Configuration, others_bytes: int = 0) -> Iterator[None]:
    """Log memory warnings while the context is active, if a memory size is configured.

    Args:
        configuration: Specifies the container's memory size.
        others_bytes: The memory reserved for processes other than this process and its children.
    """
    if not configuration.contains(options.JOBMANAGER_MEMORY):
        yield
        return
    watch = MemoryWatch(configuration.get(options.JOBMANAGER_MEMORY) - others_bytes)

    async def check_usage() -> None:
        while True:
            await asyncio.sleep(WATCH_S)
            if warning := watch.warning(tree_resident_bytes(os.getpid())):
                logger.warning("%s", warning)

    monitor_task = asyncio.ensure_future(check_usage())
    try:
        yield
    finally:
        monitor_task.cancel()
