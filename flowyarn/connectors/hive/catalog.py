"""The `hive` catalog, which exposes the tables that any engine registered in a Metastore."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.connectors.hive import dialect_statements, dialect_tables, flink_tables
from flowyarn.connectors.hive.definitions import alter_definition, new_table
from flowyarn.connectors.hive.metastore_config import HADOOP_DIRECTORY, without_hadoop_directory
from flowyarn.connectors.hive.options import STORED_KEYS
from flowyarn.connectors.hive.types import data_type
from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.hadoop.metastore import creation
from flowyarn.hadoop.metastore.client import AlreadyExistsError, Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.types import Column as HiveColumn
from flowyarn.hadoop.metastore.types import Database, Table
from flowyarn.io import filesystems as fs
from flowyarn.table.catalog_backend import WritableCatalogBackend
from flowyarn.table.connector_options import PROPERTY_VERSION, check_options, ignored_options
from flowyarn.table.schema import Schema
from flowyarn.table.sql.hive.nodes import HiveStatement
from flowyarn.table.sql.nodes import Column
from flowyarn.table.table_descriptor import TableDescriptor

_DEFAULT: Final = "default-database"
#: Flink's database property that specifies the directory of a newly created database.
_LOCATION: Final = "hive.database.location-uri"
#: The options of Flink's Hive catalog.
_OPTIONS: Final = [
    *map(ConfigOption[str], ("type", _DEFAULT, "hive-conf-dir", "uri", HADOOP_DIRECTORY)),
    PROPERTY_VERSION,
    *ignored_options(
        "the same Metastore calls work for Hive 2.3 to 4.0", {"hive-version": "the version of Hive"}
    ),
]


class HiveCatalogBackend(WritableCatalogBackend):
    """A catalog backend for the tables of a Hive Metastore.

    Args:
        options: The options of the CREATE CATALOG statement.

    Raises:
        SqlError: If an option is unknown.
        ConfigurationError: If no Metastore address is configured.
    """

    connector = "hive"
    side_effect_free = True

    def __init__(self, options: Mapping[str, str]) -> None:
        check_options("a catalog of type hive", _OPTIONS, options)
        options = without_hadoop_directory(options)
        self._default = options.get(_DEFAULT, "default").lower()
        #: The options that connectors use to connect to the Metastore.
        self._connection_options: dict[str, str] = {
            key: options[key] for key in ("hive-conf-dir", "uri") if key in options
        }
        self.metastore = Metastore(
            MetastoreSettings.of(options.get("hive-conf-dir"), options.get("uri"))
        )

    def stored_name(self, name: str) -> str:
        return name.lower()

    def databases(self) -> list[str]:
        """Return the database names, with the default database first.

        Raises:
            SqlError: If the default database does not exist.
            ClusterError: If the Metastore does not respond.
        """
        databases = self.metastore.databases()
        if self._default not in databases:
            raise SqlError(
                f"the Metastore has no database {self._default!r}",
                detail=f"available databases: {', '.join(databases)}",
                hint=f"set '{_DEFAULT}' to an existing database",
            )
        return [self._default, *[name for name in databases if name != self._default]]

    def tables(self, database: str) -> list[str]:
        """Return the names of a database's tables and views, including unsupported ones."""
        return self.metastore.tables(database)

    def table(self, database: str, name: str) -> TableDescriptor | None:
        """Return a table's descriptor, or None if the table does not exist.

        Raises:
            SqlError: If a column has an unsupported type.
        """
        if "$" in name:  # the name of a Hive table cannot contain this character
            from flowyarn.connectors.iceberg.metadata_connector import describe_metadata_table

            return describe_metadata_table(name, partial(self.table, database))
        table = self.metastore.table(database, name)
        return None if table is None else self._descriptor(table)

    def _descriptor(self, table: Table) -> TableDescriptor:
        parameters = table.parameters or {}
        if flink_tables.is_flink_table(parameters):
            return flink_tables.read(table.name, parameters)
        if parameters.get("table_type", "").upper() == "ICEBERG":
            return self._iceberg(table)
        if parameters.get("spark.sql.sources.provider", "").lower() == "delta":
            return _delta(table)
        options = {key: parameters[key] for key in STORED_KEYS if key in parameters}
        keys = tuple([key.name for key in table.partition_keys or ()])
        return TableDescriptor(
            "hive",
            _schema(table),
            {**self._identifying_options(table), **options},
            keys,
            parameters.get("comment"),
        )

    # ----------------------------------------------------------------------------------- changes

    def create(self, database: str, name: str, table: TableDescriptor) -> None:
        new = new_table(database, name, table, self.metastore.settings)
        if table.connector == self.connector and new.type == "MANAGED_TABLE":
            self._check_directory_is_free(database, name)
        try:
            creation.create_table(self.metastore, new)
        except AlreadyExistsError as error:
            raise SqlError(f"Hive table {database}.{name} already exists") from error

    def alter(self, database: str, name: str, table: TableDescriptor) -> None:
        hive_table = self.metastore.table(database, name)
        if hive_table is None:
            raise SqlError(f"Hive table {database}.{name} no longer exists")
        self.metastore.alter_table(database, name, alter_definition(hive_table, table))

    def rename(self, database: str, name: str, new_database: str, new_name: str) -> None:
        hive_table = self.metastore.table(database, name)
        if hive_table is None:
            raise SqlError(f"Hive table {database}.{name} no longer exists")
        hive_table.database, hive_table.name = new_database, new_name
        self.metastore.alter_table(database, name, hive_table)

    def drop(self, database: str, name: str) -> None:
        # Do not delete files when dropping a Flink table (a definition such as a Kafka or JDBC
        # table). The Metastore treats it as a managed table, but it does not own its directory.
        table = self.metastore.table(database, name)
        has_files = table is not None and not flink_tables.is_flink_table(table.parameters or {})
        self.metastore.drop_table(database, name, with_files=has_files)

    def create_database(self, name: str, options: Mapping[str, str]) -> None:
        parameters = dict(options)
        location = parameters.pop(_LOCATION, None)
        creation.create_database(self.metastore, Database(name, "", location, parameters))

    def drop_database(self, name: str, cascade: bool) -> None:
        if name.lower() == "default":  # the server would object only after the tables are dropped
            raise SqlError(
                "Hive's database 'default' cannot be dropped", hint="drop its tables instead"
            )
        table_names = self.metastore.tables(name)
        if table_names and not cascade:
            raise SqlError(
                f"the database {name!r} has tables: {', '.join(table_names[:3])}",
                hint="use DROP DATABASE ... CASCADE to drop the tables as well",
            )
        for table in table_names:
            self.drop(name, table)
        self.metastore.drop_database(name, cascade)

    def execute_hive(self, statement: HiveStatement) -> Sequence[Sequence[str | None]]:
        is_managed = not statement.is_external and statement.location is None
        if statement.action == "CREATE TABLE" and is_managed:
            self._check_directory_is_free(*statement.path)
        return dialect_statements.execute(self.metastore, statement)

    def preview_hive(
        self, statement: HiveStatement, table: TableDescriptor | None
    ) -> TableDescriptor:
        database, name = statement.path
        source = None
        if table is not None:
            settings = self.metastore.settings
            source = new_table(database, name, replace(table, options={}), settings)
            source.parameters = {**(source.parameters or {}), **table.options}
        if source is None or statement.action == "CREATE TABLE":
            return self._descriptor(dialect_tables.created_table(statement, source, False))
        # The descriptor lacks Hive's own properties, so UNSET cannot verify that they exist.
        dialect_tables.alter_table(source, replace(statement, is_conditional=True), False)
        assert table is not None
        stored = self._descriptor(source)
        options = {key: value for key, value in table.options.items() if key not in STORED_KEYS}
        options |= {key: value for key, value in stored.options.items() if key in STORED_KEYS}
        return replace(table, schema=stored.schema, options=options)

    # ----------------------------------------------------------------------------------- details

    def _check_directory_is_free(self, database: str, name: str) -> None:
        """Reject a new managed table if its directory already contains files.

        The table would adopt those files, and a later DROP TABLE would delete them.
        """
        directory = fs.join(self.metastore.database(database).location or "", name.lower())
        try:
            has_files = fs.exists(directory) and bool(fs.list_files(directory))
        except FlowyarnError:
            # Skip the check for existing files if the directory cannot be listed. The client may
            # have no access to the warehouse directory.
            return
        if has_files and self.metastore.table(database, name) is None:
            raise SqlError(
                f"cannot create table {database}.{name}: its directory {directory} contains files",
                detail="they may belong to a table that was renamed or dropped",
                hint="use another name, or create an external table with 'path' or LOCATION",
            )

    def _identifying_options(self, table: Table) -> dict[str, str]:
        return {
            **self._connection_options,
            "catalog-database": table.database,
            "catalog-table": table.name,
        }

    def _iceberg(self, table: Table) -> TableDescriptor:
        """Describe an Iceberg table from its own metadata, which is more complete than Hive's."""
        from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
        from flowyarn.connectors.iceberg.definitions import describe_table

        loader = CatalogLoader("hive", {"catalog-type": "hive", **self._connection_options})
        options = {"catalog-name": "hive", **loader.options, **self._identifying_options(table)}
        return describe_table(TableLoader(loader, table.database, table.name).load(), options)


def _delta(table: Table) -> TableDescriptor:
    """Return the descriptor of a Delta table, with the schema from its transaction log."""
    from flowyarn.connectors.delta.table import describe

    storage = table.storage
    serde_parameters: dict[str, Any] = (
        storage.serde.parameters if storage and storage.serde else None
    ) or {}
    path = serde_parameters.get("path") or (storage.location if storage else None)
    if not path:
        raise SqlError(f"the Metastore has no location for Delta table {table.name!r}")
    return describe(path)


def _schema(table: Table) -> Schema:
    columns = (table.storage.columns if table.storage else None) or []
    return Schema(
        tuple([_column(table.name, column) for column in [*columns, *(table.partition_keys or ())]])
    )


def _column(table: str, column: HiveColumn) -> Column:
    column_type = data_type(column.type)
    if column_type is None:
        raise SqlError(
            f"column {column.name!r} of table {table!r} has an unsupported Hive type: {column.type}"
        )
    return Column(column.name, column_type, comment=column.comment or None)
