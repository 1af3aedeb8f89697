"""The log files of an application on YARN, wherever they are at the time.

While it runs they are its nodes'; when it has ended, its nodes bring them to HDFS and drop them. A
file has the same bytes in both places, so that whoever follows it goes on at the same offset.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from flowyarn.client.logs.rest_source import RestLogs
from flowyarn.client.logs.source import LogFile, LogListing, LogProcess
from flowyarn.client.rest_client import RestClient
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.aggregated import AggregatedLogs, UnknownFormatError
from flowyarn.deployment.yarn.logs.containers import Container, ContainerNames, Containers
from flowyarn.deployment.yarn.logs.node_manager import (
    ContainerUnknownError,
    NodeManager,
    RemoteFile,
)
from flowyarn.deployment.yarn.logs.yarn_command import logs_by_command
from flowyarn.deployment.yarn.resource_manager import ENDED, ResourceManager
from flowyarn.errors import ClusterError
from flowyarn.system.clock import SystemClock

#: How long nodes may take to collect the logs after an application's end (s).
COLLECT_TIMEOUT_S: Final = 60.0
#: How long a container may go on running after the ResourceManager has ended it (s).
STOP_TIMEOUT_S: Final = 5.0
#: If the newest log of an application is older than this (s), its logs are assumed to be complete.
SETTLED_S: Final = 10.0
#: The states of log aggregation in which no more logs will come.
_COLLECTED: Final = ("SUCCEEDED", "FAILED", "TIME_OUT", "DISABLED")
_WAITING: Final = ("NEW", "NEW_SAVING", "SUBMITTED", "ACCEPTED")
_ASKING: Final = 8

#: Tells whether the logs of a process are wanted.
Wanted = Callable[[LogProcess], bool]


class YarnLogs:
    """A LogSource (see there): an application's containers.

    Args:
        hadoop: the cluster.
        application_id: of the application.
        report: is told, once each, what is missing and why.
        wanted: which containers.
        rest: gives the REST server of its JobManager, which is asked where YARN tells nothing.
    """

    def __init__(
        self,
        hadoop: HadoopConfiguration,
        application_id: str,
        report: Callable[[str], None],
        wanted: Wanted = lambda _: True,
        rest: Callable[[], RestClient] | None = None,
    ) -> None:
        self._hadoop = hadoop
        self._rest = rest
        self._of_job_manager: RestLogs | None = None
        self._application_id = application_id
        self._report_to = report
        self._wanted = wanted
        self._resource_manager = ResourceManager(hadoop)
        self._nodes: dict[str, NodeManager] = {}
        self._names = ContainerNames()
        self._containers = Containers(
            self._resource_manager, self._node, application_id, self._names, self._report
        )
        self._collected: AggregatedLogs | None = None
        self._stopped_at: dict[str, float] = {}
        #: Container id -> its log files, for containers that have ended, whose logs do not change
        #: any more.
        self._final: dict[str, list[LogFile]] = {}
        self._ended_at: float | None = None
        self._by_command: list[LogFile] | None = None
        self._told: set[str] = set()

    def look(self) -> LogListing:
        """See LogSource.

        Raises:
            ClusterError: there is no such application, or its logs are gone or not to be read.
        """
        app = self._application()
        if app is None:
            return self._forgotten()
        state = str(app["state"])
        if state in ENDED and self._of_job_manager is not None:
            self._report(f"{self._application_id} has ended; `flow logs` shows its last lines")
            return LogListing((), ended=True)
        if state in ENDED and _is_hidden(app):
            return self._hidden_after_the_end(str(app["user"]))
        if state in ENDED:
            return self._after_the_end(app)
        if state in _WAITING:
            self._report(f"{self._application_id} waits to be started")
            return LogListing((), ended=False)
        if self._rest is not None and _is_hidden(app):
            self._of_job_manager = self._of_job_manager or RestLogs(
                self._rest(), self._report, self._wanted
            )
            return self._of_job_manager.look()
        self._containers.refresh()
        return LogListing(self._on_nodes(), ended=False)

    def processes(self) -> list[LogProcess]:
        """The containers that the last look found, wanted or not."""
        processes = {one.process.id: one.process for one in self._containers.known}
        if self._collected is not None:
            for file in self._collected.files():
                process = self._names.process(file.container, file.node)
                processes.setdefault(file.container, process)
        return list(processes.values())

    def _application(self) -> dict[str, Any] | None:
        path = f"/apps/{self._application_id}"
        answer: dict[str, Any] | None = self._resource_manager.get(path, missing=True)
        return None if answer is None else answer["app"]

    # ------------------------------------------------------------------------------ while it runs

    def _on_nodes(self) -> list[LogFile]:
        containers = [one for one in self._containers.known if self._wanted(one.process)]
        with ThreadPoolExecutor(_ASKING) as pool:
            return [file for files in pool.map(self._of_container, containers) for file in files]

    def _of_container(self, container: Container) -> list[LogFile]:
        final = self._final.get(container.process.id)
        if final is not None:
            return final
        node = self._node(container.node)
        try:
            remote = node.files(container.process.id)
        except ContainerUnknownError:
            return []  # the container has not started yet, or its node has deleted it already
        except ClusterError as error:
            self._report(f"{error.message}: {error.detail}" if error.detail else error.message)
            return []
        complete = self._is_over(container)
        files = [self._file(container, node, one, complete) for one in remote]
        if complete:
            self._final[container.process.id] = files
        return files

    def _is_over(self, container: Container) -> bool:
        """Whether nobody writes to its files any more, as far as can be told."""
        if container.running:
            return False
        name = container.process.id
        since = self._stopped_at.setdefault(name, time.monotonic())
        return time.monotonic() - since > STOP_TIMEOUT_S

    def _file(
        self, container: Container, node: NodeManager, remote: RemoteFile, complete: bool
    ) -> LogFile:
        return LogFile(
            container.process,
            remote.name,
            remote.size,
            remote.modified,
            remote.utc_offset,
            complete=complete,
            read=partial(_read, node, container.process.id, remote),
        )

    # ------------------------------------------------------------------------- when it has ended

    def _after_the_end(self, app: dict[str, Any]) -> LogListing:
        now = time.monotonic()
        self._ended_at = self._ended_at or now
        status = str(app.get("logAggregationStatus") or "")
        done = status in _COLLECTED or now - self._ended_at > COLLECT_TIMEOUT_S
        collected = self._from_hdfs(str(app["user"]), done)
        there = {file.process.id for file in collected}
        left = [] if not self._containers.known else self._on_nodes()
        files = [*collected, *(file for file in left if file.process.id not in there)]
        if not files and not self._has_run():
            raise ClusterError(
                f"{self._application_id} ended before any of its containers ran",
                detail=str(app.get("diagnostics") or "").strip() or None,
            )
        if done:
            self._explain(status, files)
        return LogListing(files, ended=done, settling=not done)

    def _hidden_after_the_end(self, user: str) -> LogListing:
        """What HDFS has; YARN does not tell whether that is all."""
        now = time.monotonic()
        self._ended_at = self._ended_at or now
        files = self._from_hdfs(user, done=True)
        newest = max((file.modified for file in files), default=0.0)
        late = now - self._ended_at > COLLECT_TIMEOUT_S
        done = late or (bool(files) and SystemClock().now_ms() / 1000 - newest > SETTLED_S)
        if done:
            self._explain("SUCCEEDED", files)
        return LogListing(files, ended=done, settling=not done)

    def _has_run(self) -> bool:
        """Whether an ApplicationMaster has ever been given a place."""
        attempts = self._resource_manager.attempts(self._application_id)
        return any(":" in str(attempt.get("nodeHttpAddress")) for attempt in attempts)

    def _from_hdfs(self, user: str, done: bool) -> list[LogFile]:
        self._collected = self._collected or AggregatedLogs(
            self._hadoop, self._application_id, user
        )
        if self._by_command is not None:
            return self._by_command
        try:
            files = self._collected.files()
        except UnknownFormatError as error:
            if not done:
                return []
            self._by_command = self._ask_command(user, error)
            return self._by_command
        self._names.see(file.container for file in files)
        found = []
        for file in files:
            process = self._names.process(file.container, file.node)
            if self._wanted(process):
                found.append(
                    LogFile(process, file.name, file.size, file.modified, None, True, file.read)
                )
        return found

    def _ask_command(self, user: str, error: UnknownFormatError) -> list[LogFile]:
        logs = logs_by_command(self._application_id, user, error)
        return [file for file in logs if self._wanted(file.process)]

    def _forgotten(self) -> LogListing:
        """The ResourceManager knows nothing of it; its logs may be on HDFS all the same."""
        files = self._from_hdfs(self._hadoop.user, done=True)
        if not files:
            raise ClusterError(
                f"YARN knows no {self._application_id}",
                detail=f"asked: {self._resource_manager.url}; it forgets those that ended long "
                f"ago, and no logs of {self._hadoop.user}'s are kept of it on HDFS",
                hint="`yarn application -list -appStates ALL` shows those that it knows",
            )
        return LogListing(files, ended=True)

    def _explain(self, status: str, files: list[LogFile]) -> None:
        """Say what is missing and why."""
        if status == "DISABLED":
            self._report(
                "YARN does not collect logs here (yarn.log-aggregation-enable): what stands on the "
                "nodes is shown as far as they still give it"
            )
        elif status not in _COLLECTED:
            self._report(f"not all nodes have collected their logs yet ({status or 'unknown'})")
        elif status != "SUCCEEDED":
            self._report(f"YARN could not collect all logs ({status})")
        if not files and self._collected is not None and not self._collected.files():
            where = " or ".join(self._collected.directories)
            raise ClusterError(
                f"there are no logs of {self._application_id} any more",
                detail=f"YARN says of their collection: {status or 'nothing'}; "
                f"nothing is in {where}",
                hint="yarn.log-aggregation.retain-seconds says how long they are kept",
            )

    # ------------------------------------------------------------------------------------ helpers

    def _node(self, address: str) -> NodeManager:
        if address not in self._nodes:
            self._nodes[address] = NodeManager(self._hadoop.yarn_url(address), self._hadoop.user)
        return self._nodes[address]

    def _report(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            self._report_to(text)


def _is_hidden(app: Mapping[str, Any]) -> bool:
    """Whether YARN tells this user next to nothing of an application.

    So it is with applications of others; and with one's own where its web pages are open to all
    and ask for no Kerberos, but `yarn.acl.enable` is on.
    """
    return not int(app.get("startedTime") or 0)


def _read(node: NodeManager, container: str, remote: RemoteFile, offset: int) -> Iterator[bytes]:
    try:
        yield from node.read(container, remote.name, offset, remote.size)
    except ContainerUnknownError:
        return  # the node has just deleted the container: its logs are read from HDFS next
