"""Logging from user code on a cluster, and `flow logs` over REST."""

from __future__ import annotations

import json
import logging
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.datastream.functions import MapFunction
from flowyarn.errors import JobFailedError
from flowyarn.system.text import printable

pytestmark = [pytest.mark.integration, pytest.mark.slow]

FLOW = [sys.executable, "-m", "flowyarn.cli.main"]
COUNT = 3000
MARK = re.compile(r"\[count [0-9a-f]{8} [^\]]*\((\d)/2\)#0\] logged (\d+) (é*)$")


class Count(MapFunction):
    """Logs one line of varying length per record."""

    def map(self, value: int) -> int:
        logging.getLogger("counter").info("logged %d %s", value, "é" * (value % 300))
        return value


class Cluster:
    """A cluster that logs to files."""

    def __init__(self, started: Any, directory: Path) -> None:
        self.started = started
        self.directory = directory

    def run(self) -> None:
        env = self.started.environment(2)
        numbers = env.from_sequence(1, COUNT).rebalance().map(Count())
        numbers.filter(lambda value: False).print()
        env.execute("count")

    def command(self, *arguments: str) -> list[str]:
        return [*FLOW, "logs", "-m", f"localhost:{self.started.rest_port}", *arguments]

    def logs(self, *arguments: str) -> str:
        done = subprocess.run(
            self.command(*arguments), capture_output=True, text=True, check=True, timeout=DEADLINE_S
        )
        return done.stdout


@pytest.fixture
def cluster(start_cluster: Callable[..., Any], tmp_path: Path) -> Cluster:
    started = start_cluster(task_managers=1, slots=2, options=f"env.log.dir: {tmp_path}")
    return Cluster(started, tmp_path)


def logged(lines: list[str]) -> list[int]:
    """Return the logged numbers, asserting that none of their lines is truncated."""
    numbers = []
    for line in lines:
        if match := MARK.search(line):
            assert len(match[3]) == int(match[2]) % 300
            numbers.append(int(match[2]))
    return numbers


@pytest.mark.extended
def test_task_logs_appear_in_the_task_manager_log_and_in_the_flow_logs_command(
    cluster: Cluster,
) -> None:
    cluster.run()
    (file,) = cluster.directory.glob("*-taskmanager-*.log")
    written: list[str] = []
    deadline = time.monotonic() + DEADLINE_S
    while sum(" terminated: slot process " in line for line in written) < 2:  # the last lines
        assert time.monotonic() < deadline, written[-5:]
        time.sleep(0.05)
        written = file.read_text().splitlines()
    assert sorted(logged(written)) == list(range(1, COUNT + 1))
    assert {match[1] for line in written if (match := MARK.search(line))} == {"1", "2"}

    entries = [json.loads(line) for line in cluster.logs("--json").splitlines()]
    assert [entry["line"] for entry in entries if entry["role"] == "taskmanager"] == written
    data = file.read_bytes()
    for entry in entries[-5:]:
        if entry["role"] == "taskmanager":
            assert data[entry["offset"] :].startswith(entry["line"].encode())

    (job_id,) = set(re.findall(r"job=([0-9a-f]{32})", "".join(written)))
    (name,) = {entry["container"] for entry in entries if entry["role"] == "taskmanager"}
    of_job = cluster.logs(job_id, "--taskmanager", name).splitlines()
    assert logged(of_job) == logged(written) and len(of_job) < len(written)
    assert cluster.logs("ab" * 16) == ""

    manager = cluster.logs("--jobmanager").splitlines()
    assert manager and all(line.startswith("jm@") for line in manager)
    assert len(cluster.logs("-n", "7").splitlines()) == 7
    workers = cluster.logs("--taskmanager", name).splitlines()
    assert len(workers) == len(written) and workers[0].startswith(f"tm-{name}@localhost ")


def hostile(number: int) -> int:
    print(f"\x1b]0;mine\x07{number}\r[other 00000000 slot 1] forged")
    logging.getLogger("counter").warning("\x1b[2J\n2026-12-20 10:00:00,000 INFO  forged")
    raise ValueError("\x1b[2Jno")


def test_control_characters_emitted_by_a_job_are_escaped_in_logs_and_output(
    cluster: Cluster,
) -> None:
    """A job cannot forge log lines or send escape sequences to a terminal."""
    env = cluster.started.environment(1)
    env.from_collection([7]).map(hostile).print()
    with pytest.raises(JobFailedError):
        env.execute("a\n2026-12-20 10:00:00,000 INFO  forged\x1b[2J" + "x" * 900)
    printed = cluster.started.output()
    assert r" slot 0] \x1b]0;mine\x077" in printed
    logs = list(cluster.directory.glob("*.log"))
    assert len(logs) == 2
    for text in (printed, *(file.read_text() for file in logs), cluster.logs()):
        assert printable(text, lines=True) == text
        assert not re.search(r"^(2026-12-20 10:00:00|\[other )", text, re.MULTILINE)
    assert {file.stat().st_mode & 0o777 for file in logs} == {0o600}
    listed = subprocess.run(
        [*FLOW, "list", "-a", "-m", f"localhost:{cluster.started.rest_port}"],
        capture_output=True,
        text=True,
        check=True,
        timeout=DEADLINE_S,
    ).stdout
    (line,) = (line for line in listed.splitlines() if "forged" in line)
    assert line.isprintable()


@pytest.mark.extended
def test_flow_logs_command_in_follow_mode_prints_new_lines_until_the_cluster_stops(
    cluster: Cluster,
) -> None:
    lines: list[str] = []
    with subprocess.Popen(
        cluster.command("-f"), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as follower:
        assert follower.stdout is not None and follower.stderr is not None
        out = follower.stdout
        appeared = threading.Event()

        def read() -> None:
            for line in out:
                lines.append(line.rstrip("\n"))
                if "terminated: slot process" in line:
                    appeared.set()

        reader = threading.Thread(target=read)
        reader.start()
        try:
            cluster.run()
            assert appeared.wait(DEADLINE_S)
            for process in (cluster.started.task_manager, cluster.started.job_manager):
                process.terminate()
                process.wait(DEADLINE_S)
            assert follower.wait(DEADLINE_S) == 0
            assert "the cluster has shut down" in follower.stderr.read()
        finally:
            follower.kill()
            reader.join()
    assert sorted(logged(lines)) == list(range(1, COUNT + 1))
