"""The JDBC sink and its committer."""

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
    close_quietly,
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
    """A sink that executes a SQL statement for each record.

    Create it with `sink` or `exactly_once_sink`.

    Args:
        sql: The statement, with one `?` for each field of a record, in field order.
        type_info: The row or tuple type of the records.
        connection: The database URL and credentials.
        execution: The batching and retry options.
        exactly_once: The options for two-phase commit, or None for at-least-once delivery.

    Raises:
        ConfigurationError: If the arguments are invalid or inconsistent, or a required package is
            missing.
    """

    prefers_columns = True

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
                f"a JDBC sink requires a row or tuple type, got {type_info}",
                hint="pass type_info=Types.ROW([Types.STRING(), ...]) with one type for each ?",
            )
        self._database = Database(connection, OutputError)
        placeholder_count = count_placeholders(sql, self._database.kind)
        field_count = len(type_info.get_field_types())
        if placeholder_count != field_count:
            raise ConfigurationError(
                f"the statement of the JDBC sink has {placeholder_count} placeholders, but its "
                "records have "
                f"{field_count} fields",
                detail=f"statement: {sql}\ntype_info: {type_info}",
                hint="use one ? for each field, in field order",
            )
        self._sql = sql
        self._type_info = type_info
        self._execution = execution
        self._exactly_once = exactly_once
        # `supports_object_reuse` declares that input records need not be copied for this sink. The
        # sink buffers field values until a batch is full, so that is safe only for immutable
        # values, such as numbers and strings.
        self.supports_object_reuse = not any(
            isinstance(field_type, ListTypeInfo | _ArrayTypeInfo)
            for field_type in type_info.get_field_types()
        )
        self.two_phase = exactly_once is not None
        if self.two_phase:
            self.pipelining_reason = "its prepared transactions would hold locks while tasks wait"
            transactions_of(self._database)
            if execution.get_max_retries():
                raise ConfigurationError(
                    "an exactly-once JDBC sink does not support retries",
                    hint="call with_max_retries(0); after a failure, the job restarts from its "
                    "last checkpoint",
                )

    @staticmethod
    def sink(
        sql: str,
        type_info: RowTypeInfo | TupleTypeInfo,
        jdbc_connection_options: JdbcConnectionOptions,
        jdbc_execution_options: JdbcExecutionOptions | None = None,
    ) -> JdbcSink:
        """Create a sink with at-least-once delivery.

        To avoid duplicates after a failure, use an upsert statement (`ON DUPLICATE KEY UPDATE` or
        `ON CONFLICT ... DO UPDATE`).

        Args:
            sql: The statement, with one `?` for each field of a record, in field order.
            type_info: The row or tuple type of the records.
            jdbc_connection_options: The database URL and credentials.
            jdbc_execution_options: The batching and retry options, or None for the defaults.

        Returns:
            The sink.

        Raises:
            ConfigurationError: If the statement does not match the record type, the URL is invalid,
                or a required package is missing.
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
        """Create a sink with exactly-once delivery to PostgreSQL, MySQL or MariaDB.

        Records are written in transactions that are committed when their checkpoint completes. The
        records are not visible before that. Use this sink for INSERT statements, because updated
        rows stay locked until the commit, which blocks repeated updates.

        Args:
            sql: The statement, with one `?` for each field of a record, in field order.
            type_info: The row or tuple type of the records.
            jdbc_connection_options: The database URL and credentials.
            jdbc_execution_options: The batching options, in which the number of retries must be 0.
                None uses the default batching without retries.
            jdbc_exactly_once_options: The commit and rollback options, or None for the defaults.

        Returns:
            The sink.

        Raises:
            ConfigurationError: If the statement does not match the record type, the database is not
                supported, retries are enabled, or a required package is missing.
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
        """Create the statement to execute for records of `input_type`."""
        from flowyarn.connectors.jdbc.statement import Statement

        return Statement(self._database, self._sql, self._type_info, input_type)

    def create_committer(self) -> Committer | None:
        """Return a committer for prepared transactions, or None in at-least-once mode."""
        if self._exactly_once is None:
            return None
        return JdbcCommitter(self._database, self._exactly_once.get_max_commit_attempts())

    def clean_up(
        self, sink_id: str, checkpointed: Sequence[Any], is_later: Callable[[str], bool]
    ) -> None:
        """Roll back prepared transactions that belong to no checkpoint, to release their locks.

        Checkpointed transactions are already committed at this point, so the remaining prepared
        transactions are orphaned. Database errors are logged and not raised. This method does
        nothing if `recovered_and_rollback` is disabled.

        Args:
            sink_id: The ID of this sink, from `SinkWriterContext`.
            checkpointed: The committables and writer state in the last checkpoint.
            is_later: A predicate that returns true for the attempt IDs of writers started after
                this cleanup was requested. Their transactions are not rolled back.
        """
        assert self._exactly_once is not None
        if not self._exactly_once.is_recovered_and_rollback():
            return
        # Restored transactions contain the transaction name prefix of the previous job's sink. Use
        # that prefix to find the previous job's other transactions.
        sinks = {entry.sink if isinstance(entry, Transaction) else entry for entry in checkpointed}
        sinks.add(sink_part(sink_id))
        transactions = transactions_of(self._database)
        try:
            connection = self._database.connect()
            cursor = connection.cursor()
            prepared = [entry for entry in transactions.prepared(cursor) if entry.sink in sinks]
            orphaned = [entry for entry in prepared if not is_later(entry.branch)]
            connection.rollback()
            for transaction in orphaned:
                transactions.end(cursor, transaction, commit=False)
                logger.info("Rolled back a transaction name=%s", transaction)
            close_quietly(connection)
        except (OutputError, self._database.driver.Error, TransactionBusyError) as error:
            logger.warning(
                "Cleanup failed; prepared transactions may still hold locks sinks=%s reason=%s",
                ",".join(sorted(sinks)),
                reason_of(error),
            )

    def __repr__(self) -> str:
        return f"JdbcSink({self._sql!r})"


class JdbcCommitter(Committer):
    """A committer for prepared transactions.

    Args:
        database: The database in which the transactions were prepared.
        max_attempts: The maximum number of attempts per commit.
    """

    def __init__(self, database: Database, max_attempts: int) -> None:
        self._database = database
        self._transactions = transactions_of(database)
        self._max_attempts = max_attempts
        self._attempts = 0
        self._connection: Any = None

    def commit(self, committables: Sequence[Transaction]) -> Sequence[Transaction]:
        """Commit the transactions and return those that must be retried later."""
        for index, transaction in enumerate(committables):
            try:
                if self._connection is None:
                    self._connection = self._database.connect()
                self._transactions.end(self._connection.cursor(), transaction, commit=True)
            except TransactionBusyError:
                # The sink writer's connection still holds the transaction, but is about to release
                # it. Retry later.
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
            close_quietly(self._connection)
        self._connection = None
