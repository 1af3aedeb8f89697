"""A state table (the per-key storage of one state) in RocksDB, with a write-back cache.

The cache holds Python objects in two dicts. `entries` holds the dirty values, which may differ from
RocksDB. This includes mutable values that were only read, because the caller may have mutated them.
`_clean` holds the values that match RocksDB.

When `entries` is full, it is written to RocksDB in one batch and becomes the new `_clean`. The
previous contents of `_clean` are evicted. Accessing a hot key therefore costs a dict lookup, and
the cache never holds more than these two generations of values.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from flowyarn.records.values import is_immutable
from flowyarn_engine.state import pickling
from flowyarn_engine.state.rocks.rows import RocksRows
from flowyarn_engine.state.table import DELETED

_MISSING: Final = object()


class RocksTable(RocksRows):
    """The RocksDB storage of a state that has a single value, and thus one row, per key."""

    __slots__ = ("_row_keys",)

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        #: The encoded RocksDB key of each state key that was read since the last flush. Most of
        #: these keys are written next, so caching avoids encoding them twice.
        self._row_keys: dict[Any, bytes] = {}

    # ------------------------------------------------------------------------------- entries

    def get(self, key: Any) -> Any:
        """Return a key's value, which the caller may mutate, or None if it is absent."""
        value = self.entries.get(key, _MISSING)
        if value is _MISSING:
            value = self._clean.get(key, _MISSING)
            if value is _MISSING:
                row = self._row_keys[key] = self._row_key(key)
                data = self._store.get(row)
                if data is None:
                    return None
                return self._remember(key, pickling.loads(data))
            if not (value is DELETED or is_immutable(value)):
                return self._remember(key, value)
        return None if value is DELETED else value

    def _remember(self, key: Any, value: Any) -> Any:
        """Cache a value that was read."""
        if not is_immutable(value):
            # The caller may mutate the value in place, so treat the read as a write.
            self.put(key, value)
            return value
        if len(self._clean) >= self._limit:
            self._clean.clear()
            self._row_keys.clear()
        self._clean[key] = value
        return value

    def put(self, key: Any, value: Any) -> None:
        entries = self.entries
        if len(entries) >= self._limit and key not in entries:
            self.write_back()
            entries = self.entries
        entries[key] = value

    def put_all(self, entries: Mapping[Any, Any]) -> None:
        if len(self.entries) >= self._limit:
            self.write_back()
        self.entries.update(entries)

    def delete(self, key: Any) -> None:
        self.put(key, DELETED)

    def writable(self, keys: Iterable[Any]) -> dict[Any, Any]:
        """Return a dict in which the caller can read and write the state of `keys` directly.

        The dict is valid until the operator starts its next batch of records.
        """
        if len(self.entries) >= self._limit:
            self.write_back()
        entries, clean = self.entries, self._clean
        missing = []
        for key in dict.fromkeys(keys):
            if key not in entries:
                if key in clean:
                    entries[key] = clean[key]
                else:
                    missing.append(key)
        if missing:
            stored = self._store.get([self._row_key(key) for key in missing])
            for key, data in zip(missing, stored, strict=True):
                if data is not None:
                    entries[key] = pickling.loads(data)
        return entries

    def write_back(self) -> None:
        entries = self.entries
        if not entries:
            return
        batch = self._store.new_batch()
        row_keys, dumps, key_data = self._row_keys, self._dumps, self._key_data
        for key, value in entries.items():
            row = row_keys.get(key) or self._row_key(key)
            if value is DELETED:
                batch.delete(row)
            else:
                batch.put(row, dumps(value) + key_data(key))
        row_keys.clear()
        self._write(batch, len(entries))
        self.entries, self._clean = {}, entries
