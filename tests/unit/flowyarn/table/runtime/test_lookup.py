"""Tests for lookup caching and retries."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

import pytest

from flowyarn.connectors.jdbc.table import JdbcTable
from flowyarn.table import TableDescriptor
from flowyarn.table.runtime.operators.join import JoinCondition
from flowyarn.table.runtime.operators.lookup import LookupCache, LookupFunction

Record = tuple[Any, ...]


class Asked:
    """A lookup table that records the requested keys and has rows only for even keys."""

    def __init__(self, cache: LookupCache) -> None:
        self.cache = cache
        self.keys: list[Any] = []

    def rows(self, keys: Sequence[Record]) -> dict[Record, list[Record]]:
        self.keys += [key for (key,) in keys]
        return {key: [key] for key in keys if key[0] % 2 == 0}


@pytest.mark.parametrize(
    ("cache", "expected"),
    [
        (LookupCache(), [2, 3, 2, 3, 2, 3, 2, 3]),
        (LookupCache(10), [2, 3]),
        (LookupCache(10, missing=False), [2, 3, 3, 3, 3]),
        (LookupCache(10, written_s=15), [2, 3, 2, 3, 2, 3]),
        (LookupCache(10, read_s=15), [2, 3, 2, 3]),
        (LookupCache(1), [2, 3, 2, 3, 2, 3, 2, 3]),
    ],
)
def test_lookup_cache_settings_determine_when_a_key_is_queried_again(
    cache: LookupCache, expected: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    table = Asked(cache)
    function = LookupFunction(table, (), False, JoinCondition((1, 1), None), "UTC")
    function.open(None)  # type: ignore[arg-type]

    async def look() -> None:
        for key in (2, 3):
            assert await function._rows((key,)) == ([(key,)] if key == 2 else [])

    for now[0] in (0.0, 10.0, 20.0, 40.0):
        asyncio.run(look())
    assert table.keys == expected


@pytest.mark.parametrize(("found_at", "attempts"), [(1, 1), (3, 3), (9, 4)])
def test_lookup_is_retried_when_it_finds_no_row(found_at: int, attempts: int) -> None:
    class Later(Asked):
        def rows(self, keys: Sequence[Record]) -> dict[Record, list[Record]]:
            super().rows(keys)
            return {key: [key] for key in keys} if len(self.keys) >= found_at else {}

    table = Later(LookupCache(10))
    function = LookupFunction(table, (), False, JoinCondition((1, 1), None), "UTC", (3, 0))
    function.open(None)  # type: ignore[arg-type]
    assert asyncio.run(function._rows((1,))) == ([(1,)] if found_at <= attempts else [])
    assert len(table.keys) == attempts


def cache_of(**options: str) -> LookupCache:
    builder = TableDescriptor.for_connector("jdbc")
    for key, value in options.items():
        builder.option("lookup." + key.replace("__", ".").replace("_", "-"), value)
    return JdbcTable()._cache(builder.build())


def test_lookup_cache_accepts_flink_options() -> None:
    assert cache_of() == LookupCache()
    assert cache_of(cache__max_rows="7", cache__ttl="1 min") == LookupCache(7, 60.0)
    new = {"partial_cache__max_rows": "7", "partial_cache__expire_after_access": "1 s"}
    assert cache_of(cache="PARTIAL", **new) == LookupCache(7, read_s=1.0)
    assert cache_of(**new) == LookupCache()
    assert cache_of(cache__caching_missing_key="true") == LookupCache()
    assert cache_of(cache__max_rows="-1", cache__ttl="1 min") == LookupCache()
