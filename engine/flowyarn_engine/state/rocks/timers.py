"""Timers of the rocksdb backend: the next ones in memory, and where there are many, others on disk.

A timer's row has its time first, so rows stand in the order in which they are due. Timers of equal
time that were on disk fire in the order of their keys' encodings.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Any, Final

from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.keys.validation import usable
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.rows import encode_namespace
from flowyarn_engine.state.rocks.store import RocksStore, StoreView
from flowyarn_engine.state.table import PIECE_ENTRIES, Part
from flowyarn_engine.state.timers import Timer, TimerQueue

#: With more timers in memory than this (about 8 MB) half of them go to disk, which takes some 50
#: ms.
HELD_MAX: Final = 32_768

#: Timers are read from disk in portions of this many.
FETCHED_MAX: Final = 8_192

_BIAS: Final = 1 << 63
_pack_row = struct.Struct(">HQI").pack
_TIME: Final = slice(2, 10)


class RocksTimerQueue(TimerQueue):
    """The timers of one time domain.

    Args:
        store: where rows stand.
        number: the first part of their keys, which no table has.
    """

    def __init__(self, store: RocksStore, number: int) -> None:
        super().__init__()
        self._store = store
        self.number = number
        #: How many timers can be added before the ones in memory are counted again.
        self._room = HELD_MAX
        #: The first row of stored timers may be this one, and none is before it; "" if none are
        #: stored.
        self._first = b""

    def take_stored(self, own: Callable[[Any], bool] | None) -> None:
        """The store has timers already: go on with them.

        Args:
            own: says whether a key is this subtask's, where not all are; others' timers go.
        """
        if own is not None:
            batch = self._store.new_batch()
            for row, data in self._store.rows(self._prefix()):
                if not own(pickling.loads(data)[0]):
                    batch.delete(row)
            self._store.write(batch)
        self._first = next(self._store.rows(self._prefix()), (b"",))[0]

    def _prefix(self) -> bytes:
        return self.number.to_bytes(2, "big")

    def _row(self, timestamp_ms: int, key: Any, namespace: Any) -> bytes:
        encoded = encode_key(key)
        start = _pack_row(self.number, timestamp_ms + _BIAS, len(encoded)) + encoded
        return start if namespace is None else start + encode_namespace(namespace)

    def _stored(self, timestamp_ms: int, key: Any, namespace: Any) -> bytes:
        """The row of a timer that is on disk, or ""."""
        if not self._stored_until(timestamp_ms):
            return b""
        row = self._row(timestamp_ms, key, namespace)
        return b"" if self._store.get(row) is None else row

    def add(self, timestamp_ms: int, key: Any, namespace: Any = None) -> None:
        """Register a timer, unless it is registered already."""
        if self._stored(timestamp_ms, key, namespace):
            return
        super().add(timestamp_ms, key, namespace)
        self._room -= 1
        if self._room <= 0:
            self._store_later_ones()

    def delete(self, timestamp_ms: int, key: Any, namespace: Any = None) -> None:
        """Take a timer back; nothing happens when there is none."""
        row = self._stored(timestamp_ms, key, namespace)
        if not row:
            super().delete(timestamp_ms, key, namespace)
            return
        batch = self._store.new_batch()
        batch.delete(row)
        self._store.write(batch)

    def __bool__(self) -> bool:
        """Whether there is any, in memory or on disk."""
        return super().__bool__() or self._first != b""

    def next_ms(self) -> int | None:
        """When the next timer is due, or None. (Too early, if the first on disk was deleted.)"""
        held = super().next_ms()
        if not self._first:
            return held
        stored = _time_of(self._first)
        return stored if held is None else min(held, stored)

    def due(self, time_ms: int) -> Iterator[Timer]:
        """Take the timers that are due at `time_ms`, one by one: (timestamp, key, namespace)."""
        while True:
            if self._stored_until(time_ms):
                self._fetch()
            limit_ms = min(time_ms, _time_of(self._first)) if self._first else time_ms
            for timer in super().due(limit_ms):
                yield timer
                if self._stored_until(limit_ms - 1):
                    # Functions that fired registered so many timers that some of them went to disk.
                    break
            if not self._stored_until(time_ms):
                return

    def _stored_until(self, time_ms: int) -> bool:
        return self._first != b"" and _time_of(self._first) <= time_ms

    def _store_later_ones(self) -> None:
        self._room = HELD_MAX // 2
        batch = self._store.new_batch()
        rows = [self._first] if self._first else []
        for timer in self.take_later(HELD_MAX // 2):
            row = self._row(*timer)
            batch.put(row, pickling.dumps(timer[1:], "the key of a timer"))
            rows.append(row)
        self._store.write(batch)
        self._first = min(rows, default=b"")

    def _fetch(self) -> None:
        rows = self._store.rows(self._prefix(), self._first)
        batch = self._store.new_batch()
        for row, data in islice(rows, FETCHED_MAX):
            key, namespace = pickling.loads(data)
            super().add(_time_of(row), usable(key), namespace)
            batch.delete(row)
        self._first = next(rows, (b"",))[0]
        self._store.write(batch)

    def of_key(self, key: Any) -> list[tuple[int, Any]]:
        """As in memory; of those on disk only the next ones are looked at."""
        rows = islice(self._store.rows(self._prefix(), self._first), FETCHED_MAX)
        stored = [(_time_of(row), *pickling.loads(data)) for row, data in rows if self._first]
        return super().of_key(key) + [(time, space) for time, of, space in stored if of == key]

    def snapshot_cached(self) -> Iterator[Part]:
        """Take the timers in memory as they are now."""
        return super().snapshot()

    def snapshot(self) -> Iterator[Part]:
        """Take the timers as they are now."""
        held = self.snapshot_cached()
        return chain(held, timers_in(self._store.view(), self.number)) if self._first else held


def timers_in(view: StoreView, number: int) -> Iterator[Part]:
    """The timers of a queue that are on disk."""
    rows = view.rows(number.to_bytes(2, "big"))
    while found := list(islice(rows, PIECE_ENTRIES)):
        timers = [(_time_of(row), *pickling.loads(data)) for row, data in found]
        yield len(timers), pickling.dumps(timers, "the keys of timers")


def _time_of(row: bytes) -> int:
    return int.from_bytes(row[_TIME], "big") - _BIAS
