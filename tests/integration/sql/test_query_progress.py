"""Tests of the progress line of batch queries, in a pseudo-terminal."""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deadline import DEADLINE_S

pytestmark = pytest.mark.integration

#: A function that blocks the query until the test has seen its progress.
FUNCTIONS = """
import os, time
from flowyarn.table.udf import udf

@udf(result_type="BIGINT")
def gated(number):
    while not os.path.exists(os.path.join(os.path.dirname(__file__), "seen")):
        time.sleep(0.02)
    return number
"""
PROGRAM = """
import sys
from flowyarn.table import TableEnvironment

tables = TableEnvironment.create()
for statement in open(sys.argv[1]).read().split(";")[:-1]:
    result = tables.execute_sql(statement)
result.print()
"""
FLOW = str(Path(sys.executable).with_name("flow"))
WIPE = b"\r\x1b[K"


def read_until(terminal: int, is_complete: Callable[[bytes], bool]) -> bytes:
    """Read from a terminal until the output is complete or the process has closed it."""
    output = b""
    with suppress(OSError):
        while not is_complete(output):
            assert select.select([terminal], [], [], DEADLINE_S)[0], output
            output += os.read(terminal, 4096)
    return output


@pytest.mark.extended(except_for=["shell-query"])
@pytest.mark.parametrize(
    ("arguments", "insert"),
    [
        ([FLOW, "sql", "-f"], ""),
        ([FLOW, "sql", "-f"], "INSERT INTO totals"),
        ([sys.executable, "-c", PROGRAM], ""),
    ],
    ids=["shell-query", "shell-insert", "program"],
)
def test_batch_query_shows_progress_and_erases_it(
    arguments: list[str], insert: str, tmp_path: Path
) -> None:
    (tmp_path / "gates.py").write_text(FUNCTIONS)
    pq.write_table(pa.table({"n": range(1, 101)}), tmp_path / "numbers")
    (tmp_path / "query.sql").write_text(f"""
        SET 'execution.runtime-mode' = 'batch';
        CREATE FUNCTION gated AS 'gates.gated' LANGUAGE PYTHON;
        CREATE TABLE numbers (n BIGINT) WITH (
            'connector' = 'filesystem', 'format' = 'parquet', 'path' = '{tmp_path}/numbers');
        CREATE TABLE totals (n BIGINT) WITH ('connector' = 'print');
        {insert} SELECT SUM(gated(n)) FROM numbers;
    """)
    terminal, device = pty.openpty()
    command = [*arguments, "query.sql"]
    environment = {**os.environ, "COLUMNS": "100", "PYTHONPATH": str(tmp_path)}
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment, stdin=device, stdout=device, stderr=device
    ) as process:
        os.close(device)
        try:
            before = read_until(terminal, lambda output: b"% read" in output)
        finally:
            (tmp_path / "seen").touch()
        output = before + read_until(terminal, lambda output: False)
        os.close(terminal)
    assert process.returncode == 0, output
    assert b" tasks " in before and b"% read" in before and b"5050" not in before
    assert b"5050" in output
    assert output.rindex(WIPE) > output.rindex(b"% read")
