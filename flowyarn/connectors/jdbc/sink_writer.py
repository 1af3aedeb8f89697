"""Writers of the JDBC sink: one that commits each batch, and one that prepares transactions."""

from __future__ import annotations

import logging
from abc import abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

from flowyarn.connectors.jdbc.database import closed_quietly, reason_of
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
    "another transaction has changed a row and is not committed yet: key_by the key of the table "
    "before the sink, so that one subtask writes each row, and let nobody else change it"
)

#: The interval at which a writer asks whether its last transaction is committed, ms.
ASK_INTERVAL_MS: Final = 50
#: While it waits for that, the writer holds back this many batches of records. With more it writes
#: on, and may have to wait in the database for rows that the last transaction has locked.
HELD_BATCHES_MAX: Final = 20


class BatchWriter(SinkWriter):
    """Gathers records, and sends as many as were asked for at once."""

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
        """Take the records; send those that fill batches."""
        self._waiting += self._statement.values_of(batch)
        while len(self._waiting) >= self._size and self._may_send():
            self._send_first(self._size)

    def _may_send(self) -> bool:
        """Whether the database can take records now."""
        return True

    def _send_all(self) -> None:
        if self._waiting:
            self._send_first(len(self._waiting))

    def _send_first(self, count: int) -> None:
        batch, self._waiting = self._waiting[:count], self._waiting[count:]
        self._send(batch)

    @abstractmethod
    def _send(self, batch: list[Values]) -> None:
        """Have the database take these records."""

    def _disconnect(self) -> None:
        """Close the connection, if there is one: what is open is rolled back."""
        connection, self._connection = self._connection, None
        if connection is not None:
            closed_quietly(connection)

    def _explained(self, error: Exception, batch: list[Values]) -> FlowyarnError:
        """What a person is told of it; the transaction is rolled back."""
        self._disconnect()
        culprit = None
        if not self._database.may_pass(error):
            self._connection = self._database.connect()
            culprit = self._statement.culprit(self._connection, batch)
            self._disconnect()
        record, reason = culprit or (None, error)
        return self._statement.error(reason, record)


class JdbcWriter(BatchWriter):
    """Writes each batch in a transaction of its own, and again if that failed for the moment.

    If the connection breaks while a transaction is committed nobody knows whether it was: it is
    written again. So records can be there twice, unless the statement updates what is there.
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
            except Exception as error:  # errors of the driver, or of a value that cannot be written
                if isinstance(error, FlowyarnError):
                    raise
                if retry == self._retries or not self._database.may_pass(error):
                    raise self._explained(error, batch) from error
                logger.warning("a batch is sent again reason=%s", reason_of(error))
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
        """Write what is left of a stream that nobody will repeat, if that is done at once."""
        if self._context.at_once and self._waiting and self._connection is not None:
            try:
                self._write(self._waiting)
            except Exception as error:
                # The job has ended for another reason, so this error is only logged.
                count = len(self._waiting)
                logger.warning("records are lost count=%d reason=%s", count, reason_of(error))
        self._disconnect()


class TransactionWriter(BatchWriter):
    """Writes all records between two barriers in one transaction, which it leaves prepared.

    Rows that a prepared transaction has changed are locked until its checkpoint is complete. The
    checkpoint may need this thread, for the state of other operators: so nothing is sent before the
    last transaction is committed. Meanwhile records wait here.

    A failure takes the job back to its last checkpoint: nothing is sent again.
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
        self._connect()  # reports a wrong configuration when the job starts
        self._disconnect()  # the connection is not kept, since the first record may come much later
        self._open: Transaction | None = None
        self._count = 0
        self._records = 0
        #: The last prepared transaction, until it may be committed.
        self._last: Transaction | None = None
        self._ask_at_ms = 0.0

    def _connect(self) -> None:
        self._connection = self._database.connect()
        with self._telling("begin a transaction"):
            self._transactions.open(self._connection.cursor())

    @contextmanager
    def _telling(self, what: str) -> Iterator[None]:
        """Say what the database did not do, where its driver raises an error."""
        try:
            yield
        except self._database.driver.Error as error:
            raise OutputError(
                f"the {self._database.address} did not {what}: {reason_of(error)}"
            ) from error

    def _may_send(self) -> bool:
        if self._open is not None or self._last is None:
            return True
        if len(self._waiting) < HELD_BATCHES_MAX * self._size:
            now_ms = self._context.clock.monotonic_ms()
            if now_ms < self._ask_at_ms:
                return False
            self._ask_at_ms = now_ms + ASK_INTERVAL_MS
            if self._is_prepared(self._last):
                return False
        self._last = None
        return True

    def _is_prepared(self, transaction: Transaction) -> bool:
        if self._connection is None:
            self._connect()
        with self._telling("tell its prepared transactions"):
            prepared = self._transactions.prepared(self._connection.cursor())
            self._connection.rollback()
        return str(transaction) in map(str, prepared)

    def _send(self, batch: list[Values]) -> None:
        if self._open is None:
            self._begin()
        try:
            self._statement.execute(self._connection.cursor(), batch)
        except Exception as error:  # errors of the driver, or of a value that cannot be written
            explained = self._explained(error, batch)
            if is_lock_timeout(error):
                explained.hint = _LOCKED
            raise explained from error
        self._records += len(batch)

    def _begin(self) -> None:
        if self._connection is None:
            self._connect()
        context = self._context
        branch = f"{context.attempt_id[:16]}-{context.subtask_index}-{self._count}"
        transaction = Transaction(sink_part(context.sink_id), branch)
        with self._telling("begin a transaction"):
            self._transactions.begin(self._connection.cursor(), transaction)
        self._open = transaction
        self._count += 1
        self._records = 0

    def prepare_commit(self) -> list[Any]:
        """Send all that there is, and end the transaction as far as a writer can.

        Not in `flush`: that is also called when the input ends, while a checkpoint is under way.
        """
        self._send_all()
        if self._open is None:
            return []
        transaction = replace(self._open, records=self._records)
        with self._telling("prepare a transaction"):
            prepared = self._transactions.prepare(self._connection.cursor(), transaction)
        self._disconnect()
        self._open, self._last = None, prepared
        return [prepared]

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        """The name of the sink: whoever restores it, under another id, has to find what it left."""
        return [sink_part(self._context.sink_id)]

    def close(self) -> None:
        """Leave: a transaction that is not prepared is rolled back by that."""
        self._disconnect()
