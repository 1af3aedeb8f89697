"""Transactions that one process prepares and another one commits, in the words of each database.

A prepared transaction outlives its connection, and the database's own crash. The writer prepares
one for each checkpoint; when that is complete the committer, in the job's coordinator process,
commits it by its name. A name that the database does not know any more was committed before: only
a commit, or somebody's rollback, ends a prepared transaction.

**Names** are `flowyarn-<sink id>` and `<attempt>-<subtask>-<number>`: two parts, as XA has them.
So each attempt of a subtask has names of its own, and those of a sink can be found.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from flowyarn.connectors.jdbc.database import Database
from flowyarn.errors import ConfigurationError, OutputError

logger = logging.getLogger(__name__)

#: How long a statement waits for a row that an earlier transaction has changed, s. The row is free
#: when the checkpoint of that transaction is complete; if none completes, the job must restart from
#: an earlier one.
LOCK_TIMEOUT_S: Final = 60


@dataclass(frozen=True)
class Transaction:
    """A prepared transaction, as checkpoints keep it.

    Attributes:
        sink: the first part of its name.
        branch: the second one.
        number: the database's own number for it, where it has one that lasts.
        records: how many there are in it: for messages.
    """

    sink: str
    branch: str
    number: int | None = None
    records: int = 0

    def __str__(self) -> str:
        return f"{self.sink}/{self.branch}"


class TransactionBusyError(Exception):
    """Another connection is at the transaction at this moment."""


class PreparedTransactions(Protocol):
    """What a database has for them. Connections are the driver's, new, and with autocommit off."""

    def open(self, cursor: Any) -> None:
        """Set a writer's connection up, for one transaction.

        Raises:
            ConfigurationError: it cannot.
        """
        ...

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """Begin."""
        ...

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """End it as far as a writer can; what is to be kept of it."""
        ...

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """Commit a prepared transaction, or roll it back; if that was done before, all is well.

        Raises:
            Busy: not now.
            LostTransactionError: it is to be committed, and was rolled back.
        """
        ...

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Those of ours that are neither committed nor rolled back."""
        ...


def sink_part(sink_id: str) -> str:
    """The first part of the names of a sink's transactions."""
    return f"flowyarn-{sink_id}"


def transactions_of(database: Database) -> PreparedTransactions:
    """What the database has.

    Raises:
        ConfigurationError: it has no prepared transactions, or it is not known how they are used.
    """
    if database.kind == "postgresql":
        return PostgresTransactions()
    if database.kind in ("mysql", "mariadb"):
        return XaTransactions()
    raise ConfigurationError(
        f"flowyarn cannot write exactly once to a {database.kind} database",
        hint="use JdbcSink.sink() with a statement that inserts or updates: what it does twice is "
        "there once",
    )


class PostgresTransactions:
    """PREPARE TRANSACTION."""

    def open(self, cursor: Any) -> None:
        """`max_prepared_transactions` is 0 unless somebody has changed it."""
        cursor.execute("SHOW max_prepared_transactions")
        if cursor.fetchone()[0] == "0":
            raise ConfigurationError(
                "this PostgreSQL has no prepared transactions, which exactly once needs",
                hint="set max_prepared_transactions in postgresql.conf to twice the number of "
                "subtasks that write, at least, and start the server again",
            )
        cursor.execute(f"SET lock_timeout = '{LOCK_TIMEOUT_S}s'")
        cursor.connection.commit()

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """The first statement does."""

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """Keep the number too: PostgreSQL can say for long what became of it."""
        cursor.execute("SELECT txid_current()")
        number = cursor.fetchone()[0]
        cursor.execute(f"PREPARE TRANSACTION '{transaction}'")
        return Transaction(transaction.sink, transaction.branch, number, transaction.records)

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """Outside of a transaction, as PostgreSQL demands."""
        cursor.connection.autocommit = True
        try:
            cursor.execute(f"{'COMMIT' if commit else 'ROLLBACK'} PREPARED '{transaction}'")
        except Exception as error:
            # The classes of a driver's errors are not known here, but all have a code.
            state = getattr(error, "sqlstate", None)
            if state == "55006":  # object_in_use: the writer's connection still has the transaction
                raise TransactionBusyError from error
            if state != "42704":  # undefined_object: there is no such transaction
                raise
            if commit:
                cursor.execute("SELECT txid_status(%s)", (transaction.number,))
                if cursor.fetchone()[0] == "aborted":
                    raise _lost(transaction) from error
                logger.info("a transaction was committed before name=%s", transaction)

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Those of this database."""
        cursor.execute(
            "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() "
            "AND gid LIKE 'flowyarn-%/%'"
        )
        return [Transaction(*gid.split("/", 1)) for (gid,) in cursor.fetchall()]


class XaTransactions:
    """XA of MySQL (from 5.7.7 on) and MariaDB (from 10.5 on).

    A transaction can be committed from elsewhere when its own connection is closed, and no sooner.
    """

    #: XAER_NOTA: there is no such transaction, or its connection is still open.
    _UNKNOWN: Final = 1397
    #: Errors that say that the transaction was rolled back: XA_RBROLLBACK, XA_RBTIMEOUT,
    #: XA_RBDEADLOCK.
    _ROLLED_BACK: Final = (1402, 1613, 1614)

    def open(self, cursor: Any) -> None:
        """All servers can."""
        cursor.execute(f"SET SESSION innodb_lock_wait_timeout = {LOCK_TIMEOUT_S}")

    def begin(self, cursor: Any, transaction: Transaction) -> None:
        """XA START."""
        cursor.execute(f"XA START {self._name(transaction)}")

    def prepare(self, cursor: Any, transaction: Transaction) -> Transaction:
        """XA END and XA PREPARE."""
        cursor.execute(f"XA END {self._name(transaction)}")
        cursor.execute(f"XA PREPARE {self._name(transaction)}")
        return transaction

    def end(self, cursor: Any, transaction: Transaction, *, commit: bool) -> None:
        """XA COMMIT or XA ROLLBACK, outside of a transaction."""
        cursor.execute("SET autocommit = 1")
        try:
            cursor.execute(f"XA {'COMMIT' if commit else 'ROLLBACK'} {self._name(transaction)}")
        except Exception as error:
            # The classes of a driver's errors are not known here, but all have a number.
            number = error.args[0] if error.args else None
            if number in self._ROLLED_BACK and commit:
                raise _lost(transaction) from error
            if number != self._UNKNOWN:
                raise
            if str(transaction) in map(str, self.prepared(cursor)):
                raise TransactionBusyError from error
            if commit:
                logger.info("a transaction was committed before name=%s", transaction)

    def prepared(self, cursor: Any) -> Iterable[Transaction]:
        """Those of all databases of the server."""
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
    """Whether a statement has waited for a row of another transaction for too long."""
    number = error.args[0] if error.args else None
    return number == 1205 or getattr(error, "sqlstate", None) == "55P03"


class LostTransactionError(OutputError):
    """A transaction that is part of a complete checkpoint was rolled back."""


def _lost(transaction: Transaction) -> LostTransactionError:
    return LostTransactionError(
        f"{transaction.records} records are lost: somebody has rolled back their transaction",
        detail=f"prepared transaction {transaction}",
        hint="start from an earlier checkpoint to write them again",
    )
