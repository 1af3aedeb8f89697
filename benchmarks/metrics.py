"""Overhead of metrics: per batch and report in a task, per request in the JobManager.

    scripts/bench metrics [--rounds 9] [--slots 8]

Per batch: a real task maps single-record batches, one per time slice, alternating between real
clocks and no-op clocks. Both variants count records, which costs two additions per operator.

Per request: the CPU time of a real JobManager that runs one job with two vertices on all slots.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

HOME = Path(__file__).parents[1]
sys.path += [str(HOME), str(HOME / "tests" / "support")]

import measure  # noqa: E402
from processes import await_condition  # noqa: E402
from standalone import StandaloneCluster  # noqa: E402

from flowyarn.datastream.operator_specs import MapSpec  # noqa: E402
from flowyarn.records.batch import RecordBatch  # noqa: E402
from flowyarn_engine.taskmanager.task import cancellation  # noqa: E402
from flowyarn_engine.taskmanager.task.task_metrics import TaskMetricsReporter  # noqa: E402
from tests.unit.engine.taskmanager.tasks import Gate, make_task  # noqa: E402

BATCHES, REPORTS, REQUESTS = 20_000, 2_000, 300


class NoClock:
    """A no-op replacement for the clocks that measure a task's time."""

    perf_counter = float

    def resumed(self, *_: Any) -> None: ...
    def paused(self, *_: Any) -> None: ...


def batch_us(is_measured: bool) -> float:
    """Return the CPU microseconds of a time slice that processes one single-record batch."""
    gate = Gate(0)
    task, _ = make_task(MapSpec(function=str), gate)
    cancellation.time = time if is_measured else NoClock
    if not is_measured:
        task.times = task.work = NoClock()
    start_s = time.process_time()
    for number in range(BATCHES):
        gate.elements.append((0, RecordBatch([number], None)))
        task.run_slice(0)
    return (time.process_time() - start_s) / BATCHES * 1e6


def report_us() -> float:
    """Return the CPU microseconds to collect and serialize all metrics of a task."""
    task, _ = make_task(MapSpec(function=str), Gate(0))
    reporter = TaskMetricsReporter(task.info)
    start_s = time.process_time()
    for _ in range(REPORTS):
        reporter.collect(task, 0).SerializeToString()
    return (time.process_time() - start_s) / REPORTS * 1e6


def slowly(number: int) -> int:
    time.sleep(0.1)
    return number


def requests(slots: int, rounds: int) -> None:
    """Print the JobManager's CPU time per request for each endpoint that tools poll."""
    cluster = StandaloneCluster(1, slots)
    os.environ["FLOW_CONF_DIR"] = str(cluster.directory / "conf")

    def get(path: str) -> bytes:
        with urllib.request.urlopen(f"http://localhost:{cluster.rest_port}{path}") as response:
            return response.read()

    try:
        env = cluster.environment(slots)
        numbers = env.generate_sequence(0, 1 << 60).key_by(lambda number: number % 100)
        numbers.map(slowly).filter(lambda number: False).print()
        job = env.execute_async("metrics").get_job_id()
        await_condition(lambda: get("/metrics").count(b"task_numRecordsIn{") == 2 * slots, 60, 0.1)
        for name, path in (("/metrics", ""), ("/jobs/overview", ""), ("/jobs/ID", f"/jobs/{job}")):
            used_us = []
            for _ in range(rounds):
                start_s = measure.tree_cpu_s([cluster.job_manager.pid])
                for _ in range(REQUESTS):
                    size = len(get(path or name))
                used_s = measure.tree_cpu_s([cluster.job_manager.pid]) - start_s
                used_us.append(used_s / REQUESTS * 1e6)
            label = f"`{name}`, {2 * slots} subtasks, {size / 1000:.0f} kB"
            print(f"| {label} | {measure.spread(used_us, 0)} |", flush=True)
    finally:
        cluster.stop()


def main() -> None:
    """Run the benchmark and print the results table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--slots", type=int, default=8)
    arguments = parser.parse_args()
    pairs = [(batch_us(False), batch_us(True)) for _ in range(arguments.rounds)]
    print("| | CPU us |\n|---|---|")
    print(f"| a batch without clocks | {measure.spread([bare for bare, _ in pairs], 1)} |")
    print(
        f"| clock overhead per batch | {measure.spread([full - bare for bare, full in pairs], 1)} |"
    )
    print(
        f"| a task's report | {measure.spread([report_us() for _ in range(arguments.rounds)], 0)} |"
    )
    requests(arguments.slots, arguments.rounds)


if __name__ == "__main__":
    main()
