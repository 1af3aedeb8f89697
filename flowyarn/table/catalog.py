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
    """The name of a table in a catalog."""

    database_name: str
    object_name: str

    def get_database_name(self) -> str:
        """The database."""
        return self.database_name

    def get_object_name(self) -> str:
        """The table."""
        return self.object_name

    def get_full_name(self) -> str:
        """Both, with a point between them."""
        return f"{self.database_name}.{self.object_name}"


@dataclass(frozen=True)
class CatalogDescriptor:
    """What a new catalog is."""

    catalog_name: str
    options: Mapping[str, str]
    comment: str | None = None

    @staticmethod
    def of(
        catalog_name: str, configuration: Configuration, comment: str | None = None
    ) -> CatalogDescriptor:
        """A catalog with these options."""
        return CatalogDescriptor(catalog_name, configuration.to_dict(), comment)


class Catalog:
    """One of a session's catalogs."""

    def add_to(self, catalogs: Catalogs, name: str) -> None:
        """Let another session know it, too.

        Raises:
            SqlError: that has a catalog of the name.
        """
        if name in catalogs.catalog_names():
            raise SqlError(f"there is a catalog {name!r} already")
        catalogs.databases[name] = self._catalogs.databases_of(self._name)
        if self._name in self._catalogs.outside:
            catalogs.outside[name] = self._catalogs.outside[self._name]

    def __init__(self, name: str, catalogs: Catalogs) -> None:
        self._name = name
        self._catalogs = catalogs

    def get_default_database(self) -> str:
        """The database that `use_catalog` chooses."""
        return self._catalogs.databases_of(self._name)[0]

    def list_databases(self) -> list[str]:
        """The names of its databases."""
        return sorted(self._catalogs.databases_of(self._name))

    def database_exists(self, database_name: str) -> bool:
        """Whether it has a database."""
        return self._catalogs.has_database(self._name, database_name)

    def list_tables(self, database_name: str) -> list[str]:
        """The tables and views of a database."""
        return self._catalogs.names(place=(self._name, database_name))

    def list_views(self, database_name: str) -> list[str]:
        """The views of a database."""
        return self._catalogs.names(View, (self._name, database_name))

    def table_exists(self, table_path: ObjectPath) -> bool:
        """Whether it has a table or view."""
        path = (self._name, table_path.database_name, table_path.object_name)
        return self._catalogs.entry(path) is not None


class JdbcCatalog(Catalog):
    """The tables of a database server, for `register_catalog`.

    Args:
        catalog_name: its name.
        default_database: the database in which names without one are looked up.
        username: the user.
        pwd: the password.
        base_url: of the server, without a database: `jdbc:postgresql://host:5432`.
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
    """The tables of a Hive Metastore, for `register_catalog`.

    Args:
        catalog_name: its name.
        default_database: the database in which names without one are looked up; None: `default`.
        hive_conf_dir: the directory of `hive-site.xml`; None: HIVE_CONF_DIR, else HADOOP_CONF_DIR.
        hadoop_conf_dir: where `hive-site.xml` is looked for next. It has to name the HDFS that
            HADOOP_CONF_DIR does, if any.
        hive_version: not needed: 2.3 to 4.0 are known.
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
