"""List state and map state in RocksDB, split into several rows per key.

A map has one row (RocksDB key-value pair) per entry, so an entry can be read and written on its
own. A list has one row per *piece*, which is a run of consecutive elements, so appending needs no
read. Map entries and list pieces are both called *parts*.

For each recently used key, a `CachedCollection` holds the parts that were read or changed. The
cache has two generations, as in the `table` module. `entries` holds the collections that may be
dirty. They move to `_clean` when they are written back to RocksDB.

Maps are iterated in the order of their encoded keys (integers ascending), regardless of which
entries are cached.
"""

from __future__ import annotations

import io
import pickle
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import Any, Final

from flowyarn.datastream.state import MapState
from flowyarn.records.values import all_immutable, is_immutable
from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
from flowyarn_engine.state.objects import MapView, MergingListState, column_of
from flowyarn_engine.state.rocks.rows import RocksRows
from flowyarn_engine.state.rocks.store import Row
from flowyarn_engine.state.table import DELETED, iter_chunks, map_chunks
from flowyarn_engine.state.values import Keep, check_elements

_MISSING: Final = object()

#: A map with more entries than this in RocksDB is not loaded into the cache for iteration. Each
#: iteration reads it from RocksDB instead.
CACHED_MAP_ENTRIES_MAX: Final = 1024

#: List state is split across RocksDB rows. Once a row holds this many elements, the next append
#: starts a new row. A bulk append can fill a row to twice the limit.
PIECE_VALUES_MAX: Final = 256

#: The threshold for compacting a fragmented list state on read. The list must span more RocksDB
#: rows than this, and more than twice as many rows as its elements need.
_PIECES_MIN: Final = 8

_pack_int = struct.Struct(">Q").pack
_INT_BIAS: Final = 1 << 63


def encode_part(part: Any) -> bytes:
    """Encode a map key, or the sequence number of a list's row, as a RocksDB key suffix.

    The encoding preserves the order of integers.
    """
    if type(part) is int and -_INT_BIAS <= part < _INT_BIAS:
        return b"i" + _pack_int(part + _INT_BIAS)
    encoded = encode_key(part)
    if encoded[:1] == b"i":  # 1.0 and 1 are the same map key, so they need the same encoding
        return b"i" + _pack_int(int.from_bytes(encoded[1:], "little", signed=True) + _INT_BIAS)
    return encoded


class CachedCollection:
    """The in-memory cache of one key's list state or map state, which may be incomplete.

    The state is cached in parts that each correspond to one RocksDB row. A part is a map entry or a
    list piece (a numbered run of consecutive elements).

    Attributes:
        parts: Values by map key, or list pieces by number. `DELETED` marks an absent part.
        changed: The keys of the dirty parts, which may differ from RocksDB.
        complete: Whether all parts in RocksDB are cached.
        last: For a list, the number of the most recently added piece.
        size: The approximate number of cached values.
    """

    __slots__ = ("changed", "complete", "last", "parts", "size")

    def __init__(self) -> None:
        self.parts: dict[Any, Any] = {}
        self.changed: dict[Any, None] = {}
        self.complete = False
        self.last = 0
        self.size = 0

    def set(self, part: Any, value: Any) -> None:
        """Cache a map entry or a run of list elements under `part`, and mark it dirty.

        The value `DELETED` deletes it.
        """
        self.parts[part] = value
        self.changed[part] = None

    def alive(self) -> dict[Any, Any]:
        """Return the cached map entries, or runs of list elements, that are not deleted."""
        return {part: value for part, value in self.parts.items() if value is not DELETED}


