"""An Iceberg upsert table after many commits, compared with the same rows written once.

The sink's writer and committer run in this process with their default settings. The first commit
inserts the rows, and each later commit updates, deletes and inserts rows with random keys. Three
snapshots are then read into a discarding sink: the last one, the one with the most files, and the
one that stores the most rows. The first round imports packages and is not counted.
"""

from __future__ import annotations

import gc
import statistics
import tempfile
import threading
import warnings
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
from pyiceberg.manifest import clear_manifest_cache

from benchmarks import measure
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, Section, Series
from flowyarn.common import Row, RowKind, Types, WatermarkStrategy
from flowyarn.connectors.iceberg import metadata
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.iceberg import (
    CatalogLoader,
    IcebergSink,
    IcebergSource,
    TableLoader,
)
from flowyarn.io.discard import DiscardingSink
from flowyarn.records.batch import RecordBatch

SCHEMA: Final = pa.schema(
    [
        pa.field("id", pa.int64(), nullable=False),
        ("version", pa.int64()),
        ("customer", pa.string()),
        ("amount", pa.float64()),
        ("status", pa.string()),
    ]
)
TYPE: Final = Types.ROW_NAMED(
    SCHEMA.names, [Types.LONG(), Types.LONG(), Types.STRING(), Types.DOUBLE(), Types.STRING()]
)
#: The table properties that CREATE TABLE sets.
PROPERTIES: Final = {
    "write.metadata.delete-after-commit.enabled": "true",
    "flowyarn.compaction.enabled": "true",
}
STATUSES: Final = ("new", "paid", "shipped", "returned")
#: The highest acceptable ratio of the CPU times.
TARGET: Final = 2.0
#: The version of a key that has no row.
DELETED: Final = -1

#: The version of each changed key.
Changes = dict[int, int]


class Snapshot(NamedTuple):
    """A table snapshot, with the number of commits that it contains and its size."""

    id: int
    commits: int
    files: int
    stored_rows: int


def _values(key: int, version: int) -> tuple[Any, ...]:
    number = (key * 2_654_435_761 + version * 40_503) % 1_000_003
    return key, version, f"customer {number % 50_000}", number / 100, STATUSES[number % 4]


