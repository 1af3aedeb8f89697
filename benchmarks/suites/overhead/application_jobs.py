"""Ten jobs in the style of user code, with JSON, Rows, dataclasses, state TTL and timers.

Each job has a minimal Python loop that computes the same results. All jobs read the same readings:
(sensor, time in ms, temperature).
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from flowyarn.common import Row, Time, Types
from flowyarn.datastream import AggregateFunction, KeyedProcessFunction, ProcessWindowFunction
from flowyarn.datastream.functions import KeyedCoProcessFunction, KeySelector
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateTtlConfig,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import SlidingEventTimeWindows, TumblingEventTimeWindows

_NAMED = Types.ROW_NAMED(["id", "ts", "temp"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])


def parsed(line: str) -> tuple[str, int, float]:
    """Parse a line into (sensor, time in ms, temperature)."""
    sensor, stamp, value = line.split(",")
    return sensor, int(stamp), float(value)


def _as_row(line: str) -> Row:
    sensor, stamp, value = parsed(line)
    return Row(id=sensor, ts=stamp, temp=value)


def _as_json(line: str) -> str:
    sensor, stamp, value = parsed(line)
    return json.dumps({"id": sensor, "ts": stamp, "temp": value, "event": stamp // 40})


def _expiring(descriptor: Any) -> Any:
    descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.hours(1)).build())
    return descriptor


def _first(record: Any) -> Any:
    return record[0]


# ------------------------------------------------------------------------------- Rows and JSON


class _ById(KeySelector):
    def get_key(self, value: Any) -> Any:
        return value.id


def json_rows(lines: Any, timed: Any) -> Any:
    """Convert JSON to named Rows and access their fields by name."""
    rows = (
        lines.map(_as_json)
        .map(json.loads)
        .map(lambda event: Row(id=event["id"], ts=event["ts"], temp=event["temp"]), _NAMED)
    )
    return (
        rows.filter(lambda row: row.temp > 20)
        .key_by(_ById())
        .map(lambda row: (row.id, row.as_dict()["temp"]))
    )


def json_rows_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `json_rows`."""
    for line in readings:
        event = json.loads(_as_json(line))
        if event["temp"] > 20:
            yield event["id"], event["temp"]


class _Spread(AggregateFunction):
    """Computes the variance with Welford's algorithm, using an accumulator of three numbers."""

    def create_accumulator(self) -> Any:
        return 0, 0.0, 0.0

    def add(self, value: Any, accumulator: Any) -> Any:
        count, mean, squares = accumulator
        count += 1
        distance = value.temp - mean
        mean += distance / count
        return count, mean, squares + distance * (value.temp - mean)

    def get_result(self, accumulator: Any) -> Any:
        return accumulator[0], round(accumulator[2] / accumulator[0], 6)

    def merge(self, acc_a: Any, acc_b: Any) -> Any:
        raise NotImplementedError


class _WithWindow(ProcessWindowFunction[Any, Any, Any, Any]):
    def process(self, key: Any, context: Any, elements: Any) -> Iterator[Any]:
        for element in elements:
            yield key, context.window().start, *element


def row_windows(lines: Any, timed: Any) -> Any:
    """Aggregate typed Rows in five-minute windows with an AggregateFunction."""
    rows = timed(lines.map(_as_row, _NAMED), lambda row: row.ts).key_by(lambda row: row.id)
    windows = rows.window(TumblingEventTimeWindows.of(Time.minutes(5)))
    return windows.aggregate(_Spread(), _WithWindow())


def _in_windows(readings: Iterable[str], function: Any, make: Any, size_ms: int) -> Iterator[Any]:
    accumulators: dict[Any, Any] = {}
    for line in readings:
        value = make(line)
        sensor, stamp, _ = parsed(line)
        window_key = sensor, stamp // size_ms * size_ms
        accumulators[window_key] = function.add(
            value, accumulators.get(window_key) or function.create_accumulator()
        )
    for window_key, accumulator in accumulators.items():
        yield *window_key, *function.get_result(accumulator)


