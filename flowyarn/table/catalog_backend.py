"""What a catalog is that shows the tables of another system."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Final, Protocol

from flowyarn.errors import SqlError
from flowyarn.system.plugins import Plugins
from flowyarn.system.read_only import require_declaration
from flowyarn.table.table_descriptor import TableDescriptor


class CatalogBackend(Protocol):
    """The tables of an external catalog.

    Set the class attribute `side_effect_free = True` if the constructor and these three methods
    leave the external system unchanged. Read-only mode rejects catalogs without it.
    """

    def databases(self) -> list[str]:
        """Its databases, the default one first."""

    def tables(self, database: str) -> list[str]:
        """The names of tables."""

    def table(self, database: str, name: str) -> TableDescriptor | None:
        """A table; None if there is none."""


class WritableCatalogBackend(CatalogBackend, ABC):
    """`CatalogBackend` that are made and dropped from here, for all who use that system.

    Attributes:
        connector: that of tables whose rows the system has itself. They have options of their own
            when they are made. Of all others it keeps the description.
    """

    connector: str

    def called(self, name: str) -> None:
        """Hear what the catalog is called, before anything else is asked."""

    @abstractmethod
    def create(self, database: str, name: str, table: TableDescriptor) -> None:
        """Make a table; there is none of that name.

        Raises:
            SqlError: the system has no such tables.
        """

    @abstractmethod
    def alter(self, database: str, name: str, table: TableDescriptor) -> None:
        """Give a table another description: what `table` gave, changed."""

    @abstractmethod
    def rename(self, database: str, name: str, new_database: str, new_name: str) -> None:
        """Give a table another name, which no other has."""

    @abstractmethod
    def drop(self, database: str, name: str) -> None:
        """Remove a table that is there."""

    @abstractmethod
    def create_database(self, name: str, options: Mapping[str, str]) -> None:
        """Make a database; there is none of that name."""

    @abstractmethod
    def drop_database(self, name: str, cascade: bool) -> None:
        """Remove a database that is there; `cascade`: with its tables.

        Raises:
            SqlError: there are tables in it, and they are to stay.
        """


#: Types of such catalogs -> what makes `CatalogBackend` of the options of CREATE CATALOG.
_TYPES: Final = Plugins(
    "flowyarn.catalogs",
    {
        "hive": "flowyarn.connectors.hive.catalog:HiveCatalogBackend",
        "iceberg": "flowyarn.connectors.iceberg.tables:IcebergCatalogBackend",
        "jdbc": "flowyarn.connectors.jdbc.catalog:JdbcCatalogBackend",
    },
)


def open_catalog(name: str, options: Mapping[str, str]) -> CatalogBackend:
    """The tables of another system.

    Raises:
        SqlError: there are no catalogs of that type, or an option is wrong.
    """
    catalog_type = options.get("type")
    make = _TYPES.load(catalog_type or "")
    if make is None:
        raise SqlError(
            f"a catalog of type {catalog_type!r} is not supported",
            hint=f"WITH ('type' = 'generic_in_memory'), or {', '.join(_TYPES.names())}",
        )
    require_declaration(make, "catalog type", str(catalog_type))
    tables: CatalogBackend = make(options)
    if isinstance(tables, WritableCatalogBackend):
        tables.called(name)
    return tables
