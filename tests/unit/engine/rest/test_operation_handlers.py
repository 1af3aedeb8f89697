"""Tests for immediate and asynchronous errors of operations such as savepoints and profiling."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import httpx
import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest.server import create_app

JOB = f"/jobs/{'a' * 32}"


def serve(check: Callable[[httpx.AsyncClient], Awaitable[None]]) -> None:
    """Run `check` with a client for a server that has no jobs."""

    async def run() -> None:
        manager = JobManager(Configuration(), SystemClock(), epoch="e1")
        transport = httpx.ASGITransport(create_app(manager, Configuration(), token=None))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            await check(client)
        await manager.operations.wait_seen(10)
        await manager.close(grace_s=0.1)

    asyncio.run(run())


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("POST", f"{JOB}/savepoints", {}, 404),
        ("POST", f"{JOB}/stop", {}, 404),
        ("POST", f"{JOB}/checkpoints", {}, 404),
        ("PUT", f"{JOB}/checkpoints", {}, 404),
        ("POST", f"{JOB}/profiles", {"seconds": 1}, 404),
        ("POST", f"{JOB}/savepoints", [1], 400),
        ("PATCH", f"{JOB}/rescaling?parallelism=0", None, 400),
        ("PATCH", f"{JOB}/rescaling", None, 400),
        ("GET", f"{JOB}/savepoints/t", None, 404),
        ("POST", "/savepoint-disposal", {}, 400),
        ("POST", "/savepoint-disposal", {"savepoint-path": 1}, 400),
    ],
)
def test_invalid_requests_for_asynchronous_operations_are_rejected(
    method: str, path: str, body: Any, status: int
) -> None:
    async def check(client: httpx.AsyncClient) -> None:
        answer = await client.request(method, path, json=body)
        assert answer.status_code == status, answer.text

    serve(check)


def test_failed_savepoint_disposal_reports_its_failure_cause(tmp_path: Path) -> None:
    body = {"savepoint-path": str(tmp_path), "triggerId": "t"}

    async def check(client: httpx.AsyncClient) -> None:
        for _ in range(2):  # a client retries if the response is lost
            accepted = await client.post("/savepoint-disposal", json=body)
            assert (accepted.status_code, accepted.json()) == (202, {"request-id": "t"})
        while True:
            await asyncio.sleep(0)  # the in-process client and server never yield
            body_of_status = (await client.get("/savepoint-disposal/t")).json()
            if body_of_status["status"]["id"] == "COMPLETED":
                break
        cause = body_of_status["operation"]["failure-cause"]
        assert cause["message"] == f"{tmp_path} is not a savepoint"

    serve(check)
