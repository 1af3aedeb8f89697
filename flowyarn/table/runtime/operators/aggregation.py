"""Row-by-row aggregation, for OVER windows, row-count windows and MATCH_RECOGNIZE."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.aggregates import (
    NULL_ELEMENT,
    Distinct,
    Kernel,
    UserAggregateKernel,
    kernel,
)
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.operators.changelog import (
    Record,
    fields,
)


def argument_reader(aggregate: Aggregate) -> Callable[[Record], Any]:
    """Return a function that extracts an aggregate's argument from a record.

    The function returns None if the aggregate must skip the record.
    """
    where, arguments = aggregate.condition, aggregate.arguments
    if aggregate.function is not None or aggregate.name == "LAG" or len(arguments) > 1:
        get_arguments = fields(arguments)
        skips_nulls = aggregate.function is None and aggregate.name != "LAG"

        def take(record: Record) -> Any:
            values = get_arguments(record)
            return None if skips_nulls and None in values else values

    elif aggregate.name == "ARRAY_AGG":
        index = arguments[0]

        def take(record: Record) -> Any:
            return NULL_ELEMENT if record[index] is None else record[index]

    elif arguments:
        index = arguments[0]

        def take(record: Record) -> Any:
            return record[index]

    else:

        def take(record: Record) -> Any:
            return True

    if where is None:
        return take
    return lambda record: take(record) if record[where] else None


class Aggregator:
    """An evaluator of several aggregates over the rows of a group.

    A group's state is a list of the row count followed by each aggregate's accumulator.

    Args:
        aggregates: The aggregates, whose arguments are field indices of the records.
        retracts: Whether rows can be retracted.
    """

    def __init__(self, aggregates: Sequence[Aggregate], retracts: bool) -> None:
        self._functions = [
            aggregate.function for aggregate in aggregates if aggregate.function is not None
        ]
        self._kernels = [kernel_of(aggregate, retracts) for aggregate in aggregates]
        self._arguments = [argument_reader(aggregate) for aggregate in aggregates]
        self._parts = list(enumerate(zip(self._kernels, self._arguments, strict=True), start=1))

    def open(self, runtime_context: RuntimeContext) -> None:
        """Open the user-defined functions."""
        for function in self._functions:
            function.open(runtime_context)

    def close(self) -> None:
        """Close the user-defined functions."""
        for function in self._functions:
            function.close()

    def start(self) -> list[Any]:
        """Return the state of an empty group."""
        return [0, *[kernel.start for kernel in self._kernels]]

    def add(self, group: list[Any], record: Record) -> None:
        """Add a record to a group in place."""
        group[0] += 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.add(group[index], value)

    def retract(self, group: list[Any], record: Record) -> None:
        """Retract a record from a group in place."""
        group[0] -= 1
        for index, (aggregate, argument) in self._parts:
            value = argument(record)
            if value is not None:
                group[index] = aggregate.retract(group[index], value)

    def results(self, group: Sequence[Any]) -> Record:
        """Return the aggregate values of a group."""
        return tuple(
            [kernel.result(state) for kernel, state in zip(self._kernels, group[1:], strict=True)]
        )


def kernel_of(aggregate: Aggregate, retracts: bool) -> Kernel:
    """Create the kernel of an aggregate, with retraction support if `retracts` is set."""
    if aggregate.function is not None:
        aggregating: Kernel = UserAggregateKernel(aggregate.function)
    else:
        aggregating = kernel(aggregate.name, aggregate.data_type, retracts)
    return Distinct(aggregating) if aggregate.distinct else aggregating
