"""Tests of tables in a real Jupyter kernel, which runs in a separate virtual environment."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

pytestmark = [pytest.mark.integration, pytest.mark.external]

HOME = Path(__file__).parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "flowyarn"

#: A script that runs the cells from standard input, interrupts the unbounded query after 8 seconds,
#: and prints the cell outputs.
RUN = """
import json, sys
import nbformat
from nbclient import NotebookClient

cells = [nbformat.v4.new_code_cell(source) for source in json.load(sys.stdin)]
notebook = nbformat.v4.new_notebook(cells=cells)
# Only the unbounded query is meant to be interrupted.
timeout = lambda cell: 8 if "GROUP BY" in cell.source else None
NotebookClient(
    notebook, timeout_func=timeout, interrupt_on_timeout=True, allow_errors=True
).execute()
print(json.dumps([cell.outputs for cell in cells]))
"""

CELLS = (
    """
from flowyarn.table import EnvironmentSettings, TableEnvironment
tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
tables.execute_sql("CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', "
    "'rows-per-second' = '50', 'fields.n.min' = '1', 'fields.n.max' = '3')")
""",
    "tables.sql_query(\"SELECT 'x' AS x, 7 AS n\")",
    "result = tables.execute_sql('SELECT n, COUNT(*) AS c FROM numbers GROUP BY n')\nresult",
    "result.get_job_client().get_job_status().result().name",
    "result",
    "1\ntables.sql_query('SELECT missing FROM numbers')",
)


def kernel() -> Path:
    """Return the interpreter of a cached virtual environment with Jupyter, creating it if
    needed.
    """
    python = CACHE / "notebook" / "bin" / "python"
    if not (ready := CACHE / "notebook" / "ready").exists():
        venv = (sys.executable, "-m", "venv", "--clear", str(CACHE / "notebook"))
        subprocess.run(venv, check=True)
        pip = (str(python), "-m", "pip", "install", "-q", "--disable-pip-version-check")
        subprocess.run([*pip, "ipykernel", "nbclient"], check=True, timeout=300)
        ready.touch()
    return python


@pytest.mark.extended
def test_notebook_displays_results_of_finished_interrupted_and_invalid_queries() -> None:
    path = os.pathsep.join(map(str, (HOME, HOME / "engine", sysconfig.get_path("purelib"))))
    ran = subprocess.run(
        [str(kernel()), "-c", RUN],
        input=json.dumps(CELLS),
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr[-3000:]
    outputs: list[list[Any]] = json.loads(ran.stdout)
    _, [table], [stream], [status], [rerun], [error] = outputs
    assert "<td>x</td><td>7</td>" in "".join(table["data"]["text/html"])
    # Interrupting the cell canceled the query. Its rows can still be displayed again.
    html = "".join(stream["data"]["text/html"])
    assert html.count("<tr><td>") == 3 and "3 rows, stopped" in html
    assert "CANCELED" in status["data"]["text/plain"]
    assert "3 rows" in "".join(rerun["data"]["text/html"])
    assert error["traceback"][0].startswith("error: there is no column 'missing'")
    assert error["traceback"][-1].startswith("in line 2: tables.sql_query(")
