"""Time and bytes of checkpoints, savepoints, recovery and rescaling with 4 GB of state in HDFS.

The DataNode counts the bytes, so the figures do not depend on either system's own metrics. `TMPDIR`
needs 40 GB.
"""

from __future__ import annotations

import json
import mmap
import os
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from statistics import mean
from typing import Any
from xml.etree import ElementTree

import psutil

from benchmarks import systems
from benchmarks.options import Options
from benchmarks.results import FLINK, FLOWYARN, WRONG, Section, Series
from benchmarks.suites.large_state.clusters import Cluster, FlinkCluster, FlowyarnCluster
from benchmarks.suites.recovery.checkpoints import await_job
from benchmarks.suites.yarn import hadoop
from flowyarn.hadoop import hdfs

_TITLES = {
    "checkpoint": "Checkpoint at 1 % churn",
    "native": "Native savepoint",
    "canonical": "Canonical savepoint",
    "slot": "Recovery from a failed slot",
    "taskmanager": "Recovery from a lost TaskManager",
    "rescaling": "Rescaling from 2 to 3",
}
#: The highest acceptable ratio of flowyarn's time to Flink's, if it is not 1.
_TARGETS = {_TITLES["canonical"]: 2.0}
#: A round reports the mean of this many checkpoints, because a few of them follow a compaction.
_CHECKPOINTS_PER_ROUND = 4
_TIMEOUT_S = 1_800
#: The pause between two status requests, as a fraction of the elapsed time, and its minimum.
_POLL_FRACTION, _POLL_S_MIN = 0.01, 0.02
#: A cluster that uses less CPU than this has finished its compactions and JIT compilations.
_IDLE_CORES = 0.35
#: The memory that is touched before an operation, per key. See `_touch_free_memory`.
_TOUCHED_BYTES_PER_KEY = 2_500


def run(options: Options) -> Iterator[Series]:
    """Fill one job per system with state, and measure the operations on it in turn."""
    cases = options.cases(_TITLES)
    included = options.included(FLOWYARN, FLINK)
    systems.install(included)
    keys = 20_000 if options.quick else 4_000_000
    with (
        tempfile.TemporaryDirectory(prefix="fy-large-") as directory,
        hadoop(directory),
        ExitStack() as stack,
    ):
        jobs = {
            system: stack.enter_context(_running_job(system, Path(directory, system), keys))
            for system in included
        }
        results = [series for case in cases for series in _measure(case, jobs, options.rounds)]
        is_right = {system: job.verify() for system, job in jobs.items()}
    for series in results:
        series.records, series.is_checked = keys, is_right[series.system]
        series.error = None if series.is_checked else f"{WRONG}a key has lost its value"
    yield from results


def _measure(case: str, jobs: Mapping[str, _Job], rounds: int) -> list[Series]:
    """Repeat an operation. A rescaling changes the job, so it is measured once.

    The systems take turns, because the speed of a shared machine changes within minutes.
    """
    results = [Series(_TITLES[case], system, {"time": [], "bytes": []}) for system in jobs]
    count = _CHECKPOINTS_PER_ROUND if case == "checkpoint" else 1
    for number in range(1 if case == "rescaling" else rounds):
        for series in reversed(results) if number % 2 else results:
            for job in jobs.values():  # the previous turn may have started a compaction
                job.await_idle()
            costs = [jobs[series.system].measure(case) for _ in range(count)]
            times_s, megabytes = zip(*costs, strict=True)
            series.values["time"].append(mean(times_s))
            series.values["bytes"].append(mean(megabytes))
    return results


def missed_targets(section: Section) -> Iterator[str]:
    """Yield the cases that take too long relative to Flink."""
    for case, ratio in section.ratios(FLINK, "time").items():
        if ratio > (target := _TARGETS.get(case, 1.0)):
            yield f"{case} takes {ratio:.2f} times as long as on Flink; the target is {target:g}"


@contextmanager
def _running_job(system: str, directory: Path, keys: int) -> Iterator[_Job]:
    """Run a job with all its state checkpointed, on a cluster with a spare TaskManager."""
    url = f"{_hadoop_property('core', 'fs.defaultFS')}/large-state/{system}"
    cluster_type = FlowyarnCluster if system == FLOWYARN else FlinkCluster
    cluster = cluster_type(directory, f"{url}/checkpoints")
    try:
        for role in ("jobmanager", "taskmanager", "taskmanager", "taskmanager"):
            cluster.start(role)
        cluster.submit(keys)
        job = _Job(cluster, f"{url}/savepoints", keys)
        job.run_round(0)
        job.settle()
        yield job
    finally:
        cluster.stop()


