"""Loaders for Iceberg catalogs (Hive Metastore, REST, JDBC, Hadoop) and their tables.

The options match those of Iceberg's Flink connector. pyiceberg is imported only when a catalog is
opened.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.hive.metastore_config import HADOOP_DIRECTORY, without_hadoop_directory
from flowyarn.connectors.iceberg.options import (
    CATALOG_OPTIONS,
    CATALOG_TYPES,
    COMPATIBILITY_OPTIONS,
    UNSUPPORTED_CATALOG_OPTIONS,
)
from flowyarn.connectors.iceberg.s3 import s3fs_arguments
from flowyarn.errors import (
    ClusterUnreachableError,
    ConfigurationError,
    FlowyarnError,
    InputError,
    MissingInputError,
    SqlError,
)
from flowyarn.hadoop.metastore.client import MetastoreSettings
from flowyarn.io import filesystems as fs
from flowyarn.system.extras import install_hint
from flowyarn.system.text import nearest
from flowyarn.table.alternatives import reject_glue_catalog
from flowyarn.table.connector_options import (
    all_options,
    check_option_keys,
    check_option_values,
    find_option,
)

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.table import Table

    from flowyarn.connectors.iceberg.untrusted_metadata import GuardedCatalog

#: Maps the Java class names accepted in `catalog-impl` to catalog types.
_CLASSES: Final = {
    "org.apache.iceberg.hadoop.HadoopCatalog": "hadoop",
    "org.apache.iceberg.hive.HiveCatalog": "hive",
    "org.apache.iceberg.jdbc.JdbcCatalog": "jdbc",
    "org.apache.iceberg.rest.RESTCatalog": "rest",
}
#: A lock that serializes imports of pyiceberg. Its circular imports fail if two threads start
#: importing it at the same time.
_IMPORTS: Final = threading.Lock()


def import_pyiceberg() -> None:
    """Import the pyiceberg modules that the connector uses.

    Call this before importing a module that requires pyiceberg, unless a table is already loaded.

    Raises:
        ConfigurationError: If pyiceberg is not installed.
    """
    with _IMPORTS:
        try:
            import pyiceberg.catalog
            import pyiceberg.io.pyarrow
            import pyiceberg.table  # noqa: F401
        except ImportError as error:
            raise ConfigurationError(
                "Iceberg tables require the pyiceberg package",
                hint=install_hint("iceberg"),
            ) from error


@contextmanager
def translate_errors(operation: str, error_class: type[FlowyarnError]) -> Iterator[None]:
    """Convert errors from pyiceberg and its client libraries to flowyarn errors.

    Args:
        operation: The operation, including the table or catalog name, for the error message.
        error_class: The error type to raise. If a REST server is unavailable,
            `ClusterUnreachableError` is raised instead.
    """
    try:
        yield
    except FlowyarnError:
        raise
    except _foreign_errors() as error:
        text = str(error) or type(error).__name__
        error_type = ClusterUnreachableError if _is_unavailable(error) else error_class
        if error_type is InputError and _is_missing(error):
            error_type = MissingInputError
        raise error_type(f"{operation} failed: {text.splitlines()[0]}", detail=text) from error


def _is_missing(error: Exception) -> bool:
    from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError

    return isinstance(error, FileNotFoundError | NoSuchNamespaceError | NoSuchTableError)


def _is_unavailable(error: Exception) -> bool:
    """Return whether the error means that a REST server is temporarily unavailable."""
    from pyiceberg.exceptions import ServiceUnavailableError

    if "requests" not in sys.modules:
        return False
    requests = import_module("requests").exceptions  # waits for an import by another thread
    if isinstance(error, requests.SSLError):
        return False
    return isinstance(error, (ServiceUnavailableError, requests.ConnectionError, requests.Timeout))


def _foreign_errors() -> tuple[type[Exception], ...]:
    """Return the exception types raised by pyiceberg and its catalog client libraries."""
    from pyiceberg import exceptions

    pyiceberg_types = [
        error_type for error_type in vars(exceptions).values() if isinstance(error_type, type)
    ]
    library_errors: list[type[Exception]] = [OSError, ValueError]
    for module, name in (("sqlalchemy.exc", "SQLAlchemyError"), ("thrift.Thrift", "TException")):
        # The class is missing while another thread imports its module.
        if error_type := getattr(sys.modules.get(module), name, None):
            library_errors.append(error_type)
    return (
        *[error_type for error_type in pyiceberg_types if issubclass(error_type, Exception)],
        *library_errors,
    )


@dataclass(frozen=True)
class CatalogLoader:
    """A serializable description of an Iceberg catalog that can open the catalog.

    Args:
        name: The catalog name. A JDBC catalog stores it as part of each table's identifier.
        options: The catalog options, as in `CREATE CATALOG`.
        metastore: The Hive Metastore connection settings, or `None` if they have not been resolved
            yet. See `resolved`.
    """

    name: str
    options: Mapping[str, str] = field(default_factory=dict)
    metastore: MetastoreSettings | None = None

    @staticmethod
    def hive(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """Create a loader for a Hive Metastore catalog.

        Args:
            name: The catalog name.
            hadoop_conf: Ignored. The Hadoop configuration is read from `HADOOP_CONF_DIR`.
            properties: The catalog options, such as `uri` and `warehouse`.

        Returns:
            The catalog loader.
        """
        return CatalogLoader(name, {**properties, "catalog-type": "hive"})

    @staticmethod
    def hadoop(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """Create a loader for a Hadoop catalog, which locates tables by directory.

        Args:
            name: The catalog name.
            hadoop_conf: Ignored. The Hadoop configuration is read from `HADOOP_CONF_DIR`.
            properties: The catalog options. `warehouse` is required.

        Returns:
            The catalog loader.
        """
        return CatalogLoader(name, {**properties, "catalog-type": "hadoop"})

    @staticmethod
    def rest(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """Create a loader for a REST catalog.

        Args:
            name: The catalog name.
            hadoop_conf: Ignored. The Hadoop configuration is read from `HADOOP_CONF_DIR`.
            properties: The catalog options. `uri` is required.

        Returns:
            The catalog loader.
        """
        return CatalogLoader(name, {**properties, "catalog-type": "rest"})

    def check(self) -> None:
        """Validate the catalog options.

        Raises:
            ConfigurationError: If an option is missing, invalid or not supported.
        """
        reject_glue_catalog(self.options)
        kind = self._type
        if kind not in CATALOG_TYPES:
            raise ConfigurationError(
                f"catalog-type must be one of {', '.join(CATALOG_TYPES)}, got {kind!r}",
                hint=nearest(kind, CATALOG_TYPES),
            )
        if self.options.get("property-version", "1") != "1":
            raise ConfigurationError("only property-version 1 is supported")
        file_keys = [key for key in self.options if key.startswith(("s3.", "client."))]
        declared = all_options(CATALOG_OPTIONS, UNSUPPORTED_CATALOG_OPTIONS)
        try:
            check_option_keys("an Iceberg catalog", declared, file_keys)
            check_option_values(declared, {key: self.options[key] for key in file_keys})
            check_option_values(COMPATIBILITY_OPTIONS, self.options)
        except SqlError as error:
            raise ConfigurationError(error.message, detail=error.detail, hint=error.hint) from None
        needed = "warehouse" if kind == "hadoop" else "uri"
        self.resolved()
        if kind != "hive" and needed not in self.options:
            raise ConfigurationError(
                f"an Iceberg catalog of type {kind} requires the option {needed!r}"
            )

    @property
    def _type(self) -> str:
        implementation = self.options.get("catalog-impl", "hive")
        return self.options.get("catalog-type", _CLASSES.get(implementation, implementation))

    @property
    def is_hive(self) -> bool:
        """Whether the catalog is a Hive Metastore."""
        return self._type == "hive"

    @property
    def is_read_only(self) -> bool:
        """Whether this is a Hadoop catalog in an object store, which cannot commit atomically."""
        return self._type == "hadoop" and not fs.has_atomic_rename(self.options["warehouse"])

    @property
    def _s3(self) -> Mapping[str, Any]:
        """The settings with which the catalog's files are accessed. See `fs.s3_settings`."""
        return s3fs_arguments(self.options)

    def resolved(self) -> CatalogLoader:
        """Return a copy of this loader that works on machines without `hive-site.xml`.

        The Hive Metastore settings are resolved locally and stored in the copy.

        Raises:
            ConfigurationError: If the address of the Hive Metastore is not configured.
        """
        options, settings = without_hadoop_directory(self.options), self.metastore
        if self.is_hive and settings is None:
            settings = MetastoreSettings.of(options.get("hive-conf-dir"), options.get("uri"))
        return CatalogLoader(self.name, options, settings)

    def load(self) -> Catalog:
        """Open the catalog.

        Returns:
            The pyiceberg catalog.

        Raises:
            ConfigurationError: If an option is invalid, or if pyiceberg or the database driver is
                not installed.
            InputError: If the catalog cannot be opened.
            ClusterUnreachableError: If the catalog server is unavailable.
        """
        self.check()
        import_pyiceberg()
        catalog = self._open()
        catalog.s3 = self._s3
        return catalog

    def _open(self) -> GuardedCatalog:
        settings = self.resolved().metastore
        if settings is not None:
            from flowyarn.connectors.iceberg.metastore import metastore_catalog

            return metastore_catalog(self.name, settings, self._properties())
        properties = self._properties()
        with translate_errors(f"opening the Iceberg catalog {self.name!r}", InputError):
            if self._type == "hadoop":
                from flowyarn.connectors.iceberg.directory import DirectoryTables

                return DirectoryTables(self.name, **properties)
            if self._type == "rest":
                from flowyarn.connectors.iceberg.rest import RestTables

                return RestTables(self.name, **properties)
            from flowyarn.connectors.iceberg.database import DatabaseTables

            try:
                return DatabaseTables(self.name, **properties)
            except ImportError as error:
                raise ConfigurationError(
                    f"the Iceberg catalog {self.name!r} requires a database driver: {error}",
                    hint=f"{install_hint('iceberg', 'jdbc')}; also install the database driver",
                ) from error

    def _properties(self) -> dict[str, str]:
        excluded = ("type", "catalog-type", "catalog-impl", HADOOP_DIRECTORY)
        options = {
            key: value
            for key, value in self.options.items()
            if key not in excluded and find_option(COMPATIBILITY_OPTIONS, key) is None
        }
        properties = {"py-io-impl": "flowyarn.connectors.iceberg.files.FileSystems", **options}
        if self._type == "jdbc":
            properties["uri"] = _sqlalchemy_url(options)
        if "warehouse" in options and fs.is_local(options["warehouse"]):
            properties["warehouse"] = f"file://{fs.absolute(options['warehouse'])}"
        return properties

    def load_table(self, database: str, name: str) -> Table:
        """Load a table from the catalog.

        Args:
            database: The database name.
            name: The table name.

        Returns:
            The pyiceberg table.

        Raises:
            ConfigurationError: If an option is invalid or pyiceberg is not installed.
            InputError: If the table does not exist or cannot be opened.
            ClusterUnreachableError: If the catalog server is unavailable.
        """
        catalog = self.load()
        from pyiceberg.exceptions import NoSuchTableError

        with translate_errors(f"opening the Iceberg table {database}.{name}", InputError):
            try:
                return catalog.load_table((database, name))
            except NoSuchTableError as error:
                table_names = [identifier[-1] for identifier in catalog.list_tables(database)]
                raise MissingInputError(
                    f"the catalog {self.name!r} has no Iceberg table {database}.{name}",
                    detail=str(error) if self._type == "hadoop" else None,
                    hint=nearest(name, table_names),
                ) from error


