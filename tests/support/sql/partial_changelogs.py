"""The dimension of changelogs that start in the middle and retract rows that they never added.

The tables `c` and `d` receive the second part of a random history. Joins, rankings and set
operations must return DuckDB's result for the rows that were added and not retracted. Aggregates
must return the result of a model of the accumulators, as described in `docs/sql/overview.md`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import groupby
from random import Random
from typing import Any, Final
from unittest.mock import patch

import duckdb

from flowyarn.table.functions import aggregates
from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.stateful.join_rows import JoinRows

from .stepwise import StepwiseQuery

#: A row kind, followed by `k`, `v` and `ms`. The column `ms` identifies a row within its table.
Change = tuple[int, int, int | None, int]


def _changelog(chance: Random) -> list[Change]:
    """Return a random history of inserts, updates and deletes without its beginning."""
    rows: dict[int, tuple[int, int | None, int]] = {}
    changes: list[Change] = []
    for _ in range(chance.choice([12, 30, 30, 300])):
        identifier = chance.randrange(10)
        row = (identifier % 3, chance.choice([None, 1, 2, 3, 4, 5]), identifier)
        before = rows.pop(identifier, None)
        if before is not None and chance.random() < 0.3:
            changes.append((3, *before))
            continue
        changes += [(0, *row)] if before is None else [(1, *before), (2, *row)]
        rows[identifier] = row
    return changes[chance.randrange(len(changes) // 4, len(changes) - 2) :]


def materialized(changes: Iterable[Sequence[Any]]) -> Counter[Any]:
    """Apply records that end with a row kind, ignoring retractions of unknown rows."""
    rows = Counter[Any]()
    for *values, kind in changes:
        row = canonical(tuple(values))
        rows[row] = max(0, rows[row] + (-1 if kind % 2 else 1))
    return +rows


def _result(sql: str, chance: Random, changelogs: dict[str, list[Change]]) -> Counter[Any]:
    """Run a query on a random interleaving of the changelogs, in batches of random sizes."""
    options = {
        "state.backend.type": chance.choice(["hashmap", "hashmap", "hashmap", "rocksdb"]),
        "table.exec.mini-batch.enabled": chance.choice(["true", "false"]),
    }
    tables = [table for table, changes in changelogs.items() for _ in changes]
    chance.shuffle(tables)
    remaining = {table: iter(changes) for table, changes in changelogs.items()}
    with StepwiseQuery(sql, options) as query:
        for table, run in groupby(tables):
            query.change(table, *[next(remaining[table]) for _ in run])
            if chance.random() < 0.03:
                query.restore()
    return materialized(query.changes)


def _difference(sql: str, actual: Counter[Any], expected: Counter[Any]) -> str:
    if actual == expected:
        return ""
    return f"{sql}\n  missing: {list(expected - actual)}, unexpected: {list(actual - expected)}"


# --------------------------------------------------------------------------------------- aggregates


@dataclass
class _Group:
    """A model of a group's accumulators.

    Attributes:
        rows: The number of added rows minus the number of retracted rows.
        balance: The same difference for each value that is not NULL.
        values: The values that were added and not retracted later, in order.
    """

    rows: int = 0
    balance: Counter[int] = field(default_factory=Counter)
    values: list[int] = field(default_factory=list)

    def apply(self, sign: int, value: int | None) -> None:
        self.rows += sign
        if value is None:
            return
        self.balance[value] += sign
        if sign > 0:
            self.values.append(value)
        elif value in self.values:
            self.values.remove(value)

    @property
    def total(self) -> int | None:
        if not self.balance.total():
            return None
        return sum(value * count for value, count in self.balance.items())


_AGGREGATES: Final[dict[str, Callable[[_Group], Any]]] = {
    "COUNT(*)": lambda group: group.rows,
    "COUNT(v)": lambda group: group.balance.total(),
    "SUM(v)": lambda group: group.total,
    "MIN(v)": lambda group: min(group.values, default=None),
    "MAX(v)": lambda group: max(group.values, default=None),
    "FIRST_VALUE(v)": lambda group: next(iter(group.values), None),
    "LAST_VALUE(v)": lambda group: next(reversed(group.values), None),
    "LISTAGG(CAST(v AS STRING))": lambda group: ",".join(map(str, group.values)) or None,
    "ARRAY_AGG(v) FILTER (WHERE v > 0)": lambda group: group.values or None,
    "JSON_ARRAYAGG(v)": lambda group: f"[{','.join(map(str, group.values))}]",
    "COLLECT(v)": lambda group: dict(+group.balance),
    "COUNT(DISTINCT v)": lambda group: len(+group.balance),
    "COUNT(DISTINCT ARRAY[v]) FILTER (WHERE v > 0)": lambda group: len(+group.balance),
    "SUM(DISTINCT v)": lambda group: sum(+group.balance) or None,
}


def _aggregation(chance: Random) -> str:
    calls, changes = chance.sample(list(_AGGREGATES), 3), _changelog(chance)
    is_global = chance.random() < 0.3
    groups: dict[tuple[int, ...], _Group] = {}
    for kind, k, value, _ in changes:
        key = () if is_global else (k,)
        group = groups.setdefault(key, _Group())
        group.apply(-1 if kind % 2 else 1, value)
        if group.rows <= 0:  # Flink drops an empty group, and a retraction without a group
            del groups[key]
    expected = Counter(
        canonical((*key, *[_AGGREGATES[call](group) for call in calls]))
        for key, group in groups.items()
    )
    items = ", ".join(calls)
    sql = f"SELECT {items} FROM c" if is_global else f"SELECT k, {items} FROM c GROUP BY k"
    return _difference(sql, _result(sql, chance, {"c": changes}), expected)


def _upserts(chance: Random) -> str:
    changes = [(kind, ms, value, ms) for kind, _, value, ms in _changelog(chance) if kind != 1]
    latest = {k: (kind, value) for kind, k, value, _ in changes}
    counts = Counter(value for kind, value in latest.values() if kind != 3)
    sql = "SELECT v, COUNT(*) FROM upserts GROUP BY v"
    return _difference(sql, _result(sql, chance, {"upserts": changes}), Counter(counts.items()))


# --------------------------------------------------------------------------------- other operators


def _condition(chance: Random) -> str:
    return chance.choice(["c.k = d.k", "c.v = d.v", "c.k = d.k AND c.v <= d.v", "c.ms = d.ms"])


def _join(chance: Random) -> str:
    kind = chance.choice(["INNER", "LEFT", "RIGHT", "FULL"])
    return f"SELECT c.ms, c.v, d.ms, d.v FROM c {kind} JOIN d ON {_condition(chance)}"


def _semi_join(chance: Random) -> str:
    negation = chance.choice(["", "NOT "])
    return (
        f"SELECT ms, v FROM c WHERE {negation}EXISTS (SELECT * FROM d WHERE {_condition(chance)})"
    )


def _top_n(chance: Random) -> str:
    order = f"{chance.choice(['v NULLS LAST, ms', 'v DESC NULLS LAST, ms', 'ms DESC'])}"
    rows = f"SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY {order}) AS n FROM c"
    return chance.choice(
        [
            f"SELECT ms, v, n FROM ({rows}) WHERE n <= {chance.randint(1, 3)}",
            f"SELECT ms, v FROM ({rows}) WHERE n = 1",
            f"SELECT ms, v FROM c ORDER BY {order} LIMIT 3",
        ]
    )


def _set_operation(chance: Random) -> str:
    return f"SELECT ms, v FROM c {chance.choice(['INTERSECT', 'EXCEPT'])} SELECT ms, v FROM d"


def _compared_with_duckdb(query: Callable[[Random], str]) -> Callable[[Random], str]:
    def compare(chance: Random) -> str:
        sql, changelogs = query(chance), {table: _changelog(chance) for table in "cd"}
        with duckdb.connect(config={"threads": 1}) as database:
            for table, changes in changelogs.items():
                database.execute(f"CREATE TABLE {table} (k INT, v INT, ms BIGINT)")
                for row in materialized([(*row, kind) for kind, *row in changes]):
                    values = ", ".join(["NULL" if value is None else str(value) for value in row])
                    database.execute(f"INSERT INTO {table} VALUES ({values})")
            expected = Counter(database.execute(sql).fetchall())
        return _difference(sql, _result(sql, chance, changelogs), expected)

    return compare


_KINDS: Final[list[tuple[str, Callable[[Random], str]]]] = [
    ("aggregates", _aggregation),
    ("joins", _compared_with_duckdb(_join)),
    ("semi joins", _compared_with_duckdb(_semi_join)),
    ("aggregates", _aggregation),
    ("top n", _compared_with_duckdb(_top_n)),
    ("set operations", _compared_with_duckdb(_set_operation)),
    ("upserts", _upserts),
]


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    for number in range(queries):
        kind, compare = _KINDS[number % len(_KINDS)]
        yield kind, compare(Random(f"{seed} {number}"))


def _unknown_values_remove_the_first_value() -> AbstractContextManager[Any]:
    index_of = aggregates.index_of
    return patch.object(
        aggregates,
        "index_of",
        lambda value, values: max(index_of(value, values), 0 if values else -1),
    )


def _unknown_rows_cancel_matches() -> AbstractContextManager[Any]:
    count_copies = JoinRows._count_copies

    def all_known(*arguments: Any) -> Any:
        copies, is_unknown, is_written = count_copies(*arguments)
        return copies, is_unknown & False, is_written

    return patch.object(JoinRows, "_count_copies", all_known)


#: The bugs that the queries must detect. Each is active within a `with` block.
BUGS: Final = {
    "unknown values remove the first value": _unknown_values_remove_the_first_value,
    "unknown rows cancel matches": _unknown_rows_cancel_matches,
}
