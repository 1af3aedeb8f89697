"""`flow cluster`: managing a standalone cluster from a pip installation, without scripts."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from ports import free_port

pytestmark = pytest.mark.integration

#: A fake ssh that only records its arguments.
SSH = '#!/bin/sh\nprintf "%s\\n" "$*" >> "$0.said"\n'


class Flow:
    """A runner for the `flow` command with an isolated configuration and home directory."""

    def __init__(self, directory: Path) -> None:
        (directory / "conf").mkdir()
        self.directory = directory
        self.rest_port = free_port()
        (directory / "conf" / "flow-conf.yaml").write_text(
            f"rest.port: {self.rest_port}\njobmanager.rpc.port: {free_port()}\n"
            f"security.internal.secret-file: {directory}/secret\n"
        )
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("FLOW_")}
        self.environ = {
            **inherited,
            "FLOW_CONF_DIR": str(directory / "conf"),
            "FLOW_RUN_DIR": str(directory / "run"),
            "HOME": str(directory),
            "PATH": f"{directory}:{os.environ['PATH']}",
        }

    def __call__(self, *arguments: str, code: int = 0) -> str:
        done = subprocess.run(
            [sys.executable, "-P", "-m", "flowyarn.cli.main", *arguments],
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr


@pytest.fixture
def flow(tmp_path: Path) -> Iterator[Flow]:
    flow = Flow(tmp_path)
    yield flow
    (tmp_path / "conf" / "workers").unlink(missing_ok=True)
    flow("cluster", "stop")


@pytest.mark.extended
def test_cluster_starts_reports_status_and_stops(flow: Flow) -> None:
    assert "no cluster is running on this machine" in flow("cluster", "status", code=1)
    assert "Starting taskexecutor" in flow("cluster", "start")
    running = flow("cluster", "status")
    assert re.search(rf"^JobManager: process \d+, http://.*:{flow.rest_port}$", running, re.M)
    assert running.count("TaskManager") == 1
    assert "No running jobs" in flow("list")
    logs = [path.suffix for path in (flow.directory / ".flowyarn" / "log").iterdir()]
    assert sorted(logs) == [".log", ".log", ".out", ".out"]
    assert (flow.directory / ".flowyarn" / "jobs").is_dir()
    port = f"rest.port={free_port()}"
    second = flow("cluster", "jobmanager", "start", "-D", port, code=1)
    assert "standalonesession did not start" in second and "cannot listen" in second
    stopped = flow("cluster", "stop")
    assert stopped.index("standalonesession") < stopped.index("taskexecutor")
    assert "no cluster is running on this machine" in flow("cluster", "status", code=1)


def test_daemon_writes_its_log_to_the_configured_directory(flow: Flow) -> None:
    flow("cluster", "jobmanager", "start", "-D", f"env.log.dir={flow.directory}/logs")
    assert {path.suffix for path in (flow.directory / "logs").iterdir()} >= {".log", ".out"}


def test_cluster_start_uses_ssh_for_remote_hosts(flow: Flow) -> None:
    (flow.directory / "ssh").write_text(SSH)
    (flow.directory / "ssh").chmod(0o700)
    (flow.directory / "conf" / "masters").write_text("one:8082  # leads\n\ntwo\n")
    (flow.directory / "conf" / "workers").write_text("three\nthree\n")
    flow("cluster", "start", "-D", "a.b=1 2", "--configDir", str(flow.directory / "conf"))
    ssh_calls = (flow.directory / "ssh.said").read_text().splitlines()
    assert [line.split()[1] for line in ssh_calls] == ["one", "two", "three", "three"]
    start = "flowyarn.cli.main cluster jobmanager start -D"
    assert f"{start} jobmanager.rpc.address=one -D rest.port=8082 -D 'a.b=1 2'" in ssh_calls[0]
    assert all(f"FLOW_CONF_DIR={flow.directory}/conf" in line for line in ssh_calls)
    (flow.directory / "conf" / "masters").unlink()