def row_windows_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `row_windows`."""
    return _in_windows(readings, _Spread(), _as_row, 300_000)


class _Burn(AggregateFunction):
    """Tracks the first value, the last value and the count. Both values start as None."""

    def create_accumulator(self) -> Any:
        return None, None, 0

    def add(self, value: Any, accumulator: Any) -> Any:
        first = value[2] if accumulator[0] is None else accumulator[0]
        return first, value[2], accumulator[2] + 1

    def get_result(self, accumulator: Any) -> Any:
        return accumulator

    def merge(self, acc_a: Any, acc_b: Any) -> Any:
        return acc_a[0], acc_b[1], acc_a[2] + acc_b[2]


def overlapping(lines: Any, timed: Any) -> Any:
    """Compute the first and last value of 20 s windows that slide every 10 s."""
    windows = timed(lines.map(parsed)).key_by(_first)
    sliding = SlidingEventTimeWindows.of(Time.seconds(20), Time.seconds(10))
    return windows.window(sliding).aggregate(_Burn(), _WithParts())


class _WithParts(ProcessWindowFunction[Any, Any, Any, Any]):
    def process(self, key: Any, context: Any, elements: Any) -> Iterator[Any]:
        yield key, context.window().start, *next(iter(elements))


def overlapping_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `overlapping`."""
    burn, accumulators = _Burn(), dict[Any, Any]()
    for line in readings:
        value = parsed(line)
        newest = value[1] // 10_000 * 10_000
        for window_key in ((value[0], newest), (value[0], newest - 10_000)):
            accumulators[window_key] = burn.add(
                value, accumulators.get(window_key) or burn.create_accumulator()
            )
    for window_key, accumulator in accumulators.items():
        yield *window_key, *accumulator


@dataclass(frozen=True)
class Trade:
    """A sensor reading interpreted as a trade."""

    symbol: str
    at: int
    price: float


class _FirstLast(AggregateFunction):
    """Tracks the first and the last trade."""

    def create_accumulator(self) -> Any:
        return None

    def add(self, value: Any, accumulator: Any) -> Any:
        return (value, value) if accumulator is None else (accumulator[0], value)

    def get_result(self, accumulator: Any) -> Any:
        return accumulator[0].price, accumulator[1].price

    def merge(self, acc_a: Any, acc_b: Any) -> Any:
        return acc_a[0], acc_b[1]


def _as_trade(line: str) -> Trade:
    return Trade(*parsed(line))


def trades(lines: Any, timed: Any) -> Any:
    """Aggregate frozen dataclasses, retaining the first and the last record of each window."""
    keyed = timed(lines.map(_as_trade), lambda trade: trade.at).key_by(lambda trade: trade.symbol)
    windows = keyed.window(TumblingEventTimeWindows.of(Time.seconds(10)))
    return windows.aggregate(_FirstLast(), _WithWindow())


