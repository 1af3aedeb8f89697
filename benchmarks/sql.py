"""Benchmark of SQL queries on flowyarn and on Flink SQL.

    scripts/bench sql [--rounds 3] [--records 1000000] [--only NAME ...]

The two systems run alternately and read the same CSV file at parallelism 1. The metric is CPU time
per record, after subtracting a job on ten rows. Flink is measured on its third, warm run in one
JVM. `--against DIRECTORY` runs another flowyarn checkout instead of Flink.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import data
import run

_BIDS = """
CREATE TABLE bids (
    auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, ts TIMESTAMP(3),
    WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH ('connector' = 'filesystem', 'path' = '{file}', 'format' = 'csv')"""

#: Query name -> (result columns, query).
QUERIES = {
    "filter and projection": (
        "auction BIGINT, euro DOUBLE, channel STRING, size STRING",
        """SELECT auction, price * CAST(0.908 AS DOUBLE), UPPER(channel),
            CASE WHEN price > 5000000 THEN 'large' ELSE 'small' END
        FROM bids WHERE price > 1000000 AND channel LIKE 'a%'""",
    ),
    "tumbling window": (
        "start_ TIMESTAMP(3), auction BIGINT, n BIGINT, total BIGINT",
        """SELECT window_start, auction, COUNT(*), SUM(price)
        FROM TABLE(TUMBLE(TABLE bids, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
        GROUP BY window_start, window_end, auction""",
    ),
    "group by": (
        "auction BIGINT, n BIGINT, total BIGINT",
        "SELECT auction, COUNT(*), SUM(price) FROM bids GROUP BY auction",
    ),
    "many groups": (
        "bidder BIGINT, n BIGINT, total BIGINT",
        "SELECT bidder, COUNT(*), SUM(price) FROM bids GROUP BY bidder",
    ),
    "window join": (
        "auction BIGINT, price BIGINT, highest BIGINT",
        """SELECT a.auction, a.price, b.highest FROM
        (SELECT * FROM TABLE(TUMBLE(TABLE bids, DESCRIPTOR(ts), INTERVAL '10' SECOND))
            WHERE price > 9000000) a
        JOIN (SELECT window_start, window_end, auction, MAX(price) AS highest
            FROM TABLE(TUMBLE(TABLE bids, DESCRIPTOR(ts), INTERVAL '10' SECOND))
            GROUP BY window_start, window_end, auction) b
        ON a.auction = b.auction AND a.window_start = b.window_start
            AND a.window_end = b.window_end""",
    ),
}


def bids(count: int) -> Path:
    """Return the path of a CSV file with `count` bids, 1,000 per second of event time."""
    data.DIRECTORY.mkdir(exist_ok=True)
    path = data.DIRECTORY / f"bids_{count}.csv"
    if not path.exists():
        rng = random.Random(7)
        channels = ["apple", "google", "facebook", "baidu"]
        with path.open("w") as file:
            for number in range(count):
                seconds, millis = divmod(number, 1000)
                file.write(
                    f"{rng.randrange(1000)},{rng.randrange(100_000)},{rng.randrange(10_000_000)},"
                    f"{rng.choice(channels)},2026-01-01 {seconds // 3600:02}:"
                    f"{seconds // 60 % 60:02}:{seconds % 60:02}.{millis:03}\n"
                )
    return path


def statements(name: str) -> Path:
    """Write the statements of a query to a script for both systems and return its path."""
    columns, query = QUERIES[name]
    path = data.DIRECTORY / f"{name.replace(' ', '_')}.sql"
    sink = f"CREATE TABLE sink ({columns}) WITH ('connector' = 'blackhole')"
    path.write_text(";\n".join([_BIDS, sink, f"INSERT INTO sink {query}"]))
    return path


def execute(script: Path, file: str) -> None:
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


def _flowyarn(home: Path, name: str, count: int, command: Sequence[str]) -> run.Contender:
    """Create a contender for the flowyarn checkout at `home`."""
    directories = os.pathsep.join(map(str, (run.HERE, home, home / "engine")))
    path, tiny = str(bids(count)), str(bids(10))
    return run.process(name, count, *command, path, fixed=(*command, tiny), PYTHONPATH=directories)


def main() -> None:
    """Print the CPU time per record of both systems and their ratio."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--only", nargs="*", default=[], help="filter queries by name substring")
    parser.add_argument("--against", type=Path, help="another checkout of flowyarn")
    parser.add_argument("--job", nargs=2, metavar=("STATEMENTS", "FILE"), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.job:
        execute(Path(arguments.job[0]), arguments.job[1])
        return
    count = arguments.records
    path, tiny = bids(count), bids(10)
    for name in QUERIES:
        if arguments.only and not any(part in name for part in arguments.only):
            continue
        script = str(statements(name))
        command = (sys.executable, __file__, "--job", script)
        contenders = [_flowyarn(run.HERE.parent, "flowyarn", count, command)]
        if arguments.against:
            there = _flowyarn(arguments.against.resolve(), "other checkout", count, command)
            contenders.append(there)
        else:
            flink = run.flink(script, path, tiny, 1, count, "Sql")
            contenders.append(replace(flink, name="Flink SQL 1.20"))
        rounds: dict[str, list[tuple[float, float]]] = {
            contender.name: [] for contender in contenders
        }
        for _ in range(arguments.rounds):
            for contender in contenders:
                rounds[contender.name].append(contender.run())
        print(f"\n{name}")
        run.report(contenders, rounds)


if __name__ == "__main__":
    main()
