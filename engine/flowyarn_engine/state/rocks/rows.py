"""The RocksDB row format, and the base class of the RocksDB backend's state tables.

A state table stores one state for all keys and is identified by a number. A row is a RocksDB
key-value pair.

A row key consists of the table number, the key group, the length of the encoded state key, the
state key in its canonical encoding, and the namespace. The rows of a key group are therefore
contiguous, and so are the rows of each state key. A row value contains the pickled value. If the
state key cannot be decoded from the row key, the pickled state key follows the value.

A list is split into numbered pieces of consecutive elements and has one row per piece. A map has
one row per entry. The piece number or map key is appended to the row key. It is also pickled in the
row value, after the value and before the state key.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.errors import TypeMismatchError
from flowyarn_engine.keys.groups import DECODABLE_KEYS, decode_key, encode_key, key_group_of_encoded
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.store import KeyRange, RocksStore, Row, runs_of
from flowyarn_engine.state.snapshot import StateInfo
from flowyarn_engine.state.table import Part, StateTable
from flowyarn_engine.state.ttl import unexpired

if TYPE_CHECKING:
    import rocksdict

#: The number of entries that a state caches in memory is limited. The limit starts at
#: `_ENTRIES_MIN`, because the entry size is not yet known. It never exceeds `_ENTRIES_MAX`, so that
#: flushing the cache at a checkpoint barrier takes about 30 ms.
_ENTRIES_MIN: Final = 256
_ENTRIES_MAX: Final = 16_384

#: The memory of a cached entry is estimated as `_ENTRY_BYTES` of fixed overhead plus
#: `_BYTES_PER_PICKLED_BYTE` times its pickled size.
_ENTRY_BYTES: Final = 300
_BYTES_PER_PICKLED_BYTE: Final = 3

#: The kinds of state that use several RocksDB rows per key, and the Python type that holds a key's
#: value.
COLLECTIONS: Final[dict[str, Any]] = {"list": list, "map": dict}

#: The first bytes of every pickle that `pickling` writes.
_PICKLE: Final = b"\x80\x05"

#: Every RocksDB key starts with a number that identifies its state table or timer queue. This is
#: the highest two-byte number for a state table. Higher two-byte numbers are reserved for timer
#: queues.
NUMBERS_MAX: Final = 0xFF00

#: The first 8-byte number for a state table (the number prefixes the table's RocksDB keys). Each
#: window may have its own table, so two-byte numbers can run out. All 8-byte numbers start with
#: 0xFFFF, so they never collide with a two-byte number in use.
_WIDE: Final = 0xFFFF << 48

_pack_narrow = struct.Struct(">HHI").pack
_pack_wide = struct.Struct(">QHI").pack

#: In a RocksDB key, a header follows the number of the state table. `_GROUP_BYTES` is the size of
#: the header's key group field. `_HEAD_BYTES` is the size of the whole header: the key group and
#: the length of the encoded state key.
_GROUP_BYTES: Final = 2
_HEAD_BYTES: Final = 6

_pack_length = struct.Struct(">I").pack
_pack_group = struct.Struct(">H").pack


class RocksRows(StateTable):
    """Base class of state tables that store one keyed state as rows in RocksDB.

    It implements the encoding of row keys, writes and TTL cleanup.

    Args:
        store: The database that stores the rows.
        number: The table number, which prefixes its row keys.
        name: The state name, for error messages.
        cache_bytes: The approximate memory limit for cached entries.

    Attributes:
        last_piece: The highest piece number used by any list in the table. A piece is a row with
            consecutive elements of a list. Piece numbers define the order within a list.
    """

    __slots__ = (
        "_cache_bytes",
        "_clean",
        "_limit",
        "_max_parallelism",
        "_pack_head",
        "_store",
        "_swept",
        "entries",
        "last_piece",
        "number",
    )

    def __init__(
        self,
        store: RocksStore,
        number: int,
        name: str,
        kind: str,
        by_namespace: bool,
        with_ttl: bool,
        max_parallelism: int,
        cache_bytes: int,
    ) -> None:
        super().__init__(name, kind, by_namespace, with_ttl)
        #: Cached entries; they may be newer than those in RocksDB.
        self.entries: dict[Any, Any] = {}
        self.number = number
        self.last_piece = 0
        self._store = store
        self._max_parallelism = max_parallelism
        self._pack_head = _pack_narrow if number < _WIDE else _pack_wide
        self._cache_bytes = cache_bytes
        self._clean: dict[Any, Any] = {}
        self._limit = _ENTRIES_MIN
        #: The row key at which TTL cleanup resumes. Empty means the start of the table.
        self._swept = b""

    def write_back(self) -> None:
        """Flush cached changes to RocksDB."""
        raise NotImplementedError

    def unshare(self) -> None:
        self.write_back()
        self._clean = {}

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Iterate over all (key, value) pairs."""
        self.write_back()
        rows = self._store.rows(self._prefix())
        return entries_of(rows, self.number, self.kind, self.by_namespace)

    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """Yield the keys in lists of at most `size` keys. Lists and maps are not loaded."""
        self.write_back()
        rows = self._store.rows(self._prefix())
        if self.kind in COLLECTIONS:
            prefix_of = partial(_entry_prefix, len(self._prefix()) + _HEAD_BYTES, self.by_namespace)
            rows = (next(parts) for _, parts in groupby(rows, prefix_of))
        keys = (key for key, _ in entries_of(rows, self.number, self.kind, self.by_namespace))
        while chunk := list(islice(keys, size)):
            yield chunk

    def convert_values(self, convert: Callable[[Any], Any]) -> None:
        self.unshare()
        for run in runs_of(self._store.rows(self._prefix())):
            batch = self._store.new_batch()
            for row, data in run:
                stream = io.BytesIO(data)
                value = pickling.load(stream)
                value = list(map(convert, value)) if self.kind == "list" else convert(value)
                batch.put(row, self._dumps(value) + stream.read())
            self._store.write(batch)

    def drop(self) -> None:
        """Delete every entry."""
        self.entries, self._clean = {}, {}
        self._store.delete_prefix(self._prefix())

    # --------------------------------------------------------------------------------- rows

    def _prefix(self) -> bytes:
        return table_prefix(self.number)

    def _row_key(self, key: Any) -> bytes:
        """Return the RocksDB key for a state key.

        List and map state have several rows per state key. For them, the result is the common
        prefix of those rows' keys.
        """
        record_key, namespace = key if self.by_namespace else (key, None)
        encoded = encode_key(record_key)
        group = key_group_of_encoded(encoded, self._max_parallelism)
        start = self._pack_head(self.number, group, len(encoded)) + encoded
        if not self.by_namespace:
            return start
        encoded = encode_namespace(namespace)
        return start + _pack_length(len(encoded)) + encoded

    def _write(self, batch: rocksdict.WriteBatch, entries: int) -> None:
        """Write a batch to RocksDB and adapt the cache's entry limit to the average entry size.

        `entries` is the number of cached entries that the batch was built from.
        """
        entry_bytes = batch.size_in_bytes() // entries
        self._store.write(batch)
        room = self._cache_bytes // (_ENTRY_BYTES + entry_bytes * _BYTES_PER_PICKLED_BYTE)
        self._limit = max(1, min(2 * self._limit, room, _ENTRIES_MAX))
        if self.ttl is not None:
            self._swept = self.sweep(self._swept, 2 * entries)

    def _key_data(self, key: Any) -> bytes:
        """Return the pickled state key to append to a RocksDB value.

        The result is empty if the state key can be decoded from the RocksDB key instead.
        """
        return b"" if type(key) in DECODABLE_KEYS else self._dumps(key)

    def _dumps(self, value: Any) -> bytes:
        return pickling.dumps(value, f"a value of state {self.name!r}")

    def sweep(self, first: bytes, rows_max: int) -> bytes:
        """Run one step of TTL cleanup: check up to `rows_max` rows and delete the expired ones.

        Args:
            first: The row key at which to start. Empty means the start of the table.

        Returns:
            The row key at which the next call starts, or empty bytes after the last row.
        """
        ttl = self.ttl
        assert ttl is not None, "sweeping requires a state TTL"
        expired_ms = ttl.now_ms() - ttl.ttl_ms
        # A RocksDB row of list state holds several timestamped values. A row of map state holds
        # only one, so its TTL is checked like value state.
        kind = "list" if self.kind == "list" else "value"
        batch = self._store.new_batch()
        row, seen = b"", 0
        for row, data in islice(self._store.rows(self._prefix(), first), rows_max):
            seen += 1
            if unexpired(kind, pickling.loads(data), expired_ms) is None:
                batch.delete(row)
        if len(batch):
            self._store.write(batch)
        return row + b"\0" if seen == rows_max else b""


