"""Write throughput of `JdbcSink`, compared with a bulk insert loop on the bare driver.

    for name in postgresql mariadb; do
        scripts/services start $name; eval "$(scripts/services env $name)"
    done
    .venv/bin/python benchmarks/databases.py --rows 500000

Both write the same rows to an empty table in batches of 5,000. The job's time includes generating
the rows.
"""

from __future__ import annotations

import argparse
import os
import resource
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.connectors.jdbc.database import Database
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.jdbc import JdbcConnectionOptions, JdbcSink
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.errors import OutputError

URLS: Final = {
    "mariadb": "jdbc:mariadb://127.0.0.1:13306/flow",
    "postgresql": "jdbc:postgresql://127.0.0.1:15432/flow",
}
BATCH: Final = 5_000
KIND: Final = Types.ROW([Types.LONG(), Types.STRING(), Types.DOUBLE()])


def row(number: int) -> tuple[int, str, float]:
    return number, f"sensor_{number % 100}", number / 7


def batches(rows: Iterable[Any]) -> Iterator[list[Any]]:
    iterator = iter(rows)
    while batch := list(islice(iterator, BATCH)):
        yield batch


def by_driver(connection: Any, rows: int) -> None:
    cursor = connection.cursor()
    for batch in batches(map(row, range(rows))):
        cursor.executemany("INSERT INTO bench VALUES (%s, %s, %s)", batch)
        connection.commit()


def by_job(options: JdbcConnectionOptions, rows: int) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    source = NumberSequenceSource(0, rows - 1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    sink = JdbcSink.sink("INSERT INTO bench VALUES (?, ?, ?)", KIND, options)
    stream.map(row, output_type=KIND).add_sink(sink)
    env.execute()


def measured(work: Callable[[], None], rows: int) -> str:
    """Run `work` and return its rows per second and this process's CPU time, formatted."""
    started, before = time.perf_counter(), resource.getrusage(resource.RUSAGE_SELF)
    work()
    seconds, after = time.perf_counter() - started, resource.getrusage(resource.RUSAGE_SELF)
    cpu = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return f"{rows / seconds:>9,.0f} rows/s {cpu:6.2f} CPU-s"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rows", type=int, default=200_000)
    parser.add_argument("--tries", type=int, default=3)
    arguments = parser.parse_args()
    for kind, url in URLS.items():
        builder = JdbcConnectionOptions.JdbcConnectionOptionsBuilder().with_url(url)
        options = (
            builder.with_user_name("flow")
            .with_password(os.environ[f"{kind.upper()}_PASSWORD"])
            .build()
        )
        connection = Database(options, OutputError).connect()
        cursor = connection.cursor()
        for _ in range(arguments.tries):
            for name, work in (
                ("driver", partial(by_driver, connection, arguments.rows)),
                ("JdbcSink", partial(by_job, options, arguments.rows)),
            ):
                cursor.execute("DROP TABLE IF EXISTS bench")
                cursor.execute("CREATE TABLE bench (id BIGINT, name VARCHAR(20), value FLOAT)")
                connection.commit()
                print(f"{kind:<11} {name:<9} {measured(work, arguments.rows)}")
        connection.close()


if __name__ == "__main__":
    main()
