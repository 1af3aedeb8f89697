"""An Iceberg upsert table after many commits, compared with the same rows written once.

    scripts/bench mirror [--commits 1440] [--rows 1000000] [--changes 500] [--rounds 21]

The sink's writer and committer run in this process with their default settings. The first commit
inserts the rows, and each later commit updates, deletes and inserts rows with random keys. Three
snapshots are then read into a discarding sink: the last one, the one with the most files, and the
one that stores the most rows. The first round imports packages and is not counted.
"""

from __future__ import annotations

import argparse
import gc
import statistics
import sys
import tempfile
import threading
import time
import warnings
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
from lake import SMALL, cpu_s, iceberg_table, read
from measure import spread
from pyiceberg.manifest import clear_manifest_cache

from flowyarn.common import Row, RowKind, Types, WatermarkStrategy
from flowyarn.connectors.iceberg import metadata
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.iceberg import IcebergSink, IcebergSource, TableLoader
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
PROPERTIES: Final = {**SMALL, "flowyarn.compaction.enabled": "true"}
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


def values(key: int, version: int) -> tuple[Any, ...]:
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


def as_row(key: int, version: int) -> Row:
    row = Row(*values(key, version))
    if version == DELETED:
        row.set_row_kind(RowKind.DELETE)
    return row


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
        rows = [as_row(key, version) for key, version in changes.items()]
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


def source(loader: TableLoader, snapshot_id: int | None = None) -> IcebergSource:
    builder = IcebergSource.for_row_data().table_loader(loader)
    return (builder if snapshot_id is None else builder.use_snapshot_id(snapshot_id)).build()


def verify(loader: TableLoader, snapshot: Snapshot, expected: Changes) -> None:
    env = StreamExecutionEnvironment.create_local_environment(1)
    rows = env.from_source(source(loader, snapshot.id), WatermarkStrategy.no_watermarks(), "mirror")
    actual = sorted(map(tuple, rows.execute_and_collect()))
    assert actual == [values(*item) for item in expected.items()], f"wrong rows in {snapshot}"


def read_cpu_s(loader: TableLoader, snapshot_id: int | None = None) -> float:
    """Return the CPU time of a query in a process that has not cached the table's metadata."""
    metadata._parse.cache_clear()
    clear_manifest_cache()
    return cpu_s(partial(read, partial(source, loader, snapshot_id)))


def compare(loader: TableLoader, snapshot: Snapshot, once: TableLoader, rounds: int) -> float:
    """Print the CPU times of reading a snapshot and the table `once`, and return their ratio."""
    gc.collect()
    gc.freeze()  # a query's garbage collections must not traverse the benchmark's own data
    times = [(read_cpu_s(loader, snapshot.id), read_cpu_s(once)) for _ in range(rounds + 1)][1:]
    ratios = [mirror / plain for mirror, plain in times]
    print(f"  mirror        {spread([mirror for mirror, _ in times], 3)} CPU s")
    print(f"  written once  {spread([plain for _, plain in times], 3)} CPU s")
    print(f"  ratio         {spread(ratios)}", flush=True)
    return statistics.median(ratios)


def main() -> int:
    warnings.simplefilter("ignore", DeprecationWarning)
    parser = argparse.ArgumentParser()
    parser.add_argument("--commits", type=int, default=1_440)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--changes", type=int, default=500, help="changed keys per commit")
    parser.add_argument("--rounds", type=int, default=21)
    options = parser.parse_args()
    commits = list(history(options.commits, options.rows, options.changes))
    with tempfile.TemporaryDirectory() as name:
        loader = iceberg_table(Path(name), "mirror", SCHEMA, PROPERTIES)
        begin = time.process_time()
        write(loader, commits, ["id"])
        states = list(snapshots(loader))
        assert states[-1].commits == len(commits)
        print(
            f"{len(commits)} commits and {len(states) - len(commits)} compactions in "
            f"{time.process_time() - begin:.0f} CPU s"
        )
        points = {
            "last snapshot": states[-1],
            "most files": max(states, key=lambda state: (state.files, state.stored_rows)),
            "most stored rows": max(states, key=lambda state: state.stored_rows),
        }
        print(f"files: at most {points['most files'].files}, finally {states[-1].files}")
        ratios = []
        for label, snapshot in points.items():
            expected = contents(commits[: snapshot.commits])
            verify(loader, snapshot, expected)
            print(
                f"{label}: commit {snapshot.commits}, {snapshot.files} files, "
                f"{snapshot.stored_rows} stored rows and deletes, {len(expected)} verified rows"
            )
            once = iceberg_table(Path(name), f"once{len(ratios)}", SCHEMA, PROPERTIES)
            write(once, [expected], [])
            ratios.append(compare(loader, snapshot, once, options.rounds))
    print(f"highest ratio {max(ratios):.2f}, target at most {TARGET:g}")
    return int(max(ratios) > TARGET)


if __name__ == "__main__":
    sys.exit(main())
