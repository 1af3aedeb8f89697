"""Snapshots of tables, and what of the log each has seen.

MariaDB tells the place in the log that a snapshot has. MySQL does not, and a transaction is in its
log before it can be seen: for microseconds, or for seconds, if a replica that it waits for is late.
So there the transactions are read that are between two places: one before which all could be seen
when the snapshot was made, and the log's end just afterwards. What they changed is compared with
the snapshot (`SnapshotMarker.corrections`), and all of them count as seen.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence
from functools import cache
from typing import Final, NamedTuple

from flowyarn.connectors.cdc.database import Change, Key, SnapshotMarker, Table, Values
from flowyarn.connectors.cdc.mysql.catalog import BinlogOffset, Catalog, file_number, quoted
from flowyarn.connectors.cdc.mysql.gtids import GtidSet
from flowyarn.connectors.cdc.mysql.open_binlog import open_stream
from flowyarn.connectors.cdc.mysql.order import Order
from flowyarn.connectors.cdc.mysql.server import Server, query
from flowyarn.connectors.cdc.mysql.tables import select_rows
from flowyarn.connectors.cdc.mysql.transactions import Position, TransactionReader

#: How long a commit may take from the log to the tables, s. Without GTIDs the server cannot be
#: asked.
_COMMIT_MAX_S: Final = 2.0
#: The number of places that are remembered.
_NOTES_MAX: Final = 100
#: One query asks for at most this many keys.
_KEYS_MAX: Final = 1000


class _Note(NamedTuple):
    time_s: float
    position: Position


class BinlogOffsetCache:
    """Remembers places in a server's log, for chunks to come: they spare a search.

    Without GTIDs a place must have been noted some time ago, so that all before it can be seen.
    """

    def __init__(self) -> None:
        self._notes: deque[_Note] = deque(maxlen=_NOTES_MAX)

    def add(self, position: Position) -> None:
        """Note the log's end as it is now."""
        self._notes.append(_Note(time.monotonic(), position))

    def visible(self, catalog: Catalog) -> Position:
        """The newest place before which a snapshot that is made now sees all. May wait."""
        server = catalog.server_id
        notes = [note for note in self._notes if note.position.server == server]
        if catalog.has_gtids:
            executed = catalog.executed()
            every = GtidSet(executed)
            for note in reversed(notes):
                if GtidSet(note.position.gtids) <= every:
                    return note.position
            return Position(server, "", 0, executed)
        commit_s = _COMMIT_MAX_S + _waits_for_replicas_s(catalog)
        if not notes or time.monotonic() - notes[0].time_s < commit_s:
            self.add(Position(server, *catalog.log_end(), ""))
            notes.append(self._notes[-1])
            time.sleep(max(0.0, notes[0].time_s + commit_s - time.monotonic()))
        now_s = time.monotonic()
        return next(note.position for note in reversed(notes) if now_s - note.time_s >= commit_s)


#: Server -> the places that this process knows.
known_places = cache(lambda server: BinlogOffsetCache())


def _waits_for_replicas_s(catalog: Catalog) -> float:
    """How long a commit that is in the log may wait for replicas."""
    settings = dict(query(catalog.connection, "SHOW VARIABLES LIKE 'rpl_semi_sync_%'"))
    for name in ("source", "master"):
        if settings.get(f"rpl_semi_sync_{name}_enabled") == "ON":
            return int(settings[f"rpl_semi_sync_{name}_timeout"]) / 1000
    return 0.0


def log_end(server: Server, catalog: Catalog) -> Position:
    """The end of the log, with the GTIDs of all that is before it.

    Of MariaDB that of what can be seen: all that is behind it will be missing in no snapshot.
    """
    if catalog.is_mariadb:
        file, offset = _begin_exact(catalog)
        query(catalog.connection, "COMMIT")
        return Position(catalog.server_id, file, offset, catalog.gtids_at(file, offset) or "")
    file, offset = catalog.log_end()
    if not catalog.has_gtids:
        return Position(catalog.server_id, file, offset, "")
    begin = Position(catalog.server_id, "", 0, catalog.executed())
    return _read_until(server, catalog, begin, (file, offset), [])[1]


def _read_until(
    server: Server,
    catalog: Catalog,
    begin: Position,
    end: tuple[str, int],
    tables: Sequence[Table],
) -> tuple[list[Change], Position]:
    """What the log has between two places, and the second one with its GTIDs."""
    place = BinlogOffset(catalog.server_id, file_number(end[0]), end[1])
    changes: list[Change] = []
    if begin.file and begin.place >= place:
        return changes, begin
    reader = TransactionReader(catalog.server_id, False, begin, tables, catalog.charsets(), catalog)
    stream = open_stream(server, begin, ends=True)
    try:
        for event in stream.until_end():
            reader.take(event, changes)
            position = reader.position
            if position.file and position.place >= place:
                return changes, position
    finally:
        stream.close()
    # Nothing was between the two places, or only transactions that the reader already has by their
    # GTIDs.
    return changes, reader.position._replace(server=place.server, file=end[0], offset=end[1])


def _begin_exact(catalog: Catalog) -> tuple[str, int]:
    """Have MariaDB make a snapshot; the place of the log that it has."""
    query(catalog.connection, "START TRANSACTION WITH CONSISTENT SNAPSHOT")
    status = dict(query(catalog.connection, "SHOW STATUS LIKE 'binlog_snapshot_%'"))
    return status["Binlog_snapshot_file"], int(status["Binlog_snapshot_position"])


def open_snapshot(
    server: Server,
    catalog: Catalog,
    table: Table,
    low: Key | None,
    high: Key | None,
) -> SnapshotMarker:
    """Begin a transaction that reads one snapshot of a range of keys; what it has seen."""
    connection = catalog.connection
    query(connection, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    if catalog.is_mariadb:
        file, offset = _begin_exact(catalog)
        return SnapshotMarker(BinlogOffset(catalog.server_id, file_number(file), offset))
    places = known_places(server)
    begin = places.visible(catalog)
    query(connection, "START TRANSACTION WITH CONSISTENT SNAPSHOT")
    end = catalog.log_end()
    changes, position = _read_until(server, catalog, begin, end, [table])
    places.add(position)
    latest: dict[Key, Values | None] = {}
    for change in changes:
        if change.before is not None:
            latest[table.key_of(change.before)] = None
        if change.after is not None:
            latest[table.key_of(change.after)] = change.after
    corrections = _corrections(catalog, table, low, high, latest)
    return SnapshotMarker(position.place, tuple(corrections))


def _corrections(
    catalog: Catalog,
    table: Table,
    low: Key | None,
    high: Key | None,
    latest: dict[Key, Values | None],
) -> list[tuple[Values | None, Values | None]]:
    """Where the open snapshot differs from the latest rows of keys."""
    bounds = [bound for bound in (low, high) if bound is not None]
    every = list(latest)
    ranks = Order(catalog).ranks(table, bounds, every)
    within = [key for key, rank in zip(every, ranks, strict=True) if rank == (low is not None)]
    names = ", ".join([quoted(table.columns[position]) for position in table.key])
    row = f"({', '.join(['%s'] * len(table.key))})"
    seen: dict[Key, Values] = {}
    for begin in range(0, len(within), _KEYS_MAX):
        keys = within[begin : begin + _KEYS_MAX]
        where = f"({names}) IN ({', '.join([row] * len(keys))})"
        for rows in select_rows(catalog, table, where, [one for key in keys for one in key]):
            seen.update((table.key_of(values), values) for values in rows)
    return [(seen.get(key), latest[key]) for key in within if seen.get(key) != latest[key]]
