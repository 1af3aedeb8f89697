"""Tests that transformations produce the same records on all execution targets.

The targets are embedded at parallelism 1 and 2, and a standalone cluster of two TaskManagers with
one slot each. See `test_value_equivalence.py` for data types and `test_file_equivalence.py` for
sources and sinks.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from flowyarn.common import Configuration, Duration, Row, Time, Types
from flowyarn.common.watermark_strategy import TimestampAssigner, WatermarkStrategy
from flowyarn.datastream import (
    AggregateFunction,
    CoFlatMapFunction,
    CoMapFunction,
    DataStream,
    KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction,
    KeyedProcessFunction,
    OutputTag,
    Partitioner,
    ProcessFunction,
    ProcessWindowFunction,
    RichFilterFunction,
    RuntimeExecutionMode,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import (
    EventTimeSessionWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
)

pytestmark = [pytest.mark.integration, pytest.mark.slow]

Env = StreamExecutionEnvironment
READINGS = [(f"sensor_{n % 7}", n * 700, float(n * 37 % 101)) for n in range(500)]
READING = Types.TUPLE([Types.STRING(), Types.LONG(), Types.DOUBLE()])
NAMED = Types.ROW_NAMED(["id", "time", "temperature"], [Types.STRING(), Types.LONG(), Types.INT()])
ODD = OutputTag("odd", Types.INT())
LATE = OutputTag("late")
RULES = MapStateDescriptor("rules", Types.STRING(), Types.LONG())


def first(record: Any) -> Any:
    return record[0]


class ReadingTime(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        time_ms: int = value[1]
        return time_ms


def timed(env: Env, kind: Any = None, instances: int | None = None) -> DataStream:
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    strategy = strategy.with_timestamp_assigner(ReadingTime())
    readings = env.from_collection(READINGS, kind).assign_timestamps_and_watermarks(strategy)
    return readings.set_parallelism(instances) if instances else readings


# ------------------------------------------------------------------- one stream


def word_count(env: Env) -> DataStream:
    lines = ["to be or not to be", "that is the question"] * 200
    words = env.from_collection(lines).flat_map(lambda line: [(w, 1) for w in line.split()])
    return words.key_by(lambda pair: pair[0]).reduce(lambda a, b: (a[0], a[1] + b[1]))


def word_count_of_fields(env: Env) -> DataStream:
    kind = Types.TUPLE([Types.STRING(), Types.INT()])

    def pairs(line: str) -> Iterator[tuple[str, int]]:
        for word in line.split():
            yield word, 1

    lines = env.from_collection(["to be or not to be", "that is the question"] * 200)
    return lines.flat_map(pairs, kind).key_by(0).sum(1)


def sensor_lambdas(env: Env) -> DataStream:
    parsed = env.from_collection([f"{i},{t},{x}" for i, t, x in READINGS])
    fields = parsed.map(lambda line: line.split(",")).map(lambda f: (f[0], int(f[1]), float(f[2])))
    warm = fields.filter(lambda r: r[2] > 20).key_by(lambda r: r[0])
    return warm.reduce(lambda a, b: (a[0], 0, b[2] * 0)).map(lambda r: (r[0], r[2] > 0))


def names_and_chains(env: Env) -> DataStream:
    head = env.from_collection(list(range(100))).map(lambda n: n + 1).name("one").uid("one")
    two = head.start_new_chain().map(lambda n: n * 2).set_parallelism(1).set_max_parallelism(16)
    three = two.map(lambda n: n - 1).disable_chaining().slot_sharing_group("default")
    return three.forward().flat_map(lambda n: range(n % 3))


class OwnShare(RichFilterFunction):
    """A filter that reads its subtask index, but whose result does not depend on it."""

    def __init__(self, least: int) -> None:
        self.least = least

    def open(self, runtime_context: Any) -> None:
        index = runtime_context.get_index_of_this_subtask()
        assert index < runtime_context.get_number_of_parallel_subtasks()

    def filter(self, value: int) -> bool:
        return value >= self.least


def rich_filter(env: Env) -> DataStream:
    return env.from_sequence(1, 500).filter(OwnShare(17)).map(lambda n: n * n)


def projected(env: Env) -> DataStream:
    return env.from_collection(READINGS, READING).rebalance().project(2, 0)


def batches(env: Env) -> DataStream:
    def doubled(batch: Any) -> Any:
        import pyarrow.compute as pc

        return batch.set_column(2, batch.schema.names[2], pc.multiply(batch.column(2), 2.0))

    return env.from_collection(READINGS, READING).map_batches(doubled, READING)


def mutable_records(env: Env) -> DataStream:
    """Send the same records to several consumers, some of which mutate them."""

    def changed(record: list[int]) -> list[int]:
        record.append(record[0])
        return record

    lists = env.from_collection([[n] for n in range(50)]).map(lambda record: [*record, 0])
    return lists.map(changed).union(lists.map(changed), lists)


def mutated_reduce(env: Env) -> DataStream:
    def add(total: dict[str, int], record: dict[str, int]) -> dict[str, int]:
        total["n"] += record["n"]
        return total

    numbers = env.from_collection([{"k": n % 5, "n": n} for n in range(200)])
    return numbers.key_by(lambda record: record["k"]).reduce(add).map(lambda d: (d["k"], d["n"]))


# ------------------------------------------------------------------- built-in aggregates


def sums(env: Env) -> DataStream:
    return env.from_collection(READINGS, READING).key_by(0).sum(2)


def smallest(env: Env) -> DataStream:
    return env.from_collection(READINGS, READING).key_by(0).min(2)


def largest_records(env: Env) -> DataStream:
    rows = [Row(id=i, time=t, temperature=int(x) % 10) for i, t, x in READINGS]
    return env.from_collection(rows, NAMED).key_by("id").max_by("temperature")


def last_smallest_records(env: Env) -> DataStream:
    rows = [(i, t, int(x) % 10) for i, t, x in READINGS]
    return env.from_collection(rows).key_by(0).min_by(2, first=False)


def many_aggregates(env: Env) -> DataStream:
    keyed = env.from_collection(READINGS, READING).key_by(0)
    return keyed.aggregate([("count", None), ("avg", 2), ("max", 1), ("sum", 2)])


def sums_of_sums(env: Env) -> DataStream:
    """Aggregate twice, with a different key for the second exchange."""
    counted = env.from_collection([("k", n % 3, 1) for n in range(99)]).key_by(1).sum(2)
    return counted.map(lambda r: (r[1] % 2, r[2])).set_parallelism(1).key_by(0).max(1)


# ------------------------------------------------------------------- several streams


class Odd(ProcessFunction):
    def process_element(self, value: int, ctx: Any) -> Any:
        if value % 2:
            yield ODD, value
        else:
            yield value


class Both(CoFlatMapFunction):
    def flat_map1(self, value: int) -> Any:
        yield f"left {value}"

    def flat_map2(self, value: int) -> Any:
        yield f"right {value}"
        yield f"again {value}"


class Sides(CoMapFunction):
    def map1(self, value: int) -> Any:
        return ("number", value) if value % 5 else None

    def map2(self, value: str) -> Any:
        return ("text", value)


class Met(KeyedCoProcessFunction):
    """A function that emits, per key, the left count and the right values at the end of input."""

    def open(self, runtime_context: Any) -> None:
        self.left = runtime_context.get_state(ValueStateDescriptor("left", Types.LONG()))
        self.right = runtime_context.get_list_state(ListStateDescriptor("right", Types.STRING()))

    def process_element1(self, value: Any, ctx: Any) -> None:
        self.left.update((self.left.value() or 0) + 1)
        ctx.timer_service().register_event_time_timer(2**62)

    def process_element2(self, value: Any, ctx: Any) -> None:
        self.right.add(value[1])
        ctx.timer_service().register_event_time_timer(2**62)

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield ctx.get_current_key(), self.left.value(), sorted(self.right.get())


class Ruled(KeyedBroadcastProcessFunction):
    """A function that emits all broadcast rules for each key at the end of input."""

    def process_element(self, value: Any, ctx: Any) -> None:
        ctx.timer_service().register_event_time_timer(2**62)

    def process_broadcast_element(self, value: Any, ctx: Any) -> None:
        ctx.get_broadcast_state(RULES).put(value[0], value[1])

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield ctx.get_current_key(), sorted(ctx.get_broadcast_state(RULES).items())


def side_output(env: Env) -> DataStream:
    evens = env.from_collection(list(range(200))).process(Odd())
    return evens.union(evens.get_side_output(ODD).map(lambda n: -n))


def split_and_select(env: Env) -> DataStream:
    ways = env.from_sequence(1, 300).split(lambda n: ["three"] * (n % 3 == 0) + ["rest"])
    three, rest = ways.select("three"), ways.select("rest")
    return three.map(lambda n: ("three", n)).union(rest.map(lambda n: ("rest", n)))


def connected_flat_maps(env: Env) -> DataStream:
    left, right = env.from_collection(list(range(50))), env.from_collection(list(range(50, 90)))
    return left.connect(right).flat_map(Both())


def connected_maps(env: Env) -> DataStream:
    return env.from_sequence(1, 60).connect(env.from_collection(["a", "ü", "😀"])).map(Sides())


def connected_by_key(env: Env) -> DataStream:
    left, right = timed(env), env.from_collection([(f"sensor_{n % 9}", str(n)) for n in range(70)])
    return left.connect(right).key_by(first, first).process(Met())


def broadcast_state(env: Env) -> DataStream:
    rules = env.from_collection([("a", 1), ("b", 2), ("c", 3)]).broadcast(RULES)
    return env.from_collection(READINGS).key_by(first).connect(rules).process(Ruled())


def union_of_itself(env: Env) -> DataStream:
    numbers = env.from_sequence(1, 100)
    return numbers.union(numbers, numbers.map(lambda n: n * 1000)).key_by(lambda n: n % 7).map(str)


# ------------------------------------------------------------------- partitioning


class Modulo(Partitioner):
    def partition(self, key: int, num_partitions: int) -> int:
        return key % num_partitions


def all_partitioners(env: Env) -> DataStream:
    numbers = env.from_collection(list(range(300))).rebalance().map(lambda n: n + 1)
    shuffled = numbers.shuffle().map(lambda n: n * 2).rescale().map(lambda n: n - 1)
    routed = shuffled.partition_custom(lambda key, n: key % n, lambda value: value)
    return routed.map(lambda n: n).disable_chaining().global_().map(lambda n: str(n))


def columns_partitioned(env: Env) -> DataStream:
    rows = env.from_collection(READINGS, READING).shuffle().filter(lambda r: r[2] > 3)
    routed = rows.partition_custom(Modulo(), lambda r: r[1]).project(0, 1)
    return routed.rescale().map(lambda r: r).global_().map(lambda r: (*r, 1))


def broadcast_to_one(env: Env) -> DataStream:
    return env.from_sequence(1, 40).broadcast().map(lambda n: -n).set_parallelism(1)


# ------------------------------------------------------------------- state and time


class Alarm(KeyedProcessFunction):
    def process_element(self, value: Any, ctx: Any) -> Any:
        ctx.timer_service().register_event_time_timer(value[1] // 10_000 * 10_000 + 9_999)
        return iter(())

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield ctx.get_current_key(), timestamp


class Jumps(KeyedProcessFunction):
    """A function that emits the difference from a key's previous reading, with the timestamp."""

    def open(self, runtime_context: Any) -> None:
        self.last = runtime_context.get_state(ValueStateDescriptor("last", Types.DOUBLE()))
        self.seen = runtime_context.get_map_state(
            MapStateDescriptor("seen", Types.LONG(), Types.LONG())
        )

    def process_element(self, value: Any, ctx: Any) -> Any:
        last = self.last.value()
        self.last.update(value[2])
        self.seen.put(value[1] % 4, (self.seen.get(value[1] % 4) or 0) + 1)
        if last is not None:
            counts = sorted(self.seen.items())
            yield ctx.get_current_key(), value[2] - last, ctx.timestamp(), counts


