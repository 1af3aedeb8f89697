"""The changes that a replication slot has kept, in the order of their commits."""

from __future__ import annotations

import logging
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Any, Final, NamedTuple

from flowyarn.connectors.cdc.database import (
    BLOCK_CHANGES,
    Change,
    Commit,
    Key,
    Log,
    LogBlock,
    Table,
    Values,
)
from flowyarn.connectors.cdc.postgres import pgoutput
from flowyarn.connectors.cdc.postgres.order import Order
from flowyarn.connectors.cdc.postgres.publication import Published, exists, published
from flowyarn.connectors.cdc.postgres.replication import ReplicationStream
from flowyarn.connectors.cdc.postgres.server import Server, ValueContext
from flowyarn.connectors.cdc.postgres.slot import Slot
from flowyarn.errors import FlowyarnError, InputError, InputLostError
from flowyarn.io.retry import OutageLog

logger = logging.getLogger(__name__)

#: How long `fetch` waits for new messages, s.
_WAIT_S: Final = 0.1
#: How often the reader reports to the server, s: the server disconnects readers that are silent for
#: a minute (`wal_sender_timeout`).
_STATUS_INTERVAL_S: Final = 1.0
#: How often a new position without changes is reported, s.
_IDLE_INTERVAL_S: Final = 1.0
#: How often is looked whether the server still sends changes of all tables, s.
_PUBLICATION_INTERVAL_S: Final = 30.0
#: How long a dead reader may still occupy a slot, s: the server gives up a silent machine after a
#: minute.
TAKEN_MAX_S: Final = 90.0
#: Messages of other tables are read in portions of this many.
_MESSAGES_MAX: Final = 10_000


class Position(NamedTuple):
    """Where the log is read on.

    Attributes:
        system: the server's identifier.
        lsn: behind the last transaction that was read whole.
        transaction: the LSN of the commit of one that was read in part, or 0.
        told: how many of its changes were.
    """

    system: str
    lsn: int
    transaction: int = 0
    told: int = 0


