"""What metrics cost: a task for each batch and each report, the JobManager for each request.

    scripts/bench metrics [--rounds 9] [--slots 8]

A batch: a real task maps batches of one record, each in a slice of its own, with its clocks and
with clocks that do nothing, in turns. (Counting records stays on both sides: two additions for each
operator.) A request: CPU of a real JobManager, whose one job has two vertices on all slots.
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
    """Stands in for what measures a task's time."""

    perf_counter = float

    def resumed(self, *_: Any) -> None: ...
    def paused(self, *_: Any) -> None: ...


def batch_us(is_measured: bool) -> float:
    """CPU of a slice that has one batch of one record."""
    gate = Gate(0)
    task, _ = make_task(MapSpec(function=str), gate)
    cancellation.time = time if is_measured else NoClock
    if not is_measured:
        task.times = task.work = NoClock()
    began_s = time.process_time()
    for number in range(BATCHES):
        gate.elements.append((0, RecordBatch([number], None)))
        task.run_slice(0)
    return (time.process_time() - began_s) / BATCHES * 1e6


def report_us() -> float:
    """CPU of collecting and serializing all metrics of a task."""
    task, _ = make_task(MapSpec(function=str), Gate(0))
    reporter = TaskMetricsReporter(task.info)
    began_s = time.process_time()
    for _ in range(REPORTS):
        reporter.collect(task, 0).SerializeToString()
    return (time.process_time() - began_s) / REPORTS * 1e6


def slowly(number: int) -> int:
    time.sleep(0.1)
    return number


def requests(slots: int, rounds: int) -> None:
    """Print the JobManager's CPU for a request to each of the paths that tools poll."""
    cluster = StandaloneCluster(1, slots)
    os.environ["FLOW_CONF_DIR"] = str(cluster.directory / "conf")

    def get(path: str) -> bytes:
        with urllib.request.urlopen(f"http://localhost:{cluster.rest_port}{path}") as answer:
            return answer.read()

    try:
        env = cluster.environment(slots)
        numbers = env.generate_sequence(0, 1 << 60).key_by(lambda number: number % 100)
        numbers.map(slowly).filter(lambda number: False).print()
        job = env.execute_async("metrics").get_job_id()
        await_condition(lambda: get("/metrics").count(b"task_numRecordsIn{") == 2 * slots, 60, 0.1)
        for name, path in (("/metrics", ""), ("/jobs/overview", ""), ("/jobs/ID", f"/jobs/{job}")):
            used_us = []
            for _ in range(rounds):
                began_s = measure.tree_cpu_s([cluster.job_manager.pid])
                for _ in range(REQUESTS):
                    size = len(get(path or name))
                used_s = measure.tree_cpu_s([cluster.job_manager.pid]) - began_s
                used_us.append(used_s / REQUESTS * 1e6)
            what = f"`{name}`, {2 * slots} subtasks, {size / 1000:.0f} kB"
            print(f"| {what} | {measure.spread(used_us, 0)} |", flush=True)
    finally:
        cluster.stop()


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--slots", type=int, default=8)
    asked = parser.parse_args()
    pairs = [(batch_us(False), batch_us(True)) for _ in range(asked.rounds)]
    print("| | CPU us |\n|---|---|")
    print(f"| a batch without clocks | {measure.spread([bare for bare, _ in pairs], 1)} |")
    print(f"| what clocks add to it | {measure.spread([full - bare for bare, full in pairs], 1)} |")
    print(f"| a task's report | {measure.spread([report_us() for _ in range(asked.rounds)], 0)} |")
    requests(asked.slots, asked.rounds)


if __name__ == "__main__":
    main()
