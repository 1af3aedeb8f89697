"""What the tables of the rocksdb backend share: rows, and how entries are made of them.

A row's key is table number, key group, the length of the key's canonical encoding, that encoding,
and the namespace; so the rows of a key group stand together, and those of a key in it. Its value
are pickles: the value, then the key, where it cannot be had back from its encoding. A list's row is
a piece of it and a map's one of its values: their rows' keys go on with the number of the piece or
the key within the map, which stands between the other two pickles as well.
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
from flowyarn_engine.keys.validation import usable
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.store import RocksStore, StoreView, after_prefix
from flowyarn_engine.state.table import PIECE_ENTRIES, Part, StateTable

if TYPE_CHECKING:
    import rocksdict

#: Limits of the number of cached entries. It begins small, until their size is known, and is capped
#: so that writing them at a barrier takes some 30 ms.
_ENTRIES_MIN: Final = 256
_ENTRIES_MAX: Final = 16_384

#: The memory of a cached entry: a fixed part (bytes), and bytes for each byte of its pickle.
_ENTRY_BYTES: Final = 300
_BYTES_PER_PICKLED_BYTE: Final = 3

#: Kinds of state whose rows hold parts of a value -> the type that the parts make together.
COLLECTIONS: Final[dict[str, Any]] = {"list": list, "map": dict}

#: The first bytes of every pickle that `pickling` writes.
_PICKLE: Final = b"\x80\x05"

#: Numbers of tables are below this and take 2 bytes in a row's key; the numbers above belong to
#: timers.
NUMBERS_MAX: Final = 0xFF00

#: Every window may have a table, so 2 bytes can run out. Numbers from this on take 8 bytes, and
#: their first bytes are those of no short number.
_WIDE: Final = 0xFFFF << 48

_pack_narrow = struct.Struct(">HHI").pack
_pack_wide = struct.Struct(">QHI").pack

#: Sizes of what stands between a table's number and the key of an entry: key group, and length of
#: the key.
_GROUP_BYTES: Final = 2
_HEAD_BYTES: Final = 6

_pack_length = struct.Struct(">I").pack
_pack_group = struct.Struct(">H").pack

#: Rows are added in batches of this many.
_ADDED_AT_ONCE: Final = 1024


class RocksRows(StateTable):
    """What a state's tables in RocksDB share: keys of rows, writing, sweeping, snapshots.

    Args:
        store: where rows stand.
        number: the table's, first part of its rows' keys.
        name: the state's, for errors.
        cache_bytes: about how much memory cached entries may take.

    Attributes:
        last_piece: the highest number of a piece of any list: those of a key are in their order.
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
        #: The row at which the search for expired entries goes on; "" at the beginning.
        self._swept = b""

    def write_back(self) -> None:
        """Bring RocksDB up to date."""
        raise NotImplementedError

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Every key with its value."""
        self.write_back()
        rows = self._store.rows(self._prefix())
        return entries_of(rows, self.number, self.kind, self.by_namespace)

    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """The keys, some at a time."""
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
        """Delete the rows of other key groups."""
        start, (first, last) = self._prefix(), key_groups
        self._store.delete_between(start, start + _pack_group(first))
        self._store.delete_between(start + _pack_group(last + 1), after_prefix(start))

    def add_rows(self, rows: Iterator[tuple[bytes, bytes]], number: int) -> None:
        """Add the rows of a table of the same state, which has that number."""
        start, skipped = self._prefix(), len(table_prefix(number))
        while portion := list(islice(rows, _ADDED_AT_ONCE)):
            batch = self._store.new_batch()
            for row, data in portion:
                batch.put(start + row[skipped:], data)
            self._store.write(batch)

    # --------------------------------------------------------------------------------- rows

    def _prefix(self) -> bytes:
        return table_prefix(self.number)

    def _row_key(self, key: Any) -> bytes:
        """The key of an entry's row, or what the keys of its rows begin with."""
        own, namespace = key if self.by_namespace else (key, None)
        encoded = encode_key(own)
        group = key_group_of_encoded(encoded, self._max_parallelism)
        start = self._pack_head(self.number, group, len(encoded)) + encoded
        if not self.by_namespace:
            return start
        encoded = encode_namespace(namespace)
        return start + _pack_length(len(encoded)) + encoded

    def _write(self, batch: rocksdict.WriteBatch, entries: int) -> None:
        """Write the rows of so many cached entries, and learn from their size."""
        entry_bytes = batch.size_in_bytes() // entries
        self._store.write(batch)
        room = self._cache_bytes // (_ENTRY_BYTES + entry_bytes * _BYTES_PER_PICKLED_BYTE)
        self._limit = max(1, min(2 * self._limit, room, _ENTRIES_MAX))
        if self.ttl is not None:
            self._sweep(2 * entries)

    def _key_data(self, key: Any) -> bytes:
        """What a row's value says of the key: nothing where the row's key says it all."""
        return b"" if type(key) in DECODABLE_KEYS else self._dumps(key)

    def _dumps(self, value: Any) -> bytes:
        return pickling.dumps(value, f"a value of state {self.name!r}")

    def _sweep(self, rows_max: int) -> None:
        """Delete what is expired of the next rows; over time all rows have their turn."""
        ttl = self.ttl
        assert ttl is not None, "called with time-to-live only"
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
        """Take the entries as they are now."""
        self.write_back()
        return self._written(self._store.view(), now_ms)

    def _written(self, view: StoreView, now_ms: int) -> Iterator[Part]:
        rows = view.rows(self._prefix())
        entries = entries_of(rows, self.number, self.kind, self.by_namespace)
        while portion := list(islice(entries, PIECE_ENTRIES)):
            yield self.part(portion, now_ms)


