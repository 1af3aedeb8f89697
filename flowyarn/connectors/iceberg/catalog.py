"""Where Iceberg's tables are found: a Hive Metastore, a REST server, a database, or a directory.

Options are those of Iceberg's connector to Flink. pyiceberg is imported when a catalog is opened.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from flowyarn.connectors.hive.metastore_config import HADOOP_DIRECTORY, without_hadoop_directory
from flowyarn.errors import ClusterUnreachableError, ConfigurationError, FlowyarnError, InputError
from flowyarn.hadoop.metastore.client import MetastoreSettings
from flowyarn.io import filesystems as fs
from flowyarn.system.text import nearest

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.table import Table

#: Values of `catalog-type`. Tables of `hadoop` are read only.
_TYPES: Final = ("hadoop", "hive", "jdbc", "rest")
#: Java's classes, which `catalog-impl` may name in place of these.
_CLASSES: Final = {
    "org.apache.iceberg.hadoop.HadoopCatalog": "hadoop",
    "org.apache.iceberg.hive.HiveCatalog": "hive",
    "org.apache.iceberg.jdbc.JdbcCatalog": "jdbc",
    "org.apache.iceberg.rest.RESTCatalog": "rest",
}
#: Options of Flink's that set upper limits which hold anyway, since nothing is cached and a catalog
#: has one connection; and the version of these options, of which there is one.
_LIMITS: Final = ("cache-enabled", "cache.expiration-interval-ms", "clients", "property-version")
#: Options of Flink's that say which catalog, and those that pyiceberg gets as they are.
OPTIONS: Final = (
    *(
        "catalog-type",
        "catalog-impl",
        "uri",
        "warehouse",
        "hive-conf-dir",
        HADOOP_DIRECTORY,
        *_LIMITS,
    ),
    *("credential", "token", "scope", "oauth2-server-uri", "prefix"),
    *("jdbc.", "s3.", "header.", "rest.", "client."),
)
#: The table property that turns flowyarn's snapshot expiry on or off. Other engines ignore it.
EXPIRE_SNAPSHOTS: Final = "flowyarn.expire-snapshots"
#: pyiceberg's modules import each other in a circle: two threads that begin at once get an error.
_IMPORTS: Final = threading.Lock()


def import_pyiceberg() -> None:
    """Load all that is used of pyiceberg.

    Raises:
        ConfigurationError: it is not installed.
    """
    with _IMPORTS:
        try:
            import pyiceberg.catalog
            import pyiceberg.io.pyarrow
            import pyiceberg.table  # noqa: F401
        except ImportError as error:
            raise ConfigurationError(
                "Iceberg tables need the package pyiceberg", hint="pip install 'flowyarn[iceberg]'"
            ) from error


@contextmanager
def translated(doing: str, error_class: type[FlowyarnError]) -> Iterator[None]:
    """pyiceberg's errors become ours.

    Args:
        doing: what is done, with the name of the table or catalog.
        error_class: what is raised; but ClusterUnreachableError if a REST server is away.
    """
    try:
        yield
    except FlowyarnError:
        raise
    except _foreign_errors() as error:
        text = str(error) or type(error).__name__
        raised = ClusterUnreachableError if _is_away(error) else error_class
        raise raised(f"{doing} failed: {text.splitlines()[0]}", detail=text) from error


def _is_away(error: Exception) -> bool:
    """Whether a REST server has not answered, and may do so later."""
    from pyiceberg.exceptions import ServiceUnavailableError

    requests = sys.modules.get("requests.exceptions")
    if requests is None or isinstance(error, requests.SSLError):
        return False
    return isinstance(error, (ServiceUnavailableError, requests.ConnectionError, requests.Timeout))


def _foreign_errors() -> tuple[type[Exception], ...]:
    """What pyiceberg raises, and the libraries by which it reaches catalogs."""
    from pyiceberg import exceptions

    own = [one for one in vars(exceptions).values() if isinstance(one, type)]
    others: list[type[Exception]] = [OSError, ValueError]
    for module, name in (("sqlalchemy.exc", "SQLAlchemyError"), ("thrift.Thrift", "TException")):
        if module in sys.modules:
            others.append(getattr(sys.modules[module], name))
    return (*[one for one in own if issubclass(one, Exception)], *others)


@dataclass(frozen=True)
class CatalogLoader:
    """Which catalog.

    Attributes:
        name: of the catalog. In a database it is part of the tables' names.
        options: those of CREATE CATALOG.
        metastore: where that is, once it was looked up: see `travelling`.
    """

    name: str
    options: Mapping[str, str] = field(default_factory=dict)
    metastore: MetastoreSettings | None = None

    @staticmethod
    def hive(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """A catalog in a Metastore. `hadoop_conf` is not needed: HADOOP_CONF_DIR says it all."""
        return CatalogLoader(name, {**properties, "catalog-type": "hive"})

    @staticmethod
    def hadoop(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """A catalog of directories, which can only be read; see `hive`."""
        return CatalogLoader(name, {**properties, "catalog-type": "hadoop"})

    @staticmethod
    def rest(name: str, hadoop_conf: object, properties: Mapping[str, str]) -> CatalogLoader:
        """A catalog of a REST server; see `hive`."""
        return CatalogLoader(name, {**properties, "catalog-type": "rest"})

    def check(self) -> None:
        """Say what is wrong with the options.

        Raises:
            ConfigurationError: something is.
        """
        kind = self._type
        if kind not in _TYPES:
            raise ConfigurationError(
                f"catalog-type is one of {', '.join(_TYPES)}, not {kind!r}",
                hint=nearest(kind, _TYPES),
            )
        if self.options.get("property-version", "1") != "1":
            raise ConfigurationError("there is only the property-version 1")
        for key in [one for one in self.options if one.startswith("s3.")]:
            raise ConfigurationError(
                f"{key} cannot be said of a catalog: all files in S3 are reached in one way",
                hint="AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY say it",
            )
        needed = "warehouse" if kind == "hadoop" else "uri"
        self.travelling()
        if kind != "hive" and needed not in self.options:
            raise ConfigurationError(
                f"an Iceberg catalog of type {kind} needs the option {needed!r}"
            )

    @property
    def _type(self) -> str:
        named = self.options.get("catalog-impl", "hive")
        return self.options.get("catalog-type", _CLASSES.get(named, named))

    @property
    def is_directory(self) -> bool:
        """Whether tables are found by their directories, and nobody says which version is the
        last.
        """
        return self._type == "hadoop"

    def travelling(self) -> CatalogLoader:
        """The same, for machines that have no `hive-site.xml`.

        Raises:
            ConfigurationError: nothing says where the Metastore is.
        """
        options, found = without_hadoop_directory(self.options), self.metastore
        if self._type == "hive" and found is None:
            found = MetastoreSettings.of(options.get("hive-conf-dir"), options.get("uri"))
        return CatalogLoader(self.name, options, found)

    def load(self) -> Catalog:
        """The catalog.

        Raises:
            ConfigurationError: an option is wrong, or pyiceberg is not installed.
            InputError, ClusterUnreachableError: it cannot be reached.
        """
        self.check()
        assert not self.is_directory, "see load_table"
        import_pyiceberg()
        settings = self.travelling().metastore
        if settings is not None:
            from flowyarn.connectors.iceberg.metastore import metastore_catalog

            return metastore_catalog(self.name, settings, self._properties())
        properties = self._properties()
        with translated(f"opening the Iceberg catalog {self.name!r}", InputError):
            if self._type == "rest":
                from flowyarn.connectors.iceberg.rest import RestTables

                return RestTables(self.name, **properties)
            from flowyarn.connectors.iceberg.database import DatabaseTables

            try:
                return DatabaseTables(self.name, **properties)
            except ImportError as error:
                raise ConfigurationError(
                    f"the database of the Iceberg catalog {self.name!r} needs a driver: {error}",
                    hint="pip install 'flowyarn[iceberg,jdbc]', and the driver",
                ) from error

    def _properties(self) -> dict[str, str]:
        own = ("type", "catalog-type", "catalog-impl", HADOOP_DIRECTORY, *_LIMITS)
        given = {key: one for key, one in self.options.items() if key not in own}
        properties = {"py-io-impl": "flowyarn.connectors.iceberg.files.FileSystems", **given}
        if self._type == "jdbc":
            properties["uri"] = _database(given)
        if "warehouse" in given and fs.is_local(given["warehouse"]):
            properties["warehouse"] = f"file://{fs.absolute(given['warehouse'])}"
        return properties

    def load_table(self, database: str, name: str) -> Table:
        """A table.

        Raises:
            InputError: there is none of that name.
        """
        if not self.is_directory:
            catalog = self.load()
            from pyiceberg.exceptions import NoSuchTableError

            with translated(f"opening the Iceberg table {database}.{name}", InputError):
                try:
                    return catalog.load_table((database, name))
                except NoSuchTableError as error:
                    there = [one[-1] for one in catalog.list_tables(database)]
                    raise InputError(
                        f"the catalog {self.name!r} has no Iceberg table {database}.{name}",
                        hint=nearest(name, there),
                    ) from error
        self.check()
        import_pyiceberg()
        from pyiceberg.catalog.noop import NoopCatalog
        from pyiceberg.serializers import FromInputFile
        from pyiceberg.table import StaticTable

        from flowyarn.connectors.iceberg.files import FileSystems

        directory = fs.join(fs.absolute(self.options["warehouse"]), database, name)
        with translated(f"opening the Iceberg table at {directory}", InputError):
            # `StaticTable.from_metadata` would let the table choose the class that reads files.
            location = StaticTable._metadata_location_from_version_hint(
                directory, self._properties()
            )
            files = FileSystems()
            metadata = FromInputFile.table_metadata(files.new_input(location))
            return StaticTable((database, name), metadata, location, files, NoopCatalog(self.name))


def _database(options: Mapping[str, str]) -> str:
    """A URL of Java's, with user and password beside it, as SQLAlchemy's."""
    from flowyarn.connectors.jdbc.urls import parse_url

    try:
        import sqlalchemy
    except ImportError as error:
        raise ConfigurationError(
            "Iceberg catalogs in databases need the package sqlalchemy",
            hint="pip install 'flowyarn[iceberg,jdbc]'",
        ) from error
    url = parse_url(options["uri"])
    if isinstance(url.parts, str):
        return url.parts
    made = sqlalchemy.URL.create(url.drivername, **url.parts).update_query_dict(url.arguments)
    if "jdbc.user" in options:
        made = made.set(username=options["jdbc.user"], password=options.get("jdbc.password"))
    return made.render_as_string(hide_password=False)


@dataclass(frozen=True)
class TableLoader:
    """Which table: what sources and sinks keep, and open where they run."""

    catalog: CatalogLoader
    database: str
    table: str

    @staticmethod
    def from_catalog(catalog_loader: CatalogLoader, identifier: str) -> TableLoader:
        """A table of a catalog, by `database.table`."""
        database, _, name = identifier.rpartition(".")
        return TableLoader(catalog_loader, database, name)

    @staticmethod
    def from_hadoop_table(location: str, hadoop_conf: object = None) -> TableLoader:
        """A table by its directory, which can only be read."""
        warehouse, database, name = fs.absolute(location).rstrip("/").rsplit("/", 2)
        catalog = CatalogLoader.hadoop("hadoop", None, {"warehouse": warehouse or "/"})
        return TableLoader(catalog, database, name)

    def travelling(self) -> TableLoader:
        """See `CatalogLoader.travelling`."""
        return replace(self, catalog=self.catalog.travelling())

    def load(self) -> Table:
        """See `CatalogLoader.load_table`."""
        return self.catalog.load_table(self.database, self.table)

    def __str__(self) -> str:
        return f"the Iceberg table {self.catalog.name}.{self.database}.{self.table}"
