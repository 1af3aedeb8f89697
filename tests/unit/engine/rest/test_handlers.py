"""Tests for how the configuration affects the REST handlers."""

from __future__ import annotations

import asyncio
from typing import Any

import httpx
import pytest
from fake_cluster import line_of

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.rest.server import create_app


def ask(configuration: dict[str, str], method: str, path: str, **request: Any) -> httpx.Response:
    """Send a request to a server with this configuration and no token, and return the response."""

    async def run() -> httpx.Response:
        manager = JobManager(Configuration(configuration), SystemClock(), epoch="e1")
        manager.start()
        app = create_app(manager, Configuration(configuration), token=None)
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            answer = await client.request(method, path, **request)
        await manager.close(grace_s=0.1)
        return answer

    return asyncio.run(run())


def test_config_endpoint_returns_web_ui_settings() -> None:
    config = ask({"web.refresh-interval": "5 s", "web.cancel.enable": "false"}, "GET", "/config")
    assert config.json()["refresh-interval"] == 5000
    assert config.json()["features"]["web-cancel"] is False
    assert ask({}, "GET", "/config").json()["refresh-interval"] == 3000


def test_job_status_endpoints_do_not_compute_the_full_job_details(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def job_view(*_: Any) -> Any:
        raise AssertionError("a client that waits asks twice a second")

    async def run() -> list[Any]:
        manager = JobManager(Configuration(), SystemClock(), epoch="e1")
        manager.start()
        await manager.submit(line_of(1, 1), {})
        transport = httpx.ASGITransport(create_app(manager, Configuration(), token=None))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            path = f"/jobs/{'1' * 32}"
            with monkeypatch.context() as patched:
                patched.setattr(views, "job_view", job_view)
                words = ("status", "execution-result")
                answers = [await client.get(f"{path}/{word}") for word in words]
        await manager.close(grace_s=0.1)
        return [answer.json()["status"] for answer in answers]

    assert asyncio.run(run()) == ["RUNNING", {"id": "IN_PROGRESS"}]


async def _chunks() -> Any:
    yield b"x"


@pytest.mark.parametrize(
    ("request_", "status", "word"),
    [
        ({"files": {"jobgraph": b"x" * 2000}}, 413, "rest.server.max-content-length"),
        ({"content": _chunks()}, 411, "Content-Length"),
        ({"files": {"other": b"x"}}, 400, "other"),
    ],
)
def test_submission_rejects_oversized_or_malformed_body(
    request_: dict[str, Any], status: int, word: str
) -> None:
    answer = ask({"rest.server.max-content-length": "1000"}, "POST", "/jobs", **request_)
    assert answer.status_code == status
    assert word in answer.text
