"""Benchmark of JobManager cost by job size, using the real core and fake TaskManagers.

    python benchmarks/scale.py [--subtasks 10 100 1000 10000] [--exchanges 1]

The fake TaskManagers only reply to messages. No slots run and no time passes, but messages are
serialized as usual. The table shows the CPU time of the submission, of the deployment until all
tasks are running, of a checkpoint, and of a restart after one task fails. It also shows the longest
time for which the JobManager is unresponsive ("silent"), the amount of data it sends, and the peak
memory of this process, including the TaskManagers' replies.

The exit code is 1 if a phase costs more than twice the linear extrapolation from the previous size,
or if the JobManager is unresponsive for more than half a second.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "tests" / "support"))

from fake_cluster import FakeCluster, line_of

SLOTS_OF_A_TASK_MANAGER = 10
SILENT_S_MAX = 0.5
#: Phases shorter than this, in seconds, are too short to compare.
COMPARED_S = 0.02


def resident_mb() -> int:
    """Return the peak resident memory of this process, in MiB."""
    with open("/proc/self/status") as status:
        line = next(line for line in status if line.startswith("VmHWM:"))
    return int(line.split()[1]) // 1024


def measure(subtasks: int, exchanges: int) -> dict[str, float]:
    """Return the CPU seconds of each phase and the values of the remaining table columns."""
    slots = max(1, subtasks // (exchanges + 1))
    cluster = FakeCluster(-(-slots // SLOTS_OF_A_TASK_MANAGER), SLOTS_OF_A_TASK_MANAGER)
    cluster.longest_s = 0.0
    graph = line_of(exchanges + 1, slots)
    times = [time.process_time()]
    master = cluster.submit(graph)
    times.append(time.process_time())
    cluster.settle()
    times.append(time.process_time())
    sent_mb = cluster.bytes_sent / 1e6
    cluster.take_checkpoint(master)
    times.append(time.process_time())
    cluster.fail(master, next(master.executions.subtasks()).current.attempt)
    times.append(time.process_time())
    steps = ("submission", "deployment", "checkpoint", "restart")
    spent = [end - start for start, end in zip(times, times[1:], strict=False)]
    return {
        **dict(zip(steps, spent, strict=True)),
        "silent": cluster.longest_s,
        "sent": sent_mb,
        "memory": resident_mb(),
    }


def main() -> int:
    """Measure each job size in a separate process to isolate its memory usage."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--subtasks", type=int, nargs="+", default=[10, 100, 1000, 10_000])
    parser.add_argument("--exchanges", type=int, default=1)
    parser.add_argument("--one", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.one:
        print(*measure(arguments.subtasks[0], arguments.exchanges).values())
        return 0
    print("| subtasks | submission | deployment | checkpoint | restart | silent | sent | memory |")
    print("|---|---|---|---|---|---|---|---|")
    problems = []
    before: tuple[int, list[float]] | None = None
    for subtasks in arguments.subtasks:
        command = [sys.executable, __file__, "--one", f"--exchanges={arguments.exchanges}"]
        output = subprocess.run(
            [*command, "--subtasks", str(subtasks)], check=True, capture_output=True, text=True
        ).stdout
        *spent, silent, sent_mb, memory_mb = map(float, output.split())
        times = " | ".join(f"{1000 * seconds:,.0f} ms" for seconds in (*spent, silent))
        print(f"| {subtasks:,} | {times} | {sent_mb:,.1f} MB | {memory_mb:,.0f} MB |", flush=True)
        if silent > SILENT_S_MAX:
            problems.append(f"JobManager blocked for {silent:.1f} s with {subtasks:,} subtasks")
        if before is not None:
            growth = subtasks / before[0]
            for now_s, then_s in zip(spent, before[1], strict=True):
                if now_s > 2 * growth * max(then_s, COMPARED_S):
                    then = f"{then_s:.2f} s with {before[0]:,}"
                    problems.append(f"{now_s:.2f} s with {subtasks:,} subtasks, {then}")
        before = (subtasks, spent)
    for problem in problems:
        print(f"NOT LINEAR: {problem}", file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
