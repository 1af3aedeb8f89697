"""Warns when a JobManager comes near the end of its container's memory: its jobs would end too."""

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

#: The time between two measurements (s).
WATCH_S: Final = 5.0
#: The part of the memory at which a warning is logged, and the part below which all is well again.
NEAR: Final = 0.85
FAR: Final = 0.75


class MemoryWatch:
    """Decides when to warn: once each time that the memory gets scarce."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._warned = False

    def warning(self, used_bytes: int) -> str:
        """What there is to say about that much; or nothing."""
        part = used_bytes / self._limit_bytes
        warned, self._warned = self._warned, part > (FAR if self._warned else NEAR)
        if warned or not self._warned:
            return ""
        return (
            f"the JobManager and its coordinators use {used_bytes >> 20} of "
            f"{self._limit_bytes >> 20} MiB; with more than that it ends, and all jobs with it: "
            "start it with a larger jobmanager.memory.process.size (-jm), or run fewer jobs"
        )


@contextlib.contextmanager
def watching_memory(configuration: Configuration, others_bytes: int = 0) -> Iterator[None]:
    """Warn in the log while the context lasts, if this process has a container of a known size.

    Args:
        configuration: says how large it is.
        others_bytes: what belongs to processes beside this one and its children.
    """
    if not configuration.contains(options.JOBMANAGER_MEMORY):
        yield
        return
    watch = MemoryWatch(configuration.get(options.JOBMANAGER_MEMORY) - others_bytes)

    async def look() -> None:
        while True:
            await asyncio.sleep(WATCH_S)
            if warning := watch.warning(tree_resident_bytes(os.getpid())):
                logger.warning("%s", warning)

    looking = asyncio.ensure_future(look())
    try:
        yield
    finally:
        looking.cancel()
