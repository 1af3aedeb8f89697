"""Setup of a replication slot and a publication that several SQL tables of a job share."""

from __future__ import annotations

import logging
from collections.abc import Hashable, Sequence
from threading import Event
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.cdc.database import RESNAPSHOT_HINT, Start, Startup, StartupMode
from flowyarn.connectors.cdc.postgres.catalog import PostgresTable, read_catalog
from flowyarn.connectors.cdc.postgres.column_types import check_column_types
from flowyarn.connectors.cdc.postgres.database import PostgresDatabase
from flowyarn.connectors.cdc.postgres.order import qualified_name
from flowyarn.connectors.cdc.postgres.preparation import Preparation
from flowyarn.connectors.cdc.postgres.shared_log import SharedSlot
from flowyarn.connectors.cdc.postgres.slot import ON_REQUEST
from flowyarn.connectors.cdc.shared_source import LogSharing
from flowyarn.errors import InputLostError
from flowyarn.io.retry import OutageLog

if TYPE_CHECKING:
    from psycopg import Connection

logger = logging.getLogger(__name__)

#: The longest time for which a pending lock delays the application's writes to an added table.
_LOCK_TIMEOUT_MS: Final = 500
#: The pause between attempts to lock an added table, in seconds.
_LOCK_PAUSE_S: Final = 2.0


class PostgresSharing(LogSharing[PostgresDatabase]):
    """Sharing among the tables with the same database, credentials, slot and publication."""

    def key(self, database: PostgresDatabase) -> Hashable:
        server, slot = database.server, database.slot
        login = server.user, server.password, frozenset(server.parameters.items())
        return server.host, server.port, server.database, login, slot.name, slot.publication

    def prepare(
        self, databases: Sequence[PostgresDatabase], startup: Startup, restored: Sequence[Start]
    ) -> list[Start]:
        first = databases[0]
        released = first.released or Event()
        preparations: list[_MemberPreparation]
        if restored:
            owner = restored[0].owner
            preparations = [_Addition(database, owner, released) for database in databases]
        else:
            others = [_Follower(database, first.source_id, released) for database in databases[1:]]
            preparations = [_Creation(first, released, others), *others]
        return [preparation.run(startup) for preparation in preparations]

    def create_stream(self, database: PostgresDatabase) -> SharedSlot:
        return SharedSlot(database.server)


class _MemberPreparation(Preparation):
    """The preparation of one source in a group whose slot belongs to `owner`."""

    def __init__(self, database: PostgresDatabase, owner: str, released: Event) -> None:
        super().__init__(
            database.server,
            database.selection,
            database.slot,
            owner,
            released,
            database.ignores_truncate,
            database.declared_key,
        )
        self._database = database
        self._mode = StartupMode.INITIAL

    def run(self, startup: Startup) -> Start:
        """Return the result of `Database.prepare`."""
        self._mode = startup.mode
        start = self.start(startup, self._database.declared_types)
        drops_slot = self._database.ends_with_job and not start.owner
        return start._replace(owner=ON_REQUEST) if drops_slot else start

    def checked_tables(self, connection: Connection[Any]) -> Sequence[PostgresTable]:
        """Validate the source's tables and return them."""
        tables = self._tables(connection, self._find(connection))
        for table in tables:
            check_column_types(connection, table, self._database.declared_types)
        return tables


class _Creation(_MemberPreparation):
    """The preparation of a new group's first source, which publishes the tables of all sources.

    The publication is therefore complete at the slot's first position.
    """

    def __init__(
        self, database: PostgresDatabase, released: Event, others: Sequence[_MemberPreparation]
    ) -> None:
        super().__init__(database, database.source_id, released)
        replaces_existing = any(member._slot.replaces_existing for member in (self, *others))
        self._slot = self._slot._replace(replaces_existing=replaces_existing)
        self._others = others
        self._other_tables: list[Sequence[PostgresTable]] = []

    def _check_settings(self, connection: Connection[Any]) -> None:
        super()._check_settings(connection)
        # An invalid table must fail the job before an existing slot is replaced.
        self._other_tables = [other.checked_tables(connection) for other in self._others]

    def publish(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        super().publish(connection, tables)
        for other, other_tables in zip(self._others, self._other_tables, strict=True):
            other.publish(connection, other_tables)


class _Follower(_MemberPreparation):
    """The preparation of a source that starts at the same position as the preceding `_Creation`."""

    def _create_slot(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        self._adopt_slot(connection, tables)

    def _await_old_transactions(self, connection: Connection[Any]) -> None:
        """Return at once, because the `_Creation` has waited for the same transactions."""


class _Addition(_MemberPreparation):
    """The preparation of a source that joins restored sources, which may be reading the slot."""

    def _create_slot(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        self._adopt_slot(connection, tables)

    def _adopt_slot(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        slot, owner = self._slot, self._source_id
        # A job that started in the `committed-offset` mode is not the recorded owner.
        is_own = owner in ("", ON_REQUEST) or slot.is_owned_by(connection, owner)
        if not is_own or self._slot_column(connection, "slot_name") is None:
            raise InputLostError(
                f"cannot add table {tables[0].path} to replication slot {slot.name}: the slot of "
                "the restored tables was dropped or replaced",
                detail=f"database: {self._server.address}",
                hint=RESNAPSHOT_HINT,
            )
        self._publish_between_writes(connection, tables)

    def _publish_between_writes(
        self, connection: Connection[Any], tables: Sequence[PostgresTable]
    ) -> None:
        """Extend the publication at a time when no open transaction has written to the new tables.

        PostgreSQL omits the changes of such a transaction. Versions from before May 2025 then also
        omit later changes of the table, because they cache that it is not published.
        """
        from psycopg.errors import DeadlockDetected, LockNotAvailable

        captured = {(table.schema, table.name): table.oid for table in tables}
        catalog = read_catalog(connection, captured, self._slot.publication)
        unpublished = [
            qualified_name(table)
            for table in tables
            if table.oid in catalog.tables and not catalog.memberships(catalog.tables[table.oid])
        ]
        outage = OutageLog(logger)
        while True:
            try:
                with connection.transaction():
                    self._publish_when_unlocked(connection, tables)
                    connection.execute(f"SET LOCAL lock_timeout = {_LOCK_TIMEOUT_MS}".encode())
                    for name in unpublished:
                        connection.execute(f"LOCK TABLE {name} IN SHARE MODE".encode(), ())
                return
            except (DeadlockDetected, LockNotAvailable):
                outage.warn("Waiting for writes to the added tables to end tables=%s", unpublished)
                self._pause(_LOCK_PAUSE_S)

    def _start_lsn(self, connection: Connection[Any]) -> int:
        if self._mode is StartupMode.COMMITTED_OFFSET:
            return super()._start_lsn(connection)
        # The slot's position may precede DDL, or changes that `latest-offset` must not emit. The
        # new transaction ID makes `_await_old_transactions` wait for every earlier transaction.
        sql = "SELECT pg_current_wal_flush_lsn() - '0/0'::pg_lsn, txid_current()"
        return int(connection.execute(sql).fetchall()[0][0])
