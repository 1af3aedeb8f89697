"""The at-least-once and exactly-once writers of the JDBC sink."""

from __future__ import annotations

import logging
from abc import abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

from flowyarn.connectors.jdbc.database import close_quietly, reason_of
from flowyarn.connectors.jdbc.options import JdbcExecutionOptions
from flowyarn.connectors.jdbc.statement import Statement, Values
from flowyarn.connectors.jdbc.transactions import (
    PreparedTransactions,
    Transaction,
    is_lock_timeout,
    sink_part,
)
from flowyarn.errors import FlowyarnError, OutputError
from flowyarn.io.base import SinkWriter, SinkWriterContext
from flowyarn.io.retry import sleep
from flowyarn.records.batch import RecordBatch

logger = logging.getLogger(__name__)

_LOCKED: Final = (
    "a row is locked by an uncommitted transaction; key_by the key of the table before the sink "
    "so that only one subtask writes each row, and make sure that no other client changes it"
)

#: The interval at which an exactly-once writer checks whether its last prepared transaction has
#: been committed, in ms.
COMMIT_POLL_INTERVAL_MS: Final = 50
#: The maximum number of batches that an exactly-once writer buffers while it waits for the commit
#: of its last prepared transaction. At this limit, the writer resumes writing and may block on rows
#: that the transaction has locked.
MAX_BUFFERED_BATCHES: Final = 20


