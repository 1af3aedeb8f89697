"""Restoring SQL jobs from the savepoints of every release, stored in tests/sql_savepoints.

A query's operator is identified by a digest of its computation. A planner change that alters the
naming therefore loses state silently.

To create a savepoint with the installed flowyarn version, run `PYTHONPATH=tests/support python
tests/integration/recovery/test_old_sql_savepoints.py NAME`.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from old_savepoints import releases

from flowyarn.common import Configuration, Types
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.errors import ClusterError
from flowyarn.table import StreamTableEnvironment

SAVEPOINTS = Path(__file__).parents[2] / "sql_savepoints"
ROWS, KEYS, MINUTE = 600, 5, 60

pytestmark = pytest.mark.integration

#: The queries that the stored savepoints were taken from. Do not change them.
QUERIES = {
    "totals": "SELECT k, COUNT(*) AS n, SUM(id) AS total FROM t GROUP BY k",
    "total of totals": "SELECT 0 AS one, SUM(n) AS n FROM "
    "(SELECT k, COUNT(*) AS n FROM t GROUP BY k)",
    "best": "SELECT k, v FROM (SELECT *, "
    "ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC) AS place FROM t) WHERE place <= 2",
    "latest": "SELECT k, id FROM (SELECT *, "
    "ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS place FROM t) WHERE place = 1",
    "minutes": "SELECT window_start, k, COUNT(*) AS n FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), "
    "INTERVAL '1' MINUTE)) GROUP BY window_start, window_end, k",
    "running": "SELECT id, SUM(id) OVER (PARTITION BY k ORDER BY ts) AS total FROM t",
    "joined": "SELECT a.k, a.n, b.v FROM (SELECT k, COUNT(*) AS n FROM t GROUP BY k) a "
    "JOIN (SELECT k, MAX(v) AS v FROM t GROUP BY k) b ON a.k = b.k",
    "near": "SELECT a.id, b.id AS other FROM t a JOIN t b ON a.k = b.k "
    "AND b.ts BETWEEN a.ts + INTERVAL '10' SECOND AND a.ts + INTERVAL '10' SECOND",
}


def value(number: int) -> int:
    """Return the value of column `v` for the row whose ID is `number`."""
    return number * 37 % 1009


def right() -> dict[str, set[tuple[Any, ...]]]:
    """Return the expected final rows of each query, with timestamps as seconds."""
    of_key = [range(key, ROWS, KEYS) for key in range(KEYS)]
    minutes = [range(first, first + MINUTE) for first in range(0, ROWS, MINUTE)]
    return {
        "totals": {(k, len(ids), sum(ids)) for k, ids in enumerate(of_key)},
        "total of totals": {(0, ROWS)},
        "best": {(k, v) for k, ids in enumerate(of_key) for v in sorted(map(value, ids))[-2:]},
        "latest": {(k, ids[-1]) for k, ids in enumerate(of_key)},
        "minutes": {(minute[0], k, MINUTE // KEYS) for minute in minutes for k in range(KEYS)},
        "running": {(n, sum(range(n % KEYS, n + 1, KEYS))) for n in range(ROWS)},
        "joined": {(k, len(ids), max(map(value, ids))) for k, ids in enumerate(of_key)},
        "near": {(n, n + 10) for n in range(ROWS - 10)},
    }


def build(env: StreamExecutionEnvironment, rows_per_second: int) -> DataStream:
    """Return the changelogs of all queries as (query name, is addition, row) tuples."""
    t_env = StreamTableEnvironment.create(env)
    t_env.execute_sql(f"""CREATE TABLE t (id BIGINT, k AS MOD(id, {KEYS}), v AS MOD(id * 37, 1009),
        ts AS TO_TIMESTAMP_LTZ(id * 1000, 3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'datagen', 'rows-per-second' = '{rows_per_second}',
        'fields.id.kind' = 'sequence', 'fields.id.start' = '0', 'fields.id.end' = '{ROWS - 1}')""")
    streams = []
    for name, query in QUERIES.items():
        changes = t_env.to_changelog_stream(t_env.sql_query(query))
        streams.append(changes.map(Change(name), output_type=Types.PICKLED_BYTE_ARRAY()))
    return streams[0].union(*streams[1:])


class Change:
    """Converts a changelog row to plain values, with timestamps as seconds."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __call__(self, row: Any) -> tuple[str, bool, tuple[Any, ...]]:
        seconds = [
            int(value.timestamp()) if hasattr(value, "timestamp") else value for value in row
        ]
        return self._name, row.get_row_kind().value % 2 == 0, tuple(seconds)


@pytest.mark.parametrize("parallelism", [1, 3])
@pytest.mark.parametrize("path", releases(SAVEPOINTS))
def test_sql_queries_restore_from_old_savepoint(path: Path, parallelism: int) -> None:
    options = Configuration().set_string("execution.state-recovery.path", str(path))
    env = StreamExecutionEnvironment.get_execution_environment(options)
    env.set_parallelism(parallelism)
    counts: dict[str, Counter[tuple[Any, ...]]] = defaultdict(Counter)
    with build(env, 1_000_000).execute_and_collect() as changes:
        for name, comes, row in changes:
            counts[name][row] += 1 if comes else -1
    for name, expected in right().items():
        # Rows emitted before the savepoint may be retracted, but are not emitted again.
        rows = set(+counts[name])
        assert rows and rows <= expected, name
        if name in ("totals", "total of totals", "latest", "joined"):
            assert rows == expected, "the last row of each key must be emitted after the savepoint"


def make(name: str) -> None:
    """Stop the job mid-run and store its savepoint under `name`."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    env.enable_checkpointing(100)
    build(env, 60).print()
    client = env.execute_async()
    with tempfile.TemporaryDirectory() as directory:
        for _ in attempts():
            try:
                savepoint = client.stop_with_savepoint(False, directory).result(DEADLINE_S)
            except ClusterError as error:
                if "not all tasks are running" not in str(error):
                    raise
            else:
                shutil.copytree(savepoint, SAVEPOINTS / name)
                return


def attempts() -> Iterator[None]:
    """Yield every 4 seconds, so that the caller can retry until all tasks are running."""
    while True:
        time.sleep(4)
        yield


if __name__ == "__main__":
    make(sys.argv[1])
