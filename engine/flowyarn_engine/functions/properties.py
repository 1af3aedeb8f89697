"""What the functions of a step do: found out once, when the job's graph is made.

The answer is shipped with the step (`OperatorBlob.facts`). Operators decide by it, on any machine
alike, and look at no function themselves. Only what a keyed process function does depends on its
state too, which is there when it is open: the operator asks `reading.py` once more.

Two facts are found out earlier, where the program states them, and are shipped there: the field
that a key selector takes (`FieldSelector`), and that of a timestamp assigner (`WatermarkStrategy`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.functions import AggregateFunction
from flowyarn.datastream.operator_specs import (
    FilterSpec,
    FlatMapSpec,
    FunctionFacts,
    MapSpec,
    OperatorSpec,
    ReduceSpec,
    WindowSpec,
)
from flowyarn.datastream.transformations import key_field
from flowyarn.datastream.window_assigner import (
    SlidingEventTimeWindows,
    SlidingProcessingTimeWindows,
)
from flowyarn.expressions.from_function import UnsupportedFunction, expression_of
from flowyarn.expressions.merging import merges
from flowyarn_engine.functions.mutation_analysis import fields_read, only_reads

if TYPE_CHECKING:
    from flowyarn.expressions.tree import Expression

#: The specs of steps whose functions may be read as expressions.
EXPRESSIVE: Final = (MapSpec, FlatMapSpec, FilterSpec, ReduceSpec)


def facts_of(
    spec: OperatorSpec, keys: Sequence[Any], configuration: Mapping[str, str]
) -> FunctionFacts:
    """What is known of a step's functions.

    Args:
        spec: the step.
        keys: how each of its inputs is keyed.
        configuration: the job's, which may say that all functions are to be called.
    """
    return FunctionFacts(
        only_reads=all(map(only_reads, spec.functions)),
        fields_read=_fields_read(spec),
        expression=_expression(spec, configuration),
        merges=_merges_parts(spec, keys),
    )


def step_expression(spec: MapSpec | FlatMapSpec | FilterSpec | ReduceSpec) -> Expression:
    """What the function of a step computes.

    Raises:
        UnsupportedFunction: it has to be called for each record; the text says why.
    """
    expression = expression_of(spec.function)
    if expression.is_many and not isinstance(spec, FlatMapSpec):
        raise UnsupportedFunction("it gives a list or a generator")
    return expression


def _fields_read(spec: OperatorSpec) -> frozenset[int | str] | None:
    if not isinstance(spec, MapSpec | FlatMapSpec | FilterSpec):
        return None
    return fields_read(getattr(spec.function, spec.method, spec.function))


def _expression(spec: OperatorSpec, configuration: Mapping[str, str]) -> Expression | None:
    if not isinstance(spec, EXPRESSIVE):
        return None
    if not Configuration(configuration).get(options.VECTORIZATION):
        return None
    try:
        return step_expression(spec)
    except UnsupportedFunction:
        return None


def _merges_parts(spec: OperatorSpec, keys: Sequence[Any]) -> bool:
    """Whether parts of a sliding window may be aggregated apart: see `expressions.merging`."""
    return (
        isinstance(spec, WindowSpec)
        and isinstance(spec.aggregation, AggregateFunction)
        and isinstance(spec.assigner, SlidingEventTimeWindows | SlidingProcessingTimeWindows)
        and merges(spec.aggregation, key_field(keys[0]) if keys else None)
    )
