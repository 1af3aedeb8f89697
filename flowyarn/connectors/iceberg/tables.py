"""The `iceberg` catalog type. Its tables are also visible to Spark and Trino."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.iceberg import definitions
from flowyarn.connectors.iceberg.catalog import (
    CatalogLoader,
    TableLoader,
    translate_errors,
)
from flowyarn.connectors.iceberg.metadata_connector import (
    describe_metadata_table,
    reject_metadata_table,
)
from flowyarn.connectors.iceberg.options import CATALOG_OPTIONS, UNSUPPORTED_CATALOG_OPTIONS
from flowyarn.errors import InputError, SqlError
from flowyarn.table.alternatives import reject_glue_catalog
from flowyarn.table.catalog_backend import WritableCatalogBackend
from flowyarn.table.connector_options import all_options, check_option_keys
from flowyarn.table.table_descriptor import TableDescriptor

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

_DEFAULT: Final = "default-database"


class IcebergCatalogBackend(WritableCatalogBackend):
    """A catalog backend for the tables of an Iceberg catalog.

    Args:
        options: The options of the CREATE CATALOG statement.

    Raises:
        SqlError, ConfigurationError: If an option is unknown, missing or invalid.
    """

    connector = "iceberg"
    side_effect_free = True

    def __init__(self, options: Mapping[str, str]) -> None:
        reject_glue_catalog(options)
        declared = all_options(("type", _DEFAULT, *CATALOG_OPTIONS), UNSUPPORTED_CATALOG_OPTIONS)
        check_option_keys("a catalog of type iceberg", declared, options)
        self._default = options.get(_DEFAULT, "default")
        catalog_options = {
            key: option for key, option in options.items() if key not in ("type", _DEFAULT)
        }
        self._loader = CatalogLoader("", catalog_options)
        self._loader.check()

    def set_catalog_name(self, name: str) -> None:
        self._loader = CatalogLoader(name, self._loader.options)

    def stored_name(self, name: str) -> str:
        return name.lower() if self._loader.is_hive else name

    @cached_property
    def _catalog(self) -> Catalog:
        return self._loader.load()

    def databases(self) -> list[str]:
        with translate_errors(f"reading the catalog {self._loader.name!r}", SqlError):
            names = [".".join(namespace) for namespace in self._catalog.list_namespaces()]
        return [self._default, *sorted(set(names) - {self.stored_name(self._default)})]

    def has_database(self, name: str) -> bool:
        if super().has_database(name):
            return True
        # `databases()` omits nested namespaces, such as `a.b` in a JDBC catalog. Search a list,
        # because that catalog's `namespace_exists` ignores surrounding spaces and sometimes case.
        parent = name.rpartition(".")[0]
        with translate_errors(f"reading the catalog {self._loader.name!r}", SqlError):
            if not parent or not self._catalog.namespace_exists(parent):
                return False
            return name in map(".".join, self._catalog.list_namespaces(parent))

    def tables(self, database: str) -> list[str]:
        with translate_errors(f"reading the catalog {self._loader.name!r}", SqlError):
            if not self._catalog.namespace_exists(database):
                return []
            return sorted([identifier[-1] for identifier in self._catalog.list_tables(database)])

    def table(self, database: str, name: str) -> TableDescriptor | None:
        if self.stored_name(name) not in self.tables(database):
            return describe_metadata_table(name, partial(self.table, database))
        try:
            table = TableLoader(self._loader, database, name).load()
        except InputError as error:
            raise SqlError(error.message, detail=error.detail, hint=error.hint) from error
        table_options = {
            **self._loader.options,
            "catalog-name": self._loader.name,
            "catalog-database": database,
            "catalog-table": name,
        }
        return definitions.describe_table(table, table_options)

    # ----------------------------------------------------------------------------------- changes

    def _changing(self, action: str) -> Any:
        return translate_errors(f"{action} in the catalog {self._loader.name!r}", SqlError)

    def _check_changeable(self, database: str, name: str) -> None:
        if "$" in name:
            reject_metadata_table(self.table(database, name), name)

    def create(self, database: str, name: str, table: TableDescriptor) -> None:
        with self._changing(f"creating {database}.{name}"):
            definitions.ensure_database(self._catalog, database)
            if self._catalog.table_exists((database, name)):
                raise SqlError(
                    f"table {database}.{name} already exists in the catalog {self._loader.name!r}",
                    hint="use CREATE TABLE IF NOT EXISTS to keep the existing table",
                )
        definitions.create(self._catalog, database, name, table)

    def alter(self, database: str, name: str, table: TableDescriptor) -> None:
        self._check_changeable(database, name)
        current = self.table(database, name)
        assert current is not None, "the table to alter must exist"
        definitions.alter(TableLoader(self._loader, database, name).load(), current, table)

    def rename(self, database: str, name: str, new_database: str, new_name: str) -> None:
        self._check_changeable(database, name)
        with self._changing(f"renaming {database}.{name}"):
            self._catalog.rename_table((database, name), (new_database, new_name))

    def drop(self, database: str, name: str) -> None:
        self._check_changeable(database, name)
        with self._changing(f"dropping {database}.{name}"):
            self._catalog.drop_table((database, name))

    def create_database(self, name: str, options: Mapping[str, str]) -> None:
        with self._changing(f"creating the database {name}"):
            self._catalog.create_namespace(name, dict(options))

    def drop_database(self, name: str, cascade: bool) -> None:
        table_names = self.tables(name)
        if table_names and not cascade:
            raise SqlError(
                f"the database {name!r} still contains tables: {', '.join(table_names[:3])}",
                hint="use DROP DATABASE ... CASCADE to drop the tables as well",
            )
        for table_name in table_names:
            self.drop(name, table_name)
        with self._changing(f"dropping the database {name}"):
            self._catalog.drop_namespace(name)
