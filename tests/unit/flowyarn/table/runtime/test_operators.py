"""Tests for SQL operators under arbitrary batching, restores and rescaling."""

from __future__ import annotations

import datetime
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row, RowKind
from flowyarn.datastream import DataStream
from flowyarn.datastream.operator_specs import CalcSpec
from flowyarn.datastream.transformations import walk
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataTypes
from flowyarn.records.sql_types import record_type
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn.table.runtime.stateful import function
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn.testing import batching_check as check
from flowyarn.testing.output import Emitted

EPOCH = datetime.datetime(1970, 1, 1)
KINDS = {0: 1, 1: -1, 2: 1, 3: -1}
TYPES = Types.ROW_NAMED(["k", "v", "ts"], [Types.STRING(), Types.LONG(), Types.SQL_TIMESTAMP()])


def environment() -> StreamTableEnvironment:
    """Create an environment with insert-only event-time tables `a` and `b` and updating table
    `c`.
    """
    tables = StreamTableEnvironment.create()
    tables.get_config().set("table.exec.mini-batch.allow-latency", "0 ms")
    row = Row("", 0, EPOCH)
    schema = Schema.new_builder().column("k", DataTypes.STRING()).column("v", DataTypes.BIGINT())
    schema.column("ts", DataTypes.TIMESTAMP(3)).watermark("ts", "ts")
    for name in ("a", "b"):
        stream = tables._env.from_collection([row], TYPES)
        tables.create_temporary_view(name, tables.from_data_stream(stream, schema.build()))
    changes = tables.from_changelog_stream(tables._env.from_collection([row], TYPES))
    tables.create_temporary_view("c", changes)
    ratios = tables.sql_query("SELECT k, CAST(v AS DOUBLE) AS v, ts FROM c")
    tables.create_temporary_view("ratios", ratios)
    return tables


TABLES = environment()


def operator(query: str, name: str) -> Callable[..., OperatorHarness]:
    """Return a harness factory for the named operator in the query's job."""
    stream = TABLES._session.translation().stream(TABLES.sql_query(query)._relation)
    step = stream._transformation
    while not step.name.startswith(name):
        step = step.inputs[0]
    data_stream = DataStream(TABLES._env, step)

    def make(room: Any = None, **options: Any) -> OperatorHarness:
        return OperatorHarness.of(data_stream, room=room, **options)

    specs = [getattr(transformation, "spec", None) for transformation in walk(step.inputs[:1])]
    make.step = step  # type: ignore[attr-defined]
    make.calculations = [  # type: ignore[attr-defined]
        spec.calculation for spec in specs if isinstance(spec, CalcSpec)
    ]
    return make


def as_given(script: Script, make: Callable[..., OperatorHarness]) -> Script:
    """Apply the projections upstream of the operator to the script's records."""
    rows: list[Any] = left(script)
    for calculation in make.calculations:  # type: ignore[attr-defined]
        rows = calculation.project(rows)
    remaining = iter(rows)
    events = Script()
    for kind, value, timestamp, side in script.steps:
        events.steps.append((kind, next(remaining) if kind == "record" else value, timestamp, side))
    return events


def table_of(emitted: list[Emitted]) -> Counter[tuple[Any, ...]]:
    """Return the rows that remain after applying all changes."""
    rows: Counter[tuple[Any, ...]] = Counter()
    for element in emitted:
        if element.kind == "record":
            rows[element.value[:-1]] += KINDS[element.value[-1]]
    return +rows


records = st.lists(
    st.tuples(st.sampled_from("ab"), st.none() | st.integers(0, 4), st.integers(0, 30_000)),
    max_size=25,
)


def new_rows(records: list[tuple[Any, ...]], inputs: int = 1, kinds: bool = False) -> Script:
    """Build a script of event-time rows and periodic watermarks for one or two inputs."""
    script, latest = Script(), 0
    for number, (key, value, at_ms) in enumerate(records):
        latest = max(latest, at_ms)
        row = (key, value, EPOCH + datetime.timedelta(milliseconds=at_ms))
        script.record((*row, 0) if kinds else row, at_ms, number % inputs)
        if number % 5 == 4:
            script.watermark(latest - 8_000)
    return script


