"""Time until a job runs on a temporary Hadoop cluster, compared with a plain skein application.

`flow run -m yarn-cluster` is timed until all tasks are RUNNING according to the JobManager's clock.
It alternates with skein, each in a new Python process and with the same container sizes. An
unmeasured first run uploads the Python environments to HDFS.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks import ROOT
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, Series
from flowyarn.deployment.yarn.container_variables import master_variables
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

MASTER_MIB, WORKER_MIB = 768, 512
SIZES = ("-yjm", f"{MASTER_MIB}", "-ytm", f"{WORKER_MIB}", "-ys", "1")
#: With its defaults, skein's JVM exceeds YARN's virtual memory limit.
_MASTER_VARIABLES = master_variables({})
JOB = """
import time
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
numbers = env.generate_sequence(1, 10**9).map(lambda n: time.sleep(0.01) or n)
numbers.key_by(lambda n: n % 7).reduce(lambda a, b: a + b).print()
env.execute("benchmark")
"""
SKEIN = f"""
import time, warnings
warnings.simplefilter("ignore")
import skein

service = skein.Service(
    instances=1, script="sleep 600", resources=skein.Resources(memory={WORKER_MIB}, vcores=1)
)
spec = skein.ApplicationSpec(
    name="skein alone", services=dict(worker=service),
    master=skein.Master(
        resources=skein.Resources(memory={MASTER_MIB}, vcores=1), env={_MASTER_VARIABLES}
    ),
)
with skein.Client(security=skein.Security.new_credentials(), log_level="ERROR") as client:
    app = client.submit_and_connect(spec)
    while not app.get_containers(states=["RUNNING"]):
        time.sleep(0.05)
    print(time.time(), flush=True)
    app.shutdown()
"""


def run(options: Options) -> Iterator[Series]:
    """Measure a per-job cluster, plain skein, and a job in a running session."""
    cases = options.cases(["per-job", "session"])
    if not options.includes(FLOWYARN):
        return
    with tempfile.TemporaryDirectory(prefix="fy-bench-") as directory, hadoop(directory):
        program = Path(directory, "job.py")
        program.write_text(JOB)
        if "per-job" in cases:
            per_job_s(program)
            pairs = [(skein_alone(), per_job_s(program)) for _ in range(options.rounds)]
            skein, per_job = map(list, zip(*pairs, strict=True))
            yield Series(
                "`flow run -m yarn-cluster`, until all tasks run", FLOWYARN, {"wall": per_job}
            )
            title = "Plain skein application, until one container runs"
            yield Series(title, FLOWYARN, {"wall": skein})
        if "session" in cases:
            title = "Job in a running session, from its arrival until all tasks run"
            yield Series(title, FLOWYARN, {"wall": session(program, options.rounds)})


@contextmanager
def hadoop(directory: str) -> Iterator[None]:
    """Run HDFS and YARN during a `with` block, and point this process's environment to them."""

    def script(action: str) -> str:
        command = [str(ROOT / "scripts" / "hadoop"), action, "--home", f"{directory}/hadoop"]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    try:
        script("start")
        exports = (word.partition("=") for word in shlex.split(script("env")))
        os.environ.update({name: os.path.expandvars(value) for name, _, value in exports if value})
        yield
    finally:
        script("stop")


def flow(*arguments: object) -> str:
    """Run the `flow` command and return its stdout. Raise an error if the command fails."""
    command = [str(Path(sys.executable).with_name("flow")), *map(str, arguments)]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def _find(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    assert match, text
    return match[0]


def skein_alone() -> float:
    """Return the seconds until one container of a plain skein application is running."""
    start_time = time.time()
    done = subprocess.run([sys.executable, "-c", SKEIN], check=True, stdout=subprocess.PIPE)
    return float(done.stdout) - start_time


def running(cluster: YarnCluster, job_id: str) -> tuple[float, float]:
    """Wait until all tasks of a job are running.

    Returns:
        The times at which the JobManager received the JobGraph and the last task started running,
        in seconds since the epoch.
    """
    rest = cluster.rest()
    while True:
        job = rest.get(f"/jobs/{job_id}")
        entered = [
            subtask["timestamps"]["RUNNING"]
            for vertex in job["vertices"]
            for subtask in rest.get(f"/jobs/{job_id}/vertices/{vertex['id']}/subtasktimes")[
                "subtasks"
            ]
        ]
        if all(timestamp_ms > 0 for timestamp_ms in entered):
            return job["start-time"] / 1000, max(entered) / 1000
        time.sleep(0.02)


def per_job_s(program: Path) -> float:
    """Return the seconds until a program runs on a per-job cluster."""
    start_time = time.time()
    output = flow("run", "-d", "-m", "yarn-cluster", *SIZES, program)
    job_id = _find(r"[0-9a-f]{32}", output)
    application_id = _find(r"application_\d+_\d+", output)
    cluster = YarnCluster({}, application_id)
    _, ran = running(cluster, job_id)
    flow("cancel", "-yid", application_id, job_id)
    _wait_for_end(cluster)
    return ran - start_time


def _wait_for_end(cluster: YarnCluster) -> None:
    while not getattr(cluster.report(), "ended", True):
        time.sleep(0.1)


def session(program: Path, rounds: int) -> list[float]:
    """Return the seconds until each job runs in a session with one TaskManager and two slots."""
    command = [str(Path(sys.executable).with_name("yarn-session")), "-d", "-n", "1", "-s", "2"]
    command += ["-jm", f"{MASTER_MIB}", "-tm", "1024"]
    output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    cluster = YarnCluster({}, _find(r"application_\d+_\d+", output))
    named = ("-yid", cluster.application_id)
    times_s = []
    try:
        for _ in range(rounds):
            job_id = _find(r"[0-9a-f]{32}", flow("run", "-d", "-p", 2, *named, program))
            received, ran = running(cluster, job_id)
            times_s.append(ran - received)
            flow("cancel", *named, job_id)
    finally:
        subprocess.run([command[0], "-id", cluster.application_id], input=b"stop\n", check=True)
        _wait_for_end(cluster)
    return times_s
