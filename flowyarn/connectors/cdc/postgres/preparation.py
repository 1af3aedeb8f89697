"""Validation and setup before reading PostgreSQL: tables, privileges, publication and slot."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Sequence
from threading import Event
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.connectors.cdc.database import Start, Startup, StartupMode, Table
from flowyarn.connectors.cdc.postgres.log import SLOT_BUSY_TIMEOUT_S, Position
from flowyarn.connectors.cdc.postgres.order import qualified_name, quoted
from flowyarn.connectors.cdc.postgres.publication import published
from flowyarn.connectors.cdc.postgres.replication import ReplicationStream
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import Slot
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.retry import OutageLog

if TYPE_CHECKING:
    from psycopg import Connection

logger = logging.getLogger(__name__)

_TABLES_SQL: Final = """
SELECT n.nspname, c.relname, c.relkind, c.relreplident, c.oid,
    has_any_column_privilege(c.oid, 'SELECT')
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
    AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast')
ORDER BY 1, 2
"""
_CHILDREN_SQL: Final = """
SELECT inhrelid::regclass::text FROM pg_inherits WHERE inhparent = %s AND inhrelid <> ALL(%s::oid[])
"""
#: Selects a table's generated columns, but only on PostgreSQL 18 and later. Those versions reject
#: updates to a table whose publication omits its generated columns.
_GENERATED_SQL: Final = """
SELECT attname FROM pg_attribute a
WHERE attrelid = (quote_ident(%s) || '.' || quote_ident(%s))::regclass AND NOT attisdropped
    AND coalesce(to_jsonb(a)->>'attgenerated', '') <> ''
    AND current_setting('server_version_num')::int >= 180000
"""
_COLUMNS_SQL: Final = """
SELECT attname, format_type(atttypid, NULL) FROM pg_attribute a
WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped
    AND coalesce(to_jsonb(a)->>'attgenerated', '') = '' ORDER BY attnum
"""
#: Selects the columns of each unique index and whether all are NOT NULL, primary key first.
_KEYS_SQL: Final = """
SELECT array_agg(a.attname::text ORDER BY k.place), bool_and(a.attnotnull)
FROM pg_index i
CROSS JOIN unnest(i.indkey) WITH ORDINALITY k (column_number, place)
JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.column_number
WHERE i.indrelid = %s AND i.indisunique AND i.indpred IS NULL AND i.indexprs IS NULL
    AND k.place <= i.indnkeyatts
GROUP BY i.indexrelid, i.indisprimary ORDER BY i.indisprimary DESC, i.indexrelid
"""
#: Selects the IDs of server processes that have uncommitted writes.
_WRITERS_SQL: Final = """
SELECT string_agg(DISTINCT pid::text, ', ') FROM pg_locks
WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted
"""
#: The time to wait for open transactions before logging a warning, in seconds.
_OPEN_TRANSACTION_S: Final = 10.0
#: The polling interval, in seconds, while waiting for open transactions to end or for the
#: replication slot to become free.
_PAUSE_S: Final = 0.1


class _CatalogTable(NamedTuple):
    """A table in the server's catalog."""

    schema: str
    name: str
    relation_kind: str
    identity: str
    oid: int
    is_readable: bool

    @property
    def path(self) -> str:
        return f"{self.schema}.{self.name}"


