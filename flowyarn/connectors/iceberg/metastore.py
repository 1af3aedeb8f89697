"""A pyiceberg catalog backed by a Hive Metastore.

pyiceberg's own Hive catalog needs a C compiler to install Kerberos support and does not support
delegation tokens. It also contacts only the first of several servers and registers tables in Hive
as text tables.

This module requires pyiceberg, so it is imported only when a catalog is opened.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, NoReturn

from pyiceberg.catalog import LOCATION
from pyiceberg.exceptions import (
    CommitFailedException,
    NamespaceAlreadyExistsError,
    NamespaceNotEmptyError,
    NoSuchNamespaceError,
    NoSuchTableError,
    TableAlreadyExistsError,
)
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import CommitTableResponse, StagedTable, Table

from flowyarn.connectors.hive.types import hive_type
from flowyarn.connectors.iceberg.append import INTERNAL_PROPERTIES
from flowyarn.connectors.iceberg.metadata import MetadataFiles, commit_response
from flowyarn.errors import ProgramError, SqlError
from flowyarn.hadoop.metastore import creation
from flowyarn.hadoop.metastore.client import (
    AlreadyExistsError,
    Metastore,
    MetastoreError,
    MetastoreSettings,
    NoSuchObjectError,
    user,
)
from flowyarn.hadoop.metastore.locks import TableLock, TableLockedError
from flowyarn.hadoop.metastore.thrift import I16, TEXT, list_of
from flowyarn.hadoop.metastore.types import Column, Database, SerDe, Storage
from flowyarn.hadoop.metastore.types import Table as HiveTable
from flowyarn.records.sql_types import row_fields
from flowyarn.system.clock import SystemClock

_COMMENT: Final = "comment"
#: Names of Hive table parameters. `_TYPE` marks a table as an Iceberg table. `_METADATA` stores the
#: location of its current metadata file, and `_FORMER` the location of the previous file.
_TYPE, _METADATA, _FORMER = "table_type", "metadata_location", "previous_metadata_location"
_HANDLER: Final = "storage_handler"
#: A Metastore filter that selects only Iceberg tables. It uses LIKE because `=` fails if the
#: Metastore's database stores table parameters as CLOBs.
_ICEBERG_ONLY: Final = f'hive_filter_field_params__{_TYPE} LIKE "ICEBERG"'
#: A substring of the error message with which the Metastore rejects a schema change. The error
#: occurs if a new column's type is incompatible with the old column at the same position.
_OTHER_TYPES: Final = "types incompatible with the existing columns"
#: The common prefix of Iceberg's Hive integration classes.
_CLASSES: Final = "org.apache.iceberg.mr.hive.HiveIceberg"


def metastore_catalog(
    name: str, settings: MetastoreSettings, properties: Mapping[str, str]
) -> MetadataFiles:
    """Return a catalog of the Iceberg tables in a Hive Metastore.

    Args:
        name: The catalog name.
        settings: The Metastore connection settings.
        properties: The pyiceberg catalog properties.
    """
    return _MetastoreTables(name, settings, **properties)


class _MetastoreTables(MetadataFiles):
    def __init__(self, name: str, settings: MetastoreSettings, **properties: str) -> None:
        if settings.warehouse:
            properties = {"warehouse": settings.warehouse, **properties}
        super().__init__(name, **properties)
        self._metastore = Metastore(settings)
        self._can_compare = True

    # ------------------------------------------------------------------------------------ tables

    def load_table(self, identifier: Any) -> Table:
        database, name = self.identifier_to_database_and_table(identifier, NoSuchTableError)
        hive_table = self._metastore.table(database, name)
        if hive_table is None or not _is_iceberg(hive_table):
            kind = "no Iceberg table" if hive_table else "no table"
            raise NoSuchTableError(f"the Metastore has {kind} {database}.{name}")
        return self._loaded(hive_table)

    def _loaded(self, hive_table: HiveTable) -> Table:
        return self.table_at(
            (hive_table.database, hive_table.name), (hive_table.parameters or {})[_METADATA]
        )

    def create_table(self, identifier: Any, schema: Any, *more: Any, **named: Any) -> Table:
        staged = self._create_staged_table(identifier, schema, *more, **named)
        self._write_metadata(staged.metadata, staged.io, staged.metadata_location)
        self._register(staged)
        return self.load_table(identifier)

    def register_table(
        self, identifier: Any, metadata_location: str, overwrite: bool = False
    ) -> Table:
        assert not overwrite, "overwriting a registered table is not supported"
        names = self.identifier_to_database_and_table(identifier)
        files = self._load_file_io(location=metadata_location)
        metadata = FromInputFile.table_metadata(files.new_input(metadata_location))
        self._register(StagedTable(names, metadata, metadata_location, files, self))
        return self.load_table(identifier)

    def _register(self, table: Table) -> None:
        """Register a new table in the Metastore."""
        database, name = table.name()
        now_s = SystemClock().now_ms() // 1000
        new = HiveTable(name, database, user(), now_s, now_s, 0, None, [], {}, "EXTERNAL_TABLE")
        _describe(new, table, None)
        try:
            creation.create_table(self._metastore, new)
        except AlreadyExistsError as error:
            raise TableAlreadyExistsError(f"table {database}.{name} already exists") from error
        except NoSuchObjectError as error:
            raise NoSuchNamespaceError(f"database {database} does not exist") from error

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        database, name = self.identifier_to_database_and_table(table.name(), NoSuchTableError)
        with self._locked(database, name) as lock:
            hive_table = self._metastore.table(database, name)
            current = None if hive_table is None else self._loaded(hive_table)
            staged = self._update_and_stage_table(current, table.name(), requirements, updates)
            if current is not None and staged.metadata == current.metadata:
                return commit_response(current)
            self._write_metadata(staged.metadata, staged.io, staged.metadata_location)
            if hive_table is None or current is None:
                self._register(staged)
            else:
                _describe(hive_table, staged, current)
                lock.check()
                try:
                    self._replace(hive_table, current.metadata_location)
                except MetastoreError as error:
                    if _OTHER_TYPES not in str(error):
                        raise
                    self._clear_columns(database, name)
                    lock.check()
                    self._replace(hive_table, current.metadata_location)
        return commit_response(staged)

    @contextmanager
    def _locked(self, database: str, name: str) -> Iterator[TableLock]:
        try:
            with TableLock(self._metastore, database, name) as lock:
                yield lock
        except TableLockedError as error:
            raise CommitFailedException(str(error)) from error

    def _replace(self, table: HiveTable, former: str) -> None:
        """Update a table in the Metastore with a compare-and-swap on its metadata location.

        The update must succeed only if the stored location is still `former`. Hive 4 checks this
        itself. With older versions, only the table lock that the caller holds prevents concurrent
        updates.
        """
        expected = {"expected_parameter_key": _METADATA, "expected_parameter_value": former}
        if not self._can_compare:
            expected = {}
        names = table.database, table.name
        try:
            self._metastore.alter_table(*names, table, DO_NOT_UPDATE_STATS="true", **expected)
        except MetastoreError as error:
            if _METADATA in str(error):
                raise CommitFailedException(str(error)) from error
            if "CLOB" not in str(error) or not self._can_compare:
                raise
            # The Metastore's database (Derby, for example) cannot perform the compare-and-swap on
            # the metadata location. With such a database, every writer must take the table lock, so
            # the lock alone is sufficient. Skip the comparison from now on, because it takes 20 s
            # to fail by default.
            self._can_compare = False
            self._replace(table, former)

    def _clear_columns(self, database: str, name: str) -> None:
        """Clear a table's columns in the Metastore so that it accepts any new schema.

        The Metastore compares old and new column types by position, so it rejects dropping a column
        in the middle. Clearing the columns is safe, because readers use the schema in the Iceberg
        metadata. The next commit writes the columns to the Metastore again.
        """
        hive_table = self._metastore.table(database, name)
        if hive_table is not None and hive_table.storage is not None:
            hive_table.storage.columns = []
            self._metastore.alter_table(database, name, hive_table, DO_NOT_UPDATE_STATS="true")

    def drop_table(self, identifier: Any) -> None:
        database, name = self.identifier_to_database_and_table(identifier, NoSuchTableError)
        try:
            self._metastore.drop_table(database, name, with_files=False)
        except NoSuchObjectError as error:
            raise NoSuchTableError(f"the Metastore has no table {database}.{name}") from error

    def rename_table(self, from_identifier: Any, to_identifier: Any) -> Table:
        database, name = self.identifier_to_database_and_table(from_identifier, NoSuchTableError)
        new_names = self.identifier_to_database_and_table(to_identifier)
        with self._locked(database, name):
            hive_table = self._metastore.table(database, name)
            if hive_table is None:
                raise NoSuchTableError(f"the Metastore has no table {database}.{name}")
            hive_table.database, hive_table.name = new_names
            self._metastore.alter_table(database, name, hive_table)
        return self.load_table(to_identifier)

    def list_tables(self, namespace: Any) -> list[tuple[str, ...]]:
        database = self.identifier_to_database(namespace, NoSuchNamespaceError)
        arguments = (TEXT, database), (TEXT, _ICEBERG_ONLY), (I16, -1)
        names = self._metastore.invoke(
            "get_table_names_by_filter", *arguments, result=list_of(TEXT)
        )
        return [(database, name) for name in names]

    # --------------------------------------------------------------------------------- databases

    def create_namespace(self, namespace: Any, properties: Any = None) -> None:
        parameters = dict(properties or {})
        comment, location = parameters.pop(_COMMENT, ""), parameters.pop(LOCATION, None)
        name = self.identifier_to_database(namespace)
        try:
            creation.create_database(self._metastore, Database(name, comment, location, parameters))
        except AlreadyExistsError as error:
            raise NamespaceAlreadyExistsError(f"database {name} already exists") from error

    def drop_namespace(self, namespace: Any) -> None:
        name = self.identifier_to_database(namespace, NoSuchNamespaceError)
        self._database(name)
        if self._metastore.tables(name):
            raise NamespaceNotEmptyError(f"database {name} is not empty")
        self._metastore.drop_database(name)

    def list_namespaces(self, namespace: Any = ()) -> list[tuple[str, ...]]:
        return [] if namespace else [(name,) for name in self._metastore.databases()]

    def _database(self, name: str) -> Database:
        try:
            return self._metastore.database(name)
        except NoSuchObjectError as error:
            raise NoSuchNamespaceError(f"the Metastore has no database {name}") from error

    def load_namespace_properties(self, namespace: Any) -> dict[str, str]:
        database = self._database(self.identifier_to_database(namespace, NoSuchNamespaceError))
        attributes = {LOCATION: database.location, _COMMENT: database.description}
        return {
            **(database.parameters or {}),
            **{key: value for key, value in attributes.items() if value},
        }

    def _get_default_warehouse_location(self, database_name: str, table_name: str) -> str:
        return self._get_hive_style_warehouse_location(database_name, table_name)

    # ---------------------------------------------- pyiceberg catalog methods that jobs do not use

    def list_views(self, namespace: Any) -> list[tuple[str, ...]]:
        return []

    def view_exists(self, identifier: Any) -> bool:
        return False

    def _raise_unsupported(self, *arguments: Any, **named: Any) -> NoReturn:
        raise ProgramError(
            f"the Iceberg catalog {self.name!r} does not support views or altering databases",
            hint="use Spark or Hive with the same Metastore",
        )

    create_view = load_view = register_view = drop_view = update_namespace_properties = (
        _raise_unsupported
    )


def _is_iceberg(table: HiveTable) -> bool:
    parameters = table.parameters or {}
    return parameters.get(_TYPE, "").upper() == "ICEBERG" and _METADATA in parameters


def _describe(hive_table: HiveTable, table: Table, former: Table | None) -> None:
    """Update a Hive table from its Iceberg metadata, preserving parameters set by other clients."""
    before = {} if former is None else former.properties
    parameters = {
        key: value for key, value in (hive_table.parameters or {}).items() if key not in before
    }
    parameters |= {
        key: value
        for key, value in table.properties.items()
        if not key.startswith(INTERNAL_PROPERTIES)
    }
    parameters |= {"EXTERNAL": "TRUE", _TYPE: "ICEBERG", _METADATA: table.metadata_location}
    if former is not None:
        parameters[_FORMER] = former.metadata_location
    storage = hive_table.storage or Storage(None, None, None, None, False, -1, None, [], [], {})
    if former is None or _HANDLER in parameters:
        parameters[_HANDLER] = f"{_CLASSES}StorageHandler"
        storage.input_format = f"{_CLASSES}InputFormat"
        storage.output_format = f"{_CLASSES}OutputFormat"
        storage.serde = SerDe("", f"{_CLASSES}SerDe", {})
    storage.columns, storage.location = _columns(table.schema()), table.location()
    hive_table.storage, hive_table.parameters = storage, parameters


def _columns(schema: Schema) -> list[Column]:
    """Convert a schema to Hive columns, using `string` for types that Hive does not support."""
    columns = []
    for field in row_fields(schema_to_pyarrow(schema)):
        try:
            name = hive_type(field.data_type, field.name)
        except SqlError:
            name = "string"
        columns.append(Column(field.name.lower(), name, ""))
    return columns
