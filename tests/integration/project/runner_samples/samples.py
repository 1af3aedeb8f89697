"""Tests that test_runner.py passes to `scripts/test`. They write to $SAMPLE_DIRECTORY."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from deadline import HOUR_S
from run_directory import scratch_directory
from server_pool import ServerPool
from services import Service
from startup import start_server

DIRECTORY = Path(os.environ["SAMPLE_DIRECTORY"])


def log(event: str) -> None:
    with (DIRECTORY / "events").open("a") as events:
        print(event, file=events)


def start_daemon() -> None:
    """Start a process that has no parent, its own session, no environment, and ignores SIGTERM."""
    script = f"trap '' TERM INT HUP; echo $$ > {DIRECTORY}/pid; exec sleep {HOUR_S}"
    subprocess.run(["setsid", "--fork", "env", "-i", "/bin/sh", "-c", script], check=True)


def test_hangs_with_daemon() -> None:
    log(str(scratch_directory()))
    start_daemon()
    time.sleep(HOUR_S)


def test_leaks_daemon() -> None:
    start_daemon()


def test_fails_once() -> None:
    is_first_attempt = not (DIRECTORY / "events").exists()
    log("attempt")
    assert not is_first_attempt


def test_exits_process() -> None:
    log("attempt")
    os._exit(0)


def test_skips_without_requirement() -> None:
    pytest.skip("not today")


def test_skips_with_requirement() -> None:
    pytest.skip("needs a unicorn")


def test_starts_server_without_marker(tmp_path: Path) -> None:
    Service("redis", tmp_path).start()


def test_runs_java_without_marker() -> None:
    subprocess.run(["java", "-version"], check=True)


@pytest.mark.external
def test_server_starts_at_second_attempt() -> None:
    script = f"mkdir {DIRECTORY}/tried || exit 0; echo 'error: port is taken' >&2; exit 1"
    command = ["sh", "-c", script]
    start_server("sample", lambda: subprocess.run(command, capture_output=True, text=True))


@contextmanager
def logged_server(name: str) -> Iterator[None]:
    log(f"start {name}")
    yield
    log(f"stop {name}")


@pytest.fixture
def kafka(server_pool: ServerPool) -> None:
    server_pool.get("kafka", lambda: logged_server("kafka"))


@pytest.fixture
def redis(server_pool: ServerPool) -> None:
    server_pool.get("redis", lambda: logged_server("redis"))


def test_pool_a(kafka: None, redis: None) -> None:
    log("a")


def test_pool_b() -> None:
    log("b")


def test_pool_c(kafka: None) -> None:
    log("c")
