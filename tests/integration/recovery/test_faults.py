"""Client-visible behavior when processes crash, hang or are interrupted during a job."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
import urllib.request
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from run_directory import scratch_directory

from flowyarn_engine.rpc.auth import read_secret, rest_token

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[3]
MARK = "FLOWYARN_TEST_RUN"
BEGIN = """
import os, sys, time
from flowyarn.common import Types
from flowyarn.datastream import *
env = StreamExecutionEnvironment.get_execution_environment()
"""
#: Writes to a file to signal that user code is running, which is not otherwise observable. The file
#: is closed explicitly because Python discards a KeyboardInterrupt that arrives while it finalizes
#: an unclosed file.
RUNS = "with open(os.environ['FLOWYARN_TEST_FILE'], 'a') as file: file.write('x')"
#: Sleeps in slices, because Python does not handle a signal that arrives just before a sleep begins
#: until that sleep has ended.
SLEEPS = f"""
def work(value):
    {RUNS}
    for _ in range(3600):
        time.sleep(1)
env.from_collection([1, 2, 3, 4]).rebalance().map(work).write_as_text("out")
env.execute("sleeper")
"""


class Place:
    """A configured directory for running commands and checking for leaked processes and files."""

    def __init__(self, directory: Path, heartbeat_timeout: str = "1 h") -> None:
        # By default, a killed process must be detected without the heartbeat timeout.
        self.directory = directory
        self.run = uuid.uuid4().hex
        for name in ("conf", "pids", "log"):
            (directory / name).mkdir(parents=True)
        # A short path, because the length of the socket paths under it is limited.
        self.temporary = scratch_directory()
        self.rest = f"http://127.0.0.1:{free_port()}"
        (directory / "conf" / "flow-conf.yaml").write_text(
            f"jobmanager.rpc.port: {free_port()}\nrest.port: {self.rest.rsplit(':')[-1]}\n"
            f"security.internal.secret-file: {directory}/secret\n"
            f"heartbeat.interval: 100 ms\nheartbeat.timeout: {heartbeat_timeout}\n"
            "client.heartbeat.interval: 200 ms\nclient.heartbeat.timeout: 2 s\n"
        )
        self.runs = directory / "runs"
        self.environ = {
            **os.environ,
            MARK: self.run,
            "FLOWYARN_TEST_FILE": str(self.runs),
            "FLOW_CONF_DIR": str(directory / "conf"),
            "FLOW_PID_DIR": str(directory / "pids"),
            "FLOW_LOG_DIR": str(directory / "log"),
            "FLOW_JOBS_DIR": str(directory / "jobs"),
            "TMPDIR": str(self.temporary),
        }

    def start(self, text: str, *command: str) -> subprocess.Popen[str]:
        """Start `command job.py` and wait until its user code is running."""
        self.runs.unlink(missing_ok=True)
        (self.directory / "job.py").write_text(BEGIN + textwrap.dedent(text))
        process = subprocess.Popen(
            [*command, "job.py"],
            cwd=self.directory,
            env=self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        await_condition(lambda: self.runs.exists() or process.poll() is not None)
        assert process.poll() is None, process.communicate()
        return process

    def flow(self, text: str, *options: str) -> subprocess.Popen[str]:
        return self.start(text, sys.executable, "-m", "flowyarn.cli.main", "run", *options)

    def script(self, name: str, *arguments: str) -> None:
        done = subprocess.run(
            [str(HOME / "scripts" / f"{name}.sh"), *arguments],
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        assert done.returncode == 0, done

    def pid(self, kind: str) -> int:
        [path] = (self.directory / "pids").glob(f"*-{kind}.pid")
        return int(path.read_text().split()[-1])

    def left(self) -> list[Any]:
        """Return the remaining processes and temporary files of all commands started here."""
        leftovers: list[Any] = list(self.temporary.iterdir())
        for process in psutil.process_iter():
            try:
                ended = process.status() == psutil.STATUS_ZOMBIE
                if not ended and process.environ().get(MARK) == self.run:
                    leftovers.append(process)
            except psutil.Error:
                continue
        return leftovers

    def check_nothing_is_left(self) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while (left := self.left()) and time.monotonic() < deadline:
            time.sleep(0.01)
        for process in left:
            if isinstance(process, psutil.Process):  # kill it so that it cannot affect later tests
                with contextlib.suppress(psutil.Error):
                    process.kill()
                    process.wait(DEADLINE_S)
        assert left == []
        self.temporary.rmdir()

    def results(self) -> list[Path]:
        """Return the committed output files, which would suggest that a job had succeeded."""
        out = self.directory / "out"
        return [out] if out.is_file() else [path for path in out.glob("*") if path.name[0] != "."]


class Cluster(Place):
    """A standalone cluster with two slots, started by the scripts."""

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(self.rest + path, timeout=DEADLINE_S) as answer:
            return json.load(answer)

    def start_task_manager(self) -> None:
        self.script("taskmanager", "start", "-D", "taskmanager.numberOfTaskSlots=2")
        await_condition(lambda: self.get("/overview")["slots-available"] == 2)

    def slots(self) -> list[psutil.Process]:
        manager = psutil.Process(self.pid("taskexecutor"))
        return [slot for zygote in manager.children() for slot in zygote.children()]

    def only_job(self) -> str:
        running = [job["id"] for job in self.get("/jobs")["jobs"] if job["status"] == "RUNNING"]
        [job_id] = running
        return str(job_id)

    def await_state(self, job_id: str, state: str) -> None:
        await_condition(lambda: self.get(f"/jobs/{job_id}")["state"] == state)


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    place = Place(tmp_path)
    yield place
    place.check_nothing_is_left()


@pytest.fixture(scope="module")
def module_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("faults"))
    try:
        cluster.script("jobmanager", "start")
        cluster.start_task_manager()
        yield cluster
    finally:
        cluster.script("taskmanager", "stop-all")
        cluster.script("jobmanager", "stop-all")
        cluster.check_nothing_is_left()


@pytest.fixture
def cluster(module_cluster: Cluster) -> Iterator[Cluster]:
    """The module's shared cluster. After each test, checks that all slots are free again."""
    yield module_cluster
    await_condition(lambda: module_cluster.get("/overview")["slots-available"] == 2)
    assert module_cluster.results() == []
    await_condition(lambda: not module_cluster.slots())


