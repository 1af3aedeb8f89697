"""A whole database as one piece of a snapshot: its files as they are, and not its entries.

Files of tables never change, so checkpoints share them: `Piece.files`. What is small, and another
each time, is in `Piece.data`: which states the database has, and its manifest. Who does not go on
with the files as they are gets the entries that are in them.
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

#: The version of RocksDB snapshots. It grows when older versions can no longer read the rows or
#: their description. Since version 2 tables may have numbers of 8 bytes.
FORMAT_VERSION: Final = 2

_pack_group = struct.Struct(">H").pack


@dataclass(frozen=True)
class Database:
    """What a database has.

    Attributes:
        manifest: its small files, by name.
        tables: of each the first part of its rows' keys, the number of its last piece of a list,
            and the state.
        timers: of each queue the first part of its rows' keys, and its name.
    """

    manifest: dict[str, bytes]
    tables: list[tuple[int, int, StateInfo]]
    timers: list[tuple[int, str]]


def database_piece(
    database: Database, files: LinkedFiles, entries: int, key_groups: tuple[int, int]
) -> Piece:
    """The piece of a database that has about so many entries."""
    told = {"format": FORMAT_VERSION, **asdict(database)}
    info = StateInfo(DATABASE, content=DATABASE, key_groups=key_groups)
    return Piece(info, entries, pickle.dumps(told, 5), files)


def database_of(piece: Piece) -> Database:
    """What is in the files of a piece.

    Raises:
        StateError: a newer flowyarn wrote them.
    """
    told = pickle.loads(piece.data)
    version = told.pop("format")
    if version > FORMAT_VERSION:
        raise StateError(
            f"the files of RocksDB are of format {version}, {FORMAT_VERSION} is understood",
            hint="take a savepoint with the version of flowyarn that wrote them: all can read it",
        )
    tables = [(number, last, _state(**state)) for number, last, state in told.pop("tables")]
    return Database(tables=tables, **told)


def _state(key_groups: Any, **state: Any) -> StateInfo:
    return StateInfo(key_groups=tuple(key_groups), **state)


def view_of(piece: Piece, directory: str | None = None) -> StoreView:
    """The rows that are in the files of a piece, which are brought to a directory for that.

    Args:
        directory: where that is made; None: among the temporary files.
    """
    assert piece.files is not None, "the piece of a database"
    return StoreView.restored(database_of(piece).manifest, piece.files, directory)


def rows_of(view: StoreView, table: int, groups: range) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a table that belong to some key groups."""
    start = table_prefix(table)
    return chain.from_iterable(view.rows(start + _pack_group(group)) for group in groups)


def entries_in(piece: Piece, groups: range, directory: str | None = None) -> Iterator[Piece]:
    """What is in the files of a piece, as the pieces of a savepoint.

    Args:
        groups: the key groups whose entries are wanted; timers come all.
        directory: as that of `view_of`.
    """
    first, last = piece.state.key_groups
    wanted = range(max(first, groups.start), min(last + 1, groups.stop))
    if not wanted:
        return
    database, view = database_of(piece), view_of(piece, directory)
    for number, _, state in database.tables:
        info = replace(state, key_groups=(wanted.start, wanted.stop - 1))
        rows = rows_of(view, number, wanted)
        entries = entries_of(rows, number, info.content, info.by_namespace)
        while portion := list(islice(entries, PIECE_ENTRIES)):
            keys, values = [key for key, _ in portion], [value for _, value in portion]
            yield Piece(info, len(portion), pickling.dumps((keys, values), f"state {info.name!r}"))
    for number, name in database.timers:
        info = StateInfo(name, content=TIMERS, key_groups=piece.state.key_groups)
        for part in timers_in(view, number):
            yield Piece(info, *part)
