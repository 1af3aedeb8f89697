"""The ResourceManager, asked over its REST API: no JVM, and an answer in milliseconds."""

from __future__ import annotations

import json
import re
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn.hadoop.security.gssapi import GssError
from flowyarn.hadoop.security.kerberos import cluster_opener, refused
from flowyarn.hadoop.security.tokens import Token
from flowyarn.system.standard_streams import say

#: How long one answer may take (s).
TIMEOUT_S = 10.0
#: How long it may take until one of two ResourceManagers is active (s). ZooKeeper notices the death
#: of the other one after 10 s, and the new one has to read all applications.
FAILOVER_TIMEOUT_S = 60.0
_FAILOVER_PAUSE_S = 0.5
#: How long the `yarn` command may take to kill an application (s).
KILL_TIMEOUT_S = 60.0

ENDED = ("FINISHED", "FAILED", "KILLED")

#: The text that YARN adds when it has killed a container for its memory: a screen of command lines.
_PROCESS_TREE = re.compile(r"Dump of the process-tree for .*\n(\t\|- .*\n?)*")


@dataclass(frozen=True)
class ApplicationReport:
    """What YARN knows of an application.

    Attributes:
        state: NEW, NEW_SAVING, SUBMITTED, ACCEPTED, RUNNING, FINISHED, FAILED or KILLED.
        final_status: UNDEFINED, SUCCEEDED, FAILED or KILLED.
        diagnostics: why it waits, or how it ended.
        logs: the URL of the log of the ApplicationMaster's container, or "".
        host: "host:port" of the node of the ApplicationMaster, or "".
        memory_mib: of its running containers together.
        started_ms, finished_ms: since 1970; 0 where it has not.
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
        """Whether it is over."""
        return self.state in ENDED


@dataclass(frozen=True)
class Queue:
    """A leaf queue and what it has.

    Attributes:
        used_mib, free_mib: memory; free is what it could still get on this cluster now.
        limit_mib: the most memory it ever gets on this cluster; 0 where that is not known.
        capacity: its share of the cluster in percent, and the most it may take.
        container_mib_max, container_vcores_max: the largest container; 0 where that is not known.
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
    """Asks the active ResourceManager of a cluster; while none is, waits for one.

    Args:
        hadoop: where it is, and who asks.
    """

    def __init__(
        self, hadoop: HadoopConfiguration, *, sleep: Callable[[float], None] = time.sleep
    ) -> None:
        self._hadoop = hadoop
        self._sleep = sleep
        self._urls = hadoop.resource_manager_urls

    @property
    def url(self) -> str:
        """The web address of the ResourceManager that answered last."""
        return self._urls[0]

    def application(self, application_id: str) -> ApplicationReport | None:
        """An application; None where the ResourceManager does not know it (any more).

        Raises:
            ClusterUnreachableError: no ResourceManager answers.
        """
        answer = self.get(f"/apps/{quote(application_id)}", missing=True)
        return None if answer is None else _report(answer["app"])

    def has_ended(self, application_id: str) -> bool:
        """Return whether an application has ended, or is so old that YARN has forgotten it."""
        report = self.application(application_id)
        return report is None or report.ended

    def applications(
        self, *, states: Sequence[str] = (), user: str | None = None, tag: str | None = None
    ) -> list[ApplicationReport]:
        """All applications that it knows, of these states and this user."""
        query = {"states": ",".join(states)} if states else {}
        if user:
            query["user"] = user
        if tag:
            query["applicationTags"] = tag
        answer = self.get(f"/apps?{urlencode(query)}")
        return [_report(one) for one in (answer.get("apps") or {}).get("app") or ()]

    def attempts(self, application_id: str) -> list[dict[str, Any]]:
        """The attempts of an application, as YARN says it (`appAttempt`)."""
        answer = self.get(f"/apps/{quote(application_id)}/appattempts", missing=True) or {}
        return list((answer.get("appAttempts") or {}).get("appAttempt") or ())

    def containers(self, application_id: str) -> list[dict[str, Any]]:
        """The containers of all attempts of an application, as YARN says it (`container`)."""
        containers: list[dict[str, Any]] = []
        for attempt in self.attempts(application_id):
            path = (
                f"/apps/{quote(application_id)}/appattempts/"
                f"{quote(str(attempt['appAttemptId']))}/containers"
            )
            answer = self.get(path, missing=True) or {}
            containers += answer.get("container") or ()
        return containers

    def metrics(self) -> dict[str, Any]:
        """`clusterMetrics`: what all nodes together have."""
        metrics: dict[str, Any] = self.get("/metrics")["clusterMetrics"]
        return metrics

    def nodes(self) -> list[Node]:
        """All NodeManagers."""
        nodes = (self.get("/nodes").get("nodes") or {}).get("node") or ()
        return [_node(one) for one in nodes]

    def running_nodes(self) -> list[Node]:
        """The NodeManagers that are up; while there is none, the first is waited for.

        A ResourceManager that has just taken over knows none: they register again within seconds.

        Raises:
            ClusterError: none came.
        """
        waited_s = 0.0
        while not (running := [node for node in self.nodes() if node.state == "RUNNING"]):
            if waited_s >= FAILOVER_TIMEOUT_S:
                raise ClusterError(
                    "no NodeManager of YARN is up", hint="`yarn node -list -all` shows their states"
                )
            if not waited_s:
                say("no NodeManager of YARN is up at the moment: waiting for one")
            self._sleep(_FAILOVER_PAUSE_S)
            waited_s += _FAILOVER_PAUSE_S
        return running

    def queues(self) -> list[Queue]:
        """The leaf queues, as far as the scheduler tells."""
        info = self.get("/scheduler")["scheduler"]["schedulerInfo"]
        metrics = self.metrics()
        total, free = int(metrics["totalMB"]), int(metrics["availableMB"])
        return [_queue(leaf, total, free) for leaf in _leaves(info)]

    def queue(self, name: str) -> Queue | None:
        """A leaf queue by its name or path; None where there is none."""
        wanted = name.removeprefix("root.")
        for queue in self.queues():
            if wanted in (queue.name, queue.path.removeprefix("root.")):
                return queue
        return None

    def setting(self, key: str) -> str | None:
        """A key of its own configuration; None where it does not tell."""
        try:
            url = f"{self.url}/conf?{urlencode({'format': 'json', 'name': key})}"
            return str(_asked(url, False, "GET", None)["property"]["value"])
        except (_NotActiveError, ClusterError, KeyError, TypeError, ValueError):
            return None

    # -------------------------------------------------------------------- submitting applications

    def believes(self) -> bool:
        """Whether it takes this user for who he is, over REST. (Hadoop 3.3 and later say so.)"""
        try:
            said = self._ask(f"/userinfo?{self._who}", missing=True)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            return False
        return bool(said and said.get("requestedUser") == self._hadoop.user)

    def new_application(self) -> str:
        """The id for an application that is to be submitted."""
        said = self._ask(f"/apps/new-application?{self._who}", method="POST")
        return str(said["application-id"])

    def delegation_token(self, renewer: str) -> Token:
        """A token by which this user's containers can ask it. Needs a Kerberos ticket."""
        body = json.dumps({"renewer": renewer}).encode()
        said = self._ask("/delegation-token", method="POST", body=body)
        return Token.from_url_string(str(said["token"]))

    def submit(self, context: Mapping[str, Any]) -> None:
        """Submit an application; one that it has already is fine.

        Args:
            context: as YARN's Cluster Applications API wants it.
        """
        self._ask(f"/apps?{self._who}", method="POST", body=json.dumps(context).encode())

    def kill(self, application_id: str) -> None:
        """End an application; one that has ended is fine.

        Over REST where YARN lets this user, else by the `yarn` command.

        Raises:
            ClusterError: it cannot be killed.
        """
        try:
            self._put_killed(application_id)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            # YARN accepts this over REST only if web authentication is on. If not, the `yarn`
            # command is used.
            _kill_by_command(application_id)

    def _put_killed(self, application_id: str) -> None:
        body = json.dumps({"state": "KILLED"}).encode()
        self._ask(f"/apps/{quote(application_id)}/state?{self._who}", method="PUT", body=body)

    @property
    def _who(self) -> str:
        """Says who asks, where that is believed."""
        return urlencode({"user.name": self._hadoop.user})

    # ------------------------------------------------------------------------------ the one door

    def get(self, path: str, *, missing: bool = False) -> Any:
        """What stands below /ws/v1/cluster, as JSON.

        Args:
            path: with a slash before it.
            missing: None for what is not there, instead of an error.

        Raises:
            ClusterUnreachableError: no ResourceManager answers.
            ClusterError: it does not want to.
        """
        return self._ask(path, missing=missing)

    def _ask(
        self, path: str, *, missing: bool = False, method: str = "GET", body: bytes | None = None
    ) -> Any:
        waited_s = 0.0
        while True:
            problems = []
            for url in list(self._urls):
                try:
                    answer = _asked(f"{url}/ws/v1/cluster{path}", missing, method, body)
                except _NotActiveError as why:
                    problems.append(f"{url}: {why}")
                    continue
                self._urls.remove(url)
                self._urls.insert(0, url)
                return answer
            # With two ResourceManagers, one will take over. If there is only one, waiting is
            # useless: it is down, or the address is wrong.
            if len(self._urls) == 1 or waited_s >= FAILOVER_TIMEOUT_S:
                raise self._unreachable(problems)
            if not waited_s:
                say("no ResourceManager of YARN is active at the moment: waiting for one")
            self._sleep(_FAILOVER_PAUSE_S)
            waited_s += _FAILOVER_PAUSE_S

    def _unreachable(self, problems: Sequence[str]) -> ClusterUnreachableError:
        several = len(self._urls) > 1
        return ClusterUnreachableError(
            f"no ResourceManager of YARN became active within {FAILOVER_TIMEOUT_S:.0f} s"
            if several
            else "the ResourceManager of YARN cannot be reached",
            detail="\n".join(problems),
            hint=f"yarn-site.xml in {self._hadoop.directory} says where "
            f"{'they are' if several else 'it is'}",
        )


