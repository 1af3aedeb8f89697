"""Read lake tables with DuckDB, whose extensions share no code with flowyarn's connectors.

    python lake_reader.py DIRECTORY iceberg_scan|delta_scan PATH

DIRECTORY contains the extensions. The key and number of each row are printed as CSV. This script
runs in a separate process because the extensions need a different DuckDB version than the tests
use.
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
