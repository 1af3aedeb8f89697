from __future__ import annotations

import math
import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common import Instant
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import AggregateSpec, FieldAggregate
from flowyarn.datastream.transformations import FieldKey
from flowyarn.errors import ProgramError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import OperatorHarness, Script, check_operator
from flowyarn_engine.operators.aggregates import running

KIND = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
FLOATS = st.floats(-1e6, 1e6)


def spec(*aggregates: tuple[str, int | str | None]) -> AggregateSpec:
    return AggregateSpec(aggregates=tuple(FieldAggregate(kind=k, field=f) for k, f in aggregates))


def expected(kind: str, field: int, records: list[tuple]) -> list[tuple]:
    """Return the result that Flink emits for each record."""
    first: dict = {}
    value: dict = {}
    best: dict = {}
    out = []
    for record in records:
        key, new = record[0], record[field]
        first.setdefault(key, record)
        old = value.get(key)
        if old is None:
            value[key], best[key] = new, record
        elif kind == "sum":
            value[key] = old + new
        elif (new < old) if kind.startswith("min") else (new > old):
            value[key], best[key] = new, record
        if kind.endswith("_by"):
            out.append(best[key])
        else:
            changed = list(first[key])
            changed[field] = value[key]
            out.append(tuple(changed))
    return out


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=60, deadline=None)
@given(
    records=st.lists(st.tuples(st.sampled_from("abc"), st.integers(-99, 99), FLOATS), max_size=40),
    kind=st.sampled_from(["sum", "min", "max", "min_by", "max_by"]),
    field=st.sampled_from([1, 2]),
    seed=st.integers(0, 1000),
    tiny=st.booleans(),
)
def test_aggregates_match_flink_for_rows_and_columns(records, kind, field, seed, tiny) -> None:
    events = Script()
    for index, record in enumerate(records):
        events.record(record, index)
        if index % 6 == 5:
            events.watermark(index)
    before = running.COLUMN_ROWS_MIN
    running.COLUMN_ROWS_MIN = 1 if tiny else before
    try:
        emitted = check_operator(
            lambda room: OperatorHarness(spec((kind, field)), keys=(FieldKey((0,)),), room=room),
            events,
            seed,
            input_types=[KIND],
        )
    finally:
        running.COLUMN_ROWS_MIN = before
    assert [e.value for e in emitted if e.kind == "record"] == expected(kind, field, records)


@pytest.mark.extended(except_for=["hashmap-False-1-sum", "hashmap-False-1-min"])
@pytest.mark.parametrize("kind", ["sum", "min", "max"])
@pytest.mark.parametrize("field", [1, 2])
@pytest.mark.parametrize("others", [False, True])
def test_large_columnar_batches_match_row_results_exactly(kind, field, others) -> None:
    rng = random.Random(7)
    rows = [
        (rng.choice("abcdefgh") * rng.randrange(1, 3), rng.randrange(-9, 9), rng.random() * 1e3)
        for _ in range(6000)
    ]
    types = [Types.STRING(), Types.LONG(), Types.DOUBLE()]
    if not others:
        rows = [(row[0], row[field]) for row in rows]
        types, field = [Types.STRING(), types[field]], 1
    kind_of_rows = Types.TUPLE(types)
    answers = []
    for faces in ("rows", "columns"):
        with OperatorHarness(spec((kind, field)), keys=(FieldKey((0,)),)) as harness:
            for start in range(0, len(rows), 3000):
                batch = RecordBatch.from_rows(rows[start : start + 3000], type_info=kind_of_rows)
                if faces == "columns":
                    batch = RecordBatch.from_columns(batch.columns(), kind_of_rows)
                harness.process_batch(batch)
            answers.append(harness.records)
    assert answers[0] == answers[1]
    if others:
        assert answers[0] == expected(kind, field, rows)


def test_long_sum_wraps_around_with_composite_key() -> None:
    kind = Types.TUPLE([Types.STRING(), Types.INT(), Types.LONG()])
    rows = [("a", i % 2, 2**62) for i in range(4)] * 600
    with OperatorHarness(spec(("sum", 2)), keys=(FieldKey((0, 1)),)) as harness:
        columns = RecordBatch.from_rows(rows, type_info=kind).columns()
        harness.process_batch(RecordBatch.from_columns(columns, kind))
        assert [row[2] for row in harness.records[:6]] == [
            2**62,
            2**62,
            -(2**63),
            -(2**63),
            -(2**62),
            -(2**62),
        ]


def test_multiple_aggregates_are_emitted_in_one_tuple() -> None:
    aggregates = spec(("sum", 1), ("count", None), ("avg", 1), ("min", 2), ("max", 2))
    with OperatorHarness(aggregates, keys=(FieldKey((0,)),)) as harness:
        harness.process_elements(("a", 1, 5.0), ("a", 4, 3.0), ("b", 7, 1.0))
        assert harness.records == [
            ("a", 1, 1, 1.0, 5.0, 5.0),
            ("a", 5, 2, 2.5, 3.0, 5.0),
            ("b", 7, 1, 7.0, 1.0, 1.0),
        ]