class _NotActiveError(Exception):
    """Nothing answers there, or a ResourceManager that stands by."""


#: A single opener for all requests, since its cookies spare further Kerberos authentications.
_OPENER = cluster_opener()


def _asked(url: str, missing: bool, method: str, body: bytes | None) -> Any:
    """What the ResourceManager at that URL says, as JSON.

    Raises:
        _NotActiveError: another one may know.
        ClusterError: it does not want to answer this user.
    """
    headers = {"Accept": "application/json", "Content-Type": "application/json"}
    request = urllib.request.Request(url, data=body, method=method, headers=headers)
    try:
        with _OPENER.open(request, timeout=TIMEOUT_S) as answer:
            if answer.status == HTTPStatus.ACCEPTED:
                return None
            if answer.headers.get_content_type() != "application/json":
                # A ResourceManager in standby answers with an HTML page.
                raise _NotActiveError("is not the active one")
            text = answer.read()
            return json.loads(text) if text else None
    except urllib.error.HTTPError as error:
        if error.code == HTTPStatus.NOT_FOUND and missing:
            return None
        said = _message(error)
        # A redirect without a target, or an empty 503, comes from a ResourceManager that is not
        # active, or just changing.
        if error.code == HTTPStatus.TEMPORARY_REDIRECT or (
            error.code == HTTPStatus.SERVICE_UNAVAILABLE and not said
        ):
            raise _NotActiveError(f"is not the active one (HTTP status {error.code})") from error
        raise _refused(error, said, url) from error
    except GssError as error:
        raise refused(error) from error
    except OSError as error:
        reason = getattr(error, "reason", error)
        raise _NotActiveError(str(getattr(reason, "strerror", None) or reason)) from error