class RocksCollections(RocksRows):
    """The RocksDB storage of one list state or map state, for all keys."""

    __slots__ = ("_prefixed", "_size")

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._size = 0
        #: The last argument and result of `_uncached_prefix`.
        self._prefixed: tuple[Any, bytes] = _MISSING, b""

    def cached(self, key: Any) -> CachedCollection:
        """Return the cache object for a key's list or map, creating it if needed.

        Finish changing the object before calling this method for another key. That call may flush
        the cache to RocksDB, and later changes to the object could be lost.
        """
        if self._size >= self._limit:
            self.write_back()
        collection: CachedCollection | None = self.entries.get(key)
        if collection is None:
            collection = self.entries[key] = self._clean.pop(key, None) or CachedCollection()
            self._size += collection.size + 1
        return collection

    def record_growth(self, collection: CachedCollection, count: int) -> None:
        """Account for `count` values that were added to a cached collection."""
        collection.size += count
        self._size += count

    def read(self, key: Any, part: Any) -> Any:
        """Return one value of a key's map, or `DELETED` if it is absent."""
        collection = self.cached(key)
        value = collection.parts.get(part, _MISSING)
        if value is _MISSING:
            if collection.complete:
                return DELETED
            data = self._store.get(self._row_key(key) + encode_part(part))
            value = collection.parts[part] = DELETED if data is None else pickling.loads(data)
            self.record_growth(collection, 1)
        if not (value is DELETED or is_immutable(value)):
            # The caller may mutate the value in place, so mark it dirty.
            collection.changed[part] = None
        return value

    def complete(
        self, key: Any, collection: CachedCollection, parts_max: float = float("inf")
    ) -> bool:
        """Load a key's entire list or map from RocksDB into `collection` and return True.

        Return False instead if loading it would read more than `parts_max` rows.
        """
        if collection.complete:
            return True
        values: dict[Any, Any] = {}
        for part, value in self.parts(key):
            if len(values) >= parts_max:
                return False
            values[part] = value
        self.record_growth(
            collection, sum(map(len, values.values())) if self.kind == "list" else len(values)
        )
        collection.parts = {**values, **collection.parts}
        collection.complete = True
        return True

    def map_items(self, key: Any) -> Collection[tuple[Any, Any]]:
        """Return the current entries of a key's map, ordered by encoded map key."""
        collection = self.cached(key)
        if not self.complete(key, collection, CACHED_MAP_ENTRIES_MAX):
            if collection.changed:
                self.write_back()
            rows = self._store.frozen_rows(self._row_key(key))
            return MapView(lambda: _parts_in(rows))
        alive = collection.alive()
        if not all_immutable(alive.values()):
            collection.changed.update(dict.fromkeys(alive))
        return [(part, alive[part]) for part in sorted(alive, key=encode_part)]

    def read_maps(self, keys: Sequence[Any]) -> Iterator[dict[Any, Any] | None]:
        for key in keys:
            collection = self.cached(key)
            yield collection.alive() if self.complete(key, collection, self._limit) else None

    def scan_map(self, key: Any) -> Iterator[tuple[Any, Any]]:
        collection = self.cached(key)
        if collection.complete:
            return iter(collection.alive().items())
        if collection.changed:
            self.write_back()
        return self.parts(key)

    def read_map_values(self, keys: Sequence[Any], map_keys: Sequence[Any]) -> list[Any]:
        """Read the values that are not cached with one request to RocksDB."""
        collections = {key: self.entries.get(key) or self._clean.get(key) for key in keys}
        prefixes = {key: self._row_key(key) for key in collections}
        values: list[Any] = []
        missing, rows = [], []
        for key, part in zip(keys, map_keys, strict=True):
            collection = collections[key]
            value = _MISSING if collection is None else collection.parts.get(part, _MISSING)
            if value is _MISSING and not (collection and collection.complete):
                missing.append(len(values))
                rows.append(prefixes[key] + encode_part(part))
            values.append(None if value is _MISSING or value is DELETED else value)
        for index, data in zip(missing, self._store.get(rows) if rows else (), strict=True):
            values[index] = data and pickling.loads(data)
        return values

    def write_map_values(
        self, keys: Sequence[Any], map_keys: Sequence[Any], values: Sequence[Any]
    ) -> None:
        for key, part, value in zip(keys, map_keys, values, strict=True):
            self.set(key, part, value or DELETED)

    def _uncached_prefix(self, key: Any) -> bytes:
        """Evict a map from the cache, and return the prefix of its rows."""
        if key in self.entries:
            self.write_back()
        self._clean.pop(key, None)
        if key is not self._prefixed[0]:
            self._prefixed = key, self._row_key(key)
        return self._prefixed[1]

    def read_entries(self, key: Any, map_keys: Sequence[Any]) -> list[Any]:
        prefix, get = self._uncached_prefix(key), self._store.get
        rows = [prefix + encode_part(part) for part in map_keys]
        stored = get(rows) if len(rows) > 1 else map(get, rows)
        return [data and pickling.loads(data) for data in stored]

    def write_entries(self, key: Any, entries: Mapping[Any, Any]) -> None:
        prefix, key_data, dumps = self._uncached_prefix(key), self._key_data(key), self._dumps
        batch = self._store.new_batch()
        for part, value in entries.items():
            if value is None:
                batch.delete(prefix + encode_part(part))
            else:
                batch.put(prefix + encode_part(part), dumps(value) + dumps(part) + key_data)
        self._store.write(batch)

    def add_entries(self, key: Any, map_keys: Iterable[Any]) -> int:
        prefix, key_data, value = self._uncached_prefix(key), self._key_data(key), self._dumps(1)
        parts = {prefix + encode_part(part): part for part in map_keys}
        rows = sorted(parts)  # neighboring rows share blocks and paths in the write buffer
        batch = self._store.new_batch()
        for row, data in zip(rows, self._store.get(rows), strict=True):
            if data is None:
                batch.put(row, value + pickle.dumps(parts[row], 5) + key_data)
        if count := len(batch):
            self._store.write(batch)
        return count

    def entry_chunks(self, key: Any, size: int) -> Iterator[dict[Any, Any]]:
        self._uncached_prefix(key)
        return map_chunks(self.parts(key), size)

    def drop_entries(self, key: Any) -> None:
        self._store.delete_prefix(self._uncached_prefix(key))

    def exceeds_on_disk(self, key: Any, bytes_max: int) -> bool:
        sizes = (len(data) for _, data in self._store.rows(self._row_key(key)))
        return any(total > bytes_max for total in accumulate(sizes))

    def parts(self, key: Any) -> Iterator[tuple[Any, Any]]:
        """Iterate over the RocksDB rows of a key's list or map in order, ignoring the cache.

        A map yields (map key, value) pairs. A list yields (sequence number, list of elements)
        pairs.
        """
        return _parts_in(self._store.rows(self._row_key(key)))

    # ------------------------------------------------------------------------------------ lists

    def append(self, key: Any, values: list[Any]) -> None:
        """Append values to a key's list without reading the list."""
        if not values:
            return
        if len(values) > PIECE_VALUES_MAX:
            for chunk in iter_chunks(values, PIECE_VALUES_MAX):
                self.append(key, chunk)
            return
        collection = self.cached(key)
        piece: Any = (
            collection.parts[collection.last] if collection.last in collection.changed else DELETED
        )
        if piece is DELETED or len(piece) >= PIECE_VALUES_MAX:
            piece = []
            self._add_piece(collection, piece)
        piece.extend(values)
        self.record_growth(collection, len(values))

    def _add_piece(self, collection: CachedCollection, piece: list[Any]) -> None:
        self.last_piece += 1
        collection.last = self.last_piece
        collection.set(self.last_piece, piece)

    def values(self, key: Any) -> list[Any]:
        """Return a key's list. The caller may mutate its values in place."""
        collection = self.cached(key)
        self.complete(key, collection)
        pieces = collection.alive()
        values = list(chain.from_iterable(pieces.values()))
        if len(pieces) > max(_PIECES_MIN, 2 * len(values) // PIECE_VALUES_MAX):
            for number in pieces:
                collection.set(number, DELETED)
            for first in range(0, len(values), PIECE_VALUES_MAX):
                self._add_piece(collection, values[first : first + PIECE_VALUES_MAX])
        elif not all_immutable(values):
            collection.changed.update(dict.fromkeys(pieces))
        return values

    def delete(self, key: Any) -> None:
        collection = self.cached(key)
        if collection.complete:
            for part in collection.alive():
                collection.set(part, DELETED)
            return
        self._store.delete_rows(self._row_key(key))
        collection.parts, collection.changed, collection.complete = {}, {}, True

    def put_all(self, entries: Mapping[Any, Any]) -> None:
        """Append to the lists, or add to the maps, of several keys."""
        for key, collection in entries.items():
            if self.kind == "list":
                self.append(key, collection)
                continue
            for part, value in collection.items():
                self.set(key, part, value)

    def set(self, key: Any, part: Any, value: Any) -> None:
        """Set one value of a key's map. The value `DELETED` removes the entry."""
        collection = self.cached(key)
        if part not in collection.parts:
            self.record_growth(collection, 1)
        collection.set(part, value)

    def write_back(self) -> None:
        entries: dict[Any, CachedCollection] = self.entries
        if not entries:
            return
        batch = self._store.new_batch()
        deleted: list[tuple[CachedCollection, Any]] = []
        for key, collection in entries.items():
            if not collection.changed:
                continue
            start, key_data = self._row_key(key), self._key_data(key)
            for part in collection.changed:
                value = collection.parts[part]
                if value is DELETED:
                    batch.delete(start + encode_part(part))
                    deleted.append((collection, part))
                else:
                    data = self._dumps(value) + self._dumps(part) + key_data
                    batch.put(start + encode_part(part), data)
        # Clean map entries must not count, or a large cached map would prolong each TTL cleanup.
        size = len(batch) if self.kind == "map" else max(self._size, 1)
        # Evict any list or map that takes up a quarter of the cache or more. Otherwise, it could
        # fill the cache by itself, and every change would trigger another write to RocksDB.
        self._clean = {
            key: collection
            for key, collection in entries.items()
            if collection.size < self._limit // 4
        }
        if len(batch):
            self._write(batch, size)
        # The task can survive an error above, so the parts stay dirty until they are written.
        for collection, part in deleted:
            del collection.parts[part]
        for collection in entries.values():
            collection.changed = {}
        self.entries, self._size = {}, 0


def _parts_in(rows: Iterable[Row]) -> Iterator[tuple[Any, Any]]:
    for _, data in rows:
        stream = io.BytesIO(data)
        value = pickling.load(stream)
        yield pickling.load(stream), value


class RocksMapState(MapState[Any, Any]):
    """Map state in RocksDB. Large maps are read lazily during iteration."""

    def __init__(
        self, table: RocksCollections, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None if it is absent."""
        value = self._table.read(self._cursor.key, key)
        return None if value is DELETED else value

    def put(self, key: Any, value: Any) -> None:
        self._table.set(self._cursor.key, key, self._keep(value))

    def put_all(self, dict_value: dict[Any, Any]) -> None:
        # `put_all` accepts pairs as well as a dict, as in PyFlink.
        added = {key: self._keep(value) for key, value in dict(dict_value).items()}
        self._table.put_all({self._cursor.key: added})

    def remove(self, key: Any) -> None:
        self._table.set(self._cursor.key, key, DELETED)

    def contains(self, key: Any) -> bool:
        return self._table.read(self._cursor.key, key) is not DELETED

    def items(self) -> Collection[tuple[Any, Any]]:
        return self._table.map_items(self._cursor.key)

    def keys(self) -> Collection[Any]:
        return column_of(self.items(), 0)

    def values(self) -> Collection[Any]:
        return column_of(self.items(), 1)

    def is_empty(self) -> bool:
        """Return whether the map has no entries."""
        return not self.items()

    def clear(self) -> None:
        self._table.delete(self._cursor.key)


class RocksListState(MergingListState):
    """List state in RocksDB. Reading loads the whole list into memory; appending does not."""

    def __init__(
        self, table: RocksCollections, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def get(self) -> list[Any]:
        """Return the values of the current key in insertion order."""
        return self._table.values(self._cursor.key)

    def add(self, value: Any) -> None:
        check_elements((value,))
        self._table.append(self._cursor.key, [self._keep(value)])

    def add_all(self, values: Iterable[Any]) -> None:
        added = list(map(self._keep, values))
        check_elements(added)
        self._table.append(self._cursor.key, added)

    def update(self, values: Iterable[Any]) -> None:
        """Replace the list. An empty `values` clears the state."""
        replaced = list(values)
        self.clear()
        self.add_all(replaced)

    def clear(self) -> None:
        self._table.delete(self._cursor.key)

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge a key's lists from the `sources` namespaces into the `target` namespace."""
        for source in sources:
            values = self._table.values((key, source))
            self._table.delete((key, source))
            self._table.append((key, target), values)
