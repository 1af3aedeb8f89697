"""The JDBC source, which reads the result of a query, optionally in parallel splits."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.connectors.jdbc.database import Database
from flowyarn.connectors.jdbc.options import JdbcConnectionOptions
from flowyarn.connectors.jdbc.parameters import JdbcParameterValuesProvider
from flowyarn.connectors.jdbc.placeholders import count_placeholders, is_ordered
from flowyarn.connectors.jdbc.query import JdbcReader, Query, QuerySplit, read_all
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.base import (
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumeratorContext,
)
from flowyarn.io.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch

#: A function that converts a result row to a record.
ResultExtractor = Callable[[Row], Any]


class JdbcSource(Source):
    """A bounded source that reads the result of a SQL query.

    Create it with `builder()`. To read in parallel, use a query such as `SELECT id, amount FROM
    orders WHERE id BETWEEN ? AND ? ORDER BY id` with a provider such as
    `JdbcNumericBetweenParametersProvider(1, 1_000_000).of_batch_num(20)`.

    If the outermost query has ORDER BY, a split resumes after its last checkpointed record on
    recovery. The clause must define a total order. Without ORDER BY, the row order is undefined, so
    the split is read again from the beginning.

    The running job fails with an `InputError` if the database is unreachable or rejects the query.

    Args:
        query: The query, its database and the settings for converting rows to records.
        parameters: The provider of each split's parameter values, or None for a single split.

    Example:
        >>> from flowyarn.common import Types, WatermarkStrategy
        >>> from flowyarn.datastream.connectors.jdbc import JdbcSource
        >>> source = (
        ...     JdbcSource.builder()
        ...     .set_db_url("jdbc:sqlite::memory:")
        ...     .set_sql("SELECT 1 AS id UNION SELECT 2 ORDER BY id")
        ...     .set_type_information(Types.ROW_NAMED(["id"], [Types.LONG()]))
        ...     .build()
        ... )
        >>> rows = env.from_source(source, WatermarkStrategy.no_watermarks(), "ids")
        >>> [row.id for row in rows.execute_and_collect()]
        [1, 2]
    """

    def __init__(self, query: Query, parameters: JdbcParameterValuesProvider | None) -> None:
        self._query = query
        self._parameters = parameters

    @staticmethod
    def builder() -> JdbcSourceBuilder:
        """Return a new builder for a JDBC source."""
        return JdbcSourceBuilder()

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> FixedSplitEnumerator:
        """Return an enumerator with one split for each set of parameter values.

        Args:
            context: The context of the enumerator.
            restored: The enumerator state from a checkpoint, or None for a fresh start.
        """
        return FixedSplitEnumerator(context, self._splits, restored)

    def bounded_replay(self, ends: dict[str, Any]) -> Source:
        """Return the source to use in a rehearsal (a dry run of a job without side effects).

        If the database can enforce read-only access, this source is returned unchanged. For other
        databases, the checks of `Source.bounded_replay` apply.

        Args:
            ends: The end positions used by earlier runs of the rehearsal. This source does not use
                them.

        Raises:
            ReadOnlyError: If the database cannot enforce read-only access and the source is not
                explicitly allowed.
        """
        return self if self._query.database.enforces_read_only else super().bounded_replay(ends)

    def _splits(self) -> list[QuerySplit]:
        parts = [()] if self._parameters is None else self._parameters.get_parameter_values()
        return [QuerySplit(str(index), parameters=tuple(part)) for index, part in enumerate(parts)]

    def create_reader(self, context: SourceReaderContext) -> SourceReader[Any]:
        """Return a reader that executes the query for each of its splits in turn.

        Args:
            context: The context of the reader.
        """
        return JdbcReader(context, self._query)

    def _for_table(self, time_units: Mapping[int, int]) -> JdbcSource:
        """Return a copy that truncates times and does not rely on the row order."""
        query = replace(self._query, ordered=False, time_units=time_units)
        return JdbcSource(query, self._parameters)

    def _read_all(self) -> Iterator[RecordBatch]:
        for split in self._splits():
            yield from read_all(self._query, split)

    def get_produced_type(self) -> TypeInformation | None:
        return self._query.type_info

    def __repr__(self) -> str:
        return f"JdbcSource({self._query.sql!r})"


class JdbcSourceBuilder:
    """A builder for `JdbcSource`. The URL and the query are required.

    The method names follow Flink's Java builder.
    """

    def __init__(self) -> None:
        self._connection = JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        self._filter_values: Sequence[Any] = ()
        self._sql: str | None = None
        self._type_info: TypeInformation | None = None
        self._extractor: ResultExtractor | None = None
        self._parameters: JdbcParameterValuesProvider | None = None
        self._fetch_size = 1024

    def set_db_url(self, db_url: str) -> JdbcSourceBuilder:
        """Set the database URL.

        Args:
            db_url: A JDBC URL such as `jdbc:mysql://host:3306/name`, or a SQLAlchemy URL.
        """
        self._connection.with_url(db_url)
        return self

    def set_driver_name(self, driver_name: str) -> JdbcSourceBuilder:
        """Set the Java driver's class name, for compatibility with Flink.

        Args:
            driver_name: The class name. It is ignored, because the URL determines the driver.
        """
        self._connection.with_driver_name(driver_name)
        return self

    def set_username(self, username: str) -> JdbcSourceBuilder:
        """Set the user name for authentication.

        Args:
            username: The name of the database user.
        """
        self._connection.with_user_name(username)
        return self

    def set_password(self, password: str) -> JdbcSourceBuilder:
        """Set the password for authentication.

        Args:
            password: The password of the database user.
        """
        self._connection.with_password(password)
        return self

    def set_connection_check_timeout_seconds(
        self, connection_check_timeout_seconds: int
    ) -> JdbcSourceBuilder:
        """Set the time to wait for an unreachable database before the job fails.

        Args:
            connection_check_timeout_seconds: The timeout in seconds. The default is 60.

        Raises:
            ConfigurationError: If the timeout is not a positive integer.
        """
        self._connection.with_connection_check_timeout_seconds(connection_check_timeout_seconds)
        return self

    def set_sql(self, sql: str) -> JdbcSourceBuilder:
        """Set the query to execute.

        Args:
            sql: The query, with a `?` for each value that the parameter provider supplies per
                split.
        """
        self._sql = sql
        return self

    def set_type_information(self, type_information: TypeInformation) -> JdbcSourceBuilder:
        """Set the type of the emitted records.

        Args:
            type_information: The record type. Without a result extractor, it must be a row or tuple
                type with one field per column.
        """
        self._type_info = type_information
        return self

    def set_result_extractor(self, result_extractor: ResultExtractor) -> JdbcSourceBuilder:
        """Set a function that converts each result row to a record.

        Args:
            result_extractor: A callable that takes a `Row` and returns the record. The row's fields
                are named after the columns.
        """
        self._extractor = result_extractor
        return self

    def set_jdbc_parameter_values_provider(
        self, parameter_values_provider: JdbcParameterValuesProvider
    ) -> JdbcSourceBuilder:
        """Divide the query into splits that are read in parallel.

        Args:
            parameter_values_provider: The provider of the `?` values for each split.
        """
        self._parameters = parameter_values_provider
        return self

    def set_result_set_fetch_size(self, result_set_fetch_size: int) -> JdbcSourceBuilder:
        """Set the number of rows to fetch at a time.

        Args:
            result_set_fetch_size: The number of rows. The default is 1024.

        Raises:
            ConfigurationError: If the fetch size is less than 1.
        """
        if result_set_fetch_size < 1:
            raise ConfigurationError(f"fetch size must be at least 1, got {result_set_fetch_size}")
        self._fetch_size = result_set_fetch_size
        return self

    def _set_filter_values(self, values: Sequence[Any]) -> None:
        self._filter_values = values

    def build(self) -> JdbcSource:
        """Return the configured source.

        Raises:
            ConfigurationError: If the URL or the query is missing, the URL is invalid, the
                parameter values do not match the placeholders, or a required package is missing.
        """
        connection = self._connection.build()
        if not self._sql:
            raise ConfigurationError(
                "a JDBC source has no query", hint="call set_sql('SELECT ...')"
            )
        database = Database(connection, InputError)
        placeholder_count = count_placeholders(self._sql, database.kind) - len(self._filter_values)
        parts = [()] if self._parameters is None else self._parameters.get_parameter_values()
        for part in parts:
            if len(part) != placeholder_count:
                raise ConfigurationError(
                    f"the query of the JDBC source has {placeholder_count} placeholders, but a "
                    "split has "
                    f"{len(part)} values",
                    detail=f"statement: {self._sql}\nparameters: {tuple(part)}",
                    hint="call set_jdbc_parameter_values_provider()" if not part else None,
                )
        query = Query(
            database,
            self._sql,
            self._type_info,
            self._extractor,
            self._fetch_size,
            ordered=is_ordered(self._sql, database.kind),
            filter_values=self._filter_values,
        )
        return JdbcSource(query, self._parameters)
