"""Tests for archived jobs and the history server after a YARN cluster has shut down."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from browser import chromium
from deadline import DEADLINE_S
from hadoop import Hadoop, User, wait_until
from ports import free_port

PRICES = """
from flowyarn.datastream import StreamExecutionEnvironment


def check(price):
    if price < 0:
        raise ValueError(f"{price} is not a price")
    print("looked at", price)
    return price


env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection([7, -1]).map(check).print()
env.execute("prices")
"""


@pytest.fixture
def directory(hadoop: Hadoop) -> Iterator[str]:
    """Create a job archive directory that all users' clusters can write to."""
    files, path = hadoop.filesystem, f"/ended-{uuid.uuid4().hex}"
    files.makedirs(path)
    files.client.set_permission(path, 0o1777)
    yield f"{hadoop.default_fs}{path}"
    files.rm(path, recursive=True)


@pytest.fixture
def history_server(user: User, directory: str) -> Iterator[int]:
    """Start a history server for the archive directory and yield its port."""
    port, ready = free_port(), user.work / "ready"
    command = ("flow", "history-server", f"-Dhistoryserver.web.port={port}")
    server = user.start(
        *command,
        f"-Dhistoryserver.archive.fs.dir={directory}",
        environ={"FLOW_READY_FILE": str(ready)},
    )
    try:
        wait_until(ready.exists, "the history server is up")
        yield port
    finally:
        server.terminate()
        _, stderr = server.communicate(timeout=DEADLINE_S)
        assert server.returncode == 0, stderr


@pytest.mark.extended
def test_archived_job_is_visible_in_cli_and_history_server(
    user: User, directory: str, history_server: int
) -> None:
    (user.work / "prices.py").write_text(PRICES)
    archiving = f"-Djobmanager.archive.fs.dir={directory}"
    ran = user.flow("run", archiving, "-m", "yarn-cluster", "-yjm", 768, "-ytm", 512, "prices.py")
    assert ran.returncode == 1 and "ValueError: -1 is not a price" in ran.stderr, ran.stderr
    app = user.applications()[0]
    user.hadoop.wait_for_state(app["id"])

    def listed(*where: str) -> list[dict[str, Any]]:
        listing = user.flow("list", "-a", "--json", *where)
        assert listing.returncode == 0, listing.stderr
        return [job for job in json.loads(listing.stdout) if job["name"] == "prices"]

    [job] = listed("-m", f"localhost:{free_port()}", archiving)
    assert job["state"] == "FAILED"
    server = f"localhost:{history_server}"
    assert wait_until(lambda: listed("-m", server), "the history server has read it") == [job]
    with chromium() as browser:
        browser.open(user.flow("web", "-m", server).stdout.strip())
        browser.click("td a", "prices")
        browser.find("h1 .badge", "FAILED")
        browser.click(".tabs a", "Exceptions")
        assert "ValueError: -1 is not a price" in browser.find("pre.trace").text
        logs = browser.find("a", "in YARN")
        printed = user.flow(*(logs.get_attribute("title") or "").split()[1:])
        assert "looked at 7" in printed.stdout, printed.stderr
        logs.click()
        browser.see(app["id"])
