"""Reads lake tables by DuckDB, whose extensions for them share no code with flowyarn's.

    python lake_reader.py DIRECTORY iceberg_scan|delta_scan PATH

DIRECTORY is that of the extensions; the keys and numbers of all rows are printed as CSV. This runs
in a process of its own: the extensions are for one version of DuckDB, which is not that of the
tests.
"""

from __future__ import annotations

import sys

import duckdb


def main() -> None:
    directory, scan, path = sys.argv[1:]
    connection = duckdb.connect(config={"allow_unsigned_extensions": True})
    for name in ("json", "parquet", "avro", scan.removesuffix("_scan")):
        connection.execute(f"LOAD '{directory}/{name}.duckdb_extension'")
    rows = connection.execute(f"SELECT key, number FROM {scan}(?)", [path])
    for key, number in rows.fetchall():
        print(f"{key},{number}")


if __name__ == "__main__":
    main()
