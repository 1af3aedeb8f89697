"""Which operator carries out which spec.

Each operator module registers its classes, or functions that make operators, with
`@implements(Spec)`. Modules are imported when a spec of theirs is first asked for, so a slot loads
only what its job uses.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any, TypeVar

from flowyarn.datastream.operator_specs import OperatorSpec
from flowyarn_engine.operators.operator import Operator

T = TypeVar("T", bound=Callable[[Any], Operator[Any]])

_operators: dict[type[OperatorSpec], Callable[[Any], Operator[Any]]] = {}

#: Name of a spec's class -> the module of `flowyarn_engine.operators` that implements the operator.
_MODULES = {
    "SourceSpec": "sources.operator",
    "LegacySourceSpec": "sources.legacy",
    "MapSpec": "functions.stateless",
    "FlatMapSpec": "functions.stateless",
    "FilterSpec": "functions.stateless",
    "MapBatchesSpec": "functions.stateless",
    "ProjectSpec": "functions.stateless",
    "SplitSpec": "functions.stateless",
    "CalcSpec": "functions.calc",
    "CombineSpec": "functions.calc",
    "TimestampsAndWatermarksSpec": "watermarks",
    "DelayWatermarksSpec": "watermarks",
    "ReduceSpec": "aggregates.reduce",
    "AggregateSpec": "aggregates.running",
    "ProcessSpec": "functions.process",
    "KeyedProcessSpec": "functions.process",
    "CoMapSpec": "functions.co_process",
    "CoFlatMapSpec": "functions.co_process",
    "CoProcessSpec": "functions.co_process",
    "BroadcastProcessSpec": "functions.broadcast",
    "WindowSpec": "windows.factory",
    "WindowJoinSpec": "windows.join",
    "WindowTablesSpec": "windows.tables",
    "IntervalJoinSpec": "functions.interval_join",
    "AsyncWaitSpec": "functions.async_wait",
    "SinkSpec": "sinks.operator",
    "LegacySinkSpec": "sinks.simple",
    "PrintSpec": "sinks.simple",
    "CollectSpec": "sinks.simple",
    "DiscardSpec": "sinks.simple",
}


def implements(spec: type[OperatorSpec]) -> Callable[[T], T]:
    """Decorates an operator class, or a function that makes an operator: it carries out `spec`."""

    def register(operator: T) -> T:
        assert spec not in _operators, f"{spec.__name__} is implemented twice"
        _operators[spec] = operator
        return operator

    return register


def create(spec: OperatorSpec) -> Operator[Any]:
    """The operator for a spec, not yet set up."""
    spec_class = type(spec)
    if (
        spec_class.__name__ in _MODULES
    ):  # an import waits for one of the same module on another thread
        importlib.import_module(f"flowyarn_engine.operators.{_MODULES[spec_class.__name__]}")
    return _operators[spec_class](spec)
