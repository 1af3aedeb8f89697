"""Tests that every request is authorized for the route it matches, regardless of path spelling."""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Iterator, Mapping
from typing import Any

import httpx
import pytest
from deadline import DEADLINE_S
from fake_cluster import line_of

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.drivers.worker_events import WorkerEvents
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring import archive
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings
from flowyarn_engine.rest.access import Access
from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
from flowyarn_engine.rest.handlers import JobHandlers
from flowyarn_engine.rest.operation_handlers import OperationHandlers
from flowyarn_engine.rest.peer import peer_user
from flowyarn_engine.rest.server import RouteSpec, create_app, routes
from flowyarn_engine.rpc.auth import page_token, view_token

JOB = "0123456789abcdef" * 2


def served() -> list[RouteSpec]:
    manager = JobManager(Configuration(), SystemClock(), epoch="e")
    jobs = JobHandlers(manager, Configuration())
    cluster = ClusterHandlers(manager, Configuration(), None)
    return routes(jobs, cluster, OperationHandlers(manager))


def ask(
    *requests: tuple[str, str],
    address: str = "127.0.0.1",
    options: Mapping[str, str] = {},
    **headers: str,
) -> list[int]:
    """Send requests and return the status codes.

    No token is sent unless `headers` contains one.
    """

    async def run() -> list[int]:
        configuration = Configuration({**options, "rest.bind-address": address})
        manager = JobManager(configuration, SystemClock(), epoch="e")
        manager.start()
        ended: list[bool] = []
        app = create_app(manager, configuration, token="t", shut_down=lambda: ended.append(True))
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            statuses = [
                (await client.request(method, path, headers=headers)).status_code
                for method, path in requests
            ]
        await manager.close(grace_s=0.1)
        assert not ended
        return statuses

    return asyncio.run(run())


def test_only_get_routes_are_available_with_read_only_access() -> None:
    """A new route with the wrong access level would be open to unauthenticated clients."""
    reading = {route.method for route in served() if route.access is Access.READ}
    assert reading == {"GET"}
    tokens = {(route.method, route.path) for route in served() if route.access is Access.TOKEN}
    assert tokens == {
        ("POST", "/jobs"),
        ("DELETE", "/cluster"),
        ("POST", "/jobs/{jobid}/coordinators/{operatorid}"),
        ("POST", "/jobs/{jobid}/failed-calls"),
        ("POST", "/jobs/{jobid}/job-file"),
    }


@pytest.mark.parametrize("tail", ["", "%0a", "%0A", "%0d%0a", "/", "%00", "?x", "#x", ";x", "%20"])
@pytest.mark.parametrize(
    ("method", "path"),
    [("POST", "/jobs"), ("POST", "/v1/jobs"), ("DELETE", "/cluster"), ("DELETE", "/v1/cluster")],
)
def test_path_variants_cannot_bypass_token_check(method: str, path: str, tail: str) -> None:
    assert ask((method, path + tail))[0] in (401, 404)


def test_results_logs_and_cancellation_require_authentication() -> None:
    requests = [
        ("POST", f"/jobs/{JOB}/coordinators/{JOB}"),
        ("POST", f"/jobs/{JOB}/coordinators/{JOB}%0a"),
        ("PATCH", f"/jobs/{JOB}?mode=cancel"),
        ("PUT", f"/jobs/{JOB}/yarn-cancel"),
        ("GET", "/jobmanager/log"),
        ("GET", "/taskmanagers/x/logs/x.out"),
        ("HEAD", "/taskmanagers/x/stdout"),
        ("GET", "/jobmanager/config"),
        ("GET", f"/jobs/{JOB}/exceptions"),
        ("GET", f"/jobs/{JOB}/checkpoints"),
        ("GET", f"/jobs/{JOB}/checkpoints/details/1"),
        ("GET", f"/jobs/{JOB}/execution-result"),
        ("POST", f"/jobs/{JOB}/savepoints"),
        ("POST", f"/jobs/{JOB}/stop"),
        ("POST", "/savepoint-disposal"),
    ]
    assert ask(*requests) == [401] * len(requests)


def test_browser_token_and_read_only_token_grant_access_to_only_some_endpoints() -> None:
    """The server is bound to a non-loopback address, so every API request needs a token."""
    requests = [
        ("GET", "/jobs"),
        ("GET", f"/jobs/{JOB}/exceptions"),  # the job does not exist
        ("GET", "/jobmanager/config"),
        ("POST", "/jobs"),
    ]

    def with_token(token: str, **options: str) -> list[int]:
        headers = {"Authorization": f"Bearer {token}"}
        return ask(*requests, address="192.0.2.7", options=options, **headers)

    assert with_token("t")[:3] == [200, 404, 200]
    assert with_token(page_token("t")) == [200, 404, 200, 401]
    assert with_token(view_token("t")) == [200, 401, 401, 401]
    logs = {"security.rest.view-logs": "true"}
    assert with_token(view_token("t"), **logs) == [200, 404, 401, 401]


