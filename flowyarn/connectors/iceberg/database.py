"""Iceberg tables that a database knows: `'catalog-type' = 'jdbc'`.

Imported where such a catalog is opened: it needs pyiceberg and SQLAlchemy.
"""

from __future__ import annotations

from pyiceberg.catalog.sql import IcebergTables, SqlCatalog
from pyiceberg.table import Table

from flowyarn.connectors.iceberg.metadata import MetadataFiles


class DatabaseTables(MetadataFiles, SqlCatalog):
    """pyiceberg's catalog, which reads and changes metadata as `MetadataFiles` does."""

    def _convert_orm_to_iceberg(self, orm_table: IcebergTables) -> Table:
        if not orm_table.metadata_location:
            return super()._convert_orm_to_iceberg(orm_table)  # raises NoSuchTableError
        names = (*self.identifier_to_tuple(orm_table.table_namespace), orm_table.table_name)
        return self.table_at(names, orm_table.metadata_location)
