"""Growth, cleanup and conversion of the state of one hot key, with many ties."""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest
from sql.growth import Step, assert_linear, feed, harness_of, in_batches, shrink_collections

from flowyarn.records.data_types import DataTypes
from flowyarn.table.functions.aggregates import AGGREGATES
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.plan.ordering import Order
from flowyarn.table.plan.windows import Windows
from flowyarn.table.runtime.operators.changelog import DELETE, INSERT, ChangelogSpec, Record
from flowyarn.table.runtime.operators.windows import to_time
from flowyarn.table.runtime.stateful.function import BatchFunction, Input, Signature
from flowyarn.table.runtime.stateful.group_aggregate import GroupAggregation
from flowyarn.table.runtime.stateful.top_n import FirstRows, Ranks, TopN
from flowyarn.table.runtime.stateful.upserts import ChangelogNormalizer, SinkUpsertMaterializer
from flowyarn.table.runtime.stateful.window_contents import Aggregates, AllRows, JoinedRows, TopRows
from flowyarn.table.runtime.stateful.windows import AlignedWindows, SessionWindows
from flowyarn.testing import OperatorHarness
from flowyarn.testing.harness import read_snapshot
from flowyarn_engine.state.snapshot import write_snapshot

Case = tuple[BatchFunction, list[Step]]

LONG, TIMESTAMP = DataTypes.BIGINT(), DataTypes.TIMESTAMP(3)
TYPES: Final = [LONG, LONG, DataTypes.STRING(), TIMESTAMP, TIMESTAMP, LONG]
UNIQUE, TIED, TEXT, TIME, END, KEY = range(6)
DAY_MS: Final = 86_400_000
BACKENDS = pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])


def row(number: int) -> Record:
    unique = 100_000 + number * 7_919 % 100_003
    return unique, number % 2, str(unique), to_time(number), to_time(DAY_MS), 7


