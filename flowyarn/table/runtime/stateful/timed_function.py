"""The base class of the functions that store timed rows (`timed_rows.py`) until they are due.

The state "rows" maps a key to the tuple `(first, second, due_ms, last_ms, group)` of `KeyState`.
A long list is stored as the `Handle` of a `PagedList`. Each key has a timer at `due_ms`, unless
that is `NEVER`. Timers are not deleted, so a timer is ignored if its key is not due.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import compress, islice
from operator import itemgetter, not_
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.table.runtime.stateful.collections import Handle, inline_max, opened
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, RowState, Timers
from flowyarn.table.runtime.stateful.paged_lists import AnyList, PagedList, saved_list
from flowyarn.table.runtime.stateful.timed_rows import bound_after, limited_bound

#: The due time of a key that has nothing to do.
NEVER: Final = MAX_WATERMARK + 1

#: The number of timers whose keys are loaded together.
_TIMERS_MAX: Final = 4_096
#: The approximate size of the rows that are released before their results are emitted.
_RELEASED_BYTES_MAX: Final = 2 * 2**20
#: The number of rows that a key can release at once, whatever their size.
_UNLIMITED_ROWS_MAX: Final = 64
#: Lets many keys expire together, and keeps their timers from flushing every mini-batch.
_EXPIRY_DELAY_MS: Final = 1_000
_KEY: Final = itemgetter(1)
#: The position of `last_ms` in a state value.
_LAST_MS: Final = 3


@dataclass(slots=True, eq=False)
class KeyState:
    """The state of a key during one call. Each function defines the meaning of the two lists.

    Attributes:
        due_ms: The time at which the key next has rows to release.
        last_ms: For an OVER aggregation, the time of the last released row. For an interval join,
            the time at which all rows have expired. For a temporal join, the time of the last late
            version since the last release.
        group: For an OVER aggregation, the state value of the aggregates.
        timer_ms: The stored `due_ms`, for which the key has a timer.
    """

    key: Any
    first: AnyList
    second: AnyList
    due_ms: int = NEVER
    last_ms: int = NO_TIMESTAMP
    group: Any = None
    timer_ms: int = NEVER


def _due_keys(timers: Timers, time_ms: int) -> Iterator[list[Any]]:
    while keys := dict.fromkeys(map(_KEY, islice(timers.due(time_ms), _TIMERS_MAX))):
        yield list(keys)


class TimedFunction(BatchFunction):
    """Keeps two lists of timed rows per key, and a timer for the earliest row that becomes due.

    A subclass *releases* the due rows of one key at a time, and then computes the results of many
    keys together.

    In event time, the TTL of the state table would also expire rows that wait for the watermark. A
    key then has a processing-time timer instead, which is checked before any state is used.
    """

    #: Whether a key can be deleted at its `last_ms` without releasing its rows.
    _expires_silently = False

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._idle_ms = self.changes.ttl_ms if self.in_event_time else 0
        self._values = state.owning_values("rows", self.changes.ttl_ms - self._idle_ms)
        self._entries, self._timers, self._now_ms = state.entries, state.timers(), state.now_ms
        #: The processing time of each key's last use. A key with a value has one idle timer.
        self._uses, self._idle_timers = state.values("uses"), state.idle_timers()
        self._released_bytes = 0

    def convert(self, old: RowState) -> None:
        for keys, times_ms in old.chunks("used"):
            self._uses.put(keys, times_ms)
            for key, time_ms in zip(keys, times_ms, strict=True):
                self._idle_timers.add(time_ms + self._idle_ms, key)

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        for keys in _due_keys(self._timers, time_ms):
            unexpired = self._delete_expired(keys, time_ms) if self._expires_silently else keys
            states = [state for state in self._load(unexpired) if state.due_ms <= time_ms]
            yield from self._catch_up(states, time_ms, by_time=True)
            yield from self._results(by_time=True)
            self._store(states)

    def _delete_expired(self, keys: list[Any], time_ms: int) -> list[Any]:
        """Delete the keys whose `last_ms` has been reached, and return the others."""
        remains = [value and value[_LAST_MS] > time_ms for value in self._values.get(keys)]
        expired = list(compress(keys, map(not_, remains)))
        self._values.put(expired, [None] * len(expired))
        return list(compress(keys, remains))

    def next_due_ms(self) -> int | None:
        return self._timers.next_ms()

    @abstractmethod
    def _release(self, state: KeyState, bound: bytes) -> int:
        """Release the rows that are due before `bound`, and set the next due time.

        Returns:
            The approximate size of the rows that are retained for `_emit`.
        """

    @abstractmethod
    def _emit(self, by_time: bool) -> Iterator[RecordBatch]:
        """Emit the results of the released rows, in the order of their time or their release."""

    def _limited(self, state: KeyState, bound: bytes, bytes_max: int) -> bytes:
        """Return a bound up to `bound`, for which `_release` reads about `bytes_max`."""
        return limited_bound(state.first, bound, bytes_max)

    def _is_waiting(self, state: KeyState) -> bool:
        """Return whether a key has rows ahead of the watermark, so that it must not expire."""
        return bool(state.first)

    def _catch_up(
        self, states: Iterable[KeyState], time_ms: int, *, by_time: bool = False
    ) -> Iterator[RecordBatch]:
        """Release all that is due. Results are emitted only to limit the memory."""
        bound, release = bound_after(time_ms), self._release
        for state in states:
            while state.due_ms <= time_ms:
                if len(state.first) + len(state.second) <= _UNLIMITED_ROWS_MAX:
                    size = release(state, bound)
                else:
                    size = release(state, self._limited(state, bound, _RELEASED_BYTES_MAX))
                self._released_bytes += size
                if self._released_bytes >= _RELEASED_BYTES_MAX:
                    yield from self._results(by_time)

    def _results(self, by_time: bool) -> Iterator[RecordBatch]:
        self._released_bytes = 0
        return self._emit(by_time)

    def _load(self, keys: Sequence[Any]) -> list[KeyState]:
        states = []
        for key, value in zip(keys, self._values.get(keys), strict=True):
            if value is None:
                states.append(KeyState(key, [], []))
                continue
            first, second, due_ms, last_ms, group = value
            if type(first) is Handle or type(second) is Handle:
                first, second = opened(self._entries, first), opened(self._entries, second)
            states.append(KeyState(key, first, second, due_ms, last_ms, group, due_ms))
        return states

    def _store(self, states: Sequence[KeyState], *, is_use: bool = True) -> None:
        """Write states and register their timers. `is_use` restarts their TTL."""
        entries, add_timer, size_max = self._entries, self._timers.add, inline_max(self._entries)
        values: list[Any] = []
        for state in states:
            first, second, due_ms = state.first, state.second, state.due_ms
            size = len(first) + len(second)
            if not size and state.group is None:
                values.append(None)
                continue
            if size > size_max or type(first) is PagedList or type(second) is PagedList:
                first = saved_list(entries, state.key, first)
                second = saved_list(entries, state.key, second)
            values.append((first, second, due_ms, state.last_ms, state.group))
            if state.timer_ms != due_ms < NEVER:
                add_timer(due_ms, state.key)
        keys = [state.key for state in states]
        self._values.put(keys, values)
        if is_use and self._idle_ms:
            now_ms = self._now_ms()
            for key, used_ms in zip(keys, self._uses.get(keys), strict=True):
                if used_ms is None:
                    self._idle_timers.add(now_ms + self._idle_ms, key)
            self._uses.put(keys, [now_ms] * len(keys))

    def end_keys(self) -> None:
        keys = [key for key, _ in self._values.items()]
        self._values.put(keys, [None] * len(keys))

    def next_expiry_ms(self) -> int | None:
        time_ms = self._idle_timers.next_ms()
        return None if time_ms is None else time_ms + _EXPIRY_DELAY_MS

    def expire_idle_keys(self) -> None:
        now_ms = self._now_ms()
        for keys in _due_keys(self._idle_timers, now_ms):
            idle = []
            for key, used_ms in zip(keys, self._uses.get(keys), strict=True):
                if used_ms is not None and now_ms < used_ms + self._idle_ms:
                    self._idle_timers.add(used_ms + self._idle_ms, key)
                else:
                    idle.append(key)
            self._uses.put(idle, [None] * len(idle))
            if self._idle_ms:  # a timer may be restored into a job without a TTL
                expired = [state.key for state in self._load(idle) if not self._is_waiting(state)]
                self._values.put(expired, [None] * len(expired))
