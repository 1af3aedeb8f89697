"""MySQL and MariaDB as databases whose tables can be copied and followed."""

from __future__ import annotations

import time
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Final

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
from flowyarn.connectors.cdc.mysql.catalog import BinlogOffset, Catalog, quoted
from flowyarn.connectors.cdc.mysql.log import MySqlLog
from flowyarn.connectors.cdc.mysql.order import between
from flowyarn.connectors.cdc.mysql.preparation import Preparation
from flowyarn.connectors.cdc.mysql.server import Server, query
from flowyarn.connectors.cdc.mysql.snapshots import open_snapshot
from flowyarn.connectors.cdc.mysql.tables import FETCH_ROWS, select_rows
from flowyarn.connectors.cdc.mysql.transactions import Position
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.errors import InputLostError

#: The default of `scan.incremental.snapshot.chunk.size`, as in Flink CDC.
CHUNK_ROWS: Final = 8096
#: The number of chunks of a table, about at most, if their size is not configured.
_CHUNKS_MAX: Final = 1000
#: How long a call of `cut` may take, s.
_CUT_S: Final = 1.0


@dataclass(frozen=True)
class MySqlDatabase(Database):
    """Tables of a server.

    Attributes:
        server: where it is.
        selection: which tables.
        chunk_rows: of a chunk; None: as many as make at most a thousand chunks.
        fetch_rows: that are fetched at one go.
        ignores_truncate: tables that are emptied are passed over.
    """

    startup_modes = (
        StartupMode.INITIAL,
        StartupMode.LATEST_OFFSET,
        StartupMode.EARLIEST_OFFSET,
        StartupMode.SPECIFIC_OFFSET,
        StartupMode.TIMESTAMP,
        StartupMode.SNAPSHOT,
    )

    server: Server
    selection: Selection
    chunk_rows: int | None = None
    fetch_rows: int = FETCH_ROWS
    ignores_truncate: bool = False

    def prepare(self, startup: Startup) -> Start:
        return Preparation(self.server, self.selection).start(startup)

    def cut(self, table: Table, low: Key | None) -> tuple[Sequence[Key], bool]:
        names = ", ".join([quoted(table.columns[position]) for position in table.key])
        keys = Table(
            table.schema,
            table.name,
            tuple([table.columns[position] for position in table.key]),
            tuple(range(len(table.key))),
        )
        bounds: list[Key] = []
        end_s = time.monotonic() + _CUT_S
        with self.server.session() as connection:
            catalog = Catalog(connection)
            rows = self.chunk_rows or _chunk_rows(catalog, table)
            while time.monotonic() < end_s:
                condition, values = between(table, low, None)
                order = f"{names} LIMIT 1 OFFSET {rows - 1}"
                found = list(select_rows(catalog, keys, condition, values, order=order))
                if not found:
                    return bounds, True
                low = found[0][0]
                bounds.append(low)
        return bounds, False

    def read_chunk(
        self, table: Table, low: Key | None, high: Key | None
    ) -> Generator[CopiedRows, None, None]:
        condition, values = between(table, low, high)
        order = ", ".join([quoted(table.columns[position]) for position in table.key])
        with self.server.session() as connection:
            catalog = Catalog(connection)
            mark = open_snapshot(self.server, catalog, table, low, high)
            has_rows = False
            for rows in select_rows(catalog, table, condition, values, self.fetch_rows, order):
                has_rows = True
                yield CopiedRows(rows, mark)
            if not has_rows:
                yield CopiedRows([], mark)

    def open_log(self, tables: Sequence[Table], position: Position) -> MySqlLog:
        return MySqlLog(self.server, tables, position, self.ignores_truncate)

    def has_seen(self, mark: SnapshotMarker, commit: Commit) -> bool:
        return _is_before(commit.order, mark.seen)

    def is_behind(self, mark: SnapshotMarker, position: Position) -> bool:
        return bool(position.file) and not _is_before(position.place, mark.seen)


def _is_before(place: BinlogOffset, mark: BinlogOffset) -> bool:
    if place[0] != mark[0]:
        raise InputLostError(
            "the server was replaced by another one while its tables were copied",
            hint="start the job without its checkpoints, to copy them again",
        )
    return place < mark


def _chunk_rows(catalog: Catalog, table: Table) -> int:
    """So many rows that there are not too many chunks, by what the server knows of the table."""
    [(rows,)] = query(
        catalog.connection,
        "SELECT table_rows FROM information_schema.tables "
        "WHERE table_schema = %s AND table_name = %s",
        (table.schema, table.name),
    )
    return max(CHUNK_ROWS, int(rows or 0) // _CHUNKS_MAX)
