"""The Iceberg JDBC catalog: `'catalog-type' = 'jdbc'`.

This module requires pyiceberg and SQLAlchemy, so it is imported only when such a catalog is opened.
"""

from __future__ import annotations

import os
import weakref
from typing import Final

from pyiceberg.catalog.sql import IcebergNamespaceProperties, IcebergTables, SqlCatalog
from pyiceberg.table import Table
from sqlalchemy import NullPool, create_engine, inspect, make_url
from sqlalchemy.exc import DBAPIError, OperationalError

from flowyarn.connectors.iceberg.metadata import MetadataFiles
from flowyarn.connectors.libpq import keepalive_parameters
from flowyarn.errors import InputError
from flowyarn.system.read_only import is_read_only

#: The tables in which the catalog stores its entries.
_TABLES: Final = IcebergTables, IcebergNamespaceProperties


class DatabaseTables(MetadataFiles, SqlCatalog):
    """pyiceberg's SQL catalog, extended to cache table metadata (see `MetadataFiles`)."""

    def __init__(self, name: str, **properties: str) -> None:
        url = make_url(properties["uri"])
        if url.get_backend_name() == "postgresql" and url.get_driver_name().startswith("psycopg"):
            url = url.set(query={**keepalive_parameters(), **url.query})
            properties["uri"] = url.render_as_string(hide_password=False)
        # Opening an uninitialized catalog would create its database file and its tables. In
        # read-only mode (during EXPLAIN, for example), external systems must not change, so open an
        # empty in-memory database instead.
        if is_read_only() and not _is_initialized(properties["uri"]):
            properties["uri"] = "sqlite://"
        try:
            super().__init__(name, **properties)
        except OperationalError as error:
            if url.get_backend_name() != "sqlite" or "unable to open" not in str(error.orig):
                raise
            raise InputError(
                f"cannot open {url.database}, the SQLite file of the Iceberg catalog {name!r}",
                hint="the file's directory must exist and be writable; on a cluster, use a "
                "database server, a REST catalog or a Hive Metastore instead of SQLite",
            ) from error
        # Catalogs have many short-lived users, none of which owns the connection pool.
        weakref.finalize(self, self.engine.dispose)

    def create_tables(self) -> None:
        """Create the catalog's missing tables, even if another client does so concurrently."""
        for model in _TABLES:
            table = model.metadata.tables[model.__tablename__]
            try:
                table.create(self.engine, checkfirst=True)
            except DBAPIError:
                if not inspect(self.engine).has_table(table.name):
                    raise

    def _convert_orm_to_iceberg(self, orm_table: IcebergTables) -> Table:
        if not orm_table.metadata_location:
            return super()._convert_orm_to_iceberg(orm_table)  # raises NoSuchTableError
        names = (*self.identifier_to_tuple(orm_table.table_namespace), orm_table.table_name)
        return self.table_at(names, orm_table.metadata_location)


def _is_initialized(uri: str) -> bool:
    url = make_url(uri)
    if url.get_backend_name() == "sqlite" and not os.path.exists(url.database or ""):
        return False
    database = inspect(create_engine(url, poolclass=NullPool))
    return all(database.has_table(model.__tablename__) for model in _TABLES)
