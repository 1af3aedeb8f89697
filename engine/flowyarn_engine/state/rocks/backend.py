"""The `rocksdb` backend, which stores keyed state on disk so that it can exceed memory.

The backend has its own implementations of state tables (the per-key storage of a state, see
`rocks.rows`), list state, map state and timer queues. Operators use it through the same interface
as the hashmap backend. Either backend can restore a snapshot taken by the other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from itertools import chain, count
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.system.clock import Clock
from flowyarn_engine.state.backends import (
    Cursor,
    KeyedStateBackend,
    Namespace,
)
from flowyarn_engine.state.objects import TableValueState
from flowyarn_engine.state.rocks.cleanup import Cleanup
from flowyarn_engine.state.rocks.collections import RocksCollections, RocksListState, RocksMapState
from flowyarn_engine.state.rocks.files import (
    Database,
    database_of,
    database_piece,
    entries_in,
    groups_in,
    needed_ranges,
    view_of,
)
from flowyarn_engine.state.rocks.rows import (
    COLLECTIONS,
    NUMBERS_MAX,
    RocksRows,
    key_range,
    number_after,
    table_prefix,
)
from flowyarn_engine.state.rocks.store import RocksStore, StoreView, memory_bytes
from flowyarn_engine.state.rocks.table import RocksTable
from flowyarn_engine.state.rocks.timers import RocksTimerQueue
from flowyarn_engine.state.snapshot import Piece
from flowyarn_engine.state.table import StateTable
from flowyarn_engine.state.values import Keep

#: The nominal size of the Python object caches in front of RocksDB, as a fraction of RocksDB's
#: memory. The caches use this memory in addition to RocksDB's.
_OBJECTS_RATIO: Final = 0.25

#: Each state table (the storage of one state) gets the object cache memory divided by this number,
#: regardless of how many tables exist. The divisor allows for a window operator, which has several
#: tables.
_TABLES_MIN: Final = 4


class RocksDBStateBackend(KeyedStateBackend):
    """A backend that stores keyed state in its own RocksDB database.

    Args:
        max_parallelism: The number of key groups.
        clock: The source of processing time for state time-to-live (TTL).
        configuration: The job's options.
        work_dir: The slot's work directory, or an empty string.
        key_groups: The key groups of this subtask. Defaults to all key groups.
    """

    _tables: dict[str | Namespace, RocksRows]  # type: ignore[assignment]
    _queues: dict[str, RocksTimerQueue]  # type: ignore[assignment]

    def __init__(
        self,
        max_parallelism: int,
        clock: Clock,
        configuration: Mapping[str, str],
        work_dir: str,
        key_groups: range | None = None,
    ) -> None:
        super().__init__(max_parallelism, clock, key_groups)
        self._store = RocksStore(configuration, work_dir)
        self._cache_bytes = int(memory_bytes(configuration) * _OBJECTS_RATIO) // _TABLES_MIN
        self._live: dict[int, RocksRows] = {}
        #: Each state table has a number that prefixes its RocksDB keys. `_free` holds the numbers
        #: of dropped tables for reuse. `_unused` is the lowest number that has never been assigned.
        self._free: list[int] = []
        self._unused = 0
        period = Configuration(dict(configuration)).get(options.ROCKSDB_COMPACTION_PERIOD)
        self._cleanup = Cleanup(self._store, self._live, clock, period.to_millis())

    def new_table(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> RocksRows:
        """Create an empty state table that is not registered, so `table()` does not find it."""
        if self._free:
            number = self._free.pop()
        else:
            number, self._unused = self._unused, number_after(self._unused)
        return self._make_table(number, name, kind, by_namespace, with_ttl)

    def _make_table(
        self, number: int, name: str, kind: str, by_namespace: bool, with_ttl: bool
    ) -> RocksRows:
        make = RocksCollections if kind in COLLECTIONS else RocksTable
        table: RocksRows = make(
            self._store,
            number,
            name,
            kind,
            by_namespace,
            with_ttl,
            self._max_parallelism,
            self._cache_bytes,
        )
        self._live[number] = table
        return table

    def value_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> TableValueState:
        return TableValueState(table, cursor, keep)

    def list_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> RocksListState:
        assert isinstance(table, RocksCollections), "list state requires a RocksCollections table"
        return RocksListState(table, cursor, keep)

    def map_state(
        self, table: StateTable, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> RocksMapState:
        assert isinstance(table, RocksCollections), "map state requires a RocksCollections table"
        return RocksMapState(table, cursor, keep)

    def drop_table(self, table: StateTable) -> None:
        assert isinstance(table, RocksRows), "the table must belong to the rocksdb backend"
        table.drop()
        del self._live[table.number]
        self._free.append(table.number)

    def new_timer_queue(self) -> RocksTimerQueue:
        """Create a timer queue that is not registered, so `timer_queue()` does not find it."""
        used_numbers = [queue.number for queue in self._queues.values()]
        return RocksTimerQueue(self._store, _unused_queue(used_numbers), self._max_parallelism)

    def clean_up(self) -> bool:
        return self._cleanup.step()

    def snapshot(self, as_files: bool = False) -> Iterator[Piece]:
        """Take a snapshot of all keyed state and timers.

        The snapshot consists of serialized entries by default. With `as_files`, it consists of the
        RocksDB files and the serialized in-memory timers.
        """
        if not (self._tables or any(self._queues.values())):
            return iter(())
        for table in self._live.values():
            table.write_back()
        database = self._frozen()
        return chain([database] if as_files else entries_in(database), self._snapshot_timers())

    def _frozen(self) -> Piece:
        tables = [
            (table.number, table.last_piece, self._info(name, table))
            for name, table in self._tables.items()
        ]
        timers = [(queue.number, name) for name, queue in self._queues.items()]
        expired_ms = {
            table.number: self._clock.now_ms() - table.ttl.ttl_ms
            for table in self._tables.values()
            if table.ttl is not None
        }
        needs_compaction = self._store.has_deleted_ranges or self._store.is_compacting
        manifest, files = self._store.freeze()
        database = Database(manifest, tables, timers, expired_ms, needs_compaction=needs_compaction)
        return database_piece(database, files, self._store.rows_estimated, self._key_groups)

    def restore(self, piece: Piece) -> None:
        """Restore one piece of a snapshot: either serialized entries or a RocksDB database.

        The first database becomes this backend's database. After a rescaling, the key ranges of
        further databases are added to it. Only files that overlap the subtask's key groups are
        fetched.
        """
        if piece.files is None:
            super().restore(piece)
            return
        groups = groups_in(piece, range(self._key_groups[0], self._key_groups[1] + 1))
        if not groups:
            return
        database = database_of(piece)
        if not database.groups_timers or self._differs_in_ttl(database):
            for entries in entries_in(piece, groups, str(self._store.directory)):
                super().restore(entries)
        elif self._live or any(self._queues.values()):
            with view_of(piece, database, groups, str(self._store.directory)) as view:
                self._merge(database, view, groups)
        else:
            ranges = needed_ranges(piece, database, groups)
            self._store.restore_from(database.manifest, piece.files, ranges)
            self._store.has_deleted_ranges |= database.needs_compaction
            self._adopt(database)

    def _differs_in_ttl(self, database: Database) -> bool:
        """Return whether a state has TTL timestamps here but not in `database`, or vice versa."""
        states = (state for _, _, state in database.tables if state.table in self._tables)
        return any(state.with_ttl != self._tables[state.table].with_ttl for state in states)

    def _adopt(self, database: Database) -> None:
        """Create the state tables and timer queues of the database that the store has restored."""
        for number, last_piece, state in database.tables:
            table = self._make_table(
                number, state.name, state.content, state.by_namespace, state.with_ttl
            )
            table.last_piece, table.type = last_piece, state.type
            self._tables[state.table] = table
            self._unused = max(self._unused, number_after(number))
        numbers = {name: number for number, name in database.timers}
        for name in self._queues.keys() - numbers.keys():
            numbers[name] = _unused_queue(numbers.values())
        for name, number in numbers.items():
            # Operators have already created their queues. This creates any queue that exists only
            # in the snapshot.
            self.timer_queue(name)
            queue = self._queues[name]
            queue.number = number
            queue.adopt_stored()

    def _merge(self, database: Database, view: StoreView, groups: range) -> None:
        """Add the key groups `groups` of another database, without decoding its rows."""
        for number, last_piece, state in database.tables:
            table = self._tables.get(state.table)
            if table is None:
                table = self._tables[state.table] = self.new_table(
                    state.name, state.content, state.by_namespace, state.with_ttl
                )
                table.type = state.type
            table.last_piece = max(table.last_piece, last_piece)
            self._ingest(view, groups, number, table.number)
        for number, name in database.timers:
            self.timer_queue(name)
            self._ingest(view, groups, number, self._queues[name].number)
            self._queues[name].adopt_stored()

    def _ingest(self, view: StoreView, groups: range, source: int, target: int) -> None:
        """Copy the rows that have the table number `source` to the table number `target`."""
        rows = view.rows(key_range(source, groups))
        if source != target:
            prefix, skipped = table_prefix(target), len(table_prefix(source))
            rows = ((prefix + key[skipped:], data) for key, data in rows)
        self._store.ingest(rows)

    def close(self) -> None:
        self._store.close()


def _unused_queue(used_numbers: Collection[int]) -> int:
    """Return the lowest number that is available as a timer queue's RocksDB key prefix."""
    return next(number for number in count(NUMBERS_MAX + 1) if number not in used_numbers)