class BatchWriter(SinkWriter):
    """A base writer that buffers records and sends them in batches of the configured size."""

    def __init__(
        self, statement: Statement, context: SinkWriterContext, options: JdbcExecutionOptions
    ) -> None:
        self._statement = statement
        self._database = statement.database
        self._context = context
        self._size = options.get_batch_size()
        self._interval_ms = options.get_batch_interval_ms()
        self._waiting: list[Values] = []
        self._connection: Any = None
        if self._interval_ms:
            context.call_later(self._interval_ms, self._send_regularly)

    def _send_regularly(self) -> None:
        if self._may_send():
            self._send_all()
        self._context.call_later(self._interval_ms, self._send_regularly)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Buffer the records and send any full batches."""
        self._waiting += self._statement.values_of(batch)
        while len(self._waiting) >= self._size and self._may_send():
            self._send_first(self._size)

    def _may_send(self) -> bool:
        """Return whether records can be sent to the database now."""
        return True

    def _send_all(self) -> None:
        if self._waiting:
            self._send_first(len(self._waiting))

    def _send_first(self, count: int) -> None:
        batch, self._waiting = self._waiting[:count], self._waiting[count:]
        self._send(batch)

    @abstractmethod
    def _send(self, batch: list[Values]) -> None:
        """Write a batch of records to the database."""

    def _disconnect(self) -> None:
        """Close the connection, if any, and roll back its open transaction."""
        connection, self._connection = self._connection, None
        if connection is not None:
            close_quietly(connection)

    def _diagnose_error(self, error: Exception, batch: list[Values]) -> FlowyarnError:
        """Roll back the failed batch and return a user-facing error for it.

        The error includes the record that caused the failure, if that record can be identified.
        """
        self._disconnect()
        culprit = None
        if not self._database.is_retryable(error):
            self._connection = self._database.connect()
            culprit = self._statement.find_failing_record(self._connection, batch)
            self._disconnect()
        record, reason = culprit or (None, error)
        return self._statement.error(reason, record)


class JdbcWriter(BatchWriter):
    """A writer that commits each batch in its own transaction and retries transient errors.

    If the connection breaks during a commit, the outcome is unknown and the batch is written again.
    This can duplicate records unless the statement is an upsert.
    """

    def __init__(
        self,
        statement: Statement,
        context: SinkWriterContext,
        options: JdbcExecutionOptions,
        sleep: Callable[[float], None] = sleep,
    ) -> None:
        super().__init__(statement, context, options)
        self._retries = options.get_max_retries()
        self._sleep = sleep
        self._connection = self._database.connect()

    def _send(self, batch: list[Values]) -> None:
        for retry in range(self._retries + 1):
            try:
                self._write(batch)
                return
            except Exception as error:  # a driver error or an unwritable value
                if isinstance(error, FlowyarnError):
                    raise
                if retry == self._retries or not self._database.is_retryable(error):
                    raise self._diagnose_error(error, batch) from error
                logger.warning("Failed to write a batch; retrying reason=%s", reason_of(error))
                self._disconnect()
            self._sleep(retry)

    def _write(self, batch: list[Values]) -> None:
        if self._connection is None:
            self._connection = self._database.connect()
        self._statement.execute(self._connection.cursor(), batch)
        self._connection.commit()

    def flush(self, end_of_input: bool) -> None:
        self._send_all()

    def close(self) -> None:
        """Close the connection, after a last attempt to write records that would be lost.

        The attempt is made only for an unbounded stream without checkpointing, whose buffered
        records would not be replayed. The connection is closed even if the attempt fails.
        """
        if self._context.auto_commit and self._waiting and self._connection is not None:
            try:
                self._write(self._waiting)
            except Exception as error:
                # The job is already ending for another reason, so log the failed write instead of
                # raising.
                count = len(self._waiting)
                logger.warning(
                    "Failed to flush on close; records are lost count=%d reason=%s",
                    count,
                    reason_of(error),
                )
        self._disconnect()


class TransactionWriter(BatchWriter):
    """An exactly-once writer that prepares one database transaction per checkpoint.

    Rows changed by a prepared transaction stay locked until its checkpoint completes. Blocking on
    these locks could deadlock, because the checkpoint may need the writer's thread to snapshot
    other operators. The writer therefore buffers new records until its last prepared transaction is
    committed. The writer stops waiting at the next checkpoint barrier, or when it has buffered
    `MAX_BUFFERED_BATCHES` batches.

    Batches are never retried. After a failure, the job restarts from its last checkpoint.
    """

    def __init__(
        self,
        statement: Statement,
        context: SinkWriterContext,
        options: JdbcExecutionOptions,
        transactions: PreparedTransactions,
    ) -> None:
        super().__init__(statement, context, options)
        self._transactions = transactions
        self._connect()  # detect configuration errors when the job starts
        self._disconnect()  # reconnect at the first record, which may arrive much later
        self._open: Transaction | None = None
        self._count = 0
        self._records = 0
        #: The last prepared transaction, while the writer waits for its commit.
        self._last: Transaction | None = None
        self._next_request_ms = 0.0

    def _connect(self) -> None:
        self._connection = self._database.connect()
        with self._translating_errors("begin a transaction"):
            self._transactions.open(self._connection.cursor())

    @contextmanager
    def _translating_errors(self, action: str) -> Iterator[None]:
        """Convert driver errors to an `OutputError` that names the failed action."""
        try:
            yield
        except self._database.driver.Error as error:
            raise OutputError(
                f"the {self._database.address} did not {action}: {reason_of(error)}"
            ) from error

    def _may_send(self) -> bool:
        if self._open is not None or self._last is None:
            return True
        if len(self._waiting) < MAX_BUFFERED_BATCHES * self._size:
            now_ms = self._context.clock.monotonic_ms()
            if now_ms < self._next_request_ms:
                return False
            self._next_request_ms = now_ms + COMMIT_POLL_INTERVAL_MS
            if self._is_prepared(self._last):
                return False
        self._last = None
        return True

    def _is_prepared(self, transaction: Transaction) -> bool:
        if self._connection is None:
            self._connect()
        with self._translating_errors("list its prepared transactions"):
            prepared = self._transactions.prepared(self._connection.cursor())
            self._connection.rollback()
        return str(transaction) in map(str, prepared)

    def _send(self, batch: list[Values]) -> None:
        if self._open is None:
            self._begin()
        try:
            self._statement.execute(self._connection.cursor(), batch)
        except Exception as error:  # a driver error or an unwritable value
            output_error = self._diagnose_error(error, batch)
            if is_lock_timeout(error):
                output_error.hint = _LOCKED
            raise output_error from error
        self._records += len(batch)

    def _begin(self) -> None:
        if self._connection is None:
            self._connect()
        context = self._context
        branch = f"{context.attempt_id[:16]}-{context.subtask_index}-{self._count}"
        transaction = Transaction(sink_part(context.sink_id), branch)
        with self._translating_errors("begin a transaction"):
            self._transactions.begin(self._connection.cursor(), transaction)
        self._open = transaction
        self._count += 1
        self._records = 0

    def prepare_commit(self) -> list[Any]:
        """Send all buffered records and prepare the open transaction for two-phase commit.

        The transaction cannot be prepared in `flush`. That method is also called at the end of the
        input, when a checkpoint may be in progress.
        """
        self._send_all()
        if self._open is None:
            return []
        transaction = replace(self._open, records=self._records)
        with self._translating_errors("prepare a transaction"):
            prepared = self._transactions.prepare(self._connection.cursor(), transaction)
        self._disconnect()
        self._open, self._last = None, prepared
        return [prepared]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        """Return the prefix of this sink's transaction names as the writer state.

        A job restored under a new job ID uses the prefix to find and roll back this job's orphaned
        transactions.
        """
        return [sink_part(self._context.sink_id)]

    def close(self) -> None:
        """Disconnect, which rolls back a transaction that is not yet prepared."""
        self._disconnect()
