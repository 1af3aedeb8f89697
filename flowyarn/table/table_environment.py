"""Where tables have names, and statements are executed: `pyflink.table.table_environment`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from flowyarn.common.configuration import Configuration
from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types
from flowyarn.datastream import DataStream, RuntimeExecutionMode, StreamExecutionEnvironment
from flowyarn.errors import ProgramError, SqlError, check_argument
from flowyarn.records.data_types import DataType, RowField, RowType
from flowyarn.table import connectors
from flowyarn.table.binder.tables import table_relation
from flowyarn.table.catalog import Catalog, CatalogDescriptor
from flowyarn.table.changelog_mode import ChangelogMode
from flowyarn.table.csv_tables import TableSink, TableSource
from flowyarn.table.descriptors import ConnectorDescriptor, ConnectTableDescriptor
from flowyarn.table.environment_settings import EnvironmentSettings
from flowyarn.table.explain_detail import ExplainDetail
from flowyarn.table.from_elements import table_of
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.schema import Schema
from flowyarn.table.session.catalogs import View
from flowyarn.table.session.executor import StatementExecutor
from flowyarn.table.session.session import TableSession
from flowyarn.table.session.stream_tables import (
    changes_of,
    mapped,
    named_row,
    relation_of,
    relation_with_schema,
    unnamed_row,
)
from flowyarn.table.sql.nodes import (
    Insert,
    TableName,
)
from flowyarn.table.sql.statements import parse_path, parse_query, parse_statement
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.statement_set import StatementSet
from flowyarn.table.table import Table
from flowyarn.table.table_config import TableConfig
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.table_result import TableResult
from flowyarn.table.udf import wrapped
from flowyarn.util.java_names import NoJvmError, no_jvm

if TYPE_CHECKING:
    import pandas as pd

    from flowyarn.dataset import ExecutionEnvironment

__all__ = ["BatchTableEnvironment", "StreamTableEnvironment", "TableEnvironment"]


class TableEnvironment:
    """Tables, views and functions by name, and statements about them."""

    def __init__(self, env: StreamExecutionEnvironment) -> None:
        self._env = env
        self._session = TableSession(env)
        self._catalogs = self._session.catalogs
        self._config = self._session.config

    @staticmethod
    def create(
        environment_settings: EnvironmentSettings | Configuration | None = None,
    ) -> TableEnvironment:
        """One with a streams' environment of its own."""
        settings = environment_settings or EnvironmentSettings()
        if isinstance(settings, Configuration):
            settings = EnvironmentSettings(configuration=settings)
        env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        return _with_mode(TableEnvironment(env), settings)

    def get_config(self) -> TableConfig:
        """The options of its jobs."""
        return self._config

    def add_python_file(self, file_path: str) -> None:
        """Have a module or package of the user's on all machines."""
        self._env.add_python_file(file_path)

    def add_python_archive(self, archive_path: str, target_dir: str | None = None) -> None:
        """Have an archive unpacked on all machines."""
        self._env.add_python_archive(archive_path, target_dir)

    def set_python_requirements(
        self, requirements_file_path: str, requirements_cache_dir: str | None = None
    ) -> None:
        """Have packages installed on all machines."""
        self._env.set_python_requirements(requirements_file_path, requirements_cache_dir)

    # ----------------------------------------------------------------------------- statements

    def execute_sql(self, stmt: str) -> TableResult:
        """Execute one statement: a query, INSERT, CREATE, DROP, SHOW ...

        An INSERT starts a job, and does not wait for it: `execute_sql(...).wait()`.

        Raises:
            SqlError: it is wrong; names line and column.
        """
        return StatementExecutor(self).execute(stmt)

    def sql_query(self, query: str) -> Table:
        """The table that a query means. It runs when its result is asked for."""
        return Table(self._session, self._session.bound(parse_query(query), SqlText(query)))

    def explain_sql(self, stmt: str, *extra_details: ExplainDetail) -> str:
        """How a statement would be carried out."""
        return StatementExecutor(self).explain(stmt, extra_details)

    def create_statement_set(self) -> StatementSet:
        """Collect several INSERTs for one job."""
        return StatementSet(self._session)

    def sql_update(self, stmt: str) -> None:
        """Execute a statement; an INSERT waits for `execute` (PyFlink 1.13)."""
        node = parse_statement(stmt)
        if isinstance(node, Insert):
            self._pending().add_statement(node, SqlText(stmt))
        else:
            self.execute_sql(stmt)

    def insert_into(self, target_path: str, table: Table) -> None:
        """Have the next `execute` write the rows of a table to another (PyFlink 1.13)."""
        table.insert_into(target_path)

    def execute(self, job_name: str = "") -> None:
        """Run what `sql_update` and `Table.insert_into` have collected (PyFlink 1.13)."""
        self._pending().execute(job_name).wait()

    def _pending(self) -> StatementSet:
        return StatementSet(self._session, self._session.pending)

    # ---------------------------------------------------------------------------------- names

    def create_temporary_table(
        self,
        path: str,
        descriptor: TableDescriptor,
        ignoreIfExists: bool = False,
    ) -> None:
        """Give a table a name, unless there is one of that name and that is to be ignored.

        Raises:
            SqlError: there is no such connector, or an option or column of it is wrong.
        """
        if not (ignoreIfExists and self._has(path)):
            self._session.add_table(parse_path(path), descriptor, SqlText(""))

    def create_table(
        self,
        path: str,
        descriptor: TableDescriptor,
        ignoreIfExists: bool = False,
    ) -> None:
        """Make a table where its catalog has it; see `create_temporary_table`."""
        if not (ignoreIfExists and self._has(path)):
            names = parse_path(path)
            owner = self._catalogs.owner(self._catalogs.path(names)[0])
            self._session.add_table(names, descriptor, SqlText(""), owner)

    def create_temporary_view(
        self, view_path: str, table_or_data_stream: Table | DataStream, *fields_or_schema: Any
    ) -> None:
        """Give a query, or a stream, a name."""
        table = table_or_data_stream
        if not isinstance(table, Table):
            relation = relation_of(self._session, table, fields_or_schema)
        else:
            relation = table._relation
        self._catalogs.put(parse_path(view_path), View(relation), replaces=False)

    def create_view(self, view_path: str, table: Table, ignore_if_exists: bool = False) -> None:
        """Give a query a name, unless there is one of that name and that is to be ignored."""
        if not (ignore_if_exists and self._has(view_path)):
            self.create_temporary_view(view_path, table)

    def _has(self, path: str) -> bool:
        return self._catalogs.entry(self._catalogs.path(parse_path(path))) is not None

    def register_table_source(self, name: str, table_source: TableSource) -> None:
        """Give a `CsvTableSource` a name."""
        check_argument(table_source, TableSource)
        self.create_temporary_table(name, table_source.descriptor)

    def register_table_sink(self, name: str, table_sink: TableSink) -> None:
        """Give a `CsvTableSink` a name."""
        check_argument(table_sink, TableSink)
        self.create_temporary_table(name, table_sink.descriptor)

    def from_table_source(self, table_source: TableSource) -> Table:
        """The rows of a `CsvTableSource`."""
        check_argument(table_source, TableSource)
        return self.from_descriptor(table_source.descriptor)

    def connect(self, connector_descriptor: ConnectorDescriptor) -> ConnectTableDescriptor:
        """Describe a table by the module `descriptors` (PyFlink 1.13)."""
        return ConnectTableDescriptor(self, connector_descriptor)

    def register_table(self, name: str, table: Table) -> None:
        """`create_temporary_view`, as PyFlink 1.10 called it."""
        self.create_temporary_view(name, table)

    def drop_temporary_table(self, table_path: str) -> bool:
        """Forget a table; whether there was one."""
        path = self._catalogs.path(parse_path(table_path))
        known = isinstance(self._catalogs.entries.get(path), TableDescriptor)
        if known:
            self._catalogs.forget(path)
        return known

    def drop_table(self, table_path: str, ignore_if_not_exists: bool = True) -> bool:
        """Forget a table; whether there was one.

        Raises:
            SqlError: there is none, and that is not to be ignored.
        """
        known = self.drop_temporary_table(table_path)
        catalog, database, name = self._catalogs.path(parse_path(table_path))
        if not known and catalog in self._catalogs.outside and self._has(table_path):
            owner = self._catalogs.owner(catalog)
            assert owner is not None, "it is outside"
            owner.drop(database, name)
            known = True
        return self._dropped(known, table_path, ignore_if_not_exists)

    def _dropped(self, known: bool, path: str, ignore: bool) -> bool:
        if not (known or ignore):
            raise SqlError(f"there is no table or view {path!r}")
        return known

    def drop_temporary_view(self, view_path: str) -> bool:
        """Forget a view; whether there was one."""
        path = self._catalogs.path(parse_path(view_path))
        known = isinstance(self._catalogs.entries.get(path), View)
        if known:
            self._catalogs.forget(path)
        return known

    def drop_view(self, view_path: str, ignore_if_not_exists: bool = True) -> bool:
        """Forget a view; see `drop_table`."""
        return self._dropped(self.drop_temporary_view(view_path), view_path, ignore_if_not_exists)

    def from_path(self, path: str) -> Table:
        """The table of that name."""
        return Table(
            self._session, self._catalogs.relation(TableName(parse_path(path)), SqlText(""))
        )

    def scan(self, *table_path: str) -> Table:
        """`from_path`, part by part."""
        return self.from_path(".".join(table_path))

    def from_descriptor(self, descriptor: TableDescriptor) -> Table:
        """A table without a name."""
        connectors.check(descriptor)
        relation = table_relation("*anonymous*", descriptor, self._catalogs, SqlText(""))
        return Table(self._session, relation)

    def list_tables(self) -> list[str]:
        """The names of all tables and views."""
        return self._catalogs.names()

    list_temporary_tables = list_tables

    def list_views(self) -> list[str]:
        """The names of all views."""
        return self._catalogs.names(View)

    list_temporary_views = list_views

    def list_modules(self) -> list[str]:
        """Where functions that are built in come from: there is one module."""
        return ["core"]

    def list_full_modules(self) -> list[Any]:
        """Refused: its entries are objects of Java. `list_modules` has the names."""
        raise no_jvm("list_full_modules()")

    def load_module(self, module_name: str, module: Any) -> None:
        """Refused: modules are functions in Java."""
        raise no_jvm(f"loading the module {module_name!r}")

    def unload_module(self, module_name: str) -> None:
        """Refused: the only module stays."""
        raise no_jvm(f"unloading the module {module_name!r}")

    def use_modules(self, *module_names: str) -> None:
        """Refuse all but the one module that there is."""
        if list(module_names) != self.list_modules():
            raise no_jvm(f"using the modules {list(module_names)}")

    def get_catalog(self, catalog_name: str) -> Catalog | None:
        """A catalog by its name; None if there is none."""
        known = catalog_name in self._catalogs.catalog_names()
        return Catalog(catalog_name, self._catalogs) if known else None

    def create_catalog(self, catalog_name: str, catalog_descriptor: CatalogDescriptor) -> None:
        """Make a catalog, as CREATE CATALOG does.

        Raises:
            SqlError: there is one of that name, or there are none with such options.
        """
        self._catalogs.create(catalog_name, catalog_descriptor.options)

    def register_catalog(self, catalog_name: str, catalog: Catalog) -> None:
        """Add a catalog, such as a `JdbcCatalog`, for this session.

        Raises:
            SqlError: there is one of that name.
        """
        catalog.add_to(self._catalogs, catalog_name)

    def list_catalogs(self) -> list[str]:
        """The names of all catalogs."""
        return self._catalogs.catalog_names()

    def list_databases(self) -> list[str]:
        """The databases of the current catalog."""
        return sorted(self._catalogs.databases_of(self._catalogs.current[0]))

    def get_current_catalog(self) -> str:
        """The catalog in which names are looked up."""
        return self._catalogs.current[0]

    def get_current_database(self) -> str:
        """The database in which names are looked up."""
        return self._catalogs.current[1]

    def use_catalog(self, catalog_name: str) -> None:
        """Look names up in another catalog."""
        self._catalogs.current = catalog_name, self._catalogs.databases_of(catalog_name)[0]

    def use_database(self, database_name: str) -> None:
        """Look names up in another database."""
        catalog = self._catalogs.current[0]
        if not self._catalogs.has_database(catalog, database_name):
            raise SqlError(f"there is no database {database_name!r}")
        self._catalogs.current = catalog, database_name

    # ------------------------------------------------------------------------------ functions

    def create_temporary_function(self, path: str, function: Any) -> None:
        """Give a function a name, by which queries can call it.

        Raises:
            ProgramError: it says nothing of the type of its result.
        """
        self._catalogs.functions[path.rpartition(".")[2].lower()] = wrapped(function)

    def create_temporary_system_function(self, name: str, function: Any) -> None:
        """The same; functions are in no catalog."""
        self.create_temporary_function(name, function)

    register_function = create_temporary_system_function

    def create_java_temporary_function(self, path: str, function_class_name: str) -> None:
        """Refused: there is no JVM."""
        raise NoJvmError(
            f"{function_class_name} is a class of Java, and there is no JVM",
            hint="write it in Python: @udf(result_type=...)",
        )

    create_java_function = create_java_temporary_function
    register_java_function = create_java_temporary_system_function = create_java_temporary_function

    def drop_temporary_function(self, path: str) -> bool:
        """Forget a function; whether there was one."""
        return self._catalogs.functions.pop(path.rpartition(".")[2].lower(), None) is not None

    def drop_temporary_system_function(self, name: str) -> bool:
        """The same; functions are in no catalog."""
        return self.drop_temporary_function(name)

    drop_function = drop_temporary_function

    def list_functions(self) -> list[str]:
        """The names of all functions."""
        # Names that begin with $ are internal functions, which no query can call.
        named = [name.lower() for name in built_ins() if not name.startswith("$")]
        return sorted({*named, *self._catalogs.function_names()})

    def list_user_defined_functions(self) -> list[str]:
        """The names of the user's functions."""
        return self._catalogs.function_names()

    # --------------------------------------------------------------------------- rows as tables

    def from_elements(
        self,
        elements: Iterable[Any],
        schema: DataType | Sequence[str] | None = None,
        verify_schema: bool = True,
    ) -> Table:
        """Rows as a table.

        Args:
            elements: tuples, lists or Rows of one length, or expressions; others make one column.
            schema: a DataTypes.ROW, or the names of the columns (_1, _2 ... where not given).
            verify_schema: values are always made those of the columns' types.

        Raises:
            TypeMismatchError: a value is of another type than its column.
        """
        return table_of(self._session, elements, schema)

    def from_pandas(self, pdf: pd.DataFrame, schema: Any = None, splits_num: int = 1) -> Table:
        """A DataFrame as a table.

        Args:
            pdf: the DataFrame; its index is no column.
            schema: a DataTypes.ROW; or names of the columns, or their types.
            splits_num: ignored: rows are read in their order.
        """
        from flowyarn.table.data_frames import rows_of, types_of

        if not isinstance(schema, RowType):
            given = list(pdf.columns if schema is None else schema)
            if given and isinstance(given[0], DataType):
                names, types = list(pdf.columns), given
            else:
                names, types = given, types_of(pdf)
            pairs = zip(map(str, names), types, strict=True)
            schema = RowType([RowField(name, one) for name, one in pairs])
        return self.from_elements(rows_of(pdf), schema)


