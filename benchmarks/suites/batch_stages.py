"""CPU time of batch jobs that run in stages on YARN, with shuffle files on HDFS.

- Each TPC-H query runs with file exchanges and pipelined, at parallelism 2 on two TaskManagers.
- The case `kill` runs one query at parallelism 8, undisturbed and with a TaskManager that is killed
  once the job has used 80 % of its CPU time.

The time includes all containers, the NameNode and the DataNode, without their JIT compilers. The
tables are on the local disk, so that HDFS works only for the exchanges and the job store.
"""

from __future__ import annotations

import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks import measure
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, WRONG, BenchmarkError, Section, Series
from benchmarks.suites.tpch import reference
from benchmarks.suites.tpch.data import Dataset, dataset
from benchmarks.suites.yarn import MASTER_MIB, hadoop
from flowyarn.common import Configuration
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment

_QUERIES = [f"q{number}" for number in range(1, 23)]
_KILL, _KILLED_QUERY, _KILL_SHARE = "kill", "q21", 0.8
_TARGET, _KILL_TARGET = 1.5, 1.25
_MODES = {"files": "ALL_EXCHANGES_BLOCKING", "pipelined": "ALL_EXCHANGES_PIPELINED"}
_HDFS_DAEMONS = (".NameNode", ".DataNode")


def run(options: Options) -> Iterator[Series]:
    """Check and measure each case. The variants of a case alternate."""
    cases = options.cases([*_QUERIES, _KILL], quick=["q3"])
    if not options.includes(FLOWYARN):
        return
    data = dataset(0.01 if options.quick else 1)
    with (
        tempfile.TemporaryDirectory(prefix="fy-bench-") as directory,
        hadoop(directory),
        _running_session(directory, data) as session,
    ):
        for mode in _MODES:
            session.cpu_s("q3", mode)  # starts the TaskManagers
        for case in cases:
            rounds = [session.compare(case) for _ in range(options.rounds)]
            values = {name: [pair[name] for pair in rounds] for name in rounds[0]}
            yield Series(case, FLOWYARN, values, is_checked=True)


def missed_targets(section: Section) -> Iterator[str]:
    """Yield the ratios that are too high."""

    def total(metric: str) -> float:
        return sum(statistics.median(s.values.get(metric, [0])) for s in section.series)

    for metric, base, target in (
        ("files", "pipelined", _TARGET),
        ("killed", "undisturbed", _KILL_TARGET),
    ):
        if total(base) and (ratio := total(metric) / total(base)) > target:
            yield f"{metric} / {base} is {ratio:.2f} (target: at most {target})"


@contextmanager
def _running_session(directory: str, data: Dataset) -> Iterator[_Session]:
    command = str(Path(sys.executable).with_name("yarn-session"))
    sizes = ["-s", "1", "-jm", str(MASTER_MIB), "-tm", "2048"]
    started = [command, "-d", *sizes, "-Dslotmanager.number-of-slots.max=2"]
    output = subprocess.run(started, check=True, stdout=subprocess.PIPE, text=True).stdout
    application_id = re.findall(r"application_\d+_\d+", output)[0]
    try:
        yield _Session(directory, application_id, data)
    finally:
        subprocess.run([command, "-id", application_id], input=b"stop\n", check=True)


class _Session:
    """A YARN session with two slots on the Hadoop cluster in `directory`."""

    def __init__(self, directory: str, application_id: str, data: Dataset) -> None:
        self._directory, self._id, self._data = directory, application_id, data
        #: The last known CPU time of each daemon and container, including those that have ended.
        self._cpu_s: dict[int, float] = {}
        # Containers cannot read the client's files outside the Hadoop directory.
        self._cached = next(iter(data.tables("q1").values())).parents[1]
        self._tables = Path(shutil.copytree(self._cached, Path(directory, "hadoop", "tables")))
        for path in (self._tables, *self._tables.rglob("*")):
            path.chmod(0o755)

    def compare(self, case: str) -> dict[str, float]:
        """Return the CPU seconds of both variants of a case."""
        if case != _KILL:
            return {mode: self.cpu_s(case, mode) for mode in _MODES}
        self.cpu_s(_KILLED_QUERY, "pipelined")  # waits for both TaskManagers
        undisturbed_s = self.cpu_s(_KILLED_QUERY, "files", 8)
        killed_s = self.cpu_s(_KILLED_QUERY, "files", 8, _KILL_SHARE * undisturbed_s)
        return {"undisturbed": undisturbed_s, "killed": killed_s}

    def cpu_s(
        self, query: str, mode: str, parallelism: int = 2, kill_after_s: float | None = None
    ) -> float:
        """Run and check a query, and kill a TaskManager after the given CPU time."""
        answer = reference.answer(self._data, query)
        start_s = self._total_cpu_s()
        with ThreadPoolExecutor(1) as pool:
            rows = pool.submit(self._rows, query, mode, parallelism)
            if kill_after_s is not None:
                while self._total_cpu_s() < start_s + kill_after_s and not rows.done():
                    time.sleep(0.1)
                if rows.done():
                    raise BenchmarkError(f"{query} ended before the kill")
                self._kill_task_manager()
        used_s = self._total_cpu_s() - start_s
        if difference := answer.difference(rows.result()):
            raise BenchmarkError(f"{query}, {mode}: {WRONG}{difference}")
        return used_s

    def _rows(self, query: str, mode: str, parallelism: int) -> list[reference.Row]:
        settings = {
            "execution.target": "yarn-session",
            "yarn.application.id": self._id,
            "parallelism.default": str(parallelism),
            "execution.batch-shuffle-mode": _MODES[mode],
        }
        env = StreamExecutionEnvironment.get_execution_environment(Configuration(settings))
        tables = StreamTableEnvironment.create(env, EnvironmentSettings.in_batch_mode())
        for statement in self._data.create_statements(query):
            tables.execute_sql(statement.replace(self._cached.as_uri(), self._tables.as_uri()))
        with tables.execute_sql(self._data.flink_text(query)).collect() as rows:
            return list(map(reference.comparable, rows))

    def _processes(self) -> dict[psutil.Process, str]:
        """Return the command line of each HDFS daemon and of each container's first process."""
        commands = {}
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                command = " ".join(process.cmdline())
                if self._directory in command and command.endswith(_HDFS_DAEMONS):
                    commands[process] = command
                elif self._directory in command and command.endswith(".NodeManager"):
                    commands.update(
                        {child: " ".join(child.cmdline()) for child in process.children()}
                    )
        return commands

    def _total_cpu_s(self) -> float:
        for process in self._processes():
            known_s = self._cpu_s.get(process.pid, 0)
            self._cpu_s[process.pid] = max(known_s, measure.cpu_s(process.pid))
        return sum(self._cpu_s.values())

    def _kill_task_manager(self) -> None:
        """Kill the newest container with all its processes."""
        containers = [p for p, command in self._processes().items() if self._id in command]
        for process in max(containers, key=psutil.Process.create_time).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                process.kill()
