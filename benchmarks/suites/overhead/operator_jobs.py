"""Jobs that each stress one operator or format, and minimal Python loops with the same results.

Both read the lines of a file and parse them with the same function, except for the joins, which
generate their records from numbers.
"""

from __future__ import annotations

import csv
import functools
import os
import shutil
from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet

from benchmarks import data
from benchmarks.suites.overhead.application_jobs import APPLICATION_JOBS, parsed
from flowyarn.common import Duration, Row, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import (
    AggregateFunction,
    KeyedProcessFunction,
    OutputTag,
    ProcessFunction,
    ProcessJoinFunction,
    ProcessWindowFunction,
)
from flowyarn.datastream.connectors.file_system import FileSink, FileSource, StreamFormat
from flowyarn.datastream.formats.csv import CsvReaderFormat, CsvSchema
from flowyarn.datastream.formats.parquet import ParquetBulkWriters, ParquetColumnarRowInputFormat
from flowyarn.datastream.state import MapStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.window import (
    EventTimeSessionWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
    TumblingProcessingTimeWindows,
)

KEYS = 100


def reading(number: int) -> tuple[str, int, float]:
    """Return (sensor, time in ms, temperature) for 100 sensors at 50 readings per second."""
    return f"sensor-{number * 7 % KEYS}", number * 20, number % 1000 / 10


def burst(number: int) -> tuple[str, int, float]:
    """Return a reading like `reading`, with a one-minute gap after every 5,000 readings."""
    return f"sensor-{number * 7 % KEYS}", number * 20 + number // 5000 * 60_000, number % 1000 / 10


@functools.cache
def _file(count: int, make: Callable[[int], tuple[Any, ...]]) -> Path:
    """Write the first `count` records of `make` to a file, one per line, and return its path."""
    data.DIRECTORY.mkdir(exist_ok=True)
    path = data.DIRECTORY / f"{make.__name__}_{count}.txt"
    lines = "".join(",".join(map(str, make(number))) + "\n" for number in range(count))
    written = path.with_suffix(f".{os.getpid()}")  # Another process may be reading the file.
    written.write_text(lines)
    return written.rename(path)


def _lines(env: Any, count: int, make: Callable[[int], tuple[Any, ...]] = reading) -> Any:
    text = StreamFormat.text_line_format()
    source = FileSource.for_record_stream_format(text, str(_file(count, make))).build()
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "lines")


class _Second(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> Any:
        return value[1]


class _By(TimestampAssigner):
    def __init__(self, stamp: Callable[[Any], int]) -> None:
        self._stamp = stamp

    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        return self._stamp(value)


def _timed(stream: Any, stamp: Callable[[Any], int] | None = None) -> Any:
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(1))
    assigner = _Second() if stamp is None else _By(stamp)
    return stream.assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(assigner))


# -------------------------------------------------------------------------------- side outputs

HOT, COLD = OutputTag("hot", Types.PICKLED_BYTE_ARRAY()), OutputTag("cold")


def _as_dict(line: str) -> dict[str, Any]:
    sensor, stamp, value = parsed(line)
    return {"id": sensor, "ts": stamp, "temp": value}


class _Sort(ProcessFunction):
    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        if value["temp"] > 80:
            yield HOT, value
        elif value["temp"] < 20:
            yield COLD, value
        else:
            yield value


def side_outputs(env: Any, count: int) -> list[Any]:
    """Route dicts to two side outputs and the main output."""
    sorted_out = _lines(env, count).map(_as_dict).process(_Sort())
    return [sorted_out, sorted_out.get_side_output(HOT), sorted_out.get_side_output(COLD)]


def side_outputs_loop(count: int) -> list[Any]:
    """Run the baseline loop for `side_outputs`."""
    hot: list[Any] = []
    cold: list[Any] = []
    rest: list[Any] = []
    for line in _file(count, reading).open():
        value = _as_dict(line)
        temperature = value["temp"]
        (hot if temperature > 80 else cold if temperature < 20 else rest).append(value)
    return rest + hot + cold


