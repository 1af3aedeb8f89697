"""JobManager and TaskManager logs of a running cluster, fetched through the REST API."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final
from urllib.parse import quote, urlsplit

from flowyarn.client.logs.source import JOB_MANAGER, TASK_MANAGER, LogFile, LogListing, LogProcess
from flowyarn.client.rest_client import RestClient
from flowyarn.errors import ClusterError, ClusterUnreachableError

#: Seconds without a response after which a previously reachable JobManager is considered
#: terminated.
SILENCE_S: Final = 5.0
#: Pairs of a REST endpoint (such as "log" in /jobmanager/log) and the suffix of the file that it
#: serves.
_FILES: Final = (("log", "log"), ("stdout", "out"))


class RestLogs:
    """A `LogSource` that reads from a cluster's REST server.

    The logs of terminated TaskManagers are not available.

    Args:
        client: The cluster's REST client.
        report: Called with a message when the cluster is no longer reachable.
        process_filter: A predicate that selects the processes.
    """

    def __init__(
        self,
        client: RestClient,
        report: Callable[[str], None],
        process_filter: Callable[[LogProcess], bool] = lambda _: True,
    ) -> None:
        self._client = client
        self._report = report
        self._process_filter = process_filter
        self._answered_at: float | None = None

    def poll(self) -> LogListing:
        """List the current log files of the selected processes.

        If the JobManager becomes unreachable after a successful poll, the listing is empty. After
        `SILENCE_S` seconds, it is also marked as ended.

        Raises:
            ClusterError: If the JobManager has never been reachable or the request fails.
        """
        try:
            task_managers = self._client.get("/taskmanagers")["taskmanagers"]
        except ClusterUnreachableError as error:
            if self._answered_at is None:
                raise
            if time.monotonic() - self._answered_at < SILENCE_S:
                return LogListing((), ended=False)
            self._report(
                f"{error.message}: the cluster has shut down or is unreachable from this machine"
            )
            return LogListing((), ended=True)
        self._answered_at = time.monotonic()
        host = urlsplit(self._client.url).hostname or ""
        processes = {"/jobmanager": LogProcess(JOB_MANAGER, JOB_MANAGER, host, "jm")}
        for task_manager in task_managers:
            name = str(task_manager["id"])
            place = urlsplit(str(task_manager.get("path", ""))).hostname or name
            processes[f"/taskmanagers/{quote(name, safe='')}"] = LogProcess(
                name, TASK_MANAGER, place, f"tm-{name}"
            )
        files = [
            file
            for path, process in processes.items()
            if self._process_filter(process)
            for file in self._files(path, process)
        ]
        return LogListing(files, ended=False)

    def _files(self, path: str, process: LogProcess) -> Iterator[LogFile]:
        for part, suffix in _FILES:
            try:
                response = self._client.fetch(f"{path}/{part}?start=-1")
            except ClusterUnreachableError:
                return
            except ClusterError:
                continue  # the file does not exist, or the TaskManager has just exited
            size = int(response.headers.get("x-flow-log-size", 0))
            modified = int(response.headers.get("x-flow-log-modified", 0)) / 1000
            read = partial(self._read, f"{path}/{part}", size)
            name = f"{process.role}.{suffix}"
            yield LogFile(process, name, size, modified, None, complete=False, read=read)

    def _read(self, path: str, size: int, offset: int) -> Iterator[bytes]:
        """Yield a log file's bytes from `offset` until `size` is reached, one response at a time.

        The server chooses the size of each response.
        """
        while offset < size:
            response = self._client.fetch(f"{path}?start={offset}")
            if not response.body or int(response.headers.get("x-flow-log-start", 0)) != offset:
                return  # the file was truncated, which the next poll detects
            yield response.body
            offset += len(response.body)
