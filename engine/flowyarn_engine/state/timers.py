"""Timers: for each key (and namespace) and time at most one, fired in the order of their times.

Timers of equal time fire in the order in which they were registered.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from heapq import heapify, heappop, heappush
from itertools import chain, count
from operator import itemgetter
from typing import Any, Final

from flowyarn_engine.state import pickling
from flowyarn_engine.state.table import PIECE_ENTRIES, Part, iter_chunks

#: The names of an operator's timers, beside those of its states.
EVENT_TIMERS: Final = "_timers/event-time"
PROCESSING_TIMERS: Final = "_timers/processing-time"

#: A timer: when it is due (ms), its key, its namespace or None.
Timer = tuple[int, Any, Any]

_TIME: Final = itemgetter(0)

#: A bucket holds the timers of 2**10 ms. If there are too many buckets, each gets 16 times as long.
_BUCKET_BITS: Final = 10
_BUCKETS_MAX: Final = 4_096

#: A bucket with fewer timers than this is a list, which may hold a timer twice; a larger one is a
#: dict without duplicates. (To look for duplicates at each registration would cost more than all
#: the rest.)
_LISTED_MAX: Final = 16_384

#: A time (ms) that is earlier than every timer.
_NEVER_MS: Final = -(2**64)

#: Late timers may include this many deleted ones, beyond as many as there are live ones, before
#: they are cleaned up.
_DELETED_MAX: Final = 64


class TimerQueue:
    """The timers of one time domain.

    Later ones lie in buckets, each about a second long, in the order of registration. A bucket is
    sorted when its time comes; then it is the near one, and what is registered for its time after
    that goes to a heap. So timers are sorted a few at a time, while they are in the
    processor's cache. (A ladder queue with one rung: Tang, Goh and Thng, ACM TOMACS 15(3), 2005.)
    """

    def __init__(self) -> None:
        self._clear()

    def _clear(self) -> None:
        self._later: dict[int, list[Timer] | dict[Timer, None]] = {}
        self._buckets: list[int] = []  # a heap of the numbers of later buckets
        self._bucket_bits = _BUCKET_BITS
        # The timers of the current bucket, sorted in reverse: the next one is last.
        self._near: list[Timer] = []
        self._near_end_ms = _NEVER_MS
        #: A heap of (time, number, timer): timers that were added after their bucket had been
        #: sorted.
        self._added: list[tuple[int, int, Timer]] = []
        self._numbers = count(1)
        #: The timers of the current bucket that are still to fire, each with its number in the heap
        #: of added ones, or 0. None while no timer was added or deleted: then all of them fire.
        self._alive: dict[Timer, int] | None = None

    def add(self, timestamp_ms: int, key: Any, namespace: Any = None) -> None:
        """Register a timer, unless it is registered already."""
        timer = (timestamp_ms, key, namespace)
        if timestamp_ms < self._near_end_ms:
            alive = self._near_alive()
            if timer not in alive:
                alive[timer] = number = next(self._numbers)
                heappush(self._added, (timestamp_ms, number, timer))
            return
        number = timestamp_ms >> self._bucket_bits
        bucket = self._later.get(number)
        if bucket is None:
            self._later[number] = [timer]
            heappush(self._buckets, number)
            if len(self._buckets) > _BUCKETS_MAX:
                self._widen_buckets()
        elif isinstance(bucket, list):
            bucket.append(timer)
            if len(bucket) == _LISTED_MAX:
                self._later[number] = dict.fromkeys(bucket)
        else:
            bucket[timer] = None

    def _widen_buckets(self) -> None:
        self._bucket_bits += 4
        later: dict[int, list[Timer] | dict[Timer, None]] = {}
        for number, bucket in self._later.items():
            wide = later.setdefault(number >> 4, {})
            assert isinstance(wide, dict)
            wide.update(dict.fromkeys(bucket))
        self._later = later
        self._buckets = sorted(later)

    def delete(self, timestamp_ms: int, key: Any, namespace: Any = None) -> None:
        """Take a timer back; nothing happens when there is none."""
        timer = (timestamp_ms, key, namespace)
        if timestamp_ms < self._near_end_ms:
            alive = self._near_alive()
            alive.pop(timer, None)
            if len(self._added) > 2 * len(alive) + _DELETED_MAX:
                self._added = [one for one in self._added if alive.get(one[2]) == one[1]]
                heapify(self._added)
            return
        number = timestamp_ms >> self._bucket_bits
        bucket = self._later.get(number)
        if isinstance(bucket, list):
            self._later[number] = bucket = dict.fromkeys(bucket)
        if bucket is not None:
            bucket.pop(timer, None)

    def _near_alive(self) -> dict[Timer, int]:
        if self._alive is None:
            self._alive = dict.fromkeys(reversed(self._near), 0)
        return self._alive

    def __bool__(self) -> bool:
        """Whether there is any; there may be none after all where some were deleted."""
        return bool(self._near or self._added or self._buckets)

    def next_ms(self) -> int | None:
        """No timer is due before this; None where there is none. (Often it is too early.)"""
        near = [one[0] for one in (*self._near[-1:], *self._added[:1])]
        if near:
            return min(near)
        return self._buckets[0] << self._bucket_bits if self._buckets else None

    def due(self, time_ms: int) -> Iterator[Timer]:
        """Take the timers that are due at `time_ms`, one by one: (timestamp, key, namespace).

        Timers may be registered and deleted meanwhile; what becomes due so comes in its turn.
        """
        while True:
            near, added = self._near, self._added
            if added and not (near and near[-1][0] <= added[0][0]):
                if added[0][0] > time_ms:
                    return
                _, number, timer = heappop(added)
            elif near:
                if self._alive is None and near[0][0] <= time_ms:
                    # The quick way, while no timer is added or deleted: all of them are due.
                    while near and self._alive is None:
                        yield near.pop()
                    continue
                if near[-1][0] > time_ms:
                    return
                number, timer = 0, near.pop()
            elif self._buckets and self._buckets[0] << self._bucket_bits <= time_ms:
                self._sort_next_bucket()
                continue
            else:
                return
            if self._alive is not None:
                if self._alive.get(timer) != number:
                    continue  # the timer was deleted
                del self._alive[timer]
            yield timer

    def _sort_next_bucket(self) -> None:
        number = heappop(self._buckets)
        bucket = self._later.pop(number)
        self._near = sorted(dict.fromkeys(bucket), key=_TIME)[::-1]
        self._near_end_ms = (number + 1) << self._bucket_bits
        self._alive = None

    def of_key(self, key: Any) -> list[tuple[int, Any]]:
        """The times of a key's timers, with their namespaces, in order. Looks at all timers."""
        near = self._near if self._alive is None else self._alive
        every = chain(near, *self._later.values())
        own = dict.fromkeys((timer[0], timer[2]) for timer in every if timer[1] == key)
        return sorted(own, key=_TIME)

    def snapshot(self) -> Iterator[Part]:
        """Take the timers as they are now; what is returned writes them in pieces.

        Those of equal time are in the order of their registration.
        """
        near = self._near[::-1] if self._alive is None else list(self._alive)
        return _written([near, *map(list, self._later.values())])

    def take_later(self, left_max: int) -> list[Timer]:
        """Take the later ones off, in order, so that at most `left_max` are left."""
        near = self._near[::-1] if self._alive is None else self._alive
        timers = sorted(dict.fromkeys(chain(near, *self._later.values())), key=_TIME)
        if len(timers) <= left_max:
            return []
        end = bisect_left(timers, timers[left_max][0], key=_TIME)
        self._near.clear()  # cleared in place, since a loop in `due` may be reading this list
        self._clear()
        for timer in timers[:end]:
            TimerQueue.add(self, *timer)
        return timers[end:]


def _written(buckets: list[list[Timer]]) -> Iterator[Part]:
    while buckets:
        bucket = buckets.pop()
        if len(bucket) < _LISTED_MAX:  # a bucket that is a list may hold a timer twice
            bucket = list(dict.fromkeys(bucket))
        for timers in iter_chunks(bucket, PIECE_ENTRIES):
            yield len(timers), pickling.dumps(timers, "the keys of timers")
