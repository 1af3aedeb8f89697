"""Chaos job with stateful functions, timers, each kind of source and collected results.

See functions_answers.py for the expected output.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from outputs import write_parquet, write_rows
from records import COUNT_WINDOW, KEYS, LINES, Record, factor
from source import IN_TIME, arguments

from flowyarn.common import Time, Types, WatermarkStrategy
from flowyarn.datastream import (
    AsyncDataStream,
    AsyncFunction,
    DataStream,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.functions import (
    CheckpointedFunction,
    KeyedBroadcastProcessFunction,
    KeyedProcessFunction,
    ProcessWindowFunction,
    SourceFunction,
)
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ValueStateDescriptor,
)

FACTORS = MapStateDescriptor("factors", Types.LONG(), Types.LONG())
#: A timestamp later than all records. A timer set for it fires at the end of input.
THE_END = 1 << 50


class Delayed(KeyedProcessFunction):
    """Emits records after a processing-time delay, and flushes the rest at the end of input."""

    def open(self, runtime_context: Any) -> None:
        self.waiting = runtime_context.get_list_state(ListStateDescriptor("waiting", Types.LONG()))
        self.due = runtime_context.get_state(ValueStateDescriptor("due", Types.LONG()))

    def process_element(self, value: Record, ctx: Any) -> None:
        self.waiting.add(value.number)
        timers = ctx.timer_service()
        if self.due.value() is None:
            self.due.update(timers.current_processing_time() + 150)
            timers.register_processing_time_timer(self.due.value())
        timers.register_event_time_timer(THE_END)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[tuple[int]]:
        yield from ((number,) for number in self.waiting.get())
        self.waiting.clear()
        self.due.clear()


class Multiplied(KeyedBroadcastProcessFunction):
    """Multiplies each value by its key's factor once the watermark reaches the record."""

    def open(self, runtime_context: Any) -> None:
        self.waiting = runtime_context.get_map_state(
            MapStateDescriptor("waiting", Types.LONG(), Types.PICKLED_BYTE_ARRAY())
        )

    def process_broadcast_element(self, value: tuple[int, int], ctx: Any) -> None:
        ctx.get_broadcast_state(FACTORS).put(*value)

    def process_element(self, value: Record, ctx: Any) -> None:
        self.waiting.put(value.time, value)
        ctx.timer_service().register_event_time_timer(value.time)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[tuple[int, int]]:
        record = self.waiting.get(timestamp)
        self.waiting.remove(timestamp)
        yield record.number, record.value * ctx.get_broadcast_state(FACTORS).get(record.key)


class Together(ProcessWindowFunction):
    """Emits the key and the record numbers of a window."""

    def process(self, key: int, context: Any, elements: Any) -> Iterator[tuple[int, ...]]:
        yield key, *(element.number for element in elements)


class Asked(AsyncFunction):
    """Simulates requests to an external service, some of which are slow."""

    async def async_invoke(self, value: Record) -> list[tuple[int, int]]:
        await asyncio.sleep(0.1 if value.number % 50 == 0 else 0.001)
        return [(value.number, -value.value)]


class Counter(SourceFunction, CheckpointedFunction):
    """Emits the numbers below `end` in ascending order."""

    def __init__(self, end: int) -> None:
        self.end = end
        self.next = 0
        self.running = True

    def initialize_state(self, context: Any) -> None:
        store = context.get_operator_state_store()
        self.state = store.get_list_state(ListStateDescriptor("next", Types.LONG()))
        for position in self.state.get():
            self.next = position

    def snapshot_state(self, context: Any) -> None:
        self.state.update([self.next])

    def run(self, ctx: SourceFunction.SourceContext) -> None:
        while self.running and self.next < self.end:
            with ctx.get_checkpoint_lock():
                for number in range(self.next, min(self.next + 10, self.end)):
                    ctx.collect(number)
                    self.next = number + 1
            time.sleep(0.05)

    def cancel(self) -> None:
        self.running = False


def slowly(line: str) -> tuple[int]:
    time.sleep(0.002)
    return (int(line),)


def lines(env: StreamExecutionEnvironment, out: str) -> DataStream:
    """Return a stream of numbers from a file source that finishes before the other sources."""
    directory = Path(out).parent / "lines"
    directory.mkdir()
    for file in range(10):
        numbers = range(file * LINES // 10, (file + 1) * LINES // 10)
        (directory / str(file)).write_text("".join(f"{number}\n" for number in numbers))
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(directory))
    return env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "lines").map(slowly)


def main() -> None:
    out, source = arguments()
    env = StreamExecutionEnvironment.get_execution_environment()
    records = env.from_source(source, IN_TIME, "records")
    keyed = records.key_by(lambda record: record.key)
    write_rows(keyed.process(Delayed()), f"{out}/delayed")
    write_rows(keyed.count_window(COUNT_WINDOW).process(Together()), f"{out}/together")

    factors = env.from_collection([(key, factor(key)) for key in range(KEYS)]).broadcast(FACTORS)
    in_time = records.filter(lambda record: not record.tardy).key_by(lambda record: record.key)
    multiplied = in_time.connect(factors).process(Multiplied())
    write_parquet(multiplied, f"{out}/multiplied", "number", "product")

    looked_up = AsyncDataStream.unordered_wait(records, Asked(), Time.seconds(60), capacity=100)
    write_rows(looked_up, f"{out}/asked")
    write_rows(lines(env, out), f"{out}/lines")

    counted = env.add_source(Counter(source.count // 10), "counter")
    with counted.execute_and_collect("chaos with functions") as results:
        Path(out, "counted").write_text("".join(f"{number}\n" for number in results))


if __name__ == "__main__":
    main()
