"""The JDBC source: the rows of a query, read in parallel where it has parts."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.common.types import Row
from flowyarn.connectors.jdbc.database import Database
from flowyarn.connectors.jdbc.options import JdbcConnectionOptions
from flowyarn.connectors.jdbc.parameters import JdbcParameterValuesProvider
from flowyarn.connectors.jdbc.placeholders import count_placeholders
from flowyarn.connectors.jdbc.query import JdbcReader, Query, QuerySplit
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.base import (
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumeratorContext,
)
from flowyarn.io.split_assigner import FixedSplitEnumerator

#: Makes a record from a row of the result.
ResultExtractor = Callable[[Row], Any]

_ORDERED: Final = re.compile(r"\bORDER\s+BY\b", re.IGNORECASE)


class JdbcSource(Source):
    """Reads the rows that a query finds, and ends; make one by `builder()`.

        source = (
            JdbcSource.builder()
            .set_db_url("jdbc:postgresql://localhost:5432/shop")
            .set_sql("SELECT id, amount FROM orders WHERE id BETWEEN ? AND ? ORDER BY id")
            .set_type_information(Types.ROW_NAMED(["id", "amount"], [Types.LONG(), Types.DOUBLE()]))
            .set_jdbc_parameter_values_provider(
                JdbcNumericBetweenParametersProvider(1, 1_000_000).of_batch_num(20)
            )
            .build()
        )

    After a failure a part goes on after its last record if the statement has an ORDER BY that
    leaves nothing open; else it is read again from its beginning, for nobody knows in which order.

    Raises (when the job runs):
        InputError: the database does not answer, or refuses the statement.
    """

    def __init__(self, query: Query, parameters: JdbcParameterValuesProvider | None) -> None:
        self._query = query
        self._parameters = parameters

    @staticmethod
    def builder() -> JdbcSourceBuilder:
        """Begin a source."""
        return JdbcSourceBuilder()

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> FixedSplitEnumerator:
        """A split for each part."""
        return FixedSplitEnumerator(context, self._splits, restored)

    def bounded_replay(self, ends: dict[str, Any]) -> Source:
        """Return this source if the database can enforce that the query only reads."""
        return self if self._query.database.enforces_read_only else super().bounded_replay(ends)

    def _splits(self) -> list[QuerySplit]:
        parts = [()] if self._parameters is None else self._parameters.get_parameter_values()
        return [QuerySplit(str(index), parameters=tuple(part)) for index, part in enumerate(parts)]

    def create_reader(self, context: SourceReaderContext) -> SourceReader[Any]:
        """Asks one part after the other."""
        return JdbcReader(context, self._query)

    def get_produced_type(self) -> TypeInformation | None:
        return self._query.type_info

    def __repr__(self) -> str:
        return f"JdbcSource({self._query.sql!r})"


class JdbcSourceBuilder:
    """Configures a `JdbcSource`. Needed: the URL and a query. The names are those of Java's."""

    def __init__(self) -> None:
        self._connection = JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        self._sql: str | None = None
        self._type_info: TypeInformation | None = None
        self._extractor: ResultExtractor | None = None
        self._parameters: JdbcParameterValuesProvider | None = None
        self._fetch_size = 1024

    def set_db_url(self, db_url: str) -> JdbcSourceBuilder:
        """Where the database is: `jdbc:mysql://host:3306/name`, or a URL of SQLAlchemy's."""
        self._connection.with_url(db_url)
        return self

    def set_driver_name(self, driver_name: str) -> JdbcSourceBuilder:
        """The class of Java's driver. Not needed: the URL says which database it is."""
        self._connection.with_driver_name(driver_name)
        return self

    def set_username(self, username: str) -> JdbcSourceBuilder:
        """Who logs in."""
        self._connection.with_user_name(username)
        return self

    def set_password(self, password: str) -> JdbcSourceBuilder:
        """That user's password."""
        self._connection.with_password(password)
        return self

    def set_connection_check_timeout_seconds(
        self, connection_check_timeout_seconds: int
    ) -> JdbcSourceBuilder:
        """How long to wait for a database that does not answer, before the job fails."""
        self._connection.with_connection_check_timeout_seconds(connection_check_timeout_seconds)
        return self

    def set_sql(self, sql: str) -> JdbcSourceBuilder:
        """The query; with a `?` for each value that tells a part from the others."""
        self._sql = sql
        return self

    def set_type_information(self, type_information: TypeInformation) -> JdbcSourceBuilder:
        """The type of the records. Without an extractor: a row type, a field for each column."""
        self._type_info = type_information
        return self

    def set_result_extractor(self, result_extractor: ResultExtractor) -> JdbcSourceBuilder:
        """Make something else of each Row, whose fields are named as the columns are."""
        self._extractor = result_extractor
        return self

    def set_jdbc_parameter_values_provider(
        self, parameter_values_provider: JdbcParameterValuesProvider
    ) -> JdbcSourceBuilder:
        """Cut the query into parts, which are read in parallel."""
        self._parameters = parameter_values_provider
        return self

    def set_result_set_fetch_size(self, result_set_fetch_size: int) -> JdbcSourceBuilder:
        """How many rows are fetched at once."""
        if result_set_fetch_size < 1:
            raise ConfigurationError(f"{result_set_fetch_size} rows cannot be fetched at once")
        self._fetch_size = result_set_fetch_size
        return self

    def build(self) -> JdbcSource:
        """The source.

        Raises:
            ConfigurationError: something is missing or does not fit, or a package is missing.
        """
        connection = self._connection.build()
        if not self._sql:
            raise ConfigurationError(
                "a JDBC source has no query", hint="call set_sql('SELECT ...')"
            )
        wanted = count_placeholders(self._sql)
        parts = [()] if self._parameters is None else self._parameters.get_parameter_values()
        for part in parts:
            if len(part) != wanted:
                raise ConfigurationError(
                    f"the query of a JDBC source takes {wanted} values, but a part has {len(part)}",
                    detail=f"statement: {self._sql}\npart: {tuple(part)}",
                    hint="call set_jdbc_parameter_values_provider()" if not part else None,
                )
        query = Query(
            Database(connection, InputError),
            self._sql,
            self._type_info,
            self._extractor,
            self._fetch_size,
            ordered=_ORDERED.search(self._sql) is not None,
        )
        return JdbcSource(query, self._parameters)
