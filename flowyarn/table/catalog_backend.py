"""Interfaces for catalogs that expose the tables of an external system."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from flowyarn.errors import SqlError
from flowyarn.system.plugins import Plugins
from flowyarn.system.read_only import require_declaration
from flowyarn.table.alternatives import alternative_to
from flowyarn.table.sql.hive.nodes import HiveStatement
from flowyarn.table.table_descriptor import TableDescriptor


class CatalogBackend(Protocol):
    """The interface through which a catalog reads the tables of an external system.

    Set the class attribute `side_effect_free = True` if the constructor and these three methods
    leave the external system unchanged. Read-only mode rejects a catalog without this attribute,
    unless `--allow` exempts the catalog.
    """

    def databases(self) -> list[str]:
        """Return the database names, with the default database first."""

    def tables(self, database: str) -> list[str]:
        """Return the names of the tables in a database."""

    def table(self, database: str, name: str) -> TableDescriptor | None:
        """Return the descriptor of a table, or None if the table does not exist."""


class WritableCatalogBackend(CatalogBackend, ABC):
    """A catalog backend that supports DDL. Changes are visible to all users of the system.

    Attributes:
        connector: The connector for tables whose data the external system manages itself. These
            tables take system-specific options when they are created. For all other tables, the
            system stores only the descriptor.
    """

    connector: str

    def set_catalog_name(self, name: str) -> None:
        """Receive the name of the catalog. This method is called before any other."""

    def stored_name(self, name: str) -> str:
        """Return a database's or table's name as the external system stores it.

        Override this method if the system ignores case, so that all spellings refer to one object.
        The other methods receive a name as the user spelled it.
        """
        return name

    def has_database(self, name: str) -> bool:
        """Return whether a database exists. By default, this searches `databases()`."""
        return self.stored_name(name) in map(self.stored_name, self.databases())

    @abstractmethod
    def create(self, database: str, name: str, table: TableDescriptor) -> None:
        """Create a table. The caller ensures that the name is unused.

        Raises:
            SqlError: If the external system does not support this kind of table.
        """

    @abstractmethod
    def alter(self, database: str, name: str, table: TableDescriptor) -> None:
        """Replace a table's descriptor with a modified copy of the one that `table()` returned."""

    @abstractmethod
    def rename(self, database: str, name: str, new_database: str, new_name: str) -> None:
        """Rename a table. The caller ensures that the new name is unused."""

    @abstractmethod
    def drop(self, database: str, name: str) -> None:
        """Drop an existing table."""

    @abstractmethod
    def create_database(self, name: str, options: Mapping[str, str]) -> None:
        """Create a database. The caller ensures that the name is unused."""

    @abstractmethod
    def drop_database(self, name: str, cascade: bool) -> None:
        """Drop an existing database, including its tables if `cascade` is true.

        Raises:
            SqlError: If the database contains tables and `cascade` is false.
        """

    def execute_hive(self, statement: HiveStatement) -> Sequence[Sequence[str | None]]:
        """Execute a statement of the Hive dialect, and return its rows.

        This method is called only if `connector` is "hive". The statement's paths start with the
        database. The caller ensures that an object exists, or that the name of a new one is unused.
        """
        raise NotImplementedError

    def preview_hive(
        self, statement: HiveStatement, table: TableDescriptor | None
    ) -> TableDescriptor:
        """Return the table that `execute_hive` would create or alter, without changing anything.

        Args:
            statement: CREATE TABLE, or ALTER TABLE without a partition.
            table: The table to alter, the table after LIKE, or None.
        """
        raise NotImplementedError


#: Catalog type -> factory that creates a `CatalogBackend` from the options of CREATE CATALOG.
_TYPES: Final = Plugins(
    "flowyarn.catalogs",
    {
        "hive": "flowyarn.connectors.hive.catalog:HiveCatalogBackend",
        "iceberg": "flowyarn.connectors.iceberg.tables:IcebergCatalogBackend",
        "jdbc": "flowyarn.connectors.jdbc.catalog:JdbcCatalogBackend",
    },
)


def open_catalog(name: str, options: Mapping[str, str]) -> CatalogBackend:
    """Create the backend of an external catalog from its options.

    Raises:
        SqlError: If the catalog type is not supported or an option is invalid.
    """
    catalog_type = options.get("type")
    factory = _TYPES.load(catalog_type or "")
    if factory is None:
        raise SqlError(
            f"a catalog of type {catalog_type!r} is not supported",
            hint=alternative_to("catalog", catalog_type or "")
            or f"WITH ('type' = 'generic_in_memory'), or {', '.join(_TYPES.names())}",
        )
    require_declaration(factory, "catalog type", str(catalog_type))
    backend: CatalogBackend = factory(options)
    if isinstance(backend, WritableCatalogBackend):
        backend.set_catalog_name(name)
    return backend