def table_prefix(number: int) -> bytes:
    """What the keys of a table's rows begin with."""
    return number.to_bytes(2 if number < _WIDE else 8, "big")


def number_after(number: int) -> int:
    """The number that follows another one of a table."""
    return _WIDE if number == NUMBERS_MAX else number + 1


def entries_of(
    rows: Iterable[tuple[bytes, bytes]], table: int, kind: str, by_namespace: bool
) -> Iterator[tuple[Any, Any]]:
    """The entries that the rows of the table of that number hold."""
    start = len(table_prefix(table)) + _HEAD_BYTES
    make = COLLECTIONS.get(kind)
    if make is None:
        for row, data in rows:
            if data.rfind(_PICKLE):  # a key that was pickled, too, stands behind the value
                stream = io.BytesIO(data)
                value = pickling.load(stream)
                yield _key_of(row[start:], stream, by_namespace), value
            else:
                yield decode_key(row[start:]), pickling.loads(data)
        return
    for owner, parts in groupby(rows, partial(_owner, start, by_namespace)):
        whole: Any = make()
        for _, data in parts:
            stream = io.BytesIO(data)
            value = pickling.load(stream)
            if make is list:
                pickling.load(stream)
                whole.extend(value)
            else:
                whole[pickling.load(stream)] = value
        yield _key_of(owner[start:], stream, by_namespace), whole


def _key_of(encoded: bytes, rest: io.BytesIO, by_namespace: bool) -> Any:
    """The key of an entry: the rest of its row's value, if there is one, or in the row's key."""
    data = rest.read()
    if not data:
        return decode_key(encoded)
    key = pickling.loads(data)
    if by_namespace:
        return usable(key[0]), key[1]
    # A NaN that was pickled is another object now, unequal to the one that the state knows.
    return usable(key)


def _owner(start: int, by_namespace: bool, row: tuple[bytes, bytes]) -> bytes:
    """What the keys of all rows of one entry begin with; its own key begins at `start`."""
    key = row[0]
    end = start + int.from_bytes(key[start - _HEAD_BYTES + _GROUP_BYTES : start], "big")
    if by_namespace:
        end += 4 + int.from_bytes(key[end : end + 4], "big")
    return key[:end]


def encode_namespace(namespace: Any) -> bytes:
    """The bytes of a window: its class and what is in it. Equal windows give equal bytes.

    Raises:
        TypeMismatchError: a window of the user's holds something that has no encoding.
    """
    window_class = type(namespace)
    values = getattr(namespace, "__dict__", None)
    slots = [name for base in window_class.__mro__ for name in getattr(base, "__slots__", ())]
    if not values and not slots:
        if window_class.__module__ == "builtins":
            return encode_key(namespace)
        return encode_key((window_class.__module__, window_class.__qualname__))
    held = [(name, getattr(namespace, name)) for name in sorted({*slots, *(values or ())})]
    try:
        return encode_key((window_class.__module__, window_class.__qualname__, *held))
    except TypeMismatchError as error:
        raise TypeMismatchError(
            f"the window {namespace!r} cannot be kept in RocksDB",
            detail=error.message,
            hint="let windows hold numbers, strings and tuples, or use the backend hashmap",
        ) from error
