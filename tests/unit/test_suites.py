"""Selection of the cases of a parametrized test by their names."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

SAMPLE = """
import pytest

@pytest.mark.extended({})
@pytest.mark.parametrize("value", ["a", "ab", "b", "[b]", "cb", (1, 2)])
def test_sample(value): ...
"""


def collect_core_suite(directory: Path, arguments: str) -> subprocess.CompletedProcess[str]:
    (directory / "test_sample.py").write_text(SAMPLE.format(arguments))
    support = str(Path(__file__).parents[1] / "support")
    environ = {**os.environ, "PYTHONPATH": support, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "suites", "--suites=core", "--co", "-q"]
    return subprocess.run(command, cwd=directory, env=environ, capture_output=True, text=True)


def test_marker_exempts_the_named_cases(tmp_path: Path) -> None:
    process = collect_core_suite(tmp_path, 'except_for=["a", "[b]", "c*"]')
    assert re.findall(r"::test_sample\[(.*)]", process.stdout) == ["a", "[b]", "cb"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ('except_for=["a", "renamed"]', "no case has the ID 'renamed'"),
        ('except_for=["value5"]', "depends on the case's position"),
        ('except_for="a"', "the only argument is a list"),
        ("first=1", "the only argument is a list"),
    ],
)
def test_marker_that_names_no_case_fails_the_collection(
    tmp_path: Path, arguments: str, message: str
) -> None:
    process = collect_core_suite(tmp_path, arguments)
    assert process.returncode == pytest.ExitCode.INTERRUPTED
    assert message in process.stdout