class Mean(AggregateFunction):
    def create_accumulator(self) -> Any:
        return 0, 0.0

    def add(self, value: Any, accumulator: Any) -> Any:
        return accumulator[0] + 1, accumulator[1] + value[2]

    def get_result(self, accumulator: Any) -> Any:
        return accumulator[1] / accumulator[0]

    def merge(self, a: Any, b: Any) -> Any:
        return a[0] + b[0], a[1] + b[1]


class Named(ProcessWindowFunction):
    def process(self, key: Any, context: Any, elements: Any) -> Any:
        yield key, context.window().start, context.window().end, list(elements)


def event_timers(env: Env) -> DataStream:
    return timed(env).key_by(lambda reading: reading[0]).process(Alarm())


def value_state(env: Env) -> DataStream:
    return timed(env, instances=1).key_by(first).process(Jumps())


def value_state_of_columns(env: Env) -> DataStream:
    return timed(env, READING, instances=1).key_by(0).process(Jumps())


def tumbling_windows(env: Env) -> DataStream:
    keyed = timed(env).key_by(lambda reading: reading[0])
    windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.reduce(lambda a, b: a if a[2] >= b[2] else b)


def sliding_windows_of_columns(env: Env) -> DataStream:
    keyed = timed(env, READING, instances=1).key_by(0)
    return keyed.window(SlidingEventTimeWindows.of(Time.seconds(20), Time.seconds(5))).sum(2)