def history(commits: int, rows: int, changes: int) -> Iterator[Changes]:
    """Yield the changes of each commit. Most are updates, and one in ten is a delete."""
    chance = np.random.default_rng(1)
    yield dict.fromkeys(range(rows), 0)
    for version in range(1, commits):
        keys = chance.integers(rows + rows // 10, size=changes).tolist()
        yield {key: version if n % 10 else DELETED for n, key in enumerate(keys)}


def contents(commits: list[Changes]) -> Changes:
    """Return the version of each key that has a row after the commits."""
    versions = {key: version for changes in commits for key, version in changes.items()}
    return {key: version for key, version in sorted(versions.items()) if version != DELETED}


def _as_row(key: int, version: int) -> Row:
    row = Row(*_values(key, version))
    if version == DELETED:
        row.set_row_kind(RowKind.DELETE)
    return row


def create_table(directory: Path, name: str) -> TableLoader:
    """Create an empty table in a new SQLite catalog."""
    options = {
        "catalog-type": "jdbc",
        "uri": f"jdbc:sqlite:{directory}/{name}.db",
        "warehouse": str(directory / name),
    }
    catalog = CatalogLoader("lake", options)
    catalog.load().create_namespace("bench")
    catalog.load().create_table(f"bench.{name}", SCHEMA, properties=PROPERTIES)
    return TableLoader.from_catalog(catalog, f"bench.{name}")


def write(loader: TableLoader, commits: list[Changes], keys: list[str]) -> None:
    """Write and commit each set of changes, as a job does at a checkpoint."""
    context: Any = SimpleNamespace(
        sink_id="mirror",
        attempt_id="0",
        subtask_index=0,
        input_type=TYPE,
        checkpointed=True,
        auto_commit=False,
        restored_checkpoint_id=None,
        checkpoint_id=0,
    )
    sink = IcebergSink(loader, keys=keys)
    writer, committer = sink.create_writer(context), sink.create_committer()
    for context.checkpoint_id, changes in enumerate(commits, 1):
        rows = [_as_row(key, version) for key, version in changes.items()]
        writer.write_batch(RecordBatch.from_rows(rows, type_info=TYPE), 0)
        writer.flush(False)
        files = writer.prepare_commit()
        writer.snapshot_state(context.checkpoint_id)
        assert not committer.commit(files)
        for thread in threading.enumerate():
            if thread.name == "compaction":  # it would end within a checkpoint interval
                thread.join()
    writer.close()
    committer.close()


def snapshots(loader: TableLoader) -> Iterator[Snapshot]:
    """Yield every snapshot, including those between a commit and its compaction."""
    commits = 0
    for snapshot in loader.load().snapshots():
        summary: Any = snapshot.summary
        commits += summary.operation.value != "replace"
        files = int(summary["total-data-files"]) + int(summary["total-delete-files"])
        rows = int(summary["total-records"]) + int(summary["total-equality-deletes"])
        yield Snapshot(snapshot.snapshot_id, commits, files, rows)


def _source(loader: TableLoader, snapshot_id: int | None = None) -> IcebergSource:
    builder = IcebergSource.for_row_data().table_loader(loader)
    return (builder if snapshot_id is None else builder.use_snapshot_id(snapshot_id)).build()


def _verify(loader: TableLoader, snapshot: Snapshot, expected: Changes) -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    rows = env.from_source(
        _source(loader, snapshot.id), WatermarkStrategy.no_watermarks(), "mirror"
    )
    actual = sorted(map(tuple, rows.execute_and_collect()))
    assert actual == [_values(*item) for item in expected.items()], f"wrong rows in {snapshot}"


def _read(loader: TableLoader, snapshot_id: int | None) -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    rows = env.from_source(
        _source(loader, snapshot_id), WatermarkStrategy.no_watermarks(), "mirror"
    )
    rows.sink_to(DiscardingSink())
    env.execute()


def read_cpu_s(loader: TableLoader, snapshot_id: int | None = None) -> float:
    """Return the CPU time of a query in a process that has not cached the table's metadata."""
    metadata._parse.cache_clear()
    clear_manifest_cache()
    return measure.own_cpu_s(partial(_read, loader, snapshot_id))


def compare(
    loader: TableLoader, snapshot: Snapshot, once: TableLoader, rounds: int
) -> dict[str, list[float]]:
    """Return the CPU times of reading a snapshot and the table `once`, and their ratios."""
    gc.collect()
    gc.freeze()  # a query's garbage collections must not traverse the benchmark's own data
    times = [(read_cpu_s(loader, snapshot.id), read_cpu_s(once)) for _ in range(rounds + 1)][1:]
    return {
        "files": [snapshot.files],
        "mirror (CPU s)": [mirror for mirror, _ in times],
        "written once (CPU s)": [plain for _, plain in times],
        "ratio": [mirror / plain for mirror, plain in times],
    }


def run(options: Options) -> Iterator[Series]:
    """Write the table, and check and measure three of its snapshots."""
    cases = options.cases(["last-snapshot", "most-files", "most-stored-rows"])
    if not options.includes(FLOWYARN):
        return
    warnings.simplefilter("ignore", DeprecationWarning)
    commits = list(history(12, 5_000, 500) if options.quick else history(1_440, 1_000_000, 500))
    with tempfile.TemporaryDirectory() as directory:
        loader = create_table(Path(directory), "mirror")
        write(loader, commits, ["id"])
        states = list(snapshots(loader))
        assert states[-1].commits == len(commits)
        points = {
            "last-snapshot": states[-1],
            "most-files": max(states, key=lambda state: (state.files, state.stored_rows)),
            "most-stored-rows": max(states, key=lambda state: state.stored_rows),
        }
        for number, case in enumerate(cases):
            snapshot = points[case]
            expected = contents(commits[: snapshot.commits])
            _verify(loader, snapshot, expected)
            once = create_table(Path(directory), f"once{number}")
            write(once, [expected], [])
            costs = compare(loader, snapshot, once, options.rounds)
            yield Series(f"{case}, commit {snapshot.commits}", FLOWYARN, costs, len(expected), True)


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each snapshot that costs too much more than the same rows written once."""
    for series in section.series:
        if (ratio := statistics.median(series.values["ratio"])) > TARGET:
            yield f"{series.case} needs {ratio:.2f} times the CPU time (target: at most {TARGET:g})"
