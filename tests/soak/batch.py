"""The batch workload: one job after another in a session, each of which YARN preempts."""

from __future__ import annotations

import re
import subprocess
import time
from pathlib import Path
from random import Random
from typing import Final

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

from tests.soak import lake
from tests.soak.cluster import QUEUES, RETENTION_S, Application, Cluster, log
from tests.soak.expected import Expected

_ROWS: Final = 240_000
_PARALLELISM: Final = 6
#: The pause between two jobs.
_PAUSE_S: Final = 30
#: The queue shrinks to this much less than it uses, which is less than one TaskManager.
_DEFICIT_MIB: Final = 1536
#: The output of a submission that has failed because the JobManager could not write to HDFS.
_STORE_FAILURE: Final = re.compile(r"error: .*hdfs://\S*/high-availability/")
_EXPECTED: Final = """
    SELECT n % 6000 AS k, sum(n), run
    FROM (SELECT sum(n) AS n FROM numbers GROUP BY pad), range(1, {runs} + 1) AS runs(run)
    GROUP BY k, run"""


class Batch:
    """Starts a session with at most two TaskManagers.

    Start it last, because YARN preempts the containers of a queue's newest application first.

    Attributes:
        catalog, database: The location of the output table.
        is_idle: Whether the session is between two jobs.
        rejections: The times at which the session could not store a submitted job on HDFS.
    """

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.catalog, self.database = cluster.catalog, "batch"
        self.is_idle = False
        self.rejections: list[float] = []
        self._cluster = cluster
        self._random = Random(seed)
        self._runs = self._interrupted_runs = 0
        query = f"SELECT i AS n, md5(i::TEXT) AS pad FROM range({_ROWS}) t(i)"
        self._numbers = pa.table(duckdb.sql(query))
        file = cluster.network.directory / "numbers.parquet"
        pq.write_table(self._numbers, file, row_group_size=_ROWS // 12)
        cluster.run("hdfs", "dfs", "-put", file, "/numbers.parquet")
        options = "-Dslotmanager.number-of-slots.max=2", f"-Djobstore.expiration-time={RETENTION_S}"
        self.application = Application(cluster, "batch", "yarn-session", "-d", *options)

    def run_jobs(self, end_s: float) -> None:
        """Run jobs until the end of the input."""
        while time.monotonic() < end_s:
            self.is_idle = False
            self._run_job()
            self.is_idle = True
            self._cluster.pause(min(_PAUSE_S, end_s - time.monotonic()))

    def _run_job(self) -> None:
        self._runs += 1
        session, host, log_name = self.application, self._cluster.yarn.client, f"batch{self._runs}"
        earlier_ids = {job["jid"] for job in session.jobs()}
        command = [
            # Without a strategy, the network faults could legitimately fail the job.
            *("flow", "run", "-yid", session.id, "-Drestart-strategy.type=exponential-delay"),
            *("-p", _PARALLELISM, Path(__file__).with_name("batch_job.py")),
            *("--input", "hdfs:///numbers.parquet", "--run", self._runs),
            *("--catalog", self.catalog["uri"], "--warehouse", self.catalog["warehouse"]),
            *("--retention-ms", RETENTION_S * 1000),
        ]
        (host.directory / log_name).unlink(missing_ok=True)
        start_s, client = time.monotonic(), host.start(command, log_name)
        self._await_tasks(client, earlier_ids, self._random.randrange(_PARALLELISM * 3 // 2))
        preempted = self._preempt(client)
        session.wait_for(lambda: client.poll() is not None, "the end of a job")
        output = (host.directory / log_name).read_text()
        if client.returncode and _STORE_FAILURE.match(output):
            # Every block needs both DataNodes. If the job ran anyway, its rows will be duplicates.
            log(f"Batch job {self._runs} was rejected: {output.strip()}")
            self.rejections.append(start_s)
            self._runs -= 1
            return
        assert client.returncode == 0, output
        job = session.jobs()[-1]
        self._interrupted_runs += bool(preempted and job["restarts"])
        log(
            f"Batch job {self._runs} took {job['duration'] / 1000:.0f} s, with "
            f"{preempted} preempted containers and {job['restarts']} restarts"
        )

    def _await_tasks(self, client: subprocess.Popen[bytes], earlier: set[str], count: int) -> None:
        """Wait until the new job has finished `count` tasks and runs another, or has ended."""

        def has_progressed() -> bool:
            for job_id in {job["jid"] for job in self.application.jobs()} - earlier:
                stages = self.application.get(f"/jobs/{job_id}")["stages"]
                if sum(stage["finished"] for stage in stages) >= count:
                    return any(stage["running"] for stage in stages) or client.poll() is not None
            return client.poll() is not None

        self.application.wait_for(has_progressed, "the tasks of a job")

    def _preempt(self, client: subprocess.Popen[bytes]) -> int:
        """Shrink the queue until YARN has preempted containers, and return their number."""
        yarn, session = self._cluster.yarn, self.application

        def preempted() -> int:
            return int(session.report()["numNonAMContainerPreempted"])

        before, metrics = preempted(), yarn.get("metrics")["clusterMetrics"]
        percent = (metrics["allocatedMB"] - _DEFICIT_MIB) * 100 // metrics["totalMB"]
        yarn.resize_queues({"default": (percent, percent), "other": (100 - percent, 100)})
        # A fault can free enough containers that YARN has nothing to preempt.
        deadline_s = time.monotonic() + _PAUSE_S
        while preempted() == before and client.poll() is None and time.monotonic() < deadline_s:
            self._cluster.pause(0.5)
        yarn.resize_queues(QUEUES)
        return max(0, preempted() - before)

    def finish(self) -> list[str]:
        """Return the problems."""
        rows = self._cluster.call(lake.read, self.catalog, self.database)["totals"]
        queries = {"totals": _EXPECTED.format(runs=self._runs)}
        problems = Expected(queries, {"numbers": self._numbers}).problems("totals", rows)
        log(f"{self._interrupted_runs} of {self._runs} batch jobs lost tasks to a preemption")
        if self._interrupted_runs < self._runs / 2:
            problems.append("fewer than half of the batch jobs lost tasks to a preemption")
        names = self._cluster.hdfs.names(f"/user/root/.flowyarn/{self.application.id}")
        return problems + [f"{name} remains on HDFS" for name in names if "shuffle-" in name]
