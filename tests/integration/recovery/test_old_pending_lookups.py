"""Restoring rows whose lookups had not finished, stored in tests/lookup_savepoints.

Before the savepoint, only the first row has a match, and the others wait for a retry.

To store the state of the installed flowyarn version, run `PYTHONPATH=tests/support python
tests/integration/recovery/test_old_pending_lookups.py NAME`.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import sqlite3
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest
from old_savepoints import HERE, releases, stop_with_savepoint
from processes import await_condition

from flowyarn.table import TableEnvironment, TableResult

pytestmark = pytest.mark.integration

STORED = Path(__file__).resolve().parents[2] / "lookup_savepoints"
ORDERS = [
    {"id": n, "price": n + 0.25, "ts": f"2026-01-01 00:00:0{n}.5Z", "item": {"weight": n + 0.5}}
    for n in range(8)
]
SINKS = ("inserts", "updates")


def add_names(orders: list[dict[str, Any]]) -> None:
    with contextlib.closing(sqlite3.connect("names.db")) as database, database:
        database.execute("CREATE TABLE IF NOT EXISTS names (id INT PRIMARY KEY, name TEXT)")
        rows = [(order["id"], f"name {order['id']}") for order in orders]
        database.executemany("REPLACE INTO names VALUES (?, ?)", rows)


def start(options: dict[str, str], is_bounded: bool) -> TableResult:
    tables = TableEnvironment.create()
    for key, value in {
        "parallelism.default": "1",
        "table.local-time-zone": "UTC",
        **options,
    }.items():
        tables.get_config().set(key, value)
    columns = "id INT, price DECIMAL(6, 2), ts TIMESTAMP_LTZ(3), item ROW<weight DECIMAL(4, 1)>"
    monitor = "" if is_bounded else ", 'source.monitor-interval' = '1 h'"
    tables.execute_sql(f"""CREATE TABLE names (id INT, name STRING) WITH ('connector' = 'jdbc',
        'url' = 'jdbc:sqlite:{HERE}/names.db', 'table-name' = 'names',
        'lookup.cache' = 'PARTIAL')""")
    statements = tables.create_statement_set()
    for name, form in zip(SINKS, ("json", "debezium-json"), strict=True):
        tables.execute_sql(f"""CREATE TABLE {name} ({columns}, p AS PROCTIME()) WITH (
            'connector' = 'filesystem', 'path' = '{HERE}/{name}', 'format' = '{form}'{monitor})""")
        tables.execute_sql(f"""CREATE TABLE named_{name} ({columns}, name STRING) WITH (
            'connector' = 'filesystem', 'path' = '{HERE}/named_{name}',
            'format' = 'debezium-json')""")
        statements.add_insert_sql(f"""INSERT INTO named_{name}
            SELECT /*+ LOOKUP('table' = 'n', 'retry-predicate' = 'lookup_miss',
                'retry-strategy' = 'fixed_delay', 'fixed-delay' = '1 h', 'max-attempts' = '1') */
                o.id, o.price, o.ts, o.item, n.name
            FROM {name} AS o JOIN names FOR SYSTEM_TIME AS OF o.p AS n ON o.id = n.id
            WHERE o.price > 0.10""")
    return statements.execute()


def output(name: str) -> list[dict[str, Any]]:
    parts = Path(f"named_{name}").glob("part-*")
    rows = [json.loads(line)["after"] for part in parts for line in part.read_text().splitlines()]
    return sorted(rows, key=lambda row: row["id"])


@pytest.mark.slow
@pytest.mark.parametrize("stored", releases(STORED))
def test_restored_lookup_join_emits_its_pending_rows(
    stored: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(stored / "job.zip")
    add_names(ORDERS)
    start({"execution.state-recovery.path": str(tmp_path / "savepoint")}, is_bounded=True).wait()
    for name in SINKS:
        assert output(name) == [{**order, "name": f"name {order['id']}"} for order in ORDERS]


def make(target: Path) -> None:
    """Stop the job while lookups are pending, and store its directory without the input."""
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        changes = [{"op": "c", "after": order} for order in ORDERS]
        for name, documents in zip(SINKS, (ORDERS, changes), strict=True):
            Path(name).mkdir()
            Path(name, "0").write_text("".join(f"{json.dumps(line)}\n" for line in documents))
        add_names(ORDERS[:1])
        result = start({"execution.checkpointing.interval": "1 s"}, is_bounded=False)
        await_condition(lambda: all(map(output, SINKS)))
        with tempfile.TemporaryDirectory() as savepoints:
            shutil.copytree(stop_with_savepoint(result.get_job_client(), savepoints), "savepoint")
        for name in SINKS:
            assert len(output(name)) == 1
            Path(name, "0").unlink()
        shutil.make_archive(str(target / "job"), "zip")


if __name__ == "__main__":
    make(STORED / sys.argv[1])
