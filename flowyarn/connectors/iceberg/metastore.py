"""Iceberg tables that a Hive Metastore knows, as pyiceberg wants a catalog to be.

pyiceberg's own needs packages with a C compiler for Kerberos, has no tokens, asks the first of
several servers only, and describes tables to Hive as ones of text. Imported where a catalog is
opened: it needs pyiceberg.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, NoReturn

from pyiceberg.catalog import LOCATION, MetastoreCatalog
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
from flowyarn.connectors.iceberg.append import PROGRESS
from flowyarn.connectors.iceberg.metadata import MetadataFiles
from flowyarn.connectors.lake.types import row_fields
from flowyarn.errors import ProgramError, SqlError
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
from flowyarn.system.clock import SystemClock

_COMMENT: Final = "comment"
#: Parameters of a table that say that it is one of Iceberg's, and where its metadata is.
_TYPE, _METADATA, _FORMER = "table_type", "metadata_location", "previous_metadata_location"
_HANDLER: Final = "storage_handler"
#: In Hive's filter language. (LIKE, since `=` fails on databases that have parameters as CLOBs.)
_ICEBERG_ONLY: Final = f'hive_filter_field_params__{_TYPE} LIKE "ICEBERG"'
#: In the Metastore's refusal of columns whose types do not fit those that were in their places.
_OTHER_TYPES: Final = "types incompatible with the existing columns"
#: Iceberg's classes for Hive.
_CLASSES: Final = "org.apache.iceberg.mr.hive.HiveIceberg"


def metastore_catalog(
    name: str, settings: MetastoreSettings, properties: Mapping[str, str]
) -> MetastoreCatalog:
    """The Iceberg tables of a Metastore.

    Args:
        name: of the catalog.
        settings: where the Metastore is.
        properties: pyiceberg's.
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
        known = self._metastore.table(database, name)
        if known is None or not _is_iceberg(known):
            kind = "no Iceberg table" if known else "no table"
            raise NoSuchTableError(f"the Metastore has {kind} {database}.{name}")
        return self._loaded(known)

    def _loaded(self, known: HiveTable) -> Table:
        return self.table_at((known.database, known.name), (known.parameters or {})[_METADATA])

    def create_table(self, identifier: Any, schema: Any, *more: Any, **named: Any) -> Table:
        staged = self._create_staged_table(identifier, schema, *more, **named)
        self._write_metadata(staged.metadata, staged.io, staged.metadata_location)
        self._register(staged)
        return self.load_table(identifier)

    def register_table(
        self, identifier: Any, metadata_location: str, overwrite: bool = False
    ) -> Table:
        assert not overwrite, "nobody here asks for that"
        names = self.identifier_to_database_and_table(identifier)
        files = self._load_file_io(location=metadata_location)
        metadata = FromInputFile.table_metadata(files.new_input(metadata_location))
        self._register(StagedTable(names, metadata, metadata_location, files, self))
        return self.load_table(identifier)

    def _register(self, table: Table) -> None:
        """Tell the Metastore of a new table."""
        database, name = table.name()
        now_s = SystemClock().now_ms() // 1000
        new = HiveTable(name, database, user(), now_s, now_s, 0, None, [], {}, "EXTERNAL_TABLE")
        _describe(new, table, None)
        try:
            self._metastore.create_table(new)
        except AlreadyExistsError as error:
            raise TableAlreadyExistsError(f"there is a table {database}.{name}") from error
        except NoSuchObjectError as error:
            raise NoSuchNamespaceError(f"there is no database {database}") from error

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        database, name = self.identifier_to_database_and_table(table.name(), NoSuchTableError)
        with self._locked(database, name) as lock:
            known = self._metastore.table(database, name)
            current = None if known is None else self._loaded(known)
            staged = self._update_and_stage_table(current, table.name(), requirements, updates)
            if current is not None and staged.metadata == current.metadata:
                return _answer(current)
            self._write_metadata(staged.metadata, staged.io, staged.metadata_location)
            if known is None or current is None:
                self._register(staged)
            else:
                _describe(known, staged, current)
                lock.check()
                try:
                    self._replace(known, current.metadata_location)
                except MetastoreError as error:
                    if _OTHER_TYPES not in str(error):
                        raise
                    self._forget_columns(database, name)
                    lock.check()
                    self._replace(known, current.metadata_location)
        return _answer(staged)

    @contextmanager
    def _locked(self, database: str, name: str) -> Iterator[TableLock]:
        try:
            with TableLock(self._metastore, database, name) as lock:
                yield lock
        except TableLockedError as error:
            raise CommitFailedException(str(error)) from error

    def _replace(self, table: HiveTable, former: str) -> None:
        """Change a table, if its metadata are still where they were.

        Hive 4 compares that itself; older ones only have the lock.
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
            # The Metastore's database cannot compare parameters (Derby cannot). No writer can do
            # without the lock there, so that is enough. It is not asked again: it takes 20 s to
            # refuse, by default.
            self._can_compare = False
            self._replace(table, former)

    def _forget_columns(self, database: str, name: str) -> None:
        """Let the Metastore know no columns of a table, so that it takes any.

        It compares the types of old and new columns by position, and so refuses to drop one in the
        middle. Readers have the columns from the metadata; the next commit tells them again.
        """
        known = self._metastore.table(database, name)
        if known is not None and known.storage is not None:
            known.storage.columns = []
            self._metastore.alter_table(database, name, known, DO_NOT_UPDATE_STATS="true")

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
            known = self._metastore.table(database, name)
            if known is None:
                raise NoSuchTableError(f"the Metastore has no table {database}.{name}")
            known.database, known.name = new_names
            self._metastore.alter_table(database, name, known)
        return self.load_table(to_identifier)

    def list_tables(self, namespace: Any) -> list[tuple[str, ...]]:
        database = self.identifier_to_database(namespace, NoSuchNamespaceError)
        given = (TEXT, database), (TEXT, _ICEBERG_ONLY), (I16, -1)
        names = self._metastore.ask("get_table_names_by_filter", *given, result=list_of(TEXT))
        return [(database, one) for one in names]

    # --------------------------------------------------------------------------------- databases

    def create_namespace(self, namespace: Any, properties: Any = None) -> None:
        given = dict(properties or {})
        comment, location = given.pop(_COMMENT, ""), given.pop(LOCATION, None)
        name = self.identifier_to_database(namespace)
        try:
            self._metastore.create_database(Database(name, comment, location, given))
        except AlreadyExistsError as error:
            raise NamespaceAlreadyExistsError(f"there is a database {name}") from error

    def drop_namespace(self, namespace: Any) -> None:
        name = self.identifier_to_database(namespace, NoSuchNamespaceError)
        self._database(name)
        if self._metastore.tables(name):
            raise NamespaceNotEmptyError(f"the database {name} has tables")
        self._metastore.drop_database(name)

    def list_namespaces(self, namespace: Any = ()) -> list[tuple[str, ...]]:
        return [] if namespace else [(one,) for one in self._metastore.databases()]

    def _database(self, name: str) -> Database:
        try:
            return self._metastore.database(name)
        except NoSuchObjectError as error:
            raise NoSuchNamespaceError(f"the Metastore has no database {name}") from error

    def load_namespace_properties(self, namespace: Any) -> dict[str, str]:
        database = self._database(self.identifier_to_database(namespace, NoSuchNamespaceError))
        others = {LOCATION: database.location, _COMMENT: database.description}
        return {
            **(database.parameters or {}),
            **{key: one for key, one in others.items() if one},
        }

    def _get_default_warehouse_location(self, database_name: str, table_name: str) -> str:
        return self._get_hive_style_warehouse_location(database_name, table_name)

    # ------------------------------------------ what pyiceberg's catalogs have, and no job asks for

    def list_views(self, namespace: Any) -> list[tuple[str, ...]]:
        return []

    def view_exists(self, identifier: Any) -> bool:
        return False

    def _refuse(self, *arguments: Any, **named: Any) -> NoReturn:
        raise ProgramError(
            f"the Iceberg catalog {self.name!r} has no views, and cannot change a database",
            hint="Spark and Hive can do that in the same Metastore",
        )

    create_view = load_view = register_view = drop_view = update_namespace_properties = _refuse


def _answer(table: Table) -> CommitTableResponse:
    location = {"metadata-location": table.metadata_location}
    return CommitTableResponse(metadata=table.metadata, **location)


def _is_iceberg(table: HiveTable) -> bool:
    parameters = table.parameters or {}
    return parameters.get(_TYPE, "").upper() == "ICEBERG" and _METADATA in parameters


def _describe(known: HiveTable, table: Table, former: Table | None) -> None:
    """Let the Metastore say of a table what its metadata say; what others have put there stays."""
    before = {} if former is None else former.properties
    parameters = {key: one for key, one in (known.parameters or {}).items() if key not in before}
    parameters |= {
        key: one for key, one in table.properties.items() if not key.startswith(PROGRESS)
    }
    parameters |= {"EXTERNAL": "TRUE", _TYPE: "ICEBERG", _METADATA: table.metadata_location}
    if former is not None:
        parameters[_FORMER] = former.metadata_location
    storage = known.storage or Storage(None, None, None, None, False, -1, None, [], [], {})
    if former is None or _HANDLER in parameters:
        parameters[_HANDLER] = f"{_CLASSES}StorageHandler"
        storage.input_format = f"{_CLASSES}InputFormat"
        storage.output_format = f"{_CLASSES}OutputFormat"
        storage.serde = SerDe("", f"{_CLASSES}SerDe", {})
    storage.columns, storage.location = _columns(table.schema()), table.location()
    known.storage, known.parameters = storage, parameters


def _columns(schema: Schema) -> list[Column]:
    """A table's columns as Hive has them; where it lacks a type, as texts."""
    columns = []
    for field in row_fields(schema_to_pyarrow(schema)):
        try:
            name = hive_type(field.data_type, field.name)
        except SqlError:
            name = "string"
        columns.append(Column(field.name.lower(), name, ""))
    return columns