# ------------------------------------------------------------------------------------- windows


class _Mean(AggregateFunction):
    def create_accumulator(self) -> tuple[str, int, float]:
        return "", 0, 0.0

    def add(self, value: Any, accumulator: Any) -> Any:
        return value[0], accumulator[1] + 1, accumulator[2] + value[2]

    def get_result(self, accumulator: Any) -> Any:
        return accumulator[0], accumulator[1], accumulator[2] / accumulator[1]

    def merge(self, a: Any, b: Any) -> Any:
        return a[0] or b[0], a[1] + b[1], a[2] + b[2]


_MEAN = _Mean()
first: Callable[..., Any] = lambda record: record[0]  # noqa: E731


def sessions(env: Any, count: int) -> list[Any]:
    """Compute means over session windows with a 10 s gap."""
    keyed = _timed(_lines(env, count, burst).map(parsed)).key_by(first)
    window = EventTimeSessionWindows.with_gap(Time.seconds(10))
    return [keyed.window(window).aggregate(_Mean())]


def sessions_loop(count: int) -> list[Any]:
    """Run the baseline loop for `sessions`."""
    open_: dict[str, tuple[int, Any]] = {}
    out = []
    for line in _file(count, burst).open():
        value = parsed(line)
        key, stamp = first(value), value[1]
        last, accumulator = open_.get(key, (stamp, None))
        if accumulator is None or stamp - last >= 10_000:
            if accumulator is not None:
                out.append(_MEAN.get_result(accumulator))
            accumulator = _MEAN.create_accumulator()
        open_[key] = stamp, _MEAN.add(value, accumulator)
    return out + [_MEAN.get_result(accumulator) for _, accumulator in open_.values()]


def sliding(env: Any, count: int) -> list[Any]:
    """Compute means over one-minute windows that slide every 10 s."""
    keyed = _timed(_lines(env, count).map(parsed)).key_by(first)
    window = SlidingEventTimeWindows.of(Time.seconds(60), Time.seconds(10))
    return [keyed.window(window).aggregate(_Mean())]


def sliding_loop(count: int) -> list[Any]:
    """Run the baseline loop for `sliding`, adding each record to its six windows."""
    windows: dict[int, dict[str, Any]] = defaultdict(dict)
    out: list[Any] = []
    for line in _file(count, reading).open():
        value = parsed(line)
        key, stamp = first(value), value[1]
        newest = stamp - stamp % 10_000
        for start in range(newest, stamp - 60_000, -10_000):
            accumulators = windows[start]
            accumulators[key] = _MEAN.add(
                value, accumulators.get(key) or _MEAN.create_accumulator()
            )
        while min(windows) + 60_000 <= stamp - 1000:
            out += map(_MEAN.get_result, windows.pop(min(windows)).values())
    return out + [
        _MEAN.get_result(accumulator)
        for accumulators in windows.values()
        for accumulator in accumulators.values()
    ]


class _Spread(ProcessWindowFunction[Any, Any, Any, Any]):
    def process(self, key: Any, context: Any, elements: Iterable[Any]) -> Iterator[Any]:
        values = [element[2] for element in elements]
        yield key, context.window().start, max(values) - min(values)


def every_second(env: Any, count: int) -> list[Any]:
    """Compute means over one-minute windows that slide every second."""
    keyed = _timed(_lines(env, count).map(parsed)).key_by(first)
    window = SlidingEventTimeWindows.of(Time.minutes(1), Time.seconds(1))
    return [keyed.window(window).aggregate(_Mean())]


