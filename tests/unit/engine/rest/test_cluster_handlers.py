"""Tests for the cluster endpoints: logs, thread dumps, metrics and JAR requests."""

from __future__ import annotations

import asyncio
from pathlib import Path

import httpx
import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest import logs
from flowyarn_engine.rest.server import create_app


def ask(path: str, log_file: Path | None = None, method: str = "GET") -> httpx.Response:
    """Send a request to a server that logs to `log_file` and return the response."""

    async def run() -> httpx.Response:
        manager = JobManager(Configuration(), SystemClock(), epoch="e1")
        manager.start()
        app = create_app(manager, Configuration(), token=None, log_file=log_file)
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            answer = await client.request(method, path)
        await manager.close(grace_s=0.1)
        return answer

    return asyncio.run(run())


def test_log_endpoints_serve_log_files_keeping_only_the_end_of_oversized_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = tmp_path / "jm.log"
    log.write_bytes(b"".join(b"%07d\n" % line for line in range(400_000)))  # 3.2 MB, sent in chunks
    (tmp_path / "jm.out").write_text("printed")
    assert ask("/jobmanager/log", log).content == log.read_bytes()
    monkeypatch.setattr(logs, "LOG_BYTES_MAX", 16)
    assert ask("/jobmanager/log", log).text == "0399998\n0399999\n"
    assert ask("/jobmanager/stdout", log).text == "printed"
    assert ask("/jobmanager/logs/jm.out", log).text == "printed"
    listed = ask("/jobmanager/logs", log).json()["logs"]
    assert [(entry["name"], entry["size"]) for entry in listed] == [
        ("jm.log", 3_200_000),
        ("jm.out", 7),
    ]


@pytest.mark.parametrize("path", ["log", "stdout", "logs/x", "logs/..%2Fx"])
def test_missing_log_returns_404(path: str, tmp_path: Path) -> None:
    assert ask(f"/jobmanager/{path}").status_code == 404
    assert ask(f"/jobmanager/{path}", tmp_path / "none.log").status_code == 404


@pytest.mark.parametrize("path", ["/jars/upload", "/jars/x.jar/run", "/v1/jars/x.jar/plan"])
def test_jar_endpoints_return_400_with_a_hint_to_use_flow_run(path: str) -> None:
    answer = ask(path, method="POST")
    assert answer.status_code == 400
    assert "flow run" in answer.json()["errors"][0]


def test_metrics_endpoints_report_no_slots_when_the_cluster_has_no_taskmanagers() -> None:
    assert ask("/taskmanagers/metrics").json() == []
    assert ask("/jobmanager/metrics?get=taskSlotsTotal").json() == [
        {"id": "taskSlotsTotal", "value": "0"}
    ]


def test_thread_dump_includes_main_thread() -> None:
    threads = ask("/jobmanager/thread-dump").json()["threadInfos"]
    (main,) = [thread for thread in threads if thread["threadName"] == "MainThread"]
    assert "thread_dump" in main["stringifiedThreadInfo"]
