"""Tests of how the benchmarks measure process trees, and of their command line."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import ROOT
from benchmarks.suites import SUITES
from benchmarks.suites.regression import jobs
from flowyarn.datastream import StreamExecutionEnvironment

pytestmark = pytest.mark.slow

#: Measuring forks, so it runs in a process without the test runner's threads.
_MEASURE_ORPHAN = """
import subprocess, sys
from benchmarks import measure

orphan = '''
import os, time
if os.fork() == 0:
    while time.process_time() < 0.3:
        pass
    print("done")
'''
with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server:
    cost = measure.run([sys.executable, "-c", orphan])
    assert server.poll() is None
    assert measure.memory_mib(server.pid) > 0
    assert measure.cpu_s(server.pid) < 0.3
assert cost.output == "done\\n" and cost.cpu_s >= 0.3, cost
"""

#: Opening a named pipe blocks until its other end is opened, so consecutive runs would time out.
_MEASURE_PAIR = """
import functools, os, sys
from benchmarks import measure

program = "import os, sys; open(*sys.argv[1:]); print(sys.argv[2], *os.sched_getaffinity(0))"
pipe, cores = sys.argv[1], os.sched_getaffinity(0)
os.mkfifo(pipe)
command = ["timeout", "60", sys.executable, "-c", program, pipe]
costs = measure.run_on_one_core([functools.partial(measure.run, [*command, m]) for m in "rw"])
assert [cost.output.split() for cost in costs] == [[m, str(max(cores))] for m in "rw"], costs
assert os.sched_getaffinity(0) == cores
"""


def _python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True)


def test_measurement_counts_orphans_and_does_not_wait_for_other_children() -> None:
    process = _python("-c", _MEASURE_ORPHAN)
    assert process.returncode == 0, process.stderr


def test_paired_runs_share_one_core_at_the_same_time(tmp_path: Path) -> None:
    process = _python("-c", _MEASURE_PAIR, str(tmp_path / "pipe"))
    assert process.returncode == 0, process.stderr


def test_command_without_arguments_lists_the_suites_of_the_readme() -> None:
    names = [line.split()[0] for line in _python("-m", "benchmarks").stdout.splitlines()]
    readme = (ROOT / "benchmarks" / "README.md").read_text()
    assert names == list(SUITES)
    assert [name for name in names if f"`{name}`" not in readme] == []


@pytest.mark.extended(except_for=["absent-unknown suite 'absent'"])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("absent", "unknown suite 'absent'"),
        ("regression", "requires --baseline"),
        ("nexmark --queries .", "applies only to the Nexmark SQL suites"),
        ("scale --baseline HEAD", "applies only to the regression suite"),
        ("report tpch --only q1", "does not support --only"),
        ("scale --quick --only 7", "unknown case '7'"),
        ("scale --quick --systems flink", "select nothing"),
    ],
)
def test_usage_error_exits_with_status_2(arguments: str, message: str) -> None:
    process = _python("-m", "benchmarks", *arguments.split())
    assert process.returncode == 2
    assert message in process.stderr


@pytest.mark.extended(except_for=["keyed"])
@pytest.mark.parametrize("job", ["keyed", "window", "join"])
def test_mirrored_slot_runs_on_this_engine(job: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The `parallelism` suite subclasses internal classes, which can change."""
    program = ROOT / "benchmarks" / "suites" / "parallelism" / "program"
    monkeypatch.setenv("PYTHONPATH", str(program))
    run = {"job": job, "parallelism": 8, "phases": ["backlog"], "phase_s": 1, "keys": 100}
    process = _python(str(program / "driver.py"), json.dumps(run))
    assert process.returncode == 0, process.stderr
    assert json.loads(process.stdout)["cpu"] > 0


@pytest.mark.extended
@pytest.mark.parametrize("name", jobs.JOBS)
def test_regression_job_emits_results(name: str, tmp_path: Path) -> None:
    path = tmp_path / "readings.csv"
    path.write_text("a,1000,10.0\na,2000,60.0\n")
    env = StreamExecutionEnvironment.get_execution_environment()
    with jobs.results(env, name, str(path)).execute_and_collect() as results:
        assert len(list(results)) == (1 if name in ("side-output", "interval-join") else 2)