class Preparation:
    """The setup of PostgreSQL CDC: validates tables, creates the publication and the slot.

    Args:
        source_id: The ID of the CDC source, which is recorded as the owner of a new replication
            slot.
        released: An event that is set when the job has ended. The setup then aborts with
            `InputError`.
    """

    def __init__(
        self, server: Server, selection: Selection, slot: Slot, source_id: str, released: Event
    ) -> None:
        self._server = server
        self._selection = selection
        self._slot = slot
        self._source_id = source_id
        self._released = released

    def start(self, startup: Startup) -> Start:
        """Validate the tables, set up the slot, and return the tables and start position."""
        with self._server.session() as connection:
            self._check_settings(connection)
            catalog_tables = self._find(connection)
            tables = tuple(
                [self._table(connection, catalog_table) for catalog_table in catalog_tables]
            )
            while not self._slot.try_lock(connection):
                self._pause(_PAUSE_S)
            if startup.mode is StartupMode.COMMITTED_OFFSET:
                owner = ""
                self._adopt_slot(connection, tables)
            else:
                owner = self._source_id
                self._create_slot(connection, tables)
            lsn = int(self._slot_column(connection, "confirmed_flush_lsn - '0/0'::pg_lsn"))
            # Wait until all transactions committed before the slot's position are visible to
            # queries. The slot does not send their changes, so the table snapshots must include
            # them.
            self._await_old_transactions(connection)
        stream = ReplicationStream(self._server.conninfo)
        try:
            return Start(tables, Position(stream.system_identifier(), lsn), owner)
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

    def _find(self, connection: Connection[Any]) -> list[_CatalogTable]:
        all_tables = {
            (table.schema, table.name): table
            for table in map(_CatalogTable._make, connection.execute(_TABLES_SQL))
        }
        selected_tables = [
            all_tables[names] for names in self._selection.choose(all_tables, self._server.address)
        ]
        for table in selected_tables:
            if table.relation_kind == "p":
                raise ConfigurationError(
                    f"table {table.path} is partitioned, which is not supported yet",
                    hint="use a 'table-name' pattern that matches the names of its partitions",
                )
            if not table.is_readable:
                raise ConfigurationError(
                    f"user {self._server.user} does not have permission to read table {table.path}",
                    hint=f"GRANT SELECT ON {table.path} TO {self._server.user}",
                )
            if table.identity != "f":
                raise ConfigurationError(
                    f"the WAL does not contain the old rows of table {table.path}",
                    hint=f"ALTER TABLE {table.path} REPLICA IDENTITY FULL",
                )
            children = connection.execute(
                _CHILDREN_SQL, (table.oid, [t.oid for t in selected_tables])
            )
            if child := children.fetchone():
                raise ConfigurationError(
                    f"table {child[0]} inherits from {table.path} but is not selected",
                    detail=f"its rows, which queries of {table.path} return, would be missing",
                    hint="use a 'table-name' pattern that matches the child tables too",
                )
        return selected_tables

    def _table(self, connection: Connection[Any], catalog_table: _CatalogTable) -> Table:
        types = dict(connection.execute(_COLUMNS_SQL, (catalog_table.oid,)).fetchall())
        selected_columns = list(
            types if self._selection.columns is None else self._selection.columns
        )
        missing = [name for name in selected_columns if name not in types]
        if missing:
            raise ConfigurationError(
                f"table {catalog_table.path} has no replicated column {missing[0]!r}",
                detail=f"available columns: {', '.join(types)}; generated columns are not "
                "replicated",
            )
        key = self._key(connection, catalog_table, types)
        if "real" in [types[name] for name in key]:
            raise ConfigurationError(
                f"cannot split table {catalog_table.path} into chunks: a key column has type real",
                hint="set 'scan.incremental.snapshot.chunk.key-column' to another unique column",
            )
        columns = (*selected_columns, *[name for name in key if name not in selected_columns])
        return Table(
            catalog_table.schema, catalog_table.name, columns, tuple(map(columns.index, key))
        )

    def _key(
        self, connection: Connection[Any], catalog_table: _CatalogTable, logged: Collection[str]
    ) -> list[str]:
        """Return the columns that uniquely identify a row."""
        keys = [
            columns
            for columns, has_values in connection.execute(_KEYS_SQL, (catalog_table.oid,))
            if has_values and all(name in logged for name in columns)
        ]
        key_column = self._selection.key
        if key_column is not None:
            keys = [columns for columns in keys if columns == [key_column]]
        if keys:
            return list(keys[0])
        reason = (
            "no primary key" if key_column is None else f"no unique index on {key_column!r} alone"
        )
        raise ConfigurationError(
            f"table {catalog_table.path} has {reason}, so its rows cannot be uniquely identified",
            hint="a unique index on NOT NULL columns is sufficient",
        )

    # --------------------------------------------------------------------- publication and slot

    def _publish(self, connection: Connection[Any], tables: Sequence[Table]) -> None:
        """Create or extend the publication so that it includes all changes of the tables."""
        name = self._slot.publication
        row = connection.execute(
            "SELECT puballtables, pubinsert AND pubupdate AND pubdelete FROM pg_publication "
            "WHERE pubname = %s",
            (name,),
        ).fetchone()
        if row is None:
            names = _table_list(connection, tables)
            self._create(connection, f"CREATE PUBLICATION {quoted(name)} FOR TABLE {names}")
            return
        if not row[1]:
            raise ConfigurationError(
                f"publication {name} does not publish all inserts, updates and deletes",
                hint=f"ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate')",
            )
        published_tables = published(connection, name)
        for table in tables:
            published_table = published_tables.get((table.schema, table.name))
            if published_table is not None and published_table.condition is not None:
                raise ConfigurationError(
                    f"publication {name} does not include all rows of table {table.path}",
                    detail=f"row filter: {published_table.condition}",
                    hint="filter with WHERE in the query instead, and set "
                    "'debezium.publication.name' to another publication, which is created "
                    "if it does not exist",
                )
        missing = [
            captured_table
            for captured_table in tables
            if (captured_table.schema, captured_table.name) not in published_tables
        ]
        if missing:
            names = _table_list(connection, missing)
            self._create(connection, f"ALTER PUBLICATION {quoted(name)} ADD TABLE {names}")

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

    def _adopt_slot(self, connection: Connection[Any], tables: Sequence[Table]) -> None:
        """Prepare to continue at the position of an existing slot."""
        name = self._slot.name
        self._await_free_slot(connection)
        if self._slot_column(connection, "slot_name") is None:
            raise ConfigurationError(
                f"cannot resume from replication slot {name}: the slot does not exist",
                hint="set 'scan.startup.mode' = 'initial' to create the slot and take a snapshot "
                "of the tables",
            )
        self._publish(connection, tables)

    def _create_slot(self, connection: Connection[Any], tables: Sequence[Table]) -> None:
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
                    "to discard the slot and its changes, set 'slot.if-exists' = 'replace'",
                )
            self._await_free_slot(connection)
            logger.info("Replacing the replication slot slot=%s", slot.name)
            _value(connection, f"SELECT pg_drop_replication_slot('{slot.name}')")
        self._pause(0)
        slot.record_owner(connection, self._source_id)
        self._publish(connection, tables)
        # Creating the slot would block silently until open transactions end. Wait for them here
        # first, so that a long wait is logged as a warning.
        self._await_old_transactions(connection)
        self._create(
            connection, f"SELECT pg_create_logical_replication_slot('{slot.name}', 'pgoutput')"
        )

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
