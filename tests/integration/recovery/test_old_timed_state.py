"""Restoring the OVER aggregations and time-based joins that `test_old_sql_state_kinds.py` omits.

Version 0.1.0 had several state layouts for these operators, which a restore converts. The job has a
TTL, which changes the layouts again.

To store the state of the installed flowyarn version, run `PYTHONPATH=tests/support:. python
tests/integration/recovery/test_old_timed_state.py NAME`.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
import tempfile
from pathlib import Path

import pytest
from old_savepoints import releases

from flowyarn_engine.entrypoint.savepoint_content import preview_restore
from tests.integration.recovery.test_old_filter_state import (
    CUT,
    ROWS,
    STORED,
    add_input,
    build,
    graph_of,
    results,
    save,
)

pytestmark = pytest.mark.integration

TTL = {"table.exec.state.ttl": "36500 d"}
_CENTURY = "INTERVAL '36500' DAY(5)"
_CALLS = [
    *["COUNT(*)", "COUNT(DISTINCT s)", "SUM(x)", "SUM(DISTINCT x)", "AVG(-x)", "AVG(x * 0.25)"],
    *["SUM(x * 0.5E0)", "MIN(s)", "MAX(x)", "FIRST_VALUE(x)", "LISTAGG(s)", "VAR_POP(x)"],
]
_COLUMNS = ", ".join([f"{call} OVER w AS c{number}" for number, call in enumerate(_CALLS)])
_FRAMES = {
    "rows": "ts ROWS 3",
    "range": "ts RANGE INTERVAL '10' SECOND",
    "unbounded_rows": "ts ROWS UNBOUNDED",
    "rows_in_processing_time": "p ROWS 3",
    "range_in_processing_time": f"p RANGE {_CENTURY}",
    "unbounded_in_processing_time": "p RANGE UNBOUNDED",
}
_PAIR = "SELECT a.id, b.id AS other FROM"
#: The queries that the stored savepoints were taken from. Do not change them.
QUERIES = {
    **{
        f"over_{name}": f"""SELECT id, {_COLUMNS} FROM l
            WINDOW w AS (PARTITION BY k ORDER BY {frame} PRECEDING)"""
        for name, frame in _FRAMES.items()
    },
    "full_interval": f"""{_PAIR} l a FULL JOIN r b ON a.k = b.k AND a.x > b.x + 2
        AND b.ts BETWEEN a.ts - INTERVAL '9' SECOND AND a.ts + INTERVAL '6' SECOND""",
    "full_interval_in_processing_time": f"""{_PAIR} l a FULL JOIN r b ON a.id + 9 = b.id
        AND b.p BETWEEN a.p - {_CENTURY} AND a.p + {_CENTURY}""",
    "temporal": f"{_PAIR} l a JOIN latest FOR SYSTEM_TIME AS OF a.ts b ON a.y = b.k",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "backend", ["rocksdb", pytest.param("hashmap", marks=pytest.mark.extended)]
)
@pytest.mark.parametrize("stored", releases(STORED))
def test_restored_queries_keep_all_state_and_complete_the_stored_output(
    stored: Path, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(stored / "timed.zip")
    add_input(range(CUT, ROWS))
    savepoint = str(tmp_path / "savepoint")
    env = build(
        QUERIES, {"execution.state-recovery.path": savepoint, "state.backend.type": backend, **TTL}
    )
    match = preview_restore(graph_of(env), savepoint)
    assert match and {line.split("  ")[0] for line in match.lines()} == {"kept"}
    env.execute()
    assert results() == json.loads(Path("expected.json").read_text())


def make(target: Path) -> None:
    """Stop the job after the first half of the input, and store its directory in `target`."""
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(ROWS))
        build(QUERIES, TTL).execute()
        expected = results()
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(CUT))
        save(QUERIES, TTL)
        Path("expected.json").write_text(json.dumps(expected))
        shutil.make_archive(str(target / "timed"), "zip")


if __name__ == "__main__":
    make(STORED / sys.argv[1])
