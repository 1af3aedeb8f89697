"""User functions that emit new objects at first and later reuse and mutate one object.

Each function in `STEPS` turns a stream of numbers, which are also the timestamps, into a stream of
`[number]`. The output must be the same as if each record had been pickled when it was emitted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from flowyarn.cep import CEP, Pattern
from flowyarn.common import Time, Types
from flowyarn.datastream import (
    AggregateFunction,
    AsyncDataStream,
    AsyncFunction,
    CoFlatMapFunction,
    CoMapFunction,
    CoProcessFunction,
    DataStream,
    KeyedBroadcastProcessFunction,
    KeyedProcessFunction,
    MapFunction,
    OutputTag,
    ProcessFunction,
    ProcessWindowFunction,
)
from flowyarn.datastream.functions import ProcessJoinFunction
from flowyarn.datastream.state import (
    AggregatingStateDescriptor,
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import TumblingEventTimeWindows

#: The number of records, and the first record for which functions reuse their object.
RECORDS = 2_000
LATE = 1_500

ANY = Types.PICKLED_BYTE_ARRAY()
SIDE = OutputTag("side", ANY)
NUMBERS = MapStateDescriptor("numbers", Types.INT(), ANY)


class Habit:
    """A callable that returns `[number]`, reusing a single list from `LATE` onward."""

    def __init__(self) -> None:
        self.buffer = [0]

    def __call__(self, number: int) -> list[int]:
        if number < LATE:
            return [number]
        self.buffer[0] = number
        return self.buffer


def itself(number: int) -> int:
    return number


def pair(record: Any) -> int:
    return (record[0] if isinstance(record, list) else record) // 2


def nothing(numbers: DataStream) -> DataStream:
    return numbers.filter(lambda number: number < 0)


def windows() -> Any:
    return TumblingEventTimeWindows.of(Time.milliseconds(10))


# ------------------------------------------------------------------------------ one record each


def mapped(numbers: DataStream) -> DataStream:
    class Function(MapFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def map(self, value: int) -> list[int]:
            return self.give(value)

    return numbers.map(Function())


def mapped_by_a_closure(numbers: DataStream) -> DataStream:
    give = Habit()
    return numbers.map(lambda number: give(number))


def deep_in_a_tuple(numbers: DataStream) -> DataStream:
    give = Habit()
    return numbers.map(lambda number: ("a", (give(number), 1))).map(lambda record: record[1][0])


def listed(numbers: DataStream) -> DataStream:
    give = Habit()
    return numbers.flat_map(lambda number: [give(number)])


def generated(numbers: DataStream) -> DataStream:
    give = Habit()

    def several(number: int) -> Iterator[list[int]]:
        if number % 4 == 0:
            for n in range(number, number + 4):
                yield give(n)

    return numbers.set_parallelism(1).flat_map(several).set_parallelism(1)


def filtered(numbers: DataStream) -> DataStream:
    """Apply a filter that retains a passed record and mutates it on the next call."""
    last = [[0]]

    def passes(record: list[int]) -> bool:
        if record[0] > LATE:
            last[0][0] = -1
            last[0] = record
        return True

    return numbers.map(lambda number: [number]).filter(passes)


def reduced(numbers: DataStream) -> DataStream:
    """Reduce pairs (2n, 2n + 1), emitting the first unchanged and then the function's result."""
    give = Habit()
    return numbers.map(lambda n: [n]).key_by(pair).reduce(lambda a, b: give(b[0]))


def reduced_in_place(numbers: DataStream) -> DataStream:
    def take(a: list[int], b: list[int]) -> list[int]:
        if a[0] < LATE:
            return [b[0]]
        a[0] = b[0]
        return a

    return numbers.map(lambda number: [number]).key_by(pair).reduce(take)


# -------------------------------------------------------------------------- process functions


class Process(ProcessFunction):
    def __init__(self) -> None:
        self.give = Habit()

    def process_element(self, value: int, ctx: Any) -> Iterator[Any]:
        yield self.give(value)


def processed(numbers: DataStream) -> DataStream:
    return numbers.process(Process())


def sent_to_side_output(numbers: DataStream) -> DataStream:
    class ToSideOutput(Process):
        def process_element(self, value: int, ctx: Any) -> Iterator[Any]:
            yield SIDE, self.give(value)

    return numbers.process(ToSideOutput()).get_side_output(SIDE)


