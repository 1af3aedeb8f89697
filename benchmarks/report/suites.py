"""Measurement of the sections that another suite runs in its own process."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import latency as latency_suite
import run

from .results import DUCKDB, FLINK, FLOWYARN, ReportError, Series

_SCRIPTS = run.HERE.parent / "scripts"
_SYSTEMS = {"flowyarn": FLOWYARN, "flink": FLINK}


def nexmark_sql(is_quick: bool, variant: str) -> Iterator[Series]:
    """Check and measure a variant of Nexmark in SQL. Only `flat` has time for three rounds."""
    options = "--only q17 --events 20000 --check-events 20000" if is_quick else ""
    rounds = 3 if variant == "flat" and not is_quick else 1
    results = _results_of(f"nexmark-sql --variant {variant} --rounds {rounds} {options}")["results"]
    # The suite saves after each query, and runs Flink last.
    if results["flowyarn"].keys() != results.get("flink", {}).keys():
        raise ReportError(f"nexmark-sql --variant {variant} did not finish")
    for engine, system in _SYSTEMS.items():
        for query, result in results[engine].items():
            values = {"cpu": result["rounds_us"]}
            yield Series(
                query, system, values, result["events"], result["is_checked"], result["error"]
            )


def tpch(is_quick: bool) -> Iterator[Series]:
    """Check and measure TPC-H."""
    options = "--scale 0.01 --only q6" if is_quick else ""
    results = _results_of(f"tpch --on local duckdb flink {options}")
    for title, system in {"local p1": FLOWYARN, "Flink": FLINK, "DuckDB": DUCKDB}.items():
        for query, outcome in results[title].items():
            error = outcome["error"]
            is_checked = system != DUCKDB and not error
            yield Series(query, system, {"cpu": [outcome["cpu_s"]]}, 0, is_checked, error)


def latency(is_quick: bool) -> Iterator[Series]:
    """Measure the latency at two rates."""
    seconds, rounds = (1, 1) if is_quick else (6, 3)
    for rate in (1_000, 20_000):
        values = latency_suite.measure_rate(rate, seconds, rounds)
        yield Series(f"{rate:,} records per second", FLOWYARN, values)


def recovery(is_quick: bool) -> Iterator[Series]:
    """Measure recovery, checkpoints, JobManager failover and rescaling."""
    keys, rounds, seconds = (20_000, 1, 4) if is_quick else (500_000, 3, 10)
    options = f"--keys {keys} --seconds {seconds} --only flowyarn/hashmap flink/hashmap"
    times = _results_of(f"checkpoints recovery --rounds {rounds} {options} flowyarn/rocksdb")
    costs = _results_of(f"checkpoints cost --rounds 1 {options}")["cost"]
    downtimes = _results_of(f"failover --keys {keys} --rounds 1")

    def series(case: str, system: str, values: list[float]) -> Series:
        return Series(case, system, {"time": values})

    def recovery_times(engine: str, backend: str, count: int) -> list[float]:
        return list(times["recovery"][f"{engine}, {backend}, {count} keys: s until records flow"])

    state = f"{keys:,} keys"
    for engine, system in _SYSTEMS.items():
        for count in (1_000, keys):
            case = f"Recovery, {count:,} keys"
            yield series(case, system, recovery_times(engine, "hashmap", count))
        prefix = f"{engine}, hashmap"
        yield series(f"Checkpoint duration, {state}", system, costs[f"{prefix}: duration, s"])
        cpu_s = costs[f"{prefix}: CPU s per checkpoint"]
        yield series(f"Checkpoint CPU time, {state}", system, cpu_s)
    for case, values in {
        "Recovery with RocksDB": recovery_times("flowyarn", "rocksdb", keys),
        "JobManager failover": downtimes["takeover"]["until records flow"],
        "Rescaling from 2 to 3": downtimes["rescale"]["2 to 3, until records flow"],
    }.items():
        yield series(f"{case}, {state}", FLOWYARN, values)


def yarn(is_quick: bool) -> Iterator[Series]:
    """Measure startup on a temporary Hadoop cluster."""
    with tempfile.TemporaryDirectory(prefix="fy-bench-") as home:

        def hadoop(action: str) -> str:
            command = [str(_SCRIPTS / "hadoop"), action, "--home", f"{home}/hadoop"]
            return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

        try:
            hadoop("start")
            exports = (word.partition("=") for word in shlex.split(hadoop("env")))
            environment = {name: os.path.expandvars(value) for name, _, value in exports if value}
            results = _results_of(f"yarn --rounds {1 if is_quick else 3}", **environment)
        finally:
            hadoop("stop")
    session = results["session"]["from the JobGraph to all tasks RUNNING (s)"]
    for case, values in {
        "`flow run -m yarn-cluster`, until all tasks run": results["per-job"],
        "Plain skein application, until one container runs": results["skein"],
        "Job in a running session, from its arrival until all tasks run": session,
    }.items():
        yield Series(case, FLOWYARN, {"wall": values})


def _results_of(arguments: str, **environment: str) -> Any:
    """Run `scripts/bench`, and return the results that the suite saves.

    The exit status is ignored, because a suite also exits with status 1 if it misses a target.
    """
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "results.json")
        command = [str(_SCRIPTS / "bench"), *arguments.split(), "--save", str(path)]
        subprocess.run(command, env=os.environ | environment, check=False)
        if not path.exists():
            raise ReportError(f"scripts/bench {arguments} failed")
        return json.loads(path.read_text())
