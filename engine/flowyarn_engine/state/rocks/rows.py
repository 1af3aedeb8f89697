"""The row format and the base class of the state tables in the RocksDB backend.

A row key consists of the table number, the key group, the length of the key's canonical encoding,
that encoding, and the namespace. The rows of a key group are therefore contiguous, and so are the
rows of each key. A row value contains the pickled value, followed by the pickled key if the key
cannot be decoded from the row key.

A list is split into pieces of consecutive elements and has one row per piece. A map has one row per
entry. The piece number or map key is appended to the row key. It is also pickled in the row value,
between the value and the key.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import TypeMismatchError
from flowyarn_engine.keys.groups import DECODABLE_KEYS, decode_key, encode_key, key_group_of_encoded
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.store import RocksStore, StoreView, after_prefix
from flowyarn_engine.state.table import PIECE_ENTRIES, Part, StateTable

if TYPE_CHECKING:
    import rocksdict

#: Bounds for the number of cached entries. The limit starts low until the entry size is known. It
#: is capped so that flushing the cache at a checkpoint barrier takes about 30 ms.
_ENTRIES_MIN: Final = 256
_ENTRIES_MAX: Final = 16_384

#: Estimated memory per cached entry: a fixed overhead in bytes plus a multiple of its pickled size.
_ENTRY_BYTES: Final = 300
_BYTES_PER_PICKLED_BYTE: Final = 3

#: The collection type of each kind of state whose values span several rows.
COLLECTIONS: Final[dict[str, Any]] = {"list": list, "map": dict}

#: The first bytes of every pickle that `pickling` writes.
_PICKLE: Final = b"\x80\x05"

#: The highest two-byte table number. Higher two-byte numbers are reserved for timers.
NUMBERS_MAX: Final = 0xFF00

#: Each window may have its own table, so two-byte numbers can run out. Numbers from this value up
#: take 8 bytes, and their first two bytes never match a two-byte number.
_WIDE: Final = 0xFFFF << 48

_pack_narrow = struct.Struct(">HHI").pack
_pack_wide = struct.Struct(">QHI").pack

#: Sizes of the header between the table number and the entry's key: the key group alone, and the
#: key group plus the key length.
_GROUP_BYTES: Final = 2
_HEAD_BYTES: Final = 6

_pack_length = struct.Struct(">I").pack
_pack_group = struct.Struct(">H").pack

#: The number of rows per write batch when rows are copied.
_ADD_BATCH_ROWS: Final = 1024


class RocksRows(StateTable):
    """Base class of RocksDB state tables, with row keys, writes, TTL cleanup and snapshots.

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

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Iterate over all (key, value) pairs."""
        self.write_back()
        rows = self._store.rows(self._prefix())
        return entries_of(rows, self.number, self.kind, self.by_namespace)

    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """Yield the keys in lists of at most `size` keys."""
        chunk: list[Any] = []
        for key, _ in self.items():
            chunk.append(key)
            if len(chunk) >= size:
                yield chunk
                chunk = []
        if chunk:
            yield chunk

    def drop(self) -> None:
        """Delete every entry."""
        self.entries, self._clean = {}, {}
        self._store.delete_prefix(self._prefix())

    def keep_only(self, key_groups: tuple[int, int]) -> None:
        """Delete the rows outside the inclusive range `key_groups`."""
        start, (first, last) = self._prefix(), key_groups
        self._store.delete_between(start, start + _pack_group(first))
        self._store.delete_between(start + _pack_group(last + 1), after_prefix(start))

    def add_rows(self, rows: Iterator[tuple[bytes, bytes]], number: int) -> None:
        """Copy rows from another table of the same state. `number` identifies the source table."""
        start, skipped = self._prefix(), len(table_prefix(number))
        while chunk := list(islice(rows, _ADD_BATCH_ROWS)):
            batch = self._store.new_batch()
            for row, data in chunk:
                batch.put(start + row[skipped:], data)
            self._store.write(batch)

    # --------------------------------------------------------------------------------- rows

    def _prefix(self) -> bytes:
        return table_prefix(self.number)

    def _row_key(self, key: Any) -> bytes:
        """Return an entry's row key, or the common prefix if the entry has several rows."""
        record_key, namespace = key if self.by_namespace else (key, None)
        encoded = encode_key(record_key)
        group = key_group_of_encoded(encoded, self._max_parallelism)
        start = self._pack_head(self.number, group, len(encoded)) + encoded
        if not self.by_namespace:
            return start
        encoded = encode_namespace(namespace)
        return start + _pack_length(len(encoded)) + encoded

    def _write(self, batch: rocksdict.WriteBatch, entries: int) -> None:
        """Write a batch for `entries` cached entries and adapt the cache limit to their size."""
        entry_bytes = batch.size_in_bytes() // entries
        self._store.write(batch)
        room = self._cache_bytes // (_ENTRY_BYTES + entry_bytes * _BYTES_PER_PICKLED_BYTE)
        self._limit = max(1, min(2 * self._limit, room, _ENTRIES_MAX))
        if self.ttl is not None:
            self._sweep(2 * entries)

    def _key_data(self, key: Any) -> bytes:
        """Return the pickled key, or empty bytes if it can be decoded from the row key."""
        return b"" if type(key) in DECODABLE_KEYS else self._dumps(key)

    def _dumps(self, value: Any) -> bytes:
        return pickling.dumps(value, f"a value of state {self.name!r}")

    def _sweep(self, rows_max: int) -> None:
        """Check the next `rows_max` rows and delete the expired rows. Calls cycle through the
        table.
        """
        ttl = self.ttl
        assert ttl is not None, "sweeping requires a state TTL"
        now_ms = ttl.now_ms()
        # A row holds one entry of a map, but several values of a list.
        kind = "list" if self.kind == "list" else "value"
        batch = self._store.new_batch()
        row, seen = b"", 0
        for row, data in islice(self._store.rows(self._prefix(), self._swept), rows_max):
            seen += 1
            if ttl.unexpired(kind, pickling.loads(data), now_ms) is None:
                batch.delete(row)
        self._swept = row + b"\0" if seen == rows_max else b""
        if len(batch):
            self._store.write(batch)

    # ----------------------------------------------------------------------------- snapshots

    def snapshot(self, now_ms: int) -> Iterator[Part]:
        """Take a point-in-time snapshot of the entries."""
        self.write_back()
        return self._snapshot_parts(self._store.view(), now_ms)

    def _snapshot_parts(self, view: StoreView, now_ms: int) -> Iterator[Part]:
        rows = view.rows(self._prefix())
        entries = entries_of(rows, self.number, self.kind, self.by_namespace)
        while chunk := list(islice(entries, PIECE_ENTRIES)):
            yield self.part(chunk, now_ms)


