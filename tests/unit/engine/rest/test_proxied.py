"""Tests for the app served through YARN's proxies: path prefix, GET and PUT only, no submission."""

from __future__ import annotations

import asyncio
from typing import Any

import httpx
import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest.server import create_app, create_proxied_app

JOB = "0123456789abcdef" * 2
VERTEX = "fedcba9876543210" * 2
PREFIX = "c0ffee" * 6


class Server:
    """A JobManager with one job, served by either the direct or the proxied app."""

    def __init__(self) -> None:
        self.ended: list[bool] = []

    def ask(
        self, *requests: tuple[str, str], direct: bool = False, token: str = ""
    ) -> list[httpx.Response]:
        return asyncio.run(self._ask(requests, direct, token))

    async def _ask(self, requests: Any, direct: bool, token: str) -> list[httpx.Response]:
        configuration = Configuration()
        manager = JobManager(configuration, SystemClock(), epoch="e1")
        manager.start()
        vertex = graph_pb.JobVertex(id=VERTEX, name="Source: x", parallelism=1, max_parallelism=128)
        vertex.operators.append(graph_pb.OperatorDescriptor(id=VERTEX, name="Source: x", parent=-1))
        graph = graph_pb.JobGraph(format_version=1, job_id=JOB, name="a job", vertices=[vertex])
        await manager.submit(graph, {})

        def end() -> None:
            self.ended.append(True)

        app: Any
        if direct:
            app = create_app(manager, configuration, token="t", token_for_all=True, shut_down=end)
        else:
            app = create_proxied_app(manager, configuration, prefix=PREFIX, shut_down=end)
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        # Proxied requests carry the proxy's host name.
        base = "http://localhost" if direct else "http://rm.example:8088"
        async with httpx.AsyncClient(transport=transport, base_url=base) as client:
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            answers = [
                await client.request(method, path, headers=headers) for method, path in requests
            ]
        await manager.close(grace_s=0.1)
        return answers


@pytest.mark.parametrize(
    "path", ["/", "/jobs", f"/{PREFIX[:-1]}/jobs", f"/{PREFIX}x/jobs", "//jobs", "", "/web/app.js"]
)
def test_paths_without_the_proxy_prefix_return_404(path: str) -> None:
    (answer,) = Server().ask(("GET", path))
    assert (answer.status_code, answer.json()) == (404, {"errors": ["Not found."]})


def test_proxied_responses_identify_the_job_manager() -> None:
    responses = Server().ask(("GET", f"/{PREFIX}/config"), ("GET", f"/{PREFIX}/nothing"))
    assert [response.headers["X-Flow-Epoch"] for response in responses] == ["e1", "e1"]


def test_web_ui_and_api_are_served_under_prefix() -> None:
    page, jobs, doubled, v1 = Server().ask(
        ("GET", f"/{PREFIX}/"),
        ("GET", f"/{PREFIX}/jobs"),
        ("GET", f"/{PREFIX}//jobs"),  # the target's trailing slash plus skein's slash
        ("GET", f"/{PREFIX}/v1/jobs"),
    )
    assert page.headers["content-type"].startswith("text/html")
    assert jobs.json() == doubled.json() == v1.json()
    assert jobs.json()["jobs"][0]["id"] == JOB


def test_prefix_without_trailing_slash_redirects() -> None:
    (answer,) = Server().ask(("GET", f"/{PREFIX}"))
    assert 'url=flow/"' in answer.text


@pytest.mark.parametrize(
    ("method", "path"),
    [("PUT", "?mode=cancel"), ("PUT", "/yarn-cancel"), ("GET", "/yarn-cancel")],
)
def test_job_can_be_canceled_by_a_put_request_or_a_get_request_to_yarn_cancel(
    method: str, path: str
) -> None:
    cancelled, status = Server().ask(
        (method, f"/{PREFIX}/jobs/{JOB}{path}"), ("GET", f"/{PREFIX}/jobs/{JOB}/status")
    )
    assert cancelled.status_code == 202
    assert status.json() == {"status": "CANCELED"}


def test_put_request_through_the_proxy_shuts_down_the_cluster() -> None:
    server = Server()
    (answer,) = server.ask(("PUT", f"/{PREFIX}/cluster"))
    assert (answer.status_code, server.ended) == (200, [True])


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("PUT", "jobs"),
        ("POST", "jobs"),
        ("PUT", f"jobs/{JOB}/coordinators/x"),
        ("POST", f"jobs/{JOB}/coordinators/x"),
        ("PATCH", f"jobs/{JOB}"),
        ("DELETE", "cluster"),
        ("OPTIONS", "jobs"),
    ],
)
def test_proxied_api_rejects_write_requests_other_than_cancellation_and_shutdown(
    method: str, path: str
) -> None:
    server = Server()
    (answer,) = server.ask((method, f"/{PREFIX}/{path}"))
    assert answer.status_code in (404, 405)
    assert server.ended == []


def test_get_request_cannot_cancel_a_job_when_it_bypasses_the_proxy() -> None:
    server = Server()
    answers = server.ask(
        ("GET", f"/jobs/{JOB}/yarn-cancel"), ("GET", f"/jobs/{JOB}/status"), direct=True, token="t"
    )
    assert answers[0].status_code == 405
    assert answers[1].json() == {"status": "RUNNING"}


def test_cluster_shutdown_request_that_bypasses_the_proxy_requires_a_token() -> None:
    server = Server()
    without, page = server.ask(("DELETE", "/cluster"), ("GET", "/"), direct=True)
    assert (without.status_code, page.status_code, server.ended) == (401, 200, [])
