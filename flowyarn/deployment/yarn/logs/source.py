"""The log source for a YARN application, which reads from the nodes or from HDFS.

While the application runs, its logs are stored on the nodes. After it ends, the nodes upload the
logs to HDFS and delete them locally. A file has the same bytes in both places, so a reader that
follows it can continue at the same offset.

If this machine cannot connect to the nodes, the JobManager serves the running processes' logs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final
from urllib.parse import urlsplit

from flowyarn.client.logs.rest_source import RestLogs
from flowyarn.client.logs.source import LogFile, LogListing, LogProcess
from flowyarn.client.rest_client import RestClient
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.aggregated import (
    AggregatedFile,
    AggregatedLogs,
    UnknownFormatError,
)
from flowyarn.deployment.yarn.logs.containers import Container, ContainerNames, Containers
from flowyarn.deployment.yarn.logs.node_manager import (
    TIMEOUT_S,
    ContainerUnknownError,
    NodeManager,
    RemoteFile,
)
from flowyarn.deployment.yarn.logs.yarn_command import logs_by_command
from flowyarn.deployment.yarn.resource_manager import ENDED, ResourceManager
from flowyarn.deployment.yarn.web_proxy import (
    ProxiedRestClient,
    WebProxy,
    connection_failure,
    name_hint,
)
from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn.hadoop.container_failures import job_manager_failure
from flowyarn.system.clock import SystemClock

#: The time in seconds that nodes may take to aggregate the logs after the application ends.
COLLECT_TIMEOUT_S: Final = 60.0
#: The time in seconds that a container may keep running after the ResourceManager has stopped it.
STOP_TIMEOUT_S: Final = 5.0
#: If YARN hides an application's details from this user, log aggregation is assumed to be complete
#: once the newest log file on HDFS is this old, in seconds.
SETTLED_S: Final = 10.0
#: The final states of log aggregation, after which no more logs are uploaded.
_COLLECTED: Final = ("SUCCEEDED", "FAILED", "TIME_OUT", "DISABLED")
_WAITING: Final = ("NEW", "NEW_SAVING", "SUBMITTED", "ACCEPTED")
_CONCURRENT_REQUESTS: Final = 8

#: A predicate that selects the processes whose logs are read.
ProcessFilter = Callable[[LogProcess], bool]


class YarnLogs:
    """A `LogSource` for the containers of a YARN application.

    Args:
        hadoop: The cluster's configuration.
        application_id: The YARN application ID.
        report: A callback for messages that explain missing logs. Each message is reported once.
        process_filter: A predicate that selects the containers.
        rest: A function that returns a REST client for the application's JobManager. It is used if
            YARN hides the application's details, or if the nodes are unreachable.
    """

    def __init__(
        self,
        hadoop: HadoopConfiguration,
        application_id: str,
        report: Callable[[str], None],
        process_filter: ProcessFilter = lambda _: True,
        rest: Callable[[], RestClient] | None = None,
    ) -> None:
        self._hadoop = hadoop
        self._rest = rest
        self._rest_logs: RestLogs | None = None
        self._uses_job_manager = False
        #: Whether any node has listed a file. Until then, an unavailable node is an error.
        self._has_listed = False
        self._node_error: ClusterError | None = None
        self._application_id = application_id
        self._report_to = report
        self._process_filter = process_filter
        self._resource_manager = ResourceManager(hadoop)
        self._nodes: dict[str, NodeManager] = {}
        self._names = ContainerNames()
        self._containers = Containers(
            self._resource_manager, self._node, application_id, self._names, self._report
        )
        self._collected: AggregatedLogs | None = None
        self._stopped_at: dict[str, float] = {}
        #: The log files of finished containers, by container ID. These files no longer change.
        self._final: dict[str, list[LogFile]] = {}
        self._ended_at: float | None = None
        #: The aggregated log files of all containers, including those that the filter excludes.
        self._aggregated: list[LogFile] = []
        self._has_run_command = False
        self._reported: set[str] = set()

    def poll(self) -> LogListing:
        """Return the log files that are currently available.

        Raises:
            ClusterError: If the application does not exist, or its logs were deleted or cannot be
                read.
        """
        app = self._application()
        if app is None:
            return self._list_unknown_application()
        state = str(app["state"])
        if state in ENDED and self._uses_job_manager:
            self._report(f"{self._application_id} has ended; `flow logs` shows its last lines")
            return LogListing((), ended=True)
        if state in ENDED and _is_hidden(app):
            return self._list_finished_hidden(str(app["user"]))
        if state in ENDED:
            return self._list_finished(app)
        if state in _WAITING:
            self._report(f"{self._application_id} is waiting to start")
            return LogListing((), ended=False)
        if self._rest is not None and (self._uses_job_manager or _is_hidden(app)):
            return self._from_job_manager(self._rest)
        self._containers.ask_resource_manager()
        if not self._has_listed and (nodes := self._unreachable_nodes()):
            return self._without_nodes(nodes)
        self._containers.ask_nodes()
        self._node_error = None
        files = self._on_nodes()
        self._has_listed = self._has_listed or bool(files)
        if not self._has_listed and self._node_error is not None:
            raise self._node_error
        return LogListing(files, ended=False)

    def processes(self) -> list[LogProcess]:
        """Return the containers discovered so far, including those that the filter excludes."""
        processes = {
            container.process.id: container.process for container in self._containers.discovered
        }
        for file in self._aggregated:
            processes.setdefault(file.process.id, file.process)
        return list(processes.values())

    def _application(self) -> dict[str, Any] | None:
        path = f"/apps/{self._application_id}"
        response: dict[str, Any] | None = self._resource_manager.get(path, missing=True)
        return None if response is None else response["app"]

    # ------------------------------------------------------------------------- running application

    def _unreachable_nodes(self) -> Mapping[str, OSError | None]:
        """Return the errors by URL if none of the application's nodes accepts a connection."""
        containers = reversed(self._containers.discovered)
        return self._all_unreachable(container.node for container in containers)

    def _all_unreachable(self, addresses: Iterable[str]) -> Mapping[str, OSError | None]:
        """Test the first few nodes, and return the errors by URL if none accepts a connection."""
        urls = [*dict.fromkeys(map(self._hadoop.yarn_url, addresses))][:_CONCURRENT_REQUESTS]
        with ThreadPoolExecutor(_CONCURRENT_REQUESTS) as pool:
            failures = dict(zip(urls, pool.map(connection_failure, urls), strict=True))
        return failures if all(failures.values()) else {}

    def _without_nodes(self, failures: Mapping[str, OSError | None]) -> LogListing:
        """List the logs through the JobManager, because the nodes in `failures` are unreachable."""
        problem = _describe_unreachable(failures)
        hint = name_hint(failures) or (
            "open the NodeManagers' web port (yarn.nodemanager.webapp.address) or the "
            "JobManager's REST port (rest.bind-port) for this machine"
        )
        owner_rest = self._rest

        def rest() -> RestClient:
            # Only the owner has the cluster's token, but the proxy may admit other users too.
            with suppress(AuthenticationError):
                if owner_rest is not None:
                    return owner_rest()
            proxy = WebProxy(self._hadoop, self._resource_manager, self._application_id)
            proxy.epoch(TIMEOUT_S)
            return ProxiedRestClient(proxy, [*failures][-1], problem, hint, TIMEOUT_S)

        try:
            listing = self._from_job_manager(rest)
        except ClusterError as error:
            raise ClusterUnreachableError(
                problem,
                detail="\n".join(filter(None, (error.message, error.detail))),
                hint=hint,
            ) from error
        self._rest = rest
        self._report(f"{problem}; showing only the .log and .out files of running processes")
        return listing

    def _from_job_manager(self, rest: Callable[[], RestClient]) -> LogListing:
        logs = self._rest_logs or RestLogs(rest(), self._report, self._process_filter)
        listing = logs.poll()
        self._uses_job_manager = True
        # The application is running, so a JobManager that has ended gets a successor.
        self._rest_logs = None if listing.ended else logs
        return LogListing(listing.files, ended=False)

    def _on_nodes(self) -> list[LogFile]:
        containers = [
            container
            for container in self._containers.discovered
            if self._process_filter(container.process)
        ]
        with ThreadPoolExecutor(_CONCURRENT_REQUESTS) as pool:
            return [file for files in pool.map(self._container_files, containers) for file in files]

    def _container_files(self, container: Container) -> list[LogFile]:
        final = self._final.get(container.process.id)
        if final is not None:
            return final
        node = self._node(container.node)
        try:
            remote = node.files(container.process.id)
        except ContainerUnknownError:
            return []  # the container has not started yet, or its node has already deleted it
        except ClusterError as error:
            self._node_error = error
            self._report(f"{error.message}: {error.detail}" if error.detail else error.message)
            return []
        complete = self._is_over(container)
        files = [self._file(container, node, remote_file, complete) for remote_file in remote]
        if complete:
            self._final[container.process.id] = files
        return files

    def _is_over(self, container: Container) -> bool:
        """Return whether the container stopped long enough ago to assume that its logs are
        complete.
        """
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

    # ------------------------------------------------------------------------ finished application

    def _list_finished(self, app: dict[str, Any]) -> LogListing:
        now = time.monotonic()
        self._ended_at = self._ended_at or now
        status = str(app.get("logAggregationStatus") or "")
        done = status in _COLLECTED or now - self._ended_at > COLLECT_TIMEOUT_S
        collected = self._from_hdfs(str(app["user"]), done)
        aggregated_ids = {file.process.id for file in collected}
        if status == "DISABLED":  # the nodes retain the logs for some hours
            self._containers.ask_resource_manager()
            self._check_node_access()
            self._containers.ask_nodes()
        self._node_error = None
        node_files = [] if not self._containers.discovered else self._on_nodes()
        files = [
            *collected,
            *(file for file in node_files if file.process.id not in aggregated_ids),
        ]
        if not files and not self._has_run():
            failure = job_manager_failure(str(app.get("diagnostics") or "").strip())
            raise ClusterError(
                f"{self._application_id} ended before any of its containers ran",
                detail="\n".join(failure.lines) or None,
                hint=failure.remedy or None,
            )
        if done:
            self._explain(status, files)
        return LogListing(files, ended=done, settling=not done)

    def _check_node_access(self) -> None:
        """Raise `ClusterUnreachableError` if a firewall blocks the nodes that retain the logs."""
        if self._has_listed or not self._unreachable_nodes():
            return
        # Only the ApplicationMasters' nodes are known, and they may be down while others have logs.
        nodes = (node for node in self._resource_manager.nodes() if node.state == "RUNNING")
        addresses = (node.web_address for node in nodes if node.web_address)
        if failures := self._all_unreachable(addresses):
            ports = ", ".join(sorted({str(urlsplit(url).port) for url in failures}))
            raise ClusterUnreachableError(
                _describe_unreachable(failures),
                detail="YARN log aggregation is disabled (yarn.log-aggregation-enable), so only "
                f"the nodes have the logs of {self._application_id}",
                hint=name_hint(failures)
                or f"open TCP port {ports} (yarn.nodemanager.webapp.address) of all YARN nodes "
                "for this machine, or run `flow logs` on a machine that reaches the nodes",
            )

    def _list_finished_hidden(self, user: str) -> LogListing:
        """List the logs on HDFS when YARN does not report whether aggregation is complete."""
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
        """Return whether an ApplicationMaster was ever placed on a node."""
        attempts = self._resource_manager.attempts(self._application_id)
        return any(":" in str(attempt.get("nodeHttpAddress")) for attempt in attempts)

    def _from_hdfs(self, user: str, done: bool) -> list[LogFile]:
        self._collected = self._collected or AggregatedLogs(
            self._hadoop, self._application_id, user
        )
        if not self._has_run_command:
            try:
                self._aggregated = self._log_files(self._collected.files())
            except UnknownFormatError as error:
                if done:
                    self._aggregated = logs_by_command(self._application_id, user, error)
                    self._has_run_command = True
        return [file for file in self._aggregated if self._process_filter(file.process)]

    def _log_files(self, files: list[AggregatedFile]) -> list[LogFile]:
        self._names.register(file.container for file in files)
        return [
            LogFile(
                self._names.process(file.container, file.node),
                file.name,
                file.size,
                file.modified,
                None,
                True,
                file.read,
            )
            for file in files
        ]

    def _list_unknown_application(self) -> LogListing:
        """List the logs that may remain on HDFS for an application unknown to the
        ResourceManager.
        """
        files = self._from_hdfs(self._hadoop.user, done=True)
        if not files:
            raise ClusterError(
                f"YARN has no record of {self._application_id}",
                detail=f"queried {self._resource_manager.url}, which does not retain old "
                "applications; HDFS has no logs of this application for user "
                f"{self._hadoop.user}",
                hint="list the known applications with `yarn application -list -appStates ALL`",
            )
        return LogListing(files, ended=True)

    def _explain(self, status: str, files: list[LogFile]) -> None:
        """Report why logs are missing, and raise `ClusterError` if there are none."""
        if status == "DISABLED":
            self._report(
                "YARN log aggregation is disabled (yarn.log-aggregation-enable); showing only "
                "the logs that are still available on the nodes"
            )
        elif status not in _COLLECTED:
            self._report(f"some nodes have not aggregated their logs yet ({status or 'unknown'})")
        elif status != "SUCCEEDED":
            self._report(f"YARN could not aggregate all logs ({status})")
        if not files and self._collected is not None and not self._aggregated:
            if status == "DISABLED":
                if self._node_error is not None:
                    raise self._node_error  # the node may still have the logs
                if not all(map(self._process_filter, self.processes())):
                    return  # the other containers may still have logs
                raise ClusterError(
                    f"the logs of {self._application_id} are no longer available",
                    detail="log aggregation is disabled, and no running node has the logs",
                    hint="yarn.nodemanager.log.retain-seconds sets how long nodes retain logs",
                )
            where = " or ".join(self._collected.directories)
            raise ClusterError(
                f"the logs of {self._application_id} are no longer available",
                detail=f"log aggregation status: {status or 'unknown'}; no logs found in {where}",
                hint="yarn.log-aggregation.retain-seconds sets how long logs are retained",
            )

    # ------------------------------------------------------------------------------------ helpers

    def _node(self, address: str) -> NodeManager:
        if address not in self._nodes:
            self._nodes[address] = NodeManager(self._hadoop.yarn_url(address), self._hadoop.user)
        return self._nodes[address]

    def _report(self, text: str) -> None:
        if text not in self._reported:
            self._reported.add(text)
            self._report_to(text)


def _describe_unreachable(urls: Iterable[str]) -> str:
    addresses = ", ".join(sorted(urlsplit(url).netloc for url in urls))
    return f"cannot connect to the NodeManagers at {addresses}"


def _is_hidden(app: Mapping[str, Any]) -> bool:
    """Return whether YARN hides the application's details from this user.

    If `yarn.acl.enable` is on, YARN hides the details from users who may not view the application.
    Unless YARN's web UI requires Kerberos authentication, this affects the application's owner too.
    """
    return not int(app.get("startedTime") or 0)


def _read(node: NodeManager, container: str, remote: RemoteFile, offset: int) -> Iterator[bytes]:
    try:
        yield from node.read(container, remote.name, offset, remote.size)
    except ContainerUnknownError:
        return  # the node has just deleted the container, so its logs are read from HDFS next
