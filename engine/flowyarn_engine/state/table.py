"""State tables: the per-key storage behind state objects and operators.

Each table stores one state. It maps keys, or `(key, namespace)` tuples, to values other than None.
Operators that process records in batches work directly on dicts that they borrow from the table.

A snapshot captures the table's current entries and then writes them incrementally while processing
continues. `MemoryTable` captures the entries with a shallow copy of its dict, so the snapshot
shares mutable values with the table. Before the table returns such a value to a caller who might
mutate it, the table serializes that entry for the snapshot in progress.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice, repeat
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import SerializationError
from flowyarn.records.values import all_immutable, all_plain, defensive_copy, is_immutable
from flowyarn.system.text import short
from flowyarn_engine.state import pickling

if TYPE_CHECKING:
    from flowyarn_engine.state.ttl import TimeToLive

#: A tombstone that a write-back cache stores in place of the value of a deleted key.
DELETED: Final = object()

#: The number of state entries that a snapshot pickles at a time. It is small so that pickling
#: blocks record processing only briefly.
PIECE_ENTRIES: Final = 512

#: A snapshot of a table in memory starts with few entries per piece, and then aims at this size.
#: A piece of large values would otherwise need as much memory again as the state.
_PIECE_BYTES: Final = 1 << 20
_FIRST_PIECE_ENTRIES: Final = 8

#: The number of map entries that a snapshot pickles at a time if it may split maps.
_SPLIT_ENTRIES: Final = 1_024

#: A batch of state entries serialized for a snapshot, as (number of entries, pickled bytes).
Part = tuple[int, bytes]


def iter_chunks(values: list[Any], size: int) -> Iterator[list[Any]]:
    """Yield consecutive slices of at most `size` values."""
    for first in range(0, len(values), size):
        yield values[first : first + size]


def map_chunks(items: Iterator[tuple[Any, Any]], size: int) -> Iterator[dict[Any, Any]]:
    """Yield consecutive dicts of at most `size` items."""
    while chunk := dict(islice(items, size)):
        yield chunk


def converted(kind: str, entry: Any, convert: Callable[[Any], Any]) -> Any:
    """Return a key's state with `convert` applied to its value, list elements or map values."""
    if kind == "list":
        return list(map(convert, entry))
    if kind == "map":
        return {map_key: convert(value) for map_key, value in entry.items()}
    return convert(entry)


