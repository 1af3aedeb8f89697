"""Execution of SQL statements in a session."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import singledispatchmethod
from typing import TYPE_CHECKING, Any

from flowyarn.common.types import Row
from flowyarn.config.check import check, find, hide_secrets, without_secrets
from flowyarn.config.options import JARS
from flowyarn.datastream.stream_execution_environment import ignored_option_reason
from flowyarn.errors import ConfigurationError, ProgramError, ReadOnlyError, SqlError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.system.read_only import read_only_scope
from flowyarn.table.alternatives import alternative_to
from flowyarn.table.binder.builder import project
from flowyarn.table.catalog_backend import WritableCatalogBackend
from flowyarn.table.connector_options import all_options, check_options, warn_no_effect
from flowyarn.table.connectors import compact
from flowyarn.table.connectors.old_csv_options import translate_old_csv_options
from flowyarn.table.explain_detail import ExplainDetail
from flowyarn.table.functions.analytic import function_names
from flowyarn.table.functions.string_patterns import like
from flowyarn.table.functions.type_rules import with_nullability
from flowyarn.table.model_descriptor import ModelDescriptor
from flowyarn.table.plan.relations import Relation
from flowyarn.table.schema import Schema
from flowyarn.table.session.alter_table import altered
from flowyarn.table.session.catalogs import View, racing_creation
from flowyarn.table.session.create_as import columns_with_query
from flowyarn.table.session.create_like import merged
from flowyarn.table.session.describe_function import describe_function
from flowyarn.table.session.hive_statements import hive_pattern, run_hive_statement
from flowyarn.table.session.insert_binder import InsertBinder
from flowyarn.table.session.models import alter_model, create_model, describe_model
from flowyarn.table.session.modules import CORE, HIVE
from flowyarn.table.session.show_create import definition, expression_text, model_definition
from flowyarn.table.session.sink_planning import Insertion
from flowyarn.table.sql.hive.nodes import HiveStatement
from flowyarn.table.sql.nesting import nesting_checked
from flowyarn.table.sql.nodes import (
    AlterModel,
    AlterTable,
    AnalyzeTable,
    CreateFunction,
    CreateModel,
    CreateNamespace,
    CreateTable,
    CreateView,
    Describe,
    DescribeFunction,
    DescribeModel,
    Drop,
    Explain,
    Insert,
    Jar,
    ModuleStatement,
    Node,
    Query,
    Rename,
    Reset,
    RewriteDataFiles,
    SetOption,
    Show,
    StatementSet,
    StopJob,
    TableName,
    Use,
)
from flowyarn.table.sql.redaction import displayed_statement
from flowyarn.table.sql.statements import parse_path
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.sql.unparse import quoted
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.table_result import TableResult

if TYPE_CHECKING:
    from flowyarn.table.table_environment import TableEnvironment


def _text(text: str) -> TableResult:
    """Return a result that consists of a single string."""
    return TableResult([RowField("result", DataTypes.STRING(False))], [Row(text)], is_text=True)


def _condition(node: Show, text: SqlText) -> Callable[[str], bool]:
    """Return a predicate that matches names against the pattern of a SHOW statement."""
    if node.pattern is None:
        return lambda name: True
    if text.is_hive and node.subject in ("DATABASES", "TABLES"):
        return hive_pattern(node.pattern)
    pattern = node.pattern.lower() if node.any_case else node.pattern
    return lambda name: like(name.lower() if node.any_case else name, pattern) != node.negated


def _current_key(key: str) -> str:
    """Return the key that replaces a deprecated option key, or else `key` itself."""
    option = find(key)
    return key if option is None or "<" in option.key else option.key


class StatementExecutor:
    """Executes statements.

    Args:
        shows_secrets: Whether SHOW CREATE TABLE includes passwords. SET never lists them.
    """

    def __init__(self, environment: TableEnvironment, *, shows_secrets: bool = True) -> None:
        self._shows_secrets = shows_secrets
        self._environment = environment
        self._session = environment._session
        self._catalogs = self._session.catalogs
        self._text = SqlText("")

    def execute(self, statement: str) -> TableResult:
        """Parse and execute one statement.

        Raises:
            SqlError: If the statement is invalid.
        """
        return self.run(*self._session.dialect.statement(statement))

    @nesting_checked()
    def run(self, node: Node, text: SqlText) -> TableResult:
        """Execute a parsed statement."""
        self._text = text
        return self._run(node)

    def explain(self, statement: str, details: Sequence[ExplainDetail] = ()) -> str:
        """Return the execution plan of a query or INSERT statement."""
        node, self._text = self._session.dialect.statement(statement)
        return self._explained(node.statement if isinstance(node, Explain) else node, details)

    def parse_script(self, text: str) -> list[tuple[Node, SqlText]]:
        """Parse a whole script, so that a typo near its end is found before any job starts.

        Raises:
            FlowyarnError: If a statement cannot be parsed. An earlier statement, such as a SET of
                an unknown dialect, can be the reason, so the error of an earlier statement takes
                precedence. The session may have changed, but no external system has.
        """
        statements: list[tuple[Node, SqlText]] = []
        try:
            for statement in self._session.dialect.statements(text, is_script=True):
                statements.append(statement)
        except SqlError:
            with read_only_scope(), suppress(ReadOnlyError):
                for node, source in statements:
                    self._text = source
                    if not self._dry_run(node):
                        break
            raise
        return statements

    def _dry_run(self, node: Node) -> bool:
        """Plan a job, or execute a statement that changes only this session.

        Returns:
            False if a statement was not executed although later statements can depend on it.
        """
        match node:
            case Query() | Insert() | StatementSet():
                self._explained(node)
            case CreateTable(query=Query() as query):
                self._explained(query)
                return False
            case StopJob() | RewriteDataFiles() | Show(subject="JOBS"):
                pass
            case _ if self._changes_external_catalog(node):
                return False
            case _:
                self._run(node)
        return True

    def _changes_external_catalog(self, node: Node) -> bool:
        match node:
            case CreateTable(temporary=True) | Drop(temporary=True):
                return False
            case CreateNamespace(kind="DATABASE") | Drop(kind="DATABASE"):
                return self._owner_of(self._catalog_of(node), node) is not None
            case CreateTable() | AlterTable() | Rename() | Drop(kind="TABLE"):
                return self._owner(node) is not None
        return isinstance(node, HiveStatement)

    @singledispatchmethod
    def _run(self, node: Node) -> TableResult:
        raise AssertionError(f"{node} is not a statement")

    # -------------------------------------------------------------------------------- queries

    def _relation(self, query: Query) -> Relation:
        return self._session.bound(query, self._text)

    @_run.register
    def _(self, node: Query) -> TableResult:
        statement = displayed_statement(self._text, node.position)
        return self._session.collect(self._relation(node), statement)

    @_run.register
    def _(self, node: Insert) -> TableResult:
        return self._session.insert([self._insertion(node)])

    @_run.register
    def _(self, node: StatementSet) -> TableResult:
        return self._session.insert(list(map(self._insertion, node.inserts)))

    def _insertion(self, node: Insert) -> Insertion:
        return InsertBinder(self._session, self._text).insertion(node)

    @_run.register
    def _(self, node: Explain) -> TableResult:
        details = [ExplainDetail[item] for item in node.details]
        return _text(self._explained(node.statement, details))

    @read_only_scope()
    def _explained(self, node: Node, details: Sequence[ExplainDetail] = ()) -> str:
        if isinstance(node, Query):
            return self._session.explain([self._relation(node)], details)
        if isinstance(node, Insert | StatementSet):
            nodes = node.inserts if isinstance(node, StatementSet) else (node,)
            return self._session.explain_insertions(list(map(self._insertion, nodes)), details)
        if isinstance(node, CreateTable) and node.query is not None:
            raise self._text.error(
                "EXPLAIN CREATE TABLE ... AS is not supported", node.position, "explain the query"
            )
        raise self._text.error("only queries and INSERT can be explained", node.position)

    # ------------------------------------------------------------------------------------ DDL

    def _exists(self, path: Sequence[str], if_not_exists: bool) -> bool:
        return if_not_exists and self._catalogs.entry(self._catalogs.path(path)) is not None

    @_run.register
    def _(self, node: CreateTable) -> TableResult:
        if self._exists(node.path, node.if_not_exists):
            return TableResult()
        owner = None if node.temporary else self._owner(node)
        fields = () if node.query is None else self._relation(node.query).fields
        table = self._table_descriptor(node, fields, None if owner is None else owner.connector)
        # CREATE TABLE ... AS must fail, because it would write to another client's table.
        is_optional = node.if_not_exists and node.query is None
        with racing_creation(is_optional, lambda: self._exists(node.path, True)):
            self._session.add_table(node.path, table, self._text, owner)
        if node.query is None:
            return TableResult()
        names = tuple([field.name for field in fields])
        is_aligned = names == tuple([field.name for field in table.schema.written_fields])
        insert = Insert(node.path, node.query, () if is_aligned else names, position=node.position)
        try:
            result = self._session.submit([self._insertion(insert)])
        except (ProgramError, ConfigurationError):
            path = self._catalogs.path(node.path)
            if owner is None:
                self._catalogs.discard(path)
            else:
                owner.drop(*path[1:])
            raise
        return self._session.awaited(result)

    def _table_descriptor(
        self, node: CreateTable, fields: Sequence[RowField], default_connector: str | None
    ) -> TableDescriptor:
        """Build the descriptor of a new table. `fields` are the columns of its query, if any.

        `default_connector` is used if the table's options do not specify a connector.
        """
        if node.like:
            base = self._catalogs.find(node.like, self._text, node.position)
            if not isinstance(base, TableDescriptor):
                raise self._text.error("LIKE requires a table, not a view", node.position)
            node = merged(node, base, self._text)
        columns, options = node.columns, dict(node.options)
        counts = Counter([column.name for column in columns])
        for column in columns:
            if counts[column.name] > 1:
                raise self._text.error(f"duplicate column {column.name!r}", column.position)
        watermark, primary_key = node.watermark, node.primary_key
        partition_keys = node.partitioned_by
        if node.query is not None:
            columns = columns_with_query(node, fields, self._text)
        options = translate_old_csv_options(options)
        if (old_type := options.get("connector.type")) is not None:
            hint = alternative_to("connector", old_type) or (
                f"use WITH ('connector' = {old_type!r}, ...) and the options in "
                "docs/reference/connector-options.md, such as 'format' instead of 'format.type'"
            )
            raise self._text.error("the option 'connector.type' was removed", node.position, hint)
        connector = options.pop("connector", default_connector)
        if connector is None:
            raise self._text.error(
                "a table requires a connector", node.position, "WITH ('connector' = '...', ...)"
            )
        names = [column.name for column in columns]
        for name in (*primary_key, *partition_keys):
            if name not in names:
                raise self._text.error(f"column {name!r} does not exist", node.position)
        schema = Schema(columns, watermark, primary_key)
        return TableDescriptor(connector, schema, options, partition_keys, node.comment)

    @_run.register
    def _(self, node: CreateView) -> TableResult:
        if self._exists(node.path, node.if_not_exists):
            return TableResult()
        if not node.temporary and self._owner(node) is not None:
            raise self._text.error(
                "this catalog cannot store views; only session views are supported",
                node.position,
                "CREATE TEMPORARY VIEW",
            )
        if node.replaces:
            self._entry(node, View, "view")
        text = self._text

        def bind() -> Relation:
            relation = self._session.bound(node.query, text)
            if not node.columns:
                return relation
            if len(node.columns) != len(relation.fields):
                raise text.error(
                    f"the view declares {len(node.columns)} columns, but the query returns "
                    f"{len(relation.fields)}",
                    node.position,
                )
            return project(relation, list(zip(node.columns, relation.references(), strict=True)))

        self._catalogs.put(node.path, View(bind(), node.text, bind), replaces=node.replaces)
        return TableResult()

    def _entry(
        self, node: AlterTable | AnalyzeTable | CreateView | Rename, kind: type, name: str
    ) -> Any:
        """Return the table or view that a statement modifies, after checking its kind."""
        entry = self._catalogs.find(node.path, self._text, node.position)
        if not isinstance(entry, kind):
            raise self._text.error(f"{'.'.join(node.path)!r} is not a {name}", node.position)
        return entry

    def _owner(self, node: CreateTable | CreateView | AlterTable | Rename | Drop) -> Any:
        """Return the backend that manages the statement's table, or None if the session does."""
        path = self._catalogs.path(node.path)
        return None if path in self._catalogs.entries else self._owner_of(path[0], node)

    def _owner_of(self, catalog: str, node: Node) -> WritableCatalogBackend | None:
        try:
            return self._catalogs.owner(catalog)
        except SqlError as error:
            raise self._text.error(error.message, node.position, error.hint) from error

    @_run.register
    def _(self, node: HiveStatement) -> TableResult:
        result = run_hive_statement(self._catalogs, node, self._text)
        return result if isinstance(result, TableResult) else self._run(result)

    @_run.register
    def _(self, node: RewriteDataFiles) -> TableResult:
        names = parse_path(node.table)
        if node.catalog is not None and len(names) < 3:
            if len(names) == 1 and node.catalog != self._catalogs.current[0]:
                raise self._text.error(
                    f"table name {node.table!r} has no database",
                    node.position,
                    f"rewrite_data_files('database.{node.table}')",
                )
            names = (node.catalog, *self._catalogs.path(names)[1:])
        table = self._catalogs.find(names, self._text, node.position)
        if not isinstance(table, TableDescriptor):
            raise self._text.error(f"{node.table!r} is not a table", node.position)
        counts = compact(table, names[-1])
        fields = [RowField(name, DataTypes.BIGINT(False)) for name in counts]
        return TableResult(fields, [Row(**counts)])

    @_run.register
    def _(self, node: StopJob) -> TableResult:
        raise self._text.error(
            "STOP JOB is not supported in a program",
            node.position,
            "result.get_job_client().cancel(), or `flow stop`",
        )

    @_run.register
    def _(self, node: AlterTable) -> TableResult:
        if node.if_exists and not self._exists(node.path, True):
            return TableResult()
        owner = self._owner(node)
        table = altered(self._entry(node, TableDescriptor, "table"), node, self._text)
        self._session.add_table(node.path, table, self._text, owner, replaces=True)
        return TableResult()

    @_run.register
    def _(self, node: Rename) -> TableResult:
        if node.if_exists and not self._exists(node.path, True):
            return TableResult()
        kind = View if node.kind == "VIEW" else TableDescriptor
        owner = self._owner(node)
        result = self._entry(node, kind, node.kind.lower())
        if owner is not None:
            (catalog, *old), (other, *new) = map(self._catalogs.path, (node.path, node.new_path))
            if catalog != other:
                raise self._text.error("cannot move a table to another catalog", node.position)
            owner.rename(*old, *new)
            return TableResult()
        self._catalogs.put(node.new_path, result, replaces=False)
        self._catalogs.discard(self._catalogs.path(node.path))
        return TableResult()

    @_run.register
    def _(self, node: CreateFunction) -> TableResult:
        if node.language != "PYTHON":
            raise self._text.error(
                f"{node.language.capitalize()} functions are not supported because there is no JVM",
                node.position,
                "AS 'module.function' LANGUAGE PYTHON",
            )
        name = node.path[-1]
        if name.lower() in self._catalogs.function_names():
            if node.if_not_exists:
                return TableResult()
            raise self._text.error(f"function {name!r} already exists", node.position)
        function = self._session.env._load_function(node.target)
        self._environment.create_temporary_function(name, function)
        return TableResult()

    @_run.register
    def _(self, node: CreateModel) -> TableResult:
        inputs, outputs = Schema(node.inputs), Schema(node.outputs)
        create_model(
            self._catalogs,
            node.path,
            ModelDescriptor(inputs, outputs, dict(node.options), node.comment),
            temporary=node.temporary,
            if_not_exists=node.if_not_exists,
        )
        return TableResult()

    @_run.register
    def _(self, node: AlterModel) -> TableResult:
        alter_model(self._catalogs, node, self._text)
        return TableResult()

    @_run.register
    def _(self, node: CreateNamespace) -> TableResult:
        name, catalogs = node.path[-1], self._catalogs
        if node.kind == "CATALOG":
            with racing_creation(node.if_not_exists, lambda: name in catalogs.catalog_names()):
                catalogs.create(name, dict(node.options))
            return TableResult()
        catalog = self._catalog_of(node)
        owner = self._owner_of(catalog, node)
        if catalogs.has_database(catalog, name, refreshes=True):
            if not node.if_not_exists:
                raise self._text.error(f"database {name!r} already exists", node.position)
        elif owner is None:
            catalogs.databases_of(catalog).append(name)
        else:
            with racing_creation(node.if_not_exists, lambda: catalogs.has_database(catalog, name)):
                owner.create_database(name, dict(node.options))
        return TableResult()

    @_run.register
    def _(self, node: Drop) -> TableResult:
        name = node.path[-1]
        if node.kind == "FUNCTION":
            result = self._environment.drop_temporary_function(name)
        elif node.kind == "MODEL":
            result = self._catalogs.drop_model(node.path)
        elif node.kind in ("TABLE", "VIEW"):
            path = quoted(*node.path)
            environment = self._environment
            if node.kind == "VIEW":
                result = environment.drop_temporary_view(path)
            elif node.temporary:
                result = environment.drop_temporary_table(path)
            else:
                result = environment.drop_table(path)
        else:
            result = self._drop_namespace(node)
        if not result and not node.if_exists:
            raise self._text.error(f"{node.kind.lower()} {name!r} does not exist", node.position)
        return TableResult()

    def _catalog_of(self, node: CreateNamespace | Drop) -> str:
        return node.path[0] if len(node.path) > 1 else self._catalogs.current[0]

    def _drop_namespace(self, node: Drop) -> bool:
        name = node.path[-1]
        if node.kind == "CATALOG":
            prefix: tuple[str, ...] = (name,)
            existed = self._catalogs.drop(name)
        else:
            catalog = self._catalog_of(node)
            owner, prefix = self._owner_of(catalog, node), (catalog, name)
            existed = self._catalogs.has_database(catalog, name, refreshes=True)
            has_tables = owner is None and self._catalogs.names(place=(catalog, name))
            if not node.cascade and (has_tables or self._catalogs.model_names((catalog, name))):
                raise self._text.error(
                    f"database {name!r} is not empty",
                    node.position,
                    "use DROP DATABASE ... CASCADE to drop the tables as well",
                )
            if existed and owner is not None:
                owner.drop_database(name, node.cascade)
            names = {name, name if owner is None else owner.stored_name(name)}
            databases = self._catalogs.databases[catalog]
            databases[:] = [database for database in databases if database not in names]
        for path in list(self._catalogs.entries):
            if path[: len(prefix)] == prefix:
                self._catalogs.discard(path)
        for path in list(self._catalogs.models):
            if path[: len(prefix)] == prefix:
                self._catalogs.drop_model(path)
        return existed

    @_run.register
    def _(self, node: Use) -> TableResult:
        if node.kind == "CATALOG":
            self._environment.use_catalog(node.path[0])
        else:
            if len(node.path) > 1:
                self._environment.use_catalog(node.path[0])
            self._environment.use_database(node.path[-1])
        return TableResult()

    @_run.register
    def _(self, node: ModuleStatement) -> TableResult:
        modules = self._catalogs.changed_modules()
        if node.action == "USE":
            modules.use(node.names)
        elif node.action == "UNLOAD":
            modules.unload(node.names[0])
        else:
            [name] = node.names
            if name in (CORE, HIVE):
                declared = all_options(["hive-version"] if name == HIVE else [], {})
                check_options(f"the module {name}", declared, dict(node.options))
            modules.load(name, name)
        return TableResult()

    @_run.register
    def _(self, node: AnalyzeTable) -> TableResult:
        table = self._entry(node, TableDescriptor, "table")
        names = [column.name for column in table.schema.columns]
        for name in node.columns:
            if name not in names:
                raise self._text.error(f"column {name!r} does not exist", node.position)
        warn_no_effect("ANALYZE TABLE", "the optimizer reads statistics from the table's metadata")
        return TableResult()

    # -------------------------------------------------------------------------------- options

    @_run.register
    def _(self, node: SetOption) -> TableResult:
        configuration = self._environment.get_config().get_configuration()
        if node.key is None:
            values = hide_secrets(configuration.to_dict())
            return TableResult.of_strings(["key", "value"], sorted(values.items()))
        checked = {node.key: node.value or ""}
        # Options that have no effect are not validated. A warning is logged when a job is built
        # instead.
        if ignored_option_reason(node.key, node.value or "") is None:
            checked, _ = check(checked)
        for key, value in checked.items():
            configuration.set_string(key, value)
        return TableResult()

    @_run.register
    def _(self, node: Reset) -> TableResult:
        configuration = self._environment.get_config().get_configuration()
        defaults = self._session.env._client_options
        for key in {*configuration.to_dict(), *defaults}:
            if node.key and _current_key(key) != _current_key(node.key):
                continue
            configuration.remove_config(key)
            if key in defaults:
                configuration.set_string(key, defaults[key])
        return TableResult()

    @_run.register
    def _(self, node: Jar) -> TableResult:
        configuration = self._environment.get_config().get_configuration()
        existing = [item for item in configuration.get(JARS) or [] if item != node.path]
        configuration.set(JARS, [*existing, node.path] if node.adds else existing)
        return TableResult()

    # ------------------------------------------------------------------------------ SHOW, DESCRIBE

    @_run.register
    def _(self, node: Show) -> TableResult:
        environment = self._environment
        if node.subject.startswith("CREATE"):
            return _text(self._show_create(node))
        matches = _condition(node, self._text)
        if node.subject.endswith("FUNCTIONS"):
            self._database(node)  # it must exist, although all databases have the same functions
        if node.subject == "COLUMNS":
            result = self._run(Describe(node.path, position=node.position))
            rows = [[*item] for item in result.collect() if matches(item[0])]
            return TableResult.of_strings([item.name for item in result.fields], rows)
        if node.subject == "FULL MODULES":
            fields = [
                RowField("module name", DataTypes.STRING()),
                RowField("used", DataTypes.BOOLEAN()),
            ]
            entries = self._catalogs.modules.entries()
            return TableResult(fields, [Row(*entry) for entry in entries if matches(entry[0])])
        listings = {
            "CATALOGS": ("catalog name", environment.list_catalogs),
            "CURRENT CATALOG": (
                "current catalog name",
                lambda: [environment.get_current_catalog()],
            ),
            "CURRENT DATABASE": (
                "current database name",
                lambda: [environment.get_current_database()],
            ),
            "DATABASES": ("database name", lambda: self._databases_in(node)),
            "FUNCTIONS": ("function name", self._function_names),
            "JARS": ("jars", lambda: environment.get_config().get_configuration().get(JARS) or []),
            "MODELS": ("model name", lambda: self._catalogs.model_names(self._database(node))),
            "MODULES": ("module name", environment.list_modules),
            "TABLES": ("table name", lambda: self._catalogs.names(None, self._database(node))),
            "USER FUNCTIONS": ("function name", environment.list_user_defined_functions),
            "VIEWS": ("view name", lambda: self._catalogs.names(View, self._database(node))),
        }
        if node.subject not in listings:
            raise self._text.error(
                f"SHOW {node.subject} is not supported", node.position, "flow list"
            )
        name, names = listings[node.subject]
        return TableResult.of_strings([name], [[item] for item in names() if matches(item)])

    def _databases_in(self, node: Show) -> list[str]:
        if len(node.path) > 1:
            raise self._text.error("a catalog name must be a single identifier", node.position)
        catalog = node.path[0] if node.path else self._catalogs.current[0]
        return sorted(self._catalogs.databases_of(catalog))

    def _database(self, node: Show) -> tuple[str, str]:
        """Return the catalog and the database whose objects a SHOW statement lists."""
        if not node.path:
            return self._catalogs.current
        catalog, database, _ = self._catalogs.path((*node.path, ""))
        if not self._catalogs.has_database(catalog, database):
            raise self._text.error(f"database {catalog}.{database} does not exist", node.position)
        return catalog, database

    def _function_names(self) -> list[str]:
        names = set(map(str.lower, function_names()))
        return sorted(names | set(self._environment.list_user_defined_functions()))

    def _show_create(self, node: Show) -> str:
        if node.subject == "CREATE MODEL":
            model = self._catalogs.model(node.path, self._text, node.position)
            return model_definition(self._catalogs.path(node.path), model)
        entry = self._catalogs.find(node.path, self._text, node.position)
        name = quoted(*self._catalogs.path(node.path))
        if isinstance(entry, View):
            query = entry.text if self._shows_secrets else without_secrets(entry.text)
            return f"CREATE VIEW {name} AS {query or 'a table of the Table API'}"
        if not self._shows_secrets:
            entry = replace(entry, options=hide_secrets(entry.options))
        return definition(self._catalogs.path(node.path), entry)

    @_run.register
    def _(self, node: DescribeModel) -> TableResult:
        return describe_model(self._catalogs.model(node.path, self._text, node.position))

    @_run.register
    def _(self, node: DescribeFunction) -> TableResult:
        rows = describe_function(node, self._catalogs, self._text)
        return TableResult.of_strings(["info name", "info value"], rows)

    @_run.register
    def _(self, node: Describe) -> TableResult:
        entry = self._catalogs.find(node.path, self._text, node.position)
        relation = self._catalogs.relation(TableName(node.path, position=node.position), self._text)
        keys: tuple[str, ...] = ()
        computed: dict[str, str] = {}
        watermark = None
        if isinstance(entry, TableDescriptor):
            keys, watermark = entry.schema.primary_key, entry.schema.watermark
            computed = {
                item.name: f"AS {expression_text(item)}"
                for item in entry.schema.columns
                if item.expression
            }
            computed |= {
                item.name: f"METADATA FROM '{item.metadata}'" for item in entry.schema.metadata
            }
        rows = []
        for index, field in enumerate(relation.fields):
            kind = str(with_nullability(field.data_type, True))
            time = relation.times.get(index)
            rows.append(
                [
                    field.name,
                    f"{kind} *{time}*" if time else kind,
                    "TRUE" if field.data_type.nullable and field.name not in keys else "FALSE",
                    f"PRI({', '.join(keys)})" if field.name in keys else None,
                    computed.get(field.name),
                    expression_text(watermark)
                    if watermark is not None and watermark.column == field.name
                    else None,
                ]
            )
        return TableResult.of_strings(["name", "type", "null", "key", "extras", "watermark"], rows)
