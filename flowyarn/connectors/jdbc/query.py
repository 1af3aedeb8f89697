"""The splits and readers of the JDBC source."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation
from flowyarn.common.types import Row, row_maker
from flowyarn.config.options import CHECKPOINT_INTERVAL
from flowyarn.connectors.jdbc.database import Database, reason_of
from flowyarn.connectors.jdbc.placeholders import with_placeholders
from flowyarn.connectors.jdbc.values import typed_rows, use_text_values
from flowyarn.errors import InputError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.records.batch import RecordBatch
from flowyarn.records.conversion import converter

if TYPE_CHECKING:
    from sqlalchemy import Connection, CursorResult

logger = logging.getLogger(__name__)

#: The number of retries for a query after a transient error, before the job fails.
_RETRIES: Final = 3


class MissingNameError(InputError):
    """A query refers to a table or column that does not exist."""

    suppresses_restarts = True


@dataclass(frozen=True)
class Query:
    """A query and the settings for converting its rows to records.

    Attributes:
        type_info: The declared type of the records, or None.
        extractor: A function that converts a `Row` to a record, or None to emit the row.
        fetch_size: The number of rows per batch.
        ordered: Whether the statement has an ORDER BY clause.
        time_units: The units in microseconds to which times are truncated, by column index.
        filter_values: The values of the first placeholders. Splits do not store these values,
            because a job can be restored with another filter.
    """

    database: Database
    sql: str
    type_info: TypeInformation | None
    extractor: Callable[[Row], Any] | None
    fetch_size: int
    ordered: bool
    time_units: Mapping[int, int] = field(default_factory=dict)
    filter_values: Sequence[Any] = ()


@dataclass(frozen=True)
class QuerySplit(PositionedSplit):
    """A split that runs the query with one set of parameter values.

    The inherited `position` is the number of result rows already read.
    """

    parameters: tuple[Any, ...] = ()


class JdbcReader(SourceReaderBase[QuerySplit]):
    """A source reader that reads its splits sequentially."""

    def __init__(self, context: SourceReaderContext, query: Query) -> None:
        super().__init__(context)
        self._query = query
        if CHECKPOINT_INTERVAL.key in context.configuration and not query.ordered:
            logger.warning(
                "Query has no ORDER BY, so rows will be read again after a failure sql=%s",
                query.sql,
            )

    def add_splits(self, splits: Sequence[QuerySplit]) -> None:
        """Add splits. A restored position is dropped unless the query has ORDER BY."""
        resumable = self._resumable(splits)
        if resumable != list(splits):
            logger.warning("Query has no ORDER BY, so rows are read again sql=%s", self._query.sql)
        super().add_splits(resumable)

    def create_split_reader(self, split: QuerySplit) -> SplitReader[QuerySplit]:
        return _QuerySplitReader(self._query, split)

    def snapshot_state(self, checkpoint_id: int) -> list[QuerySplit]:
        """Return the splits to checkpoint, with read positions only if the query has ORDER BY.

        Without ORDER BY, the row order is undefined, so a restored split is read from the
        beginning.
        """
        return self._resumable(super().snapshot_state(checkpoint_id))

    def _resumable(self, splits: Sequence[QuerySplit]) -> list[QuerySplit]:
        if self._query.ordered:
            return list(splits)
        return [replace(split, position=None, skip=0) for split in splits]


class _QuerySplitReader(SplitReader[QuerySplit]):
    """A blocking reader for one split, which runs on the fetcher thread."""

    blocking = True

    def __init__(self, query: Query, split: QuerySplit) -> None:
        self._query = query
        self._parameters = (*query.filter_values, *split.parameters)
        self._position: int = split.position or 0
        self._connection: Connection | None = None
        self._result: CursorResult[Any] | None = None
        self._records: Callable[[Sequence[Any]], list[Any]] | None = None

    def fetch(self) -> Block:
        rows = self._rows()
        self._position += len(rows)
        assert self._records is not None
        batch = RecordBatch.from_rows(
            self._records(rows), type_info=self._query.type_info, private=True
        )
        return Block(batch, self._position, finished=len(rows) < self._query.fetch_size)

    def _rows(self) -> Sequence[Any]:
        from sqlalchemy import exc

        database = self._query.database
        for retry in range(_RETRIES + 1):
            try:
                if self._result is None:
                    self._execute_query()
                assert self._result is not None
                return self._result.fetchmany(self._query.fetch_size)
            except exc.DBAPIError as wrapped:
                error = wrapped.orig
                assert isinstance(error, Exception)
                can_resume = self._query.ordered or not self._position
                if retry == _RETRIES or not (can_resume and database.is_retryable(error)):
                    detail = f"statement: {self._query.sql}\nparameters: {self._parameters}"
                    raise read_error(database, error, detail) from error
                logger.warning("Query failed; retrying reason=%s", reason_of(error))
                self.close()
        raise AssertionError("unreachable")

    def _execute_query(self) -> None:
        """Execute the query and skip the rows that were already read."""
        engine, fetch_size = self._query.database.engine, self._query.fetch_size
        # `yield_per` fetches rows in batches. Without it, some drivers load the entire result
        # first.
        self._connection = engine.connect().execution_options(yield_per=fetch_size)
        is_typed = self._query.extractor is None and isinstance(
            self._query.type_info, RowTypeInfo | TupleTypeInfo
        )
        if is_typed:
            use_text_values(self._connection)
        self._result = execute_query(self._connection, self._query.sql, self._parameters)
        self._records = _record_maker(self._query, self._result)
        remaining = self._position
        while remaining:
            skipped = len(self._result.fetchmany(min(remaining, fetch_size)))
            remaining -= skipped or remaining

    def close(self) -> None:
        connection, self._connection, self._result = self._connection, None, None
        if connection is not None:
            # Invalidate first to skip the rollback on close, because the server may be unreachable.
            connection.invalidate()
            connection.close()


def read_all(query: Query, split: QuerySplit) -> Iterator[RecordBatch]:
    """Read a split on the calling thread, and check its records as a source operator does."""
    check = converter(query.type_info) if query.type_info else None
    with closing(_QuerySplitReader(query, split)) as reader:
        is_finished = False
        while not is_finished:
            block = reader.fetch()
            is_finished = block.finished
            if block.batch is not None and len(block.batch):
                rows = block.batch.rows()
                yield RecordBatch.from_rows((check or list)(rows), type_info=query.type_info)


def read_error(database: Database, error: Exception, detail: str) -> InputError:
    """Build the user-facing error for a failed query."""
    message = f"cannot read from the {database.address}: {reason_of(error)}"
    if database.is_missing_name(error):
        return MissingNameError(message, detail=detail, hint=database.missing_name_hint)
    return InputError(message, detail=detail)


def execute_query(connection: Connection, sql: str, parameters: Sequence[Any]) -> CursorResult[Any]:
    """Execute a query with `?` placeholders."""
    sql = with_placeholders(sql, connection.dialect.name, connection.dialect.paramstyle)
    return connection.exec_driver_sql(sql, tuple(parameters))


def _record_maker(query: Query, result: CursorResult[Any]) -> Callable[[Sequence[Any]], list[Any]]:
    """Return a function that converts the driver's rows to records."""
    names = list(result.keys())
    extractor, type_info = query.extractor, query.type_info
    if extractor is not None:
        make = row_maker(names)
        return lambda rows: [extractor(row) for row in make(rows)]
    if not isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        return row_maker(names)
    types = type_info.get_field_types()
    if len(types) != len(names):
        raise InputError(
            f"the query returns {len(names)} columns, but the declared type has {len(types)} "
            "fields",
            detail=f"statement: {query.sql}\ncolumns: {', '.join(names)}\ndeclared: {type_info}",
        )
    make = row_maker(type_info.get_field_names())
    as_records = make if isinstance(type_info, RowTypeInfo) else list
    convert = typed_rows(query.database, result, types, names, query.time_units)
    return lambda rows: as_records(convert(rows))
