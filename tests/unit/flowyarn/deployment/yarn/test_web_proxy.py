"""Tests of a client that cannot connect to the JobManager, with a scripted web proxy."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from flowyarn.client.rest_client import RestClient
from flowyarn.common.configuration import Configuration
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn import executors, start_up, web_proxy
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.source import YarnLogs
from flowyarn.deployment.yarn.web_proxy import PortBlockedError
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import ClusterError, ClusterUnreachableError, JobNotFoundError
from flowyarn.hadoop.application_directory import JobManagerAddress, JobResult
from flowyarn.system.termination import Terminated

ID = "application_1_0001"
TOKEN = "0123456789abcdef"
JOB = "a" * 32
RUNNING = {"id": ID, "state": "RUNNING", "user": "me", "startedTime": 1}
REFUSING = "127.0.0.1:1"
ADDRESS = JobManagerAddress(
    application_id=ID, attempt=1, epoch="e1", mode="session", rest=f"http://{REFUSING}", rpc="h:1"
)
PAGE = f"/proxy/{ID}/pages/flow"

Answer = tuple[int, dict[str, str]]
JOB_MANAGER: Answer = (200, {"X-Flow-Epoch": "e1"})


class Proxy:
    """A server whose `answer` maps the text of a request to a status and headers."""

    def __init__(self) -> None:
        self.answer: Callable[[str], Answer] = lambda _: JOB_MANAGER
        self.requests: list[str] = []
        proxy = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                proxy.requests.append(f"{self.requestline}\n{self.headers}{body.decode()}")
                status, headers = proxy.answer(proxy.requests[-1])
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.end_headers()
                task_managers = 0 if "/v1/overview" in self.path else []
                self.wfile.write(json.dumps({"jobs": [], "taskmanagers": task_managers}).encode())

            do_PUT = do_POST = do_PATCH = do_GET

            def log_message(self, *args: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    proxy = Proxy()
    thread = threading.Thread(target=proxy.server.serve_forever, args=(0.01,))
    thread.start()
    yield proxy
    proxy.server.shutdown()
    thread.join()
    proxy.server.server_close()


@pytest.fixture
def cluster(yarn: Any, hadoop: HadoopConfiguration, proxy: Proxy) -> YarnCluster:
    yarn.answers[f"/apps/{ID}"] = {"app": RUNNING}
    values = {**hadoop.values, "yarn.web-proxy.address": proxy.address}
    cluster = YarnCluster({}, ID, hadoop=replace(hadoop, values=values))
    cluster.directory.create()
    cluster.directory.write_credentials(TOKEN, b"")
    cluster.directory.write_address(ADDRESS)
    return cluster


@contextmanager
def dropping_port() -> Iterator[str]:
    """Yield an address at which the kernel drops connections, because the backlog is full."""
    with ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        stack.enter_context(socket.create_connection(server.getsockname()))
        yield f"127.0.0.1:{server.getsockname()[1]}"


def test_proxy_gets_no_token_and_no_modifying_request(cluster: YarnCluster, proxy: Proxy) -> None:
    rest = cluster.read_only_rest()
    assert rest.get("/jobs/overview")["jobs"] == []
    assert rest.web_address() == f"http://{proxy.address}{PAGE}/"
    for request in (lambda: rest.patch("/jobs/1"), lambda: rest.submit(b"", {})):
        with pytest.raises(ClusterError, match="open TCP port 1 of 127.0.0.1"):
            request()
    assert all(request.startswith(f"GET {PAGE}/v1/") for request in proxy.requests)
    cluster.stop()
    assert proxy.requests[-1].startswith(f"PUT {PAGE}/v1/cluster?")
    assert not any(TOKEN in request or "Authorization" in request for request in proxy.requests)


def test_slow_job_manager_is_not_replaced_by_the_proxy(cluster: YarnCluster, proxy: Proxy) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        cluster.directory.write_address(replace(ADDRESS, rest=url))
        assert cluster.rest().is_direct and cluster.read_only_rest().is_direct
    assert not proxy.requests


@pytest.mark.parametrize(
    ("answer", "is_dropped", "is_blocked"),
    [
        (JOB_MANAGER, False, True),
        (JOB_MANAGER, True, True),
        ((200, {"X-Flow-Epoch": "successor"}), False, False),
        ((502, {}), False, False),  # skein's server cannot reach the JobManager
        ((500, {}), True, False),  # the proxy cannot reach the node
        ((401, {}), True, False),  # the proxy has not contacted the node
        ((403, {}), True, True),
        ((403, {}), False, False),
    ],
)
def test_firewall_is_distinguished_from_a_failover(
    cluster: YarnCluster,
    proxy: Proxy,
    monkeypatch: pytest.MonkeyPatch,
    answer: Answer,
    is_dropped: bool,
    is_blocked: bool,
) -> None:
    monkeypatch.setattr(web_proxy, "PROBE_S", 0.05)
    proxy.answer = lambda _: answer
    with dropping_port() as dropping:
        address = dropping if is_dropped else REFUSING
        cluster.directory.write_address(replace(ADDRESS, rest=f"http://{address}"))
        with pytest.raises(ClusterUnreachableError, match="rest.bind-port") as raised:
            cluster.rest()
    assert address in raised.value.message
    assert isinstance(raised.value, PortBlockedError) == is_blocked
    assert ("restarting" in str(raised.value)) != is_blocked


def test_successor_that_appears_during_the_diagnosis_is_used(
    cluster: YarnCluster, proxy: Proxy
) -> None:
    successor = replace(ADDRESS, epoch="e2", rest=f"http://{proxy.address}")

    def fail_over(_: str) -> Answer:
        cluster.directory.write_address(successor)
        return 200, {"X-Flow-Epoch": "e2"}

    proxy.answer = fail_over
    assert cluster.rest().url == successor.rest


def test_pages_of_the_proxy_are_not_taken_for_responses(cluster: YarnCluster, proxy: Proxy) -> None:
    rest = cluster.read_only_rest()
    for answer in ((404, {}), (200, {}), (302, {"Location": f"http://{proxy.address}/other"})):
        proxy.answer = lambda _, answer=answer: answer  # type: ignore[misc]
        with pytest.raises(ClusterUnreachableError, match=f"HTTP status {answer[0]}"):
            rest.get("/jobs/1")
    assert not any("/other" in request for request in proxy.requests)
    proxy.answer = lambda _: (404, JOB_MANAGER[1])
    with pytest.raises(JobNotFoundError):
        rest.get("/jobs/1")


def test_warning_page_for_other_users_is_confirmed(cluster: YarnCluster, proxy: Proxy) -> None:
    cookie = f"checked_{ID}=false"
    proxy.answer = lambda request: (
        JOB_MANAGER
        if cookie in request and "proxyapproved=true" in request
        else (200, {"Set-Cookie": cookie})
    )
    assert cluster.read_only_rest().get("/jobs/overview")["jobs"] == []


def test_proxy_is_found_through_the_tracking_url(
    cluster: YarnCluster, hadoop: HadoopConfiguration, yarn: Any, proxy: Proxy
) -> None:
    """The client's yarn-site.xml does not mention the standalone proxy."""
    tracking_url = f"http://{proxy.address}/proxy/{ID}/"
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, "trackingUrl": tracking_url}}
    assert YarnCluster({}, ID, hadoop=hadoop).read_only_rest().get("/jobs")["jobs"] == []


