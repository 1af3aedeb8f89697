"""Tables of a lake chaos run: an Iceberg table with an SQLite catalog, and two Delta tables."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pyarrow as pa

from flowyarn.datastream.connectors.iceberg import CatalogLoader, TableLoader
from flowyarn.table import DataTypes

SCHEMA: Final = pa.schema([("key", pa.int64()), ("number", pa.int64()), ("part", pa.int64())])
FIELDS: Final = DataTypes.ROW([DataTypes.FIELD(name, DataTypes.BIGINT()) for name in SCHEMA.names])
#: The key of rows written by the concurrent writer instead of the job.
OTHERS: Final = -1
#: Only every nth record is written with MERGE, which is intended for small changes.
MERGED_EVERY: Final = 10


def iceberg(directory: Path) -> TableLoader:
    """Return the loader for the run's Iceberg table."""
    options = {
        "catalog-type": "jdbc",
        "uri": f"jdbc:sqlite:{directory}/catalog.db",
        "warehouse": str(directory / "iceberg"),
    }
    return TableLoader.from_catalog(CatalogLoader("lake", options), "chaos.copies")


def delta(directory: Path) -> str:
    """Return the path of the run's append-only Delta table."""
    return str(directory / "delta")


def merged(directory: Path) -> str:
    """Return the path of the Delta table whose key is `number`."""
    return str(directory / "merged")
