"""Client for the YARN ResourceManager's REST API, which avoids starting a JVM."""

from __future__ import annotations

import html
import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    FlowyarnError,
)
from flowyarn.hadoop.security.gssapi import GssError
from flowyarn.hadoop.security.identity import IMPERSONATION_DENIED, impersonation_error
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.security.tokens import RESOURCE_MANAGER_KIND, TOKEN_HEADER, Credentials, Token
from flowyarn.hadoop.web_client import HadoopWebClient
from flowyarn.system.standard_streams import print_to_stderr

#: Timeout of one request, in seconds.
TIMEOUT_S = 10.0
#: How long to wait for an active ResourceManager, in seconds. ZooKeeper detects a failed
#: ResourceManager after 10 s, and its successor must then load all applications.
FAILOVER_TIMEOUT_S = 60.0
_FAILOVER_PAUSE_S = 0.5
#: Timeout of the `yarn` command that kills an application, in seconds.
KILL_TIMEOUT_S = 60.0

ENDED = ("FINISHED", "FAILED", "KILLED")

#: The lengthy process tree dump that YARN appends when it kills a container for its memory usage.
_PROCESS_TREE = re.compile(r"Dump of the process-tree for .*\n(\t\|- .*\n?)*")
_DIAGNOSTICS_CELL = re.compile(r"Diagnostics Info:.*?<td>(.*?)</td>", re.DOTALL)


@dataclass(frozen=True)
class ApplicationReport:
    """The status of an application, as reported by YARN.

    Attributes:
        state: NEW, NEW_SAVING, SUBMITTED, ACCEPTED, RUNNING, FINISHED, FAILED or KILLED.
        final_status: UNDEFINED, SUCCEEDED, FAILED or KILLED.
        diagnostics: The reason why the application is waiting or has ended.
        tracking_url: The URL of the web UI at YARN's web proxy, or "". An unmanaged application
            can register any URL, so its URL is omitted.
        logs: The URL of the ApplicationMaster's container log, or "".
        host: The "host:port" of the ApplicationMaster's node, or "".
        memory_mib: The total memory of the running containers.
        started_ms, finished_ms: Epoch timestamps, or 0 if not yet started or finished.
    """

    application_id: str
    name: str
    user: str
    queue: str
    state: str
    final_status: str
    diagnostics: str
    tracking_url: str
    logs: str
    host: str
    memory_mib: int
    containers: int
    started_ms: int
    finished_ms: int

    @property
    def ended(self) -> bool:
        """Whether the application is in a terminal state."""
        return self.state in ENDED


@dataclass(frozen=True)
class Queue:
    """A leaf queue with its usage and limits.

    Attributes:
        used_mib, free_mib: The memory in use, and the memory that the queue could still get now.
        limit_mib: The queue's maximum memory on this cluster, or 0 if unknown.
        capacity, max_capacity: The queue's normal and maximum share of the cluster, in percent.
        container_mib_max, container_vcores_max: The maximum container size, or 0 if unknown.
    """

    name: str
    path: str
    state: str
    used_mib: int
    free_mib: int
    used_vcores: int
    applications: int
    capacity: float
    max_capacity: float
    limit_mib: int = 0
    container_mib_max: int = 0
    container_vcores_max: int = 0


@dataclass(frozen=True)
class Node:
    """A NodeManager."""

    host: str
    web_address: str
    state: str
    free_mib: int
    used_mib: int
    free_vcores: int
    used_vcores: int
    containers: int