def changes(records: list[tuple[Any, ...]], inputs: int = 1) -> Script:
    """Build a script that inserts rows and later deletes some of them."""
    script = Script()
    there: list[list[tuple[Any, ...]]] = [[], []]
    for number, (key, value, draw) in enumerate(records):
        side = number % inputs
        if there[side] and draw % 3 == 0:
            row = there[side].pop(draw % len(there[side]))
            script.record((*row, RowKind.DELETE.value), None, side)
        else:
            row = (key, value, EPOCH)
            there[side].append(row)
            script.record((*row, RowKind.INSERT.value), None, side)
    return script


def without_time(script: Script) -> Script:
    """Remove the column `ts` from changes, like the projection upstream of GROUP BY."""
    return Script([(kind, (*row[:2], row[-1]), at, side) for kind, row, at, side in script.steps])


AGGREGATES = "COUNT(*), COUNT(v), SUM(v), MIN(v), MAX(v), AVG(v), COUNT(DISTINCT v)"


#: Pairs of the minimum batch size at which GROUP BY merges changes, and the state backend.
GROUPED = [(128, "hashmap"), (1, "hashmap"), (1, "rocksdb")]


@pytest.mark.extended(except_for=["128-hashmap"])
@pytest.mark.parametrize(("together_min", "backend"), GROUPED)
@settings(max_examples=25, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_group_aggregate_matches_reference_result(
    together_min: int, backend: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    make = operator(f"SELECT k, {AGGREGATES} FROM c GROUP BY k", "GroupAggregate")
    on_backend = partial(make, configuration={"state.backend.type": backend})
    rescaled = check.RESCALED_SHARE if together_min > 1 else 0  # compares individual changes
    with (
        patch.object(function, "NET_CHANGES_ROWS_MIN", together_min),
        patch.object(check, "RESCALED_SHARE", rescaled),
    ):
        emitted = check_operator(on_backend, without_time(changes(records)), seed, compare=table_of)
    rows = table_of([Emitted("record", row) for row in left(changes(records))])
    expected = Counter()
    for key in {row[0] for row in rows}:
        values = [row[1] for row in rows.elements() if row[0] == key]
        present = [value for value in values if value is not None]
        has_values = bool(present)
        average = int(sum(present) / len(present)) if has_values else None
        expected[
            key, len(values), len(present), sum(present) if has_values else None,
            min(present, default=None), max(present, default=None), average, len(set(present)),
        ] = 1  # fmt: skip
    assert table_of(emitted) == expected


@pytest.mark.extended
@settings(max_examples=25, deadline=None)
@given(records=records, each=st.integers(1, 9))
def test_group_aggregate_result_is_the_same_for_rows_and_columns(
    records: list[tuple[Any, ...]], each: int
) -> None:
    aggregates = "COUNT(*), COUNT(v), SUM(v), MIN(v), MAX(ts), AVG(v)"
    make = operator(f"SELECT k, {aggregates} FROM a GROUP BY k", "GroupAggregate")
    rows = as_given(new_rows(records), make)
    (source,) = make.step.spec.function.signature.inputs  # type: ignore[attr-defined]
    type_info = record_type(source.types)
    with make() as one_by_one, make() as combined:
        for row in left(rows):
            one_by_one.process_element(row)
        for first in range(0, len(records), each):
            part = columns_from_rows(left(rows)[first : first + each], type_info)
            combined.process_batch(RecordBatch.from_columns(part, type_info))
        assert table_of(combined.emitted) == table_of(one_by_one.emitted)
        keys = [element.value[0] for element in combined.emitted if element.kind == "record"]
        assert len(keys) <= 2 * len(one_by_one.emitted)


@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
def test_idle_groups_expire_after_state_ttl(backend: str) -> None:
    TABLES.get_config().set("table.exec.state.ttl", "10 s")
    try:
        make = operator("SELECT k, SUM(v) FROM c GROUP BY k", "GroupAggregate")
    finally:
        TABLES.get_config().set("table.exec.state.ttl", "0 s")
    with (
        patch.object(function, "NET_CHANGES_ROWS_MIN", 1),
        make(configuration={"state.backend.type": backend}) as harness,
    ):
        harness.process_elements(("a", 1, 0), ("b", 2, 0))
        harness.advance_time(6_000)
        harness.process_elements(("b", 3, 0))
        harness.advance_time(6_000)
        harness.process_elements(("a", 1, 3), ("a", 7, 0), ("b", 4, 0))
        rows = [
            element.value
            for element in harness.emitted
            if element.kind == "record" and element.value[-1] != 1
        ]
    assert rows == [("a", 1, 0), ("b", 2, 0), ("b", 5, 2), ("a", 7, 0), ("b", 9, 2)]


def left(script: Script) -> list[tuple[Any, ...]]:
    """Return the records of a script."""
    return [value for kind, value, _, _ in script.steps if kind == "record"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "name"),
    [
        (
            "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC) AS n "
            "FROM c) WHERE n <= 2",
            "Rank",
        ),
        (
            "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) AS n "
            "FROM c) WHERE n = 1",
            "Rank",
        ),
        ("SELECT DISTINCT k, v FROM c", "GroupAggregate"),
    ],
)
@settings(max_examples=25, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_rank_and_distinct_on_updating_input_are_independent_of_batching(
    query: str, name: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    script = changes(records) if name == "Rank" else without_time(changes(records))
    check_operator(operator(query, name), script, seed, watermarks=False, compare=table_of)


def with_nan(script: Script) -> Script:
    """Convert the values to floats, replacing the largest with a new NaN object each time."""
    events = Script()
    for kind, (key, value, *others), timestamp, side in script.steps:
        number = float("nan") if value == 4 else value if value is None else float(value)
        events.steps.append((kind, (key, number, *others), timestamp, side))
    return events


def stringified_table(emitted: list[Emitted]) -> Counter[tuple[Any, ...]]:
    """Return the final table with values as strings, so that NaN compares equal to itself."""
    rows = [
        (*map(str, element.value[:-1]), element.value[-1])
        for element in emitted
        if element.kind == "record"
    ]
    return table_of([Emitted("record", row) for row in rows])


@pytest.mark.extended(except_for=["hashmap"])
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@settings(max_examples=10, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_nan_sorts_as_greatest_value(
    backend: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    rows = list(table_of([Emitted("record", row) for row in left(changes(records))]).elements())
    script = with_nan(changes(records))
    groups = {key: [value for k, value, _ in rows if k == key] for key in {k for k, _, _ in rows}}

    def check(query: str, name: str, expected: list[tuple[Any, ...]]) -> None:
        make = partial(operator(query, name), configuration={"state.backend.type": backend})
        steps = script if name == "Rank" else without_time(script)
        emitted = check_operator(make, steps, seed, watermarks=False, compare=stringified_table)
        texts = {4: "nan", None: "None", **{n: f"{n}.0" for n in range(4)}}
        assert stringified_table(emitted) == Counter(
            [
                (key, *[texts[value] for value in values], *counts)
                for key, values, *counts in expected
            ]
        )

    check(
        "SELECT k, MIN(v), MAX(v), COUNT(DISTINCT v) FROM ratios GROUP BY k",
        "GroupAggregate",
        [
            (key, (min(non_null, default=None), max(non_null, default=None)), str(len(non_null)))
            for key, values in groups.items()
            for non_null in [{value for value in values if value is not None}]
        ],
    )
    check(
        "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY v DESC) AS n "
        "FROM ratios) WHERE n <= 2",
        "Rank",
        [
            (key, (value,), str(EPOCH))
            for key, values in groups.items()
            for value in sorted(values, key=lambda value: -1 if value is None else value)[-2:]
        ],
    )


@pytest.mark.extended(except_for=["JOIN"])
@pytest.mark.parametrize("kind", ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
@settings(max_examples=25, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_regular_join_of_updating_tables_matches_reference_result(
    kind: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    make = operator(f"SELECT * FROM c {kind} c AS d ON c.k = d.k AND c.v <= d.v", "Join")
    script = with_keys(changes(records, inputs=2))
    emitted = check_operator(make, script, seed, watermarks=False, compare=table_of)
    sides = [table_of([Emitted("record", v) for t, v, _, n in changes(records, 2).steps if n == i])
             for i in (0, 1)]  # fmt: skip
    lefts, rights = [list(side.elements()) for side in sides]
    expected = Counter(
        [(*a, *b) for a in lefts for b in rights if a[0] == b[0] and None not in (a[1], b[1])
         and a[1] <= b[1]]
    )  # fmt: skip
    nothing = (None, None, None)
    if kind in ("LEFT JOIN", "FULL JOIN"):
        expected += Counter([(*a, *nothing) for a in lefts if not matches(a, rights)])
    if kind in ("RIGHT JOIN", "FULL JOIN"):
        expected += Counter([(*nothing, *b) for b in rights if not matches(b, lefts, after=True)])
    assert table_of(emitted) == expected


def matches(row: tuple[Any, ...], others: list[tuple[Any, ...]], after: bool = False) -> bool:
    """Return whether `row` has a matching row in `others`."""
    pairs = [(other, row) if after else (row, other) for other in others]
    return any(a[0] == b[0] and None not in (a[1], b[1]) and a[1] <= b[1] for a, b in pairs)


def with_keys(script: Script) -> Script:
    """Insert the join key after the columns of each row, as the join operator expects."""
    events = Script()
    for kind, value, timestamp, side in script.steps:
        events.steps.append((kind, (*value[:-1], value[0], value[-1]), timestamp, side))
    return events


WINDOWS = {
    "TUMBLE": ("TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '10' SECOND)", 10, 10),
    "HOP": ("HOP(TABLE a, DESCRIPTOR(ts), INTERVAL '4' SECOND, INTERVAL '12' SECOND)", 4, 12),
}


@pytest.mark.extended
@pytest.mark.parametrize("kind", list(WINDOWS))
@settings(max_examples=40, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_window_aggregate_matches_reference_result(
    kind: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    call, slide_s, size_s = WINDOWS[kind]
    make = operator(
        f"SELECT k, window_start, {AGGREGATES} FROM TABLE({call}) "
        "GROUP BY k, window_start, window_end",
        "WindowAggregate",
    )
    in_time = sorted(records, key=lambda record: record[2])
    script = as_given(new_rows(in_time), make)
    emitted = check_operator(make, script, seed, compare=rows_of)
    expected = Counter()
    for start_s in range(-size_s, 31, 1):
        if start_s % slide_s:
            continue
        for key in "ab":
            inside = [
                record
                for record in records
                if record[0] == key and 0 <= record[2] - start_s * 1000 < size_s * 1000
            ]
            if inside:
                expected[key, start_s, len(inside)] = 1
    actual = Counter(
        [(row[0], round((row[1] - EPOCH).total_seconds()), row[4]) for row in rows_of(emitted)]
    )
    assert actual == expected


def test_window_operator_reports_that_it_awaits_a_watermark_while_a_window_is_open() -> None:
    query = f"SELECT k, COUNT(*) FROM TABLE({WINDOWS['TUMBLE'][0]}) GROUP BY k, window_start"
    make = operator(f"{query}, window_end", "WindowAggregate")
    [(_, row, timestamp, _)] = as_given(new_rows([("a", 1, 3000)]), make).steps[:1]
    with make() as harness:
        (windows,) = harness.chain.operators.values()
        assert not windows.awaits_event_time()
        harness.process_element(row, timestamp)
        assert windows.awaits_event_time()
        harness.process_watermark(10**15)
        assert not windows.awaits_event_time()


IN_WINDOWS = "SELECT * FROM TABLE(TUMBLE(TABLE {}, DESCRIPTOR(ts), INTERVAL '5' SECOND))"
SAME_WINDOW = "x.window_start = y.window_start AND x.window_end = y.window_end"


@pytest.mark.extended(except_for=["-hashmap"])
@pytest.mark.parametrize(
    ("kind", "backend"),
    [
        *((kind, "hashmap") for kind in ("", "LEFT", "RIGHT", "FULL", "IN", "NOT IN")),
        ("FULL", "rocksdb"),
    ],
)
@settings(max_examples=25, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_window_join_matches_reference_result(
    kind: str, backend: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    left, right = IN_WINDOWS.format("a"), IN_WINDOWS.format("b")
    query = f"SELECT * FROM ({left}) x {kind} JOIN ({right}) y ON x.k = y.k AND {SAME_WINDOW}"
    if "IN" in kind:
        query = f"{left} AS x WHERE k {kind} (SELECT k FROM ({right}) y WHERE {SAME_WINDOW})"
    in_time = sorted(records, key=lambda record: record[2])
    make = operator(query, "WindowJoin")
    on_backend = partial(make, configuration={"state.backend.type": backend})
    script = as_given(new_rows(in_time, 2), make)
    emitted = check_operator(on_backend, script, seed, compare=rows_of)

    sides = [[(k, v, at // 5_000) for k, v, at in in_time[side::2]] for side in (0, 1)]
    pairs = [(a, b) for a in sides[0] for b in sides[1] if (a[0], a[2]) == (b[0], b[2])]
    unmatched = [
        [record for record in sides[n] if all(record is not pair[n] for pair in pairs)]
        for n in (0, 1)
    ]
    expected = Counter([(a[:2], b[:2]) for a, b in pairs] if "IN" not in kind else [])
    if kind == "IN":
        expected = Counter([(record[:2], ()) for record in sides[0] if record not in unmatched[0]])
    elif kind == "NOT IN":
        expected = Counter([(record[:2], ()) for record in unmatched[0]])
    if kind in ("LEFT", "FULL"):
        expected += Counter([(record[:2], (None, None)) for record in unmatched[0]])
    if kind in ("RIGHT", "FULL"):
        expected += Counter([((None, None), record[:2]) for record in unmatched[1]])
    assert (
        Counter(
            [
                (element.value[:2], element.value[6:8])
                for element in emitted
                if element.kind == "record"
            ]
        )
        == expected
    )


def rows_of(emitted: list[Emitted]) -> Counter[tuple[Any, ...]]:
    """Return the emitted rows with their counts."""
    return Counter([element.value for element in emitted if element.kind == "record"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "name"),
    [
        (
            "SELECT k, window_end, COUNT(*) FROM TABLE(SESSION(TABLE a PARTITION BY k, "
            "DESCRIPTOR(ts), INTERVAL '3' SECOND)) GROUP BY k, window_start, window_end",
            "WindowAggregate",
        ),
        (
            "SELECT * FROM TABLE(SESSION(TABLE a PARTITION BY k, DESCRIPTOR(ts), "
            "INTERVAL '3' SECOND))",
            "AssignWindows",
        ),
        (
            "SELECT k, window_end, SUM(v) FROM TABLE(CUMULATE(TABLE a, DESCRIPTOR(ts), "
            "INTERVAL '5' SECOND, INTERVAL '15' SECOND)) GROUP BY k, window_start, window_end",
            "WindowAggregate",
        ),
        (
            "SELECT k, SUM(v) OVER (PARTITION BY k ORDER BY ts RANGE BETWEEN INTERVAL '9' SECOND "
            "PRECEDING AND CURRENT ROW) FROM a",
            "OverAggregate",
        ),
        ("SELECT k, COUNT(v) OVER (PARTITION BY k ORDER BY ts) FROM a", "OverAggregate"),
    ],
)
@settings(max_examples=25, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_event_time_operators_are_independent_of_batching(
    query: str, name: str, records: list[tuple[Any, ...]], seed: int
) -> None:
    in_time = sorted(records, key=lambda record: record[2])
    make = operator(query, name)
    check_operator(make, as_given(new_rows(in_time), make), seed, compare=rows_of)


@pytest.mark.extended
@settings(max_examples=40, deadline=None)
@given(records=records, seed=st.integers(0, 500))
def test_interval_join_emits_pairs_within_bounds(records: list[tuple[Any, ...]], seed: int) -> None:
    make = operator(
        "SELECT a.v, b.v FROM a JOIN b ON a.k = b.k AND b.ts BETWEEN a.ts - INTERVAL '4' SECOND "
        "AND a.ts + INTERVAL '2' SECOND",
        "Interval",
    )
    in_time = sorted(records, key=lambda record: record[2])
    script = new_rows(in_time, inputs=2)
    script.steps = [
        (kind, (*value, value[0]) if kind == "record" else value, at, side)
        for kind, value, at, side in script.steps
    ]
    emitted = check_operator(make, script, seed, watermarks=False, compare=rows_of)
    sides = in_time[::2], in_time[1::2]
    pairs = [(a, b) for a in sides[0] for b in sides[1] if a[0] == b[0]]
    near = [(a, b) for a, b in pairs if -4_000 <= b[2] - a[2] <= 2_000]
    assert len(list(rows_of(emitted).elements())) == len(near)
