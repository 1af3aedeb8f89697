"""State time-to-live (TTL): expiry of values after their last write or, optionally, read.

State with TTL is stored as `(value, last access in ms)` pairs. There is one pair per key for
single-value state, one per element for list state, and one per map entry for map state.

Expired values are deleted on access. They are also omitted from snapshots, unless the snapshot
consists of RocksDB files. By default, values that are never accessed again are cleaned up
incrementally. The rocksdb backend does this whenever it writes to RocksDB and at regular times
(`rocks/cleanup.py`). The hashmap backend uses `Cleanup`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from flowyarn.datastream.state import StateDescriptor, StateTtlConfig
from flowyarn.system.clock import Clock
from flowyarn_engine.state.table import converted

if TYPE_CHECKING:
    from flowyarn_engine.state.table import MemoryTable, StateTable

Stamped = tuple[Any, int]

#: `Cleanup` groups keys by the time span in which they were written. Each span lasts the TTL
#: divided by this number.
_SPANS: Final = 4


class TimeToLive:
    """The TTL settings of a state, which determine when values expire and are refreshed."""

    def __init__(self, config: StateTtlConfig, clock: Clock) -> None:
        self.now_ms = clock.now_ms
        self.ttl_ms: int = config.get_ttl().to_milliseconds()
        self.on_read = config.get_update_type() == StateTtlConfig.UpdateType.OnReadAndWrite
        self.show_expired = (
            config.get_state_visibility()
            == StateTtlConfig.StateVisibility.ReturnExpiredIfNotCleanedUp
        )
        strategy = config.get_cleanup_strategies().get_incremental_cleanup_strategy()
        self.cleanup_size: int = 0 if strategy is None else strategy.get_cleanup_size()
        #: Called with the key and the time (ms) whenever state is written.
        self.wrote: Callable[[Any, int], object] = _ignore_write

    @classmethod
    def of(cls, descriptor: StateDescriptor, clock: Clock) -> TimeToLive | None:
        """Return the TTL settings of a descriptor, or None if TTL is disabled."""
        config = descriptor.ttl_config
        if config is None or not config.is_enabled():
            return None
        return cls(config, clock)

    def clean_up(self, table: MemoryTable) -> None:
        """Start incremental cleanup for a hashmap table, unless cleanup is disabled."""
        if self.cleanup_size > 0:
            self.wrote = Cleanup(table, self).wrote

    def expired(self, stamp_ms: int, now_ms: int) -> bool:
        """Return whether a value last accessed at `stamp_ms` has expired."""
        return stamp_ms + self.ttl_ms <= now_ms

    def alive(self, entries: dict[Any, Stamped | None]) -> dict[Any, Any]:
        """Return the values without timestamps, with None for missing or expired entries."""
        oldest_ms = self.now_ms() - self.ttl_ms
        return {
            key: None if entry is None or entry[1] <= oldest_ms else entry[0]
            for key, entry in entries.items()
        }

    def stamped(self, values: dict[Any, Any]) -> dict[Any, Stamped]:
        """Pair each value with the current time, and report its key to TTL cleanup as written."""
        now_ms = self.now_ms()
        for key in values:
            self.wrote(key, now_ms)
        return {key: (value, now_ms) for key, value in values.items()}

    def unexpired(self, kind: str, entry: Any, now_ms: int) -> Any:
        """Return a key's stored state without its expired values, or None if all have expired."""
        return unexpired(kind, entry, now_ms - self.ttl_ms)


def unexpired(kind: str, entry: Any, expired_ms: int) -> Any:
    """Return a key's values that were accessed after `expired_ms`, or None if there are none."""
    if kind == "list":
        return [stamped for stamped in entry if stamped[1] > expired_ms] or None
    if kind == "map":
        return {key: stamped for key, stamped in entry.items() if stamped[1] > expired_ms} or None
    return entry if entry[1] > expired_ms else None


def _ignore_write(key: Any, now_ms: int) -> None:
    """Ignore a write. Used if cleanup is disabled or the table performs its own cleanup."""


class Cleanup:
    """Incremental TTL cleanup of expired state that is never read again.

    Each write to the state triggers a small amount of cleanup. Keys are grouped by write time into
    time spans, each a fraction of the TTL long. The keys of a span are checked one TTL after the
    span ends. By then, every value written in the span has either expired or been rewritten.
    """

    def __init__(self, table: MemoryTable, ttl: TimeToLive) -> None:
        self._table = table
        self._ttl = ttl
        self._span_ms = max(1, ttl.ttl_ms // _SPANS)
        #: Pairs of (span end in ms, keys written in the span), oldest first.
        self._spans: deque[tuple[int, set[Any]]] = deque()
        #: `_written` holds the keys written in the newest time span. `_next_ms` is the time at
        #: which that span ends or the oldest span expires, whichever is earlier. Until then, a
        #: write only has to add its key to `_written`.
        self._written: set[Any] = set()
        self._next_ms = 0
        restored = table.keys()
        if restored:
            self._spans.append((ttl.now_ms() + self._span_ms, set(restored)))

    def wrote(self, key: Any, now_ms: int) -> None:
        """Record a write to `key`, and perform incremental TTL cleanup.

        Each call checks a limited number of keys that were written at least one TTL ago.
        """
        # Fast path: no keys are due for cleanup, and this write falls into the newest time span.
        if now_ms < self._next_ms:
            self._written.add(key)
            return
        spans = self._spans
        if not spans or spans[-1][0] <= now_ms:
            spans.append((now_ms + self._span_ms, set()))
        last_ms, self._written = spans[-1]
        self._written.add(key)
        end_ms, keys = spans[0]
        self._next_ms = min(last_ms, end_ms + self._ttl.ttl_ms)
        if end_ms + self._ttl.ttl_ms <= now_ms:
            for _ in range(min(self._ttl.cleanup_size, len(keys))):
                self._remove_expired(keys.pop(), now_ms)
            if not keys:
                spans.popleft()

    def _remove_expired(self, key: Any, now_ms: int) -> None:
        table = self._table
        entry = table.get(key)
        if entry is None:
            return
        alive = self._ttl.unexpired(table.kind, entry, now_ms)
        if alive is None:
            table.delete(key)
        elif table.kind in ("list", "map") and len(alive) < len(entry):
            table.put(key, alive)


def change_layout(table: StateTable, with_ttl: bool, now_ms: int) -> None:
    """Add or remove the timestamps of restored entries after TTL was enabled or disabled."""
    table.convert_values((lambda value: (value, now_ms)) if with_ttl else itemgetter(0))
    table.with_ttl = with_ttl


def with_timestamps(kind: str, entries: list[Any], now_ms: int) -> list[Any]:
    """Add a timestamp to each value of entries that were stored without TTL."""
    return [converted(kind, entry, lambda value: (value, now_ms)) for entry in entries]