class ResourceManager:
    """A client for a cluster's active ResourceManager. Requests wait during a failover.

    Args:
        hadoop: The Hadoop configuration, which provides the addresses and the user name.
        sleep: Waits for a number of seconds during a failover.
        clock: Returns a monotonic time in seconds.
    """

    def __init__(
        self,
        hadoop: HadoopConfiguration,
        *,
        sleep: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._hadoop = hadoop
        self._sleep = sleep
        self._clock = clock
        self._urls = hadoop.resource_manager_urls
        token = Credentials(hadoop.tokens).of_kind(RESOURCE_MANAGER_KIND)
        self._headers = {TOKEN_HEADER: token.url_string} if token else {}

    @property
    def url(self) -> str:
        """The URL of the ResourceManager that responded most recently."""
        return self._urls[0]

    def application(self, application_id: str) -> ApplicationReport | None:
        """Return an application's report, or None if the ResourceManager has no record of it.

        Raises:
            ClusterUnreachableError: If no ResourceManager responds.
        """
        response = self.get(f"/apps/{quote(application_id)}", missing=True)
        return None if response is None else _report(response["app"])

    def has_ended(self, application_id: str) -> bool:
        """Return whether an application has ended or YARN no longer has a record of it."""
        report = self.application(application_id)
        return report is None or report.ended

    def applications(
        self, *, states: Sequence[str] = (), user: str | None = None, tag: str | None = None
    ) -> list[ApplicationReport]:
        """Return the applications, optionally filtered by state, user and tag."""
        query = {"states": ",".join(states)} if states else {}
        if user:
            query["user"] = user
        if tag:
            query["applicationTags"] = tag
        response = self.get(f"/apps?{urlencode(query)}")
        return [_report(app) for app in (response.get("apps") or {}).get("app") or ()]

    def attempts(self, application_id: str) -> list[dict[str, Any]]:
        """Return an application's attempts as YARN's `appAttempt` objects."""
        response = self.get(f"/apps/{quote(application_id)}/appattempts", missing=True) or {}
        return list((response.get("appAttempts") or {}).get("appAttempt") or ())

    def attempt_diagnostics(self, application_id: str, number: int) -> str:
        """Return the diagnostics of an application attempt, or "" if they are unavailable.

        YARN's REST API omits them, so they are read from the ResourceManager's web UI.
        """
        attempt_id = f"{application_id.replace('application', 'appattempt')}_{number:06d}"
        url = f"{self.url}/cluster/appattempt/{attempt_id}?{self._user_query}"
        try:
            with _CLIENT.request("GET", url, TIMEOUT_S, headers=self._headers) as response:
                cell = _DIAGNOSTICS_CELL.search(response.read().decode(errors="replace"))
        except (GssError, OSError):
            return ""
        text = re.sub(r"<[^>]*>", "", cell[1]) if cell else ""
        return "\n".join(filter(None, map(str.strip, html.unescape(text).splitlines())))

    def containers(self, application_id: str) -> list[dict[str, Any]]:
        """Return the containers of all attempts of an application as YARN's `container` objects."""
        containers: list[dict[str, Any]] = []
        for attempt in self.attempts(application_id):
            path = (
                f"/apps/{quote(application_id)}/appattempts/"
                f"{quote(str(attempt['appAttemptId']))}/containers"
            )
            response = self.get(path, missing=True) or {}
            containers += response.get("container") or ()
        return containers

    def metrics(self) -> dict[str, Any]:
        """Return the cluster-wide totals as YARN's `clusterMetrics` object."""
        metrics: dict[str, Any] = self.get("/metrics")["clusterMetrics"]
        return metrics

    def nodes(self) -> list[Node]:
        """Return all NodeManagers."""
        nodes = (self.get("/nodes").get("nodes") or {}).get("node") or ()
        return [_node(node) for node in nodes]

    def running_nodes(self) -> list[Node]:
        """Return the running NodeManagers, waiting until there is at least one.

        Right after a failover the list is empty, until the NodeManagers register again a few
        seconds later.

        Raises:
            ClusterError: If no NodeManager is running after `FAILOVER_TIMEOUT_S`.
        """
        waited_s = 0.0
        while not (running := [node for node in self.nodes() if node.state == "RUNNING"]):
            if waited_s >= FAILOVER_TIMEOUT_S:
                raise ClusterError(
                    "no YARN NodeManager is running",
                    hint="`yarn node -list -all` shows their states",
                )
            if not waited_s:
                print_to_stderr("no YARN NodeManager is running; waiting for one to register")
            self._sleep(_FAILOVER_PAUSE_S)
            waited_s += _FAILOVER_PAUSE_S
        return running

    def queues(self) -> list[Queue]:
        """Return the leaf queues that the scheduler reports."""
        info = self.get("/scheduler")["scheduler"]["schedulerInfo"]
        metrics = self.metrics()
        total, free = int(metrics["totalMB"]), int(metrics["availableMB"])
        return [_queue(leaf, total, free) for leaf in _leaves(info)]

    def queue_names(self) -> tuple[str, ...]:
        """Return the names of the leaf queues."""
        return tuple([queue.name for queue in self.queues()])

    def queue(self, name: str) -> Queue | None:
        """Return the leaf queue with this name or path, or None if it does not exist."""
        relative_name = name.removeprefix("root.")
        for queue in self.queues():
            if relative_name in (queue.name, queue.path.removeprefix("root.")):
                return queue
        return None

    def setting(self, key: str) -> str | None:
        """Return a value from the ResourceManager's configuration, or None if unavailable."""
        try:
            url = f"{self.url}/conf?{urlencode({'format': 'json', 'name': key})}"
            return str(_send_request(url, False, "GET", None, self._headers)["property"]["value"])
        except (_NotActiveError, ClusterError, KeyError, TypeError, ValueError):
            return None

    # -------------------------------------------------------------------- submitting applications

    def authenticates_user(self) -> bool:
        """Return whether REST requests are authenticated as this user (never on Hadoop 2)."""
        try:
            response = self._request(f"/userinfo?{self._user_query}", missing=True)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            return False
        return bool(response and response.get("requestedUser") == self._hadoop.user)

    def new_application(self) -> str:
        """Return a newly allocated application ID."""
        response = self._request(f"/apps/new-application?{self._user_query}", method="POST")
        return str(response["application-id"])

    def delegation_token(self, renewer: str) -> Token:
        """Fetch a ResourceManager delegation token for this user's containers.

        Requires a Kerberos ticket.
        """
        body = json.dumps({"renewer": renewer}).encode()
        response = self._request("/delegation-token", method="POST", body=body)
        return Token.from_url_string(str(response["token"]))

    def submit(self, context: Mapping[str, Any]) -> None:
        """Submit an application. Submitting the same application again is not an error.

        Args:
            context: The submission context in the format of YARN's Cluster Applications API.
        """
        self._request(f"/apps?{self._user_query}", method="POST", body=json.dumps(context).encode())

    def kill(self, application_id: str) -> None:
        """Kill an application. It is not an error if the application has already ended.

        Uses the REST API if YARN permits this user to, and the `yarn` command otherwise.

        Raises:
            ClusterError: If the application cannot be killed.
        """
        try:
            self._put_killed(application_id)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            # YARN accepts a kill request over REST only if web authentication is enabled, so fall
            # back to the `yarn` command.
            _kill_by_command(application_id)

    def _put_killed(self, application_id: str) -> None:
        body = json.dumps({"state": "KILLED"}).encode()
        self._request(
            f"/apps/{quote(application_id)}/state?{self._user_query}", method="PUT", body=body
        )

    @property
    def _user_query(self) -> str:
        """The query parameter that identifies the user under simple authentication."""
        return urlencode({"user.name": self._hadoop.user})

    # ------------------------------------------------------------------------------------ requests

    def get(self, path: str, *, missing: bool = False) -> Any:
        """Send a GET request and return the parsed JSON response.

        Args:
            path: The path below /ws/v1/cluster, with a leading slash.
            missing: Whether to return None instead of raising if the resource does not exist.

        Raises:
            ClusterUnreachableError: If no active ResourceManager responds.
            ClusterError: If the ResourceManager rejects the request.
        """
        return self._request(path, missing=missing)

    def _request(
        self, path: str, *, missing: bool = False, method: str = "GET", body: bytes | None = None
    ) -> Any:
        if query := urlencode(self._hadoop.impersonation):
            path += f"{'&' if '?' in path else '?'}{query}"
        deadline_s = self._clock() + FAILOVER_TIMEOUT_S
        has_waited = False
        while True:
            problems = []
            for url in list(self._urls):
                try:
                    response = _send_request(
                        f"{url}/ws/v1/cluster{path}", missing, method, body, self._headers
                    )
                except _NotActiveError as error:
                    problems.append(f"{url}: {error}")
                    continue
                self._urls.remove(url)
                self._urls.insert(0, url)
                return response
            # Retry only if there is a standby ResourceManager that can take over. Without high
            # availability, no response means that the ResourceManager is down or its address is
            # wrong.
            if len(self._urls) == 1 or self._clock() >= deadline_s:
                raise self._unreachable(problems)
            if not has_waited:
                print_to_stderr("no YARN ResourceManager is active; waiting for one to take over")
            self._sleep(_FAILOVER_PAUSE_S)
            has_waited = True

    def _unreachable(self, problems: Sequence[str]) -> ClusterUnreachableError:
        several = len(self._urls) > 1
        return ClusterUnreachableError(
            f"no YARN ResourceManager became active within {FAILOVER_TIMEOUT_S:.0f} s"
            if several
            else "cannot reach the YARN ResourceManager",
            detail="\n".join(problems),
            hint=f"yarn-site.xml in {self._hadoop.directory} specifies where "
            f"{'they are' if several else 'it is'}",
        )


class _NotActiveError(Exception):
    """The ResourceManager is unreachable or in standby."""


#: All requests share one client, because its cookies avoid repeated Kerberos authentication.
_CLIENT = HadoopWebClient(headers={"Accept": "application/json"}, retries=True)


def queue_error(name: str, diagnostics: str, queue_names: Sequence[str]) -> ClusterError:
    """Return the error for an application that YARN has not admitted to a queue."""
    if "unknown queue" in diagnostics:
        return ClusterError(
            f"YARN queue {name} does not exist",
            detail=f"available queues: {', '.join(queue_names)}\n{diagnostics}",
            hint="specify a queue with -qu",
        )
    return ClusterError(
        f"YARN rejected the application for queue {name}",
        detail=diagnostics,
        hint="`yarn-session -q` shows the queues, and -qu selects one",
    )


def daemon_settings(url: str) -> dict[str, str]:
    """Return the configuration of the Hadoop daemon at `url`, or {} if it is unavailable."""
    try:
        properties = _send_request(f"{url}/conf?format=json", False, "GET", None)["properties"]
        return {entry["key"]: str(entry["value"]) for entry in properties}
    except (_NotActiveError, FlowyarnError, KeyError, TypeError, ValueError):
        return {}


def _send_request(
    url: str, missing: bool, method: str, body: bytes | None, headers: Mapping[str, str] = {}
) -> Any:
    """Send a request to one ResourceManager and return the parsed JSON response.

    Raises:
        _NotActiveError: If the caller should try another ResourceManager.
        ClusterError: If the ResourceManager rejects the request.
    """
    try:
        with _CLIENT.request(method, url, TIMEOUT_S, body, headers=headers) as response:
            content = response.read()
    except GssError as error:
        raise to_authentication_error(error) from error
    except OSError as error:
        raise _NotActiveError(error.strerror or str(error)) from error
    status = response.status
    if status == HTTPStatus.ACCEPTED or (status == HTTPStatus.NOT_FOUND and missing):
        return None
    if status < HTTPStatus.MULTIPLE_CHOICES:
        if not response.headers.get("Content-Type", "").lower().startswith("application/json"):
            # A ResourceManager in standby responds with an HTML page.
            raise _NotActiveError("not the active ResourceManager")
        return json.loads(content) if content else None
    name, message = _remote_exception(content)
    # A redirect that cannot be followed or a 503 without a message indicates a ResourceManager that
    # is in standby or in transition.
    if status == HTTPStatus.TEMPORARY_REDIRECT or (
        status == HTTPStatus.SERVICE_UNAVAILABLE and not message
    ):
        raise _NotActiveError(f"{name or 'not the active ResourceManager'} (HTTP status {status})")
    raise _rejection_error(status, f"{url}: {message or name or response.reason}")


def _remote_exception(content: bytes) -> tuple[str, str]:
    """Return the class name and the message of YARN's exception, each "" if it is missing."""
    try:
        exception = json.loads(content)["RemoteException"]
        return str(exception.get("exception") or ""), str(exception.get("message") or "")
    except (ValueError, KeyError, TypeError, AttributeError):
        return "", ""  # the web server itself generated the error


def _rejection_error(status: int, detail: str) -> ClusterError:
    if IMPERSONATION_DENIED.search(detail):
        return impersonation_error("YARN", detail)
    if status == HTTPStatus.UNAUTHORIZED:
        return AuthenticationError(
            "authentication with YARN's web interface failed",
            detail=detail,
            hint="the web interface must use Kerberos or no authentication; gateways are not "
            "supported",
        )
    return ClusterError(f"YARN rejected a request (HTTP status {status})", detail=detail)


def _kill_by_command(application_id: str) -> None:
    command = ["yarn", "application", "-kill", application_id]
    try:
        process = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=KILL_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ClusterError(f"{application_id} cannot be killed", detail=str(error)) from error
    if process.returncode:
        last = process.stderr.strip().splitlines()[-1:] or ["the command printed no error message"]
        raise ClusterError(f"{application_id} cannot be killed", detail=last[0])


def _report(app: Mapping[str, Any]) -> ApplicationReport:
    is_unmanaged = str(app.get("unmanagedApplication")).lower() == "true"
    return ApplicationReport(
        application_id=str(app["id"]),
        name=str(app.get("name", "")),
        user=str(app.get("user", "")),
        queue=str(app.get("queue", "")).removeprefix("root."),
        state=str(app["state"]),
        final_status=str(app.get("finalStatus", "UNDEFINED")),
        diagnostics=_PROCESS_TREE.sub("", str(app.get("diagnostics") or "")).strip(),
        tracking_url="" if is_unmanaged else str(app.get("trackingUrl") or ""),
        logs=str(app.get("amContainerLogs") or ""),
        host=str(app.get("amHostHttpAddress") or ""),
        memory_mib=max(0, int(app.get("allocatedMB", 0))),
        containers=max(0, int(app.get("runningContainers", 0))),
        started_ms=int(app.get("startedTime", 0)),
        finished_ms=int(app.get("finishedTime", 0)),
    )


def _node(info: Mapping[str, Any]) -> Node:
    return Node(
        host=str(info["nodeHostName"]),
        web_address=str(info.get("nodeHTTPAddress", "")),
        state=str(info["state"]),
        free_mib=int(info.get("availMemoryMB", 0)),
        used_mib=int(info.get("usedMemoryMB", 0)),
        free_vcores=int(info.get("availableVirtualCores", 0)),
        used_vcores=int(info.get("usedVirtualCores", 0)),
        containers=int(info.get("numContainers", 0)),
    )


def _leaves(info: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield the leaf queues of a capacity scheduler or fair scheduler."""
    if info.get("type") == "fairScheduler":
        info = info.get("rootQueue") or {}
    below = info.get("queues") or info.get("childQueues")
    children = (below or {}).get("queue") if isinstance(below, Mapping) else below
    if not children:
        yield info
        return
    for child in children:
        yield from _leaves(child)


def _queue(info: Mapping[str, Any], total_mib: int, free_mib: int) -> Queue:
    name = str(info.get("queueName", "default"))
    used = info.get("resourcesUsed") or info.get("usedResources") or {}
    used_mib = int(used.get("memory", 0))
    capacity = float(info.get("absoluteCapacity", 100.0))
    max_capacity = float(info.get("absoluteMaxCapacity", 100.0))
    limit_mib = int(total_mib * max_capacity / 100)
    if isinstance(info.get("maxResources"), Mapping):  # reported by the fair scheduler
        limit_mib = min(total_mib, int(info["maxResources"].get("memory", total_mib)))
    largest = info.get("maximumAllocation") or info.get("maxContainerAllocation") or {}
    return Queue(
        name=name.rpartition(".")[2],
        path=str(info.get("queuePath", name)),
        state=str(info.get("state", "RUNNING")),
        used_mib=used_mib,
        free_mib=max(0, min(limit_mib - used_mib, free_mib)),
        used_vcores=int(used.get("vCores", 0)),
        applications=int(info.get("numApplications", info.get("numActiveApps", 0))),
        capacity=capacity,
        max_capacity=max_capacity,
        limit_mib=limit_mib,
        container_mib_max=int(largest.get("memory", 0)),
        container_vcores_max=int(largest.get("vCores", 0)),
    )
