"""How long things take on YARN, beside what skein alone needs, and what they take.

    eval "$(scripts/hadoop env)" && scripts/bench yarn [--rounds 5]

The cluster is that of HADOOP_CONF_DIR; its containers must run on this machine, where their memory
is looked at. `skein alone` starts a client, submits an application and waits for one container of
it; `flow run -m yarn-cluster` does that too, and is over when all tasks of the job are RUNNING by
the JobManager's clock. Both begin with a new Python process, have containers of the same sizes and
take turns. Environments are on HDFS before: a first run, not counted, brings them there.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import psutil

from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.hadoop.hdfs import filesystem

MASTER_MIB, WORKER_MIB = 768, 512
SIZES = ("-yjm", f"{MASTER_MIB}", "-ytm", f"{WORKER_MIB}", "-ys", "1")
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
    master=skein.Master(resources=skein.Resources(memory={MASTER_MIB}, vcores=1)),
)
with skein.Client(security=skein.Security.new_credentials(), log_level="ERROR") as client:
    app = client.submit_and_connect(spec)
    while not app.get_containers(states=["RUNNING"]):
        time.sleep(0.05)
    print(time.time(), flush=True)
    app.shutdown()
"""


#: Files on HDFS that are not brought there by a submission of ours.
_NOT_OURS = ("/jobmanager.json", "/token")


def flow(*arguments: object) -> str:
    """What `flow` prints; its failure is ours."""
    command = [str(Path(sys.executable).with_name("flow")), *map(str, arguments)]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    assert found, text
    return found[0]


def skein_alone() -> float:
    """Seconds until a container of an application runs."""
    begun = time.time()
    done = subprocess.run([sys.executable, "-c", SKEIN], check=True, stdout=subprocess.PIPE)
    return float(done.stdout) - begun


def running(cluster: YarnCluster, job_id: str) -> tuple[float, float]:
    """When the JobManager had the JobGraph, and when the last of the job's tasks ran (s)."""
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
        if all(one > 0 for one in entered):
            return job["start-time"] / 1000, max(entered) / 1000
        time.sleep(0.02)


def cluster_of_its_own(program: Path) -> tuple[float, float]:
    """Seconds until its job runs, and what it uploaded (MB)."""
    before = set(stored())
    begun = time.time()
    said = flow("run", "-d", "-m", "yarn-cluster", *SIZES, program)
    job_id = find(r"[0-9a-f]{32}", said)
    application_id = find(r"application_\d+_\d+", said)
    cluster = YarnCluster({}, application_id)
    _, ran = running(cluster, job_id)
    new = {name: size for name, size in stored().items() if name not in before}
    uploaded = sum(size for name, size in new.items() if not name.endswith(_NOT_OURS))
    flow("cancel", "-yid", application_id, job_id)
    wait_for_end(cluster)
    return ran - begun, uploaded / 1e6


def wait_for_end(cluster: YarnCluster) -> None:
    while not getattr(cluster.report(), "ended", True):
        time.sleep(0.1)


def stored() -> dict[str, int]:
    """What this user has on HDFS."""
    home = YarnCluster({}, "application_0_0").base.rpartition("/")[0]
    found = filesystem(home).find(home, detail=True)
    return {name: int(info["size"]) for name, info in found.items()}


def session(program: Path, rounds: int) -> dict[str, list[float]]:
    """Figures of a session with one TaskManager of two slots."""
    command = [str(Path(sys.executable).with_name("yarn-session")), "-d", "-n", "1", "-s", "2"]
    command += ["-jm", f"{MASTER_MIB}", "-tm", "1024"]
    said = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    cluster = YarnCluster({}, find(r"application_\d+_\d+", said))
    named = ("-yid", cluster.application_id)
    figures: dict[str, list[float]] = {}

    def note(what: str, figure: float) -> None:
        figures.setdefault(what, []).append(figure)

    try:
        note("TaskManager and zygote, no slot in use (MB)", memory(cluster, "yarn.task_manager"))
        for _ in range(rounds):
            job_id = find(r"[0-9a-f]{32}", flow("run", "-d", "-p", 2, *named, program))
            received, ran = running(cluster, job_id)
            note("from the JobGraph to all tasks RUNNING (s)", ran - received)
            note("TaskManager, zygote, two slots (MB)", memory(cluster, "yarn.task_manager"))
            note("flow list (s)", timed(lambda: flow("list", *named)))
            flow("cancel", *named, job_id)
            note("JobManager (MB)", memory(cluster, "yarn.job_manager"))
    finally:
        subprocess.run([command[0], "-id", cluster.application_id], input=b"stop\n", check=True)
        wait_for_end(cluster)
    return figures


def memory(cluster: YarnCluster, module: str) -> float:
    """Resident memory of a process of the cluster with all below it, as YARN counts it (MB)."""
    mark = cluster.application_id.removeprefix("application")
    for process in psutil.process_iter():
        try:
            ours = mark in process.environ().get("CONTAINER_ID", "")
            if ours and "python" in process.name() and module in " ".join(process.cmdline()):
                tree = [process, *process.children(recursive=True)]
                return sum(one.memory_info().rss for one in tree) / 1e6
        except psutil.Error:
            continue
    raise AssertionError(f"no {module} runs on this machine")


def timed(work: Callable[[], Any]) -> float:
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


def row(what: str, figures: Iterable[float]) -> str:
    values = sorted(figures)
    return f"| {what} | {statistics.median(values):.2f} [{values[0]:.2f}..{values[-1]:.2f}] |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    assert os.environ.get("HADOOP_CONF_DIR"), 'first: eval "$(scripts/hadoop env)"'
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory, "job.py")
        program.write_text(JOB)
        cluster_of_its_own(program)
        alone, ours, uploads = [], [], []
        for _ in range(rounds):
            alone.append(skein_alone())
            took, uploaded = cluster_of_its_own(program)
            ours.append(took)
            uploads.append(uploaded)
        figures = session(program, rounds)
    print("| | median [min..max] |\n|---|---|")
    print(row("skein alone: application and one container (s)", alone))
    print(row("`flow run -m yarn-cluster`: all tasks RUNNING (s)", ours))
    print(
        row("the difference, round by round (s)", (b - a for a, b in zip(alone, ours, strict=True)))
    )
    print(row("uploaded by a warm submission (MB)", uploads))
    for what, values in figures.items():
        print(row(what, values))


if __name__ == "__main__":
    main()