def every_second_loop(count: int) -> list[Any]:
    """Run the baseline loop for `every_second`, merging one-second panes."""
    panes: dict[str, dict[int, Any]] = defaultdict(dict)
    for line in _file(count, reading).open():
        value = parsed(line)
        pane, second = panes[first(value)], value[1] // 1000
        pane[second] = _MEAN.add(value, pane.get(second) or _MEAN.create_accumulator())
    out = []
    for pane in panes.values():
        for end in range(min(pane) + 1, max(pane) + 61):
            accumulators = [pane[second] for second in range(end - 60, end) if second in pane]
            if accumulators:
                number, total = (
                    sum([accumulator[1] for accumulator in accumulators]),
                    sum([accumulator[2] for accumulator in accumulators]),
                )
                out.append((accumulators[0][0], number, total / number))
    return out


def tumbling(env: Any, count: int) -> list[Any]:
    """Apply a ProcessWindowFunction to 10 s tumbling windows."""
    keyed = _timed(_lines(env, count).map(parsed)).key_by(first)
    return [keyed.window(TumblingEventTimeWindows.of(Time.seconds(10))).process(_Spread())]


def tumbling_loop(count: int) -> list[Any]:
    """Run the baseline loop for `tumbling`."""
    windows: dict[int, dict[str, list[Any]]] = defaultdict(lambda: defaultdict(list))
    out = []

    def close(start: int) -> None:
        for key, elements in windows.pop(start).items():
            values = [element[2] for element in elements]
            out.append((key, start, max(values) - min(values)))

    for line in _file(count, reading).open():
        value = parsed(line)
        stamp = value[1]
        windows[stamp - stamp % 10_000][first(value)].append(value)
        while min(windows) + 10_000 <= stamp - 1000:
            close(min(windows))
    for start in list(windows):
        close(start)
    return out


def processing_time(env: Any, count: int) -> list[Any]:
    """Compute means over a one-hour processing-time window that outlasts the input."""
    keyed = _lines(env, count).map(parsed).key_by(first)
    return [keyed.window(TumblingProcessingTimeWindows.of(Time.hours(1))).aggregate(_Mean())]


def processing_time_loop(count: int) -> list[Any]:
    """Run the baseline loop for `processing_time`."""
    accumulators: dict[str, Any] = {}
    for line in _file(count, reading).open():
        value = parsed(line)
        key = first(value)
        accumulators[key] = _MEAN.add(value, accumulators.get(key) or _MEAN.create_accumulator())
    return []


# --------------------------------------------------------------------------------------- joins


def order(number: int) -> tuple[str, int, int]:
    """Return an order as (customer, time in ms, number), for 2,500 customers."""
    return f"customer-{number * 7 % 2500}", number * 20, number


def payment(number: int) -> tuple[str, int, int]:
    """Return the payment that follows `order(number)` by 5 ms."""
    return f"customer-{number * 7 % 2500}", number * 20 + 5, number


