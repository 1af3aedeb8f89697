"""Tests for built-in aggregates of typed fields, with values near the limits of each type."""

from __future__ import annotations

import datetime
import math
import random
from array import array
from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.operator_specs import AggregateSpec, FieldAggregate, WindowSpec
from flowyarn.datastream.transformations import FieldKey
from flowyarn.datastream.window import (
    CountEvictor,
    CountTrigger,
    EventTimeSessionWindows,
    GlobalWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
)
from flowyarn.errors import ProgramError
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn_engine.operators.aggregates import running as running_aggregates

INTEGERS = {8: Types.BYTE(), 16: Types.SHORT(), 32: Types.INT(), 64: Types.LONG()}
KINDS = ("sum", "min", "max", "avg", "count")
KEY = FieldKey((0,))


@pytest.fixture(autouse=True)
def small_batches_on_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Vectorize small batches too. The operator reads the threshold on every call."""
    monkeypatch.setattr(running_aggregates, "COLUMN_ROWS_MIN", 3)


def wrapped(number: int, bits: int) -> int:
    """Wrap `number` around to a signed integer of width `bits`."""
    half = 1 << (bits - 1)
    return (number + half) % (2 * half) - half


def expected(kind: str, values: list[int], bits: int) -> Any:
    if kind == "avg":
        return sum(values) / len(values)  # the total does not wrap around
    if kind == "sum":
        return wrapped(sum(values), bits)
    return {"min": min, "max": max, "count": len}[kind](values)


@st.composite
def extremes(draw: st.DrawFn) -> tuple[int, list[tuple[str, int]]]:
    """Draw a bit width and records with values that tend toward the limits of that width."""
    bits = draw(st.sampled_from(list(INTEGERS)))
    greatest = (1 << (bits - 1)) - 1
    near = st.sampled_from([-greatest - 1, -greatest, -1, 0, 1, greatest - 1, greatest])
    values = near | st.integers(-greatest - 1, greatest)
    return bits, draw(st.lists(st.tuples(st.sampled_from("ab"), values), max_size=40))


def running(records: list[tuple[str, int]]) -> Iterator[tuple[str, list[int]]]:
    """Yield the key of each record and the values of that key so far."""
    values = defaultdict(list)
    for key, value in records:
        values[key].append(value)
        yield key, values[key]


@pytest.mark.extended(except_for=["hashmap-('sum',)"])
@pytest.mark.parametrize("kinds", [("sum",), ("min",), ("max",), KINDS], ids=str)
@settings(max_examples=60)
@given(case=extremes(), seed=st.integers(0, 999))
def test_running_aggregates_follow_java_overflow_rules_for_extreme_integers(
    kinds, case, seed
) -> None:
    bits, records = case
    spec = AggregateSpec(aggregates=tuple(FieldAggregate(kind=kind, field=1) for kind in kinds))
    emitted = check_operator(
        lambda room: OperatorHarness(spec, keys=(KEY,), room=room),
        Script().records(records),
        seed,
        input_types=[Types.TUPLE([Types.STRING(), INTEGERS[bits]])],
    )
    assert [element.value for element in emitted if element.kind == "record"] == [
        (key, *(expected(kind, values, bits) for kind in kinds)) for key, values in running(records)
    ]


@pytest.mark.extended(except_for=["hashmap-('sum',)"])
@pytest.mark.parametrize("kinds", [("sum",), ("avg",), KINDS], ids=str)
@settings(max_examples=40)
@given(case=extremes(), seed=st.integers(0, 999))
def test_batch_mode_aggregates_follow_java_overflow_rules_for_extreme_integers(
    kinds, case, seed
) -> None:
    bits, records = case
    spec = AggregateSpec(aggregates=tuple(FieldAggregate(kind=kind, field=1) for kind in kinds))
    kind_of_records = Types.TUPLE([Types.STRING(), INTEGERS[bits]])
    emitted = check_operator(
        lambda room: OperatorHarness(
            spec, keys=(KEY,), room=room, batch=True, input_types=[kind_of_records]
        ),
        Script().records(records),
        seed,
        input_types=[kind_of_records],
        compare=lambda emitted: sorted(emitted, key=repr),
    )
    assert {element.value for element in emitted if element.kind == "record"} == {
        (key, *(expected(kind, values, bits) for kind in kinds))
        for key, values in dict(running(records)).items()
    }


WINDOWS = {
    "tumbling": {"assigner": TumblingEventTimeWindows.of(Time.milliseconds(10))},
    "sliding": {
        "assigner": SlidingEventTimeWindows.of(Time.milliseconds(20), Time.milliseconds(10))
    },
    "session": {"assigner": EventTimeSessionWindows.with_gap(Time.milliseconds(10))},
    "evicted": {
        "assigner": TumblingEventTimeWindows.of(Time.milliseconds(10)),
        "evictor": CountEvictor.of(1000),
    },
}


@pytest.mark.extended(except_for=["hashmap-evicted-('avg',)"])
@pytest.mark.parametrize("kinds", [("sum",), ("avg",), KINDS], ids=str)
@pytest.mark.parametrize("windows", WINDOWS)
@settings(max_examples=25)
@given(case=extremes(), seed=st.integers(0, 999))
@pytest.mark.slow
def test_window_aggregates_follow_java_overflow_rules_for_extreme_integers(
    windows, kinds, case, seed
) -> None:
    """All records fall into one window (two if sliding) and are interleaved with watermarks."""
    bits, records = case
    spec = WindowSpec(
        **WINDOWS[windows], aggregation=tuple(FieldAggregate(kind=kind, field=1) for kind in kinds)
    )
    kind_of_records = Types.TUPLE([Types.STRING(), INTEGERS[bits]])
    script = Script()
    for index, record in enumerate(records):
        script.record(record, index % 10)
        if index % 7 == 6:
            script.watermark(-10)
    emitted = check_operator(
        lambda room: OperatorHarness(spec, keys=(KEY,), room=room, input_types=[kind_of_records]),
        script,
        seed,
        input_types=[kind_of_records],
        compare=lambda emitted: sorted(emitted, key=repr),
    )
    results = {
        (key, *(expected(kind, values, bits) for kind in kinds))
        for key, values in dict(running(records)).items()
    }
    values = [element.value for element in emitted if element.kind == "record"]
    assert set(values) == results
    assert len(values) == len(results) * (2 if windows == "sliding" else 1)


def test_sums_of_untyped_integers_do_not_overflow() -> None:
    records = [("a", 2**63 - 1)] * 5
    spec = AggregateSpec(aggregates=(FieldAggregate(kind="sum", field=1),))
    with OperatorHarness(spec, keys=(KEY,)) as harness:
        harness.process_elements(*records)
        assert harness.records[-1] == ("a", 5 * (2**63 - 1))
    counted = WindowSpec(
        assigner=GlobalWindows.create(), trigger=CountTrigger.of(5), aggregation=spec.aggregates
    )
    with OperatorHarness(counted, keys=(KEY,)) as harness:
        harness.process_elements(*records)
        assert harness.records == [("a", 5 * (2**63 - 1))]


def faces(spec: Any, rows: list[Any], kind: Any, key: Any = KEY) -> list[list[Any]]:
    """Return the output of four runs of three batches: rows, columns and both alternations."""
    answers = []
    for columns in ((), (0, 1, 2), (1,), (0, 2)):
        with OperatorHarness(spec, keys=(key,)) as harness:
            third = len(rows) // 3
            for index in range(3):
                part = rows[index * third : (index + 1) * third]
                stamps = array("q", [0] * third)
                batch = RecordBatch.from_rows(part, stamps, type_info=kind)
                if index in columns:
                    batch = RecordBatch.from_columns(batch.columns(), kind, stamps)
                harness.process_batch(batch)
            harness.end_input()
            answers.append(harness.records)
    return answers


@pytest.mark.parametrize("aggregates", [("sum",), ("avg",), KINDS], ids=str)
def test_float32_aggregates_match_for_rows_and_columns(aggregates) -> None:
    rng = random.Random(3)
    kind = Types.TUPLE([Types.STRING(), Types.FLOAT()])
    rows = [(rng.choice("ab"), array("f", [rng.random() * 1e6])[0]) for _ in range(300)]
    fields = tuple(FieldAggregate(kind=aggregate, field=1) for aggregate in aggregates)
    tumbling = TumblingEventTimeWindows.of(Time.milliseconds(10))
    for spec in (
        AggregateSpec(aggregates=fields),
        WindowSpec(assigner=tumbling, aggregation=fields),
    ):
        first, *others = faces(spec, rows, kind)
        assert all(other == first for other in others)
        if aggregates == ("sum",):
            assert all(array("f", [value])[0] == value for _, value in first)


def test_result_batches_have_same_type_info_for_rows_and_columns() -> None:
    """Downstream sums need the type to wrap around consistently, regardless of batch size."""
    kind = Types.ROW_NAMED(["word", "n"], [Types.STRING(), Types.INT()])
    several = Types.TUPLE([Types.STRING(), Types.INT(), Types.DOUBLE(), Types.LONG()])
    columns = pa.RecordBatch.from_pydict({"word": ["a"] * 9, "n": pa.array(range(9), pa.int32())})
    for kinds, result_type in (
        (("sum", "avg", "count"), several),
        (("sum",), kind),
        (("avg",), Types.ROW([Types.STRING(), Types.DOUBLE()])),
    ):
        fields = tuple(FieldAggregate(kind=kind, field="n") for kind in kinds)
        tumbling = TumblingEventTimeWindows.of(Time.milliseconds(10))
        for spec in (
            AggregateSpec(aggregates=fields),
            WindowSpec(assigner=tumbling, aggregation=fields),
        ):
            for face in ("rows", "columns"):
                emitted: list[RecordBatch] = []
                with OperatorHarness(spec, keys=(FieldKey(("word",)),)) as harness:
                    harness.output.emit = emitted.append  # type: ignore[method-assign]
                    batch = RecordBatch.from_columns(columns, kind, array("q", [0] * 9))
                    if face == "rows":
                        batch = RecordBatch(batch.rows(), None, batch.timestamps, type_info=kind)
                    harness.process_batch(batch)
                    harness.end_input()
                assert {element.type_info for element in emitted} == {result_type}, (spec, face)


def test_unsigned_columns_widen_to_next_larger_type() -> None:
    """Flink has no unsigned integers, so a uint8 column is treated as SHORT."""
    kind = Types.TUPLE([Types.STRING(), Types.SHORT()])
    spec = AggregateSpec(aggregates=(FieldAggregate(kind="sum", field=1),))
    columns = pa.RecordBatch.from_pydict({"f0": ["a"] * 4, "f1": pa.array([200] * 4, pa.uint8())})
    with OperatorHarness(spec, keys=(KEY,)) as harness:
        harness.process_batch(RecordBatch.from_columns(columns, kind))
        assert harness.records == [("a", 200), ("a", 400), ("a", 600), ("a", 800)]


@pytest.mark.parametrize("kind", ["min", "max", "avg", "sum"])
def test_aggregates_support_uint64_columns(kind) -> None:
    types = Types.TUPLE([Types.STRING(), Types.LONG()])
    spec = AggregateSpec(
        aggregates=(FieldAggregate(kind=kind, field=1), FieldAggregate(kind="count", field=None))
    )
    values = [1, 2**64 - 1, 2**63, 5]
    columns = pa.RecordBatch.from_pydict({"f0": ["a"] * 4, "f1": pa.array(values, pa.uint64())})
    answer = {"min": 1, "max": 2**64 - 1, "avg": sum(values) / 4, "sum": wrapped(sum(values), 64)}
    with OperatorHarness(spec, keys=(KEY,)) as harness:
        harness.process_batch(RecordBatch.from_columns(columns, types))
        assert harness.records[-1] == ("a", answer[kind], 4)


@pytest.mark.parametrize("batch_mode", [False, True])
def test_count_with_composite_key_emits_flattened_key_fields(batch_mode) -> None:
    spec = AggregateSpec(aggregates=(FieldAggregate(kind="count", field=None),))
    with OperatorHarness(spec, keys=(FieldKey((0, 1)),), batch=batch_mode) as harness:
        harness.process_elements(("a", 1, 5.0), ("a", 1, 6.0))
        harness.end_input()
        assert harness.records[-1] == ("a", 1, 2)


@pytest.mark.parametrize("windows", [None, "tumbling", "session"])
@pytest.mark.parametrize("kind", ["sum", "max", "avg", "min_by"])
def test_aggregating_none_raises_an_error_that_names_the_aggregate_and_the_record(
    windows, kind
) -> None:
    fields = (FieldAggregate(kind=kind, field=1),)
    spec = WindowSpec(**WINDOWS[windows], aggregation=fields) if windows else None
    with OperatorHarness(spec or AggregateSpec(aggregates=fields), keys=(KEY,)) as harness:
        harness.process_elements(("a", 1), ("a", 2), timestamps=[0, 0])
        with pytest.raises(ProgramError, match=rf"{kind}\(1\).*NoneType") as failed:
            harness.process_elements(("a", 3), ("a", None), ("a", 4), timestamps=[0, 0, 0])
    assert "('a', None)" in str(failed.value.detail)


#: Sample values by type. The test skips sum and avg for types that do not support them.
VALUES: dict[str, tuple[Any, list[Any]]] = {
    "string": (Types.STRING(), ["", "a", "ä"]),
    "boolean": (Types.BOOLEAN(), [True, False]),
    "byte": (Types.BYTE(), [-128, 1]),
    "double": (Types.DOUBLE(), [0.5, math.inf, math.nan]),
    "float": (Types.FLOAT(), [0.25, 1.5]),
    "big integer": (Types.BIG_INT(), [10**30, 1]),
    "big decimal": (Types.BIG_DEC(), [Decimal("1.0"), Decimal("1.00")]),
    "date": (Types.SQL_DATE(), [datetime.date(1960, 1, 1), datetime.date(2020, 2, 3)]),
}


@pytest.mark.extended(except_for=["hashmap-None"])
@pytest.mark.parametrize("windows", [None, "tumbling", "session"])
@settings(max_examples=40)
@given(data=st.data())
def test_aggregates_match_for_rows_and_columns_across_key_and_value_types(windows, data) -> None:
    key, value = (data.draw(st.sampled_from(list(VALUES))) for _ in range(2))
    kinds = ["min", "max", "count", "min_by", "max_by"]
    if value not in ("string", "boolean", "date"):
        kinds += ["sum", "avg"]
    record = st.tuples(*(st.sampled_from(VALUES[name][1]) for name in (key, value, key)))
    fields = tuple(
        FieldAggregate(kind=kind, field=1, first=data.draw(st.booleans()))
        for kind in data.draw(st.lists(st.sampled_from(kinds), min_size=1, max_size=3))
    )
    types = Types.TUPLE([VALUES[name][0] for name in (key, value, key)])
    spec = WindowSpec(**WINDOWS[windows], aggregation=fields) if windows else None
    records = data.draw(st.lists(record, min_size=3, max_size=30))
    several_keys = data.draw(st.booleans())
    first, *others = faces(
        spec or AggregateSpec(aggregates=fields),
        records,
        types,
        key=FieldKey((0, 2) if several_keys else (0,)),
    )
    for other in others:
        assert list(map(repr, other)) == list(map(repr, first))
