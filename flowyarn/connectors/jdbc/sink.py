"""The JDBC sink: what users configure, and who commits."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from flowyarn.common.typeinfo import (
    ListTypeInfo,
    RowTypeInfo,
    TupleTypeInfo,
    TypeInformation,
    _ArrayTypeInfo,
)
from flowyarn.connectors.jdbc.database import (
    Database,
    closed_quietly,
    reason_of,
)
from flowyarn.connectors.jdbc.options import (
    JdbcConnectionOptions,
    JdbcExactlyOnceOptions,
    JdbcExecutionOptions,
)
from flowyarn.connectors.jdbc.placeholders import count_placeholders
from flowyarn.connectors.jdbc.transactions import (
    LostTransactionError,
    Transaction,
    TransactionBusyError,
    sink_part,
    transactions_of,
)
from flowyarn.errors import ConfigurationError, OutputError
from flowyarn.io.base import Committer, Sink, SinkWriter, SinkWriterContext

if TYPE_CHECKING:
    from flowyarn.connectors.jdbc.statement import Statement

logger = logging.getLogger(__name__)


class JdbcSink(Sink):
    """Executes a statement for each record; make one by `sink` or `exactly_once_sink`."""

    takes_columns = True

    def __init__(
        self,
        sql: str,
        type_info: RowTypeInfo | TupleTypeInfo,
        connection: JdbcConnectionOptions,
        execution: JdbcExecutionOptions,
        exactly_once: JdbcExactlyOnceOptions | None = None,
    ) -> None:
        if not isinstance(type_info, RowTypeInfo | TupleTypeInfo):
            raise ConfigurationError(
                f"a JDBC sink writes records with fields, not {type_info}",
                hint="type_info=Types.ROW([Types.STRING(), ...]) has a type for each ?",
            )
        wanted, given = count_placeholders(sql), len(type_info.get_field_types())
        if wanted != given:
            raise ConfigurationError(
                f"the statement of a JDBC sink takes {wanted} values, but its records have {given}",
                detail=f"statement: {sql}\ntype_info: {type_info}",
                hint="write a ? for each field, in their order",
            )
        self._sql = sql
        self._type_info = type_info
        self._database = Database(connection, OutputError)
        self._execution = execution
        self._exactly_once = exactly_once
        # Values wait until their batch is full. They need no copies if they cannot change, as
        # numbers and texts.
        self.only_reads = not any(
            isinstance(field_type, ListTypeInfo | _ArrayTypeInfo)
            for field_type in type_info.get_field_types()
        )
        self.two_phase = exactly_once is not None
        if self.two_phase:
            transactions_of(self._database)
            if execution.get_max_retries():
                raise ConfigurationError(
                    "a JDBC sink that writes exactly once cannot send records again by itself",
                    hint="call with_max_retries(0): after a failure the job goes back to its last "
                    "checkpoint",
                )

    @staticmethod
    def sink(
        sql: str,
        type_info: RowTypeInfo | TupleTypeInfo,
        jdbc_connection_options: JdbcConnectionOptions,
        jdbc_execution_options: JdbcExecutionOptions | None = None,
    ) -> JdbcSink:
        """A sink that writes at least once.

        With a statement that updates a row which is there already (`ON DUPLICATE KEY UPDATE`,
        `ON CONFLICT ... DO UPDATE`) nothing is doubled by a failure.

        Args:
            sql: with a `?` for each field of a record, in their order.
            type_info: the type of the records.
            jdbc_connection_options: where the database is.
            jdbc_execution_options: when records are sent.

        Raises:
            ConfigurationError: these do not fit together, or a package is missing.
        """
        execution = jdbc_execution_options or JdbcExecutionOptions.defaults()
        return JdbcSink(sql, type_info, jdbc_connection_options, execution)

    @staticmethod
    def exactly_once_sink(
        sql: str,
        type_info: RowTypeInfo | TupleTypeInfo,
        jdbc_connection_options: JdbcConnectionOptions,
        jdbc_execution_options: JdbcExecutionOptions | None = None,
        jdbc_exactly_once_options: JdbcExactlyOnceOptions | None = None,
    ) -> JdbcSink:
        """A sink that writes each record once, in transactions of PostgreSQL, MySQL or MariaDB.

        They are committed when the checkpoint that has them is complete; only then records can be
        seen. For statements that insert: rows that are updated again and again are locked until
        then. Arguments as for `sink`.
        """
        execution = jdbc_execution_options or JdbcExecutionOptions(max_retries=0)
        exactly_once = jdbc_exactly_once_options or JdbcExactlyOnceOptions.defaults()
        return JdbcSink(sql, type_info, jdbc_connection_options, execution, exactly_once)

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        from flowyarn.connectors.jdbc.sink_writer import JdbcWriter, TransactionWriter

        statement = self._statement(context.input_type)
        if not self.two_phase:
            return JdbcWriter(statement, context, self._execution)
        transactions = transactions_of(self._database)
        return TransactionWriter(statement, context, self._execution, transactions)

    def _statement(self, input_type: TypeInformation | None) -> Statement:
        """What is executed for records of a type."""
        from flowyarn.connectors.jdbc.statement import Statement

        return Statement(self._database, self._sql, self._type_info, input_type)

    def create_committer(self) -> Committer | None:
        """Who commits prepared transactions; None where there are none."""
        if self._exactly_once is None:
            return None
        return JdbcCommitter(self._database, self._exactly_once.get_max_commit_attempts())

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        """Roll back transactions that were prepared for no checkpoint: they would keep their locks.

        Those that are known are committed by now, so what is prepared is nobody's.
        """
        assert self._exactly_once is not None
        if not self._exactly_once.is_recovered_and_rollback():
            return
        # Restored transactions carry the sink's name in the earlier job, by which others of that
        # job are found.
        sinks = {one.sink if isinstance(one, Transaction) else one for one in known}
        sinks.add(sink_part(sink_id))
        transactions = transactions_of(self._database)
        try:
            connection = self._database.connect()
            cursor = connection.cursor()
            prepared = [one for one in transactions.prepared(cursor) if one.sink in sinks]
            left = [one for one in prepared if not is_later(one.branch)]
            connection.rollback()
            for transaction in left:
                transactions.end(cursor, transaction, commit=False)
                logger.info("a transaction was rolled back name=%s", transaction)
            closed_quietly(connection)
        except (OutputError, self._database.driver.Error, TransactionBusyError) as error:
            logger.warning(
                "prepared transactions may be left, with their locks sinks=%s reason=%s",
                ",".join(sorted(sinks)),
                reason_of(error),
            )

    def __repr__(self) -> str:
        return f"JdbcSink({self._sql!r})"


class JdbcCommitter(Committer):
    """Commits prepared transactions.

    Args:
        database: where they are.
        max_attempts: how often a commit is tried.
    """

    def __init__(self, database: Database, max_attempts: int) -> None:
        self._database = database
        self._transactions = transactions_of(database)
        self._max_attempts = max_attempts
        self._attempts = 0
        self._connection: Any = None

    def commit(self, committables: Sequence[Transaction]) -> Sequence[Transaction]:
        """Commit; what the database cannot commit now is for later."""
        for index, transaction in enumerate(committables):
            try:
                if self._connection is None:
                    self._connection = self._database.connect()
                self._transactions.end(self._connection.cursor(), transaction, commit=True)
            except TransactionBusyError:
                # The transaction is still in use by its writer, which is about to let it go: it is
                # tried again.
                return committables[index:]
            except LostTransactionError:
                raise
            except (OutputError, self._database.driver.Error) as error:
                self.close()
                self._attempts += 1
                if self._attempts >= self._max_attempts:
                    raise OutputError(
                        f"the {self._database.address} did not commit a transaction",
                        detail=f"{transaction}, tried {self._attempts} times: {reason_of(error)}",
                    ) from error
                return committables[index:]
            self._attempts = 0
        return []

    def close(self) -> None:
        if self._connection is not None:
            closed_quietly(self._connection)
        self._connection = None
