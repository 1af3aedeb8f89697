"""Performance regression tests that compare typical jobs with equivalent plain Python loops."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HOME = Path(__file__).parents[3]


@pytest.mark.extended
def test_benchmark_jobs_have_not_slowed_down_by_more_than_50_percent() -> None:
    command = [sys.executable, str(HOME / "benchmarks" / "ordinary.py"), "--guard"]
    done = subprocess.run(
        [*command, "--records", "30000", "--rounds", "4"],
        capture_output=True,
        text=True,
        timeout=280,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"


def test_benchmark_jobs_give_the_same_results_as_plain_python_loops() -> None:
    command = [sys.executable, str(HOME / "benchmarks" / "ordinary.py"), "--check"]
    done = subprocess.run(
        [*command, "--records", "2000"], capture_output=True, text=True, timeout=280
    )
    assert done.returncode == 0, done.stderr
