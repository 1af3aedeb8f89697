from __future__ import annotations

import random

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.operator_specs import AggregateSpec, FieldAggregate
from flowyarn.datastream.transformations import FieldKey
from flowyarn.records.batch import RecordBatch
from flowyarn.testing import OperatorHarness
from flowyarn_engine.operators.aggregates import running
from flowyarn_engine.operators.aggregates.arrays import field_columns
from flowyarn_engine.operators.aggregates.builtin import Aggregate, aggregate_of

KIND = Types.TUPLE([Types.STRING(), Types.INT(), Types.LONG(), Types.DOUBLE()])

SEVERAL = [
    [("sum", 2), ("count", None), ("min", 2)],
    [("avg", 3), ("max", 3), ("sum", 3), ("avg", 2)],
]
SINGLE = [[("sum", 2)], [("sum", 3)], [("min", 3)], [("avg", 2)], [("count", None)], [("count", 2)]]


def rows(count: int) -> list[tuple]:
    rng = random.Random(count)
    return [
        (rng.choice("abcd"), rng.randrange(3), rng.randrange(-99, 99), rng.random() - 0.5)
        for _ in range(count)
    ]


def answer(aggregates, keys, face: str, batch_mode: bool) -> list:
    spec = AggregateSpec(aggregates=tuple(FieldAggregate(kind=k, field=f) for k, f in aggregates))
    with OperatorHarness(spec, keys=(FieldKey(keys),), batch=batch_mode) as harness:
        for part in (rows(4000), rows(3000), rows(10)):
            batch = RecordBatch.from_rows(part, type_info=KIND)
            if face == "columns":
                batch = RecordBatch.from_columns(batch.columns(), KIND)
            harness.process_batch(batch)
        harness.end_input()
        return harness.records


@pytest.mark.parametrize("keys", [(0,), (0, 1)])
@pytest.mark.parametrize("aggregates", SEVERAL, ids=str)
def test_multiple_running_aggregates_match_for_rows_and_columns(aggregates, keys) -> None:
    by_rows = answer(aggregates, keys, "rows", False)
    assert answer(aggregates, keys, "columns", False) == by_rows and len(by_rows) == 7010


@pytest.mark.parametrize("keys", [(0,), (0, 1)])
@pytest.mark.parametrize("aggregates", SEVERAL + SINGLE, ids=str)
def test_batch_mode_aggregates_are_the_same_for_row_and_columnar_input(aggregates, keys) -> None:
    by_rows = answer(aggregates, keys, "rows", True)
    assert sorted(answer(aggregates, keys, "columns", True)) == sorted(by_rows)
    assert len(by_rows) == (4 if len(keys) == 1 else 12)


@pytest.mark.extended(except_for=["['sum']-300", "['sum']-5000", "['min']-300"])
@pytest.mark.parametrize("keys", [300, 5000])
@pytest.mark.parametrize("kinds", [["sum"], ["min"], ["avg"], ["count"], ["max", "avg"]], ids=str)
def test_aggregates_of_skewed_keys_match_for_rows_and_columns(kinds, keys) -> None:
    """Results are bit-identical whether keys are aggregated one at a time or together.

    The engine aggregates key by key if there are few keys, and across keys if there are many.
    """
    rng = random.Random(keys)
    kind = Types.TUPLE([Types.BOOLEAN(), Types.INT(), Types.DOUBLE()])
    spec = AggregateSpec(aggregates=tuple(FieldAggregate(kind=kind, field=2) for kind in kinds))
    parts = [
        [
            (rng.random() < 0.5, int(rng.paretovariate(0.5)) % keys, rng.random())
            for _ in range(size)
        ]
        for size in (4000, 100, 3000)
    ]
    answers = []
    for face in ("rows", "columns"):
        with OperatorHarness(spec, keys=(FieldKey((1, 0)),)) as harness:
            for part in parts:
                batch = RecordBatch.from_rows(part, type_info=kind)
                if face == "columns":
                    batch = RecordBatch.from_columns(batch.columns(), kind)
                harness.process_batch(batch)
            answers.append(harness.records)
    assert answers[0] == answers[1] and len(answers[0]) == 7100


@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
def test_number_of_keys_cached_in_numpy_arrays_is_limited_only_with_the_rocksdb_backend(
    backend, monkeypatch
) -> None:
    monkeypatch.setattr(running, "ARRAY_KEYS_MAX", 2000)
    rng, sums, expected, most = random.Random(5), dict[int, int](), [], 0
    kind = Types.TUPLE([Types.LONG(), Types.LONG()])
    spec = AggregateSpec(aggregates=(FieldAggregate(kind="sum", field=1),))
    configuration = {"state.backend.type": backend}
    with OperatorHarness(spec, keys=(FieldKey((0,)),), configuration=configuration) as harness:
        (operator,) = harness.chain.operators.values()
        for _ in range(6):
            part = [(rng.randrange(6000), rng.randrange(9)) for _ in range(2500)]
            columns = RecordBatch.from_rows(part, type_info=kind).columns()
            harness.process_batch(RecordBatch.from_columns(columns, kind))
            for key, value in part:
                sums[key] = sums.get(key, 0) + value
                expected.append((key, sums[key]))
            most = max(most, len(operator._borrowed.keys))
        assert harness.records == expected
    assert (most <= 2000 + 2500) == (backend == "rocksdb")


def aggregate(kind: str, field: int | None) -> Aggregate:
    return aggregate_of(FieldAggregate(kind=kind, field=field))


def test_sum_is_not_vectorized_for_nan_values_strings_or_whole_records() -> None:
    batch = RecordBatch.from_rows([("a", 1, 2, float("nan"))], type_info=KIND).columns()
    assert field_columns([aggregate("sum", 3)], batch) is None
    assert field_columns([aggregate("sum", 0)], batch) is None
    assert field_columns([aggregate("sum", None)], batch) is None
    assert field_columns([aggregate("count", None)], batch) == [None]


@pytest.mark.parametrize("width", [1, 2])
def test_state_snapshots_include_sums_cached_in_numpy_arrays(width: int) -> None:
    """Mix large columnar batches with small batches, and restore a snapshot after each."""
    kind = Types.TUPLE([Types.STRING()] * width + [Types.LONG()])
    rng, expected, sums = random.Random(width), [], dict[tuple, int]()
    spec = AggregateSpec(aggregates=(FieldAggregate(kind="sum", field=width),))
    with OperatorHarness(spec, keys=(FieldKey(tuple(range(width))),)) as harness:
        for count in (3000, 3000, 5, 10, 4000, 2500):
            # The sums of some keys stay 0, which must be stored like any other sum.
            part = [(*(rng.choice("abcdefg") for _ in range(width)), 0) for _ in range(count)]
            part = [(*record[:-1], rng.randrange(9) if record[0] != "a" else 0) for record in part]
            batch = RecordBatch.from_rows(part, type_info=kind)
            if count != 5:
                batch = RecordBatch.from_columns(batch.columns(), kind)
            harness.process_batch(batch)
            operator = next(iter(harness.chain.operators.values()))
            assert (operator._borrowed is None) == (count in (5, 10))
            for *key, value in part:
                sums[tuple(key)] = sums.get(tuple(key), 0) + value
                expected.append((*key, sums[tuple(key)]))
            harness.restore(harness.snapshot())
        assert harness.records == expected
