"""Readers of the soak test's Iceberg tables. `Cluster.call` runs these functions on a host."""

from __future__ import annotations

import pickle
import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
from deadline import poll
from iceberg import unreferenced_paths
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError
from pyiceberg.table import Table

from flowyarn.connectors.iceberg.catalog import CatalogLoader
from flowyarn.io import filesystems as fs
from tests.chaos.lake_readers import IcebergReader, iceberg_reader

#: The options of a catalog.
Options = Mapping[str, str]


def _tables(options: Options, database: str) -> dict[str, Table]:
    catalog = CatalogLoader("lake", options).load()
    return {name[-1]: catalog.load_table(name) for name in catalog.list_tables(database)}


def await_counts(
    options: Options, database: str, counts: Mapping[str, int], timeout_s: float
) -> None:
    """Return when each table has at least its number of rows, or after the timeout."""

    def are_complete() -> bool:
        return all(_count(t) >= counts[name] for name, t in _tables(options, database).items())

    poll(are_complete, timeout_s, pause_s=3)


def _count(table: Table) -> int:
    snapshot = table.current_snapshot()
    return int(snapshot.summary["total-records"] or 0) if snapshot and snapshot.summary else 0


def read(options: Options, database: str) -> dict[str, pa.Table]:
    """Read all tables with PyIceberg's reader."""
    return {name: table.scan().to_arrow() for name, table in _tables(options, database).items()}


def mirror_differences(
    options: Options, database: str, expected: Mapping[str, list[dict[str, Any]]], timeout_s: float
) -> list[str]:
    """Wait until Iceberg's Java library reads the expected tables, and return the differences."""
    differences: list[str] = []

    def is_equal() -> bool:
        try:
            tables = _tables(options, database)
            differences[:] = [
                f"table {name} {difference}"
                for name in sorted({*tables, *expected})
                if (difference := _difference(reader, tables.get(name), expected.get(name)))
            ]
        except (AssertionError, NoSuchNamespaceError, NoSuchTableError) as error:
            differences[:] = [repr(error)]  # the pipeline may be creating or dropping a table
        return not differences

    with iceberg_reader() as reader:
        poll(is_equal, timeout_s, pause_s=5)
    return differences


def _difference(
    reader: IcebergReader, table: Table | None, rows: list[dict[str, Any]] | None
) -> str:
    if table is None or rows is None:
        return "is missing" if table is None else "should not exist"
    columns = table.schema().column_names
    if rows and columns != list(rows[0]):
        return f"has the columns {columns}, not {list(rows[0])}"
    actual = Counter(reader.read(table.metadata_location, columns))
    expected = Counter(tuple(row.values()) for row in rows)
    missing, surplus = list(expected - actual), list(actual - expected)
    if not missing and not surplus:
        return ""
    return f"lacks {len(missing)} rows {missing[:3]}, and has {len(surplus)} others {surplus[:3]}"


def audit(options: Options, database: str) -> dict[str, tuple[Counter[str], dict[str, int]]]:
    """Return each table's numbers of snapshots and files, and the times of its orphan files.

    The times are the modification times in epoch milliseconds, by path.
    """
    results = {}
    for name, table in _tables(options, database).items():
        orphans = {
            path: fs.modification_time_ms(path)
            for path in unreferenced_paths(table)
            if not path.endswith(("/version-hint.text", "/_pending"))
        }
        counts = Counter(_kind(file.path) for file in fs.list_files(table.location()))
        counts["snapshots"] = len(table.snapshots())
        results[name] = counts, orphans
    return results


def _kind(path: str) -> str:
    if "/metadata/" not in path:
        return "data files"
    return "manifests and lists" if path.endswith(".avro") else "metadata versions"


if __name__ == "__main__":
    _file = Path(sys.argv[1])
    _name, _arguments, _keywords = pickle.loads(_file.read_bytes())
    _file.write_bytes(pickle.dumps(globals()[_name](*_arguments, **_keywords)))
