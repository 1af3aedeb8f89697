"""Shrinking of a query and its tables to a minimal case that still differs from DuckDB."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from .pieces import Piece
from .results import Expected, primary_key
from .running import Setting, run
from .sinks import Query
from .tables import Table

#: Number of candidate queries to run in one job.
_AT_ONCE: Final = 40


@dataclass(frozen=True)
class Difference:
    """A query whose result differs from DuckDB's.

    Attributes:
        told: A description of the mismatch.
    """

    query: Query
    tables: Sequence[Table]
    detail: str

    def __str__(self) -> str:
        used = [table for table in self.tables if table.name in self.query.sql.sql()]
        key = f"  primary key: columns {self.query.key}\n" if self.query.key else ""
        rows = "\n".join(
            [
                f"  {table.name} ({table.source}): " + "; ".join([*map(_written, table.records)])
                for table in used
                if len(table.records) < 15
            ]
        )
        return f"  {self.query.sql.sql()}\n{key}{rows}\n  {self.detail}"


def _written(record: Sequence[object]) -> str:
    return ", ".join(map(str, record))


def smallest(difference: Difference, setting: Setting, seconds: float) -> Difference:
    """Return the smallest failing case that can be found within the time limit.

    Args:
        difference: The case to shrink. Its query must not use views.
        setting: The settings to run the query with.
        seconds: The time limit in seconds.
    """
    until = time.monotonic() + seconds
    smaller_difference: Difference | None = difference
    while smaller_difference is not None and time.monotonic() < until:
        difference = smaller_difference
        smaller_difference = _smaller_query(difference, setting, until)
    for share in (2, 4, 8, 16):
        for place in range(len(difference.tables)):
            difference = _fewer_rows(difference, setting, place, share, until)
    return difference


def _smaller_query(difference: Difference, setting: Setting, until: float) -> Difference | None:
    size = difference.query.sql.size
    texts = {smaller.sql(): smaller for smaller in difference.query.sql.reductions()}
    smaller = sorted(
        [text for text in texts.values() if text.size < size], key=lambda candidate: candidate.size
    )
    for start in range(0, len(smaller), _AT_ONCE):
        if time.monotonic() > until:
            return None
        smaller_difference = _first(smaller[start : start + _AT_ONCE], difference.tables, setting)
        if smaller_difference is not None:
            return smaller_difference
    return None


def _first(
    queries: Sequence[Piece], tables: Sequence[Table], setting: Setting
) -> Difference | None:
    """Return the first query whose result differs from DuckDB's, or `None`."""
    duck = Expected(tables, {})
    cases = []
    for sql in queries:
        answer = duck.answer(sql)
        if answer is None:
            continue
        key = () if setting.accepts == "CHANGES" else primary_key(answer, Random(1))
        if key is not None:
            cases.append((Query(sql, key), answer))
    if not cases:
        return None
    # Races between subtasks are intermittent, so run parallel queries twice.
    cases *= 1 if setting.parallelism == 1 else 2
    outcomes = run(tables, {}, [query for query, _ in cases], setting)
    for (query, answer), outcome in zip(cases, outcomes, strict=True):
        if detail := outcome.difference(answer.rows):
            return Difference(query, tables, detail)
    return None


def _fewer_rows(
    difference: Difference, setting: Setting, place: int, share: int, until: float
) -> Difference:
    """Remove chunks of a table's rows, each 1/`share` of the total, if the mismatch remains."""
    table = difference.tables[place]
    size, start = max(1, len(table.records) // share), 0
    if table.name not in difference.query.sql.sql():
        return difference
    while start < len(table.records) and time.monotonic() < until:
        fewer = replace(table, records=[*table.records[:start], *table.records[start + size :]])
        tables = [*difference.tables[:place], fewer, *difference.tables[place + 1 :]]
        smaller_difference = _first([difference.query.sql], tables, setting)
        if smaller_difference is None:
            start += size
        else:
            difference, table = smaller_difference, fewer
    return difference
