"""The servers of the soak test, and the YARN applications on them."""

from __future__ import annotations

import os
import pickle
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from threading import Event
from typing import Any, Final, ParamSpec, TypeVar
from uuid import uuid4

import psutil
from hadoop import ENDED, PREEMPTING, runs
from hadoop_hosts import Hdfs, Kafka, PostgreSql, Yarn
from hosts import ROOT, Host, Network
from ledger import JOB_MANAGER

#: The limit for a command, for new commits after a fault, and for the last commits of a job.
PROGRESS_TIMEOUT_S: Final = 600
#: All applications run in `default`. The other queue exists so that `default` can shrink.
QUEUES: Final = {"default": (99, 100), "other": (1, 100)}
#: The HDFS directories of all output tables and of all savepoints.
WAREHOUSE, SAVEPOINTS = "/warehouse", "/savepoints"
#: The retention of Iceberg snapshots and of a session's finished jobs. With the defaults of five
#: days and one hour, none would expire during a run.
RETENTION_S: Final = 120

_HADOOP_RELEASE: Final = "3.1.4"
#: Three nodes can run the three ApplicationMasters (1 GiB) and eight TaskManagers (2 GiB). The jobs
#: use five. After repeated faults on a node, the unbounded jobs reserve up to three replacements.
_NODE_MIB: Final = 7 * 1024

_P = ParamSpec("_P")
_T = TypeVar("_T")


def log(message: str) -> None:
    """Print a message with the time of day, which also appears in the containers' logs."""
    print(f"{time.strftime('%H:%M:%S')} {message}\n", end="", flush=True)


class AbortedError(Exception):
    """Another thread of the run has failed."""