def as_text(lsn: int) -> str:
    """An LSN as PostgreSQL writes it."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


class PostgresLog(Log):
    """Reads a slot.

    Args:
        server: whose.
        slot: which one.
        tables: whose changes are read.
        position: where to begin.
        ignores_truncate: emptied tables are passed over, as Debezium does by default.
    """

    def __init__(
        self,
        server: Server,
        slot: Slot,
        tables: Sequence[Table],
        position: Position,
        ignores_truncate: bool,
    ) -> None:
        self._server = server
        self._slot = slot
        self._tables = {(table.schema, table.name): table for table in tables}
        self._position = position
        self._ignores_truncate = ignores_truncate
        self._stream: ReplicationStream | None = None
        self._taken_until_s = time.monotonic() + TAKEN_MAX_S
        self._outage = OutageLog(logger)
        self._relations: dict[int, _Relation | None] = {}
        self._order: Order | None = None
        #: The current transaction, and the number of its changes so far.
        self._commit: Commit | None = None
        self._count = 0
        #: The number of changes of the first transaction that were emitted before the restore.
        self._skipped = 0
        self._status_s = self._idle_s = 0.0
        self._told_position = position
        #: The tables of the publication as they were first.
        self._published: dict[tuple[str, str], Published] = {}
        self._publication_s = 0.0

    # --------------------------------------------------------------------------------- reading

    def fetch(self) -> LogBlock | None:
        stream = self._stream
        if stream is None:
            stream = self._open()
            if stream is None:
                return None
        changes: list[Change] = []
        for _ in range(_MESSAGES_MAX):
            message = stream.read()
            if message is not None:
                try:
                    self._take(message, changes)
                except (LookupError, ValueError, struct.error) as error:
                    raise InputError(
                        f"cannot decode a replication message from {self._server.address}",
                        detail=f"message type {message[:1]!r}: {type(error).__name__}",
                        hint="check that the replication slot uses the pgoutput plug-in",
                    ) from error
                if len(changes) >= BLOCK_CHANGES:
                    break
            elif changes or not stream.wait(_WAIT_S):
                break
        if self._commit is None and stream.reached > self._position.lsn:
            self._position = Position(self._position.system, stream.reached)
        if not changes:
            self._see_that_tables_are_published()
            if not self._is_time_to_tell():
                return None
        self._told_position = self._position
        return LogBlock(changes, self._position)

    def _see_that_tables_are_published(self) -> None:
        """The log says nothing of a table that is renamed or dropped: its changes just end.

        Raises:
            InputLostError: one has.
        """
        now_s = time.monotonic()
        if now_s < self._publication_s:
            return
        self._publication_s = now_s + _PUBLICATION_INTERVAL_S
        try:
            with replace(self._server, retry_timeout_s=0).session() as connection:
                found = published(connection, self._slot.publication)
                gone = [one for one in self._tables.values() if not exists(connection, one)]
        except FlowyarnError as error:
            # The log can be read all the same.
            self._outage.warn("the publication's tables are not known reason=%s", error)
            return
        for names, table in self._tables.items():
            before = self._published.get(names)
            if names in found and (before is None or before.oid == found[names].oid):
                continue
            # A table that is dropped keeps its rows if one that is emptied does.
            if self._ignores_truncate and (names in found or table in gone):
                continue
            raise InputLostError(
                f"changes of the table {table.path} do not come any more: it was renamed, dropped "
                f"or made anew, or taken out of the publication {self._slot.publication}",
                detail=f"database: {self._server.address}",
                hint="start the job without its checkpoints, to copy the table again",
            )
        self._published = found

    def _is_time_to_tell(self) -> bool:
        """Whether to tell a position without changes, so that the server need not keep its log."""
        now_s = time.monotonic()
        if self._position == self._told_position or now_s < self._idle_s + _IDLE_INTERVAL_S:
            return False
        self._idle_s = now_s
        return True

    def _take(self, message: bytes, changes: list[Change]) -> None:
        """Take a message: a change is added to the others."""
        first = message[0]
        if first in (pgoutput.INSERT, pgoutput.UPDATE, pgoutput.DELETE):
            self._take_change(message, changes)
        elif first == pgoutput.BEGIN:
            lsn, time_ms, xid = pgoutput.read_begin(message)
            self._commit = Commit(xid, time_ms, {"lsn": lsn, "txId": xid})
            self._count = 0
            self._skipped = self._position.told if lsn == self._position.transaction else 0
            self._position = self._position._replace(transaction=lsn)
        elif first == pgoutput.COMMIT:
            self._position = Position(self._position.system, pgoutput.read_commit(message))
            self._commit = None
        elif first == pgoutput.RELATION:
            relation = pgoutput.read_relation(message)
            table = self._tables.get((relation.schema, relation.name))
            self._relations[relation.oid] = None if table is None else _Relation(relation, table)
        elif first == pgoutput.TRUNCATE and not self._ignores_truncate:
            self._refuse_truncate(pgoutput.read_truncated(message))

    def _take_change(self, message: bytes, changes: list[Change]) -> None:
        self._count += 1
        if self._count <= self._skipped:
            return
        change = pgoutput.read_change(message)
        relation = self._relations[change.relation]
        assert self._commit is not None, "a change outside of a transaction"
        if relation is not None:
            before, after = relation.values(change)
            changes.append(Change(relation.table, before, after, self._commit))
        self._position = self._position._replace(told=self._count)

    def _refuse_truncate(self, oids: Sequence[int]) -> None:
        tables = [relation.table.path for oid in oids if (relation := self._relations.get(oid))]
        if tables:
            raise InputLostError(
                f"the table {tables[0]} was emptied by TRUNCATE: the log does not have its rows",
                hint="start the job without its checkpoints, to copy the table again; or set "
                "'debezium.skipped.operations' = 't' to keep what was read of them",
            )

    # --------------------------------------------------------------------------------- opening

    def _open(self) -> ReplicationStream | None:
        """Ask for the slot's messages; None while another reader has it."""
        self._see_that_nothing_is_lost()
        stream = ReplicationStream(self._server.conninfo)
        system = stream.system_identifier()
        if system != self._position.system:
            stream.close()
            raise InputLostError(
                f"the {self._server.address} is not the server that the job has read so far",
                detail=f"its identifier is {system}, and was {self._position.system}",
                hint="its log has other positions: start the job without its checkpoints, to copy "
                "the tables again",
            )
        refusal = stream.start(self._slot.name, self._slot.publication, self._position.lsn)
        if refusal is None:
            self._stream = stream
            return stream
        stream.close()
        if "is active" not in refusal:
            raise InputError(
                f"the replication slot {self._slot.name} cannot be read: {refusal}",
                detail=f"database: {self._server.address}",
            )
        if time.monotonic() > self._taken_until_s:
            raise InputError(
                f"the replication slot {self._slot.name} is read by somebody else: {refusal}",
                hint="each job needs a 'slot.name' of its own",
            )
        # The server has not noticed yet that the last reader is dead.
        self._outage.warn("waiting for a replication slot reason=%s", refusal)
        time.sleep(_WAIT_S)
        return None

    def _see_that_nothing_is_lost(self) -> None:
        """The server begins where the slot is, whatever it is asked for, and says nothing.

        Raises:
            InputLostError: it is behind the position.
        """
        with self._server.session() as connection:
            row = connection.execute(
                "SELECT confirmed_flush_lsn - '0/0'::pg_lsn, to_jsonb(s)->>'wal_status' "
                "FROM pg_replication_slots s WHERE slot_name = %s",
                (self._slot.name,),
            ).fetchone()
        since = f"changes since {as_text(self._position.lsn)} are lost"
        hint = "start the job without its checkpoints, to copy the tables again"
        if row is None:
            raise InputLostError(
                f"{since}: the replication slot {self._slot.name} was dropped",
                detail=f"database: {self._server.address}",
                hint=hint,
            )
        confirmed, status = row
        if status == "lost":
            raise InputLostError(
                f"{since}: the server has removed what the replication slot {self._slot.name} "
                "had kept",
                detail="its setting max_slot_wal_keep_size limits that",
                hint=f"{hint}; drop the slot before",
            )
        if confirmed is not None and int(confirmed) > self._position.lsn:
            raise InputLostError(
                f"{since}: the replication slot {self._slot.name} has gone on to "
                f"{as_text(int(confirmed))}",
                detail="another job has read it, or this one from a later checkpoint",
                hint=hint,
            )

    # --------------------------------------------------------------------------- what is asked

    def ranks(self, table: Table, bounds: Sequence[Key], keys: Sequence[Key]) -> list[int]:
        if self._order is None:
            self._order = Order(self._server)
        return self._order.ranks(table, bounds, keys)

    def keep_alive(self, confirmed: Position | None) -> None:
        now_s = time.monotonic()
        if self._stream is not None and now_s >= self._status_s + _STATUS_INTERVAL_S:
            self._status_s = now_s
            self._stream.confirm(0 if confirmed is None else confirmed.lsn)

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
        if self._order is not None:
            self._order.close()


