"""Timer queues of the RocksDB backend, which spill to disk if there are many timers.

A queue with too many timers in memory spills those that fire last. The RocksDB key of a spilled
timer consists of the queue's number, the key group, the timestamp, the key and the namespace. Like
all other state, the timers of a key group are therefore contiguous. Within a key group, they are
stored in firing order.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import Any, Final

from flowyarn_engine.keys.groups import encode_key, key_group_of_encoded
from flowyarn_engine.keys.validation import normalize_key
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.rows import encode_namespace, table_prefix
from flowyarn_engine.state.rocks.store import RocksStore, Row, after_prefix, runs_of
from flowyarn_engine.state.table import Part
from flowyarn_engine.state.timers import Timer, TimerQueue

#: The limits for the timers in memory, by number (about 8 MB) and by the size of their encoded
#: keys. At either limit, half of the timers are spilled to disk, which takes about 50 ms.
IN_MEMORY_TIMERS_MAX: Final = 32_768
_IN_MEMORY_BYTES_MAX: Final = 4 << 20

#: The limits for the timers that are read from disk at a time, by number and by pickled size.
FETCHED_MAX: Final = 8_192
_FETCHED_BYTES_MAX: Final = 1 << 20

#: Measuring every key would slow down `add`, so one key represents a sample of timers with these
#: limits. The number is prime, so that keys of alternating sizes are all measured.
_SAMPLE_TIMERS_MAX: Final = 127
_SAMPLE_BYTES_MAX: Final = 128 << 10

_BIAS: Final = 1 << 63
_pack_row = struct.Struct(">HHQI").pack
#: The prefix that the rows of one key group share, and the timestamp that follows it.
_GROUP: Final = slice(0, 4)
_TIME: Final = slice(4, 12)
#: The timestamp in the rows of flowyarn 0.2, which have no key group.
_UNGROUPED_TIME: Final = slice(2, 10)


class RocksTimerQueue(TimerQueue):
    """A queue of either event-time or processing-time timers that can spill to RocksDB.

    `snapshot` returns only the timers in memory. The database's files contain the others.

    Args:
        store: The database that stores spilled timers.
        number: The number that prefixes the queue's RocksDB keys. It differs from the prefixes of
            all keyed states in the database.
        max_parallelism: The number of key groups.
    """

    def __init__(self, store: RocksStore, number: int, max_parallelism: int) -> None:
        super().__init__()
        self._store = store
        self.number = number
        self._max_parallelism = max_parallelism
        #: The number of timers in the current sample, and how many of them are yet to be added.
        self._sample_size = self._room = 1
        #: The timers that were added since the last spill, and the estimated size of their keys.
        self._new_timers = self._new_bytes = 0
        #: For the prefix of each key group with spilled timers, a lower bound for their row keys.
        self._first_rows: dict[bytes, bytes] = {}
        #: The earliest timestamp in `_first_rows`, or None if no timers are spilled.
        self._first_ms: int | None = None

    def adopt_stored(self) -> None:
        """Take over the spilled timers that were restored into the database."""
        prefix, start = table_prefix(self.number), b""
        while row := next(self._store.rows(prefix, start), (b"",))[0]:
            self._first_rows[row[_GROUP]] = row
            start = after_prefix(row[_GROUP])
        self._update_first_ms()

    def _update_first_ms(self) -> None:
        self._first_ms = min(map(_time_of, self._first_rows.values()), default=None)

    def _row(self, timestamp_ms: int, key: Any, namespace: Any) -> bytes:
        encoded = encode_key(key)
        group = key_group_of_encoded(encoded, self._max_parallelism)
        start = _pack_row(self.number, group, timestamp_ms + _BIAS, len(encoded)) + encoded
        return start if namespace is None else start + encode_namespace(namespace)

    def _stored(self, timestamp_ms: int, key: Any, namespace: Any) -> bytes:
        """Return a timer's row key if the timer is on disk, or empty bytes otherwise."""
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
            self._end_sample(len(encode_key(key)))

    def _end_sample(self, key_bytes: int) -> None:
        """Account for the timers of the current sample, and spill if they reach half a limit."""
        self._new_timers += self._sample_size
        self._new_bytes += self._sample_size * key_bytes
        if self._new_timers >= IN_MEMORY_TIMERS_MAX // 2 or (
            self._new_bytes >= _IN_MEMORY_BYTES_MAX // 2
        ):
            self._spill(self._new_timers)
            self._new_timers = self._new_bytes = 0
        self._sample_size = self._room = min(
            _SAMPLE_TIMERS_MAX,
            _SAMPLE_BYTES_MAX // key_bytes + 1,
            IN_MEMORY_TIMERS_MAX // 2 - self._new_timers,
        )

    def delete(self, timestamp_ms: int, key: Any, namespace: Any = None) -> None:
        """Delete a timer if it exists."""
        row = self._stored(timestamp_ms, key, namespace)
        if not row:
            super().delete(timestamp_ms, key, namespace)
            return
        batch = self._store.new_batch()
        batch.delete(row)
        self._store.write(batch)

    def discard_all(self) -> None:
        super().discard_all()
        self._store.delete_prefix(table_prefix(self.number))
        self._first_rows, self._first_ms = {}, None

    def __bool__(self) -> bool:
        """Return whether any timer may exist in memory or on disk.

        The result can still be true after the last timer on disk was deleted.
        """
        return super().__bool__() or self._first_ms is not None

    def next_ms(self) -> int | None:
        """Return the timestamp of the next timer, or None if there are no timers.

        If the earliest timer on disk was deleted, the result may be earlier than the actual next
        timer.
        """
        in_memory_ms, stored_ms = super().next_ms(), self._first_ms
        if stored_ms is None:
            return in_memory_ms
        return stored_ms if in_memory_ms is None else min(in_memory_ms, stored_ms)

    def due(self, time_ms: int) -> Iterator[Timer]:
        """Remove and yield the timers due at `time_ms` as (timestamp, key, namespace)."""
        while True:
            limit_ms = time_ms if self._first_ms is None else min(time_ms, self._first_ms)
            for timer in super().due(limit_ms):
                yield timer
                if self._stored_until(limit_ms - 1):
                    # A timer callback registered new timers, which spilled due timers to disk.
                    # Fetch those first to keep the firing order.
                    break
            else:
                if not self._stored_until(time_ms):
                    return
                # Fetching comes last, because a caller may take only a few timers per call.
                self._fetch()

    def _stored_until(self, time_ms: int) -> bool:
        return self._first_ms is not None and self._first_ms <= time_ms

    def _spill(self, left_max: int) -> None:
        batch, first_rows = self._store.new_batch(), self._first_rows
        for timer in self.take_later(left_max):
            row = self._row(*timer)
            batch.put(row, pickling.dumps(timer[1:], "a timer key"))
            if row < first_rows.setdefault(row[_GROUP], row):
                first_rows[row[_GROUP]] = row
        self._store.write(batch)
        self._update_first_ms()

    def _fetch(self) -> None:
        """Move the earliest timers from disk to memory, until they reach a limit.

        This is a k-way merge of the key groups, in chunks. Only the key group with the earliest
        timer is read. At most one chunk per key group is therefore fetched ahead of its turn.
        """
        first_rows, batch = self._first_rows, self._store.new_batch()
        chunk_size = -(-FETCHED_MAX // len(first_rows))
        chunk_bytes, fetched_bytes = _FETCHED_BYTES_MAX // len(first_rows), 0
        heap = [(row[_TIME], group) for group, row in first_rows.items()]
        heapify(heap)
        while heap and len(batch) < FETCHED_MAX and fetched_bytes < _FETCHED_BYTES_MAX:
            _, group = heappop(heap)
            rows = self._store.rows(group, first_rows.pop(group))
            end_bytes = fetched_bytes + chunk_bytes
            for row, data in islice(rows, chunk_size):
                key, namespace = pickling.loads(data)
                super().add(_time_of(row), normalize_key(key), namespace)
                batch.delete(row)
                fetched_bytes += len(data)
                if fetched_bytes >= end_bytes:
                    break
            if following := next(rows, (b"",))[0]:
                first_rows[group] = following
                heappush(heap, (following[_TIME], group))
        self._store.write(batch)
        self._update_first_ms()

    def of_key(self, key: Any) -> list[tuple[int, Any]]:
        """Return a key's timers as (timestamp, namespace) pairs.

        The result may be incomplete, because only the earliest `FETCHED_MAX` of the key group's
        timers on disk are searched.
        """
        group = self._row(0, key, None)[_GROUP]
        rows = islice(self._store.rows(group, self._first_rows.get(group, b"")), FETCHED_MAX)
        stored = ((_time_of(row), *pickling.loads(data)) for row, data in rows)
        return super().of_key(key) + [
            (time, namespace) for time, timer_key, namespace in stored if timer_key == key
        ]


def timers_in(rows: Iterator[Row], *, has_key_groups: bool = True) -> Iterator[Part]:
    """Convert the rows of spilled timers to pickled batches for a snapshot."""
    position = _TIME if has_key_groups else _UNGROUPED_TIME
    for run in runs_of(rows):
        timers = [(_time_of(row, position), *pickling.loads(data)) for row, data in run]
        yield len(timers), pickling.dumps(timers, "timer keys")


def _time_of(row: bytes, position: slice = _TIME) -> int:
    return int.from_bytes(row[position], "big") - _BIAS
