"""Iceberg and Delta tables: what reading one costs beside its plain files, and what a commit costs.

    scripts/bench lake [--millions 10] [--rounds 7] [--snapshots 1000]

Each job reads the same files on one thread in this process, in turns, to a sink that forgets them;
the first round, in which packages are imported, does not count. A commit adds one file, and a table
gets all its snapshots that way. The catalog of the Iceberg tables is an SQLite file.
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
#: So many commits are measured: both formats sum up their lists of files once in a hundred.
COMMITS: Final = 100
#: Properties of Iceberg tables: what CREATE TABLE gives them, and a short history.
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
    for name, place, build in (
        ("Iceberg", files, lambda: IcebergSource.for_row_data().table_loader(loader).build()),
        ("Delta", delta, lambda: DeltaSource.for_bounded_row_data(str(delta)).build()),
    ):
        turns = [partial(read, partial(plain_files, place)), partial(read, build)]
        times = [[cpu_s(one) for one in turns] for _ in range(rounds + 1)][1:]
        print(f"{name:8} FileSource {spread([one for one, _ in times], 3)} CPU s")
        print(f"{name:8} the table  {spread([one for _, one in times], 3)} CPU s")
        print(f"{name:8} ratio      {spread([table / plain for plain, table in times])}")


# ---------------------------------------------------------------------------------------- commits


def commit_ms(committer: Committer, kind: str, directory: Path, number: int) -> float:
    """What the commit of one more file costs. The file is not there: no commit opens it."""
    file = DataFile("sink", number, f"{directory}/{number}.parquet", 1_000, (), STATISTICS[kind])
    return cpu_s(partial(committer.commit, [file])) * 1_000


def compare_commits(
    name: str, new: Callable[[], Committer], directory: Path, snapshots: int
) -> None:
    """The last commits to an old table, in turns with commits to tables of about 10 snapshots.

    Args:
        name: begins with the format.
        new: makes a table, and gives its committer.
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
    for at, times in ((10, few), (snapshots, many)):
        print(f"  at {at:5} {spread(times, 1)} CPU ms, mean {statistics.mean(times):.1f}")
    ratios = [middle(many) / middle(few) for middle in (statistics.median, statistics.mean)]
    print("  ratio of medians {:.2f}, of means {:.2f}".format(*ratios))


def new_iceberg(directory: Path, properties: dict[str, str]) -> Committer:
    return IcebergCommitter(iceberg_table(directory, f"t{next(NUMBERS)}", ONE_COLUMN, properties))


def new_delta(directory: Path, properties: dict[str, str]) -> Committer:
    path = str(directory / f"t{next(NUMBERS)}")
    return DeltaCommitter(path, open_or_create(path, ONE_COLUMN, (), properties))


#: Of a file with one row, as sinks tell them.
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
                ("Iceberg, all snapshots stay", partial(new_iceberg, directory, SMALL)),
                ("Iceberg, the last 10 stay", partial(new_iceberg, directory, SMALL | EXPIRING)),
                ("Delta, summed up after 10", partial(new_delta, directory, {})),
                ("Delta, after 100", partial(new_delta, directory, {CHECKPOINT_INTERVAL: "100"})),
            ):
                compare_commits(name, new, directory, options.snapshots)


if __name__ == "__main__":
    main()
