"""Lookup joins: rows beside those that a table outside has for them at that moment."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from flowyarn.datastream.async_functions import AsyncFunction
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.runtime.evaluation.rows import row_projection
from flowyarn.table.runtime.operators.changelog import QueryFunction
from flowyarn.table.runtime.operators.join import LEFT, JoinCondition

if TYPE_CHECKING:
    from flowyarn.datastream.runtime_context import RuntimeContext

Record = tuple[Any, ...]


@dataclass(frozen=True)
class LookupCache:
    """What a lookup remembers.

    Attributes:
        max_rows: of how many keys; 0: of none.
        written_s: for how long after it was found.
        read_s: for how long after it was last needed.
        missing: also that there are no rows.
    """

    max_rows: int = 0
    written_s: float = math.inf
    read_s: float = math.inf
    missing: bool = True


class TableLookup(Protocol):
    """What asks a table for rows by their key."""

    cache: LookupCache

    def rows(self, keys: Sequence[Record]) -> dict[Record, list[Record]]:
        """The rows of each key; keys without rows may be missing. It may take its time."""


class LookupFunction(QueryFunction, AsyncFunction):
    """Asks for the rows of all records that wait at a time at once, and remembers them for a while.

    Args:
        lookup: whom it asks.
        keys: computed of a record.
        outer: a record without partners comes with NULLs.
        matching: which of the rows go with a record.
        zone: the session's time zone.
        retry: how often it asks again for rows that there are not, and how long before (ms).
    """

    def __init__(
        self,
        lookup: TableLookup,
        keys: tuple[Expression, ...],
        outer: bool,
        matching: JoinCondition,
        zone: str,
        retry: tuple[int, int] = (0, 0),
    ) -> None:
        self._retries, self._delay_ms = retry
        self._lookup = lookup
        self._keys = keys
        self._outer = outer
        self._matching = matching
        self._cache = lookup.cache
        self._zone = zone

    def open(self, runtime_context: RuntimeContext) -> None:
        """Begin with nothing remembered."""
        self._key_of = row_projection(self._keys, time_zone(self._zone))
        #: Key -> (rows, the time until which they may be used, the time when they were last used).
        self._known: dict[Record, tuple[list[Record], float, float]] = {}
        self._waiting: dict[Record, asyncio.Future[list[Record]]] = {}

    async def async_invoke(self, value: Record) -> list[Record]:
        (key,) = self._key_of([value])
        rows = [] if None in key else await self._rows(key)
        partners = self._matching.partners(LEFT, value, rows)
        if partners or not self._outer:
            return [value + partner for partner in partners]
        return [self._matching.pair(LEFT, value, None)]

    async def _rows(self, key: Record) -> list[Record]:
        rows = await self._known_rows(key)
        for _ in range(self._retries):
            if rows:
                break
            await asyncio.sleep(self._delay_ms / 1000)
            self._known.pop(key, None)
            rows = await self._known_rows(key)
        return rows

    async def _known_rows(self, key: Record) -> list[Record]:
        known = self._known.get(key)
        if known is not None:
            now, (rows, until, last) = time.monotonic(), known
            if now < until and now < last + self._cache.read_s:
                self._known[key] = rows, until, now
                return rows
        if key not in self._waiting:
            loop = asyncio.get_running_loop()
            if not self._waiting:
                loop.call_soon(lambda: loop.create_task(self._ask()))
            self._waiting[key] = loop.create_future()
        return await self._waiting[key]

    async def _ask(self) -> None:
        """Ask for all keys that records wait for."""
        waiting, self._waiting = self._waiting, {}
        try:
            rows_of_keys = await asyncio.to_thread(self._lookup.rows, list(waiting))
        except BaseException as error:
            for future in waiting.values():
                if not future.done():
                    future.set_exception(error)
            return
        now = time.monotonic()
        for key, future in waiting.items():
            rows = rows_of_keys.get(key, [])
            if self._cache.max_rows:
                self._known.pop(key, None)
                if rows or self._cache.missing:
                    self._known[key] = rows, now + self._cache.written_s, now
            if not future.done():
                future.set_result(rows)
        while len(self._known) > self._cache.max_rows:
            del self._known[next(iter(self._known))]
