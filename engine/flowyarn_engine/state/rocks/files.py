"""Native RocksDB snapshots, which consist of database files instead of pickled entries.

The whole database is represented by one `Piece`, the unit of an operator's snapshot. `Piece.files`
holds the SST files, which are immutable and can therefore be shared between checkpoints.
`Piece.data` holds the small metadata that differs in every snapshot: the list of states and
RocksDB's manifest files. A reader that does not open the files as its own database can extract the
state entries from them instead.
"""

from __future__ import annotations

import pickle
import struct
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from itertools import chain, islice
from typing import Any, Final

from flowyarn.errors import StateError
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.rocks.rows import entries_of, table_prefix
from flowyarn_engine.state.rocks.store import LinkedFiles, StoreView
from flowyarn_engine.state.rocks.timers import timers_in
from flowyarn_engine.state.snapshot import DATABASE, Piece, StateInfo
from flowyarn_engine.state.table import PIECE_ENTRIES

#: The format version of RocksDB snapshots. Increment it when older flowyarn releases can no longer
#: read the rows or their metadata. Since version 2, the number that identifies a state in its
#: RocksDB keys may be 8 bytes long.
FORMAT_VERSION: Final = 2

_pack_group = struct.Struct(">H").pack


@dataclass(frozen=True)
class Database:
    """The metadata of a native RocksDB snapshot.

    Attributes:
        manifest: The contents of RocksDB's `CURRENT` and `MANIFEST-*` files, by file name.
        tables: One tuple per state table (the storage of one state). It holds the number that
            prefixes the table's RocksDB keys, the highest sequence number of its list rows
            (`RocksRows.last_piece`), and the state's metadata.
        timers: For each timer queue, the number that prefixes its RocksDB keys, and its name.
    """

    manifest: dict[str, bytes]
    tables: list[tuple[int, int, StateInfo]]
    timers: list[tuple[int, str]]


def database_piece(
    database: Database, files: LinkedFiles, entries: int, key_groups: tuple[int, int]
) -> Piece:
    """Package a RocksDB database's metadata and files as one `Piece` of a snapshot.

    `entries` is the estimated number of entries in the database.
    """
    metadata = {"format": FORMAT_VERSION, **asdict(database)}
    info = StateInfo(DATABASE, content=DATABASE, key_groups=key_groups)
    return Piece(info, entries, pickle.dumps(metadata, 5), files)


def database_of(piece: Piece) -> Database:
    """Return the database metadata stored in a snapshot piece.

    Raises:
        StateError: If the piece was written in a newer format.
    """
    metadata = pickle.loads(piece.data)
    version = metadata.pop("format")
    if version > FORMAT_VERSION:
        raise StateError(
            f"the RocksDB snapshot has format version {version}, but only versions up to "
            f"{FORMAT_VERSION} are supported",
            hint="take a savepoint with the flowyarn version that wrote the snapshot; any "
            "version can read savepoints",
        )
    tables = [(number, last, _state(**state)) for number, last, state in metadata.pop("tables")]
    return Database(tables=tables, **metadata)


def _state(key_groups: Any, **state: Any) -> StateInfo:
    return StateInfo(key_groups=tuple(key_groups), **state)


def view_of(piece: Piece, directory: str | None = None) -> StoreView:
    """Fetch a snapshot's RocksDB files into a new directory and open them read-only.

    Args:
        directory: The parent of the new directory, or None for the system's temporary directory.
    """
    assert piece.files is not None, "expected a database piece with files"
    return StoreView.restored(database_of(piece).manifest, piece.files, directory)


def rows_of(view: StoreView, table: int, groups: range) -> Iterator[tuple[bytes, bytes]]:
    """Iterate over the RocksDB rows of one state that belong to the key groups in `groups`.

    `table` is the number that prefixes the state's RocksDB keys.
    """
    start = table_prefix(table)
    return chain.from_iterable(view.rows(start + _pack_group(group)) for group in groups)


def entries_in(piece: Piece, groups: range, directory: str | None = None) -> Iterator[Piece]:
    """Convert a native RocksDB snapshot to batches of pickled entries, as in a savepoint.

    Args:
        groups: The key groups whose entries to include. Timers are not filtered by key group.
        directory: The parent directory for the fetched RocksDB files, or None for the system's
            temporary directory.
    """
    first, last = piece.state.key_groups
    overlap = range(max(first, groups.start), min(last + 1, groups.stop))
    if not overlap:
        return
    database, view = database_of(piece), view_of(piece, directory)
    for number, _, state in database.tables:
        info = replace(state, key_groups=(overlap.start, overlap.stop - 1))
        rows = rows_of(view, number, overlap)
        entries = entries_of(rows, number, info.content, info.by_namespace)
        while chunk := list(islice(entries, PIECE_ENTRIES)):
            keys, values = [key for key, _ in chunk], [value for _, value in chunk]
            yield Piece(info, len(chunk), pickling.dumps((keys, values), f"state {info.name!r}"))
    for number, name in database.timers:
        info = StateInfo(name, content=TIMERS, key_groups=piece.state.key_groups)
        for part in timers_in(view, number):
            yield Piece(info, *part)
