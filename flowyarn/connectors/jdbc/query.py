"""Reading the parts of a query: the reader of the JDBC source."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation
from flowyarn.common.types import Row, row_maker
from flowyarn.config.options import CHECKPOINT_INTERVAL
from flowyarn.connectors.database_values import converter_to
from flowyarn.connectors.jdbc.database import Database, reason_of
from flowyarn.connectors.jdbc.placeholders import with_placeholders
from flowyarn.errors import InputError
from flowyarn.io.base import SourceReaderContext
from flowyarn.io.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from sqlalchemy import Connection, CursorResult

logger = logging.getLogger(__name__)

#: How often a query is repeated after its connection broke, before the job fails.
_RETRIES: Final = 3


@dataclass(frozen=True)
class Query:
    """What is read, and what becomes of it.

    Attributes:
        type_info: the declared type of the records, or None.
        extractor: makes a record of a Row; None: the Row is the record.
        fetch_size: rows in one batch.
        ordered: the statement says in which order rows come.
    """

    database: Database
    sql: str
    type_info: TypeInformation | None
    extractor: Callable[[Row], Any] | None
    fetch_size: int
    ordered: bool


@dataclass(frozen=True)
class QuerySplit(PositionedSplit):
    """A part of a query: values for its placeholders. `position` counts the rows that were read."""

    parameters: tuple[Any, ...] = ()


class JdbcReader(SourceReaderBase[QuerySplit]):
    """Reads parts one after the other."""

    def __init__(self, context: SourceReaderContext, query: Query) -> None:
        super().__init__(context)
        self._query = query
        if CHECKPOINT_INTERVAL.key in context.configuration and not query.ordered:
            logger.warning(
                "after a failure rows are read again: the statement has no ORDER BY sql=%s",
                query.sql,
            )

    def create_split_reader(self, split: QuerySplit) -> SplitReader[QuerySplit]:
        return _PartReader(self._query, split)

    def snapshot_state(self, checkpoint_id: int) -> list[QuerySplit]:
        """Positions, where the order of rows gives them a meaning."""
        splits = super().snapshot_state(checkpoint_id)
        if self._query.ordered:
            return splits
        return [replace(split, position=None, skip=0) for split in splits]


class _PartReader(SplitReader[QuerySplit]):
    """Reads a part on the thread that fetches it."""

    blocking = True

    def __init__(self, query: Query, split: QuerySplit) -> None:
        self._query = query
        self._parameters = split.parameters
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
        from sqlalchemy.exc import DBAPIError

        database = self._query.database
        for retry in range(_RETRIES + 1):
            try:
                if self._result is None:
                    self._ask()
                assert self._result is not None
                return self._result.fetchmany(self._query.fetch_size)
            except DBAPIError as wrapped:
                error = wrapped.orig
                assert isinstance(error, Exception)
                knows_place = self._query.ordered or not self._position
                if retry == _RETRIES or not (knows_place and database.may_pass(error)):
                    raise InputError(
                        f"the {database.address} cannot be read: {reason_of(error)}",
                        detail=f"statement: {self._query.sql}\nparameters: {self._parameters}",
                    ) from error
                logger.warning("a query is asked again reason=%s", reason_of(error))
                self.close()
        raise AssertionError("unreachable")

    def _ask(self) -> None:
        """Ask the query, and step over what was read before."""
        engine, fetch_size = self._query.database.engine, self._query.fetch_size
        # With `yield_per` rows are fetched in portions; otherwise some drivers fetch all of them
        # first.
        self._connection = engine.connect().execution_options(yield_per=fetch_size)
        sql = with_placeholders(self._query.sql, engine.dialect.paramstyle)
        self._result = self._connection.exec_driver_sql(sql, self._parameters)
        self._records = record_maker(self._query, list(self._result.keys()))
        left = self._position
        while left:
            skipped = len(self._result.fetchmany(min(left, fetch_size)))
            left -= skipped or left

    def close(self) -> None:
        connection, self._connection, self._result = self._connection, None, None
        if connection is not None:
            # Drops the connection without a message to the server, which may be gone.
            connection.invalidate()
            connection.close()


def record_maker(query: Query, names: list[str]) -> Callable[[Sequence[Any]], list[Any]]:
    """What makes records of rows as the driver gives them."""
    extractor, type_info = query.extractor, query.type_info
    if extractor is not None:
        make = row_maker(names)
        return lambda rows: [extractor(row) for row in make(rows)]
    if not isinstance(type_info, RowTypeInfo | TupleTypeInfo):
        return row_maker(names)
    types = type_info.get_field_types()
    if len(types) != len(names):
        raise InputError(
            f"a query finds {len(names)} columns, but the declared type has {len(types)} fields",
            detail=f"statement: {query.sql}\ncolumns: {', '.join(names)}\ndeclared: {type_info}",
        )
    make = row_maker(type_info.get_field_names())
    as_records = make if isinstance(type_info, RowTypeInfo) else list
    convert = converter_to(types, names)
    return lambda rows: as_records(convert(rows))
