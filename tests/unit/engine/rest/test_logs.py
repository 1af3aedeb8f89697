"""Tests for reading part of a log file with a `Range` header or a `start` offset."""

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


def ask(directory: Path, query: str = "", headers: dict[str, str] | None = None) -> httpx.Response:
    """Request a 10-byte log file and return the response."""
    (directory / "jm.log").write_text("0123456789")

    async def run() -> httpx.Response:
        manager = JobManager(Configuration(), SystemClock(), epoch="e1")
        app = create_app(manager, Configuration(), token=None, log_file=directory / "jm.log")
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            return await client.get(f"/jobmanager/logs/jm.log{query}", headers=headers)

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("start", "text", "at"),
    [(0, "0123456789", 0), (4, "456789", 4), (10, "", 10), (-3, "789", 7), (-99, "0123456789", 0)],
)
def test_start_parameter_returns_log_from_offset(
    tmp_path: Path, start: int, text: str, at: int
) -> None:
    answer = ask(tmp_path, f"?start={start}")
    assert (answer.status_code, answer.text) == (200, text)
    assert answer.headers["x-flow-log-start"] == str(at)
    assert answer.headers["x-flow-log-size"] == "10"
    modified_ms = (tmp_path / "jm.log").stat().st_mtime_ns // 1_000_000
    assert answer.headers["x-flow-log-modified"] == str(modified_ms)


def test_log_is_returned_from_the_beginning_if_the_start_offset_is_past_its_end(
    tmp_path: Path,
) -> None:
    answer = ask(tmp_path, "?start=11")
    assert (answer.text, answer.headers["x-flow-log-start"]) == ("0123456789", "0")


@pytest.mark.parametrize("start", ["x", "1.5", "", "9" * 30, "--1"])
def test_invalid_start_parameter_returns_400(tmp_path: Path, start: str) -> None:
    assert ask(tmp_path, f"?start={start}").status_code == 400


@pytest.mark.parametrize(
    ("byte_range", "status", "text", "content_range"),
    [
        ("bytes=0-3", 206, "0123", "bytes 0-3/10"),
        ("bytes=8-", 206, "89", "bytes 8-9/10"),
        ("bytes=-4", 206, "6789", "bytes 6-9/10"),
        ("bytes=5-500", 206, "56789", "bytes 5-9/10"),
        ("bytes=10-", 416, "", "bytes */10"),
        ("bytes=5-3", 416, "", "bytes */10"),
        ("bytes=-0", 416, "", "bytes */10"),
        ("lines=0-3", 200, "0123456789", None),
        ("bytes=0-1,3-4", 200, "0123456789", None),
        ("bytes=-", 200, "0123456789", None),
    ],
)
def test_range_header_selects_bytes(
    tmp_path: Path, byte_range: str, status: int, text: str, content_range: str | None
) -> None:
    answer = ask(tmp_path, headers={"Range": byte_range})
    assert (answer.status_code, answer.text) == (status, text)
    assert answer.headers.get("content-range") == content_range


def test_log_response_is_capped_at_size_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "LOG_BYTES_MAX", 4)
    assert ask(tmp_path).text == "6789"
    assert ask(tmp_path, "?start=1").text == "1234"
    assert ask(tmp_path, headers={"Range": "bytes=2-"}).headers["content-range"] == "bytes 2-5/10"
