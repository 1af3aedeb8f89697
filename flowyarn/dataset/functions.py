"""Stream functions that implement the DataSet operations."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.functions import (
    FilterFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    RuntimeContext,
)
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.records.batch import MAX_WATERMARK


def identity(value: Any) -> Any:
    """Return the record unchanged, for use as its own key."""
    return value


def keep_first(first: Any, second: Any) -> Any:
    """Return the first of two records."""
    return first


class FirstOfPartition(FilterFunction):
    """Filter that keeps the first `n` records of a partition."""

    def __init__(self, n: int) -> None:
        self._left = n

    def filter(self, value: Any) -> bool:
        self._left -= 1
        return self._left >= 0


class FirstOfEach(KeyedProcessFunction):
    """Process function that emits the first `n` records of each key."""

    def __init__(self, n: int) -> None:
        self._n = n

    def open(self, runtime_context: RuntimeContext) -> None:
        self._count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))

    def process_element(self, value: Any, ctx: KeyedProcessFunction.Context) -> Iterator[Any]:
        count = self._count.value() or 0
        if count < self._n:
            self._count.update(count + 1)
            yield value


class ReduceGroup(KeyedProcessFunction):
    """Buffers each key's records and passes them to a function at the end of the input."""

    def __init__(self, function: Callable[[Iterable[Any]], Iterable[Any]]) -> None:
        self._function = getattr(function, "reduce", function)

    def open(self, runtime_context: RuntimeContext) -> None:
        descriptor = ListStateDescriptor("group", Types.PICKLED_BYTE_ARRAY())
        self._group = runtime_context.get_list_state(descriptor)
        seen = ValueStateDescriptor("seen", Types.BOOLEAN())
        self._seen = runtime_context.get_state(seen)

    def process_element(self, value: Any, ctx: KeyedProcessFunction.Context) -> None:
        if not self._seen.value():
            self._seen.update(True)
            ctx.timer_service().register_event_time_timer(MAX_WATERMARK)
        self._group.add(value)

    def on_timer(self, timestamp: int, ctx: KeyedProcessFunction.OnTimerContext) -> Any:
        """Pass the buffered records to the function at the end of the input."""
        records = list(self._group)
        self._group.clear()
        return self._function(records)


class JoinPairs(KeyedCoProcessFunction):
    """Join that stores each record and pairs it with earlier records of the other input."""

    def __init__(self, function: Any) -> None:
        self._function = getattr(function, "join", function)

    def open(self, runtime_context: RuntimeContext) -> None:
        type_info = Types.PICKLED_BYTE_ARRAY()
        self._left = runtime_context.get_list_state(ListStateDescriptor("left", type_info))
        self._right = runtime_context.get_list_state(ListStateDescriptor("right", type_info))

    def process_element1(self, value: Any, ctx: KeyedCoProcessFunction.Context) -> Iterator[Any]:
        self._left.add(value)
        for other in self._right:
            yield self._pair(value, other)

    def process_element2(self, value: Any, ctx: KeyedCoProcessFunction.Context) -> Iterator[Any]:
        self._right.add(value)
        for other in self._left:
            yield self._pair(other, value)

    def _pair(self, left: Any, right: Any) -> Any:
        return (left, right) if self._function is None else self._function(left, right)
