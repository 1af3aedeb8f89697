"""Discovery between JobManager and TaskManager processes. See test_faults.py for failures."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import textwrap
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.client.connect import connect

pytestmark = pytest.mark.integration


PROGRAM = """
import sys, time
from flowyarn.datastream import StreamExecutionEnvironment

def work(value):
    {work}
    return value

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism({parallelism})
env.generate_sequence(0, 10**9).map(work).key_by(lambda n: n % 7).map(lambda n: n).print()
env.execute("job")
"""


class Cluster:
    """A cluster that tracks the processes it starts and stops them on close."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []
        self.options = {
            "jobmanager.rpc.port": "0",
            "rest.port": "0",
            "taskmanager.numberOfTaskSlots": "2",
            "security.internal.secret-file": str(directory / "secret"),
            "heartbeat.interval": "100 ms",
            "heartbeat.timeout": "1 h",
        }

    def start(self, module: str, **options: str) -> subprocess.Popen[bytes]:
        """Start a process and wait until it reports readiness or exits."""
        ready = self.directory / f"ready{len(self.processes)}"
        log = self.directory / f"{module}{len(self.processes)}.log"
        values = self.options | {key.replace("__", "."): value for key, value in options.items()}
        arguments = [part for key, value in values.items() for part in ("-D", f"{key}={value}")]
        environment = os.environ | {
            "FLOW_PID_DIR": str(self.directory),
            "FLOW_READY_FILE": str(ready),
            "FLOW_LOG_FILE": str(log),
        }
        with (self.directory / f"{module}{len(self.processes)}.out").open("wb") as out:
            process = subprocess.Popen(
                [sys.executable, "-m", f"flowyarn_engine.entrypoint.{module}", *arguments],
                env=environment,
                stdout=out,
                stderr=out,
            )
        self.processes.append(process)
        await_condition(lambda: ready.exists() or process.poll() is not None)
        return process

    def start_job_manager(self) -> subprocess.Popen[bytes]:
        process = self.start("job_manager")
        [path] = self.directory.glob("flowyarn-*-standalone.json")
        address = json.loads(path.read_text())
        assert address["pid"] == process.pid
        self.rest = address["rest"].replace("localhost", "127.0.0.1")
        self.options["jobmanager.rpc.port"] = address["rpc"].rsplit(":")[-1]
        return process

    def start_task_manager(self, **options: str) -> subprocess.Popen[bytes]:
        before = len(self.get("/taskmanagers")["taskmanagers"])
        process = self.start("task_manager", **options)
        await_condition(lambda: len(self.get("/taskmanagers")["taskmanagers"]) > before)
        return process

    def output(self, process: subprocess.Popen[bytes]) -> str:
        [path] = self.directory.glob(f"*{self.processes.index(process)}.out")
        return path.read_text()

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(self.rest + path, timeout=DEADLINE_S) as answer:
            return json.load(answer)

    def cancel(self, job_id: str) -> None:
        connect({"rest.address": self.rest}).patch(f"/jobs/{job_id}?mode=cancel")

    def run(
        self, work: str = "time.sleep(0.01)", parallelism: int = 2, wait: str = "RUNNING"
    ) -> str:
        """Submit a detached job and return its ID once all its tasks have the status `wait`."""
        program = self.directory / "program.py"
        text = textwrap.dedent(PROGRAM).format(work=work, parallelism=parallelism)
        program.write_text(text)
        done = subprocess.run(
            [sys.executable, "-m", "flowyarn.cli.main", "run", "-d", str(program)],
            env=os.environ | {"FLOW_PID_DIR": str(self.directory)},
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        match = re.search("JobID ([0-9a-f]{32})", done.stdout)
        assert match, done.stdout + done.stderr
        job_id = match[1]

        def there() -> bool:
            job = self.get(f"/jobs/{job_id}")
            tasks = [vertex["status"] for vertex in job["vertices"]]
            return job["state"] == "RUNNING" and set(tasks) == {wait}

        await_condition(there)
        return job_id

    def state(self, job_id: str) -> str:
        return str(self.get(f"/jobs/{job_id}/status")["status"])

    def slots(self, manager: subprocess.Popen[bytes]) -> list[psutil.Process]:
        """Return the slot processes, which are children of the TaskManager's zygote."""
        return [
            slot for zygote in psutil.Process(manager.pid).children() for slot in zygote.children()
        ]

    def close(self) -> None:
        for process in reversed(self.processes):
            if process.poll() is None:
                process.terminate()
        for process in self.processes:
            try:
                process.wait(DEADLINE_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path)
    try:
        cluster.start_job_manager()
        yield cluster
    finally:
        cluster.close()


@pytest.mark.extended
def test_job_waits_for_missing_slots(cluster: Cluster) -> None:
    cluster.start_task_manager()
    job_id = cluster.run(parallelism=3, wait="SCHEDULED")
    cluster.start_task_manager()
    await_condition(
        lambda: {v["status"] for v in cluster.get(f"/jobs/{job_id}")["vertices"]} == {"RUNNING"},
    )
    cluster.cancel(job_id)
    await_condition(lambda: cluster.state(job_id) == "CANCELED")


def test_task_manager_with_wrong_secret_is_rejected(cluster: Cluster) -> None:
    options = {"security__internal__secret-file": str(cluster.directory / "other")}
    stranger = cluster.start("task_manager", **options)
    assert stranger.wait(DEADLINE_S) == 1
    assert "does not know this cluster's secret" in cluster.output(stranger)
    assert cluster.get("/taskmanagers")["taskmanagers"] == []


@pytest.mark.extended
def test_task_manager_reregisters_with_restarted_job_manager(cluster: Cluster) -> None:
    first = cluster.processes[0]
    manager = cluster.start_task_manager()
    cluster.run()
    first.kill()
    first.wait()
    for path in cluster.directory.glob("flowyarn-*-standalone.json"):
        path.unlink()
    cluster.start_job_manager()
    await_condition(lambda: len(cluster.get("/taskmanagers")["taskmanagers"]) == 1)
    await_condition(lambda: not cluster.slots(manager))
    assert cluster.get("/jobs")["jobs"] == []
    await_condition(lambda: cluster.get("/overview")["slots-available"] == 2)


@pytest.mark.extended
def test_sigterm_to_job_manager_shuts_down_the_whole_cluster_cleanly(cluster: Cluster) -> None:
    job_manager = cluster.processes[0]
    manager = cluster.start_task_manager()
    cluster.run()
    process = psutil.Process(job_manager.pid)
    assert process.memory_info().rss < 120 << 20
    assert not any("pyarrow" in mapped.path for mapped in process.memory_maps())
    slots = cluster.slots(manager)
    job_manager.terminate()
    assert job_manager.wait(DEADLINE_S) == 0
    assert manager.wait(DEADLINE_S) == 0, "the JobManager should shut down the TaskManager"
    assert not any(slot.is_running() for slot in slots)
    assert not list(cluster.directory.glob("flowyarn-*-standalone.json"))
