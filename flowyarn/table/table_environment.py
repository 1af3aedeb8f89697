"""Entry points of the Table API and SQL. Corresponds to `pyflink.table.table_environment`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from flowyarn.common.configuration import Configuration
from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types
from flowyarn.datastream import DataStream, RuntimeExecutionMode, StreamExecutionEnvironment
from flowyarn.errors import ProgramError, SqlError, check_argument
from flowyarn.records.data_types import DataType, RowField, RowType
from flowyarn.records.python_values import python_value
from flowyarn.table import connectors
from flowyarn.table.binder.tables import table_relation
from flowyarn.table.catalog import Catalog, CatalogDescriptor
from flowyarn.table.changelog_mode import ChangelogMode
from flowyarn.table.csv_tables import TableSink, TableSource
from flowyarn.table.environment_settings import EnvironmentSettings
from flowyarn.table.explain_detail import ExplainDetail
from flowyarn.table.from_elements import table_of
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.model import Model
from flowyarn.table.model_descriptor import ModelDescriptor
from flowyarn.table.module import HiveModule, Module, ModuleEntry
from flowyarn.table.providers import provider_of
from flowyarn.table.schema import Schema
from flowyarn.table.session.catalogs import View
from flowyarn.table.session.executor import StatementExecutor
from flowyarn.table.session.models import create_model
from flowyarn.table.session.modules import HIVE
from flowyarn.table.session.session import TableSession
from flowyarn.table.session.stream_tables import (
    changes_of,
    mapped,
    named_row,
    relation_of,
    relation_with_schema,
    unnamed_row,
    with_declared_types,
)
from flowyarn.table.sql.nodes import (
    Insert,
    Query,
    TableName,
)
from flowyarn.table.sql.redaction import displayed_statement
from flowyarn.table.sql.statements import parse_path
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
    """The entry point of the Table API and SQL.

    A table environment registers tables, views and functions, and executes SQL statements. Use
    `create` to obtain an instance.

    Args:
        env: The stream execution environment that runs the jobs.
    """

    def __init__(self, env: StreamExecutionEnvironment) -> None:
        self._env = env
        self._session = TableSession(env)
        self._catalogs = self._session.catalogs
        self._config = self._session.config

    @staticmethod
    def create(
        environment_settings: EnvironmentSettings | Configuration | None = None,
    ) -> TableEnvironment:
        """Create a table environment with its own `StreamExecutionEnvironment`.

        Args:
            environment_settings: The settings, or a `Configuration` with the job options. `None`
                uses the default settings (streaming mode).

        Returns:
            The new table environment.

        Example:
            >>> from flowyarn.table import EnvironmentSettings, TableEnvironment
            >>> batch_env = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
            >>> batch_env.get_current_catalog()
            'default_catalog'
        """
        settings = environment_settings or EnvironmentSettings()
        if isinstance(settings, Configuration):
            settings = EnvironmentSettings(configuration=settings)
        env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        return _with_mode(TableEnvironment(env), settings)

    def get_config(self) -> TableConfig:
        """Return the configuration that applies to this environment's jobs."""
        return self._config

    def add_python_file(self, file_path: str) -> None:
        """Ship a Python dependency with the job and add it to the Python path of the tasks.

        Args:
            file_path: The path of a module, directory, zip file or wheel. The file added last is
                searched first.

        Example:
            >>> t_env.add_python_file("my_functions.py")  # doctest: +SKIP
        """
        self._env.add_python_file(file_path)

    def add_python_archive(self, archive_path: str, target_dir: str | None = None) -> None:
        """Ship an archive with the job and extract it on every node that runs tasks.

        Args:
            archive_path: The path of the archive. If `target_dir` is `None`, the path may include
                the target directory, as in `data.zip#data`.
            target_dir: The name of the directory to extract into. Defaults to the name in
                `archive_path`.

        Example:
            >>> t_env.add_python_archive("models.zip", "models")  # doctest: +SKIP
        """
        self._env.add_python_archive(archive_path, target_dir)

    def set_python_requirements(
        self, requirements_file_path: str, requirements_cache_dir: str | None = None
    ) -> None:
        """Specify third-party packages to install for the job's tasks.

        Args:
            requirements_file_path: The path of a `requirements.txt` file.
            requirements_cache_dir: An optional directory of packages to install from without
                network access.
        """
        self._env.set_python_requirements(requirements_file_path, requirements_cache_dir)

    # ----------------------------------------------------------------------------- statements

    def execute_sql(self, stmt: str) -> TableResult:
        """Execute a single SQL statement, such as a query, INSERT, CREATE, DROP or SHOW.

        An INSERT starts a job and returns immediately, unless `table.dml-sync` is enabled. Call
        `wait()` on the result to block until the job finishes.

        Args:
            stmt: The SQL statement.

        Returns:
            The result, which provides the rows and the job client, if any.

        Raises:
            SqlError: If the statement is invalid. The message includes the line and column.

        Example:
            >>> with t_env.execute_sql("SELECT 1 + 2").collect() as rows:
            ...     [row[0] for row in rows]
            [3]
        """
        return StatementExecutor(self).execute(stmt)

    def sql_query(self, query: str) -> Table:
        """Create a table from a SQL query. The query runs only when its result is requested.

        Args:
            query: The SQL query.

        Returns:
            A table that represents the result of the query.

        Raises:
            SqlError: If the query is invalid.

        Example:
            >>> table = t_env.sql_query("SELECT UPPER('flink') AS name")
            >>> [row[0] for row in table.execute().collect()]
            ['FLINK']
        """
        node, text = self._session.dialect.statement(query)
        if not isinstance(node, Query):
            raise text.error("expected a query", node.position)
        relation = self._session.bound(node, text)
        return Table(self._session, relation, displayed_statement(text, node.position))

    def explain_sql(self, stmt: str, *extra_details: ExplainDetail) -> str:
        """Return the execution plan of a statement without executing it.

        Args:
            stmt: A query or an INSERT statement.
            *extra_details: Additional details to include in the plan.

        Raises:
            SqlError: If the statement is invalid.

        Example:
            >>> t_env.create_temporary_view("words", t_env.from_elements(["a"], ["word"]))
            >>> plan = t_env.explain_sql("SELECT UPPER(word) FROM words")
            >>> "UPPER" in plan
            True
        """
        return StatementExecutor(self).explain(stmt, extra_details)

    def create_statement_set(self) -> StatementSet:
        """Create a statement set, which runs several INSERT statements as one job.

        Returns:
            An empty statement set.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE TABLE sink (n INT) WITH ('connector' = 'blackhole')"
            ... )
            >>> statements = t_env.create_statement_set()
            >>> _ = statements.add_insert_sql("INSERT INTO sink VALUES (1)")
            >>> _ = statements.add_insert_sql("INSERT INTO sink VALUES (2)")
            >>> statements.execute().wait()
        """
        return StatementSet(self._session)

    def sql_update(self, stmt: str) -> None:
        """Buffer an INSERT until `execute` is called, or run any other statement immediately.

        This method exists for compatibility with PyFlink 1.13.

        Args:
            stmt: The SQL statement.

        Raises:
            SqlError: If the statement is invalid.

        Example:
            >>> t_env.sql_update("CREATE TABLE sink (n INT) WITH ('connector'='blackhole')")
            >>> t_env.sql_update("INSERT INTO sink VALUES (1)")
            >>> t_env.execute("insert")
        """
        node, text = self._session.dialect.statement(stmt)
        if isinstance(node, Insert):
            self._pending().add_statement(node, text)
        else:
            self.execute_sql(stmt)

    def insert_into(self, target_path: str, table: Table) -> None:
        """Write a table to a registered sink table on the next call to `execute`.

        This method exists for compatibility with PyFlink 1.13.

        Args:
            target_path: The path of the sink table.
            table: The table to write.

        Example:
            >>> t_env.sql_update("CREATE TABLE sink (n INT) WITH ('connector'='blackhole')")
            >>> t_env.insert_into("sink", t_env.sql_query("SELECT 1"))
            >>> t_env.execute("insert")
        """
        table.insert_into(target_path)

    def execute(self, job_name: str = "") -> None:
        """Run the buffered inserts as one job and wait for the job to finish.

        Inserts are buffered by `sql_update`, `insert_into` and `Table.insert_into`. This method
        exists for compatibility with PyFlink 1.13.

        Args:
            job_name: The name of the job.

        Raises:
            SqlError: If no inserts are buffered.
            JobFailedError: If the job fails.

        Example:
            >>> t_env.sql_update("CREATE TABLE sink (n INT) WITH ('connector'='blackhole')")
            >>> t_env.sql_update("INSERT INTO sink VALUES (1)")
            >>> t_env.execute("insert")
        """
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
        """Register a table for the duration of this session.

        Args:
            path: The table path, in the form `[[catalog.]database.]name`.
            descriptor: The connector, schema and options of the table.
            ignoreIfExists: Whether to do nothing if a table or view with this path exists.

        Raises:
            SqlError: If the connector is unknown, an option or column is invalid, or the session
                already uses the path and `ignoreIfExists` is false.

        Example:
            >>> from flowyarn.table import Schema, TableDescriptor
            >>> schema = Schema.new_builder().column("n", "INT").build()
            >>> source = TableDescriptor.for_connector("datagen").schema(schema).build()
            >>> t_env.create_temporary_table("numbers", source)
            >>> t_env.list_tables()
            ['numbers']
        """
        if not (ignoreIfExists and self._has(path)):
            self._session.add_table(parse_path(path), descriptor, SqlText(""))

    def create_table(
        self,
        path: str,
        descriptor: TableDescriptor,
        ignoreIfExists: bool = False,
    ) -> None:
        """Create a table in a catalog.

        An external catalog stores the table in the external system. In an in-memory catalog, this
        method is equivalent to `create_temporary_table`.

        Args:
            path: The table path, in the form `[[catalog.]database.]name`.
            descriptor: The connector, schema and options of the table.
            ignoreIfExists: Whether to do nothing if a table or view with this path exists.

        Raises:
            SqlError: If the catalog is read-only, the connector is unknown, an option or column is
                invalid, or the path is in use and `ignoreIfExists` is false.

        Example:
            >>> from flowyarn.table import Schema, TableDescriptor
            >>> schema = Schema.new_builder().column("n", "INT").build()
            >>> source = TableDescriptor.for_connector("datagen").schema(schema).build()
            >>> t_env.create_table("numbers", source)
            >>> t_env.list_tables()
            ['numbers']
        """
        if not (ignoreIfExists and self._has(path)):
            names = parse_path(path)
            owner = self._catalogs.owner(self._catalogs.path(names)[0])
            self._session.add_table(names, descriptor, SqlText(""), owner)

    def create_temporary_view(
        self, view_path: str, table_or_data_stream: Table | DataStream, *fields_or_schema: Any
    ) -> None:
        """Register a table or a data stream as a view for the duration of this session.

        Args:
            view_path: The view path, in the form `[[catalog.]database.]name`.
            table_or_data_stream: The table or stream that defines the view.
            *fields_or_schema: The column names or `Schema` of a stream, as in
                `StreamTableEnvironment.from_data_stream`. Ignored for a table.

        Raises:
            SqlError: If the session already uses the path, or the database does not exist.

        Example:
            >>> t_env.create_temporary_view("numbers", t_env.from_elements([1, 2], ["n"]))
            >>> result = t_env.execute_sql("SELECT n * 10 FROM numbers")
            >>> sorted(row[0] for row in result.collect())
            [10, 20]
        """
        table = table_or_data_stream
        if not isinstance(table, Table):
            relation = relation_of(self._session, table, fields_or_schema)
        else:
            relation = table._relation
        self._catalogs.put(parse_path(view_path), View(relation), replaces=False)

    def create_view(self, view_path: str, table: Table, ignore_if_exists: bool = False) -> None:
        """Register a table as a view.

        As with `create_temporary_view`, the view exists only in this session.

        Args:
            view_path: The view path, in the form `[[catalog.]database.]name`.
            table: The table that defines the view.
            ignore_if_exists: Whether to do nothing if a table or view with this path exists.

        Raises:
            SqlError: If the database does not exist, or the session already uses the path and
                `ignore_if_exists` is false.

        Example:
            >>> t_env.create_view("numbers", t_env.from_elements([1, 2]))
            >>> t_env.list_views()
            ['numbers']
        """
        if not (ignore_if_exists and self._has(view_path)):
            self.create_temporary_view(view_path, table)

    def _has(self, path: str) -> bool:
        return self._catalogs.entry(self._catalogs.path(parse_path(path))) is not None

    def register_table_source(self, name: str, table_source: TableSource) -> None:
        """Register a legacy table source as a temporary table.

        Args:
            name: The name of the table.
            table_source: The source, such as a `CsvTableSource`.

        Raises:
            SqlError: If the session already uses the name.

        Example:
            >>> from flowyarn.table import CsvTableSource, DataTypes
            >>> source = CsvTableSource("words.csv", ["word"], [DataTypes.STRING()])
            >>> t_env.register_table_source("words", source)
            >>> t_env.list_tables()
            ['words']
        """
        check_argument(table_source, TableSource)
        self.create_temporary_table(name, table_source.descriptor)

    def register_table_sink(self, name: str, table_sink: TableSink) -> None:
        """Register a legacy table sink as a temporary table.

        Args:
            name: The name of the table.
            table_sink: The sink, such as a `CsvTableSink`.

        Raises:
            SqlError: If the session already uses the name.

        Example:
            >>> from flowyarn.table import CsvTableSink, DataTypes
            >>> sink = CsvTableSink(["word"], [DataTypes.STRING()], "words.csv")
            >>> t_env.register_table_sink("words", sink)
            >>> t_env.list_tables()
            ['words']
        """
        check_argument(table_sink, TableSink)
        self.create_temporary_table(name, table_sink.descriptor)

    def from_table_source(self, table_source: TableSource) -> Table:
        """Return a table that reads from a legacy table source.

        Args:
            table_source: The source, such as a `CsvTableSource`.

        Example:
            >>> from flowyarn.table import CsvTableSource, DataTypes
            >>> source = CsvTableSource("words.csv", ["word"], [DataTypes.STRING()])
            >>> t_env.from_table_source(source).get_schema().get_field_names()
            ['word']
        """
        check_argument(table_source, TableSource)
        return self.from_descriptor(table_source.descriptor)

    def connect(self, connector_descriptor: object) -> NoReturn:
        """Raise an error, because PyFlink has removed this method. Use CREATE TABLE instead.

        Args:
            connector_descriptor: Ignored.

        Raises:
            ProgramError: Always.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE TABLE words (word STRING) WITH "
            ...     "('connector' = 'filesystem', 'path' = 'words.json', 'format' = 'json')"
            ... )
            >>> t_env.list_tables()
            ['words']
        """
        raise ProgramError(
            "TableEnvironment.connect() was removed",
            hint="use execute_sql(\"CREATE TABLE t (word STRING) WITH ('connector' = 'filesystem', "
            "'path' = 'words.csv', 'format' = 'csv')\")",
        )

    def register_table(self, name: str, table: Table) -> None:
        """Register a table as a temporary view.

        This is the PyFlink 1.10 name of `create_temporary_view`.

        Args:
            name: The name of the view.
            table: The table that defines the view.

        Raises:
            SqlError: If the session already uses the name.

        Example:
            >>> t_env.register_table("numbers", t_env.from_elements([1, 2]))
            >>> t_env.list_views()
            ['numbers']
        """
        self.create_temporary_view(name, table)

    def drop_temporary_table(self, table_path: str) -> bool:
        """Drop a table that is registered in this session.

        Args:
            table_path: The path of the table.

        Returns:
            Whether the table existed.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE TEMPORARY TABLE numbers (n INT) WITH ('connector' = 'datagen')"
            ... )
            >>> t_env.drop_temporary_table("numbers")
            True
        """
        path = self._catalogs.path(parse_path(table_path))
        exists = isinstance(self._catalogs.entries.get(path), TableDescriptor)
        if exists:
            self._catalogs.discard(path)
        return exists

    def drop_table(self, table_path: str, ignore_if_not_exists: bool = True) -> bool:
        """Drop a table from this session or, if the session has none, from its external catalog.

        Args:
            table_path: The path of the table.
            ignore_if_not_exists: Whether to return `False` instead of raising an error if the table
                does not exist.

        Returns:
            Whether the table existed.

        Raises:
            SqlError: If the table belongs to a read-only catalog, or does not exist and
                `ignore_if_not_exists` is false.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen')"
            ... )
            >>> t_env.drop_table("numbers")
            True
            >>> t_env.drop_table("numbers")
            False
        """
        dropped = self.drop_temporary_table(table_path)
        catalog, database, name = self._catalogs.path(parse_path(table_path))
        if not dropped and catalog in self._catalogs.outside and self._has(table_path):
            owner = self._catalogs.owner(catalog)
            assert owner is not None, "an external catalog always has a backend"
            owner.drop(database, name)
            dropped = True
        return self._check_dropped(dropped, table_path, ignore_if_not_exists)

    def _check_dropped(self, dropped: bool, path: str, ignore: bool) -> bool:
        if not (dropped or ignore):
            raise SqlError(f"table or view {path!r} does not exist")
        return dropped

    def drop_temporary_view(self, view_path: str) -> bool:
        """Drop a view that is registered in this session.

        Args:
            view_path: The path of the view.

        Returns:
            Whether the view existed.

        Example:
            >>> t_env.create_temporary_view("numbers", t_env.from_elements([1, 2]))
            >>> t_env.drop_temporary_view("numbers")
            True
        """
        path = self._catalogs.path(parse_path(view_path))
        exists = isinstance(self._catalogs.entries.get(path), View)
        if exists:
            self._catalogs.discard(path)
        return exists

    def drop_view(self, view_path: str, ignore_if_not_exists: bool = True) -> bool:
        """Drop a view.

        Unlike in Flink, this method also drops a temporary view, because every view exists only in
        this session.

        Args:
            view_path: The path of the view.
            ignore_if_not_exists: Whether to return `False` instead of raising an error if the view
                does not exist.

        Returns:
            Whether the view existed.

        Raises:
            SqlError: If the view does not exist and `ignore_if_not_exists` is false.

        Example:
            >>> t_env.create_view("numbers", t_env.from_elements([1, 2]))
            >>> t_env.drop_view("numbers")
            True
        """
        return self._check_dropped(
            self.drop_temporary_view(view_path), view_path, ignore_if_not_exists
        )

    def create_model(
        self, model_path: str, descriptor: ModelDescriptor, ignore_if_exists: bool = False
    ) -> None:
        """Register a model in an in-memory catalog.

        Args:
            model_path: The path, in the form `[[catalog.]database.]name`.
            descriptor: The provider, schemas and options of the model.
            ignore_if_exists: Whether to do nothing if a model with this path exists.

        Raises:
            SqlError: If the definition is invalid, the catalog is external, or the path is in use.

        Example:
            >>> from flowyarn.table import ModelDescriptor, Schema
            >>> schema = Schema.new_builder().column("x", "DOUBLE").build()
            >>> model = ModelDescriptor.for_provider("python").option("class", "models.Scaler")
            >>> descriptor = model.input_schema(schema).output_schema(schema).build()
            >>> t_env.create_model("scaler", descriptor)
        """
        path = parse_path(model_path)
        create_model(
            self._catalogs, path, descriptor, temporary=False, if_not_exists=ignore_if_exists
        )

    def create_temporary_model(
        self, model_path: str, descriptor: ModelDescriptor, ignore_if_exists: bool = False
    ) -> None:
        """Register a model for the duration of this session.

        Args:
            model_path: The path, in the form `[[catalog.]database.]name`.
            descriptor: The provider, schemas and options of the model.
            ignore_if_exists: Whether to do nothing if a model with this path exists.

        Raises:
            SqlError: If the definition is invalid or the path is in use.

        Example:
            >>> from flowyarn.table import ModelDescriptor, Schema
            >>> schema = Schema.new_builder().column("x", "DOUBLE").build()
            >>> model = ModelDescriptor.for_provider("python").option("class", "models.Scaler")
            >>> descriptor = model.input_schema(schema).output_schema(schema).build()
            >>> t_env.create_temporary_model("scaler", descriptor)
        """
        path = parse_path(model_path)
        create_model(
            self._catalogs, path, descriptor, temporary=True, if_not_exists=ignore_if_exists
        )

    def drop_model(self, model_path: str, ignore_if_not_exists: bool = True) -> bool:
        """Drop a model. Running jobs are not affected.

        Args:
            model_path: The path of the model.
            ignore_if_not_exists: Whether to return `False` instead of raising an error if the model
                does not exist.

        Returns:
            Whether the model existed.

        Raises:
            SqlError: If the model does not exist and `ignore_if_not_exists` is false.

        Example:
            >>> t_env.drop_model("unknown")
            False
        """
        if not ignore_if_not_exists:
            self.from_model(model_path)
        return self._catalogs.drop_model(parse_path(model_path))

    def drop_temporary_model(self, model_path: str) -> bool:
        """Drop a model, like `drop_model`.

        Args:
            model_path: The path of the model.

        Returns:
            Whether the model existed.

        Example:
            >>> t_env.drop_temporary_model("unknown")
            False
        """
        return self.drop_model(model_path)

    def list_models(self) -> list[str]:
        """Return the sorted names of the models in the current database."""
        return self._catalogs.model_names()

    def list_temporary_models(self) -> list[str]:
        """Return the same names as `list_models`, because every model ends with its session."""
        return self.list_models()

    def from_model(self, model: str | ModelDescriptor) -> Model:
        """Return a model whose `predict` method applies it to tables.

        Args:
            model: The path of a registered model, or the definition of an unregistered model.

        Raises:
            SqlError: If no model has this path, or the definition is invalid.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE MODEL fraud INPUT (amount DOUBLE) OUTPUT (risk DOUBLE) "
            ...     "WITH ('provider' = 'python', 'class' = 'scoring.Forest')"
            ... )
            >>> payments = t_env.from_elements([9.5], ["total"])
            >>> scores = t_env.from_model("fraud").predict(payments, ["total"])
            >>> scores.get_schema().get_field_names()
            ['total', 'risk']
        """
        if isinstance(model, ModelDescriptor):
            provider_of("anonymous", model)
            return Model("anonymous", model)
        path = parse_path(model)
        return Model(self._catalogs.qualified_name(path), self._catalogs.model(path, SqlText("")))

    def from_path(self, path: str) -> Table:
        """Return a registered table or view.

        Args:
            path: The path, in the form `[[catalog.]database.]name`. Omitted parts default to the
                current catalog and database.

        Raises:
            SqlError: If no table or view has this path.

        Example:
            >>> t_env.create_temporary_view("numbers", t_env.from_elements([1, 2], ["n"]))
            >>> t_env.from_path("numbers").get_schema().get_field_names()
            ['n']
        """
        self._session.apply_settings()
        node, text = TableName(parse_path(path)), SqlText("")
        entry = self._catalogs.find(node.path, text, node.position)
        relation = self._catalogs.relation_of(entry, node, text)
        declared = entry.schema if isinstance(entry, TableDescriptor) else None
        return Table(self._session, relation, declared=declared)

    def scan(self, *table_path: str) -> Table:
        """Return a registered table or view, like `from_path`, from the parts of its path.

        Args:
            *table_path: The optional catalog, the optional database and the table name.

        Raises:
            SqlError: If no table or view has this path.

        Example:
            >>> t_env.create_temporary_view("numbers", t_env.from_elements([1, 2], ["n"]))
            >>> t_env.scan("default_database", "numbers").get_schema().get_field_names()
            ['n']
        """
        return self.from_path(".".join(table_path))

    def from_descriptor(self, descriptor: TableDescriptor) -> Table:
        """Return an anonymous table, which is not registered in any catalog.

        Args:
            descriptor: The connector, schema and options of the table.

        Raises:
            SqlError: If the connector is unknown, or an option or column is invalid.

        Example:
            >>> from flowyarn.table import Schema, TableDescriptor
            >>> schema = Schema.new_builder().column("n", "INT").build()
            >>> source = TableDescriptor.for_connector("datagen").schema(schema).build()
            >>> t_env.from_descriptor(source).get_schema().get_field_names()
            ['n']
        """
        connectors.check(descriptor)
        self._session.apply_settings()
        catalogs = self._catalogs
        relation = table_relation(
            "*anonymous*", descriptor, catalogs, SqlText(""), deduplicates=catalogs.deduplicates
        )
        return Table(self._session, relation, declared=descriptor.schema)

    def list_tables(self) -> list[str]:
        """Return the sorted names of the tables and views in the current database."""
        return self._catalogs.names()

    list_temporary_tables = list_tables

    def list_views(self) -> list[str]:
        """Return the sorted names of the views in the current database."""
        return self._catalogs.names(View)

    list_temporary_views = list_views

    def list_modules(self) -> list[str]:
        """Return the names of the enabled function modules, in resolution order."""
        return list(self._catalogs.modules.used)

    def list_full_modules(self) -> list[ModuleEntry]:
        """Return the loaded function modules, each with whether it is enabled."""
        return [ModuleEntry(*entry) for entry in self._catalogs.modules.entries()]

    def load_module(self, module_name: str, module: Module) -> None:
        """Load a `HiveModule` with a warning. The module adds no functions.

        While the module is enabled, a call of a built-in function that Hive defines differently is
        an error.

        Args:
            module_name: The name under which the module is loaded.
            module: A `HiveModule`.

        Raises:
            NoJvmError: If `module` is any other module.
            SqlError: If the name is in use.

        Example:
            >>> from flowyarn.table.module import HiveModule
            >>> t_env.load_module("hive", HiveModule())
            >>> t_env.list_modules()
            ['core', 'hive']
        """
        if not isinstance(module, HiveModule):
            raise no_jvm(f"loading the module {module_name!r}")
        self._catalogs.changed_modules().load(module_name, HIVE)

    def unload_module(self, module_name: str) -> None:
        """Unload a function module. The built-in functions remain available without `core`.

        Args:
            module_name: The name of the module.

        Raises:
            SqlError: If the module is not loaded.

        Example:
            >>> _ = t_env.execute_sql("LOAD MODULE hive")
            >>> t_env.unload_module("hive")
            >>> t_env.list_modules()
            ['core']
        """
        self._catalogs.changed_modules().unload(module_name)

    def use_modules(self, *module_names: str) -> None:
        """Enable only the listed function modules, and resolve function names in their order.

        Args:
            *module_names: The names of loaded modules.

        Raises:
            SqlError: If a module is not loaded or is listed twice.

        Example:
            >>> t_env.use_modules("core")
            >>> t_env.list_modules()
            ['core']
        """
        self._catalogs.changed_modules().use(module_names)

    def get_catalog(self, catalog_name: str) -> Catalog | None:
        """Return the catalog with the given name, or `None` if it does not exist.

        Args:
            catalog_name: The name of the catalog.
        """
        exists = catalog_name in self._catalogs.catalog_names()
        return Catalog(catalog_name, self._catalogs) if exists else None

    def create_catalog(self, catalog_name: str, catalog_descriptor: CatalogDescriptor) -> None:
        """Create a catalog, like the CREATE CATALOG statement.

        Args:
            catalog_name: The name of the catalog.
            catalog_descriptor: The descriptor with the catalog's options.

        Raises:
            SqlError: If a catalog with this name exists, or the options are invalid.

        Example:
            >>> from flowyarn.common import Configuration
            >>> from flowyarn.table.catalog import CatalogDescriptor
            >>> options = Configuration().set_string("type", "generic_in_memory")
            >>> t_env.create_catalog("sales", CatalogDescriptor.of("sales", options))
            >>> t_env.list_catalogs()
            ['default_catalog', 'sales']
        """
        self._catalogs.create(catalog_name, catalog_descriptor.options)

    def register_catalog(self, catalog_name: str, catalog: Catalog) -> None:
        """Register a catalog for the duration of this session.

        Args:
            catalog_name: The name to register the catalog under.
            catalog: The catalog, such as a `JdbcCatalog` or `HiveCatalog`.

        Raises:
            SqlError: If a catalog with this name exists.

        Example:
            >>> from flowyarn.table.catalog import HiveCatalog
            >>> t_env.register_catalog("hive", HiveCatalog("hive"))  # doctest: +SKIP
        """
        catalog.add_to(self._catalogs, catalog_name)

    def list_catalogs(self) -> list[str]:
        """Return the sorted names of all catalogs."""
        return self._catalogs.catalog_names()

    def list_databases(self) -> list[str]:
        """Return the sorted names of the databases in the current catalog."""
        return sorted(self._catalogs.databases_of(self._catalogs.current[0]))

    def get_current_catalog(self) -> str:
        """Return the name of the catalog in which unqualified names are resolved."""
        return self._catalogs.current[0]

    def get_current_database(self) -> str:
        """Return the name of the database in which unqualified names are resolved."""
        return self._catalogs.current[1]

    def use_catalog(self, catalog_name: str) -> None:
        """Set the current catalog and switch to its default database.

        Args:
            catalog_name: The catalog in which to resolve unqualified names.

        Raises:
            SqlError: If the catalog does not exist.

        Example:
            >>> _ = t_env.execute_sql(
            ...     "CREATE CATALOG sales WITH ('type' = 'generic_in_memory')"
            ... )
            >>> t_env.use_catalog("sales")
            >>> t_env.get_current_catalog()
            'sales'
        """
        self._catalogs.current = catalog_name, self._catalogs.databases_of(catalog_name)[0]

    def use_database(self, database_name: str) -> None:
        """Set the current database.

        Args:
            database_name: The database in which to resolve unqualified names.

        Raises:
            SqlError: If the database does not exist in the current catalog.

        Example:
            >>> _ = t_env.execute_sql("CREATE DATABASE sales")
            >>> t_env.use_database("sales")
            >>> t_env.get_current_database()
            'sales'
        """
        catalog = self._catalogs.current[0]
        if not self._catalogs.has_database(catalog, database_name):
            raise SqlError(f"database {database_name!r} does not exist")
        self._catalogs.current = catalog, database_name

    # ------------------------------------------------------------------------------ functions

    def create_temporary_function(self, path: str, function: Any) -> None:
        """Register a user-defined function so that queries can call it by name.

        An existing user-defined function with the same name is replaced.

        Args:
            path: The case-insensitive function name. A catalog or database prefix is ignored.
            function: A function created with `udf`, `udtf`, `udaf` or `udtaf`. An
                `AggregateFunction` or `TableAggregateFunction` class or instance is also accepted
                if it implements `get_result_type`.

        Raises:
            ProgramError: If the function does not declare its result type.

        Example:
            >>> from flowyarn.table.udf import udf
            >>> add_one = udf(lambda n: n + 1, result_type="INT")
            >>> t_env.create_temporary_function("add_one", add_one)
            >>> [row[0] for row in t_env.execute_sql("SELECT add_one(41)").collect()]
            [42]
        """
        self._catalogs.functions[path.rpartition(".")[2].lower()] = wrapped(function)

    def create_temporary_system_function(self, name: str, function: Any) -> None:
        """Register a user-defined function so that queries can call it by name.

        Equivalent to `create_temporary_function`, because functions do not belong to a catalog.

        Args:
            name: The case-insensitive function name.
            function: The function, as in `create_temporary_function`.

        Raises:
            ProgramError: If the function does not declare its result type.

        Example:
            >>> from flowyarn.table.udf import udf
            >>> add_one = udf(lambda n: n + 1, result_type="INT")
            >>> t_env.create_temporary_system_function("add_one", add_one)
            >>> t_env.list_user_defined_functions()
            ['add_one']
        """
        self.create_temporary_function(name, function)

    register_function = create_temporary_system_function

    def create_java_temporary_function(self, path: str, function_class_name: str) -> None:
        """Not supported, because Java functions require a JVM.

        Args:
            path: Unused.
            function_class_name: The name of the Java class, used in the error message.

        Raises:
            NoJvmError: Always.

        Example:
            >>> from flowyarn.util.java_names import NoJvmError
            >>> try:
            ...     t_env.create_java_temporary_function("hash", "com.example.Hash")
            ... except NoJvmError:
            ...     print("not supported")
            not supported
        """
        raise NoJvmError(
            f"cannot load Java class {function_class_name}: there is no JVM",
            hint="implement the function in Python with @udf(result_type=...)",
        )

    create_java_function = create_java_temporary_function
    register_java_function = create_java_temporary_system_function = create_java_temporary_function

    def drop_temporary_function(self, path: str) -> bool:
        """Drop a user-defined function.

        Args:
            path: The case-insensitive function name. A catalog or database prefix is ignored.

        Returns:
            Whether the function existed.

        Example:
            >>> from flowyarn.table.udf import udf
            >>> add_one = udf(lambda n: n + 1, result_type="INT")
            >>> t_env.create_temporary_function("add_one", add_one)
            >>> t_env.drop_temporary_function("add_one")
            True
        """
        return self._catalogs.functions.pop(path.rpartition(".")[2].lower(), None) is not None

    def drop_temporary_system_function(self, name: str) -> bool:
        """Drop a user-defined function.

        Equivalent to `drop_temporary_function`, because functions do not belong to a catalog.

        Args:
            name: The case-insensitive function name.

        Returns:
            Whether the function existed.

        Example:
            >>> t_env.drop_temporary_system_function("unknown")
            False
        """
        return self.drop_temporary_function(name)

    drop_function = drop_temporary_function

    def list_functions(self) -> list[str]:
        """Return the sorted, lowercase names of all built-in and user-defined functions."""
        # Names that begin with $ are internal functions.
        built_in_names = [name.lower() for name in built_ins() if not name.startswith("$")]
        return sorted({*built_in_names, *self._catalogs.function_names()})

    def list_user_defined_functions(self) -> list[str]:
        """Return the sorted, lowercase names of all user-defined functions."""
        return self._catalogs.function_names()

    # ---------------------------------------------------------------------------- in-memory tables

    def from_elements(
        self,
        elements: Iterable[Any],
        schema: DataType | Sequence[str] | None = None,
        verify_schema: bool = True,
    ) -> Table:
        """Create a table from a collection of rows.

        Args:
            elements: Tuples, lists or `Row` objects of equal length, or expressions. Any other
                value becomes a row with a single column. A naive `datetime` for a TIMESTAMP_LTZ
                is in the session time zone.
            schema: A `DataTypes.ROW` type or the column names. By default, the columns are named
                `_1`, `_2` and so on, or `EXPR$0`, `EXPR$1` and so on if the elements are
                expressions. Without a row type, the column types are inferred from the values.
            verify_schema: Ignored. Values are always converted to the column types.

        Returns:
            A bounded table with one row per element.

        Raises:
            TypeMismatchError: If a value does not match the type of its column.
            ProgramError: If `elements` is empty and `schema` is not a row type.

        Example:
            >>> table = t_env.from_elements([(1, "a"), (2, "b")], ["id", "name"])
            >>> sorted(tuple(row) for row in table.execute().collect())
            [(1, 'a'), (2, 'b')]
        """
        return table_of(self._session, elements, schema)

    def from_pandas(self, pdf: pd.DataFrame, schema: Any = None, splits_num: int = 1) -> Table:
        """Create a table from a pandas DataFrame.

        Args:
            pdf: The DataFrame. Its index is not included in the table.
            schema: A `DataTypes.ROW` type, a list of column names or a list of column types. Names
                and types that are not specified are derived from the DataFrame. A column with a
                time zone becomes a TIMESTAMP_LTZ.
            splits_num: Ignored. The rows are always read in order.

        Returns:
            A bounded table with the rows of the DataFrame.

        Example:
            >>> import pandas as pd
            >>> table = t_env.from_pandas(pd.DataFrame({"id": [1, 2], "name": ["a", "b"]}))
            >>> sorted(tuple(row) for row in table.execute().collect())
            [(1, 'a'), (2, 'b')]
        """
        from flowyarn.table.data_frames import types_of

        if not isinstance(schema, RowType):
            names_or_types = list(pdf.columns if schema is None else schema)
            if names_or_types and isinstance(names_or_types[0], DataType):
                names, types = list(pdf.columns), names_or_types
            else:
                names, types = names_or_types, types_of(pdf)
            pairs = zip(map(str, names), types, strict=True)
            schema = RowType([RowField(name, data_type) for name, data_type in pairs])
        return self.from_elements(python_value(pdf), schema)