class Unpickler(NamedTuple):
    """The functions that load a value from a stream, a value from bytes, and a row's state key."""

    load: Callable[[io.BytesIO], Any]
    loads: Callable[[bytes], Any]
    key_of: Callable[[bytes, io.BytesIO, bool], Any]


def parts_of(
    rows: Iterator[Row], table: int, state: StateInfo, expired_ms: int | None
) -> Iterator[Part]:
    """Convert the RocksDB rows of one state to serialized entries, one run of rows at a time.

    A list or map can continue in the next part. See `Piece.entries`.

    Args:
        table: The number that prefixes the state's RocksDB keys.
        expired_ms: Values that were last accessed at this time or earlier are omitted.
    """
    for _, entries, keys, values in entry_runs(rows, table, state, expired_ms):
        yield entries, pickling.dumps((keys, values), f"state {state.name!r}")


def entry_runs(
    rows: Iterator[Row],
    table: int,
    state: StateInfo,
    expired_ms: int | None,
    unpickler: Unpickler | None = None,
) -> Iterator[tuple[list[Row], int, list[Any], list[Any]]]:
    """Yield the rows, the number of entries, the keys and the values of each part of `parts_of`."""
    last_key: list[Any] = []  # in a list, because a bare NaN does not equal itself
    for run in runs_of(rows):
        pairs = list(entries_of(run, table, state.content, state.by_namespace, unpickler))
        if expired_ms is not None:
            entries = ((key, unexpired(state.content, value, expired_ms)) for key, value in pairs)
            pairs = [pair for pair in entries if pair[1] is not None]
        keys, values = [key for key, _ in pairs], [value for _, value in pairs]
        is_continued = bool(keys) and state.content in COLLECTIONS and keys[:1] == last_key
        last_key = keys[-1:] or last_key
        yield run, len(keys) - is_continued, keys, values