def _message(error: urllib.error.HTTPError) -> str:
    """What YARN says beside a status; empty where the web server said it."""
    try:
        return str(json.loads(error.read())["RemoteException"]["message"])
    except (ValueError, KeyError, TypeError, OSError):
        return ""


def _refused(error: urllib.error.HTTPError, said: str, url: str) -> ClusterError:
    detail = f"{url}: {said or error.reason}"
    if error.code == HTTPStatus.UNAUTHORIZED:
        return AuthenticationError(
            "YARN's web interface does not believe who you are",
            detail=detail,
            hint="it must ask for Kerberos, or for nothing; a gateway before it is not supported",
        )
    return ClusterError(f"YARN refused a request (HTTP status {error.code})", detail=detail)


def _kill_by_command(application_id: str) -> None:
    command = ["yarn", "application", "-kill", application_id]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=KILL_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ClusterError(f"{application_id} cannot be killed", detail=str(error)) from error
    if done.returncode:
        last = done.stderr.strip().splitlines()[-1:] or ["the command said nothing"]
        raise ClusterError(f"{application_id} cannot be killed", detail=last[0])


def _report(app: Mapping[str, Any]) -> ApplicationReport:
    return ApplicationReport(
        application_id=str(app["id"]),
        name=str(app.get("name", "")),
        user=str(app.get("user", "")),
        queue=str(app.get("queue", "")).removeprefix("root."),
        state=str(app["state"]),
        final_status=str(app.get("finalStatus", "UNDEFINED")),
        diagnostics=_PROCESS_TREE.sub("", str(app.get("diagnostics") or "")).strip(),
        tracking_url=str(app.get("trackingUrl") or ""),
        logs=str(app.get("amContainerLogs") or ""),
        host=str(app.get("amHostHttpAddress") or ""),
        memory_mib=max(0, int(app.get("allocatedMB", 0))),
        containers=max(0, int(app.get("runningContainers", 0))),
        started_ms=int(app.get("startedTime", 0)),
        finished_ms=int(app.get("finishedTime", 0)),
    )


