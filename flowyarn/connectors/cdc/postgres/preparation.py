"""Validation and setup before reading PostgreSQL: tables, privileges, publication and slot."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from functools import partial
from threading import Event
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.cdc.database import RESNAPSHOT_HINT, Start, Startup, StartupMode, Table
from flowyarn.connectors.cdc.postgres.catalog import (
    ALL_TABLES_SQL,
    Catalog,
    CatalogTable,
    Names,
    PostgresTable,
    is_partition_of,
    read_catalog,
)
from flowyarn.connectors.cdc.postgres.column_types import DeclaredTypes, check_column_types
from flowyarn.connectors.cdc.postgres.log import SLOT_BUSY_TIMEOUT_S, Position
from flowyarn.connectors.cdc.postgres.order import qualified_name, quoted
from flowyarn.connectors.cdc.postgres.replication import ReplicationStream
from flowyarn.connectors.cdc.postgres.requirements import (
    identity_gap,
    publication_gaps,
    row_security_gap,
    table_gaps,
)
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import Slot
from flowyarn.connectors.cdc.selection import Selection, check_all
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.retry import OutageLog

if TYPE_CHECKING:
    from psycopg import Connection

logger = logging.getLogger(__name__)

_ACCESS_SQL: Final = """
SELECT has_any_column_privilege(%(oid)s::oid, 'SELECT'), row_security_active(%(oid)s::oid)
"""
#: Selects a table's generated columns, but only on PostgreSQL 18 and later. Those versions reject
#: updates to a table whose publication omits its generated columns.
_GENERATED_SQL: Final = """
SELECT attname FROM pg_attribute a
WHERE attrelid = (quote_ident(%s) || '.' || quote_ident(%s))::regclass AND NOT attisdropped
    AND coalesce(to_jsonb(a)->>'attgenerated', '') <> ''
    AND current_setting('server_version_num')::int >= 180000
