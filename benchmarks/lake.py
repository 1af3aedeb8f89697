"""Iceberg and Delta tables: read cost compared with plain files, and commit cost.

    scripts/bench lake [--millions 10] [--rounds 7] [--snapshots 1000]

The jobs alternate and read the same files into a discarding sink, on one thread in this process.
The first round imports packages and is not counted. Each commit adds one file, and all snapshots of
a table are created this way. The Iceberg catalog is an SQLite file.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import tempfile
import time
import warnings
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import data
import pyarrow as pa
import pyarrow.parquet
from deltalake import write_deltalake
from measure import spread

from flowyarn.common import WatermarkStrategy
from flowyarn.common.typeinfo import Types
from flowyarn.connectors.delta.committer import DeltaCommitter
from flowyarn.connectors.delta.log import CHECKPOINT_INTERVAL, open_or_create
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.connectors.lake.files import DataFile
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.delta import DeltaSource
from flowyarn.datastream.connectors.file_system import FileSource
from flowyarn.datastream.connectors.iceberg import CatalogLoader, IcebergSource, TableLoader
from flowyarn.datastream.formats.parquet import ParquetColumnarRowInputFormat
from flowyarn.io.base import Committer
from flowyarn.io.discard import DiscardingSink

READING: Final = Types.ROW_NAMED(
    ["id", "ts", "temp"], [Types.STRING(), Types.LONG(), Types.DOUBLE()]
)
ONE_COLUMN: Final = pa.schema([("id", pa.int64())])
#: Number of measured commits. Both formats compact their file lists once per 100 commits.
COMMITS: Final = 100
#: Iceberg table properties: the defaults of CREATE TABLE, and a short snapshot history.
SMALL: Final = {"write.metadata.delete-after-commit.enabled": "true"}
EXPIRING: Final = {
    "history.expire.max-snapshot-age-ms": "0",
    "history.expire.min-snapshots-to-keep": "10",
}
NUMBERS: Final = itertools.count()


def cpu_s(work: Callable[[], Any]) -> float:
    begin = time.process_time()
    work()
    return time.process_time() - begin


def iceberg_table(
    directory: Path, name: str, schema: pa.Schema, properties: dict[str, str]
) -> TableLoader:
    options = {
        "catalog-type": "jdbc",
        "uri": f"jdbc:sqlite:{directory}/{name}.db",
        "warehouse": str(directory / name),
    }
    catalog = CatalogLoader("lake", options)
    catalog.load().create_namespace("bench")
    catalog.load().create_table(f"bench.{name}", schema, properties=properties)
    return TableLoader.from_catalog(catalog, f"bench.{name}")


# ---------------------------------------------------------------------------------------- reading


def read(build: Callable[[], Any]) -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    env.set_parallelism(1)
    stream = env.from_source(build(), WatermarkStrategy.no_watermarks(), "readings")
    stream.sink_to(DiscardingSink())
    env.execute()


def plain_files(directory: Path) -> Any:
    form = ParquetColumnarRowInputFormat(READING)
    return FileSource.for_bulk_file_format(form, str(directory)).build()


def compare_reading(directory: Path, millions: float, rounds: int) -> None:
    rows = pa.parquet.read_table(data.readings(millions)[1])
    loader = iceberg_table(directory, "readings", rows.schema, {})
    loader.load().append(rows)
    delta = directory / "delta"
    write_deltalake(delta, rows)
    files = Path(loader.load().location().removeprefix("file://"), "data")
    for name, location, build in (
        ("Iceberg", files, lambda: IcebergSource.for_row_data().table_loader(loader).build()),
        ("Delta", delta, lambda: DeltaSource.for_bounded_row_data(str(delta)).build()),
    ):
        turns = [partial(read, partial(plain_files, location)), partial(read, build)]
        times = [[cpu_s(item) for item in turns] for _ in range(rounds + 1)][1:]
        print(f"{name:8} FileSource {spread([item for item, _ in times], 3)} CPU s")
        print(f"{name:8} table      {spread([item for _, item in times], 3)} CPU s")
        print(f"{name:8} ratio      {spread([table / plain for plain, table in times])}")


# ---------------------------------------------------------------------------------------- commits


def commit_ms(committer: Committer, kind: str, directory: Path, number: int) -> float:
    """Return the CPU milliseconds to commit one file, which is never opened or created."""
    file = DataFile("sink", number, f"{directory}/{number}.parquet", 1_000, (), STATISTICS[kind])
    return cpu_s(partial(committer.commit, [file])) * 1_000


def compare_commits(
    name: str, new: Callable[[], Committer], directory: Path, snapshots: int
) -> None:
    """Compare commits to a table with many snapshots and to tables with about 10.

    Args:
        name: The label to print, which starts with the table format.
        new: A function that creates a table and returns its committer.
    """
    kind, old = name.split(",")[0], new()
    for number in range(1, snapshots + 1):
        commit_ms(old, kind, directory, number)
    few: list[float] = []
    many: list[float] = []
    while len(many) < COMMITS:
        young = new()
        for number in range(1, 16):
            young_ms = commit_ms(young, kind, directory, number)
            if number > 5:
                few.append(young_ms)
                many.append(commit_ms(old, kind, directory, snapshots + len(few)))
    print(name)
    for snapshot_count, times in ((10, few), (snapshots, many)):
        print(
            f"  at {snapshot_count:5} {spread(times, 1)} CPU ms, mean {statistics.mean(times):.1f}"
        )
    ratios = [middle(many) / middle(few) for middle in (statistics.median, statistics.mean)]
    print("  ratio of medians {:.2f}, of means {:.2f}".format(*ratios))


def new_iceberg(directory: Path, properties: dict[str, str]) -> Committer:
    return IcebergCommitter(iceberg_table(directory, f"t{next(NUMBERS)}", ONE_COLUMN, properties))


def new_delta(directory: Path, properties: dict[str, str]) -> Committer:
    path = str(directory / f"t{next(NUMBERS)}")
    return DeltaCommitter(path, open_or_create(path, ONE_COLUMN, (), properties))


#: Statistics of a file with one row, as the sinks report them.
STATISTICS: Final[dict[str, dict[str, Any]]] = {
    "Iceberg": {"record_count": 1, "column_sizes": {1: 50}, "value_counts": {1: 1}},
    "Delta": {"numRecords": 1, "minValues": {"id": 1}, "maxValues": {"id": 1}},
}


def main() -> None:
    warnings.simplefilter("ignore", DeprecationWarning)
    parser = argparse.ArgumentParser()
    parser.add_argument("--millions", type=float, default=10)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--snapshots", type=int, default=1_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        if options.rounds:
            compare_reading(directory, options.millions, options.rounds)
        if options.snapshots:
            for name, new in (
                ("Iceberg, all snapshots retained", partial(new_iceberg, directory, SMALL)),
                (
                    "Iceberg, last 10 snapshots retained",
                    partial(new_iceberg, directory, SMALL | EXPIRING),
                ),
                ("Delta, checkpoint every 10 commits", partial(new_delta, directory, {})),
                (
                    "Delta, checkpoint every 100 commits",
                    partial(new_delta, directory, {CHECKPOINT_INTERVAL: "100"}),
                ),
            ):
                compare_commits(name, new, directory, options.snapshots)


if __name__ == "__main__":
    main()
