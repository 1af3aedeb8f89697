"""The PostgreSQL implementation of the `Database` interface in `cdc/database.py`.

Tables are first copied in chunks (key ranges). For each chunk, a `SnapshotMarker` records the
transaction snapshot (`txid_current_snapshot`), which identifies exactly the transactions that the
copy includes. An LSN would be inexact because a transaction is written to the WAL before it becomes
visible to queries. That delay can be seconds if a replica has to confirm the commit.
"""

from __future__ import annotations

import time
from collections.abc import Generator, Sequence
from dataclasses import dataclass, replace
from threading import Event
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.connectors.cdc.database import (
    Commit,
    CopiedRows,
    Database,
    Key,
    SnapshotMarker,
    Start,
    Startup,
    StartupMode,
    Table,
)
from flowyarn.connectors.cdc.postgres.log import Position, PostgresLog
from flowyarn.connectors.cdc.postgres.order import qualified_name, quoted
from flowyarn.connectors.cdc.postgres.preparation import Preparation
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import ON_REQUEST, Slot
from flowyarn.connectors.cdc.selection import Selection

if TYPE_CHECKING:
    from psycopg import Connection

#: The time budget of one call to `split_into_chunks`, in seconds.
_SPLIT_BUDGET_S: Final = 1.0
#: The approximate maximum number of chunks (key ranges) per table if no chunk size is configured.
#: The limit bounds the source's state: for each chunk, the source retains a record of the
#: transactions that its copy includes (`SnapshotMarker`) until the WAL reader has passed those
#: transactions.
_CHUNKS_MAX: Final = 1000
#: The assumed row size in bytes. A table's size on disk is divided by this value to estimate its
#: row count, in case the table's statistics are missing or too low.
_ROW_BYTES_MAX: Final = 200
#: The size of a WAL page. Each page begins with a header.
_PAGE_BYTES: Final = 8192
_HEADER_MAX_BYTES: Final = 40


class TransactionSnapshot(NamedTuple):
    """The set of transactions that are visible in a snapshot.

    Attributes:
        low: All transactions with a lower ID are visible.
        high: No transaction with this or a higher ID is visible.
        running: The IDs between `low` and `high` that are not visible.
        lsn: All visible transactions were committed before this LSN.
    """

    low: int
    high: int
    running: frozenset[int]
    lsn: int


@dataclass(frozen=True)
class PostgresDatabase(Database):
    """CDC access to the captured tables of a PostgreSQL database.

    Attributes:
        slot: The replication slot and the publication to read from.
        chunk_rows: The number of rows per chunk (a key range of the initial table snapshot). None
            chooses a size that results in at most about 1000 chunks.
        fetch_rows: The number of rows per fetch.
        ignores_truncate: Whether to ignore TRUNCATE.
        ends_with_job: Whether to drop the slot when the job is canceled and its last checkpoint is
            not retained.
        source_id: The ID of the source that uses the database. See `for_source`.
        released: An event that `release` sets to abort a `prepare` call that is still waiting.
    """

    startup_modes = (
        StartupMode.INITIAL,
        StartupMode.LATEST_OFFSET,
        StartupMode.COMMITTED_OFFSET,
        StartupMode.SNAPSHOT,
    )

    server: Server
    selection: Selection
    slot: Slot
    chunk_rows: int | None = None
    fetch_rows: int = 1024
    ignores_truncate: bool = False
    ends_with_job: bool = False
    source_id: str = ""
    released: Event | None = None

    def for_source(self, source_id: str) -> PostgresDatabase:
        server = replace(self.server, application_name=f"flowyarn {source_id}")
        return replace(self, server=server, source_id=source_id, released=Event())

    def prepare(self, startup: Startup) -> Start:
        preparation = Preparation(
            self.server, self.selection, self.slot, self.source_id, self.released or Event()
        )
        start = preparation.start(startup)
        # With `debezium.slot.drop.on.stop`, the slot is dropped even if this job did not create it.
        return start._replace(owner=ON_REQUEST) if self.ends_with_job and not start.owner else start

    def split_into_chunks(self, table: Table, low: Key | None) -> tuple[Sequence[Key], bool]:
        key = _key(table)
        bounds: list[Key] = []
        end_s = time.monotonic() + _SPLIT_BUDGET_S
        with self.server.session() as connection:
            rows = self.chunk_rows or _chunk_rows(connection, table)
            while time.monotonic() < end_s:
                where, values = _between(table, low, None)
                bound = connection.execute(
                    f"SELECT {key} FROM ONLY {qualified_name(table)} WHERE {where} "
                    f"ORDER BY {key} OFFSET {rows - 1} LIMIT 1",
                    values,
                ).fetchone()
                if bound is None:
                    return bounds, True
                low = bound
                bounds.append(bound)
        return bounds, False

    def read_chunk(
        self, table: Table, low: Key | None, high: Key | None
    ) -> Generator[CopiedRows, None, None]:
        columns = ", ".join(map(quoted, table.columns))
        where, values = _between(table, low, high)
        with self.server.session() as connection:
            connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            marker = SnapshotMarker(_current_snapshot(connection))
            with connection.cursor("chunk") as cursor:
                cursor.execute(
                    f"SELECT {columns} FROM ONLY {qualified_name(table)} WHERE {where} "
                    f"ORDER BY {_key(table)}",
                    values,
                )
                rows = cursor.fetchmany(self.fetch_rows)
                yield CopiedRows(rows, marker)
                while len(rows) == self.fetch_rows:
                    rows = cursor.fetchmany(self.fetch_rows)
                    if rows:
                        yield CopiedRows(rows, marker)

    def open_log(self, tables: Sequence[Table], position: Position) -> PostgresLog:
        return PostgresLog(self.server, self.slot, tables, position, self.ignores_truncate)

    def release(self, start: Start | None) -> None:
        if self.released is not None:
            self.released.set()
        self.slot.release(self.server, self.source_id if start is None else start.owner)

    def has_seen(self, snapshot_marker: SnapshotMarker, commit: Commit) -> bool:
        low, high, running, _ = snapshot_marker.seen
        # The WAL has only the lower 32 bits of a transaction ID. Reconstruct the 64-bit ID by
        # choosing the candidate closest to the snapshot's upper bound, `high`.
        xid = high + ((commit.order - high + 0x80000000) & 0xFFFFFFFF) - 0x80000000
        return bool(xid < low or (xid < high and xid not in running))

    def is_behind(self, snapshot_marker: SnapshotMarker, position: Position) -> bool:
        return bool(position.lsn >= snapshot_marker.seen.lsn)


