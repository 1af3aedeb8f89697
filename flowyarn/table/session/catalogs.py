"""The catalogs of a session, and the resolution of table names in them."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from flowyarn.errors import SqlError
from flowyarn.system.read_only import is_process_read_only, require_declaration
from flowyarn.system.text import nearest
from flowyarn.table import connectors
from flowyarn.table.binder.tables import table_relation
from flowyarn.table.catalog_backend import CatalogBackend, WritableCatalogBackend, open_catalog
from flowyarn.table.catalog_overlay import open_read_only
from flowyarn.table.catalog_store import CatalogStore
from flowyarn.table.plan.relations import Relation
from flowyarn.table.sql.nodes import TableName
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor

DEFAULT_CATALOG: Final = "default_catalog"
DEFAULT_DATABASE: Final = "default_database"

#: A full name: catalog, database, table.
Path = tuple[str, str, str]


@dataclass(frozen=True)
class View:
    """A query with a name.

    Attributes:
        relation: what it meant when it was created.
        text: the query as it was written; "" for one of the Table API.
        bind: says what it means now; None for one of the Table API, which means its own tables.
    """

    relation: Relation
    text: str = ""
    bind: Callable[[], Relation] | None = None


@dataclass
class Catalogs:
    """All names that a session knows.

    Attributes:
        current: the catalog and database in which names without these are looked up.
        databases: those of each catalog that was used, the default one first.
        entries: what the session itself has named.
        outside: catalogs whose tables another system has.
        store: knows catalogs of earlier sessions.
        zone: the session's time zone.
    """

    current: tuple[str, str] = (DEFAULT_CATALOG, DEFAULT_DATABASE)
    databases: dict[str, list[str]] = field(
        default_factory=lambda: {DEFAULT_CATALOG: [DEFAULT_DATABASE]}
    )
    entries: dict[Path, TableDescriptor | View] = field(default_factory=dict)
    functions: dict[str, Any] = field(default_factory=dict)
    outside: dict[str, CatalogBackend] = field(default_factory=dict)
    store: CatalogStore = field(default_factory=CatalogStore)
    zone: datetime.tzinfo = datetime.UTC
    #: Tables that queries have read. Queries of one job share the source of a table.
    _read: dict[tuple[Path, tuple[tuple[str, str], ...]], tuple[TableDescriptor, Relation]] = field(
        default_factory=dict
    )
    #: View -> its relation, until some name changes. None while the view is being bound, which
    #: detects a view that contains itself.
    _views: dict[Path, Relation | None] = field(default_factory=dict)
    _batch: bool = False

    # --------------------------------------------------------------------------------- catalogs

    def catalog_names(self) -> list[str]:
        """The names of all catalogs."""
        return sorted({*self.databases, *self.store.names()})

    def databases_of(self, catalog: str) -> list[str]:
        """The databases of a catalog, the default one first.

        Raises:
            SqlError: there is no such catalog.
        """
        if catalog not in self.databases:
            options = self.store.find(catalog)
            if options is None:
                raise SqlError(
                    f"there is no catalog {catalog!r}", hint=nearest(catalog, self.catalog_names())
                )
            self._open(catalog, options)
        elif catalog in self.outside:  # others make some, too
            self.databases[catalog][:] = self._external(catalog).databases()
        return self.databases[catalog]

    def _external(self, catalog: str) -> CatalogBackend:
        """Return an external catalog. EXPLAIN may use one that was opened before it."""
        require_declaration(self.outside[catalog], "catalog", catalog)
        return self.outside[catalog]

    def has_database(self, catalog: str, database: str) -> bool:
        """Whether a catalog has a database; see `databases_of`."""
        known = self.databases.get(catalog, ())
        return database in known or database in self.databases_of(catalog)

    def create(self, catalog: str, options: Mapping[str, str]) -> None:
        """Make a catalog, which the store keeps.

        Raises:
            SqlError: there is one of that name, or there are none with such options.
        """
        if catalog in self.catalog_names():
            raise SqlError(f"there is a catalog {catalog!r} already")
        self.store.check_name(catalog)
        self._open(catalog, options)
        self.store.keep(catalog, options)

    def _open(self, catalog: str, options: Mapping[str, str]) -> None:
        if options.get("type") == "delta-catalog":
            options = _behind_delta(options)
        if options.get("type") == "generic_in_memory":
            self.databases[catalog] = [options.get("default-database", "default")]
            return
        outside = (open_read_only if is_process_read_only() else open_catalog)(catalog, options)
        self.databases[catalog] = outside.databases()
        self.outside[catalog] = outside

    def drop(self, catalog: str) -> bool:
        """Forget a catalog; whether there was one.

        Raises:
            SqlError: names are looked up in it.
        """
        if catalog not in self.catalog_names():
            return False
        if catalog == self.current[0]:
            raise SqlError(f"the catalog {catalog!r} is in use", hint="USE CATALOG another_one")
        self.store.forget(catalog)
        self.databases.pop(catalog, None)
        self.outside.pop(catalog, None)
        return True

    def owner(self, catalog: str) -> WritableCatalogBackend | None:
        """Whoever makes the tables of a catalog; None: the session itself.

        Raises:
            SqlError: nobody can from here.
        """
        if catalog not in self.databases:
            self.databases_of(catalog)
        outside = self.outside.get(catalog)
        if outside is None or isinstance(outside, WritableCatalogBackend):
            return outside
        raise SqlError(
            f"the catalog {catalog!r} shows what a server has, and can only be read",
            hint="CREATE TEMPORARY TABLE and CREATE TEMPORARY VIEW are for this session",
        )

    # -------------------------------------------------------------------------------- functions

    def function(self, name: str) -> Any:
        """The user's function of that name, whatever the case; None if there is none."""
        return self.functions.get(name.rpartition(".")[2].lower())

    def function_names(self) -> list[str]:
        """The names of the user's functions."""
        return sorted(self.functions)

    # ----------------------------------------------------------------------------------- names

    def path(self, names: Sequence[str]) -> Path:
        """The full name of what may be said in short."""
        catalog, database = self.current
        if len(names) == 1:
            return catalog, database, names[0]
        if len(names) == 2:
            return catalog, names[0], names[1]
        if len(names) == 3:
            return names[0], names[1], names[2]
        raise SqlError(f"{'.'.join(names)!r} is no name: it is catalog.database.name at most")

    def find(self, names: Sequence[str], text: SqlText, position: int = -1) -> Any:
        """The table or view of a name.

        Raises:
            SqlError: there is none.
        """
        found = self.entry(self.path(names))
        if found is None:
            catalog, database, _ = self.path(names)
            known = (
                self.names(place=(catalog, database))
                if self.has_database(catalog, database)
                else []
            )
            hint = nearest(names[-1], known) or f"there are {', '.join(known) or 'none yet'}"
            raise text.error(f"there is no table {'.'.join(names)!r}", position, hint)
        return found

    def entry(self, path: Path) -> TableDescriptor | View | None:
        """The table or view of a full name; None if there is none."""
        catalog, database, name = path
        found = self.entries.get(path)
        if found is None and self.has_database(catalog, database) and catalog in self.outside:
            return self._external(catalog).table(database, name)
        return found

    def names(self, kind: type | None = None, place: tuple[str, str] | None = None) -> list[str]:
        """The tables and views of the current database or another one; or one of these kinds."""
        catalog, database = place or self.current
        found = {
            name
            for (*around, name), entry in self.entries.items()
            if around == [catalog, database] and (kind is None or isinstance(entry, kind))
        }
        if kind is not View and catalog in self.outside:
            found.update(self._external(catalog).tables(database))
        return sorted(found)

    def put(self, names: Sequence[str], entry: TableDescriptor | View, *, replaces: bool) -> None:
        """Give something a name.

        Raises:
            SqlError: there is something of that name, or no such database.
        """
        path = self.path(names)
        catalog, database, name = path
        if not self.has_database(catalog, database):
            raise SqlError(f"there is no database {catalog}.{database}")
        if path in self.entries and not replaces:
            raise SqlError(
                f"there is a table or view {name!r} already",
                hint=f"DROP it first, or write IF NOT EXISTS: {'.'.join(path)}",
            )
        self.forget(path)
        self.entries[path] = entry

    def forget(self, path: Path) -> None:
        """There is nothing of that name any more."""
        self.entries.pop(path, None)
        self._read = {key: one for key, one in self._read.items() if key[0] != path}
        self._views = {}

    # ---------------------------------------------------------------------------------- queries

    def relation(self, node: TableName, text: SqlText) -> Relation:
        """What a table or view in a query is."""
        entry = self.find(node.path, text, node.position)
        if isinstance(entry, View):
            if node.options:
                raise text.error("a view has no options", node.position)
            return self._meaning(self.path(node.path), entry)
        assert isinstance(entry, TableDescriptor)
        key = (self.path(node.path), node.options)
        if node.options:
            entry = connectors.hinted(entry, dict(node.options))
        if key not in self._read or self._read[key][0] != entry:
            self._read[key] = entry, table_relation(node.path[-1], entry, self, text)
        return self._read[key][1]

    def settled(self, zone: datetime.tzinfo, batch: bool) -> None:
        """Hear of the session's settings on which the meaning of queries depends."""
        if (zone, batch) != (self.zone, self._batch):
            self.zone, self._batch, self._views = zone, batch, {}

    def _meaning(self, path: Path, view: View) -> Relation:
        """A view's query over the tables that there are now."""
        if view.bind is None:
            return view.relation
        if path not in self._views:
            self._views[path] = None
            current, self.current = self.current, path[:2]
            try:
                self._views[path] = view.bind()
            finally:
                self.current = current
                if self._views.get(path) is None:
                    self._views.pop(path, None)
        found = self._views[path]
        if found is None:
            raise SqlError(f"the view {path[-1]!r} is made of itself")
        return found


def _behind_delta(options: Mapping[str, str]) -> Mapping[str, str]:
    """The catalog that keeps the tables of a `delta-catalog`, which Flink needs for Delta tables.

    Raises:
        SqlError: there is no such.
    """
    types = {"in-memory": "generic_in_memory", "hive": "hive"}
    given = dict(options)
    wanted = given.pop("catalog-type", "in-memory")
    if wanted not in types:
        raise SqlError(f"the catalog-type of a delta-catalog is in-memory or hive, not {wanted!r}")
    return {**given, "type": types[wanted]}
