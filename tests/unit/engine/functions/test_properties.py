"""Tests of the `FunctionFacts` that are inferred from an operator's functions."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn.common.time import Time
from flowyarn.config.options import VECTORIZATION
from flowyarn.datastream import AggregateFunction, MapFunction, WindowFunction
from flowyarn.datastream.arguments import selector_key
from flowyarn.datastream.operator_specs import (
    FieldAggregate,
    FilterSpec,
    FunctionFacts,
    MapSpec,
    OperatorSpec,
    SplitSpec,
    WindowSpec,
)
from flowyarn.datastream.window_assigner import SlidingEventTimeWindows
from flowyarn.expressions.from_function import expression_of
from flowyarn_engine.functions.properties import facts_of

SEEN: list[Any] = []


def warm(row: Any) -> bool:
    return row.temp > 20


def remembered(row: Any) -> Any:
    SEEN.append(row.id)
    return row.id


class Named(MapFunction):
    def map(self, value: Any) -> Any:
        return value["name"]


class Total(AggregateFunction):
    def create_accumulator(self) -> Any:
        return 0

    def add(self, value: Any, accumulator: Any) -> Any:
        return accumulator + value[1]

    def get_result(self, accumulator: Any) -> Any:
        return accumulator

    def merge(self, a: Any, b: Any) -> Any:
        return a + b


class Keeping(WindowFunction):
    def apply(self, key: Any, window: Any, inputs: Any) -> Any:
        SEEN.extend(inputs)
        return ()


WINDOWS = SlidingEventTimeWindows.of(Time.seconds(10), Time.seconds(1))


@pytest.mark.parametrize(
    ("spec", "facts"),
    [
        (
            FilterSpec(function=warm),
            {"only_reads": True, "fields_read": {"temp"}, "expression": expression_of(warm)},
        ),
        (MapSpec(function=remembered), {"fields_read": {"id"}}),
        (MapSpec(function=Named()), {"only_reads": True, "fields_read": {"name"}}),
        (SplitSpec(selector=remembered), {}),
        (WindowSpec(assigner=WINDOWS, aggregation=Total()), {"only_reads": True, "merges": True}),
        (WindowSpec(assigner=WINDOWS, aggregation=Total(), function=Keeping()), {"merges": True}),
        (
            WindowSpec(assigner=WINDOWS, aggregation=(FieldAggregate(kind="sum", field=0),)),
            {"only_reads": True},
        ),
    ],
)
def test_properties_of_user_functions_are_inferred_from_the_operator_definition(
    spec: OperatorSpec, facts: dict[str, Any]
) -> None:
    assert facts_of(spec, (selector_key(lambda row: row[0]),), {}) == FunctionFacts(**facts)


def test_function_is_not_translated_to_a_column_expression_if_vectorization_is_disabled() -> None:
    facts = facts_of(FilterSpec(function=warm), (None,), {VECTORIZATION.key: "false"})
    assert facts == FunctionFacts(only_reads=True, fields_read=frozenset({"temp"}))
