"""Tests that vectorized map, filter and reduce match calling the function on each record."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common import Row
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import MapFunction
from flowyarn.datastream.operator_specs import FilterSpec, FlatMapSpec, MapSpec, ReduceSpec
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn_engine.operators.aggregates import reduce_columns
from flowyarn_engine.operators.functions import column_functions

READING = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
ROW = Types.ROW_NAMED(["id", "ts", "temp"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])
LIMIT = 3

readings = st.lists(
    st.tuples(
        st.sampled_from("abcdefgh"),
        st.integers(-(2**63), 2**63 - 1) | st.integers(-5, 5),
        st.floats(),
    ),
    max_size=40,
)


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the thresholds so that batches with few records and keys are vectorized."""
    monkeypatch.setattr(column_functions, "ROWS_MIN", 1)
    monkeypatch.setattr(reduce_columns, "ROWS_MIN", 1)
    monkeypatch.setattr(reduce_columns, "_KEYS_MIN", 2)
    monkeypatch.setattr(column_functions, "FAILURES_MAX", 1000)
    monkeypatch.setattr(reduce_columns, "FAILURES_MAX", 1000)


def script(records: list[Any]) -> Script:
    events = Script()
    for index, record in enumerate(records):
        events.record(record, index)
        if index % 7 == 6:
            events.watermark(index - 3)
    return events


MAPS = {
    "arithmetic": lambda r: (r[0], r[2] * 1.8 + 32.0),
    "floor-division": lambda r: r[1] // 2,
    "conditions": lambda r: (r[0], r[1] + 1 if r[1] > LIMIT else 0, r[1] > 0 and r[2] > 0.5),
    "concatenation": lambda r: r[0] + "!",
    "reordering": lambda r: (r[2], r[0], r[1], r[0] == "a"),
    "nested-tuple": lambda r: (r[0], (r[1], r[2])),
    "row": lambda r: Row(name=r[0], twice=r[2] * 2, one=1),
    "nested-row": lambda r: (r[0], Row(temp=r[2])),
    "identity": lambda r: r,
    "guarded-division": lambda r: (r[0], r[1] / r[2] if r[2] else 0.0),
}


@pytest.mark.extended(except_for=["arithmetic"])
@pytest.mark.parametrize("name", MAPS)
@settings(max_examples=20, deadline=None)
@given(records=readings, seed=st.integers(0, 500))
def test_vectorized_map_matches_row_results(name: str, records: list, seed: int) -> None:
    check_operator(
        lambda room: OperatorHarness(MapSpec(function=MAPS[name]), room=room),
        script(records),
        seed,
        input_types=[READING],
        compare=repr,
    )


@settings(max_examples=40, deadline=None)
@given(records=readings, seed=st.integers(0, 500))
def test_vectorized_filter_matches_row_results(records: list, seed: int) -> None:
    check_operator(
        lambda room: OperatorHarness(
            FilterSpec(function=lambda r: r[2] > 0.5 or not r[1]), room=room
        ),
        script(records),
        seed,
        input_types=[READING],
        compare=repr,
    )


def numbers_in(line):
    name, *_ = line.split(",")
    return name


def known(line):
    parts = line.split(",")
    if len(parts) == 3 and parts[1] in ("1", "-7", "+1"):
        yield parts[0], int(parts[1]), parts[2]


FLAT_MAPS = {
    "split": lambda line: line.split(),
    "comprehension": lambda line: [(part, 1) for part in line.split(",") if part],
    "conditional-list": lambda line: [line] if line else [],
    "characters": lambda line: line,
    "generator": known,
    "unpacking": numbers_in,
}

lines = st.lists(
    st.text("ab1 ,", max_size=9) | st.sampled_from(["a,1,2.5", "b,-7,1e3", "c,+1,2"]), max_size=30
)


@pytest.mark.extended(except_for=["split"])
@pytest.mark.parametrize("name", FLAT_MAPS)
@settings(max_examples=30, deadline=None)
@given(lines=lines, seed=st.integers(0, 500))
def test_vectorized_flat_map_matches_row_results(name: str, lines: list, seed: int) -> None:
    check_operator(
        lambda room: OperatorHarness(FlatMapSpec(function=FLAT_MAPS[name]), room=room),
        script(lines),
        seed,
        input_types=[Types.STRING()],
        compare=repr,
    )