class Cluster:
    """YARN, HDFS, Kafka and PostgreSQL, with every server on its own host.

    Attributes:
        aborted: Ends the waits of all threads.
        catalog: The options of the Iceberg catalog of the SQL jobs.
    """

    def __init__(self, network: Network) -> None:
        self.network = network
        self.aborted = Event()
        self.database = database = PostgreSql(network)
        self.kafka = Kafka(network)
        self.hdfs = Hdfs(network, release=_HADOOP_RELEASE)
        self.yarn = Yarn(
            self.hdfs,
            queues=QUEUES,
            yarn_site={**PREEMPTING, "yarn.nodemanager.resource.memory-mb": _NODE_MIB},
            packages=["flowyarn[cdc,iceberg,jdbc,pandas]", "scikit-learn"],
        )
        self.run("hdfs", "dfs", "-mkdir", WAREHOUSE, SAVEPOINTS)
        self.catalog = {
            "catalog-type": "jdbc",
            "uri": f"{database.url}?user=flow&password={database.password}",
            "warehouse": f"{self.hdfs.url}{WAREHOUSE}/sql",
        }

    def run(self, *command: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command on the client's host."""
        return self.yarn.client.run(command, check=check, timeout_s=PROGRESS_TIMEOUT_S)

    def call(self, function: Callable[_P, _T], *arguments: _P.args, **keywords: _P.kwargs) -> _T:
        """Call a function of `lake.py` on a host, because only hosts can resolve HDFS's names."""
        file = self.network.directory / f"call-{uuid4().hex}"
        file.write_bytes(pickle.dumps((function.__name__, arguments, keywords)))
        paths = [ROOT, ROOT / "scripts", ROOT / "tests" / "support"]
        self.network.switch.run(
            ["python", "-m", function.__module__, file],
            environ={**os.environ, **self.network.switch.environ, **self.hdfs.environ}
            | {"PYTHONPATH": ":".join(map(str, paths)), "HOME": str(Path.home())},
            timeout_s=2 * PROGRESS_TIMEOUT_S,  # the function has its own timeout
        )
        result: _T = pickle.loads(file.read_bytes())
        file.unlink()
        return result

    def pause(self, duration_s: float) -> None:
        """Sleep, unless the run is aborted."""
        if self.aborted.wait(max(0, duration_s)):
            raise AbortedError

    def save_logs(self, directory: Path) -> None:
        """Copy the logs of all containers and Hadoop daemons into a new subdirectory."""
        directory /= time.strftime("%Y%m%d-%H%M%S")
        directory.mkdir(parents=True)
        for host in (*self.hdfs.hosts, self.yarn.resource_manager, *self.yarn.nodes):
            shutil.copy(host.directory / "hadoop.log", directory / f"{host}.log")
            with suppress(FileNotFoundError):
                shutil.copytree(host.directory / "userlogs", directory, dirs_exist_ok=True)
        log(f"The logs are in {directory}")


class Application:
    """A YARN application, which `command` starts in detached mode."""

    def __init__(self, cluster: Cluster, name: str, *command: object) -> None:
        self._cluster = cluster
        self.name = name
        result = cluster.run(*command)
        self.id: str = re.findall(r"application_\d+_\d+", result.stdout + result.stderr)[0]
        log(f"Started {self} as {self.id}")

    def __str__(self) -> str:
        return f"the {self.name} application"

    def report(self) -> Any:
        """Return YARN's report, and fail if the application has ended."""
        report = self._cluster.yarn.get(f"apps/{self.id}")["app"]
        assert report["state"] not in ENDED, f"{self} has ended: {report['diagnostics']}"
        return report

    def try_get(self, path: str) -> Any:
        """Return the JobManager's response to a REST request, or None if the request fails."""
        with suppress(OSError, ValueError, HTTPException):
            return self._cluster.yarn.get_from_job_manager(self.id, path)
        return None

    def get(self, path: str) -> Any:
        """Return the JobManager's response to a REST request, and wait for it if necessary."""
        return self.wait_for(lambda: self.try_get(path), f"a response to {path}")

    def jobs(self) -> list[Any]:
        """Return the summaries of the jobs, oldest first."""
        return sorted(self.get("/jobs/overview")["jobs"], key=lambda job: job["start-time"])

    def await_running(self) -> None:
        """Wait until the only job is running."""
        self.wait_for(lambda: [job["state"] for job in self.jobs()] == ["RUNNING"], "the job")

    def incarnation(self) -> object:
        """Return a value that changes when the only job or its JobManager restarts."""
        [job] = self.jobs()
        managers = [
            process for process in self.processes(JOB_MANAGER) if runs(process, JOB_MANAGER)
        ]
        return job["restarts"], managers[0].pid

    def wait_for(self, condition: Callable[[], _T], description: str, pause_s: float = 1) -> _T:
        """Return the first true result of `condition`. The application must run until then."""
        deadline_s = time.monotonic() + PROGRESS_TIMEOUT_S
        while not (result := condition()):
            self.report()
            assert time.monotonic() < deadline_s, f"timed out waiting for {description} of {self}"
            self._cluster.pause(pause_s)
        return result

    def await_commits(self, version: Callable[[], object], end_s: float) -> None:
        """Wait until the `version` of an output table changes steadily, or the input ends.

        A restart can commit the restored checkpoint, and a compaction also changes the table.
        """
        versions = set()

        def has_progressed() -> bool:
            versions.add(version())
            return len(versions) > 3 or time.monotonic() > end_s

        self.wait_for(has_progressed, "commits")

    def stop(self) -> None:
        """Stop the only job with a savepoint, which commits any further rows."""
        [job] = self.jobs()
        flags = "-yid", self.id, "--type", "native", "-p", f"hdfs://{SAVEPOINTS}"
        self._cluster.run("flow", "stop", *flags, job["jid"])

    def processes(self, containing: str = "", nodes: Iterable[Host] = ()) -> list[psutil.Process]:
        """Return the processes whose command line contains a string, by default on all nodes."""
        prefix = self.id.replace("application", "") + "_"
        matches = []
        for node in nodes or self._cluster.yarn.nodes:
            for process in node.processes(containing):
                with suppress(psutil.Error, OSError):
                    if prefix in process.environ().get("CONTAINER_ID", ""):
                        matches.append(process)
        return matches