class _Relation:
    """Makes values of a table's messages, until the table is altered.

    Raises:
        InputLostError: a column is gone.
    """

    def __init__(self, relation: pgoutput.Relation, table: Table) -> None:
        from psycopg.adapt import Transformer
        from psycopg.pq import Format

        missing = [name for name in table.columns if name not in relation.columns]
        if missing:
            raise InputLostError(
                f"the table {table.path} has no column {missing[0]!r} any more",
                detail=f"it has {', '.join(relation.columns)}",
                hint="declare the table without it, and start the job anew",
            )
        self.table = table
        places = [relation.columns.index(name) for name in table.columns]
        # itemgetter gives no tuple of a single value.
        choose: Callable[[Sequence[Any]], Sequence[Any]] = itemgetter(*places)
        self._choose = choose if len(places) > 1 else lambda texts: (texts[places[0]],)
        transformer = Transformer(ValueContext())
        transformer.set_loader_types([relation.types[place] for place in places], Format.TEXT)
        self._load = transformer.load_sequence

    def values(self, change: pgoutput.RowChange) -> tuple[Values | None, Values | None]:
        """The row before and after.

        Raises:
            InputLostError: the log no longer has old rows.
        """
        if not change.is_whole:
            raise InputLostError(
                f"the log does not have the old rows of the table {self.table.path} any more",
                detail="its REPLICA IDENTITY was changed",
                hint=f"ALTER TABLE {self.table.path} REPLICA IDENTITY FULL; then start the job "
                "without its checkpoints, to copy the table again",
            )
        before, after = change.before, change.after
        return (
            None if before is None else self._load(self._choose(before)),
            None if after is None else self._load(self._choose(after)),
        )
