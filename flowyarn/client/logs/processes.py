"""Selection of the processes whose logs are shown."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from flowyarn.client.logs.source import JOB_MANAGER, TASK_MANAGER, LogProcess, LogSource
from flowyarn.errors import ClusterError


class Processes:
    """A predicate that selects the cluster processes whose logs are shown.

    It records every process that it tests, so that `check` can list them if none matched.

    Args:
        only_job_manager: Whether to select only the JobManager.
        container: The container to select, by its ID, the number at the end of its ID, or its short
            name.
    """

    def __init__(self, only_job_manager: bool = False, container: str | None = None) -> None:
        self._only_job_manager = only_job_manager
        self._container = container
        self._seen: dict[LogProcess, bool] = {}

    def __call__(self, process: LogProcess) -> bool:
        """Return whether the process is selected."""
        if process not in self._seen:
            self._seen[process] = self._matches(process)
        return self._seen[process]

    def check(self, report: Callable[[str], None]) -> None:
        """Check that the requested process exists.

        Raises:
            ClusterError: If processes were seen but none of them matched.
        """
        if not self._seen or any(self._seen.values()):
            return
        raise _missing(self._container or "the JobManager", self._seen)

    def _matches(self, process: LogProcess) -> bool:
        if self._only_job_manager:
            return process.role == JOB_MANAGER
        return self._container is None or _named(process, self._container)


def process_of_task_manager(source: LogSource, task_manager: str) -> str:
    """Return the `LogProcess.id` (on YARN, the container ID) of a TaskManager.

    A TaskManager logs its own ID at startup, so the beginning of each log is searched for
    `task_manager`.

    Raises:
        ClusterError: If the TaskManager does not exist or the logs cannot be found.
    """
    id_pattern = re.compile(rb"\bid=" + re.escape(task_manager.encode()) + rb"\s")
    candidates = {}
    for file in source.poll().files:
        process = file.process
        if process.role != TASK_MANAGER:
            continue
        if _named(process, task_manager):
            return process.id
        candidates[process.id] = process
        try:
            if file.name == f"{TASK_MANAGER}.log" and id_pattern.search(
                next(iter(file.read(0)), b"")
            ):
                return process.id
        except ClusterError:
            continue  # skip an unresponsive process; reading its log reports the error later
    raise _missing(task_manager, candidates.values())


def _missing(name: str, available: Iterable[LogProcess]) -> ClusterError:
    others = ", ".join(sorted(f"{process.short} ({process.id})" for process in available))
    return ClusterError(
        f"no logs found for {name}", detail=f"logs are available for: {others or 'nothing'}"
    )


def _named(process: LogProcess, name: str) -> bool:
    if name in (process.id, process.short):
        return True
    number = process.id.rpartition("_")[2]
    return name.isdigit() and number.isdigit() and int(number) == int(name)
