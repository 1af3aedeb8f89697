"""Run a SQL job on YARN for a long time, with network faults and kills (see scripts/soak).

The job reads Kafka, computes windows, joins and predictions, and commits to Iceberg tables on HDFS
every five seconds. The test fails unless the output is exact and the resource use levels off.
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event
from typing import Final

import pyarrow.parquet as pq
from hadoop import ENDED
from hadoop_hosts import Hdfs, Kafka, PostgreSql, Yarn
from hosts import Network, missing_requirements
from processes import await_condition
from yarn_job import NODE_SITE

from tests.soak import events, forest, resources
from tests.soak.faults import Faults

_HERE: Final = Path(__file__).parent
_HADOOP_RELEASE: Final = "3.1.4"
_SAMPLE_INTERVAL_S: Final = 15
#: The time that the job has to start, to commit again after a fault, and to commit its last rows.
_PROGRESS_TIMEOUT_S: Final = 600
#: The part of a run that has faults. Kills hide leaks, so the processes of the last quarter age.
_FAULTY_FRACTION: Final = 0.75


def _log(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, flush=True)


class Soak:
    """One run of the job, with every server on its own host.

    Args:
        network: An empty network for the servers.
        seed: The seed for the input, the model and the faults.
    """

    def __init__(self, network: Network, seed: int) -> None:
        self._network = network
        self._seed = seed
        self._database = PostgreSql(network)
        self._kafka = kafka = Kafka(network)
        hdfs = Hdfs(network, release=_HADOOP_RELEASE)
        packages = ["flowyarn[iceberg,jdbc,pandas]", "scikit-learn"]
        self._yarn = Yarn(hdfs, yarn_site=NODE_SITE, packages=packages)
        self._topics = {name: kafka.new_topic(events.PARTITIONS) for name in ("orders", "payments")}
        self._catalog_uri = f"{self._database.url}?user=flow&password={self._database.password}"
        self._warehouse = f"{hdfs.url}/user/root/warehouse"
        self._stop = Event()

    def run(self, duration_s: float, fault_interval_s: float) -> list[str]:
        """Run the job, and return the problems."""
        inputs = events.generate(duration_s, self._seed)
        archive = self._network.directory / "model.zip"
        predictions = forest.train(events.all_features(), self._seed, archive)
        application_id = self._submit(archive)
        with ThreadPoolExecutor(2) as pool:
            try:
                with self._network.switch.entered():
                    arguments = inputs, self._topics, self._kafka.address, self._stop
                    producing = pool.submit(events.produce, *arguments)
                sampling = pool.submit(self._sample, duration_s)
                self._inject_faults(application_id, duration_s * _FAULTY_FRACTION, fault_interval_s)
                samples = sampling.result()
                producing.result()
            finally:
                self._stop.set()
        problems = self._check_output(application_id, events.Expected(inputs, predictions))
        for name, medians in resources.quarter_medians(samples).items():
            print(f"{name:>15}, median by quarter:", *(f"{value:8.0f}" for value in medians))
        growing = resources.growing_resources(samples)
        return problems + [f"{name} did not level off" for name in growing]

    def save_logs(self, directory: Path) -> None:
        """Copy the logs of all containers. Each run has its own subdirectory."""
        for node in self._yarn.nodes:
            shutil.copytree(node.directory / "userlogs", directory, dirs_exist_ok=True)

    def _on_client(self, *command: object) -> str:
        return self._yarn.client.run(command, timeout_s=_PROGRESS_TIMEOUT_S).stdout

    def _submit(self, model_archive: Path) -> str:
        output = self._on_client(
            *("flow", "run", "-d", "-m", "yarn-cluster", "-p", 2),
            *("-pyfs", forest.__file__, "-pyarch", f"{model_archive}#model"),
            *(_HERE / "job.py", "--servers", self._kafka.address),
            *(f"--{name}={topic}" for name, topic in self._topics.items()),
            *("--catalog", self._catalog_uri, "--warehouse", self._warehouse),
        )
        application_id: str = re.findall(r"application_\d+_\d+", output)[0]
        _log(f"Started {application_id} in {self._network.directory}")
        return application_id

    def _sample(self, duration_s: float) -> list[resources.Sample]:
        end_s, samples = time.monotonic() + duration_s, []
        while time.monotonic() < end_s and not self._stop.wait(_SAMPLE_INTERVAL_S):
            samples.append(resources.sample(self._yarn))
            _log(" ".join(f"{name}={value:.0f}" for name, value in vars(samples[-1]).items()))
        return samples

    def _inject_faults(self, application_id: str, duration_s: float, interval_s: float) -> None:
        end_s, random = time.monotonic() + duration_s, Random(self._seed)
        servers = {"Kafka": [self._kafka.host], "catalog": [self._database.host]}
        faults = Faults(self._yarn, application_id, servers, self._seed)
        self._await_commits()
        while time.monotonic() + (pause_s := interval_s * random.uniform(0.5, 1.5)) < end_s:
            time.sleep(pause_s)
            faults.inject(_log)
            start_s = time.monotonic()
            self._await_commits()
            _log(f"The job has recovered {time.monotonic() - start_s:.0f} s after the fault")

    def _await_commits(self) -> None:
        """Wait until the job commits steadily.

        A restart can commit the restored checkpoint, and a compaction also changes the table.
        """
        query = "SELECT metadata_location FROM iceberg_tables WHERE table_name = 'paid_orders'"
        versions: set[tuple[str, ...]] = set()

        def has_progressed() -> bool:
            self._require_running()
            versions.update(self._database.query(query))
            return len(versions) > 3

        await_condition(has_progressed, _PROGRESS_TIMEOUT_S, pause_s=1)

    def _require_running(self) -> None:
        [report] = self._yarn.applications()
        assert report["state"] not in ENDED, f"the application ended: {report['diagnostics']}"

    def _check_output(self, application_id: str, expected: events.Expected) -> list[str]:
        read = "python", _HERE / "read_tables.py", self._catalog_uri, self._warehouse
        deadline_s = time.monotonic() + _PROGRESS_TIMEOUT_S
        while time.monotonic() < deadline_s:
            self._require_running()
            counts = json.loads(self._on_client(*read, *events.TABLES))
            if all(count >= expected.count(table) for table, count in counts.items()):
                break
            time.sleep(5)
        # Stopping commits any further rows, which would be duplicates.
        target = "-yid", application_id
        [job_id] = re.findall("[0-9a-f]{32}", self._on_client("flow", "list", *target))
        self._on_client("flow", "stop", *target, "-p", "hdfs:///savepoints", job_id)
        self._on_client(*read, *events.TABLES, "--export", self._network.directory)
        problems = []
        for table in events.TABLES:
            rows = pq.read_table(self._network.directory / f"{table}.parquet")
            missing, surplus = expected.compare(table, rows)
            _log(f"{table}: {len(rows):,} rows, {missing:,} missing, {surplus:,} surplus")
            if missing or surplus:
                problems.append(f"table {table} differs from DuckDB's result")
        return problems


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, default=60, help="duration of the input (default: 60)")
    add(
        "--fault-interval",
        type=float,
        default=60,
        help="mean seconds from a recovery to the next fault (default: 60)",
    )
    add("--seed", type=int, default=1, help="seed of the input and the faults (default: 1)")
    add("--logs", type=Path, default="build/soak", help="directory for the application's logs")
    arguments = parser.parse_args()
    if arguments.minutes < 10:
        parser.error("--minutes must be at least 10")
    return arguments


def main() -> int:
    """Run the soak test on temporary servers, and return the exit status."""
    arguments = _parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if (missing := missing_requirements()) is not None:
        sys.exit(f"error: the soak test {missing}")
    with Network() as network:
        soak = Soak(network, arguments.seed)
        try:
            problems = soak.run(arguments.minutes * 60, arguments.fault_interval)
        finally:
            soak.save_logs(arguments.logs)
    for problem in problems:
        print(f"FAILED: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