def ended(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    out, err = process.communicate(timeout=DEADLINE_S)
    assert "flowyarn_engine" not in err, err
    return process.returncode, out, err


# ---------------------------------------------------------------------------------- Ctrl-C


@pytest.mark.extended(except_for=["plain-1"])
@pytest.mark.slow
@pytest.mark.parametrize("parallelism", ["1", "2"])
@pytest.mark.parametrize("options", [(), ("-sae",)], ids=["plain", "sae"])
def test_ctrl_c_stops_embedded_job(place: Place, parallelism: str, options: tuple[str]) -> None:
    process = place.flow(SLEEPS, "-t", "local", "-p", parallelism, *options)
    os.killpg(process.pid, signal.SIGINT)
    code, _, err = ended(process)
    assert (code, err) == (130, "")
    assert place.results() == []


@pytest.mark.extended(except_for=["1"])
@pytest.mark.parametrize("parallelism", ["1", "2"])
def test_ctrl_c_stops_program_run_directly_with_python(place: Place, parallelism: str) -> None:
    text = f"env.set_parallelism({parallelism})\n{SLEEPS}"
    process = place.start(text, sys.executable)
    os.killpg(process.pid, signal.SIGINT)
    _, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode in (130, -signal.SIGINT)
    assert err.rstrip().endswith("KeyboardInterrupt")
    assert place.results() == []


@pytest.mark.extended
def test_job_with_shutdown_on_attached_exit_is_suspended_when_the_client_is_killed(
    cluster: Cluster,
) -> None:
    process = cluster.flow(SLEEPS, "-p", "2", "-sae")
    job_id = cluster.only_job()
    await_condition(
        lambda: cluster.get(f"/jobs/{job_id}")["duration"] > 3_000
    )  # client heartbeats keep the job alive
    assert cluster.get(f"/jobs/{job_id}")["state"] == "RUNNING"
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate(timeout=DEADLINE_S)
    cluster.await_state(job_id, "SUSPENDED")


# -------------------------------------------------------------------------- cancellation


def cancel(cluster: Cluster, job_id: str) -> None:
    url = f"{cluster.rest}/jobs/{job_id}?mode=cancel"
    token = rest_token(read_secret(cluster.directory / "secret"))
    request = urllib.request.Request(url, b"", {"Authorization": f"Bearer {token}"}, method="PATCH")
    urllib.request.urlopen(request, timeout=DEADLINE_S).close()
    cluster.await_state(job_id, "CANCELED")


WORK = {
    "sleeps": "time.sleep(3600)",
    "loops": "exec('while True: pass')",
    "swallows": """
    while True:
        try:
            time.sleep(0.01)
        except Exception:
            pass
    """,
    "in C": "sum(range(10**11))",
}


@pytest.mark.extended
@pytest.mark.parametrize("work", WORK)
def test_cancellation_stops_user_code_that_never_returns(cluster: Cluster, work: str) -> None:
    body = textwrap.indent(textwrap.dedent(WORK[work]).strip(), "    ")
    text = (
        f"def work(value):\n    {RUNS}\n{body}\n"
        "env.from_collection([1, 2, 3, 4]).rebalance().map(work).print()\nenv.execute()"
    )
    process = cluster.flow(text, "-p", "2")
    cancel(cluster, cluster.only_job())
    code, _, err = ended(process)
    assert code == 1
    assert re.search("^error: job [0-9a-f]{32} was cancelled$", err, re.M)


@pytest.mark.extended
def test_cancellation_stops_blocked_source(cluster: Cluster) -> None:
    text = f"""
    class Blocked(SourceFunction):
        def run(self, ctx):
            ctx.collect(1)
            {RUNS}
            time.sleep(3600)
        def cancel(self):
            pass
    env.add_source(Blocked()).map(lambda n: n).print()
    env.execute()
    """
    process = cluster.flow(text)
    cancel(cluster, cluster.only_job())
    assert ended(process)[0] == 1


@pytest.mark.extended
def test_cancellation_stops_backpressured_job(cluster: Cluster) -> None:
    text = f"""
    def slowly(text):
        {RUNS}
        time.sleep(0.05)
    records = env.from_collection(["x" * 1000] * 100_000).rebalance().map(lambda text: text)
    records.rebalance().map(slowly).filter(lambda _: False).print()
    env.execute()
    """
    process = cluster.flow(text, "-p", "2")
    cancel(cluster, cluster.only_job())
    assert ended(process)[0] == 1


# -------------------------------------------------------------------------------- killed processes


def test_job_fails_when_a_slot_process_is_killed(cluster: Cluster) -> None:
    process = cluster.flow(SLEEPS, "-p", "2")
    job_id, slot = cluster.only_job(), cluster.slots()[0]
    slot.kill()
    cluster.await_state(job_id, "FAILED")
    code, _, err = ended(process)
    assert code == 1
    assert f"slot process {slot.pid} ended: killed by SIGKILL" in err
    assert len(re.findall("^error: ", err, re.M)) == 1


@pytest.mark.extended
def test_embedded_job_fails_when_a_slot_process_is_killed(place: Place) -> None:
    process = place.flow(SLEEPS, "-t", "local", "-p", "2")
    [driver] = psutil.Process(process.pid).children()
    slot = next(slot for zygote in driver.children() for slot in zygote.children())
    slot.kill()
    code, _, err = ended(process)
    assert code == 1
    assert f"slot process {slot.pid} ended: killed by SIGKILL" in err
    assert place.results() == []


@pytest.mark.extended
def test_killing_a_task_manager_fails_the_job_without_waiting_for_the_heartbeat_timeout(
    cluster: Cluster,
) -> None:
    process = cluster.flow(SLEEPS, "-p", "2")
    job_id, slots = cluster.only_job(), cluster.slots()
    [view] = cluster.get("/taskmanagers")["taskmanagers"]
    os.kill(cluster.pid("taskexecutor"), signal.SIGKILL)
    cluster.await_state(job_id, "FAILED")
    assert cluster.get("/taskmanagers")["taskmanagers"] == []
    code, _, err = ended(process)
    assert code == 1
    assert f"TaskManager {view['id']}" in err and "Traceback" not in err
    assert psutil.wait_procs(slots, DEADLINE_S)[1] == []
    cluster.start_task_manager()


@pytest.mark.extended
def test_unresponsive_task_manager_fails_job_after_heartbeat_timeout(place: Place) -> None:
    cluster = Cluster(place.directory / "own", heartbeat_timeout="3 s")
    cluster.script("jobmanager", "start")
    try:
        cluster.start_task_manager()
        process = cluster.flow(SLEEPS, "-p", "2")
        job_id, pid = cluster.only_job(), cluster.pid("taskexecutor")
        os.kill(pid, signal.SIGSTOP)
        try:
            cluster.await_state(job_id, "FAILED")
        finally:
            os.kill(pid, signal.SIGCONT)
        code, _, err = ended(process)
        assert code == 1
        silence = re.search(r"silent for (\d+) s \(heartbeat.timeout\)", err)
        assert silence and int(silence[1]) >= 3, err
    finally:
        cluster.script("taskmanager", "stop-all")
        cluster.script("jobmanager", "stop-all")
    cluster.check_nothing_is_left()


@pytest.mark.extended
def test_client_reports_the_lost_connection_when_the_job_manager_is_killed(place: Place) -> None:
    cluster = Cluster(place.directory / "own")
    cluster.script("jobmanager", "start")
    try:
        cluster.start_task_manager()
        process = cluster.flow(SLEEPS, "-p", "2")
        job_id = cluster.only_job()
        os.kill(cluster.pid("standalonesession"), signal.SIGKILL)
        code, _, err = ended(process)
        assert code == 1
        assert f"lost the connection to the JobManager while waiting for job {job_id}" in err
        assert "Hint: " in err and "Traceback" not in err
        await_condition(lambda: not cluster.slots())
        assert cluster.results() == []
    finally:
        cluster.script("taskmanager", "stop-all")
        cluster.script("jobmanager", "stop-all")
    cluster.check_nothing_is_left()


@pytest.mark.extended
def test_start_cluster_script_uses_localhost_without_masters_and_workers_files(
    place: Place,
) -> None:
    cluster = Cluster(place.directory / "own")  # conf has no masters or workers file
    cluster.script("start-cluster")
    try:
        await_condition(lambda: cluster.get("/overview")["taskmanagers"] == 1)
        logs = list((cluster.directory / "log").iterdir())
        assert {path.suffix for path in logs} == {".log", ".out"}
        assert {path.stat().st_mode & 0o777 for path in logs} == {0o600}
    finally:
        cluster.script("stop-cluster")
    cluster.check_nothing_is_left()


# ---------------------------------------------------------------------- regression tests for hangs


@pytest.mark.extended
@pytest.mark.parametrize(
    "text",
    [
        "env.read_text_file('/not/there').print()",
        "env.from_collection(['a b', 'c a']).map(lambda l: (l[0], 1))"
        ".key_by(lambda p: p[0]).reduce(lambda a, b: a).print()",
    ],
    ids=["fails before its slot runs", "reduce"],
)
def test_repeated_jobs_terminate_regardless_of_thread_timing(place: Place, text: str) -> None:
    program = (
        BEGIN.replace("env = ", "")
        + "for _ in range(30):\n"
        + "    env = StreamExecutionEnvironment.get_execution_environment()\n"
        + f"    {text}\n"
        + "    try:\n        env.execute()\n"
        + "    except Exception as error:\n        assert 'does not exist' in str(error)\n"
    )
    (place.directory / "loop.py").write_text(program)
    done = subprocess.run(
        [sys.executable, "-X", "faulthandler", "loop.py"],
        cwd=place.directory,
        env=place.environ,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