class StreamTableEnvironment(TableEnvironment):
    """A table environment that converts between tables and data streams.

    Use `create` to obtain an instance.

    Args:
        env: The stream execution environment that runs the jobs.
    """

    @staticmethod
    def create(  # type: ignore[override]
        stream_execution_environment: StreamExecutionEnvironment | None = None,
        environment_settings: EnvironmentSettings | None = None,
    ) -> StreamTableEnvironment:
        """Create a table environment that integrates with the DataStream API.

        Args:
            stream_execution_environment: The environment that runs the jobs. If `None`, an
                environment is created from the configuration in `environment_settings`.
            environment_settings: Optional settings. If an environment is passed, the settings can
                only switch it to batch mode, and their other options are ignored.

        Returns:
            The new table environment.

        Example:
            >>> from flowyarn.table import StreamTableEnvironment
            >>> table_env = StreamTableEnvironment.create(env)
            >>> table_env.list_tables()
            []
        """
        settings = environment_settings or EnvironmentSettings()
        env = stream_execution_environment
        if env is None:
            env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        return _with_mode(StreamTableEnvironment(env), settings)

    def from_data_stream(self, data_stream: DataStream, *fields_or_schema: Any) -> Table:
        """Convert a data stream to an insert-only table.

        Args:
            data_stream: The stream to convert. If the stream's type is a tuple or row type, each
                field becomes a column. Otherwise, the table has a single column.
            *fields_or_schema: The columns, as in `col("a"), col("b")`, or a single `Schema`.
                One column may be declared as the event time attribute with `col("ts").rowtime`.

        Returns:
            A table with one row per record.

        Example:
            >>> from flowyarn.common import Types
            >>> from flowyarn.table.expressions import col
            >>> row_type = Types.TUPLE([Types.INT(), Types.STRING()])
            >>> stream = env.from_collection([(1, "a"), (2, "b")], row_type)
            >>> table = t_env.from_data_stream(stream, col("id"), col("name"))
            >>> table.get_schema().get_field_names()
            ['id', 'name']
        """
        return Table(self._session, relation_of(self._session, data_stream, fields_or_schema))

    def from_changelog_stream(
        self,
        data_stream: DataStream,
        schema: Schema | None = None,
        changelog_mode: ChangelogMode | None = None,
    ) -> Table:
        """Convert a changelog stream to an updating table.

        Args:
            data_stream: A stream of `Row` objects. The `RowKind` of each row specifies the change.
            schema: The columns of the table. Must have a primary key for `ChangelogMode.upsert()`.
                `None` derives the columns from the stream.
            changelog_mode: The row kinds that the stream contains. `None` means all row kinds.

        Returns:
            The table that results from applying the changes.

        Raises:
            ProgramError: If the mode is upsert and the schema has no primary key.

        Example:
            >>> from flowyarn.common import Row, RowKind, Types
            >>> stream = env.from_collection(
            ...     [Row.of_kind(RowKind.INSERT, "a"), Row.of_kind(RowKind.DELETE, "a")],
            ...     Types.ROW([Types.STRING()]),
            ... )
            >>> table = t_env.from_changelog_stream(stream)
            >>> [row.get_row_kind().name for row in table.execute().collect()]
            ['INSERT', 'DELETE']
        """
        schema = schema or Schema()
        is_upsert = changelog_mode == ChangelogMode.upsert()
        if is_upsert and not schema.primary_key:
            raise ProgramError(
                "upsert changelog mode requires a primary key",
                hint='Schema.new_builder().primary_key("id").build()',
            )
        keys = schema.primary_key if is_upsert else ()
        relation = relation_with_schema(
            self._session, data_stream, schema, are_changes=True, upsert_key=keys
        )
        return Table(self._session, relation)

    def to_data_stream(self, table: Table) -> DataStream:
        """Convert an insert-only table to a data stream.

        Args:
            table: The table to convert.

        Returns:
            A stream of `Row` objects.

        Raises:
            SqlError: If the table is updating. Use `to_changelog_stream` for such tables.

        Example:
            >>> stream = t_env.to_data_stream(t_env.from_elements([1, 2]))
            >>> [row[0] for row in stream.execute_and_collect()]
            [1, 2]
        """
        translation = self._session.translation()
        if translation.updates(table._relation):
            raise SqlError(
                "cannot convert an updating table to an insert-only stream",
                hint="use to_changelog_stream(table)",
            )
        return translation.rows(table._relation, local_times=True)

    def to_changelog_stream(
        self,
        table: Table,
        target_schema: Schema | None = None,
        changelog_mode: ChangelogMode | None = None,
    ) -> DataStream:
        """Convert a table to a changelog stream.

        Args:
            table: The table to convert.
            target_schema: The column types of the emitted rows. `None` uses the table's columns.
                Ignored if `changelog_mode` is insert-only.
            changelog_mode: The row kinds to emit. `None` means all row kinds.

        Returns:
            A stream of `Row` objects. The `RowKind` of each row specifies the change.

        Raises:
            SqlError: If the table is updating and the mode is insert-only, or the mode is upsert
                and no key is declared or can be derived.

        Example:
            >>> stream = t_env.to_changelog_stream(t_env.from_elements(["a", "b"]))
            >>> [(row.get_row_kind().name, row[0]) for row in stream.execute_and_collect()]
            [('INSERT', 'a'), ('INSERT', 'b')]
        """
        mode = changelog_mode or ChangelogMode.all()
        if not mode.updates:
            return self.to_data_stream(table)
        return changes_of(self._session, table._relation, target_schema, mode)

    def to_append_stream(self, table: Table, type_info: TypeInformation) -> DataStream:
        """Convert an insert-only table to a data stream of the given type.

        Args:
            table: The table to convert.
            type_info: The record type of the stream.

        Returns:
            A stream of tuples if `type_info` is a tuple type, otherwise of `Row` objects.

        Raises:
            SqlError: If the table is updating.

        Example:
            >>> from flowyarn.common import Types
            >>> table = t_env.from_elements(["a", "b"])
            >>> stream = t_env.to_append_stream(table, Types.TUPLE([Types.STRING()]))
            >>> list(stream.execute_and_collect())
            [('a',), ('b',)]
        """
        table = Table(self._session, with_declared_types(table._relation, type_info))
        to_tuples = isinstance(type_info, TupleTypeInfo)
        return mapped(self.to_data_stream(table), tuple if to_tuples else unnamed_row, type_info)

    def to_retract_stream(self, table: Table, type_info: TypeInformation) -> DataStream:
        """Convert a table to a stream of add and retract messages.

        Args:
            table: The table to convert.
            type_info: The type of the row in each message. A row type produces `Row` objects, and
                any other type produces tuples. Numeric columns are cast to fields of the types
                `FLOAT`, `DOUBLE` and `BIG_DEC`. Timestamp columns are cast to fields of the types
                `SQL_TIMESTAMP` and `INSTANT`, in the session time zone.

        Returns:
            A stream of `(flag, row)` pairs. The flag is `True` for an added row and `False` for a
            retracted row.

        Example:
            >>> from flowyarn.common import Types
            >>> table = t_env.from_elements(["a", "b"])
            >>> stream = t_env.to_retract_stream(table, Types.TUPLE([Types.STRING()]))
            >>> list(stream.execute_and_collect())
            [(True, ('a',)), (True, ('b',))]
        """
        convert: Callable[[Any], Any] = tuple
        if isinstance(type_info, RowTypeInfo):
            convert = partial(named_row, type_info.get_field_names())
        table = Table(self._session, with_declared_types(table._relation, type_info))
        changes = self.to_changelog_stream(table)
        return mapped(
            changes,
            lambda row: (row.get_row_kind().value % 2 == 0, convert(row)),
            Types.TUPLE([Types.BOOLEAN(), type_info]),
        )


