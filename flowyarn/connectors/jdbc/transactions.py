"""Database-specific two-phase commit: one process prepares a transaction, another commits it.

A prepared transaction survives the loss of its connection and a database crash. The writer prepares
one transaction per checkpoint. When the checkpoint completes, the committer in the job's
coordinator process commits the transaction by name. An unknown name is treated as already
committed, unless the database reports that the transaction was rolled back.

As in XA, a name has two parts: `flowyarn-<sink id>` and `<attempt>-<subtask>-<number>`. Names are
therefore unique to each attempt of a subtask, and a sink's transactions can be found by the first
part.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from flowyarn.connectors.jdbc.database import Database
from flowyarn.errors import ConfigurationError, OutputError

logger = logging.getLogger(__name__)

#: The time in seconds that an exactly-once writer waits for a row lock before the job fails. A
#: prepared transaction holds its locks until its checkpoint completes, so the wait could otherwise
#: be indefinite.
LOCK_TIMEOUT_S: Final = 60


@dataclass(frozen=True)
class Transaction:
    """A prepared transaction, as stored in checkpoints.

    Attributes:
        sink: The first part of the transaction name, `flowyarn-<sink id>`.
        branch: The second part of the transaction name, `<attempt>-<subtask>-<number>`.
        number: The database's own transaction ID, or None if the database has no durable ID.
        records: The number of records in the transaction, for use in messages.
    """

    sink: str
    branch: str
    number: int | None = None
    records: int = 0

    def __str__(self) -> str:
        return f"{self.sink}/{self.branch}"


class TransactionBusyError(Exception):
    """The transaction is currently in use by another connection."""


class PreparedTransactions(Protocol):
    """A database's two-phase commit operations, executed on DB-API cursors."""

    def open(self, cursor: Any) -> None:
        """Set up a writer's connection for one transaction.

        Raises:
            ConfigurationError: If the server does not allow prepared transactions.
        """
        ...

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """Begin the transaction."""
        ...

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """Prepare the transaction and return the handle to store in the checkpoint."""
        ...

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """Commit or roll back a prepared transaction. The operation is idempotent.

        Raises:
            TransactionBusyError: If another connection is using the transaction.
            LostTransactionError: If the transaction to commit was rolled back.
        """
        ...

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Return flowyarn's prepared transactions that are neither committed nor rolled back."""
        ...


def sink_part(sink_id: str) -> str:
    """Return the prefix that the names of all transactions of a sink share."""
    return f"flowyarn-{sink_id}"


def transactions_of(database: Database) -> PreparedTransactions:
    """Return the two-phase commit implementation for a database.

    Raises:
        ConfigurationError: If prepared transactions are not supported for this database.
    """
    if database.kind == "postgresql":
        return PostgresTransactions()
    if database.kind in ("mysql", "mariadb"):
        return XaTransactions()
    raise ConfigurationError(
        f"exactly-once writes are not supported for {database.kind} databases",
        hint="use JdbcSink.sink() with an upsert statement, which makes repeated writes idempotent",
    )