def aggregated_windows(env: Env) -> DataStream:
    windows = timed(env).key_by(first).window(TumblingEventTimeWindows.of(Time.seconds(30)))
    return windows.aggregate(Mean(), Named())


def session_windows(env: Env) -> DataStream:
    sparse = timed(env).filter(lambda reading: reading[1] // 20_000 % 2 == 0)
    windows = sparse.key_by(lambda reading: reading[0])
    return windows.window(EventTimeSessionWindows.with_gap(Time.seconds(8))).reduce(
        lambda a, b: (a[0], min(a[1], b[1]), a[2] + b[2])
    )


def count_windows(env: Env) -> DataStream:
    return env.from_collection(READINGS).key_by(first).count_window(10, 4).process(Counted())


class Counted(ProcessWindowFunction):
    def process(self, key: Any, context: Any, elements: Any) -> Any:
        yield key, [reading[1] for reading in elements]


def joined(env: Env) -> DataStream:
    warm = timed(env).filter(lambda reading: reading[2] > 50)
    both = warm.join(timed(env)).where(first).equal_to(first)
    windows = both.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.apply(lambda a, b: (a[0], a[1] - b[1]))


def batch_mode(env: Env) -> DataStream:
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    numbers = env.from_sequence(1, 10_000).map(lambda n: (n % 11, n), READING_SUM)
    return numbers.rebalance().key_by(0).sum(1)


def batch_reduce(env: Env) -> DataStream:
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    words = env.from_collection(["a b", "b c", "c b"] * 50).rebalance().flat_map(str.split)
    pairs = words.map(lambda word: (word, 1)).key_by(first)
    return pairs.reduce(lambda a, b: (a[0], a[1] + b[1])).key_by(lambda r: r[1]).max_by(0)


class KeyByKey(KeyedCoProcessFunction):
    """A function that numbers each key's records and asserts that none follows the key's timer."""

    def open(self, runtime_context: Any) -> None:
        self.count = runtime_context.get_state(ValueStateDescriptor("count", Types.LONG()))
        self.ended: set[Any] = set()

    def process_element1(self, value: Any, ctx: Any) -> Any:
        assert ctx.get_current_key() not in self.ended
        self.count.update((self.count.value() or 0) + 1)
        ctx.timer_service().register_event_time_timer(0)
        yield value[0], self.count.value(), ctx.timestamp()

    def process_element2(self, value: Any, ctx: Any) -> Any:
        yield from self.process_element1(value, ctx)

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        self.ended.add(ctx.get_current_key())
        yield ctx.get_current_key(), self.count.value(), "end"


def batch_by_key(env: Env) -> DataStream:
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)
    warm = timed(env).rebalance().filter(lambda reading: reading[2] > 50)
    return timed(env).rebalance().connect(warm).key_by(first, first).process(KeyByKey())


