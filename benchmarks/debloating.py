"""The cost of buffer debloating: the same jobs with and without it, in alternating order.

    scripts/bench debloating [--rounds 7] [--millions 5]

The jobs run at parallelism 2 on a standalone cluster of two TaskManagers, so half of the records
cross a process boundary. Each figure is the median of the rounds' ratios, enabled to disabled.
"""

from __future__ import annotations

import argparse

import data
import measure
from run import HERE, Cluster, cluster

OPTION = "taskmanager.network.memory.buffer-debloat.enabled"


def run_job(target_cluster: Cluster, enabled: bool, *program: str) -> tuple[float, float]:
    """Run a program and return the wall time and the cluster's CPU time, in seconds."""
    flow = [str(HERE.parent / "scripts" / "flow"), "run", "-m", target_cluster.rest, "-p", "2"]
    cpu_before_s = target_cluster.cpu_s()
    client = measure.run([*flow, f"-D{OPTION}={enabled}", *program], **target_cluster.environment)
    return client.wall_s, target_cluster.cpu_s() - cpu_before_s


def main() -> None:
    """Print the wall time and CPU time ratios of each workload."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--millions", type=float, default=5, help="records, in millions")
    options = parser.parse_args()
    words, (readings, _) = data.words(4 * options.millions), data.readings(options.millions)
    inputs = {"w1_fields": words, "w2_fields": readings, "w3_lambdas": readings}
    print("| workload | wall time | CPU time |\n|---|---|---|")
    with cluster() as running:
        for workload, path in inputs.items():
            program = (str(HERE / "workloads.py"), workload, str(path))
            run_job(running, False, *program)  # warm-up
            wall, cpu = [], []
            for number in range(options.rounds):
                order = (True, False) if number % 2 else (False, True)
                times = {enabled: run_job(running, enabled, *program) for enabled in order}
                wall.append(times[True][0] / times[False][0])
                cpu.append(times[True][1] / times[False][1])
            print(f"| {workload} | {measure.spread(wall)} | {measure.spread(cpu)} |", flush=True)


if __name__ == "__main__":
    main()