class StreamTableEnvironment(TableEnvironment):
    """Tables beside the streams of an environment."""

    @staticmethod
    def create(  # type: ignore[override]
        stream_execution_environment: StreamExecutionEnvironment | None = None,
        environment_settings: EnvironmentSettings | None = None,
    ) -> StreamTableEnvironment:
        """One for an environment, or for one of its own."""
        settings = environment_settings or EnvironmentSettings()
        env = stream_execution_environment
        if env is None:
            env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        return _with_mode(StreamTableEnvironment(env), settings)

    def from_data_stream(self, data_stream: DataStream, *fields_or_schema: Any) -> Table:
        """A stream as a table.

        Args:
            data_stream: its records become rows: tuples field by field, others as one column.
            fields_or_schema: names of the columns (`"a, b"`, `col("a")`), one of which may be
                `col("ts").rowtime`; or a Schema.
        """
        return Table(self._session, relation_of(self._session, data_stream, fields_or_schema))

    def from_changelog_stream(
        self,
        data_stream: DataStream,
        schema: Schema | None = None,
        changelog_mode: ChangelogMode | None = None,
    ) -> Table:
        """A stream of Rows as a table that they change: each has its `RowKind`.

        Args:
            data_stream: the changes.
            schema: the table's columns; needs a primary key for `ChangelogMode.upsert()`.
            changelog_mode: what the stream tells; None: every change.
        """
        schema = schema or Schema()
        is_upsert = changelog_mode == ChangelogMode.upsert()
        if is_upsert and not schema.primary_key:
            raise ProgramError(
                "updates without the rows that they replace need a primary key",
                hint='Schema.new_builder().primary_key("id").build()',
            )
        keys = schema.primary_key if is_upsert else ()
        relation = relation_with_schema(
            self._session, data_stream, schema, are_changes=True, latest_of=keys
        )
        return Table(self._session, relation)

    def to_data_stream(self, table: Table) -> DataStream:
        """The table's rows, as a stream of Row.

        Raises:
            SqlError: rows may change: `to_changelog_stream` tells how.
        """
        translation = self._session.translation()
        if translation.updates(table._relation):
            raise SqlError(
                "the table's rows may change, and a stream of rows cannot say it",
                hint="use to_changelog_stream(table)",
            )
        return translation.rows(table._relation, local_times=True)

    def to_changelog_stream(
        self,
        table: Table,
        target_schema: Schema | None = None,
        changelog_mode: ChangelogMode | None = None,
    ) -> DataStream:
        """The table's changes, as a stream of Row: each has its `RowKind`.

        Args:
            table: whose changes they are.
            target_schema: the columns' types.
            changelog_mode: which changes are told; None: all.
        """
        mode = changelog_mode or ChangelogMode.all()
        if not mode.updates:
            return self.to_data_stream(table)
        return changes_of(self._session, table._relation, target_schema, mode)

    def to_append_stream(self, table: Table, type_info: TypeInformation) -> DataStream:
        """The table's rows, as a stream of that type."""
        to_tuples = isinstance(type_info, TupleTypeInfo)
        return mapped(self.to_data_stream(table), tuple if to_tuples else unnamed_row, type_info)

    def to_retract_stream(self, table: Table, type_info: TypeInformation) -> DataStream:
        """The table's changes: pairs of whether a row comes or goes, and the row."""
        convert: Callable[[Any], Any] = tuple
        if isinstance(type_info, RowTypeInfo):
            convert = partial(named_row, type_info.get_field_names())
        changes = self.to_changelog_stream(table)
        return mapped(
            changes,
            lambda row: (row.get_row_kind().value % 2 == 0, convert(row)),
            Types.TUPLE([Types.BOOLEAN(), type_info]),
        )


class BatchTableEnvironment(TableEnvironment):
    """Tables as batches, as PyFlink 1.13 had them beside `EnvironmentSettings.in_batch_mode()`."""

    @staticmethod
    def create(  # type: ignore[override]
        execution_environment: ExecutionEnvironment | None = None,
        table_config: TableConfig | None = None,
        environment_settings: EnvironmentSettings | None = None,
    ) -> BatchTableEnvironment:
        """One beside the data sets of an environment, or by itself."""
        given = environment_settings or EnvironmentSettings()
        builder = EnvironmentSettings.new_instance().with_configuration(given.configuration)
        settings = builder.in_batch_mode().build()
        if execution_environment is None:
            env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        else:
            env = execution_environment.stream_environment
        made = _with_mode(BatchTableEnvironment(env), settings)
        if table_config is not None:
            made.get_config().add_configuration(table_config.get_configuration())
        return made


E = TypeVar("E", bound=TableEnvironment)


def _with_mode(made: E, settings: EnvironmentSettings) -> E:
    if not settings.is_streaming_mode():
        made._env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    return made
