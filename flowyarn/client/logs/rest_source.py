"""The log files of a running cluster, asked of its JobManager: of this and of its TaskManagers."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final
from urllib.parse import quote, urlsplit

from flowyarn.client.logs.source import JOB_MANAGER, TASK_MANAGER, LogFile, LogListing, LogProcess
from flowyarn.client.rest_client import RestClient
from flowyarn.errors import ClusterError, ClusterUnreachableError

#: A JobManager that has answered before and is silent for this long (s) counts as ended.
SILENCE_S: Final = 5.0
#: For each kind of log: its path in Flink's REST API below a process, and the suffix of the file.
_FILES: Final = (("log", "log"), ("stdout", "out"))


class RestLogs:
    """A LogSource (see there): what the REST server of a cluster gives.

    Of a TaskManager that is gone it gives nothing any more.

    Args:
        client: of the cluster.
        report: is told when the cluster has gone.
        wanted: which processes.
    """

    def __init__(
        self,
        client: RestClient,
        report: Callable[[str], None],
        wanted: Callable[[LogProcess], bool] = lambda _: True,
    ) -> None:
        self._client = client
        self._report = report
        self._wanted = wanted
        self._answered_at: float | None = None

    def look(self) -> LogListing:
        """See LogSource.

        Raises:
            ClusterError: the JobManager does not answer, or does not want to.
        """
        try:
            task_managers = self._client.get("/taskmanagers")["taskmanagers"]
        except ClusterUnreachableError as error:
            if self._answered_at is None:
                raise
            if time.monotonic() - self._answered_at < SILENCE_S:
                return LogListing((), ended=False)
            self._report(f"{error.message}: its cluster is over, or cannot be reached from here")
            return LogListing((), ended=True)
        self._answered_at = time.monotonic()
        host = urlsplit(self._client.url).hostname or ""
        processes = {"/jobmanager": LogProcess(JOB_MANAGER, JOB_MANAGER, host, "jm")}
        for one in task_managers:
            name = str(one["id"])
            place = urlsplit(str(one.get("path", ""))).hostname or name
            processes[f"/taskmanagers/{quote(name, safe='')}"] = LogProcess(
                name, TASK_MANAGER, place, f"tm-{name}"
            )
        files = [
            file
            for path, process in processes.items()
            if self._wanted(process)
            for file in self._files(path, process)
        ]
        return LogListing(files, ended=False)

    def _files(self, path: str, process: LogProcess) -> Iterator[LogFile]:
        for part, suffix in _FILES:
            try:
                answer = self._client.fetch(f"{path}/{part}?start=-1")
            except ClusterUnreachableError:
                return
            except ClusterError:
                continue  # there is no such file, or the TaskManager has just gone
            size = int(answer.headers.get("x-flow-log-size", 0))
            modified = int(answer.headers.get("x-flow-log-modified", 0)) / 1000
            read = partial(self._read, f"{path}/{part}", size)
            name = f"{process.role}.{suffix}"
            yield LogFile(process, name, size, modified, None, complete=False, read=read)

    def _read(self, path: str, size: int, offset: int) -> Iterator[bytes]:
        """The file in parts, as large as the server gives them, as far as it went at the look."""
        while offset < size:
            answer = self._client.fetch(f"{path}?start={offset}")
            if not answer.body or int(answer.headers.get("x-flow-log-start", 0)) != offset:
                return  # the file was truncated meanwhile, which the next look notices
            yield answer.body
            offset += len(answer.body)