class BatchTableEnvironment(TableEnvironment):
    """A table environment that runs in batch mode, for compatibility with PyFlink 1.13.

    Use `create` to obtain an instance. `TableEnvironment.create` with
    `EnvironmentSettings.in_batch_mode()` also runs in batch mode.

    Args:
        env: The stream execution environment that runs the jobs.
    """

    @staticmethod
    def create(  # type: ignore[override]
        execution_environment: ExecutionEnvironment | None = None,
        table_config: TableConfig | None = None,
        environment_settings: EnvironmentSettings | None = None,
    ) -> BatchTableEnvironment:
        """Create a table environment in batch mode.

        Args:
            execution_environment: The DataSet API environment that runs the jobs. If `None`, an
                environment is created from the configuration in `environment_settings`.
            table_config: Optional configuration to add to the new table environment.
            environment_settings: Optional settings, which are ignored if `execution_environment` is
                passed. Batch mode is used regardless of the mode that they specify.

        Returns:
            The new table environment.
        """
        base_settings = environment_settings or EnvironmentSettings()
        builder = EnvironmentSettings.new_instance().with_configuration(base_settings.configuration)
        settings = builder.in_batch_mode().build()
        if execution_environment is None:
            env = StreamExecutionEnvironment.get_execution_environment(settings.configuration)
        else:
            env = execution_environment.stream_environment
        table_env = _with_mode(BatchTableEnvironment(env), settings)
        if table_config is not None:
            table_env.get_config().add_configuration(table_config.get_configuration())
        return table_env


E = TypeVar("E", bound=TableEnvironment)


def _with_mode(table_env: E, settings: EnvironmentSettings) -> E:
    if not settings.is_streaming_mode():
        table_env._env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    return table_env
