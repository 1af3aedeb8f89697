"""Tests for failures on a real YARN cluster, such as killed processes and exceeded memory.

The shared session keeps one TaskManager with one slot and releases any others after a few idle
seconds.
"""

from __future__ import annotations

import json
import re
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S
from hadoop import Hadoop, User, wait_until

from flowyarn.hadoop.application_directory import ApplicationDirectory, JobManagerAddress, base_url
from flowyarn_engine.rpc.certificates import pinned_context

SMALL = ("-jm", "768", "-tm", "512")

SLEEPY = """
import sys, time
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(int(sys.argv[1]))
env.from_sequence(1, int(sys.argv[2])).map(lambda x: time.sleep(0.05) or x).print()
env.execute("sleepy")
"""

#: Sends a signal to a TaskManager, and grows until that process and its descendants have a size.
GREEDY = """
import os, sys, time
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn_engine.taskmanager.process.process_memory import tree_resident_bytes

pid, signal, mebibytes = map(int, sys.argv[1:])

def grow(_):
    os.kill(pid, signal)
    ballast = []
    while tree_resident_bytes(pid) < mebibytes << 20:
        ballast.append(b"x" * (1 << 20))
    time.sleep(3600)

env = StreamExecutionEnvironment.get_execution_environment()
env.from_sequence(1, 1).map(grow).print()
env.execute("greedy")
"""


#: Until it has been restored, this job is too slow to finish within the deadline.
SURVIVOR = """
import sys, time
from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import CheckpointedFunction, MapFunction

class Slowly(MapFunction, CheckpointedFunction):
    def initialize_state(self, context):
        self.pause_s = 0.02 if context.is_restored() else 0.2

    def snapshot_state(self, context):
        pass

    def map(self, x):
        time.sleep(self.pause_s)
        return x % 7, 1

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(500)
counts = (
    env.from_sequence(1, 700)
    .map(Slowly(), Types.TUPLE([Types.INT(), Types.INT()]))
    .key_by(lambda pair: pair[0])
    .reduce(lambda left, right: (left[0], left[1] + right[1]))
)
counts.map(str, Types.STRING()).write_as_text(sys.argv[1])
env.execute("survivor")
"""


class Session:
    """A YARN session, with helpers to run jobs and inspect its processes."""

    def __init__(self, user: User, *arguments: str) -> None:
        self.user = user
        self.hadoop = user.hadoop
        started = user.yarn_session("-d", *SMALL, *arguments)
        assert started.returncode == 0, started.stderr
        match = re.search(r"application_\d+_\d+", started.stdout + started.stderr)
        assert match is not None, started.stdout
        self.id = match.group()

    @property
    def directory(self) -> ApplicationDirectory:
        """The session's application directory on HDFS."""
        base = base_url(self.hadoop.default_fs, self.user.name)
        return ApplicationDirectory(self.hadoop.filesystem, base, self.id)

    @property
    def address(self) -> JobManagerAddress | None:
        """The current address of the session's JobManager."""
        return self.directory.read_address()

    def ask(self, path: str) -> Any:
        """Send a GET request to the session's REST API and return the parsed response."""
        address, credentials = self.address, self.directory.read_credentials()
        assert address is not None and credentials is not None
        token, authority = credentials
        headers = {"Authorization": f"Bearer {token}"}
        request = urllib.request.Request(address.rest + path, headers=headers)
        context = pinned_context(authority)
        with urllib.request.urlopen(request, timeout=DEADLINE_S, context=context) as answer:
            return json.load(answer)

    def task_managers(self) -> dict[str, psutil.Process]:
        """Return the running TaskManager processes by ID."""
        managers = {}
        for process in self.processes("yarn.task_manager"):
            with suppress(psutil.Error, KeyError):  # the process is exiting
                managers[process.environ()["FLOW_TM_ID"]] = process
        return managers

    def processes(self, word: str) -> list[psutil.Process]:
        """Return the session's processes whose command line contains `word`."""
        matching = []
        for process in self.hadoop.processes(self.id):
            try:
                if word in " ".join(process.cmdline()) and "bash" not in process.name():
                    matching.append(process)
            except psutil.Error:
                continue
        return matching

    def run(self, program: str, *arguments: object, name: str = "job.py") -> subprocess.Popen[str]:
        """Start a program in this session with `flow run`."""
        path = self.user.work / name
        path.write_text(program)
        return self.user.start("flow", "run", path, *arguments)

    def stop(self) -> None:
        """Stop the session with the `stop` command and wait for it to end."""
        self.user.yarn_session("-id", self.id, stdin="stop\n")
        self.hadoop.wait_for_state(self.id)