"""
#: Selects the IDs of server processes that have uncommitted writes.
_WRITERS_SQL: Final = """
SELECT string_agg(DISTINCT pid::text, ', ') FROM pg_locks
WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted
"""
#: Limits the transaction's wait for each lock. PostgreSQL cancels an autovacuum that holds the lock
#: only after `deadlock_timeout`, so the limit is one second longer.
_LIMIT_LOCK_WAITS_SQL: Final = """
SELECT set_config('lock_timeout', least(setting::bigint + 1000, max_val::bigint)::text, true)
FROM pg_settings WHERE name = 'deadlock_timeout'
"""
#: The time to wait for open transactions before logging a warning, in seconds.
_OPEN_TRANSACTION_S: Final = 10.0
#: The polling interval, in seconds, while waiting for open transactions to end or for the
#: replication slot to become free.
_PAUSE_S: Final = 0.1


class Preparation:
    """The setup of PostgreSQL CDC: validates tables, creates the publication and the slot.

    Args:
        source_id: The ID of the CDC source, which is recorded as the owner of a new replication
            slot.
        released: An event that is set when the job has ended. The setup then aborts with
            `InputError`.
        ignores_truncate: Whether the publication may omit TRUNCATE.
        declared_key: The primary key of the SQL table, or an empty tuple.
    """

    def __init__(
        self,
        server: Server,
        selection: Selection,
        slot: Slot,
        source_id: str,
        released: Event,
        ignores_truncate: bool,
        declared_key: tuple[str, ...],
    ) -> None:
        self._server = server
        self._selection = selection
        self._slot = slot
        self._source_id = source_id
        self._released = released
        self._ignores_truncate = ignores_truncate
        self._declared_key = declared_key

    def start(self, startup: Startup, declared_types: DeclaredTypes) -> Start:
        """Validate the tables, set up the slot, and return the tables and start position."""
        with self._server.session() as connection:
            self._check_settings(connection)
            catalog = self._find(connection)
            tables = self._tables(connection, catalog)
            check_all(tables, lambda table: check_column_types(connection, table, declared_types))
            while not self._slot.try_lock(connection):
                self._pause(_PAUSE_S)
            if startup.mode is StartupMode.COMMITTED_OFFSET:
                owner = ""
                self._adopt_slot(connection, tables)
            else:
                owner = self._source_id
                self._create_slot(connection, tables)
            lsn = self._start_lsn(connection)
            # Wait until all transactions committed before the slot's position are visible to
            # queries. The slot does not send their changes, so the table snapshots must include
            # them.
            self._await_old_transactions(connection)
            # DDL is detected by comparison with this catalog. It includes the new publication.
            catalog = read_catalog(connection, catalog.captured, self._slot.publication)
            if self._tables(connection, catalog) != tables:
                raise InputError("a captured table was altered while the job was starting")
        stream = ReplicationStream(self._server.conninfo)
        try:
            system, timeline, _ = stream.identify()
            return Start(tables, Position(system, lsn, catalog=catalog, timeline=timeline), owner)
        finally:
            stream.close()

    def _check_settings(self, connection: Connection[Any]) -> None:
        level = _value(connection, "SELECT current_setting('wal_level')")
        if level != "logical":
            raise ConfigurationError(
                f"the {self._server.address} is not configured for logical replication",
                detail=f"wal_level is {level}",
                hint="ALTER SYSTEM SET wal_level = 'logical'; then restart the server",
            )

    # ---------------------------------------------------------------------------------- tables

    def _find(self, connection: Connection[Any]) -> Catalog:
        """Return the catalog of the selected tables."""
        rows = connection.execute(ALL_TABLES_SQL + "ORDER BY 1, 2").fetchall()
        oids = {(schema, name): oid for schema, name, oid, _ in rows}
        parents = {oid: parent for _, _, oid, parent in rows}
        selected = {
            names: oids[names] for names in self._selection.choose(oids, self._server.address)
        }
        # A pattern may match a partitioned table and its partitions. Read their rows only once.
        roots = set(selected.values())
        captured = {
            names: oid
            for names, oid in selected.items()
            if not is_partition_of(oid, parents, roots)
        }
        return read_catalog(connection, captured, self._slot.publication)

    def _tables(self, connection: Connection[Any], catalog: Catalog) -> tuple[PostgresTable, ...]:
        """Validate the captured tables, and determine their columns and keys."""
        check = partial(self.checked_table, connection, catalog)
        return tuple(check_all(catalog.captured, check))

    def checked_table(
        self, connection: Connection[Any], catalog: Catalog, names: Names
    ) -> PostgresTable:
        """Return the columns and the key of a captured table.

        Raises:
            ConfigurationError: If the table cannot be read, or the WAL omits some of its changes.
        """
        oid = catalog.captured[names]
        table = catalog.tables.get(oid)
        is_readable, has_row_security = connection.execute(_ACCESS_SQL, {"oid": oid}).fetchall()[0]
        if table is None or is_readable is None:
            raise InputError(f"table {'.'.join(names)} was dropped while the job was starting")
        if not is_readable:
            raise ConfigurationError(
                f"user {self._server.user} does not have permission to read table {table.path}",
                hint=f"GRANT SELECT ON {table.path} TO {self._server.user}",
            )
        if has_row_security:
            raise row_security_gap(table.path, self._server.user).at_start()
        for gap in table_gaps(catalog, table):
            raise gap.at_start()
        roots = [table] if catalog.is_published_via_root(table) else []
        for member in (*roots, *catalog.leaves(table)):
            if member.identity != "f":
                raise identity_gap(member.path).at_start()
        return self._table(table)

    def _table(self, table: CatalogTable) -> PostgresTable:
        logged = list(table.logged_columns)
        selected_columns = logged if self._selection.columns is None else self._selection.columns
        missing = [name for name in selected_columns if name not in logged]
        if missing:
            raise ConfigurationError(
                f"table {table.path} has no replicated column {missing[0]!r}",
                detail=f"available columns: {', '.join(logged)}; generated columns are not "
                "replicated",
            )
        key = self._key(table)
        columns = (*selected_columns, *[name for name in key if name not in selected_columns])
        return PostgresTable(
            table.schema,
            table.name,
            columns,
            tuple(map(columns.index, key)),
            oid=table.oid,
            column_numbers=tuple([table.columns[name].number for name in columns]),
        )

    def _key(self, table: CatalogTable) -> tuple[str, ...]:
        """Return the columns that uniquely identify a row."""
        keys = table.usable_keys()
        # Downstream operators and sinks identify rows by the declared key, so that key must not
        # have duplicates within a transaction either.
        identifying = set(self._declared_key or table.columns)
        if not any(identifying.issuperset(columns) for columns in keys):
            for key in table.keys:
                if key.is_deferrable and identifying.issuperset(key.columns):
                    raise ConfigurationError(
                        f"the key ({', '.join(key.columns)}) of table {table.path} is deferrable",
                        detail="a statement such as UPDATE ... SET id = id + 1 temporarily gives "
                        "two rows the same key, and one of them would be lost",
                        hint="make the constraint NOT DEFERRABLE, or declare another unique key of "
                        "NOT NULL columns as the primary key",
                    )
        key_column = self._selection.key
        if key_column is not None:
            keys = [columns for columns in keys if columns == (key_column,)]
        if keys:
            return keys[0]
        reason = (
            "no primary key" if key_column is None else f"no unique index on {key_column!r} alone"
        )
        raise ConfigurationError(
            f"table {table.path} has {reason}, so its rows cannot be uniquely identified",
            hint="a unique index on NOT NULL columns is sufficient",
        )

    # --------------------------------------------------------------------- publication and slot

    def publish(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        """Create or extend the publication so that it includes all changes of the tables.

        A new publication does not set `publish_via_partition_root`. With that option, the WAL
        reports neither the TRUNCATE of a partition nor the partition that a change belongs to.
        """
        if self._publishing_statement(connection, tables) is None:
            return
        # Sources with different slots can share a publication, so serialize the changes to it.
        with connection.transaction():
            lock_name = f"flowyarn publication {self._slot.publication}"
            connection.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", (lock_name,))
            if statement := self._publishing_statement(connection, tables):
                self._create(connection, statement)

    def _publish_when_unlocked(
        self, connection: Connection[Any], tables: Sequence[PostgresTable]
    ) -> None:
        """Publish the tables, retrying with a warning after each lock timeout until the job ends.

        Publishing a table waits for VACUUM, CREATE INDEX and DDL on it, which can take hours.
        """
        from psycopg.errors import DeadlockDetected, LockNotAvailable

        outage = OutageLog(logger)
        while True:
            try:
                with connection.transaction():
                    connection.execute(_LIMIT_LOCK_WAITS_SQL)
                    self.publish(connection, tables)
                return
            except (DeadlockDetected, LockNotAvailable):
                outage.warn(
                    "Waiting for locks to add tables to the publication publication=%s",
                    self._slot.publication,
                )
                self._pause(_PAUSE_S)

    def _publishing_statement(
        self, connection: Connection[Any], tables: Sequence[PostgresTable]
    ) -> str | None:
        """Return the statement that publishes the missing tables, or None if none is missing."""
        name = self._slot.publication
        catalog = read_catalog(
            connection, {(table.schema, table.name): table.oid for table in tables}, name
        )
        missing = []
        for table in tables:
            catalog_table = catalog.tables.get(table.oid)
            if catalog_table is None:
                raise InputError(f"table {table.path} was dropped while the job was starting")
            for gap in publication_gaps(catalog, catalog_table, name, self._ignores_truncate):
                raise gap.at_start()
            if not catalog.memberships(catalog_table):
                missing.append(table)
        if not missing:
            return None
        names = _table_list(connection, missing)
        if catalog.publication is None:
            return f"CREATE PUBLICATION {quoted(name)} FOR TABLE {names}"
        return f"ALTER PUBLICATION {quoted(name)} ADD TABLE {names}"

    def _create(self, connection: Connection[Any], sql: str) -> None:
        """Execute a statement that sets up the publication or the replication slot.

        If the user lacks a privilege, raise `ConfigurationError` with a hint.
        """
        from psycopg.errors import InsufficientPrivilege

        try:
            connection.execute(sql.replace("%%", "%").encode())
        except InsufficientPrivilege as error:
            raise ConfigurationError(
                f"user {self._server.user} lacks the privileges to set up change data capture: "
                f"{str(error).strip()}",
                detail=f"statement: {sql}",
                hint="the user needs REPLICATION, and must own the tables; or have their owner "
                "execute the statement",
            ) from error

    def _adopt_slot(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        """Prepare to continue at the position of an existing slot."""
        name = self._slot.name
        self._await_free_slot(connection)
        if self._slot_column(connection, "slot_name") is None:
            raise ConfigurationError(
                f"cannot resume from replication slot {name}: the slot does not exist",
                hint="set 'scan.startup.mode' = 'initial' to create the slot and take a snapshot "
                "of the tables",
            )
        self._publish_when_unlocked(connection, tables)

    def _create_slot(self, connection: Connection[Any], tables: Sequence[PostgresTable]) -> None:
        """Record this job as the owner, and create the publication and the slot."""
        slot = self._slot
        if self._slot_column(connection, "slot_name") is not None:
            # The slot already exists. This job may have created it and then failed before its first
            # checkpoint. Replace the slot only if this job owns it or `replaces_existing` is set.
            if not (slot.replaces_existing or slot.is_owned_by(connection, self._source_id)):
                raise ConfigurationError(
                    f"replication slot {slot.name} already exists, and this job did not create it",
                    detail="another job may be reading it, or may need it to resume",
                    hint="choose another 'slot.name', or resume the other job with `flow run -s`; "
                    "to discard the slot and its changes, set 'slot.if-exists' = 'replace', or "
                    f"{RESNAPSHOT_HINT}",
                )
            self._await_free_slot(connection)
            logger.info("Replacing the replication slot slot=%s", slot.name)
            _value(connection, f"SELECT pg_drop_replication_slot('{slot.name}')")
        self._pause(0)
        slot.record_owner(connection, self._source_id)
        self._publish_when_unlocked(connection, tables)
        # Creating the slot would block silently until open transactions end. Wait for them here
        # first, so that a long wait is logged as a warning.
        self._await_old_transactions(connection)
        self._create(
            connection, f"SELECT pg_create_logical_replication_slot('{slot.name}', 'pgoutput')"
        )

    def _start_lsn(self, connection: Connection[Any]) -> int:
        return int(self._slot_column(connection, "confirmed_flush_lsn - '0/0'::pg_lsn"))

    def _slot_column(self, connection: Connection[Any], expression: str) -> Any:
        """Return a value from the slot's row of `pg_replication_slots`, or None without a slot."""
        sql = f"SELECT {expression} FROM pg_replication_slots WHERE slot_name = %s"
        row = connection.execute(sql.encode(), (self._slot.name,)).fetchone()
        return None if row is None else row[0]

    def _await_free_slot(self, connection: Connection[Any]) -> None:
        """Check the slot's plugin and database, then wait until the slot has no reader."""
        name = self._slot.name
        plugin = self._slot_column(connection, "coalesce(plugin, 'physical')")
        if plugin not in (None, "pgoutput"):
            raise ConfigurationError(
                f"replication slot {name} uses plugin {plugin}, expected pgoutput",
                hint="choose another 'slot.name'",
            )
        if self._slot_column(connection, "database <> current_database()"):
            raise ConfigurationError(
                f"replication slot {name} belongs to another database",
                hint="choose another 'slot.name'",
            )
        end_s = time.monotonic() + SLOT_BUSY_TIMEOUT_S
        while (reader := self._slot_column(connection, "active_pid")) is not None:
            if time.monotonic() > end_s:
                raise ConfigurationError(
                    f"replication slot {name} is in use by another client",
                    detail=f"server process ID: {reader}",
                    hint="use a different 'slot.name' for each job",
                )
            self._pause(_PAUSE_S)

    def _pause(self, duration_s: float) -> None:
        if self._released.wait(duration_s):
            raise InputError("the job ended while its replication slot was being prepared")

    def _await_old_transactions(self, connection: Connection[Any]) -> None:
        """Wait until every transaction older than the newest completed one has ended.

        Age is determined by transaction ID. Read-only transactions have no ID, so they are not
        awaited.
        """
        newest = _value(connection, "SELECT txid_snapshot_xmax(txid_current_snapshot())")
        retry_until_s = time.monotonic() + _OPEN_TRANSACTION_S
        outage = OutageLog(logger)
        while _value(connection, "SELECT txid_snapshot_xmin(txid_current_snapshot())") < newest:
            if time.monotonic() > retry_until_s:
                outage.warn(
                    "Waiting for transactions that began before this job to end processes=%s",
                    _value(connection, _WRITERS_SQL),
                )
            self._pause(_PAUSE_S)


def _table_list(connection: Connection[Any], tables: Sequence[Table]) -> str:
    """Return the SQL list of tables for CREATE PUBLICATION or ALTER PUBLICATION.

    Raises:
        ConfigurationError: If a table has a generated column on PostgreSQL 18 or later. Publishing
            that table would make its updates and deletes fail.
    """
    for table in tables:
        if column := connection.execute(_GENERATED_SQL, (table.schema, table.name)).fetchone():
            raise ConfigurationError(
                f"cannot publish table {table.path}: it has the generated column {column[0]!r}",
                detail="PostgreSQL would reject the application's updates and deletes",
                hint="create a publication WITH (publish_generated_columns = stored), and name it "
                "in 'debezium.publication.name'",
            )
    # Without ONLY, child tables would be published too, whatever their replica identity.
    return ", ".join([f"ONLY {qualified_name(table)}" for table in tables])


def _value(connection: Connection[Any], sql: str) -> Any:
    """Execute a query and return its single value."""
    row = connection.execute(sql.encode()).fetchone()
    assert row is not None, sql
    return row[0]
