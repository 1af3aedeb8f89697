"""Backpressure benchmark: a source of over 10 million records/s into a 1,000 records/s sink.

    python benchmarks/backpressure.py [--seconds 60] [--warm-up 10]

Runs on a standalone cluster of two TaskManagers with three slots each. The flooding job has
parallelism 2. Its sinks have their own slot sharing group, so every record crosses a process
boundary. A second pipeline of that job sends 1,000 records/s on separate channels over the same
connections. A second job runs concurrently on the same TaskManagers.

Prints the resident memory growth of each cluster process after the warm-up, and the record rates.
Exits with code 1 if a process grows by more than 32 MiB, or if the other channel or the other job
stalls.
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
#: The minimum fraction of its rate that the low-rate pipeline must reach. Its sink shares a slot
#: with a sink that sleeps.
TRICKLE_PART_MIN = 0.8
OTHER_RECORDS = 1_000_000
OTHER_LIMIT_S = 30.0
PARALLELISM = 2


# -------------------------------------------------------------------------------------- the jobs


def flood(env, directory: str) -> None:
    """Build the flooding job, including its low-rate pipeline."""
    import pyarrow as pa

    from flowyarn.common import Types, WatermarkStrategy
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
    from flowyarn.datastream.functions import SinkFunction, SourceFunction

    class Counting(SinkFunction):
        """A sink that writes its record count to a file and sleeps `rest_s` per record."""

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
                # Replace the file atomically, so that readers never see it empty.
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
    """Build the second job, which runs on the same TaskManagers."""
    from flowyarn.common import WatermarkStrategy
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
    from flowyarn.io.discard import DiscardingSink

    numbers = env.from_source(
        NumberSequenceSource(1, OTHER_RECORDS), WatermarkStrategy.no_watermarks(), "numbers"
    )
    numbers.map(lambda n: n + 1).rebalance().map(lambda n: n - 1).sink_to(DiscardingSink())


def run_job(name: str, directory: str) -> None:
    """Build and execute the named job. This is the entry point under `flow run`."""
    from flowyarn.datastream import StreamExecutionEnvironment

    env = StreamExecutionEnvironment.get_execution_environment()
    {"flood": flood, "other": other}[name](env, directory)
    env.execute(name)


# -------------------------------------------------------------------------------- the measurement


def tree(pids: list[int]) -> dict[int, str]:
    """Return the names of the processes and all their descendants, by PID."""
    names: dict[int, str] = {}
    for pid in pids:
        try:
            command = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        except OSError:
            continue
        modules = [part for part in command if part.startswith("flowyarn")]
        names[pid] = modules[0].rpartition(".")[2] if modules else command[0]
        names.update(tree([int(child) for child in children]))
    return names


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process, excluding file-backed shared pages."""
    try:
        pages = Path(f"/proc/{pid}/statm").read_text().split()
    except OSError:
        return 0
    return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE")


def counted(directory: Path, name: str) -> int:
    """Return the total number of records that the named sinks have received."""
    return sum(int(file.read_text()) for file in directory.glob(f"{name}-[0-9]"))


def submit(cluster, name: str, directory: Path, *options: str) -> subprocess.Popen[str]:
    """Submit this file with `flow run`."""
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
    """Run both jobs, and return a description of each problem."""
    text, _ = submit(cluster, "flood", directory, "-d").communicate(timeout=60)
    job_id_match = re.search(r"\b[0-9a-f]{32}\b", text)
    if job_id_match is None:
        return [f"the job was not submitted:\n{text}"]
    while not (counted(directory, "slow") and counted(directory, "trickle")):
        time.sleep(0.1)
    time.sleep(warm_up)
    roots = [int(pid) for file in directory.glob("*.pid") for pid in file.read_text().split()]
    processes = tree(roots)
    before = {pid: resident_bytes(pid) for pid in processes}
    peak = dict(before)
    counts = [counted(directory, name) for name in ("slow", "trickle")]
    start_s = time.monotonic()
    running, other_s, ended = submit(cluster, "other", directory), 0.0, False
    while time.monotonic() < start_s + seconds:
        time.sleep(0.25)
        for pid in processes:
            peak[pid] = max(peak[pid], resident_bytes(pid))
        if not ended and running.poll() is not None:
            other_s, ended = time.monotonic() - start_s, True
    elapsed_s = time.monotonic() - start_s
    slow, trickle = (
        (counted(directory, name) - start) / elapsed_s
        for name, start in zip(("slow", "trickle"), counts, strict=True)
    )
    cluster.script("flow", "cancel", "-m", cluster.rest, job_id_match.group())

    problems = []
    for pid, process_name in processes.items():
        grown = peak[pid] - before[pid]
        print(
            f"  {process_name:24} {before[pid] / 2**20:7.1f} MiB, grew by {grown / 2**20:6.1f} MiB"
        )
        if grown > GROWTH_MAX_BYTES:
            problems.append(f"{process_name} ({pid}) grew by {grown / 2**20:.1f} MiB")
    print(f"slow sinks: {slow:.0f} records/s, other channel: {trickle:.0f} records/s")
    if slow <= 0 or trickle < TRICKLE_PART_MIN * TRICKLE_PER_S:
        problems.append("the slow sink or the other channel received too few records")
    if not ended:
        running.kill()
    if not ended or running.returncode != 0 or other_s > OTHER_LIMIT_S:
        output = running.communicate()[0]
        problems.append(f"the other job did not end within {OTHER_LIMIT_S:.0f} s:\n{output}")
    else:
        print(f"other job: {OTHER_RECORDS:,} records in {other_s:.1f} s including submission")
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
