"""Benchmark of this checkout against another checkout, to detect performance regressions.

    git worktree add ../before <commit> && ../before/scripts/install
    scripts/bench versions ../before [--rounds 5] [--only w1_fields w3_lambdas latency]

Each checkout runs its own code in its own .venv on the same input, embedded at parallelism 1. CPU
time covers the whole process tree, minus a job with ten input lines. Latency is the median at 1,000
records per second. Ratios (this checkout / the other) are computed per pair of runs, and the
checkout that runs first alternates between rounds.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
from pathlib import Path

import data
import measure
import run

LATENCY_S = 6


def workload(checkout: Path, name: str, path: Path) -> dict[str, float]:
    """Measure the CPU seconds of a workload, excluding the startup cost."""
    script, python = checkout / "benchmarks" / "workloads.py", checkout / ".venv/bin/python"
    used = [
        measure.run([str(python), str(script), name, str(file), "1"]).cpu_s
        for file in (path, run.head(path, 10))
    ]
    return {"CPU s": used[0] - used[1]}


def latency(checkout: Path) -> dict[str, float]:
    """Measure the CPU seconds and the median latency in ms of the `latency.py` job."""
    script, python = checkout / "benchmarks" / "latency.py", checkout / ".venv/bin/python"
    with tempfile.NamedTemporaryFile() as result:
        job = [str(python), str(script), "--job", "1000", str(LATENCY_S), result.name]
        measured = measure.run(job)
        _, latencies = json.loads(result.read())
    steady = sorted(latencies[len(latencies) * 4 // 10 :])
    return {"CPU s": measured.cpu_s, "median ms": steady[len(steady) // 2] / 1e6}


def main() -> None:
    """Run both checkouts alternately and print the results table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("other", type=Path, help="another checkout that has its own .venv")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", nargs="*", default=["w1_fields", "w3_lambdas", "latency"])
    arguments = parser.parse_args()
    checkouts = [run.HERE.parent, arguments.other.resolve()]
    figures: dict[str, tuple[list[float], list[float]]] = {}
    for number in range(arguments.rounds):
        for name in arguments.only:
            path = data.words(9) if name.startswith("w1") else data.readings(3)[0]
            for checkout_index in (0, 1) if number % 2 else (1, 0):
                checkout = checkouts[checkout_index]
                result = latency(checkout) if name == "latency" else workload(checkout, name, path)
                print(f"round {number + 1}: {name}, {checkout}: {result}", flush=True)
                for unit, value in result.items():
                    figures.setdefault(f"{name}, {unit}", ([], []))[checkout_index].append(value)
    print(f"{time.strftime('%H:%M')}, load {os.getloadavg()}\n")
    print("| | this checkout | other checkout | this / other |\n|---|---|---|---|")
    for name, (ours, theirs) in figures.items():
        ratios = [result / other for result, other in zip(ours, theirs, strict=True)]
        print(f"| {name} | {' | '.join(map(measure.spread, (ours, theirs, ratios)))} |")


if __name__ == "__main__":
    main()
