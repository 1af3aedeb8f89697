"""Keyed state that is read and written for many keys at once, for vectorized query functions.

The classes implement the protocols in `flowyarn.table.runtime.stateful.function`. They use the
backend's ordinary state tables, so snapshots, rescaling and TTL cleanup need no special handling.
"""

from __future__ import annotations

import heapq
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from itertools import chain, compress, groupby, repeat
from math import inf
from operator import is_, itemgetter
from typing import Any, Final

from flowyarn.common.time import Time
from flowyarn.datastream.state_ttl import StateTtlConfig
from flowyarn.errors import StateError
from flowyarn.system.clock import Clock
from flowyarn.table.runtime.stateful.collections import Address, addresses_in
from flowyarn.table.runtime.stateful.function import MapChunk
from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.state.backends import KeyedStateBackend, Namespace
from flowyarn_engine.state.table import StateTable
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS, TimerQueue
from flowyarn_engine.state.ttl import TimeToLive
from flowyarn_engine.state.types import SHAPE_SEPARATOR

_FIRST: Final = itemgetter(0)
#: The number of keys with collections that each write or cleanup step checks for expiry.
_CHECKED_MIN: Final = 16

#: The limits of a `MapChunk`. A single larger row is a chunk of its own.
_CHUNK_ROWS_MAX: Final = 131_072
_CHUNK_BYTES_MAX: Final = 16 * 2**20


