"""Native RocksDB snapshots, which consist of database files instead of pickled entries.

The whole database is represented by one `Piece`, the unit of an operator's snapshot. `Piece.files`
holds the SST files, which are immutable and can therefore be shared between checkpoints.
`Piece.data` holds the small metadata that differs in every snapshot: the list of states and
RocksDB's manifest files. A reader that does not open the files as its own database can extract the
state entries from them instead.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterator
from contextlib import closing
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final

from flowyarn.errors import StateError
from flowyarn_engine.keys.groups import MAX_PARALLELISM_MAX
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.pickled_records import records_in
from flowyarn_engine.state.rocks.rows import key_range, parts_of, table_prefix
from flowyarn_engine.state.rocks.store import KeyRange, LinkedFiles, StoreView, after_prefix
from flowyarn_engine.state.rocks.timers import timers_in
from flowyarn_engine.state.snapshot import DATABASE, Piece, StateInfo

#: The format version of RocksDB snapshots. Increment it when older flowyarn releases can no longer
#: read the rows or their metadata. Since version 2, the number that identifies a state in its
#: RocksDB keys may be 8 bytes long. Since version 3, the keys of timers contain the key group.
FORMAT_VERSION: Final = 3

ALL_GROUPS: Final = range(MAX_PARALLELISM_MAX)


@dataclass(frozen=True)
class Database:
    """The metadata of a native RocksDB snapshot.

    Attributes:
        manifest: The contents of RocksDB's `CURRENT` and `MANIFEST-*` files, by file name.
        tables: One tuple per state table (the storage of one state). It holds the number that
            prefixes the table's RocksDB keys, the highest sequence number of its list rows
            (`RocksRows.last_piece`), and the state's metadata.
        timers: For each timer queue, the number that prefixes its RocksDB keys, and its name.
        expired_ms: For the number of each table with a TTL, the latest access time of the values
            that had expired at the snapshot.
        format: The format version of the rows.
        has_dropped_rows: Whether the files contain rows of states that are no longer listed,
            because `SavepointWriter` has replaced them.
        needs_compaction: Whether the files contain deleted ranges, or a compaction was unfinished.
    """

    manifest: dict[str, bytes]
    tables: list[tuple[int, int, StateInfo]]
    timers: list[tuple[int, str]]
    expired_ms: dict[int, int] = field(default_factory=dict)
    format: int = FORMAT_VERSION
    has_dropped_rows: bool = False
    needs_compaction: bool = False

    @property
    def groups_timers(self) -> bool:
        """Whether the rows of timers are ordered by key group."""
        return self.format >= 3

    def timer_range(self, number: int, groups: range) -> KeyRange:
        """Return a key range that contains a queue's timers in these key groups."""
        prefix = table_prefix(number)
        return key_range(number, groups) if self.groups_timers else (prefix, after_prefix(prefix))

    def ranges(self, groups: range) -> list[KeyRange]:
        """Return the sorted key ranges with all state and timers in these key groups."""
        tables = [key_range(number, groups) for number, _, _ in self.tables]
        return sorted(tables + [self.timer_range(number, groups) for number, _ in self.timers])


def database_piece(
    database: Database, files: LinkedFiles, entries: int, key_groups: tuple[int, int]
) -> Piece:
    """Package a RocksDB database's metadata and files as one `Piece` of a snapshot.

    `entries` is the estimated number of entries in the database.
    """
    info = StateInfo(DATABASE, content=DATABASE, key_groups=key_groups)
    return Piece(info, entries, database_data(database), files)


def database_data(database: Database) -> bytes:
    """Serialize a database's metadata for `Piece.data`."""
    return pickle.dumps(asdict(database), 5)


def database_of(piece: Piece) -> Database:
    """Return the database metadata stored in a snapshot piece.

    Raises:
        StateError: If the piece was written in a newer format.
    """
    [metadata] = records_in(piece.data)  # an inspected snapshot may be untrusted
    version = metadata["format"]
    if version > FORMAT_VERSION:
        raise StateError(
            f"the RocksDB snapshot has format version {version}, but only versions up to "
            f"{FORMAT_VERSION} are supported",
            hint="restore it with the flowyarn version that wrote it, or a newer version",
        )
    tables = [(number, last, _state(**state)) for number, last, state in metadata.pop("tables")]
    return Database(tables=tables, **metadata)


def _state(key_groups: Any, **state: Any) -> StateInfo:
    return StateInfo(key_groups=tuple(key_groups), **state)


def groups_in(piece: Piece, groups: range | None = None) -> range:
    """Return the key groups of a snapshot piece, or only those that are also in `groups`."""
    first, last = piece.state.key_groups
    if groups is None:
        return range(first, last + 1)
    return range(max(first, groups.start), min(last + 1, groups.stop))


def needed_ranges(piece: Piece, database: Database, groups: range) -> list[KeyRange] | None:
    """Return the key ranges of some of a database's key groups, or None if all are needed."""
    if groups != groups_in(piece):
        return database.ranges(groups)
    return database.ranges(ALL_GROUPS) if database.has_dropped_rows else None


def view_of(
    piece: Piece, database: Database, groups: range, directory: str | None = None
) -> closing[StoreView]:
    """Fetch the files of a snapshot that overlap `groups`, and open them read-only.

    Args:
        directory: The parent directory for the files. Defaults to the directory of files that are
            local already, and to the system's temporary directory for other files.
    """
    files = piece.files
    assert files is not None, "expected a database piece with files"
    if directory is None and isinstance(files, LinkedFiles):
        directory = files.parent
    ranges = needed_ranges(piece, database, groups)
    return closing(StoreView(database.manifest, files, ranges, directory))


def entries_in(
    piece: Piece, groups: range | None = None, directory: str | None = None
) -> Iterator[Piece]:
    """Convert a native RocksDB snapshot to batches of pickled entries, as in a canonical savepoint.

    Each batch has a limited size, however large the state of a key is. Expired values are omitted.

    Args:
        groups: The key groups whose entries to include, or None for all.
        directory: See `view_of`.
    """
    groups = groups_in(piece, groups)
    if not groups:
        return
    database, key_type = database_of(piece), piece.state.key_type
    # A subtask can hold keys of other key groups if its input was not partitioned by key. They are
    # kept unless the state is redistributed, as on the hashmap backend.
    scanned = ALL_GROUPS if groups == groups_in(piece) else groups
    with view_of(piece, database, groups, directory) as view:
        for number, _, state in database.tables:
            info = replace(state, key_groups=(groups[0], groups[-1]), key_type=key_type)
            rows = view.rows(key_range(number, scanned))
            for part in parts_of(rows, number, info, database.expired_ms.get(number)):
                yield Piece(info, *part)
        for number, name in database.timers:
            info = replace(piece.state, name=name, content=TIMERS)
            rows = view.rows(database.timer_range(number, scanned))
            for part in timers_in(rows, has_key_groups=database.groups_timers):
                yield Piece(info, *part)
