"""Writes the tables and queries of TPC-H. Usage: tpch_generator.py SCALE DIRECTORY.

The `tpch` suite runs this program in an environment that contains DuckDB's extension.
"""

import importlib.util
import sys
from pathlib import Path

import duckdb


def main(scale: float, directory: Path) -> None:
    """Write `tables/TABLE/data.parquet` and `queries/qN.sql` below `directory`."""
    package = Path(importlib.util.find_spec("duckdb_extension_tpch").origin).parent
    database = duckdb.connect(config={"temp_directory": str(directory / "spill")})
    database.execute("SET enable_progress_bar = false")
    database.load_extension(str(next(package.rglob("*.duckdb_extension"))))
    (directory / "queries").mkdir()
    for number, text in database.execute("FROM tpch_queries()").fetchall():
        (directory / "queries" / f"q{number}.sql").write_text(text)
    database.execute(f"CALL dbgen(sf = {scale})")
    for (name,) in database.execute("SHOW TABLES").fetchall():
        table_directory = directory / "tables" / name
        table_directory.mkdir(parents=True)
        database.table(name).write_parquet(str(table_directory / "data.parquet"))


if __name__ == "__main__":
    main(float(sys.argv[1]), Path(sys.argv[2]))
