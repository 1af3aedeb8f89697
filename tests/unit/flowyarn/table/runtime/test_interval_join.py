"""Tests for processing-time interval joins on a manual clock."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from sql.stepwise import StepwiseQuery

SECOND = "INTERVAL '1' SECOND"
#: Condition -> the inclusive bounds of the right row's arrival after the left row's, in ms.
BOUNDS = {
    f"b.p BETWEEN a.p - {SECOND} AND a.p + INTERVAL '2' SECOND": (-1000, 2000),
    f"b.p > a.p AND b.p - {SECOND} < a.p": (1, 999),
    f"a.p BETWEEN b.p + {SECOND} AND b.p + INTERVAL '3' SECOND": (-3000, -1000),
    "a.p = b.p": (0, 0),
}


def joined(kind: str, condition: str) -> StepwiseQuery:
    sql = f"SELECT a.v, b.v FROM a {kind} JOIN b ON a.k = b.k AND a.v + b.v <> 30 AND {condition}"
    return StepwiseQuery(sql, {})


@pytest.mark.extended(except_for=["b.p BETWEEN a.p -*"])
@pytest.mark.parametrize("kind", ["INNER", "LEFT", "RIGHT", "FULL"])
@pytest.mark.parametrize("condition", BOUNDS)
def test_proctime_interval_join_matches_by_arrival_across_restores(
    kind: str, condition: str
) -> None:
    random, now_ms, (lower_ms, upper_ms) = Random(1), 0, BOUNDS[condition]
    arrivals: dict[str, list[tuple[int, int, int]]] = {"a": [], "b": []}
    with joined(kind, condition) as query:
        for value in range(40):
            table, key, pause_ms = random.choice("ab"), random.randrange(2), random.choice([0, 500])
            query.insert(table, (key, value, 0))
            arrivals[table].append((key, value, now_ms))
            query.advance_time(pause_ms)
            now_ms += pause_ms
            if value % 15 == 14:
                query.restore()
        query.advance_time(3001)
        assert not query.is_updating
        assert not any(harness.snapshot() for harness in query._harnesses.values())
    pairs: list[Any] = [
        (left, right)
        for key, left, left_ms in arrivals["a"]
        for other_key, right, right_ms in arrivals["b"]
        if key == other_key and left + right != 30 and lower_ms <= right_ms - left_ms <= upper_ms
    ]
    matched = {value for pair in pairs for value in pair}
    assert matched
    if kind in ("LEFT", "FULL"):
        pairs += [(value, None) for _, value, _ in arrivals["a"] if value not in matched]
    if kind in ("RIGHT", "FULL"):
        pairs += [(None, value) for _, value, _ in arrivals["b"] if value not in matched]
    assert query.rows == Counter(pairs)


def test_proctime_outer_join_pads_after_the_bound_or_at_the_end_of_input() -> None:
    with joined("LEFT", f"b.p BETWEEN a.p AND a.p + {SECOND}") as query:
        query.insert("a", (1, 1, 0))
        query.advance_time(1000)
        query.insert("a", (1, 2, 0))
        query.watermark(10**12)
        assert query.changes == []
        query.advance_time(1)
        assert query.changes == [(1, None)]
        query.watermark()
        query.advance_time(5000)
        assert query.changes == [(1, None), (2, None)]
