"""Apache Iceberg connector: `IcebergSource` and `IcebergSink`.

Requires the `iceberg` extra. PyFlink has no equivalent module, so the class names
follow Iceberg's Java connector for Flink.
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