class FailingDriver:
    """A driver whose TaskManagers exit at startup."""

    def start(self, events: WorkerEvents) -> None:
        self._events = events

    def request(self, worker_id: str, *_: Any, **__: Any) -> None:
        self._events.ended(worker_id, "a line of the log")

    def release(self, worker_id: str) -> None:
        pass

    async def close(self, *_: Any, **__: Any) -> None:
        pass


@pytest.mark.parametrize(
    ("token", "view_logs", "may_read"),
    [
        ("", True, False),
        (view_token("t"), False, False),
        (view_token("t"), True, True),
        ("t", False, True),
    ],
)
def test_cause_of_a_failed_start_requires_access_to_logs(
    token: str, view_logs: bool, may_read: bool
) -> None:
    async def run() -> list[str]:
        configuration = Configuration({"security.rest.view-logs": str(view_logs)})
        driver: Any = FailingDriver()
        manager = JobManager(
            configuration, SystemClock(), epoch="e", driver=driver, workers=WorkerSettings(slots=1)
        )
        manager.start()
        job_id = await manager.submit(line_of(1, 1), {})
        while not manager.overview().last_start_failure:
            await asyncio.sleep(0.01)
        transport = httpx.ASGITransport(create_app(manager, configuration, token="t"))
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            paths = ("/overview", "/jobs/overview", f"/jobs/{job_id}")
            bodies = [(await client.get(path, headers=headers)).text for path in paths]
        await manager.close(grace_s=0.1)
        return bodies

    overview, *jobs = bodies = asyncio.run(asyncio.wait_for(run(), DEADLINE_S))
    assert ["a line of the log" in body for body in bodies] == [may_read] * 3
    assert "failed-starts" in overview and all("the last start failed" in job for job in jobs)


@pytest.mark.parametrize("fields", [{"diagnosis": [{}]}, {"waiting": None}, {"excluded-hosts": 1}])
def test_archive_with_unexpected_fields_does_not_break_the_job_list(fields: dict[str, Any]) -> None:
    times = {"start-time": 1, "end-time": 2, "duration": 1}
    job = {"jid": "a" * 32, "name": "n", "state": "FINISHED", "tasks": {}, **times, **fields}

    async def run() -> Any:
        manager = JobManager(Configuration(), SystemClock(), epoch="e")
        stored = archive.read(archive.serialize({archive.OVERVIEW: {"jobs": [job]}}))
        manager.archives = {stored.job_id: stored}
        transport = httpx.ASGITransport(create_app(manager, Configuration(), token="t"))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            return (await client.get("/jobs/overview")).json()

    assert asyncio.run(run()) == {"jobs": [job]}


def test_request_from_a_page_on_another_localhost_port_is_rejected_as_cross_origin() -> None:
    assert ask(("GET", "/jobs"), Host="localhost:8081", Origin="http://localhost:8081") == [200]
    assert ask(("GET", "/jobs"), Host="localhost:8081", Origin="http://localhost:3000") == [403]
    assert ask(("GET", "/jobs"), Origin="http://[") == [403]
    assert ask(("PATCH", f"/jobs/{JOB}"), Origin="null") == [403], (
        "the origin of a sandboxed page must be rejected"
    )


def test_non_loopback_server_requires_token_except_for_web_ui_assets() -> None:
    requests = [("GET", "/"), ("GET", "/web/app.js"), ("GET", "/jobs"), ("GET", "/overview%0a")]
    page, script, jobs, odd = ask(*requests, address="192.0.2.7")
    assert [page, script, jobs] == [200, 200, 401]
    assert odd in (401, 404), "starlette 1.11.2 and later do not match this path"


@pytest.fixture(params=["127.0.0.1", "::1"])
def connection(request: pytest.FixtureRequest) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield the client and server sockets of a loopback connection."""
    family = socket.AF_INET6 if ":" in request.param else socket.AF_INET
    try:
        listener = socket.create_server((request.param, 0), family=family)
    except OSError:
        pytest.skip(f"needs the address {request.param}")
    with listener, socket.create_connection(listener.getsockname()[:2]) as client:
        server, _ = listener.accept()
        with server:
            yield client, server


def test_server_identifies_the_os_user_that_owns_a_local_client_socket(
    connection: tuple[socket.socket, socket.socket],
) -> None:
    client, server = connection
    assert peer_user(server) == os.geteuid()
    client.close()
    assert peer_user(server) is None, "the owner of a closed socket is unknown"


def test_reset_connection_is_not_attributed_to_the_os_user_that_reuses_its_port() -> None:
    """Another client resets its connection, and the owner's browser then reuses the same port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        # An explicit bind selects a port that no other connection uses, so it can be bound again.
        stranger = socket.create_connection(listener.getsockname(), source_address=("127.0.0.1", 0))
        port = stranger.getsockname()
        first, _ = listener.accept()
        stranger.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        stranger.close()
        with (
            first,
            socket.create_connection(listener.getsockname(), source_address=port),
            listener.accept()[0] as second,
        ):
            assert peer_user(second) == os.geteuid()
            assert peer_user(first) is None