class PostgresTransactions:
    """Two-phase commit with PostgreSQL's PREPARE TRANSACTION."""

    def open(self, cursor: Any) -> None:
        """Check that the server allows prepared transactions, and set the lock timeout.

        PostgreSQL disables prepared transactions by default (`max_prepared_transactions` is 0).
        """
        cursor.execute("SHOW max_prepared_transactions")
        if cursor.fetchone()[0] == "0":
            raise ConfigurationError(
                "prepared transactions are disabled on this PostgreSQL server, but exactly-once "
                "requires them",
                hint="set max_prepared_transactions in postgresql.conf to at least twice the "
                "number of sink subtasks, and restart the server",
            )
        cursor.execute(f"SET lock_timeout = '{LOCK_TIMEOUT_S}s'")
        cursor.connection.commit()

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """Do nothing, because the first statement begins the transaction implicitly."""

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """Prepare the transaction and record its ID, so that its outcome can be queried later."""
        cursor.execute("SELECT txid_current()")
        number = cursor.fetchone()[0]
        cursor.execute(f"PREPARE TRANSACTION '{transaction}'")
        return Transaction(transaction.sink, transaction.branch, number, transaction.records)

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """Commit or roll back in autocommit mode, as PostgreSQL requires."""
        cursor.connection.autocommit = True
        try:
            cursor.execute(f"{'COMMIT' if commit else 'ROLLBACK'} PREPARED '{transaction}'")
        except Exception as error:
            # Catch `Exception`, because the driver's exception classes are not known here. Identify
            # the error by its SQLSTATE, which every driver error has.
            state = getattr(error, "sqlstate", None)
            if state == "55006":  # object_in_use: still in use by the writer's connection
                raise TransactionBusyError from error
            if state != "42704":  # undefined_object: there is no such transaction
                raise
            if commit:
                cursor.execute("SELECT txid_status(%s)", (transaction.number,))
                if cursor.fetchone()[0] == "aborted":
                    raise _lost(transaction) from error
                logger.info("Transaction was already committed name=%s", transaction)

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Return flowyarn's prepared transactions in the current database."""
        cursor.execute(
            "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() "
            "AND gid LIKE 'flowyarn-%/%'"
        )
        return [Transaction(*gid.split("/", 1)) for (gid,) in cursor.fetchall()]


class XaTransactions:
    """Two-phase commit with XA, for MySQL 5.7.7 or later and MariaDB 10.5 or later.

    Another connection can commit a transaction only after the original connection has closed.
    """

    #: The MySQL error code XAER_NOTA. Either the transaction does not exist, or the connection that
    #: prepared it is still open.
    _UNKNOWN: Final = 1397
    #: Error codes for a rolled-back transaction: XA_RBROLLBACK, XA_RBTIMEOUT, XA_RBDEADLOCK.
    _ROLLED_BACK: Final = (1402, 1613, 1614)

    def open(self, cursor: Any) -> None:
        """Set the lock timeout for the connection.

        There is no need to check that prepared transactions are enabled, because all servers
        support XA.
        """
        cursor.execute(f"SET SESSION innodb_lock_wait_timeout = {LOCK_TIMEOUT_S}")

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """Execute XA START."""
        cursor.execute(f"XA START {self._name(transaction)}")

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """Execute XA END and XA PREPARE."""
        cursor.execute(f"XA END {self._name(transaction)}")
        cursor.execute(f"XA PREPARE {self._name(transaction)}")
        return transaction

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """Execute XA COMMIT or XA ROLLBACK in autocommit mode."""
        cursor.execute("SET autocommit = 1")
        try:
            cursor.execute(f"XA {'COMMIT' if commit else 'ROLLBACK'} {self._name(transaction)}")
        except Exception as error:
            # Catch `Exception`, because the driver's exception classes are not known here. Identify
            # the error by its MySQL error number, which every driver error has.
            number = error.args[0] if error.args else None
            if number in self._ROLLED_BACK and commit:
                raise _lost(transaction) from error
            if number != self._UNKNOWN:
                raise
            if str(transaction) in map(str, self.prepared(cursor)):
                raise TransactionBusyError from error
            if commit:
                logger.info("Transaction was already committed name=%s", transaction)

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Return flowyarn's prepared transactions in all databases of the server."""
        cursor.execute("XA RECOVER")
        transactions = []
        for _, first, _, data in cursor.fetchall():
            name = data.decode() if isinstance(data, bytes) else data
            if name.startswith("flowyarn-"):
                transactions.append(Transaction(name[:first], name[first:]))
        return transactions

    @staticmethod
    def _name(transaction: Transaction) -> str:
        return f"'{transaction.sink}','{transaction.branch}'"


def is_lock_timeout(error: Exception) -> bool:
    """Return whether a statement timed out waiting for another transaction's row lock."""
    number = error.args[0] if error.args else None
    return number == 1205 or getattr(error, "sqlstate", None) == "55P03"


class LostTransactionError(OutputError):
    """A transaction that belongs to a completed checkpoint was rolled back."""


def _lost(transaction: Transaction) -> LostTransactionError:
    return LostTransactionError(
        f"{transaction.records} records are lost: their transaction was rolled back externally",
        detail=f"prepared transaction {transaction}",
        hint="restore from an earlier checkpoint to write them again",
    )
