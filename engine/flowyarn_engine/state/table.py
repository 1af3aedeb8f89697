"""The table: what a state's entries are kept in, as state objects and operators see it.

A table leads from keys, or `(key, namespace)` tuples, to values that are not None. Operators that
treat many records at once work on the dicts that it lends them.

A snapshot begins with a *cut*: the table's entries as they are then, to be written in pieces while
processing goes on. In memory (`MemoryTable`) that is a copy of the dict, not of its values: whoever
gets a value that may change makes the cut write that entry first.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import SerializationError
from flowyarn.records.values import all_immutable, is_immutable
from flowyarn.system.text import short
from flowyarn_engine.state import pickling

if TYPE_CHECKING:
    from flowyarn_engine.state.ttl import TimeToLive

#: Marks an entry in a cache as deleted.
DELETED: Final = object()

#: A piece of a snapshot has this many entries, which are pickled in less than a millisecond.
PIECE_ENTRIES: Final = 512

#: A piece of a table's snapshot: number of entries, and their bytes.
Part = tuple[int, bytes]


def iter_chunks(values: list[Any], size: int) -> Iterator[list[Any]]:
    """A list in parts of at most `size`."""
    for first in range(0, len(values), size):
        yield values[first : first + size]


class StateTable(ABC):
    """The entries of one state.

    Lists and maps of the rocksdb backend are read and written in parts, by state objects of their
    own: their tables have no `get`, `put` and `writable`.

    Attributes:
        name: the state's.
        kind: "value", "list", "map", "reducing" or "aggregating".
        by_namespace: the keys are `(key, namespace)`.
        with_ttl: values are kept with the time of their last access.
        ttl: when they expire, as soon as the state was asked for.
        type: what the state was declared as, see `types`; "": not known.
    """

    __slots__ = ("by_namespace", "kind", "name", "ttl", "type", "with_ttl")

    def __init__(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> None:
        self.name = name
        self.kind = kind
        self.by_namespace = by_namespace
        self.with_ttl = with_ttl
        self.ttl: TimeToLive | None = None
        self.type = ""

    def expire(self, ttl: TimeToLive | None) -> None:
        """Drop what expires, also what nobody reads any more."""
        self.ttl = ttl

    def get(self, key: Any) -> Any:
        """The value of a key, the caller's to change; None where there is none."""
        raise NotImplementedError

    def put(self, key: Any, value: Any) -> None:
        """Set the value of a key."""
        raise NotImplementedError

    def writable(self, keys: Iterable[Any]) -> dict[Any, Any]:
        """A dict in which these keys can be read and written directly, until the next batch.

        For tables whose entries are never deleted.
        """
        raise NotImplementedError

    def get_all(self, keys: Collection[Any]) -> dict[Any, Any]:
        """Each key once with its value, the caller's to change; None where there is none."""
        entries = self.writable(keys)
        values = map(entries.get, keys)
        return {
            key: None if value is DELETED else value
            for key, value in zip(keys, values, strict=True)
        }

    @abstractmethod
    def put_all(self, entries: Mapping[Any, Any]) -> None:
        """Set the values of several keys."""

    @abstractmethod
    def delete(self, key: Any) -> None:
        """Forget a key."""

    def whole(self) -> dict[Any, Any] | None:
        """All entries in one dict, as `writable` would lend it; None where there is none now."""
        return None

    @abstractmethod
    def items(self) -> Iterator[tuple[Any, Any]]:
        """Every key with its value."""

    def keys(self) -> list[Any]:
        """Every key that has a value."""
        return [key for key, _ in self.items()]

    @abstractmethod
    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """Every key that has a value, some at a time."""

    @abstractmethod
    def snapshot(self, now_ms: int) -> Iterator[Part]:
        """Take the entries as they are now, but for what is expired at `now_ms`.

        What is returned pickles them as it is iterated, on the thread that uses the table. Another
        cut ends it.
        """

    def abort_snapshot(self) -> None:  # noqa: B027
        """Nobody wants the rest of the last cut."""

    def part(self, entries: Iterable[tuple[Any, Any]], now_ms: int) -> Part:
        """Some entries as a part of a snapshot."""
        if self.ttl is not None:
            unexpired, kind = self.ttl.unexpired, self.kind
            looked_at = ((key, unexpired(kind, value, now_ms)) for key, value in entries)
            entries = [(key, value) for key, value in looked_at if value is not None]
        pairs = list(entries)
        keys, values = [key for key, _ in pairs], [value for _, value in pairs]
        what = f"state {self.name!r}"
        try:
            return len(pairs), pickling.dumps((keys, values), what)
        except SerializationError:
            # Entries are pickled one by one to name the key whose value fails.
            for key, value in pairs:
                pickling.dumps(value, f"{what} of key {short(key)}")
            raise


