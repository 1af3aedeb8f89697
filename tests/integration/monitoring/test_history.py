"""Access to archived jobs after their cluster has shut down."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from browser import chromium
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition

from flowyarn.cli.main import flow
from flowyarn.common.configuration import Configuration
from flowyarn_engine.entrypoint import job_manager as entry
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring import archivist
from flowyarn_engine.jobmanager.settings import worker_settings
from tests.unit.engine.jobmanager.graphs import graph

pytestmark = pytest.mark.integration


@pytest.fixture
def archived(start_cluster: Callable[..., Any], tmp_path: Path) -> tuple[Path, str, str]:
    """A cluster's archive directory, and the IDs of a finished job and a failed job in it."""
    directory = tmp_path / "ended"
    cluster = start_cluster(
        task_managers=1, slots=1, options=f"jobmanager.archive.fs.dir: {directory}"
    )

    def fail(number: int) -> int:
        raise ValueError(f"{number} is not a price")

    env = cluster.environment(1)
    env.from_collection([1]).print()
    done = env.execute("done").get_job_id()
    env = cluster.environment(1)
    env.from_collection([7]).map(fail).print()
    failed = env.execute_async("prices")
    assert failed.get_job_execution_result().exception(DEADLINE_S) is not None
    await_condition(lambda: len(list(directory.glob("?" * 32))) == 2)
    return directory, str(done), str(failed.get_job_id())


@pytest.fixture
def history_server(archived: tuple[Path, str, str], tmp_path: Path) -> Iterator[int]:
    """The port of a history server that serves the archived jobs."""
    port, ready = free_port(), tmp_path / "ready"
    command = [sys.executable, "-m", "flowyarn.cli.main", "history-server"]
    command += ["-D", f"historyserver.archive.fs.dir={archived[0]}"]
    command += ["-D", f"historyserver.web.port={port}"]
    server = subprocess.Popen(command, env={**os.environ, "FLOW_READY_FILE": str(ready)})
    try:
        await_condition(ready.exists)
        yield port
    finally:
        server.terminate()
        assert server.wait(DEADLINE_S) == 0


@pytest.mark.extended
@pytest.mark.external
def test_history_server_shows_archived_jobs_in_web_ui(
    archived: tuple[Path, str, str], history_server: int, capsys: pytest.CaptureFixture[str]
) -> None:
    _, done, failed = archived
    capsys.readouterr()
    assert flow(["list", "-a", "--json", "-m", f"localhost:{history_server}"]) == 0
    listed = {job["id"]: job["state"] for job in json.loads(capsys.readouterr().out)}
    assert listed == {done: "FINISHED", failed: "FAILED"}
    with chromium() as browser:
        assert flow(["web", "-m", f"localhost:{history_server}"]) == 0
        browser.open(capsys.readouterr().out.strip())
        browser.click("td a", "prices")
        browser.find("h1 .badge", "FAILED")
        browser.wait(lambda: browser.all("svg .node"), "graph")
        browser.click(".tabs a", "Exceptions")
        assert "ValueError: 7 is not a price" in browser.find("pre.trace").text
        browser.click(".tabs a", "Checkpoints")
        browser.see("Periodic checkpointing is disabled")
        browser.click(".tabs a", "Configuration")
        browser.find("dt", "Restart strategy")
        assert [link.text for link in browser.all("#nav a")] == ["Overview"]
        assert browser.complaints() == []


@pytest.mark.extended
def test_flow_list_finds_archived_jobs_without_cluster(
    archived: tuple[Path, str, str],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    directory, done, failed = archived
    monkeypatch.setenv("FLOW_CONF_DIR", str(directory))
    capsys.readouterr()
    where = ["-m", f"localhost:{free_port()}", "-D", f"jobmanager.archive.fs.dir={directory}"]
    assert flow(["list", "-a", *where]) == 0
    output = capsys.readouterr().out
    assert f"{done} : done (FINISHED)" in output and f"{failed} : prices (FAILED)" in output
    assert flow(["list", *where]) == 1, "only -a searches the archive directory"


class Pods:
    """A fake Kubernetes deployment for a JobManager that exits with its job.

    `end` simulates the deletion of the cluster and records which archives exist at that time.
    """

    election = None

    def __init__(self, configuration: Configuration, directory: Path) -> None:
        self.configuration, self.directory = configuration, directory
        self.archives: list[str] | None = None

    async def lead(self) -> entry.LeaderContext:
        workers = worker_settings(self.configuration, minimum=0, prefix="pod-")
        return entry.LeaderContext(NoWorkers(), workers, socket.create_server(("127.0.0.1", 0)))

    async def run(self, job_manager: JobManager) -> None:
        job = graph("source")
        await job_manager.submit(job, {})
        await job_manager.cancel(job.job_id)
        await job_manager.wait_ended(job.job_id)

    async def end(self) -> None:
        self.archives = [path.name for path in self.directory.iterdir()]


class NoWorkers:
    """A worker provider that never starts a TaskManager."""

    def start(self, listener: Any) -> None: ...
    def request(self, worker_id: str, avoided: object = (), *, is_spare: bool = False) -> None: ...
    def release(self, worker_id: str) -> None: ...
    async def explain(self, worker_id: str) -> str:
        return ""

    async def close(self) -> None: ...


@pytest.mark.slow
def test_cluster_is_not_deleted_before_job_is_archived(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def files_of(directory: str) -> Any:
        time.sleep(0.5)  # simulate slow storage
        return open_files(directory)

    open_files = archivist.files_of
    monkeypatch.setattr(archivist, "files_of", files_of)
    # On shutdown, the JobManager sets an exit deadline for its process, which here is pytest.
    monkeypatch.setattr(entry, "end_within", lambda seconds: None)
    directory = tmp_path / "ended"
    values = {
        "jobmanager.archive.fs.dir": str(directory),
        "security.internal.secret-file": str(tmp_path / "secret"),
        "jobmanager.rpc.port": "0",
        "rest.port": "0",
    }
    configuration = Configuration(values)
    pods = Pods(configuration, directory)
    asyncio.run(entry.serve(configuration, asyncio.Event(), pods))
    assert pods.archives == [graph("source").job_id]
