from __future__ import annotations

from decimal import Decimal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import ReduceSpec
from flowyarn.datastream.transformations import FieldKey
from flowyarn.testing import OperatorHarness, Script, check_operator


@pytest.mark.extended(except_for=["hashmap"])
@settings(max_examples=40, deadline=None)
@given(
    records=st.lists(st.tuples(st.sampled_from("abc"), st.integers(-9, 9)), max_size=40),
    seed=st.integers(0, 1000),
)
def test_running_reduce_is_unaffected_by_batching_and_restores(records, seed) -> None:
    events = Script()
    for index, record in enumerate(records):
        events.record(record, index * 10 if index % 2 else None)
        if index % 5 == 4:
            events.watermark(index)
    emitted = check_operator(
        lambda room: OperatorHarness(
            ReduceSpec(function=lambda a, b: (a[0], a[1] + b[1])), keys=(FieldKey((0,)),), room=room
        ),
        events,
        seed,
    )
    sums: dict[str, int] = {}
    expected = []
    for key, value in records:
        sums[key] = sums.get(key, 0) + value
        expected.append((key, sums[key]))
    assert [e.value for e in emitted if e.kind == "record"] == expected


def test_reduce_function_mutating_argument_does_not_change_emitted_records() -> None:
    def add(a: Row, b: Row) -> Row:
        a[1] += b[1]
        return a

    with OperatorHarness(ReduceSpec(function=add), keys=(lambda r: r[0],)) as harness:
        harness.process_elements(Row("a", 1), Row("a", 2), Row("a", 3))
        harness.process_elements(Row("a", 4))
        assert [row[1] for row in harness.records] == [1, 3, 6, 10]


def test_reduce_result_rows_without_field_names_inherit_them_from_the_input_type() -> None:
    """The function can read its own results by field name, regardless of batching."""
    kind = Types.ROW_NAMED(["id", "total"], [Types.STRING(), Types.LONG()])
    records = [Row(id="ab"[index % 2], total=1) for index in range(9)]
    emitted = check_operator(
        lambda room: OperatorHarness(
            ReduceSpec(function=lambda a, b: Row(a.id, a.total + b.total)),
            keys=(lambda r: r.id,),
            input_types=[kind],
            room=room,
        ),
        Script().records(records),
        input_types=[kind],
    )
    assert emitted[-2].value == Row(id="a", total=5)


def test_reduce_emits_only_final_values_in_batch_mode() -> None:
    with OperatorHarness(
        ReduceSpec(function=lambda a, b: (a[0], a[1] + b[1])), keys=(lambda r: r[0],), batch=True
    ) as harness:
        harness.process_elements(("a", 1), ("b", 2), ("a", 3))
        assert harness.records == []
        harness.end_input()
        assert sorted(harness.records) == [("a", 4), ("b", 2)]


@pytest.mark.parametrize(
    "keys",
    [
        ["a", float("nan"), "a", float("nan"), float("-nan")],
        [1, float("nan"), ("b", float("nan")), ("b", float("nan")), Decimal("nan")],
        [("a", ("b", float("nan"))), ("a", ("b", float("nan")))],
    ],
)
@pytest.mark.parametrize("batches", [1, 3])
def test_nan_values_are_grouped_together_in_nested_keys_and_among_keys_of_mixed_types(
    keys, batches
) -> None:
    spec = ReduceSpec(function=lambda a, b: (a[0], a[1] + b[1]))
    harness = OperatorHarness(spec, keys=(lambda record: record[0],)).open()
    expected: dict[str, int] = {}
    for _ in range(batches):
        harness.process_elements(*[(key, 1) for key in keys])
        for key in keys:
            name = repr(key).replace("Decimal('NaN')", "nan")
            expected[name] = expected.get(name, 0) + 1
    totals: dict[str, int] = {}
    for key, count in harness.records:
        totals[repr(key).replace("Decimal('NaN')", "nan")] = count
    assert totals == expected


def test_results_of_earlier_records_are_emitted_before_a_reduce_function_error_is_raised() -> None:
    harness = OperatorHarness(
        ReduceSpec(function=lambda a, b: (a[0], a[1] // b[1])), keys=(FieldKey((0,)),)
    ).open()
    with pytest.raises(ZeroDivisionError):
        harness.process_elements(("a", 8), ("a", 2), ("b", 1), ("a", 0), ("a", 1))
    assert harness.records == [("a", 8), ("a", 4), ("b", 1)]


def test_key_selector_error_propagates_unwrapped() -> None:
    with OperatorHarness(ReduceSpec(function=max), keys=(lambda r: r[0],)) as harness:
        harness.process_elements(("a", 1), ("a", 2))
        with pytest.raises(IndexError) as raised:
            harness.process_elements(("a", 3), ())
        assert raised.traceback[-1].name == "<lambda>" and raised.value.__context__ is None