def records(count: int, retracts: bool) -> Iterator[Record]:
    """Yield rows of one key. Retractions remove a third of them."""
    for number in range(count):
        yield (*row(number), INSERT) if retracts else row(number)
        if retracts and number % 3 == 2:
            yield (*row(number // 2), DELETE)


def signature(output: list[Any], retracts: bool, **changes: Any) -> Signature:
    return Signature([Input(TYPES, [KEY], retracts)], output, ChangelogSpec(retracts, **changes))


def call(name: str, column: int = UNIQUE, distinct: bool = False) -> Aggregate:
    return Aggregate(name, (column,), AGGREGATES[name][1]([TYPES[column]]), distinct)


def grouped(aggregate: Aggregate, retracts: bool, count: int, ttl_ms: int = 0) -> Case:
    types = signature(
        [LONG, aggregate.data_type], retracts, output_has_row_kind=True, ttl_ms=ttl_ms
    )
    return GroupAggregation(types, [aggregate]), in_batches(records(count, retracts))


def maximum_percentile(count: int) -> Case:
    function, _ = grouped(Aggregate("PERCENTILE", (UNIQUE, TIED), DataTypes.DOUBLE()), True, 0)
    rows = [(value, 1, *rest) for value, _, *rest in records(count, True)]
    # Each row rewrites its whole path. In full batches, the small run would share most inner nodes
    # even with 5,000 rows, and the bytes would grow by a factor of 5.75.
    return function, [(0, rows[start : start + 5]) for start in range(0, len(rows), 5)]


def with_watermarks(rows: Iterable[Record]) -> list[Step]:
    return [step for n, batch in enumerate(in_batches(rows)) for step in (batch, 10 * n)]


def windowed(windows: Windows, aggregate: Aggregate, retracts: bool, count: int) -> Case:
    types = signature([LONG, *[TIMESTAMP] * 3, aggregate.data_type], retracts)
    arguments = types, Aggregates([aggregate], False), None, True
    steps = with_watermarks(records(count, retracts))
    if windows.kind == "SESSION":
        return SessionWindows(windows.size_ms, TIME, *arguments), steps
    return AlignedWindows(windows, [TIME], *arguments), steps


def cumulated(aggregate: Aggregate, count: int) -> Case:
    return windowed(Windows("CUMULATE", count, 25, 0), aggregate, False, count)


def ranked(ranks: Ranks, retracts: bool, count: int, ttl_ms: int = 0) -> Case:
    output = TYPES + [LONG] * ranks.numbered
    types = signature(output, retracts, output_has_row_kind=True, ttl_ms=ttl_ms)
    return (TopN if ranks.order else FirstRows)(types, ranks), in_batches(records(count, retracts))


def final_sort(count: int) -> Case:
    function = TopN(signature(TYPES, True, at_end=True), Ranks((Order(TIED),)))
    return function, in_batches(records(count, True))


def window_top_n(count: int) -> Case:
    arguments = signature(TYPES, True), TopRows(Ranks((Order(TIED),), 1, 10)), None, True
    return AlignedWindows(None, [END], *arguments), in_batches(records(count, True))


def session_rows(count: int) -> Case:
    arguments = signature(TYPES + [TIMESTAMP] * 3, False), AllRows(TIME), None, True
    return SessionWindows(100, TIME, *arguments), with_watermarks(records(count, False))


def open_sessions(count: int) -> Case:
    function, _ = windowed(Windows("SESSION", 2, 2, 0), VISITORS, False, 0)
    return function, in_batches(row(number // 2 * 7 + number % 2) for number in range(count))


def window_join(kind: str, count: int) -> Case:
    output = TYPES[:KEY] * (1 if kind == "SEMI" else 2)
    types = Signature([Input(TYPES, [KEY], False)] * 2, output, ChangelogSpec())
    steps = in_batches(records(count, False))
    steps += in_batches(records(count if kind == "SEMI" else 2, False), side=1)
    return AlignedWindows(None, [END, END], types, JoinedRows(kind, None, "UTC"), None, True), steps


def upserts(function: Any, count: int) -> Case:
    types = signature(TYPES, True, output_has_row_kind=True)
    return function(types), in_batches(records(count, True))


VISITORS: Final = call("COUNT", distinct=True)
TUMBLE, HOP = Windows("TUMBLE", DAY_MS, DAY_MS, 0), Windows("HOP", 150, 50, 0)
CASES: Final[dict[str, Callable[..., Case]]] = {
    "count distinct": partial(grouped, VISITORS, False),
    "top ten": partial(ranked, Ranks((Order(TIED, True),), 1, 10), True),
    "cumulate distinct": partial(cumulated, VISITORS),
    "listagg": partial(windowed, TUMBLE, call("LISTAGG", TEXT), False),
    "window join": partial(window_join, "FULL"),
    "updating count distinct": partial(grouped, VISITORS, True),
    "sum distinct": partial(grouped, call("SUM", distinct=True), False),
    "max": partial(grouped, call("MAX"), True),
    "min of strings": partial(grouped, call("MIN", TEXT), True),
    "percentile": maximum_percentile,
    "last value": partial(grouped, call("LAST_VALUE", TIED), True),
    "updating array_agg": partial(windowed, TUMBLE, call("ARRAY_AGG", TIED), True),
    "hop distinct": partial(windowed, HOP, VISITORS, False),
    "hop listagg distinct": partial(windowed, HOP, call("LISTAGG", TEXT, True), False),
    "cumulate sum": partial(cumulated, call("SUM")),
    "session distinct": partial(windowed, Windows("SESSION", 100, 100, 0), VISITORS, False),
    "open sessions": open_sessions,
    "session rows": session_rows,
    "numbered top ten": partial(ranked, Ranks((Order(TIED),), 1, 10, True), True),
    "deduplication": partial(ranked, Ranks((Order(TIED),), 1, 1, latest_first=True), True),
    "all ranks": partial(ranked, Ranks((Order(KEY),), numbered=True), False),
    "large limit": lambda count: ranked(Ranks((Order(UNIQUE),), 1, count // 2), False, count),
    "first rows": partial(ranked, Ranks((), numbered=True), False),
    "sort": final_sort,
    "window top ten": window_top_n,
    "window semi join": partial(window_join, "SEMI"),
    "normalizer": partial(upserts, ChangelogNormalizer),
    "materializer": partial(upserts, SinkUpsertMaterializer),
}


def stored_entries(harness: OperatorHarness) -> int:
    (operator,) = harness.chain.operators.values()
    table = operator.keyed_backend().tables().get("entries")
    return sum(len(entries) for _, entries in table.items()) if table else 0


@pytest.mark.extended(except_for=["window join-hashmap"])
@pytest.mark.slow
@BACKENDS
@pytest.mark.parametrize("name", CASES)
def test_work_grows_with_the_rows(name: str, backend: str, tmp_path: Path) -> None:
    # These cases change random leaves. A tree of 600 rows has about as many leaves as a batch has
    # rows, so the rows share pages. That discount for the small run fades as the tree grows.
    rows = 5_000 if name in ("max", "min of strings", "percentile", "large limit") else 600
    assert_linear(CASES[name], backend, tmp_path, rows)


@pytest.mark.extended(except_for=["count distinct"])
@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_inline_state_is_converted_and_restores_on_the_other_backend(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink_collections(monkeypatch, inline=10**9, page=8)
    function, steps = CASES[name](1_200)
    with harness_of(function, "hashmap", tmp_path) as harness:
        feed(harness, steps)
        harness.end_input()
        expected = harness.records

    output, snapshot, size = [], None, len(steps) // 4 + 1
    for number, backend in enumerate(["hashmap", "hashmap", "rocksdb", "hashmap"]):
        harness = harness_of(CASES[name](1_200)[0], backend, tmp_path).open(snapshot)
        feed(harness, steps[number * size :][:size])
        pieces = harness.start_snapshot()
        output += harness.records
        feed(harness, steps[(number + 1) * size :][:4])  # the snapshot must not see these changes
        list(write_snapshot(file := io.BytesIO(), pieces))
        snapshot = read_snapshot(file)
        harness.chain.close()
        shrink_collections(monkeypatch, inline=16, page=8)
    harness = harness_of(function, "rocksdb", tmp_path).open(snapshot)
    harness.end_input()
    assert output + harness.records == expected
    assert function.changes.output_has_row_kind or not stored_entries(harness)
    harness.chain.close()


@BACKENDS
@pytest.mark.parametrize("name", ["count distinct", "top ten"])
def test_entries_of_an_expired_key_are_deleted(
    name: str, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink_collections(monkeypatch, inline=16, page=8)
    function, steps = CASES[name](100, ttl_ms=1_000)
    other_key = (*row(0)[:KEY], 8, *[INSERT] * function.changes.input_has_row_kind)
    with harness_of(function, backend, tmp_path) as harness:
        feed(harness, steps)
        for is_alive in (True, False):
            harness.advance_time(600)
            harness.process_element(other_key)
            assert bool(stored_entries(harness)) == is_alive


@BACKENDS
@pytest.mark.parametrize("name", ["count distinct", "top ten"])
def test_entries_of_an_expired_key_are_deleted_without_input(
    name: str, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink_collections(monkeypatch, inline=16, page=8)
    function, steps = CASES[name](100, ttl_ms=1_000)
    with harness_of(function, backend, tmp_path) as harness:
        feed(harness, steps)
        for idle_ms, is_alive in ((999, True), (1_000, False)):
            harness.advance_time(idle_ms)
            while harness.chain.maintain_state():
                pass
            assert bool(stored_entries(harness)) == is_alive


@pytest.mark.parametrize("numbered", [False, True])
def test_top_counts_need_only_the_leading_rows(numbered: bool, tmp_path: Path) -> None:
    random, counts = Random(1), Counter[int]()
    channels: list[list[Record]] = [[], [], []]
    for item in random.choices(range(900), k=3_000):
        channels[item % 3] += [(item, counts[item], DELETE)] * (item in counts)
        counts[item] += 1
        channels[item % 3].append((item, counts[item], INSERT))
    # The halves of an update can be separated by the changes of other subtasks.
    turns = [channel for channel in channels for _ in channel]
    random.shuffle(turns)
    changes = [channel.pop(0) for channel in turns]
    source, output = Input([LONG] * 2, [], True), [LONG] * (2 + numbered)
    types = Signature([source], output, ChangelogSpec(True, True))
    changelogs = []
    for only_improves in (False, True):
        ranks = Ranks((Order(1, True),), 1, 10, numbered, only_improves=only_improves)
        with harness_of(TopN(types, ranks), "hashmap", tmp_path) as harness:
            feed(harness, in_batches(changes))
            assert bool(stored_entries(harness)) != only_improves
            changelogs.append(harness.records)
    assert changelogs[0] == changelogs[1]


def test_unopened_operator_does_not_await_event_time(tmp_path: Path) -> None:
    assert not harness_of(window_top_n(0)[0], "hashmap", tmp_path).chain.awaits_event_time()