class _Job:
    """The operations on a running job."""

    def __init__(self, cluster: Cluster, savepoints: str, keys: int) -> None:
        self._cluster, self._savepoints, self._keys = cluster, savepoints, keys
        self._parallelism, self._round = 2, 0

    def measure(self, case: str) -> tuple[float, float]:
        """Run an operation once, and return its seconds and megabytes."""
        cluster = self._cluster
        if case == "checkpoint":
            self._round += 1
            self.run_round(self._round)
            return self._cost(self._checkpoint, self._keys // 10)
        self.settle()
        if case in ("native", "canonical"):
            body = {"target-directory": self._savepoints, "formatType": case.upper()}
            cost = self._cost(lambda: self._trigger("savepoints", body), self._keys)
            hdfs.filesystem(self._savepoints).rm(self._savepoints, recursive=True)
            return cost
        pid = int((cluster.control / "running-1").read_text())
        if case == "slot":
            return self._restart_cost(lambda: cluster.fail_task(pid))
        if case == "taskmanager":
            cost = self._restart_cost(lambda: cluster.lose_task_manager(pid))
            cluster.replace_task_manager()
            return cost
        self._parallelism = 3
        return self._restart_cost(lambda: cluster.rescale(self._parallelism))

    def run_round(self, name: int | str) -> None:
        self._await_subtasks("done", (self._cluster.control / f"request-{name}").touch)

    def settle(self) -> None:
        """Take a checkpoint that contains the results of all pending compactions."""
        for _ in range(2):
            self.await_idle()
            self._checkpoint()

    def verify(self) -> bool:
        self.run_round("read")
        return not (self._cluster.control / "wrong").exists()

    def _cost(self, operation: Callable[[], object], keys: int) -> tuple[float, float]:
        """Return the seconds of an operation, and the megabytes that HDFS wrote and read.

        Args:
            operation: Runs the operation, and returns when it is complete.
            keys: The approximate number of keys whose state the operation transfers.
        """
        self.await_idle()
        bytes_before = _data_node_bytes()
        _touch_free_memory(keys * _TOUCHED_BYTES_PER_KEY)
        start_s = time.monotonic()
        operation()
        elapsed_s = time.monotonic() - start_s
        return elapsed_s, (_data_node_bytes() - bytes_before) / 1e6

    def _restart_cost(self, cause: Callable[[], object]) -> tuple[float, float]:
        return self._cost(lambda: self._await_subtasks("running", cause), self._keys)

    def _await_subtasks(self, marker: str, cause: Callable[[], object]) -> None:
        """Call `cause`, and wait until every subtask has created a new marker file."""
        files = [self._cluster.control / f"{marker}-{index}" for index in range(self._parallelism)]
        for file in files:
            file.unlink(missing_ok=True)
        cause()
        await_job(lambda: all(file.exists() for file in files), _TIMEOUT_S)

    def await_idle(self) -> None:
        def is_idle() -> bool:
            os.sync()
            start_s = self._cluster.cpu_s()
            time.sleep(1)
            return self._cluster.cpu_s() - start_s < _IDLE_CORES

        await_job(is_idle, _TIMEOUT_S)

    def _checkpoint(self) -> None:
        self._trigger("checkpoints", {})

    def _trigger(self, resource: str, body: dict[str, Any]) -> None:
        rest, path = self._cluster.rest, f"{self._cluster.job_path}/{resource}"
        status = f"{path}/{rest.post(path, body).json()['request-id']}"
        start_s = time.monotonic()
        while rest.get(status)["status"]["id"] != "COMPLETED":
            elapsed_s = time.monotonic() - start_s
            assert elapsed_s < _TIMEOUT_S, f"timed out waiting for {status}"
            # Constant polling would take CPU time from a long upload.
            time.sleep(max(_POLL_S_MIN, elapsed_s * _POLL_FRACTION))
        result = rest.get(status)["operation"]
        assert not (result.get("failure-cause") or result.get("failureCause")), result


def _touch_free_memory(bytes_max: int) -> None:
    """Use free memory once, so that the page cache of the next operation gets resident pages.

    A virtual machine can return free pages to its host. Writing a file to such pages can take ten
    times as long, so the time of an operation would depend on which pages it gets.
    """
    size = min(bytes_max, psutil.virtual_memory().free * 3 // 4)
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as memory:
        with suppress(OSError):  # the kernel may lack huge pages, which only save time here
            memory.madvise(mmap.MADV_HUGEPAGE)
        for offset in range(0, size, mmap.PAGESIZE):
            memory[offset] = 1


def _hadoop_property(site: str, name: str) -> str:
    file = Path(os.environ["HADOOP_CONF_DIR"], f"{site}-site.xml")
    return ElementTree.parse(file).findtext(f"property[name='{name}']/value", "")


def _data_node_bytes() -> int:
    """Return the bytes that the DataNode has written and read so far."""
    time.sleep(1.5)  # the DataNode caches its metrics for a second
    address = _hadoop_property("hdfs", "dfs.datanode.http.address")
    query = "qry=Hadoop:service=DataNode,name=DataNodeActivity-*"
    with urllib.request.urlopen(f"http://{address}/jmx?{query}") as response:
        [activity] = json.load(response)["beans"]
    return int(activity["BytesWritten"] + activity["BytesRead"])