def _node(one: Mapping[str, Any]) -> Node:
    return Node(
        host=str(one["nodeHostName"]),
        web_address=str(one.get("nodeHTTPAddress", "")),
        state=str(one["state"]),
        free_mib=int(one.get("availMemoryMB", 0)),
        used_mib=int(one.get("usedMemoryMB", 0)),
        free_vcores=int(one.get("availableVirtualCores", 0)),
        used_vcores=int(one.get("usedVirtualCores", 0)),
        containers=int(one.get("numContainers", 0)),
    )


def _leaves(info: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """The leaf queues of a scheduler: of the capacity scheduler, or of the fair one."""
    if info.get("type") == "fairScheduler":
        info = info.get("rootQueue") or {}
    below = info.get("queues") or info.get("childQueues")
    children = (below or {}).get("queue") if isinstance(below, Mapping) else below
    if not children:
        yield info
        return
    for child in children:
        yield from _leaves(child)


def _queue(one: Mapping[str, Any], total_mib: int, free_mib: int) -> Queue:
    name = str(one.get("queueName", "default"))
    used = one.get("resourcesUsed") or one.get("usedResources") or {}
    used_mib = int(used.get("memory", 0))
    capacity = float(one.get("absoluteCapacity", 100.0))
    most = float(one.get("absoluteMaxCapacity", 100.0))
    limit_mib = int(total_mib * most / 100)
    if isinstance(one.get("maxResources"), Mapping):  # the fair scheduler's
        limit_mib = min(total_mib, int(one["maxResources"].get("memory", total_mib)))
    largest = one.get("maximumAllocation") or one.get("maxContainerAllocation") or {}
    return Queue(
        name=name.rpartition(".")[2],
        path=str(one.get("queuePath", name)),
        state=str(one.get("state", "RUNNING")),
        used_mib=used_mib,
        free_mib=max(0, min(limit_mib - used_mib, free_mib)),
        used_vcores=int(used.get("vCores", 0)),
        applications=int(one.get("numApplications", one.get("numActiveApps", 0))),
        capacity=capacity,
        max_capacity=most,
        limit_mib=limit_mib,
        container_mib_max=int(largest.get("memory", 0)),
        container_vcores_max=int(largest.get("vCores", 0)),
    )