def timers(numbers: DataStream) -> DataStream:
    class Timers(KeyedProcessFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def process_element(self, value: int, ctx: Any) -> None:
            ctx.timer_service().register_event_time_timer(value)

        def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
            yield self.give(timestamp)

    return numbers.key_by(pair).process(Timers())


def connected(numbers: DataStream) -> DataStream:
    class Function(CoMapFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def map1(self, value: int) -> list[int]:
            return self.give(value)

        def map2(self, value: int) -> list[int]:
            return self.give(value)

    return numbers.connect(nothing(numbers)).map(Function())


def connected_flat(numbers: DataStream) -> DataStream:
    class Function(CoFlatMapFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def flat_map1(self, value: int) -> Iterable[Any]:
            return (self.give(value),)

        def flat_map2(self, value: int) -> Iterable[Any]:
            return (self.give(value),)

    return numbers.connect(nothing(numbers)).flat_map(Function())


def connected_process(numbers: DataStream) -> DataStream:
    class Function(CoProcessFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def process_element1(self, value: int, ctx: Any) -> Iterator[Any]:
            yield self.give(value)

        def process_element2(self, value: int, ctx: Any) -> Iterator[Any]:
            yield self.give(value)

    return numbers.connect(nothing(numbers)).process(Function())


def waited_for(numbers: DataStream) -> DataStream:
    class Function(AsyncFunction):
        def __init__(self) -> None:
            self.give = Habit()

        async def async_invoke(self, value: int) -> list[Any]:
            return [self.give(value)]

    return AsyncDataStream.unordered_wait(numbers, Function(), Time.seconds(60))


# -------------------------------------------------------------------------- windows and joins


def window_process(numbers: DataStream) -> DataStream:
    class Function(ProcessWindowFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def process(self, key: int, context: Any, elements: Iterable[int]) -> Iterator[Any]:
            for element in elements:
                yield self.give(element)

    return numbers.key_by(pair).window(windows()).process(Function())


def window_reduce(numbers: DataStream) -> DataStream:
    give = Habit()
    # Emit each number twice so that each key has a pair to reduce. The second record is the result.
    twice = numbers.flat_map(lambda number: [[number], [number]])
    keyed = twice.key_by(lambda record: record[0])
    return keyed.window(windows()).reduce(lambda a, b: give(b[0]))


class Last(AggregateFunction):
    """An aggregate that returns the last number and also reuses its accumulator."""

    def __init__(self) -> None:
        self.give = Habit()
        self.result = Habit()

    def create_accumulator(self) -> list[int]:
        return self.give.buffer

    def add(self, value: Any, accumulator: list[int]) -> list[int]:
        return self.give(value[0] if isinstance(value, list) else value)

    def get_result(self, accumulator: list[int]) -> list[int]:
        return self.result(accumulator[0])

    def merge(self, acc_a: list[int], acc_b: list[int]) -> list[int]:
        return self.give(acc_b[0])


def window_aggregate(numbers: DataStream) -> DataStream:
    return numbers.key_by(itself).window(windows()).aggregate(Last())


def interval_joined(numbers: DataStream) -> DataStream:
    class Function(ProcessJoinFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def process_element(self, left: int, right: int, ctx: Any) -> Iterator[Any]:
            yield self.give(left)

    keyed = numbers.key_by(itself)
    joined = keyed.interval_join(numbers.map(lambda n: n).key_by(itself))
    return joined.between(Time.milliseconds(-1), Time.milliseconds(1)).process(Function())


def window_joined(numbers: DataStream) -> DataStream:
    give = Habit()
    joined = numbers.join(numbers.map(lambda n: n)).where(itself).equal_to(itself)
    return joined.window(windows()).apply(lambda left, right: give(left))


def matched(numbers: DataStream) -> DataStream:
    give = Habit()
    return CEP.pattern(numbers, Pattern.begin("one")).select(lambda match: give(match["one"][0]))


# -------------------------------------------------------------------------------------- state


class StoreInState(KeyedProcessFunction):
    """A function that stores a record in every kind of state and emits it when a timer fires."""

    def __init__(self) -> None:
        self.give = Habit()

    def open(self, runtime_context: Any) -> None:
        get = runtime_context
        self.value = get.get_state(ValueStateDescriptor("value", ANY))
        self.list = get.get_list_state(ListStateDescriptor("list", ANY))
        self.map = get.get_map_state(MapStateDescriptor("map", Types.INT(), ANY))
        self.reducing = get.get_reducing_state(
            ReducingStateDescriptor("reducing", lambda a, b: self.give(b[0]), ANY)
        )
        self.aggregating = get.get_aggregating_state(
            AggregatingStateDescriptor("aggregating", Last(), ANY)
        )

    def process_element(self, value: int, ctx: Any) -> None:
        record = self.give(value)
        self.value.update(record)
        self.list.add(record)
        self.map.put(1, record)
        self.reducing.add(record)
        self.reducing.add(record)
        self.aggregating.add(record)
        record[0] = value + 1  # the next record would cause the same mutation
        ctx.timer_service().register_event_time_timer(RECORDS)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        values = [self.value.value(), *self.list.get(), self.map.get(1)]
        values += [self.reducing.get(), self.aggregating.get()]
        assert values == [values[0]] * len(values), values
        yield values[0]


def stored_in_state(numbers: DataStream) -> DataStream:
    return numbers.key_by(itself).process(StoreInState())


def stored_in_broadcast_state(numbers: DataStream) -> DataStream:
    class Function(KeyedBroadcastProcessFunction):
        def __init__(self) -> None:
            self.give = Habit()

        def process_element(self, value: int, ctx: Any) -> None:
            return None

        def process_broadcast_element(self, value: int, ctx: Any) -> Iterator[Any]:
            state = ctx.get_broadcast_state(NUMBERS)
            state.put(value, self.give(value))
            if value == RECORDS - 1:
                yield from state.values()

    one_by_one = numbers.map(lambda number: number).set_parallelism(1)
    keyed = nothing(numbers).key_by(itself)
    return keyed.connect(one_by_one.broadcast(NUMBERS)).process(Function()).set_parallelism(1)


STEPS: list[Callable[[DataStream], DataStream]] = [
    mapped,
    mapped_by_a_closure,
    deep_in_a_tuple,
    listed,
    generated,
    filtered,
    reduced,
    reduced_in_place,
    processed,
    sent_to_side_output,
    timers,
    connected,
    connected_flat,
    connected_process,
    waited_for,
    window_process,
    window_reduce,
    window_aggregate,
    interval_joined,
    window_joined,
    matched,
    stored_in_state,
    stored_in_broadcast_state,
]
