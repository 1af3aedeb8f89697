"""Lists and maps of keys in RocksDB: a row for each value of a map, and for each piece of a list.

So a value of a map is read and written alone, and adding to a list reads nothing. In memory stands,
of keys used lately, what was read or changed: a `CachedCollection`. As in `rocks_table`, `entries`
are those that may have changes, and become `_clean` when they are written.

Maps are iterated in the order of their keys' encodings (integers ascending), whatever is in memory.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain
from operator import itemgetter
from typing import Any, Final

from flowyarn.datastream.state import MapState
from flowyarn.records.values import all_immutable, is_immutable
from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.backends import Cursor, KeyedStateBackend
from flowyarn_engine.state.objects import MergingListState
from flowyarn_engine.state.rocks.rows import RocksRows
from flowyarn_engine.state.table import DELETED
from flowyarn_engine.state.values import Keep, check_elements

_MISSING: Final = object()

#: A map with more entries than this is never held whole in memory: it is read from its rows for
#: each iteration.
MAP_HELD_MAX: Final = 1024

#: A row holds at most this many values of a list.
PIECE_VALUES_MAX: Final = 256

#: A list is rewritten when it is read if it has more pieces than this, and more than twice as many
#: as it needs.
_PIECES_MIN: Final = 8

_pack_int = struct.Struct(">Q").pack
_INT_BIAS: Final = 1 << 63


def encode_part(part: Any) -> bytes:
    """The bytes of a key within a map, or of a piece's number; those of integers are in order."""
    if type(part) is int and -_INT_BIAS <= part < _INT_BIAS:
        return b"i" + _pack_int(part + _INT_BIAS)
    encoded = encode_key(part)
    if encoded[:1] == b"i":  # 1.0 and 1 are the same key of a map, so they need the same bytes
        return b"i" + _pack_int(int.from_bytes(encoded[1:], "little", signed=True) + _INT_BIAS)
    return encoded


class CachedCollection:
    """What memory has of one key's list or map.

    Attributes:
        parts: values by key within the map, or pieces by number; DELETED where there is none.
        changed: those of them that RocksDB does not have so.
        complete: RocksDB has no others.
        last: of a list, the number of the piece that was added to last.
        size: about how many values these are.
    """

    __slots__ = ("changed", "complete", "last", "parts", "size")

    def __init__(self) -> None:
        self.parts: dict[Any, Any] = {}
        self.changed: dict[Any, None] = {}
        self.complete = False
        self.last = 0
        self.size = 0

    def set(self, part: Any, value: Any) -> None:
        """Set a part, or delete it."""
        self.parts[part] = value
        self.changed[part] = None

    def alive(self) -> dict[Any, Any]:
        """The parts that are there."""
        return {part: value for part, value in self.parts.items() if value is not DELETED}


