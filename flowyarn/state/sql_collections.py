"""Lookup of the large collections of a SQL operator in a savepoint, without loading them all."""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from flowyarn.errors import StateError
from flowyarn.state.databases import run_entries
from flowyarn_engine.state.pickled_records import Record, records_in

_SCHEMA: Final = """
CREATE TABLE pieces (number INTEGER PRIMARY KEY, data BLOB);
CREATE TABLE places (hash INTEGER, piece INTEGER, PRIMARY KEY (hash, piece)) WITHOUT ROWID;
"""

_Maps = dict[Any, dict[Any, Any]]


class SqlCollections:
    """The maps of `Entries`, copied to a temporary database on disk and indexed by address.

    Args:
        pieces: The serialized chunks of the state that contains the maps, or its runs of RocksDB
            rows (see `serialized_runs`).

    Attributes:
        loaded_bytes: The total serialized size of the chunks that lookups have decoded.

    Raises:
        StateError: If the temporary database cannot be written.
    """

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self.loaded_bytes = 0
        # Consecutive lookups usually need the same map or the same chunk.
        self._last_map: _Maps = {}
        self._last_piece: tuple[int, _Maps] = -1, {}
        # Without a name, SQLite uses a temporary file. Arrow may read a stream from any thread.
        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        with _reporting_errors(), self._database as database:
            database.executescript(_SCHEMA)
            for number, data in enumerate(pieces):
                database.execute("INSERT INTO pieces VALUES (?, ?)", (number, data))
                places = ((hash(identity), number) for identity in _maps_in(data))
                database.executemany("INSERT OR IGNORE INTO places VALUES (?, ?)", places)

    def map_at(self, address: Any) -> dict[Any, Any]:
        """Return the entries of one map. A map that does not exist is empty."""
        identity = _identity(address)
        if identity not in self._last_map:
            entries: dict[Any, Any] = {}
            query = "SELECT piece FROM places WHERE hash = ? ORDER BY piece"
            for (number,) in self._database.execute(query, (hash(identity),)).fetchall():
                entries.update(self._piece(number).get(identity, ()))
            self._last_map = {identity: entries}
        return self._last_map[identity]

    def _piece(self, number: int) -> _Maps:
        if self._last_piece[0] != number:
            query = "SELECT data FROM pieces WHERE number = ?"
            [data] = self._database.execute(query, (number,)).fetchone()
            self._last_piece = number, _maps_in(data)
            self.loaded_bytes += len(data)
        return self._last_piece[1]


@contextmanager
def _reporting_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        raise StateError(
            "cannot copy the state of a SQL operator to a temporary file",
            detail=str(error),
            hint="set TMPDIR to a directory with enough free space for the state",
        ) from error


def _maps_in(data: bytes) -> _Maps:
    """Return the parts of maps in a serialized chunk, by the identity of their addresses."""
    maps: _Maps = {}
    for content in records_in(data):
        pairs = run_entries(content) if isinstance(content, list) else zip(*content, strict=True)
        for address, part in pairs:
            maps.setdefault(_identity(address), {}).update(part)
    return maps


def _identity(key: Any) -> Any:
    """Return a value that is equal for the copies of a key in different pickles."""
    if isinstance(key, Record):
        key = key.value()
    if isinstance(key, dict):
        key = tuple(key.values())
    if type(key) in (tuple, frozenset):
        return type(key)(map(_identity, key))
    # The canonical form of NaN is unpickled as a stand-in class.
    return ... if isinstance(key, type) or key != key else key
