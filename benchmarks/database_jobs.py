"""Compare CDC jobs (table snapshot and log reading) on flowyarn and Flink CDC.

    benchmarks/peers/install flink
    for name in postgresql mariadb; do
        scripts/services start $name; eval "$(scripts/services env $name)"
    done
    .venv/bin/python benchmarks/database_jobs.py [--rounds 3] [--rows 300000]

Both systems execute the same statements at parallelism 1, in alternation. The metric is the CPU
time of the job's processes, minus that of the same job with almost no rows. For Flink, the third
(warm) run in one JVM is measured. A snapshot job is bounded. A log job runs until it reads a marker
row that was inserted after all updates.

MySQL is excluded because Flink CDC 3.5 uses SHOW MASTER STATUS, which MySQL 8.4 removed.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import data
import run
from database_changes import COLUMNS, PORTS, database_of, fill

_TABLE = """
CREATE TABLE bench (
    id BIGINT, customer INT, amount DECIMAL(10, 2), `at` TIMESTAMP(3), name STRING, city STRING,
    price DOUBLE, note STRING, PRIMARY KEY (id) NOT ENFORCED
) WITH ('hostname' = '127.0.0.1', 'username' = 'flow', 'database-name' = 'flow', {options})"""
_COPY = """;
CREATE TABLE sink (
    id BIGINT, customer INT, amount DECIMAL(10, 2), `at` TIMESTAMP(3), name STRING, city STRING,
    price DOUBLE, note STRING) WITH ('connector' = 'blackhole');
INSERT INTO sink SELECT * FROM bench"""
_FOLLOW = """;
SELECT * FROM bench WHERE id < 0"""
_UPDATES_AT_ONCE = 1000
_KINDS = ("postgresql", "mariadb")


def statements(kind: str, phase: str, **options: str) -> str:
    """Write a job's SQL script for both systems and return its path.

    In the script, `{file}` is a placeholder for the input.
    """
    options |= {
        "connector": "postgres-cdc" if kind == "postgresql" else "mysql-cdc",
        "password": os.environ[f"{kind.upper()}_PASSWORD"],
        "port": os.environ.get(f"{kind.upper()}_PORT", str(PORTS[kind])),
        "scan.incremental.snapshot.enabled": "true",
    }
    if kind == "postgresql":
        options |= {"schema-name": "public", "decoding.plugin.name": "pgoutput"}
        options |= {"slot.name": "{file}", "debezium.publication.name": "bench"}
    else:
        options["server-time-zone"] = "UTC"
    table = _TABLE.replace(
        "{options}", ", ".join(f"'{name}' = '{value}'" for name, value in options.items())
    )
    path = data.DIRECTORY / f"{kind}_{phase}.sql"
    path.touch(0o600)  # contains the password
    path.write_text(table + (_COPY if phase == "copy" else _FOLLOW))
    return str(path)


def update_all_rows(kind: str, execute: Callable[[str], Any], rows: int) -> tuple[str, str]:
    """Update all rows, insert a marker, and return the log positions around the updates."""
    before = log_position(kind, execute, "bench_log")
    for low in range(0, rows, _UPDATES_AT_ONCE):
        high = low + _UPDATES_AT_ONCE
        execute(f"UPDATE bench SET price = price + 1 WHERE id > {low} AND id <= {high}")
    after = log_position(kind, execute, "bench_end")
    execute(
        "INSERT INTO bench SELECT -1, customer, amount, at, name, city, price, note "
        "FROM bench WHERE id = 1"
    )
    return before, after


def log_position(kind: str, execute: Callable[[str], Any], name: str) -> str:
    """Return the current end of the log.

    For PostgreSQL, this is a new replication slot called `name`. For MariaDB, it is the offset in
    the current binlog file.
    """
    if kind == "postgresql":
        execute(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")
        return name
    return str(log_end(execute)[1])


def log_end(execute: Callable[[str], Any]) -> tuple[str, int]:
    """Return the name and size of MariaDB's current binlog file."""
    execute("SHOW MASTER STATUS")
    file, offset, *_ = execute.__self__.fetchone()  # type: ignore[attr-defined]
    return file, offset


def run_script(script: Path, file: str) -> None:
    """Execute the statements of a script on the input `file`.

    The last statement is an INSERT, or a SELECT that is stopped after its first row.
    """
    from flowyarn.table import TableEnvironment

    tables = TableEnvironment.create()
    tables.get_config().set("parallelism.default", "1")
    for statement in script.read_text().split(";"):
        result = tables.execute_sql(statement.replace("{file}", file))
        if statement.strip().startswith("SELECT"):
            with result.collect() as rows:
                next(rows)
        else:
            result.wait()


def compare(title: str, script: str, rows: int, inputs: tuple[str, str], rounds: int) -> None:
    """Print the CPU time per row of both systems, and their ratio."""
    command = (sys.executable, __file__, "--job", script)
    directories = os.pathsep.join(map(str, (run.HERE, run.HERE.parent, run.HERE.parent / "engine")))
    ours = run.process(
        "flowyarn", rows, *command, inputs[0], fixed=(*command, inputs[1]), PYTHONPATH=directories
    )
    flink = run.flink(script, Path(inputs[0]), Path(inputs[1]), 1, rows, "Sql")
    contenders = [ours, replace(flink, name="Flink CDC 3.5")]
    measured: dict[str, list[tuple[float, float]]] = {
        contender.name: [] for contender in contenders
    }
    for _ in range(rounds):
        for contender in contenders:
            measured[contender.name].append(contender.run())
    print(f"\n{title}", flush=True)
    run.report(contenders, measured)


def main() -> None:
    """Run the comparison for each database whose password is set in the environment."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rows", type=int, default=300_000)
    parser.add_argument("--job", nargs=2, metavar=("STATEMENTS", "FILE"), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.job:
        run_script(Path(arguments.job[0]), arguments.job[1])
        return
    rows = arguments.rows
    data.DIRECTORY.mkdir(exist_ok=True)
    for kind in _KINDS:
        if f"{kind.upper()}_PASSWORD" not in os.environ:
            continue
        _, execute = database_of(kind)
        if kind == "postgresql":
            execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
            execute("DROP PUBLICATION IF EXISTS bench")
        fill(kind, execute, rows)
        execute("DROP TABLE IF EXISTS bench_tiny")
        execute(f"CREATE TABLE bench_tiny ({COLUMNS})")
        execute("INSERT INTO bench_tiny SELECT * FROM bench WHERE id <= 10")
        if kind == "postgresql":
            execute("ALTER TABLE bench_tiny REPLICA IDENTITY FULL")
            execute("CREATE PUBLICATION bench FOR TABLE bench, bench_tiny")
        copy = {"table-name": "{file}", "scan.startup.mode": "snapshot"}
        script = statements(kind, "copy", **copy)
        compare(f"{kind}: rows copied", script, rows, ("bench", "bench_tiny"), arguments.rounds)
        log = {"table-name": "bench", "scan.startup.mode": "committed-offset"}
        if kind != "postgresql":
            log["scan.startup.mode"] = "specific-offset"
            log |= {"scan.startup.specific-offset.file": log_end(execute)[0]}
            log |= {"scan.startup.specific-offset.pos": "{file}"}
        script, positions = statements(kind, "log", **log), update_all_rows(kind, execute, rows)
        compare(f"{kind}: updates read", script, rows, positions, arguments.rounds)


if __name__ == "__main__":
    main()
