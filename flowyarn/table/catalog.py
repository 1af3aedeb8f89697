"""The catalog classes of the Table API."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from flowyarn.common.configuration import Configuration
from flowyarn.errors import SqlError
from flowyarn.missing_modules import no_attribute
from flowyarn.table.session.catalogs import Catalogs, View


@dataclass(frozen=True)
class ObjectPath:
    """The path of a table or view within a catalog.

    Args:
        database_name: The name of the database.
        object_name: The name of the table or view.
    """

    database_name: str
    object_name: str

    def get_database_name(self) -> str:
        """Return the name of the database."""
        return self.database_name

    def get_object_name(self) -> str:
        """Return the name of the table or view."""
        return self.object_name

    def get_full_name(self) -> str:
        """Return the qualified name in the form `database.object`."""
        return f"{self.database_name}.{self.object_name}"


@dataclass(frozen=True)
class CatalogDescriptor:
    """The definition of a catalog to create.

    Args:
        catalog_name: The name of the catalog.
        options: The catalog options, as in the WITH clause of CREATE CATALOG.
        comment: An optional description of the catalog.
    """

    catalog_name: str
    options: Mapping[str, str]
    comment: str | None = None

    @staticmethod
    def of(
        catalog_name: str, configuration: Configuration, comment: str | None = None
    ) -> CatalogDescriptor:
        """Return a descriptor for a catalog with the given name and options.

        Args:
            catalog_name: The name of the catalog.
            configuration: The catalog options, as in the WITH clause of CREATE CATALOG.
            comment: An optional description of the catalog.
        """
        return CatalogDescriptor(catalog_name, configuration.to_dict(), comment)


class Catalog:
    """A catalog, which provides access to the databases, tables and views that it contains.

    Args:
        name: The name of the catalog within `catalogs`.
        catalogs: The catalog registry of the session that owns the catalog.
    """

    def add_to(self, catalogs: Catalogs, name: str) -> None:
        """Register this catalog in another session.

        The sessions share the catalog's databases and the tables of an external system. Tables and
        views that are stored only in the memory of the original session are not carried over.

        Args:
            catalogs: The catalog registry of the other session.
            name: The name to register the catalog under.

        Raises:
            SqlError: If that session already has a catalog with this name.
        """
        if name in catalogs.catalog_names():
            raise SqlError(f"catalog {name!r} already exists")
        catalogs.databases[name] = self._catalogs.databases_of(self._name)
        if self._name in self._catalogs.outside:
            catalogs.outside[name] = self._catalogs.outside[self._name]

    def __init__(self, name: str, catalogs: Catalogs) -> None:
        self._name = name
        self._catalogs = catalogs

    def get_default_database(self) -> str:
        """Return the name of the default database, which `use_catalog` selects."""
        return self._catalogs.databases_of(self._name)[0]

    def list_databases(self) -> list[str]:
        """Return the names of the databases in this catalog, sorted."""
        return sorted(self._catalogs.databases_of(self._name))

    def database_exists(self, database_name: str) -> bool:
        """Return whether a database exists in this catalog.

        Args:
            database_name: The name of the database.
        """
        return self._catalogs.has_database(self._name, database_name)

    def list_tables(self, database_name: str) -> list[str]:
        """Return the names of the tables and views in a database.

        Args:
            database_name: The name of the database.
        """
        return self._catalogs.names(place=(self._name, database_name))

    def list_views(self, database_name: str) -> list[str]:
        """Return the names of the views in a database.

        Args:
            database_name: The name of the database.
        """
        return self._catalogs.names(View, (self._name, database_name))

    def table_exists(self, table_path: ObjectPath) -> bool:
        """Return whether a table or view exists in this catalog.

        Args:
            table_path: The database and name of the table or view.
        """
        path = (self._name, table_path.database_name, table_path.object_name)
        return self._catalogs.entry(path) is not None


class JdbcCatalog(Catalog):
    """A catalog of the tables on a database server, for use with `register_catalog`.

    Args:
        catalog_name: The name of the catalog.
        default_database: The database in which unqualified table names are resolved.
        username: The user name for the connection.
        pwd: The password for the connection.
        base_url: The server URL without a database, such as `jdbc:postgresql://host:5432`.
    """

    def __init__(
        self, catalog_name: str, default_database: str, username: str, pwd: str, base_url: str
    ) -> None:
        super().__init__(catalog_name, Catalogs())
        self._catalogs.create(
            catalog_name,
            {
                "type": "jdbc",
                "default-database": default_database,
                "username": username,
                "password": pwd,
                "base-url": base_url,
            },
        )


class HiveCatalog(Catalog):
    """A catalog of the tables in a Hive Metastore, for use with `register_catalog`.

    Args:
        catalog_name: The name of the catalog.
        default_database: The database in which unqualified table names are resolved. Defaults to
            `default`.
        hive_conf_dir: The directory that contains `hive-site.xml`. By default, the file is searched
            for in `hadoop_conf_dir`, then in HIVE_CONF_DIR, then in HADOOP_CONF_DIR.
        hadoop_conf_dir: A fallback directory to search for `hive-site.xml`. If it configures an
            HDFS cluster, that cluster must be the same as in HADOOP_CONF_DIR.
        hive_version: Ignored. Hive 2.3 to 4.0 are supported.
    """

    def __init__(
        self,
        catalog_name: str,
        default_database: str | None = None,
        hive_conf_dir: str | None = None,
        hadoop_conf_dir: str | None = None,
        hive_version: str | None = None,
    ) -> None:
        super().__init__(catalog_name, Catalogs())
        options = {"type": "hive"}
        if default_database is not None:
            options["default-database"] = default_database
        if hive_conf_dir is not None:
            options["hive-conf-dir"] = hive_conf_dir
        if hadoop_conf_dir is not None:
            options["hadoop-conf-dir"] = hadoop_conf_dir
        self._catalogs.create(catalog_name, options)


if not TYPE_CHECKING:
    __getattr__ = partial(no_attribute, __name__)