class Values:
    """Value state. None stands for a missing or expired value."""

    def __init__(self, table: StateTable) -> None:
        self._table = table

    def get(self, keys: Sequence[Any]) -> list[Any]:
        """Return the values of distinct keys."""
        table, ttl = self._table, self._table.ttl
        if ttl is None and (entries := table.whole()) is not None:
            return list(map(entries.get, keys))
        values = table.get_all(keys)
        return list((values if ttl is None else ttl.alive(values)).values())

    def put(self, keys: Sequence[Any], values: Sequence[Any]) -> None:
        """Store or delete the values of distinct keys."""
        table, deleted = self._table, compress(keys, map(is_, values, repeat(None)))
        if table.ttl is None and (entries := table.whole()) is not None:
            entries.update(zip(keys, values, strict=True))
            for key in deleted:
                del entries[key]
            return
        entries = dict(zip(keys, values, strict=True))
        for key in deleted:
            table.delete(key)
            del entries[key]
        table.put_all(entries if table.ttl is None else table.ttl.stamped(entries))

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Iterate over all keys and values."""
        return self._table.items()


class Maps:
    """Map state with integer values. 0 stands for a missing or expired entry."""

    def __init__(self, table: StateTable) -> None:
        self._table = table
        #: The keys whose maps exceeded a chunk when they were last read.
        self._large: set[Any] = set()

    def runs(self, keys: Sequence[Any]) -> Iterator[tuple[MapChunk, list[int]]]:
        """Yield the maps of the keys, with the positions of those that need `parts` instead."""
        maps: Iterable[Any] = self._table.read_maps(keys)
        if isinstance(maps, list) and sum(map(len, maps)) <= _CHUNK_ROWS_MAX:
            chunk = self._chunk(keys, maps)
            if self.fits_chunk(chunk.rows):
                yield chunk, []
                return
        run: dict[Any, dict[bytes, Any]] = {}
        skipped: list[int] = []
        rows = size = 0
        for key, entries in zip(keys, maps, strict=True):
            if entries is None and key not in self._large:
                entries, is_last = next(self._split(key))
                entries = entries if is_last else None
            added = sum(map(len, entries)) if entries else 0
            if entries is None or not _fits(len(entries), added):
                self._large.add(key)
                skipped.append(len(run))
                entries, added = {}, 0
            elif not _fits(rows + len(entries), size + added):
                yield self._chunk(run, list(run.values())), skipped
                run, skipped, rows, size = {}, [], 0, 0
            run[key], rows, size = entries, rows + len(entries), size + added
        yield self._chunk(run, list(run.values())), skipped

    def parts(self, key: Any) -> Iterator[MapChunk]:
        """Yield one map in chunks."""
        for number, (entries, is_last) in enumerate(self._split(key)):
            if is_last and not number:
                self._large.discard(key)
            yield self._chunk([key], [entries])

    def keys(self) -> list[Any]:
        """Return the keys that have a map, whose entries may have expired."""
        return self._table.keys()

    def fits_chunk(self, rows: Sequence[bytes]) -> bool:
        """Return whether rows are within the limits of a chunk."""
        return _fits(len(rows), sum(map(len, rows)))

    def now_ms(self) -> int:
        """Return the time by which entries expire."""
        assert self._table.ttl is not None, "the state must have a TTL"
        return self._table.ttl.now_ms()

    def _split(self, key: Any) -> Iterator[tuple[dict[bytes, Any], bool]]:
        """Yield the parts of a map, and whether each is the last."""
        entries: dict[bytes, Any] = {}
        size = 0
        for row, value in self._table.scan_map(key):
            size += len(row)
            if len(entries) == _CHUNK_ROWS_MAX or (size > _CHUNK_BYTES_MAX and entries):
                yield entries, False
                entries, size = {}, len(row)
            entries[row] = value
        yield entries, True

    def _chunk(self, keys: Iterable[Any], maps: list[dict[bytes, Any]]) -> MapChunk:
        filled, ttl = list(filter(None, maps)), self._table.ttl
        rows, sizes = list(chain.from_iterable(filled)), list(map(len, maps))
        values = list(chain.from_iterable(map(dict.values, filled)))
        if ttl is None or not values:
            return MapChunk(rows, values, sizes, inf)
        first_ms, oldest_ms = min(map(itemgetter(1), values)), ttl.now_ms() - ttl.ttl_ms
        if first_ms > oldest_ms:
            return MapChunk(rows, list(map(_FIRST, values)), sizes, first_ms + ttl.ttl_ms)
        is_expired = [time_ms <= oldest_ms for _, time_ms in values]
        alive = [{row: pair for row, pair in part.items() if pair[1] > oldest_ms} for part in maps]
        # Only writes trigger the regular cleanup, so expired entries might be scanned indefinitely.
        owners = list(compress(chain.from_iterable(map(repeat, keys, sizes)), is_expired))
        self._table.write_map_values(owners, list(compress(rows, is_expired)), [0] * len(owners))
        values = list(chain.from_iterable(map(dict.values, alive)))
        return MapChunk(
            list(chain.from_iterable(alive)),
            list(map(_FIRST, values)),
            list(map(len, alive)),
            min(map(itemgetter(1), values), default=inf) + ttl.ttl_ms,
        )

    def get(self, keys: Sequence[Any], rows: Sequence[Any]) -> list[int]:
        """Return the value of each map key in the map of the key at the same index."""
        values, ttl = self._table.read_map_values(keys, rows), self._table.ttl
        if ttl is None:
            return [value or 0 for value in values]
        oldest_ms = ttl.now_ms() - ttl.ttl_ms
        return [entry[0] if entry and entry[1] > oldest_ms else 0 for entry in values]

    def put(self, keys: Sequence[Any], rows: Sequence[Any], values: Sequence[Any]) -> None:
        """Store or delete the value of each map key in the map of the key at the same index."""
        ttl = self._table.ttl
        if ttl is None:
            self._table.write_map_values(keys, rows, values)
            return
        now_ms = ttl.now_ms()
        self._table.write_map_values(keys, rows, [value and (value, now_ms) for value in values])
        for key in keys:
            ttl.wrote(key, now_ms)


def _fits(rows: int, size: int) -> bool:
    return rows <= _CHUNK_ROWS_MAX and (size <= _CHUNK_BYTES_MAX or rows == 1)


class Entries:
    """Numbered maps per key, which hold the entries of large collections.

    Args:
        maps: The map state, by key and number.
        numbers: The numbers of each key's maps. Few keys have any, so they are also kept in memory.
    """

    def __init__(self, maps: StateTable, numbers: Values, in_memory: bool) -> None:
        self._maps = maps
        self._numbers = numbers
        self.in_memory = in_memory
        self.owners: dict[Any, tuple[int, ...]] = dict(numbers.items())
        self._temporary: list[Address] | None = None

    @property
    def is_shared(self) -> bool:
        """Whether a snapshot may share the stored values."""
        return self.in_memory and self._maps.whole() is None

    def create(self, key: Any) -> Address:
        """Add an empty map to a key."""
        key = normalize_key(key)
        numbers = self.owners.get(key, ())
        number = max(numbers, default=0) + 1
        self.owners[key] = (*numbers, number)
        self._numbers.put([key], [self.owners[key]])
        if self._temporary is not None:
            self._temporary.append((key, number))
        return key, number

    @contextmanager
    def temporary(self) -> Iterator[None]:
        """Delete the maps that are created within this context."""
        created: list[Address] = []
        self._temporary = created
        yield
        self._temporary = None
        for address in created:
            self.drop(address)

    def _normalized(self, address: Address) -> Address:
        """Replace an unpickled NaN, which a dict would not find."""
        return address if address[0] in self.owners else (normalize_key(address[0]), address[1])

    def get(self, address: Address, names: Sequence[Any]) -> list[Any]:
        """Return the values of entries."""
        return self._maps.read_entries(self._normalized(address), names)

    def put(self, address: Address, entries: Mapping[Any, Any]) -> None:
        """Store or delete entries."""
        self._maps.write_entries(self._normalized(address), entries)

    def add(self, address: Address, names: Iterable[Any]) -> int:
        """Store 1 under distinct names, and return how many of them are new."""
        return self._maps.add_entries(self._normalized(address), names)

    def chunks(self, address: Address, size: int) -> Iterator[dict[Any, Any]]:
        """Iterate over a map in parts of at most `size` entries."""
        return self._maps.entry_chunks(self._normalized(address), size)

    def drop(self, address: Address) -> None:
        """Delete a map."""
        key, number = address = self._normalized(address)
        self._maps.drop_entries(address)
        if numbers := tuple([other for other in self.owners.pop(key) if other != number]):
            self.owners[key] = numbers
        self._numbers.put([key], [numbers or None])


class OwningValues(Values):
    """Value state that deletes the collections to which a key's value no longer refers."""

    def __init__(self, table: StateTable, entries: Entries) -> None:
        super().__init__(table)
        self._entries = entries
        #: The keys with collections that have not yet been checked for expiry in this round.
        self._unchecked: list[Any] = []
        #: The keys that `clean_up` has yet to check in its round, and the start of its next round.
        self._due: list[Any] = []
        self._round_ms = -inf

    def put(self, keys: Sequence[Any], values: Sequence[Any]) -> None:
        super().put(keys, values)
        if not (owners := self._entries.owners):
            return
        owned = dict(compress(zip(keys, values, strict=True), map(owners.__contains__, keys)))
        if self._table.ttl is not None:
            # More keys are checked than can have been added, so the cleanup keeps up.
            self._unchecked = self._unchecked or list(owners)
            checked = self._unchecked[-len(owned) - _CHECKED_MIN :]
            del self._unchecked[-len(checked) :]
            self._drop_expired(checked)
        for key, value in owned.items():
            self._drop_unused(key, value)

    def clean_up(self) -> bool:
        """Check a few keys for expiry, and return whether more are due.

        Each key with collections is checked once per TTL, even if nothing is written.
        """
        if (ttl := self._table.ttl) is None:
            return False
        if not self._due and (now_ms := ttl.now_ms()) >= self._round_ms:
            self._due, self._round_ms = list(self._entries.owners), now_ms + ttl.ttl_ms
        if checked := self._due[-_CHECKED_MIN:]:
            del self._due[-_CHECKED_MIN:]
            self._drop_expired(checked)
        return bool(self._due)

    def _drop_expired(self, keys: list[Any]) -> None:
        for key, value in zip(keys, self.get(keys), strict=True):
            if value is None:
                self._table.delete(key)  # a longer TTL must not revive the handles
                self._drop_unused(key, None)

    def _drop_unused(self, key: Any, value: Any) -> None:
        used = {number for _, number in addresses_in(value)}
        for number in self._entries.owners.get(key, ()):
            if number not in used:
                self._entries.drop((key, number))