def trades_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `trades`."""
    return _in_windows(readings, _FirstLast(), _as_trade, 10_000)


# ------------------------------------------------------------------------------ state and timers


class _Visitors(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        descriptor = MapStateDescriptor("seen", Types.LONG(), Types.LONG())
        self.seen = runtime_context.get_map_state(_expiring(descriptor))

    def process_element(self, value: Any, ctx: Any) -> None:
        minute = value[1] // 60_000
        self.seen.put(minute, (self.seen.get(minute) or 0) + 1)
        ctx.timer_service().register_event_time_timer((minute + 1) * 60_000 - 1)

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        minute = timestamp // 60_000
        yield ctx.get_current_key(), minute, self.seen.get(minute)
        self.seen.remove(minute)


def visitors(lines: Any, timed: Any) -> Any:
    """Count records in a MapState with a TTL and emit the counts from timers."""
    return timed(lines.map(parsed)).key_by(_first).process(_Visitors())


def visitors_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `visitors`."""
    seen: dict[Any, int] = defaultdict(int)
    for line in readings:
        sensor, stamp, _ = parsed(line)
        seen[sensor, stamp // 60_000] += 1
    return ((*at, count) for at, count in seen.items())


class _InOrder(KeyedProcessFunction):
    """Buffers records until the watermark reaches their timestamps."""

    def open(self, runtime_context: Any) -> None:
        descriptor = ValueStateDescriptor("held", Types.PICKLED_BYTE_ARRAY())
        self.buffer = runtime_context.get_state(descriptor)

    def process_element(self, value: Any, ctx: Any) -> None:
        self.buffer.update((self.buffer.value() or []) + [value])
        ctx.timer_service().register_event_time_timer(value[1])

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        buffered = sorted(self.buffer.value() or [], key=lambda record: record[1])
        yield from [record for record in buffered if record[1] <= timestamp]
        self.buffer.update([record for record in buffered if record[1] > timestamp])


def in_order(lines: Any, timed: Any) -> Any:
    """Buffer records in a list in ValueState and emit them in order from timers."""
    return timed(lines.map(parsed)).key_by(_first).process(_InOrder())


def in_order_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `in_order`. The input is already in timestamp order."""
    buffers: dict[str, list[Any]] = defaultdict(list)
    for line in readings:
        value = parsed(line)
        buffer = buffers[value[0]]
        buffer.append(value)
        buffer.sort(key=lambda record: record[1])
        while buffer and buffer[0][1] <= value[1] - 1000:
            yield buffer.pop(0)
    for buffer in buffers.values():
        yield from buffer


class _New(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        self.seen = runtime_context.get_state(ValueStateDescriptor("seen", Types.BOOLEAN()))

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        if not self.seen.value():
            self.seen.update(True)
            yield value


def duplicates(lines: Any, timed: Any) -> Any:
    """Parse JSON into dicts and deduplicate them by event ID."""
    events = lines.map(_as_json).map(json.loads)
    return (
        events.key_by(lambda event: event["event"]).process(_New()).map(lambda event: event["id"])
    )


def duplicates_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `duplicates`."""
    seen = set()
    for line in readings:
        event = json.loads(_as_json(line))
        if event["event"] not in seen:
            seen.add(event["event"])
            yield event["id"]


class _Meet(KeyedCoProcessFunction):
    """Pairs records from two branches, buffering the first record until its match arrives."""

    def open(self, runtime_context: Any) -> None:
        self.waiting = [
            runtime_context.get_map_state(
                _expiring(MapStateDescriptor(name, Types.LONG(), Types.PICKLED_BYTE_ARRAY()))
            )
            for name in ("left", "right")
        ]

    def _meet(self, side: int, value: Any) -> Iterator[Any]:
        other = self.waiting[1 - side].get(value["ts"])
        if other is None:
            self.waiting[side].put(value["ts"], value)
        else:
            self.waiting[1 - side].remove(value["ts"])
            yield value["id"], value["ts"], {**other, **value}["warm"]

    def process_element1(self, value: Any, ctx: Any) -> Iterator[Any]:
        return self._meet(0, value)

    def process_element2(self, value: Any, ctx: Any) -> Iterator[Any]:
        return self._meet(1, value)


def _as_dict(line: str) -> dict[str, Any]:
    sensor, stamp, value = parsed(line)
    return {"id": sensor, "ts": stamp, "temp": value}


def rendezvous(lines: Any, timed: Any) -> Any:
    """Split a stream into two branches and rejoin them using state with a TTL."""
    dicts = lines.map(_as_dict)
    left = dicts.map(lambda record: {**record, "warm": record["temp"] > 50})
    right = dicts.filter(lambda record: record["temp"] > 10).map(
        lambda record: {**record, "tags": []}
    )
    return (
        left.key_by(lambda record: record["id"])
        .connect(right.key_by(lambda record: record["id"]))
        .process(_Meet())
    )


def rendezvous_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `rendezvous`."""
    for line in readings:
        record = _as_dict(line)
        left = {**record, "warm": record["temp"] > 50}
        if record["temp"] > 10:
            yield record["id"], record["ts"], {**left, **record, "tags": []}["warm"]


class _Backwards(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        self.last = runtime_context.get_state(ValueStateDescriptor("last", Types.DOUBLE()))

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        last = self.last.value()
        self.last.update(value[2])
        if last is not None and value[2] < last - 50:
            yield f"{value[0]} fell from {last} to {value[2]}"


def alerts(lines: Any, timed: Any) -> Any:
    """Emit an alert string when a value is more than 50 below the previous value in state."""
    return lines.map(parsed).key_by(_first).process(_Backwards())


def alerts_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `alerts`."""
    lasts: dict[str, float] = {}
    for line in readings:
        value = parsed(line)
        last = lasts.get(value[0])
        lasts[value[0]] = value[2]
        if last is not None and value[2] < last - 50:
            yield f"{value[0]} fell from {last} to {value[2]}"


class _Features(KeyedProcessFunction):
    """Computes per-sensor features for a model, using state with a TTL."""

    def open(self, runtime_context: Any) -> None:
        state, kind = runtime_context.get_state, Types.DOUBLE()
        self.last = state(_expiring(ValueStateDescriptor("last", kind)))
        self.total = state(_expiring(ValueStateDescriptor("total", kind)))
        self.recent = runtime_context.get_list_state(_expiring(ListStateDescriptor("recent", kind)))

    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        last, total = self.last.value() or 0.0, (self.total.value() or 0.0) + value[2]
        recent = [*self.recent.get(), value[2]][-10:]
        self.last.update(value[2])
        self.total.update(total)
        self.recent.update(recent)
        yield value[0], value[2] - last, total, max(recent)


def features(lines: Any, timed: Any) -> Any:
    """Read and write three states with a TTL for every record."""
    return lines.map(parsed).key_by(_first).process(_Features())


def features_loop(readings: Iterable[str]) -> Iterator[Any]:
    """Run the baseline loop for `features`."""
    states: dict[str, Any] = {}
    for line in readings:
        sensor, _, value = parsed(line)
        last, total, recent = states.get(sensor) or (0.0, 0.0, [])
        total, recent = total + value, [*recent, value][-10:]
        states[sensor] = value, total, recent
        yield sensor, value - last, total, max(recent)


#: Pairs of a job and its baseline loop.
APPLICATION_JOBS = (
    (json_rows, json_rows_loop),
    (row_windows, row_windows_loop),
    (overlapping, overlapping_loop),
    (trades, trades_loop),
    (visitors, visitors_loop),
    (in_order, in_order_loop),
    (duplicates, duplicates_loop),
    (rendezvous, rendezvous_loop),
    (alerts, alerts_loop),
    (features, features_loop),
)