class RocksCollections(RocksRows):
    """The lists or maps of one state."""

    __slots__ = ("_size",)

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._size = 0

    def held(self, key: Any) -> CachedCollection:
        """What memory has of a key's collection, to be changed before anybody else is asked for."""
        if self._size >= self._limit:
            self.write_back()
        held: CachedCollection | None = self.entries.get(key)
        if held is None:
            held = self.entries[key] = self._clean.pop(key, None) or CachedCollection()
            self._size += held.size + 1
        return held

    def grown(self, held: CachedCollection, by: int) -> None:
        """So many values were added to what memory holds."""
        held.size += by
        self._size += by

    def read(self, key: Any, part: Any) -> Any:
        """One value of a map; DELETED where there is none."""
        held = self.held(key)
        value = held.parts.get(part, _MISSING)
        if value is _MISSING:
            if held.complete:
                return DELETED
            data = self._store.get(self._row_key(key) + encode_part(part))
            value = held.parts[part] = DELETED if data is None else pickling.loads(data)
            self.grown(held, 1)
        if not (value is DELETED or is_immutable(value)):
            # The caller may change the value in place, so it counts as changed.
            held.changed[part] = None
        return value

    def complete(self, key: Any, held: CachedCollection, parts_max: float = float("inf")) -> bool:
        """Bring all of a key's collection into memory, if that is not too much."""
        if held.complete:
            return True
        values: dict[Any, Any] = {}
        for part, value in self.parts(key):
            if len(values) >= parts_max:
                return False
            values[part] = value
        self.grown(held, sum(map(len, values.values())) if self.kind == "list" else len(values))
        held.parts = {**values, **held.parts}
        held.complete = True
        return True

    def map_items(self, key: Any) -> Collection[tuple[Any, Any]]:
        """The entries of a key's map, in the order of their keys' encodings."""
        held = self.held(key)
        if not self.complete(key, held, MAP_HELD_MAX):
            return MapView(self, key)
        alive = held.alive()
        if not all_immutable(alive.values()):
            held.changed.update(dict.fromkeys(alive))
        return [(part, alive[part]) for part in sorted(alive, key=encode_part)]

    def parts(self, key: Any) -> Iterator[tuple[Any, Any]]:
        """The parts of a key's collection that RocksDB has, in order."""
        for _, data in self._store.rows(self._row_key(key)):
            stream = io.BytesIO(data)
            value = pickling.load(stream)
            yield pickling.load(stream), value

    # ------------------------------------------------------------------------------------ lists

    def append(self, key: Any, values: list[Any]) -> None:
        """Add to a list, without reading it."""
        if not values:
            return
        held = self.held(key)
        piece: Any = held.parts[held.last] if held.last in held.changed else DELETED
        if piece is DELETED or len(piece) >= PIECE_VALUES_MAX:
            piece = []
            self._add_piece(held, piece)
        piece.extend(values)
        self.grown(held, len(values))

    def _add_piece(self, held: CachedCollection, piece: list[Any]) -> None:
        self.last_piece += 1
        held.last = self.last_piece
        held.set(self.last_piece, piece)

    def values(self, key: Any) -> list[Any]:
        """A key's list. Its values may be changed in place."""
        held = self.held(key)
        self.complete(key, held)
        pieces = held.alive()
        values = list(chain.from_iterable(pieces.values()))
        if len(pieces) > max(_PIECES_MIN, 2 * len(values) // PIECE_VALUES_MAX):
            for number in pieces:
                held.set(number, DELETED)
            for first in range(0, len(values), PIECE_VALUES_MAX):
                self._add_piece(held, values[first : first + PIECE_VALUES_MAX])
        elif not all_immutable(values):
            held.changed.update(dict.fromkeys(pieces))
        return values

    def delete(self, key: Any) -> None:
        held = self.held(key)
        if held.complete:
            for part in held.alive():
                held.set(part, DELETED)
            return
        self._store.delete_rows(self._row_key(key))
        held.parts, held.changed, held.complete = {}, {}, True

    def put_all(self, entries: Mapping[Any, Any]) -> None:
        """Set the collections of several keys that have none."""
        for key, whole in entries.items():
            if self.kind == "list":
                self.append(key, whole)
                continue
            for part, value in whole.items():
                self.set(key, part, value)

    def set(self, key: Any, part: Any, value: Any) -> None:
        """Set a value of a map, or delete it."""
        held = self.held(key)
        if part not in held.parts:
            self.grown(held, 1)
        held.set(part, value)

    def write_back(self) -> None:
        entries: dict[Any, CachedCollection] = self.entries
        if not entries:
            return
        batch = self._store.new_batch()
        for key, held in entries.items():
            if not held.changed:
                continue
            start, key_data = self._row_key(key), self._key_data(key)
            for part in held.changed:
                value = held.parts[part]
                if value is DELETED:
                    batch.delete(start + encode_part(part))
                    del held.parts[part]
                else:
                    data = self._dumps(value) + self._dumps(part) + key_data
                    batch.put(start + encode_part(part), data)
            held.changed = {}
        size = max(self._size, 1)
        # A collection that fills the cache alone is dropped: it would be written again with each
        # change.
        self._clean = {key: held for key, held in entries.items() if held.size < self._limit // 4}
        self.entries, self._size = {}, 0
        if len(batch):
            self._write(batch, size)


class MapView(Collection[Any]):
    """The entries of a map that is too large to be held: read anew whenever it is iterated."""

    def __init__(self, table: RocksCollections, key: Any, index: int | None = None) -> None:
        self._table = table
        self._key = key
        self._index = index

    def of(self, index: int) -> MapView:
        """The keys (0) or values (1) alone."""
        return MapView(self._table, self._key, index)

    def __iter__(self) -> Iterator[Any]:
        self._table.write_back()
        pairs = self._table.parts(self._key)
        return pairs if self._index is None else map(itemgetter(self._index), pairs)

    def __len__(self) -> int:
        self._table.write_back()
        return sum(1 for _ in self._table.parts(self._key))

    def __contains__(self, value: object) -> bool:
        return any(value == one for one in self)


class RocksMapState(MapState[Any, Any]):
    """A map a key. What iterates over a large one reads it as it goes."""

    def __init__(
        self, table: RocksCollections, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def get(self, key: Any) -> Any:
        """The value under `key`, or None."""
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
        items = self.items()
        return items.of(0) if isinstance(items, MapView) else [key for key, _ in items]

    def values(self) -> Collection[Any]:
        items = self.items()
        return items.of(1) if isinstance(items, MapView) else [value for _, value in items]

    def is_empty(self) -> bool:
        """Whether there is nothing."""
        return next(iter(self.items()), None) is None

    def clear(self) -> None:
        self._table.delete(self._cursor.key)


class RocksListState(MergingListState):
    """A list a key. It must fit into memory when it is read, not when it is added to."""

    def __init__(
        self, table: RocksCollections, cursor: Cursor | KeyedStateBackend, keep: Keep
    ) -> None:
        self._table = table
        self._cursor = cursor
        self._keep = keep

    def get(self) -> list[Any]:
        """The values of the current key, in the order in which they were added."""
        return self._table.values(self._cursor.key)

    def add(self, value: Any) -> None:
        check_elements((value,))
        self._table.append(self._cursor.key, [self._keep(value)])

    def add_all(self, values: Iterable[Any]) -> None:
        added = list(map(self._keep, values))
        check_elements(added)
        self._table.append(self._cursor.key, added)

    def update(self, values: Iterable[Any]) -> None:
        """Replace the list; an empty one forgets it."""
        replaced = list(values)
        self.clear()
        self.add_all(replaced)

    def clear(self) -> None:
        self._table.delete(self._cursor.key)

    def merge_namespaces(self, key: Any, target: Any, sources: Iterable[Any]) -> None:
        """Merge a key's lists in some namespaces into the one in `target`."""
        for source in sources:
            values = self._table.values((key, source))
            self._table.delete((key, source))
            self._table.append((key, target), values)