class BatchState:
    """The keyed state of an operator whose values are in a versioned format.

    Raises:
        StateError: If the backend has restored state in another format.
    """

    def __init__(self, backend: KeyedStateBackend, clock: Clock, version: int) -> None:
        self._backend = backend
        self._clock = clock
        self._owning_values: OwningValues | None = None
        self._type = self._window_type = json.dumps(f"packed rows, version {version}")
        for table in backend.tables().values():
            if (saved := table.type.partition(SHAPE_SEPARATOR)[0]) != self._type:
                raise StateError(
                    f"state {table.name!r} was saved in a format that this version cannot read",
                    detail=f"saved: {saved or 'unknown'}\nsupported: {self._type}",
                    hint="restore the job with the version of flowyarn that saved the state, or "
                    "start it without state",
                )

    def describe(self, shape_of: Callable[[str], Any]) -> None:
        """Add the shape of each state to its type. All window tables count as "windows"."""

        def described(name: str) -> str:
            shape = None if name in ("entries", "collections") else shape_of(name)
            return self._type + (SHAPE_SEPARATOR + json.dumps(shape) if shape else "")

        self._window_type = described("windows")
        for name, table in self._backend.tables().items():
            table.type = self._window_type if isinstance(name, tuple) else described(name)

    def _table(self, name: str, kind: str, ttl_ms: int, by_namespace: bool = False) -> StateTable:
        table = self._backend.table(name, kind, by_namespace, ttl_ms > 0)
        table.type, table.splits_maps = self._type, kind == "map"
        if ttl_ms:
            config = StateTtlConfig.new_builder(Time.milliseconds(ttl_ms)).build()
            table.expire(TimeToLive(config, self._clock))
        return table

    def values(self, name: str, ttl_ms: int = 0) -> Values:
        """Return the value state called `name`."""
        return Values(self._table(name, "value", ttl_ms))

    @cached_property
    def entries(self) -> Entries:
        """The entries of large collections."""
        maps = self._table("entries", "map", 0, by_namespace=True)
        return Entries(maps, self.values("collections"), self._backend.in_memory)

    def owning_values(self, name: str, ttl_ms: int = 0) -> Values:
        """Return the value state called `name`, which has the handles of all collections."""
        self._owning_values = OwningValues(self._table(name, "value", ttl_ms), self.entries)
        return self._owning_values

    def clean_up(self) -> bool:
        """Delete some collections of expired keys, and return whether more work is ready."""
        return self._owning_values is not None and self._owning_values.clean_up()

    def maps(self, name: str, ttl_ms: int = 0) -> Maps:
        """Return the map state called `name`."""
        return Maps(self._table(name, "map", ttl_ms))

    def timers(self) -> TimerQueue:
        """Return the operator's timers."""
        return self._backend.timer_queue(EVENT_TIMERS)

    def idle_timers(self) -> TimerQueue:
        """Return further timers, in processing time."""
        return self._backend.timer_queue(PROCESSING_TIMERS)

    def now_ms(self) -> int:
        """Return the processing time."""
        return self._clock.now_ms()

    def window_tables(self) -> list[Namespace]:
        """Return the name and the window end of each window table."""
        return [name for name in self._backend.tables() if isinstance(name, tuple)]

    def window(self, table: Namespace) -> Values:
        """Return a window table, creating it if necessary."""
        state_table = self._backend.namespace(*table)
        state_table.type = self._window_type
        return Values(state_table)

    def rename_window(self, table: Namespace, name: str) -> None:
        """Change the name of a window table."""
        self._backend.rename_namespace(*table, name)

    def drop_window(self, table: Namespace) -> None:
        """Delete a window table with all its values."""
        self._backend.drop_namespace(*table)

    def values_by_key(self, tables: Sequence[Namespace]) -> Iterable[Sequence[Any]]:
        """Iterate over the values that each key has in the tables, in the order of `tables`."""
        items = [self._backend.namespace(*table).items() for table in tables]
        if len(items) == 1:
            return ((value,) for _, value in items[0])
        if self._backend.in_memory:
            values: dict[Any, list[Any]] = {}
            for key, value in chain.from_iterable(items):
                values.setdefault(key, []).append(value)
            return values.values()
        merged = heapq.merge(*map(map, repeat(self._with_disk_order), items), key=_FIRST)
        return ([value for _, value in group] for _, group in groupby(merged, _FIRST))

    def _with_disk_order(self, item: tuple[Any, Any]) -> tuple[tuple[int, int, bytes], Any]:
        """Replace the key with the values by which RocksDB orders the keys of a table."""
        encoded = encode_key(item[0])
        return (self._backend.key_group(item[0]), len(encoded), encoded), item[1]