def _sqlalchemy_url(options: Mapping[str, str]) -> str:
    """Convert a JDBC URL and the `jdbc.user` and `jdbc.password` options to an SQLAlchemy URL."""
    from flowyarn.connectors.jdbc.urls import parse_url

    try:
        import sqlalchemy
    except ImportError as error:
        raise ConfigurationError(
            "Iceberg JDBC catalogs require the sqlalchemy package",
            hint=install_hint("iceberg", "jdbc"),
        ) from error
    url = parse_url(options["uri"])
    if isinstance(url.parts, str):
        return url.parts
    sqlalchemy_url = sqlalchemy.URL.create(url.drivername, **url.parts).update_query_dict(
        url.arguments
    )
    if "jdbc.user" in options:
        sqlalchemy_url = sqlalchemy_url.set(
            username=options["jdbc.user"], password=options.get("jdbc.password")
        )
    return sqlalchemy_url.render_as_string(hide_password=False)


@dataclass(frozen=True)
class TableLoader:
    """A serializable reference to an Iceberg table.

    Sources and sinks store a loader and open the table in the process where they run.

    Args:
        catalog: The loader of the catalog that contains the table.
        database: The database name.
        table: The table name.
    """

    catalog: CatalogLoader
    database: str
    table: str

    @staticmethod
    def from_catalog(catalog_loader: CatalogLoader, identifier: str) -> TableLoader:
        """Create a loader for a table in a catalog.

        Args:
            catalog_loader: The loader of the catalog that contains the table.
            identifier: The table identifier, in the form `database.table`.

        Returns:
            The table loader.
        """
        database, _, name = identifier.rpartition(".")
        return TableLoader(catalog_loader, database, name)

    @staticmethod
    def from_hadoop_table(location: str, hadoop_conf: object = None) -> TableLoader:
        """Create a loader for a table that is identified by its directory.

        Args:
            location: The path or URI of the table's directory.
            hadoop_conf: Ignored. The Hadoop configuration is read from `HADOOP_CONF_DIR`.

        Returns:
            The table loader.
        """
        warehouse, database, name = fs.absolute(location).rstrip("/").rsplit("/", 2)
        catalog = CatalogLoader.hadoop("hadoop", None, {"warehouse": warehouse or "/"})
        return TableLoader(catalog, database, name)

    def resolved(self) -> TableLoader:
        """Return a copy of this loader that works on machines without `hive-site.xml`.

        Raises:
            ConfigurationError: If a catalog option is invalid, or the address of the Hive Metastore
                is not configured.
        """
        catalog = self.catalog.resolved()
        catalog.check()
        # Every process that opens the catalog would repeat the warnings about ignored options.
        declared = all_options(CATALOG_OPTIONS, UNSUPPORTED_CATALOG_OPTIONS)
        options = {
            key: value
            for key, value in catalog.options.items()
            if not ((option := find_option(declared, key)) and option.no_effect)
        }
        return replace(self, catalog=replace(catalog, options=options))

    def load(self) -> Table:
        """Load the table from its catalog.

        Returns:
            The pyiceberg table.

        Raises:
            ConfigurationError: If a catalog option is invalid or pyiceberg is not installed.
            InputError: If the table does not exist or cannot be opened.
            ClusterUnreachableError: If the catalog server is unavailable.
        """
        return self.catalog.load_table(self.database, self.table)

    def __str__(self) -> str:
        return f"the Iceberg table {self.catalog.name}.{self.database}.{self.table}"
