"""The TTL dimension: random queries with a state TTL, compared with the same queries without one.

Each kind of case checks one property:

- `time-bounded`: a TTL never changes the result of windows and other time-bounded operators.
- `active keys`: a key that is used more often than the TTL never loses state. This excludes
  deduplication that keeps the first row, whose duplicates do not restart the TTL.
- `waiting rows`: a row that waits for the watermark never expires.
- `idle keys`: after all keys have been idle for the TTL, a query behaves like a new query.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from random import Random
from typing import Any, Final
from unittest.mock import patch

from flowyarn.table.runtime.operators.changelog import ChangelogSpec
from flowyarn.table.runtime.stateful.function import BatchFunction
from flowyarn.table.translation.core import Translation

from .stepwise import StepwiseQuery

_TTL_MS: Final = 10_000
_KEYS: Final = (0, 1, 2)
_AGGREGATES: Final = ("COUNT(*)", "SUM(v)", "MAX(v)", "MIN(v)", "COUNT(DISTINCT v)")
_BOUNDS: Final = "window_start, window_end"

#: A method name of `StepwiseQuery`, followed by its arguments.
Step = tuple[Any, ...]


def _seconds(count: int) -> str:
    return f"INTERVAL '{count}' SECOND"


def _windows(chance: Random) -> str:
    """Return a windowing table function on the table `{0}`."""
    step, size = _seconds(4), _seconds(4 * chance.randint(1, 3))
    call = chance.choice(
        [
            f"TUMBLE(TABLE {{0}}, DESCRIPTOR(ts), {size})",
            f"HOP(TABLE {{0}}, DESCRIPTOR(ts), {step}, {size})",
            f"CUMULATE(TABLE {{0}}, DESCRIPTOR(ts), {step}, {size})",
            f"SESSION(TABLE {{0}} PARTITION BY k, DESCRIPTOR(ts), {step})",
        ]
    )
    return f"TABLE({call})"


def _ranked(columns: str, rows: str, keys: str, order: str, last: int) -> str:
    number = f"ROW_NUMBER() OVER (PARTITION BY {keys} ORDER BY {order})"
    return f"SELECT {columns} FROM (SELECT *, {number} AS n FROM {rows}) WHERE n <= {last}"


def _over(chance: Random, time: str, frame: str = "") -> str:
    frame = frame or chance.choice(["RANGE UNBOUNDED", "ROWS UNBOUNDED", "ROWS 2"])
    window = f"PARTITION BY k ORDER BY {time} {frame} PRECEDING"
    return f"SELECT k, ms, {chance.choice(_AGGREGATES)} OVER ({window}) FROM a"


def _temporal_join(chance: Random) -> str:
    join = chance.choice(["JOIN", "LEFT JOIN"])
    return f"SELECT a.ms, u.v FROM a {join} upserts FOR SYSTEM_TIME AS OF a.ts AS u ON a.k = u.k"


def _time_bounded_query(chance: Random) -> str:
    windows, aggregate = _windows(chance), chance.choice(_AGGREGATES)
    a, b = windows.format("a"), windows.format("b")
    join = chance.choice(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
    same = "x.k = y.k AND x.window_start = y.window_start AND x.window_end = y.window_end"
    x, y = f"(SELECT * FROM {a}) x", f"(SELECT * FROM {b}) y"
    return chance.choice(
        [
            f"SELECT k, {_BOUNDS}, {aggregate} FROM {a} GROUP BY k, {_BOUNDS}",
            f"SELECT {_BOUNDS}, {aggregate} FROM {a} WHERE v > 0 GROUP BY {_BOUNDS}",
            f"SELECT k, {_BOUNDS}, {aggregate} FROM {a} GROUP BY {_BOUNDS}, ROLLUP (k)",
            f"SELECT DISTINCT k, {_BOUNDS} FROM {a}",
            f"SELECT k, {aggregate} FROM a GROUP BY k, HOP(ts, {_seconds(3)}, {_seconds(9)})",
            f"SELECT k, {aggregate} FROM a GROUP BY k, SESSION(p, {_seconds(25)})",
            _ranked("k, ms", a, _BOUNDS, "v, ms", 2),
            _ranked("k, ms", a, f"k, {_BOUNDS}", chance.choice(["ts", "ts DESC"]), 1),
            f"SELECT x.ms, y.ms FROM {x} {join} {y} ON {same}",
            f"SELECT x.ms FROM {x} WHERE {chance.choice(['', 'NOT'])} EXISTS "
            f"(SELECT * FROM {y} WHERE {same})",
            f"SELECT a.ms, b.ms FROM a {join} b "
            f"ON a.k = b.k AND a.ts BETWEEN b.ts - {_seconds(5)} AND b.ts + {_seconds(5)}",
            "SELECT k, ms FROM (SELECT * FROM a) ORDER BY ts",
            _over(chance, chance.choice(["ts", "p"]), f"RANGE {_seconds(40)}"),
            "SELECT * FROM a MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts "
            "MEASURES X.ms AS x, Y.ms AS y PATTERN (X Y) DEFINE Y AS Y.v >= X.v)",
        ]
    )


def _row_per_key(chance: Random, table: str) -> str:
    """Return a query with the columns `k` and `v` that each input row of a key refreshes."""
    return chance.choice(
        [
            f"SELECT k, CAST({chance.choice(_AGGREGATES)} AS INT) AS v FROM {table} GROUP BY k",
            f"SELECT DISTINCT k, 1 AS v FROM {table}",
            _ranked("k, v", table, "k", chance.choice(["ts DESC", "p DESC"]), 1),
            "SELECT k, v FROM upserts",
        ]
    )


def _unbounded_query(chance: Random, *, keeps_first: bool = True) -> str:
    x, y = f"({_row_per_key(chance, 'a')}) x", f"({_row_per_key(chance, 'b')}) y"
    join = chance.choice(["JOIN", "LEFT JOIN", "FULL JOIN"])
    direction = "" if keeps_first else " DESC"
    return chance.choice(
        [
            f"SELECT {chance.choice(_AGGREGATES)} FROM {x}",
            f"SELECT v, COUNT(*) FROM {x} GROUP BY v",
            f"SELECT x.k, x.v, y.v FROM {x} {join} {y} ON x.k = y.k",
            f"SELECT k, v FROM {x} WHERE k IN (SELECT k FROM {y})",
            _ranked("k, v, n", x, "MOD(k, 2)", "v, k", 2),
            _ranked("k, v", "a", "k", "v DESC", chance.randint(1, 3)),
            _ranked("k, ms", "a", "k", chance.choice(["ts", "p"]) + direction, 1),
            _over(chance, chance.choice(["ts", "p"])),
            _temporal_join(chance),
        ]
    )


def _rounds(
    chance: Random, pauses_ms: Sequence[int], *, watermarks: bool = True, first: int = 0
) -> list[Step]:
    """Return rounds of input that are separated by pauses. Each round has rows of every key."""
    steps: list[Step] = []
    for number in range(first, first + chance.randint(4, 9)):
        for table in ("upserts", "a", "b"):
            # Most values repeat, so that results often stay unchanged.
            rows = [
                (key, key if chance.random() < 0.8 else chance.randrange(5), number * 2_000 + key)
                for key in _KEYS
            ]
            steps.append(("insert", table, *rows))
        if watermarks:
            steps.append(("watermark", number * 2_000 + 1_000))
        if chance.random() < 0.1:
            steps.append(("restore",))
        steps.append(("advance_time", chance.choice(pauses_ms)))
    return steps


def _result(sql: str, ttl_ms: int, ignored: Sequence[Step], steps: Sequence[Step]) -> Counter[Any]:
    """Return the net changes that `steps` cause after the `ignored` steps have run."""
    with StepwiseQuery(sql, {"table.exec.state.ttl": f"{ttl_ms} ms"}) as query:
        for name, *arguments in ignored:
            getattr(query, name)(*arguments)
        query.changes.clear()
        for name, *arguments in [*steps, ("watermark",), ("advance_time", 100_000)]:
            getattr(query, name)(*arguments)
    return query.rows


def _difference(sql: str, steps: Sequence[Step], expired: Sequence[Step] = ()) -> str:
    actual, expected = _result(sql, _TTL_MS, expired, steps), _result(sql, 0, (), steps)
    if actual == expected:
        return ""
    return f"{sql}\n  missing: {dict(expected - actual)}, unexpected: {dict(actual - expected)}"


def _time_bounded(chance: Random) -> str:
    return _difference(_time_bounded_query(chance), _rounds(chance, (1, _TTL_MS, 3 * _TTL_MS)))


def _active_keys(chance: Random) -> str:
    sql = _unbounded_query(chance, keeps_first=False)
    steps = _rounds(chance, (_TTL_MS // 2, _TTL_MS - 1))
    if "SYSTEM_TIME" in sql:  # the probes alone must keep the first versions
        steps = steps[:1] + [step for step in steps if step[:2] != ("insert", "upserts")]
    return _difference(sql, steps)


def _waiting_rows(chance: Random) -> str:
    # The first rounds must not use up the ranks, or the later rows would be dropped at once.
    sql = chance.choice(
        [_over(chance, "ts"), _temporal_join(chance), _ranked("k, ms", "a", "k", "ts", 11)]
    )
    steps = _rounds(chance, (1,))
    return _difference(sql, steps + _rounds(chance, (3 * _TTL_MS,), watermarks=False, first=10))


def _idle_keys(chance: Random) -> str:
    sql, expired = _unbounded_query(chance), _rounds(chance, (_TTL_MS // 2,))
    steps = _rounds(chance, (1,), first=10)[1:]
    return _difference(sql, steps, [*expired, ("advance_time", _TTL_MS // 2)])


_KINDS: Final[dict[str, Callable[[Random], str]]] = {
    "time-bounded": _time_bounded,
    "active keys": _active_keys,
    "waiting rows": _waiting_rows,
    "idle keys": _idle_keys,
}


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    for number in range(queries):
        chance = Random(f"{seed} {number}")
        (kind,) = chance.choices(list(_KINDS), (4, 4, 1, 2))
        yield kind, _KINDS[kind](chance)


def _every_operator_expires() -> AbstractContextManager[Any]:
    changes = Translation.changes

    def expiring(self: Translation, *arguments: Any, **options: Any) -> ChangelogSpec:
        return changes(self, *arguments, **{**options, "expires": True})

    return patch.object(Translation, "changes", expiring)


def _unchanged_rows_are_suppressed() -> AbstractContextManager[Any]:
    updates = BatchFunction.updates

    def suppressing(self: BatchFunction, *arguments: Any, **options: Any) -> Iterator[Any]:
        with patch.object(self, "changes", replace(self.changes, ttl_ms=0)):
            yield from updates(self, *arguments, **options)

    return patch.object(BatchFunction, "updates", suppressing)


#: The bugs that the queries must detect. Each is active within a `with` block.
BUGS: Final = {
    "every operator expires": _every_operator_expires,
    "unchanged rows are suppressed": _unchanged_rows_are_suppressed,
}
