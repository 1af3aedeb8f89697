"""Typical user functions for the random jobs of `random_jobs.py`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any, Final

from flowyarn.common import Types
from flowyarn.datastream import (
    AggregateFunction,
    AsyncFunction,
    KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    OutputTag,
    ProcessFunction,
    ProcessWindowFunction,
)
from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    ValueStateDescriptor,
)

#: (key, number, value)
Record = tuple[str, int, int]

RECORD: Final = Types.TUPLE([Types.STRING(), Types.LONG(), Types.LONG()])
SIDE: Final = OutputTag("side", RECORD)
FACTORS: Final = MapStateDescriptor("factors", Types.STRING(), Types.LONG())
#: The maximum out-of-orderness of the records.
DISORDER_MS: Final = 50
#: A timestamp later than that of any record.
THE_END: Final = 1 << 50


class Sorted(KeyedProcessFunction):
    """Emits the running total of each key in event-time order."""

    def open(self, runtime_context: Any) -> None:
        waiting = MapStateDescriptor("waiting", Types.LONG(), Types.PICKLED_BYTE_ARRAY())
        self.waiting = runtime_context.get_map_state(waiting)
        self.total = runtime_context.get_state(ValueStateDescriptor("total", Types.LONG()))

    def process_element(self, value: Record, ctx: Any) -> None:
        self.waiting.put(ctx.timestamp(), [*(self.waiting.get(ctx.timestamp()) or ()), value])
        ctx.timer_service().register_event_time_timer(ctx.timestamp())

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Record]:
        total = self.total.value() or 0
        for key, number, value in sorted(self.waiting.get(timestamp)):
            total += value
            yield key, number, total
        self.total.update(total)
        self.waiting.remove(timestamp)


class Delayed(KeyedProcessFunction):
    """Delays records by `by_ms` of event time. Also registers and deletes an extra timer for
    each.
    """

    def __init__(self, by_ms: int) -> None:
        self.by_ms = by_ms

    def open(self, runtime_context: Any) -> None:
        waiting = MapStateDescriptor("waiting", Types.LONG(), Types.LIST(Types.LONG()))
        self.waiting = runtime_context.get_map_state(waiting)

    def process_element(self, value: Record, ctx: Any) -> None:
        at = value[1] + self.by_ms
        self.waiting.put(at, [*(self.waiting.get(at) or ()), value[2]])
        timers = ctx.timer_service()
        timers.register_event_time_timer(THE_END + at)
        timers.delete_event_time_timer(THE_END + at)
        timers.register_event_time_timer(at)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Record]:
        for value in self.waiting.get(timestamp):
            yield ctx.get_current_key(), timestamp, value
        self.waiting.remove(timestamp)


class Stamped(ProcessFunction):
    """Replaces the number of each record with its timestamp."""

    def process_element(self, value: Record, ctx: Any) -> Iterator[Record]:
        yield value[0], ctx.timestamp(), value[2]


class Counted(KeyedProcessFunction):
    """Numbers the records of each key, using list, reducing or aggregating state."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    def open(self, runtime_context: Any) -> None:
        if self.kind == "list":
            self.state = runtime_context.get_list_state(ListStateDescriptor("n", Types.LONG()))
        elif self.kind == "reducing":
            descriptor = ReducingStateDescriptor("n", lambda a, b: a + b, Types.LONG())
            self.state = runtime_context.get_reducing_state(descriptor)
        else:
            descriptor = AggregatingStateDescriptor("n", Count(), Types.LONG())
            self.state = runtime_context.get_aggregating_state(descriptor)

    def process_element(self, value: Record, ctx: Any) -> Iterator[Record]:
        self.state.add(1)
        stored = self.state.get()
        yield value[0], len(list(stored)) if self.kind == "list" else stored, 0


class Count(AggregateFunction):
    def create_accumulator(self) -> int:
        return 0

    def add(self, value: Any, accumulator: int) -> int:
        return accumulator + 1

    def get_result(self, accumulator: int) -> int:
        return accumulator

    def merge(self, acc_a: int, acc_b: int) -> int:
        return acc_a + acc_b


class Parted(ProcessFunction):
    """Increments values that are multiples of 3 and sends their records to a side output."""

    def process_element(self, value: Record, ctx: Any) -> Iterator[Any]:
        if value[2] % 3:
            yield value
        else:
            yield SIDE, (value[0], value[1], value[2] + 1)


class Asked(AsyncFunction):
    """Emits zero, one or two copies of each record after a short delay."""

    async def async_invoke(self, value: Record) -> list[Record]:
        await asyncio.sleep(0.001 * (value[2] % 3))
        return [value] * (value[2] % 3)


class Paired(KeyedCoProcessFunction):
    """Pairs each record with every record of the other input that has the same key."""

    def open(self, runtime_context: Any) -> None:
        self.left = runtime_context.get_list_state(ListStateDescriptor("left", RECORD))
        self.right = runtime_context.get_list_state(ListStateDescriptor("right", RECORD))

    def process_element1(self, value: Record, ctx: Any) -> Iterator[Record]:
        self.left.add(value)
        yield from (self._pair(value, other) for other in self.right)

    def process_element2(self, value: Record, ctx: Any) -> Iterator[Record]:
        self.right.add(value)
        yield from (self._pair(other, value) for other in self.left)

    @staticmethod
    def _pair(left: Record, right: Record) -> Record:
        return left[0], left[1] - right[1], left[2] * 2 + right[2]


class Multiplied(KeyedBroadcastProcessFunction):
    """Multiplies each value by its key's factor once all factors have been broadcast."""

    def open(self, runtime_context: Any) -> None:
        self.waiting = runtime_context.get_list_state(ListStateDescriptor("waiting", RECORD))

    def process_broadcast_element(self, value: Record, ctx: Any) -> None:
        ctx.get_broadcast_state(FACTORS).put(value[0], value[2])

    def process_element(self, value: Record, ctx: Any) -> None:
        self.waiting.add(value)
        ctx.timer_service().register_event_time_timer(THE_END)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Record]:
        for key, number, value in self.waiting.get():
            yield key, number, value * ctx.get_broadcast_state(FACTORS).get(key)


class Window(ProcessWindowFunction):
    """Emits the window start with the sum of the values, and the window end with their count."""

    def process(self, key: str, context: Any, elements: Iterable[Record]) -> Iterator[Record]:
        values = [element[2] for element in elements]
        yield key, context.window().start, sum(values)
        yield key, context.window().end, len(values)


class OfWindow(ProcessWindowFunction):
    """Like `Window`, but for a window that is pre-aggregated to (key, count, sum)."""

    def process(self, key: str, context: Any, elements: Iterable[Record]) -> Iterator[Record]:
        [(_, count, total)] = elements
        yield key, context.window().start, total
        yield key, context.window().end, count


class Total(AggregateFunction):
    """Counts and sums values in an accumulator that it modifies in place."""

    def create_accumulator(self) -> list[int]:
        return [0, 0]

    def add(self, value: Record, accumulator: list[int]) -> list[int]:
        accumulator[0] += 1
        accumulator[1] += value[2]
        return accumulator

    def get_result(self, accumulator: list[int]) -> Record:
        return "", accumulator[0], accumulator[1]

    def merge(self, acc_a: list[int], acc_b: list[int]) -> list[int]:
        return [acc_a[0] + acc_b[0], acc_a[1] + acc_b[1]]