@pytest.fixture(scope="module")
def session(hadoop: Hadoop) -> Iterator[Session]:
    started = Session(
        hadoop.user(machine="failures"), "-n", "1", "-s", "1",
        "-D", "resourcemanager.taskmanager-timeout=3s",
        "-D", "slot.request.timeout=1h",
        "-D", "heartbeat.timeout=1h",  # YARN may be slow to check a container's memory
    )  # fmt: skip
    yield started
    started.stop()


def ended(process: subprocess.Popen[str], timeout: float = DEADLINE_S) -> str:
    """Wait for a command that must fail, and return its stdout and stderr."""
    out, err = process.communicate(timeout=timeout)
    assert process.returncode == 1, out + err
    return out + err


def submitted(process: subprocess.Popen[str]) -> str:
    """Return the ID of the job that a running `flow run` has submitted."""
    assert process.stdout is not None
    for line in process.stdout:
        if match := re.search(r"JobID ([0-9a-f]{32})", line):
            return match.group(1)
    raise AssertionError(process.communicate())


def runs_on(session: Session, count: int, job_id: str) -> dict[str, psutil.Process]:
    """Wait until the job runs on `count` TaskManagers, and return their processes."""

    def ready() -> bool:
        tasks = session.ask(f"/jobs/{job_id}")["vertices"][0]
        return tasks["status"] == "RUNNING" and tasks["tasks"]["RUNNING"] == count

    wait_until(ready, f"{count} tasks run")
    managers = session.task_managers()
    assert len(managers) == count
    return managers


def only_task_manager(session: Session) -> tuple[str, int]:
    """Wait until the session has exactly one TaskManager, and return its ID and process ID."""
    wait_until(
        lambda: (
            len(session.ask("/taskmanagers")["taskmanagers"]) == len(session.task_managers()) == 1
        ),
        "one TaskManager is registered",
    )
    [(name, process)] = session.task_managers().items()
    return name, process.pid


@pytest.mark.extended
def test_killing_a_task_manager_fails_the_job_with_an_error_naming_the_signal(
    session: Session,
) -> None:
    job = session.run(SLEEPY, 1, 10_000)
    [(name, process)] = runs_on(session, 1, submitted(job)).items()

    process.send_signal(signal.SIGKILL)

    error = ended(job)
    assert name in error and "SIGKILL" in error
    others = wait_until(lambda: session.task_managers().keys() - {name}, "another TaskManager")
    assert len(others) == 1


def test_checkpointed_job_survives_task_manager_failure(session: Session) -> None:
    files = session.hadoop.filesystem
    target = session.user.new_url()
    job = session.run(SURVIVOR, target)
    job_id = submitted(job)
    [(name, process)] = runs_on(session, 1, job_id).items()

    def completed() -> int:
        counts = session.ask(f"/jobs/{job_id}/checkpoints")["counts"]
        return int(counts["completed"])

    wait_until(lambda: completed() > 2, "checkpoints are taken")
    process.send_signal(signal.SIGKILL)

    out, err = job.communicate(timeout=DEADLINE_S)
    assert job.returncode == 0, out + err
    assert "restarted from checkpoint" in out + err and name in out + err
    lines = files.cat_file(target).decode().split("\n")
    expected = [str((key, count)) for key in range(7) for count in range(1, 101)]
    assert sorted(filter(None, lines)) == sorted(expected), (
        "each count update must appear exactly once"
    )