def _two(env: Any, count: int, left: Any, right: Any) -> tuple[Any, Any]:
    numbers = env.from_sequence(0, count // 2 - 1)
    return _timed(numbers.map(left)), _timed(numbers.map(right))


both: Callable[..., Any] = lambda left, right: (left[0], left[2], right[2])  # noqa: E731


def window_join(env: Any, count: int) -> list[Any]:
    """Join orders with payments in 10 s tumbling windows."""
    orders, payments = _two(env, count, order, payment)
    joined = orders.join(payments).where(first).equal_to(first)
    return [joined.window(TumblingEventTimeWindows.of(Time.seconds(10))).apply(both)]


def window_join_loop(count: int) -> list[Any]:
    """Run the baseline loop for `window_join`."""
    windows: dict[int, dict[str, tuple[list[Any], list[Any]]]] = {}
    out = []

    def close(start: int) -> None:
        for lefts, rights in windows.pop(start).values():
            out.extend([both(left, right) for left in lefts for right in rights])

    for number in range(count // 2):
        for side, value in enumerate((order(number), payment(number))):
            stamp = value[1]
            window = windows.setdefault(stamp - stamp % 10_000, {})
            window.setdefault(first(value), ([], []))[side].append(value)
            while min(windows) + 10_000 <= stamp - 1000:
                close(min(windows))
    for start in list(windows):
        close(start)
    return out


class _Pair(ProcessJoinFunction):
    def process_element(self, left: Any, right: Any, ctx: Any) -> Iterator[Any]:
        yield left[0], left[2], right[2]


def _interval(env: Any, count: int, left: Any, right: Any, ms: int) -> list[Any]:
    orders, payments = _two(env, count, left, right)
    joined = orders.key_by(first).interval_join(payments.key_by(first))
    return [joined.between(Time.milliseconds(-ms), Time.milliseconds(ms)).process(_Pair())]


def _interval_loop(count: int, left_of: Any, right_of: Any, ms: int) -> list[Any]:
    pair = _Pair().process_element
    buffers: tuple[Any, Any] = (
        defaultdict(lambda: ([], [])),
        defaultdict(lambda: ([], [])),
    )
    out: list[Any] = []
    for number in range(count // 2):
        for side, value in enumerate((left_of(number), right_of(number))):
            key, stamp = first(value), value[1]
            times, values = buffers[side][key]
            times.append(stamp)
            values.append(value)
            times, values = buffers[1 - side][key]
            start, end = bisect_left(times, stamp - ms), bisect_right(times, stamp + ms)
            for other in values[start:end]:
                out += pair(value, other, None) if side == 0 else pair(other, value, None)
            if start > 1000:
                del times[:start], values[:start]
    return out


def interval_join(env: Any, count: int) -> list[Any]:
    """Join orders with payments up to 5 s earlier or later, over 2,500 keys."""
    return _interval(env, count, order, payment, 5000)


def interval_join_loop(count: int) -> list[Any]:
    """Run the baseline loop for `interval_join`, using lists sorted by time."""
    return _interval_loop(count, order, payment, 5000)


def _hot(number: int) -> tuple[str, int, int]:
    return f"key-{number % 10}", number, number


def interval_hot(env: Any, count: int) -> list[Any]:
    """Run a 10 ms interval join on 10 hot keys, each with a record every 10 ms."""
    return _interval(env, count, _hot, _hot, 10)


def interval_hot_loop(count: int) -> list[Any]:
    """Run the baseline loop for `interval_hot`, using lists sorted by time."""
    return _interval_loop(count, _hot, _hot, 10)


# --------------------------------------------------------------------------------------- state


class _Alarm(KeyedProcessFunction):
    """Emits a running count of rises whenever a sensor's temperature exceeds the previous one."""

    def open(self, runtime_context: Any) -> None:
        self.last = runtime_context.get_state(ValueStateDescriptor("last", Types.DOUBLE()))
        self.rises = runtime_context.get_state(ValueStateDescriptor("rises", Types.LONG()))

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        last = self.last.value()
        self.last.update(value[2])
        if last is not None and value[2] > last:
            rises = (self.rises.value() or 0) + 1
            self.rises.update(rises)
            yield value[0], rises


def value_state(env: Any, count: int) -> list[Any]:
    """Run a KeyedProcessFunction with two ValueStates."""
    return [_lines(env, count).map(parsed).key_by(first).process(_Alarm())]


def value_state_loop(count: int) -> list[Any]:
    """Run the baseline loop for `value_state`."""
    lasts: dict[str, float] = {}
    counts: dict[str, int] = {}
    out = []
    for line in _file(count, reading).open():
        value = parsed(line)
        key = first(value)
        last = lasts.get(key)
        lasts[key] = value[2]
        if last is not None and value[2] > last:
            rises = counts[key] = counts.get(key, 0) + 1
            out.append((value[0], rises))
    return out


class _Reminder(KeyedProcessFunction):
    """Counts readings and emits the key and timer timestamp 30 s after each reading."""

    def open(self, runtime_context: Any) -> None:
        self.seen = runtime_context.get_state(ValueStateDescriptor("seen", Types.LONG()))

    def process_element(self, value: Any, ctx: Any) -> None:
        self.seen.update((self.seen.value() or 0) + 1)
        ctx.timer_service().register_event_time_timer(ctx.timestamp() + 30_000)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        yield ctx.get_current_key(), timestamp


def timers(env: Any, count: int) -> list[Any]:
    """Register one event-time timer per record."""
    return [_timed(_lines(env, count).map(parsed)).key_by(first).process(_Reminder())]


def timers_loop(count: int) -> list[Any]:
    """Run the baseline loop for `timers`, using a queue of timestamps."""
    seen: dict[str, int] = {}
    queue: deque[tuple[int, str]] = deque()
    out: list[Any] = []
    for line in _file(count, reading).open():
        value = parsed(line)
        key, stamp = first(value), value[1]
        seen[key] = (seen.get(key) or 0) + 1
        queue.append((stamp + 30_000, key))
        while queue[0][0] <= stamp - 1001:
            due, key = queue.popleft()
            out.append((key, due))
    return out + [(key, due) for due, key in queue]


class _Changed(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        self.last = runtime_context.get_state(
            ValueStateDescriptor("last", Types.PICKLED_BYTE_ARRAY())
        )

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        last = self.last.value()
        self.last.update(value)
        if last is None or abs(value["temp"] - last["temp"]) > 1:
            yield value


def dict_state(env: Any, count: int) -> list[Any]:
    """Store dicts in ValueState and also emit them downstream."""
    keyed = _lines(env, count).map(_as_dict).key_by(lambda record: record["id"])
    return [keyed.process(_Changed())]


def dict_state_loop(count: int) -> list[Any]:
    """Run the baseline loop for `dict_state`."""
    lasts: dict[str, Any] = {}
    out = []
    for line in _file(count, reading).open():
        value = _as_dict(line)
        last = lasts.get(value["id"])
        lasts[value["id"]] = value
        if last is None or abs(value["temp"] - last["temp"]) > 1:
            out.append(value)
    return out


@dataclass
class Reading:
    """A sensor reading as a dataclass, as is common in user programs."""

    sensor: str
    stamp: int
    value: float


def _as_object(line: str) -> Reading:
    return Reading(*parsed(line))


def _warmer(a: Reading, b: Reading) -> Reading:
    return a if a.value > b.value else b


def objects(env: Any, count: int) -> list[Any]:
    """Reduce dataclass records to the warmest reading so far for each sensor."""
    readings = _lines(env, count).map(_as_object).filter(lambda record: record.value > 10)
    return [
        readings.key_by(lambda record: record.sensor)
        .reduce(_warmer)
        .map(lambda record: record.value)
    ]


def objects_loop(count: int) -> list[Any]:
    """Run the baseline loop for `objects`."""
    warmest: dict[str, Reading] = {}
    out = []
    for line in _file(count, reading).open():
        value = _as_object(line)
        if value.value > 10:
            before = warmest.get(value.sensor)
            warmest[value.sensor] = value if before is None else _warmer(before, value)
            out.append(warmest[value.sensor].value)
    return out


RULES = MapStateDescriptor("rules", Types.STRING(), Types.DOUBLE())


def _rule_function() -> Any:
    from flowyarn.datastream.functions import KeyedBroadcastProcessFunction

    class Rules(KeyedBroadcastProcessFunction[Any, Any, Any, Any]):
        def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
            limit = ctx.get_broadcast_state(RULES).get("limit")
            if limit is None or value[2] > limit:
                yield value

        def process_broadcast_element(self, value: Any, ctx: Any) -> None:
            ctx.get_broadcast_state(RULES).put("limit", value)

    return Rules()


def broadcast(env: Any, count: int) -> list[Any]:
    """Check readings against a rule in broadcast state. The rule stream is empty."""
    rules = env.from_collection([200.0], Types.DOUBLE()).filter(lambda rule: rule < 0)
    keyed = _lines(env, count).map(parsed).key_by(first)
    return [keyed.connect(rules.broadcast(RULES)).process(_rule_function())]


def broadcast_loop(count: int) -> list[Any]:
    """Run the baseline loop for `broadcast`."""
    rules: dict[str, float] = {}
    out = []
    for line in _file(count, reading).open():
        value = parsed(line)
        limit = rules.get("limit")
        if first(value) and (limit is None or value[2] > limit):
            out.append(value)
    return out


# ---------------------------------------------------------------------------------------- rows


def _as_row(line: str) -> Row:
    sensor, stamp, value = parsed(line)
    return Row(sensor, stamp, value)


_add_rows = lambda a, b: Row(a[0], b[1], a[2] + b[2])  # noqa: E731


def rows(env: Any, count: int) -> list[Any]:
    """Sum Rows with declared types in a reduce function."""
    kind = Types.ROW([Types.STRING(), Types.LONG(), Types.DOUBLE()])
    return [_lines(env, count).map(_as_row, kind).key_by(first).reduce(_add_rows)]


def rows_loop(count: int) -> list[Any]:
    """Run the baseline loop for `rows`, using tuples."""
    sums: dict[str, Any] = {}
    out = []
    for line in _file(count, reading).open():
        value = parsed(line)
        before = sums.get(value[0])
        if before is not None:
            value = before[0], value[1], before[2] + value[2]
        sums[value[0]] = value
        out.append(value)
    return out


# --------------------------------------------------------------------------------- wide tables

#: Names of the 50 columns. The jobs use only the first and the third.
_WIDE = ["id", "ts", "temp", *[f"c{index}" for index in range(3, 50)]]
_WIDE_TYPES = [Types.STRING(), Types.LONG(), Types.DOUBLE()]
_WIDE_TYPES += [(Types.STRING(), Types.LONG(), Types.DOUBLE())[index % 3] for index in range(3, 50)]
_OUT = data.DIRECTORY / "ordinary_out"


@functools.cache
def _table(count: int, width: int) -> tuple[Path, Path]:
    """Write readings with `width` columns and return the Parquet and CSV paths."""
    data.DIRECTORY.mkdir(exist_ok=True)
    fields = list(zip(*map(reading, range(count)), strict=True))
    table = pa.table({name: fields[index % 3] for index, name in enumerate(_WIDE[:width])})
    parquet, text = (data.DIRECTORY / f"wide_{width}_{count}.{kind}" for kind in ("parquet", "csv"))
    pa.parquet.write_table(table, parquet)
    pa.csv.write_csv(table, text, pa.csv.WriteOptions(include_header=False, quoting_style="none"))
    return parquet, text


def _warm(rows: Any) -> Any:
    return rows.filter(lambda row: row.temp > 50).map(lambda row: (row.id, row.temp * 1.8 + 32))


def _from_parquet(env: Any, count: int, width: int) -> Any:
    form = ParquetColumnarRowInputFormat(Types.ROW_NAMED(_WIDE[:width], _WIDE_TYPES[:width]))
    source = FileSource.for_bulk_file_format(form, str(_table(count, width)[0])).build()
    return env.from_source(source, WatermarkStrategy.no_watermarks(), "readings")


def wide_parquet(env: Any, count: int) -> list[Any]:
    """Read a 50-column Parquet file and use two of the columns."""
    return [_warm(_from_parquet(env, count, len(_WIDE)))]


def wide_parquet_loop(count: int) -> list[Any]:
    """Run the baseline loop for `wide_parquet`, reading only the two required columns."""
    table = pa.parquet.read_table(_table(count, len(_WIDE))[0], columns=["id", "temp"])
    columns = [column.to_pylist() for column in table.columns]
    return [(name, temp * 1.8 + 32) for name, temp in zip(*columns, strict=True) if temp > 50]


def wide_csv(env: Any, count: int) -> list[Any]:
    """Read a 50-column CSV file and use two of the columns."""
    schema = CsvSchema.builder()
    for name, kind in zip(_WIDE, _WIDE_TYPES, strict=True):
        if kind == Types.STRING():
            schema.add_string_column(name)
        else:
            schema.add_number_column(name, kind)
    lines = CsvReaderFormat.for_schema(schema.build())
    path = str(_table(count, len(_WIDE))[1])
    source = FileSource.for_record_stream_format(lines, path).build()
    return [_warm(env.from_source(source, WatermarkStrategy.no_watermarks(), "readings"))]


def wide_csv_loop(count: int) -> list[Any]:
    """Run the baseline loop for `wide_csv`, using the `csv` module."""
    out = []
    with _table(count, len(_WIDE))[1].open(newline="") as file:
        for row in csv.reader(file):
            temp = float(row[2])
            if temp > 50:
                out.append((row[0], temp * 1.8 + 32))
    return out


_WARM = Types.ROW_NAMED(["id", "temp"], [Types.STRING(), Types.DOUBLE()])


def parquet_copy(env: Any, count: int) -> list[Any]:
    """Read Parquet, apply a filter and a map, and write Parquet."""
    rows = _from_parquet(env, count, 3).filter(lambda row: row.temp > 50)
    warm = rows.map(lambda row: Row(id=row.id, temp=row.temp * 1.8 + 32), _WARM)
    shutil.rmtree(_OUT, ignore_errors=True)
    factory = ParquetBulkWriters.for_row_type(_WARM)
    warm.sink_to(FileSink.for_bulk_format(str(_OUT), factory).build())
    return []


def parquet_copy_loop(count: int) -> list[Any]:
    """Run the baseline loop for `parquet_copy`, using tuples."""
    table = pa.parquet.read_table(_table(count, 3)[0])
    rows = zip(*[column.to_pylist() for column in table.columns], strict=True)
    out = [(name, temp * 1.8 + 32) for name, _, temp in rows if temp > 50]
    names, temps = zip(*out, strict=True)
    pa.parquet.write_table(pa.table({"id": names, "temp": temps}), data.DIRECTORY / "loop.parquet")
    return out


def written_rows() -> list[Any]:
    """Return the rows that `parquet_copy` has written."""
    table = pa.parquet.read_table(_OUT)
    return list(zip(*[column.to_pylist() for column in table.columns], strict=True))


# --------------------------------------------------------------------------------- user-style jobs


def _adapted(job: Any, loop: Any) -> tuple[Any, Any]:
    """Adapt a job and its loop from `application_jobs.py` to the signatures used in this module."""

    def run(env: Any, count: int) -> list[Any]:
        return [job(_lines(env, count), _timed)]

    def run_loop(count: int) -> list[Any]:
        return list(loop(_file(count, reading).open()))

    run.__name__ = job.__name__
    return run, run_loop


JOBS: dict[str, tuple[Callable[[Any, int], list[Any]], Callable[[int], list[Any]]]] = {
    job.__name__: (job, loop)
    for job, loop in (
        (side_outputs, side_outputs_loop),
        (sessions, sessions_loop),
        (sliding, sliding_loop),
        (tumbling, tumbling_loop),
        (processing_time, processing_time_loop),
        (window_join, window_join_loop),
        (interval_join, interval_join_loop),
        (interval_hot, interval_hot_loop),
        (rows, rows_loop),
        (broadcast, broadcast_loop),
        (dict_state, dict_state_loop),
        (objects, objects_loop),
        (value_state, value_state_loop),
        (timers, timers_loop),
        (wide_parquet, wide_parquet_loop),
        (wide_csv, wide_csv_loop),
        (parquet_copy, parquet_copy_loop),
        (every_second, every_second_loop),
        *[_adapted(*pair) for pair in APPLICATION_JOBS],
    )
}
