"""An in-memory implementation of `cdc/database.py` with worst-case timing."""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from random import Random
from threading import RLock
from typing import Any, ClassVar

from flowyarn.connectors.cdc.database import (
    Change,
    Commit,
    CopiedRows,
    Database,
    Key,
    Log,
    LogBlock,
    SnapshotMarker,
    Start,
    Startup,
    Table,
)

TABLE = Table("public", "numbers", ("id", "value"), (0,))


def order(key: Key) -> int:
    """Return a descending sort key, to model a collation that only the database knows."""
    return -int(key[0])


@dataclass
class Server:
    """The state of the in-memory database.

    Attributes:
        log: The changes of each transaction, in commit order.
        unseen: The indexes of transactions that are logged but not yet visible. Their rows are
            locked.
        exact: Whether a snapshot records which transactions were visible to it. Otherwise, it
            records only the log position.
        lock: Makes commits and snapshots atomic. A source reads chunks on its own thread.
    """

    rng: Random
    exact: bool
    rows: dict[int, int]
    log: list[list[tuple[Any, Any]]] = field(default_factory=list)
    unseen: set[int] = field(default_factory=set)
    confirmed: int = 0
    lock: RLock = field(default_factory=RLock)

    def change(self) -> None:
        """Commit a random transaction, or make a delayed transaction visible."""
        if self.unseen and self.rng.random() < 0.3:
            self.see(self.rng.choice(sorted(self.unseen)))
            return
        locked = {
            row[0] for number in self.unseen for pair in self.log[number] for row in pair if row
        }
        after = dict(self.rows)
        changes: list[tuple[Any, Any]] = []
        for _ in range(self.rng.choice([1, 1, 3, 8])):
            key, other = self.rng.randrange(100), self.rng.randrange(100)
            value = self.rng.randrange(10**6)
            if locked & {key, other}:
                continue
            before = (key, after[key]) if key in after else None
            if before is None:
                changes.append((None, (key, value)))
                after[key] = value
            elif self.rng.random() < 0.4:
                changes.append((before, None))
                del after[key]
            elif other not in after:
                changes.append((before, (other, value)))
                del after[key]
                after[other] = value
            else:
                changes.append((before, (key, value)))
                after[key] = value
        if changes:
            with self.lock:
                self.log.append(changes)
                self.unseen.add(len(self.log) - 1)
            if self.rng.random() < 0.7:
                self.see(len(self.log) - 1)

    def see(self, number: int) -> None:
        """Make the changes of a transaction visible to all readers."""
        with self.lock:
            self.unseen.discard(number)
            for before, after in self.log[number]:
                if before is not None:
                    del self.rows[before[0]]
                if after is not None:
                    self.rows[after[0]] = after[1]

    def corrections(self) -> tuple[tuple[Any, Any], ...]:
        """Return a (visible row, future row) pair per key with logged but invisible changes."""
        rows = dict(self.rows)
        for number in sorted(self.unseen):
            for before, after in self.log[number]:
                if before is not None:
                    del rows[before[0]]
                if after is not None:
                    rows[after[0]] = after[1]
        keys = [key for key in {*rows, *self.rows} if rows.get(key) != self.rows.get(key)]

        def row(values: dict[int, int], key: int) -> Any:
            return (key, values[key]) if key in values else None

        return tuple([(row(self.rows, key), row(rows, key)) for key in keys])


@dataclass(frozen=True)
class MemoryDatabase(Database):
    """A database that looks up its server by name, so unpickled copies share the server."""

    servers: ClassVar[dict[str, Server]] = {}

    name: str

    @property
    def server(self) -> Server:
        return self.servers[self.name]

    def prepare(self, startup: Startup) -> Start:
        for number in sorted(self.server.unseen):
            self.server.see(number)
        return Start((TABLE,), (len(self.server.log), 0))

    def split_into_chunks(self, table: Table, low: Key | None) -> tuple[Sequence[Key], bool]:
        keys = sorted([(key,) for key in self.server.rows], key=order)
        left = keys if low is None else [key for key in keys if order(key) > order(low)]
        return left[9:20:10], len(left) < 20

    def read_chunk(
        self, table: Table, low: Key | None, high: Key | None
    ) -> Generator[CopiedRows, None, None]:
        server = self.server
        with server.lock:
            if server.exact:
                mark = SnapshotMarker((len(server.log), frozenset(server.unseen)))
            else:
                mark = SnapshotMarker((len(server.log), frozenset()), server.corrections())
            visible_rows = list(server.rows.items())
        rows = sorted(
            [
                row
                for row in visible_rows
                if (low is None or order(row[:1]) > order(low))
                and (high is None or order(row[:1]) <= order(high))
            ],
            key=order,
        )
        yield CopiedRows(rows[:3], mark)
        for start in range(3, len(rows), 3):
            yield CopiedRows(rows[start : start + 3], mark)

    def open_log(self, tables: Sequence[Table], position: Any) -> Log:
        assert position[0] >= self.server.confirmed, (
            "the log was reopened before the confirmed position"
        )
        return MemoryLog(self.server, *position)

    def has_seen(self, snapshot_marker: SnapshotMarker, commit: Commit) -> bool:
        count, unseen = snapshot_marker.seen
        return commit.order < count and commit.order not in unseen

    def is_behind(self, snapshot_marker: SnapshotMarker, position: Any) -> bool:
        return bool(position[0] >= snapshot_marker.seen[0])


class MemoryLog(Log):
    """A log reader that returns one to five changes at a time."""

    def __init__(self, server: Server, number: int, offset: int) -> None:
        self._server = server
        self._at = number, offset

    def fetch(self) -> LogBlock | None:
        number, offset = self._at
        if number == len(self._server.log):
            time.sleep(0.001)
            return None
        size = self._server.rng.randint(1, 5)
        changes = self._server.log[number][offset : offset + size]
        left = offset + size < len(self._server.log[number])
        self._at = (number, offset + size) if left else (number + 1, 0)
        commit = Commit(number, 0)
        return LogBlock([Change(TABLE, *change, commit) for change in changes], self._at)

    def ranks(self, table: Table, bounds: Sequence[Key], keys: Sequence[Key]) -> list[int]:
        ordered = list(map(order, bounds))
        assert ordered == sorted(set(ordered)), "bounds are not in order"
        return [bisect_left(ordered, order(key)) for key in keys]

    def keep_alive(self, confirmed: Any) -> None:
        if confirmed is not None:
            self._server.confirmed = max(self._server.confirmed, confirmed[0])

    def close(self) -> None:
        pass
