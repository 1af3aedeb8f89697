"""Back-pressure: a source of more than 10 million records/s into a sink that takes 1,000/s.

    python benchmarks/backpressure.py [--seconds 60] [--warm-up 10]

A standalone cluster of two TaskManagers with three slots each. The flooding job has parallelism 2;
its sinks are in a slot sharing group of their own, so every record crosses between processes.
Through the same connections a second pipeline of that job sends 1,000 records/s, on channels of its
own, and meanwhile a second job runs on the same TaskManagers. Shown: how much each process of the
cluster grows after the warm-up (resident memory), and how many records passed. Exit code 1 if a
process grows by more than 32 MiB, or if the other channel or the other job do not get through.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import time
from pathlib import Path

SLOW_PER_S = 1000
TRICKLE_PER_S = 1000
GROWTH_MAX_BYTES = 32 << 20
#: What the trickle must at least have of its rate: its sink shares a slot with one that sleeps.
TRICKLE_PART_MIN = 0.8
OTHER_RECORDS = 1_000_000
OTHER_LIMIT_S = 30.0
PARALLELISM = 2


# -------------------------------------------------------------------------------------- the jobs


def flood(env, directory: str) -> None:
    """The job that floods, and its trickle."""
    import pyarrow as pa

    from flowyarn.common import Types, WatermarkStrategy
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
    from flowyarn.datastream.functions import SinkFunction, SourceFunction

    class Counting(SinkFunction):
        """Counts into a file; `rest_s` makes it slow."""

        def __init__(self, name, rest_s):
            self.name, self.rest_s = name, rest_s

        def open(self, runtime_context):
            index = runtime_context.get_index_of_this_subtask()
            self.path = f"{directory}/{self.name}-{index}"
            self.count, self.shown = 0, 0.0

        def invoke(self, value, context):
            if self.rest_s:
                time.sleep(self.rest_s)
            self.count += 1
            if time.monotonic() - self.shown > 0.5:
                self.shown = time.monotonic()
                # In one go: who reads it meanwhile must not find it empty.
                Path(f"{self.path}.new").write_text(str(self.count))
                os.replace(f"{self.path}.new", self.path)

    class Trickle(SourceFunction):
        def run(self, ctx):
            begin, sent = time.monotonic(), 0
            while True:
                due = int((time.monotonic() - begin) * TRICKLE_PER_S)
                for number in range(sent, due):
                    ctx.collect(number)
                sent = due
                time.sleep(0.01)

        def cancel(self):
            pass

    def many(batch):
        return pa.record_batch([pa.array(range(16_384), pa.int64())], ["f0"])

    blocks = [None]

    def flooding(batch):
        blocks[0] = blocks[0] or many(batch)
        return [blocks[0]] * 4

    numbers = env.from_source(
        NumberSequenceSource(0, 1 << 60), WatermarkStrategy.no_watermarks(), "numbers"
    )
    flooded = numbers.map_batches(flooding, output_type=Types.LONG())
    slow = flooded.rebalance().add_sink(Counting("slow", PARALLELISM / SLOW_PER_S))
    slow.slot_sharing_group("sinks")
    trickled = env.add_source(Trickle(), type_info=Types.LONG()).set_parallelism(1)
    passed = trickled.rebalance().add_sink(Counting("trickle", 0.0))
    passed.slot_sharing_group("sinks")


def other(env, directory: str) -> None:
    """Another job on the same TaskManagers."""
    from flowyarn.common import WatermarkStrategy
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
    from flowyarn.io.discard import DiscardingSink

    numbers = env.from_source(
        NumberSequenceSource(1, OTHER_RECORDS), WatermarkStrategy.no_watermarks(), "numbers"
    )
    numbers.map(lambda n: n + 1).rebalance().map(lambda n: n - 1).sink_to(DiscardingSink())


def run_job(name: str, directory: str) -> None:
    """As a program of a job."""
    from flowyarn.datastream import StreamExecutionEnvironment

    env = StreamExecutionEnvironment.get_execution_environment()
    {"flood": flood, "other": other}[name](env, directory)
    env.execute(name)


# -------------------------------------------------------------------------------- the measurement


def tree(pids: list[int]) -> dict[int, str]:
    """The processes and all their descendants, with what they are."""
    found: dict[int, str] = {}
    for pid in pids:
        try:
            command = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        except OSError:
            continue
        modules = [part for part in command if part.startswith("flowyarn")]
        found[pid] = modules[0].rpartition(".")[2] if modules else command[0]
        found.update(tree([int(child) for child in children]))
    return found


def resident_bytes(pid: int) -> int:
    """What a process occupies now, without what it shares with files."""
    try:
        pages = Path(f"/proc/{pid}/statm").read_text().split()
    except OSError:
        return 0
    return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE")


def counted(directory: Path, name: str) -> int:
    """How many records the sinks of that name have seen."""
    return sum(int(file.read_text()) for file in directory.glob(f"{name}-[0-9]"))


def submit(cluster, name: str, directory: Path, *options: str) -> subprocess.Popen[str]:
    """`flow run` of this file."""
    flow = Path(__file__).parent.parent / "scripts" / "flow"
    command = [str(flow), "run", "-m", cluster.rest, "-p", str(PARALLELISM), *options, __file__]
    return subprocess.Popen(
        [*command, "--job", name, str(directory)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env={**os.environ, **cluster.environment},
    )


def measure(cluster, directory: Path, seconds: float, warm_up: float) -> list[str]:
    """Run both jobs; what was not as it should be."""
    text, _ = submit(cluster, "flood", directory, "-d").communicate(timeout=60)
    found = re.search(r"\b[0-9a-f]{32}\b", text)
    if found is None:
        return [f"the job was not submitted:\n{text}"]
    while not (counted(directory, "slow") and counted(directory, "trickle")):
        time.sleep(0.1)
    time.sleep(warm_up)
    roots = [int(pid) for file in directory.glob("*.pid") for pid in file.read_text().split()]
    processes = tree(roots)
    before = {pid: resident_bytes(pid) for pid in processes}
    peak = dict(before)
    counts = [counted(directory, name) for name in ("slow", "trickle")]
    began = time.monotonic()
    running, other_s, ended = submit(cluster, "other", directory), 0.0, False
    while time.monotonic() < began + seconds:
        time.sleep(0.25)
        for pid in processes:
            peak[pid] = max(peak[pid], resident_bytes(pid))
        if not ended and running.poll() is not None:
            other_s, ended = time.monotonic() - began, True
    passed_s = time.monotonic() - began
    slow, trickle = (
        (counted(directory, name) - start) / passed_s
        for name, start in zip(("slow", "trickle"), counts, strict=True)
    )
    cluster.script("flow", "cancel", "-m", cluster.rest, found.group())

    problems = []
    for pid, what in processes.items():
        grown = peak[pid] - before[pid]
        print(f"  {what:24} {before[pid] / 2**20:7.1f} MiB, grew by {grown / 2**20:6.1f} MiB")
        if grown > GROWTH_MAX_BYTES:
            problems.append(f"{what} ({pid}) grew by {grown / 2**20:.1f} MiB")
    print(f"slow sinks: {slow:.0f} records/s, other channel: {trickle:.0f} records/s")
    if slow <= 0 or trickle < TRICKLE_PART_MIN * TRICKLE_PER_S:
        problems.append("records of the slow sink or of the other channel do not pass")
    if not ended:
        running.kill()
    if not ended or running.returncode != 0 or other_s > OTHER_LIMIT_S:
        output = running.communicate()[0]
        problems.append(f"the other job did not end within {OTHER_LIMIT_S:.0f} s:\n{output}")
    else:
        print(f"other job: {OTHER_RECORDS:,} records in {other_s:.1f} s with submission")
    return problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--warm-up", type=float, default=10)
    parser.add_argument("--job", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.job:
        run_job(*options.job)
        return 0
    from run import cluster

    with cluster("-D", "taskmanager.numberOfTaskSlots=3") as started:
        directory = Path(started.environment["FLOW_PID_DIR"])
        problems = measure(started, directory, options.seconds, options.warm_up)
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
