"""Jobs for the features that `datastream` and `nexmark` lack. Usage: jobs.py JOB FILE.

FILE contains the readings of `data.py`. Each job receives them as (sensor, ms, temperature).
An earlier flowyarn also runs this program, so it imports nothing from `benchmarks`.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from flowyarn.common import Duration, Row, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import (
    KeyedProcessFunction,
    OutputTag,
    ProcessFunction,
    ProcessJoinFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat
from flowyarn.datastream.functions import KeyedBroadcastProcessFunction
from flowyarn.datastream.state import MapStateDescriptor, StateTtlConfig
from flowyarn.io.discard import DiscardingSink

_HOT = OutputTag("hot")
_LIMITS = MapStateDescriptor("limits", Types.STRING(), Types.DOUBLE())


def _parse(line: str) -> tuple[str, int, float]:
    sensor, ms, celsius = line.split(",")
    return sensor, int(ms), float(celsius)


def _sensor(reading: Any) -> Any:
    return reading[0]


class _ReadingTime(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> Any:
        return value[1]


class _SplitOffHot(ProcessFunction):
    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        yield (_HOT, value) if value["celsius"] > 30 else value


def side_output(readings: Any) -> Any:
    """Route dicts to a side output, and format them as JSON."""
    dicts = readings.map(lambda reading: {"sensor": reading[0], "celsius": reading[2]})
    return dicts.process(_SplitOffHot()).get_side_output(_HOT).map(lambda hot: json.dumps(hot))


def rows(readings: Any) -> Any:
    """Sum Rows with a declared type, and access their fields by name."""
    row_type = Types.ROW_NAMED(["sensor", "celsius"], [Types.STRING(), Types.DOUBLE()])
    typed = readings.map(lambda reading: Row(sensor=reading[0], celsius=reading[2]), row_type)
    keyed = typed.key_by(lambda row: row.sensor)
    return keyed.reduce(lambda a, b: Row(sensor=a.sensor, celsius=a.celsius + b.celsius))


@dataclass
class _Reading:
    sensor: str
    ms: int
    celsius: float


def objects(readings: Any) -> Any:
    """Reduce mutable dataclasses, which the engine must copy, to each sensor's warmest reading."""
    keyed = readings.map(lambda fields: _Reading(*fields)).key_by(lambda reading: reading.sensor)
    return keyed.reduce(lambda a, b: a if a.celsius > b.celsius else b)


class _SortByTime(KeyedProcessFunction):
    def open(self, runtime_context: Any) -> None:
        descriptor = MapStateDescriptor("pending", Types.LONG(), Types.PICKLED_BYTE_ARRAY())
        descriptor.enable_time_to_live(StateTtlConfig.new_builder(Time.hours(1)).build())
        self.pending = runtime_context.get_map_state(descriptor)

    def process_element(self, value: Any, ctx: Any) -> None:
        self.pending.put(value[1], [*(self.pending.get(value[1]) or ()), value])
        ctx.timer_service().register_event_time_timer(value[1])

    def on_timer(self, timestamp: int, ctx: Any) -> Iterator[Any]:
        yield from self.pending.get(timestamp)
        self.pending.remove(timestamp)


def timers(readings: Any) -> Any:
    """Sort each sensor's readings, with lists in expiring state and a timer per record."""
    return readings.key_by(_sensor).process(_SortByTime())


class _Difference(ProcessJoinFunction):
    def process_element(self, left: Any, right: Any, ctx: Any) -> Iterator[Any]:
        yield left[0], right[2] - left[2]


def interval_join(readings: Any) -> Any:
    """Join each cold reading with the sensor's warm readings of the next two seconds."""
    cold = readings.filter(lambda reading: reading[2] < 20).key_by(_sensor)
    warm = readings.filter(lambda reading: reading[2] >= 20).key_by(_sensor)
    return cold.interval_join(warm).between(Time.seconds(0), Time.seconds(2)).process(_Difference())


class _CheckLimit(KeyedBroadcastProcessFunction[Any, Any, Any, Any]):
    def process_element(self, value: Any, ctx: Any) -> Iterator[Any]:
        yield value[0], value[2] > (ctx.get_broadcast_state(_LIMITS).get("celsius") or 0)

    def process_broadcast_element(self, value: Any, ctx: Any) -> None:
        ctx.get_broadcast_state(_LIMITS).put("celsius", value[2])


def broadcast(readings: Any) -> Any:
    """Compare each reading with the latest extreme reading, which is in broadcast state."""
    limits = readings.filter(lambda reading: reading[2] > 55).broadcast(_LIMITS)
    return readings.key_by(_sensor).connect(limits).process(_CheckLimit())


#: The title and the definition of each job.
JOBS = {
    "side-output": ("Dicts, side output, JSON", side_output),
    "rows": ("Rows, reduce", rows),
    "objects": ("Dataclasses, reduce", objects),
    "timers": ("Timers, MapState with TTL", timers),
    "interval-join": ("Interval join", interval_join),
    "broadcast": ("Broadcast state", broadcast),
}


def results(env: StreamExecutionEnvironment, name: str, path: str) -> Any:
    """Define a job on a file of readings, and return its output stream."""
    env.set_parallelism(1)
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()
    readings = env.from_source(source, WatermarkStrategy.no_watermarks(), "lines").map(_parse)
    strategy = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_seconds(2))
    strategy = strategy.with_timestamp_assigner(_ReadingTime())
    _, define = JOBS[name]
    return define(readings.assign_timestamps_and_watermarks(strategy))


if __name__ == "__main__":
    environment = StreamExecutionEnvironment.get_execution_environment()
    results(environment, *sys.argv[1:]).sink_to(DiscardingSink())
    environment.execute(sys.argv[1])
