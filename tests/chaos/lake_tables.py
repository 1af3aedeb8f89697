"""The tables of a trial: an Iceberg table, whose catalog is an SQLite file, and Delta tables."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pyarrow as pa

from flowyarn.datastream.connectors.iceberg import CatalogLoader, TableLoader
from flowyarn.table import DataTypes

SCHEMA: Final = pa.schema([("key", pa.int64()), ("number", pa.int64()), ("part", pa.int64())])
FIELDS: Final = DataTypes.ROW([DataTypes.FIELD(name, DataTypes.BIGINT()) for name in SCHEMA.names])
#: The key of rows that do not come from the job.
OTHERS: Final = -1
#: Of so many records one goes to the table that is written by MERGE, which is for small changes.
MERGED_EVERY: Final = 10


def iceberg(directory: Path) -> TableLoader:
    """The Iceberg table of a trial."""
    options = {
        "catalog-type": "jdbc",
        "uri": f"jdbc:sqlite:{directory}/catalog.db",
        "warehouse": str(directory / "iceberg"),
    }
    return TableLoader.from_catalog(CatalogLoader("lake", options), "chaos.copies")


def delta(directory: Path) -> str:
    """The path of the Delta table of a trial."""
    return str(directory / "delta")


def merged(directory: Path) -> str:
    """The path of the Delta table whose key is `number`."""
    return str(directory / "merged")