@pytest.mark.extended
def test_job_rescales_stops_and_resumes_from_hdfs_savepoint(session: Session) -> None:
    files, user = session.hadoop.filesystem, session.user
    target = user.new_url()
    where = ("-yid", session.id)
    first = session.run(SURVIVOR, target)
    job_id = submitted(first)
    runs_on(session, 1, job_id)

    rescaled = user.flow("rescale", *where, job_id, "-p", "2")
    assert rescaled.returncode == 0, rescaled.stderr
    assert len(session.task_managers()) == 2, "YARN should have started a second TaskManager"
    stopped = user.flow("stop", *where, job_id)
    assert stopped.returncode == 0, stopped.stderr
    out, err = first.communicate(timeout=DEADLINE_S)
    assert first.returncode == 0, out + err

    [savepoint] = re.findall(
        r"Path: (hdfs://\S+/\.flowyarn/savepoints/savepoint-\S+)", stopped.stdout
    )
    resumed = user.flow("run", *where, "-s", savepoint, "job.py", target)
    assert resumed.returncode == 0, resumed.stderr
    lines = b"".join(files.cat(files.find(target)).values()).decode().splitlines()
    expected = [str((key, count)) for key in range(7) for count in range(1, 101)]
    assert sorted(lines) == sorted(expected), "each count update must appear exactly once"


@pytest.mark.extended
def test_job_error_shows_memory_usage_when_a_slot_exceeds_its_memory_limit(
    session: Session,
) -> None:
    """The slot stops growing just below the container's limit, however late it is checked."""
    name, pid = only_task_manager(session)
    error = ended(session.run(GREEDY, pid, 0, 494))
    assert name in session.task_managers()
    assert re.search(r"its processes used \d+ MiB of memory", error), error
    assert re.search(r"a slot's share .*\d+ MiB", error), error


@pytest.mark.extended
def test_job_error_shows_memory_usage_when_yarn_kills_a_container_over_its_limit(
    session: Session,
) -> None:
    name, pid = only_task_manager(session)

    # A stopped TaskManager cannot enforce the slot's memory limit.
    error = ended(session.run(GREEDY, pid, int(signal.SIGSTOP), 600))

    assert name in error and "killed by YARN" in error, error
    # The NodeManager and skein both report the usage, in different words. Either may be first.
    assert re.search(r"[\d.]+ MB of 512 MB physical memory used", error), error
    wait_until(lambda: session.task_managers().keys() - {name}, "another TaskManager")


@pytest.mark.extended
def test_task_managers_start_on_demand_and_are_released_when_idle(session: Session) -> None:
    job = session.run(SLEEPY, 3, 600)
    runs_on(session, 3, submitted(job))
    out, err = job.communicate(timeout=DEADLINE_S)
    assert job.returncode == 0, out + err
    wait_until(lambda: len(session.task_managers()) == 1, "those beyond the minimum are given back")
    running = [c for c in session.hadoop.containers(session.id) if c["state"] == "RUNNING"]
    assert len(running) <= 2 or wait_until(
        lambda: len(session.hadoop.containers(session.id)) == 2, "their containers end"
    )


@pytest.mark.extended
def test_session_recovers_after_application_master_is_killed(
    hadoop: Hadoop,
) -> None:
    session = Session(hadoop.user(machine="again"), "-n", "1", "-s", "1")
    first = session.address
    assert first is not None
    [master] = session.processes("com.anaconda.skein.ApplicationMaster")

    master.send_signal(signal.SIGKILL)

    def moved() -> JobManagerAddress | None:
        now = session.address
        return now if now is not None and now.attempt == 2 else None

    second = wait_until(moved, "the second attempt")
    assert second is not None and second.rpc != first.rpc and second.epoch != first.epoch
    job = session.run(SLEEPY, 1, 20)
    out, err = job.communicate(timeout=DEADLINE_S)
    assert job.returncode == 0, out + err
    session.stop()
