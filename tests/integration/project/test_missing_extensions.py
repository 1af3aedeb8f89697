"""Tests that the client reports an installation without the C extensions."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn.native.compiled import PYTHON_ONLY, extension

pytestmark = pytest.mark.integration

HOME = Path(__file__).parents[3]

JOB = """
import json
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(1)
for _ in range(2):
    env.from_collection(["[1]"]).map(json.loads).print()
    env.execute()
"""
FLOW = ("-c", "import sys; from flowyarn.cli.start import flow; sys.exit(flow())")
QUERY = "SELECT COUNT(*) FROM (VALUES (1), (2)) AS numbers (n)"


def run_without(
    pattern: str, directory: Path, *arguments: str, python_only: str = ""
) -> subprocess.CompletedProcess[str]:
    """Run Python with a copy of the package that lacks the extensions that match a pattern."""
    native = directory / "flowyarn/native"
    native.mkdir(parents=True)
    for path in (*HOME.glob("flowyarn/*"), *HOME.glob("flowyarn/native/*")):
        if path.name != "native" and not path.match(f"{pattern}.*.so"):
            (directory / path.relative_to(HOME)).symlink_to(path)
    (directory / "job.py").write_text(JOB)
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(directory), PYTHON_ONLY: python_only},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=True,
    )


def test_every_extension_has_a_stub_by_which_its_absence_is_detected() -> None:
    sources, stubs = (HOME.glob(f"flowyarn/native/*.{suffix}") for suffix in ("pyx", "pyi"))
    assert {path.stem for path in sources} == {path.stem for path in stubs}


@pytest.mark.skipif(extension("kernel") is None, reason="needs the compiled extensions")
def test_program_reports_a_single_missing_extension_once(tmp_path: Path) -> None:
    process = run_without("pickler", tmp_path, "job.py")
    assert process.stdout == "[1]\n[1]\n"
    [warning] = process.stderr.splitlines()
    assert warning.startswith("warning: flowyarn cannot load its C extensions (pickler), so")


def test_disabled_extensions_are_not_reported(tmp_path: Path) -> None:
    assert run_without("*", tmp_path, "job.py", python_only="1").stderr == ""


@pytest.mark.extended
@pytest.mark.parametrize(
    "arguments",
    [
        ("run", "-t", "local", "job.py"),
        ("run", "-t", "local", "-p", "2", str(HOME / "examples/word_count.py")),
        ("sql", "-t", "local", "-e", QUERY, "-e", QUERY),
    ],
)
def test_command_reports_missing_extensions_once(
    arguments: tuple[str, ...], tmp_path: Path
) -> None:
    errors = run_without("*", tmp_path, *FLOW, *arguments).stderr
    assert errors.count("C extensions") == errors.count("install a C compiler") == 1