class MemoryTable(StateTable):
    """A table in memory.

    Attributes:
        entries: all of them.
        cutting: the cut that is not written yet, or None. An operator may work on `entries`
            directly as long as there is none, and must look anew with every batch.
    """

    __slots__ = ("cutting", "entries")

    def __init__(
        self, name: str, kind: str, by_namespace: bool = False, with_ttl: bool = False
    ) -> None:
        super().__init__(name, kind, by_namespace, with_ttl)
        self.entries: dict[Any, Any] = {}
        self.cutting: _Cut | None = None

    def expire(self, ttl: TimeToLive | None) -> None:
        """Drop what expires, also what nobody reads any more."""
        if ttl is not None and self.ttl is None:
            ttl.clean_up(self)
        self.ttl = ttl

    def get(self, key: Any) -> Any:
        """The value of a key, the caller's to change; None where there is none."""
        value = self.entries.get(key)
        if self.cutting is not None and not is_immutable(value):
            self.cutting.write_first((key,))
        return value

    def put(self, key: Any, value: Any) -> None:
        self.entries[key] = value

    def put_all(self, entries: Mapping[Any, Any]) -> None:
        self.entries.update(entries)

    def delete(self, key: Any) -> None:
        self.entries.pop(key, None)

    def writable(self, keys: Iterable[Any]) -> dict[Any, Any]:
        """A dict in which these keys can be read and written directly, until the next batch."""
        if self.cutting is not None:
            self.cutting.write_first(keys)
        return self.entries

    def whole(self) -> dict[Any, Any] | None:
        """All entries, unless a snapshot is being written."""
        return self.entries if self.cutting is None else None

    def keep_only(self, key: Any) -> None:
        """Forget all other keys."""
        entries = self.entries
        if self.by_namespace:
            # Two tuples are equal if they hold the same NaN object, though NaN is unequal to
            # itself.
            own = (key,)
            self.entries = {one: value for one, value in entries.items() if one[:1] == own}
        else:
            self.entries = {key: entries[key]} if key in entries else {}

    def keys(self) -> list[Any]:
        """Every key that has a value."""
        return list(self.entries)

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Every key with its value."""
        for keys in self.key_chunks(PIECE_ENTRIES):
            entries = self.writable(keys)
            for key in keys:
                if key in entries:
                    yield key, entries[key]

    def key_chunks(self, size: int) -> Iterator[list[Any]]:
        """The keys, some at a time."""
        return iter_chunks(self.keys(), size)

    def snapshot(self, now_ms: int) -> Iterator[Part]:
        """Take the entries as they are now."""
        self.abort_snapshot()
        self.cutting = _Cut(self, now_ms)
        return self.cutting.parts()

    def abort_snapshot(self) -> None:
        """Nobody wants the rest of the last cut."""
        if self.cutting is not None:
            self.cutting.dropped = True
            self.cutting = None


class _Cut:
    """The entries of a table as they were, on their way into a snapshot."""

    def __init__(self, table: MemoryTable, now_ms: int) -> None:
        self._table = table
        self._now_ms = now_ms
        self._unwritten = table.entries.copy()
        self._first: list[Part] = []
        self._error: SerializationError | None = None
        self.dropped = False

    def write_first(self, keys: Iterable[Any]) -> None:
        """Write the entries of these keys now, if their values may change."""
        unwritten = self._unwritten
        entries = {key: unwritten[key] for key in keys if key in unwritten}
        if entries and not all_immutable(entries.values()):
            try:
                self._first.append(self._table.part(entries.items(), self._now_ms))
            except SerializationError as error:
                # The error belongs to the snapshot, not to the user function that is reading the
                # state.
                self._error = error
            for key in entries:
                del unwritten[key]

    def parts(self) -> Iterator[Part]:
        """Write what is left, piece by piece."""
        take = self._unwritten.popitem
        while not self.dropped and (self._unwritten or self._first or self._error):
            if self._error is not None:
                raise self._error
            if self._first:
                parts, self._first = self._first, []
                yield sum(entries for entries, _ in parts), b"".join(data for _, data in parts)
            else:
                size = min(len(self._unwritten), PIECE_ENTRIES)
                yield self._table.part([take() for _ in repeat(None, size)], self._now_ms)
        assert not self.dropped, "the snapshot was given up"
        self._table.cutting = None
