"""Restoring large keys and split aggregations, which exist since version 0.2.0.

All rows have one key, so that RocksDB stores its collections entry by entry. The archives in
tests/sql_state_savepoints have the same contents as those of `test_old_timed_state.py`.

To store the state of the installed flowyarn version, run `PYTHONPATH=tests/support:. python
tests/integration/recovery/test_old_large_keys.py NAME`.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
import tempfile
from pathlib import Path

import pytest
from old_savepoints import stop_with_savepoint
from processes import await_condition

from flowyarn.table.runtime.stateful.collections import StoredCollection
from flowyarn.table.runtime.stateful.trees import Tree
from flowyarn_engine.entrypoint.savepoint_content import preview_restore
from tests.integration.recovery.test_old_filter_state import STORED, build, graph_of, results

pytestmark = pytest.mark.integration

#: At the savepoint, more than `INLINE_MAX` rows are on each side of the watermark.
ROWS, CUT, STEP_MS = 750, 600, 16
_CHANGES = "(SELECT MOD(id, 400) AS g, MAX(id) AS v FROM l GROUP BY MOD(id, 400))"
_TUMBLE = "TABLE(TUMBLE(TABLE l, DESCRIPTOR(ts), INTERVAL '1' MINUTE))"
_CUMULATE = "TABLE(CUMULATE(TABLE l, DESCRIPTOR(ts), INTERVAL '4' SECOND, INTERVAL '12' SECOND))"
_SESSION = "TABLE(SESSION(TABLE l PARTITION BY k, DESCRIPTOR(ts), INTERVAL '{}' SECOND))"
_BY_WINDOW = "GROUP BY k, window_start, window_end"
_PAIR = "SELECT a.id, b.id AS other FROM"
_DISTINCT = "COUNT(*) AS n, COUNT(DISTINCT s) AS strings"

_LARGE = {
    "distinct": f"SELECT {_DISTINCT}, SUM(DISTINCT x) AS total FROM l",
    "percentile": "SELECT PERCENTILE(x, 0.3) AS low FROM l",
    "changes": f"""SELECT MIN(v) AS low, COUNT(DISTINCT v) AS n,
        CHAR_LENGTH(LISTAGG(CAST(v AS STRING))) AS digits FROM {_CHANGES}""",
    "top_n": "SELECT id FROM l ORDER BY x, id LIMIT 300",
    "top_n_of_changes": f"SELECT g, v FROM {_CHANGES} ORDER BY v LIMIT 3",
    "first_in_event_time": """SELECT id FROM (SELECT *,
        ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts) AS place FROM l) WHERE place <= 650""",
    "tumble": f"SELECT MD5(LISTAGG(s)) AS digest FROM {_TUMBLE} {_BY_WINDOW}",
    "cumulate": f"SELECT {_DISTINCT} FROM {_CUMULATE} {_BY_WINDOW}",
    "sessions": f"SELECT MAX(id) AS id FROM {_SESSION.format('0.010')} {_BY_WINDOW}",
    "session_rows": f"SELECT id, window_end FROM {_SESSION.format('1')}",
    "window_join": f"""{_PAIR} {_TUMBLE} a JOIN {_TUMBLE} b ON a.k = b.k AND a.id > b.id + 740
        AND a.window_start = b.window_start AND a.window_end = b.window_end""",
    "over": """SELECT id, SUM(x) OVER w AS total, MIN(id) OVER w AS low,
        PERCENTILE(x, 0.5) OVER w AS middle FROM l
        WINDOW w AS (PARTITION BY k ORDER BY ts ROWS 270 PRECEDING)""",
    "interval_join": f"""{_PAIR} l a JOIN l b ON a.k = b.k
        AND b.ts BETWEEN a.ts + INTERVAL '8' SECOND AND a.ts + INTERVAL '8' SECOND""",
    "temporal_join": f"{_PAIR} l a JOIN latest FOR SYSTEM_TIME AS OF a.ts b ON a.k = b.k",
    "regular_join": f"{_PAIR} l a JOIN l b ON a.k = b.k AND a.id > b.id + 740",
    "anti_join": f"""SELECT id FROM l WHERE NOT EXISTS
        (SELECT 1 FROM {_CHANGES} c WHERE c.v < 300 AND c.g / 400 = l.k)""",
}
_SPLIT = {
    "distinct": _LARGE["distinct"],
    "changes": f"SELECT COUNT(DISTINCT v) AS n, MIN(v) AS low FROM {_CHANGES}",
    "cumulate": _LARGE["cumulate"],
    "local": f"SELECT SUM(x) AS total, AVG(id) AS mean FROM {_TUMBLE} {_BY_WINDOW}",
}
_SPLIT_OPTIONS = {
    "table.optimizer.agg-phase-strategy": "TWO_PHASE",
    "table.optimizer.distinct-agg.split.enabled": "true",
    "table.optimizer.distinct-agg.split.bucket-num": "8",
}
#: The queries and options that the stored savepoints were taken with. Do not change them.
JOBS = {"large": (_LARGE, {}), "split": (_SPLIT, _SPLIT_OPTIONS)}


def add_input(numbers: range) -> None:
    """Add one file to each table. The values of `s` and `x` recur after the savepoint."""
    rows = [
        {"id": n, "k": 0, "s": str(n % 650), "x": n * 37 % 701}
        | {"ts": f"2026-01-01 00:00:{n * STEP_MS / 1000:06.3f}"}
        for n in numbers
    ]
    for name in "lr":
        Path("input", name).mkdir(parents=True, exist_ok=True)
        Path("input", name, f"{numbers.start:03}").write_text("\n".join(map(json.dumps, rows)))


@pytest.mark.slow
@pytest.mark.parametrize(
    "backend", ["rocksdb", pytest.param("hashmap", marks=pytest.mark.extended)]
)
@pytest.mark.parametrize(
    "archive",
    sorted(path for job in JOBS for path in STORED.glob(f"*/{job}.zip")),
    ids=lambda path: f"{path.parent.name}-{path.stem}",
)
def test_restored_queries_keep_all_state_and_complete_the_stored_output(
    archive: Path, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(archive)
    add_input(range(CUT, ROWS))
    savepoint, (queries, options) = str(tmp_path / "savepoint"), JOBS[archive.stem]
    restore = {"execution.state-recovery.path": savepoint, "state.backend.type": backend}
    env = build(queries, options | restore)
    match = preview_restore(graph_of(env), savepoint)
    assert match and {line.split("  ")[0] for line in match.lines()} == {"kept"}
    env.execute()
    assert results() == json.loads(Path("expected.json").read_text())


def missing_collections() -> list[str]:
    """Return the kinds of collections whose pickled name is not in the savepoint."""
    data = b"".join(path.read_bytes() for path in Path("savepoint").iterdir())
    kinds = StoredCollection.kinds.keys() - {Tree.kind}
    return [kind for kind in kinds if b"\x8c%c%s" % (len(kind), kind.encode()) not in data]


def make(target: Path, job: str) -> None:
    """Stop the job after the first part of the input, and store its directory without the input."""
    queries, options = JOBS[job]
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(ROWS))
        build(queries, {}).execute()
        expected = results()
        assert all(map(expected.get, queries))
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(CUT))
        saving = {"execution.checkpointing.interval": "3 s", "state.backend.type": "rocksdb"}
        client = build(queries, options | saving, is_bounded=False).execute_async()
        await_condition(lambda: f"[{CUT}," in str(results().get("distinct")), pause_s=0.2)
        await_condition(lambda: results().get("cumulate"), pause_s=0.2)
        with tempfile.TemporaryDirectory() as savepoints:
            shutil.copytree(stop_with_savepoint(client, savepoints), "savepoint")
        assert job != "large" or not missing_collections(), missing_collections()
        shutil.rmtree("input")
        Path("expected.json").write_text(json.dumps(expected))
        shutil.make_archive(str(target / job), "zip")


if __name__ == "__main__":
    for job_name in JOBS:
        make(STORED / sys.argv[1], job_name)