def table_prefix(number: int) -> bytes:
    """Return the prefix of a table's row keys."""
    return number.to_bytes(2 if number < _WIDE else 8, "big")


def number_after(number: int) -> int:
    """Return the table number that follows `number`."""
    return _WIDE if number == NUMBERS_MAX else number + 1


def entries_of(
    rows: Iterable[tuple[bytes, bytes]], table: int, kind: str, by_namespace: bool
) -> Iterator[tuple[Any, Any]]:
    """Decode rows of the table numbered `table` into (key, value) entries."""
    start = len(table_prefix(table)) + _HEAD_BYTES
    collection_type = COLLECTIONS.get(kind)
    if collection_type is None:
        for row, data in rows:
            if data.rfind(_PICKLE):  # a pickled key may follow the value
                stream = io.BytesIO(data)
                value = pickling.load(stream)
                yield _key_of(row[start:], stream, by_namespace), value
            else:
                yield decode_key(row[start:]), pickling.loads(data)
        return
    for prefix, parts in groupby(rows, partial(_entry_prefix, start, by_namespace)):
        collection: Any = collection_type()
        for _, data in parts:
            stream = io.BytesIO(data)
            value = pickling.load(stream)
            if collection_type is list:
                pickling.load(stream)
                collection.extend(value)
            else:
                collection[pickling.load(stream)] = value
        yield _key_of(prefix[start:], stream, by_namespace), collection


def _key_of(encoded: bytes, rest: io.BytesIO, by_namespace: bool) -> Any:
    """Return an entry's key from the rest of the row value if present, or from the row key."""
    data = rest.read()
    if not data:
        return decode_key(encoded)
    key = pickling.loads(data)
    if by_namespace:
        return normalize_key(key[0]), key[1]
    # An unpickled NaN is a new object that does not equal the NaN used as the state key.
    return normalize_key(key)


def _entry_prefix(start: int, by_namespace: bool, row: tuple[bytes, bytes]) -> bytes:
    """Return the key prefix shared by all rows of an entry. Its encoded key begins at `start`."""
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
