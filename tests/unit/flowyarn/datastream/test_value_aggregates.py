from __future__ import annotations

from functools import reduce

import pytest

from flowyarn.common.types import Row
from flowyarn.datastream.operator_specs import AggregateSpec, ReduceSpec
from flowyarn.datastream.value_aggregates import FirstFieldOrValue


@pytest.mark.parametrize(
    ("kind", "values", "result"),
    [
        ("sum", [1, 2, 3], 6),
        ("min", [2, 1, 3], 1),
        ("max", [2, 1, 3], 3),
        ("min_by", [2, 1, 3], 1),
        ("sum", [(1, "a"), (2, "b")], (3, "a")),
        ("max", [[1, "a"], [2, "b"]], [2, "a"]),
        ("max_by", [(1, "a"), (2, "b")], (2, "b")),
        ("max_by", [(2, "a"), (2, "b")], (2, "a")),
        ("sum", [Row(n=1, w="a"), Row(n=2, w="b")], Row(n=3, w="a")),
    ],
)
def test_aggregation_without_a_field_argument_uses_the_scalar_value_or_the_first_field(
    kind, values, result
):
    before = repr(values)
    assert reduce(FirstFieldOrValue(kind).reduce, values) == result
    assert repr(values) == before


def test_max_by_can_select_last_record_on_tie():
    assert FirstFieldOrValue("max_by", first=False).reduce((2, "a"), (2, "b")) == (2, "b")


def test_sum_on_an_untyped_stream_becomes_a_reduce_operator_only_if_no_field_is_given(env):
    unknown = env.from_collection([1]).key_by(abs)
    assert isinstance(unknown.sum()._transformation.spec, ReduceSpec)
    assert isinstance(unknown.sum(1)._transformation.spec, AggregateSpec)