def test_tracking_url_that_an_application_has_chosen_gets_no_request(
    cluster: YarnCluster, hadoop: HadoopConfiguration, yarn: Any, proxy: Proxy
) -> None:
    """The server could request the user's Kerberos credentials."""
    fields = {"trackingUrl": f"http://{proxy.address}/proxy/{ID}/", "unmanagedApplication": True}
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, **fields}}
    with pytest.raises(ClusterUnreachableError):
        YarnCluster({}, ID, hadoop=hadoop).web_proxy.epoch(1)
    assert not proxy.requests


def test_blocked_proxy_is_named_without_waiting_for_a_response(
    cluster: YarnCluster, hadoop: HadoopConfiguration, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(web_proxy, "PROBE_S", 0.05)
    with dropping_port() as address:
        hadoop = replace(hadoop, values={**hadoop.values, "yarn.web-proxy.address": address})
        with pytest.raises(ClusterError, match=f"cannot connect to YARN's web proxy at {address}"):
            YarnCluster({}, ID, hadoop=hadoop).read_only_rest().get("/jobs")


def wait_for_session(cluster: YarnCluster) -> str:
    configuration = Configuration()
    specification = ClusterSpecification.from_configuration(configuration)
    waits = start_up.StartUp(cluster, configuration, specification, StatusLine())
    return waits.wait_for_task_managers()


def test_new_session_survives_a_restart_of_its_job_manager(
    cluster: YarnCluster, proxy: Proxy, capsys: pytest.CaptureFixture[str]
) -> None:
    def restart(request: str) -> Answer:
        if len(proxy.requests) == 2:
            successor = replace(ADDRESS, epoch="e2", rest=f"http://{proxy.address}")
            cluster.directory.write_address(successor)
        return (502, {}) if PAGE in request else (200, {})

    proxy.answer = restart
    assert wait_for_session(cluster) == ""
    assert "warning" not in capsys.readouterr().err


def test_new_session_behind_a_firewall_needs_the_proxy(
    cluster: YarnCluster,
    proxy: Proxy,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    proxy.answer = lambda _: (500, {}) if len(proxy.requests) == 1 else JOB_MANAGER
    assert wait_for_session(cluster) == ""
    assert capsys.readouterr().err.count("cannot submit jobs\nHint: open TCP port 1 of") == 1
    monkeypatch.setattr(start_up, "UNREACHABLE_S", 0.0)
    proxy.answer = lambda _: (403, {})
    with pytest.raises(ClusterUnreachableError, match="open TCP port 1 of"):
        wait_for_session(cluster)


@pytest.fixture
def kills(cluster: YarnCluster, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The killed applications. A connection failure without an explanation is not retried."""
    killed: list[str] = []
    monkeypatch.setattr(cluster.resource_manager, "kill", killed.append)
    monkeypatch.setattr(executors, "UNREACHABLE_S", 0.0)
    monkeypatch.setattr(executors, "POLL_S", 0.0)
    return killed


def per_job_rest(cluster: YarnCluster, attached: bool = True) -> RestClient:
    return executors._per_job_rest(cluster, ADDRESS, JOB, attached, needs_client=False)


@pytest.mark.parametrize("status", [401, 404, 500])
def test_attached_job_is_killed_if_the_proxy_is_unusable(
    cluster: YarnCluster, proxy: Proxy, kills: list[str], status: int
) -> None:
    proxy.answer = lambda _: (status, {})
    per_job_rest(cluster, attached=False)
    assert not kills
    with pytest.raises(ClusterUnreachableError, match="open TCP port 1 of") as raised:
        per_job_rest(cluster)
    assert kills == [ID] and f"{ID} was killed" in str(raised.value)


def test_attached_job_is_followed_once_the_proxy_responds(
    cluster: YarnCluster, proxy: Proxy, kills: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(executors, "UNREACHABLE_S", float("inf"))
    proxy.answer = lambda _: (500, {}) if len(proxy.requests) < 3 else JOB_MANAGER
    assert not per_job_rest(cluster).is_direct and not kills


@pytest.mark.parametrize("evidence", ["skein", "epoch", "attempt", "node"])
def test_attached_job_waits_for_a_failover(
    cluster: YarnCluster,
    yarn: Any,
    proxy: Proxy,
    kills: list[str],
    monkeypatch: pytest.MonkeyPatch,
    evidence: str,
) -> None:
    answers: dict[str, Answer] = {"skein": (502, {}), "epoch": (200, {"X-Flow-Epoch": "e2"})}
    fields = {"attempt": {"state": "ACCEPTED"}, "node": {"amHostHttpAddress": proxy.address}}
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, **fields.get(evidence, {})}}
    successor = replace(ADDRESS, epoch="e2", rest=f"http://{proxy.address}")

    def fail_over(_: str) -> Answer:
        if len(proxy.requests) == 4:
            cluster.directory.write_address(successor)
        return answers.get(evidence, (401, {}))

    proxy.answer = fail_over
    assert per_job_rest(cluster).url == successor.rest
    cluster.directory.write_address(ADDRESS)
    monkeypatch.setattr(executors, "LOST_LIMIT_S", 0.0)
    with pytest.raises(ClusterUnreachableError, match=f"{ID} was not killed"):
        per_job_rest(cluster)
    assert not kills


@pytest.mark.parametrize(
    ("interrupt", "needs_client", "is_killed"),
    [(KeyboardInterrupt, False, False), (KeyboardInterrupt, True, True), (Terminated, True, False)],
)
def test_interrupt_kills_only_a_job_that_needs_its_client_and_only_on_ctrl_c(
    cluster: YarnCluster,
    kills: list[str],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    interrupt: type[KeyboardInterrupt],
    needs_client: bool,
    is_killed: bool,
) -> None:
    def reconnect() -> None:
        raise interrupt

    monkeypatch.setattr(cluster, "reconnect", reconnect)
    with pytest.raises(interrupt):
        executors._per_job_rest(cluster, ADDRESS, JOB, True, needs_client)
    assert bool(kills) == is_killed and ID in capsys.readouterr().err


def test_ended_job_is_neither_killed_nor_requested_at_the_blocked_port(
    cluster: YarnCluster, yarn: Any, proxy: Proxy, kills: list[str]
) -> None:
    proxy.answer = lambda _: (500, {})
    result = JobResult(job_id=JOB, application_id=ID, name="n", status="FINISHED", result={})
    cluster.directory.write_result(result)
    for state in ("RUNNING", "FINISHED"):
        yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, "state": state}}
        assert not per_job_rest(cluster).is_direct and not kills


def test_unresolvable_node_gets_a_hint_about_name_resolution(
    cluster: YarnCluster, yarn: Any, proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    # With this flag, the resolver rejects every name without waiting for a DNS server.
    numeric_only = partial(socket.getaddrinfo, flags=socket.AI_NUMERICHOST)
    monkeypatch.setattr(socket, "getaddrinfo", numeric_only)
    address = replace(ADDRESS, rest="http://node1:1")
    cluster.directory.write_address(address)

    def check_hint(request: Callable[[], object]) -> None:
        with pytest.raises(ClusterError) as raised:
            request()
        assert "(node1) resolvable" in str(raised.value.hint)
        assert "port" not in str(raised.value.hint)

    rest = cluster.read_only_rest()
    assert rest.get("/jobs")["jobs"] == []
    assert logs_on_node(cluster, yarn, "node1:2").poll().files
    check_hint(cluster.rest)
    check_hint(lambda: rest.patch("/jobs/1"))
    check_hint(lambda: cluster.rest_at(address).get("/jobs"))
    proxy.answer = lambda _: (500, {})
    check_hint(cluster.rest)
    check_hint(lambda: rest.get("/jobs"))
    check_hint(logs_on_node(cluster, yarn, "node1:2").poll)
    check_hint(ended_logs(cluster, yarn, "node1:2", "node1:2").poll)


def logs_on_node(cluster: YarnCluster, yarn: Any, node: str) -> YarnLogs:
    attempt = {
        "appAttemptId": "a1",
        "containerId": "container_1_0001_01_000001",
        "nodeHttpAddress": node,
    }
    yarn.answers[f"/apps/{ID}/appattempts"] = {"appAttempts": {"appAttempt": [attempt]}}
    yarn.answers["/nodes"] = {}
    return YarnLogs(cluster.hadoop, ID, print, rest=cluster.read_only_rest)


def test_logs_come_from_the_job_manager_if_nodes_are_unreachable(
    cluster: YarnCluster, yarn: Any, proxy: Proxy
) -> None:
    files = logs_on_node(cluster, yarn, REFUSING).poll().files
    assert [file.name for file in files] == ["jobmanager.log", "jobmanager.out"]
    proxy.answer = lambda _: (403, {})
    with pytest.raises(ClusterError, match=f"NodeManagers at {REFUSING}") as raised:
        logs_on_node(cluster, yarn, REFUSING).poll()
    assert "denies access to me" in str(raised.value)


def test_logs_fail_if_the_only_node_rejects_the_user(
    cluster: YarnCluster, yarn: Any, proxy: Proxy
) -> None:
    proxy.answer = lambda _: (403, {})
    with pytest.raises(ClusterError, match="does not allow me to read the logs"):
        logs_on_node(cluster, yarn, proxy.address).poll()


def ended_logs(cluster: YarnCluster, yarn: Any, master_node: str, running_node: str) -> YarnLogs:
    logs = logs_on_node(cluster, yarn, master_node)
    ended = {**RUNNING, "state": "FINISHED", "logAggregationStatus": "DISABLED"}
    node = {"nodeHostName": "h", "state": "RUNNING", "nodeHTTPAddress": running_node}
    yarn.answers |= {f"/apps/{ID}": {"app": ended}, "/nodes": {"nodes": {"node": [node]}}}
    return logs


def test_logs_without_aggregation_name_the_port_of_blocked_nodes(
    cluster: YarnCluster, yarn: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(web_proxy, "PROBE_S", 0.05)
    with dropping_port() as node, pytest.raises(ClusterUnreachableError) as raised:
        ended_logs(cluster, yarn, node, node).poll()
    assert raised.value.message == f"cannot connect to the NodeManagers at {node}"
    assert str(raised.value.hint).startswith(f"open TCP port {node.partition(':')[2]} ")


@pytest.mark.parametrize(
    ("is_master_node_up", "status", "message"),
    [
        (True, 404, "are no longer available"),
        (True, 403, "does not allow me to read the logs"),
        (False, 404, f"the NodeManager at {REFUSING} is not responding"),
    ],
)
def test_logs_without_aggregation_are_reported_as_deleted_only_if_the_node_lacks_them(
    cluster: YarnCluster,
    yarn: Any,
    proxy: Proxy,
    is_master_node_up: bool,
    status: int,
    message: str,
) -> None:
    proxy.answer = lambda _: (status, {})
    master_node = proxy.address if is_master_node_up else REFUSING
    with pytest.raises(ClusterError, match=message):
        ended_logs(cluster, yarn, master_node, proxy.address).poll()
