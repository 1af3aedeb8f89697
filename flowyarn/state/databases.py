"""Reading and editing of the RocksDB databases in native savepoints and incremental checkpoints.

The engine's row decoder is used with stand-ins for objects, so no code of the snapshot is executed.
"""

from __future__ import annotations

import io
import pickle
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.stored_database import StoredDatabase
from flowyarn_engine.keys.groups import decode_key
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.pickled_records import record_at
from flowyarn_engine.state.rocks.files import database_data
from flowyarn_engine.state.rocks.rows import Unpickler, entries_of, entry_runs
from flowyarn_engine.state.rocks.store import Row, runs_of
from flowyarn_engine.state.rocks.timers import timers_in
from flowyarn_engine.state.snapshot import DATABASE, Piece, SnapshotEncoder, StateInfo


class Chunk(NamedTuple):
    """A piece whose objects are loaded as stand-ins.

    Attributes:
        entries: See `Piece.entries`.
        size: The serialized size in bytes.
        contents: The values of the pickles in `Piece.data`.
    """

    state: StateInfo
    entries: int
    size: int
    contents: Iterable[Any]


def chunks_in(database: StoredDatabase, name: str) -> Iterator[Chunk]:
    """Yield the unexpired entries or the timers of one state.

    Raises:
        FlowyarnError: If a file cannot be read or is corrupt.
    """
    metadata = database.metadata
    tables = [table for table in database.tables if table.state.name == name]
    with database.opened(tables) as table_rows:
        for (number, state, _), rows in zip(tables, table_rows, strict=True):
            if state.content == TIMERS:
                yield from _timers(state, rows, metadata.groups_timers)
                continue
            runs = entry_runs(rows, number, state, metadata.expired_ms.get(number), _stand_ins())
            for run, entries, keys, values in runs:
                yield Chunk(state, entries, sum(len(data) for _, data in run), [(keys, values)])


def _timers(state: StateInfo, rows: Iterator[Row], has_key_groups: bool) -> Iterator[Chunk]:
    # `timers_in` unpickles each row. Wrap the row's pickle, so that it stays a byte string.
    wrapped = ((key, pickle.dumps((data,))) for key, data in rows)
    for entries, data in timers_in(wrapped, has_key_groups=has_key_groups):
        timers = [(time_ms, *_record(timer)) for time_ms, timer in _record(data)]
        yield Chunk(state, entries, len(data), [timers])


def serialized_runs(database: StoredDatabase, name: str) -> Iterator[bytes]:
    """Yield the rows of one state in runs. Each is a pickled list, which `run_entries` decodes."""
    tables = [table for table in database.tables if table.state.name == name]
    with database.opened(tables) as table_rows:
        for (number, state, _), rows in zip(tables, table_rows, strict=True):
            for run in runs_of(rows):
                yield pickle.dumps([run, number, state.content, state.by_namespace])


def run_entries(run: list[Any]) -> Iterator[tuple[Any, Any]]:
    """Return the (key, value) pairs of an unpickled result of `serialized_runs`."""
    rows, number, kind, by_namespace = run
    return entries_of(rows, number, kind, by_namespace, _stand_ins())


def _record(data: bytes) -> Any:
    return record_at(io.BytesIO(data))


def _stand_ins() -> Unpickler:
    """Return an unpickler for the rows of one table that loads objects as `Record` instances."""
    last: dict[bytes, Any] = {}

    def key_of(encoded: bytes, rest: io.BytesIO, _by_namespace: bool) -> Any:
        # Stand-ins are compared by identity, so all parts of a collection need the same key object.
        if encoded not in last:
            last.clear()
            data = rest.read()
            last[encoded] = _record(data) if data else decode_key(encoded)
        return last[encoded]

    return Unpickler(record_at, _record, key_of)


def drop_state(directory: str, section: StateSection, name: str) -> None:
    """Remove a state from the metadata of a database's section. A restore deletes its rows."""
    before = StoredDatabase(directory, section).metadata
    after = replace(
        before,
        tables=[table for table in before.tables if table[2].name != name],
        timers=[queue for queue in before.timers if queue[1] != name],
    )
    if after != before:
        data = database_data(replace(after, has_dropped_rows=True))
        piece = Piece(StateInfo(DATABASE), section.entries, data)
        section.inline = SnapshotEncoder([]).encode("", piece)
        section.file, section.offset, section.length = "", 0, len(section.inline)
