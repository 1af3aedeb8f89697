"""Tests that the failure of an embedded job is shown although its program does not await it."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.support.deadline import DEADLINE_S

pytestmark = pytest.mark.integration

FLOW = str(Path(sys.executable).with_name("flow"))
SCRIPT = """
CREATE TABLE ticks (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
CREATE TABLE discarded (n INT) WITH ('connector' = 'blackhole');
INSERT INTO discarded SELECT n FROM ticks;
INSERT INTO discarded SELECT n / (n - n) FROM ticks;
"""
PROGRAM = """
import time
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import JobFailedError

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
env.from_collection([1]).map(lambda key: {}[key]).print()
"""
HANDLED = """
try:
    env.execute()
except JobFailedError:
    pass
"""
IGNORED = """
job = env.execute_async()
while not job.get_job_status().result().is_terminal_state():
    time.sleep(0.05)
"""


@pytest.mark.extended
@pytest.mark.parametrize("command", [("sql", "-f"), ("run", "-t", "local")])
def test_second_job_failure_is_shown_while_the_first_runs(
    command: tuple[str, ...], tmp_path: Path
) -> None:
    (tmp_path / "job.sql").write_text(SCRIPT)
    arguments = [FLOW, *command, "job.sql"]
    with subprocess.Popen(arguments, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        deadline = threading.Timer(DEADLINE_S, process.terminate)
        deadline.start()
        try:
            assert any("failed in" in line for line in process.stderr)
            assert not deadline.finished.is_set() and process.poll() is None
        finally:
            deadline.cancel()
            process.terminate()
            process.communicate()


@pytest.mark.parametrize(("ending", "count"), [(IGNORED, 1), (HANDLED, 0)])
def test_failure_is_printed_only_if_the_program_ignores_it(
    ending: str, count: int, tmp_path: Path
) -> None:
    (tmp_path / "job.py").write_text(PROGRAM + ending)
    finished = subprocess.run(
        [sys.executable, "job.py"], cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert finished.stderr.count("failed in") == count, finished.stderr
