"""Errors that static type checkers report for a user program."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from requirements import require

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "flowyarn"
PYRIGHT = "pyright@1.1.414"

PROGRAM = """\
from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import MapFunction, StreamExecutionEnvironment

class Doubled(MapFunction):
    def map(self, value):
        return value * 2

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism("4")  # arg-type
pairs = env.from_collection([("a", 1), ("b", 2)])
pairs.key_by(lambda pair: pair[0]).sum(1).prnt()  # attr-defined
pairs.map(lambda pair: pair[0].uppr()).print()  # attr-defined
pairs.map(lambda pair: pair[1] + "x").print()  # operator
pairs.key_by(lambda pair: pair[0]).filter(lambda pair: pair[1].upper())  # attr-defined
WatermarkStrategy.for_bounded_out_of_orderness(5)  # arg-type
pairs.map(lambda pair: pair[0].upper(), output_type=Types.STRING()).print()
pairs.flat_map(lambda pair: [pair[1]] * 2).map(lambda number: number + 1).map(Doubled()).print()
env.from_collection([(1, "a")], Types.ROW([Types.INT(), Types.STRING()])).map(lambda row: row[0])
pairs.key_by(lambda pair: pair[0]).reduce(lambda a, b: (a[0], a[1] + b[1])).print()
env.execute("typed")
"""
#: Maps the number of each incorrect line to its expected mypy error code.
MISTAKES = {
    number: line.split("  # ")[1]
    for number, line in enumerate(PROGRAM.splitlines(), 1)
    if "  # " in line
}


def test_mypy_reports_only_expected_errors(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", "--config-file=", "--ignore-missing-imports"]
        + ["--cache-dir", str(tmp_path / "cache"), str(program)],
        env={**os.environ, "MYPYPATH": str(ROOT)},
        capture_output=True,
        text=True,
    )
    errors = re.findall(r"program\.py:(\d+): error: .*\[([a-z-]+)\]", checked.stdout)
    expected = [(str(number), word) for number, word in MISTAKES.items()]
    assert errors == expected, checked.stdout + checked.stderr


@pytest.mark.external
def test_pyright_reports_same_lines_as_mypy(tmp_path: Path) -> None:
    """Pyright matters because editors use it too."""
    require("npm")
    pyright = CACHE / PYRIGHT / "node_modules" / ".bin" / "pyright"
    if not pyright.exists():
        subprocess.run(["npm", "install", "--prefix", CACHE / PYRIGHT, PYRIGHT], check=True)
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "pyrightconfig.json").write_text(json.dumps({"extraPaths": [str(ROOT)]}))
    checked = subprocess.run(
        [pyright, "--outputjson", "--pythonpath", sys.executable],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    diagnostics = json.loads(checked.stdout)["generalDiagnostics"]
    lines = {
        diagnostic["range"]["start"]["line"] + 1
        for diagnostic in diagnostics
        if diagnostic["severity"] == "error"
    }
    assert lines == set(MISTAKES), checked.stdout