def test_aggregate_by_field_name_preserves_row_field_names() -> None:
    with OperatorHarness(spec(("sum", "n")), keys=(FieldKey(("word",)),)) as harness:
        harness.process_elements(Row(word="a", n=1), Row(word="a", n=2))
        assert harness.records == [Row(word="a", n=1), Row(word="a", n=3)]
        assert harness.records[1]._fields == ["word", "n"]


def test_sum_supports_scalar_records_and_callable_keys() -> None:
    with OperatorHarness(spec(("sum", None)), keys=(lambda x: x % 2,)) as harness:
        harness.process_elements(1, 2, 3, 4)
        assert harness.records == [1, 2, 4, 6]


def test_max_by_breaks_ties_with_first_or_last_record() -> None:
    for first, answer in ((True, "x"), (False, "y")):
        max_by = AggregateSpec(aggregates=(FieldAggregate(kind="max_by", field=1, first=first),))
        with OperatorHarness(max_by, keys=(FieldKey((0,)),)) as harness:
            harness.process_elements(("a", 3, "x"), ("a", 3, "y"))
            assert harness.records[1][2] == answer


@pytest.mark.parametrize("face", ["rows", "columns"])
def test_aggregates_emit_only_final_records_in_batch_mode(face) -> None:
    for aggregate, answer in (
        (("sum", 1), [("a", 4, 1.0), ("b", 2, 2.0)]),
        (("max_by", 1), [("a", 3, 3.0), ("b", 2, 2.0)]),
        (("avg", 1), [("a", 2.0, 1.0), ("b", 2.0, 2.0)]),
    ):
        with OperatorHarness(spec(aggregate), keys=(FieldKey((0,)),), batch=True) as harness:
            batch = RecordBatch.from_rows(
                [("a", 1, 1.0), ("b", 2, 2.0), ("a", 3, 3.0)], type_info=KIND
            )
            if face == "columns":
                batch = RecordBatch.from_columns(batch.columns(), KIND)
            harness.process_batch(batch)
            assert harness.records == []
            harness.end_input()
            assert sorted(harness.records) == answer


def test_summing_a_non_numeric_field_raises_an_error_that_names_the_aggregate() -> None:
    harness = OperatorHarness(spec(("sum", 1)), keys=(FieldKey((0,)),)).open()
    with pytest.raises(ProgramError, match="sum"):
        harness.process_elements(("a", 1), ("a", None))


@pytest.mark.extended(except_for=["hashmap-BigInteger-[7, -100000000000000-4"])
@pytest.mark.parametrize("count", [4, running.COLUMN_ROWS_MIN])
@pytest.mark.parametrize(
    "kind, values",
    [
        (Types.BIG_INT(), [7, -(10**30)]),
        (Types.INSTANT(), [Instant.of_epoch_milli(5), Instant.of_epoch_milli(-5)]),
        (Types.TUPLE([Types.STRING()]), [("a",), ("b",)]),
        (Types.DOUBLE(), [math.nan, 1.0]),
    ],
    ids=lambda value: str(value)[:20],
)
def test_sum_preserves_key_and_field_types_whose_arrow_and_python_representations_differ(
    kind: Any, values: list[Any], count: int
) -> None:
    """Use the type in the key and in a field copied from the first record.

    A columnar batch is followed by a row batch.
    """
    types = Types.TUPLE([kind, Types.LONG(), kind])
    rows = [(values[n % 2], 1, values[n % 3 % 2]) for n in range(count)]
    for key in ((0,), (0, 2), (1, 2)):
        with OperatorHarness(spec(("sum", 1)), keys=(FieldKey(key),)) as harness:
            harness.process_batch(RecordBatch.from_columns(columns_from_rows(rows, types), types))
            harness.process_batch(RecordBatch.from_rows(rows, type_info=types))
            last = {
                repr([record[field] for field in key if field != 1]): record
                for record in harness.records
            }
        assert sum(record[1] for record in last.values()) == 2 * count
        assert {type(record[2]) for record in last.values()} == {type(values[0])}


@pytest.mark.parametrize("batch_mode", [False, True])
def test_min_by_and_max_by_emit_whole_records_when_combined_with_other_aggregates(
    batch_mode, monkeypatch
) -> None:
    monkeypatch.setattr(running, "COLUMN_ROWS_MIN", 2)
    records = [("a", 5, 1.0), ("a", 7, 2.0), ("a", 6, 3.0), ("b", 1, 4.0)]
    results = [
        ("a", ("a", 5, 1.0), ("a", 5, 1.0), 5),
        ("a", ("a", 7, 2.0), ("a", 5, 1.0), 12),
        ("a", ("a", 7, 2.0), ("a", 5, 1.0), 18),
        ("b", ("b", 1, 4.0), ("b", 1, 4.0), 1),
    ]
    columns = columns_from_rows(records, KIND)
    for batch in (RecordBatch.from_rows(records), RecordBatch.from_columns(columns, KIND)):
        several = spec(("max_by", 1), ("min_by", 1), ("sum", 1))
        with OperatorHarness(several, keys=(FieldKey((0,)),), batch=batch_mode) as harness:
            harness.process_batch(batch)
            harness.end_input()
            assert harness.records == (results[2:] if batch_mode else results)