def key_range(number: int, groups: range) -> KeyRange:
    """Return the RocksDB keys that a state table or timer queue has in these key groups."""
    prefix = table_prefix(number)
    return prefix + _pack_group(groups.start), prefix + _pack_group(groups.stop)


def table_prefix(number: int) -> bytes:
    """Return the prefix of all RocksDB keys of the state table with this number."""
    return number.to_bytes(2 if number < _WIDE else 8, "big")


def number_after(number: int) -> int:
    """Return the next number to assign to a state table as its RocksDB key prefix.

    After the last two-byte number, numbering continues in the 8-byte range.
    """
    return _WIDE if number == NUMBERS_MAX else number + 1


def entries_of(
    rows: Iterable[Row],
    table: int,
    kind: str,
    by_namespace: bool,
    unpickler: Unpickler | None = None,
) -> Iterator[tuple[Any, Any]]:
    """Decode the RocksDB rows of one state into (state key, value) pairs.

    `table` is the number that prefixes the state's RocksDB keys. By default, objects are loaded
    with the program's classes.
    """
    load, loads, key_of = unpickler or Unpickler(pickling.load, pickling.loads, _key_of)
    start = len(table_prefix(table)) + _HEAD_BYTES
    collection_type = COLLECTIONS.get(kind)
    if collection_type is None:
        for row, data in rows:
            if data.rfind(_PICKLE):  # a pickled key may follow the value
                stream = io.BytesIO(data)
                value = load(stream)
                yield key_of(row[start:], stream, by_namespace), value
            else:
                yield decode_key(row[start:]), loads(data)
        return
    for prefix, parts in groupby(rows, partial(_entry_prefix, start, by_namespace)):
        collection: Any = collection_type()
        for _, data in parts:
            stream = io.BytesIO(data)
            value = load(stream)
            if collection_type is list:
                load(stream)
                collection.extend(value)
            else:
                collection[load(stream)] = value
        yield key_of(prefix[start:], stream, by_namespace), collection


def _key_of(encoded: bytes, rest: io.BytesIO, by_namespace: bool) -> Any:
    """Return the state key of a RocksDB row.

    `rest` is the unread remainder of the row's value. If it contains a pickled key, that key is
    returned. Otherwise, the key is decoded from `encoded`, which is taken from the RocksDB key.
    """
    data = rest.read()
    if not data:
        return decode_key(encoded)
    key = pickling.loads(data)
    if by_namespace:
        return normalize_key(key[0]), key[1]
    # Unpickling a NaN creates a new object that equals no other NaN. Normalize the key so that it
    # matches the NaN object used for state lookups.
    return normalize_key(key)


def _entry_prefix(start: int, by_namespace: bool, row: Row) -> bytes:
    """Return the RocksDB key prefix shared by all rows of the same list or map as `row`.

    `start` is the offset of the encoded state key within the RocksDB key.
    """
    key = row[0]
    end = start + int.from_bytes(key[start - _HEAD_BYTES + _GROUP_BYTES : start], "big")
    if by_namespace:
        end += 4 + int.from_bytes(key[end : end + 4], "big")
    return key[:end]


def encode_namespace(namespace: Any) -> bytes:
    """Encode a window from its class and attributes. Equal windows have equal encodings.

    Raises:
        TypeMismatchError: If a user-defined window has an attribute that cannot be encoded.
    """
    window_class = type(namespace)
    values = getattr(namespace, "__dict__", None)
    slots = [name for base in window_class.__mro__ for name in getattr(base, "__slots__", ())]
    if not values and not slots:
        if window_class.__module__ == "builtins":
            return encode_key(namespace)
        return encode_key((window_class.__module__, window_class.__qualname__))
    attributes = [(name, getattr(namespace, name)) for name in sorted({*slots, *(values or ())})]
    try:
        return encode_key((window_class.__module__, window_class.__qualname__, *attributes))
    except TypeMismatchError as error:
        raise TypeMismatchError(
            f"window {namespace!r} cannot be stored in RocksDB",
            detail=error.message,
            hint="use only numbers, strings and tuples as window attributes, or use the hashmap "
            "state backend",
        ) from error
