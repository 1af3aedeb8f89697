"""Creation of Hive databases, tables and partitions under a Metastore lock.

If two requests to create the same object overlap, the Metastore rolls one back by deleting the new
directory, which the other client may already use (HIVE-29843). A lock serializes the requests of
flowyarn's clients. Other engines do not acquire it.

Each function raises `TableLockedError` if another client holds the lock for a minute.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from typing import Final

from flowyarn.hadoop.metastore.client import Metastore, MetastoreError
from flowyarn.hadoop.metastore.locks import TableLock, TableLockedError
from flowyarn.hadoop.metastore.thrift import struct_of
from flowyarn.hadoop.metastore.types import Database, Partition, Table

logger = logging.getLogger(__name__)

#: The placeholder database of the locks. The database does not exist.
_CREATIONS: Final = "flowyarn_creations"


def create_database(metastore: Metastore, database: Database) -> None:
    """Create a database, or raise `AlreadyExistsError` if the name is in use."""
    with _locked(metastore, database.name):
        metastore.invoke("create_database", (struct_of(Database), database), changes=True, exists=1)


def create_table(metastore: Metastore, table: Table) -> None:
    """Create a table.

    Raises:
        AlreadyExistsError: If the name is in use.
        NoSuchObjectError: If the database does not exist.
    """
    argument = struct_of(Table), table
    with _locked(metastore, f"{table.database}.{table.name}"):
        metastore.invoke("create_table", argument, changes=True, exists=1, absent=4)


def create_partitions(
    metastore: Metastore, table: Table, partitions: Sequence[Partition], if_not_exists: bool
) -> None:
    """Create partitions and their directories.

    Partitions whose directories exist need no lock, because the Metastore deletes only a directory
    that it has created. Register those with `Metastore.add_partitions`.
    """
    with _locked(metastore, f"{table.database}.{table.name}"):
        metastore.add_partitions(table.database, table.name, partitions, if_not_exists)


@contextmanager
def _locked(metastore: Metastore, name: str) -> Iterator[None]:
    """Hold the creation lock of a database or table.

    A Metastore without transaction tables rejects all locks. The creation then proceeds without a
    lock, as it does in Hive's own clients.
    """
    # The Metastore inserts a lock's name into SQL text, and limits its length.
    digest = sha256(name.lower().encode()).hexdigest()
    with ExitStack() as locks:
        try:
            locks.enter_context(TableLock(metastore, _CREATIONS, digest))
        except TableLockedError as error:
            raise TableLockedError(
                f"another client is creating or changing {name}",
                detail=error.message,
                hint="try again",
            ) from error
        except MetastoreError as error:
            logger.warning("Creating without a Metastore lock name=%s error=%s", name, error)
        yield
