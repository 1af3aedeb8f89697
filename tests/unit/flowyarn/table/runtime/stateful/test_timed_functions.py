"""Tests for OVER aggregations, interval joins and temporal joins, and for their lists.

The references are the operators of version 0.1.0, so the comparisons also restore their state.
`FLOWYARN_TEST_SEEDS` sets the number of seeds.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any, Final

import pytest
from sql.growth import BATCH_ROWS, Step, assert_linear, feed, harness_of, shrink_collections
from sql.reference_operators import interval_join as row_interval_join
from sql.reference_operators import over as row_over
from sql.reference_operators import temporal_join as row_temporal_join
from sql.reference_operators.comparison import SEEDS, Case, Comparison, Draws, Time

from flowyarn.datastream.operator_specs import IntervalJoinSpec
from flowyarn.errors import FlowyarnError
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.joins import Interval
from flowyarn.table.plan.ordering import Order
from flowyarn.table.runtime.operators.changelog import ChangelogSpec, Record
from flowyarn.table.runtime.operators.windows import to_ms, to_time
from flowyarn.table.runtime.stateful import interval_join, paged_lists, timed_function
from flowyarn.table.runtime.stateful.function import BatchFunction, Input, Signature
from flowyarn.table.runtime.stateful.interval_join import IntervalJoin
from flowyarn.table.runtime.stateful.over import OverAggregation
from flowyarn.table.runtime.stateful.temporal_join import TemporalRowTimeJoin
from flowyarn.table.runtime.stateful.time_rank import TimeRank
from flowyarn.table.runtime.stateful.top_n import Ranks
from tests.unit.flowyarn.table.runtime.stateful.test_references import (
    TIME,
    JoinInputs,
    T,
    aggregated,
    for_reference,
)

# ---------------------------------------------------------------------------------- comparisons


def clock_of(draws: Draws) -> tuple[Time, Callable[[], dt.datetime]]:
    """Return the time of a comparison, and a source of event times with ties and late rows."""
    time = Time(draws.choice([1_000_000, 0]), draws.choice([10, 500]))
    delay = draws.choice([1, 4, 10])
    draws.ttls_ms = [draws.choice([0, 0, 3, 5]) * time.unit_ms]

    def instant() -> dt.datetime:
        time_ms = (
            time.now_ms + draws.randint(-delay, 1) * time.unit_ms + draws.choice([-1, 0, 0, 1])
        )
        return to_time(time_ms) + dt.timedelta(microseconds=draws.choice([0, 999]))

    return time, instant


def over(draws: Draws, unit: str, is_bounded: bool) -> Case:
    (time, instant), keys = clock_of(draws), tuple(range(draws.randint(0, 2)))
    types, values, calls = aggregated(draws, len(keys))
    calls = calls[: draws.choice([1, 6, 6])]
    calls += [Aggregate("LAG", (len(keys),), types[len(keys)])] * draws.chance(0.3)
    column, in_event_time = len(types), draws.chance(0.7)
    limit = draws.choice([0, 1, 2, 9]) if is_bounded else None
    if is_cleared := limit is not None and unit == "RANGE":
        limit, draws.ttls_ms = limit * time.unit_ms, [0]
    output = [*types, TIME, *[call.data_type for call in calls]]

    def create(ttl_ms: int) -> tuple[Any, Any]:
        changes = ChangelogSpec(ttl_ms=ttl_ms)
        signature = Signature([Input([*types, TIME], keys, False)], output, changes, column)
        return (
            row_over.OverAggregation(
                for_reference(calls), column, in_event_time, unit, limit, changes
            ),
            OverAggregation(signature, calls, column if in_event_time else None, unit, limit),
        )

    return Case(
        create,
        [lambda: (*values(), instant())],
        # After a frame has been cleared, its key can start again with an earlier time.
        lambda row: (row[: len(keys)], is_cleared and row[column]),
        time=time,
        may_lose_watermark=not in_event_time,
        timestamp=lambda record: to_ms(record[column]),
        converts=in_event_time or not any(draws.ttls_ms),  # the conversion restarts this TTL
    )


def join_sources(
    inputs: JoinInputs, instant: Callable[[], dt.datetime]
) -> list[Callable[[], Record]]:
    """Return sources of rows that end with a unique number and the time, followed by the key."""
    numbers = count()
    return [
        inputs.with_key(lambda row=row: (*row(), next(numbers), instant())) for row in inputs.rows
    ]


def interval(draws: Draws, kinds: list[str], in_event_time: bool) -> Case:
    (time, instant), inputs = clock_of(draws), JoinInputs(draws, [T.INT(), TIME])
    kind, keys, draws.ttls_ms = draws.choice(kinds), inputs.key_count, [0]
    lower_ms, upper_ms = sorted(
        draws.randint(-4, 4) * time.unit_ms - draws.chance(0.2) for _ in "lu"
    )
    bounds = Interval(lower_ms, upper_ms, inputs.widths[0] - 1, inputs.widths[1] - 1, in_event_time)
    sides = [inputs.input(side, False) for side in (0, 1)]
    signature = Signature(sides, inputs.types[0] + inputs.types[1], ChangelogSpec())

    class Pairs(row_interval_join.IntervalPairs):
        """Rejects NULL keys, which the planner filters out before an inner join."""

        def process_element(self, left: Record, right: Record, ctx: Any) -> Any:
            return [] if None in left[:keys] else super().process_element(left, right, ctx)

    def create(_: int) -> tuple[Any, Any]:
        function = IntervalJoin(signature, kind, inputs.condition, "UTC", bounds)
        if not in_event_time:
            return row_interval_join.ProcTimeIntervalJoin(kind, inputs.matching, bounds), function
        if kind != "INNER":
            return row_interval_join.IntervalJoin(kind, inputs.matching, bounds), function
        pairs = Pairs(inputs.matching, keys)
        return IntervalJoinSpec(
            lower_ms=lower_ms,
            lower_inclusive=True,
            upper_inclusive=True,
            upper_ms=upper_ms,
            function=pairs,
        ), function

    return Case(
        create,
        join_sources(inputs, instant),
        lambda row: row,
        time=time,
        may_lose_watermark=kind != "INNER",  # that reference would revive expired rows
        timestamp=(lambda record: to_ms(record[-1 - keys])) if in_event_time else None,
        converts=True,
    )


def temporal(draws: Draws) -> Case:
    (time, instant), inputs = clock_of(draws), JoinInputs(draws, [T.INT(), TIME])
    is_outer, is_batch = draws.chance(), draws.chance(0.15)
    kinds = not is_batch and draws.chance(), draws.chance()
    times = inputs.widths[0] - 1, inputs.widths[1] - 1
    sides = [inputs.input(side, kinds[side]) for side in (0, 1)]

    def create(ttl_ms: int) -> tuple[Any, Any]:
        changes = ChangelogSpec(any(kinds), kinds[0], None, is_batch, 0 if is_batch else ttl_ms)
        signature = Signature(sides, inputs.types[0] + inputs.types[1], changes)
        return (
            row_temporal_join.TemporalRowTimeJoin(
                is_outer, inputs.matching, times, kinds, changes, inputs.key_count
            ),
            TemporalRowTimeJoin(signature, is_outer, inputs.condition, "UTC", times),
        )

    return Case(
        create,
        list(map(draws.changes, join_sources(inputs, instant), kinds)),
        lambda row: row[: inputs.key_count],
        is_batch=is_batch,
        time=time,
        may_lose_watermark=False,
        converts=True,
    )


OUTER_KINDS: Final = ["LEFT", "RIGHT", "FULL"]
CASES: Final[dict[str, Callable[[Draws], Case]]] = {
    "over_rows": lambda draws: over(draws, "ROWS", True),
    "over_range": lambda draws: over(draws, "RANGE", True),
    "over_unbounded": lambda draws: over(draws, draws.choice(["ROWS", "RANGE"]), False),
    "inner_interval_join": lambda draws: interval(draws, ["INNER"], True),
    "outer_interval_join": lambda draws: interval(draws, OUTER_KINDS, True),
    "processing_time_interval_join": lambda draws: interval(draws, ["INNER", *OUTER_KINDS], False),
    "temporal_join": temporal,
}


@pytest.mark.extended(except_for=["0-*", "1-*", "2-*"])
@pytest.mark.slow(except_for=["0-over_rows"])
@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("seed", SEEDS)
def test_timed_function_agrees_with_reference(
    name: str, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    draws = Draws(seed)
    draws.seed(f"{name} {seed}")
    if draws.chance(0.3):
        monkeypatch.setattr(timed_function, "_TIMERS_MAX", 2)
        monkeypatch.setattr(timed_function, "_RELEASED_BYTES_MAX", 200)
        monkeypatch.setattr(timed_function, "_UNLIMITED_ROWS_MAX", 0)
        monkeypatch.setattr(interval_join, "_PAIRS_BYTES_MAX", 4000)
    if seed % 3:
        shrink_collections(monkeypatch, inline=seed % 3, page=3)
        monkeypatch.setattr(paged_lists, "VALUES_PER_SEARCH", 1)
        monkeypatch.setattr(interval_join, "VALUES_PER_SEARCH", 1)
    Comparison(draws, CASES[name](draws), tmp_path).run()


# --------------------------------------------------------------------------------------- growth

#: The records consist of a number, the time and the key.
SOURCE: Final = Input([T.BIGINT(), TIME, T.INT()], [2], False)
PAIRS: Final = Signature([SOURCE] * 2, [T.BIGINT(), TIME] * 2, ChangelogSpec())


def over_numbers(
    unit: str, limit: int | None, time: int | None = 1, ttl_ms: int = 0
) -> BatchFunction:
    calls = [Aggregate(name, (0,), T.BIGINT(), name == "COUNT") for name in ("SUM", "MIN", "COUNT")]
    types = [*SOURCE.types, *[T.BIGINT()] * len(calls)]
    return OverAggregation(
        Signature([SOURCE], types, ChangelogSpec(ttl_ms=ttl_ms)), calls, time, unit, limit
    )


#: Functions for a number of rows. Each retains a share of them, and emits few rows per input row.
FUNCTIONS: Final[dict[str, Callable[[int], BatchFunction]]] = {
    "over_range": lambda rows: over_numbers("RANGE", rows // 2),
    "outer_interval_join": lambda rows: IntervalJoin(
        PAIRS, "FULL", None, "UTC", Interval(rows // 2, rows // 2 + 1, 1, 1)
    ),
    "temporal_join": lambda _: TemporalRowTimeJoin(PAIRS, True, None, "UTC", (1, 1)),
    "over_rows": lambda rows: over_numbers("ROWS", rows // 2),
    "over_unbounded": lambda _: over_numbers("RANGE", None),
    "over_processing_time": lambda rows: over_numbers("ROWS", rows // 2, None),
    "inner_interval_join": lambda _: IntervalJoin(
        PAIRS, "INNER", None, "UTC", Interval(1, 2, 1, 1)
    ),
    "time_rank": lambda _: TimeRank(
        Signature([SOURCE], SOURCE.types, ChangelogSpec()), Ranks((Order(1),))
    ),
}


def hot_key(inputs: int, rows: int, pattern: str) -> Iterator[Step]:
    for start in range(0, rows, BATCH_ROWS):
        times = {number: number for number in range(start, start + BATCH_ROWS)}
        if pattern == "ties":
            times = dict.fromkeys(times, 0)
        elif pattern == "stragglers":
            times[start] = start // 4
        records = [(number, to_time(time_ms), 7) for number, time_ms in times.items()]
        yield from [(side, records) for side in range(inputs)]
        if pattern == "lagging":
            yield start // 2


@pytest.mark.extended(except_for=["rocksdb-lagging-outer_interval_join"])
@pytest.mark.slow
@pytest.mark.parametrize("name", FUNCTIONS)
@pytest.mark.parametrize("pattern", ["lagging", "ties", "stragglers"])
@pytest.mark.parametrize("backend", ["rocksdb", "hashmap"])
def test_work_for_a_hot_key_grows_linearly(
    name: str, pattern: str, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(paged_lists, "VALUES_PER_SEARCH", 2)
    monkeypatch.setattr(interval_join, "VALUES_PER_SEARCH", 2)

    def case(rows: int) -> tuple[BatchFunction, Iterator[Step]]:
        function = FUNCTIONS[name](rows)
        return function, hot_key(len(function.signature.inputs), rows, pattern)

    assert_linear(case, backend, tmp_path, rows=800)


@pytest.mark.parametrize("name", ["over_range", "outer_interval_join", "idle"])
def test_expired_key_leaves_no_state(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink_collections(monkeypatch, inline=4, page=4)
    function = over_numbers("ROWS", 30, ttl_ms=10) if name == "idle" else FUNCTIONS[name](50)
    with harness_of(function, "hashmap", tmp_path) as harness:
        feed(harness, [*hot_key(len(function.signature.inputs), 50, "lagging"), 50])
        assert harness.snapshot()
        harness.advance_time(10)
        harness.process_watermark(10_000)
        assert not harness.snapshot()


@pytest.mark.parametrize("name", ["over_range", "outer_interval_join", "temporal_join"])
def test_null_event_time_is_rejected(name: str, tmp_path: Path) -> None:
    with (
        pytest.raises(FlowyarnError, match="event time is NULL"),
        harness_of(FUNCTIONS[name](2), "hashmap", tmp_path) as harness,
    ):
        harness.process_element((1, None, 7))


def test_temporal_join_retains_a_late_version_for_late_rows(tmp_path: Path) -> None:
    current, late, row = [(time_ms, to_time(time_ms), 7) for time_ms in (20, 10, 15)]
    with harness_of(FUNCTIONS["temporal_join"](0), "hashmap", tmp_path) as harness:
        feed(harness, [(1, [current]), 30, (1, [late]), 40, (0, [row])])
        assert harness.records == [row[:2] + late[:2]]