def _current_snapshot(connection: Connection[Any]) -> TransactionSnapshot:
    """Return the snapshot of the open transaction."""
    row = connection.execute("SELECT txid_current_snapshot()::text").fetchone()
    assert row is not None
    low, high, running = row[0].split(":")
    # Get an LSN that follows the commits of all transactions visible in the snapshot. Those commits
    # may not be flushed yet, so use the WAL insert position instead of the flush position.
    row = connection.execute("SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn").fetchone()
    assert row is not None
    lsn = int(row[0])
    if lsn % _PAGE_BYTES <= _HEADER_MAX_BYTES:
        # At the start of a WAL page, the insert position points past the page header, but the WAL
        # of an idle server ends before that header. Round down so that the WAL reader can reach
        # this LSN.
        lsn -= lsn % _PAGE_BYTES
    return TransactionSnapshot(
        int(low), int(high), frozenset(map(int, filter(None, running.split(",")))), lsn
    )


def _chunk_rows(connection: Connection[Any], table: Table) -> int:
    """Return the number of rows per snapshot chunk (key range) for a table.

    The size is based on the table's statistics and limits the table to about `_CHUNKS_MAX` chunks.
    """
    row = connection.execute(
        "SELECT greatest(reltuples, pg_relation_size(oid) / %s) FROM pg_class "
        "WHERE oid = (quote_ident(%s) || '.' || quote_ident(%s))::regclass",
        (_ROW_BYTES_MAX, table.schema, table.name),
    ).fetchone()
    assert row is not None
    return max(CHUNK_ROWS, int(row[0]) // _CHUNKS_MAX)


#: The minimum number of rows per snapshot chunk (key range) if no chunk size is configured. Equals
#: Flink CDC's default for `scan.incremental.snapshot.chunk.size`.
CHUNK_ROWS: Final = 8096


def _key(table: Table) -> str:
    return ", ".join([quoted(table.columns[position]) for position in table.key])


def _between(table: Table, low: Key | None, high: Key | None) -> tuple[str, list[Any]]:
    """Return the SQL condition `low < key <= high` and its parameter values."""
    placeholders = ", ".join(["%s"] * len(table.key))
    conditions = ["true"]
    values: list[Any] = []
    for bound, comparison in ((low, ">"), (high, "<=")):
        if bound is not None:
            conditions.append(f"({_key(table)}) {comparison} ({placeholders})")
            values += bound
    return " AND ".join(conditions), values
