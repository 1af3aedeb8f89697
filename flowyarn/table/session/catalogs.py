"""The catalogs of a session, and the resolution of table names in them."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from flowyarn.errors import FlowyarnError, SqlError
from flowyarn.system.read_only import is_process_read_only, require_declaration
from flowyarn.system.text import nearest
from flowyarn.table import connectors
from flowyarn.table.alternatives import reject_glue_catalog
from flowyarn.table.binder.tables import table_relation
from flowyarn.table.catalog_backend import CatalogBackend, WritableCatalogBackend, open_catalog
from flowyarn.table.catalog_overlay import open_read_only
from flowyarn.table.catalog_store import CatalogStore
from flowyarn.table.model_descriptor import ModelDescriptor
from flowyarn.table.plan.relations import Relation
from flowyarn.table.plan.settings import AsyncOptions, Settings
from flowyarn.table.session.modules import Modules
from flowyarn.table.sql.nodes import TableName
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.table_descriptor import TableDescriptor

DEFAULT_CATALOG: Final = "default_catalog"
DEFAULT_DATABASE: Final = "default_database"

#: A fully qualified name: catalog, database, table.
Path = tuple[str, str, str]


@dataclass(frozen=True)
class View:
    """A named query.

    Attributes:
        relation: The query as resolved when the view was created.
        text: The original SQL text, or "" for a Table API view.
        bind: Resolves the query against the current tables. None for a Table API view, which keeps
            referring to its original tables.
    """

    relation: Relation
    text: str = ""
    bind: Callable[[], Relation] | None = None


@dataclass
class Catalogs:
    """The catalogs, databases, tables, views, models and functions of a session.

    Attributes:
        current: The catalog and database in which unqualified names are resolved.
        databases: The databases of each catalog used so far, with the default database first.
        entries: The tables and views registered in the session itself.
        models: The models, which only the session stores. Change them with `changed_models`.
        async_predict: The defaults of an asynchronous ML_PREDICT.
        outside: The external catalogs, whose tables are managed by another system.
        modules: The function modules. Change them with `changed_modules`.
        store: The store that persists catalogs across sessions.
        zone: The session time zone.
        deduplicates: Whether queries remove duplicate change events from changelog sources.
    """

    current: tuple[str, str] = (DEFAULT_CATALOG, DEFAULT_DATABASE)
    databases: dict[str, list[str]] = field(
        default_factory=lambda: {DEFAULT_CATALOG: [DEFAULT_DATABASE]}
    )
    entries: dict[Path, TableDescriptor | View] = field(default_factory=dict)
    functions: dict[str, Any] = field(default_factory=dict)
    models: dict[Path, ModelDescriptor] = field(default_factory=dict)
    async_predict: AsyncOptions = Settings.async_predict
    outside: dict[str, CatalogBackend] = field(default_factory=dict)
    modules: Modules = field(default_factory=Modules)
    store: CatalogStore = field(default_factory=CatalogStore)
    zone: datetime.tzinfo = datetime.UTC
    deduplicates: bool = False
    #: Tables that queries have read. Queries of one job share the source of a table.
    _read: dict[tuple[Path, tuple[tuple[str, str], ...]], tuple[TableDescriptor, Relation]] = field(
        default_factory=dict
    )
    #: Cache of bound views, cleared when a table or view in `entries`, the time zone or `_planning`
    #: changes. The value is None while a view is being bound, which detects circular
    #: definitions.
    _views: dict[Path, Relation | None] = field(default_factory=dict)
    #: Whether the views were bound for batch mode, and the optimizer rules that were off.
    _planning: tuple[bool, frozenset[str]] = False, frozenset()

    # --------------------------------------------------------------------------------- catalogs

    def catalog_names(self) -> list[str]:
        """Return the sorted names of all catalogs."""
        return sorted({*self.databases, *self.store.names()})

    def databases_of(self, catalog: str) -> list[str]:
        """Return the databases of a catalog, with the default database first.

        Raises:
            SqlError: If the catalog does not exist.
        """
        if catalog not in self.databases:
            options = self.store.find(catalog)
            if options is None:
                raise SqlError(
                    f"catalog {catalog!r} does not exist",
                    hint=nearest(catalog, self.catalog_names()),
                )
            self._open(catalog, options)
        elif catalog in self.outside:  # other clients can create databases too
            self.databases[catalog][:] = self._external(catalog).databases()
        return self.databases[catalog]

    def _external(self, catalog: str) -> CatalogBackend:
        """Return the backend of an open external catalog, if read-only mode allows its use.

        The check is repeated on each access because EXPLAIN, which runs in read-only mode, may use
        a catalog that was opened outside that mode.
        """
        require_declaration(self.outside[catalog], "catalog", catalog)
        return self.outside[catalog]

    def has_database(self, catalog: str, database: str, *, refreshes: bool = False) -> bool:
        """Return whether a catalog contains a database. See `databases_of` for errors.

        Args:
            refreshes: Whether to ask an external catalog even if it has listed the database before.
        """
        if catalog not in self.databases:
            self.databases_of(catalog)
        if not refreshes and database in self.databases[catalog]:
            return True
        if catalog in self.outside:
            backend = self._external(catalog)
            if isinstance(backend, WritableCatalogBackend):
                return backend.has_database(database)
        return database in self.databases_of(catalog)

    def create(self, catalog: str, options: Mapping[str, str]) -> None:
        """Create a catalog and save it in the catalog store.

        Raises:
            SqlError: If the catalog already exists or the options are invalid.
            ConfigurationError: If the catalog store cannot save a catalog with this name.
        """
        if catalog in self.catalog_names():
            raise SqlError(f"catalog {catalog!r} already exists")
        self.store.check_name(catalog)
        self._open(catalog, options)
        try:
            self.store.save(catalog, options)
        except FlowyarnError:
            self._close(catalog)
            raise

    def _open(self, catalog: str, options: Mapping[str, str]) -> None:
        if options.get("type") == "delta-catalog":
            options = _delta_backend_options(options)
        if options.get("type") == "generic_in_memory":
            self.databases[catalog] = [options.get("default-database", "default")]
            return
        backend = (open_read_only if is_process_read_only() else open_catalog)(catalog, options)
        self.databases[catalog] = backend.databases()
        self.outside[catalog] = backend

    def _close(self, catalog: str) -> None:
        self.databases.pop(catalog, None)
        self.outside.pop(catalog, None)

    def drop(self, catalog: str) -> bool:
        """Drop a catalog and return whether it existed.

        Raises:
            SqlError: If it is the current catalog.
        """
        if catalog not in self.catalog_names():
            return False
        if catalog == self.current[0]:
            raise SqlError(f"the catalog {catalog!r} is in use", hint="USE CATALOG another_one")
        self.store.remove(catalog)
        self._close(catalog)
        return True

    def owner(self, catalog: str) -> WritableCatalogBackend | None:
        """Return the backend that manages a catalog's tables, or None if the session does.

        Raises:
            SqlError: If the catalog is read-only.
        """
        if catalog not in self.databases:
            self.databases_of(catalog)
        backend = self.outside.get(catalog)
        if backend is None or isinstance(backend, WritableCatalogBackend):
            return backend
        raise SqlError(
            f"catalog {catalog!r} reflects an external server and is read-only",
            hint="use CREATE TEMPORARY TABLE or CREATE TEMPORARY VIEW for objects in this session",
        )

    # -------------------------------------------------------------------------------- functions

    def function(self, name: str, is_hive: bool = False) -> Any:
        """Return the user-defined function with this case-insensitive name, or None.

        Args:
            is_hive: Whether the call is in the Hive dialect, which already ensures Hive's results.

        Raises:
            SqlError: If the name is that of a built-in function that a loaded module replaces.
        """
        function = self.functions.get(name.rpartition(".")[2].lower())
        if function is None and not is_hive:
            self.modules.check_call(name)
        return function

    def changed_modules(self) -> Modules:
        """Return the modules for modification, and invalidate the bound views and tables."""
        self._read, self._views = {}, {}
        return self.modules

    def function_names(self) -> list[str]:
        """Return the sorted names of the user-defined functions."""
        return sorted(self.functions)

    # ----------------------------------------------------------------------------------- models

    def model(self, names: Sequence[str], text: SqlText, position: int = -1) -> ModelDescriptor:
        """Return the model with a name, or raise `SqlError` if it does not exist."""
        path = self.path(names)
        if path not in self.models:
            hint = nearest(path[2], self.model_names(path[:2])) or "SHOW MODELS lists the models"
            raise text.error(f"model {'.'.join(names)!r} does not exist", position, hint)
        return self.models[path]

    def model_names(self, place: tuple[str, str] | None = None) -> list[str]:
        """Return the sorted names of the models in a database, by default the current database."""
        return sorted([path[2] for path in self.models if path[:2] == (place or self.current)])

    def changed_models(self) -> dict[Path, ModelDescriptor]:
        """Return the models for modification, and invalidate the bound views."""
        self._views = {}
        return self.models

    def drop_model(self, names: Sequence[str]) -> bool:
        """Drop a model and return whether it existed."""
        return self.changed_models().pop(self.path(names), None) is not None

    # ----------------------------------------------------------------------------------- names

    def path(self, names: Sequence[str]) -> Path:
        """Return the fully qualified form of a name, using the current catalog and database."""
        catalog, database = self.current
        if len(names) == 1:
            return catalog, database, names[0]
        if len(names) == 2:
            return catalog, names[0], names[1]
        if len(names) == 3:
            return names[0], names[1], names[2]
        raise SqlError(f"invalid name {'.'.join(names)!r}: expected at most catalog.database.name")

    def find(self, names: Sequence[str], text: SqlText, position: int = -1) -> Any:
        """Return the table or view with a name.

        Raises:
            SqlError: If it does not exist.
        """
        entry = self.entry(self.path(names))
        if entry is None:
            catalog, database, _ = self.path(names)
            available = (
                self.names(place=(catalog, database))
                if self.has_database(catalog, database)
                else []
            )
            hint = (
                nearest(names[-1], available)
                or f"available tables: {', '.join(available) or 'none yet'}"
            )
            raise text.error(f"table {'.'.join(names)!r} does not exist", position, hint)
        return entry

    def entry(self, path: Path) -> TableDescriptor | View | None:
        """Return the table or view with a fully qualified name, or None if it does not exist."""
        catalog, database, name = path
        entry = self.entries.get(path)
        if entry is None and self.has_database(catalog, database) and catalog in self.outside:
            return self._external(catalog).table(database, name)
        return entry

    def names(self, kind: type | None = None, place: tuple[str, str] | None = None) -> list[str]:
        """Return the sorted names of the tables and views in a database.

        Args:
            kind: Restricts the result to tables or to views. None includes both.
            place: The catalog and database. Defaults to the current database.
        """
        catalog, database = place or self.current
        names = {
            name
            for (*namespace, name), entry in self.entries.items()
            if namespace == [catalog, database] and (kind is None or isinstance(entry, kind))
        }
        if kind is not View and catalog in self.outside:
            names.update(self._external(catalog).tables(database))
        return sorted(names)

    def put(self, names: Sequence[str], entry: TableDescriptor | View, *, replaces: bool) -> None:
        """Register a table or view.

        Raises:
            SqlError: If the database does not exist, or the name is in use and `replaces` is false.
        """
        path = self.path(names)
        catalog, database, name = path
        if not self.has_database(catalog, database):
            raise SqlError(f"database {catalog}.{database} does not exist")
        if path in self.entries and not replaces:
            raise SqlError(
                f"table or view {name!r} already exists",
                hint=f"DROP it first, or use IF NOT EXISTS: {'.'.join(path)}",
            )
        self.discard(path)
        self.entries[path] = entry

    def discard(self, path: Path) -> None:
        """Remove a table or view and invalidate the cached relations."""
        self.entries.pop(path, None)
        self._read = {key: cached for key, cached in self._read.items() if key[0] != path}
        self._views = {}

    # ---------------------------------------------------------------------------------- queries

    def relation(self, node: TableName, text: SqlText) -> Relation:
        """Return the relation for a table or view that a query references."""
        return self.relation_of(self.find(node.path, text, node.position), node, text)

    def relation_of(
        self, entry: TableDescriptor | View, node: TableName, text: SqlText
    ) -> Relation:
        """Return the relation for the entry that `find` has returned for a name."""
        if isinstance(entry, View):
            if node.options:
                raise text.error("a view does not accept options", node.position)
            return self._bind_view(self.path(node.path), entry)
        key = (self.path(node.path), node.options)
        if node.options:
            entry = connectors.hinted(entry, dict(node.options))
        if key not in self._read or self._read[key][0] != entry:
            name = self.qualified_name(node.path)
            source = SqlText(text.text)  # computed columns are always in the default dialect
            relation = table_relation(node.path[-1], entry, self, source, name, self.deduplicates)
            self._read[key] = entry, relation
        return self._read[key][1]

    def qualified_name(self, path: Sequence[str]) -> str:
        """Return a table's or model's full name, without the default catalog and database."""
        return ".".join(self.path(path)).removeprefix("default_catalog.default_database.")

    def apply_settings(self, zone: datetime.tzinfo, settings: Settings, deduplicates: bool) -> None:
        """Update the session settings that affect how queries are bound."""
        planning = settings.batch, settings.disabled_rules
        if (zone, planning) != (self.zone, self._planning):
            self.zone, self._planning, self._views = zone, planning, {}
        if settings.async_predict != self.async_predict:
            self.async_predict, self._views = settings.async_predict, {}
        if deduplicates != self.deduplicates:
            self.deduplicates, self._read, self._views = deduplicates, {}, {}

    def _bind_view(self, path: Path, view: View) -> Relation:
        """Return a view's query, bound against the current tables."""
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
        relation = self._views[path]
        if relation is None:
            raise SqlError(f"view {path[-1]!r} references itself")
        return relation


def _delta_backend_options(options: Mapping[str, str]) -> Mapping[str, str]:
    """Return the options of the catalog that backs a `delta-catalog`.

    Flink requires a `delta-catalog` for Delta tables.

    Raises:
        SqlError: If the `catalog-type` is not supported.
    """
    reject_glue_catalog(options)
    types = {"in-memory": "generic_in_memory", "hive": "hive"}
    backend_options = dict(options)
    catalog_type = backend_options.pop("catalog-type", "in-memory")
    if catalog_type not in types:
        raise SqlError(
            f"catalog-type of a delta-catalog must be in-memory or hive, got {catalog_type!r}"
        )
    return {**backend_options, "type": types[catalog_type]}


@contextmanager
def racing_creation(if_not_exists: bool, exists: Callable[[], bool]) -> Iterator[None]:
    """Suppress a creation's error if `if_not_exists` is set and the object now exists.

    External systems report a concurrent creation in many ways, so this function calls `exists`
    instead of inspecting the error.
    """
    try:
        yield
    except FlowyarnError:
        if not (if_not_exists and exists()):
            raise