REDUCES = {
    "sums": lambda a, b: (a[0], a[1] + b[1], a[2] + b[2]),
    "extremes": lambda a, b: (b[0], max(a[1], b[1]), a[2] if a[2] <= b[2] else b[2]),
    "mixed-types": lambda a, b: (a[0], a[1], a[2] + b[1]),
    "guarded-division": lambda a, b: (a[0], a[1] // b[1] if b[1] else a[1], b[2]),
    "concatenation": lambda a, b: (a[0] + b[0], a[1], a[2]),
    "changing-type": lambda a, b: (a[0], a[1] / 2, a[2]),
}


@pytest.mark.extended(except_for=["sums"])
@pytest.mark.parametrize("name", REDUCES)
@settings(max_examples=30, deadline=None)
@given(records=readings, seed=st.integers(0, 500))
def test_vectorized_reduce_matches_row_results(name: str, records: list, seed: int) -> None:
    """Alternate row and columnar batches, with snapshots between batches."""
    check_operator(
        lambda room: OperatorHarness(
            ReduceSpec(function=REDUCES[name]), keys=(lambda r: r[0],), room=room
        ),
        script(records),
        seed,
        input_types=[READING],
        compare=repr,
    )


counts = st.lists(
    st.tuples(
        st.sampled_from("abcdefgh"),
        st.integers(-(2**31), 2**31 - 1) | st.integers(-5, 5),
        st.integers(-(2**63), 2**63 - 1) | st.integers(-5, 5),
    ),
    max_size=40,
)


@pytest.mark.extended
@settings(max_examples=60, deadline=None)
@given(records=counts, seed=st.integers(0, 500))
def test_vectorized_integer_sums_match_row_results(records: list, seed: int) -> None:
    check_operator(
        lambda room: OperatorHarness(
            ReduceSpec(function=lambda a, b: (a[0], a[1] + b[1], b[2] + a[2])),
            keys=(lambda r: r[0],),
            room=room,
        ),
        script(records),
        seed,
        input_types=[Types.TUPLE([Types.STRING(), Types.INT(), Types.LONG()])],
    )


@pytest.fixture(autouse=True)
def ignore_coverage_tracer(monkeypatch: pytest.MonkeyPatch) -> None:
    """The engine does not vectorize functions under a tracer, and `--coverage` installs one."""
    if (tracer := sys.gettrace()) is not None:
        for module in (column_functions, reduce_columns):
            monkeypatch.setattr(module, "is_traced", lambda: sys.gettrace() is not tracer)


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Collect the number of vectorized records for each call of `ColumnFunction.mapped`."""
    counts: list[int] = []
    mapped = column_functions.ColumnFunction.mapped

    def count(self, batch):
        result = mapped(self, batch)
        counts.append(0 if result is None else len(batch))
        return result

    monkeypatch.setattr(column_functions.ColumnFunction, "mapped", count)
    yield counts


def columns(harness: OperatorHarness, records: list, kind=READING) -> list:
    from flowyarn.records.arrow import columns_from_rows
    from flowyarn.records.batch import RecordBatch

    if not harness.records:
        harness.open()
    harness.chain.process_batch(RecordBatch.from_columns(columns_from_rows(records, kind), kind))
    return harness.records


def test_vectorized_map_reads_row_fields_by_name(counted: list[int]) -> None:
    rows = [Row(id="a", ts=1, temp=2.0), Row(id="b", ts=2, temp=3.0)]
    harness = OperatorHarness(MapSpec(function=lambda r: (r.id, r["ts"] * 2, r[2])))
    assert columns(harness, rows, ROW) == [("a", 2, 2.0), ("b", 4, 3.0)]
    assert counted == [2]


def test_vectorized_map_creates_rows_with_field_names(counted: list[int]) -> None:
    harness = OperatorHarness(MapSpec(function=lambda r: Row(temp=r[2], id=r[0])))
    assert columns(harness, [("a", 1, 2.0)]) == [Row(temp=2.0, id="a")]
    assert counted == [1]


def test_row_fields_are_reordered_to_match_declared_type(counted: list[int]) -> None:
    declared = Types.ROW_NAMED(["id", "temp"], [Types.STRING(), Types.DOUBLE()])
    specs = MapSpec(function=lambda r: Row(temp=r[2], id=r[0]))
    harness = OperatorHarness(specs, output_type=declared, convert_output=True)
    assert columns(harness, [("a", 1, 2.0)]) == [Row(id="a", temp=2.0)]
    assert harness.records[0]._fields == ["id", "temp"]
    assert counted == [0]


def test_function_is_not_vectorized_if_a_variable_shadows_the_row_class(counted: list[int]) -> None:
    def of(Row):
        return lambda r: Row(id=r[0])

    harness = OperatorHarness(MapSpec(function=of(dict)))
    assert columns(harness, [("a", 1, 2.0)]) == [{"id": "a"}]
    assert counted == [0]


def test_function_with_side_effects_is_not_vectorized(counted: list[int]) -> None:
    seen = []
    harness = OperatorHarness(MapSpec(function=lambda r: seen.append(r[0]) or r[0]))
    assert columns(harness, [("a", 1, 1.0)]) == ["a"]
    assert counted == []


def test_map_function_object_is_not_vectorized(counted: list[int]) -> None:
    class First(MapFunction):
        def map(self, value):
            return value[0]

    assert columns(OperatorHarness(MapSpec(function=First())), [("a", 1, 1.0)]) == ["a"]
    assert counted == []


def test_vectorized_map_raises_original_error_at_failing_record() -> None:
    harness = OperatorHarness(MapSpec(function=lambda r: 10 // r[1]))
    with pytest.raises(ZeroDivisionError):
        columns(harness, [("a", 5, 1.0), ("b", 0, 1.0), ("c", 1, 1.0)])
    assert harness.records == [2]


def test_vectorization_can_be_disabled_in_the_configuration(counted: list[int]) -> None:
    off = {"python.vectorization.enabled": "false"}
    harness = OperatorHarness(MapSpec(function=lambda r: r[1] + 1), configuration=off)
    assert columns(harness, [("a", 1, 1.0)]) == [2]
    assert counted == []


def test_vectorization_is_disabled_while_sys_settrace_is_active(counted: list[int]) -> None:

    harness = OperatorHarness(MapSpec(function=lambda r: r[1] + 1))
    before = sys.gettrace()
    sys.settrace(lambda *_: None)
    try:
        assert columns(harness, [("a", 1, 1.0)]) == [2]
    finally:
        sys.settrace(before)
    assert counted == [0]


def test_reduce_shares_state_between_columnar_and_row_batches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    vectorized = []
    reduced = reduce_columns.ColumnReduce.reduced

    def count(self, batch):
        result = reduced(self, batch)
        vectorized.append(result is not None)
        return result

    monkeypatch.setattr(reduce_columns.ColumnReduce, "reduced", count)
    total = ReduceSpec(function=lambda a, b: (a[0], a[1] + b[1], a[2] + b[2]))
    harness = OperatorHarness(total, keys=(lambda r: r[0],))
    first = [("a", 1, 0.5), ("b", 2, 0.5), ("a", 3, 0.5), ("a", 4, 0.25), ("c", 1, 1.0)]
    assert columns(harness, first) == [
        ("a", 1, 0.5),
        ("b", 2, 0.5),
        ("a", 4, 1.0),
        ("a", 8, 1.25),
        ("c", 1, 1.0),
    ]
    assert columns(harness, [("a", 1, 0.0), ("d", 1, 0.0)])[5:] == [("a", 9, 1.25), ("d", 1, 0.0)]
    assert vectorized == [True, True]
    harness.process_element(("a", 1, 1.0))  # a row moves the state back to the table
    assert harness.records[7:] == [("a", 10, 2.25)]
    assert columns(harness, [("a", 1, 0.0), ("b", 1, 0.0)])[8:] == [("a", 11, 2.25), ("b", 3, 0.5)]
    assert vectorized == [True, True, True]
