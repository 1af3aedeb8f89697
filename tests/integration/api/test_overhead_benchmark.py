"""Performance regression tests that compare typical jobs with equivalent plain Python loops."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HOME = Path(__file__).parents[3]


def _check_suite(*options: str) -> None:
    command = [sys.executable, "-m", "benchmarks", "overhead", *options]
    process = subprocess.run(command, cwd=HOME, capture_output=True, text=True, timeout=280)
    assert process.returncode == 0, f"{process.stdout}\n{process.stderr}"


@pytest.mark.extended
def test_benchmark_jobs_have_not_slowed_down_by_more_than_50_percent() -> None:
    _check_suite("--rounds", "4")


def test_benchmark_jobs_give_the_same_results_as_plain_python_loops() -> None:
    _check_suite("--quick")
