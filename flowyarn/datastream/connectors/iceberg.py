"""Iceberg tables: `IcebergSource` and `IcebergSink`. Needs `pip install 'flowyarn[iceberg]'`.

PyFlink has no such module; the names are those of Iceberg's connector to Flink for Java.
"""

from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.history import StreamingStartingStrategy
from flowyarn.connectors.iceberg.sink import IcebergSink
from flowyarn.connectors.iceberg.source import IcebergSource

__all__ = [
    "CatalogLoader",
    "IcebergSink",
    "IcebergSource",
    "StreamingStartingStrategy",
    "TableLoader",
]
