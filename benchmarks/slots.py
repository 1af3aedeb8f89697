"""Many slots and many jobs on one machine: how long checkpoints last, what the JobManager takes.

    scripts/bench slots [--slots 16 32] [--jobs 200] [--seconds 30]

`--slots`: a standalone cluster of two TaskManagers runs one job over all of its slots, in which
each slot sends records to all others as fast as it can, with a checkpoint every two seconds. Shown
are how long those took (first to last acknowledgement), what a slot occupies, and records read.

`--jobs`: a cluster with a slot for each job gets as many jobs, which wait. Shown is what the
JobManager and its coordinator processes occupy, their common pages counted once. Exit code 1 if
that is more than the 1,024 MiB that `yarn-session` gives it.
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
#: What a job that waits does not need more of.
SLOT_MIB = 64
STARTED_WITHIN_S = 300.0


# -------------------------------------------------------------------------------------- the jobs


def exchange(env: Any) -> None:
    """Each slot sends to all others, as fast as it can."""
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
    """A job that waits for its first record."""
    from flowyarn.datastream.functions import SourceFunction

    class Silent(SourceFunction):
        def run(self, ctx: Any) -> None:
            while True:
                time.sleep(1)

        def cancel(self) -> None:
            """Nothing holds it: its thread is interrupted."""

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
    """Memory of a process; what it shares counts by the part that is its own (PSS)."""
    try:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    except OSError:
        return 0.0
    found = re.search(r"^Pss: +(\d+) kB", text, re.MULTILINE)
    return int(found.group(1)) / 1024 if found else 0.0


def processes(directory: Path, daemon: str) -> dict[int, str]:
    """The processes of the cluster below its `daemon`s: "standalonesession" or "taskexecutor"."""
    files = directory.glob(f"*{daemon}*.pid")
    return tree([int(pid) for file in files for pid in file.read_text().split()])


class Jobs:
    """A running cluster and what it says of its jobs."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.directory = Path(cluster.environment["FLOW_PID_DIR"])

    def ask(self, path: str) -> Any:
        """What REST answers."""
        with urllib.request.urlopen(f"http://{self.cluster.rest}{path}", timeout=30) as answer:
            return json.load(answer)

    def submit(self, name: str, number: int, parallelism: int) -> list[str]:
        """Submit jobs, and wait until all their tasks run; gives their ids."""
        asked = ["-m", self.cluster.rest, "-p", str(parallelism), __file__]
        self.cluster.script("flow", "run", *asked, "--job", name, str(number))
        until = time.monotonic() + STARTED_WITHIN_S
        while time.monotonic() < until:
            ids = [job["id"] for job in self.ask("/jobs")["jobs"]]
            if len(ids) == number and all(self._runs(job_id) for job_id in ids):
                return ids
            time.sleep(0.5)
        raise SystemExit(f"the jobs do not run after {STARTED_WITHIN_S:.0f} s")

    def _runs(self, job_id: str) -> bool:
        vertices = self.ask(f"/jobs/{job_id}")["vertices"]
        return all(vertex["status"] == "RUNNING" for vertex in vertices)


def with_slots(slots: int, seconds: float) -> None:
    """One job over all slots."""
    from run import cluster

    with tempfile.TemporaryDirectory() as checkpoints:
        options = ("-D", f"taskmanager.numberOfTaskSlots={slots // 2}")
        kept = ("-D", f"execution.checkpointing.dir={checkpoints}")
        with cluster(*options, *kept) as started:
            jobs = Jobs(started)
            (job_id,) = jobs.submit("exchange", 1, slots)
            time.sleep(seconds)
            history = jobs.ask(f"/jobs/{job_id}/checkpoints")["history"]
            lasted = [
                done["end_to_end_duration"] / 1000
                for done in history
                if done["status"] == "COMPLETED"
            ]
            read = jobs.ask(f"/jobs/{job_id}")["vertices"][1]["metrics"]["read-records"]
            every = map(occupied_mib, processes(jobs.directory, "taskexecutor"))
            slot_mib = median(sorted(every)[-slots:])
    shown = f"{median(lasted):.1f} s [{min(lasted):.1f}..{max(lasted):.1f}]" if lasted else "none"
    print(f"| {slots} slots | checkpoints {shown} | a slot {slot_mib:.0f} MiB | {read:,} records |")


def with_jobs(number: int) -> int:
    """Many jobs that wait; the exit code."""
    from run import cluster

    each = -(-number // 2)
    memory = f"taskmanager.memory.process.size={each * SLOT_MIB + 512}m"
    with cluster("-D", f"taskmanager.numberOfTaskSlots={each}", "-D", memory) as started:
        jobs = Jobs(started)
        jobs.submit("wait", number, 1)
        found = processes(jobs.directory, "standalonesession")
        mib = sum(map(occupied_mib, found))
    print(f"| {number} jobs | JobManager {mib:.0f} MiB in {len(found)} processes |")
    return 1 if mib > JOB_MANAGER_MIB_MAX else 0


def main() -> int:
    """Measure what is asked for."""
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