def batch_sorted_on_disk(env: Env) -> DataStream:
    env.configure(Configuration({"execution.sorted-inputs.memory": "4kb"}))
    return batch_by_key(env)


READING_SUM = Types.TUPLE([Types.LONG(), Types.LONG()])

#: Programs that must preserve per-key order: the source has one subtask, and exchanges are keyed.
IN_ORDER = [
    batch_by_key,
    batch_sorted_on_disk,
    sums,
    smallest,
    largest_records,
    last_smallest_records,
    many_aggregates,
    mutated_reduce,
    value_state,
    value_state_of_columns,
    event_timers,
    tumbling_windows,
    count_windows,
]
PROGRAMS = [
    aggregated_windows,
    all_partitioners,
    batch_mode,
    batch_reduce,
    batches,
    broadcast_state,
    broadcast_to_one,
    columns_partitioned,
    connected_by_key,
    connected_flat_maps,
    connected_maps,
    joined,
    mutable_records,
    names_and_chains,
    projected,
    rich_filter,
    sensor_lambdas,
    session_windows,
    side_output,
    sliding_windows_of_columns,
    split_and_select,
    sums_of_sums,
    union_of_itself,
    word_count,
    word_count_of_fields,
]


@pytest.mark.extended
def test_decimal_context_of_main_program_applies_locally_and_on_a_cluster(everywhere: Any) -> None:
    with decimal.localcontext(prec=5):
        sevenths = everywhere.check(
            lambda env: env.from_collection([1, 2, 3]).map(lambda n: str(decimal.Decimal(n) / 7))
        )
    assert sevenths == ["'0.14286'", "'0.28571'", "'0.42857'"]


@pytest.mark.extended
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.__name__)
def test_job_emits_the_same_records_locally_and_on_a_cluster(
    program: Callable[[Env], DataStream], everywhere: Any
) -> None:
    everywhere.check(program)


@pytest.mark.extended
@pytest.mark.parametrize("program", IN_ORDER, ids=lambda program: program.__name__)
def test_record_order_per_key_is_the_same_locally_and_on_a_cluster(
    program: Callable[[Env], DataStream], everywhere: Any
) -> None:
    everywhere.check(program, key=first)
