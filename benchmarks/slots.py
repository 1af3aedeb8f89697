"""Benchmark of checkpoint duration and memory with many slots or jobs on one machine.

    scripts/bench slots [--slots 16 32] [--jobs 200] [--seconds 30]

With `--slots`, a standalone cluster with two TaskManagers runs one job on all its slots. Each slot
sends records to all other slots as fast as possible, with a checkpoint every two seconds. The
output shows the end-to-end checkpoint duration, the memory per slot and the number of records read.

With `--jobs N`, a cluster with one slot per job runs N idle jobs. The output shows the memory of
the JobManager and its coordinator processes, counting shared pages once. The exit code is 1 if this
exceeds the 1,024 MiB that `yarn-session` allocates to the JobManager.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from statistics import median
from typing import Any

from backpressure import tree

CHECKPOINT_INTERVAL_MS = 2000
JOB_MANAGER_MIB_MAX = 1024
#: Memory per slot that is sufficient for an idle job.
SLOT_MIB = 64
STARTED_WITHIN_S = 300.0


# -------------------------------------------------------------------------------------- the jobs


def exchange(env: Any) -> None:
    """Build a job in which each slot sends records to all other slots as fast as possible."""
    from flowyarn.common import Types, WatermarkStrategy
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
    from flowyarn.io.discard import DiscardingSink

    env.enable_checkpointing(CHECKPOINT_INTERVAL_MS)
    numbers = env.from_source(
        NumberSequenceSource(0, 1 << 60), WatermarkStrategy.no_watermarks(), "numbers"
    )
    pairs = numbers.map(lambda n: (n % 1000, n), Types.TUPLE([Types.LONG(), Types.LONG()]))
    totals = pairs.key_by(lambda pair: pair[0]).reduce(lambda a, b: (a[0], a[1] + b[1]))
    totals.sink_to(DiscardingSink())


def wait(env: Any) -> None:
    """Build an idle job whose source never emits a record."""
    from flowyarn.datastream.functions import SourceFunction

    class Silent(SourceFunction):
        def run(self, ctx: Any) -> None:
            while True:
                time.sleep(1)

        def cancel(self) -> None:
            """Do nothing, because canceling the job interrupts the source thread."""

    env.add_source(Silent()).map(lambda value: value).print()


def run_job(name: str, number: int) -> None:
    """Submit a job `number` times."""
    from flowyarn.datastream import StreamExecutionEnvironment

    for index in range(number):
        env = StreamExecutionEnvironment.get_execution_environment()
        {"exchange": exchange, "wait": wait}[name](env)
        print(env.execute_async(f"{name} {index}").get_job_id(), flush=True)


# -------------------------------------------------------------------------------- the measurement


def occupied_mib(pid: int) -> float:
    """Return the proportional set size (PSS) of a process in MiB, or 0 if it is unavailable."""
    try:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    except OSError:
        return 0.0
    match = re.search(r"^Pss: +(\d+) kB", text, re.MULTILINE)
    return int(match.group(1)) / 1024 if match else 0.0


def processes(directory: Path, daemon: str) -> dict[int, str]:
    """Return the process trees of the `daemon` type, "standalonesession" or "taskexecutor"."""
    files = directory.glob(f"*{daemon}*.pid")
    return tree([int(pid) for file in files for pid in file.read_text().split()])


class Jobs:
    """A client that submits jobs to a running cluster and queries their status."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.directory = Path(cluster.environment["FLOW_PID_DIR"])

    def get_json(self, path: str) -> Any:
        """Send a GET request to the REST API and return the parsed JSON response."""
        with urllib.request.urlopen(f"http://{self.cluster.rest}{path}", timeout=30) as answer:
            return json.load(answer)

    def submit(self, name: str, number: int, parallelism: int) -> list[str]:
        """Submit jobs, wait until all their tasks are running, and return the job IDs."""
        arguments = ["-m", self.cluster.rest, "-p", str(parallelism), __file__]
        self.cluster.script("flow", "run", *arguments, "--job", name, str(number))
        until = time.monotonic() + STARTED_WITHIN_S
        while time.monotonic() < until:
            ids = [job["id"] for job in self.get_json("/jobs")["jobs"]]
            if len(ids) == number and all(self._runs(job_id) for job_id in ids):
                return ids
            time.sleep(0.5)
        raise SystemExit(f"the jobs did not start within {STARTED_WITHIN_S:.0f} s")

    def _runs(self, job_id: str) -> bool:
        vertices = self.get_json(f"/jobs/{job_id}")["vertices"]
        return all(vertex["status"] == "RUNNING" for vertex in vertices)


def with_slots(slots: int, seconds: float) -> None:
    """Run one job on all slots and print checkpoint durations, memory and records read."""
    from run import cluster

    with tempfile.TemporaryDirectory() as checkpoints:
        options = ("-D", f"taskmanager.numberOfTaskSlots={slots // 2}")
        storage_options = ("-D", f"execution.checkpointing.dir={checkpoints}")
        with cluster(*options, *storage_options) as started:
            jobs = Jobs(started)
            (job_id,) = jobs.submit("exchange", 1, slots)
            time.sleep(seconds)
            history = jobs.get_json(f"/jobs/{job_id}/checkpoints")["history"]
            durations_s = [
                done["end_to_end_duration"] / 1000
                for done in history
                if done["status"] == "COMPLETED"
            ]
            read = jobs.get_json(f"/jobs/{job_id}")["vertices"][1]["metrics"]["read-records"]
            memory_mib = map(occupied_mib, processes(jobs.directory, "taskexecutor"))
            slot_mib = median(sorted(memory_mib)[-slots:])
    summary = (
        f"{median(durations_s):.1f} s [{min(durations_s):.1f}..{max(durations_s):.1f}]"
        if durations_s
        else "none"
    )
    print(f"| {slots} slots | checkpoints {summary} | {slot_mib:.0f} MiB/slot | {read:,} records |")


def with_jobs(number: int) -> int:
    """Run `number` idle jobs, print the JobManager's memory usage, and return the exit code."""
    from run import cluster

    slots_per_task_manager = -(-number // 2)
    memory = f"taskmanager.memory.process.size={slots_per_task_manager * SLOT_MIB + 512}m"
    with cluster(
        "-D", f"taskmanager.numberOfTaskSlots={slots_per_task_manager}", "-D", memory
    ) as started:
        jobs = Jobs(started)
        jobs.submit("wait", number, 1)
        job_manager_processes = processes(jobs.directory, "standalonesession")
        mib = sum(map(occupied_mib, job_manager_processes))
    print(f"| {number} jobs | JobManager {mib:.0f} MiB in {len(job_manager_processes)} processes |")
    return 1 if mib > JOB_MANAGER_MIB_MAX else 0


def main() -> int:
    """Run the benchmarks selected on the command line and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--slots", type=int, nargs="*", default=[16, 32])
    parser.add_argument("--jobs", type=int, default=200)
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--job", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.job:
        run_job(options.job[0], int(options.job[1]))
        return 0
    for slots in options.slots:
        with_slots(slots, options.seconds)
    return with_jobs(options.jobs) if options.jobs else 0


if __name__ == "__main__":
    sys.exit(main())