class StateTable(ABC):
    """The per-key storage of one keyed state, as a mapping from keys to values.

    The rocksdb backend reads and writes list state and map state incrementally, through dedicated
    state objects. Its tables for these two kinds therefore do not implement `get`, `put` or
    `writable`.

    Attributes:
        name: The state name.
        kind: "value", "list", "map", "reducing" or "aggregating".
        by_namespace: Whether the keys are `(key, namespace)` tuples.
        with_ttl: Whether values are stored with their last access time.
        ttl: The time-to-live settings, available once the state has been requested.
        type: The declared type of the state (see the `types` module), or "" if unknown.
        splits_maps: Whether a snapshot may write a large map as several entries with the same key.
            The map's values must not be mutated while a snapshot is being written.
    """

    __slots__ = ("by_namespace", "kind", "name", "splits_maps", "ttl", "type", "with_ttl")

    def __init__(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> None:
        self.name = name
        self.kind = kind
        self.by_namespace = by_namespace
        self.with_ttl = with_ttl
        self.ttl: TimeToLive | None = None
        self.type = ""
        self.splits_maps = False

    def expire(self, ttl: TimeToLive | None) -> None:
        """Set the TTL and enable cleanup of expired entries, even those that are never read."""
        self.ttl = ttl

    def get(self, key: Any) -> Any:
        """Return the value for `key`, or None. The caller may mutate the value."""
        raise NotImplementedError

    def put(self, key: Any, value: Any) -> None:
        """Set the value of a key."""
        raise NotImplementedError

    def writable(self, keys: Iterable[Any]) -> dict[Any, Any]:
        """Return a dict in which the caller can read and write the state of `keys` directly.

        The dict is valid until the operator starts its next batch of records. With the rocksdb
        backend, the dict may map a deleted key to the `DELETED` tombstone.
        """
        raise NotImplementedError

    def get_all(self, keys: Collection[Any]) -> dict[Any, Any]:
        """Map each distinct key to its value, or to None. The caller may mutate the values."""
        entries = self.writable(keys)
        values = map(entries.get, keys)
        return {
            key: None if value is DELETED else value
            for key, value in zip(keys, values, strict=True)
        }

    def read_maps(self, keys: Sequence[Any]) -> Iterable[dict[Any, Any] | None]:
        """Return the map of each key in map state. The caller must not modify the maps.

        A table on disk reads the maps lazily, and returns None for a map that exceeds its cache.
        """
        raise NotImplementedError

    def scan_map(self, key: Any) -> Iterator[tuple[Any, Any]]:
        """Iterate over the current entries of a map of any size, which may change meanwhile."""
        raise NotImplementedError

    def read_map_values(self, keys: Sequence[Any], map_keys: Sequence[Any]) -> list[Any]:
        """Return the immutable value, or None, of each pair of a key and a map key."""
        raise NotImplementedError

    def write_map_values(
        self, keys: Sequence[Any], map_keys: Sequence[Any], values: Sequence[Any]
    ) -> None:
        """Set the value of each pair of a key and a map key. A false value deletes the entry."""
        raise NotImplementedError

    # The following methods access one map that may be too large for a cache.

    def read_entries(self, key: Any, map_keys: Sequence[Any]) -> list[Any]:
        """Return the value, or None, of each map key."""
        raise NotImplementedError

    def write_entries(self, key: Any, entries: Mapping[Any, Any]) -> None:
        """Set the values of map keys. None deletes an entry."""
        raise NotImplementedError

    def add_entries(self, key: Any, map_keys: Iterable[Any]) -> int:
        """Add distinct map keys to a map whose values are all 1, and return how many are new."""
        raise NotImplementedError

    def entry_chunks(self, key: Any, size: int) -> Iterator[dict[Any, Any]]:
        """Iterate over a map in parts. Only the values already returned may change meanwhile."""
        raise NotImplementedError

    def drop_entries(self, key: Any) -> None:
        """Delete a map."""
        self.delete(key)

    @abstractmethod
    def put_all(self, entries: Mapping[Any, Any]) -> None:
        """Set the values of several keys."""

    @abstractmethod
    def delete(self, key: Any) -> None:
        """Delete the entry for `key`."""

    def whole(self) -> dict[Any, Any] | None:
        """Return all entries as one writable dict, or None if direct access is unavailable.

        Only an in-memory table allows direct access, and only while no snapshot is being written.
        """
        return None

    @abstractmethod
    def items(self) -> Iterator[tuple[Any, Any]]:
        """Iterate over all (key, value) pairs."""

    def keys(self) -> list[Any]:
        """Return all keys that have a value."""
        return [key for key, _ in self.items()]

    @abstractmethod
    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """Iterate over all keys that have a value, in chunks of at most `size`."""

    @abstractmethod
    def convert_values(self, convert: Callable[[Any], Any]) -> None:
        """Replace each value, list element or map value with the result of `convert`."""

    @abstractmethod
    def unshare(self) -> None:
        """Stop referring to the mutable objects that were stored without a copy."""

    def is_plain(self) -> bool:
        """Return whether all values are known to be plain. A table on disk must be empty."""
        return next(iter(self.key_chunks(1)), None) is None

    def exceeds_on_disk(self, key: Any, bytes_max: int) -> bool:
        """Return whether a key's list or map has more than `bytes_max` outside of memory."""
        return False

    def abort_snapshot(self) -> None:  # noqa: B027
        """Discard the unwritten part of the snapshot in progress."""


class MemoryTable(StateTable):
    """An in-memory state table.

    Attributes:
        entries: All entries of the table.
        cutting: The snapshot in progress, or None. An operator may access `entries` directly only
            while this is None, and must check again for every batch.
    """

    __slots__ = ("cutting", "entries")

    def __init__(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> None:
        super().__init__(name, kind, by_namespace, with_ttl)
        self.entries: dict[Any, Any] = {}
        self.cutting: _TableSnapshot | None = None

    def expire(self, ttl: TimeToLive | None) -> None:
        if ttl is not None and self.ttl is None:
            ttl.clean_up(self)
        self.ttl = ttl

    def get(self, key: Any) -> Any:
        value = self.entries.get(key)
        cutting = self.cutting
        if cutting is not None and key in cutting.unwritten and not is_immutable(value):
            cutting.write_first((key,))
        return value

    def put(self, key: Any, value: Any) -> None:
        self.entries[key] = value

    def put_all(self, entries: Mapping[Any, Any]) -> None:
        self.entries.update(entries)

    def delete(self, key: Any) -> None:
        self.entries.pop(key, None)

    def writable(self, keys: Iterable[Any]) -> dict[Any, Any]:
        if self.cutting is not None:
            self.cutting.write_first(keys)
        return self.entries

    def read_maps(self, keys: Sequence[Any]) -> list[dict[Any, Any]]:
        return list(map(self.entries.get, keys, repeat({})))

    def scan_map(self, key: Any) -> Iterator[tuple[Any, Any]]:
        entries = self.entries.get(key, {})
        return zip(list(entries), list(entries.values()), strict=True)

    def read_map_values(self, keys: Sequence[Any], map_keys: Sequence[Any]) -> list[Any]:
        return list(map(dict.get, self.read_maps(keys), map_keys))

    def write_map_values(
        self, keys: Sequence[Any], map_keys: Sequence[Any], values: Sequence[Any]
    ) -> None:
        maps = self.writable(keys)
        for key, map_key, value in zip(keys, map_keys, values, strict=True):
            entries = maps.get(key)
            if entries is None:
                if value:
                    maps[key] = {map_key: value}
            elif value:
                entries[map_key] = value
            else:
                entries.pop(map_key, None)
                if not entries:
                    del maps[key]

    def read_entries(self, key: Any, map_keys: Sequence[Any]) -> list[Any]:
        return list(map(self.entries.get(key, {}).get, map_keys))

    def write_entries(self, key: Any, entries: Mapping[Any, Any]) -> None:
        stored = self.writable((key,)).setdefault(key, {})
        stored.update(entries)
        for map_key in [map_key for map_key, value in entries.items() if value is None]:
            del stored[map_key]
        if not stored:
            self.delete(key)

    def add_entries(self, key: Any, map_keys: Iterable[Any]) -> int:
        stored = self.writable((key,)).setdefault(key, {})
        size = len(stored)
        stored.update(zip(map_keys, repeat(1)))
        return len(stored) - size

    def entry_chunks(self, key: Any, size: int) -> Iterator[dict[Any, Any]]:
        return map_chunks(iter(self.entries.get(key, {}).items()), size)

    def whole(self) -> dict[Any, Any] | None:
        """Return all entries, or None while a snapshot is being written."""
        return self.entries if self.cutting is None else None

    def unshare(self) -> None:
        self.entries.update({key: defensive_copy(value) for key, value in self.entries.items()})

    def is_plain(self) -> bool:
        return all_plain(self.entries.values())

    def keep_only(self, key: Any) -> None:
        """Delete the entries of all keys except `key`."""
        entries = self.entries
        if self.by_namespace:
            # Compare tuples so that a NaN key matches. Tuples that hold the same NaN object are
            # equal, although NaN is not equal to itself.
            key_prefix = (key,)
            self.entries = {
                entry_key: value
                for entry_key, value in entries.items()
                if entry_key[:1] == key_prefix
            }
        else:
            self.entries = {key: entries[key]} if key in entries else {}

    def keys(self) -> list[Any]:
        return list(self.entries)

    def items(self) -> Iterator[tuple[Any, Any]]:
        for keys in self.key_chunks(PIECE_ENTRIES):
            entries = self.writable(keys)
            for key in keys:
                if key in entries:
                    yield key, entries[key]

    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        return iter_chunks(self.keys(), size)

    def convert_values(self, convert: Callable[[Any], Any]) -> None:
        for key, entry in self.items():
            self.put(key, converted(self.kind, entry, convert))

    def snapshot(self, now_ms: int) -> Iterator[Part]:
        """Take a snapshot of the entries that have not expired at `now_ms`.

        The returned iterator pickles the entries lazily and must be consumed on the thread that
        uses the table. Starting another snapshot may invalidate the iterator.
        """
        self.abort_snapshot()
        self.cutting = _TableSnapshot(self, now_ms)
        return self.cutting.parts()

    def abort_snapshot(self) -> None:
        if self.cutting is not None:
            self.cutting.dropped = True
            self.cutting = None

    def part(self, entries: Iterable[tuple[Any, Any]], now_ms: int) -> Part:
        """Serialize entries into a snapshot part, omitting expired values."""
        if self.ttl is not None:
            unexpired, kind = self.ttl.unexpired, self.kind
            filtered = ((key, unexpired(kind, value, now_ms)) for key, value in entries)
            entries = [(key, value) for key, value in filtered if value is not None]
        pairs = list(entries)
        keys, values = [key for key, _ in pairs], [value for _, value in pairs]
        description = f"state {self.name!r}"
        try:
            return len(pairs), pickling.dumps((keys, values), description)
        except SerializationError:
            # Pickle the entries one at a time to report the key whose value fails.
            for key, value in pairs:
                pickling.dumps(value, f"{description} of key {short(key)}")
            raise


class _TableSnapshot:
    """A point-in-time copy of a table's entries that is being written to a snapshot."""

    def __init__(self, table: MemoryTable, now_ms: int) -> None:
        self._table = table
        self._now_ms = now_ms
        self.unwritten = table.entries.copy()
        self._first: list[Part] = []
        #: The unwritten parts of large maps that have been copied.
        self._large: list[Iterator[Part]] = []
        self._error: SerializationError | None = None
        self.dropped = False

    def write_first(self, keys: Iterable[Any]) -> None:
        """Serialize the snapshot's entries for `keys` now, before the caller can mutate them.

        Nothing is serialized if all of these values are immutable.
        """
        unwritten = self.unwritten
        entries = {key: unwritten[key] for key in keys if key in unwritten}
        if entries and not all_immutable(entries.values()):
            try:
                self._first.append(self._part(entries.items()))
            except SerializationError as error:
                # Fail the snapshot, not the user function that is reading the state.
                self._error = error
            for key in entries:
                del unwritten[key]

    def _part(self, entries: Collection[tuple[Any, Any]]) -> Part:
        """Serialize entries, except for large maps, which are only copied."""
        if self._table.splits_maps and sum([len(entry[1]) for entry in entries]) > _SPLIT_ENTRIES:
            self._large.append(self._split([(key, value.copy()) for key, value in entries]))
            entries = ()
        return self._table.part(entries, self._now_ms)

    def _split(self, maps: list[tuple[Any, dict[Any, Any]]]) -> Iterator[Part]:
        entries, size = [], 0
        for key, value in maps:
            is_small = len(value) <= _SPLIT_ENTRIES
            for chunk in [value] if is_small else map_chunks(iter(value.items()), _SPLIT_ENTRIES):
                entries.append((key, chunk))
                size += len(chunk)
                if size >= _SPLIT_ENTRIES:  # also ensures that no key occurs twice in a part
                    yield self._table.part(entries, self._now_ms)
                    entries, size = [], 0
        yield self._table.part(entries, self._now_ms)

    def parts(self) -> Iterator[Part]:
        """Yield the snapshot's entries in serialized batches until all have been written."""
        take, size = self.unwritten.popitem, _FIRST_PIECE_ENTRIES
        while not self.dropped and (self.unwritten or self._first or self._large or self._error):
            if self._error is not None:
                raise self._error
            if self._first:
                parts, self._first = self._first, []
                yield sum(entries for entries, _ in parts), b"".join(data for _, data in parts)
            elif self._large:
                if part := next(self._large[-1], None):
                    yield part
                else:
                    self._large.pop()
            else:
                part = self._part([take() for _ in repeat(None, min(len(self.unwritten), size))])
                fitting = size * _PIECE_BYTES // len(part[1])
                size = max(1, min(fitting, 8 * size, PIECE_ENTRIES))
                yield part
        assert not self.dropped, "the snapshot was aborted"
        self._table.cutting = None
