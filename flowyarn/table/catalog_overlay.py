"""The in-memory overlay that receives catalog changes in read-only mode."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from flowyarn.errors import SqlError
from flowyarn.system.read_only import EVERYTHING, is_allowed
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.text import printable
from flowyarn.table.catalog_backend import CatalogBackend, WritableCatalogBackend, open_catalog
from flowyarn.table.sql.hive.nodes import READING_ACTIONS, HiveStatement
from flowyarn.table.table_descriptor import PendingChange, TableDescriptor

#: The open catalogs by name and options, so that all sessions of a program see the same changes.
_catalogs: dict[tuple[str, frozenset[tuple[str, str]]], CatalogBackend] = {}


def open_read_only(name: str, options: Mapping[str, str]) -> CatalogBackend:
    """Open an external catalog for read-only mode, in which DDL is applied only in memory.

    Raises:
        SqlError: If the type or an option is invalid.
        ReadOnlyError: If the catalog neither declares `side_effect_free` nor is exempted with
            `--allow`.
    """
    key = name, frozenset(options.items())
    if key not in _catalogs:
        catalog = open_catalog(name, options)
        if isinstance(catalog, WritableCatalogBackend):
            _catalogs[key] = CatalogOverlay(name, catalog)
        else:
            _catalogs[key] = _CatalogView(catalog)
    return _catalogs[key]


class _CatalogView:
    """A wrapper that lets a catalog without DDL support connect in read-only mode.

    Read-only mode allows network connections in code that this module calls.
    """

    side_effect_free = True

    def __init__(self, catalog: CatalogBackend) -> None:
        self._catalog = catalog

    def databases(self) -> list[str]:
        return self._catalog.databases()

    def tables(self, database: str) -> list[str]:
        return self._catalog.tables(database)

    def table(self, database: str, name: str) -> TableDescriptor | None:
        return self._catalog.table(database, name)


class CatalogOverlay(WritableCatalogBackend):
    """A catalog wrapper that applies DDL in memory and leaves the real catalog unchanged."""

    side_effect_free = True

    def __init__(self, name: str, catalog: WritableCatalogBackend) -> None:
        self.connector = catalog.connector
        self._name = name
        self._catalog = catalog
        #: Created and altered tables, by stored name. None marks a dropped table.
        self._tables: dict[tuple[str, str], TableDescriptor | None] = {}
        #: Created (True) and dropped (False) databases. Tables that the real catalog has in these
        #: databases are hidden.
        self._databases: dict[str, bool] = {}

    def stored_name(self, name: str) -> str:
        return self._catalog.stored_name(name)

    def _key(self, database: str, name: str) -> tuple[str, str]:
        return self.stored_name(database), self.stored_name(name)

    def databases(self) -> list[str]:
        names = dict.fromkeys(self._catalog.databases(), True) | self._databases
        return [name for name, exists in names.items() if exists]

    def has_database(self, name: str) -> bool:
        exists = self._databases.get(self.stored_name(name))
        return self._catalog.has_database(name) if exists is None else exists

    def tables(self, database: str) -> list[str]:
        database = self.stored_name(database)
        names = [] if database in self._databases else self._catalog.tables(database)
        changes = {name: table for (db, name), table in self._tables.items() if db == database}
        unchanged = [name for name in names if name not in changes]
        return sorted([*unchanged, *[name for name, table in changes.items() if table is not None]])

    def table(self, database: str, name: str) -> TableDescriptor | None:
        key = self._key(database, name)
        if key in self._tables or key[0] in self._databases:
            return self._tables.get(key)
        return self._catalog.table(database, name)

    def create(self, database: str, name: str, table: TableDescriptor) -> None:
        self._check_free(database, name)
        if table.connector == self.connector:
            table = replace(table, pending=PendingChange.CREATE)
        self._tables[self._key(database, name)] = table
        self._report("CREATE TABLE", database, name)

    def alter(self, database: str, name: str, table: TableDescriptor) -> None:
        previous = self.table(database, name)
        assert previous is not None, "the statement has looked the table up"
        has_new_columns = table.schema.physical_fields != previous.schema.physical_fields
        if table.connector == self.connector and has_new_columns:
            table = replace(table, pending=table.pending or PendingChange.ALTER)
        self._tables[self._key(database, name)] = table
        self._report("ALTER TABLE", database, name)

    def rename(self, database: str, name: str, new_database: str, new_name: str) -> None:
        self._check_free(new_database, new_name)
        self._tables[self._key(new_database, new_name)] = self.table(database, name)
        self._tables[self._key(database, name)] = None
        self._report("ALTER TABLE", database, name)

    def drop(self, database: str, name: str) -> None:
        self._tables[self._key(database, name)] = None
        self._report("DROP TABLE", database, name)

    def create_database(self, name: str, options: Mapping[str, str]) -> None:
        self._databases[self.stored_name(name)] = True
        self._report("CREATE DATABASE", name)

    def drop_database(self, name: str, cascade: bool) -> None:
        name = self.stored_name(name)
        if not cascade and (tables := self.tables(name)):
            raise SqlError(
                f"database {name!r} is not empty: it contains {', '.join(tables[:3])}",
                hint="use DROP DATABASE ... CASCADE to drop its tables too",
            )
        self._tables = {key: table for key, table in self._tables.items() if key[0] != name}
        self._databases[name] = False
        self._report("DROP DATABASE", name)

    def execute_hive(self, statement: HiveStatement) -> Sequence[Sequence[str | None]]:
        action, path = statement.action, statement.path
        if action in READING_ACTIONS:
            exists = self._catalog.has_database(path[0]) and (
                statement.is_on_database or self._catalog.table(*path) is not None
            )
            return self._catalog.execute_hive(statement) if exists else []
        if action == "CREATE DATABASE":
            self.create_database(path[0], {})
        elif action == "CREATE TABLE":
            template = self.table(*statement.other_path) if statement.other_path else None
            self.create(path[0], path[1], self._catalog.preview_hive(statement, template))
        elif action == "DROP TABLE":
            self.drop(*path)
        elif action == "RENAME TO":
            self.rename(*path, *statement.other_path)
        elif statement.is_on_database or statement.partitions:
            self._report(action if statement.is_on_database else "ALTER TABLE", *path)
        else:
            self.alter(path[0], path[1], self._catalog.preview_hive(statement, self.table(*path)))
        return []

    def _check_free(self, database: str, name: str) -> None:
        if not self.has_database(database):
            raise SqlError(f"database {self._name}.{database} does not exist")
        if self.stored_name(name) in self.tables(database):
            raise SqlError(
                f"table {self._name}.{database}.{name} already exists",
                hint="drop it first, or use CREATE TABLE IF NOT EXISTS",
            )

    def _report(self, statement: str, *names: str) -> None:
        # `flow apply` allows everything while it compares jobs. Omit the note then, because the DDL
        # of the changed jobs is executed afterwards.
        if not is_allowed(EVERYTHING):
            path = ".".join([self._name, *names])
            print_to_stderr(printable(f"note: not executed in read-only mode: {statement} {path}"))
