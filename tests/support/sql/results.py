"""Query results and their comparison with the results of DuckDB."""

from __future__ import annotations

import datetime
import itertools
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from random import Random
from typing import Any, Final

import duckdb

from .pieces import Piece
from .tables import COLUMNS, LATE_S, Table

#: A multiset of rows.
Content = Counter[tuple[Any, ...]]
#: The tolerance for comparing numbers. Floating-point sums depend on the order of addition.
_NEAR: Final = 2e-6
_SHOWN_MAX: Final = 5


@dataclass
class Outcome:
    """The outcome of running a query.

    Attributes:
        rows: The final result.
        refused: The reason why the query was rejected, if it was.
        failed: The error message, if the query failed.
        taken_back: A row that was retracted before it was inserted, if any.
    """

    rows: Content = field(default_factory=Counter)
    refused: str = ""
    failed: str = ""
    taken_back: tuple[Any, ...] | None = None

    def difference(self, expected: Content) -> str:
        """Describe how the outcome is wrong. Return an empty string if it is correct or
        rejected.
        """
        if self.refused:
            return ""
        if self.failed:
            return f"query failed: {self.failed}"
        if self.taken_back is not None:
            return f"retraction of a nonexistent row: {self.taken_back}"
        more, less = self.rows - expected, expected - self.rows
        if more.total() == less.total() and all(
            map(_near, sorted(more.elements(), key=repr), sorted(less.elements(), key=repr))
        ):
            return ""
        return f"unexpected: {_shown(more)}; missing: {_shown(less)}"


def _near(row: tuple[Any, ...], other: tuple[Any, ...]) -> bool:
    return all(
        first == second
        or isinstance(first, float)
        and isinstance(second, float)
        and math.isclose(first, second, rel_tol=_NEAR, abs_tol=_NEAR)
        for first, second in zip(row, other, strict=True)
    )


def _shown(rows: Content) -> str:
    texts = [f"{count} x {' '.join(map(str, row))}" for row, count in rows.most_common(_SHOWN_MAX)]
    return f"{rows.total()} ({', '.join(texts)}{' ...' if len(rows) > _SHOWN_MAX else ''})"


def plain(row: Iterable[Any]) -> tuple[Any, ...]:
    """Normalize a row so that the results of flowyarn and DuckDB are comparable."""
    return tuple([_value(value) for value in row])


def _value(value: Any) -> Any:
    if isinstance(value, datetime.datetime):
        return str(value.replace(tzinfo=None))
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        number = round(float(value), 6) + 0.0  # turns -0.0 into 0.0
        return "NaN" if math.isnan(number) else number
    return value


@dataclass(frozen=True)
class Answer:
    """The expected result of a query.

    Attributes:
        width: The number of columns.
    """

    rows: Content
    width: int


class Expected:
    """A DuckDB database with the same tables, which computes the expected results."""

    def __init__(self, tables: Iterable[Table], views: Mapping[str, Piece]) -> None:
        self._duck = duckdb.connect(config={"threads": 1})
        columns = ", ".join([f"{name} {types[1]}" for name, types in COLUMNS.items()])
        marks = ", ".join("?" * len(COLUMNS))
        for table in tables:
            self._duck.execute(f"CREATE TABLE {table.name} ({columns})")
            if table.records:
                self._duck.executemany(f"INSERT INTO {table.name} VALUES ({marks})", table.records)
            # The watermark at the arrival of each row, given that a watermark follows every row.
            self._duck.execute(
                f"CREATE VIEW seen_{table.name} AS SELECT id, COALESCE("
                "MAX(ts) OVER (ORDER BY rowid ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), "
                "TIMESTAMP '1970-01-01') "
                f"- INTERVAL '{LATE_S}' SECOND - INTERVAL '1' MILLISECOND AS seen FROM {table.name}"
            )
        for name, query in views.items():
            self._duck.execute(f"CREATE VIEW {name} AS SELECT * FROM {query.sql(duck=True)}")

    def answer(self, query: Piece) -> Answer | None:
        """Return the expected result of a query, or `None` if DuckDB rejects it."""
        try:
            rows = self._duck.execute(f"SELECT * FROM {query.sql(duck=True)}").fetchall()
        except duckdb.Error:
            return None
        return Answer(Counter(map(plain, rows)), len(self._duck.description or ()))


def primary_key(answer: Answer, chance: Random) -> tuple[int, ...] | None:
    """Return a random unique, non-null key of up to four columns, or `None` if none exists."""
    keys = []
    for count in range(1, min(answer.width, 4) + 1):
        for places in itertools.combinations(range(answer.width), count):
            values = [tuple([row[place] for place in places]) for row in answer.rows.elements()]
            if len({*values}) == len(values) and not any(None in value for value in values):
                keys.append(places)
    return chance.choice(keys) if keys else None


def last_rows(changes: Sequence[tuple[int, tuple[Any, ...]]], key: Sequence[int]) -> Content:
    """Apply (`RowKind` value, row) changes to a table with a primary key and return its rows."""
    table: dict[tuple[Any, ...], tuple[Any, ...]] = {}
    for kind, row in changes:
        value = tuple([row[place] for place in key])
        if kind in (0, 2):
            table[value] = row
        else:
            table.pop(value, None)
    return Counter(table.values())
