"""Run three workloads in one YARN queue for a long time, with faults (see scripts/soak).

The workloads are a streaming job with large state and regular savepoints, a CDC pipeline with
schema changes, and batch jobs that YARN preempts. The test fails unless all output is exact and the
resource use levels off.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import time
from collections import defaultdict
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path
from random import Random
from typing import Any, Final

from hosts import Network, missing_requirements
from run_directory import DISK

from flowyarn.connectors.iceberg.committer import COMMITS_PER_EXPIRY
from tests.chaos.lake_readers import iceberg_jars
from tests.soak import lake, resources
from tests.soak.batch import Batch
from tests.soak.cluster import RETENTION_S, WAREHOUSE, Cluster, log
from tests.soak.faults import Faults
from tests.soak.pipeline import Pipeline
from tests.soak.streaming import CHECKPOINT_INTERVAL_S, Streaming

_SAMPLE_INTERVAL_S: Final = 15
#: The part of a run that has faults. Kills hide leaks, so the processes of the last quarter age.
_FAULTY_FRACTION: Final = 0.75
#: The most snapshots that expiry leaves in a table, if a compaction follows every commit.
_SNAPSHOTS_MAX: Final = 2 * (RETENTION_S // CHECKPOINT_INTERVAL_S + COMMITS_PER_EXPIRY + 1)
#: The disk space of the servers and the Python environments.
_DISK_BASE_BYTES: Final = 4 * 10**9
#: During a compaction, the nodes and the checkpoints each have up to four times the state. A native
#: savepoint has up to three times the state, and coexists with a canonical savepoint. Both
#: DataNodes store each block.
_DISK_PER_STATE: Final = 4 + 2 * (4 + 3 + 1)


class Soak:
    """One run of the three workloads, which the constructor starts."""

    def __init__(self, cluster: Cluster, duration_s: float, state_bytes: int, seed: int) -> None:
        self._cluster = cluster
        self._duration_s = duration_s
        self._state_bytes = state_bytes
        self._seed = seed
        self._streaming = Streaming(cluster, duration_s, state_bytes, seed)
        self._pipeline = Pipeline(cluster, seed)
        self._batch = Batch(cluster, seed)
        self._unbounded = self._streaming.application, self._pipeline.application
        self._samples: dict[str, list[float]] = defaultdict(list)
        #: The start of the time without faults, by the monotonic clock and by the wall clock.
        self._calm_s = self._calm_epoch_s = 0.0

    def run(self, fault_interval_s: float) -> list[str]:
        """Provide the input, inject the faults, and return the problems."""
        end_s = time.monotonic() + self._duration_s
        with ThreadPoolExecutor(6) as pool:
            try:
                faults = pool.submit(self._disturb, end_s, fault_interval_s)
                futures: list[Future[Any]] = [
                    faults,
                    pool.submit(self._streaming.produce),
                    pool.submit(self._streaming.take_savepoints, end_s),
                    pool.submit(self._pipeline.change_tables, end_s),
                    pool.submit(self._batch.run_jobs, end_s),
                    pool.submit(self._sample, end_s),
                ]
                for future in as_completed(futures):
                    future.result()
            except BaseException as error:
                log(f"Aborting the run: {error!r}")
                self._cluster.aborted.set()
                raise
        problems = faults.result()
        if any(start_s > self._calm_s for start_s in self._streaming.savepoint_failures):
            problems.append("a savepoint failed without a fault")
        if any(start_s > self._calm_s for start_s in self._batch.rejections):
            problems.append("a batch job was rejected without a fault")
        for workload in (self._pipeline, self._streaming, self._batch):
            problems += workload.finish()
            problems += self._audit(workload)
        return problems + resources.growth_problems(self._samples, self._state_bytes)

    def _sample(self, end_s: float) -> None:
        cluster = self._cluster
        while time.monotonic() + _SAMPLE_INTERVAL_S < end_s:
            cluster.pause(_SAMPLE_INTERVAL_S)
            sample = resources.of_storage(cluster, self._streaming.checkpoint_bytes())
            for application in self._unbounded:
                application.report()
                sample |= resources.of_processes(application.name, application.processes())
            if self._batch.is_idle:  # the processes of a job do not live long enough to leak
                sample |= resources.of_master_container(self._batch.application)
            for name, value in sample.items():
                self._samples[name].append(value)
            sample |= {"output_files": cluster.hdfs.usage(WAREHOUSE)[0], "load": os.getloadavg()[0]}
            log(" ".join(f"{name}={value:.0f}" for name, value in sample.items()))

    def _disturb(self, end_s: float, interval_s: float) -> list[str]:
        """Inject faults, and report the unbounded jobs that restart in the time after them."""
        cluster, random = self._cluster, Random(self._seed)
        faults = Faults(cluster, *self._unbounded, self._seed)
        last_s = end_s - self._duration_s * (1 - _FAULTY_FRACTION)
        self._await_commits(end_s)
        while time.monotonic() + (pause_s := interval_s * random.uniform(0.5, 1.5)) < last_s:
            cluster.pause(pause_s)
            faults.inject()
            start_s = time.monotonic()
            self._await_commits(end_s)
            log(f"Both jobs commit steadily {time.monotonic() - start_s:.0f} s after the fault")
        cluster.network.heal()
        cluster.pause(last_s - time.monotonic())
        self._calm_s, self._calm_epoch_s = time.monotonic(), time.time()
        if self._calm_s > (last_s + end_s) / 2:
            return ["the recovery from the last fault took most of the last quarter"]
        before = {application: application.incarnation() for application in self._unbounded}
        log(f"The last {end_s - self._calm_s:.0f} s have no faults")
        cluster.pause(end_s - self._calm_s)
        return [
            f"the job of {application} restarted without a fault"
            for application, incarnation in before.items()
            if application.incarnation() != incarnation
        ]

    def _await_commits(self, end_s: float) -> None:
        self._streaming.await_commits(end_s)
        self._pipeline.await_commits(end_s)

    def _audit(self, workload: Streaming | Pipeline | Batch) -> list[str]:
        """Check that snapshots expire, and that only faults have left orphan files."""
        problems = []
        tables = self._cluster.call(lake.audit, workload.catalog, workload.database)
        for name, (counts, orphans) in sorted(tables.items()):
            numbers = [f"{count} {kind}" for kind, count in sorted(counts.items())]
            log(f"{name}: {', '.join(numbers)}, {len(orphans)} orphan files")
            if counts["snapshots"] > _SNAPSHOTS_MAX:
                problems.append(f"the snapshots of table {name} do not expire")
            for path, time_ms in orphans.items():
                log(f"    {path} of {time.strftime('%H:%M:%S', time.localtime(time_ms / 1000))}")
                if time_ms > self._calm_epoch_s * 1000:
                    problems.append(f"{path} became an orphan without a fault")
        return problems


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, default=60, help="duration of the input (default: 60)")
    add("--state-mb", type=int, default=2000, help="state of the streaming job (default: 2000)")
    add(
        "--fault-interval",
        type=float,
        default=60,
        help="mean seconds from a recovery to the next fault (default: 60)",
    )
    add("--seed", type=int, default=1, help="seed of the input and the faults (default: 1)")
    add("--logs", type=Path, default="build/soak", help="directory for the logs of each run")
    arguments = parser.parse_args()
    if arguments.minutes < 5:
        parser.error("--minutes must be at least 5")
    return arguments


def main() -> int:
    """Run the soak test on temporary servers, and return the exit status."""
    arguments = _parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if (missing := missing_requirements()) is not None:
        sys.exit(f"error: the soak test {missing}")
    state_bytes = arguments.state_mb * 10**6
    disk = shutil.disk_usage(DISK)
    # A NodeManager stops its containers if less than a tenth of its disk is free.
    needed = disk.total // 10 + _DISK_BASE_BYTES + _DISK_PER_STATE * state_bytes
    if disk.free < needed:
        sys.exit(f"error: the soak test needs {needed / 1e9:.0f} GB of free space in {DISK}")
    iceberg_jars()  # the hosts of the test cannot reach the Maven repository
    with Network() as network:
        log(f"Starting the servers in {network.directory}")
        cluster = Cluster(network)
        try:
            soak = Soak(cluster, arguments.minutes * 60, state_bytes, arguments.seed)
            problems = soak.run(arguments.fault_interval)
        finally:
            cluster.save_logs(arguments.logs)
    print(*[f"FAILED: {problem}" for problem in problems] or ["PASSED"], sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
